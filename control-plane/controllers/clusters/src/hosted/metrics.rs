//! Metrics of hosted clusters, by provider.

use std::{sync::Arc, time::Duration};

use evenkeel_api::auth::Clock;
use evenkeel_shared::hosted::Provider;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::{
        counter::Counter,
        family::{Family, MetricConstructor},
        gauge::Gauge,
        histogram::Histogram,
    },
    registry::{Registry, Unit},
};

use super::state::SyncStates;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByCall {
    provider: &'static str,
    call: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByOutcome {
    provider: &'static str,
    call: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    provider: &'static str,
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByProvider {
    provider: &'static str,
}

#[derive(Clone, Debug)]
struct Latency;

impl MetricConstructor<Histogram> for Latency {
    fn new_metric(&self) -> Histogram {
        Histogram::new([0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0])
    }
}

/// The metrics that reconciles update.
#[derive(Clone, Debug)]
pub struct Metrics {
    calls: Family<ByOutcome, Counter>,
    latency: Family<ByCall, Histogram, Latency>,
    throttles: Family<ByProvider, Counter>,
    events: Family<ByReason, Counter>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            calls: Family::default(),
            latency: Family::new_with_constructor(Latency),
            throttles: Family::default(),
            events: Family::default(),
        }
    }
}

impl Metrics {
    /// Registers these metrics and a collector that reads `states` at scrape time.
    pub fn register(&self, registry: &mut Registry, states: Arc<SyncStates>, clock: Clock) {
        registry.register(
            "evenkeel_hosted_calls",
            "Cloud API calls by outcome; one call may make several HTTP requests",
            self.calls.clone(),
        );
        registry.register_with_unit(
            "evenkeel_hosted_call",
            "Duration of cloud API calls",
            Unit::Seconds,
            self.latency.clone(),
        );
        registry.register(
            "evenkeel_hosted_throttles",
            "Reconciles in which the cloud throttled a call",
            self.throttles.clone(),
        );
        registry.register(
            "evenkeel_hosted_events",
            "Events about hosted clusters, by reason: Adopted, Conflict, Pushed, PushSucceeded, PushFailed and others",
            self.events.clone(),
        );
        registry.register_collector(Box::new(StateCollector { states, clock }));
    }

    pub(super) fn record_call(
        &self,
        provider: Provider,
        call: &'static str,
        outcome: &'static str,
        took: Duration,
    ) {
        let provider = provider.name();
        let labels = ByOutcome {
            provider,
            call,
            outcome,
        };
        self.calls.get_or_create(&labels).inc();
        self.latency
            .get_or_create(&ByCall { provider, call })
            .observe(took.as_secs_f64());
    }

    pub(super) fn record_throttle(&self, provider: Provider) {
        let provider = provider.name();
        self.throttles.get_or_create(&ByProvider { provider }).inc();
    }

    pub(super) fn record_event(&self, provider: Provider, reason: &'static str) {
        let provider = provider.name();
        self.events
            .get_or_create(&ByReason { provider, reason })
            .inc();
    }
}

/// Sums up the state of all hosted clusters at scrape time.
struct StateCollector {
    states: Arc<SyncStates>,
    clock: Clock,
}

impl std::fmt::Debug for StateCollector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateCollector").finish_non_exhaustive()
    }
}

impl Collector for StateCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let sums = self.states.totals((self.clock)());
        let (clusters, conflicts, ages) = (
            Family::<ByProvider, Gauge>::default(),
            Family::<ByProvider, Gauge>::default(),
            Family::<ByProvider, Gauge>::default(),
        );
        for (provider, sum) in sums {
            let by = ByProvider {
                provider: provider.name(),
            };
            let gauge = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
            clusters.get_or_create(&by).set(gauge(sum.clusters));
            conflicts
                .get_or_create(&by)
                .set(gauge(sum.conflicting_fields));
            let age = i64::try_from(sum.oldest.as_secs()).unwrap_or(i64::MAX);
            ages.get_or_create(&by).set(age);
        }
        let parts = [
            (
                "evenkeel_hosted_clusters",
                "Number of HostedClusters",
                None,
                clusters,
            ),
            (
                "evenkeel_hosted_conflicts",
                "Fields that were changed to different values in the spec and in the cloud, and are not synced",
                None,
                conflicts,
            ),
            (
                "evenkeel_hosted_oldest_refresh_age",
                "Longest time since any hosted cluster was read from its cloud, or since it was first seen if it was never read",
                Some(Unit::Seconds),
                ages,
            ),
        ];
        for (name, help, unit, family) in parts {
            let kind = family.metric_type();
            let metric = encoder.encode_descriptor(name, help, unit.as_ref(), kind)?;
            family.encode(metric)?;
        }
        Ok(())
    }
}
