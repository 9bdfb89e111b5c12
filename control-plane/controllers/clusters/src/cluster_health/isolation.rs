//! Handles a replica that cannot reach etcd or cannot write to it. Such a replica cannot relay heartbeats to the leader, so it
//! rejects them, and its agents move to another replica.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use evenkeel_api::{
    Server,
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_shared::names;
use evenkeel_store::Store;
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::evaluate::MonitorConfig;

/// The interval between checks of etcd's responsiveness.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The minimum isolation timeout. etcd can stall for a few seconds during a leader election or a slow disk write.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Detects that this replica is cut off from etcd, and rejects Lease writes while it is.
#[derive(Clone)]
pub struct Isolation {
    store: Store,
    timeout: Duration,
    isolated_gauge: Gauge,
    /// Whether this replica is unable to relay its heartbeats.
    relay_failed: Arc<AtomicBool>,
}

impl Isolation {
    /// Sets the timeout to a quarter of the grace period, which leaves agents the rest to reach another replica.
    pub fn new(store: Store, config: &MonitorConfig) -> Self {
        Self {
            store,
            timeout: (config.grace / 4).max(MIN_TIMEOUT),
            isolated_gauge: Gauge::default(),
            relay_failed: Arc::default(),
        }
    }

    /// Sets whether relaying has failed. While it has, this replica serves every request except heartbeats.
    pub fn set_relay_failed(&self, relay_failed: bool) {
        self.relay_failed.store(relay_failed, Ordering::Release);
    }

    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "evenkeel_isolated",
            "1 while this replica gets no response from etcd and rejects heartbeats, otherwise 0",
            self.isolated_gauge.clone(),
        );
    }

    /// Checks that etcd is responding. This is one of the readiness checks.
    ///
    /// # Errors
    /// Returns a message that says how long etcd has been unresponsive.
    pub fn check(&self) -> Result<(), String> {
        let unresponsive_for = self.store.silence();
        if unresponsive_for < self.timeout {
            return Ok(());
        }
        let unresponsive_for =
            humantime::format_duration(Duration::from_secs(unresponsive_for.as_secs()));
        Err(format!("etcd has not responded for {unresponsive_for}"))
    }

    /// Closes all client connections each time this replica becomes isolated, until `stop` is cancelled.
    pub async fn run(self, server: Arc<Server>, stop: CancellationToken) {
        let mut was_isolated = false;
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let health = self.check();
            if health.is_err() == was_isolated {
                continue;
            }
            was_isolated = health.is_err();
            self.isolated_gauge.set(i64::from(was_isolated));
            match health {
                Ok(()) => tracing::info!("etcd is reachable again, accepting heartbeats"),
                Err(why) => {
                    tracing::warn!(%why, "cut off from etcd, closing connections so that clients move to other replicas");
                    server.dismiss();
                }
            }
        }
    }
}

impl Admission for Isolation {
    /// Rejects heartbeats that cannot be relayed. They are kept only in memory, so the leader would never learn of them.
    fn admit(
        &self,
        _: &UserInfo,
        attributes: &Attributes,
        _: Option<&Value>,
        _: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        if attributes.resource != "leases" || attributes.namespace != names::CLUSTER_NAMESPACE {
            return Ok(());
        }
        let health = if self.relay_failed.load(Ordering::Acquire) {
            Err("writes to etcd are failing".to_owned())
        } else {
            self.check()
        };
        health.map_err(|why| {
            StatusError::unavailable(format!(
                "{why}: this replica cannot relay heartbeats to the leader, use another replica"
            ))
        })
    }
}
