//! The record of one attempt to take an image, and the evidence that it has failed.

use std::time::Duration;

use evenkeel_shared::agent_upgrade::{Order, TrialState};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The time in which a new leader has to renew the cluster's Lease. An old pod then still gets a heartbeat into the grace period.
const FIRST_HEARTBEAT_DEADLINE: Duration = Duration::from_secs(20);
/// An image may fail to be pulled for this part of the deadline. A thin link breaks many a pull that succeeds later.
const PULL_SHARE: u32 = 5;
const MAX_CAUSE_CHARS: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    /// The Deployment may not have the image yet.
    SettingImage,
    /// No new pod has led yet.
    Starting,
    /// A new pod was handed the Lease.
    HandedOver,
    /// The new pod has renewed the cluster's Lease.
    Delivering,
    /// The Deployment may not have its previous image again yet.
    Restoring,
    Ended,
}

/// Pods of two releases share this record, so its fields must stay as they are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Trial {
    pub order: Order,
    pub deployment: String,
    pub previous_image: String,
    /// The `pod-template-hash` of the old pods.
    pub previous_hash: String,
    pub step: Step,
    /// From the step `Restoring` on, this is the outcome.
    pub state: TrialState,
    pub message: String,
    /// The identity of a new pod that offers to lead.
    pub candidate: String,
    /// What the new leader has yet to download. Each change is progress.
    pub bytes_left: u64,
}

impl Trial {
    /// Returns the trial that ends once the previous image is restored.
    pub(super) fn given_up(self, outcome: TrialState, why: &str) -> Self {
        Self {
            step: Step::Restoring,
            state: outcome,
            message: why.to_owned(),
            candidate: String::new(),
            ..self
        }
    }

    /// Returns why the trial has failed, by the new pods and by the time for which it has `stalled` although the link was up.
    pub(super) fn failure(&self, new_pods: &[Value], stalled: Duration) -> Option<String> {
        let deadline = Duration::from_secs(self.order.deadline_seconds);
        let mut last_seen = "no new pod has come up".to_owned();
        for pod in new_pods {
            let container = agent_container(&pod["status"]["containerStatuses"]);
            if let Some(crash) = crash(container) {
                return Some(crash);
            }
            let waiting = &container["state"]["waiting"];
            let reason = waiting["reason"].as_str().unwrap_or_default();
            let detail = waiting["message"].as_str().unwrap_or(reason);
            let is_hopeless = matches!(reason, "InvalidImageName" | "ErrImageNeverPull");
            let is_failing = matches!(reason, "ErrImagePull" | "ImagePullBackOff");
            if is_hopeless || (is_failing && stalled >= deadline / PULL_SHARE) {
                return Some(format!(
                    "the image cannot be pulled: {detail:.MAX_CAUSE_CHARS$}"
                ));
            }
            last_seen = match (reason, pod["status"]["phase"].as_str()) {
                ("", Some("Running")) => "the new pod has not offered to lead".to_owned(),
                ("", _) => "the new pod has not been scheduled or started".to_owned(),
                _ => format!("the new pod is waiting: {detail:.MAX_CAUSE_CHARS$}"),
            };
        }
        let limit = humantime::format_duration(deadline);
        match self.step {
            Step::HandedOver if stalled >= FIRST_HEARTBEAT_DEADLINE => {
                Some("the new pod has not renewed the cluster's Lease".to_owned())
            }
            _ if stalled < deadline => None,
            Step::Delivering => Some(format!(
                "the new pod has not delivered all Works within {limit}"
            )),
            _ => Some(format!("after {limit}, {last_seen}")),
        }
    }
}

/// Returns the agent's entry in a list of containers, or of their statuses. A service mesh may have added others.
pub(super) fn agent_container(containers: &Value) -> &Value {
    let mut all = containers.as_array().into_iter().flatten();
    all.find(|container| container["name"] == "agent")
        .unwrap_or(&containers[0])
}

/// Describes the crash of a container. One restart for another reason is a reboot of its node.
fn crash(container: &Value) -> Option<String> {
    let restarts = container["restartCount"].as_u64().unwrap_or(0);
    let ended = [&container["state"], &container["lastState"]]
        .map(|state| &state["terminated"])
        .into_iter()
        .find(|ended| ended.is_object())?;
    let reason = ended["reason"].as_str().unwrap_or_default();
    if restarts < 2 && matches!(reason, "Unknown" | "Completed") {
        return None;
    }
    Some(format!(
        "the new pod has crashed ({reason}, exit code {})",
        ended["exitCode"]
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn failure(step: Step, container: &Value, seconds: u64) -> Option<String> {
        let trial = Trial {
            order: Order {
                deadline_seconds: 600,
                ..Order::default()
            },
            deployment: String::new(),
            previous_image: String::new(),
            previous_hash: String::new(),
            step,
            state: TrialState::Running,
            message: String::new(),
            candidate: String::new(),
            bytes_left: 0,
        };
        let pod = json!({"status": {"phase": "Running", "containerStatuses": [container]}});
        trial.failure(&[pod], Duration::from_secs(seconds))
    }

    #[test]
    fn a_trial_fails_on_evidence_or_without_progress() {
        let waiting = |reason: &str| json!({"state": {"waiting": {"reason": reason}}});
        let restarted = |reason: &str, count: u32| json!({"restartCount": count, "lastState": {"terminated": {"reason": reason, "exitCode": 1}}});
        for (step, container, seconds, expected) in [
            (Step::Starting, waiting("ContainerCreating"), 599, ""),
            (
                Step::Starting,
                waiting("ContainerCreating"),
                600,
                "after 10m, the new pod is waiting",
            ),
            (Step::Starting, waiting("ImagePullBackOff"), 119, ""),
            (
                Step::Starting,
                waiting("ImagePullBackOff"),
                120,
                "cannot be pulled",
            ),
            (
                Step::Starting,
                waiting("InvalidImageName"),
                0,
                "cannot be pulled",
            ),
            (
                Step::Starting,
                restarted("Error", 1),
                0,
                "crashed (Error, exit code 1)",
            ),
            (Step::Delivering, restarted("OOMKilled", 1), 0, "crashed"),
            (Step::Starting, restarted("Unknown", 1), 0, ""),
            (Step::Starting, restarted("Completed", 2), 0, "crashed"),
            (Step::HandedOver, json!({}), 19, ""),
            (Step::HandedOver, json!({}), 20, "not renewed"),
            (Step::Delivering, json!({}), 599, ""),
            (Step::Delivering, json!({}), 600, "not delivered"),
        ] {
            let found = failure(step, &container, seconds).unwrap_or_default();
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{step:?} {container} {seconds}: {found}"
            );
        }
    }
}
