//! Judges a cluster that has no step left. It stays watched after it has passed, because later stages rely on it.

use evenkeel_shared::{
    rollout::{ClusterRolloutState as Clock, ClusterRolloutStatus},
    upgrade::{Block, BlockType, ClusterUpgrade, UpgradeState as State, minor},
};
use evenkeel_stages::{
    checks::{self, Verdict},
    clock::Health,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{
    blocks,
    fleet::Member,
    nodes,
    plan::{Planner, is},
    wait::Wait,
};

/// The longest soak of a cluster that has passed its stage once. The drain of another may have scaled its workloads up.
const REPEATED_SOAK_SECONDS: i64 = 60;

/// Returns the block of a cluster that is not healthy after its last step.
pub(crate) fn unhealthy(cluster: &ClusterUpgrade) -> Block {
    let message = format!(
        "The cluster is not healthy after its upgrade: {}",
        cluster.message
    );
    blocks::block(
        BlockType::Unhealthy,
        &format!("{} unhealthy", cluster.name),
        &[],
        &message,
    )
}

/// Runs the clocks of a cluster's soak and of its deadline, which take it between Verifying, Soaking, Upgraded and Failed.
pub(crate) fn run_clocks(
    cluster: &mut ClusterUpgrade,
    evidence: checks::Evidence<'_>,
    soak: i64,
    deadline: i64,
    now: Timestamp,
) {
    let states = [
        (State::Verifying, Clock::Updating),
        (State::Soaking, Clock::Soaking),
        (State::Upgraded, Clock::Updated),
        (State::Failed, Clock::Failed),
    ];
    let before = states
        .iter()
        .find(|(state, _)| Some(state) == cluster.state.as_ref());
    let mut clocks = ClusterRolloutStatus {
        state: Some(before.map_or(Clock::Updating, |(_, clock)| clock.clone())),
        message: std::mem::take(&mut cluster.message),
        since: cluster.since.take(),
        healthy_seconds: cluster.healthy_seconds,
        unhealthy_seconds: cluster.unhealthy_seconds,
        ..ClusterRolloutStatus::default()
    };
    checks::advance(&mut clocks, evidence, soak, deadline, now);
    let after = states
        .into_iter()
        .find(|(_, clock)| Some(clock) == clocks.state.as_ref());
    cluster.state = after.map(|(state, _)| state);
    cluster.message = clocks.message;
    cluster.since = clocks.since;
    cluster.healthy_seconds = clocks.healthy_seconds;
    cluster.unhealthy_seconds = clocks.unhealthy_seconds;
}

impl Planner<'_> {
    /// Ends the drain once the cluster is Ready at the new version, and runs the clocks of its soak and its deadline.
    pub(crate) fn verify(&mut self, cluster: &mut ClusterUpgrade, member: &Member) {
        let (now, Some((stage, strategy))) = (
            self.inputs.now,
            self.stage_of(cluster).zip(self.inputs.strategy),
        ) else {
            return;
        };
        let upgrade = self.inputs.upgrade;
        if is(cluster, &[State::Upgraded]) && blocks::is_confirmed(&unhealthy(cluster), upgrade) {
            return;
        }
        let is_up = member.view.ready && minor(&member.version) >= Some(self.target);
        if is_up && cluster.drained {
            (cluster.drained, cluster.return_time) = (false, Some(Time(now)));
            (cluster.since, cluster.unhealthy_seconds) = (None, None);
        }
        let fault = (member.hosted.as_ref())
            .and_then(|hosted| blocks::of_fault(&cluster.name, hosted))
            .filter(|block| !blocks::is_confirmed(block, upgrade));
        let old = nodes::old(&cluster.name, member, upgrade);
        let health = match (is_up, member.view.ready) {
            (true, _) if let Some(fault) = fault => Health::Unhealthy(fault.message),
            (true, _) if let Some(nodes) = old.first() => Health::Unhealthy(nodes.to_string()),
            // Later on, nodes come and go for other reasons.
            (true, _)
                if member.unready_nodes > 0 && is(cluster, &[State::Verifying, State::Failed]) =>
            {
                Health::Unhealthy(format!(
                    "{} of its nodes are not Ready",
                    member.unready_nodes
                ))
            }
            (true, _) => self.health(cluster, member),
            (false, true) => Health::Unhealthy(format!("its agent reports {}", member.version)),
            (false, false) => Health::Unhealthy("it is not Ready".to_owned()),
        };
        let has_passed = (self.status.stages.iter())
            .any(|one| one.name == stage.name && one.end_time > cluster.start_time);
        let soak = stage.soak.min(if has_passed {
            REPEATED_SOAK_SECONDS
        } else {
            i64::MAX
        });
        let verdict = checks::judge(stage.checks(), &self.status.checks, (&cluster.name, 0), now);
        let evidence = checks::Evidence {
            health: &health,
            generation: None,
            verdict: &verdict,
            silence: member.silence,
        };
        run_clocks(cluster, evidence, soak, strategy.progress_deadline, now);
        if let Health::Waiting(why) = health
            && !is(cluster, &[State::Failed])
        {
            self.wait(cluster, Some(Wait::Workloads(why)));
        } else if let Verdict::NoData(why) = verdict
            && is(cluster, &[State::Soaking, State::Upgraded])
        {
            self.wait(cluster, Some(Wait::Metrics(why)));
        }
        if is(cluster, &[State::Failed]) {
            cluster.blocks.push(unhealthy(cluster));
            if !blocks::apply_confirmations(&mut cluster.blocks, upgrade) {
                (cluster.state, cluster.drained, cluster.workloads) =
                    (Some(State::Upgraded), false, Vec::new());
            }
        }
    }

    /// Returns the health of the workloads that were healthy at the start.
    pub(crate) fn health(&self, cluster: &ClusterUpgrade, member: &Member) -> Health {
        let mut waiting = None;
        if member.has_upgrade_taints {
            return Health::Waiting("its drain is ending".to_owned());
        }
        if !member.is_trusted {
            return Health::Waiting("its reports may be out of date".to_owned());
        }
        for workload in (cluster.workloads.iter())
            .filter_map(|key| self.inputs.fleet.workload(key, &cluster.name))
        {
            let named = |why: String| {
                if why.starts_with(&workload.title) {
                    why
                } else {
                    format!("{}: {why}", workload.title)
                }
            };
            match workload.health {
                Health::Healthy => {}
                Health::Unhealthy(why) => {
                    return Health::Unhealthy(named(why));
                }
                Health::Waiting(why) => {
                    waiting = waiting.or(Some(named(why)));
                }
            }
        }
        waiting.map_or(Health::Healthy, Health::Waiting)
    }
}
