//! FederatedHPA (`autoscaling.karmada.io/v1alpha1`), whose fields are those of `autoscaling/v2`.
//!
//! - [`cron`]: the kind CronFederatedHPA
//! - [`report`]: what an agent is asked to measure, and what it reports

pub mod cron;
pub mod report;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};

use crate::{
    quantity::Quantity,
    wire::{object, wire, words},
};

/// The API group of both kinds.
pub const GROUP: &str = "autoscaling.karmada.io";

object! {
    /// FederatedHPA scales a resource template by the metrics of its pods in all clusters.
    FederatedHPA, "federatedhpas" in "autoscaling.karmada.io" / "v1alpha1", NamespaceResourceScope,
    AutoscalerSpec, AutoscalerStatus
}

words! {
    /// Where a metric comes from.
    pub enum MetricType {
        /// The CPU or memory of the pods.
        Resource = "Resource",
        /// The CPU or memory of one container in each pod.
        ContainerResource = "ContainerResource",
        /// A custom metric of each pod.
        Pods = "Pods",
        /// A custom metric of one object.
        Object = "Object",
        /// A metric that belongs to no object.
        External = "External",
    }

    /// Whether the clusters see different values of a metric.
    pub enum MetricScope {
        /// Each cluster has its own value, and they are added up.
        Local = "Local",
        /// All clusters see the same value, which is counted once.
        Shared = "Shared",
    }
}

wire! {
    /// What is scaled, by which metrics, and within which limits.
    pub struct AutoscalerSpec {
        /// The resource template to scale. Required.
        pub scale_target_ref: ObjectReference,
        /// The fewest replicas of the template. Defaults to 1.
        pub min_replicas: Option<i32>,
        /// The most replicas of the template. Required.
        pub max_replicas: i32,
        /// The metrics, of which the one that asks for the most replicas decides. Defaults to a CPU utilization of 80%.
        pub metrics: Vec<MetricSpec>,
        /// How fast the replicas may change in each direction.
        pub behavior: Option<Behavior>,
    }

    /// A reference to an object in the same namespace.
    pub struct ObjectReference {
        /// The API group and version of the object, such as `apps/v1`.
        pub api_version: String,
        /// The kind of the object.
        pub kind: String,
        /// The name of the object.
        pub name: String,
    }

    /// One metric with its target. Only the field that `type` names is set.
    pub struct MetricSpec {
        /// The source of the metric. Required.
        pub type_: Option<MetricType>,
        /// The CPU or memory of the pods, from `metrics.k8s.io`.
        pub resource: Option<ResourceMetric>,
        /// The CPU or memory of one container in each pod, from `metrics.k8s.io`.
        pub container_resource: Option<ContainerResourceMetric>,
        /// A metric of each pod, from `custom.metrics.k8s.io`.
        pub pods: Option<PodsMetric>,
        /// A metric of one object, from `custom.metrics.k8s.io`.
        pub object: Option<ObjectMetric>,
        /// A metric from `external.metrics.k8s.io`.
        pub external: Option<ExternalMetric>,
    }

    /// A resource of the pods.
    pub struct ResourceMetric {
        /// The name of the resource, such as `cpu`.
        pub name: String,
        /// The value to keep the metric at.
        pub target: MetricTarget,
    }

    /// A resource of one container in each pod.
    pub struct ContainerResourceMetric {
        /// The name of the resource, such as `cpu`.
        pub name: String,
        /// The name of the container.
        pub container: String,
        /// The value to keep the metric at.
        pub target: MetricTarget,
    }

    /// A custom metric of each pod.
    pub struct PodsMetric {
        /// The name of the metric, and the series to read.
        pub metric: MetricIdentifier,
        /// The value to keep the metric at.
        pub target: MetricTarget,
    }

    /// A custom metric of one object.
    pub struct ObjectMetric {
        /// The object that the metric describes.
        pub described_object: ObjectReference,
        /// The name of the metric, and the series to read.
        pub metric: MetricIdentifier,
        /// The value to keep the metric at.
        pub target: MetricTarget,
        /// `Local` (default) adds up the values of the clusters. `Shared` counts the value once.
        pub scope: Option<MetricScope>,
    }

    /// A metric that belongs to no object.
    pub struct ExternalMetric {
        /// The name of the metric, and the series to add up.
        pub metric: MetricIdentifier,
        /// The value to keep the metric at.
        pub target: MetricTarget,
        /// `Local` adds up the values of the clusters. `Shared` counts the value once, as for one queue that all clusters read. Required.
        pub scope: Option<MetricScope>,
    }

    /// Names a metric.
    pub struct MetricIdentifier {
        /// The name of the metric.
        pub name: String,
        /// Selects the series of the metric by their labels.
        pub selector: Option<LabelSelector>,
    }

    /// The target of a metric.
    pub struct MetricTarget {
        /// `Utilization`, `AverageValue` or `Value`.
        pub type_: String,
        /// The target for the whole value.
        pub value: Option<Quantity>,
        /// The target for the value per pod.
        pub average_value: Option<Quantity>,
        /// The target for the pods' usage, as a percentage of their requests.
        pub average_utilization: Option<i32>,
    }

    /// The rules for each direction.
    pub struct Behavior {
        /// The rules for growing. By default there is no window, and 4 pods or 100% may be added in 15 seconds.
        pub scale_up: Option<ScalingRules>,
        /// The rules for shrinking. By default the window is 300 seconds, and there is no limit.
        pub scale_down: Option<ScalingRules>,
    }

    /// The rules for one direction.
    pub struct ScalingRules {
        /// For how many seconds the metrics have to ask for a change before it is made, from 0 to 3600.
        pub stabilization_window_seconds: Option<i32>,
        /// `Max` (default) takes the policy that allows the largest change, `Min` the smallest, and `Disabled` allows none.
        pub select_policy: Option<String>,
        /// The limits on the rate of change.
        pub policies: Vec<ScalingPolicy>,
        /// By which fraction of its target a metric may differ without a change. Defaults to 0.1.
        pub tolerance: Option<Quantity>,
    }

    /// A limit on the rate of change.
    pub struct ScalingPolicy {
        /// `Pods` or `Percent`.
        pub type_: String,
        /// The pods, or the percentage of them, by which the replicas may change in a period.
        pub value: i32,
        /// The length of the period, from 1 to 1800 seconds.
        pub period_seconds: i32,
    }

    /// What the autoscaler has measured and decided.
    pub struct AutoscalerStatus {
        /// The generation of the spec that this status describes.
        pub observed_generation: Option<i64>,
        /// When the autoscaler last changed the replicas.
        pub last_scale_time: Option<Time>,
        /// The replicas of the template before the latest decision.
        pub current_replicas: i32,
        /// The replicas of the template after the latest decision.
        pub desired_replicas: i32,
        /// The value of each metric over all clusters. A change of less than 5% is not written by itself.
        pub current_metrics: Vec<MetricStatus>,
        /// `AbleToScale`, `ScalingActive`, `ScalingLimited`, `MetricsComplete` and `MemberAutoscaler`.
        pub conditions: Vec<Condition>,
        /// The latest change of the replicas.
        pub last_decision: Option<ScalingDecision>,
        /// What the metrics have recently asked for, oldest first. The stabilization windows read it.
        pub recommendations: Vec<Recommendation>,
        /// The recent changes of the replicas, oldest first. The scaling policies read them.
        pub scale_events: Vec<ScaleEvent>,
    }

    /// The value of one metric. It has only `type` if the metric could not be read.
    pub struct MetricStatus {
        /// The source of the metric.
        pub type_: Option<MetricType>,
        /// The value of a `Resource` metric.
        pub resource: Option<SourceStatus>,
        /// The value of a `ContainerResource` metric.
        pub container_resource: Option<SourceStatus>,
        /// The value of a `Pods` metric.
        pub pods: Option<SourceStatus>,
        /// The value of an `Object` metric.
        pub object: Option<SourceStatus>,
        /// The value of an `External` metric.
        pub external: Option<SourceStatus>,
    }

    /// A value, with the fields of the spec that name its metric.
    pub struct SourceStatus {
        /// The name of the resource.
        pub name: String,
        /// The name of the container.
        pub container: String,
        /// The object that the metric describes.
        pub described_object: Option<ObjectReference>,
        /// The custom or external metric.
        pub metric: Option<MetricIdentifier>,
        /// The measured value.
        pub current: MetricValue,
    }

    /// A measured value, in the form of its target.
    pub struct MetricValue {
        /// The whole value.
        pub value: Option<Quantity>,
        /// The value per pod.
        pub average_value: Option<Quantity>,
        /// The pods' usage, as a percentage of their requests.
        pub average_utilization: Option<i32>,
    }

    /// A change of the replicas.
    pub struct ScalingDecision {
        /// The replicas before the change.
        pub from: i32,
        /// The replicas after the change.
        pub to: i32,
        /// Why the change was made.
        pub reason: String,
    }

    /// A number of replicas that the metrics have asked for.
    pub struct Recommendation {
        /// The number of replicas.
        pub replicas: i32,
        /// When the metrics stopped asking for it. The latest entry has no such time.
        pub until: Option<Time>,
    }

    /// A recent change of the replicas.
    pub struct ScaleEvent {
        /// When the change was made.
        pub time: Option<Time>,
        /// The added replicas, or the removed ones as a negative number.
        pub change: i32,
    }
}

impl ObjectReference {
    /// Returns the API group, which is empty for the core group.
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').unwrap_or_default().0
    }

    /// Returns whether both references name the same object, in whichever version.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.group(), &self.kind, &self.name) == (other.group(), &other.kind, &other.name)
    }
}

impl MetricStatus {
    /// Returns the measured value, if there is one.
    pub fn current(&self) -> Option<&MetricValue> {
        let sources = [
            &self.resource,
            &self.container_resource,
            &self.pods,
            &self.object,
            &self.external,
        ];
        Some(&sources.into_iter().flatten().next()?.current)
    }
}
