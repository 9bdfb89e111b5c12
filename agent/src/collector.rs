//! The status collector: probes the member, debounces the result, and writes the Cluster's status. Ready does not wait for the
//! other fields. Those are written as soon as they are known, because the scheduler needs them to select the cluster.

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

/// The interval at which the full status is written even if it has not changed.
const REASSERT: Duration = Duration::from_mins(5);

/// The time of the last full status write.
#[derive(Default)]
struct Asserted(Option<Instant>);

impl Asserted {
    fn is_due(&self) -> bool {
        self.0.is_none_or(|at| at.elapsed() >= REASSERT)
    }

    /// Records a write. A partial write does not restart the interval.
    fn written(&mut self, full: bool) {
        if full {
            self.0 = Some(Instant::now());
        }
    }
}

/// The task that probes the member and reports its status.
pub struct Collector {
    pub control: Caller,
    pub member: kube::Client,
    pub timings: Timings,
    pub findings: Findings,
    pub standing: watch::Sender<Standing>,
    /// Announces whether the Ready condition is True.
    pub ready: watch::Sender<bool>,
    pub vitals: Arc<Vitals>,
}

impl Collector {
    /// Probes and reports until the task is aborted.
    pub async fn run(mut self) {
        let begin = Instant::now();
        // The debouncer's clock starts at the condition's last transition, so that no time is negative.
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
                Err(failure) => tracing::warn!(error = %failure, "failed to update Cluster status"),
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

    /// Patches the status, and returns whether a write was needed. A conflict is retried once, and then at the next tick.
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

    /// The full status must be written periodically even if partial writes happen every few seconds.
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
        assert_eq!(full, 3, "full writes in 15 minutes");
    }
}
