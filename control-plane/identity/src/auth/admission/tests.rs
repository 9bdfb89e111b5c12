use evenkeel_shared::identity::BOOTSTRAP_AGENTS_GROUP;
use serde_json::json;

use super::*;
use crate::registration::fixture::{OneCluster, agent_request};

fn agent(cluster: &str) -> UserInfo {
    UserInfo {
        name: format!("system:karmada:agent:{cluster}"),
        groups: vec![AGENTS_GROUP.into()],
        ..UserInfo::default()
    }
}

fn attributes(resource: &str, namespace: &str) -> Attributes {
    let (group, resource) = resource.split_once('/').unwrap();
    Attributes {
        verb: "update".into(),
        group: group.into(),
        resource: resource.into(),
        namespace: namespace.into(),
        ..Attributes::default()
    }
}

fn admit(
    user: &UserInfo,
    attributes: &Attributes,
    old: Option<&Value>,
    mut new: Value,
) -> Result<(), String> {
    AgentAdmission::new(Arc::new(OneCluster))
        .admit(user, attributes, old, Some(&mut new))
        .map_err(|failure| {
            assert_eq!(failure.code, 403);
            failure.message
        })
}

fn cluster(name: &str, id: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"id": id, "syncMode": "Pull"}})
}

fn with(mut object: Value, path: &str, value: Value) -> Value {
    let (parent, field) = path.rsplit_once('/').unwrap();
    object.pointer_mut(parent).unwrap()[field] = value;
    object
}

#[test]
fn an_agent_writes_only_its_own_cluster_fields() {
    let north = || cluster("north", "id-north");
    let taint = || json!([{"key": "k", "effect": "NoSchedule"}]);
    let cases = [
        ("create", "south", None, cluster("south", "id-south"), ""),
        (
            "another cluster's name",
            "south",
            None,
            cluster("west", "id-south"),
            "belongs to its own cluster: south",
        ),
        (
            "push mode",
            "south",
            None,
            with(cluster("south", "i"), "/spec/syncMode", "Push".into()),
            "syncMode Pull",
        ),
        (
            "an id that is registered under another name",
            "south",
            None,
            cluster("south", "id-north"),
            "the cluster with id \"id-north\" is already registered as \"north\"",
        ),
        ("no change", "north", Some(north()), north(), ""),
        (
            "a region",
            "north",
            Some(north()),
            with(north(), "/spec/region", "r".into()),
            "",
        ),
        (
            "a name that another cluster has",
            "north",
            Some(north()),
            cluster("north", "id-other"),
            "the name \"north\" is taken by the cluster with id \"id-north\", and this agent runs in the one with id \"id-other\"",
        ),
        (
            "an id set for the first time",
            "north",
            Some(cluster("north", "")),
            north(),
            "",
        ),
        (
            "a taint removed",
            "north",
            Some(with(north(), "/spec/taints", taint())),
            north(),
            "may not change spec.taints",
        ),
        (
            "a taint kept",
            "north",
            Some(with(north(), "/spec/taints", taint())),
            with(north(), "/spec/taints", taint()),
            "",
        ),
        (
            "no taints either way",
            "north",
            Some(north()),
            with(north(), "/spec/taints", json!([])),
            "",
        ),
        (
            "a label that attracts workloads",
            "north",
            Some(north()),
            with(north(), "/metadata/labels", json!({"tier": "gold"})),
            "may not change metadata.labels",
        ),
        (
            "a finalizer removed",
            "north",
            Some(with(
                north(),
                "/metadata/finalizers",
                json!(["karmada.io/cluster-controller"]),
            )),
            north(),
            "may not change metadata.finalizers",
        ),
        (
            "its own annotation",
            "north",
            Some(north()),
            with(
                north(),
                "/metadata/annotations",
                json!({"agent.evenkeel.io/version": "1"}),
            ),
            "",
        ),
        (
            "another annotation",
            "north",
            Some(north()),
            with(north(), "/metadata/annotations", json!({"x": "1"})),
            "may not change metadata.annotations",
        ),
    ];
    for (case, by, old, new, expected) in cases {
        let outcome = admit(
            &agent(by),
            &attributes("cluster.karmada.io/clusters", ""),
            old.as_ref(),
            new,
        );
        check(case, outcome, expected);
    }
}

fn check(case: &str, outcome: Result<(), String>, expected: &str) {
    match outcome {
        Ok(()) => assert_eq!(expected, "", "{case} was admitted"),
        Err(why) => assert!(
            !expected.is_empty() && why.contains(expected),
            "{case}: {why}"
        ),
    }
}

#[test]
fn an_agent_creates_objects_only_under_its_own_names() {
    for (resource, namespace, name, allowed) in [
        (
            "coordination.k8s.io/leases",
            "karmada-cluster",
            "north",
            true,
        ),
        (
            "coordination.k8s.io/leases",
            "karmada-cluster",
            "south",
            false,
        ),
        (
            "coordination.k8s.io/leases",
            "karmada-system",
            "karmada-agent-north",
            true,
        ),
        (
            "coordination.k8s.io/leases",
            "karmada-system",
            "north",
            false,
        ),
        ("/secrets", "karmada-cluster", "north", true),
        ("/secrets", "karmada-cluster", "north-impersonator", true),
        ("/secrets", "karmada-cluster", "south", false),
        ("topology.evenkeel.io/clustertopologies", "", "north", true),
        ("topology.evenkeel.io/clustertopologies", "", "south", false),
    ] {
        let outcome = admit(
            &agent("north"),
            &attributes(resource, namespace),
            None,
            json!({"metadata": {"name": name, "namespace": namespace}}),
        );
        assert_eq!(
            outcome.is_ok(),
            allowed,
            "{resource} {namespace}/{name}: {outcome:?}"
        );
    }
}

#[test]
fn an_agent_may_only_remove_finalizers_from_a_work() {
    let work = || json!({"metadata": {"name": "w", "finalizers": ["a", "b"], "resourceVersion": "1"}, "spec": {"workload": {}}, "status": {}});
    for (case, new, expected) in [
        (
            "one finalizer",
            with(work(), "/metadata/finalizers", json!(["b"])),
            "",
        ),
        (
            "all finalizers",
            with(work(), "/metadata/finalizers", Value::Null),
            "",
        ),
        (
            "nothing",
            with(work(), "/metadata/resourceVersion", "2".into()),
            "",
        ),
        (
            "a new finalizer",
            with(work(), "/metadata/finalizers", json!(["a", "c"])),
            "may not add metadata.finalizers",
        ),
        (
            "the spec",
            with(work(), "/spec/workload", json!({"manifests": []})),
            "may only remove finalizers",
        ),
        (
            "a label",
            with(work(), "/metadata/labels", json!({"x": "y"})),
            "may only remove finalizers",
        ),
    ] {
        let outcome = admit(
            &agent("north"),
            &attributes("work.karmada.io/works", "karmada-es-north"),
            Some(&work()),
            new,
        );
        check(case, outcome, expected);
    }
}

#[test]
fn events_outside_the_execution_namespace_must_be_about_the_agents_cluster() {
    let event = |field: &str, kind: &str, name: &str| json!({"metadata": {"name": "e"}, field: {"kind": kind, "name": name}});
    for (resource, namespace, event, allowed) in [
        (
            "/events",
            "default",
            event("involvedObject", "Cluster", "north"),
            true,
        ),
        (
            "/events",
            "default",
            event("involvedObject", "Cluster", "south"),
            false,
        ),
        (
            "/events",
            "default",
            event("involvedObject", "Namespace", "north"),
            false,
        ),
        (
            "events.k8s.io/events",
            "default",
            event("regarding", "Cluster", "north"),
            true,
        ),
        (
            "events.k8s.io/events",
            "default",
            event("regarding", "Cluster", "south"),
            false,
        ),
        (
            "/events",
            "default",
            json!({"metadata": {"name": "e"}}),
            false,
        ),
        (
            "/events",
            "karmada-es-north",
            event("involvedObject", "Work", "w"),
            true,
        ),
    ] {
        let mut both = event.clone();
        both["involvedObject"] = json!({"kind": "Cluster", "name": "south"});
        let attributes = attributes(resource, namespace);
        let outcome = admit(&agent("north"), &attributes, None, event.clone());
        assert_eq!(outcome.is_ok(), allowed, "{event}: {outcome:?}");
        if namespace == "default" {
            assert!(admit(&agent("north"), &attributes, None, both.clone()).is_err());
            let over = admit(&agent("north"), &attributes, Some(&both), event);
            assert!(over.is_err(), "another cluster's event cannot be updated");
        }
    }
}

#[test]
fn csrs_of_bootstrap_users_are_checked_on_creation() {
    let token = |groups: &[&str]| UserInfo {
        name: "system:bootstrap:abcdef".into(),
        groups: groups.iter().map(|&group| group.to_owned()).collect(),
        ..UserInfo::default()
    };
    let create = attributes("certificates.k8s.io/certificatesigningrequests", "");
    let full = token(&[BOOTSTRAP_GROUP, BOOTSTRAP_AGENTS_GROUP]);
    assert_eq!(admit(&full, &create, None, agent_request("south")), Ok(()));
    let taken = admit(&full, &create, None, agent_request("north")).unwrap_err();
    assert!(taken.contains("the name \"north\" is taken"), "{taken}");
    let mut forged = agent_request("north");
    forged["spec"]["username"] = "system:karmada:agent:north".into();
    forged["spec"]["groups"] = json!([AGENTS_GROUP]);
    assert!(
        admit(&full, &create, None, forged).is_err(),
        "the requester named in the body must be ignored"
    );
    assert_eq!(
        admit(
            &token(&["devs"]),
            &create,
            None,
            json!({"spec": {"request": "noise"}})
        ),
        Ok(()),
        "other users' requests are left to an administrator"
    );
}

#[test]
fn other_users_are_not_restricted() {
    let user = UserInfo {
        name: "alice".into(),
        ..UserInfo::default()
    };
    let outcome = admit(
        &user,
        &attributes("cluster.karmada.io/clusters", ""),
        Some(&cluster("north", "id-north")),
        cluster("north", "id-other"),
    );
    assert_eq!(outcome, Ok(()));
}
