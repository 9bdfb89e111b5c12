//! What placement is asked about a template.

use std::{borrow::Cow, sync::Arc};

use evenkeel_placement::{
    decision::{self, Asked, Decision, Wait, balance::Balance, cells::Pod},
    fleet::ClusterView,
};
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec},
    well_known,
    work::CellPods,
};
use jiff::Timestamp;

use super::{Priority, Snapshot};
use crate::{
    binding,
    failover::{PLACEMENT_PRODUCER, taint_eviction},
    jobs, status,
    template::Facts,
};

/// The reason of the Scheduled condition while override policies that the policy names are not there.
pub const AWAITING_OVERRIDES: &str = "AwaitingOverrides";
/// The same while the PriorityClass is not there.
pub const AWAITING_PRIORITY: &str = "AwaitingPriorityClass";

/// What the policy waits for: nothing new is placed before it is there.
fn waits(snapshot: &Snapshot<'_>) -> Option<(&'static str, String)> {
    if !snapshot.awaited.is_empty() {
        let names = snapshot.awaited.join(", ");
        let why = format!(
            "the policy waits for override policies (dependentOverrides) that are not there: {names}"
        );
        return Some((AWAITING_OVERRIDES, why));
    }
    let Priority::NoClass(name) = &snapshot.priority else {
        return None;
    };
    let why =
        format!("the policy names a PriorityClass (schedulePriority) that is not there: {name}");
    Some((AWAITING_PRIORITY, why))
}

/// The binding without the tasks that placement began by itself: where it only changed its mind, it may change it back.
fn open_to_return(spec: &ResourceBindingSpec) -> Cow<'_, ResourceBindingSpec> {
    let own = |task: &GracefulEvictionTask| task.producer == PLACEMENT_PRODUCER;
    if !spec.graceful_eviction_tasks.iter().any(own) {
        return Cow::Borrowed(spec);
    }
    let mut spec = spec.clone();
    spec.graceful_eviction_tasks.retain(|task| !own(task));
    Cow::Owned(spec)
}

/// What placement is asked about one template, whatever its binding is.
pub struct Scheduler<'a> {
    pod: Option<Pod>,
    /// By cluster: where its pods are.
    held: Vec<(&'a str, &'a [CellPods])>,
    /// The reason why nothing new may be placed yet, and the same in words.
    waits: Option<(&'static str, String)>,
    snapshot: &'a Snapshot<'a>,
    /// Whether replicas may go from one cluster to another just so.
    movable: bool,
    now: Timestamp,
}

impl<'a> Scheduler<'a> {
    /// Gathers what there is to ask about.
    pub fn new(snapshot: &'a Snapshot<'a>, facts: &Facts, now: Timestamp) -> Self {
        let mut pod = facts.pod.clone();
        if let Some(pod) = &mut pod {
            pod.selected |= snapshot.served;
        }
        let held = snapshot.works.iter().filter_map(|(cluster, work)| {
            let cells = &work.status.as_ref()?.cells;
            (!cells.is_empty()).then_some((cluster.as_str(), cells.as_slice()))
        });
        // What has an identity or an end does not move, and where members scale by themselves they would undo it.
        let retained = facts.labels.get(well_known::RETAIN_REPLICAS_LABEL);
        let movable = ["Deployment", "ReplicaSet"].contains(&facts.kind.as_str());
        Self {
            pod,
            held: held.collect(),
            waits: waits(snapshot),
            snapshot,
            now,
            movable: movable && retained.is_none_or(|retained| retained != "true"),
        }
    }

    fn ask<T>(&self, binding: &ResourceBinding, answer: impl FnOnce(Asked<'_>) -> T) -> T {
        let status = binding.status.as_ref();
        let seen = status.map(status::seen).unwrap_or_default();
        answer(Asked {
            affinity_in_use: binding::affinity_in_use(binding),
            fresh: binding::is_fresh_asked(binding),
            seen: &seen,
            held: &self.held,
            pod: self.pod.as_ref(),
            defaults: &self.snapshot.defaults,
            others: Some(&self.snapshot.others),
            held_back: self
                .waits
                .as_ref()
                .map(|(reason, why)| Wait { reason, why }),
            accounted: self.snapshot.accounted,
            ..Asked::of(&open_to_return(&binding.spec))
        })
    }

    /// Returns the fleet with only the taints that count for this binding.
    fn fleet(&self, binding: &ResourceBinding) -> Cow<'a, [Arc<ClusterView>]> {
        let snapshot = self.snapshot;
        taint_eviction::lasting(
            &binding.spec,
            snapshot.fleet,
            snapshot.failover.rules,
            self.now,
        )
    }

    /// Chooses the clusters of a binding, and divides its replicas.
    pub fn schedule(&self, binding: &ResourceBinding) -> Decision {
        let mut decision = self.ask(binding, |asked| {
            decision::decide(asked, &self.fleet(binding))
        });
        if self.snapshot.template.is_some_and(jobs::is_indexed) {
            jobs::keep_whole(&mut decision, &binding.spec);
        }
        decision
    }

    /// How what runs is spread, and up to `few` moves that make it better.
    pub fn balance(&self, binding: &ResourceBinding, few: u64) -> Balance {
        if !self.movable {
            return Balance::Unknown;
        }
        self.ask(binding, |asked| {
            decision::balance(asked, &self.fleet(binding), few)
        })
    }
}
