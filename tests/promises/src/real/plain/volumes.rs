//! The provisioner of the member's default StorageClass, whose claims may be enlarged.

use evenkeel_simulate::real::objects::{ObjectError, Objects};
use serde_json::{Value, json};

use crate::{checker::world::text, history::manifests::path};

pub async fn add_class(member: &Objects) -> Result<(), ObjectError> {
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "example.com/disks", "allowVolumeExpansion": true,
        "metadata": {"name": "disks", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    });
    member.apply(&path(&class), &class).await.map(drop)
}

/// Creates the volume of a claim that has none, once Kubernetes has asked for it.
pub async fn provision(member: &Objects, claim: &Value) -> Result<(), ObjectError> {
    let (metadata, spec) = (&claim["metadata"], &claim["spec"]);
    if spec["volumeName"].is_string()
        || metadata["annotations"]["volume.kubernetes.io/storage-provisioner"].is_null()
    {
        return Ok(());
    }
    let name = text(&metadata["uid"]);
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {
            "capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"], "storageClassName": "disks",
            "csi": {"driver": "disks.example.com", "volumeHandle": name},
            "claimRef": {"namespace": metadata["namespace"], "name": metadata["name"], "uid": name},
        },
    });
    member.apply(&path(&volume), &volume).await.map(drop)
}
