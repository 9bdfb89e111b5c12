//! The lifecycle of a binding's evictions: they start, end, are cancelled, or are held because they cannot start.

use std::collections::BTreeMap;

use evenkeel_placement::decision::Decision;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec},
    policy::PurgeMode,
};

use super::{
    PLACEMENT_PRODUCER, PLACEMENT_REASON, Rules, application, graceful_eviction,
    graceful_eviction::End,
    observed::Scene,
    taint_eviction::{Due, purge_mode},
};

/// A change in the state of an eviction or of a rebalancing move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// The eviction started.
    Begun,
    /// The eviction task ended.
    Ended(End),
    /// The eviction was cancelled, and the workload stays in the cluster.
    CalledOff,
    /// The eviction is due but cannot start, for example because no other cluster can take the replicas.
    Held,
    /// Some replicas move to satisfy topology spread constraints.
    Rebalance(Stage),
}

impl What {
    /// Returns the Event reason, which is also the `outcome` label of the failover metric.
    pub fn word(self) -> &'static str {
        match self {
            Self::Begun => "Evicting",
            Self::Ended(End::Replaced) => "Evicted",
            Self::Ended(End::TimedOut) => "EvictedLate",
            Self::Ended(End::Purged) => "Purged",
            Self::Ended(End::Released) => "Released",
            Self::Ended(End::ClusterGone) => "ClusterGone",
            Self::CalledOff => "EvictionCalledOff",
            Self::Held => "EvictionHeld",
            Self::Rebalance(Stage::Begun) => "Rebalancing",
            Self::Rebalance(Stage::Done) => "Rebalanced",
            Self::Rebalance(Stage::CalledOff) => "RebalanceCalledOff",
            Self::Rebalance(Stage::Held) => "RebalanceHeld",
        }
    }
}

/// The stage of a rebalancing move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The target clusters get their additional replicas.
    Begun,
    /// The new replicas are healthy, and the source clusters scale down.
    Done,
    /// The source clusters keep their replicas, and the new ones are removed.
    CalledOff,
    /// The constraints are violated, but no move improves the spread.
    Held,
}

/// A [`Transition`] in one cluster, to be recorded as an Event and counted in a metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub cluster: String,
    pub what: What,
    /// The cause of the eviction, in CamelCase.
    pub reason: String,
    pub message: String,
}

/// A scheduling decision after evictions and rebalancing were applied to it.
#[derive(Clone, Debug, PartialEq)]
pub struct Moved {
    pub decision: Decision,
    pub moves: Vec<Move>,
    /// The seconds after which to reconcile again.
    pub next: Option<i64>,
    /// The number of evictions and rebalancing moves that start with this decision.
    pub begun: usize,
    /// Whether the eviction gate held something back.
    pub gated: bool,
}

/// Returns the seconds until an eviction may progress without any watch event: a task's grace period ends, or the reports of
/// a cluster that recently became Ready start to count.
pub(crate) fn again(spec: &ResourceBindingSpec, scene: Scene<'_>, rules: Rules) -> Option<i64> {
    let waits = !spec.graceful_eviction_tasks.is_empty() || spec.failover.is_some();
    let tasks = spec.graceful_eviction_tasks.iter();
    let names = spec.clusters.iter().map(|target| &target.name);
    let known = names
        .chain(tasks.map(|task| &task.from_cluster))
        .filter(|_| waits)
        .filter_map(|name| scene.returned.left(name));
    known
        .chain(graceful_eviction::next(spec, scene, rules))
        .min()
}

/// Lets running evictions finish and starts none. It is used for bindings that are not scheduled again.
pub fn finish(
    binding: &mut ResourceBinding,
    decision: Decision,
    scene: Scene<'_>,
    rules: Rules,
) -> Moved {
    application::write(binding, &application::Timers::new());
    let mut moved = Moved::still(decision);
    moved.moves = ended(binding, scene, rules);
    moved.next = again(&binding.spec, scene, rules);
    moved
}

/// Removes the eviction tasks that have ended, and returns an event for each.
pub(crate) fn ended(binding: &mut ResourceBinding, scene: Scene<'_>, rules: Rules) -> Vec<Move> {
    let over = graceful_eviction::settle(&mut binding.spec, scene, rules).into_iter();
    over.map(|(task, end)| Move {
        cluster: task.from_cluster,
        what: What::Ended(end),
        reason: task.reason,
        message: task.message,
    })
    .collect()
}

impl Moved {
    /// Wraps a decision that involves no evictions.
    pub fn still(decision: Decision) -> Self {
        Self {
            decision,
            moves: Vec::new(),
            next: None,
            begun: 0,
            gated: false,
        }
    }

    /// Requests another reconcile after at most `seconds`.
    pub(crate) fn after(&mut self, seconds: i64) {
        self.next = Some(self.next.map_or(seconds, |next| next.min(seconds)));
    }

    /// Cancels the evictions that a placement change started, for the clusters that the decision chooses again.
    pub(crate) fn stay_after_all(&mut self, binding: &mut ResourceBinding) {
        let clusters = &self.decision.clusters;
        let is_back = |task: &GracefulEvictionTask| {
            task.producer == PLACEMENT_PRODUCER
                && clusters
                    .iter()
                    .any(|target| target.name == task.from_cluster)
        };
        let tasks = &mut binding.spec.graceful_eviction_tasks;
        for task in tasks.extract_if(.., |task| is_back(task)) {
            self.moves.push(Move {
                cluster: task.from_cluster,
                what: What::CalledOff,
                reason: task.reason,
                message: task.message,
            });
        }
    }

    /// Starts a graceful eviction from each cluster that the decision drops after a fleet or policy change. If no cluster
    /// gains replicas and the workload is healthy in a remaining one, the dropped clusters get no task and lose it at once.
    ///
    /// The health of the old member object is ignored: its report may be out of date, and it may be the last healthy one.
    ///
    /// With `purgeMode: Directly` the order is reversed: the old member object is deleted first, and new ones wait for that.
    pub(crate) fn new_before_old(&mut self, binding: &mut ResourceBinding, scene: Scene<'_>) {
        let before = &binding.spec.clusters;
        let clusters = &self.decision.clusters;
        let had = |name: &str| before.iter().find(|target| target.name == name);
        let chosen = |name: &str| clusters.iter().any(|target| target.name == name);
        let mut takers = clusters
            .iter()
            .filter(|target| {
                had(&target.name).is_none_or(|before| before.replicas < target.replicas)
            })
            .peekable();
        let purge = purge_mode(&binding.spec);
        let directly = purge == PurgeMode::Directly;
        let names = clusters.iter().map(|target| target.name.as_str());
        if takers.peek().is_none() && (directly || scene.any_well(names)) {
            return;
        }
        let left: Vec<String> = before
            .iter()
            .map(|target| &target.name)
            .filter(|name| !chosen(name))
            .filter(|name| scene.is_there(name))
            .cloned()
            .collect();
        for cluster in left {
            let message = if directly {
                "the placement changed, and purgeMode Directly deletes the old object first"
            } else {
                "the placement changed"
            };
            let due = Due {
                cluster,
                reason: PLACEMENT_REASON,
                message: message.to_owned(),
                producer: PLACEMENT_PRODUCER,
                purge: purge.clone(),
                grace: None,
                state: BTreeMap::new(),
                regardless: true,
            };
            graceful_eviction::begin(&mut binding.spec, &due, scene);
            let message = due.message.clone();
            self.moves.push(Move::of(&due, What::Begun, message));
        }
    }

    pub(crate) fn took(
        &mut self,
        binding: &mut ResourceBinding,
        (trial, decision): (ResourceBinding, Decision),
        dues: &[Due],
    ) {
        *binding = trial;
        self.decision = decision;
        self.begun += dues.len();
        let began = dues
            .iter()
            .map(|due| Move::of(due, What::Begun, due.message.clone()));
        self.moves.extend(began);
    }
}

impl Move {
    pub(crate) fn of(due: &Due, what: What, message: String) -> Self {
        Self {
            cluster: due.cluster.clone(),
            what,
            reason: due.reason.to_owned(),
            message,
        }
    }
}
