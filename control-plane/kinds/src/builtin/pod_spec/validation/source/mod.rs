//! Validates each type of volume source.
//!
//! - [`persistent`]: the sources whose rules differ in a PersistentVolume

pub mod persistent;

use std::collections::BTreeSet;

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::{
    claim, environment,
    host::driver,
    mount::{descending, no_steps_back},
};
use crate::{
    builtin::certificates::signer,
    field_errors::{Faults, Place, each},
    json::{list, pairs, word},
};

/// Validates a volume source at a field path.
pub type Check = fn(&Value, Place<'_>, &mut Faults);

/// Validates a file mode.
pub fn mode(mode: &Value, at: Place<'_>, faults: &mut Faults) {
    if let Some(mode) = mode.as_i64()
        && !(0..=0o777).contains(&mode)
    {
        let why = "must be a number between 0 and 0777 (octal), both inclusive";
        faults.invalid(at, mode, why);
    }
}

/// Validates the path of a file that the kubelet writes into a volume. Names that start with `..` are reserved.
pub fn written(path: &str, at: Place<'_>, faults: &mut Faults) {
    descending(path, at, faults);
    if path.starts_with("..") && !path.starts_with("../") {
        faults.invalid(at, path, "must not start with '..'");
    }
}

/// Requires and validates the `path` field of the item at `at`.
pub fn relative(path: &str, at: Place<'_>, faults: &mut Faults) {
    if path.is_empty() {
        faults.required(at.field("path"), "");
    }
    written(path, at.field("path"), faults);
}

fn keys(items: &Value, at: Place<'_>, faults: &mut Faults) {
    each(items, at, |item, at| {
        faults.needed(item, at, &["key"]);
        relative(word(&item["path"]), at, faults);
        mode(&item["mode"], at.field("mode"), faults);
    });
}

pub fn empty_dir(source: &Value, at: Place<'_>, faults: &mut Faults) {
    if word(&source["sizeLimit"]).starts_with('-') {
        let why = "SizeLimit field must be a valid resource quantity";
        faults.forbidden(at.field("sizeLimit"), why);
    }
}

pub fn host_path(source: &Value, at: Place<'_>, faults: &mut Faults) {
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
    match word(&source["path"]) {
        "" => faults.required(at.field("path"), ""),
        path => {
            no_steps_back(path, at.field("path"), faults);
            faults.one_of(at.field("type"), &source["type"], &TYPES);
        }
    }
}

pub fn git_repo(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["repository"]);
    descending(word(&source["directory"]), at.field("directory"), faults);
}

pub fn secret(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["secretName"]);
    mode(&source["defaultMode"], at.field("defaultMode"), faults);
    keys(&source["items"], at.field("items"), faults);
}

pub fn config_map(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["name"]);
    mode(&source["defaultMode"], at.field("defaultMode"), faults);
    keys(&source["items"], at.field("items"), faults);
}

pub fn nfs(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["server", "path"]);
    let path = word(&source["path"]);
    if !path.starts_with('/') {
        faults.invalid(at.field("path"), path, "must be an absolute path");
    }
}

/// The error for an iSCSI volume whose name and target portal are too long together.
pub const LONG_PORTAL: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";

pub fn iscsi(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["targetPortal", "iqn"]);
    for (field, place) in [("iqn", "iqn"), ("initiatorName", "initiatorname")] {
        let name = word(&source[field]);
        let is_given = !name.is_empty() || field != "iqn" && !source[field].is_null();
        if let Some(why) = qualified_disk(name).filter(|_| is_given) {
            faults.invalid(at.field(place), name, why);
        }
    }
    login(source, at, faults);
}

/// Validates the iSCSI LUN, and requires a secret for CHAP authentication.
fn login(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.within(at.field("lun"), &source["lun"], 0, 255);
    let has_login = ["chapAuthDiscovery", "chapAuthSession"]
        .iter()
        .any(|field| source[*field] == true);
    if has_login && source["secretRef"].is_null() {
        faults.required(at.field("secretRef"), "");
    }
}

/// Returns the error in an iSCSI target or initiator name. Valid forms are `iqn.2001-04.com.example:disk`, `eui.` with 16
/// characters, and `naa.` with 32.
fn qualified_disk(name: &str) -> Option<&'static str> {
    let is_word = |text: &str, length: usize| {
        text.len() == length && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let is_well = match name.get(..3) {
        Some("iqn") => is_iqn(name),
        Some("eui") => name.get(4..).is_some_and(|rest| is_word(rest, 16)),
        Some("naa") => name.get(4..).is_some_and(|rest| is_word(rest, 32)),
        _ => return Some("must be valid format starting with iqn, eui, or naa"),
    };
    (!is_well).then_some("must be valid format")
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
pub fn disk(source: &Value, id: &str, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &[id]);
    let partition = source["partition"].as_i64().unwrap_or_default();
    if !(0..=255).contains(&partition) {
        let why = "must be between 1 and 255, inclusive";
        faults.invalid(at.field("partition"), partition, why);
    }
}

/// Requires a name in `secretRef`, if it is set.
pub fn secret_name(source: &Value, at: Place<'_>, faults: &mut Faults) {
    let secret = &source["secretRef"];
    if !secret.is_null() {
        faults.needed(secret, at.field("secretRef"), &["name"]);
    }
}

pub fn quobyte(source: &Value, at: Place<'_>, faults: &mut Faults) {
    const LONGEST: usize = 64;
    let (registry, tenant) = (word(&source["registry"]), word(&source["tenant"]));
    let why = "must be a host:port pair or multiple pairs separated by commas";
    if registry.is_empty() {
        faults.required(at.field("registry"), why);
    } else if tenant.len() > LONGEST {
        let why = "must be a UUID and may not exceed a length of 64 characters";
        faults.required(at.field("tenant"), why);
    } else {
        let is_pair = |pair: &str| match pair.rsplit_once(':') {
            Some((host, _)) if host.starts_with('[') => host.ends_with(']'),
            Some((host, _)) => !host.contains([':', '[', ']']),
            None => false,
        };
        for _ in registry.split(',').filter(|pair| !is_pair(pair)) {
            faults.invalid(at.field("registry"), registry, why);
        }
    }
    faults.needed(source, at, &["volume"]);
}

pub fn azure_disk(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["diskName", "diskURI"]);
    let modes = ["None", "ReadOnly", "ReadWrite"];
    faults.one_of(at.field("cachingMode"), &source["cachingMode"], &modes);
    let (kind, uri) = (&source["kind"], word(&source["diskURI"]));
    let kinds = ["Dedicated", "Managed", "Shared"];
    faults.one_of(at.field("kind"), kind, &kinds);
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
        faults.not_supported(at.field("diskURI"), uri, &[form]);
    }
}

pub fn storage_os(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["volumeName"]);
    for field in ["volumeName", "volumeNamespace"] {
        let name = word(&source[field]);
        if !name.is_empty() {
            faults.dns_label(at.field(field), name);
        }
    }
    secret_name(source, at, faults);
}

pub fn flocker(source: &Value, at: Place<'_>, faults: &mut Faults) {
    let has = |field: &str| !word(&source[field]).is_empty();
    match (has("datasetName"), has("datasetUUID")) {
        (false, false) => {
            faults.required(at, "one of datasetName and datasetUUID is required");
        }
        (true, true) => {
            let why = "datasetName and datasetUUID can not be specified simultaneously";
            faults.invalid(at, "resource", why);
        }
        _ => {}
    }
    let name = word(&source["datasetName"]);
    if name.contains('/') {
        faults.invalid(at.field("datasetName"), name, "must not contain '/'");
    }
}

pub fn fibre_channel(source: &Value, at: Place<'_>, faults: &mut Faults) {
    let (targets, ids) = (&source["targetWWNs"], &source["wwids"]);
    match (list(targets).is_empty(), list(ids).is_empty()) {
        (true, true) => {
            let why = "must specify either targetWWNs or wwids, but not both";
            faults.required(at.field("targetWWNs"), why);
        }
        (false, false) => {
            let why = "targetWWNs and wwids can not be specified simultaneously";
            faults.invalid(at.field("targetWWNs"), targets.clone(), why);
        }
        _ => {}
    }
    if !list(targets).is_empty() {
        let (unit, at) = (&source["lun"], at.field("lun"));
        if unit.is_null() {
            faults.required(at, "lun is required if targetWWNs is specified");
        }
        faults.within(at, unit, 0, 255);
    }
}

pub fn flex(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["driver"]);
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
            faults.invalid(options.key(key), key, why);
        }
    }
}

pub fn downward(source: &Value, at: Place<'_>, faults: &mut Faults) {
    mode(&source["defaultMode"], at.field("defaultMode"), faults);
    environment::files(&source["items"], at, faults);
}

pub fn csi(source: &Value, at: Place<'_>, faults: &mut Faults) {
    driver(word(&source["driver"]), at.field("driver"), faults);
    let secret = &source["nodePublishSecretRef"];
    if secret.is_null() {
        return;
    }
    match word(&secret["name"]) {
        "" => faults.required(at.field("nodePublishSecretRef.name"), ""),
        name => faults.subdomain(at.field("name"), name),
    }
}

pub fn ephemeral(source: &Value, at: Place<'_>, faults: &mut Faults) {
    let (template, at) = (
        &source["volumeClaimTemplate"],
        at.field("volumeClaimTemplate"),
    );
    if template.is_null() {
        faults.required(at, "");
        return;
    }
    let metadata = at.field("metadata");
    for (name, value) in template["metadata"].as_object().into_iter().flatten() {
        match name.as_str() {
            "labels" => faults.labels(metadata.field("labels"), value),
            "annotations" => {}
            other => faults.forbidden(metadata.field(other), "cannot be set"),
        }
    }
    claim::spec(&template["spec"], at.field("spec"), faults);
}

pub fn image(source: &Value, is_template: bool, at: Place<'_>, faults: &mut Faults) {
    if !is_template {
        faults.needed(source, at, &["reference"]);
    }
    let known = ["Always", "IfNotPresent", "Never"];
    faults.word_of(at.field("pullPolicy"), &source["pullPolicy"], &known);
}

pub fn projected(source: &Value, at: Place<'_>, faults: &mut Faults) {
    mode(&source["defaultMode"], at.field("defaultMode"), faults);
    let mut paths = BTreeSet::new();
    each(&source["sources"], at.field("sources"), |source, place| {
        let mut take = |path: &str, shown: &str, faults: &mut Faults| {
            if !path.is_empty() && !paths.insert(path.to_owned()) {
                faults.invalid(at, shown, "conflicting duplicate paths");
            }
        };
        let mut given = 0;
        for name in ["secret", "configMap"] {
            let (part, place) = (&source[name], place.field(name));
            if part.is_null() {
                continue;
            }
            given += 1;
            faults.needed(part, place, &["name"]);
            keys(&part["items"], place.field("items"), faults);
            for item in list(&part["items"]) {
                take(word(&item["path"]), word(&part["name"]), faults);
            }
        }
        let files = &source["downwardAPI"];
        if !files.is_null() {
            given += 1;
            environment::files(&files["items"], place.field("downwardAPI"), faults);
            for item in list(&files["items"]) {
                take(word(&item["path"]), word(&item["path"]), faults);
            }
        }
        let token = &source["serviceAccountToken"];
        if !token.is_null() {
            given += 1;
            let place = place.field("serviceAccountToken.expirationSeconds");
            let seconds = token["expirationSeconds"].as_i64().unwrap_or_default();
            if seconds < 600 {
                let why = "may not specify a duration less than 10 minutes";
                faults.invalid(place, seconds, why);
            }
            if seconds > 1 << 32 {
                let why = "may not specify a duration larger than 2^32 seconds";
                faults.invalid(place, seconds, why);
            }
            relative(word(&token["path"]), at, faults);
        }
        let certificate = &source["podCertificate"];
        if !certificate.is_null() {
            given += 1;
            let place = place.field("podCertificate");
            pod_certificate(certificate, place, faults);
            for field in CERTIFICATE_PATHS {
                let path = word(&certificate[field]);
                take(path, path, faults);
            }
        }
        let bundle = &source["clusterTrustBundle"];
        if !bundle.is_null() {
            given += 1;
            trust_bundle(bundle, place.field("clusterTrustBundle"), faults);
            take(word(&bundle["path"]), word(&bundle["path"]), faults);
        }
        if given > 1 {
            let why = "may not specify more than 1 volume type per source";
            faults.forbidden(place, why);
        }
    });
}

fn trust_bundle(bundle: &Value, at: Place<'_>, faults: &mut Faults) {
    let (selector, place) = (&bundle["labelSelector"], at.field("labelSelector"));
    match (bundle["name"].as_str(), bundle["signerName"].as_str()) {
        (None, None) => faults.required(at, "either name or signerName must be specified"),
        (Some(_), Some(_)) => {
            let shown = bundle.to_string();
            faults.invalid_as(at, &shown, "only one of name and signerName may be used");
        }
        (Some(name), None) => {
            let at = at.field("name");
            if name.is_empty() {
                faults.required(at, "must be a valid object name");
            }
            // A signer-linked bundle's name starts with the signer name, with colons in place of slashes.
            let own = name.rsplit_once(':').map_or(name, |(_, own)| own);
            for why in names::subdomain(own) {
                let why = format!("not a valid clustertrustbundlename: {why}");
                faults.invalid(at, name, &why);
            }
            if !selector.is_null() {
                let why = "labelSelector must be unset if name is specified";
                faults.invalid_selector(place, selector, why);
            }
        }
        (None, Some(signer)) => {
            let at = at.field("signerName");
            if signer.is_empty() {
                faults.required(at, "must be a valid signer name");
            }
            signer::name(signer, at, faults);
            faults.selector(place, selector);
        }
    }
    relative(word(&bundle["path"]), at, faults);
}

/// The fields of a `podCertificate` projection that hold file paths.
const CERTIFICATE_PATHS: [&str; 3] = ["credentialBundlePath", "keyPath", "certificateChainPath"];

fn pod_certificate(certificate: &Value, at: Place<'_>, faults: &mut Faults) {
    const SHORTEST: i64 = 3600;
    const DAY: i64 = 24 * 3600;
    let signer = word(&certificate["signerName"]);
    signer::name(signer, at.field("signerName"), faults);
    let known = [
        "RSA3072",
        "RSA4096",
        "ECDSAP256",
        "ECDSAP384",
        "ECDSAP521",
        "ED25519",
    ];
    let key = word(&certificate["keyType"]);
    if !known.contains(&key) {
        faults.not_supported(at.field("keyType"), key, &known);
    }
    if let Some(seconds) = certificate["maxExpirationSeconds"].as_i64() {
        let host = signer.split('/').next().unwrap_or_default();
        let is_own = host == "kubernetes.io" || host.ends_with(".kubernetes.io");
        let most = if is_own { DAY } else { 91 * DAY };
        for (is_wrong, relation, limit) in [
            (seconds < SHORTEST, ">=", SHORTEST),
            (seconds > most, "<=", most),
        ] {
            if is_wrong {
                let why = format!("if provided, maxExpirationSeconds must be {relation} {limit}");
                faults.invalid(at.field("maxExpirationSeconds"), seconds, &why);
            }
        }
    }
    let mut is_written = false;
    for field in CERTIFICATE_PATHS {
        let path = word(&certificate[field]);
        is_written |= !path.is_empty();
        written(path, at.field(field), faults);
    }
    if !is_written {
        let why = "specify at least one of credentialBundlePath, keyPath, and certificateChainPath";
        faults.required(at, why);
    }
}
