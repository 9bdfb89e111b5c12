//! A replica that etcd does not answer, or has no room for. What its agents tell it reaches nobody: they are sent to another one,
//! whose word counts.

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

/// How often it is looked whether etcd answers.
const LOOK: Duration = Duration::from_millis(500);
/// An etcd that elects a leader, or waits for its disk, is silent for a few seconds: no reason to send anybody away.
const SHORTEST: Duration = Duration::from_secs(5);

/// See the [module](self).
#[derive(Clone)]
pub struct Isolation {
    store: Store,
    patience: Duration,
    shown: Gauge,
    /// Nobody can learn whom this process hears.
    mute: Arc<AtomicBool>,
}

impl Isolation {
    /// Of a grace period three quarters are left for agents to be heard elsewhere.
    pub fn new(store: Store, knobs: &Knobs) -> Self {
        Self {
            store,
            patience: (knobs.grace / 4).max(SHORTEST),
            shown: Gauge::default(),
            mute: Arc::default(),
        }
    }

    /// Whether others can learn whom this process hears. One that cannot tell them serves everything but heartbeats.
    pub fn set_mute(&self, mute: bool) {
        self.mute.store(mute, Ordering::Release);
    }

    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "evenkeel_isolated",
            "Whether etcd does not answer this process, which then sends agents to others",
            self.shown.clone(),
        );
    }

    /// For readiness.
    ///
    /// # Errors
    /// Since when it is cut off.
    pub fn check(&self) -> Result<(), String> {
        let silence = self.store.silence();
        if silence < self.patience {
            return Ok(());
        }
        let silence = humantime::format_duration(Duration::from_secs(silence.as_secs()));
        Err(format!("etcd has not answered for {silence}"))
    }

    /// Ends all connections whenever this process is cut off, until `stop`.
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
                Ok(()) => tracing::info!("etcd answers again: agents are heard here"),
                Err(why) => {
                    tracing::warn!(%why, "agents and clients are sent to other replicas");
                    server.dismiss();
                }
            }
        }
    }
}

impl Admission for Isolation {
    /// Heartbeats are kept in memory, and would be taken without anybody else hearing of them.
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
            Err("etcd takes no writes".to_owned())
        } else {
            self.check()
        };
        heard.map_err(|why| {
            Failure::unavailable(format!(
                "{why}: this replica can tell nobody that it hears you"
            ))
        })
    }
}
