//! What happens to the workload in each cluster during a failover: evictions that begin, end, are cancelled or are held.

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

/// What happened to a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// It is to leave.
    Begun,
    /// It has left, or may.
    Ended(End),
    /// It stays after all.
    CalledOff,
    /// It should leave, and nothing takes its place.
    Held,
    /// Some of its replicas move, for the sake of the spread.
    Rebalance(Stage),
}

impl What {
    /// In a word, as metrics and events have it.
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

/// How far replicas that move for the spread have got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Others are added first.
    Begun,
    /// Those that were to go may.
    Done,
    /// They stay, and what was added goes.
    CalledOff,
    /// They should move, and there is no better place.
    Held,
}

/// One of these things, for people and for counting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub cluster: String,
    pub what: What,
    /// In CamelCase: why it was to leave.
    pub reason: String,
    pub message: String,
}

/// What was decided.
#[derive(Clone, Debug, PartialEq)]
pub struct Moved {
    pub decision: Decision,
    pub moves: Vec<Move>,
    /// In how many seconds to look again.
    pub next: Option<i64>,
    /// How many evictions begin with it.
    pub begun: usize,
    /// Whether evictions were kept back by the gate.
    pub gated: bool,
}

/// In how many seconds what is on the move may be over, whatever is heard until then: a task's time ends, or what a cluster
/// reported can be believed.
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

/// Where nothing is to begin: what is on the move goes on to its end.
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

/// Drops the tasks that are over.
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
    /// A decision, and nothing that moves.
    pub fn still(decision: Decision) -> Self {
        Self {
            decision,
            moves: Vec::new(),
            next: None,
            begun: 0,
            gated: false,
        }
    }

    /// Another look is due after so many seconds at the latest.
    pub(crate) fn after(&mut self, seconds: i64) {
        self.next = Some(self.next.map_or(seconds, |next| next.min(seconds)));
    }

    /// A copy that placement left by itself, and chooses again, was not to go.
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

    /// Keeps the copies that the decision leaves until what takes their place is well, whoever asked for it: the fleet or
    /// an edit of the policy. Where nothing takes their place they go at once, if another copy is well.
    ///
    /// It does not matter how the old copy is doing: what is known of that may be out of date, and then it was the last one.
    ///
    /// A policy that purges directly wants it the other way round: the old copy goes first, and new ones wait for that.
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
                "the placement changed, and the policy lets no new copy begin before"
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
