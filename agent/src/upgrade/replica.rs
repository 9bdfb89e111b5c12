//! What every replica does during a trial. A new pod offers to lead, and an old pod watches over it.

use std::{convert::Infallible, time::Duration};

use evenkeel_member::client::RequestError;
use evenkeel_shared::agent_upgrade::TrialState;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    Upgrader,
    deployment::{image_managers, image_of},
    rights,
    trial::{Step, Trial},
    trial_on,
};
use crate::election;

const TRIAL_PERIOD: Duration = Duration::from_secs(1);
const IDLE_PERIOD: Duration = Duration::from_secs(5);
/// Checking the rights takes dozens of requests.
const RIGHTS_PERIOD: Duration = Duration::from_secs(10);

/// Measures for how long a trial has not changed. No two clocks are compared.
#[derive(Default)]
struct Stall {
    last_look: Option<(Trial, Instant)>,
    time: Duration,
}

impl Stall {
    /// The time since the last look does not count if the new pod `is_excused`.
    fn measure(&mut self, trial: &Trial, is_excused: bool) -> Duration {
        match self.last_look.replace((trial.clone(), Instant::now())) {
            Some((seen, _)) if seen != *trial => self.time = Duration::ZERO,
            Some((_, looked)) if !is_excused => self.time += looked.elapsed(),
            _ => {}
        }
        self.time
    }
}

impl Upgrader {
    /// Plays this replica's part in every trial.
    pub(crate) async fn supervise(&self) -> Infallible {
        let mut stall = Stall::default();
        loop {
            let wait = self.take_part(&mut stall).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "failed to follow the upgrade of the agent, retrying");
                // An outage of the member is not the new pod's fault.
                if error.is_passing() {
                    stall = Stall::default();
                }
                TRIAL_PERIOD
            });
            sleep(wait).await;
        }
    }

    /// Finds out whether this pod is on trial. A failure leaves it so until the next look.
    pub(crate) async fn supervise_once(&self) {
        drop(self.take_part(&mut Stall::default()).await);
    }

    /// Takes one step, and returns the time until the next.
    async fn take_part(&self, stall: &mut Stall) -> Result<Duration, RequestError> {
        let lease = self.election.read().await?;
        let Some(trial) = trial_on(&lease).filter(|trial| trial.step != Step::Ended) else {
            self.readiness.set_trial(None);
            return Ok(IDLE_PERIOD);
        };
        let deployment = self.own.deployment(&trial.deployment).await?;
        let image = image_of(&deployment);
        let is_new = self.own.is_new(&trial).await?;
        self.readiness.set_trial(
            is_new.then_some("the new image has yet to renew the cluster's Lease and deliver"),
        );
        if let Some(next) = self.settle_image(&trial, &deployment, is_new).await? {
            tracing::info!(image, step = ?next.step, state = %next.state, why = next.message, "upgrade of the agent advanced");
            self.record(&lease, &next).await?;
        } else if is_new {
            return self.apply_for_lead(&lease, trial).await;
        } else {
            self.watch_over(&lease, trial, stall).await?;
        }
        Ok(TRIAL_PERIOD)
    }

    /// Gives the Deployment the image that the step calls for, and returns the trial that follows from that.
    async fn settle_image(
        &self,
        trial: &Trial,
        deployment: &Value,
        is_new: bool,
    ) -> Result<Option<Trial>, RequestError> {
        let image = image_of(deployment);
        let mut next = trial.clone();
        if trial.step == Step::Restoring {
            if is_new && self.election.may_write() {
                self.election.hand_over("");
            }
            if image == trial.order.image {
                self.own
                    .set_image(deployment, &trial.previous_image)
                    .await?;
            }
            next.step = Step::Ended;
        } else if image == trial.order.image {
            if trial.step != Step::SettingImage {
                return Ok(None);
            }
            next.step = Step::Starting;
        } else if trial.step == Step::SettingImage && image == trial.previous_image {
            match self.own.set_image(deployment, &trial.order.image).await {
                Ok(()) => next.step = Step::Starting,
                // Every replica sets the image, so another may have been first.
                Err(error) if error.is_passing() || error.is_conflict() => return Err(error),
                // An admission policy of the member may allow only signed images.
                Err(error) => {
                    let why = format!("the member has refused the image: {error}");
                    next = next.given_up(TrialState::Failed, &why);
                }
            }
        } else {
            next.step = Step::Ended;
            next.state = TrialState::Overruled;
            next.message = overruled(deployment);
        }
        Ok(Some(next))
    }

    /// The part of a new pod until it leads.
    async fn apply_for_lead(
        &self,
        lease: &Value,
        mut trial: Trial,
    ) -> Result<Duration, RequestError> {
        let identity = self.election.identity();
        let has_applied = trial.candidate == identity || election::is_held_by(lease, identity);
        if has_applied || !self.readiness.could_take_over() || election::is_cut_off(lease) {
            return Ok(TRIAL_PERIOD);
        }
        let lack = rights::lack(&self.own.member).await?;
        // That has taken long enough for the leader to renew the Lease.
        let lease = self.election.read().await?;
        if trial_on(&lease).as_ref() != Some(&trial) || election::is_held_by(&lease, identity) {
            return Ok(TRIAL_PERIOD);
        }
        if let Some(lack) = lack {
            trial.state = TrialState::NeedsRights;
            trial.message = lack;
            self.record(&lease, &trial).await?;
            return Ok(RIGHTS_PERIOD);
        }
        trial.state = TrialState::Running;
        trial.message.clear();
        identity.clone_into(&mut trial.candidate);
        self.record(&lease, &trial).await?;
        Ok(TRIAL_PERIOD)
    }

    /// The part of an old pod.
    async fn watch_over(
        &self,
        lease: &Value,
        mut trial: Trial,
        stall: &mut Stall,
    ) -> Result<(), RequestError> {
        // Without the link, a good image can neither be pulled nor prove itself.
        let is_excused = election::is_cut_off(lease) || trial.state == TrialState::NeedsRights;
        let stalled = stall.measure(&trial, is_excused);
        if let Some(why) = trial.failure(&self.own.new_pods(&trial).await?, stalled) {
            tracing::warn!(
                image = trial.order.image,
                why,
                "failed to upgrade the agent, restoring the previous image"
            );
            return self
                .record(lease, &trial.given_up(TrialState::Failed, &why))
                .await;
        }
        if self.election.may_write() && !trial.candidate.is_empty() {
            let candidate = std::mem::take(&mut trial.candidate);
            trial.step = Step::HandedOver;
            self.record(lease, &trial).await?;
            self.election.hand_over(&candidate);
        }
        Ok(())
    }
}

/// Says that another tool has set the image.
pub(super) fn overruled(deployment: &Value) -> String {
    let mut writer = image_managers(deployment).join(" and ");
    if writer.is_empty() {
        writer.push_str("another tool");
    }
    format!(
        "{writer} has set the agent's image to {}, and the agent leaves it so",
        image_of(deployment)
    )
}
