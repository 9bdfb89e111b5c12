//! The agent's heartbeat: a Lease in the control plane, which is renewed regardless of the member's health.

use std::{
    future::Future,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use evenkeel_member::{
    backoff::{Backoff, jittered},
    client::{ApiClient, RequestError},
    clock,
};
use evenkeel_shared::names::CLUSTER_NAMESPACE;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    metrics::{self, Metrics},
    transport::Channel,
};

/// The maximum jitter, as a fraction of the renewal interval.
const JITTER: f64 = 0.04;
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);

/// A Lease that can be renewed, and the connection over which it is renewed.
pub(crate) trait LeaseClient {
    /// Waits out any reconnect backoff. The returned token is cancelled when the agent leaves the current server.
    fn server(&self) -> impl Future<Output = CancellationToken> + Send;

    fn renew(&self, now: Timestamp) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Switches to another server, if one is available, because the current one does not accept renewals.
    fn switch_server(&self);

    /// Returns whether a download has kept the link busy since some time, so that answers are late through no fault of the server.
    fn is_congested_since(&self, _since: Instant) -> bool {
        false
    }
}

/// The member's Lease.
pub(crate) struct ClusterLease {
    channel: Option<Channel>,
    control: ApiClient,
    cluster: String,
    /// The UID of the Cluster that owns the Lease.
    owner: String,
    duration: Duration,
    /// Whether the last renewal has succeeded, so that the next has to send only its time.
    is_described: AtomicBool,
}

impl ClusterLease {
    pub(crate) fn new(
        channel: Option<Channel>,
        control: ApiClient,
        cluster: String,
        owner: String,
        duration: Duration,
    ) -> Self {
        Self {
            channel,
            control,
            cluster,
            owner,
            duration,
            is_described: AtomicBool::new(false),
        }
    }

    fn spec(&self, now: Timestamp) -> Value {
        json!({
            "holderIdentity": self.cluster,
            "leaseDurationSeconds": self.duration.as_secs(),
            "renewTime": format!("{now:.6}"),
        })
    }
}

impl LeaseClient for ClusterLease {
    async fn server(&self) -> CancellationToken {
        match &self.channel {
            Some(channel) => channel.server().await,
            None => CancellationToken::new(),
        }
    }

    fn switch_server(&self) {
        if let Some(channel) = &self.channel {
            channel.switch_server();
        }
    }

    fn is_congested_since(&self, since: Instant) -> bool {
        self.control.has_downloaded_since(since)
    }

    async fn renew(&self, now: Timestamp) -> Result<(), RequestError> {
        let leases = format!("/apis/coordination.k8s.io/v1/namespaces/{CLUSTER_NAMESPACE}/leases");
        let path = format!("{leases}/{}", self.cluster);
        let spec = self.spec(now);
        let patch = if self.is_described.swap(false, Ordering::Relaxed) {
            json!({"spec": {"renewTime": spec["renewTime"]}})
        } else {
            json!({ "spec": spec })
        };
        let renewed = self.control.update(&path, &patch).await;
        self.is_described.store(renewed.is_ok(), Ordering::Relaxed);
        match renewed {
            Err(failure) if failure.is_not_found() => {
                let lease = json!({
                    "apiVersion": "coordination.k8s.io/v1",
                    "kind": "Lease",
                    "metadata": {
                        "name": self.cluster,
                        "ownerReferences": [{
                            "apiVersion": "cluster.karmada.io/v1alpha1",
                            "kind": "Cluster",
                            "name": self.cluster,
                            "uid": self.owner,
                        }],
                    },
                    "spec": spec,
                });
                self.control.create::<_, Value>(&leases, &lease).await?;
                Ok(())
            }
            Err(failure) => {
                // Renewals are cheap for a server, so a 503 means that this replica is isolated from the others.
                if failure.code() == Some(503) {
                    self.switch_server();
                }
                Err(failure)
            }
            Ok(_) => Ok(()),
        }
    }
}

/// A Lease that calls a function with the first renewal after a failed one. The control plane then takes the cluster's reports for
/// current, so those that failed meanwhile must not wait out their backoff.
pub(crate) struct OnRecovery<L, F> {
    lease: L,
    notify: F,
    /// Whether the last renewal has not succeeded. One that hangs is cancelled without a result.
    is_failing: AtomicBool,
}

impl<L, F> OnRecovery<L, F> {
    pub(crate) const fn new(lease: L, notify: F) -> Self {
        Self {
            lease,
            notify,
            is_failing: AtomicBool::new(false),
        }
    }
}

impl<L: LeaseClient + Sync, F: Fn() + Sync> LeaseClient for OnRecovery<L, F> {
    async fn server(&self) -> CancellationToken {
        self.lease.server().await
    }

    async fn renew(&self, now: Timestamp) -> Result<(), RequestError> {
        let was_failing = self.is_failing.swap(true, Ordering::Relaxed);
        self.lease.renew(now).await?;
        self.is_failing.store(false, Ordering::Relaxed);
        if was_failing {
            (self.notify)();
        }
        Ok(())
    }

    fn switch_server(&self) {
        self.lease.switch_server();
    }

    fn is_congested_since(&self, since: Instant) -> bool {
        self.lease.is_congested_since(since)
    }
}

/// Renews the Lease now and every `interval` until the task is aborted, and retries failures within the interval. It also renews
/// right after a server switch, because the previous server may not have relayed the last heartbeat. A renewal that hangs for a
/// whole interval triggers a switch, so that two stalled servers in a row still fit into the grace period.
pub(crate) async fn run_heartbeat(lease: impl LeaseClient, interval: Duration, metrics: &Metrics) {
    let mut backoff = Backoff::new(INITIAL_BACKOFF.min(interval / 8), interval / 4);
    loop {
        let server = lease.server().await;
        let started = Instant::now();
        let next = started + jittered(interval, JITTER);
        let result = tokio::time::timeout(interval, lease.renew(clock::now())).await;
        let failure = match result {
            Ok(Ok(())) => {
                metrics.lease_renewals.get_or_create(&metrics::OK).inc();
                backoff.reset();
                let sleep = tokio::time::sleep_until(next);
                server.run_until_cancelled(sleep).await;
                continue;
            }
            Ok(Err(failure)) => failure,
            Err(_) => {
                if !server.is_cancelled() && !lease.is_congested_since(started + interval / 2) {
                    lease.switch_server();
                }
                RequestError::Late(interval)
            }
        };
        metrics.lease_renewals.get_or_create(&metrics::FAILED).inc();
        tracing::debug!(error = %failure, "failed to renew Lease");
        tokio::time::sleep(backoff.wait()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    /// Records the time of each renewal. Renewals before `until` fail or hang.
    #[derive(Clone, Default)]
    struct Recorder {
        renewals: Arc<Mutex<Vec<Duration>>>,
        until: Duration,
        hangs: bool,
        server: Arc<Mutex<CancellationToken>>,
    }

    struct Started(Recorder, Instant);

    impl LeaseClient for Started {
        async fn server(&self) -> CancellationToken {
            self.0.server.lock().clone()
        }

        fn switch_server(&self) {
            std::mem::take(&mut *self.0.server.lock()).cancel();
        }

        async fn renew(&self, _: Timestamp) -> Result<(), RequestError> {
            let at = self.1.elapsed();
            self.0.renewals.lock().push(at);
            if at >= self.0.until {
                return Ok(());
            }
            if self.0.hangs {
                std::future::pending::<()>().await;
            }
            Err(RequestError::Silent("connection refused".to_owned()))
        }
    }

    async fn run(recorder: Recorder, for_: Duration) -> (Vec<Duration>, Metrics) {
        let renewals = Arc::clone(&recorder.renewals);
        let metrics = Metrics::default();
        let lease = Started(recorder, Instant::now());
        let heartbeat = run_heartbeat(lease, Duration::from_secs(10), &metrics);
        let _ = tokio::time::timeout(for_, heartbeat).await;
        let renewals = renewals.lock().clone();
        (renewals, metrics)
    }

    #[tokio::test(start_paused = true)]
    async fn renews_at_once_and_then_every_interval() {
        let (renewals, _) = run(Recorder::default(), Duration::from_mins(10)).await;
        assert_eq!(renewals[0], Duration::ZERO);
        assert!((58..=60).contains(&renewals.len()), "{}", renewals.len());
        for pair in renewals.windows(2) {
            let gap = pair[1].saturating_sub(pair[0]).as_secs_f64();
            assert!((10.0..=10.5).contains(&gap), "{gap}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_retried_within_the_interval() {
        let recorder = Recorder {
            until: Duration::from_secs(25),
            ..Recorder::default()
        };
        let (renewals, metrics) = run(recorder, Duration::from_secs(40)).await;
        let first: Vec<_> = renewals.iter().filter(|at| at.as_secs() < 10).collect();
        assert!(first.len() >= 4, "{renewals:?}");
        let worked = renewals.iter().find(|at| at.as_secs() >= 25).unwrap();
        assert!(worked.as_secs_f64() < 28.0, "{renewals:?}");
        let failed = metrics.lease_renewals.get_or_create(&metrics::FAILED).get();
        assert!(failed >= 8, "{failed}");
        assert!(metrics.lease_renewals.get_or_create(&metrics::OK).get() >= 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_an_outage_is_announced_once() {
        for (until, hangs, expected) in [(0, false, 0), (25, false, 1), (25, true, 1)] {
            let recorder = Recorder {
                until: Duration::from_secs(until),
                hangs,
                ..Recorder::default()
            };
            let (count, metrics) = (Mutex::new(0), Metrics::default());
            let lease = OnRecovery::new(Started(recorder, Instant::now()), || *count.lock() += 1);
            let heartbeat = run_heartbeat(lease, Duration::from_secs(10), &metrics);
            let _ = tokio::time::timeout(Duration::from_mins(2), heartbeat).await;
            assert_eq!(*count.lock(), expected);
        }
    }

    /// The agent must renew right after a server switch. If the first server dies with an unrelayed heartbeat and the second one
    /// stalls, a delay of one interval is enough to mark a live cluster Unknown.
    #[tokio::test(start_paused = true)]
    async fn renews_immediately_after_a_server_switch() {
        let recorder = Recorder::default();
        let server = Arc::clone(&recorder.server);
        let switch = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            std::mem::take(&mut *server.lock()).cancel();
        };
        let ((renewals, _), ()) = tokio::join!(run(recorder, Duration::from_secs(12)), switch);
        let renewals: Vec<_> = renewals.iter().map(Duration::as_secs).collect();
        assert_eq!(renewals, [0, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_renewal_switches_servers() {
        let recorder = Recorder {
            until: Duration::from_secs(5),
            hangs: true,
            ..Recorder::default()
        };
        let first = recorder.server.lock().clone();
        let (renewals, _) = run(recorder, Duration::from_secs(12)).await;
        assert!(first.is_cancelled());
        assert_eq!(renewals.len(), 2, "{renewals:?}");
        assert!(renewals[1] < Duration::from_secs(11), "{renewals:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_renewal_times_out() {
        let recorder = Recorder {
            until: Duration::from_secs(15),
            hangs: true,
            ..Recorder::default()
        };
        let (renewals, metrics) = run(recorder, Duration::from_mins(1)).await;
        assert!(
            metrics.lease_renewals.get_or_create(&metrics::OK).get() >= 3,
            "{renewals:?}"
        );
    }
}
