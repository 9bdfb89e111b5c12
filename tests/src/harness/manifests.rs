//! The manifests and addresses that many tests of delivery share. `$NS` stands for the namespace of the test.

pub const DIVIDED: &str =
    "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Weighted}";

pub fn binding(name: &str) -> String {
    format!("work.karmada.io/v1alpha2/resourcebindings/{name}")
}

/// Returns a Deployment `web`. `spec` and `pod` are further fields in YAML's flow style.
pub fn deployment(spec: &str, pod: &str) -> String {
    workload("Deployment", "web", spec, pod)
}

/// Returns the Deployment `web`, whose pods have a label `version`.
pub fn labelled(version: &str, pod: &str) -> String {
    let labels = format!("{{labels: {{app: web, version: {version}}}}}");
    deployment("replicas: 1", pod).replace("{labels: {app: web}}", &labels)
}

/// Returns the Service `web` for the pods of one version.
pub fn selecting(version: &str) -> String {
    let spec = format!(
        "{{selector: {{app: web, version: {version}}}, ports: [{{port: 80, targetPort: http-{version}}}]}}"
    );
    format!("{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {spec}}}")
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

/// Returns an OverridePolicy with which no pod of a Deployment starts in a cluster.
pub fn broken_in(cluster: &str) -> String {
    replacing(cluster, "/spec/template/spec/containers/0/image", "missing")
}

/// Returns an OverridePolicy that replaces a field of every Deployment in a cluster.
pub fn replacing(cluster: &str, path: &str, value: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {{name: broken}}, spec: {{
          resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment}}], overrideRules: [{{targetCluster: {{clusterNames: [{cluster}]}},
          overriders: {{plaintext: [{{operator: replace, path: {path}, value: {value}}}]}}}}]}}}}"
    )
}

pub const ROLLOUT: &str = "rollout.evenkeel.io/v1alpha1/stagedrollouts/web-deployment";
pub const IMAGE: &str = "/spec/template/spec/containers/0/image";

/// Returns the RolloutStrategy `staged`. `canary` and `production` are further fields of its stages, and `spec` of its spec.
pub fn strategy(canary: &str, production: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: RolloutStrategy, metadata: {{name: staged}}, spec: {{stages: [
          {{name: canary, labelSelector: {{matchLabels: {{ring: canary}}}}, {canary}}},
          {{name: production, labelSelector: {{}}, {production}}}], {spec}}}}}"
    )
}

pub fn approval(revision: i64, stage: &str) -> String {
    format!(
        "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: RolloutApproval, metadata: {{name: web}},
          spec: {{rolloutName: web-deployment, revision: {revision}, stage: {stage}}}}}"
    )
}

pub const DYNAMIC: &str =
    "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Weighted,
    weightPreference: {dynamicWeight: AvailableReplicas}}";

/// Returns a policy for the workload of the same name.
pub fn own_policy(name: &str, placement: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {{name: {name}}}, spec: {{
          resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment, name: {name}}}, {{apiVersion: batch/v1, kind: Job, name: {name}}}],
          placement: {{{placement}}}, {spec}}}}}"
    )
}

pub const IN_M1: &str = "clusterAffinity: {clusterNames: [m1]}";

pub fn class(name: &str) -> String {
    format!(
        "schedulePriority: {{priorityClassSource: KubePriorityClass, priorityClassName: {name}}}"
    )
}

/// Returns four PriorityClasses, and a restriction that allows all but `top`.
pub fn priority_classes() -> String {
    let classes = [("low", 10, ""), ("high", 1000, ""), ("polite", 1000, "preemptionPolicy: Never"), ("top", 2000, "")].map(|(name, value, more)| {
        format!("{{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {{name: {name}}}, value: {value}, {more}}}")
    });
    let restriction =
        "{apiVersion: policy.evenkeel.io/v1alpha1, kind: PlacementRestriction, metadata: {name: r},
        spec: {allowedPriorityClasses: [low, high, polite]}}";
    format!("{}\n---\n{restriction}", classes.join("\n---\n"))
}

/// Returns a Deployment whose pod reads a ConfigMap.
pub fn using(name: &str) -> String {
    let source = format!("envFrom: [{{configMapRef: {{name: {name}}}}}]");
    let pod = format!("containers: [{{name: app, image: app, {source}}}]");
    deployment("replicas: 1", &pod)
}

pub const STAGED: &str = "rolloutStrategyName: staged";

pub fn widget(name: &str) -> String {
    format!("{{apiVersion: $NS.test/v1, kind: Widget, metadata: {{name: {name}}}}}")
}

pub const DIRECTLY: &str = "failover: {cluster: {purgeMode: Directly}}";
pub const TOLERATING: &str =
    "clusterTolerations: [{key: cluster.evenkeel.io/drain, operator: Exists}]";
pub const MAINTENANCE: &str = "/metadata/annotations/cluster.evenkeel.io~1maintenance";
