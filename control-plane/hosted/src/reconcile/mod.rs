//! One reconcile of a HostedCluster: poll the running operation, read the cloud, merge, write the object, start an operation.
//!
//! All state is stored in the object, so a reconcile can be interrupted at any point and the next one resumes:
//!
//! - Adopted values and their base take effect together, as `adoption` describes.
//! - An operation is stored before it is sent. After a crash, an operation without an ID is looked up first.

mod adoption;
mod conditions;
mod confirmation;
mod context;
mod delete;
pub mod manager;
mod merging;
mod operation;
mod preview;
mod replacement;
mod retry;
mod state;
mod sync;

use std::time::Duration;

use evenkeel_shared::hosted::{FINALIZER, Phase, Provider};
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};

use self::{conditions::PROGRESSING, state::State};
pub use self::{
    context::{Context, Fleet, last_revision},
    preview::{
        Consequence, deletion_id, deletion_warning, pending_harm, pending_operations, preview,
        shrinking_pools,
    },
};
use crate::{
    operation::Operation,
    provider::{Class, Cloud, CloudError, Observation},
};

/// The polling interval of a running operation.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// The requeue delay while the cloud is busy.
const BUSY_INTERVAL: Duration = Duration::from_secs(30);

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

/// Reconciles one HostedCluster, and also returns the write error that interrupted it, if any.
/// `cloud` is the client, or the error from building it.
pub async fn reconcile(
    object: Value,
    cloud: Result<Box<dyn Cloud>, CloudError>,
    writer: &mut dyn ObjectWriter,
    context: Context<'_>,
) -> (ReconcileOutcome, Result<(), WriteError>) {
    let Some((provider, _)) = Provider::of(&object["spec"]) else {
        return (ReconcileOutcome::default(), Ok(()));
    };
    let mut reconciler = Reconciler {
        state: State::new(object, provider),
        writer,
        token: context.token,
        now: context.now,
        context,
        outcome: ReconcileOutcome::default(),
    };
    reconciler.note_changes();
    let result = match cloud {
        _ if reconciler.state.is_deleting() && !reconciler.state.deletes_cluster() => {
            reconciler.remove_finalizer().await
        }
        Ok(cloud) => reconciler.run(cloud.as_ref()).await,
        Err(error) => reconciler.report_read_error(&error).await,
    };
    (reconciler.outcome, result)
}

/// Reads the cluster, and the account of the credential.
async fn read(cloud: &dyn Cloud) -> Result<(Option<Observation>, String), CloudError> {
    let observation = cloud.observe().await?;
    let account = match &observation {
        Some(observation) => observation.account.clone(),
        None => cloud.account().await?,
    };
    Ok((observation, account))
}

struct Reconciler<'a> {
    state: State,
    writer: &'a mut dyn ObjectWriter,
    token: &'a str,
    now: Timestamp,
    context: Context<'a>,
    outcome: ReconcileOutcome,
}

impl Reconciler<'_> {
    /// Reports what has happened to the object since the last reconcile. It holds even if the cloud cannot be read.
    fn note_changes(&mut self) {
        if self.context.is_restored {
            self.note_restore();
        }
        let (reason, message) = if self.state.is_deleting() {
            self.state.set_phase(Phase::Deleting);
            ("Deleting", "deleting the cluster")
        } else if self.state.is_edited() {
            (
                PROGRESSING,
                "the spec has not been compared with the cloud yet",
            )
        } else {
            return;
        };
        if !self.state.is_credential_rejected() {
            self.state.doubt_synced(reason, message, self.now);
        }
    }

    async fn run(&mut self, cloud: &dyn Cloud) -> Result<(), WriteError> {
        if !self.state.is_deleting() && self.state.add_finalizer(FINALIZER) {
            self.save(ObjectPart::Main).await?;
        }
        let unpolled = self.state.status.clone();
        // A poll in another account does not find a create request, and would give up the claim to the cluster.
        let has_claim = self.state.owns_cluster();
        if !self.poll_operation(cloud).await? {
            return Ok(());
        }
        let read = read(cloud).await;
        let is_ours = |account: &str| !has_claim || self.state.is_in_account(account);
        let is_trusted = read.as_ref().is_ok_and(|(_, account)| is_ours(account));
        if !is_trusted {
            // Another account's answer about an operation proves nothing, so the operation is polled again.
            self.state.status = unpolled;
            self.outcome = ReconcileOutcome::default();
        }
        let (observation, account) = match read {
            Ok(read) => read,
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
        if !is_trusted {
            return self.report_other_account(&account).await;
        }
        match observation {
            Some(observation) => self.run_on(cloud, observation).await,
            None if self.state.is_deleting() => self.delete_cluster(cloud, None).await,
            None => self.create(cloud, account).await,
        }
    }

    /// Syncs or deletes an existing cluster, if this object manages it.
    async fn run_on(
        &mut self,
        cloud: &dyn Cloud,
        observation: Observation,
    ) -> Result<(), WriteError> {
        if self.state.is_replaced(&observation) {
            self.state.forget_cluster();
        }
        self.state.claim_if_created(&observation);
        let other = self.other_manager(&observation);
        if self.state.is_deleting() {
            if other.is_some() || !self.state.owns_cluster() {
                return self.remove_finalizer().await;
            }
            return self.delete_cluster(cloud, Some(observation)).await;
        }
        if let Some(other) = other {
            return self.report_other_manager(&other).await;
        }
        if !self.state.owns_cluster() {
            self.take_over(&observation);
        }
        if self.state.owns_cluster() {
            self.sync(cloud, &observation).await
        } else {
            self.report_name_taken().await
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
            self.state.set_synced(false, "NotFound", &message, self.now);
            return self.report_unmanaged().await;
        }
        let message = format!("creating the cluster in {}", provider.name());
        self.state.status.held_operations.clear();
        self.state.set_phase(Phase::Creating);
        self.state.set_synced(false, "Creating", &message, self.now);
        self.state.expire_create_request(self.now);
        self.state.reset_provider_status(account);
        let config = self.state.config().clone();
        self.start_operation(cloud, Operation::CreateCluster { config }, None)
            .await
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
        (self.state).set_condition(
            "Synced",
            "Unknown",
            "CredentialsRefused",
            &message,
            self.now,
        );
    }

    async fn save(&mut self, part: ObjectPart) -> Result<(), WriteError> {
        let mut object = self.state.object.clone();
        if part == ObjectPart::Status {
            if self.can_skip_status_write(&object["status"], &json!(self.state.status)) {
                return Ok(());
            }
            let revision = self.context.revision.map(|revision| revision.to_string());
            self.state.status.last_revision = revision.unwrap_or_default();
            object["status"] = json!(self.state.status);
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

    /// Sets the Synced condition to False, and records a warning if its message is new.
    fn warn_unsynced(&mut self, reason: &'static str, message: &str) {
        if !self.state.has_reported(message) {
            self.record_event(reason, true, message.to_owned());
        }
        self.state.set_synced(false, reason, message, self.now);
    }

    fn record_event(&mut self, reason: &'static str, warning: bool, message: String) {
        self.outcome.told.push(HostedEvent {
            reason,
            message,
            warning,
        });
    }

    /// Removes the finalizer. An object that other finalizers keep says that it is not synced any more.
    async fn remove_finalizer(&mut self) -> Result<(), WriteError> {
        let all = self.state.object["metadata"]["finalizers"].as_array();
        if all.is_some_and(|all| all.iter().any(|name| name != FINALIZER)) {
            let message = "the object manages no cluster any more, and waits for other finalizers";
            self.state.set_synced(false, "Released", message, self.now);
            self.save(ObjectPart::Status).await?;
        }
        let finalizers = &mut self.state.object["metadata"]["finalizers"];
        if let Some(list) = finalizers.as_array_mut() {
            list.retain(|name| *name != json!(FINALIZER));
        }
        self.save(ObjectPart::Main).await
    }
}
