//! The record on a StagedRollout. The stages that lack an approval are an annotation of their own, because an approval edits them.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::ByCluster;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RolloutMemory {
    /// Why the latest revision is rolled back.
    pub failure: Option<Failure>,
    /// The snapshots of what was rolled back. The first is that of the template at the time.
    pub rolled_back_contents: Vec<String>,
    /// While no pod has run the stable revision: the last revision that pods have.
    pub proven_revision: Option<i64>,
    /// The running revision, if the template has had replicas since that began.
    pub revision_with_replicas: Option<i64>,
    /// The revision that has begun its stages again when its first pods came.
    pub reopened_revision: Option<i64>,
    /// The clusters whose stage is unapproved, and in which the stable revision changed nothing.
    pub unchanged_clusters: BTreeSet<String>,
    /// For the clusters that have got a later revision without ever having the stable one: the revision that they ran before, or 0.
    pub earlier_revisions: ByCluster<i64>,
    /// When the template was found deleted.
    pub template_deleted_at: Option<Timestamp>,
}

/// Why a revision has ended. It is stored, because the cluster may leave the rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    pub revision: i64,
    pub stage: String,
    /// The revision that the clusters return to, unless the rollout is paused.
    pub rolled_back_to: Option<i64>,
    pub blame: Blame,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Blame {
    /// This user has rejected the revision.
    User(String),
    /// This cluster has failed, with this message.
    Cluster(String, String),
}
