//! A fixture for fault injection: three members and one workload, whose invariants are checked for the whole test.

use evenkeel_tests::harness::{
    Agent, ControlPlane, InvariantChecker, Limits, Target, Timings, eventually,
};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::Api;
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    propagation::{create, deployment, deployments_path, wait_for_deployment},
};

const FLAGS: &[&str] = &[
    "--failover",
    "--failover-toleration=2s",
    "--failover-interval=100ms",
];

/// The name that identifies the control plane to the `variables` callback of `Fleet::with_env`.
pub const CONTROL_PLANE: &str = "control-plane";

/// Three members, and a workload named `web` in some of them.
pub struct Fleet {
    // Agents are dropped first, or they would recreate the objects that their members clean up.
    pub agents: Vec<Agent>,
    pub control_plane: ControlPlane,
    pub members: Vec<Target>,
    pub namespace: String,
    /// The index of the member that the workload was first scheduled to, if it runs in a single cluster.
    pub origin: usize,
    /// Watches the workload in all members for the whole test.
    pub invariants: InvariantChecker,
}

impl Fleet {
    /// Starts a fleet with two replicas in any one cluster. `spec` holds further fields of the policy.
    pub async fn start(spec: &Value) -> Self {
        Self::in_single_cluster(Target::start("alpha").await, spec).await
    }

    /// Does the same as `start`, with `first` as the first member.
    pub async fn in_single_cluster(first: Target, spec: &Value) -> Self {
        let one = json!({"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]});
        let mut policy = json!({"propagateDeps": true, "placement": one});
        for (field, value) in spec.as_object().into_iter().flatten() {
            policy[field] = value.clone();
        }
        // The limit allows for two replicas in the new cluster and two in the old one during an eviction.
        let mut fleet = Self::with_first_member(first, 2, &policy, 4).await;
        let chosen = fleet.wait_until_settled(None).await;
        let index = fleet.members.iter().position(|one| one.name == chosen);
        fleet.origin = index.unwrap();
        wait_for_deployment(&fleet.members[fleet.origin], "web", 2).await;
        fleet
    }

    /// Starts a fleet with a workload and a policy with this spec. The fleet must never exceed `max_replicas` in total.
    pub async fn with_policy(replicas: u32, spec: &Value, max_replicas: i64) -> Self {
        Self::with_first_member(Target::start("alpha").await, replicas, spec, max_replicas).await
    }

    /// Does the same as `with_policy`, with `first` as the first member. The other members are always simulated.
    pub async fn with_first_member(
        first: Target,
        replicas: u32,
        spec: &Value,
        max_replicas: i64,
    ) -> Self {
        Self::with_env(first, replicas, spec, max_replicas, |_| Vec::new()).await
    }

    /// Does the same as `with_first_member`, with environment variables for the control plane and each agent (by cluster name).
    pub async fn with_env(
        first: Target,
        replicas: u32,
        spec: &Value,
        max_replicas: i64,
        variables: impl Fn(&str) -> Vec<(String, String)>,
    ) -> Self {
        let own = variables(CONTROL_PLANE);
        let control_plane = ControlPlane::start_with_env(own, Timings::SHORT, FLAGS).await;
        let mut members = vec![first];
        for name in ["beta", "gamma"] {
            members.push(Target::simulated(name, "eu-west-1").await);
        }
        let agents: Vec<Agent> = members
            .iter()
            .map(|member| Agent::join_with_env(variables(&member.name), &control_plane, member))
            .collect();
        let namespace = members[0].namespace.clone();
        for member in &mut members {
            // A cluster reports its API enablements shortly after it turns Ready, and scheduling depends on them.
            control_plane
                .wait_for_full_status(&member.name, JOINS)
                .await;
            member.namespace.clone_from(&namespace);
        }
        let body =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        create(&control_plane, "/api/v1/namespaces", &body).await;
        let limits = Limits {
            replicas: max_replicas,
            may_delete_last: false,
        };
        let invariants =
            InvariantChecker::start(&control_plane, &members, &namespace, "web", limits);
        let body = deployment(&namespace, "web", replicas);
        create(&control_plane, &deployments_path(&namespace), &body).await;
        let mut policy = json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "web"},
            "spec": {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}]},
        });
        for (field, value) in spec.as_object().into_iter().flatten() {
            policy["spec"][field] = value.clone();
        }
        let policies =
            format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/propagationpolicies");
        create(&control_plane, &policies, &policy).await;
        Self {
            control_plane,
            members,
            agents,
            namespace,
            origin: 0,
            invariants,
        }
    }

    /// Applies a merge patch to an object in the control plane.
    pub async fn patch(&self, path: &str, change: &Value) {
        let endpoint = self.control_plane.admin_endpoint();
        let mut connection = endpoint.connect().await.unwrap();
        let response = connection.patch(path, change).await.unwrap();
        assert!(response.code.is_success(), "{}", response.text());
    }

    /// Applies a merge patch to the workload's resource template.
    pub async fn patch_template(&self, change: &Value) {
        let path = format!("{}/web", deployments_path(&self.namespace));
        self.patch(&path, change).await;
    }

    /// Applies a merge patch to the policy's spec.
    pub async fn patch_policy(&self, change: &Value) {
        let namespace = &self.namespace;
        let path = format!(
            "/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/propagationpolicies/web"
        );
        self.patch(&path, &json!({"spec": change})).await;
    }

    fn binding_path(&self) -> String {
        let namespace = &self.namespace;
        format!(
            "/apis/work.karmada.io/v1alpha2/namespaces/{namespace}/resourcebindings/web-deployment"
        )
    }

    pub async fn binding(&self) -> Result<Value, String> {
        self.control_plane.object(&self.binding_path()).await
    }

    /// Sets `suppressDeletion` to false on all graceful eviction tasks.
    pub async fn allow_deletion(&self) {
        let mut tasks = self.binding().await.unwrap()["spec"]["gracefulEvictionTasks"].take();
        for task in tasks.as_array_mut().into_iter().flatten() {
            task["suppressDeletion"] = json!(false);
        }
        let change = json!({"spec": {"gracefulEvictionTasks": tasks}});
        self.patch(&self.binding_path(), &change).await;
    }

    /// Waits until the workload is healthy in a single cluster other than `excluded`, with no eviction task. Returns its name.
    pub async fn wait_until_settled(&self, excluded: Option<&str>) -> String {
        let deadline = ARRIVES * 2;
        eventually("healthy in one cluster", deadline, async || {
            let binding = self.binding().await?;
            let items = binding["status"]["aggregatedStatus"].as_array();
            let tasks = &binding["spec"]["gracefulEvictionTasks"];
            match items.map_or_default(Vec::as_slice) {
                [item]
                    if item["health"] == "Healthy"
                        && item["status"]["availableReplicas"] == 2
                        && item["clusterName"].as_str() != excluded
                        && tasks.as_array().is_none_or(Vec::is_empty) =>
                {
                    Ok(item["clusterName"].as_str().unwrap_or_default().to_owned())
                }
                _ => Err(binding.to_string()),
            }
        })
        .await
    }

    pub fn member(&self, name: &str) -> &Target {
        self.members.iter().find(|one| one.name == name).unwrap()
    }

    pub fn deployments(&self, member: &Target) -> Api<Deployment> {
        Api::namespaced(member.client.clone(), &self.namespace)
    }

    pub async fn has_workload(&self, member: &Target) -> Result<bool, String> {
        let found = self.deployments(member).get_opt("web").await;
        found
            .map(|workload| workload.is_some())
            .map_err(|error| error.to_string())
    }

    /// Waits until the workload is deleted from a member.
    pub async fn wait_until_pruned(&self, member: &Target) {
        let what = format!("web is deleted from {}", member.name);
        eventually(&what, ARRIVES, async || {
            if self.has_workload(member).await? {
                Err("it still exists".to_owned())
            } else {
                Ok(())
            }
        })
        .await;
    }

    /// Counts the members that have exactly two available replicas.
    pub async fn available_members(&self) -> Result<usize, String> {
        let mut available_members = 0;
        for member in &self.members {
            let workload = self.deployments(member).get_opt("web").await;
            let workload = workload.map_err(|error| error.to_string())?;
            let available = workload.and_then(|workload| workload.status?.available_replicas);
            available_members += usize::from(available == Some(2));
        }
        Ok(available_members)
    }

    pub async fn set_taints(&self, cluster: &str, taints: &Value) {
        let path = format!("/apis/cluster.karmada.io/v1alpha1/clusters/{cluster}");
        self.patch(&path, &json!({"spec": {"taints": taints}}))
            .await;
    }

    pub async fn evicting_clusters(&self) -> Result<Vec<String>, String> {
        let binding = self.binding().await?;
        let tasks = binding["spec"]["gracefulEvictionTasks"].as_array();
        let tasks = tasks.into_iter().flatten();
        Ok(tasks
            .filter_map(|task| Some(task["fromCluster"].as_str()?.to_owned()))
            .collect())
    }
}
