//! When users have last written in each namespace. The planner [waits](evenkeel_planner::quiet) for the end of their command.

use std::collections::HashMap;

use evenkeel_control_plane_common::clock;
use evenkeel_planner::{input::RecentWrites, quiet::LONGEST_WAIT};
use evenkeel_store::{Event, EventKind, Key};
use parking_lot::Mutex;

/// The writes by namespace. Those of cluster-scoped policies stand under the empty name, and count in all.
#[derive(Default)]
pub(super) struct WriteLog(Mutex<HashMap<String, RecentWrites>>);

impl WriteLog {
    /// Takes a change of a template that is no update of its status.
    pub(super) fn see_template(&self, event: &Event) {
        if event.object.key.namespace().is_some() {
            self.record(&event.object.key, |_| {});
        }
    }

    /// Takes a change of a propagation policy or of an override policy.
    pub(super) fn see_policy(&self, event: &Event) {
        self.record(&event.object.key, |writes| match event.kind {
            EventKind::Added => writes.policy_creation = writes.any,
            EventKind::Deleted => writes.policy_deletion = writes.any,
            EventKind::Modified => {}
        });
    }

    fn record(&self, key: &Key, complete: impl FnOnce(&mut RecentWrites)) {
        let now = clock::now();
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            all.retain(|_, writes| {
                writes
                    .any
                    .is_some_and(|time| now.duration_since(time) < LONGEST_WAIT)
            });
        }
        let writes = all
            .entry(key.namespace().unwrap_or_default().to_owned())
            .or_default();
        writes.any = Some(now);
        complete(writes);
    }

    pub(super) fn of(&self, template: &Key) -> RecentWrites {
        let all = self.0.lock();
        let own = template
            .namespace()
            .and_then(|name| all.get(name))
            .copied()
            .unwrap_or_default();
        let shared = all.get("").copied().unwrap_or_default();
        RecentWrites {
            any: own.any.max(shared.any),
            policy_creation: own.policy_creation.max(shared.policy_creation),
            policy_deletion: own.policy_deletion.max(shared.policy_deletion),
        }
    }
}
