//! Decides when a HostedCluster is due for a reconcile, without I/O.

use std::{sync::Arc, time::Duration};

use evenkeel_hosted::reconcile::manager;
use evenkeel_shared::hosted::{
    ALLOW_LAST_POOL, Provider, REFRESH,
    intent::{CONFIRM, RESOLVE},
};
use evenkeel_store::Revision;
use serde_json::Value;
use tokio::time::Instant;

use super::{credentials::SecretName, rate_limit::Account};

/// The values whose change triggers an immediate reconcile. A reconcile's own writes trigger nothing, because these values are
/// recorded from the object as it was last written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Triggers {
    pub uid: Arc<str>,
    pub generation: i64,
    /// The annotation [`REFRESH`].
    pub refresh: Option<String>,
    /// The annotation [`ALLOW_LAST_POOL`].
    pub last_pool: Option<String>,
    /// The annotation [`CONFIRM`].
    pub confirm: Option<String>,
    /// The annotation [`RESOLVE`].
    pub resolve: Option<String>,
    /// Whether the object has a deletion timestamp.
    pub terminating: bool,
    /// The revision of the credential's Secret, or `None` if the config names none or it does not exist.
    pub secret: Option<Revision>,
}

impl Triggers {
    /// Reads the triggers from a HostedCluster and the revision of its Secret.
    pub(crate) fn of(object: &Value, secret: Option<Revision>) -> Self {
        let metadata = &object["metadata"];
        let annotation = |name: &str| metadata["annotations"][name].as_str().map(str::to_owned);
        Self {
            uid: metadata["uid"].as_str().unwrap_or_default().into(),
            generation: metadata["generation"].as_i64().unwrap_or_default(),
            refresh: annotation(REFRESH),
            last_pool: annotation(ALLOW_LAST_POOL),
            confirm: annotation(CONFIRM),
            resolve: annotation(RESOLVE),
            terminating: !metadata["deletionTimestamp"].is_null(),
            secret,
        }
    }

    /// Returns whether a newly started controller must reconcile the cluster at once. It must if the cluster was edited, deleted
    /// or annotated for a refresh since its last reconcile, or if an operation is unfinished or its effect is not yet visible.
    pub(crate) fn is_pending(&self, object: &Value) -> bool {
        let status = &object["status"];
        let operation = &status["operation"];
        let open = match operation["outcome"].as_str() {
            None | Some("") => operation.is_object(),
            Some("Succeeded") => operation["settled"] != true,
            Some(_) => false,
        };
        self.terminating
            || open
            || (self.confirm.is_some() && status["heldOperations"].is_array())
            || status["lastResolveRequest"].as_str() != self.resolve.as_deref()
            || status["observedGeneration"].as_i64() != Some(self.generation)
            || status["lastRefreshRequest"].as_str() != self.refresh.as_deref()
    }
}

/// The provider, account and credential of a HostedCluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloudRef {
    pub provider: Provider,
    pub account: Account,
    pub secret: Option<SecretName>,
    /// The cloud cluster that it names, apart from the account.
    pub identity: String,
}

impl CloudRef {
    /// Returns `None` unless the spec has exactly one provider config, which validation ensures.
    pub(crate) fn of(object: &Value) -> Option<Self> {
        let (provider, config) = Provider::of(&object["spec"])?;
        Some(Self {
            provider,
            account: Account::of(provider, config),
            secret: SecretName::of(provider, config),
            identity: manager::identity(provider, config),
        })
    }
}

/// When a cluster is reconciled next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextSync {
    /// At this time, unless a trigger changes earlier.
    At(Instant),
    /// Only when a trigger changes. The cloud rejected the credential, and only a new Secret or an edit can fix that.
    OnChange,
}

/// Returns the delay until the next reconcile, or `None` to wait for a change. `attempted` holds the last reconcile's triggers.
pub(crate) fn wait(
    triggers: &Triggers,
    attempted: Option<&Triggers>,
    next: NextSync,
    now: Instant,
) -> Option<Duration> {
    if attempted.is_some_and(|attempted| attempted != triggers) {
        return Some(Duration::ZERO);
    }
    match next {
        NextSync::At(at) => Some(at.saturating_duration_since(now)),
        NextSync::OnChange => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(changes: &Value) -> Value {
        let mut object = json!({
            "metadata": {"uid": "u", "generation": 3, "annotations": {REFRESH: "a"}},
            "status": {"observedGeneration": 3, "lastRefreshRequest": "a", "operation": {"outcome": "Succeeded", "settled": true}},
        });
        for (pointer, value) in changes.as_object().unwrap() {
            let (parent, field) = pointer.rsplit_once('/').unwrap();
            object.pointer_mut(parent).unwrap()[field] = value.clone();
        }
        object
    }

    #[test]
    fn pending_clusters_are_reconciled_at_startup() {
        let table = [
            ("nothing new", json!({}), false),
            ("never reconciled", json!({"/status": null}), true),
            ("edited", json!({"/metadata/generation": 4}), true),
            (
                "refresh requested",
                json!({"/metadata/annotations": {REFRESH: "b"}}),
                true,
            ),
            ("deleted", json!({"/metadata/deletionTimestamp": "t"}), true),
            (
                "an operation is open",
                json!({"/status/operation": {"outcome": ""}}),
                true,
            ),
            (
                "an operation is not yet visible",
                json!({"/status/operation": {"outcome": "Succeeded"}}),
                true,
            ),
            (
                "an operation failed",
                json!({"/status/operation": {"outcome": "Failed"}}),
                false,
            ),
            ("no operation", json!({"/status/operation": null}), false),
        ];
        for (name, changes, want) in table {
            let object = object(&changes);
            assert_eq!(
                Triggers::of(&object, None).is_pending(&object),
                want,
                "{name}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn changed_triggers_cause_an_immediate_reconcile() {
        let now = Instant::now();
        let minute = Duration::from_mins(1);
        let before = Triggers::of(&object(&json!({})), Some(Revision(1)));
        let with = |changes: &Value, secret| Triggers::of(&object(changes), secret);
        let one = Some(Revision(1));
        let edited = with(&json!({"/metadata/generation": 4}), one);
        let requested = with(&json!({"/metadata/annotations": {REFRESH: "b"}}), one);
        let allowed = with(
            &json!({"/metadata/annotations": {REFRESH: "a", ALLOW_LAST_POOL: "true"}}),
            one,
        );
        let rotated = with(&json!({}), Some(Revision(2)));
        let gone = with(&json!({}), None);
        let labelled = with(
            &json!({"/metadata/labels": {"a": "b"}, "/status/phase": "Active"}),
            one,
        );
        let table = [
            (
                "an edit",
                &edited,
                Some(Duration::ZERO),
                Some(Duration::ZERO),
            ),
            (
                "a request",
                &requested,
                Some(Duration::ZERO),
                Some(Duration::ZERO),
            ),
            (
                "a permission",
                &allowed,
                Some(Duration::ZERO),
                Some(Duration::ZERO),
            ),
            (
                "another Secret",
                &rotated,
                Some(Duration::ZERO),
                Some(Duration::ZERO),
            ),
            (
                "no Secret any more",
                &gone,
                Some(Duration::ZERO),
                Some(Duration::ZERO),
            ),
            ("a label, a status", &labelled, Some(minute), None),
        ];
        for (name, triggers, at, on_change) in table {
            let next = NextSync::At(now + minute);
            assert_eq!(wait(triggers, Some(&before), next, now), at, "{name}");
            let rejected = wait(triggers, Some(&before), NextSync::OnChange, now);
            assert_eq!(rejected, on_change, "{name}, after a rejection");
        }
        assert_eq!(
            wait(&before, None, NextSync::At(now), now),
            Some(Duration::ZERO)
        );
    }
}
