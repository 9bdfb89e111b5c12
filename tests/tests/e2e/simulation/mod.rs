//! PlacementSimulations, the Warnings of dry runs, and the `survivability` command.

mod cases;
mod property;
mod unharmed;
mod without_works;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_tests::{
    fleet::{
        agent::{Fleet, Profile, Stage, run_simulated_agent},
        endpoint::FleetConnector,
    },
    harness::{ControlPlane, eventually},
};
use http::Method;
use serde_json::{Value, json};
use tokio::task::{AbortHandle, JoinSet};

use crate::e2e::{ARRIVES, JOINS, delivery::fixture::ApiServer, trust::start_alone};

const SIMULATIONS: &str = "/apis/placement.evenkeel.io/v1alpha1/placementsimulations";
const FAILOVER: &[&str] = &[
    "--failover",
    "--failover-toleration=1s",
    "--failover-interval=1ms",
];

/// The replicas by cluster, for each `Kind/name` that has a cluster.
type Placements = BTreeMap<String, BTreeMap<String, i64>>;

fn shares(clusters: &Value) -> BTreeMap<String, i64> {
    let targets = clusters.as_array().into_iter().flatten();
    targets
        .map(|target| {
            (
                target["name"].as_str().unwrap().to_owned(),
                target["replicas"].as_i64().unwrap_or(0),
            )
        })
        .collect()
}

fn name_of(resource: &Value) -> String {
    format!(
        "{}/{}",
        resource["kind"].as_str().unwrap(),
        resource["name"].as_str().unwrap()
    )
}

/// A control plane whose clusters `c0`, `c1` and so on lie in turn in `region-0` to `region-2`. Their agents report 300 free cores in
/// two zones, and apply nothing.
struct WireFleet {
    agents: Vec<AbortHandle>,
    _tasks: JoinSet<()>,
    _stage: tokio::sync::watch::Sender<Stage>,
    control_plane: ControlPlane,
    hub: ApiServer,
}

impl WireFleet {
    async fn start(size: usize, flags: &[&str]) -> Self {
        let (control_plane, hub) = start_alone(flags).await;
        let (sender, stage) = tokio::sync::watch::channel(Stage::Ramp);
        let fleet = Arc::new(Fleet {
            profile: Profile::Quiet,
            interval: Duration::from_millis(500),
            stage,
        });
        let connector = FleetConnector::new(vec![control_plane.address], &control_plane.data_dir());
        let (mut tasks, mut agents) = (JoinSet::new(), Vec::new());
        for index in 0..size {
            let (fleet, name) = (Arc::clone(&fleet), format!("c{index}"));
            let agent = run_simulated_agent(
                fleet,
                connector.selector_for(&name, Duration::from_secs(5)),
                name,
                index / 3 * 8 + index % 3,
                Duration::ZERO,
            );
            agents.push(tasks.spawn(async move { drop(agent.await) }));
        }
        for index in 0..size {
            control_plane
                .wait_for_ready_status(&format!("c{index}"), "True", JOINS)
                .await;
        }
        Self {
            agents,
            _tasks: tasks,
            _stage: sender,
            control_plane,
            hub,
        }
    }

    /// Returns the status of a simulation, or the response if it is rejected.
    async fn try_simulate(&self, spec: &Value) -> Result<Value, String> {
        let body = json!({"apiVersion": "placement.evenkeel.io/v1alpha1", "kind": "PlacementSimulation", "spec": spec});
        let response = self
            .control_plane
            .admin_endpoint()
            .once(Method::POST, SIMULATIONS, Some(&body))
            .await
            .unwrap();
        if response.code.is_success() {
            Ok(response.json().unwrap()["status"].take())
        } else {
            Err(response.text())
        }
    }

    async fn simulate(&self, spec: Value) -> Value {
        self.try_simulate(&spec).await.unwrap()
    }

    /// Creates or replaces objects.
    async fn put(&self, objects: &[Value]) {
        self.hub
            .apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string())
            .await;
    }

    async fn placements(&self) -> Placements {
        let bindings = self
            .hub
            .field("work.karmada.io/v1alpha2/resourcebindings", "/items")
            .await;
        let of_binding = |binding: &Value| {
            let required = binding["spec"]["requiredBy"]
                .as_array()
                .into_iter()
                .flatten()
                .flat_map(|one| shares(&one["clusters"]));
            let clusters = required
                .map(|(cluster, _)| (cluster, 0))
                .chain(shares(&binding["spec"]["clusters"]));
            (
                name_of(&binding["spec"]["resource"]),
                clusters.collect::<BTreeMap<_, _>>(),
            )
        };
        bindings
            .as_array()
            .unwrap()
            .iter()
            .map(of_binding)
            .filter(|(_, clusters)| !clusters.is_empty())
            .collect()
    }

    /// Waits until this many templates have a cluster, and their Works exist.
    async fn wait_for_placements(&self, count: usize) -> Placements {
        eventually("the templates are placed", ARRIVES, async || {
            let placements = self.placements().await;
            let works = self
                .hub
                .field("/work.karmada.io/v1alpha1/works", "/items")
                .await;
            let works = works
                .as_array()
                .unwrap()
                .iter()
                .filter(|work| work["spec"]["workload"]["manifests"][0]["kind"] != "Namespace");
            let is_placed = placements.len() == count
                && works.count() >= placements.values().map(BTreeMap::len).sum();
            if is_placed {
                Ok(placements)
            } else {
                Err(format!("{placements:?}"))
            }
        })
        .await
    }
}

fn deployment(name: &str, replicas: i64, cpu: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
        "replicas": replicas, "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [
            {"name": "app", "image": "app", "resources": {"requests": {"cpu": cpu}}}]}}}})
}

fn dynamic() -> Value {
    json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted", "weightPreference": {"dynamicWeight": "AvailableReplicas"}})
}
