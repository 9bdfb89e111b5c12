//! The status collector: probes the member, debounces the result, and writes the Cluster's status. Ready does not wait for the
//! other fields. Those are written as soon as they are known, because the scheduler needs them to select the cluster.

use std::{sync::Arc, time::Duration};

use evenkeel_member::{
    client::{ApiClient, RequestError},
    clock,
    member::StatusSource,
    status::{
        probe,
        report::StatusReport,
        watchers::{ClusterState, update_if_newer},
    },
};
use evenkeel_shared::{
    cluster::Cluster,
    health,
    health::{Debounce, Observation, Published, Thresholds, debounce::time_since_transition},
    well_known::READY,
};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior},
};

use crate::{
    config::Timings,
    metrics,
    pacer::{StatusPacer, is_urgent},
    readiness::Readiness,
    register::CLUSTERS_PATH,
};

/// The task that probes the member and reports its status.
pub(crate) struct StatusCollector {
    pub control: ApiClient,
    pub member: kube::Client,
    pub timings: Timings,
    pub status_source: StatusSource,
    pub cluster_state: watch::Sender<ClusterState>,
    /// Announces whether the Ready condition is True.
    pub ready: watch::Sender<bool>,
    pub readiness: Arc<Readiness>,
}

impl StatusCollector {
    /// Probes and reports until the task is aborted.
    pub(crate) async fn run(mut self) {
        let begin = Instant::now();
        // The debouncer's clock starts at the condition's last transition, so that no time is negative.
        let (mut debounce, before) = {
            let cluster_state = self.cluster_state.borrow();
            let condition = cluster_state.cluster.condition(READY);
            let now = clock::now();
            let age = condition.map_or(Duration::ZERO, |ready| time_since_transition(ready, now));
            (
                Debounce::resume(condition.map(Published::of), age, age),
                age,
            )
        };
        let mut pacer = StatusPacer::new(self.timings.status_frequency);
        let mut tick = tokio::time::interval(self.timings.status_frequency);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                () = self.status_source.changed() => {}
            }
            let observation = probe::probe(&self.member, self.timings.probe_timeout).await;
            self.record_probe(&observation);
            let cluster_state = self.cluster_state.borrow().clone();
            if cluster_state.removed {
                continue;
            }
            let condition = cluster_state.cluster.condition(READY);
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
            let mut report = self.status_source.report(&cluster_state.cluster, now);
            let ready = health::ready_condition(&observation, decision, condition, now);
            let is_ready = ready.status == "True";
            self.ready
                .send_if_modified(|known| std::mem::replace(known, is_ready) != is_ready);
            report.ready = Some(ready);
            if pacer.is_paused() && !is_urgent(&report, &cluster_state.cluster) {
                continue;
            }
            let started = Instant::now();
            match self.write(&cluster_state.cluster, &report).await {
                Ok(true) => pacer.record(started, false),
                Ok(false) => {}
                Err(failure) => {
                    tracing::warn!(error = %failure, "failed to update Cluster status");
                    // An outage is no overload, and must not delay the reports after it.
                    if failure.code() == Some(429) {
                        pacer.record(started, true);
                    }
                }
            }
        }
    }

    fn record_probe(&self, observation: &Observation) {
        let outcome = if observation.is_healthy() {
            metrics::OK
        } else {
            metrics::FAILED
        };
        self.readiness.metrics.probes.get_or_create(&outcome).inc();
        self.readiness.set_member_health(observation.trouble());
    }

    /// Patches the status, and returns whether a write was needed. A conflict is retried once, and then at the next tick.
    async fn write(&self, cluster: &Cluster, report: &StatusReport) -> Result<bool, RequestError> {
        let name = cluster.name();
        let path = format!("{CLUSTERS_PATH}/{name}/status");
        let Some(patch) = report.patch(cluster) else {
            return Ok(false);
        };
        let mut written = self.control.merge::<_, Cluster>(&path, &patch).await;
        if written.as_ref().is_err_and(RequestError::is_conflict) {
            let current: Cluster = self.control.get(&format!("{CLUSTERS_PATH}/{name}")).await?;
            written = match report.patch(&current) {
                Some(patch) => self.control.merge(&path, &patch).await,
                None => Ok(current),
            };
        }
        let writes = &self.readiness.metrics.status_writes;
        match written {
            Ok(cluster) => {
                writes.get_or_create(&metrics::OK).inc();
                self.cluster_state
                    .send_if_modified(|cluster_state| update_if_newer(cluster_state, cluster));
                Ok(true)
            }
            Err(failure) => {
                writes.get_or_create(&metrics::FAILED).inc();
                Err(failure)
            }
        }
    }
}
