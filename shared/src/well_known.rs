//! Well-known labels, annotations, finalizers, taints, condition types and reasons. Most of them are Karmada's.

// Labels.

/// Marks a system namespace.
pub const SYSTEM_LABEL: &str = "karmada.io/system";
/// Marks every object that an agent applied in a member, with the value `true`.
pub const MANAGED_LABEL: &str = "karmada.io/managed";
/// The permanent ID of a ResourceBinding, set on its Works and their manifests.
pub const BINDING_ID_LABEL: &str = "resourcebinding.karmada.io/permanent-id";
/// The permanent ID of a ClusterResourceBinding, set on its Works and their manifests.
pub const CLUSTER_BINDING_ID_LABEL: &str = "clusterresourcebinding.karmada.io/permanent-id";
/// The permanent ID of a Work.
pub const WORK_ID_LABEL: &str = "work.karmada.io/permanent-id";
/// The permanent ID of a PropagationPolicy, set on the policy and on the resource templates that it claimed.
pub const POLICY_ID_LABEL: &str = "propagationpolicy.karmada.io/permanent-id";
/// The permanent ID of a ClusterPropagationPolicy, set on the policy and on the resource templates that it claimed.
pub const CLUSTER_POLICY_ID_LABEL: &str = "clusterpropagationpolicy.karmada.io/permanent-id";
/// With the value `Always`, the control plane rejects the deletion of the object.
pub const DELETION_PROTECTED_LABEL: &str = "resourcetemplate.karmada.io/deletion-protected";

// Annotations.

/// The namespace of the PropagationPolicy that claimed a resource template.
pub const POLICY_NAMESPACE_ANNOTATION: &str = "propagationpolicy.karmada.io/namespace";
/// The name of the PropagationPolicy that claimed a resource template.
pub const POLICY_NAME_ANNOTATION: &str = "propagationpolicy.karmada.io/name";
/// The name of the ClusterPropagationPolicy that claimed a resource template.
pub const CLUSTER_POLICY_NAME_ANNOTATION: &str = "clusterpropagationpolicy.karmada.io/name";
/// The annotations that name the policy that claimed a resource template.
pub const POLICY_ANNOTATIONS: [&str; 3] = [
    POLICY_NAMESPACE_ANNOTATION,
    POLICY_NAME_ANNOTATION,
    CLUSTER_POLICY_NAME_ANNOTATION,
];
/// The namespace of the ResourceBinding that a Work and its manifests come from.
pub const BINDING_NAMESPACE_ANNOTATION: &str = "resourcebinding.karmada.io/namespace";
/// The name of the ResourceBinding that a Work and its manifests come from.
pub const BINDING_NAME_ANNOTATION: &str = "resourcebinding.karmada.io/name";
/// The name of the ClusterResourceBinding that a Work and its manifests come from.
pub const CLUSTER_BINDING_NAME_ANNOTATION: &str = "clusterresourcebinding.karmada.io/name";
/// On a manifest: the namespace of its Work.
pub const WORK_NAMESPACE_ANNOTATION: &str = "work.karmada.io/namespace";
/// On a manifest: the name of its Work.
pub const WORK_NAME_ANNOTATION: &str = "work.karmada.io/name";
/// On an object in a member: the uid of the Work that placed it, and the Work's revision at that time.
pub const PLACED_BY_ANNOTATION: &str = "work.evenkeel.io/placed-by";
/// On a PersistentVolumeClaim, PersistentVolume or CRD that an agent released: the uid of its template.
pub const RELEASED_FROM_ANNOTATION: &str = "work.evenkeel.io/released-from";
/// How to handle an object that already exists in the member: `overwrite` or `abort`.
pub const CONFLICT_RESOLUTION_ANNOTATION: &str = "work.karmada.io/conflict-resolution";
/// The value of [`CONFLICT_RESOLUTION_ANNOTATION`] that adopts the existing object.
pub const CONFLICT_OVERWRITE: &str = "overwrite";
/// The value of [`CONFLICT_RESOLUTION_ANNOTATION`] that leaves the existing object unchanged.
pub const CONFLICT_ABORT: &str = "abort";
/// On a manifest: the resource template's UID.
pub const TEMPLATE_UID_ANNOTATION: &str = "resourcetemplate.karmada.io/uid";
/// On a manifest: the resource template's generation.
pub const TEMPLATE_GENERATION_ANNOTATION: &str = "resourcetemplate.karmada.io/generation";
/// On a manifest: the sorted, comma-separated keys of its propagated labels.
pub const MANAGED_LABELS_ANNOTATION: &str = "resourcetemplate.karmada.io/managed-labels";
/// On a manifest: the sorted, comma-separated keys of its propagated annotations.
pub const MANAGED_ANNOTATIONS_ANNOTATION: &str = "resourcetemplate.karmada.io/managed-annotations";
/// A label on a resource template. With the value `true`, the member's replica count is kept, for example for an HPA.
pub const RETAIN_REPLICAS_LABEL: &str = "resourcetemplate.karmada.io/retain-replicas";

// Finalizers.

/// The control plane's finalizer on a Cluster.
pub const CLUSTER_FINALIZER: &str = "karmada.io/cluster-controller";
/// The finalizer on a Work of the agent that applies it.
pub const EXECUTION_FINALIZER: &str = "karmada.io/execution-controller";
/// The finalizer on a ResourceBinding of the controller that creates its Works.
pub const BINDING_FINALIZER: &str = "karmada.io/binding-controller";
/// The finalizer on a ClusterResourceBinding of the controller that creates its Works.
pub const CLUSTER_BINDING_FINALIZER: &str = "karmada.io/cluster-resource-binding-controller";
/// The finalizer on a PropagationPolicy.
pub const POLICY_FINALIZER: &str = "karmada.io/propagation-policy-controller";
/// The finalizer on a ClusterPropagationPolicy.
pub const CLUSTER_POLICY_FINALIZER: &str = "karmada.io/cluster-propagation-policy-controller";

// Taints of clusters.

/// The cluster's Ready condition is False or has never been True.
pub const TAINT_NOT_READY: &str = "cluster.karmada.io/not-ready";
/// The cluster's Ready condition is Unknown.
pub const TAINT_UNREACHABLE: &str = "cluster.karmada.io/unreachable";
/// A user has cordoned the cluster.
pub const TAINT_UNSCHEDULABLE: &str = "cluster.karmada.io/unschedulable";
/// The `NoExecute` taint of a cluster that is being drained. Unlike other taints, it evicts workloads without `--failover`.
pub const TAINT_DRAIN: &str = "cluster.evenkeel.io/drain";
/// The taint effect that prevents new workloads from being scheduled.
pub const NO_SCHEDULE: &str = "NoSchedule";
/// The taint effect that also evicts existing workloads.
pub const NO_EXECUTE: &str = "NoExecute";

// Conditions and reasons of clusters.

/// The condition that says whether a member is healthy and can accept workloads.
pub const READY: &str = "Ready";
/// Ready is True.
pub(crate) const REASON_CLUSTER_READY: &str = "ClusterReady";
/// Ready is False: the member's API server reports that it is unhealthy.
pub(crate) const REASON_CLUSTER_NOT_READY: &str = "ClusterNotReady";
/// Ready is False: the member's API server is unreachable.
pub(crate) const REASON_CLUSTER_NOT_REACHABLE: &str = "ClusterNotReachable";
/// The condition that says whether `status.apiEnablements` is complete.
pub const COMPLETE_API_ENABLEMENTS: &str = "CompleteAPIEnablements";
/// API discovery succeeded for all groups.
pub const REASON_COMPLETE: &str = "Complete";
/// API discovery failed for some groups.
pub const REASON_PARTIAL: &str = "Partial";
/// API discovery returned no resources.
pub const REASON_EMPTY: &str = "Empty";

// Conditions and reasons of Works.

/// The condition that says whether all manifests were applied.
pub const APPLIED: &str = "Applied";
/// Applied is True.
pub const REASON_APPLIED_SUCCESSFUL: &str = "AppliedSuccessful";
/// Applied is False.
pub const REASON_APPLIED_FAILED: &str = "AppliedFailed";
/// The condition that says whether the Work is dispatched to the member.
pub const DISPATCHING: &str = "Dispatching";
/// Dispatching is True.
pub const REASON_DISPATCHING: &str = "Dispatching";
/// Dispatching is False: it is suspended.
pub const REASON_SUSPEND_DISPATCHING: &str = "SuspendDispatching";
/// The condition on a Work and its binding, present only while the workload's pods fail to run, with the member's reason.
pub const DEGRADED: &str = "Degraded";
/// The condition on a Work and its binding, present only while the resource interpreter has a problem with the object.
pub const INTERPRETED: &str = "Interpreted";
/// Interpreted is False: a script of a ResourceInterpreterCustomization failed.
pub const REASON_SCRIPT_FAILED: &str = "ScriptFailed";
/// On a Work that is being deleted: the agent left its object in the member to protect data.
pub const RELEASED: &str = "Released";

// Conditions and reasons of bindings.

/// The condition that says whether the binding is scheduled.
pub const SCHEDULED: &str = "Scheduled";
/// Scheduled is True.
pub const REASON_SCHEDULED: &str = "Success";
/// Scheduled is False: no cluster passes the filters.
pub const REASON_NO_CLUSTER_FIT: &str = "NoClusterFit";
/// Scheduled is False: the eligible clusters lack capacity.
pub const REASON_UNSCHEDULABLE: &str = "Unschedulable";
/// The condition that says whether the resource is applied in every target cluster.
pub const FULLY_APPLIED: &str = "FullyApplied";
/// FullyApplied is True.
pub const REASON_FULLY_APPLIED: &str = "FullyAppliedSuccess";
/// FullyApplied is False.
pub const REASON_NOT_FULLY_APPLIED: &str = "FullyAppliedFailed";

/// The default `schedulerName` of a policy.
pub const DEFAULT_SCHEDULER: &str = "default-scheduler";
/// The agent's field manager name in a member.
pub const AGENT_MANAGER: &str = "evenkeel-agent";
/// The field manager name of the control plane's controllers.
pub const CONTROL_PLANE_MANAGER: &str = "evenkeel-control-plane";
