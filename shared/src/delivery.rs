//! What the control plane and the agents tell each other about the fields of a manifest.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The condition of a Work or a binding whose member object lastingly differs from its manifest. It is False or absent.
pub const IN_SYNC: &str = "InSync";
/// The reason of [`IN_SYNC`] while a member rejects a deletion, or a finalizer holds it.
pub const DELETION_BLOCKED: &str = "DeletionBlocked";
/// The reason of [`IN_SYNC`] while something in the member keeps undoing the agent's writes.
pub const FIELD_CONTESTED: &str = "FieldContested";
/// In the message of [`DELETION_BLOCKED`]: the member has accepted the deletion, so the object cannot be kept any longer.
pub const BEING_DELETED: &str = "is being deleted";
/// The condition of a Work that names the last edits in the member that its agent has reverted, and the reason of the event for each.
pub const DRIFT_REPAIRED: &str = "DriftRepaired";
/// On the manifest in a Work: its [`Authorship`] as JSON. The manifest itself is whole, for agents that do not read this.
pub const AUTHORSHIP_ANNOTATION: &str = "work.evenkeel.io/authorship";
/// On a member object: the agent's record of its last apply.
pub const APPLIED_ANNOTATION: &str = "work.evenkeel.io/applied";
/// On an imported binding and its Works: the UID that the template had in the control plane from which it was imported.
pub const FORMER_UID_ANNOTATION: &str = "placement.evenkeel.io/former-uid";

/// On a binding, a Work or a Cluster: a deletion with `--cascade=orphan` has reached it, so its objects stay in the members.
pub const ORPHANED_ANNOTATION: &str = "delivery.evenkeel.io/orphaned";
/// On a Cluster, with the value `true`: its deletion also deletes the objects that are available nowhere else.
pub const PURGE_ANNOTATION: &str = "cluster.evenkeel.io/purge";
/// On a Cluster: the ID of the agent process that counts and, after a comma, that of a second one which it has displaced.
pub const INSTANCE_ANNOTATION: &str = "agent.evenkeel.io/instance";
/// On a Cluster: when a second agent last said that it stands by.
pub const DUPLICATE_ANNOTATION: &str = "agent.evenkeel.io/duplicate-seen";
/// The reason of a Cluster's Ready condition while the credential for its member is missing or rejected. The member may be healthy.
pub const CREDENTIALS_INVALID: &str = "CredentialsInvalid";

/// Says which parts of an object its users have written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Authorship {
    /// The values that only defaulting has written, by JSON pointer. An object stands here as `{}`, followed by its fields.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub defaults: BTreeMap<String, Value>,
    /// The finalizers that come from a manifest, and not from a controller of the control plane.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub finalizers: Vec<String>,
}

impl Authorship {
    pub fn is_empty(&self) -> bool {
        self.defaults.is_empty() && self.finalizers.is_empty()
    }

    /// Reads the annotation of a manifest.
    pub fn of(manifest: &Value) -> Self {
        let text = manifest["metadata"]["annotations"][AUTHORSHIP_ANNOTATION].as_str();
        text.and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default()
    }

    /// Removes the defaults that still have their recorded value.
    pub fn remove_defaults(&self, manifest: &mut Value) {
        // In this order, the fields of an object come before it.
        for (pointer, value) in self.defaults.iter().rev() {
            if let Some((parent, field)) = split_pointer(pointer)
                && let Some(Value::Object(parent)) = manifest.pointer_mut(parent)
                && parent.get(&field) == Some(value)
            {
                parent.remove(&field);
            }
        }
    }
}

/// Turns the manifest of a Work into what its users wrote: without defaults, and with their finalizers.
pub fn reduce_to_written(manifest: &mut Value) {
    let authorship = Authorship::of(manifest);
    let Some(Value::Object(annotations)) = manifest.pointer_mut("/metadata/annotations") else {
        return;
    };
    annotations.remove(AUTHORSHIP_ANNOTATION);
    authorship.remove_defaults(manifest);
    if !authorship.finalizers.is_empty() {
        manifest["metadata"]["finalizers"] = authorship.finalizers.into();
    }
}

/// Returns the JSON pointer to a field of the object at `parent`.
pub fn join_pointer(parent: &str, field: &str) -> String {
    format!("{parent}/{}", field.replace('~', "~0").replace('/', "~1"))
}

/// Reverses [`join_pointer`].
pub fn split_pointer(pointer: &str) -> Option<(&str, String)> {
    let (parent, field) = pointer.rsplit_once('/')?;
    Some((parent, field.replace("~1", "/").replace("~0", "~")))
}
