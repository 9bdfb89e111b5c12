//! Validates a pod's volumes: each needs a unique name and exactly one source.

use std::collections::BTreeMap;

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::source::{self, Check};
use crate::{
    field_errors::{Faults, Place, each},
    json::{list, word},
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
        faults.needed(source, at, &["endpoints", "path"]);
    }),
    same("flocker", source::flocker),
    same("persistentVolumeClaim", |source, at, faults| {
        faults.needed(source, at, &["claimName"]);
    }),
    same("rbd", |source, at, faults| {
        faults.needed(source, at, &["monitors", "image"]);
    }),
    same("cinder", |source, at, faults| {
        faults.needed(source, at, &["volumeID"]);
        source::secret_name(source, at, faults);
    }),
    Source("cephfs", "cephFS", "cephfs", |source, at, faults| {
        faults.needed(source, at, &["monitors"]);
    }),
    same("quobyte", source::quobyte),
    Source("downwardAPI", "downwarAPI", "downwardAPI", source::downward),
    same("fc", source::fibre_channel),
    same("flexVolume", source::flex),
    same("configMap", source::config_map),
    same("azureFile", |source, at, faults| {
        faults.needed(source, at, &["secretName", "shareName"]);
    }),
    same("vsphereVolume", |source, at, faults| {
        faults.needed(source, at, &["volumePath"]);
    }),
    same("photonPersistentDisk", |source, at, faults| {
        faults.needed(source, at, &["pdID"]);
    }),
    same("portworxVolume", |source, at, faults| {
        faults.needed(source, at, &["volumeID"]);
    }),
    same("azureDisk", source::azure_disk),
    same("storageos", source::storage_os),
    same("projected", source::projected),
    same("scaleIO", |source, at, faults| {
        faults.needed(source, at, &["gateway", "system", "volumeName"]);
    }),
    same("csi", source::csi),
    same("ephemeral", source::ephemeral),
];

/// Validates volumes and returns the valid ones by name. `pod` is the pod's name, empty in a template; `at` is its spec's path.
pub fn volumes<'v>(
    volumes: &'v Value,
    pod: &str,
    is_template: bool,
    at: Place<'_>,
    faults: &mut Faults,
) -> BTreeMap<&'v str, &'v Value> {
    let mut good = BTreeMap::new();
    // The claim of an ephemeral volume is named `POD-VOLUME`.
    let is_made = |claim: &str| {
        let claim = claim
            .strip_prefix(pod)
            .and_then(|rest| rest.strip_prefix('-'));
        let mut volumes = list(volumes).iter();
        !pod.is_empty()
            && volumes
                .any(|volume| !volume["ephemeral"].is_null() && volume["name"].as_str() == claim)
    };
    each(volumes, at.field("volumes"), |volume, at| {
        let before = faults.count();
        sources(volume, is_template, at, faults);
        let name = word(&volume["name"]);
        named(volume, name, pod, at.field("name"), faults);
        if name.is_empty() {
            faults.required(at.field("name"), "");
        } else {
            faults.dns_label(at.field("name"), name);
        }
        if good.contains_key(name) {
            faults.duplicate(at.field("name"), name);
        }
        if faults.count() == before {
            good.insert(name, volume);
        }
        let claim = word(&volume["persistentVolumeClaim"]["claimName"]);
        if !claim.is_empty() && is_made(claim) {
            let why = "must not reference a PVC that gets created for an ephemeral volume";
            faults.invalid(at.field("persistentVolumeClaim.claimName"), claim, why);
        }
    });
    good
}

/// Validates the names derived from a volume's name: an ephemeral volume's claim, and the iSCSI name and portal.
fn named(volume: &Value, name: &str, pod: &str, at: Place<'_>, faults: &mut Faults) {
    if !volume["ephemeral"].is_null() && !pod.is_empty() && !name.is_empty() {
        let claim = format!("{pod}-{name}");
        for why in names::subdomain(&claim) {
            faults.invalid(at, name, &format!("PVC name \"{claim}\": {why}"));
        }
    }
    let (disk, longest) = (&volume["iscsi"], 64);
    let portal = word(&disk["targetPortal"]);
    if !disk["initiatorName"].is_null() && name.len() + 1 + portal.len() > longest {
        faults.invalid(at, name, source::LONG_PORTAL);
    }
}

/// Validates a PersistentVolume's source, which is inline in its spec. `at` is the path of the spec.
pub fn persistent(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let is_given = one_source(spec, at, faults, source::persistent::differing);
    let local = &spec["local"];
    if !local.is_null() {
        let at = at.field("local");
        if is_given {
            faults.forbidden(at, "may not specify more than 1 volume type");
        } else {
            source::persistent::local(local, at, faults);
        }
    }
}

/// Validates a volume's source, rejects any further ones, and returns whether there is one. `check_for` overrides the check
/// of a source type.
fn one_source(
    volume: &Value,
    at: Place<'_>,
    faults: &mut Faults,
    differing: fn(&str) -> Option<Check>,
) -> bool {
    let mut is_given = false;
    for Source(field, repeated, place, check) in &SOURCES {
        let source = &volume[*field];
        if source.is_null() {
            continue;
        }
        if is_given {
            let why = "may not specify more than 1 volume type";
            faults.forbidden(at.field(repeated), why);
        } else {
            let check = differing(field).unwrap_or(*check);
            check(source, at.field(place), faults);
        }
        is_given = true;
    }
    is_given
}

fn sources(volume: &Value, is_template: bool, at: Place<'_>, faults: &mut Faults) {
    let mut is_given = one_source(volume, at, faults, |_| None);
    let image = &volume["image"];
    if !image.is_null() {
        if is_given {
            let why = "may not specify more than 1 volume type";
            faults.forbidden(at.field("image"), why);
        } else {
            source::image(image, is_template, at.field("image"), faults);
        }
        is_given = true;
    }
    if !is_given {
        faults.required(at, "must specify a volume type");
    }
}
