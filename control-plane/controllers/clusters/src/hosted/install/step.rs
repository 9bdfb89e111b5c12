//! Decides the next step in installing a hosted cluster's agent, without I/O.

use std::time::Duration;

use evenkeel_shared::condition;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize;
use serde_json::Value;

/// The type of the condition that reports the installation.
pub(super) const TYPE: &str = "AgentInstalled";
/// The reason while the agent is installed but has not joined.
pub(crate) const INSTALLED: &str = "Installed";
/// The reason once the agent has joined.
pub(crate) const JOINED: &str = "Joined";
/// The reason when the installation failed.
pub(super) const FAILED: &str = "Failed";
/// The lifetime of the bootstrap token. An agent that has not joined by then is reinstalled.
pub(crate) const TOKEN_TTL: Duration = Duration::from_hours(1);

/// The next action for a hosted cluster's agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InstallAction {
    /// No agent is requested, or it has joined, or it still has time to join.
    Nothing,
    /// Install or reinstall the agent.
    Install,
    /// Delete the bootstrap token, because the agent has joined.
    DeleteToken,
}

/// Returns the next action for a HostedCluster. `cluster` is the ID of the Cluster with its name. `removed` is when a Cluster
/// of that name was last deleted, which revoked all earlier tokens.
pub(crate) fn next_action(
    object: &Value,
    cluster: Option<&str>,
    removed: Option<Timestamp>,
    now: Timestamp,
) -> InstallAction {
    let status = &object["status"];
    let wants = object["spec"]["installAgent"] == true
        && object["metadata"]["deletionTimestamp"].is_null()
        && matches!(status["phase"].as_str(), Some("Active" | "Updating"));
    if !wants {
        return InstallAction::Nothing;
    }
    let conditions = Vec::<Condition>::deserialize(&status["conditions"]).unwrap_or_default();
    let current = condition::find(&conditions, TYPE);
    let reason = current.map_or("", |current| current.reason.as_str());
    let installed = status["agentInstalled"].as_str();
    if installed.is_some() && installed == cluster {
        return match reason {
            JOINED => InstallAction::Nothing,
            _ => InstallAction::DeleteToken,
        };
    }
    let fresh = current.is_some_and(|current| {
        let since = current.last_transition_time.0;
        let age = Duration::try_from(now.duration_since(since));
        age.is_ok_and(|age| age < TOKEN_TTL) && removed.is_none_or(|removed| since > removed)
    });
    match reason {
        INSTALLED if fresh && cluster.is_none() => InstallAction::Nothing,
        _ => InstallAction::Install,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// If the Cluster is deleted before its token is, the agent must not have to wait an hour for a new token.
    #[test]
    fn a_token_from_before_the_removal_is_replaced_at_once() {
        let at = |time: &str| time.parse::<Timestamp>().unwrap();
        let object = json!({"spec": {"installAgent": true}, "status": {"phase": "Active", "agentInstalled": "i",
            "conditions": [{"type": TYPE, "status": "True", "reason": INSTALLED, "message": "",
                "lastTransitionTime": "2026-01-02T03:00:00Z"}]}});
        let now = at("2026-01-02T03:04:05Z");
        for (removed, want) in [
            ("2026-01-02T02:59:59Z", InstallAction::Nothing),
            ("2026-01-02T03:00:00Z", InstallAction::Install),
            ("2026-01-02T03:01:00Z", InstallAction::Install),
        ] {
            assert_eq!(
                next_action(&object, None, Some(at(removed)), now),
                want,
                "{removed}"
            );
        }
    }

    #[test]
    fn the_agent_is_reinstalled_only_if_it_does_not_join() {
        let now: Timestamp = "2026-01-02T03:04:05Z".parse().unwrap();
        let at = |reason: &str, since: &str| json!([{"type": TYPE, "status": "True", "reason": reason, "message": "", "lastTransitionTime": since}]);
        let (lately, long_ago) = ("2026-01-02T02:30:00Z", "2026-01-02T02:00:00Z");
        let table = [
            ("new", json!({}), None, InstallAction::Install),
            (
                "it failed",
                json!({"conditions": at(FAILED, lately)}),
                None,
                InstallAction::Install,
            ),
            (
                "joining",
                json!({"agentInstalled": "i", "conditions": at(INSTALLED, lately)}),
                None,
                InstallAction::Nothing,
            ),
            (
                "too late",
                json!({"agentInstalled": "i", "conditions": at(INSTALLED, long_ago)}),
                None,
                InstallAction::Install,
            ),
            (
                "it joined",
                json!({"agentInstalled": "i", "conditions": at(INSTALLED, lately)}),
                Some("i"),
                InstallAction::DeleteToken,
            ),
            (
                "done",
                json!({"agentInstalled": "i", "conditions": at(JOINED, long_ago)}),
                Some("i"),
                InstallAction::Nothing,
            ),
            (
                "Cluster deleted",
                json!({"agentInstalled": "i", "conditions": at(JOINED, long_ago)}),
                None,
                InstallAction::Install,
            ),
            (
                "name taken",
                json!({"agentInstalled": "i", "conditions": at(INSTALLED, lately)}),
                Some("j"),
                InstallAction::Install,
            ),
        ];
        for (name, status, cluster, want) in table {
            let mut object = json!({"spec": {"installAgent": true}, "status": status});
            object["status"]["phase"] = "Active".into();
            assert_eq!(next_action(&object, cluster, None, now), want, "{name}");
            object["status"]["phase"] = "Creating".into();
            assert_eq!(
                next_action(&object, cluster, None, now),
                InstallAction::Nothing,
                "{name}, too early"
            );
            object["status"]["phase"] = "Active".into();
            object["spec"]["installAgent"] = false.into();
            assert_eq!(
                next_action(&object, cluster, None, now),
                InstallAction::Nothing,
                "{name}, not wanted"
            );
        }
    }
}
