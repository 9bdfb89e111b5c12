//! The result of scheduling a binding, and the messages that describe it.

use std::collections::BTreeMap;

use evenkeel_shared::binding::TargetCluster;

use super::explanation::DecisionExplanation;
use crate::candidates::{Rejection, format_rejections};

/// The reasons of the Scheduled condition.
pub mod reason {
    /// The binding was scheduled.
    pub const SUCCESS: &str = evenkeel_shared::well_known::REASON_SCHEDULED;
    /// No cluster is eligible.
    pub const NO_CLUSTER_FIT: &str = evenkeel_shared::well_known::REASON_NO_CLUSTER_FIT;
    /// The eligible clusters cannot satisfy the placement: too few groups, too little capacity, or topology spread.
    pub const UNSCHEDULABLE: &str = "Unschedulable";
    /// Scheduling is suspended, or the binding names another scheduler.
    pub const SUSPENDED: &str = "SuspendScheduling";
}

/// The scheduling decision for a binding.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The new target clusters, sorted by name.
    pub clusters: Vec<TargetCluster>,
    /// Whether these clusters fully satisfy the placement.
    pub scheduled: bool,
    /// The reason for the Scheduled condition: one of [`reason`], or that of a [`super::WaitReason`].
    pub reason: &'static str,
    /// The message for the Scheduled condition.
    pub message: String,
    /// The name of the affinity term that was used; empty if the placement has none.
    pub affinity_name: String,
    /// The numbers of eligible and rejected clusters.
    pub tally: FilterCounts,
    /// The explanation, if the request asked for one.
    pub account: Option<Box<DecisionExplanation>>,
}

/// The result of the filter stage for the last affinity term tried.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilterCounts {
    /// The number of eligible clusters.
    pub fit: usize,
    /// The number of rejected clusters, by reason.
    pub rejected: BTreeMap<Rejection, usize>,
}

/// The largest number of clusters listed by name in a message.
const MAX_LISTED_CLUSTERS: usize = 5;

impl Decision {
    /// Describes the placement in one line. The text changes only when the target clusters or their replicas do.
    pub fn placement(&self) -> String {
        let replicas: i64 = self
            .clusters
            .iter()
            .map(|target| i64::from(target.replicas))
            .sum();
        let mut names = self
            .clusters
            .iter()
            .take(MAX_LISTED_CLUSTERS)
            .map(|target| match target.replicas {
                0 => target.name.clone(),
                replicas => format!("{} ({replicas})", target.name),
            })
            .collect::<Vec<_>>()
            .join(", ");
        let count = self.clusters.len();
        if count > MAX_LISTED_CLUSTERS {
            names = format!("{names} and {} more", count - MAX_LISTED_CLUSTERS);
        }
        let clusters = if count == 1 { "cluster" } else { "clusters" };
        match replicas {
            0 => format!("Placed in {count} {clusters}: {names}."),
            1 => format!("1 replica placed in {count} {clusters}: {names}."),
            _ => format!("{replicas} replicas placed in {count} {clusters}: {names}."),
        }
    }

    /// Describes in one line why the other clusters were not chosen. Returns an empty string if there are none.
    pub fn against(&self) -> String {
        let spare = self.tally.fit.saturating_sub(self.clusters.len());
        let mut against = Vec::new();
        if !self.tally.rejected.is_empty() {
            against.push(format_rejections(&self.tally.rejected));
        }
        if spare > 0 {
            against.push(format!("{spare} cluster(s) were eligible but not needed"));
        }
        if against.is_empty() {
            return String::new();
        }
        format!("Not chosen: {}.", against.join(", "))
    }
}
