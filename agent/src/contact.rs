//! Finds out whether a standby reaches the control plane. It asks until that has worked once, and then only while its leader is cut off.

use std::{sync::Arc, time::Duration};

use evenkeel_member::backoff::jittered;
use tokio::time::{Instant, timeout};

use crate::{
    identity::{Bootstrapper, IdentityStore},
    metrics::Metrics,
    readiness::Readiness,
};

/// The election waits for a probe, so that is short.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A leader reconnects within this time after an outage of the control plane, which is no reason to replace it.
const STEADY: Duration = Duration::from_secs(8);

pub(crate) struct Contact {
    bootstrapper: Bootstrapper,
    store: IdentityStore,
    /// Whether a probe has ever succeeded, or else the last error.
    outcome: Result<(), String>,
    reached_since: Option<Instant>,
    retry_at: Instant,
}

impl Contact {
    pub(crate) fn new(bootstrapper: &Bootstrapper, store: &IdentityStore) -> Self {
        Self {
            bootstrapper: Bootstrapper {
                readiness: Arc::new(Readiness::new(Metrics::default())),
                ..bootstrapper.clone()
            },
            store: store.clone(),
            outcome: Err("the control plane has not been reached yet".to_owned()),
            reached_since: None,
            retry_at: Instant::now(),
        }
    }

    /// Probes if that is due. Returns whether the leader is cut off, while this replica has reached the control plane for a while.
    pub(crate) async fn is_better_placed(&mut self, is_leader_cut_off: bool) -> bool {
        let since = self.reached_since.take().filter(|_| is_leader_cut_off);
        if (self.outcome.is_ok() && !is_leader_cut_off) || Instant::now() < self.retry_at {
            return false;
        }
        let error = match timeout(PROBE_TIMEOUT, self.bootstrapper.probe(&self.store)).await {
            Ok(Ok(())) => {
                self.outcome = Ok(());
                self.reached_since = since.or(is_leader_cut_off.then(Instant::now));
                return since.is_some_and(|since| since.elapsed() >= STEADY);
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {PROBE_TIMEOUT:?}"),
        };
        self.retry_at = Instant::now() + jittered(RETRY_DELAY, 1.0);
        if self.outcome.is_err() {
            self.outcome = Err(format!("failed to reach the control plane: {error}"));
        }
        false
    }

    /// Fails until the control plane has been reached once, so that an upgrade with a wrong address or pin replaces no working pod.
    pub(crate) fn readiness(&self) -> Result<(), String> {
        self.outcome.clone()
    }
}
