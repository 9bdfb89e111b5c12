//! What a binding's policy means, and what it makes of a cluster's taints.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use evenkeel_placement::{decision::choice::divides_by_capacity, fleet::ClusterView};
use evenkeel_shared::{
    binding::ResourceBindingSpec,
    moves::{DRAIN_FORCE, TAINT_OUT_OF_SERVICE},
    placement::{Rebalance, ReplicaSchedulingType},
    policy::{ApplicationFailoverBehavior, PurgeMode},
    taint::{self, Eviction},
    well_known,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Taint, Toleration};

use crate::{
    input::{Snapshot, failover::FailoverRules},
    objects::binding::{self, is_placed_in},
};

/// Returns the tolerations that the placement has itself.
pub(crate) fn given_tolerations(spec: &ResourceBindingSpec) -> &[Toleration] {
    spec.placement
        .as_ref()
        .map_or(&[], |placement| &placement.cluster_tolerations)
}

/// Returns whether an administrator has declared that nothing runs in a cluster.
pub(crate) fn is_out_of_service(view: &ClusterView) -> bool {
    view.taints
        .iter()
        .any(|taint| taint.key == TAINT_OUT_OF_SERVICE)
}

/// Returns whether workloads leave a cluster even without a replacement.
pub(crate) fn is_force_drained(view: &ClusterView) -> bool {
    view.taints.iter().any(|taint| {
        taint.key == well_known::TAINT_DRAIN && taint.value.as_deref() == Some(DRAIN_FORCE)
    })
}

/// Returns whether a taint is an administrator's order, which evicts without `--failover`.
pub(crate) fn is_order(taint: &Taint) -> bool {
    [well_known::TAINT_DRAIN, TAINT_OUT_OF_SERVICE].contains(&taint.key.as_str())
}

/// Returns the placement's tolerations, followed by the default tolerations of the not-ready and unreachable taints.
pub(crate) fn tolerations(spec: &ResourceBindingSpec, rules: FailoverRules) -> Vec<Toleration> {
    let mut all = given_tolerations(spec).to_vec();
    for key in [well_known::TAINT_NOT_READY, well_known::TAINT_UNREACHABLE] {
        all.push(Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some(well_known::NO_EXECUTE.to_owned()),
            toleration_seconds: Some(rules.toleration),
            ..Toleration::default()
        });
    }
    all
}

/// Returns whether a cluster is being drained or is out of service, and the binding does not tolerate that any longer.
pub(crate) fn is_drained(view: &ClusterView, spec: &ResourceBindingSpec, now: Timestamp) -> bool {
    let tolerations = given_tolerations(spec);
    let mut drains = view.taints.iter().filter(|taint| is_order(taint));
    drains.any(|drain| {
        taint::eviction(std::slice::from_ref(drain), tolerations, now) == Eviction::Now
    })
}

/// Returns the fleet without the clusters from which a new Work would be evicted at once, although the scheduler's own filter
/// admits them, because their taints are tolerated for a time.
pub(crate) fn schedulable_fleet<'a>(
    spec: &ResourceBindingSpec,
    fleet: &'a [Arc<ClusterView>],
    rules: FailoverRules,
    now: Timestamp,
) -> Cow<'a, [Arc<ClusterView>]> {
    let evicts = |view: &ClusterView| {
        let mut taints = view.taints.iter();
        taints.any(|taint| {
            taint.effect == well_known::NO_EXECUTE && (rules.enabled || is_order(taint))
        })
    };
    if !fleet.iter().any(|view| evicts(view)) {
        return Cow::Borrowed(fleet);
    }
    let tolerations = tolerations(spec, rules);
    let targets: BTreeSet<&str> = spec
        .clusters
        .iter()
        .map(|target| target.name.as_str())
        .collect();
    let stays = |view: &&Arc<ClusterView>| {
        !evicts(view)
            || targets.contains(view.name.as_str())
            || taint::first_untolerated(&view.taints, given_tolerations(spec)).is_some()
            || taint::eviction(&view.taints, &tolerations, now) != Eviction::Now
    };
    fleet.iter().filter(stays).cloned().collect()
}

/// Returns the purge mode of the policy's cluster failover. The default is `Gracefully`.
///
/// `Directly` does not apply to those of Kubernetes' kinds that have no pods, because they leave after the pods that use them.
pub fn purge_mode(spec: &ResourceBindingSpec) -> PurgeMode {
    let failover = spec.failover.as_ref();
    let cluster = failover.and_then(|failover| failover.cluster.as_ref());
    cluster
        .and_then(|cluster| cluster.purge_mode.clone())
        .filter(|mode| {
            *mode != PurgeMode::Directly || !crate::objects::binding::only_serves_pods(spec)
        })
        .unwrap_or(PurgeMode::Gracefully)
}

pub fn format_taint(taint: &Taint) -> String {
    let value = taint.value.as_deref().unwrap_or_default();
    let equals = if value.is_empty() { "" } else { "=" };
    format!("{}{equals}{value}:{}", taint.key, taint.effect)
}

/// Returns whether a taint or a missing API version keeps new replicas of a binding away from a cluster.
pub(crate) fn is_closed(spec: &ResourceBindingSpec, cluster: &ClusterView) -> bool {
    taint::first_untolerated(&cluster.taints, given_tolerations(spec)).is_some()
        || (cluster.apis_complete
            && !cluster.serves(&spec.resource.api_version, &spec.resource.kind))
}

/// Returns whether the scheduler gives a cluster only the replicas that fit.
pub(crate) fn is_by_capacity(spec: &ResourceBindingSpec) -> bool {
    let placement = if spec.replicas > 0 && spec.components.len() <= 1 {
        spec.placement.as_ref()
    } else {
        None
    };
    placement.is_some_and(|placement| {
        let is_duplicated = placement
            .replica_scheduling
            .as_ref()
            .is_some_and(|strategy| {
                strategy.replica_scheduling_type == Some(ReplicaSchedulingType::Duplicated)
            });
        divides_by_capacity(placement)
            || !placement.topology_spread_constraints.is_empty()
            || (placement.inherit_topology_spread_constraints && !is_duplicated)
    })
}

/// Returns whether a workload is of no use unless all its pods run.
pub(crate) fn is_indivisible(spec: &ResourceBindingSpec) -> bool {
    spec.runs_to_completion || !spec.components.is_empty()
}

/// Returns the policy's application failover, if it applies to the template. A Service without an address must not leave its pods.
pub fn application_failover(spec: &ResourceBindingSpec) -> Option<&ApplicationFailoverBehavior> {
    let behavior = spec.failover.as_ref()?.application.as_ref()?;
    (!crate::objects::binding::only_serves_pods(spec)).then_some(behavior)
}

/// Returns whether the policy of a binding asks for rebalancing.
pub fn rebalances(spec: &ResourceBindingSpec) -> bool {
    spec.placement.as_ref().is_some_and(|placement| {
        let spreads = !placement.topology_spread_constraints.is_empty()
            || placement.inherit_topology_spread_constraints;
        spreads && placement.rebalance != Some(Rebalance::Never)
    })
}

/// Returns whether objects without pods follow a binding's object. With `Directly`, a custom resource has a move of its own, because
/// it may have one writer.
pub fn is_leader(spec: &ResourceBindingSpec) -> bool {
    let application = application_failover(spec).and_then(|rules| rules.purge_mode.clone());
    let modes = [Some(purge_mode(spec)), application];
    binding::runs_pods(spec)
        || (modes.contains(&Some(PurgeMode::Directly)) && !binding::only_serves_pods(spec))
}

/// Returns whether a binding tolerates the taints of a cluster for now.
pub(crate) fn tolerates(
    spec: &ResourceBindingSpec,
    view: &ClusterView,
    rules: FailoverRules,
    now: Timestamp,
) -> bool {
    taint::eviction(&view.taints, &tolerations(spec, rules), now) != Eviction::Now
}

/// Returns whether a binding's placement and the restrictions allow a cluster.
pub(crate) fn is_allowed(
    snapshot: &Snapshot<'_>,
    spec: &ResourceBindingSpec,
    view: &ClusterView,
) -> bool {
    !view.terminating
        && spec
            .placement
            .as_ref()
            .is_some_and(|placement| is_placed_in(placement, view))
        && snapshot.restrictions.forbidding(view, spec).is_none()
}

/// Returns the clusters in which a binding may get further replicas, as far as their capacity goes.
pub(crate) fn open_clusters<'a>(
    snapshot: &'a Snapshot<'_>,
    spec: &'a ResourceBindingSpec,
) -> impl Iterator<Item = &'a ClusterView> {
    snapshot
        .fleet
        .iter()
        .map(AsRef::as_ref)
        .filter(move |view: &&ClusterView| {
            is_allowed(snapshot, spec, view) && !is_closed(spec, view)
        })
}
