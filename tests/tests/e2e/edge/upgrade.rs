//! AgentUpgrades of real agents under a real Deployment controller. The test plays the kubelet of their pods.

use std::{collections::BTreeMap, time::Duration};

use evenkeel_tests::harness::{Agent, ControlPlane, Timings, eventually, free_port};
use serde_json::{Value, json};
use tokio::{net::TcpListener, time::timeout};

use crate::e2e::{
    ARRIVES, delivery::fixture::ApiServer, in_cluster::Installation, propagation::deployments_path,
};

const UPGRADES: &str = "/apis/rollout.evenkeel.io/v1alpha1/agentupgrades";
const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
const PATIENCE: Duration = Duration::from_mins(2);

struct Shop {
    /// The processes by the names of their pods.
    agents: BTreeMap<String, Agent>,
    deployment: String,
    installed: Installation,
}

impl Shop {
    /// Installs an agent with the image `shop/agent:1`.
    async fn open(replicas: u32) -> Self {
        let mut installed = Installation::with_timings(Timings::DEFAULT, str::to_owned).await;
        installed.agent.process().terminate(ARRIVES).await;
        let deployment = format!(
            "{}/evenkeel-agent",
            deployments_path(&installed.agent_namespace)
        );
        let mut object = installed.objects.get(&deployment).await.unwrap().unwrap();
        object["metadata"]["resourceVersion"].take();
        object["spec"]["replicas"] = replicas.into();
        let pod = &mut object["spec"]["template"]["spec"];
        pod["containers"][0]["image"] = "shop/agent:1".into();
        pod["priorityClassName"].take();
        // The member's own kubelet leaves a pod alone that is on no node.
        pod["schedulingGates"] = json!([{"name": "example.com/test"}]);
        installed
            .objects
            .replace(&deployment, &object)
            .await
            .unwrap();
        let mut shop = Self {
            agents: BTreeMap::new(),
            deployment,
            installed,
        };
        shop.run_until(
            "/apis/cluster.karmada.io/v1alpha1/clusters/alpha",
            "shop/agent:1",
        )
        .await;
        shop
    }

    /// Gives each pod its process and its status. The tag `crashes` crashes, and `missing` cannot be pulled.
    async fn run_pods(&mut self) {
        let collection = format!("/api/v1/namespaces/{}/pods", self.installed.agent_namespace);
        let pods = self.installed.objects.list(&collection).await.unwrap();
        let is_gone =
            |name: &String, _: &mut Agent| pods.iter().all(|pod| pod["metadata"]["name"] != *name);
        for (_, mut agent) in Vec::from_iter(self.agents.extract_if(.., is_gone)) {
            agent.process().terminate(ARRIVES).await;
        }
        for pod in &pods {
            let name = pod["metadata"]["name"].as_str().unwrap();
            let image = pod["spec"]["containers"][0]["image"].as_str().unwrap();
            let mut is_ready = false;
            let state = match image {
                "shop/agent:crashes" => json!({"terminated": {"reason": "Error", "exitCode": 1}}),
                "shop/agent:missing" => {
                    json!({"waiting": {"reason": "ImagePullBackOff", "message": "not found"}})
                }
                _ => {
                    if !self.agents.contains_key(name) {
                        self.agents
                            .insert(name.to_owned(), self.installed.start_pod(name, None).await);
                    }
                    is_ready = matches!(self.agents[name].health("/readyz").await, Ok((200, _)));
                    json!({"running": {}})
                }
            };
            let container = json!({"name": "agent", "image": image, "imageID": "", "ready": is_ready, "restartCount": 0, "state": state});
            let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
            let status = json!({"status": {"phase": "Running", "conditions": [ready], "containerStatuses": [container]}});
            // The pod may be gone by now.
            drop(
                self.installed
                    .objects
                    .merge(&format!("{collection}/{name}/status"), &status)
                    .await,
            );
        }
    }

    /// Runs the pods until an object of the control plane has a text. The cluster stays Ready meanwhile.
    async fn run_until(&mut self, path: &str, text: &str) {
        eventually(&format!("{path} says {text}"), PATIENCE, async || {
            self.run_pods().await;
            let control_plane = &self.installed.control_plane;
            assert_eq!(control_plane.readiness("alpha").await?.0, "True");
            let object = control_plane.object(path).await?.to_string();
            object.contains(text).then_some(()).ok_or(object)
        })
        .await;
    }

    /// Creates an upgrade with the name of its tag, and runs the pods until it says a text.
    async fn upgrade(&mut self, tag: &str, flags: &[&str], text: &str) {
        let image = format!("shop/agent:{tag}");
        self.command(&[&["upgrade-agents", "--image", &image, "--name", tag], flags].concat());
        self.run_until(&format!("{UPGRADES}/{tag}"), text).await;
    }

    async fn assert_settles_on(&mut self, image: &str) {
        eventually(&format!("all pods run {image}"), PATIENCE, async || {
            self.run_pods().await;
            let object = self
                .installed
                .objects
                .get(&self.deployment)
                .await
                .unwrap()
                .unwrap();
            let has_all = |field: &str| object["status"][field] == object["spec"]["replicas"];
            let is_settled = ["replicas", "updatedReplicas", "readyReplicas"]
                .into_iter()
                .all(has_all);
            let has_image = object["spec"]["template"]["spec"]["containers"][0]["image"] == image;
            (is_settled && has_image).then_some(()).ok_or(object)
        })
        .await;
    }

    /// Makes the member call a listener in the next update of the Deployment, which waits until the connection is closed.
    async fn intercept_update(&self) -> TcpListener {
        let port = free_port();
        let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
        let namespace = &self.installed.agent_namespace;
        let configuration = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": namespace},
            "webhooks": [{
                "name": "slow.example.com", "clientConfig": {"url": format!("https://127.0.0.1:{port}")},
                "admissionReviewVersions": ["v1"], "sideEffects": "None", "failurePolicy": "Ignore",
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
                "rules": [{"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["deployments"]}],
            }],
        });
        let installed = &self.installed;
        installed
            .member
            .delete_on_drop(&format!("{WEBHOOKS}/{namespace}"));
        installed
            .objects
            .create(WEBHOOKS, &configuration)
            .await
            .unwrap();
        listener
    }

    fn command(&self, arguments: &[&str]) -> String {
        self.installed
            .control_plane
            .try_command(arguments)
            .unwrap_or_else(|printed| printed)
    }

    async fn create_strategy(&self, spec: &Value) {
        let strategy = json!({"apiVersion": "rollout.evenkeel.io/v1alpha1", "kind": "RolloutStrategy", "metadata": {"name": "shops"}, "spec": spec});
        let path = "/apis/rollout.evenkeel.io/v1alpha1/rolloutstrategies";
        crate::e2e::propagation::create(&self.installed.control_plane, path, &strategy).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_returns_from_an_image_that_crashes_and_takes_one_that_is_approved() {
    let mut shop = Shop::open(2).await;
    shop.assert_settles_on("shop/agent:1").await;
    let first_pods = Vec::from_iter(shop.agents.keys().cloned());
    // Both replicas set the image. The patch that comes second fails, and that is no refusal of the image.
    let listener = shop.intercept_update().await;
    let objects = shop.installed.objects.clone();
    let deployment = shop.deployment.clone();
    let other_replica = async move {
        let held_patch = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
        drop(listener);
        let mut object = objects.get(&deployment).await.unwrap().unwrap();
        object["metadata"]["resourceVersion"].take();
        object["spec"]["template"]["spec"]["containers"][0]["image"] = "shop/agent:crashes".into();
        objects.replace(&deployment, &object).await.unwrap();
        drop(held_patch);
    };
    tokio::join!(
        shop.upgrade("crashes", &[], "the new pod has crashed"),
        other_replica
    );
    shop.assert_settles_on("shop/agent:1").await;
    assert_eq!(Vec::from_iter(shop.agents.keys().cloned()), first_pods);
    assert!(
        shop.command(&["status"])
            .contains("AgentUpgrade crashes: UpgradeFailed")
    );

    shop.create_strategy(
        &json!({"stages": [{"name": "all", "labelSelector": {}, "requireApproval": true}]}),
    )
    .await;
    shop.upgrade("2", &["--strategy=shops"], "NeedsApproval")
        .await;
    assert!(
        shop.command(&["approve", "agentupgrade/2", "--stage=all"])
            .contains("approved for stage all")
    );
    shop.run_until(&format!("{UPGRADES}/2"), "Succeeded").await;
    shop.assert_settles_on("shop/agent:2").await;
    assert!(!shop.command(&["status"]).contains("AgentUpgrade"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_waits_for_rights_and_leaves_a_gitops_tool_its_image() {
    let mut shop = Shop::open(1).await;
    shop.assert_settles_on("shop/agent:1").await;
    shop.create_strategy(
        &json!({"stages": [{"name": "all", "labelSelector": {}}], "progressDeadline": "20s"}),
    )
    .await;
    shop.upgrade(
        "missing",
        &["--strategy=shops"],
        "the image cannot be pulled: not found",
    )
    .await;
    shop.assert_settles_on("shop/agent:1").await;

    let objects = shop.installed.objects.clone();
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let role = format!("{roles}/{}-observe", shop.installed.agent_namespace);
    let rules = objects.get(&role).await.unwrap().unwrap()["rules"].take();
    let fewer: Value =
        serde_json::from_str(&rules.to_string().replace(r#""/metrics","#, "")).unwrap();
    objects
        .merge(&role, &json!({"rules": fewer}))
        .await
        .unwrap();
    shop.upgrade("2", &[], "needs more rights in the member: get /metrics")
        .await;
    assert!(shop.command(&["status"]).contains("needs more rights"));
    objects
        .merge(&role, &json!({"rules": rules}))
        .await
        .unwrap();
    shop.run_until(&format!("{UPGRADES}/2"), "Succeeded").await;
    shop.assert_settles_on("shop/agent:2").await;

    let tracked = json!({"metadata": {"annotations": {"argocd.argoproj.io/tracking-id": "agent"}}});
    objects.merge(&shop.deployment, &tracked).await.unwrap();
    shop.upgrade("3", &[], "Argo CD owns the agent's image")
        .await;
    assert!(shop.command(&["status"]).contains("Argo CD owns"));
    shop.command(&["upgrade-agents", "--image=elsewhere/agent:4", "--name=4"]);
    objects
        .merge(
            &shop.deployment,
            &json!({"metadata": {"annotations": null}}),
        )
        .await
        .unwrap();
    shop.run_until(
        &format!("{UPGRADES}/4"),
        "takes images only from shop/agent",
    )
    .await;
    shop.assert_settles_on("shop/agent:2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_needs_a_valid_image_and_the_right_to_edit_clusters() {
    let control_plane = ControlPlane::start().await;
    let hub = ApiServer::for_control_plane(&control_plane, "default").await;
    let upgrade = |image: &str| {
        format!(
            "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: AgentUpgrade, metadata: {{name: next}}, spec: {{image: '{image}'}}}}"
        )
    };
    let refusal =
        async |arguments: &str, image: &str| hub.try_with(arguments, &upgrade(image)).await.stderr;
    assert!(
        refusal("create -f -", "agent")
            .await
            .contains("spec.image: Invalid value: \"agent\": must have a tag")
    );
    hub.run("create clusterrole upgrader --verb=* --resource=agentupgrades,agentupgrades/status")
        .await;
    hub.run("create clusterrolebinding upgrader --clusterrole=upgrader --user=other")
        .await;
    assert!(
        refusal("--as=other create -f -", "agent:2")
            .await
            .contains("needs the right to edit all Clusters")
    );
    assert!(
        hub.run_with("create -f -", &upgrade("agent:2"))
            .await
            .contains("no Cluster in pull mode matches")
    );
    assert!(
        refusal("apply -f -", "agent:3")
            .await
            .contains("field is immutable")
    );
    hub.run(r#"--as=other patch agentupgrade next --type=merge -p {"spec":{"paused":true}}"#)
        .await;
    hub.assert_rejects(
        r#"--as=other patch agentupgrade next --type=merge -p {"spec":{"paused":false}}"#,
        "needs the right",
    )
    .await;
    hub.assert_rejects(
        r#"patch agentupgrade next --subresource=status --type=merge -p {"status":{"stage":"a"}}"#,
        "only the control plane",
    )
    .await;
    for (flag, expected) in [
        ("--image=agent", "must have a tag"),
        ("--selector=", "it is empty"),
        ("--selector=a>1", "cannot select"),
    ] {
        let printed = control_plane
            .try_command(&["upgrade-agents", flag])
            .unwrap_err();
        assert!(printed.contains(expected), "{printed}");
    }
}
