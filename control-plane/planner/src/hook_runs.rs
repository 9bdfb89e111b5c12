//! Runs the [kept hooks](crate::objects::hooks) of a release in one cluster, as Helm would: one after the other, the post-install ones
//! once the release is applied. The Works of a phase are deleted when it has ended.

use std::collections::BTreeSet;

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{
    template::{TemplateInfo, group_of},
    work::{job_phase, prune},
};
use evenkeel_shared::{
    job::JobPhase,
    key::Key,
    names,
    policy::ConflictResolution,
    well_known::{APPLIED, CONFLICT_ABORT, CONFLICT_OVERWRITE},
};
use serde_json::Value;

use crate::{
    deliver::standalone::Standalone,
    memory::TrackedWork,
    objects::{
        hooks::{ClaimedHook, Hook, Phase, ReleaseId, next_due},
        restriction::Restrictions,
    },
    observe::reports::reported_status,
    relations::Source,
};

/// On the Work of a hook: the name of its release.
const RELEASE_LABEL: &str = "helm.evenkeel.io/release";

/// One release in one cluster.
pub struct Installation<'a> {
    pub source: &'a dyn Source,
    pub release: &'a ReleaseId,
    pub hooks: &'a [ClaimedHook<'a>],
    pub cluster: &'a ClusterView,
    /// Returns the cluster's Work of a name.
    pub work: &'a dyn Fn(&str) -> Option<TrackedWork>,
    /// The Works of hooks that the cluster still has.
    pub existing: &'a BTreeSet<String>,
    /// Whether Helm is changing the release, with hooks of the same names.
    pub is_upgrading: bool,
    /// Returns whether all objects of the release are applied in the cluster.
    pub is_applied: &'a dyn Fn() -> bool,
    pub restrictions: &'a dyn Fn(&str) -> Restrictions,
}

#[derive(Default)]
pub struct Progress {
    /// The Works that the present phase has come to. All others are to be deleted.
    pub needed: BTreeSet<String>,
    pub to_create: Option<TrackedWork>,
    /// The hook that has completed since the last time.
    pub completed: Option<(Phase, TemplateInfo)>,
    /// The hook that keeps the phase from going on, and why.
    pub failure: Option<String>,
    pub is_done: bool,
}

enum State {
    Waiting,
    Done,
    Failed(String),
}

fn state_of(hook: &Hook, work: &TrackedWork) -> State {
    if work.metadata.deletion_timestamp.is_some() {
        return State::Waiting;
    }
    let status = reported_status(work).unwrap_or(&Value::Null);
    // A Pod has the same words for its end as a job.
    let phase = job_phase(work).or_else(|| status["phase"].as_str().map(JobPhase::from));
    match (work.current_condition(APPLIED), phase) {
        (_, Some(JobPhase::Succeeded)) if hook.runs() => State::Done,
        (_, Some(JobPhase::Failed)) if hook.runs() => State::Failed("it has failed".to_owned()),
        (Some(applied), _) if applied.status == "False" => State::Failed(applied.message.clone()),
        (Some(applied), _) if applied.status == "True" && !hook.runs() => State::Done,
        _ => State::Waiting,
    }
}

impl Installation<'_> {
    pub fn advance(&self) -> Progress {
        let is_due = |phase: &Phase| next_due(self.hooks, *phase, self.cluster).is_some();
        let Some(phase) = Phase::ALL.into_iter().find(is_due) else {
            return Progress {
                is_done: true,
                ..Progress::default()
            };
        };
        let mut progress = Progress::default();
        let names: BTreeSet<_> = self
            .hooks
            .iter()
            .map(|claimed| self.work_name(phase, claimed.hook))
            .collect();
        // An object belongs to one Work, so those of the earlier phase have to be gone.
        let has_begun = !self.existing.is_empty() && self.existing.is_subset(&names);
        if !has_begun
            && (!self.existing.is_empty() || (phase == Phase::PostInstall && !(self.is_applied)()))
        {
            return progress;
        }
        progress.needed.clone_from(self.existing);
        for claimed in self
            .hooks
            .iter()
            .filter(|claimed| claimed.is_open(phase, self.cluster))
        {
            match self.step(phase, claimed, &mut progress) {
                State::Done if !claimed.hook.runs() => continue,
                State::Done => {
                    progress.completed = Some((phase, TemplateInfo::of(&claimed.hook.template)));
                }
                State::Failed(why) => {
                    progress.failure = Some(format!("{}: {why}", claimed.hook.title()));
                }
                State::Waiting => {}
            }
            break;
        }
        // A hook that runs may end. Then the phase gives way to Helm, and goes on with the hooks of the new revision.
        if self.is_upgrading && (progress.to_create.is_some() || progress.failure.is_some()) {
            return Progress::default();
        }
        progress
    }

    fn work_name(&self, phase: Phase, hook: &Hook) -> String {
        let info = TemplateInfo::of(&hook.template);
        let ReleaseId { namespace, name } = self.release;
        let identity = format!(
            "{namespace}/{name}/{}/{}/{}",
            group_of(&info.api_version),
            info.namespace,
            info.name
        );
        let hash = names::fnv1a_64(identity.as_bytes());
        let readable =
            names::sanitized(&format!("{}-{:.100}", info.kind.to_lowercase(), info.name));
        format!("{}-{readable}-{hash:016x}", phase.as_str())
    }

    /// Returns the hook's template, if Helm has not deleted it.
    fn stored(&self, hook: &Hook) -> Option<(Key, Value)> {
        let info = TemplateInfo::of(&hook.template);
        let kind = self
            .source
            .served_kind(group_of(&info.api_version), &info.kind)?;
        let namespace = kind.is_namespaced.then_some(info.namespace.as_str());
        let key = Key::new(kind.resource, namespace, &info.name);
        let template = self.source.template(&key).ok()??;
        Some((key, template))
    }

    fn step(&self, phase: Phase, claimed: &ClaimedHook<'_>, progress: &mut Progress) -> State {
        let hook = claimed.hook;
        let name = self.work_name(phase, hook);
        if let Some(work) = (self.work)(&name) {
            return state_of(hook, &work);
        }
        match self.stored(hook) {
            // Its own policy delivers it. A second Work would delete it at the end of the phase.
            Some((key, _)) if !hook.runs() => {
                let work = self.source.work(&key, &self.cluster.name);
                return work.map_or(State::Waiting, |work| state_of(hook, &work));
            }
            // Helm is running it.
            Some((_, job))
                if !Interpreter::default().has_finished(&job)
                    && job["status"]["phase"] != "Failed" =>
            {
                return State::Waiting;
            }
            _ => {}
        }
        if claimed.claim.spec.suspends(&self.cluster.name) {
            return State::Waiting;
        }
        match self.render(&name, claimed) {
            Ok(work) => {
                progress.needed.insert(name);
                progress.to_create = Some(work);
                State::Waiting
            }
            Err(why) => State::Failed(why),
        }
    }

    fn render(&self, name: &str, claimed: &ClaimedHook<'_>) -> Result<TrackedWork, String> {
        let template = &claimed.hook.template;
        let rendering = self.source.rendering_of(template);
        let mut manifest = template.clone();
        prune(&mut manifest);
        let overrides = rendering.overrides.iter().map(AsRef::as_ref);
        let applied = rendering
            .inputs
            .render(&mut manifest, overrides, self.cluster)
            .map_err(|error| error.to_string())?;
        let overwrites =
            claimed.claim.spec.conflict_resolution == Some(ConflictResolution::Overwrite);
        let standalone = Standalone {
            name,
            id_seed: name,
            metadata: &template["metadata"],
            conflict_resolution: if overwrites {
                CONFLICT_OVERWRITE
            } else {
                CONFLICT_ABORT
            },
        };
        let mut work = standalone.work(manifest, &applied, &self.cluster.name, None);
        let labels = work.metadata.labels.get_or_insert_default();
        labels.insert(RELEASE_LABEL.to_owned(), self.release.name.clone());
        let namespace = template["metadata"]["namespace"]
            .as_str()
            .unwrap_or_default();
        (self.restrictions)(namespace).limit_conflict_resolution(&mut work);
        Ok(work)
    }
}
