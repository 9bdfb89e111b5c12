//! The capacity and the quota that decisions have assigned and that the clusters' reports do not show yet. A template is scheduled
//! under one lock, so that each decision sees all earlier ones.

mod quota_ledger;
mod unschedulable;

use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use evenkeel_control_plane_common::clock::{self, Stopwatch};
use evenkeel_placement::{
    decision::reason,
    fleet,
    reservations::{OtherWorkloads, REPORT_DELAY_SECONDS, ReservationTracker},
};
use evenkeel_planner::{
    input::{Snapshot, failover::GateState},
    memory::TrackedBinding,
    nominate,
    observe::{
        Interpreted,
        intent::{AWAITING_OVERRIDES, AWAITING_PRIORITY},
        memory::waits_for_capacity,
    },
    place::{Placed, need::Reports, preemption::Nomination},
    reservation::{
        self, ReservationRequest, Reserve, confirm_and_reserve, lacks_capacity, place_and_reserve,
    },
};
use evenkeel_runtime::off_worker_thread;
use evenkeel_shared::{binding::WorkloadAffinityGroups, condition, well_known};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use self::{
    quota_ledger::QuotaLedger,
    unschedulable::{CapacityEpoch, WaitList},
};
use super::{
    inputs::{Inputs, index::TemplateKey, snapshot::Subject},
    queue::TemplateQueue,
};

/// The time after which the clusters' reports are assumed to include reserved capacity.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(REPORT_DELAY_SECONDS.unsigned_abs());
/// The minimum time between two requeues of the templates that wait for capacity.
const CAPACITY_DEBOUNCE: Duration = Duration::from_secs(1);
/// How long a worker thread may wait for the reservations.
const SHORT_WAIT: Duration = Duration::from_millis(10);

pub(super) struct Reservations {
    inputs: Inputs,
    queue: TemplateQueue,
    tracker: Mutex<ReservationTracker<TemplateKey>>,
    quota_ledger: Mutex<QuotaLedger>,
    /// The templates that wait for capacity, for override policies or for a PriorityClass.
    waiting: Mutex<WaitList<TemplateKey>>,
    /// Notified when a template yields capacity to one of higher priority.
    yielded: Notify,
    /// Whether a decision saw reserved capacity. Reservations can expire without a change of the fleet.
    reserved: AtomicBool,
    stopwatch: Stopwatch,
}

/// Why a placement is not taken. It reserves nothing then.
pub(super) enum Declined {
    /// A template of higher priority has not seen the free capacity yet.
    Yielded,
    /// The placement starts a move, which has to wait for this long.
    RateLimited(Duration),
}

impl Reservations {
    pub(super) fn new(inputs: Inputs, queue: TemplateQueue) -> Self {
        Self {
            inputs,
            queue,
            tracker: Mutex::default(),
            quota_ledger: Mutex::default(),
            waiting: Mutex::default(),
            yielded: Notify::new(),
            reserved: AtomicBool::default(),
            stopwatch: Stopwatch::start(),
        }
    }

    /// Locks the reservations. Their holder may be running a script, so a longer wait leaves the worker thread.
    fn tracker(&self) -> MutexGuard<'_, ReservationTracker<TemplateKey>> {
        self.tracker
            .try_lock_for(SHORT_WAIT)
            .unwrap_or_else(|| off_worker_thread(|| self.tracker.lock()))
    }

    /// Places a template, and reserves its capacity and its quota atomically. The search for victims runs outside the lock.
    /// `admit_move` is asked if the placement starts a move.
    pub(super) fn place<'a>(
        &self,
        subject: &Subject<'_>,
        snapshot: &mut Snapshot<'a>,
        template: &Interpreted<'a>,
        admit_move: impl FnOnce() -> Result<(), Duration>,
    ) -> Result<Option<Placed>, Declined> {
        let key = subject.key;
        if snapshot.claim.is_some() && snapshot.binding.is_none() {
            fleet::prefetch(snapshot.fleet);
        }
        let mut tracker = self.tracker();
        let moment = self.monotonic_seconds();
        if tracker.settle(moment, |cluster| self.reported(cluster)) {
            self.reserved.store(true, Ordering::Release);
        }
        let epoch = CapacityEpoch {
            changes: subject.fleet_changes(),
            freed: tracker.freed(),
        };
        if !snapshot.quotas.quotas.is_empty() {
            snapshot.quotas.used_by_others = self.quota_used_by_others(key);
        }
        let mut declined = None;
        let mut others = None;
        let request = ReservationRequest {
            key,
            moment,
            released: &[],
        };
        let (placed, affected) = place_and_reserve(
            &mut tracker,
            &request,
            snapshot,
            template,
            |snapshot, placed, tracker| {
                if self.has_to_yield(key, snapshot, placed.as_deref(), epoch) {
                    self.yielded.notify_one();
                    declined = Some(Declined::Yielded);
                } else if placed.as_deref().is_some_and(Placed::starts_move)
                    // The victims have waited for the rate limit already, and would take their capacity back meanwhile.
                    && !self.inputs.preemptions.has_preempted(key)
                {
                    declined = admit_move().err().map(Declined::RateLimited);
                }
                if declined.is_some() {
                    return Reserve::Current;
                }
                let Some(placed) = placed else {
                    return Reserve::Current;
                };
                if !lacks_capacity(snapshot, template, placed)
                    || (!self.inputs.preemptions.has_preempted(key)
                        && reservation::is_shortage_doubtful(tracker, moment, snapshot, template))
                {
                    return Reserve::Placed;
                }
                // A reserved pod counts twice for a moment once it is in a report, and that must cost no victim.
                others = Some(OtherWorkloads {
                    taken: tracker.unobserved(),
                    ..snapshot.others.clone()
                });
                // Earlier victims must not take their capacity back during the search.
                self.inputs
                    .preemptions
                    .nominated_binding(key)
                    .map_or(Reserve::Placed, Reserve::Nominated)
            },
        );
        if matches!(declined, Some(Declined::RateLimited(_)))
            || snapshot.failover.gate == GateState::RateLimited
        {
            self.waiting.lock().hold(key);
        }
        if let Some(declined) = declined {
            return Err(declined);
        }
        self.queue.add_all(affected);
        let (placed, nomination) = match (placed, others) {
            (Some(placed), Some(others)) => {
                // A preemptor holds its quota too, or several could evict for the same one.
                let held = self.inputs.preemptions.nominated_binding(key);
                self.record_quota_usage(
                    key,
                    Some(held.as_deref().unwrap_or(&placed.binding)),
                    Some(false),
                );
                snapshot.others = others;
                let owner = |cluster: &str, work: &str| self.inputs.owner_of_pods(cluster, work);
                let mut nomination = MutexGuard::unlocked(&mut tracker, || {
                    off_worker_thread(|| {
                        nominate(snapshot, template, &placed, Reports::Real, owner)
                    })
                });
                if !snapshot.quotas.quotas.is_empty() {
                    snapshot.quotas.used_by_others = self.quota_used_by_others(key);
                }
                let (placed, affected) = confirm_and_reserve(
                    &mut tracker,
                    &request,
                    snapshot,
                    template,
                    placed,
                    &mut nomination,
                );
                self.queue.add_all(affected);
                (placed, nomination)
            }
            (placed, _) => (placed, None),
        };
        Ok(self.record(key, snapshot, placed, nomination))
    }

    /// Records the quota and the victims of a decision.
    fn record(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
        mut placed: Option<Placed>,
        nomination: Option<Nomination<TemplateKey>>,
    ) -> Option<Placed> {
        if let Some((nomination, placed)) = nomination.as_ref().zip(placed.as_mut()) {
            let victims = &nomination.victims;
            let clusters = &nomination.binding.spec.clusters;
            tracing::debug!(?victims, ?clusters, "nominated victims");
            nomination.announce(placed);
        }
        let binding = nomination
            .as_ref()
            .map(|nomination| &nomination.binding)
            .or(placed.as_ref().map(|placed| &placed.binding));
        let waits = placed.as_ref().is_some_and(Placed::watches_quota);
        self.record_quota_usage(key, binding.or(snapshot.binding.as_ref()), Some(waits));
        self.queue
            .add_all(self.inputs.preemptions.nominate(key, nomination));
        placed
    }

    fn has_to_yield(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
        placed: Option<&Placed>,
        epoch: CapacityEpoch,
    ) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.observe(key, epoch);
        if placed.is_some_and(|placed| needs_capacity(snapshot.binding.as_ref(), &placed.binding)) {
            return !waiting.may_take(key, snapshot.priority.value(), epoch, self.stopwatch.read());
        }
        waiting.clear_yield(key);
        false
    }

    /// Sets a template's reservation to that of its stored binding, or removes it if `binding` is `None`.
    pub(super) fn set(&self, key: &TemplateKey, binding: Option<&TrackedBinding>) {
        let mut tracker = self.tracker();
        self.record_quota_usage(key, binding, None);
        let Some(binding) = binding else {
            self.queue.add_all(tracker.remove(key));
            return;
        };
        reservation::set(&mut tracker, key, binding, self.monotonic_seconds());
    }

    /// Reserves for a binding that the watch has listed.
    pub(super) fn restore(&self, key: &TemplateKey, binding: &TrackedBinding) {
        let mut tracker = self.tracker();
        self.record_quota_usage(key, Some(binding), None);
        reservation::restore(
            &mut tracker,
            key,
            binding,
            self.monotonic_seconds(),
            clock::now(),
        );
    }

    /// Takes note of the replicas that the clusters of a steady template have created. `binding` has its new status.
    pub(super) fn observe(
        &self,
        key: &TemplateKey,
        binding: &TrackedBinding,
        snapshot: &Snapshot<'_>,
    ) {
        let request = ReservationRequest {
            key,
            moment: self.monotonic_seconds(),
            released: &[],
        };
        let affected = reservation::observe(&mut self.tracker(), &request, binding, snapshot);
        self.queue.add_all(affected);
    }

    pub(crate) fn remembers(&self, key: &TemplateKey) -> bool {
        self.tracker().remembers(key)
    }

    /// On a replica that does not lead, takes over what the leader decided for a template: its reservation, and whether it waits.
    pub(crate) fn follow_binding(&self, key: &TemplateKey) {
        let kind = self.inputs.served(&key.resource).ok();
        let binding = kind.and_then(|kind| self.inputs.locate(&kind, key).ok()?.1);
        self.update_waiting(key, 0, binding.as_ref());
        if binding.is_some() {
            self.set(key, binding.as_ref());
            self.tracker()
                .settle(self.monotonic_seconds(), |cluster| self.reported(cluster));
        }
    }

    /// Returns what the workloads other than a template have reserved.
    pub(crate) fn others_of(
        &self,
        key: &TemplateKey,
        groups: Option<&WorkloadAffinityGroups>,
    ) -> OtherWorkloads {
        let mut tracker = self.tracker();
        // In a quiet fleet no placement releases what the clusters have reported since.
        tracker.settle(self.monotonic_seconds(), |cluster| self.reported(cluster));
        tracker.others_of(key, key.namespace().unwrap_or_default(), groups)
    }

    /// Returns a copy of the reservations, and the time on their clock.
    pub(super) fn copy(&self) -> (ReservationTracker<TemplateKey>, i64) {
        let mut copy = self.tracker().clone();
        let moment = self.monotonic_seconds();
        copy.settle(moment, |cluster| self.reported(cluster));
        (copy, moment)
    }

    /// Records whether a template waits for capacity or for an object that its policy names. Returns how many templates wait.
    pub(crate) fn update_waiting(
        &self,
        key: &TemplateKey,
        priority: i32,
        binding: Option<&TrackedBinding>,
    ) -> usize {
        const REASONS: [&str; 3] = [reason::UNSCHEDULABLE, AWAITING_OVERRIDES, AWAITING_PRIORITY];
        let scheduled = binding.and_then(|binding| {
            condition::find(&binding.status.as_ref()?.conditions, well_known::SCHEDULED)
        });
        let mut waiting = self.waiting.lock();
        waiting.set_waiting(
            key,
            priority,
            scheduled.is_some_and(|scheduled| REASONS.contains(&scheduled.reason.as_str()))
                || binding.is_some_and(waits_for_capacity),
        );
        waiting.len()
    }

    pub(crate) fn forget_waiting(&self, key: &TemplateKey) {
        self.waiting.lock().forget(key);
        self.queue
            .add_all(self.inputs.preemptions.nominate(key, None));
    }

    pub(super) fn waiting(&self) -> Vec<TemplateKey> {
        self.waiting.lock().all()
    }

    /// Enqueues the waiting templates when capacity is freed or first reported. They are enqueued together, so that the highest
    /// priority is reconciled first.
    pub(crate) async fn watch_capacity(&self) {
        let mut changed = self.inputs.fleet.capacity_changes();
        loop {
            tokio::select! {
                change = changed.changed() => if change.is_err() { return },
                () = self.yielded.notified() => {}
                () = tokio::time::sleep(RESERVATION_TIMEOUT) => if !self.reserved.load(Ordering::Acquire) { continue },
            }
            self.reserved.store(false, Ordering::Release);
            self.queue.add_all(self.waiting());
            tokio::time::sleep(CAPACITY_DEBOUNCE).await;
        }
    }

    /// Returns the seconds of a monotonic clock.
    fn monotonic_seconds(&self) -> i64 {
        seconds(self.stopwatch.read())
    }

    /// Returns when a cluster's reported capacity last changed, on the same clock.
    fn reported(&self, cluster: &str) -> Option<i64> {
        let age = self.inputs.fleet.capacity_reported(cluster)?;
        Some(seconds(self.stopwatch.read().saturating_sub(age)))
    }
}

fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// Returns whether any cluster gets more replicas than it has in the current binding.
fn needs_capacity(current: Option<&TrackedBinding>, next: &TrackedBinding) -> bool {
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
