//! Says what would change in members if their holds ended.

use evenkeel_planner::{
    deliver,
    input::Snapshot,
    memory::TrackedWork,
    objects::{binding, quota},
    observe::Facts,
    output::Action,
    pace,
    place::ChangeLimit,
    revise::Revision,
};
use evenkeel_render::work;
use evenkeel_shared::work::Work;
use evenkeel_shared::{delivery::IN_SYNC, moves::DESIRED_REPLICAS_FIELD, pause::CHANGES_PAUSED};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The kinds of changes, the most harmful first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Effect {
    Delete,
    Shrink,
    #[default]
    Update,
    Create,
    /// The object stays, and is no longer managed.
    Orphan,
}

/// What would happen to one object in one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Change {
    pub effect: Effect,
    pub cluster: String,
    pub namespace: String,
    pub kind: String,
    pub name: String,
    pub detail: String,
    /// The name of the object's Work, if it has one.
    pub work: String,
    /// The generation of that Work, which tells one pending content from the next.
    pub generation: Option<i64>,
}

impl Change {
    /// Names the object of a Work.
    pub fn of(cluster: &str, work: &Work) -> Self {
        Self::new(Effect::default(), cluster, work, String::new())
    }

    fn new(effect: Effect, cluster: &str, work: &Work, detail: String) -> Self {
        let manifest = work.spec.workload.manifests.first().unwrap_or(&Value::Null);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Self {
            effect,
            cluster: cluster.to_owned(),
            namespace: text(&manifest["metadata"]["namespace"]),
            kind: text(&manifest["kind"]),
            name: text(&manifest["metadata"]["name"]),
            detail,
            work: work.name().to_owned(),
            generation: work.metadata.generation,
        }
    }

    fn removal(cluster: &str, work: &TrackedWork, detail: &str) -> Self {
        let effect = if work.spec.preserve_resources_on_deletion {
            Effect::Orphan
        } else {
            Effect::Delete
        };
        Self::new(effect, cluster, work, detail.to_owned())
    }

    /// Describes the step from what the member has of the `current` Work to the `next`.
    fn update(cluster: &str, current: &TrackedWork, next: &TrackedWork) -> Self {
        let reported = current
            .status
            .as_ref()
            .and_then(|status| status.manifest_statuses.first());
        let running =
            reported.and_then(|report| report.status.as_ref()?[DESIRED_REPLICAS_FIELD].as_i64());
        let counts = running
            .or_else(|| work::replicas(current))
            .zip(work::replicas(next));
        let counts = counts.filter(|(from, to)| from != to);
        let mut details =
            Vec::from_iter(counts.map(|(from, to)| format!("replicas {from} -> {to}")));
        let held = current
            .memory
            .held
            .as_ref()
            .and_then(|held| held.images_before.as_ref());
        let seen = work::observed(current).map(|observed| &observed.images);
        let running = seen
            .or(held)
            .map_or_else(|| images(current), |before| before.join(","));
        match (running, images(next)) {
            (from, to) if from != to => details.push(format!("image {from} -> {to}")),
            (_, to) if seen.is_none() && is_unapplied(current) && !to.is_empty() => {
                details.push(format!("image {to}"));
            }
            _ => {}
        }
        if is_unapplied(current) && details.is_empty() {
            details.push("it differs from its manifest, and gets that content".to_owned());
        }
        let shrinks = counts.is_some_and(|(from, to)| to < from);
        let effect = if shrinks {
            Effect::Shrink
        } else {
            Effect::Update
        };
        Self::new(effect, cluster, next, details.join(", "))
    }
}

fn is_unapplied(work: &TrackedWork) -> bool {
    work.current_condition(IN_SYNC)
        .is_some_and(|condition| condition.reason == CHANGES_PAUSED)
}

fn images(work: &TrackedWork) -> String {
    work::images(work).join(",")
}

/// Returns the change that a stored Work has yet to make.
pub fn of_work(cluster: &str, work: &TrackedWork) -> Option<Change> {
    if work.metadata.deletion_timestamp.is_some() {
        return Some(Change::removal(cluster, work, ""));
    }
    let reported = work
        .status
        .as_ref()
        .and_then(|status| status.manifest_statuses.first());
    // What a held Work would change depends on its binding, which [`of_template`] reads.
    if work.spec.suspend_dispatching
        || work.memory.held.is_some()
        || (work.is_applied() && !is_unapplied(work))
    {
        None
    } else if reported
        .is_none_or(|report| report.status.is_none() && work::replicas(work).is_some())
    {
        Some(Change::new(Effect::Create, cluster, work, String::new()))
    } else {
        Some(Change::update(cluster, work, work))
    }
}

/// Returns the changes that the stored binding of a template has yet to make to its Works, also those at the end of a move.
pub fn of_template(snapshot: &Snapshot<'_>, now: Timestamp) -> Vec<Change> {
    let template = snapshot
        .template
        .zip(snapshot.interpreted_template())
        .filter(|(_, info)| !info.terminating);
    let live = snapshot
        .binding
        .as_ref()
        .filter(|binding| binding.metadata.deletion_timestamp.is_none());
    let steps = match template.as_ref().zip(live) {
        Some(((object, info), binding)) => {
            let is_held = quota::is_held(binding);
            let facts = Facts::new(snapshot, object, info, now);
            let revision = Revision::new(
                facts,
                binding,
                if is_held {
                    ChangeLimit::Growth
                } else {
                    ChangeLimit::Nothing
                },
                is_held,
            );
            deliver::works(facts, &revision, &pace::pace(facts, None, &revision)).steps
        }
        None => deliver::unbound::remove_works(snapshot).steps,
    };
    let wanted = live.map_or_default(|binding| binding::desired_clusters(&binding.spec));
    let changes = steps.iter().filter_map(|step| match &step.action {
        Action::CreateWork { cluster, work } => {
            Some(Change::new(Effect::Create, cluster, work, images(work)))
        }
        Action::DeleteWork { cluster, .. } => {
            Some(Change::removal(cluster, snapshot.works.get(cluster)?, ""))
        }
        Action::UpdateWork { cluster, work } if !wanted.contains(cluster.as_str()) => {
            Some(Change::removal(cluster, work, ""))
        }
        Action::UpdateWork { cluster, work } => {
            let current = snapshot.works.get(cluster)?;
            match &current.memory.held {
                Some(held) if held.images_before.is_none() => {
                    Some(Change::new(Effect::Create, cluster, work, images(work)))
                }
                None if current.spec == work.spec => None,
                _ => Some(Change::update(cluster, current, work)),
            }
        }
        _ => None,
    });
    let mut changes: Vec<_> = changes.collect();
    let Some(spec) = live.map(|binding| &binding.spec) else {
        return changes;
    };
    for (cluster, work) in &snapshot.works {
        let share = binding::share(&spec.clusters, cluster);
        let size = work::replicas(work);
        if !wanted.contains(cluster.as_str()) {
            changes.push(Change::removal(cluster, work, "at the end of its move"));
        } else if let Some(size) =
            size.filter(|size| binding::is_divided(spec) && *size > share.into())
        {
            let detail = format!("replicas {size} -> {share}");
            changes.push(Change::new(Effect::Shrink, cluster, work, detail));
        }
    }
    changes
}
