//! Starts the next cluster of a stage, and says when the stage has passed.
//!
//! 1. The stage of the first cluster to start needs an approval, whatever the strategy says.
//! 2. A cluster starts only after its preflight, with recent checks.
//! 3. A cluster waits while the other copies of one of its workloads are all in clusters that are being upgraded.
//! 4. A cluster that is not Ready is passed over, and catches up. A stage does not pass on such clusters alone, or on deleted ones.
//! 5. A stage that has passed holds the later ones whenever it would not pass again.

use std::collections::BTreeSet;

use evenkeel_shared::{
    rollout::StageStatus,
    upgrade::{ClusterUpgrade, UpgradeState as State},
};
use evenkeel_stages::{
    clock::Health,
    sequence::{Demand, Staged},
    strategy::Stage,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{
    fleet::Workload,
    join_truncated,
    plan::{DISRUPTED, MAX_WORKLOADS, Planner, WAITING, is, is_done},
    wait::Wait,
};

/// Formats clusters as `a (why), b`.
pub(crate) fn describe<'a>(clusters: impl Iterator<Item = &'a ClusterUpgrade>) -> Option<String> {
    let described = clusters.map(|cluster| {
        let block = cluster.blocks.iter().find(|block| !block.confirmed);
        let why = match block {
            Some(block) => format!(
                "failed check {}: {}",
                block.id,
                block.message.trim_end_matches('.')
            ),
            None if !cluster.message.is_empty() => cluster.message.clone(),
            None if is(cluster, &[State::Soaking]) => "it is soaking".to_owned(),
            None => return cluster.name.clone(),
        };
        format!("{} ({why})", cluster.name)
    });
    Some(join_truncated(described)).filter(|text| !text.is_empty())
}

impl<'a> Planner<'a> {
    pub(crate) fn of_stage<'s>(
        &'s self,
        stage: &'s Stage,
    ) -> impl Iterator<Item = &'s ClusterUpgrade> + Clone {
        self.status
            .clusters
            .iter()
            .filter(|cluster| cluster.stage == stage.name)
    }

    /// Returns a cluster that was deleted after its start, if no other has passed its stage. The upgrade may be why it was deleted.
    pub(crate) fn lost_prover<'s>(&'s self, stage: &'s Stage) -> Option<&'s ClusterUpgrade> {
        let mut clusters = self.of_stage(stage);
        let is_proven = clusters
            .clone()
            .any(|cluster| is(cluster, &[State::Upgraded]));
        clusters.find(|cluster| {
            !is_proven && is(cluster, &[State::Skipped]) && cluster.start_time.is_some()
        })
    }

    fn is_available(&self, cluster: &ClusterUpgrade) -> bool {
        !is(cluster, &WAITING)
            || (self.members.get(&cluster.name)).is_some_and(|member| member.view.ready)
    }

    /// Returns the other clusters that any upgrade is disrupting.
    pub(crate) fn disrupted_beside(&self, cluster: &str) -> Vec<String> {
        let others = (self.inputs.holds.iter())
            .filter(|(_, hold)| hold.is_disrupted)
            .map(|(name, _)| name);
        let all: BTreeSet<_> = (self.in_state(&DISRUPTED).map(|one| &one.name))
            .chain(others)
            .filter(|name| *name != cluster)
            .cloned()
            .collect();
        all.into_iter().collect()
    }

    /// Returns the first stage before a cluster's that would not pass now.
    pub(crate) fn unproven_stage_before(&self, cluster: &ClusterUpgrade) -> Option<&'a Stage> {
        (self.inputs.strategy?.stages.iter())
            .take_while(|stage| stage.name != cluster.stage)
            .find(|stage| self.unfinished(stage).is_some())
    }

    /// Starts a cluster if it may start. Returns whether the clusters after it have to wait.
    fn try_start(&mut self, cluster: &mut ClusterUpgrade) -> bool {
        if is(cluster, &[State::Blocked]) {
            self.is_checked(cluster, false);
            return false;
        }
        // A cluster that waits between two steps for this one keeps its copies.
        let mut disrupted = self.disrupted_beside(&cluster.name);
        disrupted.retain(|name| !matches!(self.waits.get(name), Some(Wait::EarlierStage(_))));
        let workloads = self.inputs.fleet.workloads(&cluster.name);
        let has_no_other_copy = |workload: &&Workload| {
            let mut others = workload
                .clusters
                .iter()
                .filter(|name| **name != cluster.name)
                .peekable();
            others.peek().is_some() && others.all(|name| disrupted.contains(name))
        };
        if let Some(workload) = workloads.iter().find(has_no_other_copy) {
            self.wait(cluster, Some(Wait::Copies(workload.title.clone())));
            return false;
        }
        if !disrupted.is_empty() && self.recorded_workloads() + workloads.len() > MAX_WORKLOADS {
            self.wait(cluster, Some(Wait::TooManyWorkloads));
        } else if self.is_checked(cluster, true) {
            let healthy = workloads
                .into_iter()
                .filter(|workload| workload.health == Health::Healthy);
            cluster.workloads = healthy
                .map(|workload| workload.key)
                .take(2 * MAX_WORKLOADS)
                .collect();
            (cluster.start_time, cluster.drained) = (
                Some(Time(self.inputs.now)),
                self.inputs.upgrade.spec.evacuate,
            );
            cluster.state = Some(if cluster.drained {
                State::Draining
            } else {
                State::Upgrading
            });
        } else {
            self.wait(cluster, Some(Wait::Check));
        }
        true
    }
}

impl Staged for Planner<'_> {
    type Why = String;

    fn opened(&mut self) -> &mut Vec<StageStatus> {
        &mut self.status.stages
    }

    fn demand(&mut self, stage: &Stage, is_open: bool) -> Demand<String> {
        let has_work = self
            .of_stage(stage)
            .any(|cluster| !is(cluster, &[State::Unchanged, State::Skipped]));
        if has_work || is_open {
            Demand::Clusters
        } else {
            Demand::Nothing
        }
    }

    fn lacks_approval(&self, stage: &Stage) -> bool {
        let is_first = self
            .status
            .clusters
            .iter()
            .all(|cluster| cluster.start_time.is_none());
        (stage.requires_approval || is_first)
            && self
                .status
                .approvals
                .iter()
                .all(|approval| approval.stage != stage.name)
    }

    fn has_pending(&self, stage: &Stage) -> bool {
        let has_operation = |cluster: &ClusterUpgrade| {
            is(cluster, &[State::Upgrading])
                && !cluster.provider.is_empty()
                && !cluster.steps.is_empty()
        };
        self.of_stage(stage).any(|cluster| {
            (is(cluster, &WAITING) && self.is_available(cluster)) || has_operation(cluster)
        })
    }

    fn start_clusters(&mut self, stage: &Stage) {
        let disrupted = self
            .of_stage(stage)
            .filter(|cluster| is(cluster, &DISRUPTED))
            .count();
        if disrupted >= stage.concurrency(self.of_stage(stage).count()) {
            return;
        }
        for index in 0..self.status.clusters.len() {
            let cluster = &self.status.clusters[index];
            if cluster.stage == stage.name
                && is(cluster, &WAITING)
                && !self.waits.contains_key(&cluster.name)
                && !cluster.steps.is_empty()
            {
                let mut cluster = cluster.clone();
                let is_last = self.try_start(&mut cluster);
                self.status.clusters[index] = cluster;
                if is_last {
                    break;
                }
            }
        }
    }

    fn unfinished(&self, stage: &Stage) -> Option<String> {
        let is_proven = self
            .of_stage(stage)
            .any(|cluster| is(cluster, &[State::Upgraded]));
        let mut left: Vec<_> = self
            .of_stage(stage)
            .filter(|cluster| {
                (!is_done(cluster) || self.waits.contains_key(&cluster.name))
                    && (self.is_available(cluster) || !is_proven)
            })
            .collect();
        left.sort_by_key(|cluster| (is(cluster, &WAITING), is(cluster, &[State::Pending])));
        let waiting = describe(left.into_iter()).map(|clusters| format!("Waiting for {clusters}."));
        waiting.or_else(|| {
            let (lost, name) = (&self.lost_prover(stage)?.name, &stage.name);
            Some(format!("No cluster has passed stage {name}, because {lost} was deleted during its upgrade. Label another cluster for the stage."))
        })
    }

    fn unhealthy(&self, stage: &Stage) -> Option<String> {
        self.unfinished(stage)
    }
}
