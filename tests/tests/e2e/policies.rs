//! Which policy claims a workload, and when a policy takes effect.

use evenkeel_tests::harness::{Agent, ControlPlane, InvariantChecker, Limits, Target, eventually};
use http::Method;
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    propagation::{create, deployment, deployments_path},
};

/// Two members, and a Deployment named `web`.
struct Fixture {
    control_plane: ControlPlane,
    namespace: String,
    _agents: Vec<Agent>,
    _members: Vec<Target>,
    /// Watches the workload in all members for the whole test.
    invariants: InvariantChecker,
}

impl Fixture {
    async fn start() -> Self {
        let control_plane = ControlPlane::start().await;
        let members = vec![
            Target::real("alpha", 0).await,
            Target::simulated("beta", "eu-west-1").await,
        ];
        let agents: Vec<Agent> = members
            .iter()
            .map(|member| Agent::join(&control_plane, member))
            .collect();
        for member in &members {
            control_plane
                .wait_for_ready_status(&member.name, "True", JOINS)
                .await;
        }
        let namespace = members[0].namespace.clone();
        let body =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        create(&control_plane, "/api/v1/namespaces", &body).await;
        // The limit allows for one replica in the old cluster and two in the new one during rescheduling.
        let invariants = InvariantChecker::for_namespace(
            &control_plane,
            &members,
            &namespace,
            Limits::at_most(3),
        );
        let body = deployment(&namespace, "web", 1);
        create(&control_plane, &deployments_path(&namespace), &body).await;
        Self {
            control_plane,
            namespace,
            _agents: agents,
            _members: members,
            invariants,
        }
    }

    fn path(&self, plural: &str) -> String {
        let namespace = &self.namespace;
        format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/{plural}")
    }

    /// Creates a policy that places `web` in one cluster. `more` holds further fields of its spec.
    async fn create_policy(&self, name: &str, cluster: &str, more: &Value) {
        let mut policy = json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": name},
            "spec": {
                "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}],
                "placement": {"clusterAffinity": {"clusterNames": [cluster]}},
            },
        });
        for (field, value) in more.as_object().into_iter().flatten() {
            policy["spec"][field] = value.clone();
        }
        create(
            &self.control_plane,
            &self.path("propagationpolicies"),
            &policy,
        )
        .await;
    }

    async fn delete_policy(&self, policy: &str) {
        let path = format!("{}/{policy}", self.path("propagationpolicies"));
        let endpoint = self.control_plane.admin_endpoint();
        let response = endpoint.once(Method::DELETE, &path, None).await.unwrap();
        assert!(response.code.is_success(), "{}", response.text());
    }

    async fn patch(&self, path: &str, change: &Value) {
        let endpoint = self.control_plane.admin_endpoint();
        let mut connection = endpoint.connect().await.unwrap();
        let response = connection.patch(path, change).await.unwrap();
        assert!(response.code.is_success(), "{}", response.text());
    }

    async fn binding(&self) -> Result<Value, String> {
        let namespace = &self.namespace;
        let path = format!(
            "/apis/work.karmada.io/v1alpha2/namespaces/{namespace}/resourcebindings/web-deployment"
        );
        self.control_plane.object(&path).await
    }

    /// Waits until the binding satisfies `predicate`.
    async fn wait_for_binding(&self, what: &str, predicate: impl Fn(&Value) -> bool) {
        eventually(what, ARRIVES, async || {
            let binding = self.binding().await?;
            if predicate(&binding) {
                Ok(())
            } else {
                Err(binding.to_string())
            }
        })
        .await;
    }

    async fn wait_for_claim(&self, policy: &str, cluster: &str) {
        self.wait_for_binding(&format!("{policy} places it in {cluster}"), |binding| {
            let annotations = &binding["metadata"]["annotations"];
            annotations["propagationpolicy.karmada.io/name"] == policy
                && binding["spec"]["clusters"][0]["name"] == cluster
                && binding["spec"]["clusters"].as_array().map(Vec::len) == Some(1)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_keeps_its_claim_until_it_is_preempted_or_deleted() {
    let fixture = Fixture::start().await;
    fixture.create_policy("first", "alpha", &json!({})).await;
    fixture.wait_for_claim("first", "alpha").await;
    fixture
        .create_policy("second", "beta", &json!({"priority": 5}))
        .await;
    // `second` has a higher priority but does not preempt, so nothing changes until `third` does.
    fixture
        .create_policy(
            "third",
            "beta",
            &json!({"priority": 3, "preemption": "Always"}),
        )
        .await;
    fixture.wait_for_claim("third", "beta").await;
    // When the claiming policy is deleted, the one with the highest priority takes over, even without preemption.
    fixture.delete_policy("third").await;
    fixture.wait_for_claim("second", "beta").await;

    // When the last policy is deleted, the workload stays in its cluster, and the next policy adopts the binding.
    let before = fixture.binding().await.unwrap();
    fixture.delete_policy("first").await;
    fixture.delete_policy("second").await;
    fixture
        .wait_for_binding("no policy claims it", |binding| {
            binding["metadata"]["annotations"]["propagationpolicy.karmada.io/name"].is_null()
                && binding["spec"]["clusters"] == before["spec"]["clusters"]
        })
        .await;
    fixture.create_policy("fourth", "beta", &json!({})).await;
    fixture.wait_for_claim("fourth", "beta").await;
    let after = fixture.binding().await.unwrap();
    assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    fixture.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lazy_policy_waits_for_the_template_and_a_dependent_one_for_its_override() {
    let fixture = Fixture::start().await;
    let more = json!({"activationPreference": "Lazy", "dependentOverrides": ["registry"]});
    fixture.create_policy("web", "alpha", &more).await;
    let template = format!("{}/web", deployments_path(&fixture.namespace));
    let label = json!({"metadata": {"labels": {"seen": "yes"}}});
    fixture.patch(&template, &label).await;
    fixture
        .wait_for_binding("it waits for its override policy", |binding| {
            let status = binding["status"]["conditions"].to_string();
            status.contains("AwaitingOverrides") && binding["spec"]["clusters"].is_null()
        })
        .await;
    // The override policy only has to exist. It need not select the workload.
    let registry = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "OverridePolicy", "metadata": {"name": "registry"},
        "spec": {
            "resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "other"}],
            "overrideRules": [{"overriders": {"labelsOverrider": [{"operator": "add", "value": {"a": "b"}}]}}],
        },
    });
    create(
        &fixture.control_plane,
        &fixture.path("overridepolicies"),
        &registry,
    )
    .await;
    fixture.wait_for_claim("web", "alpha").await;

    let path = format!("{}/web", fixture.path("propagationpolicies"));
    let change = json!({"spec": {"placement": {"clusterAffinity": {"clusterNames": ["beta"]}}}});
    fixture.patch(&path, &change).await;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    fixture.wait_for_claim("web", "alpha").await;
    fixture
        .patch(&template, &json!({"spec": {"replicas": 2}}))
        .await;
    fixture.wait_for_claim("web", "beta").await;
    fixture.invariants.assert_holds().await;
}
