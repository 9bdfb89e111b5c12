//! Whether a cluster may take its next step. The plan shows the answer, and it is asked again before the drain and before every step.
//!
//! The answer is the cluster's blocks, which need attention, and a [`Wait`], which may pass by itself.

use evenkeel_shared::upgrade::{Block, BlockType, ClusterUpgrade, minor};
use evenkeel_stages::clock::Health;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{
    blocks,
    fleet::{CheckRequest, Member},
    join_truncated, nodes,
    plan::Planner,
    steps::Step,
    wait::Wait,
};

/// How old the checks of a cluster may be while nothing of it is due.
const PLAN_CHECK_SECONDS: i64 = 600;
/// After how long the checks of a step that is due are made again, and for how long they count.
const FRESH_CHECK_SECONDS: (i64, i64) = (30, 60);

impl Planner<'_> {
    /// Adds the blocks of a cluster to those that it has, and returns what else keeps it from its next step. `steps` are those of the cloud,
    /// and `stored` are the blocks of the last status.
    pub(crate) fn preflight(
        &mut self,
        cluster: &mut ClusterUpgrade,
        member: &Member,
        steps: &[Step],
        stored: Vec<Block>,
    ) -> Option<Wait> {
        let (upgrade, name) = (self.inputs.upgrade, cluster.name.clone());
        let replaces_nodes = match member.hosted {
            Some(_) => steps
                .iter()
                .any(|step| step.includes_pools || !step.pool.is_empty()),
            None => !cluster.steps.is_empty(),
        };
        cluster.blocks.extend(
            (member.hosted.iter()).flat_map(|hosted| {
                blocks::of_hosted(&name, hosted, self.target, !steps.is_empty())
            }),
        );
        cluster
            .blocks
            .extend(nodes::blocks(&name, member, upgrade, replaces_nodes));
        cluster.blocks.extend(self.homeless(cluster));
        if !cluster.steps.is_empty() {
            self.add_checked_blocks(cluster, stored);
        }
        self.obstacle(cluster, member, steps)
    }

    /// Returns a block if a workload has left a cluster for its drain, and every cluster that has it since is down.
    fn homeless(&self, cluster: &ClusterUpgrade) -> Option<Block> {
        let left = (cluster.workloads.iter().filter(|_| cluster.drained))
            .filter_map(|key| self.inputs.fleet.workload(key, &cluster.name));
        let titles: Vec<_> = left
            .filter(|one| one.is_down)
            .map(|one| one.title)
            .collect();
        let message = format!(
            "No Ready cluster has {}. Set spec.evacuate to false, which ends the drain and gives it back.",
            join_truncated(&titles)
        );
        let subjects: Vec<_> = titles.iter().map(String::as_str).collect();
        (!titles.is_empty()).then(|| {
            blocks::block(
                BlockType::NotSurvivable,
                &format!("{} kept away", cluster.name),
                &subjects,
                &message,
            )
        })
    }

    fn add_checked_blocks(&mut self, cluster: &mut ClusterUpgrade, mut stored: Vec<Block>) {
        let (now, request) = (
            self.inputs.now,
            self.request(cluster, cluster.first_check_time.is_none()),
        );
        let check = self.inputs.fleet.check(&cluster.name);
        let is_current = check.as_ref().is_some_and(|check| {
            now.duration_since(check.at).as_secs() < PLAN_CHECK_SECONDS
                && (&check.request.position.0, check.request.context.1)
                    == (&cluster.version, request.context.1)
        });
        self.checks
            .extend((!is_current).then(|| (cluster.name.clone(), request)));
        match check {
            Some(check) if check.request.position.0 == cluster.version => {
                cluster.first_check_time.get_or_insert(Time(now));
                cluster.blocks.extend(check.blocks);
            }
            Some(_) => {}
            // After a restart, the stored blocks stand until the checks have been made again.
            None => {
                stored.retain(|block| {
                    !crate::cluster::is_halt(block)
                        && cluster.blocks.iter().all(|known| known.id != block.id)
                });
                cluster.blocks.extend(stored);
            }
        }
    }

    fn request(&self, cluster: &ClusterUpgrade, is_thorough: bool) -> CheckRequest {
        CheckRequest {
            is_thorough,
            position: (
                cluster.version.clone(),
                cluster.steps.first().cloned().unwrap_or_default(),
            ),
            context: (
                self.disrupted_beside(&cluster.name),
                self.inputs.upgrade.spec.evacuate,
            ),
        }
    }

    /// Returns whether the checks of a cluster are recent, and were made for its next step beside the clusters that are being upgraded now.
    /// Asks for them before they are too old.
    pub(crate) fn is_checked(&mut self, cluster: &ClusterUpgrade, is_thorough: bool) -> bool {
        let request = self.request(cluster, is_thorough);
        let age = (self.inputs.fleet.check(&cluster.name))
            .filter(|check| {
                check.request == request
                    || check.request
                        == CheckRequest {
                            is_thorough: true,
                            ..request.clone()
                        }
            })
            .map_or(i64::MAX, |check| {
                self.inputs.now.duration_since(check.at).as_secs()
            });
        if age >= FRESH_CHECK_SECONDS.0
            && !self
                .checks
                .get(&cluster.name)
                .is_some_and(|asked| asked.is_thorough)
        {
            self.checks.insert(cluster.name.clone(), request);
        }
        age < FRESH_CHECK_SECONDS.1
    }

    fn obstacle(&self, cluster: &ClusterUpgrade, member: &Member, steps: &[Step]) -> Option<Wait> {
        let (hosted, has_started) = (member.hosted.as_deref(), cluster.start_time.is_some());
        if let Some(hold) = self
            .inputs
            .holds
            .get(&cluster.name)
            .filter(|_| !has_started)
        {
            return Some(Wait::Hold(hold.upgrade.clone()));
        }
        if !member.view.ready || minor(&member.version).is_none() {
            return Some(Wait::NotReady);
        }
        if !has_started
            && (member.has_upgrade_taints || hosted.is_some_and(|hosted| hosted.edit.is_some()))
        {
            return Some(Wait::LastUpgrade);
        }
        if let Some(hosted) = hosted.filter(|hosted| hosted.edit.is_none()) {
            // The user's own edit of a version goes first.
            let is_edited = |step: &Step| {
                (hosted.part(&step.pool))
                    .is_some_and(|part| minor(&part.desired) > minor(&part.requested))
            };
            if !hosted.is_idle || steps.iter().any(is_edited) {
                let why = hosted.updating.clone().or_else(|| hosted.unsynced.clone());
                return Some(Wait::Sync(
                    why.unwrap_or_else(|| "its spec has changed".to_owned()),
                ));
            }
        }
        // Ready alone lags by the grace period, so only the new version shows that the cluster has survived its last step.
        if minor(&member.version) < minor(member.running()) {
            return Some(Wait::AgentBehind(member.version.clone()));
        }
        // The order of the stages holds a cluster that has not started.
        if let Some(stage) = has_started
            .then(|| self.unproven_stage_before(cluster))
            .flatten()
        {
            return Some(Wait::EarlierStage(stage.name.clone()));
        }
        let is_watched = has_started
            && !cluster.drained
            && !cluster.workloads.is_empty()
            && !blocks::is_confirmed(&unhealthy_between_steps(cluster, ""), self.inputs.upgrade);
        match is_watched.then(|| self.health(cluster, member))? {
            Health::Healthy => None,
            Health::Unhealthy(why) | Health::Waiting(why) => Some(Wait::Workloads(why)),
        }
    }
}

/// Returns the block of a cluster whose workloads have not recovered from the last step.
pub(crate) fn unhealthy_between_steps(cluster: &ClusterUpgrade, why: &str) -> Block {
    let version = format!("1.{}", minor(&cluster.version).unwrap_or_default());
    let message = format!("The cluster is not healthy at {version}, so its next step waits: {why}");
    blocks::block(
        BlockType::Unhealthy,
        &format!("{} unhealthy at {version}", cluster.name),
        &[],
        &message,
    )
}
