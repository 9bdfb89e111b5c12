//! A propagation policy's `dependsOn`.

use crate::wire::wire;

/// On a binding whose policy has `dependsOn` or is named in one: a [`PolicyOrder`] as JSON. It outlives the policy, so that objects
/// which are deleted together with their policies still leave in order.
pub const ORDER_ANNOTATION: &str = "policy.evenkeel.io/order";

wire! {
    /// Names a propagation policy.
    pub struct PolicyName {
        /// The name of a PropagationPolicy in the same namespace, or else of a ClusterPropagationPolicy. Required.
        pub name: String,
    }

    /// The place of a policy in the order.
    pub struct PolicyOrder {
        /// The namespace of the policy. It is unset for a ClusterPropagationPolicy.
        pub namespace: String,
        /// The name of the policy.
        pub name: String,
        /// The names in its `dependsOn`.
        pub depends_on: Vec<String>,
    }
}

impl PolicyOrder {
    /// Returns whether this policy's `dependsOn` can mean another policy.
    pub fn names(&self, namespace: &str, name: &str) -> bool {
        (namespace.is_empty() || namespace == self.namespace)
            && self.depends_on.iter().any(|one| one == name)
    }
}
