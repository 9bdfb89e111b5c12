//! A cluster in which the workload has failed or is stuck, or that is held, gains replicas only if no other takes them.
//!
//! Each offer has two limits. The solver places within `max` first, and uses `last_resort` only for the replicas that are then left. Such a
//! cluster gets its present share as `max`. After a failure that lasts for a backoff, or the workload would fail back at once.

use std::collections::BTreeSet;

use evenkeel_placement::{
    capacity::estimate::Estimator, decision::offers::Rank, fleet::ClusterView,
};
use evenkeel_shared::binding::ResourceBindingSpec;
use jiff::SignedDuration;

use super::{
    offers::{Offered, moves_in_part},
    solver::Solver,
    trial::Trial,
};
use crate::{
    causes::{Cause, Due},
    input::failover::APPLICATION_PRODUCER,
    memory::moves::{Backoff, MoveMemory},
    objects::binding::{self, has},
    observe::{
        Facts,
        policy::{is_by_capacity, open_clusters},
        reports::{refused_by_quota, stuck_cause},
    },
};

/// The first backoff. Each further one is twice as long, up to [`LONGEST_BACKOFF`].
const FIRST_BACKOFF: SignedDuration = SignedDuration::from_mins(30);
const LONGEST_BACKOFF: SignedDuration = SignedDuration::from_hours(24);

/// Begins a backoff where the application has failed, or where replicas were stuck although the estimate had room for them.
pub(super) fn record_backoffs(solver: &Solver<'_>, Trial { spec, causes, .. }: &mut Trial) {
    let Facts { observed, now, .. } = solver.facts;
    let memory = &mut causes.memory;
    memory.backoffs.retain(|cluster, backoff| {
        let has_recovered = backoff.until <= now && observed.serves_fully(cluster);
        observed.cluster(cluster).is_some()
            && !has_recovered
            && now.duration_since(backoff.until) < LONGEST_BACKOFF
    });
    memory
        .stuck
        .retain(|cluster, _| has(&spec.clusters, cluster));
    for (cluster, record) in &mut memory.stuck {
        record.is_held = causes.held.iter().any(|(due, _)| due.cluster == *cluster)
            || (record.is_held && (causes.gated || !observed.is_fresh(cluster)));
    }
    for Due { cluster, cause, .. } in &causes.due {
        let is_avoided = match *cause {
            Cause::Failing(_) => true,
            Cause::Stuck(count) => {
                if let Some(record) = memory.stuck.get_mut(cluster) {
                    record.since = Some(now);
                }
                let running = binding::share(solver.facts.stored_clusters(), cluster) - count;
                // An estimate of zero would not show that a cluster is full, because the pending pods count against it.
                let is_full = |view| {
                    Estimator::new(spec, &solver.bounds, None).has_no_node(view, running.into())
                };
                observed.work(cluster).and_then(refused_by_quota).is_none()
                    && !observed.cluster(cluster).is_some_and(is_full)
            }
            _ => false,
        };
        let known = memory.backoffs.get(cluster);
        if is_avoided && known.is_none_or(|backoff| backoff.until <= now) {
            let failures = known.map_or(0, |backoff| backoff.failures);
            let until =
                now.checked_add(LONGEST_BACKOFF.min(FIRST_BACKOFF * (1 << failures.min(8))));
            let backoff = Backoff {
                until: until.unwrap_or(now),
                failures: failures.saturating_add(1),
            };
            memory.backoffs.insert(cluster.clone(), backoff);
        }
    }
    causes.requeue.within(
        memory
            .avoided(now)
            .map(|(_, until)| now.duration_until(until).as_secs()),
    );
}

impl Offered {
    /// Also makes stuck replicas leave, as far as they fit elsewhere.
    pub(super) fn avoid_failures(
        &mut self,
        facts: Facts<'_>,
        spec: &ResourceBindingSpec,
        memory: &MoveMemory,
        due: &[Due],
    ) {
        let share = |name: &str| i64::from(binding::share(&spec.clusters, name));
        // Replicas do not flee from one such cluster to the next.
        let is_flight = !due.is_empty()
            && due.iter().all(|due| {
                matches!(
                    due.cause,
                    Cause::Failing(_) | Cause::Stuck(_) | Cause::Unfit(_)
                )
            });
        let failing = spec
            .graceful_eviction_tasks
            .iter()
            .filter(|task| task.producer == APPLICATION_PRODUCER)
            .map(|task| &task.from_cluster);
        // A copy that is leaving may have stuck pods too.
        let stuck = facts
            .snapshot
            .works
            .iter()
            .filter(|(name, work)| {
                is_flight && !has(&spec.clusters, name) && stuck_cause(work).is_some()
            })
            .map(|(name, _)| name);
        let avoided: BTreeSet<_> = memory
            .avoided(facts.now)
            .map(|(name, _)| name)
            .chain(memory.stuck.keys())
            .chain(stuck)
            .chain(failing)
            .collect();
        for name in avoided
            .into_iter()
            .filter(|name| is_by_capacity(spec) || !has(&spec.clusters, name))
        {
            let last_resort = if is_flight { share(name) } else { i64::MAX };
            self.limit(name, share(name), last_resort);
            // Among the clusters that the second round may use, it also comes last.
            self.offers.entry(name).rank = Rank::LastResort;
        }
        for Due { cluster, cause, .. } in due {
            match *cause {
                Cause::Stuck(count) | Cause::Unfit(count) if moves_in_part(spec) => self.limit(
                    cluster,
                    (share(cluster) - i64::from(count)).max(0),
                    share(cluster),
                ),
                Cause::Stuck(_) | Cause::Unfit(_) => self.limit(cluster, 0, 0),
                _ => {}
            }
        }
    }

    /// Replicas that go to a held cluster would not start, as new pods avoid a cordoned node. They go there only if no other takes them.
    pub(super) fn avoid_holds(&mut self, facts: Facts<'_>, spec: &ResourceBindingSpec) {
        let is_divided = binding::is_divided(spec);
        let has_groups = spec
            .placement
            .iter()
            .any(|placement| !placement.spread_constraints.is_empty());
        // Each cluster gets a copy anyway, and starts it when its hold ends.
        if !is_divided && !has_groups {
            return;
        }
        let is_held = |view: &ClusterView| {
            !view.terminating && facts.holds.in_cluster(spec, &view.name).is_some()
        };
        let held: Vec<_> = facts
            .snapshot
            .fleet
            .iter()
            .filter(|view| is_held(view))
            .collect();
        // If all are held, the placement stays what it will be afterwards, so that `resume --dry-run` can show it.
        if held.is_empty()
            || !open_clusters(facts.snapshot, spec).any(|view| view.ready && !is_held(view))
        {
            return;
        }
        // To wait beside its data is better than to start without it.
        let homes = super::homes::previous_placement(facts, spec);
        for view in held.into_iter().filter(|view| !has(&homes, &view.name)) {
            if is_divided || !has(&spec.clusters, &view.name) {
                let share = binding::share(&spec.clusters, &view.name);
                self.limit(&view.name, share.into(), i64::MAX);
            }
        }
    }
}
