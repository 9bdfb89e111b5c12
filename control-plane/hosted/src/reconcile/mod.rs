//! One reconcile of a HostedCluster: poll the running operation, read the cloud, merge, write the object, start an operation.
//!
//! All state is stored in the object, so a reconcile can be interrupted at any point and the next one resumes:
//!
//! - The config is written before the base. Otherwise, after a crash between the two writes, a value that was about to be
//!   adopted would look like an edit of the spec, and the old value would be pushed over the console's.
//! - An operation is stored before it is sent. After a crash, an operation without an ID is looked up first.

mod delete;
mod operation;
mod retry;
mod state;

use std::time::Duration;

use evenkeel_shared::hosted::{ConflictPolicy, FINALIZER, Phase, Provider};
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};

use self::state::State;
use crate::{
    merge::{self, Input, Outcome},
    operation::{LONGEST_PATIENCE, Operation},
    plan,
    provider::{Activity, Class, Cloud, CloudError, Observation},
};

/// The polling interval of a running operation.
const POLL: Duration = Duration::from_secs(15);
/// The requeue delay while the cloud is busy.
const BUSY: Duration = Duration::from_secs(30);

/// The requeue delay while the cloud does not yet reflect a completed operation.
const AGAIN: Duration = Duration::from_secs(5);
/// A refresh that finds no change is only written if the stored `lastRefreshTime` is older than this.
const STALE_REFRESH: SignedDuration = SignedDuration::from_mins(15);
/// Replaces `REFRESH_WRITE_INTERVAL` while an operation is pending, and is also how often the cloud is read during it.
const WATCH: SignedDuration = SignedDuration::from_mins(5);

/// The part of the object that a write updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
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
pub trait Ledger: Send {
    /// Writes one part of the object, conditional on its `resourceVersion`, and returns the stored object.
    fn save<'a>(
        &'a mut self,
        object: &'a Value,
        part: Part,
    ) -> BoxFuture<'a, Result<Value, WriteError>>;
}

/// An Event to record on the HostedCluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told {
    /// The CamelCase reason.
    pub reason: &'static str,
    /// The human-readable message.
    pub message: String,
    /// Whether the Event's type is `Warning` rather than `Normal`.
    pub warning: bool,
}

/// The result of a reconcile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    /// The requeue delay. `None` waits for the next periodic refresh.
    pub again: Option<Duration>,
    /// The Events to record, even if the reconcile ended with an error.
    pub told: Vec<Told>,
}

/// Reconciles one HostedCluster, and also returns the write error that interrupted it, if any. `token` must be unique per call
/// and becomes the idempotency token of a new operation. `cloud` is the client, or the error from building it.
pub async fn turn(
    object: Value,
    cloud: Result<Box<dyn Cloud>, CloudError>,
    ledger: &mut dyn Ledger,
    token: &str,
    now: Timestamp,
) -> (Turn, Result<(), WriteError>) {
    let Some((provider, _)) = Provider::of(&object["spec"]) else {
        return (Turn::default(), Ok(()));
    };
    let mut pass = Pass {
        state: State::of(object, provider),
        ledger,
        token,
        now,
        turn: Turn::default(),
    };
    let ended = match cloud {
        Ok(cloud) => pass.run(cloud.as_ref()).await,
        // Without a client, the finalizer can only be removed if nothing has to be deleted in the cloud.
        Err(_) if pass.state.is_ending() && pass.is_only_forgotten() => pass.release().await,
        Err(error) => pass.refused(&error).await,
    };
    (pass.turn, ended)
}

struct Pass<'a> {
    state: State,
    ledger: &'a mut dyn Ledger,
    token: &'a str,
    now: Timestamp,
    turn: Turn,
}

impl Pass<'_> {
    async fn run(&mut self, cloud: &dyn Cloud) -> Result<(), WriteError> {
        if self.state.is_ending() && self.is_only_forgotten() {
            return self.release().await;
        }
        if !self.state.is_ending() && self.state.hold(FINALIZER) {
            self.save(Part::Main).await?;
        }
        if !self.follow(cloud).await? {
            return Ok(());
        }
        let seen = match cloud.observe().await {
            Ok(seen) => seen,
            Err(error) => return self.refused(&error).await,
        };
        self.state.credentials(
            true,
            "Accepted",
            "the cloud accepts the credential",
            self.now,
        );
        self.state.status.last_refresh_time = Some(self.now.to_string());
        self.state.saw_request(self.now);
        let account = match &seen {
            Some(seen) => Ok(seen.account.clone()),
            None => cloud.account().await,
        };
        let account = match account {
            Ok(account) if self.state.is_ours() && !self.state.is_in(&account) => {
                return self.elsewhere(&account).await;
            }
            Ok(account) => account,
            Err(error) => return self.refused(&error).await,
        };
        if seen
            .as_ref()
            .is_some_and(|seen| self.state.is_replaced(seen))
        {
            self.state.forget();
        }
        if let Some(seen) = &seen {
            self.state.recognize(seen);
        }
        if self.state.is_ending() {
            if seen.is_some() && !self.state.is_ours() {
                return self.release().await;
            }
            return self.end(cloud, seen).await;
        }
        match seen {
            None => self.create(cloud, account).await,
            Some(_) if !self.state.is_ours() => self.leave_alone().await,
            Some(seen) => self.sync(cloud, &seen).await,
        }
    }

    /// Reports that the credential belongs to another account, where the presence or absence of the cluster proves nothing.
    async fn elsewhere(&mut self, account: &str) -> Result<(), WriteError> {
        let provider = self.state.provider;
        let message = format!(
            "spec.{}.{}: the cluster is in account {}, but the credential is for account {account}",
            provider.config_field(),
            provider.secret_field(),
            self.state.known_account()
        );
        self.state.phase(Phase::Failed);
        self.state.synced(false, "OtherAccount", &message, self.now);
        self.save(Part::Status).await
    }

    /// Reports that a cluster of this name exists but was not created for this object. Its state is not recorded.
    async fn leave_alone(&mut self) -> Result<(), WriteError> {
        let (provider, config) = (self.state.provider, self.state.config());
        let message = format!(
            "spec.{}.{}: cluster {} already exists in {}; set imported: true to adopt it",
            provider.config_field(),
            provider.name_field(),
            provider.cluster_name(config),
            provider.location(config)
        );
        self.state.phase(Phase::Failed);
        self.state.synced(false, "Exists", &message, self.now);
        self.save(Part::Status).await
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
            self.state.phase(Phase::Failed);
            self.state.synced(false, "NotFound", &message, self.now);
            return self.save(Part::Status).await;
        }
        let message = format!("creating the cluster in {}", provider.name());
        self.state.phase(Phase::Creating);
        self.state.synced(false, "Creating", &message, self.now);
        self.state.was_not_made(self.now);
        self.state.begin_in(account);
        let config = self.state.config().clone();
        self.begin(cloud, Operation::CreateCluster { config }, None)
            .await
    }

    /// Merges the spec with the existing cluster and starts the next operation, if any.
    async fn sync(&mut self, cloud: &dyn Cloud, seen: &Observation) -> Result<(), WriteError> {
        self.state.observed(seen);
        if let Activity::Busy(what) = &seen.activity {
            let phase = if self.state.is_new() {
                Phase::Creating
            } else {
                Phase::Updating
            };
            self.state.phase(phase);
            self.busy(what);
            return self.save(Part::Status).await;
        }
        if let Some(operation) = self.state.unsettled()
            && !merge::is_shown(self.state.provider, &operation, &seen.upstream)
            && self.state.may_lag(self.now)
        {
            // Either this read is stale or the change was reverted in the cloud. Later reads will show which.
            let message = format!(
                "{}: succeeded, waiting for the cloud to report the change",
                operation.title()
            );
            self.state.updating(true, &message, self.now);
            self.turn.again = Some(AGAIN);
            return self.save(Part::Status).await;
        }
        self.state
            .updating(false, "no operation is running", self.now);
        let mut outcome = self.merge(seen, None);
        if outcome.is_open {
            self.turn.again = self.state.edit_settles(self.now);
        }
        if outcome.config != *self.state.config() {
            match self.take_over(&outcome.config).await {
                Err(WriteError::Failed(words)) => {
                    let why = format!("failed to write the cloud's values to the spec: {words}");
                    if self.state.is_new() {
                        return self.not_taken_over(why).await;
                    }
                    outcome = self.merge(seen, Some(&why));
                }
                written => {
                    written?;
                    self.state.saw_own_edit();
                }
            }
        }
        for adopted in &outcome.adopted {
            self.tell(
                "Adopted",
                false,
                format!("{}: adopted from the cloud", adopted.path),
            );
        }
        let news = self.state.merged(&outcome);
        for conflict in news {
            let message = format!("{}: {}", conflict.path, conflict.reason);
            self.tell("Conflict", true, message);
        }
        let plan = plan::plan(self.state.provider, &seen.upstream, &outcome);
        let mut wanted = plan.operations.clone();
        wanted.extend(self.state.unfinished(seen));
        self.state.standing(&plan, &wanted, seen, self.now);
        // An operation in backoff must not block the others.
        let wait = |one: &Operation| self.state.holds_back(one, self.now).unwrap_or_default();
        match wanted.into_iter().min_by_key(wait) {
            Some(operation) => self.begin(cloud, operation, Some(seen)).await,
            None => self.save(Part::Status).await,
        }
    }

    /// Records that the cloud is running an operation whose start time it does not report.
    fn busy(&mut self, what: &str) {
        if let Some(standing) = &mut self.state.status.operation {
            // The cloud really is busy, so its earlier rejections do not count towards a failure.
            standing.refused_since = None;
        }
        let since = self.state.updating_since(self.now);
        self.running(what, since, LONGEST_PATIENCE, BUSY);
    }

    /// Writes the config with the adopted values. Validation lets a create-only field change only to the value in the stored
    /// `upstreamSpec`, so after a rejection the status is written first and the write is retried.
    async fn take_over(&mut self, config: &Value) -> Result<(), WriteError> {
        let before = self.state.config().clone();
        self.state.set_config(config.clone());
        match self.save(Part::Main).await {
            Err(WriteError::Failed(_)) => {}
            written => return written,
        }
        self.state.set_config(before.clone());
        self.save(Part::Status).await?;
        self.state.set_config(config.clone());
        let written = self.save(Part::Main).await;
        if written.is_err() {
            self.state.set_config(before);
        }
        written
    }

    /// Reports that a new cluster's config cannot be filled in from the cloud. Nothing is pushed.
    async fn not_taken_over(&mut self, message: String) -> Result<(), WriteError> {
        self.tell("NotAdopted", true, message.clone());
        self.state.synced(false, "NotAdopted", &message, self.now);
        self.save(Part::Status).await
    }

    /// Merges the spec with an observation. `why`, if set, is the reason that upstream values cannot be adopted.
    fn merge(&self, seen: &Observation, why: Option<&str>) -> Outcome {
        let provider = self.state.provider;
        let mut config = self.state.config().clone();
        if self.state.is_new() {
            config = merge::fill(provider.fields(), &config, &seen.upstream);
        }
        let mut synced = self.state.synced_spec().clone();
        if let Some(operation) = self.state.unsettled() {
            synced = merge::settle(provider, &synced, &operation);
        }
        let policy = self.state.object["spec"]["conflictPolicy"].as_str();
        let input = Input {
            provider,
            desired: &config,
            upstream: &seen.upstream,
            synced: &synced,
            policy: &ConflictPolicy::from(policy.unwrap_or("Hold")),
            allow_last_pool: self.state.allows_last_pool(),
            is_current: self.state.edit_settles(self.now).is_none(),
        };
        match why {
            Some(why) => merge::merge_without_adopting(&input, why),
            None => merge::merge(&input),
        }
    }

    /// Reports an error from reading the cloud or from building its client.
    async fn refused(&mut self, error: &CloudError) -> Result<(), WriteError> {
        let message = error.to_string();
        match &error.class {
            Class::Credentials => self.credentials_refused(error),
            Class::Forbidden(permission) => {
                let message = format!("the credential lacks {permission}: {message}");
                self.state.synced(false, "Forbidden", &message, self.now);
            }
            Class::Busy | Class::Stale => {}
            _ => self.state.synced(false, "Unreadable", &message, self.now),
        }
        // Retry before the next refresh if an operation is running or its effect has not been observed yet.
        let pause = self.state.is_open().then_some(BUSY);
        self.turn.again = error.retry_after.or(pause);
        self.save(Part::Status).await
    }

    /// Reports a rejected credential, with the path of the field that names its Secret.
    fn credentials_refused(&mut self, error: &CloudError) {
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
        if !self.state.is_refused() {
            self.tell("CredentialsRefused", true, message.clone());
        }
        self.state.credentials(false, "Refused", &message, self.now);
    }

    async fn save(&mut self, part: Part) -> Result<(), WriteError> {
        let mut object = self.state.object.clone();
        if part == Part::Status {
            let status = serde_json::to_value(&self.state.status)
                .map_err(|error| WriteError::Failed(error.to_string()))?;
            if self.is_old_news(&object["status"], &status) {
                return Ok(());
            }
            object["status"] = status;
        }
        self.state.object = self.ledger.save(&object, part).await?;
        Ok(())
    }

    /// Returns whether the status differs only by a slightly newer `lastRefreshTime`. Skipping such writes means that
    /// thousands of idle clusters cause almost no writes.
    fn is_old_news(&self, stored: &Value, status: &Value) -> bool {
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
        let span = if self.state.is_open() {
            WATCH
        } else {
            STALE_REFRESH
        };
        let is_fresh = since.is_some_and(|since| self.now.duration_since(since) < span);
        (is_fresh || stored[TIME] == status[TIME]) && rest(before) == rest(after)
    }

    fn tell(&mut self, reason: &'static str, warning: bool, message: String) {
        self.turn.told.push(Told {
            reason,
            message,
            warning,
        });
    }

    /// Removes the finalizer.
    async fn release(&mut self) -> Result<(), WriteError> {
        let finalizers = &mut self.state.object["metadata"]["finalizers"];
        if let Some(list) = finalizers.as_array_mut() {
            list.retain(|name| *name != json!(FINALIZER));
        }
        self.save(Part::Main).await
    }
}
