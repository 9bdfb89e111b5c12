//! Copies the decisions of a rollout and the repairs of drift into the journal of their template, which outlasts the next revision.

use evenkeel_api::authorship::{self, journal::Entry};
use evenkeel_control_plane_common::clock;
use evenkeel_planner::input::Snapshot;
use evenkeel_shared::{condition, delivery::DRIFT_REPAIRED, rollout::RolloutPhase};
use jiff::Timestamp;

use super::{TemplateKey, Writer};

/// Returns the approvals of the stored rollout's latest revision, and its failure.
fn decisions(snapshot: &Snapshot<'_>) -> Option<Vec<Entry>> {
    let rollout = snapshot.rollout.own.stored.as_ref()?;
    let uid = rollout.metadata.uid.as_deref()?;
    let status = rollout.status.as_ref()?;
    let entry = |time: Timestamp, cause: &str, subject: &str, message: String| Entry {
        time: condition::whole_second(time),
        cause: cause.to_owned(),
        change: format!("revision {}", status.revision),
        message,
        id: format!("{uid:.8}/{}/{cause}/{subject}", status.revision),
        pod_template: None,
    };
    let approvals = status.approvals.iter().filter_map(|approval| {
        let message = format!("by {} for stage {}", approval.user, approval.stage);
        Some(entry(
            approval.time.as_ref()?.0,
            "Approved",
            &approval.stage,
            message,
        ))
    });
    let failure = match status.phase {
        Some(RolloutPhase::RolledBack) => Some("RolledBack"),
        Some(RolloutPhase::Paused) => Some("RolloutPaused"),
        _ => None,
    };
    // The message of a rollback also names the clusters that have yet to return, which is soon out of date.
    let why = match &rollout.memory.failure {
        Some(failure) if failure.revision == status.revision => failure.sentence(),
        _ => status.message.clone(),
    };
    Some(
        approvals
            .chain(failure.map(|cause| entry(clock::now(), cause, "", why)))
            .collect(),
    )
}

impl Writer {
    async fn note(&self, key: &TemplateKey, entries: Vec<Entry>) {
        if let Err(error) =
            authorship::note(&self.inputs.store, self.client.leader(), key, entries).await
        {
            tracing::debug!(template = ?key, %error, "failed to add to the history");
        }
    }

    /// Notes what is stored, before a plan replaces it. A crash therefore loses nothing, and a failed write leaves no false entry.
    pub(super) async fn note_decisions(&self, key: &TemplateKey, snapshot: &Snapshot<'_>) {
        if let Some(entries) =
            decisions(snapshot).filter(|all| !all.is_empty() && snapshot.template.is_some())
        {
            self.note(key, entries).await;
        }
    }

    pub(super) async fn note_repair(&self, key: &TemplateKey, message: &str) {
        let time = condition::whole_second(clock::now());
        let entry = Entry {
            time,
            cause: DRIFT_REPAIRED.to_owned(),
            change: String::new(),
            message: message.to_owned(),
            id: String::new(),
            pod_template: None,
        };
        self.note(key, vec![entry]).await;
    }
}
