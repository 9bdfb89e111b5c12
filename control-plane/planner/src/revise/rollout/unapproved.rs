//! The stages that may not get the stable revision, for lack of an approval or outside their windows, and what their clusters run instead.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::rollout::{ClusterRolloutState, ClusterRolloutStatus, StagedRolloutStatus};
use evenkeel_stages::strategy::Strategy;
use jiff::Timestamp;

use super::{
    Draft,
    notes::{Named, Remark},
};
use crate::{
    input::{find_cluster, rollouts::Rollout},
    revise::selection::Selector,
};

#[derive(Default)]
pub(super) struct Unapproved {
    /// The stages that require an approval, and have none for the stable revision.
    pub stages: BTreeSet<String>,
    /// The stages whose windows are closed now.
    closed: BTreeSet<String>,
    /// See [`crate::memory::rollout::RolloutMemory::earlier_revisions`].
    pub earlier: BTreeMap<String, i64>,
}

/// Returns the revision of a cluster's Work, as far as its status tells.
fn running(cluster: &ClusterRolloutStatus) -> i64 {
    cluster
        .previous_revision
        .filter(|previous| *previous > 0)
        .unwrap_or(cluster.revision)
}

impl Unapproved {
    /// Reads a stored rollout, whose `status` may have got an approval since.
    pub(super) fn of(own: &Rollout, status: &StagedRolloutStatus, now: Timestamp) -> Self {
        let is_gated = |strategy: &Strategy, stage: &str| {
            strategy
                .stages
                .iter()
                .any(|other| other.name == stage && other.requires_approval)
        };
        let is_approved = |stage: &str| {
            own.strategy
                .as_deref()
                .is_some_and(|strategy| !is_gated(strategy, stage))
                || (status.revision == status.stable_revision
                    && status
                        .approvals
                        .iter()
                        .any(|approval| approval.stage == stage))
        };
        Self {
            stages: own
                .unapproved()
                .filter(|stage| !is_approved(stage))
                .map(str::to_owned)
                .collect(),
            closed: own
                .strategy
                .iter()
                .flat_map(|strategy| &strategy.stages)
                .filter(|stage| !stage.windows().is_open(now))
                .map(|stage| stage.name.clone())
                .collect(),
            earlier: own.memory().earlier_revisions.clone(),
        }
    }

    /// Returns whether a cluster has an earlier revision than the `stable` one, or none, and its stage lacks the approval.
    pub(super) fn withholds(&self, cluster: &ClusterRolloutStatus, stable: i64) -> bool {
        cluster.revision < stable && self.stages.contains(&cluster.stage)
    }

    /// Returns the revision that a cluster gets if its rollout returns to the `stable` one. Without an approval, that is the last earlier
    /// one that it ran. A cluster that ran none keeps what it has, because a rollback deletes no copy. One that has yet to catch up with
    /// the stable revision does so only in its window.
    pub(super) fn fallback(&self, cluster: &ClusterRolloutStatus, stable: i64) -> i64 {
        let is_unapproved = self.stages.contains(&cluster.stage);
        let earlier = if is_unapproved && cluster.revision > stable {
            self.earlier.get(&cluster.name)
        } else {
            None
        };
        match earlier {
            Some(0) => cluster.previous_revision.unwrap_or(cluster.revision),
            Some(earlier) => *earlier,
            None if is_unapproved || self.closed.contains(&cluster.stage) => {
                running(cluster).min(stable)
            }
            None => stable,
        }
    }

    /// Remembers what a cluster runs without the `stable` revision, before a later one reaches it. One that `is_new` runs nothing.
    pub(super) fn remember(
        &mut self,
        cluster: &mut ClusterRolloutStatus,
        stable: i64,
        is_new: bool,
    ) {
        if is_new {
            self.earlier.insert(cluster.name.clone(), 0);
            if cluster.revision > stable && self.stages.contains(&cluster.stage) {
                cluster.previous_revision = Some(0);
            }
        } else if cluster.revision < stable {
            self.earlier.insert(cluster.name.clone(), running(cluster));
        }
    }

    /// Names the clusters that a rollback has passed by, each with the approval that it needs.
    pub(crate) fn passed_by(&self, status: &StagedRolloutStatus) -> Vec<Named> {
        let stable = status.stable_revision;
        status
            .clusters
            .iter()
            .filter(|cluster| cluster.revision != stable && self.stages.contains(&cluster.stage))
            .filter(|cluster| cluster.state != Some(ClusterRolloutState::Unchanged))
            .map(|cluster| Named::new(&cluster.name, &Remark::Approve(&cluster.stage, stable)))
            .collect()
    }

    /// Forgets the clusters that have no later revision than the stable one. The others may still be relabelled into any stage.
    pub(super) fn prune(&mut self, status: &StagedRolloutStatus) {
        self.earlier.retain(|name, _| {
            !self.stages.is_empty()
                && status
                    .cluster(name)
                    .is_some_and(|cluster| cluster.revision > status.stable_revision)
        });
    }

    /// Returns whether a rollback would give a revision to a cluster in place of the stable one.
    pub(crate) fn falls_back_to(&self, revision: i64) -> bool {
        self.earlier.values().any(|earlier| *earlier == revision)
    }
}

/// Keeps the first revision of a workload that is in the fleet already out of the stages with an approval in which it does not run.
pub(super) fn keep_out_of_new_stages(draft: &mut Draft, selector: &Selector<'_>) {
    let Some(strategy) = selector.own().strategy.as_deref() else {
        return;
    };
    let snapshot = selector.snapshot;
    let with_copies = snapshot
        .works
        .keys()
        .filter_map(|name| find_cluster(snapshot.fleet, name));
    let reached: BTreeSet<_> = with_copies
        .map(|view| &strategy.stage_of(view).name)
        .collect();
    for stage in &strategy.stages {
        if stage.requires_approval && !reached.contains(&stage.name) {
            draft.unapproved.stages.insert(stage.name.clone());
        }
    }
    for cluster in &mut draft.status.clusters {
        if draft.unapproved.stages.contains(&cluster.stage) {
            cluster.revision = 0;
            cluster.state = Some(ClusterRolloutState::Pending);
        }
    }
}
