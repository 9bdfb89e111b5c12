//! MetricsReport (`autoscaling.evenkeel.io/v1alpha1`): an agent posts its samples, and the response says what to measure next.

use super::{MetricType, ObjectReference};
use crate::wire::{object, wire};

/// The API group of MetricsReport.
pub const GROUP: &str = "autoscaling.evenkeel.io";
/// The path to which an agent posts its reports.
pub const PATH: &str = "/apis/autoscaling.evenkeel.io/v1alpha1/metricsreports";
/// On a Cluster: it has replicas of a workload with a FederatedHPA. The agents of other clusters post no reports.
pub const REQUEST_ANNOTATION: &str = "autoscaling.evenkeel.io/report-metrics";

object! {
    /// MetricsReport carries the metrics of one cluster from its agent to the control plane. It is answered and not stored.
    MetricsReport, "metricsreports" in "autoscaling.evenkeel.io" / "v1alpha1", ClusterResourceScope,
    Samples, Queries
}

wire! {
    /// What the agent has measured.
    pub struct Samples {
        /// The samples for queries of the previous response.
        pub samples: Vec<WorkloadSample>,
    }

    /// What the agent is to measure.
    pub struct Queries {
        /// The time between two reports.
        pub period_milliseconds: u64,
        /// A query for each FederatedHPA whose workload is in the cluster.
        pub queries: Vec<WorkloadQuery>,
    }

    /// The metrics of one workload.
    pub struct WorkloadQuery {
        /// An identifier that changes with any other field.
        pub id: String,
        /// The namespace of the workload.
        pub namespace: String,
        /// The workload.
        pub target: ObjectReference,
        /// The label selector of its pods. If it is empty, no pods are read.
        pub selector: String,
        /// The metrics, in the order of the FederatedHPA's spec.
        pub metrics: Vec<MetricQuery>,
    }

    /// One metric.
    pub struct MetricQuery {
        /// The source of the metric.
        pub type_: Option<MetricType>,
        /// The name of the resource or of the metric.
        pub name: String,
        /// The container of a `ContainerResource` metric.
        pub container: String,
        /// The label selector of the metric's series.
        pub selector: String,
        /// Whether the pods' requests are needed.
        pub needs_requests: bool,
        /// The resource of an `Object` metric's object, as `PLURAL.GROUP`.
        pub object_resource: String,
        /// The name of that object.
        pub object_name: String,
    }

    /// The answer to one query.
    pub struct WorkloadSample {
        /// The identifier of the query.
        pub id: String,
        /// Why the pods could not be read.
        pub error: String,
        /// The pods that neither terminate nor have failed.
        pub pods: i64,
        /// The pods that run and are Ready.
        pub ready_pods: i64,
        /// The name of a HorizontalPodAutoscaler in the member that scales the same workload.
        pub member_autoscaler: String,
        /// A sample for each metric of the query.
        pub metrics: Vec<MetricSample>,
    }

    /// The sums of one metric, in thousandths.
    pub struct MetricSample {
        /// Why the metric could not be read.
        pub error: String,
        /// The sum over the measured pods, or the value of an `Object` or `External` metric.
        pub value: i64,
        /// The pods whose values count.
        pub measured: PodSums,
        /// The pods that are pending or, for CPU, still start.
        pub unready: PodSums,
        /// The other pods, which have no value.
        pub missing: PodSums,
    }

    /// The sums over one class of pods.
    pub struct PodSums {
        /// The number of pods.
        pub count: i64,
        /// Their requests, in thousandths.
        pub requests: i64,
    }
}
