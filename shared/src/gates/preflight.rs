//! The outcome of dry runs in members, and Preflight (`rollout.evenkeel.io/v1alpha1`), which asks for them.

use serde_json::Value;

use crate::wire::{object, wire, words};

/// The path to which a Preflight is posted.
pub const PATH: &str = "/apis/rollout.evenkeel.io/v1alpha1/preflights";

/// The most objects of one Preflight.
pub const MAX_OBJECTS: usize = 2000;
/// The most bytes of a Preflight, and of each file that goes into one.
pub const MAX_BYTES: usize = 16 << 20;

object! {
    /// Preflight asks the members whether they would accept what some objects lead to. It is answered at once, and is never stored.
    Preflight, "preflights" in "rollout.evenkeel.io" / "v1alpha1", ClusterResourceScope, PreflightSpec, PreflightAnswer
}

words! {
    /// What a member has said to a dry run. The later value counts for several objects.
    pub enum PreflightResult {
        /// The member would take the object and its pods.
        Accepted = "Accepted",
        /// The member could not be asked, or could not answer.
        Unchecked = "Unchecked",
        /// The member would refuse the object or its pods.
        Rejected = "Rejected",
    }
}

wire! {
    /// The objects to try.
    pub struct PreflightSpec {
        /// Resource templates, and propagation and override policies, as they would be applied. The caller has to be allowed to.
        pub apply: Vec<Value>,
    }

    /// What the members have said.
    pub struct PreflightAnswer {
        /// A finding for each template in each of its clusters.
        pub findings: Vec<Finding>,
    }

    /// What one member has said about one object.
    pub struct Finding {
        /// The kind and the name of the object.
        pub object: String,
        /// The name of the cluster. It is unset if the object would reach none.
        pub cluster: String,
        /// The outcome.
        pub result: Option<PreflightResult>,
        /// Why the object is not accepted.
        pub message: String,
    }

    /// What one member has said about the objects of a revision.
    pub struct PreflightStatus {
        /// The name of the cluster.
        pub cluster: String,
        /// The revision that was tried.
        pub revision: i64,
        /// The outcome.
        pub result: Option<PreflightResult>,
        /// The object that is not accepted, and why.
        pub message: String,
    }
}

impl Finding {
    /// Returns a finding that names neither an object nor a cluster yet.
    pub fn new(result: PreflightResult, message: &str) -> Self {
        Self {
            result: Some(result),
            message: super::shortened(message),
            ..Self::default()
        }
    }
}
