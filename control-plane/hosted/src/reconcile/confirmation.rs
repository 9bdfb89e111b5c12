//! The confirmations that concern a whole cluster, and what a restore does to all confirmations.

use evenkeel_shared::{hosted::intent::HeldOperation, names};
use serde_json::Value;

use super::{Reconciler, state::State};
use crate::{intent, risk::Risk};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Deletion,
    Takeover,
}

/// Returns the ID that confirms a subject. It is valid for one object, and until the next restore.
pub(super) fn id(subject: Subject, object: &Value, restore_time: &str) -> String {
    let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
    let hash = names::fnv1a_64(format!("{restore_time}/{uid}").as_bytes());
    let verb = match subject {
        Subject::Deletion => "delete",
        Subject::Takeover => "manage",
    };
    format!("{verb}-cluster-{:08x}", hash >> 32)
}

impl State {
    pub(super) fn is_restored(&self) -> bool {
        self.status.unreviewed == intent::RESTORE
    }
}

impl Reconciler<'_> {
    /// Voids the confirmations of a restored object, because users may have withdrawn what they asked for.
    pub(super) fn note_restore(&mut self) {
        let state = &mut self.state;
        state.status.held_operations.clear();
        state.status.drain_time.clear();
        state.status.restore_time = self.now.to_string();
        intent::RESTORE.clone_into(&mut state.status.unreviewed);
        state.doubt_synced(
            "Restored",
            "the cloud has not been read since the restore",
            self.now,
        );
    }

    /// Lists a subject as the only held operation. Returns whether it is confirmed.
    pub(super) fn confirm(&mut self, subject: Subject) -> bool {
        let state = &mut self.state;
        let (effect, reason) = match subject {
            Subject::Deletion => (
                match self.context.fleet.running() {
                    Some(running) => format!(
                        "delete the cluster with its nodes, where {running} must leave first"
                    ),
                    None => "delete the cluster with its nodes".to_owned(),
                },
                if state.is_restored() {
                    intent::RESTORED
                } else {
                    "that cannot be undone"
                },
            ),
            Subject::Takeover => (
                "manage the existing cluster, and delete it with this object".to_owned(),
                "another HostedCluster has created it",
            ),
        };
        let id = id(subject, &state.object, &state.status.restore_time);
        let held = HeldOperation {
            confirmed: intent::is_confirmed(&state.object, &id),
            id,
            path: intent::WHOLE_CLUSTER.to_owned(),
            desired: None,
            risk: Risk::Disruptive.to_string(),
            effect,
            reason: reason.to_owned(),
        };
        let confirmed = held.confirmed;
        state.status.held_operations = vec![held];
        confirmed
    }
}
