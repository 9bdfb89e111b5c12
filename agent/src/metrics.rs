//! The agent's metrics. Names are `evenkeel_agent_…`; counters end in `_total` on the wire.

use std::sync::atomic::{AtomicI64, AtomicU64};

pub use evenkeel_member::metrics::{FAILED, OK, Outcome};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// All metrics of the agent.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// The metrics of Work delivery and status collection.
    pub member: evenkeel_member::metrics::Metrics,
    pub probes: Family<Outcome, Counter<u64, AtomicU64>>,
    pub lease_renewals: Family<Outcome, Counter<u64, AtomicU64>>,
    pub status_writes: Family<Outcome, Counter<u64, AtomicU64>>,
    pub control_plane_up: Gauge<i64, AtomicI64>,
    pub control_plane_losses: Counter,
    pub standby: Gauge<i64, AtomicI64>,
    pub member_up: Gauge<i64, AtomicI64>,
    pub certificate_expiry_seconds: Gauge<i64, AtomicI64>,
    pub certificate_renewals: Family<Outcome, Counter<u64, AtomicU64>>,
}

impl Metrics {
    /// Creates and registers the metrics.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let registry = registry.sub_registry_with_prefix("evenkeel_agent");
        let m = metrics.clone();
        m.member.register_counters(registry);
        m.member.register_sizes(registry);
        registry.register(
            "probes",
            "Health probes of the member cluster's API server, by outcome",
            m.probes,
        );
        registry.register(
            "lease_renewals",
            "Attempts to renew the cluster's heartbeat Lease, by outcome",
            m.lease_renewals,
        );
        registry.register(
            "status_writes",
            "Attempts to update the Cluster's status, by outcome",
            m.status_writes,
        );
        registry.register(
            "control_plane_up",
            "1 if the control plane is reachable, otherwise 0",
            m.control_plane_up,
        );
        registry.register(
            "control_plane_losses",
            "Times that the control plane became unreachable",
            m.control_plane_losses,
        );
        registry.register(
            "standby",
            "1 while another replica is the leader, otherwise 0",
            m.standby,
        );
        registry.register(
            "member_up",
            "1 if the last health probe of the member cluster's API server succeeded, otherwise 0",
            m.member_up,
        );
        registry.register(
            "certificate_expiry_seconds",
            "Expiry of the agent's client certificate, as a Unix timestamp in seconds",
            m.certificate_expiry_seconds,
        );
        registry.register(
            "certificate_renewals",
            "Attempts to renew the agent's client certificate, by outcome",
            m.certificate_renewals,
        );
        metrics
    }
}
