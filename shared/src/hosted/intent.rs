//! The part of a HostedCluster's status that keeps destructive changes from running without the user's intent.

use serde::Deserialize;
use serde_json::Value;

use super::Difference;
use crate::wire::wire;

/// The annotation that releases held operations. Its value is their IDs, separated by commas.
pub const CONFIRM: &str = "hosted.evenkeel.io/confirm";
/// The annotation that settles single conflicts. Its value is a JSON list of [`ConflictChoice`].
pub const RESOLVE: &str = "hosted.evenkeel.io/resolve";

/// The side that wins a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Side {
    /// The spec's value is pushed to the cloud.
    Desired,
    /// The cloud's value is written to the spec.
    Upstream,
}

/// A user's decision of one conflict. It holds only while both sides have the values that the user saw.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConflictChoice {
    /// The path of the conflict.
    pub path: String,
    /// The side that wins.
    pub keep: Side,
    /// The value in the spec.
    pub desired: Option<Value>,
    /// The value in the cloud.
    pub upstream: Option<Value>,
    /// Any text that tells this choice from an earlier one with the same values.
    pub time: Option<String>,
}

impl ConflictChoice {
    /// Returns whether this choice was made for a difference.
    pub fn is_about(&self, difference: &Difference) -> bool {
        (&self.path, &self.desired, &self.upstream)
            == (&difference.path, &difference.desired, &difference.upstream)
    }

    /// Returns the choices of a HostedCluster's annotation [`RESOLVE`], or none once the controller has finished with them.
    ///
    /// # Errors
    /// Fails if the annotation is not a list of choices.
    pub fn open_of(object: &Value) -> Result<Vec<Self>, serde_json::Error> {
        let text = object["metadata"]["annotations"][RESOLVE].as_str();
        text.filter(|text| object["status"]["lastResolveRequest"] != *text)
            .map_or(Ok(Vec::new()), serde_json::from_str)
    }
}

wire! {
    /// A change that waits for a confirmation.
    pub struct HeldOperation {
        /// The ID that releases this one change when it is put into the annotation `hosted.evenkeel.io/confirm`.
        pub id: String,
        /// The path of the field or node pool in the provider config.
        pub path: String,
        /// The value that would be sent. It is unset for a removal.
        pub desired: Option<Value>,
        /// `Disruptive` if nodes or add-ons would be replaced or removed, `Exposing` if more addresses could reach the API
        /// server, or `Safe` if the change would only work against an autoscaler.
        pub risk: String,
        /// What the change would do.
        pub effect: String,
        /// Why the change is held.
        pub reason: String,
        /// Whether the change has been confirmed, and is being carried out.
        pub confirmed: bool,
    }

    /// A value of a field that does not count as an edit.
    pub struct StaleValue {
        /// The path of the field or node pool in the provider config.
        pub path: String,
        /// The value. It is unset for the absence of a node pool, a list item or a map key.
        pub value: Option<Value>,
        /// `ChangedInCloud`, `AppliedFile`, `Import`, `Restore` or `Autoscaled`.
        pub cause: String,
    }
}
