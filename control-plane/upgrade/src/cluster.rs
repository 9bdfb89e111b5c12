//! Advances one cluster of an upgrade: Pending, Draining, Upgrading, Verifying, Soaking, Upgraded. Its steps are derived anew from
//! what the cloud reports, so an upgrade in the console or by a channel counts.

use evenkeel_shared::{
    rollout::{ClusterRolloutState as Clock, ClusterRolloutStatus},
    upgrade::{BlockType, ClusterUpgrade, UpgradeState as State, minor},
};
use evenkeel_stages::clock::{self, Health};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{
    blocks,
    fleet::{CheckRequest, Member},
    gate,
    plan::{Planner, WAITING, is},
};

/// How old the checks of a cluster may be while it waits to start.
const PLAN_CHECK_SECONDS: i64 = 600;

impl Planner<'_> {
    pub fn advance(&mut self, cluster: &mut ClusterUpgrade) {
        if is(cluster, &[State::Unchanged, State::Skipped])
            || (is(cluster, &[State::Upgraded])
                && (cluster.workloads.is_empty() || self.inputs.holds.contains_key(&cluster.name)))
        {
            return;
        }
        let Some(member) = self.members.get(&cluster.name).cloned() else {
            return end(cluster, State::Skipped, "the cluster is deleted");
        };
        let is_waiting = is(cluster, &WAITING);
        if let Some(strategy) = self
            .inputs
            .strategy
            .filter(|_| is_waiting || self.stage_of(cluster).is_none())
        {
            cluster
                .stage
                .clone_from(&strategy.stage_of(&member.view).name);
        }
        let hosted = member.hosted.as_deref();
        hosted
            .map_or("", |hosted| hosted.provider.name())
            .clone_into(&mut cluster.provider);
        cluster
            .version
            .clone_from(hosted.map_or(&member.version, |hosted| &hosted.version));
        cluster.drained &= self.inputs.upgrade.spec.evacuate;
        let steps = self.steps(&member);
        let is_at_target = steps.as_ref().is_some_and(Vec::is_empty);
        cluster.steps = steps.unwrap_or_default();
        if is_waiting {
            return self.await_turn(cluster, &member, is_at_target);
        }
        let is_idle = hosted.is_none_or(|hosted| hosted.is_idle && hosted.edit.is_none());
        // A workload may reach the cluster just after it was found drained. The next step then waits for it.
        if (is(cluster, &[State::Draining]) || (is(cluster, &[State::Upgrading]) && is_idle))
            && !is_at_target
            && cluster.drained
            && !member.is_drained
        {
            cluster.state = Some(State::Draining);
            return "its workloads are leaving".clone_into(&mut cluster.message);
        }
        let has_steps = is(cluster, &[State::Draining, State::Upgrading])
            || (cluster.blocks.iter()).any(|block| {
                matches!(
                    block.type_,
                    Some(BlockType::OperationFailed | BlockType::Restored)
                )
            });
        if has_steps {
            if !(is_at_target && is_idle) {
                return self.await_steps(cluster, &member);
            }
            cluster.state = Some(State::Verifying);
        }
        self.verify(cluster, &member);
    }

    /// Returns the steps that are left, or `None` if the cluster's version is unknown.
    fn steps(&self, member: &Member) -> Option<Vec<String>> {
        Some(match &member.hosted {
            Some(hosted) => hosted
                .steps(self.target)?
                .iter()
                .map(ToString::to_string)
                .collect(),
            None => (minor(&member.version)? + 1..=self.target)
                .map(|next| format!("its owner upgrades it to 1.{next}"))
                .collect(),
        })
    }

    fn await_turn(&mut self, cluster: &mut ClusterUpgrade, member: &Member, is_at_target: bool) {
        let (upgrade, name, now) = (self.inputs.upgrade, cluster.name.clone(), self.inputs.now);
        if !self.selector.matches(&member.view.labels) {
            return end(
                cluster,
                State::Skipped,
                "the selector no longer matches the cluster",
            );
        }
        let obstacle = self.obstacle(&name, member);
        // Another upgrade, or the console, may be half way.
        if is_at_target
            && !self.inputs.holds.contains_key(&name)
            && member.hosted.as_ref().is_none_or(|hosted| hosted.is_idle)
        {
            return end(cluster, State::Unchanged, "");
        }
        let check = self.inputs.fleet.check(&name);
        let is_current = check.as_ref().is_some_and(|check| {
            now.duration_since(check.at).as_secs() < PLAN_CHECK_SECONDS
                && check.request.context.1 == upgrade.spec.evacuate
        });
        if !is_current && !cluster.steps.is_empty() {
            let request = CheckRequest {
                is_thorough: cluster.first_check_time.is_none(),
                context: self.context(),
            };
            self.checks.insert(name.clone(), request);
        }
        // After a restart, the stored blocks stand until the checks have been made again.
        if let Some(check) = check {
            cluster.first_check_time.get_or_insert(Time(now));
            cluster.blocks = check.blocks;
            if let Some(hosted) = &member.hosted {
                cluster
                    .blocks
                    .extend(blocks::before_start(&name, hosted, self.target));
                cluster
                    .blocks
                    .extend(blocks::of_operations(&name, hosted, upgrade));
            }
        }
        let is_blocked = blocks::apply_confirmations(&mut cluster.blocks, upgrade);
        cluster.state = Some(if is_blocked {
            State::Blocked
        } else {
            State::Pending
        });
        cluster.message = obstacle.unwrap_or_default();
    }

    /// Returns what keeps a cluster from starting, and passes without a confirmation.
    fn obstacle(&self, name: &str, member: &Member) -> Option<String> {
        if let Some(hold) = self.inputs.holds.get(name) {
            return Some(format!("FleetUpgrade {} holds it", hold.upgrade));
        }
        let hosted = member.hosted.as_ref();
        if !member.view.ready || (hosted.is_none() && minor(&member.version).is_none()) {
            return Some("it is not Ready".to_owned());
        }
        if member.has_upgrade_taints || hosted.is_some_and(|hosted| hosted.edit.is_some()) {
            return Some("the last step of another FleetUpgrade has not ended".to_owned());
        }
        let busy = hosted.filter(|hosted| !hosted.is_idle)?;
        Some(format!(
            "its HostedCluster is not idle: {}",
            busy.updating
                .as_deref()
                .or(busy.unsynced.as_deref())
                .unwrap_or("its spec has changed")
        ))
    }

    fn await_steps(&self, cluster: &mut ClusterUpgrade, member: &Member) {
        let (upgrade, name) = (self.inputs.upgrade, cluster.name.as_str());
        cluster.state = Some(State::Upgrading);
        let Some(hosted) = &member.hosted else {
            cluster.blocks.clear();
            cluster.message = format!("its owner is to upgrade it to 1.{}", self.target);
            return;
        };
        cluster.blocks = blocks::of_operations(name, hosted, upgrade);
        blocks::apply_confirmations(&mut cluster.blocks, upgrade);
        if let Some(block) = cluster.blocks.iter().rfind(|block| !block.confirmed) {
            cluster.message.clone_from(&block.message);
            return cluster.state = Some(State::Failed);
        }
        let was_upgrading =
            gate::entry(upgrade, name).is_some_and(|stored| is(stored, &[State::Upgrading]));
        let closed = gate::closed(
            upgrade,
            self.inputs.strategy,
            (name, hosted),
            self.inputs.now,
        )
        .filter(|_| was_upgrading);
        let step = cluster
            .steps
            .first()
            .map(|step| format!("next is the {step}"));
        let message = hosted
            .updating
            .clone()
            .or(closed)
            .or_else(|| gate::unproven(member))
            .or(hosted.unsynced.clone())
            .or(step);
        cluster.message = format!("{:.300}", message.unwrap_or_default());
    }

    /// Ends the drain once the cluster is Ready at the new version, and runs the clocks of its soak and its deadline.
    fn verify(&self, cluster: &mut ClusterUpgrade, member: &Member) {
        let (now, Some((stage, strategy))) = (
            self.inputs.now,
            self.stage_of(cluster).zip(self.inputs.strategy),
        ) else {
            return;
        };
        let is_up = member.view.ready && minor(&member.version) >= Some(self.target);
        if is_up && cluster.drained {
            (cluster.drained, cluster.return_time) = (false, Some(Time(now)));
            (cluster.since, cluster.unhealthy_seconds) = (None, None);
        }
        let health = match (is_up, member.view.ready) {
            (true, _) => self.health(cluster, member),
            (false, true) => Health::Unhealthy(format!("its agent reports {}", member.version)),
            (false, false) => Health::Unhealthy("it is not Ready".to_owned()),
        };
        let states = [
            (State::Verifying, Clock::Updating),
            (State::Soaking, Clock::Soaking),
            (State::Upgraded, Clock::Updated),
            (State::Failed, Clock::Failed),
        ];
        let mut clocks = ClusterRolloutStatus {
            state: (states
                .iter()
                .find(|(state, _)| Some(state) == cluster.state.as_ref()))
            .map(|(_, clock)| clock.clone()),
            message: std::mem::take(&mut cluster.message),
            since: cluster.since.take(),
            healthy_seconds: cluster.healthy_seconds,
            unhealthy_seconds: cluster.unhealthy_seconds,
            ..ClusterRolloutStatus::default()
        };
        clock::advance(
            &mut clocks,
            (&health, None),
            stage.soak,
            strategy.progress_deadline,
            now,
        );
        cluster.state = (states
            .into_iter()
            .find(|(_, clock)| Some(clock) == clocks.state.as_ref()))
        .map(|(state, _)| state);
        (cluster.message, cluster.since) = (clocks.message, clocks.since);
        (cluster.healthy_seconds, cluster.unhealthy_seconds) =
            (clocks.healthy_seconds, clocks.unhealthy_seconds);
        cluster.blocks.clear();
        if is(cluster, &[State::Failed]) {
            let message = format!(
                "The cluster is not healthy after its upgrade: {}",
                cluster.message
            );
            cluster.blocks.push(blocks::block(
                BlockType::Unhealthy,
                &format!("{} unhealthy", cluster.name),
                &[],
                &message,
            ));
            if !blocks::apply_confirmations(&mut cluster.blocks, self.inputs.upgrade) {
                (cluster.state, cluster.drained, cluster.workloads) =
                    (Some(State::Upgraded), false, Vec::new());
            }
        }
    }

    /// Returns the health of the workloads that were healthy at the start.
    fn health(&self, cluster: &ClusterUpgrade, member: &Member) -> Health {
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
            match workload.health {
                Health::Healthy => {}
                Health::Unhealthy(why) => {
                    return Health::Unhealthy(format!("{}: {why}", workload.title));
                }
                Health::Waiting(why) => {
                    waiting = waiting.or(Some(format!("{}: {why}", workload.title)));
                }
            }
        }
        waiting.map_or(Health::Healthy, Health::Waiting)
    }
}

fn end(cluster: &mut ClusterUpgrade, state: State, message: &str) {
    (cluster.state, cluster.drained, cluster.since) = (Some(state), false, None);
    (cluster.steps, cluster.blocks) = (Vec::new(), Vec::new());
    message.clone_into(&mut cluster.message);
}
