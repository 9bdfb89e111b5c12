//! The interface between the reconciler and a cloud provider. A [`Cloud`] only reads, sends and polls; the reconciler decides.
//!
//! The reconciler runs an operation in these steps:
//!
//! 1. It calls [`Cloud::observe`], whose [`Observation::preconditions`] are sent with the request.
//! 2. It stores the operation and its idempotency token in the status.
//! 3. It calls [`Cloud::start`] and stores the operation ID from the response.
//! 4. It calls [`Cloud::poll`] until the operation ends. If the response in step 3 was lost ([`Class::Unanswered`], or a
//!    crash before the ID was stored), [`Cloud::find`] checks whether the cloud received the request. Only if it did not
//!    does the reconciler plan again, from a fresh observation and with a new token.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use evenkeel_shared::hosted::Provider;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::operation::Operation;

/// The config and credential of one cluster, from which [`Clouds::connect`] builds a client.
#[derive(Clone)]
pub struct Target {
    /// The cloud provider.
    pub provider: Provider,
    /// The config from the spec, which has the cluster's name, its location and the cloud's endpoints.
    pub config: Value,
    /// The data of the Secret that the config names. `None` selects the control plane's ambient credentials.
    pub credential: Option<BTreeMap<String, Vec<u8>>>,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Target")
            .field("provider", &self.provider)
            .field("cluster", &self.provider.cluster_name(&self.config))
            .finish_non_exhaustive()
    }
}

/// A factory of cloud clients. Clients share connections, tokens and per-account, per-region rate limits, but only if they
/// use the same credential.
pub trait Clouds: Send + Sync {
    /// Builds the client for one cluster without sending a request. An unreadable credential is [`Class::Credentials`].
    fn connect(&self, target: &Target) -> Result<Box<dyn Cloud>, CloudError>;

    /// Returns the headers that authenticate a GET of `url`, which is a query to the cloud's managed Prometheus.
    fn query_headers<'a>(
        &'a self,
        target: &'a Target,
        url: &'a str,
    ) -> BoxFuture<'a, Result<Vec<(String, String)>, CloudError>>;
}

/// A cloud API client for one cluster. Each request has a timeout, but a method may send many requests, so the caller must
/// set an overall deadline.
pub trait Cloud: Send + Sync {
    /// Reads the cluster, following all pagination. Returns `None` if the cloud has no cluster of this name.
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>>;

    /// Starts an operation. `seen` is the observation that it was planned from, or `None` if the cluster does not exist.
    /// `token` is the idempotency token, if the cloud supports one; a new cluster also reports it as
    /// [`Observation::made_by`]. An operation that completes synchronously, such as tagging in EKS, returns
    /// [`Started::Done`].
    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>>;

    /// Returns the progress of an operation. `id` comes from [`Started::Running`].
    fn poll<'a>(
        &'a self,
        operation: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>>;

    /// Looks up a request whose response was lost, using the cloud's operation records and the cluster's current state.
    fn find<'a>(
        &'a self,
        operation: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>>;

    /// Returns what would make the cloud reject the cluster's deletion after its node pools are gone, each as a clause. A cloud
    /// that deletes a cluster in one operation has nothing to check.
    fn deletion_blockers(&self) -> BoxFuture<'_, Result<Vec<String>, CloudError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Deletes what was created for a cluster outside it, once the cluster is gone. A failure is only logged.
    fn clean_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns what the cloud says about upgrades of the cluster.
    fn upgrade_readiness(&self) -> BoxFuture<'_, Result<UpgradeReadiness, CloudError>> {
        Box::pin(std::future::ready(Ok(UpgradeReadiness::default())))
    }

    /// Returns the version that a pool runs, or the control plane if the name is empty, where [`Observation::upstream`] has only the
    /// requested one.
    fn running_version(&self, _seen: &Observation, _pool: &str) -> Option<String> {
        None
    }

    /// Like [`Self::start`], for an upgrade whose findings a user has confirmed.
    fn start_despite_findings<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        self.start(operation, seen, token)
    }

    /// Returns the account of the credential, in the form of [`Observation::account`].
    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>>;

    /// Returns the credentials for installing the agent: the API server's URL, its CA and a short-lived token.
    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>>;
}

/// The state of a cluster as its cloud reports it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observation {
    /// The AWS account, Azure subscription or Google Cloud project of the cluster. It is empty if not reported.
    pub account: String,
    /// An ID that distinguishes the cluster from earlier or later ones of the same name. It is empty if not reported.
    pub instance: String,
    /// The idempotency token of the request that created the cluster. It is empty if not reported.
    pub made_by: String,
    /// The cluster in the form of the config, including the identity fields. A reported field without a value must be `""`,
    /// `[]`, `{}` or `false` rather than absent, because the merge treats an absent field as not reported and so as
    /// unchanged.
    pub upstream: Value,
    /// Whether an operation is running, regardless of who started it.
    pub activity: Activity,
    /// Provider-specific data for requests that are planned from this observation: etags, fingerprints, resource versions,
    /// and the raw document if requests are built from it. It is opaque to the reconciler and never stored.
    pub preconditions: Value,
    /// The health issues that the cloud reports, verbatim.
    pub problems: Vec<String>,
    /// The pools that are in a failed state. In AKS, repeating the failed request ends it.
    pub failed_pools: Vec<String>,
    /// The `host:port` or URL of the API server. It is empty until the cluster has one.
    pub endpoint: String,
    /// The zones that each pool's nodes can run in, by pool name.
    pub pool_zones: BTreeMap<String, Vec<String>>,
}

/// What a cloud says about upgrades of a cluster.
#[derive(Clone, Debug, Default)]
pub struct UpgradeReadiness {
    /// The minor versions that the cloud offers the cluster.
    pub minors: BTreeSet<u64>,
    /// Whether a cluster that is older than all of those goes to the first in one step, with its pools.
    pub skips_unsupported: bool,
    pub findings: Vec<Finding>,
}

/// A cloud's objection to an upgrade.
#[derive(Clone, Debug, Default)]
pub struct Finding {
    pub name: String,
    pub message: String,
    /// The minor version that it is about, unless it is about any.
    pub minor: Option<u64>,
    /// The pool that it is about, or an empty string for the control plane.
    pub pool: String,
    /// Whether it becomes an objection only once that version is the next.
    pub is_warning: bool,
}

impl Finding {
    /// Returns the finding about a pool whose operating system the cloud offers only up to the minor version `last`.
    pub fn of_ended_system(pool: &str, system: &str, last: u64) -> Self {
        Self {
            name: format!("Operating system of pool {pool}"),
            message: format!("{system} ends with 1.{last}, so the pool needs another one first"),
            minor: Some(last + 1),
            pool: pool.to_owned(),
            is_warning: false,
        }
    }
}

/// Whether the cloud is running an operation on a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Activity {
    /// No operation is running.
    #[default]
    Idle,
    /// An operation is running. The string is the cloud's name for the state or the operation.
    Busy(String),
    /// The cluster's creation or last update failed, and the cloud will not recover by itself.
    Failed(String),
}

impl Activity {
    const STOPPED: &str = "the cluster is stopped";

    /// Returns the activity of a stopped cluster. Like a busy one, it accepts no change.
    pub fn stopped() -> Self {
        Self::Busy(Self::STOPPED.to_owned())
    }

    /// Returns whether the cluster is stopped. It can then only be started or deleted.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self, Self::Busy(what) if what == Self::STOPPED)
    }
}

/// The cloud's response to an accepted request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Started {
    /// The operation is running. [`Cloud::poll`] accepts this ID, even in another process.
    Running(String),
    /// The operation completed synchronously.
    Done,
}

/// The progress of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The operation is still running. The duration is the polling interval that the cloud requested, if any.
    Running(Option<Duration>),
    /// The operation succeeded.
    Succeeded,
    /// The operation failed with this message from the cloud.
    Failed(String),
}

/// The result of looking up a request whose response was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationLookup {
    /// The cloud received the request. The operation is running or has run under this ID.
    Running(String),
    /// The requested state has been reached.
    Done,
    /// The cloud never received the request.
    Nothing,
}

/// The credentials for a hosted cluster's API server.
#[derive(Clone)]
pub struct ClusterAccess {
    /// The URL of the API server.
    pub server: String,
    /// The CA bundle, in PEM format. If it is empty, the server's certificate is from a CA that the system trusts.
    pub ca: Vec<u8>,
    /// A bearer token.
    pub token: String,
}

impl fmt::Debug for ClusterAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("server", &self.server)
            .finish_non_exhaustive()
    }
}

/// An error from a cloud API. It is classified by its error code, never by its message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct CloudError {
    /// The class, which determines how the reconciler reacts.
    pub class: Class,
    /// The cloud's error code (`ResourceInUseException`), or a transport code such as `timeout` or `connect`.
    pub code: String,
    /// The cloud's message, with credentials redacted.
    pub message: String,
    /// The delay that the cloud requested before a retry, if any.
    pub retry_after: Option<Duration>,
}

/// The class of a cloud error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Class {
    /// The credential is missing, unreadable, revoked or expired. Requests are suspended until it changes.
    Credentials,
    /// The credential is valid but lacks this permission (`eks:UpdateNodegroupConfig`).
    Forbidden(String),
    /// The resource does not exist.
    NotFound,
    /// The resource already exists.
    Exists,
    /// A conflicting operation is running. The reconciler waits and does not count a failure.
    Busy,
    /// A precondition failed. The reconciler reads and plans again, and does not count a failure.
    Stale,
    /// The cloud's rate limit was exceeded.
    Throttled,
    /// The request is invalid and will fail again.
    Invalid,
    /// A quota of the account was exceeded.
    Quota,
    /// The cloud is unavailable or unreachable, and the request was not executed.
    Unavailable,
    /// The response was lost, so the request may or may not have been executed.
    Unanswered,
}
