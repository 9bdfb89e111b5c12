//! The agent as its manifest installs it: with the RBAC permissions of its service account, and with its client certificate
//! in a Secret of the member.

use std::time::Duration;

use evenkeel_tests::{
    ca::Validity,
    harness::{Agent, ControlPlane, ServiceAccount, Target, Timings, eventually, throughout},
    real::objects::Objects,
};
use jiff::SignedDuration;
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    propagation::{create, deployment, deployments_path, wait_for_deployment},
};

const CLUSTER: &str = "/apis/cluster.karmada.io/v1alpha1/clusters/alpha";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// A member with the manifest applied, and the agent running as in its pod.
pub struct Installation {
    pub agent: Agent,
    pub member: Target,
    pub objects: Objects,
    /// The arguments of the agent's container.
    arguments: Vec<String>,
    /// The namespace that the agent is installed in.
    pub agent_namespace: String,
    pub control_plane: ControlPlane,
}

impl Installation {
    /// Installs the agent. `change` edits the manifest first, as a user might.
    async fn start(change: impl FnOnce(&str) -> String) -> Self {
        Self::with_timings(Timings::SHORT, change).await
    }

    pub async fn with_timings(timings: Timings, change: impl FnOnce(&str) -> String) -> Self {
        ServiceAccount::require_mount_namespace();
        let control_plane = ControlPlane::start_with(timings, &[]).await;
        let member = Target::real("alpha", 0).await;
        let objects = Objects(member.client.clone());
        // Use unique names, because a real cluster may already have an agent installed.
        let agent_namespace = format!("{}-agent", member.namespace);
        member.delete_namespace_on_drop(&agent_namespace);
        let printed =
            control_plane.command(&["token", "create", "--cluster-name=alpha", "--manifest"]);
        let mut manifest = change(&printed).replace("evenkeel-system", &agent_namespace);
        for role in ["observe", "deliver"] {
            let own = format!("{agent_namespace}-{role}");
            manifest = manifest.replace(&format!("evenkeel-agent-{role}"), &own);
            member.delete_on_drop(&format!("{ROLES}/{own}"));
            member.delete_on_drop(&format!("{}/{own}", ROLES.replace("roles", "rolebindings")));
        }
        // The test runs the agent itself, so the Deployment must not start a pod.
        assert!(manifest.contains("replicas: 2"), "{manifest}");
        let manifest = manifest.replace("replicas: 2", "replicas: 0");
        member
            .kubectl()
            .ok_with(&["apply", "-f", "-"], &manifest)
            .await;

        let path = format!("{}/evenkeel-agent", deployments_path(&agent_namespace));
        let template = objects.get(&path).await.unwrap().unwrap()["spec"]["template"].take();
        let arguments = template["spec"]["containers"][0]["args"]
            .as_array()
            .unwrap();
        let arguments: Vec<String> = arguments
            .iter()
            .filter_map(|argument| Some(argument.as_str()?.to_owned()))
            .collect();
        assert_pod_is_admitted(&objects, &agent_namespace, &template).await;
        let token = objects
            .get(&format!(
                "/api/v1/namespaces/{agent_namespace}/secrets/evenkeel-agent-token"
            ))
            .await;
        let token = secret_value(&token.unwrap().unwrap(), "token").unwrap();
        let account = ServiceAccount::in_cluster(
            &member.admin_kubeconfig,
            &agent_namespace,
            "evenkeel-agent",
        )
        .await;
        let agent = Agent::start_in_pod(
            "alpha",
            "first",
            &arguments,
            &token,
            account,
            &control_plane,
        );
        control_plane.wait_for_full_status("alpha", JOINS).await;
        Self {
            agent,
            member,
            objects,
            arguments,
            agent_namespace,
            control_plane,
        }
    }

    /// Starts another replica, which may dial another address. It needs no token, because the replicas share their identity.
    pub async fn start_replica(&self, server: Option<&str>) -> Agent {
        self.start_pod("replica", server).await
    }

    /// Starts a replica as the process of a pod.
    pub async fn start_pod(&self, pod: &str, server: Option<&str>) -> Agent {
        let mut arguments = self.arguments.clone();
        if let Some(server) = server {
            arguments.retain(|argument| !argument.starts_with("--server="));
            arguments.push(format!("--server={server}"));
        }
        let account = ServiceAccount::in_cluster(
            &self.member.admin_kubeconfig,
            &self.agent_namespace,
            "evenkeel-agent",
        )
        .await;
        Agent::start_in_pod("alpha", pod, &arguments, "", account, &self.control_plane)
    }

    /// Returns the agent's certificate and key from its Secret in the member.
    async fn identity(&self) -> Result<String, String> {
        let path = format!(
            "/api/v1/namespaces/{}/secrets/evenkeel-agent-identity",
            self.agent_namespace
        );
        let secret = self
            .objects
            .get(&path)
            .await
            .map_err(|error| error.to_string())?;
        let secret = secret.ok_or("no Secret")?;
        secret_value(&secret, "client.pem").ok_or_else(|| "an empty Secret".to_owned())
    }

    async fn wait_for_object(&self, path: &str) -> Value {
        eventually(
            &format!("{path} is in the member"),
            ARRIVES,
            async || match self.objects.get(path).await {
                Ok(Some(object)) => Ok(object),
                Ok(None) => Err("not found".to_owned()),
                Err(error) => Err(error.to_string()),
            },
        )
        .await
    }
}

fn secret_value(secret: &Value, key: &str) -> Option<String> {
    use base64::{Engine, prelude::BASE64_STANDARD};
    let bytes = BASE64_STANDARD.decode(secret["data"][key].as_str()?).ok()?;
    String::from_utf8(bytes).ok()
}

/// Asserts that the member's admission control accepts the agent's pod.
async fn assert_pod_is_admitted(objects: &Objects, namespace: &str, template: &Value) {
    let mut pod = template.clone();
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod["metadata"]["name"] = "evenkeel-agent".into();
    // A ResourceQuota admits no pod until its status is set, and the member may have no controller that sets it.
    let quota =
        format!("/api/v1/namespaces/{namespace}/resourcequotas/evenkeel-agent-priority/status");
    let counted = json!({"status": {"hard": {"pods": "10"}, "used": {"pods": "0"}}});
    objects.merge(&quota, &counted).await.unwrap();
    let pods = format!("/api/v1/namespaces/{namespace}/pods?dryRun=All");
    objects.create(&pods, &pod).await.unwrap();
}

fn crd(group: &str) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": format!("things.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"plural": "things", "singular": "thing", "kind": "Thing"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
                "type": "object", "properties": {"spec": {"type": "object", "properties": {"size": {"type": "integer"}}}}}}}],
        },
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_with_the_shipped_role_delivers_any_kind_without_a_denied_request() {
    let mut installed = Installation::start(str::to_owned).await;
    let control_plane = &installed.control_plane;
    let namespace = installed.member.namespace.clone();
    let group = format!("{namespace}.example.org");
    let role = format!("{namespace}-reader");
    let thing = format!("/apis/{group}/v1/namespaces/{namespace}/things");
    installed
        .member
        .delete_on_drop(&format!("{CRDS}/things.{group}"));
    installed.member.delete_on_drop(&format!("{ROLES}/{role}"));

    create(
        control_plane,
        "/api/v1/namespaces",
        &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
    )
    .await;
    create(
        control_plane,
        &deployments_path(&namespace),
        &deployment(&namespace, "web", 2),
    )
    .await;
    create(control_plane, CRDS, &crd(&group)).await;
    let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list"]}]);
    let reader = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": role}, "rules": rules});
    create(control_plane, ROLES, &reader).await;
    eventually("the new kind is served", ARRIVES, async || {
        control_plane.object(&thing).await
    })
    .await;
    let own = json!({"apiVersion": format!("{group}/v1"), "kind": "Thing", "metadata": {"name": "t"}, "spec": {"size": 3}});
    create(control_plane, &thing, &own).await;
    let policies = "/apis/policy.karmada.io/v1alpha1";
    let selecting = |kind: &str, selectors: Value| {
        json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": kind, "metadata": {"name": "all"},
            "spec": {"resourceSelectors": selectors, "placement": {}},
        })
    };
    let namespaced_policy = selecting(
        "PropagationPolicy",
        json!([
        {"apiVersion": "apps/v1", "kind": "Deployment"}, {"apiVersion": format!("{group}/v1"), "kind": "Thing"}]),
    );
    create(
        control_plane,
        &format!("{policies}/namespaces/{namespace}/propagationpolicies"),
        &namespaced_policy,
    )
    .await;
    let cluster_policy = selecting(
        "ClusterPropagationPolicy",
        json!([
        {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "name": format!("things.{group}")},
        {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "name": role}]),
    );
    create(
        control_plane,
        &format!("{policies}/clusterpropagationpolicies"),
        &cluster_policy,
    )
    .await;

    wait_for_deployment(&installed.member, "web", 2).await;
    installed
        .wait_for_object(&format!("{CRDS}/things.{group}"))
        .await;
    assert_eq!(
        installed.wait_for_object(&format!("{thing}/t")).await["spec"]["size"],
        3
    );
    assert_eq!(
        installed.wait_for_object(&format!("{ROLES}/{role}")).await["rules"],
        rules
    );

    let log = installed.agent.process().log();
    for word in ["orbidden", "nauthorized"] {
        let line = log.lines().find(|line| line.contains(word));
        assert_eq!(line, None, "a request of the agent was denied");
    }
}

/// Returns the manifest with the restricted role of deploy/examples/agent-narrow-role.yaml.
fn with_narrow_role(manifest: &str) -> String {
    let role = include_str!("../../../deploy/examples/agent-narrow-role.yaml");
    let (_, rules) = role
        .split_once("name: evenkeel-agent-deliver\n")
        .expect("the role in the example");
    let (before, rest) = manifest
        .split_once("name: evenkeel-agent-deliver\n")
        .expect("the role in the manifest");
    let (_, after) = rest.split_once("\n---\n").expect("what follows the role");
    format!("{before}name: evenkeel-agent-deliver\n{rules}---\n{after}")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_with_the_narrow_role_reports_denied_requests() {
    let installed = Installation::start(with_narrow_role).await;
    let control_plane = &installed.control_plane;
    let namespace = installed.member.namespace.clone();
    let role = format!("{namespace}-reader");
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(control_plane, "/api/v1/namespaces", &body).await;
    let web = deployment(&namespace, "web", 1);
    create(control_plane, &deployments_path(&namespace), &web).await;
    let reader = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": role}, "rules": []});
    create(control_plane, ROLES, &reader).await;
    let policy = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "ClusterPropagationPolicy", "metadata": {"name": "all"},
        "spec": {"placement": {}, "resourceSelectors": [
            {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": namespace, "name": "web"},
            {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "name": role}]},
    });
    let policies = "/apis/policy.karmada.io/v1alpha1/clusterpropagationpolicies";
    create(control_plane, policies, &policy).await;
    wait_for_deployment(&installed.member, "web", 1).await;
    eventually("the Work reports the denial", ARRIVES, async || {
        let works = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-alpha/works";
        let works = control_plane.object(works).await?;
        let works = works["items"].as_array().cloned().unwrap_or_default();
        let role_work = works
            .iter()
            .find(|work| work["spec"]["workload"]["manifests"][0]["kind"] == "ClusterRole");
        let conditions = role_work.ok_or("no Work")?["status"]["conditions"].to_string();
        if conditions.contains("clusterroles") && conditions.contains("is forbidden") {
            Ok(())
        } else {
            Err(conditions)
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_in_a_pod_keeps_its_identity_in_the_member_and_renews_it_there() {
    // A replica that was killed would wait for its own Lease to expire.
    let mut installed =
        Installation::start(|manifest| manifest.replace("--leader-elect", "--leader-elect=false"))
            .await;
    let requests = async |control_plane: &ControlPlane| {
        let all = control_plane.object(REQUESTS).await.unwrap();
        all["items"].as_array().map(Vec::len)
    };
    let before = installed.control_plane.object(CLUSTER).await.unwrap();
    let signed = requests(&installed.control_plane).await;
    let identity = installed.identity().await.unwrap();
    installed.agent.kill();
    installed.agent.restart();
    installed.agent.wait_for_readyz(200, JOINS).await;
    let after = installed.control_plane.object(CLUSTER).await.unwrap();
    assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    assert_eq!(requests(&installed.control_plane).await, signed);
    assert_eq!(installed.identity().await, Ok(identity));

    // Replace the agent's certificate with one that is past two thirds of its lifetime.
    installed.agent.kill();
    let remaining = Duration::from_secs(20);
    let validity = Validity {
        from: SignedDuration::from_secs(-45),
        until: SignedDuration::try_from(remaining).unwrap(),
    };
    let short_lived = installed
        .control_plane
        .signing_ca()
        .client(
            "system:karmada:agent:alpha",
            &["system:karmada:agents"],
            validity,
        )
        .unwrap();
    let short_lived = format!("{}{}", short_lived.certificate, short_lived.key);
    let path = format!(
        "/api/v1/namespaces/{}/secrets/evenkeel-agent-identity",
        installed.agent_namespace
    );
    let change = json!({"stringData": {"client.pem": short_lived}});
    installed.objects.merge(&path, &change).await.unwrap();
    installed.agent.restart();
    eventually("the certificate is renewed", remaining, async || {
        if installed.identity().await? == short_lived {
            Err("the certificate is unchanged".to_owned())
        } else {
            Ok(())
        }
    })
    .await;
    throughout(
        "Ready stays True",
        remaining + Duration::from_secs(5),
        async || match installed.control_plane.readiness("alpha").await? {
            (status, _) if status == "True" => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    installed.agent.wait_for_readyz(200, JOINS).await;
}
