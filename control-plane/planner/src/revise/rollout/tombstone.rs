//! Keeps the StagedRollout of a deleted template for a while, so that deleting and creating a template leads round no stage.

use evenkeel_shared::{condition, rollout::StagedRolloutStatus};
use jiff::Timestamp;

use super::notes::Note;
use crate::output::{Action, Plan, step};

/// The seconds for which a template of the same name does not count as new to the fleet.
const LIFETIME_SECONDS: i64 = 600;

/// Reduces the rollout of a deleted template to its stable revision, and deletes it when its time is up.
pub(super) fn plan(stored: &crate::memory::TrackedRollout, now: Timestamp) -> Plan {
    let Some(since) = stored.memory.template_deleted_at else {
        let before = stored.status.clone().unwrap_or_default();
        let mut rollout = stored.clone();
        rollout.memory.template_deleted_at = Some(condition::whole_second(now));
        rollout.status = Some(StagedRolloutStatus {
            revision: before.revision,
            stable_revision: before.stable_revision,
            revisions: before
                .revisions
                .into_iter()
                .filter(|revision| revision.number == before.stable_revision)
                .collect(),
            message: Note::TemplateDeleted.sentence(before.revision),
            ..StagedRolloutStatus::default()
        });
        return Plan::of([super::write_rollout(rollout, Vec::new())]);
    };
    match LIFETIME_SECONDS - now.duration_since(since).as_secs() {
        left @ 1..=LIFETIME_SECONDS => Plan {
            requeue_after: Some(left),
            ..Plan::default()
        },
        _ => Plan::of([step(Action::DeleteRollout, "the template is gone")]),
    }
}
