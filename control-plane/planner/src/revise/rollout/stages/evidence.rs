//! What the stages that have passed must show when the next one begins. An approval or a window may come days after their soak.

use evenkeel_shared::rollout::{ClusterRolloutState as State, ClusterRolloutStatus};
use evenkeel_stages::{
    checks::{HEARTBEAT_CHECK_SECONDS, MAX_WATCHED, Verdict},
    strategy::Stage,
};

use super::{Progress, is};
use crate::revise::rollout::{
    health::Participant,
    notes::{Named, Note},
};

/// The age up to which a heartbeat is fresh. Agents send one every 10 s by default.
const FRESH_SECONDS: i64 = 15;

fn is_heard(participant: &Participant<'_>) -> bool {
    participant.untrusted_for.is_none()
        && participant
            .silence
            .is_some_and(|seconds| seconds <= FRESH_SECONDS)
}

impl Progress<'_> {
    /// Returns what the earlier stages have yet to show, unless a cluster of this one has started.
    pub(super) fn evidence_before(&mut self, stage: &Stage) -> Option<Note> {
        if self
            .members(stage)
            .any(|cluster| !is(cluster, &State::Pending) && !is(cluster, &State::Unchanged))
        {
            return None;
        }
        let awaited = self
            .strategy
            .stages
            .iter()
            .take_while(|earlier| earlier.name != stage.name)
            .filter(|earlier| self.draft.status.has_passed(&earlier.name))
            .find_map(|earlier| self.lacking_evidence(earlier));
        if matches!(awaited, Some(Note::AwaitsHeartbeat(_))) {
            self.draft.requeue_within(Some(HEARTBEAT_CHECK_SECONDS));
        }
        awaited
    }

    fn lacking_evidence(&self, stage: &Stage) -> Option<Note> {
        let passed: Vec<&ClusterRolloutStatus> = self
            .members(stage)
            .filter(|cluster| is(cluster, &State::Updated))
            .take(MAX_WATCHED)
            .collect();
        let mut ready = Vec::new();
        for cluster in &passed {
            ready.extend(
                self.participants
                    .get(cluster.name.as_str())
                    .filter(|participant| participant.view.ready),
            );
        }
        // A stage that the workload has left can show nothing more, and holds the rollout only if it has died.
        if ready.is_empty() && (!passed.is_empty() || self.is_down(stage)) {
            return Some(Note::AwaitsReadyCluster(stage.name.clone()));
        }
        let mut silent = Vec::new();
        let mut without_data = Vec::new();
        let mut unmeasured = Vec::new();
        for participant in ready {
            let name = &participant.view.name;
            match &participant.verdict {
                _ if !is_heard(participant) => silent.push(Named::new(name, "")),
                Verdict::Passed => {}
                Verdict::NoData(why) => without_data.push(Named::new(name, why)),
                Verdict::Undecided | Verdict::Failed(_) => unmeasured.push(Named::new(name, "")),
            }
        }
        if !silent.is_empty() {
            return Some(Note::AwaitsHeartbeat(silent));
        }
        if !without_data.is_empty() {
            return Some(Note::AwaitsData(without_data));
        }
        (!unmeasured.is_empty()).then_some(Note::AwaitsMeasurement(unmeasured))
    }
}
