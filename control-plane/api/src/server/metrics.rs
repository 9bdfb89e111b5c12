//! The API server's Prometheus metrics.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::Registry,
};

/// The labels of the request counter. `resource` is empty if the path names no served resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct RequestLabels {
    pub verb: &'static str,
    pub group: &'static str,
    pub resource: &'static str,
    pub code: u16,
}

/// The labels of the in-flight gauge. `lane` is the priority level.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct PriorityLabels {
    pub lane: &'static str,
}

/// The labels of the counter of rejected requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct RejectionLabels {
    pub lane: &'static str,
    /// `full` if the priority level was saturated; `concurrency` or `rate` if a per-user limit was exceeded.
    pub reason: &'static str,
}

/// The labels of the latency histogram.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct LatencyLabels {
    pub verb: &'static str,
    pub group: &'static str,
    pub resource: &'static str,
}

/// The latency buckets in seconds, from a Lease renewal to a read that waits for a resourceVersion.
const BUCKETS: [f64; 11] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 2.0, 10.0,
];

#[derive(Clone)]
pub(crate) struct Metrics {
    pub requests: Family<RequestLabels, Counter>,
    pub request_duration: Family<LatencyLabels, Histogram, fn() -> Histogram>,
    pub in_flight: Family<PriorityLabels, Gauge>,
    pub rejected_requests: Family<RejectionLabels, Counter>,
    pub watches: Gauge,
    pub connections: Gauge,
    pub rejected_connections: Counter,
    pub failed_handshakes: Counter,
    pub received_bytes: Counter<u64, AtomicU64>,
    pub sent_bytes: Counter<u64, AtomicU64>,
}

impl Metrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            requests: Family::default(),
            request_duration: Family::new_with_constructor(|| Histogram::new(BUCKETS)),
            in_flight: Family::default(),
            rejected_requests: Family::default(),
            watches: Gauge::default(),
            connections: Gauge::default(),
            rejected_connections: Counter::default(),
            failed_handshakes: Counter::default(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
        };
        registry.register(
            "evenkeel_api_requests",
            "Requests by verb, resource and status code",
            metrics.requests.clone(),
        );
        registry.register(
            "evenkeel_api_request_seconds",
            "Time until the response headers are sent, in seconds, excluding watches",
            metrics.request_duration.clone(),
        );
        registry.register(
            "evenkeel_api_requests_in_flight",
            "In-flight requests by priority level (lane), excluding watches",
            metrics.in_flight.clone(),
        );
        registry.register(
            "evenkeel_api_requests_refused",
            "Requests rejected with 429, by priority level (lane) and reason: the level was full, or a user exceeded its concurrency or rate limit",
            metrics.rejected_requests.clone(),
        );
        registry.register(
            "evenkeel_api_watches",
            "Open watches",
            metrics.watches.clone(),
        );
        registry.register(
            "evenkeel_api_connections",
            "Open connections",
            metrics.connections.clone(),
        );
        registry.register(
            "evenkeel_api_connections_refused",
            "Connections closed because too many were open",
            metrics.rejected_connections.clone(),
        );
        registry.register(
            "evenkeel_api_tls_handshakes_failed",
            "TLS handshakes that failed or timed out",
            metrics.failed_handshakes.clone(),
        );
        registry.register(
            "evenkeel_api_received_bytes",
            "Bytes of request bodies",
            metrics.received_bytes.clone(),
        );
        registry.register(
            "evenkeel_api_sent_bytes",
            "Bytes of response bodies",
            metrics.sent_bytes.clone(),
        );
        metrics
    }
}
