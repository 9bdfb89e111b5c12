//! Finds the replacements that the control plane knows it cannot send, or that an override makes smaller.

use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    moves::TAINT_OUT_OF_SERVICE,
    policy::PurgeMode,
    well_known,
    work::Health,
};

use super::{
    Hold, Interpreted, Placed, Snapshot, find_cluster, last_run, paused, staged::StagedRenderer,
};
use crate::{
    binding,
    failover::{
        PREEMPTION_PRODUCER, copy::awaits_pods, exit::FENCING_ANNOTATION, shares,
        taint_eviction::is_out_of_service,
    },
    jobs,
    rollout::selection::{Selection, Selector},
    work::{self, Renderer, WorkParams},
};

/// Why a cluster does not get all the replicas that a move gives it.
pub(crate) struct Obstacle {
    /// Whether the move waits for it.
    pub is_blocking: bool,
    /// Whether a replacement does not even start.
    pub keeps_from_starting: bool,
    /// The replicas that will not run.
    pub replicas: i64,
    pub message: String,
}

/// Returns the obstacles of a binding that has just been placed.
pub(crate) fn obstacles_of(
    snapshot: &Snapshot<'_>,
    template: &Interpreted<'_>,
    Placed { binding, hold, .. }: &Placed,
) -> Vec<Obstacle> {
    let is_moving = !binding.spec.graceful_eviction_tasks.is_empty();
    let Some((object, info)) = template.template.as_ref().filter(|_| is_moving) else {
        return Vec::new();
    };
    let selector = Selector::new(snapshot, object, info, binding).awaiting(&template.inputs);
    let latest = Renderer::new(object, info, &snapshot.interpreter, &snapshot.overrides);
    let views = (binding.spec.clusters.iter())
        .filter_map(|target| find_cluster(snapshot.fleet, &target.name));
    let renderer = StagedRenderer::new(&selector, latest, views);
    let found = obstacles(snapshot, (binding, *hold), &selector, &renderer);
    (unserving(snapshot, binding).into_iter())
        .chain(fence(snapshot, binding))
        .chain(found)
        .collect()
}

/// Returns the obstacle of a move with `fencing: Required` from a cluster that is not Ready.
pub(super) fn fence(snapshot: &Snapshot<'_>, binding: &ResourceBinding) -> Option<Obstacle> {
    binding::annotation(binding, FENCING_ANNOTATION)?;
    let is_fenced = binding.spec.graceful_eviction_tasks.iter().any(|task| {
        task.purge_mode == Some(PurgeMode::Directly)
            && find_cluster(snapshot.fleet, &task.from_cluster)
                .is_some_and(|source| !source.ready && !is_out_of_service(source))
    });
    is_fenced.then(|| Obstacle {
        is_blocking: true,
        keeps_from_starting: true,
        replicas: 0,
        message: format!("With fencing: Required, the replacement waits for the cluster to return, or for its taint {TAINT_OUT_OF_SERVICE}."),
    })
}

/// Returns what a drain would wait for: a user, or a copy that exists and does not serve. New copies are expected to serve.
fn unserving(snapshot: &Snapshot<'_>, binding: &ResourceBinding) -> Option<Obstacle> {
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
            keeps_from_starting: false, replicas: 0,
            message: "With purgeMode Never, the copy stays until you set suppressDeletion: false in the binding.".to_owned(),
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
        let is_unhealthy = copy.health == Some(Health::Unhealthy)
            && !(copy.status.as_ref()).is_some_and(|one| awaits_pods(&spec.resource.kind, one));
        let why = match find_cluster(snapshot.fleet, name)?.ready {
            false if !is_divided => "is in a cluster that is not Ready",
            true if is_unhealthy => "is not healthy now",
            _ => return None,
        };
        Some(format!("The replacement in {name} {why}."))
    };
    let mut copies = (binding.status.iter()).flat_map(|status| &status.aggregated_status);
    if binding::only_serves_pods(spec)
        && copies.any(|copy| {
            copy.cluster_name == task.from_cluster && copy.health == Some(Health::Unhealthy)
        })
    {
        return None;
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
            keeps_from_starting: false,
            replicas: 0,
            message,
        })
}

pub(super) fn obstacles(
    snapshot: &Snapshot<'_>,
    (binding, hold): (&ResourceBinding, Hold),
    selector: &Selector<'_>,
    renderer: &StagedRenderer<'_>,
) -> Vec<Obstacle> {
    let spec = &binding.spec;
    if spec.graceful_eviction_tasks.is_empty() {
        return Vec::new();
    }
    let keeps_part = spec.resource.kind == "Job"
        && binding::is_divided(spec)
        && spec.graceful_eviction_tasks.iter().all(|task| {
            task.producer != PREEMPTION_PRODUCER
                && !jobs::has_finished_in(binding, &task.from_cluster)
                && (spec.clusters.iter())
                    .all(|one| task.clusters_before_failover.contains(&one.name))
        });
    let obstacle = |target @ TargetCluster { name, replicas, .. }: &TargetCluster| {
        let (view, current) = (
            find_cluster(snapshot.fleet, name)?,
            snapshot.works.get(name),
        );
        let is_new = (spec.graceful_eviction_tasks.iter())
            .any(|task| !task.clusters_before_failover.contains(name));
        let keeps_from_starting = keeps_part
            || !binding::is_divided(spec)
            || is_new
            || shares::has_grown(binding, target);
        let blocked = |replicas, why: &str| {
            Some(Obstacle {
                is_blocking: true,
                keeps_from_starting,
                replicas,
                message: format!("The replacement in {name} {why}."),
            })
        };
        if selector.is_withheld(view) {
            return blocked(0, "waits for the rollout");
        }
        if keeps_part {
            return blocked(0, "takes over no part of the Job, because it has one");
        }
        let share = i64::from(*replicas);
        let gain = share - current.and_then(work::replicas).unwrap_or(0);
        if binding::is_suspended(spec, name) && (is_new || binding::is_divided(spec)) {
            return blocked(gain.max(0), "is suspended");
        }
        if share > 0 && paused::blocks(selector, selector.select(view), name) {
            return blocked(share, "starts no pod until the Deployment is resumed");
        }
        if current.is_some() && gain <= 0 {
            return None;
        }
        let params = WorkParams {
            name: binding.name(),
            completions: None,
            generation: None,
            current,
        };
        let selection = selector.select(view);
        let rendered = (renderer.render(selection, binding, view, params))
            .map_err(|error| error.to_string())
            .and_then(|mut work| match (hold, selection) {
                (Hold::Nothing | Hold::Everything, _) | (_, Selection::Earlier(_)) => Ok(()),
                (Hold::Growth, _) => last_run::substitute(snapshot, spec, name, &mut work),
            });
        if let Err(error) = rendered {
            return blocked(
                gain,
                &format!("cannot be rendered: {}", error.trim_end_matches('.')),
            );
        }
        let runs = renderer.overridden_replicas(binding, view)?;
        (binding::is_divided(spec) && runs < share).then(|| Obstacle {
            is_blocking: false,
            keeps_from_starting: false,
            replicas: share - runs,
            message: format!("An override lowers the replicas in {name} from {share} to {runs}."),
        })
    };
    spec.clusters.iter().filter_map(obstacle).collect()
}
