//! ResourceBinding and ClusterResourceBinding (`work.karmada.io/v1alpha2`): a template's target clusters and its status.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{NodeSelector, Toleration},
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
};
use serde_json::Value;

use crate::{
    cluster::ResourceList,
    job::JobPhase,
    placement::Placement,
    policy::{ConflictResolution, FailoverBehavior, PurgeMode, SuspendClusters},
    wire::{object, wire},
    work::Health,
};

object! {
    /// ResourceBinding records the clusters that a namespaced resource template is scheduled to, and its status in each.
    ResourceBinding, "resourcebindings" in "work.karmada.io" / "v1alpha2", NamespaceResourceScope,
    ResourceBindingSpec, ResourceBindingStatus
}

object! {
    /// ClusterResourceBinding records the clusters that a cluster-scoped resource template is scheduled to, and its status.
    ClusterResourceBinding, "clusterresourcebindings" in "work.karmada.io" / "v1alpha2", ClusterResourceScope,
    ResourceBindingSpec, ResourceBindingStatus
}

wire! {
    /// The resource template, its scheduling requirements and the scheduling result.
    pub struct ResourceBindingSpec {
        /// The resource template that this binding propagates.
        pub resource: ObjectReference,
        /// Whether objects that the resource template references, such as ConfigMaps and Secrets, are propagated with it.
        pub propagate_deps: bool,
        /// The resource requests and node constraints of one replica.
        pub replica_requirements: Option<ReplicaRequirements>,
        /// The desired number of replicas of the resource template.
        pub replicas: i32,
        /// The sets of pods of a workload that is not placed by its replicas.
        pub components: Vec<Component>,
        /// Whether the resource template is a job, which runs once. Karmada does not have this field.
        pub runs_to_completion: bool,
        /// The scheduling result: the target clusters and their replica counts.
        pub clusters: Vec<TargetCluster>,
        /// The placement rules, copied from the policy that claimed the resource template.
        pub placement: Option<Placement>,
        /// The evictions in progress, one for each cluster that the workload is leaving.
        pub graceful_eviction_tasks: Vec<GracefulEvictionTask>,
        /// The bindings that depend on this resource. The resource is also propagated to their clusters.
        pub required_by: Vec<BindingSnapshot>,
        /// The scheduler for this binding. Evenkeel only schedules bindings of `default-scheduler`.
        pub scheduler_name: String,
        /// The failover behavior for cluster and application failures, copied from the policy.
        pub failover: Option<FailoverBehavior>,
        /// How to handle an object that already exists in a member cluster: `Abort` (default) or `Overwrite`.
        pub conflict_resolution: Option<ConflictResolution>,
        /// Set this to the current time to reschedule the workload from scratch, ignoring its current placement.
        pub reschedule_triggered_at: Option<Time>,
        /// Suspends scheduling or dispatching for this binding.
        pub suspension: Option<BindingSuspension>,
        /// Whether the objects stay in the member clusters when the resource template is deleted.
        pub preserve_resources_on_deletion: Option<bool>,
        /// The scheduling priority, resolved from the policy's PriorityClass.
        pub schedule_priority: Option<BindingPriority>,
        /// The workload affinity and anti-affinity groups that this workload belongs to.
        pub workload_affinity_groups: Option<WorkloadAffinityGroups>,
    }

    /// A reference to a resource template.
    pub struct ObjectReference {
        /// The API group and version of the resource template, such as `apps/v1`.
        pub api_version: String,
        /// The kind of the resource template.
        pub kind: String,
        /// The namespace of the resource template. Empty if it is cluster-scoped.
        pub namespace: String,
        /// The name of the resource template.
        pub name: String,
        /// The UID of the resource template.
        pub uid: String,
        /// The resource version of the resource template when the binding was last updated.
        pub resource_version: String,
    }

    /// The resource requests and node constraints of one replica.
    pub struct ReplicaRequirements {
        /// The constraints on the nodes that the replica can run on.
        pub node_claim: Option<NodeClaim>,
        /// The resources that the replica requests.
        pub resource_request: ResourceList,
        /// The namespace of the replica.
        pub namespace: String,
        /// The name of the replica's PriorityClass.
        pub priority_class_name: String,
        /// The number of such pods, if a replica is a group of them. Karmada does not have this field.
        pub pods_per_replica: Option<i32>,
    }

    /// The constraints on the nodes that a replica can run on.
    pub struct NodeClaim {
        /// The pod's `requiredDuringSchedulingIgnoredDuringExecution` node affinity.
        pub hard_node_affinity: Option<NodeSelector>,
        /// The pod's node selector.
        pub node_selector: BTreeMap<String, String>,
        /// The pod's tolerations of node taints.
        pub tolerations: Vec<Toleration>,
    }

    /// One component of a workload that has several pod templates.
    pub struct Component {
        /// The name of the component, at most 32 characters.
        pub name: String,
        /// The desired number of replicas of the component.
        pub replicas: i32,
        /// The resource requests and node constraints of one replica of the component.
        pub replica_requirements: Option<ReplicaRequirements>,
    }

    /// A target cluster and its replica count.
    pub struct TargetCluster {
        /// The name of the cluster.
        pub name: String,
        /// The number of replicas assigned to the cluster. It is 0 for resources without replicas.
        pub replicas: i32,
        /// The number of replicas of each component assigned to the cluster.
        pub components: Vec<TargetComponent>,
    }

    /// The replicas of one component in a target cluster.
    pub struct TargetComponent {
        /// The name of the component.
        pub name: String,
        /// The number of replicas of the component assigned to the cluster.
        pub replicas: i32,
    }

    /// An eviction of the workload from one cluster.
    pub struct GracefulEvictionTask {
        /// The cluster that the workload is evicted from.
        pub from_cluster: String,
        /// When the evicted workload is deleted: `Directly`, `Gracefully` (once its replacement is healthy) or `Never`.
        pub purge_mode: Option<PurgeMode>,
        /// The number of replicas that the cluster had before the eviction.
        pub replicas: Option<i32>,
        /// The reason for the eviction, as a CamelCase word of 1 to 32 characters.
        pub reason: String,
        /// A human-readable explanation of the eviction, at most 1024 characters.
        pub message: String,
        /// The controller that started the eviction.
        pub producer: String,
        /// How many seconds to wait for a healthy replacement before the evicted workload is deleted anyway.
        pub grace_period_seconds: Option<i32>,
        /// If true, the evicted workload is kept until a user sets this field to false or removes the task.
        pub suppress_deletion: Option<bool>,
        /// The state taken from the evicted workload's status, which is set as labels on its replacement.
        pub preserved_label_state: BTreeMap<String, String>,
        /// The time when the eviction started.
        pub creation_timestamp: Option<Time>,
        /// The clusters that the workload was scheduled to before the failover.
        pub clusters_before_failover: Vec<String>,
    }

    /// The scheduling result of a binding that depends on this resource.
    pub struct BindingSnapshot {
        /// The namespace of the binding. Empty for a ClusterResourceBinding.
        pub namespace: String,
        /// The name of the binding.
        pub name: String,
        /// The target clusters of the binding.
        pub clusters: Vec<TargetCluster>,
    }

    /// Suspends scheduling or dispatching for a binding.
    pub struct BindingSuspension {
        /// If true, changes are not dispatched to any member cluster.
        pub dispatching: Option<bool>,
        /// The member clusters that changes are not dispatched to.
        pub dispatching_on_clusters: Option<SuspendClusters>,
        /// If true, the binding is not scheduled or rescheduled.
        pub scheduling: Option<bool>,
    }

    /// The scheduling priority of a binding.
    pub struct BindingPriority {
        /// The priority value. Bindings with a higher value are scheduled first.
        pub priority: i32,
    }

    /// The workload affinity and anti-affinity groups of a workload.
    pub struct WorkloadAffinityGroups {
        /// The workload is scheduled to the same clusters as other workloads in this group.
        pub affinity_group: String,
        /// The workload is scheduled to different clusters than other workloads in this group.
        pub anti_affinity_group: String,
    }

    /// The scheduling status of a binding, and the status of the resource in each cluster.
    pub struct ResourceBindingStatus {
        /// The generation of the binding that the scheduler last processed.
        pub scheduler_observed_generation: i64,
        /// The `affinityName` of the `clusterAffinities` term that the binding is scheduled with.
        #[serde(rename = "schedulerObservingAffinityName")]
        pub scheduler_observed_affinity_name: String,
        /// The time when the binding was last scheduled.
        pub last_scheduled_time: Option<Time>,
        /// The conditions of the binding, including `Scheduled`, `FullyApplied` and `Degraded`.
        pub conditions: Vec<Condition>,
        /// The status of the resource in each member cluster, sorted by cluster name.
        pub aggregated_status: Vec<AggregatedStatusItem>,
        /// What the moves of the resource wait for. Karmada does not have this field.
        pub waits: Vec<BindingWait>,
        /// How far a job is in all its clusters together. Karmada does not have this field.
        pub job_phase: Option<JobPhase>,
    }

    /// One thing that a move waits for.
    pub struct BindingWait {
        /// The name of the cluster.
        pub cluster_name: String,
        /// What waits in that cluster.
        pub step: Option<crate::moves::MoveStep>,
        /// The cause, in CamelCase.
        pub reason: String,
        /// The cause in words.
        pub message: String,
    }

    /// The status of the resource in one member cluster.
    pub struct AggregatedStatusItem {
        /// The name of the cluster.
        pub cluster_name: String,
        /// The `status` of the object in the cluster.
        pub status: Option<Value>,
        /// Whether the object was applied to the cluster.
        pub applied: bool,
        /// The error message, if the object was not applied.
        pub applied_message: String,
        /// Whether the cluster is not Ready, so that this is only its last report.
        pub stale: bool,
        /// The health of the object in the cluster: `Healthy`, `Unhealthy` or `Unknown`.
        pub health: Option<Health>,
        /// How far a job is in the cluster. Karmada does not have this field.
        pub job_phase: Option<JobPhase>,
    }
}
