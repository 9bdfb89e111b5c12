//! Starts the next clusters of a stage, and says when the stage has passed.
//!
//! A cluster that is not Ready, paused, blocked or failed is passed over, and catches up. That needs evidence that the image works: some
//! cluster of this stage or of an earlier one has passed, and no more have fallen silent with the image than have passed.

use evenkeel_shared::{
    rollout::StageStatus,
    upgrade::{ClusterUpgrade, UpgradeState as State},
};
use evenkeel_stages::{
    sequence::{Demand, Staged},
    strategy::Stage,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::Planner;
use crate::{
    plan::{is, is_done},
    stages::describe,
};

const STARTED: [State; 3] = [State::Upgrading, State::Verifying, State::Soaking];

impl Planner<'_> {
    fn of_stage<'s>(
        &'s self,
        stage: &'s Stage,
    ) -> impl Iterator<Item = &'s ClusterUpgrade> + Clone {
        self.status
            .clusters
            .iter()
            .filter(|cluster| cluster.stage == stage.name)
    }

    fn is_ready(&self, cluster: &ClusterUpgrade) -> bool {
        self.inputs
            .agents
            .get(&cluster.name)
            .is_some_and(|agent| agent.view.ready)
    }

    fn can_start(&self, cluster: &ClusterUpgrade) -> bool {
        let agent = self.inputs.agents.get(&cluster.name);
        is(cluster, &[State::Pending]) && agent.is_some_and(|agent| agent.absence().is_none())
    }

    /// Returns whether the image has earned that clusters of a stage are passed over.
    fn is_proven(&self, stage: &Stage) -> bool {
        // The clusters are in the order of their stages.
        let clusters = &self.status.clusters;
        let last = clusters
            .iter()
            .rposition(|cluster| cluster.stage == stage.name);
        let so_far = clusters.iter().take(last.map_or(0, |last| last + 1));
        let passed = so_far
            .clone()
            .filter(|cluster| is(cluster, &[State::Upgraded]))
            .count();
        let silent = so_far
            .filter(|cluster| is(cluster, &STARTED) && !self.is_ready(cluster))
            .count();
        passed > 0 && silent <= passed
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
            .any(|cluster| is(cluster, &[State::Pending]) || cluster.start_time.is_some());
        if has_work || is_open {
            return Demand::Clusters;
        }
        // Agents that had the image before soak all the same. An earlier upgrade may have been ended in their soak.
        self.unfinished(stage).map_or(Demand::Nothing, Demand::Wait)
    }

    fn lacks_approval(&self, stage: &Stage) -> bool {
        stage.requires_approval
            && self
                .status
                .approvals
                .iter()
                .all(|approval| approval.stage != stage.name)
    }

    fn has_pending(&self, stage: &Stage) -> bool {
        self.of_stage(stage).any(|cluster| self.can_start(cluster))
    }

    fn start_clusters(&mut self, stage: &Stage) {
        let is_proven = self.is_proven(stage);
        let holds_slot = |cluster: &&ClusterUpgrade| {
            is(cluster, &[State::Upgrading]) && (self.is_ready(cluster) || !is_proven)
        };
        let taken = self.of_stage(stage).filter(holds_slot).count();
        let mut free = stage
            .concurrency(self.of_stage(stage).count())
            .saturating_sub(taken);
        let mut clusters = std::mem::take(&mut self.status.clusters);
        for cluster in &mut clusters {
            if free > 0 && cluster.stage == stage.name && self.can_start(cluster) {
                cluster.state = Some(State::Upgrading);
                cluster.start_time = Some(Time(self.inputs.now));
                free -= 1;
            }
        }
        self.status.clusters = clusters;
    }

    fn unfinished(&self, stage: &Stage) -> Option<String> {
        let is_proven = self.is_proven(stage);
        let is_under_way = |cluster: &ClusterUpgrade| {
            self.can_start(cluster) || (is(cluster, &STARTED) && self.is_ready(cluster))
        };
        let mut left: Vec<_> = self
            .of_stage(stage)
            .filter(|cluster| !is_done(cluster))
            .collect();
        left.retain(|cluster| is_under_way(cluster) || !is_proven);
        left.sort_by_key(|cluster| is(cluster, &[State::Pending]));
        if let Some(clusters) = describe(left.into_iter()) {
            return Some(format!("Waiting for {clusters}."));
        }
        let lost = self.of_stage(stage).find(|cluster| {
            !is_proven && is(cluster, &[State::Skipped]) && cluster.start_time.is_some()
        })?;
        Some(format!(
            "No cluster has passed stage {}, because {} has left it. Label another cluster for the stage.",
            stage.name, lost.name
        ))
    }

    fn unhealthy(&self, stage: &Stage) -> Option<String> {
        if self.is_proven(stage) {
            return None;
        }
        self.unfinished(stage)
    }
}
