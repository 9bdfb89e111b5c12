//! What a decision comes to, and how it is said.

use std::collections::BTreeMap;

use evenkeel_shared::binding::TargetCluster;

use super::explanation::Account;
use crate::candidates::{Rejection, reasons};

/// The reasons of the Scheduled condition.
pub mod reason {
    /// Placed.
    pub const SUCCESS: &str = evenkeel_shared::well_known::REASON_SCHEDULED;
    /// No cluster may get it.
    pub const NO_CLUSTER_FIT: &str = evenkeel_shared::well_known::REASON_NO_CLUSTER_FIT;
    /// The clusters that may get it do not do: too few groups, too little room, no place under the constraints.
    pub const UNSCHEDULABLE: &str = "Unschedulable";
    /// Its placement is suspended, or left to another scheduler.
    pub const SUSPENDED: &str = "SuspendScheduling";
}

/// What was decided of a binding.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The clusters from now on, sorted by name.
    pub clusters: Vec<TargetCluster>,
    /// Whether that is what the placement asks for.
    pub scheduled: bool,
    /// One of [`reason`].
    pub reason: &'static str,
    /// In words.
    pub message: String,
    /// The affinity term that was used; empty when there are none.
    pub affinity_name: String,
    /// How often each reason kept a cluster out, and how many may get it.
    pub tally: Tally,
    /// How it came about, if that was asked for.
    pub account: Option<Box<Account>>,
}

/// The clusters that were looked at last, in numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Those that may get the workload.
    pub fit: usize,
    /// Those that may not, by reason.
    pub rejected: BTreeMap<Rejection, usize>,
}

/// Clusters that are named in one line.
const NAMED: usize = 5;

impl Decision {
    /// Where it is, in one line: it changes with the decision and with nothing else.
    pub fn placement(&self) -> String {
        let replicas: i64 = self
            .clusters
            .iter()
            .map(|target| i64::from(target.replicas))
            .sum();
        let mut names = self
            .clusters
            .iter()
            .take(NAMED)
            .map(|target| match target.replicas {
                0 => target.name.clone(),
                replicas => format!("{} ({replicas})", target.name),
            })
            .collect::<Vec<_>>()
            .join(", ");
        let count = self.clusters.len();
        if count > NAMED {
            names = format!("{names} and {} more", count - NAMED);
        }
        let clusters = if count == 1 { "cluster" } else { "clusters" };
        match replicas {
            0 => format!("Placed in {count} {clusters}: {names}."),
            1 => format!("1 replica placed in {count} {clusters}: {names}."),
            _ => format!("{replicas} replicas placed in {count} {clusters}: {names}."),
        }
    }

    /// Why the other clusters were not chosen, in one line; empty when there are none.
    pub fn against(&self) -> String {
        let spare = self.tally.fit.saturating_sub(self.clusters.len());
        let mut against = Vec::new();
        if !self.tally.rejected.is_empty() {
            against.push(reasons(&self.tally.rejected));
        }
        if spare > 0 {
            against.push(format!("{spare} cluster(s) were not needed"));
        }
        if against.is_empty() {
            return String::new();
        }
        format!("Not chosen: {}.", against.join(", "))
    }
}
