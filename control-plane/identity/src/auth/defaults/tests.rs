use evenkeel_api::auth::{
    Attributes, UserInfo,
    rbac::{Index, Policy},
};

use super::*;

fn policy() -> Policy {
    let mut policy = Policy::default();
    for (kind, namespace, mut object) in objects() {
        if let Some(namespace) = namespace {
            object["metadata"]["namespace"] = namespace.into();
        }
        match kind {
            "Role" => policy.roles.push(serde_json::from_value(object).unwrap()),
            "ClusterRole" => policy
                .cluster_roles
                .push(serde_json::from_value(object).unwrap()),
            "RoleBinding" => policy
                .role_bindings
                .push(serde_json::from_value(object).unwrap()),
            _ => policy
                .cluster_role_bindings
                .push(serde_json::from_value(object).unwrap()),
        }
    }
    for (name, role) in [("v", "view"), ("e", "edit"), ("a", "admin")] {
        let mut binding = cluster_binding(name, role, &[name]);
        binding["metadata"]["namespace"] = "team".into();
        policy
            .role_bindings
            .push(serde_json::from_value(binding).unwrap());
    }
    policy
}

#[test]
fn default_roles_grant_the_expected_access() {
    let index = Index::compile(&policy());
    for (group, verb, kind, namespace, name, expected) in [
        (
            "system:masters",
            "delete",
            "apps/deployments",
            "any",
            "x",
            true,
        ),
        (
            "system:authenticated",
            "get",
            "path:/apis/apps/v1",
            "",
            "",
            true,
        ),
        (
            "system:authenticated",
            "get",
            "path:/metrics",
            "",
            "",
            false,
        ),
        (
            "system:unauthenticated",
            "get",
            "path:/readyz",
            "",
            "",
            true,
        ),
        ("system:unauthenticated", "get", "path:/apis", "", "", false),
        (
            "system:unauthenticated",
            "get",
            "/configmaps",
            "kube-public",
            "cluster-info",
            true,
        ),
        (
            "system:unauthenticated",
            "get",
            "/configmaps",
            "kube-public",
            "other",
            false,
        ),
        (
            "system:unauthenticated",
            "list",
            "/configmaps",
            "kube-public",
            "",
            false,
        ),
        (
            "system:authenticated",
            "create",
            "authorization.k8s.io/selfsubjectaccessreviews",
            "",
            "",
            true,
        ),
        (
            "system:authenticated",
            "create",
            "authorization.k8s.io/subjectaccessreviews",
            "",
            "",
            false,
        ),
        ("v", "list", "apps/deployments", "team", "", true),
        ("v", "list", "apps/deployments", "other", "", false),
        ("v", "get", "/secrets", "team", "x", false),
        ("v", "create", "apps/deployments", "team", "", false),
        (
            "e",
            "create",
            "policy.karmada.io/propagationpolicies",
            "team",
            "",
            true,
        ),
        (
            "e",
            "list",
            "policy.karmada.io/propagationpolicies",
            "team",
            "",
            true,
        ),
        ("e", "get", "/secrets", "team", "x", true),
        (
            "e",
            "create",
            "rbac.authorization.k8s.io/roles",
            "team",
            "",
            false,
        ),
        (
            "a",
            "create",
            "rbac.authorization.k8s.io/roles",
            "team",
            "",
            true,
        ),
        (
            "a",
            "escalate",
            "rbac.authorization.k8s.io/roles",
            "team",
            "x",
            false,
        ),
        ("a", "create", "apps/deployments", "team", "", true),
        ("a", "delete", "cluster.karmada.io/clusters", "", "x", false),
    ] {
        let user = UserInfo {
            name: "user".into(),
            groups: vec![group.into()],
            ..UserInfo::default()
        };
        let mut request = Attributes {
            verb: verb.into(),
            namespace: namespace.into(),
            name: name.into(),
            ..Attributes::default()
        };
        if let Some(path) = kind.strip_prefix("path:") {
            request.path = path.into();
        } else {
            let (group, resource) = kind.split_once('/').unwrap();
            request.group = group.into();
            request.resource = resource.into();
        }
        assert_eq!(
            index.allows(&user, &request),
            expected,
            "{group} {verb} {kind} {namespace} {name}"
        );
    }
}

#[test]
fn stored_rules_equal_the_effective_rules() {
    let policy = policy();
    let index = Index::compile(&policy);
    for role in &policy.cluster_roles {
        let mut written = role.rules.clone();
        let mut effective = index.cluster_role(&role.metadata.name).unwrap().to_vec();
        written.sort();
        effective.sort();
        assert_eq!(written, effective, "{}", role.metadata.name);
    }
}
