//! One pass of the loop over one hosted cluster: look at what runs, read the cloud, decide, write, send.
//!
//! Everything that it knows is in the object, so that a pass may end anywhere and the next one goes on:
//!
//! - the config is written before the base. The other way round a pass that ends between the two would take a value
//!   that it was about to adopt for an edit made here, and push it over the console's;
//! - an operation is written before it is sent. One that has no id after a crash is looked for before anything else.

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

/// How soon a running operation is asked after.
const POLL: Duration = Duration::from_secs(15);
/// How soon a busy cloud is looked at again.
const BUSY: Duration = Duration::from_secs(30);

/// How soon a cloud is read again that does not show yet what was done.
const AGAIN: Duration = Duration::from_secs(5);
/// A refresh that found nothing new is written only when the stored time of the last one is older than this.
const STALE_REFRESH: SignedDuration = SignedDuration::from_mins(15);
/// The same while an operation of ours runs, and how often the cloud is read then.
const WATCH: SignedDuration = SignedDuration::from_mins(5);

/// What a write goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Metadata and spec.
    Main,
    /// The status.
    Status,
}

/// Why a write did not happen.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The object was changed in between: everything is decided again.
    #[error("the object was changed in between")]
    Overtaken,
    /// It cannot be written.
    #[error("cannot be written: {0}")]
    Failed(String),
}

/// Where the object is kept.
pub trait Ledger: Send {
    /// Writes a part of the object if it still has the resourceVersion that it was read with; what is stored then comes
    /// back.
    fn save<'a>(
        &'a mut self,
        object: &'a Value,
        part: Part,
    ) -> BoxFuture<'a, Result<Value, WriteError>>;
}

/// Something for an Event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told {
    /// One word.
    pub reason: &'static str,
    /// For people.
    pub message: String,
    /// It wants somebody's eyes.
    pub warning: bool,
}

/// What a pass came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    /// When to look again; `None`: at the next refresh.
    pub again: Option<Duration>,
    /// What happened, also when the pass did not get to its end.
    pub told: Vec<Told>,
}

/// One pass, and whether it got to its end. `token` is new for each, and becomes that of an operation that the pass
/// begins. `cloud` is the client, or why there is none.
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
        // Without a client nothing upstream can be let go of either, unless nothing has to be.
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

    /// The credential is of another account than the cluster: what that has under the name, or has not, says nothing.
    async fn elsewhere(&mut self, account: &str) -> Result<(), WriteError> {
        let provider = self.state.provider;
        let message = format!(
            "spec.{}.{}: the cluster is in {}, and the credential is for {account}",
            provider.config_field(),
            provider.secret_field(),
            self.state.known_account()
        );
        self.state.phase(Phase::Failed);
        self.state.synced(false, "OtherAccount", &message, self.now);
        self.save(Part::Status).await
    }

    /// There is one that nobody made for this object: it is not even taken note of.
    async fn leave_alone(&mut self) -> Result<(), WriteError> {
        let (provider, config) = (self.state.provider, self.state.config());
        let message = format!(
            "spec.{}.{}: a cluster {} exists already in {}; set imported: true to adopt it",
            provider.config_field(),
            provider.name_field(),
            provider.cluster_name(config),
            provider.location(config)
        );
        self.state.phase(Phase::Failed);
        self.state.synced(false, "Exists", &message, self.now);
        self.save(Part::Status).await
    }

    /// There is none in the cloud.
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
        let message = format!("the cluster is created in {}", provider.name());
        self.state.phase(Phase::Creating);
        self.state.synced(false, "Creating", &message, self.now);
        self.state.was_not_made(self.now);
        self.state.begin_in(account);
        let config = self.state.config().clone();
        self.begin(cloud, Operation::CreateCluster { config }, None)
            .await
    }

    /// There is one: both sides are merged, and what is left is sent.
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
            // Either this reading is from before the operation, or somebody undid it: the next ones tell.
            let message = format!("{}: not to be seen yet", operation.title());
            self.state.updating(true, &message, self.now);
            self.turn.again = Some(AGAIN);
            return self.save(Part::Status).await;
        }
        self.state.updating(false, "nothing runs", self.now);
        let mut outcome = self.merge(seen, None);
        if outcome.is_open {
            self.turn.again = self.state.edit_settles(self.now);
        }
        if outcome.config != *self.state.config() {
            match self.take_over(&outcome.config).await {
                Err(WriteError::Failed(words)) => {
                    let why = format!("the config cannot be written as the cloud has it: {words}");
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
                format!("{}: taken over from the cloud", adopted.path),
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
        // One that failed and waits for its next attempt does not keep the others waiting.
        let wait = |one: &Operation| self.state.holds_back(one, self.now).unwrap_or_default();
        match wanted.into_iter().min_by_key(wait) {
            Some(operation) => self.begin(cloud, operation, Some(seen)).await,
            None => self.save(Part::Status).await,
        }
    }

    /// The cloud is at work, and does not say since when.
    fn busy(&mut self, what: &str) {
        if let Some(standing) = &mut self.state.status.operation {
            // There was a reason.
            standing.refused_since = None;
        }
        let since = self.state.updating_since(self.now);
        self.running(what, since, LONGEST_PATIENCE, BUSY);
    }

    /// Writes the config as the cloud has it. What only creation decides may become what the cloud is known to have: where that
    /// is news, the status tells it first.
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

    /// A new cluster's config cannot hold what the cloud made of it: that is shown, and nothing is sent.
    async fn not_taken_over(&mut self, message: String) -> Result<(), WriteError> {
        self.tell("NotAdopted", true, message.clone());
        self.state.synced(false, "NotAdopted", &message, self.now);
        self.save(Part::Status).await
    }

    /// Merges what is seen. `why`: the config cannot take over what the cloud has.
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

    /// The cloud, or what stands before it, said no to a read.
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
        // An operation that runs, or whose effect was not seen yet, is not left alone until the next refresh.
        let pause = self.state.is_open().then_some(BUSY);
        self.turn.again = error.retry_after.or(pause);
        self.save(Part::Status).await
    }

    /// The credential is no good: the field that names it is told.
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

    /// Whether nothing differs but the time of the refresh, and that by little: thousands of clusters that are at rest
    /// cost no writes.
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

    /// The last thing that is written of an object that is going.
    async fn release(&mut self) -> Result<(), WriteError> {
        let finalizers = &mut self.state.object["metadata"]["finalizers"];
        if let Some(list) = finalizers.as_array_mut() {
            list.retain(|name| *name != json!(FINALIZER));
        }
        self.save(Part::Main).await
    }
}
