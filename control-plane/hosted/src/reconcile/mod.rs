//! One reconcile of a HostedCluster: poll the running operation, read the cloud, merge, write the object, start an operation.
//!
//! All state is stored in the object, so a reconcile can be interrupted at any point and the next one resumes:
//!
//! - The config is written before the base. Otherwise, after a crash between the two writes, a value that was about to be
//!   adopted would look like an edit of the spec, and the old value would be pushed over the console's.
//! - The values that an adoption replaces are stored before the config, so that an outdated file is recognized after a crash.
//! - An operation is stored before it is sent. After a crash, an operation without an ID is looked up first.

mod delete;
mod merging;
mod operation;
mod preview;
mod retry;
mod state;

use std::time::Duration;

use evenkeel_shared::hosted::{FINALIZER, Phase, Provider};
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};

pub use self::preview::preview;
use self::state::State;
use crate::{
    merge,
    operation::{MAX_OVERDUE_HOURS, Operation},
    plan,
    provider::{Activity, Class, Cloud, CloudError, Observation},
};

/// The polling interval of a running operation.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// The requeue delay while the cloud is busy.
const BUSY_INTERVAL: Duration = Duration::from_secs(30);

/// The requeue delay while the cloud does not yet reflect a completed operation.
const STALE_READ_DELAY: Duration = Duration::from_secs(5);
/// A refresh that finds no change is only written if the stored `lastRefreshTime` is older than this.
const REFRESH_WRITE_INTERVAL: SignedDuration = SignedDuration::from_mins(15);
/// Replaces `REFRESH_WRITE_INTERVAL` while an operation is pending, and is also how often the cloud is read during it.
const OPERATION_REFRESH_INTERVAL: SignedDuration = SignedDuration::from_mins(5);

/// The part of the object that a write updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectPart {
    /// Metadata and spec.
    Main,
    /// The status subresource.
    Status,
}

/// The error of a write to the HostedCluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// A write conflict: the object changed since it was read, so the reconcile must start again.
    #[error("write conflict: the HostedCluster was modified since it was read")]
    Overtaken,
    /// The write failed for another reason, such as validation.
    #[error("failed to write the HostedCluster: {0}")]
    Failed(String),
}

/// Persists the HostedCluster that is being reconciled.
pub trait ObjectWriter: Send {
    /// Writes one part of the object, conditional on its `resourceVersion`, and returns the stored object.
    fn save<'a>(
        &'a mut self,
        object: &'a Value,
        part: ObjectPart,
    ) -> BoxFuture<'a, Result<Value, WriteError>>;
}

/// An Event to record on the HostedCluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostedEvent {
    /// The CamelCase reason.
    pub reason: &'static str,
    /// The human-readable message.
    pub message: String,
    /// Whether the Event's type is `Warning` rather than `Normal`.
    pub warning: bool,
}

/// The result of a reconcile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReconcileOutcome {
    /// The requeue delay. `None` waits for the next periodic refresh.
    pub again: Option<Duration>,
    /// The Events to record, even if the reconcile ended with an error.
    pub told: Vec<HostedEvent>,
}

/// Reconciles one HostedCluster, and also returns the write error that interrupted it, if any. `token` must be unique per call
/// and becomes the idempotency token of a new operation. `cloud` is the client, or the error from building it.
pub async fn reconcile(
    object: Value,
    cloud: Result<Box<dyn Cloud>, CloudError>,
    writer: &mut dyn ObjectWriter,
    token: &str,
    now: Timestamp,
) -> (ReconcileOutcome, Result<(), WriteError>) {
    let Some((provider, _)) = Provider::of(&object["spec"]) else {
        return (ReconcileOutcome::default(), Ok(()));
    };
    let mut reconciler = Reconciler {
        state: State::new(object, provider),
        writer,
        token,
        now,
        outcome: ReconcileOutcome::default(),
    };
    let result = match cloud {
        Ok(cloud) => reconciler.run(cloud.as_ref()).await,
        // Without a client, the finalizer can only be removed if nothing has to be deleted in the cloud.
        Err(_) if reconciler.state.is_deleting() && reconciler.skips_cloud_deletion() => {
            reconciler.remove_finalizer().await
        }
        Err(error) => reconciler.report_read_error(&error).await,
    };
    (reconciler.outcome, result)
}

struct Reconciler<'a> {
    state: State,
    writer: &'a mut dyn ObjectWriter,
    token: &'a str,
    now: Timestamp,
    outcome: ReconcileOutcome,
}

impl Reconciler<'_> {
    async fn run(&mut self, cloud: &dyn Cloud) -> Result<(), WriteError> {
        if self.state.is_deleting() && self.skips_cloud_deletion() {
            return self.remove_finalizer().await;
        }
        if !self.state.is_deleting() && self.state.add_finalizer(FINALIZER) {
            self.save(ObjectPart::Main).await?;
        }
        if !self.poll_operation(cloud).await? {
            return Ok(());
        }
        let observation = match cloud.observe().await {
            Ok(observation) => observation,
            Err(error) => return self.report_read_error(&error).await,
        };
        self.state.set_credentials_valid(
            true,
            "Accepted",
            "the cloud accepts the credential",
            self.now,
        );
        self.state.status.last_refresh_time = Some(self.now.to_string());
        self.state.observe_spec(self.now);
        let account = match &observation {
            Some(observation) => Ok(observation.account.clone()),
            None => cloud.account().await,
        };
        let account = match account {
            Ok(account) if self.state.owns_cluster() && !self.state.is_in_account(&account) => {
                return self.report_other_account(&account).await;
            }
            Ok(account) => account,
            Err(error) => return self.report_read_error(&error).await,
        };
        if observation
            .as_ref()
            .is_some_and(|observation| self.state.is_replaced(observation))
        {
            self.state.forget_cluster();
        }
        if let Some(observation) = &observation {
            self.state.claim_if_created(observation);
        }
        if self.state.is_deleting() {
            if observation.is_some() && !self.state.owns_cluster() {
                return self.remove_finalizer().await;
            }
            return self.delete_cluster(cloud, observation).await;
        }
        match observation {
            None => self.create(cloud, account).await,
            Some(_) if !self.state.owns_cluster() => self.report_name_taken().await,
            Some(observation) => self.sync(cloud, &observation).await,
        }
    }

    /// Reports that the credential belongs to another account, where the presence or absence of the cluster proves nothing.
    async fn report_other_account(&mut self, account: &str) -> Result<(), WriteError> {
        let provider = self.state.provider;
        let message = format!(
            "spec.{}.{}: the cluster is in account {}, but the credential is for account {account}",
            provider.config_field(),
            provider.secret_field(),
            self.state.known_account()
        );
        self.state.set_phase(Phase::Failed);
        self.state
            .set_synced(false, "OtherAccount", &message, self.now);
        self.save(ObjectPart::Status).await
    }

    /// Reports that a cluster of this name exists but was not created for this object. Its state is not recorded.
    async fn report_name_taken(&mut self) -> Result<(), WriteError> {
        let (provider, config) = (self.state.provider, self.state.config());
        let message = format!(
            "spec.{}.{}: cluster {} already exists in {}; set imported: true to adopt it",
            provider.config_field(),
            provider.name_field(),
            provider.cluster_name(config),
            provider.location(config)
        );
        self.state.set_phase(Phase::Failed);
        self.state.set_synced(false, "Exists", &message, self.now);
        self.save(ObjectPart::Status).await
    }

    /// Creates the missing cluster. A cluster that is imported or was synced before is reported as not found instead.
    async fn create(&mut self, cloud: &dyn Cloud, account: String) -> Result<(), WriteError> {
        let provider = self.state.provider;
        if self.state.is_imported() || !self.state.synced_spec().is_null() {
            let config = self.state.config();
            let message = format!(
                "spec.{}.{}: {} has no cluster {} in {}",
                provider.config_field(),
                provider.name_field(),
                provider.name(),
                provider.cluster_name(config),
                provider.location(config)
            );
            self.state.set_phase(Phase::Failed);
            self.state.set_synced(false, "NotFound", &message, self.now);
            return self.save(ObjectPart::Status).await;
        }
        let message = format!("creating the cluster in {}", provider.name());
        self.state.set_phase(Phase::Creating);
        self.state.set_synced(false, "Creating", &message, self.now);
        self.state.expire_create_request(self.now);
        self.state.reset_provider_status(account);
        let config = self.state.config().clone();
        self.start_operation(cloud, Operation::CreateCluster { config }, None)
            .await
    }

    /// Merges the spec with the existing cluster and starts the next operation, if any.
    async fn sync(
        &mut self,
        cloud: &dyn Cloud,
        observation: &Observation,
    ) -> Result<(), WriteError> {
        self.state.record_observation(observation);
        if observation.activity.is_stopped() {
            return self.report_stopped().await;
        }
        if let Activity::Busy(what) = &observation.activity {
            let phase = if self.state.is_new() {
                Phase::Creating
            } else {
                Phase::Updating
            };
            self.state.set_phase(phase);
            self.report_busy(what);
            return self.save(ObjectPart::Status).await;
        }
        if let Some(operation) = self.state.unsettled_operation()
            && !merge::is_visible_upstream(self.state.provider, &operation, &observation.upstream)
            && self.state.may_lag(self.now)
        {
            // Either this read is stale or the change was reverted in the cloud. Later reads will show which.
            let message = format!(
                "{}: succeeded, waiting for the cloud to report the change",
                operation.title()
            );
            self.state.set_updating(true, &message, self.now);
            self.outcome.again = Some(STALE_READ_DELAY);
            return self.save(ObjectPart::Status).await;
        }
        self.state
            .set_updating(false, "no operation is running", self.now);
        let upstream = &observation.upstream;
        let mut outcome = self.state.merge(upstream, None, self.now);
        let has_new_stale_values = self.state.remember_stale_values(upstream, &outcome.config);
        if outcome.is_open {
            self.outcome.again = self.state.remaining_edit_lag(self.now);
        }
        if outcome.config != *self.state.config() {
            if has_new_stale_values {
                self.save(ObjectPart::Status).await?;
            }
            match self.write_adopted_config(&outcome.config).await {
                Err(WriteError::Failed(error)) => {
                    let why = format!("failed to write the cloud's values to the spec: {error}");
                    if self.state.is_new() {
                        return self.report_not_adopted(why).await;
                    }
                    outcome = self.state.merge(upstream, Some(&why), self.now);
                }
                written => {
                    written?;
                    self.state.observe_own_write();
                }
            }
        }
        for adopted in &outcome.adopted {
            self.record_event(
                "Adopted",
                false,
                format!("{}: adopted from the cloud", adopted.path),
            );
        }
        self.state.retire_choices(&outcome);
        for message in self.state.hold(upstream, &mut outcome, self.token) {
            self.record_event("Held", true, message);
        }
        let new_conflicts = self.state.record_merge(&outcome);
        for conflict in new_conflicts {
            let message = format!("{}: {}", conflict.path, conflict.reason);
            self.record_event("Conflict", true, message);
        }
        let plan = plan::plan(self.state.provider, &observation.upstream, &outcome);
        let mut pending = plan.operations.clone();
        pending.extend(self.state.operations_to_resend(observation));
        self.state
            .update_sync_status(&plan, &pending, observation, self.now);
        // An operation in backoff must not block the others.
        let wait = |one: &Operation| {
            self.state
                .remaining_backoff(one, self.now)
                .unwrap_or_default()
        };
        match pending.into_iter().min_by_key(wait) {
            Some(operation) => {
                self.start_operation(cloud, operation, Some(observation))
                    .await
            }
            None => self.save(ObjectPart::Status).await,
        }
    }

    /// Reports a stopped cluster. It accepts no change, so nothing is adopted or sent until it is started.
    async fn report_stopped(&mut self) -> Result<(), WriteError> {
        self.state.set_phase(Phase::from("Stopped"));
        self.state
            .set_updating(false, "no operation is running", self.now);
        self.state.set_synced(
            false,
            "Stopped",
            "the cluster is stopped, and is synced again once it is started",
            self.now,
        );
        self.save(ObjectPart::Status).await
    }

    /// Records that the cloud is running an operation whose start time it does not report.
    fn report_busy(&mut self, what: &str) {
        if let Some(current) = &mut self.state.status.operation {
            // The cloud really is busy, so its earlier rejections do not count towards a failure.
            current.refused_since = None;
        }
        let since = self.state.updating_since(self.now);
        self.report_running(what, since, MAX_OVERDUE_HOURS, BUSY_INTERVAL);
    }

    /// Writes the config with the adopted values. Validation lets a create-only field change only to the value in the stored
    /// `upstreamSpec`, so after a rejection the status is written first and the write is retried.
    async fn write_adopted_config(&mut self, config: &Value) -> Result<(), WriteError> {
        let before = self.state.config().clone();
        self.state.set_config(config.clone());
        match self.save(ObjectPart::Main).await {
            Err(WriteError::Failed(_)) => {}
            written => return written,
        }
        self.state.set_config(before.clone());
        self.save(ObjectPart::Status).await?;
        self.state.set_config(config.clone());
        let written = self.save(ObjectPart::Main).await;
        if written.is_err() {
            self.state.set_config(before);
        }
        written
    }

    /// Reports that a new cluster's config cannot be filled in from the cloud. Nothing is pushed.
    async fn report_not_adopted(&mut self, message: String) -> Result<(), WriteError> {
        self.record_event("NotAdopted", true, message.clone());
        self.state
            .set_synced(false, "NotAdopted", &message, self.now);
        self.save(ObjectPart::Status).await
    }

    /// Reports an error from reading the cloud or from building its client.
    async fn report_read_error(&mut self, error: &CloudError) -> Result<(), WriteError> {
        let message = error.to_string();
        match &error.class {
            Class::Credentials => self.report_rejected_credential(error),
            Class::Forbidden(permission) => {
                let message = format!("the credential lacks {permission}: {message}");
                self.state
                    .set_synced(false, "Forbidden", &message, self.now);
            }
            Class::Busy | Class::Stale => {}
            _ => self
                .state
                .set_synced(false, "Unreadable", &message, self.now),
        }
        // Retry before the next refresh if an operation is running or its effect has not been observed yet.
        let delay = self.state.has_pending_operation().then_some(BUSY_INTERVAL);
        self.outcome.again = error.retry_after.or(delay);
        self.save(ObjectPart::Status).await
    }

    /// Reports a rejected credential, with the path of the field that names its Secret.
    fn report_rejected_credential(&mut self, error: &CloudError) {
        let provider = self.state.provider;
        let field = format!(
            "spec.{}.{}",
            provider.config_field(),
            provider.secret_field()
        );
        let mut message = error.to_string();
        if !message.contains(&field) {
            message = format!("{field}: {message}");
        }
        if !self.state.is_credential_rejected() {
            self.record_event("CredentialsRefused", true, message.clone());
        }
        self.state
            .set_credentials_valid(false, "Refused", &message, self.now);
    }

    async fn save(&mut self, part: ObjectPart) -> Result<(), WriteError> {
        let mut object = self.state.object.clone();
        if part == ObjectPart::Status {
            let status = self.state.status_json();
            if self.can_skip_status_write(&object["status"], &status) {
                return Ok(());
            }
            object["status"] = status;
        }
        self.state.object = self.writer.save(&object, part).await?;
        Ok(())
    }

    /// Returns whether the status differs only by a slightly newer `lastRefreshTime`. Skipping such writes means that
    /// thousands of idle clusters cause almost no writes.
    fn can_skip_status_write(&self, stored: &Value, status: &Value) -> bool {
        const TIME: &str = "lastRefreshTime";
        let (Some(before), Some(after)) = (stored.as_object(), status.as_object()) else {
            return stored == status;
        };
        let rest = |status: &Map<String, Value>| {
            let mut rest = status.clone();
            rest.remove(TIME);
            rest
        };
        let since: Option<Timestamp> = stored[TIME].as_str().and_then(|time| time.parse().ok());
        let span = if self.state.has_pending_operation() {
            OPERATION_REFRESH_INTERVAL
        } else {
            REFRESH_WRITE_INTERVAL
        };
        let is_fresh = since.is_some_and(|since| self.now.duration_since(since) < span);
        (is_fresh || stored[TIME] == status[TIME]) && rest(before) == rest(after)
    }

    fn record_event(&mut self, reason: &'static str, warning: bool, message: String) {
        self.outcome.told.push(HostedEvent {
            reason,
            message,
            warning,
        });
    }

    /// Removes the finalizer.
    async fn remove_finalizer(&mut self) -> Result<(), WriteError> {
        let finalizers = &mut self.state.object["metadata"]["finalizers"];
        if let Some(list) = finalizers.as_array_mut() {
            list.retain(|name| *name != json!(FINALIZER));
        }
        self.save(ObjectPart::Main).await
    }
}
