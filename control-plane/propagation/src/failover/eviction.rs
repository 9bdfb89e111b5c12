//! All of failover for one binding: timers, tasks that end, tasks that are called off, tasks that begin.

use std::collections::BTreeMap;

use evenkeel_placement::decision::Decision;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec, TargetCluster},
    policy::PurgeMode,
};

use super::{
    Gate, PLACEMENT_PRODUCER, PLACEMENT_REASON, Rules, Situation, application, graceful_eviction,
    graceful_eviction::End,
    observed::Scene,
    state_preservation, taint_eviction,
    taint_eviction::{Due, Dues, purge_mode},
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

/// Decides on a binding, with what failover asks for. The binding is left as it is to be, but for its clusters: those of
/// the decision.
pub fn decide(
    binding: &mut ResourceBinding,
    scene: Scene<'_>,
    situation: Situation,
    place: impl Fn(&ResourceBinding) -> Decision,
) -> Moved {
    let rules = situation.rules;
    let timers = if rules.enabled {
        let timers = application::read(binding);
        application::observe(&timers, &binding.spec, scene)
    } else {
        application::Timers::new()
    };
    application::write(binding, &timers);

    let mut moves = ended(binding, scene, rules);
    let tolerations = taint_eviction::tolerations(&binding.spec, rules);
    for cluster in graceful_eviction::recovered(&binding.spec, scene, &tolerations, &timers, rules)
    {
        let mut trial = binding.clone();
        graceful_eviction::call_off(&mut trial.spec, &cluster);
        let has_it = place(&trial)
            .clusters
            .iter()
            .any(|target| target.name == cluster);
        if has_it {
            let task = binding
                .spec
                .graceful_eviction_tasks
                .iter()
                .find(|task| task.from_cluster == cluster);
            let (reason, message) = task.map_or_else(Default::default, |task| {
                (task.reason.clone(), task.message.clone())
            });
            moves.push(Move {
                cluster,
                what: What::CalledOff,
                reason,
                message,
            });
            *binding = trial;
        }
    }

    let mut dues = taint_eviction::by_taints(&binding.spec, scene, rules);
    let applications = application::due(&timers, &binding.spec, scene);
    if let Some(next) = applications.next {
        dues.after(next);
    }
    let known = |dues: &Dues, due: &Due| dues.now.iter().any(|one| one.cluster == due.cluster);
    for due in applications.now {
        if !known(&dues, &due) {
            dues.now.push(due);
        }
    }
    let standing = place(binding);
    let mut moved = begin(binding, standing, dues, scene, situation, &place);
    moves.append(&mut moved.moves);
    moved.moves = moves;
    moved.stay_after_all(binding);
    moved.new_before_old(binding, scene);
    if let Some(next) = again(&binding.spec, scene, rules) {
        moved.after(next);
    }
    moved
}

/// In how many seconds what is on the move may be over, whatever is heard until then: a task's time ends, or what a cluster
/// reported can be believed.
fn again(spec: &ResourceBindingSpec, scene: Scene<'_>, rules: Rules) -> Option<i64> {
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
fn ended(binding: &mut ResourceBinding, scene: Scene<'_>, rules: Rules) -> Vec<Move> {
    let over = graceful_eviction::settle(&mut binding.spec, scene, rules).into_iter();
    over.map(|(task, end)| Move {
        cluster: task.from_cluster,
        what: What::Ended(end),
        reason: task.reason,
        message: task.message,
    })
    .collect()
}

/// Begins what is due, may begin, and can be taken over.
fn begin(
    binding: &mut ResourceBinding,
    standing: Decision,
    dues: Dues,
    scene: Scene<'_>,
    situation: Situation,
    place: &impl Fn(&ResourceBinding) -> Decision,
) -> Moved {
    let mut moved = Moved::still(standing);
    moved.next = dues.next;
    if !situation.rules.enabled {
        let asked = binding.spec.failover.is_some();
        if asked || !dues.now.is_empty() {
            let off = " Failover is switched off: nothing is moved away (--failover).";
            moved.decision.message += off;
        }
        return moved;
    }
    let mut held = Vec::new();
    let mut open = Vec::new();
    for mut due in dues.now {
        let shut = match situation.gate {
            Gate::Open => false,
            // A policy of taints may have marked them all for the same silence: who asks does not matter.
            Gate::Braked => !scene.cluster(&due.cluster).is_some_and(|view| view.ready),
            Gate::Settling | Gate::Slow => true,
        };
        if shut {
            moved.gated = true;
            if situation.gate == Gate::Braked {
                held.push((due, "too many clusters are not Ready at once".to_owned()));
            }
            continue;
        }
        match state_preservation::state(&binding.spec, &due, scene) {
            Ok(state) => due.state = state,
            Err(error) => {
                held.push((due, error.to_string()));
                continue;
            }
        }
        open.push(due);
    }
    let mut failed = None;
    // Together, as a rule; one by one, if only some can be taken over.
    match attempt(binding, &open, scene, place) {
        Ok(trial) => moved.took(binding, trial, &open),
        Err(_) => {
            for due in open {
                match attempt(binding, std::slice::from_ref(&due), scene, place) {
                    Ok(trial) => moved.took(binding, trial, std::slice::from_ref(&due)),
                    Err(Some(decision)) => {
                        failed = Some(decision.reason);
                        held.push((due, decision.message.trim_end_matches('.').to_owned()));
                    }
                    Err(None) => {
                        let why = "no cluster is left that does not have it already";
                        held.push((due, why.to_owned()));
                    }
                }
            }
        }
    }
    if let Some(reason) = failed {
        moved.decision.scheduled = false;
        moved.decision.reason = reason;
    }
    for (due, why) in held {
        let Due {
            cluster, message, ..
        } = &due;
        let said = format!(" It should leave {cluster} ({message}), and stays: {why}.");
        moved.decision.message += &said;
        let message = format!("{message}; it stays: {why}");
        moved.moves.push(Move::of(&due, What::Held, message));
    }
    moved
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
    pub(super) fn after(&mut self, seconds: i64) {
        self.next = Some(self.next.map_or(seconds, |next| next.min(seconds)));
    }

    /// A copy that placement left by itself, and chooses again, was not to go.
    fn stay_after_all(&mut self, binding: &mut ResourceBinding) {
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
    fn new_before_old(&mut self, binding: &mut ResourceBinding, scene: Scene<'_>) {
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

    fn took(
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
    fn of(due: &Due, what: What, message: String) -> Self {
        Self {
            cluster: due.cluster.clone(),
            what,
            reason: due.reason.to_owned(),
            message,
        }
    }
}

/// The binding and its decision without these copies, if what is left takes over all that they did. `Err(None)`: nothing
/// would be gained.
fn attempt(
    binding: &ResourceBinding,
    dues: &[Due],
    scene: Scene<'_>,
    place: &impl Fn(&ResourceBinding) -> Decision,
) -> Result<(ResourceBinding, Decision), Option<Box<Decision>>> {
    if dues.is_empty() {
        return Err(None);
    }
    let mut trial = binding.clone();
    for due in dues {
        graceful_eviction::begin(&mut trial.spec, due, scene);
    }
    let decision = place(&trial);
    let before = &binding.spec.clusters;
    let total = |clusters: &[TargetCluster]| -> i64 {
        clusters
            .iter()
            .map(|target| i64::from(target.replicas))
            .sum()
    };
    let whole =
        decision.scheduled || (total(before) > 0 && total(&decision.clusters) >= total(before));
    if !whole || decision.clusters.is_empty() {
        return Err(Some(Box::new(decision)));
    }
    let is_gain = |target: &TargetCluster| {
        let had = before.iter().find(|had| had.name == target.name);
        had.is_none_or(|had| had.replicas < target.replicas)
    };
    let is_worth_it =
        dues.iter().all(|due| due.regardless) || decision.clusters.iter().any(is_gain);
    if !is_worth_it {
        return Err(None);
    }
    Ok((trial, decision))
}
