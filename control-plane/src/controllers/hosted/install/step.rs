//! What is to be done about the agent of a hosted cluster.

use std::time::Duration;

use evenkeel_shared::condition;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize;
use serde_json::Value;

/// The condition.
pub const TYPE: &str = "AgentInstalled";
/// It was brought there and has yet to join.
pub const INSTALLED: &str = "Installed";
/// It has joined.
pub const JOINED: &str = "Joined";
/// It could not be brought there.
pub const FAILED: &str = "Failed";
/// For how long its token is good. One that has not joined by then is installed anew.
pub const INSTALL_FOR: Duration = Duration::from_hours(1);

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// All is as it is to be, or it has to join yet.
    Nothing,
    /// The agent is to be brought there.
    Install,
    /// It has joined: its token is to go.
    Forget,
}

/// The next step of a HostedCluster. `cluster` is the id of the Cluster of the same name; `removed` is when somebody last deleted
/// one of that name, and tokens from until then are of no use.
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

    /// Regression: whoever deleted the Cluster before its token was taken back got it back an hour later.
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
                "on its way",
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
                "made anew",
                json!({"agentInstalled": "i", "conditions": at(JOINED, long_ago)}),
                None,
                Step::Install,
            ),
            (
                "another of its name",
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
