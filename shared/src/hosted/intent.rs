//! The part of a HostedCluster's status that keeps destructive changes from running without the user's intent.

use serde_json::Value;

use crate::wire::wire;

/// The annotation that releases held operations. Its value is their IDs, separated by commas.
pub const CONFIRM: &str = "hosted.evenkeel.io/confirm";

wire! {
    /// Further fields of a HostedCluster's status.
    pub struct IntentStatus {
        /// The changes that wait for a confirmation, because they could do harm and no edit asked for them.
        pub held_operations: Vec<HeldOperation>,
        /// The values that do not count as an edit when the spec has them, such as those of an outdated file.
        pub stale_values: Vec<StaleValue>,
    }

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
        /// `ChangedInCloud`, `AppliedFile`, `Import`, `Autoscaled` or `Adopting`.
        pub cause: String,
    }
}
