//! Advances one cluster of an upgrade: Pending, Draining, Upgrading, Verifying, Soaking, Upgraded.

use evenkeel_shared::upgrade::{Block, BlockType, ClusterUpgrade, UpgradeState as State, minor};
use evenkeel_stages::sequence::describe_window;

use crate::{
    blocks, falls,
    fleet::Member,
    join_truncated,
    nodes::{self, OldNodes},
    plan::{Planner, is},
    preflight::unhealthy_between_steps,
    steps::Step,
    verify,
    wait::Wait,
};

/// What is left to do in a cluster.
struct Left<'a> {
    /// The steps of the cloud.
    steps: Vec<Step>,
    /// Whether the control plane and the pools run the version.
    is_at_target: bool,
    old_nodes: Vec<OldNodes<'a>>,
}

/// Returns whether a block pauses the whole upgrade once its cluster has started.
pub(crate) fn is_halt(block: &Block) -> bool {
    matches!(
        block.type_,
        Some(
            BlockType::OperationFailed
                | BlockType::Restored
                | BlockType::VersionFell
                | BlockType::Unhealthy
        )
    )
}

impl Planner<'_> {
    pub(crate) fn advance(&mut self, cluster: &mut ClusterUpgrade) {
        let is_done = is(cluster, &[State::Upgraded, State::Unchanged]);
        if is(cluster, &[State::Skipped])
            || (is_done && self.inputs.holds.contains_key(&cluster.name))
        {
            return;
        }
        let Some(member) = self.members.get(&cluster.name).cloned() else {
            if !is_done {
                end(cluster, State::Skipped, "the cluster is deleted");
            }
            return;
        };
        let left = self.read(cluster, &member);
        let (upgrade, stored) = (self.inputs.upgrade, std::mem::take(&mut cluster.blocks));
        let has_finished = is_done
            || is(cluster, &[State::Verifying, State::Soaking])
            || (is(cluster, &[State::Failed])
                && stored
                    .iter()
                    .any(|block| block.id == verify::unhealthy(cluster).id));
        if has_finished && (left.is_at_target || !falls::reopen(cluster, &member, self.target)) {
            cluster.steps.clear();
            if cluster.start_time.is_some() {
                self.verify(cluster, &member);
            }
            return;
        }
        cluster.blocks = Vec::from_iter(falls::track(cluster, &member, &stored, &self.inputs));
        cluster.blocks.extend(
            (member.hosted.iter())
                .flat_map(|hosted| blocks::of_operations(&cluster.name, hosted, upgrade)),
        );
        if cluster.start_time.is_none() {
            self.await_start(cluster, &member, &left, stored);
        } else {
            self.take_steps(cluster, &member, &left, stored);
        }
    }

    /// Brings a cluster's stage, version and steps up to date.
    fn read<'m>(&self, cluster: &mut ClusterUpgrade, member: &'m Member) -> Left<'m> {
        let (upgrade, target, hosted) =
            (self.inputs.upgrade, self.target, member.hosted.as_deref());
        let follows_labels = (cluster.start_time.is_none() && !is(cluster, &[State::Unchanged]))
            || self.stage_of(cluster).is_none();
        if let Some(strategy) = self.inputs.strategy.filter(|_| follows_labels) {
            cluster
                .stage
                .clone_from(&strategy.stage_of(&member.view).name);
        }
        hosted
            .map_or("", |hosted| hosted.provider.name())
            .clone_into(&mut cluster.provider);
        member.running().clone_into(&mut cluster.version);
        cluster.drained &= upgrade.spec.evacuate;
        cluster.cleared_step.clear();
        if let Some(check) = self.inputs.fleet.check(&cluster.name) {
            cluster.lowest_supported = check.lowest_supported;
        }
        let steps = hosted
            .and_then(|hosted| hosted.steps(target, cluster.lowest_supported))
            .unwrap_or_default();
        let current = minor(&cluster.version);
        cluster.steps = match hosted {
            Some(_) => steps.iter().map(ToString::to_string).collect(),
            None => (current.unwrap_or(target).saturating_add(1)..=target)
                .map(|next| format!("its owner upgrades it to 1.{next}"))
                .collect(),
        };
        let (is_at_target, old_nodes) = (
            current.is_some() && cluster.steps.is_empty(),
            nodes::old(&cluster.name, member, upgrade),
        );
        if old_nodes.iter().any(|one| !one.is_managed) && (hosted.is_some() || is_at_target) {
            cluster.steps.push(format!(
                "its owner upgrades the nodes that no pool manages to 1.{target}"
            ));
        }
        Left {
            steps,
            is_at_target,
            old_nodes,
        }
    }

    fn await_start(
        &mut self,
        cluster: &mut ClusterUpgrade,
        member: &Member,
        left: &Left<'_>,
        stored: Vec<Block>,
    ) {
        if !self.selector.matches(&member.view.labels) {
            return end(
                cluster,
                State::Skipped,
                "the selector no longer matches the cluster",
            );
        }
        let mut wait = self.preflight(cluster, member, &left.steps, stored);
        let has_no_step = left.is_at_target && cluster.steps.is_empty();
        if has_no_step {
            cluster
                .blocks
                .retain(|block| block.type_ != Some(BlockType::Restored));
            wait = wait
                .filter(|wait| *wait != Wait::NotReady)
                .or_else(|| self.await_nodes(cluster, &left.old_nodes));
        }
        let is_blocked = blocks::apply_confirmations(&mut cluster.blocks, self.inputs.upgrade);
        // Another upgrade, or the console, may be half way.
        if has_no_step && !is_blocked && matches!(wait, None | Some(Wait::LastUpgrade)) {
            return end(cluster, State::Unchanged, "");
        }
        cluster.state = Some(match is_blocked {
            true if cluster
                .blocks
                .iter()
                .any(|block| block.type_ == Some(BlockType::VersionFell)) =>
            {
                State::Failed
            }
            true => State::Blocked,
            false => State::Pending,
        });
        self.wait(cluster, wait);
    }

    /// Returns the wait for the nodes of a cluster whose cloud has nothing left to do. Those of a pool may only not be reported yet.
    fn await_nodes(&self, cluster: &mut ClusterUpgrade, old: &[OldNodes<'_>]) -> Option<Wait> {
        let is_overdue = self.is_overdue(cluster);
        let named = old.iter().filter(|one| is_overdue || !one.is_managed);
        cluster
            .blocks
            .extend(named.map(|one| one.block(&cluster.name)));
        let first = old.iter().min_by_key(|one| one.is_managed)?;
        Some(if first.is_managed {
            Wait::Nodes
        } else {
            Wait::Owner
        }(first.to_string()))
    }

    fn take_steps(
        &mut self,
        cluster: &mut ClusterUpgrade,
        member: &Member,
        left: &Left<'_>,
        stored: Vec<Block>,
    ) {
        let (upgrade, hosted) = (self.inputs.upgrade, member.hosted.as_deref());
        let is_busy = hosted.is_some_and(|hosted| !hosted.is_idle || hosted.edit.is_some());
        let running = hosted.filter(|hosted| hosted.is_operating || hosted.updating.is_some());
        cluster.state = Some(State::Upgrading);
        let wait = if let Some(hosted) = running {
            Wait::Operation {
                what: hosted.updating.clone().unwrap_or_default(),
                is_overdue: hosted.is_overdue,
            }
        } else if cluster.drained && !member.is_drained && !cluster.steps.is_empty() {
            // A workload may reach the cluster just after it was found drained. The next step then waits for it.
            cluster.state = Some(State::Draining);
            Wait::Drain(self.describe_staying(&cluster.name))
        } else if hosted.is_some() && !left.is_at_target {
            self.clear_step(cluster, member, &left.steps, stored)
        } else if !left.is_at_target {
            Wait::Owner(format!("its owner is to upgrade it to 1.{}", self.target))
        } else if let Some(hosted) = hosted.filter(|_| is_busy) {
            Wait::Sync(
                hosted
                    .unsynced
                    .clone()
                    .unwrap_or_else(|| "its last step is ending".to_owned()),
            )
        } else {
            cluster
                .blocks
                .extend(nodes::blocks(&cluster.name, member, upgrade, false));
            let wait = self.await_nodes(cluster, &left.old_nodes);
            if wait.is_none() && !blocks::apply_confirmations(&mut cluster.blocks, upgrade) {
                (cluster.state, cluster.blocks) = (Some(State::Verifying), Vec::new());
                cluster.reached.clear();
                return self.verify(cluster, member);
            }
            wait.unwrap_or(Wait::Check)
        };
        blocks::apply_confirmations(&mut cluster.blocks, upgrade);
        match cluster
            .blocks
            .iter()
            .rfind(|block| is_halt(block) && !block.confirmed)
        {
            Some(halt) => {
                (cluster.state, cluster.message) = (Some(State::Failed), halt.message.clone());
            }
            None => self.wait(cluster, Some(wait)),
        }
    }

    /// Runs the preflight of the next step, and lets the step through if it passes.
    fn clear_step(
        &mut self,
        cluster: &mut ClusterUpgrade,
        member: &Member,
        steps: &[Step],
        stored: Vec<Block>,
    ) -> Wait {
        let (upgrade, now) = (self.inputs.upgrade, self.inputs.now);
        let was_unhealthy = stored
            .iter()
            .any(|block| block.type_ == Some(BlockType::Unhealthy));
        if let Some(wait) = self.preflight(cluster, member, steps, stored) {
            if let Wait::Workloads(why) = &wait
                && (was_unhealthy || self.is_overdue(cluster))
            {
                cluster.blocks.push(unhealthy_between_steps(cluster, why));
            }
            return wait;
        }
        let closed = self
            .stage_of(cluster)
            .filter(|stage| !stage.windows().is_open(now));
        if let Some(stage) = closed {
            return Wait::Gate(format!("it waits for {}", describe_window(stage, now)));
        }
        let is_blocked = blocks::apply_confirmations(&mut cluster.blocks, upgrade);
        if self.is_paused() && !is_blocked {
            return Wait::Gate("the upgrade is paused".to_owned());
        }
        if !self.is_checked(cluster, false) || is_blocked {
            return if is_blocked {
                Wait::Gate("its next step is blocked".to_owned())
            } else {
                Wait::Check
            };
        }
        cluster.cleared_step = cluster.steps.first().cloned().unwrap_or_default();
        let refusal = (member.hosted.as_ref())
            .filter(|hosted| hosted.edit.is_some() && hosted.is_refused)
            .and_then(|hosted| hosted.unsynced.as_ref());
        Wait::Sending(refusal.map_or_else(
            || cluster.cleared_step.clone(),
            |why| format!("{}, which is tried again: {why}", cluster.cleared_step),
        ))
    }

    /// Names the workloads that have yet to leave a cluster, the first with what it waits for.
    fn describe_staying(&self, cluster: &str) -> String {
        let staying = self.inputs.fleet.workloads(cluster);
        let why = (staying.first().and_then(|one| one.moving.as_ref()))
            .map(|why| format!(". {}", why.trim_end_matches('.')));
        join_truncated(staying.iter().map(|one| &one.title)) + &why.unwrap_or_default()
    }
}

fn end(cluster: &mut ClusterUpgrade, state: State, message: &str) {
    (cluster.state, cluster.drained, cluster.since) = (Some(state), false, None);
    (cluster.steps, cluster.blocks) = (Vec::new(), Vec::new());
    cluster.reached.clear();
    message.clone_into(&mut cluster.message);
}
