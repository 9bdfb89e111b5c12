//! Finds what keeps the replacements of a simulated move from running.

use evenkeel_planner::{
    input::{Snapshot, find_cluster},
    memory::TrackedBinding,
    objects::binding,
    observe::{Interpreted, copy::awaits_pods, single_writer::awaits_fence},
    place::Placed,
    revise::Revision,
    wait::Wait,
};
use evenkeel_shared::{
    binding::TargetCluster,
    moves::{DESIRED_REPLICAS_FIELD, TAINT_OUT_OF_SERVICE},
    policy::PurgeMode,
    well_known,
    work::Health,
};

/// Why a cluster does not get all the replicas that a move gives it.
pub(crate) struct Obstacle {
    /// Whether the move waits for it.
    pub is_blocking: bool,
    /// Whether only a user can end the wait.
    pub needs_user: bool,
    /// Whether a replacement does not even start.
    pub keeps_from_starting: bool,
    /// The replicas that will not run.
    pub replicas: i64,
    pub message: String,
}

/// Returns the obstacles of a binding that has just been placed.
pub(super) fn obstacles_of(
    snapshot: &Snapshot<'_>,
    template: &Interpreted<'_>,
    placed: &Placed,
) -> Vec<Obstacle> {
    let binding = &placed.binding;
    let spec = &placed.binding.spec;
    if spec.graceful_eviction_tasks.is_empty() {
        return Vec::new();
    }
    let Some(facts) = template.facts(snapshot) else {
        return Vec::new();
    };
    let revision = Revision::of(facts, placed);
    let memory = binding.memory.moves.clone();
    let is_divided = binding::is_divided(spec);
    let blocked = revision.blocked_replacements().into_iter().map(
        |(TargetCluster { name, replicas, .. }, why)| Obstacle {
            is_blocking: true,
            needs_user: false,
            keeps_from_starting: matches!(why, Wait::JobPart)
                || !is_divided
                || memory
                    .before
                    .shares
                    .get(name)
                    .is_none_or(|before| before < replicas),
            replicas: match why {
                Wait::Rollout | Wait::Dependency(_) | Wait::JobPart => 0,
                Wait::PausedDeployment => (*replicas).into(),
                _ => (i64::from(*replicas) - facts.observed.desired_replicas(name).unwrap_or(0))
                    .max(0),
            },
            message: evenkeel_planner::report::waits::describe_replacement(name, &why),
        },
    );
    let lowered = spec.clusters.iter().filter(|_| is_divided).filter_map(
        |TargetCluster { name, replicas, .. }| {
            let share = i64::from(*replicas);
            let runs = revision.overridden_replicas(binding, facts.observed.cluster(name)?)?;
            let message =
                format!("An override lowers the replicas in {name} from {share} to {runs}.");
            (runs < share).then_some(Obstacle {
                is_blocking: false,
                needs_user: false,
                keeps_from_starting: false,
                replicas: share - runs,
                message,
            })
        },
    );
    let fence = awaits_fence(snapshot, binding).then(|| Obstacle {
        is_blocking: true,
        needs_user: true,
        keeps_from_starting: true,
        replicas: 0,
        message: format!("With purgeMode Directly, the replacement waits for the cluster to return, or for its taint {TAINT_OUT_OF_SERVICE}."),
    });
    unserving(snapshot, binding)
        .into_iter()
        .chain(fence)
        .chain(blocked)
        .chain(lowered)
        .collect()
}

/// Returns what a drain would wait for: a user, or a copy that exists and does not serve. New copies are expected to serve.
fn unserving(snapshot: &Snapshot<'_>, binding: &TrackedBinding) -> Option<Obstacle> {
    let spec = &binding.spec;
    let task = spec.graceful_eviction_tasks.iter().find(|task| {
        let mut taints = find_cluster(snapshot.fleet, &task.from_cluster)
            .into_iter()
            .flat_map(|view| &view.taints);
        taints.any(|taint| taint.key == well_known::TAINT_DRAIN)
            && task.purge_mode != Some(PurgeMode::Directly)
    })?;
    if task.suppress_deletion == Some(true) {
        return Some(Obstacle {
            is_blocking: true,
            needs_user: true,
            keeps_from_starting: false,
            replicas: 0,
            message: "With purgeMode Never, the workload stays until you confirm its deletion."
                .to_owned(),
        });
    }
    let is_divided = binding::is_divided(spec);
    let fault = |TargetCluster { name, .. }: &TargetCluster| {
        // A simulation reads no Works.
        let mut copies = binding
            .status
            .iter()
            .flat_map(|status| &status.aggregated_status);
        let copy = copies.find(|copy| copy.cluster_name == *name)?;
        let status = copy.status.as_ref().unwrap_or(&serde_json::Value::Null);
        // A move counts the old pods of an update that is paused or has stalled.
        let wanted = status[DESIRED_REPLICAS_FIELD].as_i64();
        let serves = wanted.is_some() && status["availableReplicas"].as_i64() >= wanted;
        let is_unhealthy = copy.health == Some(Health::Unhealthy)
            && !serves
            && !awaits_pods(&spec.resource.kind, status);
        let why = match find_cluster(snapshot.fleet, name)?.ready {
            false if !is_divided => "is in a cluster that is not Ready",
            true if is_unhealthy => "is not healthy now",
            true if copy.applied && copy.health == Some(Health::Unknown) => {
                "is applied, but its status does not say whether it is available"
            }
            _ => return None,
        };
        Some(format!("The replacement in {name} {why}."))
    };
    let mut copies = binding
        .status
        .iter()
        .flat_map(|status| &status.aggregated_status);
    if let Some(old) = copies.find(|copy| copy.cluster_name == task.from_cluster) {
        let is_no_better = binding::only_serves_pods(spec) && old.health == Some(Health::Unhealthy);
        let never_reports = !binding::runs_pods(spec)
            && old.applied
            && old.status.is_none()
            && old.health == Some(Health::Unknown);
        if is_no_better || never_reports {
            return None;
        }
    }
    let mut faults: Vec<_> = spec.clusters.iter().filter_map(fault).collect();
    // One sound copy replaces a duplicated one.
    let is_blocked = is_divided || faults.len() == spec.clusters.len();
    let is_leaving = spec
        .clusters
        .iter()
        .all(|target| target.name != task.from_cluster);
    faults
        .pop()
        .filter(|_| is_blocked && is_leaving)
        .map(|message| Obstacle {
            is_blocking: true,
            needs_user: false,
            keeps_from_starting: false,
            replicas: 0,
            message,
        })
}
