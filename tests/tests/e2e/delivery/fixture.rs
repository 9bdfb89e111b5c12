//! A control plane with real members `m1` and `m2`, and one namespace, which replaces `$NS` in manifests, commands and addresses.

use std::time::Duration;

use evenkeel_tests::{
    harness::{
        Agent, ControlPlane, Kubectl, Target, Timings, apply::try_apply, eventually,
        kubectl::KubectlOutput, throughout,
    },
    real::{objects::Objects, webhook},
};
use serde_json::{Value, json};

use crate::e2e::JOINS;

/// The deadline for a change to pass through Kubernetes' controllers.
pub const SETTLE_TIMEOUT: Duration = Duration::from_mins(1);
pub const DIVIDED: &str =
    "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Weighted}";

/// One API server of the fleet. An address is `GROUP/VERSION/PLURAL/NAME`, with a leading `/` if it is cluster-scoped.
pub struct ApiServer {
    kubectl: Kubectl,
    objects: Objects,
    namespace: String,
}

impl ApiServer {
    pub async fn for_control_plane(control_plane: &ControlPlane, namespace: &str) -> Self {
        Self {
            kubectl: control_plane.kubectl(),
            objects: Objects(control_plane.client().await),
            namespace: namespace.to_owned(),
        }
    }

    pub fn for_member(member: &Target, namespace: &str) -> Self {
        Self {
            kubectl: member.kubectl(),
            objects: Objects(member.client.clone()),
            namespace: namespace.to_owned(),
        }
    }

    /// Runs kubectl in the namespace. The arguments are separated by spaces.
    pub async fn try_with(&self, arguments: &str, manifests: &str) -> KubectlOutput {
        let arguments = format!("-n $NS {arguments}").replace("$NS", &self.namespace);
        let manifests = format!("---\n{manifests}").replace("$NS", &self.namespace);
        self.kubectl
            .run_with(&arguments.split(' ').collect::<Vec<_>>(), &manifests)
            .await
    }

    /// Runs kubectl, asserts that it succeeds, and returns its warnings.
    pub async fn run_with(&self, arguments: &str, manifests: &str) -> String {
        let mut printed = self.try_with(arguments, manifests).await;
        // `kubectl replace` reads the resourceVersion first, and a controller may write the status before the replacement.
        for _ in 0..5 {
            if !printed.stderr.contains("the object has been modified") {
                break;
            }
            printed = self.try_with(arguments, manifests).await;
        }
        assert_eq!(
            printed.code,
            Some(0),
            "kubectl {arguments}: {}",
            printed.stderr
        );
        printed.stderr
    }

    pub async fn run(&self, arguments: &str) {
        self.run_with(arguments, "").await;
    }

    /// Applies manifests as [`Self::apply_with_kubectl`] does, but starts kubectl only from the first object on that needs it.
    pub async fn apply(&self, manifests: &str) -> String {
        let text = manifests.replace("$NS", &self.namespace);
        let Ok(objects) = serde_saphyr::from_multiple::<Value>(&text) else {
            return self.apply_with_kubectl(manifests).await;
        };
        let mut warnings = String::new();
        for (index, object) in objects.iter().enumerate() {
            let Some(more) = try_apply(&self.objects, &self.namespace, object.clone()).await else {
                let rest: Vec<_> = objects[index..].iter().map(Value::to_string).collect();
                return warnings + &self.apply_with_kubectl(&rest.join("\n---\n")).await;
            };
            warnings += &more;
        }
        warnings
    }

    /// Runs `kubectl apply`, and returns its warnings.
    pub async fn apply_with_kubectl(&self, manifests: &str) -> String {
        self.run_with("apply --validate=false -f -", manifests)
            .await
    }

    pub async fn assert_rejects(&self, arguments: &str, expected: &str) {
        let printed = self.try_with(arguments, "").await;
        assert!(
            printed.code != Some(0) && printed.stderr.contains(expected),
            "kubectl {arguments}: {printed:?}"
        );
    }

    pub fn path(&self, address: &str) -> String {
        let parts: Vec<&str> = address.trim_start_matches('/').split('/').collect();
        let (root, split) = if parts[0] == "v1" {
            ("api", 1)
        } else {
            ("apis", 2)
        };
        let scope = if address.starts_with('/') {
            ""
        } else {
            "/namespaces/$NS"
        };
        format!(
            "/{root}/{}{scope}/{}",
            parts[..split].join("/"),
            parts[split..].join("/")
        )
        .replace("$NS", &self.namespace)
    }

    /// Returns an object or a list, or null if it does not exist.
    pub async fn get(&self, address: &str) -> Value {
        self.objects
            .get(&self.path(address))
            .await
            .unwrap()
            .unwrap_or_default()
    }

    pub async fn field(&self, address: &str, pointer: &str) -> Value {
        self.get(address)
            .await
            .pointer(pointer)
            .cloned()
            .unwrap_or_default()
    }

    pub async fn create(&self, collection: &str, object: &Value) {
        self.objects
            .create(&self.path(collection), object)
            .await
            .unwrap();
    }

    /// Applies one object server-side, without kubectl.
    pub async fn put(&self, address: &str, manifest: &str) {
        let object: Value = serde_saphyr::from_str(manifest).unwrap();
        self.objects
            .apply(&self.path(address), &object)
            .await
            .unwrap();
    }

    pub async fn patch(&self, address: &str, patch: Value) {
        self.objects
            .merge(&self.path(address), &patch)
            .await
            .unwrap();
    }

    /// Waits until an object passes a check, and returns it.
    pub async fn wait_until(
        &self,
        address: &str,
        what: &str,
        check: impl Fn(&Value) -> bool,
    ) -> Value {
        eventually(&format!("{address}: {what}"), SETTLE_TIMEOUT, async || {
            let mut object = self.get(address).await;
            if check(&object) {
                return Ok(object);
            }
            if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
                metadata.remove("managedFields");
            }
            Err(format!("{:.6000}", object.to_string()))
        })
        .await
    }

    pub async fn wait_for_value(&self, address: &str, pointer: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        let has_value = |object: &Value| {
            !object.is_null() && *object.pointer(pointer).unwrap_or(&Value::Null) == expected
        };
        self.wait_until(address, &format!("{pointer} is {expected}"), has_value)
            .await;
    }

    pub async fn wait_for_text(&self, address: &str, text: &str) {
        self.wait_until(address, text, |object| object.to_string().contains(text))
            .await;
    }

    pub async fn wait_for_object(&self, address: &str) -> Value {
        self.wait_until(address, "it exists", |object| !object.is_null())
            .await
    }

    pub async fn wait_for_deletion(&self, address: &str) {
        self.wait_until(address, "it is deleted", Value::is_null)
            .await;
    }

    /// Waits until the agent has removed its `managed` label from an object, and asserts that the object is not being deleted.
    pub async fn wait_for_release(&self, address: &str) {
        self.wait_for_value(address, "/metadata/labels/karmada.io~1managed", Value::Null)
            .await;
        assert_eq!(
            self.field(address, "/metadata/deletionTimestamp").await,
            Value::Null,
            "{address}"
        );
    }

    /// Checks for three seconds, many times the latency of a delivery, that a field keeps a value. Null stands for absent.
    pub async fn assert_stays(&self, address: &str, pointer: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        throughout(
            &format!("{address}{pointer} is {expected}"),
            Duration::from_secs(3),
            async || {
                let found = self.field(address, pointer).await;
                (found == expected).then_some(()).ok_or(found)
            },
        )
        .await;
    }

    /// Waits until an object has a condition with this status, and returns its message.
    pub async fn wait_for_condition(&self, address: &str, type_: &str, status: &str) -> String {
        let object = self
            .wait_until(address, &format!("{type_} is {status}"), |object| {
                condition(object, type_)["status"] == status
            })
            .await;
        condition(&object, type_)["message"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Waits for an event with this reason on an object of this kind, whose message contains `text`.
    pub async fn wait_for_event(&self, kind: &str, reason: &str, text: &str) {
        let matches = |event: &Value| {
            event["involvedObject"]["kind"] == kind
                && event["reason"] == reason
                && event["message"].to_string().contains(text)
        };
        let has_it = |list: &Value| list["items"].as_array().into_iter().flatten().any(matches);
        self.wait_until(
            "/v1/events",
            &format!("{reason} on a {kind}: {text}"),
            has_it,
        )
        .await;
    }
}

pub fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    let mut conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    conditions
        .find(|one| one["type"] == type_)
        .unwrap_or(&Value::Null)
}

pub fn binding(name: &str) -> String {
    format!("work.karmada.io/v1alpha2/resourcebindings/{name}")
}

/// Returns a Deployment `web`. `spec` and `pod` are further fields in YAML's flow style.
pub fn deployment(spec: &str, pod: &str) -> String {
    workload("Deployment", "web", spec, pod)
}

pub fn workload(kind: &str, name: &str, spec: &str, pod: &str) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{selector: {{matchLabels: {{app: {name}}}}},
          template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{{pod}}}}}, {spec}}}}}"
    )
}

/// Returns a CRD for the kind `Widget` in the group `$NS.test`, with `v1` stored and `v1beta1` served.
pub fn widget_crd(properties: &str) -> String {
    let schema = format!(
        "schema: {{openAPIV3Schema: {{type: object, properties: {{spec: {{type: object, properties: {{{properties}}}}}}}}}}}"
    );
    format!(
        "{{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {{name: widgets.$NS.test}},
          spec: {{group: $NS.test, scope: Namespaced, names: {{kind: Widget, plural: widgets}}, versions: [
            {{name: v1beta1, served: true, storage: false, {schema}}}, {{name: v1, served: true, storage: true, {schema}}}]}}}}"
    )
}

pub const WIDGET_CRD: &str = "/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.$NS.test";
pub const ONE_CLUSTER: &str =
    "spreadConstraints: [{spreadByField: cluster, minGroups: 1, maxGroups: 1}]";
pub const WEB: &str = "apps/v1/deployments/web";
pub const APP: &str = "containers: [{name: app, image: app}]";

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

pub fn policy(
    kind: &str,
    name: &str,
    kinds: &str,
    clusters: &str,
    placement: &str,
    spec: &str,
) -> String {
    let selectors = kinds.split(' ').map(|kind| {
        let (api_version, kind) = kind.rsplit_once('/').unwrap();
        format!("{{apiVersion: '{api_version}', kind: '{kind}'}}")
    });
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{resourceSelectors: [{}],
          placement: {{clusterAffinity: {{clusterNames: [{clusters}]}}, {placement}}}, {spec}}}}}",
        selectors.collect::<Vec<_>>().join(", ")
    )
}

/// Returns a ClusterOverridePolicy that gives every object of a kind the name `renamed`.
pub fn renaming_policy(api_version: &str, kind: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: ClusterOverridePolicy, metadata: {{name: renaming}}, spec: {{
          resourceSelectors: [{{apiVersion: {api_version}, kind: {kind}}}],
          overrideRules: [{{overriders: {{plaintext: [{{operator: replace, path: /metadata/name, value: renamed}}]}}}}]}}}}"
    )
}
