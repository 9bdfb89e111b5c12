//! Schedules under the reservation lock, so that each decision sees the capacity that earlier ones assigned, even before the
//! clusters report it. Also computes the priority of a template in the work queue.

use std::{collections::HashMap, sync::atomic::Ordering, time::Duration};

use evenkeel_placement::{
    fleet,
    reservations::{Copy, Holding, Others, REPORTED},
};
use evenkeel_propagation::{
    binding,
    plan::{self, Plan, Snapshot},
    status,
    template::Facts,
};
use evenkeel_shared::binding::ResourceBinding;
use jiff::Timestamp;
use serde_json::Value;

use super::{Controller, decode, index::TemplateKey, unschedulable::Room};

/// The time after which the clusters' reports are assumed to include reserved capacity.
pub(super) const RELEASED: Duration = Duration::from_secs(REPORTED.unsigned_abs());

impl Controller {
    /// Plans a template and reserves its capacity atomically. Only scheduling holds the lock; interpreting and rendering do not.
    /// `changes` is the fleet's change counter in the snapshot. Returns `None` if the template has to yield, because a
    /// template of higher priority has not seen the free capacity yet.
    pub(super) fn decide(
        &self,
        key: &TemplateKey,
        snapshot: &mut Snapshot<'_>,
        changes: u64,
        now: Timestamp,
    ) -> Option<Plan> {
        let template = plan::interpret(snapshot, now);
        let claim = snapshot.claim.as_ref();
        let groups = template
            .facts()
            .zip(claim)
            .and_then(|(facts, claim)| binding::groups(facts, &claim.spec.placement));
        let namespace = key.namespace().unwrap_or_default();
        if claim.is_some() && snapshot.binding.is_none() {
            fleet::prefetch(snapshot.fleet);
        }
        let mut occupancy = self.occupancy.lock();
        let moment = self.moment();
        if occupancy.settle(moment, |cluster| self.reported(cluster)) {
            self.reserved.store(true, Ordering::Release);
        }
        let room = Room {
            changes,
            freed: occupancy.freed(),
        };
        let held = occupancy.withdraw(key);
        snapshot.others = occupancy.others(&held, namespace, groups.as_ref());
        let scheduled = plan::schedule(snapshot, &template);
        let placed = scheduled.map(|scheduled| plan::adjust_for_evictions(snapshot, scheduled));
        // The snapshot shares the reservations. Drop that reference before they are modified.
        snapshot.others = Others::default();
        let next = placed.as_ref().map(|placed| &placed.binding);
        let standing = snapshot.binding.as_ref();
        let mut waiting = self.waiting.lock();
        waiting.look(key, room);
        if !next.is_some_and(|next| takes_room(standing, next)) {
            waiting.stay(key);
        } else if !waiting.may_take(key, snapshot.priority.value(), room, self.stopwatch.read()) {
            drop(waiting);
            if let Some(standing) = standing {
                held_by(standing, |holding| {
                    occupancy.put(key, held, holding, moment)
                });
            }
            self.gave_way.notify_one();
            return None;
        }
        drop(waiting);
        let concerned = match next.or(standing) {
            None => Vec::new(),
            Some(binding) => held_by(binding, |holding| occupancy.put(key, held, holding, moment)),
        };
        drop(occupancy);
        self.queue.add_all(concerned);
        Some(plan::render_and_aggregate(snapshot, template, placed))
    }

    /// Sets a template's reservation to that of its stored binding, or removes it if `binding` is `None`.
    pub(super) fn note_binding(&self, key: &TemplateKey, binding: Option<&ResourceBinding>) {
        let mut occupancy = self.occupancy.lock();
        let Some(binding) = binding else {
            self.queue.add_all(occupancy.remove(key));
            return;
        };
        let held = occupancy.withdraw(key);
        let moment = self.moment();
        held_by(binding, |holding| occupancy.put(key, held, holding, moment));
    }

    /// Returns the seconds of a monotonic clock.
    fn moment(&self) -> i64 {
        seconds(self.stopwatch.read())
    }

    /// Returns when a cluster's reported capacity last changed, on the same clock.
    fn reported(&self, cluster: &str) -> Option<i64> {
        let age = self.fleet.reported(cluster)?;
        Some(seconds(self.stopwatch.read().saturating_sub(age)))
    }

    /// Returns a template's priority in the work queue. Higher priorities are reconciled first.
    pub(super) fn rank(&self, key: &TemplateKey) -> i32 {
        if !self
            .policies
            .any(|policy| policy.spec.schedule_priority.is_some())
        {
            return 0;
        }
        let template = self.store.get(key);
        let template = template.and_then(|object| decode::<Value>(&object.json).ok());
        let claim = template.and_then(|template| self.policies.best_match(&Facts::of(&template)));
        claim.map_or(0, |claim| self.priority(&claim).value())
    }
}

fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// Returns whether any cluster gets more replicas than it has in the current binding.
fn takes_room(standing: Option<&ResourceBinding>, next: &ResourceBinding) -> bool {
    let before: HashMap<&str, i32> = standing
        .into_iter()
        .flat_map(|binding| &binding.spec.clusters)
        .map(|target| (target.name.as_str(), target.replicas))
        .collect();
    next.spec.clusters.iter().any(|target| {
        let had = before.get(target.name.as_str());
        target.replicas > had.copied().unwrap_or_default()
    })
}

/// Calls `record` with the replicas and requirements for which a binding reserves capacity.
fn held_by<T>(binding: &ResourceBinding, note: impl FnOnce(&Holding<'_>) -> T) -> T {
    let spec = &binding.spec;
    let made = binding.status.as_ref();
    let made = made.map(|status| status::made(&spec.resource.kind, status));
    let made = made.unwrap_or_default();
    let copies: Vec<Copy<'_>> = spec
        .clusters
        .iter()
        .map(|target| {
            let replicas = i64::from(target.replicas);
            let seen = made.get(target.name.as_str());
            Copy {
                cluster: &target.name,
                replicas,
                // An object that reports no replica count is assumed to have all of its replicas.
                seen: seen.map_or(0, |seen| seen.unwrap_or(replicas)),
            }
        })
        .collect();
    note(&Holding {
        namespace: binding.namespace(),
        groups: spec.workload_affinity_groups.as_ref(),
        requirements: spec.replica_requirements.as_ref(),
        copies: &copies,
    })
}
