//! Wraps a cloud client to add a timeout to every call, record metrics, and collect the feedback that schedules later
//! reconciles, such as throttling and rejected credentials.

use std::{future::Future, sync::Arc, time::Duration};

use evenkeel_hosted::{
    operation::Operation,
    provider::{
        Class, Cloud, CloudError, ClusterAccess, Observation, OperationLookup, Progress, Started,
        UpgradeReadiness,
    },
};
use evenkeel_shared::hosted::Provider;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::metrics::Metrics;

/// The timeout of one call. A call may make many requests, because it reads every page of a list.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_mins(1);

/// How the cloud responded during one reconcile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CloudFeedback {
    /// Whether any call finished before its timeout, successfully or not.
    pub responded: bool,
    /// Whether any call timed out.
    pub timed_out: bool,
    /// Whether the cloud throttled a call.
    pub throttled: bool,
    /// The `Retry-After` of that call, if it had one.
    pub throttled_for: Option<Duration>,
    /// Whether the cloud rejected the credential.
    pub credential_rejected: bool,
    /// The longest `Retry-After` of any response.
    pub retry_after: Option<Duration>,
    /// Whether the cluster was read from the cloud.
    pub observed: bool,
}

/// The cloud client for one reconcile.
pub(crate) struct InstrumentedCloud {
    pub inner: Box<dyn Cloud>,
    pub provider: Provider,
    pub metrics: Metrics,
    pub feedback: Arc<Mutex<CloudFeedback>>,
}

impl InstrumentedCloud {
    /// Runs one call. A timeout is reported as an error of `class`.
    async fn call<T>(
        &self,
        call: &'static str,
        class: Class,
        future: impl Future<Output = Result<T, CloudError>>,
    ) -> Result<T, CloudError> {
        let began = Instant::now();
        let in_time = tokio::time::timeout(CALL_TIMEOUT, future).await;
        let responded = in_time.is_ok();
        let response = in_time.unwrap_or_else(|_| {
            Err(CloudError {
                class,
                code: "timeout".into(),
                message: format!(
                    "no response from the cloud to {call} within {} s",
                    CALL_TIMEOUT.as_secs()
                ),
                retry_after: None,
            })
        });
        let error = response.as_ref().err();
        let outcome = match error {
            None => "ok",
            Some(_) if !responded => "timeout",
            Some(error) => class_name(&error.class),
        };
        self.metrics
            .record_call(self.provider, call, outcome, began.elapsed());
        let mut feedback = self.feedback.lock();
        feedback.responded |= responded;
        feedback.timed_out |= !responded;
        if let Some(error) = error {
            feedback.retry_after = feedback.retry_after.max(error.retry_after);
            match error.class {
                Class::Throttled => {
                    feedback.throttled = true;
                    feedback.throttled_for = error.retry_after;
                }
                Class::Credentials => feedback.credential_rejected = true,
                _ => {}
            }
        }
        response
    }
}

/// Returns the `outcome` metric label for an error class.
fn class_name(class: &Class) -> &'static str {
    match class {
        Class::Credentials => "credentials",
        Class::Forbidden(_) => "forbidden",
        Class::NotFound => "not_found",
        Class::Exists => "exists",
        Class::Busy => "busy",
        Class::Stale => "stale",
        Class::Throttled => "throttled",
        Class::Invalid => "invalid",
        Class::Quota => "quota",
        Class::Unavailable => "unavailable",
        Class::Unanswered => "unanswered",
    }
}

#[deny(
    clippy::missing_trait_methods,
    reason = "a default would hide what the client does"
)]
impl Cloud for InstrumentedCloud {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        async {
            let seen = self.inner.observe();
            let seen = self.call("observe", Class::Unavailable, seen).await;
            self.feedback.lock().observed |= seen.is_ok();
            seen
        }
        .boxed()
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        let started = self.inner.start(operation, seen, token);
        self.call("start", Class::Unanswered, started).boxed()
    }

    fn start_despite_findings<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        let started = self.inner.start_despite_findings(operation, seen, token);
        self.call("start", Class::Unanswered, started).boxed()
    }

    fn upgrade_readiness(&self) -> BoxFuture<'_, Result<UpgradeReadiness, CloudError>> {
        (self.call(
            "upgrade_readiness",
            Class::Unavailable,
            self.inner.upgrade_readiness(),
        ))
        .boxed()
    }

    fn running_version(&self, seen: &Observation, pool: &str) -> Option<String> {
        self.inner.running_version(seen, pool)
    }

    fn poll<'a>(
        &'a self,
        operation: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        let progress = self.inner.poll(operation, id);
        self.call("poll", Class::Unavailable, progress).boxed()
    }

    fn find<'a>(
        &'a self,
        operation: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>> {
        let found = self.inner.find(operation, token);
        self.call("find", Class::Unavailable, found).boxed()
    }

    fn deletion_blockers(&self) -> BoxFuture<'_, Result<Vec<String>, CloudError>> {
        let blockers = self.inner.deletion_blockers();
        self.call("deletion_blockers", Class::Unavailable, blockers)
            .boxed()
    }

    fn clean_up(&self) -> BoxFuture<'_, ()> {
        (tokio::time::timeout(CALL_TIMEOUT, self.inner.clean_up()).map(drop)).boxed()
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        let account = self.inner.account();
        self.call("account", Class::Unavailable, account).boxed()
    }

    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>> {
        let access = self.inner.access();
        self.call("access", Class::Unavailable, access).boxed()
    }
}
