//! Validates a pod's volumes: each needs a unique name and exactly one source.

use std::collections::BTreeMap;

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::source::{self, Check};
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list},
};

/// A volume source type: its field, kube-apiserver's name for it in the "more than 1 volume type" error, its name in the paths
/// of other errors, and its check.
struct Source(&'static str, &'static str, &'static str, Check);

const fn same(field: &'static str, check: Check) -> Source {
    Source(field, field, field, check)
}

/// The volume sources, in the order in which kube-apiserver checks them.
const SOURCES: [Source; 29] = [
    same("emptyDir", source::empty_dir),
    same("hostPath", source::host_path),
    same("gitRepo", source::git_repo),
    Source(
        "gcePersistentDisk",
        "gcePersistentDisk",
        "persistentDisk",
        |source, at, faults| source::disk(source, "pdName", at, faults),
    ),
    same("awsElasticBlockStore", |source, at, faults| {
        source::disk(source, "volumeID", at, faults);
    }),
    same("secret", source::secret),
    same("nfs", source::nfs),
    same("iscsi", source::iscsi),
    same("glusterfs", |source, at, faults| {
        faults.require_fields(source, at, &["endpoints", "path"]);
    }),
    same("flocker", source::flocker),
    same("persistentVolumeClaim", |source, at, faults| {
        faults.require_fields(source, at, &["claimName"]);
    }),
    same("rbd", |source, at, faults| {
        faults.require_fields(source, at, &["monitors", "image"]);
    }),
    same("cinder", |source, at, faults| {
        faults.require_fields(source, at, &["volumeID"]);
        source::secret_name(source, at, faults);
    }),
    Source("cephfs", "cephFS", "cephfs", |source, at, faults| {
        faults.require_fields(source, at, &["monitors"]);
    }),
    same("quobyte", source::quobyte),
    Source("downwardAPI", "downwarAPI", "downwardAPI", source::downward),
    same("fc", source::fibre_channel),
    same("flexVolume", source::flex),
    same("configMap", source::config_map),
    same("azureFile", |source, at, faults| {
        faults.require_fields(source, at, &["secretName", "shareName"]);
    }),
    same("vsphereVolume", |source, at, faults| {
        faults.require_fields(source, at, &["volumePath"]);
    }),
    same("photonPersistentDisk", |source, at, faults| {
        faults.require_fields(source, at, &["pdID"]);
    }),
    same("portworxVolume", |source, at, faults| {
        faults.require_fields(source, at, &["volumeID"]);
    }),
    same("azureDisk", source::azure_disk),
    same("storageos", source::storage_os),
    same("projected", source::projected),
    same("scaleIO", |source, at, faults| {
        faults.require_fields(source, at, &["gateway", "system", "volumeName"]);
    }),
    same("csi", source::csi),
    same("ephemeral", source::ephemeral),
];

/// Validates volumes and returns the valid ones by name. `pod` is the pod's name, empty in a template; `at` is its spec's path.
pub(crate) fn volumes<'v>(
    volumes: &'v Value,
    pod: &str,
    is_template: bool,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) -> BTreeMap<&'v str, &'v Value> {
    let mut valid = BTreeMap::new();
    // The claim of an ephemeral volume is named `POD-VOLUME`.
    let is_ephemeral_claim = |claim: &str| {
        let claim = claim
            .strip_prefix(pod)
            .and_then(|rest| rest.strip_prefix('-'));
        let mut volumes = list(volumes).iter();
        !pod.is_empty()
            && volumes
                .any(|volume| !volume["ephemeral"].is_null() && volume["name"].as_str() == claim)
    };
    each(volumes, at.field("volumes"), |volume, at| {
        let before = errors.count();
        sources(volume, is_template, at, errors);
        let name = as_str(&volume["name"]);
        derived_names(volume, name, pod, at.field("name"), errors);
        if name.is_empty() {
            errors.required(at.field("name"), "");
        } else {
            errors.dns_label(at.field("name"), name);
        }
        if valid.contains_key(name) {
            errors.duplicate(at.field("name"), name);
        }
        if errors.count() == before {
            valid.insert(name, volume);
        }
        let claim = as_str(&volume["persistentVolumeClaim"]["claimName"]);
        if !claim.is_empty() && is_ephemeral_claim(claim) {
            let why = "must not reference a PVC that gets created for an ephemeral volume";
            errors.invalid(at.field("persistentVolumeClaim.claimName"), claim, why);
        }
    });
    valid
}

/// Validates the names derived from a volume's name: an ephemeral volume's claim, and the iSCSI name and portal.
fn derived_names(
    volume: &Value,
    name: &str,
    pod: &str,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    if !volume["ephemeral"].is_null() && !pod.is_empty() && !name.is_empty() {
        let claim = format!("{pod}-{name}");
        for why in names::subdomain(&claim) {
            errors.invalid(at, name, &format!("PVC name \"{claim}\": {why}"));
        }
    }
    let (disk, longest) = (&volume["iscsi"], 64);
    let portal = as_str(&disk["targetPortal"]);
    if !disk["initiatorName"].is_null() && name.len() + 1 + portal.len() > longest {
        errors.invalid(at, name, source::LONG_PORTAL);
    }
}

/// Validates a PersistentVolume's source, which is inline in its spec. `at` is the path of the spec.
pub(crate) fn persistent(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let is_given = one_source(spec, at, errors, source::persistent::check_for);
    let local = &spec["local"];
    if !local.is_null() {
        let at = at.field("local");
        if is_given {
            errors.forbidden(at, "may not specify more than 1 volume type");
        } else {
            source::persistent::local(local, at, errors);
        }
    }
}

/// Validates a volume's source, rejects any further ones, and returns whether there is one. `check_for` overrides the check
/// of a source type.
fn one_source(
    volume: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
    check_for: fn(&str) -> Option<Check>,
) -> bool {
    let mut is_given = false;
    for Source(field, repeated, field_path, check) in &SOURCES {
        let source = &volume[*field];
        if source.is_null() {
            continue;
        }
        if is_given {
            let why = "may not specify more than 1 volume type";
            errors.forbidden(at.field(repeated), why);
        } else {
            let check = check_for(field).unwrap_or(*check);
            check(source, at.field(field_path), errors);
        }
        is_given = true;
    }
    is_given
}

fn sources(volume: &Value, is_template: bool, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut is_given = one_source(volume, at, errors, |_| None);
    let image = &volume["image"];
    if !image.is_null() {
        if is_given {
            let why = "may not specify more than 1 volume type";
            errors.forbidden(at.field("image"), why);
        } else {
            source::image(image, is_template, at.field("image"), errors);
        }
        is_given = true;
    }
    if !is_given {
        errors.required(at, "must specify a volume type");
    }
}
