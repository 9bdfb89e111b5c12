//! WorkloadRebalancer (`apps.karmada.io/v1alpha1`): a one-time request to reschedule workloads from scratch.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::wire::{object, wire, words};

object! {
    /// WorkloadRebalancer reschedules the listed workloads once, ignoring their current placement.
    WorkloadRebalancer, "workloadrebalancers" in "apps.karmada.io" / "v1alpha1", ClusterResourceScope,
    RebalancerSpec, RebalancerStatus
}

words! {
    /// The result of the request for one workload.
    pub enum RebalanceResult {
        /// Rescheduling was triggered.
        Successful = "Successful",
        /// Rescheduling could not be triggered.
        Failed = "Failed",
    }
}

wire! {
    /// The workloads to reschedule.
    pub struct RebalancerSpec {
        /// The resource templates to reschedule. Required.
        pub workloads: Vec<RebalancedWorkload>,
        /// How many seconds after `status.finishTime` this object is deleted. If unset, it is not deleted automatically.
        pub ttl_seconds_after_finished: Option<i32>,
    }

    /// A reference to a resource template.
    pub struct RebalancedWorkload {
        /// The API group and version of the workload, such as `apps/v1`.
        pub api_version: String,
        /// The kind of the workload.
        pub kind: String,
        /// The name of the workload.
        pub name: String,
        /// The namespace of the workload. Empty if it is cluster-scoped.
        pub namespace: String,
    }

    /// The progress of the request.
    pub struct RebalancerStatus {
        /// The result for each workload.
        pub observed_workloads: Vec<ObservedWorkload>,
        /// The generation of the spec that this status describes.
        pub observed_generation: Option<i64>,
        /// The time when all workloads had been processed.
        pub finish_time: Option<Time>,
    }

    /// The result for one workload.
    pub struct ObservedWorkload {
        /// A reference to the workload.
        pub workload: RebalancedWorkload,
        /// `Successful` if rescheduling was triggered, or `Failed` if it could not be.
        pub result: Option<RebalanceResult>,
        /// The reason for a `Failed` result.
        pub reason: String,
    }
}
