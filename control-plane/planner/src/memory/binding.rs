//! The record on a binding.

use std::collections::BTreeSet;

use evenkeel_shared::cluster::ResourceList;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ByCluster, moves::MoveMemory};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BindingMemory {
    /// The timers, the backoffs and the moves that are under way.
    #[serde(flatten)]
    pub moves: MoveMemory,
    /// The affinity term that selected the clusters. The status has it only a write later, and a reconcile in between would fall back
    /// to the previous term.
    pub affinity: Option<String>,
    /// The `rescheduleTriggeredAt` that has been carried out.
    pub rescheduled_at: Option<Timestamp>,
    /// Whether the scheduler has assigned no replicas to a custom resource. Otherwise, clusters that all have zero were assigned while
    /// its replicas were unknown, and they keep running the template's number.
    pub is_scaled_to_zero: bool,
    /// Whether the rollout strategy is that of an earlier policy.
    pub inherits_strategy: bool,
    /// What the quotas of the namespace have granted, or `None` if none has judged the workload.
    pub granted_usage: Option<ResourceList>,
    /// What autoscalers in the members use beyond that.
    pub autoscaled_usage: ResourceList,
    /// How a job has ended in each cluster. The Work may go, and the job must not run again.
    pub finished_in: ByCluster<JobOutcome>,
    /// For a dependency: the clusters in which a released workload may still use it.
    pub preserved_in: BTreeSet<String>,
    /// For a volume: since when no workload needs it.
    pub unneeded_since: Option<Timestamp>,
    /// The clusters of the placement in which the object holds data.
    pub data_in: BTreeSet<String>,
    /// The clusters whose data it may leave behind, until its copies there are gone.
    pub data_left_in: BTreeSet<String>,
    /// The deleted Clusters whose members keep its data or its single writer, each with the time at which that was first seen.
    pub abandoned: ByCluster<Timestamp>,
    /// The generation of the template in which a user last changed its replicas.
    pub scaled_in: Option<i64>,
    /// With a `dependsOn`: the generation of the template that the last purged copy ran. Its replacement is no new content.
    pub purged_generation: Option<i64>,
    /// The last placements, oldest first.
    pub history: Vec<Entry>,
}

/// How a job ended in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobOutcome {
    /// `Complete` or `Failed`.
    pub condition: String,
    pub share: i64,
    pub succeeded: i64,
    pub failed: i64,
    pub started: Option<String>,
    pub completed: Option<String>,
    /// For a custom resource: when this was recorded.
    pub recorded: Option<Timestamp>,
    /// For a custom resource: its abridged status. Of the clusters with one result, only the first has it.
    pub status: Option<Value>,
}

/// One change of a binding's clusters or of their replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub time: Timestamp,
    /// The cause, in CamelCase.
    pub cause: String,
    /// The first few clusters that changed, as in `paris 3 → 0`.
    pub change: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}
