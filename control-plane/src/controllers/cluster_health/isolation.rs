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
    status::Failure,
};
use evenkeel_shared::names;
use evenkeel_store::Store;
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::evaluate::Knobs;

/// The interval between checks of etcd's responsiveness.
const LOOK: Duration = Duration::from_millis(500);
/// The minimum isolation timeout. etcd can stall for a few seconds during a leader election or a slow disk write.
const SHORTEST: Duration = Duration::from_secs(5);

/// Detects that this replica is cut off from etcd, and rejects Lease writes while it is.
#[derive(Clone)]
pub struct Isolation {
    store: Store,
    patience: Duration,
    shown: Gauge,
    /// Whether this replica is unable to relay its heartbeats.
    mute: Arc<AtomicBool>,
}

impl Isolation {
    /// Sets the timeout to a quarter of the grace period, which leaves agents the rest to reach another replica.
    pub fn new(store: Store, knobs: &Knobs) -> Self {
        Self {
            store,
            patience: (knobs.grace / 4).max(SHORTEST),
            shown: Gauge::default(),
            mute: Arc::default(),
        }
    }

    /// Sets whether relaying has failed. While it has, this replica serves every request except heartbeats.
    pub fn set_mute(&self, mute: bool) {
        self.mute.store(mute, Ordering::Release);
    }

    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "evenkeel_isolated",
            "1 while this replica gets no response from etcd and rejects heartbeats, otherwise 0",
            self.shown.clone(),
        );
    }

    /// Checks that etcd is responding. This is one of the readiness checks.
    ///
    /// # Errors
    /// Returns a message that says how long etcd has been unresponsive.
    pub fn check(&self) -> Result<(), String> {
        let silence = self.store.silence();
        if silence < self.patience {
            return Ok(());
        }
        let silence = humantime::format_duration(Duration::from_secs(silence.as_secs()));
        Err(format!("etcd has not responded for {silence}"))
    }

    /// Closes all client connections each time this replica becomes isolated, until `stop` is cancelled.
    pub async fn run(self, server: Arc<Server>, stop: CancellationToken) {
        let mut was_isolated = false;
        let mut looks = tokio::time::interval(LOOK);
        while stop.run_until_cancelled(looks.tick()).await.is_some() {
            let standing = self.check();
            if standing.is_err() == was_isolated {
                continue;
            }
            was_isolated = standing.is_err();
            self.shown.set(i64::from(was_isolated));
            match standing {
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
    ) -> Result<(), Failure> {
        if attributes.resource != "leases" || attributes.namespace != names::CLUSTER_NAMESPACE {
            return Ok(());
        }
        let heard = if self.mute.load(Ordering::Acquire) {
            Err("writes to etcd are failing".to_owned())
        } else {
            self.check()
        };
        heard.map_err(|why| {
            Failure::unavailable(format!(
                "{why}: this replica cannot relay heartbeats to the leader, use another replica"
            ))
        })
    }
}
