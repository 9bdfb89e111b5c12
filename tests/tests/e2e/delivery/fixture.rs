//! A control plane with real members `m1` and `m2`, and one namespace, which replaces `$NS` in manifests, commands and addresses.

use std::time::Duration;

pub use evenkeel_tests::harness::{api::condition, manifests::*};
use evenkeel_tests::{
    harness::{Agent, ControlPlane, Kubectl, Target, Timings, eventually},
    real::webhook,
};
use serde_json::{Value, json};

pub use super::api_server::{ApiServer, SETTLE_TIMEOUT};
use crate::e2e::JOINS;

pub struct Fleet {
    // Agents are dropped first, or they would recreate the objects that their members clean up.
    pub agents: Vec<Agent>,
    pub hub: ApiServer,
    pub m: Vec<ApiServer>,
    pub control_plane: ControlPlane,
    pub members: Vec<Target>,
}

impl Fleet {
    /// Starts a fleet of one or two shared members.
    pub async fn start(size: usize) -> Self {
        Self::with_flags(size, &[]).await
    }

    pub async fn with_flags(size: usize, flags: &[&str]) -> Self {
        let members = ["m1", "m2"].into_iter().take(size).enumerate();
        let members =
            futures::future::join_all(members.map(|(index, name)| Target::real(name, index)));
        Self::with_members(members.await, flags).await
    }

    pub async fn with_members(members: Vec<Target>, flags: &[&str]) -> Self {
        Self::with_env(members, Vec::new(), flags).await
    }

    pub async fn with_env(
        members: Vec<Target>,
        variables: Vec<(String, String)>,
        flags: &[&str],
    ) -> Self {
        // Real members share the machine's CPUs, and may respond to a probe late.
        let timings = Timings {
            monitor_grace: Duration::from_secs(6),
            threshold: Duration::from_secs(5),
            ..Timings::SHORT
        };
        let control_plane = ControlPlane::start_with_env(variables, timings, flags).await;
        // A replica on etcd is ready before its controllers have published the cluster-info that an agent needs to join.
        let info = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
        eventually("cluster-info exists", crate::e2e::ARRIVES, async || {
            control_plane.object(info).await
        })
        .await;
        let agents = members
            .iter()
            .map(|member| Agent::join(&control_plane, member))
            .collect();
        let namespace = members[0].namespace.clone();
        let hub = ApiServer::for_control_plane(&control_plane, &namespace).await;
        let object =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        hub.objects
            .create("/api/v1/namespaces", &object)
            .await
            .unwrap();
        for member in &members {
            member.delete_namespace_on_drop(&namespace);
            member.delete_on_drop(&hub.path(WIDGET_CRD));
            control_plane
                .wait_for_full_status(&member.name, JOINS)
                .await;
        }
        let m = members
            .iter()
            .map(|member| ApiServer::for_member(member, &namespace))
            .collect();
        Self {
            agents,
            hub,
            m,
            control_plane,
            members,
        }
    }

    /// Gives the first member a webhook for the agent's writes to the namespace and in it, and waits until that is in force.
    pub async fn install_webhook<F: Future<Output = Value> + Send + 'static>(
        &self,
        judge: fn(Value) -> F,
    ) {
        let (member, objects) = (&self.members[0], &self.m[0].objects);
        let name = &member.namespace;
        member.delete_on_drop(&format!("{}/{name}", webhook::CONFIGURATIONS));
        let condition = format!(
            "(has(request.namespace) ? request.namespace : has(request.name) ? request.name : '') == '{name}'"
        );
        let judge = move |request: Value| async move {
            if request["dryRun"] == true && request["kind"]["kind"] == "Namespace" {
                json!({"allowed": false})
            } else {
                judge(request).await
            }
        };
        tokio::spawn(
            webhook::install(objects, name, &condition, judge)
                .await
                .unwrap(),
        );
        let agent = Kubectl::new(&member.kubeconfig, self.control_plane.folder.path());
        eventually("the webhook is in force", SETTLE_TIMEOUT, async || {
            let printed = agent
                .run_with(&["create", "namespace", name, "--dry-run=server"], "")
                .await;
            printed
                .stderr
                .contains("denied")
                .then_some(())
                .ok_or(printed.stderr)
        })
        .await;
    }

    /// Joins the first member in push mode, with the rights of its agent.
    pub async fn join_in_push_mode(&self, name: &str) {
        let kubeconfig: Value =
            serde_saphyr::from_str(&std::fs::read_to_string(&self.members[0].kubeconfig).unwrap())
                .unwrap();
        let (server, token) = (
            &kubeconfig["clusters"][0]["cluster"],
            &kubeconfig["users"][0]["user"]["token"],
        );
        self.hub.apply(&format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: {name}}}, stringData: {{token: {token}}}, data: {{caBundle: {}}}}}\n---\n
            {{apiVersion: cluster.karmada.io/v1alpha1, kind: Cluster, metadata: {{name: {name}}},
              spec: {{syncMode: Push, apiEndpoint: {}, secretRef: {{namespace: $NS, name: {name}}}}}}}",
            server["certificate-authority-data"], server["server"]
        )).await;
    }

    /// Creates the CRD of [`widget_crd`] in the control plane and in all members.
    pub async fn install_widgets(&mut self) {
        self.install_crd(&widget_crd("size: {type: integer}")).await;
    }

    /// Creates a variant of that CRD everywhere.
    pub async fn install_crd(&mut self, crd: &str) {
        for member in &self.members {
            member.delete_on_drop(&self.hub.path(WIDGET_CRD));
        }
        for api in self.m.iter().chain([&self.hub]) {
            api.apply(crd).await;
            (api.wait_for_condition(WIDGET_CRD, "Established", "True")).await;
        }
        // Restarting an agent avoids the wait for its next discovery.
        for agent in &mut self.agents {
            agent.restart();
        }
    }

    /// Waits until the template says that every member has this many replicas of a duplicated workload available.
    pub async fn wait_for_each(&self, address: &str, replicas: i64) {
        for api in self.m.iter().chain([&self.hub]) {
            api.wait_for_value(address, "/status/availableReplicas", replicas)
                .await;
        }
    }

    /// Applies the PropagationPolicy `p`, and returns the warnings. `kinds` are `API_VERSION/KIND`, separated by spaces.
    pub async fn apply_policy(
        &self,
        kinds: &str,
        clusters: &str,
        placement: &str,
        spec: &str,
    ) -> String {
        self.hub
            .apply(&policy(
                "PropagationPolicy",
                "p",
                kinds,
                clusters,
                placement,
                spec,
            ))
            .await
    }
}
