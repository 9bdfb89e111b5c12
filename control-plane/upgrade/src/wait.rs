//! What a cluster waits for. A wait ends by itself, depends on something with a deadline of its own, or is reported once the cluster has
//! made no progress for the strategy's `progressDeadline`.

use std::fmt;

use evenkeel_shared::upgrade::{ClusterUpgrade, UpgradeState as State};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::plan::{MAX_WORKLOADS, Planner, is};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The FleetUpgrade of this name holds the cluster.
    Hold(String),
    /// The other copies of this workload are in clusters that are being upgraded.
    Copies(String),
    TooManyWorkloads,
    /// The stage of this name is no longer proven.
    EarlierStage(String),
    /// The upgrade is paused, or the window is closed, in these words.
    Gate(String),
    /// The owner of the cluster is to take this step.
    Owner(String),
    /// An operation of the cloud runs, in the words of the hosted sync.
    Operation {
        what: String,
        is_overdue: bool,
    },
    NotReady,
    /// The agent reports this version, which is older than the cloud's.
    AgentBehind(String),
    LastUpgrade,
    /// The hosted sync has yet to compare or send something, in its words.
    Sync(String),
    Check,
    /// The workloads that have yet to leave, in words.
    Drain(String),
    /// A workload, or the cluster's report about them, in words.
    Workloads(String),
    /// A metric check has no data, in words.
    Metrics(String),
    Nodes(String),
    /// This step may be sent.
    Sending(String),
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hold(upgrade) => write!(f, "FleetUpgrade {upgrade} is changing it"),
            Self::Copies(workload) => {
                write!(f, "the other clusters of {workload} are being upgraded")
            }
            Self::TooManyWorkloads => write!(
                f,
                "the upgrade watches at most {MAX_WORKLOADS} workloads at once"
            ),
            Self::EarlierStage(stage) => write!(f, "stage {stage} has to be proven again"),
            Self::NotReady => f.write_str("it is not Ready"),
            Self::AgentBehind(version) => write!(f, "its agent still reports {version}"),
            Self::LastUpgrade => f.write_str("the last step of another FleetUpgrade has not ended"),
            Self::Sync(why) => write!(f, "its HostedCluster is not idle: {why}"),
            Self::Check => f.write_str("it is being checked"),
            Self::Drain(left) if left.is_empty() => f.write_str("its workloads are leaving"),
            Self::Drain(left) => write!(f, "its workloads are leaving: {left}"),
            Self::Sending(step) => write!(f, "next is the {step}"),
            Self::Gate(text)
            | Self::Owner(text)
            | Self::Operation { what: text, .. }
            | Self::Workloads(text)
            | Self::Metrics(text)
            | Self::Nodes(text) => f.write_str(text),
        }
    }
}

impl Wait {
    /// Returns what a person can do about a wait that lasts, unless it has an end or a deadline elsewhere.
    fn next_step(&self, cluster: &str) -> Option<String> {
        Some(match self {
            Self::Hold(_) | Self::Copies(_) | Self::TooManyWorkloads | Self::EarlierStage(_) | Self::Gate(_) | Self::Owner(_) | Self::Operation { is_overdue: false, .. } => return None,
            Self::Operation { .. } => "Check the operation in the cloud".to_owned(),
            Self::NotReady | Self::AgentBehind(_) | Self::Check => format!("kubectl evenkeel doctor {cluster} says what the cluster or its agent lacks"),
            Self::LastUpgrade | Self::Sync(_) | Self::Sending(_) => format!("kubectl describe hostedcluster {cluster} says what keeps the change from the cloud"),
            Self::Drain(_) => "Give the replacements what they lack, which kubectl evenkeel where shows, or set spec.evacuate to false".to_owned(),
            Self::Workloads(_) => "kubectl evenkeel where shows what the workload lacks".to_owned(),
            Self::Metrics(_) => "Correct the check in the RolloutStrategy, or its MetricProvider".to_owned(),
            Self::Nodes(_) => "Check the pool in the cloud, or confirm the failed check of its nodes".to_owned(),
        })
    }
}

impl Planner<'_> {
    /// Says what a cluster waits for.
    pub(crate) fn wait(&mut self, cluster: &mut ClusterUpgrade, wait: Option<Wait>) {
        cluster.message =
            (wait.as_ref()).map_or_else(String::new, |wait| format!("{:.300}", wait.to_string()));
        self.waits
            .extend(wait.map(|wait| (cluster.name.clone(), wait)));
    }

    /// Returns whether a cluster has waited for the progress deadline.
    pub(crate) fn is_overdue(&self, cluster: &ClusterUpgrade) -> bool {
        (cluster.waiting_since.as_ref().zip(self.inputs.strategy)).is_some_and(
            |(since, strategy)| {
                self.inputs.now.duration_since(since.0).as_secs() >= strategy.progress_deadline
            },
        )
    }

    /// Runs the clock of each waiting cluster. Another state or another next step starts it anew.
    pub(crate) fn time_waits(&mut self) {
        let (now, mut clusters) = (self.inputs.now, std::mem::take(&mut self.status.clusters));
        for cluster in &mut clusters {
            let wait = self.waits.get(&cluster.name);
            let next_step = wait.and_then(|wait| wait.next_step(&cluster.name));
            let has_progressed =
                crate::gate::entry(self.inputs.upgrade, &cluster.name).is_none_or(|before| {
                    (before.state != cluster.state && !is(cluster, &[State::Blocked]))
                        || before.steps.first() != cluster.steps.first()
                });
            let since = cluster
                .waiting_since
                .take()
                .filter(|since| !has_progressed && since.0 <= now);
            cluster.waiting_since = next_step.as_ref().map(|_| since.unwrap_or(Time(now)));
            let is_overdue =
                self.is_overdue(cluster) || matches!(wait, Some(Wait::Operation { .. }));
            cluster.next_step = next_step.filter(|_| is_overdue).unwrap_or_default();
        }
        self.status.clusters = clusters;
    }
}
