//! Builds the scheduling requests for one template and passes them to `evenkeel_placement`.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use evenkeel_placement::{
    capacity::estimate::{Bounds, Estimator},
    decision::{
        self, Decision, SchedulingRequest, WaitReason, balance::Balance, cells::PodTemplateInfo,
    },
    fleet::ClusterView,
    reservations::OtherWorkloads,
};
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec, TargetCluster},
    placement::SpreadField,
    taint, well_known,
    work::CellPods,
};
use jiff::Timestamp;

use super::{
    Hold, Priority, Snapshot, capacity, find_cluster, impaired, interpret::MoveInputs, stuck,
};
use crate::{
    binding,
    failover::{PLACEMENT_PRODUCER, taint_eviction},
    imported, jobs,
    namespaces::is_placed_in,
    quota, status,
    template::TemplateInfo,
};

/// The reason of the Scheduled condition while a policy's `dependentOverrides` do not all exist.
pub const AWAITING_OVERRIDES: &str = "AwaitingOverrides";
/// The reason of the Scheduled condition while a policy's PriorityClass does not exist.
pub const AWAITING_PRIORITY: &str = "AwaitingPriorityClass";

/// Returns the reason and the message if the policy names a missing object. Nothing new is scheduled until it exists.
pub(super) fn blocker(snapshot: &Snapshot<'_>) -> Option<(&'static str, String)> {
    if !snapshot.missing_overrides.is_empty() {
        let names = snapshot.missing_overrides.join(", ");
        let why = format!(
            "waiting for the override policies in dependentOverrides to be created: {names}"
        );
        return Some((AWAITING_OVERRIDES, why));
    }
    let Priority::MissingClass(name) = &snapshot.priority else {
        return None;
    };
    let why = format!("waiting for PriorityClass {name}, named in schedulePriority, to be created");
    Some((AWAITING_PRIORITY, why))
}

/// Returns whether a rescheduling is requested, and can happen now. A request waits for a missing object and for a suspension.
pub(super) fn reschedules(binding: &ResourceBinding, snapshot: &Snapshot<'_>) -> bool {
    binding::is_reschedule_requested(binding)
        && blocker(snapshot).is_none()
        && (binding.spec.suspension.iter()).all(|one| one.scheduling != Some(true))
}

/// Returns the spec without the eviction tasks of placement changes, so that the scheduler may choose those clusters again.
fn without_placement_tasks(spec: &ResourceBindingSpec) -> Cow<'_, ResourceBindingSpec> {
    let own = |task: &GracefulEvictionTask| task.producer == PLACEMENT_PRODUCER;
    if !spec.graceful_eviction_tasks.iter().any(own) {
        return Cow::Borrowed(spec);
    }
    let mut spec = spec.clone();
    spec.graceful_eviction_tasks.retain(|task| !own(task));
    Cow::Owned(spec)
}

/// For a workload with components that goes to one cluster, leaves out the clusters that cannot hold all components together.
/// Also returns their number.
fn with_capacity_for_components<'a>(
    spec: &ResourceBindingSpec,
    estimator: &Estimator<'_>,
    fleet: Cow<'a, [Arc<ClusterView>]>,
) -> (Cow<'a, [Arc<ClusterView>]>, usize) {
    let mut constraints = spec
        .placement
        .iter()
        .flat_map(|placement| &placement.spread_constraints);
    let is_single = constraints
        .any(|one| one.spread_by_field == Some(SpreadField::Cluster) && one.max_groups == Some(1));
    if spec.components.is_empty() || !is_single {
        return (fleet, 0);
    }
    let fits = |cluster: &&Arc<ClusterView>| {
        spec.clusters
            .iter()
            .any(|target| target.name == cluster.name)
            || estimator.holds_components(cluster)
    };
    let fitting: Vec<_> = fleet.iter().filter(fits).cloned().collect();
    let too_small = fleet.len() - fitting.len();
    (fitting.into(), too_small)
}

/// Schedules the real and the trial bindings of one template.
pub struct Scheduler<'a> {
    pod: Option<PodTemplateInfo>,
    /// The cells in which the workload's pods run, by cluster.
    pod_cells: Vec<(&'a str, &'a [CellPods])>,
    /// The reason and the message if nothing new may be scheduled yet.
    blocker: Option<(&'static str, String)>,
    pub(super) snapshot: &'a Snapshot<'a>,
    pub(super) inputs: Cow<'a, MoveInputs>,
    /// The inputs of the capacity estimate, without the discounts that a binding has.
    pub(super) bounds: Bounds,
    /// The only clusters that may be chosen, while a quota allows no further copy.
    pub(super) within: Option<BTreeSet<String>>,
    /// Whether rebalancing may move the workload's replicas between clusters.
    movable: bool,
    /// Whether the binding has the number of replicas that the template asks for.
    may_scale_down: bool,
    pub(super) template_replicas: Option<i32>,
    pub(super) now: Timestamp,
}

impl<'a> Scheduler<'a> {
    /// Collects the inputs that do not depend on the binding.
    pub fn new(
        snapshot: &'a Snapshot<'a>,
        info: &TemplateInfo,
        hold: Hold,
        now: Timestamp,
    ) -> Self {
        let mut pod = info.pod.clone();
        if let Some(pod) = &mut pod {
            pod.selected |= snapshot.selected_by_service;
        }
        let pod_cells = snapshot.works.iter().filter_map(|(cluster, work)| {
            let cells = &work.status.as_ref()?.cells;
            (!cells.is_empty()).then_some((cluster.as_str(), cells.as_slice()))
        });
        // Pods with an identity (StatefulSets) or an end (Jobs) do not move, and a member's own autoscaler would undo a move.
        let retained = info.labels.get(well_known::RETAIN_REPLICAS_LABEL);
        let movable = ["Deployment", "ReplicaSet"].contains(&info.kind.as_str());
        Self {
            pod,
            pod_cells: pod_cells.collect(),
            blocker: match (&info.error, hold) {
                (Some(error), _) => Some((well_known::REASON_SCRIPT_FAILED, error.to_string())),
                (None, Hold::Everything) => {
                    Some((quota::QUOTA_EXCEEDED, "a quota is exceeded".to_owned()))
                }
                (None, Hold::Nothing | Hold::Growth) => blocker(snapshot),
            },
            snapshot,
            inputs: Cow::Owned(MoveInputs::default()),
            bounds: capacity::bounds(snapshot),
            within: None,
            now,
            template_replicas: info.replicas,
            may_scale_down: info.replicas.is_some()
                && info.error.is_none()
                && (hold != Hold::Everything
                    || snapshot
                        .binding
                        .as_ref()
                        .is_some_and(|current| current.spec.replicas > 0)),
            movable: movable && retained.is_none_or(|retained| retained != "true"),
        }
    }

    pub(super) fn with(self, inputs: &'a MoveInputs) -> Self {
        Self {
            inputs: Cow::Borrowed(inputs),
            ..self
        }
    }

    /// Returns the inputs of the capacity estimate for a binding.
    pub(super) fn bounds(&self, binding: &ResourceBinding) -> Cow<'_, Bounds> {
        let (mut bounds, discounts) = (Cow::Borrowed(&self.bounds), stuck::discounts(binding));
        if !discounts.is_empty() {
            bounds.to_mut().discounts = discounts;
        }
        bounds
    }

    pub(super) fn with_request<T>(
        &self,
        binding: &ResourceBinding,
        (spec, others): (&ResourceBindingSpec, &OtherWorkloads),
        evaluate: impl FnOnce(SchedulingRequest<'_>) -> T,
    ) -> T {
        let status = binding.status.as_ref();
        let seen = status.map(status::reported_replicas).unwrap_or_default();
        let mut spec = without_placement_tasks(spec);
        if let Some(uid) = binding::annotation(binding, imported::FORMER_UID_ANNOTATION) {
            uid.clone_into(&mut spec.to_mut().resource.uid);
        }
        evaluate(SchedulingRequest {
            affinity_in_use: binding::affinity_in_use(binding),
            fresh: binding::is_reschedule_requested(binding),
            seen: &seen,
            held: &self.pod_cells,
            pod: self.pod.as_ref(),
            defaults: &self.snapshot.defaults,
            others: Some(others),
            held_back: self
                .blocker
                .as_ref()
                .map(|(reason, why)| WaitReason { reason, why }),
            accounted: self.snapshot.explain,
            ..SchedulingRequest::of(&spec)
        })
    }

    /// Returns the fleet without the clusters that a restriction forbids, or whose taints would evict a new Work at once.
    pub(super) fn fleet(&self, binding: &ResourceBinding) -> Cow<'a, [Arc<ClusterView>]> {
        let (snapshot, spec) = (self.snapshot, &binding.spec);
        let mut fleet = taint_eviction::schedulable_fleet(
            spec,
            snapshot.fleet,
            snapshot.failover.rules,
            self.now,
        );
        if let Some(within) = &self.within {
            fleet.to_mut().retain(|view| within.contains(&view.name));
        }
        snapshot.restrictions.allowed(fleet, spec)
    }

    /// Chooses the clusters of a binding, and divides its replicas.
    pub fn schedule(&self, binding: &ResourceBinding) -> Decision {
        let (snapshot, spec, fleet) = (self.snapshot, &binding.spec, self.fleet(binding));
        let estimator = Estimator::new(spec, &self.bounds, Some(&snapshot.others));
        let (fleet, too_small) = with_capacity_for_components(spec, &estimator, fleet);
        let mut decision = self.with_priorities(binding, &fleet);
        // A cluster in which replicas have been stuck is better than none.
        if !decision.scheduled && !stuck::discounts(binding).is_empty() {
            let mut trusting = binding.clone();
            stuck::forget(&mut trusting);
            let other = self.with_priorities(&trusting, &fleet);
            if binding::total(&other.clusters) > binding::total(&decision.clusters) {
                decision = other;
            }
        }
        self.return_to_outgoing(binding, &fleet, &mut decision);
        if too_small > 0 && !decision.scheduled && self.blocker.is_none() {
            // Unlike NoClusterFit, this reason is retried when capacity is freed.
            decision.reason = decision::reason::UNSCHEDULABLE;
            decision.message = format!(
                "{} {too_small} cluster(s) lack the capacity for all components.",
                decision.message
            );
        }
        let restricted = snapshot.restrictions.describe(snapshot.fleet, spec);
        if !decision.scheduled && !restricted.is_empty() {
            if fleet.is_empty() && decision.reason == decision::reason::NO_CLUSTER_FIT {
                decision.message = format!("0/{} clusters are available.", snapshot.fleet.len());
            }
            decision.message += &restricted;
            // Without a replacement, a workload keeps running in a cluster that has become forbidden.
            if decision.clusters == decision::remaining_clusters(spec, &fleet) {
                decision.clusters = decision::remaining_clusters(spec, snapshot.fleet);
            }
        }
        if !decision.scheduled && impaired::has_tried(&decision) {
            decision.message += &self.describe_tainted(spec);
        }
        if !decision.scheduled
            && self.may_scale_down
            && decision.reason != decision::reason::SUSPENDED
        {
            impaired::scale_down(spec, &mut decision.clusters, snapshot.fleet);
        }
        if self.snapshot.template.is_some_and(jobs::is_indexed) {
            jobs::keep_whole(&mut decision, &binding.spec);
        }
        self.whole_or_nothing(binding, &mut decision);
        if decision.reason == decision::reason::UNSCHEDULABLE
            && spec.components.is_empty()
            && decision.message.contains("capacity")
        {
            let near = (snapshot.others.near.as_ref()).filter(|near| !near.is_empty());
            if let Some(near) = near {
                let names = status::join_truncated(near.iter().map(ToString::to_string).collect());
                decision.message = format!(
                    "{} The workload's affinity group runs in {names}.",
                    decision.message
                );
            }
            // A cluster that only the skew keeps from growing lacks nothing.
            let full = (decision.message.contains("would exceed maxSkew"))
                .then(|| self.full_clusters(binding, &decision));
            let open = (self.open_clusters(spec))
                .filter(|view| near.is_none_or(|near| near.contains(view.name.as_str())))
                .filter(|view| {
                    full.as_ref()
                        .is_none_or(|full| full.contains_key(&view.name))
                });
            decision.message += &capacity::describe_shortages(snapshot, binding, open);
        }
        decision
    }

    /// Names the clusters that match a placement, and that only a taint keeps from being chosen. The text starts with a space.
    fn describe_tainted(&self, spec: &ResourceBindingSpec) -> String {
        let matching = (self.snapshot.fleet.iter()).filter(|view| {
            spec.placement
                .as_ref()
                .is_some_and(|placement| is_placed_in(placement, view))
                && self.snapshot.restrictions.forbidding(view, spec).is_none()
        });
        let tainted: Vec<_> = matching
            .filter_map(|view| {
                let taint = taint::first_untolerated(
                    &view.taints,
                    taint_eviction::given_tolerations(spec),
                )?;
                let since = taint
                    .time_added
                    .as_ref()
                    // A simulation dates its taints back to that time.
                    .filter(|added| added.0 != Timestamp::UNIX_EPOCH)
                    .map(|added| format!(" since {}", added.0));
                Some(format!(
                    "{} ({}{})",
                    view.name,
                    taint.key,
                    since.unwrap_or_default()
                ))
            })
            .collect();
        if tainted.is_empty() {
            return String::new();
        }
        format!(
            " These clusters match, but are tainted: {}.",
            status::join_truncated(tainted)
        )
    }

    /// Evaluates the spread of the running pods, and proposes moves of up to `max_moves` replicas that improve it.
    pub fn balance(&self, binding: &ResourceBinding, max_moves: u64) -> Balance {
        if !self.movable {
            return Balance::Unknown;
        }
        let spec = &binding.spec;
        let mut balance = self.with_request(binding, (spec, &self.snapshot.others), |request| {
            decision::balance_within(
                request,
                &self.bounds(binding),
                &self.fleet(binding),
                max_moves,
            )
        });
        if let Balance::Violated(violation) = &mut balance {
            let gains = |target: &TargetCluster| {
                spec.clusters
                    .iter()
                    .any(|had| had.name == target.name && had.replicas < target.replicas)
            };
            let is_closed = |target: &TargetCluster| {
                find_cluster(self.snapshot.fleet, &target.name)
                    .is_some_and(|view| impaired::is_closed(spec, view))
            };
            violation.better.take_if(|better| {
                better
                    .iter()
                    .any(|target| gains(target) && is_closed(target))
            });
        }
        balance
    }
}
