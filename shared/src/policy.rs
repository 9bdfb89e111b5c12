//! Propagation policies and ClusterTaintPolicy (`policy.karmada.io/v1alpha1`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::{
    gates::order::PolicyName,
    moves::Fencing,
    placement::{ClusterAffinity, Placement},
    wire::{object, wire, words},
};

object! {
    /// PropagationPolicy propagates resources of its own namespace to member clusters.
    PropagationPolicy, "propagationpolicies" in "policy.karmada.io" / "v1alpha1", NamespaceResourceScope,
    PropagationSpec
}

object! {
    /// ClusterPropagationPolicy propagates cluster-scoped resources, and resources of any namespace, to member clusters.
    ClusterPropagationPolicy, "clusterpropagationpolicies" in "policy.karmada.io" / "v1alpha1",
    ClusterResourceScope, PropagationSpec
}

object! {
    /// ClusterTaintPolicy adds and removes cluster taints based on the clusters' conditions.
    ClusterTaintPolicy, "clustertaintpolicies" in "policy.karmada.io" / "v1alpha1", ClusterResourceScope,
    ClusterTaintPolicySpec
}

words! {
    /// How to handle an object that already exists in a member cluster and is not managed by Evenkeel.
    pub enum ConflictResolution {
        /// The object is left unchanged and an error is reported. This is the default.
        Abort = "Abort",
        /// The object is adopted and overwritten.
        Overwrite = "Overwrite",
    }

    /// Whether a policy takes over resource templates that a lower-priority policy has claimed.
    pub enum PreemptionBehavior {
        /// The policy preempts lower-priority policies.
        Always = "Always",
        /// The policy never preempts. This is the default.
        Never = "Never",
    }

    /// When a change of a policy takes effect.
    pub enum ActivationPreference {
        /// The change takes effect when the resource template next changes.
        Lazy = "Lazy",
    }

    /// When an evicted workload is deleted from the cluster that it leaves.
    pub enum PurgeMode {
        /// The workload is deleted immediately.
        Directly = "Directly",
        /// The workload is deleted once its replacement is healthy or the grace period ends. This is the default.
        Gracefully = "Gracefully",
        /// The workload is not deleted automatically.
        Never = "Never",
    }

    /// How the replica counters of a duplicated workload are aggregated into its template's status.
    pub enum StatusAggregation {
        /// The counters of all clusters are added up.
        Sum = "Sum",
        /// The counters are those of the cluster that is furthest from its desired state.
        Worst = "Worst",
        /// Like `Worst`, but without the clusters that are not Ready.
        WorstReady = "WorstReady",
    }
    /// The source of a scheduling priority.
    pub enum SchedulePrioritySource {
        /// A PriorityClass in the control plane.
        KubePriorityClass = "KubePriorityClass",
    }

    /// How the status of a condition is matched.
    pub enum MatchConditionOperator {
        /// The status is one of the values.
        In = "In",
        /// The status is none of the values.
        NotIn = "NotIn",
    }
}

wire! {
    /// The resources to propagate, and the rules for placing them.
    pub struct PropagationSpec {
        /// The resource templates to propagate. At least one selector is required.
        pub resource_selectors: Vec<ResourceSelector>,
        /// Deprecated and without effect in Karmada. Evenkeel rejects `true`; use `propagateDeps` instead.
        pub association: bool,
        /// Whether objects that the resources reference, such as ConfigMaps and Secrets, are propagated with them.
        pub propagate_deps: bool,
        /// The rules that select the target clusters and divide the replicas among them.
        pub placement: Placement,
        /// The priority among policies that match the same resource template. The highest value wins. Defaults to 0.
        pub priority: Option<i32>,
        /// Whether the policy takes over resource templates from lower-priority policies: `Always` or `Never` (default).
        pub preemption: Option<PreemptionBehavior>,
        /// The names of override policies that must exist before the resources are propagated.
        pub dependent_overrides: Vec<String>,
        /// The scheduler for the resources. Evenkeel only schedules for `default-scheduler`, the default. Immutable.
        pub scheduler_name: String,
        /// How workloads fail over when a cluster or the application fails. With it they do so without `--failover`, also if they hold data.
        pub failover: Option<FailoverBehavior>,
        /// How to handle an object that already exists in a member cluster: `Abort` (default) or `Overwrite`.
        pub conflict_resolution: Option<ConflictResolution>,
        /// With `Lazy`, a change of the policy takes effect only when the resource template next changes.
        pub activation_preference: Option<ActivationPreference>,
        /// Suspends dispatching changes to some or all member clusters.
        pub suspension: Option<Suspension>,
        /// Whether the objects stay in the member clusters when their resource template is deleted.
        pub preserve_resources_on_deletion: Option<bool>,
        /// The PriorityClass that determines which workloads are scheduled first.
        pub schedule_priority: Option<SchedulePriority>,
        /// How a workload's replicas show in its template's status: `Sum` over all clusters, or those of the `Worst` cluster.
        /// `WorstReady`, the default of `--status-aggregation`, leaves out the copies in clusters that are not Ready.
        pub status_aggregation: Option<StatusAggregation>,
        /// The RolloutStrategy whose stages a change of the selected templates passes. If unset, all clusters get it at once.
        pub rollout_strategy_name: String,
        /// The policies whose objects have to be current and healthy in a cluster before this policy's are created or updated there.
        pub depends_on: Vec<PolicyName>,
    }

    /// Selects resource templates by kind, and by name or by labels.
    pub struct ResourceSelector {
        /// The API group and version of the resources, such as `apps/v1`, or `*` for all groups. Required.
        pub api_version: String,
        /// The kind of the resources, such as `Deployment`, or `*` for all that do not belong to the control plane. Required.
        pub kind: String,
        /// The namespace of the resources. In a namespaced policy, it defaults to and must equal the policy's namespace.
        pub namespace: String,
        /// The name of the resource. If empty, resources of any name are selected.
        pub name: String,
        /// Selects resources by their labels. Ignored if `name` is set.
        pub label_selector: Option<LabelSelector>,
    }

    /// Suspends dispatching changes to member clusters.
    pub struct Suspension {
        /// If true, changes are not dispatched to any member cluster.
        pub dispatching: Option<bool>,
        /// The member clusters that changes are not dispatched to. Cannot be combined with `dispatching: true`.
        pub dispatching_on_clusters: Option<SuspendClusters>,
    }

    /// The clusters for which dispatching is suspended.
    pub struct SuspendClusters {
        /// The names of the clusters.
        pub cluster_names: Vec<String>,
    }

    /// The PriorityClass that determines which workloads are scheduled first.
    pub struct SchedulePriority {
        /// The type of the priority class. Only `KubePriorityClass`, a PriorityClass in the control plane, is supported.
        pub priority_class_source: Option<SchedulePrioritySource>,
        /// The name of the PriorityClass. Required.
        pub priority_class_name: String,
    }

    /// How workloads fail over.
    pub struct FailoverBehavior {
        /// Evicts the workload from a cluster in which it stays unhealthy. Requires `propagateDeps: true`.
        pub application: Option<ApplicationFailoverBehavior>,
        /// Controls how the workload is evicted from a cluster with a `NoExecute` taint that it does not tolerate.
        pub cluster: Option<ClusterFailoverBehavior>,
    }

    /// How a workload is evicted from a cluster in which it stays unhealthy.
    pub struct ApplicationFailoverBehavior {
        /// The conditions under which the application counts as failed.
        pub decision_conditions: DecisionConditions,
        /// When the evicted workload is deleted: `Directly`, `Gracefully` (default; once replaced) or `Never`.
        pub purge_mode: Option<PurgeMode>,
        /// How many seconds `Gracefully` waits for a healthy replacement. Defaults to 600; invalid with other modes.
        pub grace_period_seconds: Option<i32>,
        /// The state to take from the evicted workload's status and set as labels on its replacement.
        pub state_preservation: Option<StatePreservation>,
    }

    /// The conditions under which an application counts as failed.
    pub struct DecisionConditions {
        /// How many seconds the workload may be unhealthy before it is evicted. Defaults to 300.
        pub toleration_seconds: Option<i32>,
    }

    /// How a workload is evicted from a failed cluster.
    pub struct ClusterFailoverBehavior {
        /// When the evicted workload is deleted: `Directly`, `Gracefully` (default; once replaced) or `Never`.
        pub purge_mode: Option<PurgeMode>,
        /// The state to take from the evicted workload's status and set as labels on its replacement.
        pub state_preservation: Option<StatePreservation>,
        /// With `purgeMode: Directly`, what lets a replacement start while the old cluster is not Ready: with `Required` (default) only
        /// the taint `cluster.evenkeel.io/out-of-service`, and with `Timeout` also the graceful eviction timeout. Only policies have it.
        pub fencing: Option<Fencing>,
    }

    /// The state to carry over from an evicted workload's status.
    pub struct StatePreservation {
        /// The values to preserve. Each rule produces one label.
        pub rules: Vec<StatePreservationRule>,
    }

    /// One value to preserve across a failover.
    pub struct StatePreservationRule {
        /// The key of the label that holds the value on the replacement.
        pub alias_label_name: String,
        /// The JSONPath of the value, relative to the workload's status, such as `{.replicas}`.
        pub json_path: String,
    }

    /// The taints to manage, and the cluster conditions that add and remove them.
    pub struct ClusterTaintPolicySpec {
        /// The clusters that the policy applies to. If unset, it applies to all.
        pub target_clusters: Option<ClusterAffinity>,
        /// The taints are added when all these conditions match. An empty list never matches.
        pub add_on_conditions: Vec<MatchCondition>,
        /// The taints are removed when all these conditions match. An empty list never matches.
        pub remove_on_conditions: Vec<MatchCondition>,
        /// The taints to add and remove.
        pub taints: Vec<PolicyTaint>,
    }

    /// Matches if the cluster has a condition of the given type and its status satisfies the operator.
    pub struct MatchCondition {
        /// The type of the cluster condition, such as `Ready`.
        pub condition_type: String,
        /// How the condition's status is compared with `statusValues`: `In` or `NotIn`.
        pub operator: Option<MatchConditionOperator>,
        /// The statuses to compare with: `True`, `False` or `Unknown`.
        pub status_values: Vec<String>,
    }

    /// A taint that a policy adds and removes.
    pub struct PolicyTaint {
        /// The key of the taint. Required.
        pub key: String,
        /// The effect of the taint: `NoSchedule`, or `NoExecute`, which also evicts running workloads.
        pub effect: String,
        /// The value of the taint. Optional.
        pub value: String,
    }
}

impl PropagationSpec {
    /// Returns whether the policy suspends dispatching to a cluster.
    pub fn suspends(&self, cluster: &str) -> bool {
        self.suspension.as_ref().is_some_and(|suspension| {
            let listed = suspension.dispatching_on_clusters.iter();
            let mut names = listed.flat_map(|clusters| &clusters.cluster_names);
            suspension.dispatching == Some(true) || names.any(|name| name == cluster)
        })
    }
}
