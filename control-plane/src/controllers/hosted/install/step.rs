//! Decides the next step in installing a hosted cluster's agent, without I/O.

use std::time::Duration;

use evenkeel_shared::condition;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize;
use serde_json::Value;

/// The type of the condition that reports the installation.
pub const TYPE: &str = "AgentInstalled";
/// The reason while the agent is installed but has not joined.
pub const INSTALLED: &str = "Installed";
/// The reason once the agent has joined.
pub const JOINED: &str = "Joined";
/// The reason when the installation failed.
pub const FAILED: &str = "Failed";
/// The lifetime of the bootstrap token. An agent that has not joined by then is reinstalled.
pub const INSTALL_FOR: Duration = Duration::from_hours(1);

/// The next action for a hosted cluster's agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// No agent is requested, or it has joined, or it still has time to join.
    Nothing,
    /// Install or reinstall the agent.
    Install,
    /// Delete the bootstrap token, because the agent has joined.
    Forget,
}

/// Returns the next action for a HostedCluster. `cluster` is the ID of the Cluster with its name. `removed` is when a Cluster
/// of that name was last deleted, which revoked all earlier tokens.
pub fn step(
    object: &Value,
    cluster: Option<&str>,
    removed: Option<Timestamp>,
    now: Timestamp,
) -> Step {
    let status = &object["status"];
    let wants = object["spec"]["installAgent"] == true
        && object["metadata"]["deletionTimestamp"].is_null()
        && matches!(status["phase"].as_str(), Some("Active" | "Updating"));
    if !wants {
        return Step::Nothing;
    }
    let conditions = Vec::<Condition>::deserialize(&status["conditions"]).unwrap_or_default();
    let standing = condition::find(&conditions, TYPE);
    let reason = standing.map_or("", |standing| standing.reason.as_str());
    let installed = status["agentInstalled"].as_str();
    if installed.is_some() && installed == cluster {
        return match reason {
            JOINED => Step::Nothing,
            _ => Step::Forget,
        };
    }
    let fresh = standing.is_some_and(|standing| {
        let since = standing.last_transition_time.0;
        let age = Duration::try_from(now.duration_since(since));
        age.is_ok_and(|age| age < INSTALL_FOR) && removed.is_none_or(|removed| since > removed)
    });
    match reason {
        INSTALLED if fresh && cluster.is_none() => Step::Nothing,
        _ => Step::Install,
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
            ("2026-01-02T02:59:59Z", Step::Nothing),
            ("2026-01-02T03:00:00Z", Step::Install),
            ("2026-01-02T03:01:00Z", Step::Install),
        ] {
            assert_eq!(
                step(&object, None, Some(at(removed)), now),
                want,
                "{removed}"
            );
        }
    }

    #[test]
    fn the_agent_is_brought_once_and_again_when_it_does_not_join() {
        let now: Timestamp = "2026-01-02T03:04:05Z".parse().unwrap();
        let at = |reason: &str, since: &str| json!([{"type": TYPE, "status": "True", "reason": reason, "message": "", "lastTransitionTime": since}]);
        let (lately, long_ago) = ("2026-01-02T02:30:00Z", "2026-01-02T02:00:00Z");
        let table = [
            ("new", json!({}), None, Step::Install),
            (
                "it failed",
                json!({"conditions": at(FAILED, lately)}),
                None,
                Step::Install,
            ),
            (
                "joining",
                json!({"agentInstalled": "i", "conditions": at(INSTALLED, lately)}),
                None,
                Step::Nothing,
            ),
            (
                "too late",
                json!({"agentInstalled": "i", "conditions": at(INSTALLED, long_ago)}),
                None,
                Step::Install,
            ),
            (
                "it joined",
                json!({"agentInstalled": "i", "conditions": at(INSTALLED, lately)}),
                Some("i"),
                Step::Forget,
            ),
            (
                "done",
                json!({"agentInstalled": "i", "conditions": at(JOINED, long_ago)}),
                Some("i"),
                Step::Nothing,
            ),
            (
                "Cluster deleted",
                json!({"agentInstalled": "i", "conditions": at(JOINED, long_ago)}),
                None,
                Step::Install,
            ),
            (
                "name taken",
                json!({"agentInstalled": "i", "conditions": at(INSTALLED, lately)}),
                Some("j"),
                Step::Install,
            ),
        ];
        for (name, status, cluster, want) in table {
            let mut object = json!({"spec": {"installAgent": true}, "status": status});
            object["status"]["phase"] = "Active".into();
            assert_eq!(step(&object, cluster, None, now), want, "{name}");
            object["status"]["phase"] = "Creating".into();
            assert_eq!(
                step(&object, cluster, None, now),
                Step::Nothing,
                "{name}, too early"
            );
            object["status"]["phase"] = "Active".into();
            object["spec"]["installAgent"] = false.into();
            assert_eq!(
                step(&object, cluster, None, now),
                Step::Nothing,
                "{name}, not wanted"
            );
        }
    }
}
