//! The default RBAC roles and bindings. They follow kube-apiserver's bootstrap policy, extended by the fleet's kinds.

use evenkeel_shared::{rollout::GROUP as ROLLOUT_GROUP, simulation};
use serde_json::{Value, json};

const GROUP: &str = "rbac.authorization.k8s.io";
const READ: &[&str] = &["get", "list", "watch"];
const WRITE: &[&str] = &["create", "delete", "deletecollection", "patch", "update"];

const ROLLOUTS: &[&str] = &[
    "clusterstagedrollouts",
    "rolloutstrategies",
    "stagedrollouts",
];
/// The role, and its binding, that lets every user ask for a simulation. The answer has only what the user may read.
const SIMULATOR: &str = "evenkeel:placement-simulator";
/// The same for a preflight, of objects that the user may write.
const PREFLIGHT: &str = "evenkeel:preflight";

/// The fleet's resources that the `view` role may read.
const FLEET: &[(&str, &[&str])] = &[
    (
        "apps.karmada.io",
        &["workloadrebalancers", "workloadrebalancers/status"],
    ),
    ("cluster.karmada.io", &["clusters", "clusters/status"]),
    (
        "hosted.evenkeel.io",
        &["fleetupgrades", "hostedclusters", "hostedclusters/status"],
    ),
    (
        "cluster.open-cluster-management.io",
        &["placementdecisions"],
    ),
    (
        "multicluster.x-k8s.io",
        &["clusterprofiles", "placementdecisions"],
    ),
    (
        "placement.evenkeel.io",
        &["clusterplacementexplanations", "placementexplanations"],
    ),
    ("topology.evenkeel.io", &["clustertopologies"]),
    (
        "work.karmada.io",
        &[
            "clusterresourcebindings",
            "resourcebindings",
            "resourcebindings/status",
        ],
    ),
    (
        "policy.karmada.io",
        &[
            "clusteroverridepolicies",
            "clusterpropagationpolicies",
            "clustertaintpolicies",
        ],
    ),
    ("policy.karmada.io", &["federatedresourcequotas"]),
    ("policy.evenkeel.io", &["placementrestrictions"]),
    (ROLLOUT_GROUP, ROLLOUTS),
    (ROLLOUT_GROUP, &["agentupgrades"]),
];

/// The namespaced resources that `view` may read and `edit` may write. Secrets are handled separately.
const WORKLOADS: &[(&str, &[&str])] = &[
    (
        "",
        &[
            "configmaps",
            "persistentvolumeclaims",
            "pods",
            "replicationcontrollers",
            "serviceaccounts",
            "services",
        ],
    ),
    (
        "apps",
        &[
            "daemonsets",
            "deployments",
            "deployments/scale",
            "replicasets",
            "replicasets/scale",
            "statefulsets",
            "statefulsets/scale",
        ],
    ),
    ("autoscaling", &["horizontalpodautoscalers"]),
    (
        "autoscaling.karmada.io",
        &["cronfederatedhpas", "federatedhpas"],
    ),
    ("batch", &["cronjobs", "jobs"]),
    ("traffic.evenkeel.io", &["globalendpoints"]),
    ("networking.k8s.io", &["ingresses", "networkpolicies"]),
    ("policy", &["poddisruptionbudgets"]),
    ("", &["replicationcontrollers/scale"]),
    (
        "resource.k8s.io",
        &["resourceclaims", "resourceclaimtemplates"],
    ),
    (
        "policy.karmada.io",
        &["overridepolicies", "propagationpolicies"],
    ),
];

/// What Kubernetes' `view` may read besides, and `edit` may not write.
const FURTHER_READS: &[(&str, &[&str])] = &[
    (
        "",
        &[
            "bindings",
            "endpoints",
            "limitranges",
            "namespaces/status",
            "persistentvolumeclaims/status",
            "pods/status",
            "replicationcontrollers/status",
            "resourcequotas",
            "resourcequotas/status",
            "services/status",
        ],
    ),
    (
        "apps",
        &[
            "daemonsets/status",
            "deployments/status",
            "replicasets/status",
            "statefulsets/status",
        ],
    ),
    ("autoscaling", &["horizontalpodautoscalers/status"]),
    ("batch", &["cronjobs/status", "jobs/status"]),
    ("discovery.k8s.io", &["endpointslices"]),
    ("networking.k8s.io", &["ingresses/status"]),
    ("policy", &["poddisruptionbudgets/status"]),
    ("resource.k8s.io", &["resourceclaims/status"]),
];

/// The subresources through which `edit` reaches into pods.
const CONNECTIONS: &[&str] = &[
    "pods/attach",
    "pods/exec",
    "pods/portforward",
    "pods/proxy",
    "services/proxy",
];

fn rules(kinds: &[(&str, &[&str])], verbs: &[&str]) -> Vec<Value> {
    kinds
        .iter()
        .map(|(group, resources)| json!({"verbs": verbs, "apiGroups": [group], "resources": resources}))
        .collect()
}

fn paths(paths: &[&str]) -> Vec<Value> {
    vec![json!({"verbs": ["get"], "nonResourceURLs": paths})]
}

fn cluster_role(name: &str, labels: &[(&str, &str)], rules: &[Value]) -> Value {
    let mut all = json!({"kubernetes.io/bootstrapping": "rbac-defaults"});
    for (key, value) in labels {
        all[*key] = (*value).into();
    }
    json!({"metadata": {"name": name, "labels": all}, "rules": rules})
}

fn cluster_binding(name: &str, role: &str, groups: &[&str]) -> Value {
    let subjects: Vec<_> = groups
        .iter()
        .map(|group| json!({"kind": "Group", "apiGroup": GROUP, "name": group}))
        .collect();
    json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"}},
        "roleRef": {"kind": "ClusterRole", "apiGroup": GROUP, "name": role},
        "subjects": subjects,
    })
}

/// Returns an aggregated ClusterRole. `rules` holds its initial aggregate, so that `kubectl get` shows it.
fn aggregated(name: &str, labels: &[(&str, &str)], rules: &[Value]) -> Value {
    let mut role = cluster_role(name, labels, rules);
    let label = format!("rbac.authorization.k8s.io/aggregate-to-{name}");
    role["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {label: "true"}}]});
    role
}

fn aggregation_label(name: &str) -> String {
    format!("rbac.authorization.k8s.io/aggregate-to-{name}")
}

/// A default object as (kind, namespace, object). The object itself has neither kind nor namespace.
pub type DefaultObject = (&'static str, Option<&'static str>, Value);

/// Returns the rules that a stored default ClusterRole should have, or `None` if it needs no update. As in Kubernetes, missing
/// rules are added and further ones are kept, unless the role has the annotation `rbac.authorization.kubernetes.io/autoupdate:
/// "false"`.
pub(crate) fn updated_rules(stored: &Value, default: &Value) -> Option<Vec<Value>> {
    if stored["metadata"]["annotations"]["rbac.authorization.kubernetes.io/autoupdate"] == "false" {
        return None;
    }
    let current = stored["rules"].as_array().cloned().unwrap_or_default();
    let mut rules = current.clone();
    for rule in default["rules"].as_array().into_iter().flatten() {
        if !rules.contains(rule) {
            rules.push(rule.clone());
        }
    }
    (rules != current).then_some(rules)
}

/// Returns all default roles and bindings.
pub fn objects() -> Vec<DefaultObject> {
    let view: Vec<_> = rules(FLEET, READ)
        .into_iter()
        .chain(rules(WORKLOADS, READ))
        .chain(rules(FURTHER_READS, READ))
        .chain(rules(
            &[
                ("", &["pods/log"]),
                ("apps", &["controllerrevisions"]),
                ("metrics.k8s.io", &["pods"]),
            ],
            READ,
        ))
        .chain(rules(
            &[
                ("", &["events", "namespaces"]),
                ("events.k8s.io", &["events"]),
            ],
            READ,
        ))
        .collect();
    let edit: Vec<_> = rules(WORKLOADS, WRITE)
        .into_iter()
        .chain(rules(&[("", &["secrets"])], &[READ, WRITE].concat()))
        .chain(rules(
            &[("", CONNECTIONS), ("coordination.k8s.io", &["leases"])],
            &[READ, WRITE].concat(),
        ))
        .chain(rules(
            &[
                ("", &["events"]),
                ("events.k8s.io", &["events"]),
                ("apps", &["deployments/rollback"]),
            ],
            WRITE,
        ))
        // Kubernetes also lets `edit` act as any account of the namespace, which a pod could do there anyway. No pod runs here, so
        // `serviceaccounts/token` and `impersonate` would be a way to the rights of a deployer or an approver.
        .chain(rules(&[("", &["pods/eviction"])], &["create"]))
        .collect();
    let admin = [
        rules(
            &[(GROUP, &["rolebindings", "roles"])],
            &[READ, WRITE].concat(),
        ),
        rules(
            &[("authorization.k8s.io", &["localsubjectaccessreviews"])],
            &["create"],
        ),
    ]
    .concat();
    let [to_view, to_edit, to_admin] = ["view", "edit", "admin"].map(aggregation_label);
    let aggregates = [
        ("system:aggregate-to-view", &to_view, view.clone()),
        ("system:aggregate-to-edit", &to_edit, edit.clone()),
        ("system:aggregate-to-admin", &to_admin, admin.clone()),
    ];
    let mut all: Vec<DefaultObject> = aggregates
        .into_iter()
        .map(|(name, label, rules)| {
            (
                "ClusterRole",
                None,
                cluster_role(name, &[(label, "true")], &rules),
            )
        })
        .collect();
    let edit = [edit, view.clone()].concat();
    let admin = [admin, edit.clone()].concat();
    let public_paths = ["/healthz", "/livez", "/readyz", "/version", "/version/"];
    let discovery = [
        "/api",
        "/api/*",
        "/apis",
        "/apis/*",
        "/openapi",
        "/openapi/*",
    ];
    let everything = vec![
        json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}),
        json!({"verbs": ["*"], "nonResourceURLs": ["*"]}),
    ];
    let self_reviews = [
        rules(
            &[(
                "authorization.k8s.io",
                &["selfsubjectaccessreviews", "selfsubjectrulesreviews"],
            )],
            &["create"],
        ),
        rules(
            &[("authentication.k8s.io", &["selfsubjectreviews"])],
            &["create"],
        ),
    ];
    let approver = [
        rules(
            &[(
                ROLLOUT_GROUP,
                &["clusterrolloutapprovals", "rolloutapprovals"],
            )],
            &["create"],
        ),
        rules(&[(ROLLOUT_GROUP, ROLLOUTS)], READ),
    ];
    let upgrade_approver = [
        rules(
            &[(ROLLOUT_GROUP, &["clusterrolloutapprovals"])],
            &["create"],
        ),
        rules(
            &[
                ("hosted.evenkeel.io", &["fleetupgrades"]),
                (ROLLOUT_GROUP, &["agentupgrades"]),
            ],
            READ,
        ),
    ];
    for role in [
        cluster_role("evenkeel:rollout-approver", &[], &approver.concat()),
        cluster_role("evenkeel:upgrade-approver", &[], &upgrade_approver.concat()),
        // A policy names clusters and strategies, which a RoleBinding cannot open.
        cluster_role(
            "evenkeel:policy-author",
            &[],
            &rules(
                &[
                    ("cluster.karmada.io", &["clusters"]),
                    (ROLLOUT_GROUP, &["rolloutstrategies"]),
                ],
                READ,
            ),
        ),
        cluster_role(
            SIMULATOR,
            &[],
            &rules(
                &[(simulation::GROUP, &["placementsimulations"])],
                &["create"],
            ),
        ),
        cluster_role(
            PREFLIGHT,
            &[],
            &rules(&[(ROLLOUT_GROUP, &["preflights"])], &["create"]),
        ),
        cluster_role("cluster-admin", &[], &everything),
        aggregated("admin", &[], &admin),
        aggregated("edit", &[(&to_admin, "true")], &edit),
        aggregated("view", &[(&to_edit, "true")], &view),
        cluster_role(
            "system:discovery",
            &[],
            &paths(&[&discovery[..], &public_paths].concat()),
        ),
        cluster_role("system:basic-user", &[], &self_reviews.concat()),
        cluster_role("system:public-info-viewer", &[], &paths(&public_paths)),
    ] {
        all.push(("ClusterRole", None, role));
    }
    for (name, groups) in [
        ("cluster-admin", &["system:masters"][..]),
        ("system:discovery", &["system:authenticated"]),
        ("system:basic-user", &["system:authenticated"]),
        (SIMULATOR, &["system:authenticated"]),
        (PREFLIGHT, &["system:authenticated"]),
        (
            "system:public-info-viewer",
            &["system:authenticated", "system:unauthenticated"],
        ),
    ] {
        all.push((
            "ClusterRoleBinding",
            None,
            cluster_binding(name, name, groups),
        ));
    }
    all.push((
        "Role",
        Some("kube-public"),
        json!({"metadata": {"name": "evenkeel:cluster-info"}, "rules": [
            {"verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["cluster-info"]}]}),
    ));
    all.push((
        "RoleBinding",
        Some("kube-public"),
        json!({
            "metadata": {"name": "evenkeel:cluster-info"},
            "roleRef": {"kind": "Role", "apiGroup": GROUP, "name": "evenkeel:cluster-info"},
            "subjects": [
                {"kind": "Group", "apiGroup": GROUP, "name": "system:unauthenticated"},
                {"kind": "Group", "apiGroup": GROUP, "name": "system:authenticated"},
            ],
        }),
    ));
    all
}

#[cfg(test)]
mod tests;
