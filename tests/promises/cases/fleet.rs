//! A simulated fleet of the members `m1` and `m2`, with one namespace, which replaces `$NS` in manifests and addresses.

use std::{ops::Deref, time::Duration};

use evenkeel_promises::{
    Cluster, Crash, Nodes,
    fleet::Member,
    simulated::{Edge, stores::Stores, with_fleet},
};
use evenkeel_shared::well_known::{NO_EXECUTE, NO_SCHEDULE, TAINT_DRAIN, TAINT_UNSCHEDULABLE};
pub use evenkeel_tests::harness::manifests::*;
use evenkeel_tests::{
    harness::{
        api::{Api, Patience},
        apply::locate,
    },
    real::objects::Objects,
};
pub use serde_json::{Value, json};
use tokio::{runtime::Builder, time::sleep};

pub const M1: &str = "/cluster.karmada.io/v1alpha1/clusters/m1";
pub const M2: &str = "/cluster.karmada.io/v1alpha1/clusters/m2";
pub const DEPLOYMENT: &str = "apps/v1/Deployment";
const NAMESPACE: &str = "shop";

/// Runs a test on a new fleet of `size` members, which have one node each. `EVENKEEL_SEED` gives its requests other delays.
pub fn case(size: usize, flags: &[&str], test: impl AsyncFnOnce(Fleet) + Send) {
    let seed = std::env::var("EVENKEEL_SEED")
        .map_or(0, |seed| seed.parse().expect("EVENKEEL_SEED is a number"));
    let flags: Vec<_> = flags.iter().map(ToString::to_string).collect();
    let clusters: Vec<_> = (1..=size)
        .map(|index| (Cluster(index), Nodes { count: 1, cpus: 8 }))
        .collect();
    with_fleet(
        Builder::start_paused,
        seed,
        &flags,
        &clusters,
        Edge::default(),
        async |started| {
            let fleet = Fleet {
                hub: Server::new(&started.control_plane),
                m: started
                    .members
                    .iter()
                    .map(|member| Server::new(&member.objects))
                    .collect(),
                members: started.members,
                stores: started.stores.unwrap(),
                crashes: started.crashes,
            };
            // The control plane starts in the background.
            sleep(Duration::from_secs(1)).await;
            fleet
                .hub
                .apply("{apiVersion: v1, kind: Namespace, metadata: {name: $NS}}")
                .await;
            for index in 0..size {
                fleet
                    .hub
                    .wait_for_condition(
                        &M1.replace("m1", &format!("m{}", index + 1)),
                        "Ready",
                        "True",
                    )
                    .await;
                fleet.hub.wait_for_text(&topology(index), "cpu").await;
            }
            test(fleet).await;
        },
    )
    .unwrap();
}

/// Returns the address of a member's ClusterTopology.
pub fn topology(member: usize) -> String {
    format!(
        "/topology.evenkeel.io/v1alpha1/clustertopologies/m{}",
        member + 1
    )
}

pub fn config_map(name: &str, value: u32) -> String {
    format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}, data: {{value: '{value}'}}}}"
    )
}

/// Returns a Service for the pods of the workload of the same name.
pub fn service(name: &str, type_: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{type: {type_}, selector: {{app: {name}}}, ports: [{{port: 80}}]}}}}"
    )
}

/// Returns the ResourceQuota `q`.
pub fn quota(cpus: u32) -> String {
    format!(
        "{{apiVersion: v1, kind: ResourceQuota, metadata: {{name: q}}, spec: {{hard: {{cpu: '{cpus}'}}}}}}"
    )
}

/// Returns the fields of a pod that requests CPUs.
pub fn requesting(cpus: u32, image: &str) -> String {
    format!(
        "containers: [{{name: app, image: {image}, resources: {{requests: {{cpu: '{cpus}'}}}}}}]"
    )
}

pub struct Fleet {
    pub hub: Server,
    pub m: Vec<Server>,
    members: Vec<Member>,
    stores: Stores,
    crashes: tokio::sync::mpsc::UnboundedSender<Crash>,
}

impl Fleet {
    /// Applies the PropagationPolicy `p`. `kinds` are `API_VERSION/KIND`, separated by spaces.
    pub async fn apply_policy(&self, kinds: &str, clusters: &str, placement: &str, spec: &str) {
        let policy = policy("PropagationPolicy", "p", kinds, clusters, placement, spec);
        self.hub.apply(&policy).await;
    }

    /// Cuts a member's agent off from the control plane.
    pub fn disconnect(&self, member: usize) {
        self.set_connected(member, false);
    }

    pub fn set_connected(&self, member: usize, is_connected: bool) {
        self.members[member].connected.send_replace(is_connected);
    }

    pub fn back_up(&self) {
        self.stores.back_up();
    }

    pub async fn restore(&self) {
        self.stores.restore(&self.crashes).await;
    }

    pub async fn lose_store(&self) {
        self.stores.lose(&self.crashes).await;
    }

    pub async fn restart_control_plane(&self) {
        self.crashes
            .send(Crash {
                after_writes: 0,
                downtime: 0,
            })
            .unwrap();
        sleep(Duration::from_secs(7)).await;
    }

    pub async fn restart_agent(&self, member: usize) {
        let crash = Crash {
            after_writes: 0,
            downtime: 0,
        };
        self.members[member].agent_crashes.send(crash).unwrap();
        // The agent ends at its next write, and after five seconds at the latest.
        sleep(Duration::from_secs(6)).await;
    }
}

/// One API server of the fleet, with the writes that a user makes with kubectl.
pub struct Server(Api);

impl Deref for Server {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.0
    }
}

impl Server {
    fn new(objects: &Objects) -> Self {
        Self(Api {
            objects: objects.clone(),
            namespace: NAMESPACE.to_owned(),
            patience: Patience {
                timeout: Duration::from_mins(2),
                quiet: Duration::from_secs(30),
            },
        })
    }

    /// Applies manifests server-side.
    pub async fn apply(&self, manifests: &str) {
        let text = format!("---\n{manifests}").replace("$NS", NAMESPACE);
        for mut object in serde_saphyr::from_multiple::<Value>(&text).unwrap() {
            let path = locate(&self.objects, NAMESPACE, &mut object).await;
            let path = path.unwrap_or_else(|| panic!("the kind is not served: {object}"));
            self.objects.apply(&path, &object).await.unwrap();
        }
    }

    /// Creates a RolloutApproval, which cannot be applied.
    pub async fn approve(&self, approval: &str) {
        let approval = serde_saphyr::from_str(approval).unwrap();
        self.create("rollout.evenkeel.io/v1alpha1/rolloutapprovals", &approval)
            .await;
    }

    /// Deletes an object, and waits until it is gone.
    pub async fn delete(&self, address: &str) {
        self.delete_with(address, "Background").await;
    }

    pub async fn delete_with(&self, address: &str, propagation: &str) {
        self.objects
            .delete(&self.path(address), propagation)
            .await
            .unwrap();
        self.wait_for_deletion(address).await;
    }

    pub async fn label(&self, address: &str, key: &str, value: &str) {
        self.patch(address, json!({"metadata": {"labels": {key: value}}}))
            .await;
    }

    pub async fn scale(&self, address: &str, replicas: u32) {
        self.patch(
            &format!("{address}/scale"),
            json!({"spec": {"replicas": replicas}}),
        )
        .await;
    }

    pub async fn set_image(&self, deployment: &str, image: &str) {
        let address = format!("apps/v1/deployments/{deployment}");
        let mut containers = self.field(&address, "/spec/template/spec/containers").await;
        containers[0]["image"] = image.into();
        self.patch(
            &address,
            json!({"spec": {"template": {"spec": {"containers": containers}}}}),
        )
        .await;
    }

    /// Waits for a Deployment as `kubectl rollout status` does.
    pub async fn wait_for_pods(&self, deployment: &str) {
        let is_rolled_out = |object: &Value| {
            let count = |name: &str| object["status"][name].as_i64().unwrap_or(0);
            Some(count("observedGeneration")) >= object["metadata"]["generation"].as_i64()
                && Some(count("updatedReplicas")) >= object["spec"]["replicas"].as_i64()
                && count("replicas") <= count("updatedReplicas")
                && count("availableReplicas") >= count("updatedReplicas")
        };
        self.wait_until(
            &format!("apps/v1/deployments/{deployment}"),
            "it is rolled out",
            is_rolled_out,
        )
        .await;
    }

    pub async fn cordon(&self, cluster: &str) {
        self.set_taints(cluster, &[(TAINT_UNSCHEDULABLE, NO_SCHEDULE)])
            .await;
    }

    /// Starts a drain.
    pub async fn drain(&self, cluster: &str) {
        self.set_taints(
            cluster,
            &[
                (TAINT_UNSCHEDULABLE, NO_SCHEDULE),
                (TAINT_DRAIN, NO_EXECUTE),
            ],
        )
        .await;
    }

    pub async fn uncordon(&self, cluster: &str) {
        self.set_taints(cluster, &[]).await;
    }

    async fn set_taints(&self, cluster: &str, taints: &[(&str, &str)]) {
        let taints: Vec<_> = taints
            .iter()
            .map(|(key, effect)| json!({"key": key, "effect": effect}))
            .collect();
        self.patch(cluster, json!({"spec": {"taints": taints}}))
            .await;
    }
}
