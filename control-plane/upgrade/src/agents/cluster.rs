//! Advances one cluster by its agent's report: Pending, Upgrading, Soaking, Upgraded.

use evenkeel_shared::{
    agent_upgrade::{Report, TrialState, repository_obstacle},
    upgrade::{ClusterUpgrade, UpgradeState as State},
};
use evenkeel_stages::{
    checks::{self, Evidence},
    clock::Health,
    strategy::Strategy,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Agent, Planner};
use crate::{plan::is, verify::run_clocks};

/// The status holds one message for each cluster.
const MAX_MESSAGE_CHARS: usize = 400;

impl Agent {
    /// Returns why the agent takes up no order now. That ends by itself, or with a resume.
    pub(super) fn absence(&self) -> Option<&'static str> {
        if !self.view.ready {
            return Some("it is not Ready");
        }
        self.view.pause.as_ref().map(|_| "it is paused")
    }
}

/// Gives a cluster a state in which no clock runs.
fn set(cluster: &mut ClusterUpgrade, state: State, message: &str) {
    cluster.state = Some(state);
    cluster.message = format!("{message:.MAX_MESSAGE_CHARS$}");
    cluster.since = None;
    cluster.healthy_seconds = None;
    cluster.unhealthy_seconds = None;
}

/// Like [`set`], for a cluster that has no order, or loses it.
fn set_unstarted(cluster: &mut ClusterUpgrade, state: State, message: &str) {
    set(cluster, state, message);
    cluster.start_time = None;
}

impl Planner<'_> {
    pub(super) fn advance(
        &self,
        cluster: &mut ClusterUpgrade,
        strategy: &Strategy,
        is_paused: bool,
    ) {
        let Some(agent) = self.inputs.agents.get(&cluster.name) else {
            // The image may be why it was deleted, so a failure stays.
            if !is(cluster, &[State::Failed, State::Upgraded]) {
                set(cluster, State::Skipped, "the cluster is deleted");
            }
            return;
        };
        if cluster.start_time.is_none()
            || strategy
                .stages
                .iter()
                .all(|stage| stage.name != cluster.stage)
        {
            cluster
                .stage
                .clone_from(&strategy.stage_of(&agent.view).name);
        }
        let Some(report) = &agent.report else {
            return match agent.absence() {
                Some(why) => set_unstarted(cluster, State::Pending, why),
                None => set_unstarted(
                    cluster,
                    State::Blocked,
                    "its agent does not report that it can upgrade itself, so upgrade it as it was installed",
                ),
            };
        };
        let is_own_trial = self.inputs.upgrade.metadata.uid.as_ref() == Some(&report.upgrade);
        let is_on_trial = report.state.as_ref().is_some_and(TrialState::is_open);
        if report.image == self.inputs.upgrade.spec.image && !is_on_trial {
            cluster.version.clone_from(&report.image);
            let health = if agent.view.ready {
                Health::Healthy
            } else {
                Health::Waiting("it is not Ready".to_owned())
            };
            return self.judge(cluster, agent, &health, strategy);
        }
        match &report.state {
            _ if is(cluster, &[State::Skipped]) => {}
            Some(TrialState::Failed) if is_own_trial => {
                set(cluster, State::Failed, &report.message);
            }
            _ if is(cluster, &[State::Failed]) => {}
            Some(TrialState::Overruled) if is_own_trial => {
                set_unstarted(cluster, State::Blocked, &report.message);
            }
            Some(TrialState::NeedsRights) if is_own_trial && is_paused => {
                set_unstarted(cluster, State::Blocked, &report.message);
            }
            // The agent has a deadline of its own. It may have begun just before its order was taken back.
            Some(state) if is_own_trial && is_on_trial => {
                cluster.start_time.get_or_insert(Time(self.inputs.now));
                match state {
                    TrialState::NeedsRights => set(cluster, State::Blocked, &report.message),
                    _ if !agent.view.ready => set(cluster, State::Upgrading, "it is not Ready"),
                    TrialState::Downloading => set(
                        cluster,
                        State::Upgrading,
                        "its new agent is downloading the Works",
                    ),
                    _ => set(cluster, State::Upgrading, "its new agent is on trial"),
                }
            }
            _ => self.await_trial(cluster, agent, report, strategy, is_paused),
        }
    }

    /// Advances a cluster whose agent has not taken up the order.
    fn await_trial(
        &self,
        cluster: &mut ClusterUpgrade,
        agent: &Agent,
        report: &Report,
        strategy: &Strategy,
        is_paused: bool,
    ) {
        let was_seen = !cluster.version.is_empty() && !report.image.is_empty();
        let is_from_earlier_upgrade = self
            .inputs
            .earlier
            .iter()
            .any(|earlier| earlier.spec.image == report.image);
        let has_moved_on = was_seen && cluster.version != report.image && !is_from_earlier_upgrade;
        cluster.version.clone_from(&report.image);
        if has_moved_on {
            return set(
                cluster,
                State::Skipped,
                "its agent has been given another image meanwhile",
            );
        }
        if !report.obstacle.is_empty() {
            return set_unstarted(cluster, State::Blocked, &report.obstacle);
        }
        if let Some(obstacle) = repository_obstacle(&report.image, &self.inputs.upgrade.spec.image)
        {
            return set_unstarted(cluster, State::Blocked, &obstacle);
        }
        // An order that stood until the cluster is back could be carried out outside its window.
        if let Some(why) = agent.absence() {
            return set_unstarted(cluster, State::Pending, why);
        }
        if cluster.start_time.is_none() || is_paused {
            return set_unstarted(cluster, State::Pending, "");
        }
        if report.state.as_ref().is_some_and(TrialState::is_open) {
            return set(
                cluster,
                State::Upgrading,
                "its agent is ending an earlier upgrade",
            );
        }
        let health = Health::Unhealthy("its agent has not taken up the order".to_owned());
        self.judge(cluster, agent, &health, strategy);
        if is(cluster, &[State::Verifying]) {
            cluster.state = Some(State::Upgrading);
        }
    }

    fn judge(
        &self,
        cluster: &mut ClusterUpgrade,
        agent: &Agent,
        health: &Health,
        strategy: &Strategy,
    ) {
        let now = self.inputs.now;
        let stage_checks = strategy.checks_of(&cluster.stage, &[]);
        let evidence = Evidence {
            health,
            generation: None,
            verdict: &checks::judge(stage_checks, &self.status.checks, (&cluster.name, 0), now),
            silence: agent.silence,
        };
        let soak = strategy.soak_of(&cluster.stage, &[]);
        run_clocks(cluster, evidence, soak, strategy.progress_deadline, now);
    }
}
