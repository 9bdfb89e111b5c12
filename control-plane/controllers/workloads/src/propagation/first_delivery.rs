//! Creates a binding in one commit with its status and its Works.
//!
//! The planner renders Works only for a stored binding, so it runs a second time, on a [draft](super::writer::draft) of it. The reconcile
//! that follows reads what is stored, and corrects what has changed while the binding was in no index.

use evenkeel_api::status::StatusError;
use evenkeel_planner::{
    input::Snapshot,
    objects::binding::targets,
    output::{Action, Plan},
    steady,
};
use evenkeel_shared::binding::ResourceBinding;
use jiff::Timestamp;

use super::{
    Controller,
    inputs::{index::TemplateKey, keys::BindingKeys, snapshot::Subject},
    queue::Outcome,
};

/// The most clusters, and the most bytes of their manifests, for one transaction. Larger plans fill commits of their own.
const MAX_CLUSTERS: usize = 16;
const MAX_BYTES: usize = 256 << 10;

impl Controller {
    /// Carries out the `first` plan of a template together with the next one. Returns `false` if the binding has to go first.
    pub(super) async fn create_with_works(
        &self,
        (subject, keys): (&Subject<'_>, &BindingKeys),
        (before, first): (&Snapshot<'_>, &Plan),
        now: Timestamp,
        outcome: &mut Outcome,
    ) -> Result<bool, StatusError> {
        let (scheduler, key) = (&self.scheduler, subject.key);
        let [created, marks @ ..] = &first.steps[..] else {
            return Ok(false);
        };
        let Action::CreateBinding(binding) = &created.action else {
            return Ok(false);
        };
        if !self.may_share_commit(key, binding) {
            return Ok(false);
        }
        let Ok((draft, binding)) = self.writer.draft(keys, binding) else {
            return Ok(false);
        };
        let Ok((mut snapshot, context)) = scheduler.read(subject, Some(binding)) else {
            return Ok(false);
        };
        let (Some(mut plan), _) = scheduler.plan(subject, &mut snapshot, &context, now) else {
            return Ok(false);
        };
        scheduler.withhold(key, &snapshot, &mut plan, now);
        let awaited = steady::awaited_reports(&snapshot, &plan);
        let Some(objects) = self.writer.with_works(draft, &mut plan) else {
            return Ok(false);
        };
        let target = (&subject.kind, keys);
        let Some(mut written) = self.writer.create_all(target, before, objects, marks).await else {
            return Ok(false);
        };
        scheduler.metrics.writes(created.action.name());
        (outcome.awaited, outcome.writes) = (awaited, std::mem::take(&mut written.revisions));
        self.writer
            .record_plan(key, &snapshot, &plan, written)
            .await?;
        Ok(true)
    }

    fn may_share_commit(&self, key: &TemplateKey, binding: &ResourceBinding) -> bool {
        let (inputs, clusters) = (&self.scheduler.inputs, targets(&binding.spec));
        let bytes = inputs.store.get(key).map_or(0, |object| object.json.len());
        // In etcd the Works would share a revision, and a watch that resumed there would lose some.
        !inputs.store.is_shared()
            && (1..=MAX_CLUSTERS).contains(&clusters.len())
            && bytes * clusters.len() <= MAX_BYTES
            && !self.scheduler.queue.is_in_fan_out(key)
            && (inputs.without_namespace(key.namespace().unwrap_or_default(), clusters)).is_empty()
    }
}
