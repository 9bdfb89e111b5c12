//! What the leader does about upgrades: it takes up orders, proves a new image, and reports on its Cluster.

use std::{sync::Arc, time::Duration};

use evenkeel_member::{
    annotations,
    client::{ApiClient, RequestError},
    deliver::Progress,
    status::watchers::ClusterState,
};
use evenkeel_shared::{
    agent_upgrade::{
        ORDER_ANNOTATION, Order, REPORT_ANNOTATION, Report, TrialState, image_problem,
        repository_obstacle,
    },
    cluster::Cluster,
    pause::Pause,
};
use serde_json::{Value, json};
use tokio::{sync::watch, time::timeout};

use super::{
    Upgrader,
    deployment::{Revision, image_of},
    replica::overruled,
    trial::{Step, Trial},
    trial_on,
};
use crate::{annotations::annotation, metrics, register::CLUSTERS_PATH};

const TRIAL_PERIOD: Duration = Duration::from_secs(1);
/// How often the Deployment is looked at without an order. A GitOps tool may have taken it over.
const IDLE_PERIOD: Duration = Duration::from_secs(30);
const NO_DEPLOYMENT: &str =
    "its agent does not run in a Deployment with --leader-elect, so upgrade it as it was installed";

fn order_on(cluster: &Cluster) -> Option<Order> {
    serde_json::from_str(annotation(cluster, ORDER_ANNOTATION)).ok()
}

async fn publish(control: &ApiClient, cluster: &watch::Receiver<ClusterState>, report: &Report) {
    annotations::write(
        control,
        cluster,
        REPORT_ANNOTATION,
        &json!(report).to_string(),
    )
    .await;
}

fn inability(obstacle: &str) -> Report {
    Report {
        obstacle: obstacle.to_owned(),
        ..Report::default()
    }
}

/// Says on the Cluster that this agent cannot upgrade itself, until the task is aborted.
pub(crate) async fn report_inability(control: ApiClient, cluster: watch::Receiver<ClusterState>) {
    loop {
        publish(&control, &cluster, &inability(NO_DEPLOYMENT)).await;
        tokio::time::sleep(IDLE_PERIOD).await;
    }
}

/// One term of a leader.
struct Leader {
    upgrader: Arc<Upgrader>,
    control: ApiClient,
    cluster: watch::Receiver<ClusterState>,
    progress: watch::Receiver<Progress>,
}

impl Upgrader {
    /// Plays the leader's part until the task is aborted.
    pub(crate) async fn lead(
        self: Arc<Self>,
        control: ApiClient,
        mut cluster: watch::Receiver<ClusterState>,
        progress: watch::Receiver<Progress>,
    ) {
        let leader = Leader {
            upgrader: self,
            control,
            cluster: cluster.clone(),
            progress,
        };
        // A report waits for the link, and a trial must not.
        let reports = watch::Sender::new(None);
        let mut latest = reports.subscribe();
        let reporting = async {
            while latest.changed().await.is_ok() {
                let report = latest.borrow_and_update().clone();
                if let Some(report) = report {
                    publish(&leader.control, &leader.cluster, &report).await;
                }
            }
        };
        let deciding = async {
            loop {
                let order = order_on(&cluster.borrow().cluster);
                let mut period = TRIAL_PERIOD;
                match leader.take_step(order.as_ref()).await {
                    Ok(report) => {
                        let is_settled = order
                            .as_ref()
                            .is_none_or(|order| order.upgrade == report.upgrade);
                        if is_settled && !report.state.as_ref().is_some_and(TrialState::is_open) {
                            period = IDLE_PERIOD;
                        }
                        reports.send_replace(Some(report));
                    }
                    Err(error) if error.code() == Some(403) => {
                        reports.send_replace(Some(inability(&format!(
                            "its agent may not read its own Deployment: {error}"
                        ))));
                        period = IDLE_PERIOD;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "failed to look at the agent's Deployment, retrying");
                    }
                }
                let new_order = async {
                    drop(
                        cluster
                            .wait_for(|state| order_on(&state.cluster) != order)
                            .await,
                    );
                };
                drop(timeout(period, new_order).await);
            }
        };
        tokio::join!(reporting, deciding);
    }
}

impl Leader {
    /// Begins, withdraws or proves a trial, and returns what there is to report.
    async fn take_step(&self, order: Option<&Order>) -> Result<Report, RequestError> {
        let own = &self.upgrader.own;
        let Some(revision) = own.revision().await? else {
            return Ok(inability(NO_DEPLOYMENT));
        };
        let obstacle = own.obstacle(&revision.deployment).await?;
        let deployment = own.deployment(&revision.deployment).await?;
        let lease = self.upgrader.election.read().await?;
        let mut trial = trial_on(&lease);
        match &mut trial {
            Some(trial) if trial.step != Step::Ended => {
                if revision.hash != trial.previous_hash {
                    self.prove(trial);
                } else if trial.step == Step::Starting
                    && order.is_none_or(|order| order.upgrade != trial.order.upgrade)
                {
                    *trial = trial
                        .clone()
                        .given_up(TrialState::Withdrawn, "the order was withdrawn");
                }
            }
            Some(trial)
                if trial.state == TrialState::Upgraded
                    && image_of(&deployment) != trial.order.image =>
            {
                trial.state = TrialState::Overruled;
                trial.message = overruled(&deployment);
            }
            last => {
                if let Some(order) = order
                    && obstacle.is_none()
                    && is_due(order, last.as_ref(), &revision, &deployment)
                    && self.is_confirmed(order).await?
                {
                    tracing::info!(
                        from = revision.image,
                        to = order.image,
                        "upgrading the agent"
                    );
                    *last = Some(begin(order, &revision));
                }
            }
        }
        let mut report = Report {
            image: revision.image,
            obstacle: obstacle.unwrap_or_default(),
            ..Report::default()
        };
        if let Some(trial) = trial {
            self.upgrader.record(&lease, &trial).await?;
            let is_restoring = trial.step == Step::Restoring;
            report.state = Some(if is_restoring {
                TrialState::Running
            } else {
                trial.state
            });
            report.upgrade = trial.order.upgrade;
            report.message = trial.message;
        }
        Ok(report)
    }

    /// Records in a trial what this pod, which is new, has shown so far.
    fn prove(&self, trial: &mut Trial) {
        let renewals = &self.upgrader.readiness.metrics.lease_renewals;
        if trial.step == Step::Restoring || renewals.get_or_create(&metrics::OK).get() == 0 {
            return;
        }
        let progress = *self.progress.borrow();
        trial.candidate.clear();
        trial.bytes_left = progress.awaited_bytes;
        if progress.has_delivered {
            trial.step = Step::Ended;
            trial.state = TrialState::Upgraded;
        } else {
            trial.step = Step::Delivering;
            trial.state = if progress.awaited_works > 0 {
                TrialState::Downloading
            } else {
                TrialState::Running
            };
        }
    }

    /// Returns whether the order stands now. The cached Cluster may be from before an outage, or from the disk.
    async fn is_confirmed(&self, order: &Order) -> Result<bool, RequestError> {
        let path = format!("{CLUSTERS_PATH}/{}", self.cluster.borrow().cluster.name());
        let cluster: Cluster = self.control.get(&path).await?;
        let annotations = cluster.metadata.annotations.clone().unwrap_or_default();
        let is_paused = Pause::of(&annotations, &cluster.spec.taints).is_some();
        Ok(!is_paused && order_on(&cluster).as_ref() == Some(order))
    }
}

/// Returns whether an order asks for a trial that has not been made, at a time when no other change of the Deployment is under way.
fn is_due(order: &Order, last: Option<&Trial>, revision: &Revision, deployment: &Value) -> bool {
    let was_tried = last.is_some_and(|last| {
        last.order.upgrade == order.upgrade && last.state != TrialState::Withdrawn
    });
    let status = &deployment["status"];
    let is_at_rest =
        image_of(deployment) == revision.image && status["updatedReplicas"] == status["replicas"];
    !was_tried
        && is_at_rest
        && order.from == revision.image
        && order.image != revision.image
        && image_problem(&order.image).is_none()
        && repository_obstacle(&revision.image, &order.image).is_none()
}

fn begin(order: &Order, revision: &Revision) -> Trial {
    Trial {
        order: order.clone(),
        deployment: revision.deployment.clone(),
        previous_image: revision.image.clone(),
        previous_hash: revision.hash.clone(),
        step: Step::SettingImage,
        state: TrialState::Running,
        message: String::new(),
        candidate: String::new(),
        bytes_left: 0,
    }
}
