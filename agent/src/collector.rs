//! The collector's loop: probe, judge, report. Ready waits for nothing else; what else there is to tell of a member is told
//! as soon as it is known, since nothing is placed there before.

use std::{sync::Arc, time::Duration};

use evenkeel_member::{
    client::{Caller, Failure},
    clock,
    member::Findings,
    status::{
        probe,
        report::Report,
        watchers::{Standing, newer},
    },
};
use evenkeel_shared::{
    cluster::Cluster,
    health,
    health::{Debounce, Observation, Published, Thresholds, debounce::standing_for},
    well_known::READY,
};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior},
};

use crate::{config::Timings, metrics, readiness::Vitals, register::CLUSTERS};

/// Everything is written again this often, changed or not.
const REASSERT: Duration = Duration::from_mins(5);

/// When everything was last written, changed or not.
#[derive(Default)]
struct Asserted(Option<Instant>);

impl Asserted {
    fn is_due(&self) -> bool {
        self.0.is_none_or(|at| at.elapsed() >= REASSERT)
    }

    /// A write of what changed alone is none of everything.
    fn written(&mut self, full: bool) {
        if full {
            self.0 = Some(Instant::now());
        }
    }
}

/// What the collector works with.
pub struct Collector {
    pub control: Caller,
    pub member: kube::Client,
    pub timings: Timings,
    pub findings: Findings,
    pub standing: watch::Sender<Standing>,
    /// Whether the member is Ready as published, for whoever waits for it.
    pub ready: watch::Sender<bool>,
    pub vitals: Arc<Vitals>,
}

impl Collector {
    /// Probes and reports for ever. Ends only with the task.
    pub async fn run(mut self) {
        let begin = Instant::now();
        // Moments are counted from the last transition, so that none lies before zero.
        let (mut debounce, before) = {
            let standing = self.standing.borrow();
            let condition = standing.cluster.condition(READY);
            let now = clock::now();
            let age = condition.map_or(Duration::ZERO, |ready| standing_for(ready, now));
            (
                Debounce::resume(condition.map(Published::of), age, age),
                age,
            )
        };
        let mut asserted = Asserted::default();
        let mut tick = tokio::time::interval(self.timings.status_frequency);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                () = self.findings.changed() => {}
            }
            let observation = probe::probe(&self.member, self.timings.probe_timeout).await;
            self.tell(&observation);
            let standing = self.standing.borrow().clone();
            if standing.removed {
                continue;
            }
            let condition = standing.cluster.condition(READY);
            let decision = debounce.observe(
                &observation,
                condition.map(Published::of),
                Thresholds {
                    success: self.timings.success_threshold,
                    failure: self.timings.failure_threshold,
                },
                before + begin.elapsed(),
            );
            let now = clock::now();
            let mut report = self.findings.report(&standing.cluster, now);
            let ready = health::ready(&observation, decision, condition, now);
            let is_ready = ready.status == "True";
            self.ready
                .send_if_modified(|known| std::mem::replace(known, is_ready) != is_ready);
            report.ready = Some(ready);
            let full = asserted.is_due();
            match self.write(&standing.cluster, &report, full).await {
                Ok(true) => asserted.written(full),
                Ok(false) => {}
                Err(failure) => tracing::warn!(error = %failure, "status not written"),
            }
        }
    }

    fn tell(&self, observation: &Observation) {
        let outcome = if observation.is_healthy() {
            metrics::OK
        } else {
            metrics::FAILED
        };
        self.vitals.metrics.probes.get_or_create(&outcome).inc();
        self.vitals.member(observation.trouble());
    }

    /// Whether anything was written. A conflict is settled once, by reading again; the next tick is the next try.
    async fn write(&self, cluster: &Cluster, report: &Report, full: bool) -> Result<bool, Failure> {
        let name = cluster.name();
        let path = format!("{CLUSTERS}/{name}/status");
        let Some(patch) = report.patch(cluster, full) else {
            return Ok(false);
        };
        let mut written = self.control.merge::<_, Cluster>(&path, &patch).await;
        if written.as_ref().is_err_and(Failure::is_conflict) {
            let current: Cluster = self.control.get(&format!("{CLUSTERS}/{name}")).await?;
            written = match report.patch(&current, full) {
                Some(patch) => self.control.merge(&path, &patch).await,
                None => Ok(current),
            };
        }
        let writes = &self.vitals.metrics.status_writes;
        match written {
            Ok(cluster) => {
                writes.get_or_create(&metrics::OK).inc();
                self.standing
                    .send_if_modified(|standing| newer(standing, cluster));
                Ok(true)
            }
            Err(failure) => {
                writes.get_or_create(&metrics::FAILED).inc();
                Err(failure)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a member whose status changed every few seconds was never told of in full again.
    #[tokio::test(start_paused = true)]
    async fn what_changes_all_the_time_is_asserted_in_full_too() {
        let mut asserted = Asserted::default();
        let mut full = 0;
        for _ in 0..90 {
            let due = asserted.is_due();
            full += u32::from(due);
            asserted.written(due);
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
        assert_eq!(full, 3, "in a quarter of an hour");
    }
}
