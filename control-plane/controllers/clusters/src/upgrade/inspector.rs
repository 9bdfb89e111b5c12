//! Makes the checks of one cluster: its Works, its agent's report, its cloud's findings, and the simulation of its loss.

use std::{sync::Arc, time::Duration};

use evenkeel_control_plane_common::{cache::fleet::Fleet, clock};
use evenkeel_control_plane_workloads::propagation::simulation::Simulations;
use evenkeel_hosted::provider::{Clouds, Target, UpgradeReadiness};
use evenkeel_render::text::full_name;
use evenkeel_runtime::off_worker_thread;
use evenkeel_shared::{
    hosted::Provider,
    upgrade::{DeprecationReport, FleetUpgrade, REPORT_ANNOTATION, minor},
};
use evenkeel_store::Store;
use evenkeel_upgrade::{
    findings::{Findings, Manifest},
    fleet::{Check, CheckRequest, Fleet as _, selection},
};
use serde_json::Value;

use super::view::{View, hosted_clusters, read, works_in};
use crate::hosted::credentials::{self, SecretName};

const CLOUD_TIMEOUT: Duration = Duration::from_secs(20);

/// What the checks and the planner read. Every replica has one, for dry runs.
#[derive(Clone)]
pub struct Inspector {
    pub store: Store,
    pub fleet: Arc<Fleet>,
    pub simulations: Simulations,
    pub clouds: Arc<dyn Clouds>,
}

/// One check that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Task {
    pub cluster: String,
    pub request: CheckRequest,
    target: u64,
    is_hosted: bool,
}

impl Task {
    pub(super) fn all(
        upgrade: &FleetUpgrade,
        requests: impl IntoIterator<Item = (String, CheckRequest)>,
    ) -> Vec<Self> {
        let (hosted, target) = (
            selection(upgrade).hosted,
            minor(&upgrade.spec.kubernetes_version).unwrap_or_default(),
        );
        let task = |(cluster, request): (String, _)| Self {
            is_hosted: hosted.contains(&cluster),
            cluster,
            request,
            target,
        };
        requests.into_iter().map(task).collect()
    }
}

impl Inspector {
    /// Returns the last report of a cluster's agent.
    pub(super) fn report(&self, cluster: &str) -> Option<DeprecationReport> {
        serde_json::from_str(
            self.fleet
                .get(cluster)?
                .annotations
                .get(REPORT_ANNOTATION)?,
        )
        .ok()
    }

    /// Checks a cluster, unless it is gone or the scheduler is starting. `scan` says whether its agent has answered, if it was asked.
    pub(super) async fn check(&self, task: &Task, scan: Result<(), String>) -> Option<Check> {
        let (cluster, at) = (task.cluster.as_str(), clock::now());
        let mut member = View::new(self, std::collections::HashMap::new()).member(cluster)?;
        member.hosted.take_if(|_| !task.is_hosted);
        let (current, hosted) = (minor(member.running())?, member.hosted.as_deref());
        let (losses, manifests) =
            off_worker_thread(|| Some((self.losses(task)?, self.manifests(cluster))))?;
        let gauge = scan.and_then(|()| match self.report(cluster) {
            None => Err("its agent has not reported them, and may be too old".to_owned()),
            Some(report) if report.error.is_empty() => Ok(report),
            Some(report) => Err(format!("its agent cannot read /metrics: {}", report.error)),
        });
        let cloud = match hosted {
            Some(_) => Some(self.ask_cloud(cluster).await),
            None => None,
        };
        let findings = Findings {
            manifests,
            gauge,
            cloud,
            losses,
        };
        Some(Check {
            request: task.request.clone(),
            at,
            blocks: findings.blocks(cluster, (current, task.target), hosted),
            lowest_supported: findings.lowest_supported(current),
        })
    }

    fn manifests(&self, cluster: &str) -> Vec<Manifest> {
        let mut found = Vec::new();
        for work in works_in(&self.store, cluster) {
            let work: Value = serde_json::from_slice(&work.json).unwrap_or_default();
            for manifest in work["spec"]["workload"]["manifests"]
                .as_array()
                .into_iter()
                .flatten()
            {
                let text = |pointer: &str| {
                    manifest
                        .pointer(pointer)
                        .and_then(Value::as_str)
                        .unwrap_or_default()
                };
                let name = full_name(text("/metadata/namespace"), text("/metadata/name"));
                found.push(Manifest {
                    api_version: text("/apiVersion").to_owned(),
                    kind: text("/kind").to_owned(),
                    name,
                });
            }
        }
        found
    }

    /// Returns the workloads of a cluster that would lose replicas without it and without those that are being upgraded.
    fn losses(&self, task: &Task) -> Option<Result<Vec<(String, String)>, String>> {
        let (mut lost, evacuates) = task.request.context.clone();
        lost.push(task.cluster.clone());
        let effects = self.simulations.of_outage(lost, evacuates)?;
        Some(effects.map(|effects| {
            let short = (effects.into_iter()).filter(|one| {
                one.unplaced_replicas > 0
                    && one.before.iter().any(|target| target.name == task.cluster)
            });
            short
                .map(|one| {
                    (
                        format!(
                            "{} {}",
                            one.resource.kind,
                            full_name(&one.resource.namespace, &one.resource.name)
                        ),
                        one.message,
                    )
                })
                .collect()
        }))
    }

    async fn ask_cloud(&self, cluster: &str) -> Result<UpgradeReadiness, String> {
        let object: Value = read(&self.store, hosted_clusters(), cluster).unwrap_or_default();
        let (provider, config) =
            Provider::of(&object["spec"]).ok_or("the HostedCluster is deleted")?;
        let credential = SecretName::of(provider, config)
            .map(|name| credentials::data(provider, &name, self.store.get(&name.key()).as_deref()));
        let target = credential.transpose().map(|credential| Target {
            provider,
            config: config.clone(),
            credential,
        });
        let cloud = (target.and_then(|target| self.clouds.connect(&target)))
            .map_err(|error| error.to_string())?;
        let answer = tokio::time::timeout(CLOUD_TIMEOUT, cloud.upgrade_readiness()).await;
        (answer.map_err(|_| {
            format!(
                "the cloud did not respond within {} s",
                CLOUD_TIMEOUT.as_secs()
            )
        })?)
        .map_err(|error| error.to_string())
    }
}
