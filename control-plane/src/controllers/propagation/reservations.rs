//! Schedules under the reservation lock, so that each decision sees the capacity that earlier ones assigned, even before the
//! clusters report it. Also computes the priority of a template in the work queue.

use std::{collections::HashMap, sync::atomic::Ordering, time::Duration};

use evenkeel_placement::{
    fleet,
    reservations::{ClusterReplicas, OtherWorkloads, REPORT_DELAY_SECONDS, WorkloadPlacement},
};
use evenkeel_propagation::{
    binding,
    plan::{self, Hold, Plan, Snapshot},
    status,
    template::TemplateInfo,
};
use evenkeel_shared::binding::ResourceBinding;
use jiff::Timestamp;
use serde_json::Value;

use super::{Controller, decode, index::TemplateKey, unschedulable::CapacityEpoch};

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
    pub(super) fn queue_priority(&self, key: &TemplateKey) -> i32 {
        if !self
            .policies
            .any(|policy| policy.spec.schedule_priority.is_some())
        {
            return 0;
        }
        let template = self.store.get(key);
        let template = template.and_then(|object| decode::<Value>(&object.json).ok());
        let claim =
            template.and_then(|template| self.policies.best_match(&TemplateInfo::of(&template)));
        claim.map_or(0, |claim| self.priority(&claim).value())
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

/// Calls `record` with the replicas and requirements for which a binding reserves capacity.
fn with_placement<T>(
    binding: &ResourceBinding,
    record: impl FnOnce(&WorkloadPlacement<'_>) -> T,
) -> T {
    let spec = &binding.spec;
    let created = binding.status.as_ref();
    let created = created.map(|status| status::created_replicas(&spec.resource.kind, status));
    let created = created.unwrap_or_default();
    let copies: Vec<ClusterReplicas<'_>> = spec
        .clusters
        .iter()
        .map(|target| {
            let replicas = i64::from(target.replicas);
            let seen = created.get(target.name.as_str());
            ClusterReplicas {
                cluster: &target.name,
                replicas,
                // An object that reports no replica count is assumed to have all of its replicas.
                seen: seen.map_or(0, |seen| seen.unwrap_or(replicas)),
            }
        })
        .collect();
    record(&WorkloadPlacement {
        namespace: binding.namespace(),
        groups: spec.workload_affinity_groups.as_ref(),
        requirements: spec.replica_requirements.as_ref(),
        copies: &copies,
    })
}
