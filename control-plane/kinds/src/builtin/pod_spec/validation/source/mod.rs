//! Validates each type of volume source.
//!
//! - [`persistent`]: the sources whose rules differ in a PersistentVolume

pub(crate) mod persistent;

use std::collections::BTreeSet;

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::{
    claim, environment,
    host::driver,
    mount::{descending_path, no_backsteps},
};
use crate::{
    builtin::certificates::signer,
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list, pairs},
};

/// Validates a volume source at a field path.
pub(super) type Check = fn(&Value, FieldPath<'_>, &mut FieldErrors);

/// Validates a file mode.
pub(super) fn mode(mode: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if let Some(mode) = mode.as_i64()
        && !(0..=0o777).contains(&mode)
    {
        let why = "must be a number between 0 and 0777 (octal), both inclusive";
        errors.invalid(at, mode, why);
    }
}

/// Validates the path of a file that the kubelet writes into a volume. Names that start with `..` are reserved.
pub(crate) fn non_reserved_path(path: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    descending_path(path, at, errors);
    if path.starts_with("..") && !path.starts_with("../") {
        errors.invalid(at, path, "must not start with '..'");
    }
}

/// Requires and validates the `path` field of the item at `at`.
pub(crate) fn item_path(path: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if path.is_empty() {
        errors.required(at.field("path"), "");
    }
    non_reserved_path(path, at.field("path"), errors);
}

fn keys(items: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    each(items, at, |item, at| {
        errors.require_fields(item, at, &["key"]);
        item_path(as_str(&item["path"]), at, errors);
        mode(&item["mode"], at.field("mode"), errors);
    });
}

pub(crate) fn empty_dir(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if as_str(&source["sizeLimit"]).starts_with('-') {
        let why = "SizeLimit field must be a valid resource quantity";
        errors.forbidden(at.field("sizeLimit"), why);
    }
}

pub(crate) fn host_path(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const TYPES: [&str; 8] = [
        "",
        "BlockDevice",
        "CharDevice",
        "Directory",
        "DirectoryOrCreate",
        "File",
        "FileOrCreate",
        "Socket",
    ];
    match as_str(&source["path"]) {
        "" => errors.required(at.field("path"), ""),
        path => {
            no_backsteps(path, at.field("path"), errors);
            errors.one_of(at.field("type"), &source["type"], &TYPES);
        }
    }
}

pub(crate) fn git_repo(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["repository"]);
    descending_path(as_str(&source["directory"]), at.field("directory"), errors);
}

pub(super) fn secret(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["secretName"]);
    mode(&source["defaultMode"], at.field("defaultMode"), errors);
    keys(&source["items"], at.field("items"), errors);
}

pub(super) fn config_map(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["name"]);
    mode(&source["defaultMode"], at.field("defaultMode"), errors);
    keys(&source["items"], at.field("items"), errors);
}

pub(super) fn nfs(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["server", "path"]);
    let path = as_str(&source["path"]);
    if !path.starts_with('/') {
        errors.invalid(at.field("path"), path, "must be an absolute path");
    }
}

/// The error for an iSCSI volume whose name and target portal are too long together.
pub(crate) const LONG_PORTAL: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";

pub(crate) fn iscsi(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["targetPortal", "iqn"]);
    for (field, field_path) in [("iqn", "iqn"), ("initiatorName", "initiatorname")] {
        let name = as_str(&source[field]);
        let is_given = !name.is_empty() || field != "iqn" && !source[field].is_null();
        if let Some(why) = iscsi_name_error(name).filter(|_| is_given) {
            errors.invalid(at.field(field_path), name, why);
        }
    }
    lun_and_chap(source, at, errors);
}

/// Validates the iSCSI LUN, and requires a secret for CHAP authentication.
fn lun_and_chap(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.in_range(at.field("lun"), &source["lun"], 0, 255);
    let has_login = ["chapAuthDiscovery", "chapAuthSession"]
        .iter()
        .any(|field| source[*field] == true);
    if has_login && source["secretRef"].is_null() {
        errors.required(at.field("secretRef"), "");
    }
}

/// Returns the error in an iSCSI target or initiator name. Valid forms are `iqn.2001-04.com.example:disk`, `eui.` with 16
/// characters, and `naa.` with 32.
fn iscsi_name_error(name: &str) -> Option<&'static str> {
    let is_word = |text: &str, length: usize| {
        text.len() == length && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let is_valid = match name.get(..3) {
        Some("iqn") => is_iqn(name),
        Some("eui") => name.get(4..).is_some_and(|rest| is_word(rest, 16)),
        Some("naa") => name.get(4..).is_some_and(|rest| is_word(rest, 32)),
        _ => return Some("must be valid format starting with iqn, eui, or naa"),
    };
    (!is_valid).then_some("must be valid format")
}

fn is_iqn(name: &str) -> bool {
    let Some((authority, disk)) = name
        .strip_prefix("iqn.")
        .and_then(|rest| rest.split_once(':'))
    else {
        return false;
    };
    let since = authority.as_bytes();
    let is_date = since.len() > 8
        && since[..8]
            .iter()
            .enumerate()
            .all(|(index, byte)| match index {
                4 => *byte == b'-',
                7 => *byte == b'.',
                _ => byte.is_ascii_digit(),
            });
    is_date
        && since[8..]
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
        && !disk.is_empty()
        && !disk.contains(|letter: char| letter.is_whitespace() || ",;*&$|".contains(letter))
}

/// Validates a cloud disk's partition, and requires its ID in the field `id`.
pub(super) fn disk(source: &Value, id: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &[id]);
    let partition = source["partition"].as_i64().unwrap_or_default();
    if !(0..=255).contains(&partition) {
        let why = "must be between 1 and 255, inclusive";
        errors.invalid(at.field("partition"), partition, why);
    }
}

/// Requires a name in `secretRef`, if it is set.
pub(super) fn secret_name(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let secret = &source["secretRef"];
    if !secret.is_null() {
        errors.require_fields(secret, at.field("secretRef"), &["name"]);
    }
}

pub(crate) fn quobyte(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_TENANT_LEN: usize = 64;
    let (registry, tenant) = (as_str(&source["registry"]), as_str(&source["tenant"]));
    let why = "must be a host:port pair or multiple pairs separated by commas";
    if registry.is_empty() {
        errors.required(at.field("registry"), why);
    } else if tenant.len() > MAX_TENANT_LEN {
        let why = "must be a UUID and may not exceed a length of 64 characters";
        errors.required(at.field("tenant"), why);
    } else {
        let is_pair = |pair: &str| match pair.rsplit_once(':') {
            Some((host, _)) if host.starts_with('[') => host.ends_with(']'),
            Some((host, _)) => !host.contains([':', '[', ']']),
            None => false,
        };
        for _ in registry.split(',').filter(|pair| !is_pair(pair)) {
            errors.invalid(at.field("registry"), registry, why);
        }
    }
    errors.require_fields(source, at, &["volume"]);
}

pub(crate) fn azure_disk(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["diskName", "diskURI"]);
    let modes = ["None", "ReadOnly", "ReadWrite"];
    errors.one_of(at.field("cachingMode"), &source["cachingMode"], &modes);
    let (kind, uri) = (&source["kind"], as_str(&source["diskURI"]));
    let kinds = ["Dedicated", "Managed", "Shared"];
    errors.one_of(at.field("kind"), kind, &kinds);
    let (start, form) = match kind.as_str() {
        None => return,
        Some("Managed") => (
            "/subscriptions/",
            "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
        ),
        Some(_) => (
            "https://",
            "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd",
        ),
    };
    if !uri.starts_with(start) {
        errors.not_supported(at.field("diskURI"), uri, &[form]);
    }
}

pub(crate) fn storage_os(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["volumeName"]);
    for field in ["volumeName", "volumeNamespace"] {
        let name = as_str(&source[field]);
        if !name.is_empty() {
            errors.dns_label(at.field(field), name);
        }
    }
    secret_name(source, at, errors);
}

pub(crate) fn flocker(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let has = |field: &str| !as_str(&source[field]).is_empty();
    match (has("datasetName"), has("datasetUUID")) {
        (false, false) => {
            errors.required(at, "one of datasetName and datasetUUID is required");
        }
        (true, true) => {
            let why = "datasetName and datasetUUID can not be specified simultaneously";
            errors.invalid(at, "resource", why);
        }
        _ => {}
    }
    let name = as_str(&source["datasetName"]);
    if name.contains('/') {
        errors.invalid(at.field("datasetName"), name, "must not contain '/'");
    }
}

pub(crate) fn fibre_channel(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (targets, ids) = (&source["targetWWNs"], &source["wwids"]);
    match (list(targets).is_empty(), list(ids).is_empty()) {
        (true, true) => {
            let why = "must specify either targetWWNs or wwids, but not both";
            errors.required(at.field("targetWWNs"), why);
        }
        (false, false) => {
            let why = "targetWWNs and wwids can not be specified simultaneously";
            errors.invalid(at.field("targetWWNs"), targets.clone(), why);
        }
        _ => {}
    }
    if !list(targets).is_empty() {
        let (unit, at) = (&source["lun"], at.field("lun"));
        if unit.is_null() {
            errors.required(at, "lun is required if targetWWNs is specified");
        }
        errors.in_range(at, unit, 0, 255);
    }
}

pub(crate) fn flex(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["driver"]);
    let options = at.field("options");
    for (key, _) in pairs(source, "/options") {
        let owner = key.split('/').next().unwrap_or_default().to_lowercase();
        let is_reserved = ["kubernetes.io", "k8s.io"].iter().any(|reserved| {
            owner
                .strip_suffix(reserved)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        });
        if is_reserved {
            let why = "kubernetes.io and k8s.io namespaces are reserved";
            errors.invalid(options.key(key), key, why);
        }
    }
}

pub(crate) fn downward(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    mode(&source["defaultMode"], at.field("defaultMode"), errors);
    environment::downward_api_items(&source["items"], at, errors);
}

pub(super) fn csi(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    driver(as_str(&source["driver"]), at.field("driver"), errors);
    let secret = &source["nodePublishSecretRef"];
    if secret.is_null() {
        return;
    }
    match as_str(&secret["name"]) {
        "" => errors.required(at.field("nodePublishSecretRef.name"), ""),
        name => errors.subdomain(at.field("name"), name),
    }
}

pub(super) fn ephemeral(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (template, at) = (
        &source["volumeClaimTemplate"],
        at.field("volumeClaimTemplate"),
    );
    if template.is_null() {
        errors.required(at, "");
        return;
    }
    let metadata = at.field("metadata");
    for (name, value) in template["metadata"].as_object().into_iter().flatten() {
        match name.as_str() {
            "labels" => errors.labels(metadata.field("labels"), value),
            "annotations" => {}
            other => errors.forbidden(metadata.field(other), "cannot be set"),
        }
    }
    claim::spec(&template["spec"], at.field("spec"), errors);
}

pub(super) fn image(
    source: &Value,
    is_template: bool,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    if !is_template {
        errors.require_fields(source, at, &["reference"]);
    }
    let known = ["Always", "IfNotPresent", "Never"];
    errors.required_one_of(at.field("pullPolicy"), &source["pullPolicy"], &known);
}

pub(crate) fn projected(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    mode(&source["defaultMode"], at.field("defaultMode"), errors);
    let mut paths = BTreeSet::new();
    each(
        &source["sources"],
        at.field("sources"),
        |source, field_path| {
            let mut take = |path: &str, shown: &str, errors: &mut FieldErrors| {
                if !path.is_empty() && !paths.insert(path.to_owned()) {
                    errors.invalid(at, shown, "conflicting duplicate paths");
                }
            };
            let mut given = 0;
            for name in ["secret", "configMap"] {
                let (part, field_path) = (&source[name], field_path.field(name));
                if part.is_null() {
                    continue;
                }
                given += 1;
                errors.require_fields(part, field_path, &["name"]);
                keys(&part["items"], field_path.field("items"), errors);
                for item in list(&part["items"]) {
                    take(as_str(&item["path"]), as_str(&part["name"]), errors);
                }
            }
            let files = &source["downwardAPI"];
            if !files.is_null() {
                given += 1;
                environment::downward_api_items(
                    &files["items"],
                    field_path.field("downwardAPI"),
                    errors,
                );
                for item in list(&files["items"]) {
                    take(as_str(&item["path"]), as_str(&item["path"]), errors);
                }
            }
            let token = &source["serviceAccountToken"];
            if !token.is_null() {
                given += 1;
                let field_path = field_path.field("serviceAccountToken.expirationSeconds");
                let seconds = token["expirationSeconds"].as_i64().unwrap_or_default();
                if seconds < 600 {
                    let why = "may not specify a duration less than 10 minutes";
                    errors.invalid(field_path, seconds, why);
                }
                if seconds > 1 << 32 {
                    let why = "may not specify a duration larger than 2^32 seconds";
                    errors.invalid(field_path, seconds, why);
                }
                item_path(as_str(&token["path"]), at, errors);
            }
            let certificate = &source["podCertificate"];
            if !certificate.is_null() {
                given += 1;
                let field_path = field_path.field("podCertificate");
                pod_certificate(certificate, field_path, errors);
                for field in CERTIFICATE_PATHS {
                    let path = as_str(&certificate[field]);
                    take(path, path, errors);
                }
            }
            let bundle = &source["clusterTrustBundle"];
            if !bundle.is_null() {
                given += 1;
                trust_bundle(bundle, field_path.field("clusterTrustBundle"), errors);
                take(as_str(&bundle["path"]), as_str(&bundle["path"]), errors);
            }
            if given > 1 {
                let why = "may not specify more than 1 volume type per source";
                errors.forbidden(field_path, why);
            }
        },
    );
}

fn trust_bundle(bundle: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (selector, field_path) = (&bundle["labelSelector"], at.field("labelSelector"));
    match (bundle["name"].as_str(), bundle["signerName"].as_str()) {
        (None, None) => errors.required(at, "either name or signerName must be specified"),
        (Some(_), Some(_)) => {
            let shown = bundle.to_string();
            errors.invalid_as(at, &shown, "only one of name and signerName may be used");
        }
        (Some(name), None) => {
            let at = at.field("name");
            if name.is_empty() {
                errors.required(at, "must be a valid object name");
            }
            // A signer-linked bundle's name starts with the signer name, with colons in place of slashes.
            let own = name.rsplit_once(':').map_or(name, |(_, own)| own);
            for why in names::subdomain(own) {
                let why = format!("not a valid clustertrustbundlename: {why}");
                errors.invalid(at, name, &why);
            }
            if !selector.is_null() {
                let why = "labelSelector must be unset if name is specified";
                errors.invalid_as(field_path, &selector.to_string(), why);
            }
        }
        (None, Some(signer)) => {
            let at = at.field("signerName");
            if signer.is_empty() {
                errors.required(at, "must be a valid signer name");
            }
            signer::name(signer, at, errors);
            errors.selector(field_path, selector);
        }
    }
    item_path(as_str(&bundle["path"]), at, errors);
}

/// The fields of a `podCertificate` projection that hold file paths.
const CERTIFICATE_PATHS: [&str; 3] = ["credentialBundlePath", "keyPath", "certificateChainPath"];

fn pod_certificate(certificate: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MIN_SECONDS: i64 = 3600;
    const DAY: i64 = 24 * 3600;
    let signer = as_str(&certificate["signerName"]);
    signer::name(signer, at.field("signerName"), errors);
    let known = [
        "RSA3072",
        "RSA4096",
        "ECDSAP256",
        "ECDSAP384",
        "ECDSAP521",
        "ED25519",
    ];
    let key = as_str(&certificate["keyType"]);
    if !known.contains(&key) {
        errors.not_supported(at.field("keyType"), key, &known);
    }
    if let Some(seconds) = certificate["maxExpirationSeconds"].as_i64() {
        let host = signer.split('/').next().unwrap_or_default();
        let is_own = host == "kubernetes.io" || host.ends_with(".kubernetes.io");
        let most = if is_own { DAY } else { 91 * DAY };
        for (is_wrong, relation, limit) in [
            (seconds < MIN_SECONDS, ">=", MIN_SECONDS),
            (seconds > most, "<=", most),
        ] {
            if is_wrong {
                let why = format!("if provided, maxExpirationSeconds must be {relation} {limit}");
                errors.invalid(at.field("maxExpirationSeconds"), seconds, &why);
            }
        }
    }
    let mut is_written = false;
    for field in CERTIFICATE_PATHS {
        let path = as_str(&certificate[field]);
        is_written |= !path.is_empty();
        non_reserved_path(path, at.field(field), errors);
    }
    if !is_written {
        let why = "specify at least one of credentialBundlePath, keyPath, and certificateChainPath";
        errors.required(at, why);
    }
}
