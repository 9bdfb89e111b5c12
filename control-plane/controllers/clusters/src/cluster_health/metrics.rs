//! Metrics of cluster health and of the cluster monitor.

use std::{sync::atomic::AtomicU64, time::Duration};

use evenkeel_control_plane_common::cache::readiness::Ready;
use prometheus_client::{
    encoding::{EncodeLabelSet, EncodeLabelValue},
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};

use super::tracker::HealthCounts;

type Seconds = Gauge<f64, AtomicU64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReady {
    ready: ReadyLabel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByTransition {
    from: ReadyLabel,
    ready: ReadyLabel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelValue)]
enum ReadyLabel {
    None,
    True,
    False,
    Unknown,
}

impl ByTransition {
    fn of(from: Ready, to: Ready) -> Self {
        Self {
            from: from.into(),
            ready: to.into(),
        }
    }
}

impl From<Ready> for ReadyLabel {
    fn from(ready: Ready) -> Self {
        match ready {
            Ready::Never => Self::None,
            Ready::True => Self::True,
            Ready::False => Self::False,
            Ready::Unknown => Self::Unknown,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByResult {
    result: WriteResult,
}

/// The result of an attempt to set a cluster to Unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelValue)]
pub(crate) enum WriteResult {
    /// The condition was written.
    Written,
    /// The write was dropped because the cluster sent a heartbeat or changed in the meantime.
    Overtaken,
    /// The API server or the store rejected the write. The next check retries it.
    Failed,
}

/// The monitor's metrics.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    clusters: Family<ByReady, Gauge>,
    max_heartbeat_age: Seconds,
    transitions: Family<ByTransition, Counter>,
    lateness: Seconds,
    lateness_total: Counter<f64, AtomicU64>,
    check_duration: CheckDuration,
    writes: Family<ByResult, Counter>,
}

/// The histogram of the time that one check of all clusters takes.
#[derive(Clone, Debug)]
struct CheckDuration(Histogram);

impl Default for CheckDuration {
    fn default() -> Self {
        Self(Histogram::new([0.000_1, 0.001, 0.01, 0.1, 1.0]))
    }
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        // Export the series that alerts use from the start, because a series that first appears at 1 shows no increase.
        let to_unknown = ByTransition::of(Ready::True, Ready::Unknown);
        self.transitions.get_or_create(&to_unknown).inc_by(0);
        registry.register(
            "evenkeel_clusters",
            "Clusters by the status of their Ready condition",
            self.clusters.clone(),
        );
        registry.register_with_unit(
            "evenkeel_cluster_silence_max",
            "Age of the oldest last heartbeat among pull-mode clusters, at most the time since this replica became leader",
            Unit::Seconds,
            self.max_heartbeat_age.clone(),
        );
        registry.register(
            "evenkeel_cluster_ready_transitions",
            "Transitions of clusters' Ready conditions, by previous and new status",
            self.transitions.clone(),
        );
        registry.register_with_unit(
            "evenkeel_monitor_lateness",
            "Delay of the cluster monitor's last timer tick",
            Unit::Seconds,
            self.lateness.clone(),
        );
        registry.register_with_unit(
            "evenkeel_monitor_pauses",
            "Time for which this process was stalled, which does not count towards heartbeat age",
            Unit::Seconds,
            self.lateness_total.clone(),
        );
        registry.register_with_unit(
            "evenkeel_monitor_pass",
            "Duration of the cluster monitor's check of all clusters",
            Unit::Seconds,
            self.check_duration.0.clone(),
        );
        registry.register(
            "evenkeel_monitor_writes",
            "Attempts to set a cluster's Ready condition to Unknown, by result (Overtaken: a heartbeat or another write came first)",
            self.writes.clone(),
        );
    }

    pub(super) fn record_tick(&self, lateness: Duration, pause: Duration) {
        self.lateness.set(lateness.as_secs_f64());
        self.lateness_total.inc_by(pause.as_secs_f64());
    }

    pub(super) fn record_check(&self, counts: &HealthCounts, took: Duration) {
        for (ready, count) in [
            (Ready::Never, counts.never),
            (Ready::True, counts.ready),
            (Ready::False, counts.not_ready),
            (Ready::Unknown, counts.unknown),
        ] {
            let count = i64::try_from(count).unwrap_or(i64::MAX);
            let ready = ready.into();
            self.clusters.get_or_create(&ByReady { ready }).set(count);
        }
        self.max_heartbeat_age
            .set(counts.max_heartbeat_age.as_secs_f64());
        self.check_duration.0.observe(took.as_secs_f64());
    }

    pub(super) fn record_transition(&self, from: Ready, to: Ready) {
        self.transitions
            .get_or_create(&ByTransition::of(from, to))
            .inc();
    }

    pub(super) fn record_write(&self, result: WriteResult) {
        self.writes.get_or_create(&ByResult { result }).inc();
    }
}
