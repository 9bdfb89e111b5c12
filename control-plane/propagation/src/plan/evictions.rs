//! Adjusts a scheduling decision for evictions. An eviction begins or is cancelled only if a trial placement shows that it works.

use evenkeel_placement::decision::Decision;
use evenkeel_shared::binding::{ResourceBinding, TargetCluster};

use super::scheduler::Scheduler;
use crate::failover::{
    Gate, Situation, application,
    eviction::{self, Move, Moved, What},
    graceful_eviction,
    observed::Scene,
    state_preservation,
    taint_eviction::{self, Due, Dues},
};

/// The state of a binding's evictions before it is scheduled.
pub(super) struct Observed {
    /// The evictions that ended or were cancelled.
    finished: Vec<Move>,
    /// The evictions that should begin.
    due: Dues,
}

/// Removes the eviction tasks that have ended or whose cluster has recovered, and finds the evictions that should begin.
pub(super) fn observe(
    binding: &mut ResourceBinding,
    scene: Scene<'_>,
    situation: Situation,
    scheduler: &Scheduler<'_>,
) -> Observed {
    let rules = situation.rules;
    let timers = if rules.enabled {
        application::observe(&application::read(binding), &binding.spec, scene)
    } else {
        application::Timers::new()
    };
    application::write(binding, &timers);

    let mut finished = eviction::ended(binding, scene, rules);
    let tolerations = taint_eviction::tolerations(&binding.spec, rules);
    let recovered =
        graceful_eviction::recovered(&binding.spec, scene, &tolerations, &timers, rules);
    finished.extend(
        recovered
            .into_iter()
            .filter_map(|cluster| cancel(binding, cluster, scheduler)),
    );

    let mut due = taint_eviction::by_taints(&binding.spec, scene, rules);
    let applications = application::due(&timers, &binding.spec, scene);
    if let Some(next) = applications.next {
        due.after(next);
    }
    for eviction in applications.now {
        if !due
            .now
            .iter()
            .any(|other| other.cluster == eviction.cluster)
        {
            due.now.push(eviction);
        }
    }
    Observed { finished, due }
}

/// Begins the evictions that other clusters can absorb, and keeps a cluster that the decision leaves until its replacement is
/// healthy. The binding gets its eviction tasks, and the result has its clusters.
pub(super) fn adjust(
    binding: &mut ResourceBinding,
    decision: Decision,
    observed: Observed,
    scene: Scene<'_>,
    situation: Situation,
    scheduler: &Scheduler<'_>,
) -> Moved {
    let mut moved = begin(binding, decision, observed.due, scene, situation, scheduler);
    moved.moves.splice(..0, observed.finished);
    moved.stay_after_all(binding);
    moved.new_before_old(binding, scene);
    if let Some(next) = eviction::again(&binding.spec, scene, situation.rules) {
        moved.after(next);
    }
    moved
}

/// Cancels the eviction from a recovered cluster, if the scheduler would then keep the workload there.
fn cancel(
    binding: &mut ResourceBinding,
    cluster: String,
    scheduler: &Scheduler<'_>,
) -> Option<Move> {
    let mut trial = binding.clone();
    graceful_eviction::call_off(&mut trial.spec, &cluster);
    let targets = scheduler.schedule(&trial).clusters;
    if !targets.iter().any(|target| target.name == cluster) {
        return None;
    }
    let mut tasks = binding.spec.graceful_eviction_tasks.iter();
    let task = tasks.find(|task| task.from_cluster == cluster);
    let (reason, message) = task.map_or_else(Default::default, |task| {
        (task.reason.clone(), task.message.clone())
    });
    *binding = trial;
    Some(Move {
        cluster,
        what: What::CalledOff,
        reason,
        message,
    })
}

/// Starts the due evictions that the gate admits and whose replicas other clusters can take.
fn begin(
    binding: &mut ResourceBinding,
    standing: Decision,
    dues: Dues,
    scene: Scene<'_>,
    situation: Situation,
    scheduler: &Scheduler<'_>,
) -> Moved {
    let mut moved = Moved::still(standing);
    moved.next = dues.next;
    if !situation.rules.enabled {
        let asked = binding.spec.failover.is_some();
        if asked || !dues.now.is_empty() {
            let off = " Failover is disabled; start the control plane with --failover.";
            moved.decision.message += off;
        }
        return moved;
    }
    let mut held = Vec::new();
    let mut open = Vec::new();
    for mut due in dues.now {
        let shut = match situation.gate {
            Gate::Open => false,
            // A ClusterTaintPolicy may taint all unreachable clusters at once, so the source of the taint does not matter.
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
    // Try all evictions together first, then one by one in case only some fit.
    match attempt(binding, &open, scene, scheduler) {
        Ok(trial) => moved.took(binding, trial, &open),
        Err(_) => {
            for due in open {
                match attempt(binding, std::slice::from_ref(&due), scene, scheduler) {
                    Ok(trial) => moved.took(binding, trial, std::slice::from_ref(&due)),
                    Err(Some(decision)) => {
                        failed = Some(decision.reason);
                        held.push((due, decision.message.trim_end_matches('.').to_owned()));
                    }
                    Err(None) => {
                        let why = "every eligible cluster already has the workload";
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
        let said = format!(" Eviction from {cluster} ({message}) is on hold: {why}.");
        moved.decision.message += &said;
        let message = format!("{message}; on hold: {why}");
        moved.moves.push(Move::of(&due, What::Held, message));
    }
    moved
}

/// Schedules the binding without the evicted clusters, and returns it with the decision if all replicas fit. `Err(None)` means
/// that no cluster would join the placement or gain replicas.
fn attempt(
    binding: &ResourceBinding,
    dues: &[Due],
    scene: Scene<'_>,
    scheduler: &Scheduler<'_>,
) -> Result<(ResourceBinding, Decision), Option<Box<Decision>>> {
    if dues.is_empty() {
        return Err(None);
    }
    let mut trial = binding.clone();
    for due in dues {
        graceful_eviction::begin(&mut trial.spec, due, scene);
    }
    let decision = scheduler.schedule(&trial);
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
