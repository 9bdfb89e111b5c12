//! The one state of a cluster, a hosted cluster or an upgrade, with its cause. Tables, commands and pages show it, and judge nothing
//! themselves.

use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::Taint,
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta},
};
use serde::{Deserialize, Serialize};

use crate::{
    backlog::{self, Backlog},
    cluster::{ClusterSpec, NodeSummary},
    condition,
    moves::{DRAINED, MAINTENANCE_ANNOTATION, TAINT_OUT_OF_SERVICE},
    pause::Pause,
    well_known::{READY, TAINT_DRAIN, TAINT_UNSCHEDULABLE},
    wire::null_as_default,
};

pub const NOT_READY: &str = "NotReady";
pub const PAUSED: &str = "Paused";
pub const UNREVIEWED: &str = "Unreviewed";
pub const RESTORED: &str = "Restored";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Something does not run as it was asked to.
    Critical,
    /// Something waits for a decision, or will fail later.
    #[default]
    Warning,
    /// Something is under way, or is as a user has ordered it.
    Notice,
    Good,
}

impl Severity {
    pub fn needs_attention(self) -> bool {
        self <= Self::Warning
    }
}

/// A state, and why an object is in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Verdict {
    pub state: String,
    pub severity: Severity,
    pub message: String,
    pub since: Option<Timestamp>,
    /// What a person can do, if the state needs attention.
    pub next_step: String,
}

impl Verdict {
    pub fn new(severity: Severity, state: &str, message: impl Into<String>) -> Self {
        Self {
            state: state.to_owned(),
            severity,
            message: message.into(),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn since(self, since: Option<Timestamp>) -> Self {
        Self { since, ..self }
    }

    #[must_use]
    pub fn next_step(self, next_step: impl Into<String>) -> Self {
        Self {
            next_step: next_step.into(),
            ..self
        }
    }

    /// Returns the state of something that a pause holds.
    pub fn of_pause(pause: &Pause, cluster: &str) -> Self {
        match pause {
            Pause::Stop(stops) => Self::new(Severity::Warning, PAUSED, stops.describe())
                .since(stops.0.iter().filter_map(|stop| stop.since).min())
                .next_step("kubectl evenkeel resume --dry-run lists what would change"),
            Pause::Unreviewed => Self::new(Severity::Warning, UNREVIEWED, "The store did not know the cluster, so it has lost its labels and taints, and gets nothing.")
                .next_step(format!("Label it, and then run kubectl evenkeel uncordon {cluster}")),
            Pause::Restored => Self::new(Severity::Warning, RESTORED, "The store has been restored, and nothing changes until the agents have reported what they have.")
                .next_step("Wait a minute. kubectl evenkeel doctor checks an agent that does not report"),
        }
    }
}

/// The parts of a Cluster that decide its state. Most of a Cluster is its list of APIs, which this skips.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ClusterFacts {
    pub metadata: ObjectMeta,
    #[serde(deserialize_with = "null_as_default")]
    pub spec: ClusterSpec,
    #[serde(deserialize_with = "null_as_default")]
    status: StatusFacts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StatusFacts {
    #[serde(deserialize_with = "null_as_default")]
    conditions: Vec<Condition>,
    #[serde(deserialize_with = "null_as_default")]
    node_summary: NodeSummary,
}

impl ClusterFacts {
    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        Some(self.metadata.annotations.as_ref()?.get(key)?.as_str())
    }

    pub fn taint(&self, key: &str) -> Option<&Taint> {
        self.spec.taints.iter().find(|taint| taint.key == key)
    }

    pub fn is_ready(&self) -> bool {
        condition::find(&self.status.conditions, READY).is_some_and(|ready| ready.status == "True")
    }

    /// Returns the cluster's state. Of several that apply the first counts, with the causes of all and the worst severity.
    pub fn verdict(&self) -> Verdict {
        let annotations = self.metadata.annotations.clone().unwrap_or_default();
        let pause = Pause::of(&annotations, &self.spec.taints);
        let states = [
            self.removal(),
            self.unreadiness(),
            self.out_of_service(),
            pause.map(|pause| Verdict::of_pause(&pause, self.name())),
            self.maintenance(),
            self.backlog(),
        ];
        let mut states = states.into_iter().flatten();
        let Some(mut verdict) = states.next() else {
            let NodeSummary {
                total_num,
                ready_num,
            } = self.status.node_summary;
            let mut message = String::new();
            if ready_num < total_num {
                message = format!(
                    "{} of {total_num} nodes are not ready.",
                    total_num - ready_num
                );
            }
            return Verdict::new(Severity::Good, "Active", message);
        };
        for other in states {
            verdict.message = format!(
                "{}. {}",
                verdict.message.trim_end_matches('.'),
                other.message
            );
            if other.severity < verdict.severity {
                verdict.severity = other.severity;
                verdict.next_step = other.next_step;
            }
        }
        verdict
    }

    fn removal(&self) -> Option<Verdict> {
        let since = self.metadata.deletion_timestamp.as_ref()?.0;
        Some(
            Verdict::new(
                Severity::Notice,
                "Terminating",
                "The cluster is being removed.",
            )
            .since(Some(since)),
        )
    }

    fn unreadiness(&self) -> Option<Verdict> {
        let verdict = match condition::find(&self.status.conditions, READY) {
            Some(ready) if ready.status == "True" => return None,
            Some(ready) => {
                let cause = if ready.message.is_empty() {
                    &ready.reason
                } else {
                    &ready.message
                };
                Verdict::new(Severity::Critical, NOT_READY, cause)
                    .since(Some(ready.last_transition_time.0))
            }
            None => Verdict::new(
                Severity::Warning,
                "Joining",
                "The cluster has not reported yet.",
            )
            .since(self.metadata.creation_timestamp.as_ref().map(|time| time.0)),
        };
        Some(verdict.next_step(format!("kubectl evenkeel doctor {}", self.name())))
    }

    /// The last report of an agent that has fallen silent says nothing about the present.
    fn backlog(&self) -> Option<Verdict> {
        if !self.is_ready() {
            return None;
        }
        let backlog: Backlog = serde_json::from_str(self.annotation(backlog::ANNOTATION)?).ok()?;
        let message = format!("The agent has yet to download {backlog}, before compression.");
        let verdict = Verdict::new(Severity::Warning, "Behind", message)
            .since(backlog.since.map(|since| since.0))
            .next_step("Wait while that number falls. If it does not, check the cluster's link");
        Some(verdict)
    }

    fn out_of_service(&self) -> Option<Verdict> {
        let taint = self.taint(TAINT_OUT_OF_SERVICE)?;
        let verdict = Verdict::new(
            Severity::Warning,
            "OutOfService",
            "The cluster takes no workloads, because it is declared out of service.",
        )
        .since(taint.time_added.as_ref().map(|time| time.0))
        .next_step(format!(
            "Remove its taint {TAINT_OUT_OF_SERVICE} with kubectl edit cluster {}",
            self.name()
        ));
        Some(verdict)
    }

    fn maintenance(&self) -> Option<Verdict> {
        let Some(drain) = self.taint(TAINT_DRAIN) else {
            self.taint(TAINT_UNSCHEDULABLE)?;
            return Some(Verdict::new(
                Severity::Notice,
                "Cordoned",
                "The cluster takes no new workloads.",
            ));
        };
        let verdict = if self.annotation(MAINTENANCE_ANNOTATION) == Some(DRAINED) {
            Verdict::new(
                Severity::Notice,
                DRAINED,
                "The workloads have left the cluster, and it takes no new ones.",
            )
        } else {
            Verdict::new(
                Severity::Notice,
                "Draining",
                "The workloads are leaving the cluster.",
            )
        };
        Some(verdict.since(drain.time_added.as_ref().map(|time| time.0)))
    }
}
