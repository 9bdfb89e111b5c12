//! What each object in a draining cluster is doing. The controller and the `drain` command read it from the bindings.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_planner::{
    memory::TrackedBinding, objects::add_on::is_add_on, observe::policy::is_leader,
};
use evenkeel_render::text::full_name;
use evenkeel_shared::{
    binding::{BindingSnapshot, BindingWait, ResourceBinding},
    condition, confirmed,
    delivery::IN_SYNC,
    moves::{AWAITS_CLUSTER, AWAITS_DEPENDENTS, MoveStep},
    state::WorkloadState,
    taint, well_known,
};
use k8s_openapi::api::core::v1::Taint;
use serde_json::Value;

/// What an object in the cluster is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The object does not keep the drain from ending, for this reason.
    Stays(&'static str),
    /// The object runs no pods, and leaves after the workloads that may use it.
    Follows,
    /// The object is to leave, and the text says how far it is.
    Leaving(Stage, String),
}

/// How far an object is that has to leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The scheduler has not evicted it yet.
    NotEvicted,
    /// Its policy tolerates the drain for a time.
    Tolerated,
    Underway,
    /// It holds data, and nobody has allowed it to leave that.
    Unconfirmed,
    /// It stays until a person acts, or until another cluster returns.
    Blocked,
}

const TOLERATED: &str = "its policy tolerates the drain";
const ADD_ON: &str = "it is an add-on";
pub const NEEDED: &str = "a workload that stays may need it";

/// Returns the namespace, if any, and the name of the binding that a Work with this metadata belongs to.
pub fn binding_of(metadata: &Value) -> Option<(Option<&str>, &str)> {
    let annotation = |key: &str| metadata["annotations"][key].as_str();
    match annotation(well_known::BINDING_NAME_ANNOTATION) {
        Some(name) => Some((annotation(well_known::BINDING_NAMESPACE_ANNOTATION), name)),
        None => Some((
            None,
            annotation(well_known::CLUSTER_BINDING_NAME_ANNOTATION)?,
        )),
    }
}

/// A draining cluster's name, and the value of its drain taint.
pub type Drain<'a> = (&'a str, Option<&'a str>);

/// Returns whether a workload is placed in a cluster. It may get its Work there only later.
pub fn is_due_in(binding: &ResourceBinding, cluster: &str) -> bool {
    is_leader(&binding.spec) && binding.spec.clusters.iter().any(|one| one.name == cluster)
}

/// Returns whether an object leaves a cluster only after a confirmation.
pub fn is_held_by_data(binding: &ResourceBinding, cluster: &str) -> bool {
    binding.spec.failover.is_none()
        && TrackedBinding::from(binding.clone())
            .memory
            .data_in
            .contains(cluster)
}

/// Returns the progress of a binding in the cluster, or `None` for a dependency, which follows its workloads.
fn progress(binding: &ResourceBinding, (cluster, value): Drain<'_>) -> Option<Progress> {
    let spec = &binding.spec;
    let drain = Taint {
        key: well_known::TAINT_DRAIN.to_owned(),
        effect: well_known::NO_EXECUTE.to_owned(),
        value: value.map(str::to_owned),
        ..Taint::default()
    };
    let mut tolerations = spec.placement.as_ref()?.cluster_tolerations.iter();
    let tolerated = tolerations
        .find(|toleration| taint::tolerates(toleration, &drain))
        .map(|toleration| toleration.toleration_seconds);
    let message = |type_: &str| {
        (binding.status.iter())
            .find_map(|status| condition::find(&status.conditions, type_))
            .map_or("", |one| &one.message)
    };
    let waits = || binding.status.iter().flat_map(|status| &status.waits);
    let wait_of = |step: MoveStep| {
        waits().find(|wait| wait.cluster_name == cluster && wait.step.as_ref() == Some(&step))
    };
    if let Some(wait) =
        waits().find(|wait| wait.cluster_name == cluster && wait.reason == confirmed::DATA)
    {
        return Some(Progress::Leaving(
            Stage::Unconfirmed,
            format!("it {}", wait.message),
        ));
    }
    let departure = wait_of(MoveStep::Departure);
    if departure.is_some()
        && let Some(blocked) = waits().find(|wait| wait.step == Some(MoveStep::Replacement))
    {
        let BindingWait {
            cluster_name,
            message,
            ..
        } = blocked;
        let why = format!("cannot move: the replacement in {cluster_name} {message}");
        return Some(Progress::Leaving(Stage::Blocked, why));
    }
    let blocked_eviction = wait_of(MoveStep::Eviction);
    let mut reports = binding
        .status
        .iter()
        .flat_map(|status| &status.aggregated_status);
    let has_finished = reports
        .find(|item| item.cluster_name == cluster)
        .is_some_and(|item| match &item.job_phase {
            Some(phase) => phase.has_ended(),
            None => {
                spec.resource.kind == "Pod"
                    && item
                        .status
                        .iter()
                        .any(|status| status["phase"] == "Succeeded")
            }
        });
    let is_unscheduled = evenkeel_planner::objects::binding::claiming_policy(binding).is_none()
        || binding
            .status
            .iter()
            .filter_map(|status| condition::find(&status.conditions, well_known::SCHEDULED))
            .any(|scheduled| scheduled.status == "False");
    let is_target = spec.clusters.iter().any(|target| target.name == cluster);
    let is_evicted = spec
        .graceful_eviction_tasks
        .iter()
        .any(|task| task.from_cluster == cluster);
    let is_required = spec
        .required_by
        .iter()
        .flat_map(|one| &one.clusters)
        .any(|target| target.name == cluster);
    let underway = |text: &str| Progress::Leaving(Stage::Underway, text.to_owned());
    let blocked = |why: &str| Progress::Leaving(Stage::Blocked, format!("cannot move: {why}"));
    if let Some(wait) = departure {
        let stage = match wait.reason.as_str() {
            AWAITS_DEPENDENTS => return Some(Progress::Follows),
            AWAITS_CLUSTER => Stage::Blocked,
            _ => Stage::Underway,
        };
        return Some(Progress::Leaving(stage, format!("it {}", wait.message)));
    }
    if is_evicted {
        return Some(underway("waiting for its replacement"));
    }
    if !is_target {
        if is_required {
            return Some(Progress::Follows);
        }
        if let Some(wait) = blocked_eviction {
            return Some(blocked(&wait.message));
        }
        let text = format!("waiting for the agent to delete it. {}", message(IN_SYNC));
        return Some(underway(text.trim_end_matches(['.', ' '])));
    }
    Some(match tolerated {
        _ if has_finished => Progress::Stays("it has finished"),
        Some(None) if is_add_on(binding) => Progress::Stays(ADD_ON),
        Some(None) => Progress::Stays(TOLERATED),
        _ if blocked_eviction.is_some() || is_unscheduled => {
            // The state says it in fewer words.
            let ready = binding
                .status
                .as_ref()
                .and_then(|status| condition::find(&status.conditions, well_known::READY));
            match ready {
                Some(ready) if ready.reason == WorkloadState::Unplaced.to_string() => {
                    blocked(&ready.message)
                }
                _ => blocked(message(well_known::SCHEDULED)),
            }
        }
        Some(Some(seconds)) => {
            Progress::Leaving(Stage::Tolerated, format!("{TOLERATED} for {seconds}s"))
        }
        None => Progress::Leaving(Stage::NotEvicted, "waiting for eviction".to_owned()),
    })
}

pub fn description(binding: &ResourceBinding) -> String {
    let resource = &binding.spec.resource;
    format!(
        "{} {}",
        resource.kind,
        full_name(&resource.namespace, &resource.name)
    )
}

/// Returns the descriptions of the objects that stay in a cluster, because a workload that may use them tolerates its drain, or because
/// an object that depends on them stays.
pub fn needed(drain: Drain<'_>, bindings: &[ResourceBinding]) -> BTreeSet<String> {
    // These hold namespaces. The empty one is that of cluster-scoped objects, which any workload may use.
    let mut occupied = BTreeSet::new();
    let mut with_add_on = BTreeSet::new();
    let mut with_leaver = BTreeSet::new();
    let mut staying = BTreeSet::new();
    let mut following = Vec::new();
    for binding in bindings {
        let progress = progress(binding, drain);
        if matches!(progress, Some(Progress::Stays(_))) {
            staying.insert((binding.namespace(), binding.name()));
        }
        let namespaces = match progress {
            Some(Progress::Follows) if !is_leader(&binding.spec) => {
                following.push(binding);
                continue;
            }
            _ if !is_leader(&binding.spec) => continue,
            Some(Progress::Stays(TOLERATED)) => &mut occupied,
            Some(Progress::Stays(ADD_ON)) => &mut with_add_on,
            Some(Progress::Leaving(..) | Progress::Follows) => &mut with_leaver,
            Some(Progress::Stays(_)) | None => continue,
        };
        namespaces.extend([binding.namespace(), ""]);
    }
    // What still waits when all other workloads have left is used by an add-on.
    following.retain(|binding| {
        with_add_on.contains(binding.namespace()) && !with_leaver.contains(binding.namespace())
    });
    let holds = |dependent: &BindingSnapshot| {
        staying.contains(&(&*dependent.namespace, &*dependent.name))
            && dependent.clusters.iter().any(|one| one.name == drain.0)
    };
    (bindings.iter())
        .filter(|one| {
            (!is_leader(&one.spec) && occupied.contains(one.namespace()))
                || one.spec.required_by.iter().any(holds)
        })
        .chain(following)
        .map(description)
        .collect()
}

/// Returns the progress of the objects in a cluster, by their descriptions.
pub fn of_cluster(
    drain: Drain<'_>,
    bindings: impl IntoIterator<Item = ResourceBinding>,
) -> BTreeMap<String, Progress> {
    let bindings = Vec::from_iter(bindings);
    let needed = needed(drain, &bindings);
    let settle = |binding| {
        let description = description(binding);
        let progress = match progress(binding, drain)? {
            Progress::Follows if needed.contains(&description) => Progress::Stays(NEEDED),
            progress => progress,
        };
        Some((description, progress))
    };
    bindings.iter().filter_map(settle).collect()
}
