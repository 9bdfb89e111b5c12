//! Schedules under the reservation lock, so that each decision sees the capacity that earlier ones assigned, even before the
//! clusters report it. Also computes the priority of a template in the work queue.

use std::{collections::HashMap, sync::atomic::Ordering, time::Duration};

use evenkeel_placement::{
    fleet,
    reservations::{OtherWorkloads, REPORT_DELAY_SECONDS, ReservationTracker},
};
use evenkeel_propagation::{
    binding,
    plan::{self, Hold, Plan, Snapshot},
    reservation::with_placement,
    template::TemplateInfo,
};
use evenkeel_shared::binding::ResourceBinding;
use jiff::Timestamp;

use super::{
    Controller, index::TemplateKey, simulation::Assumptions, unschedulable::CapacityEpoch,
};

/// The time after which the clusters' reports are assumed to include reserved capacity.
pub(super) const RESERVATION_TIMEOUT: Duration =
    Duration::from_secs(REPORT_DELAY_SECONDS.unsigned_abs());

impl Controller {
    /// Plans a template and reserves its capacity atomically. Only scheduling holds the lock; interpreting and rendering do not.
    /// `changes` is the fleet's change counter in the snapshot. Returns `None` if the template has to yield, because a
    /// template of higher priority has not seen the free capacity yet.
    pub(super) fn plan_and_reserve(
        &self,
        key: &TemplateKey,
        snapshot: &mut Snapshot<'_>,
        changes: u64,
        now: Timestamp,
    ) -> Option<Plan> {
        let template = plan::interpret(snapshot, now);
        let claim = snapshot.claim.as_ref();
        let groups = template
            .info()
            .zip(claim)
            .and_then(|(info, claim)| binding::groups(info, &claim.spec.placement));
        let namespace = key.namespace().unwrap_or_default();
        if claim.is_some() && snapshot.binding.is_none() {
            fleet::prefetch(snapshot.fleet);
        }
        let mut tracker = self.reservations.lock();
        let moment = self.monotonic_seconds();
        if tracker.settle(moment, |cluster| self.reported(cluster)) {
            self.reserved.store(true, Ordering::Release);
        }
        let epoch = CapacityEpoch {
            changes,
            freed: tracker.freed(),
        };
        let held = tracker.withdraw(key);
        snapshot.others = tracker.others(&held, namespace, groups.as_ref());
        if !snapshot.quotas.quotas.is_empty() {
            snapshot.quotas.used_by_others = self.quota_used_by_others(key);
        }
        let placed = plan::place(snapshot, &template);
        // The snapshot shares the reservations. Drop that reference before they are modified.
        snapshot.others = OtherWorkloads::default();
        let next = placed.as_ref().map(|placed| &placed.binding);
        let current = snapshot.binding.as_ref();
        let mut waiting = self.waiting.lock();
        waiting.observe(key, epoch);
        if !next.is_some_and(|next| needs_capacity(current, next)) {
            waiting.clear_yield(key);
        } else if !waiting.may_take(key, snapshot.priority.value(), epoch, self.stopwatch.read()) {
            drop(waiting);
            if let Some(current) = current {
                with_placement(current, |placement| {
                    tracker.put(key, held, placement, moment)
                });
            }
            self.yielded.notify_one();
            return None;
        }
        drop(waiting);
        let affected = match next.or(current) {
            None => Vec::new(),
            Some(binding) => with_placement(binding, |placement| {
                tracker.put(key, held, placement, moment)
            }),
        };
        let waits = placed
            .as_ref()
            .is_some_and(|placed| placed.hold != Hold::Nothing);
        self.record_quota_usage(key, next.or(current), Some(waits));
        drop(tracker);
        self.queue.add_all(affected);
        Some(plan::render_and_aggregate(snapshot, template, placed))
    }

    /// Sets a template's reservation to that of its stored binding, or removes it if `binding` is `None`.
    pub(super) fn update_reservation(&self, key: &TemplateKey, binding: Option<&ResourceBinding>) {
        let mut tracker = self.reservations.lock();
        self.record_quota_usage(key, binding, None);
        let Some(binding) = binding else {
            self.queue.add_all(tracker.remove(key));
            return;
        };
        let held = tracker.withdraw(key);
        let moment = self.monotonic_seconds();
        with_placement(binding, |placement| {
            tracker.put(key, held, placement, moment)
        });
    }

    /// On a replica that does not lead, takes over what the leader decided for a template: its reservation, and whether it waits.
    pub(super) fn follow_binding(&self, key: &TemplateKey) {
        let located = self
            .registry
            .table()
            .find_resource(&key.resource)
            .and_then(|kind| self.locate(kind, key).ok());
        let binding = located.and_then(|(_, binding)| binding);
        self.update_waiting(key, 0, binding.as_ref());
        if binding.is_some() {
            self.update_reservation(key, binding.as_ref());
            self.reservations
                .lock()
                .settle(self.monotonic_seconds(), |cluster| self.reported(cluster));
        }
    }

    /// Returns a copy of the reservations, and the time on their clock.
    pub(super) fn copy_reservations(&self) -> (ReservationTracker<TemplateKey>, i64) {
        let (mut copy, moment) = (self.reservations.lock().clone(), self.monotonic_seconds());
        copy.settle(moment, |cluster| self.reported(cluster));
        (copy, moment)
    }

    /// Returns the seconds of a monotonic clock.
    fn monotonic_seconds(&self) -> i64 {
        seconds(self.stopwatch.read())
    }

    /// Returns when a cluster's reported capacity last changed, on the same clock.
    fn reported(&self, cluster: &str) -> Option<i64> {
        let age = self.fleet.capacity_reported(cluster)?;
        Some(seconds(self.stopwatch.read().saturating_sub(age)))
    }

    /// Returns a template's priority in the work queue. Higher priorities are reconciled first.
    pub(super) fn queue_priority(&self, key: &TemplateKey, assumed: Option<&Assumptions>) -> i32 {
        let policies = assumed
            .and_then(|assumed| assumed.policies.as_ref())
            .unwrap_or(&self.policies);
        if !policies.any(|policy| policy.spec.schedule_priority.is_some()) {
            return 0;
        }
        let template = self.read_template(key, assumed).ok().flatten();
        let claim = template.and_then(|template| policies.best_match(&TemplateInfo::of(&template)));
        claim.map_or(0, |claim| self.priority(&claim, assumed).value())
    }
}

fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// Returns whether any cluster gets more replicas than it has in the current binding.
fn needs_capacity(current: Option<&ResourceBinding>, next: &ResourceBinding) -> bool {
    let before: HashMap<&str, i32> = current
        .into_iter()
        .flat_map(|binding| &binding.spec.clusters)
        .map(|target| (target.name.as_str(), target.replicas))
        .collect();
    next.spec.clusters.iter().any(|target| {
        let had = before.get(target.name.as_str());
        target.replicas > had.copied().unwrap_or_default()
    })
}
