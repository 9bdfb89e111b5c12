//! No object that a policy selects is dropped silently, and an override cannot affect another object.

use evenkeel_tests::harness::etcd::Etcd;
use serde_json::{Value, json};

use super::fixture::{APP, Fleet, binding, deployment, policy, renaming_policy};

fn override_policy(kind: &str, name: &str, path: &str, value: &Value) -> String {
    json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": {
        "resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap", "name": name}],
        "overrideRules": [{"overriders": {"plaintext": [{"path": path, "operator": "add", "value": value}]}}]}})
    .to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_with_any_valid_name_are_propagated_and_deleted_independently() {
    let fleet = Fleet::start(1).await;
    fleet
        .apply_policy("rbac.authorization.k8s.io/v1/Role", "m1", "", "")
        .await;
    let long = "n".repeat(253);
    let names = [
        "app:reader",
        "system::leader",
        "pod_reader",
        "team:view",
        "team.view",
        "Team.View",
        &long,
    ];
    let role = |name: &str| format!("rbac.authorization.k8s.io/v1/roles/{name}");
    let manifests = names.map(|name| {
        format!(
            "{{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {{name: '{name}'}}}}"
        )
    });
    fleet.hub.apply(&manifests.join("\n---\n")).await;
    for name in names {
        fleet.m[0].wait_for_object(&role(name)).await;
    }
    fleet.hub.wait_for_object(&binding("app.reader-role")).await;
    let uid = fleet.m[0].field(&role("team.view"), "/metadata/uid").await;
    fleet.hub.run("delete role team:view Team.View").await;
    fleet.m[0].wait_for_deletion(&role("team:view")).await;
    fleet.m[0].wait_for_deletion(&role("Team.View")).await;
    fleet.m[0]
        .assert_stays(&role("team.view"), "/metadata/uid", uid)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ineffective_policy_gets_a_warning() {
    let fleet = Fleet::with_flags(
        1,
        &["--skipped-propagating-namespaces=kube-system,skipped-.*"],
    )
    .await;
    fleet.hub.apply(&deployment("", APP)).await;
    for (kinds, clusters, expected) in [
        (
            "v1/Secret",
            "m1, n2",
            "spec.placement.clusterAffinity.clusterNames[1]: no cluster is named \"n2\"",
        ),
        (
            "v1/deployment",
            "m1",
            "did you mean apiVersion \"apps/v1\" and kind \"Deployment\"?",
        ),
        (
            "rbac.authorization.k8s.io/v1/ClusterRole",
            "m1",
            "is cluster-scoped",
        ),
    ] {
        let warnings = fleet.apply_policy(kinds, clusters, "", "").await;
        assert!(warnings.contains(expected), "{kinds}: {warnings}");
    }
    assert_eq!(
        fleet
            .apply_policy(
                "v1/Secret autoscaling/v1/HorizontalPodAutoscaler",
                "m1",
                "",
                ""
            )
            .await,
        ""
    );
    for (namespace, is_skipped) in [
        ("evenkeel-system", true),
        ("skipped-a", true),
        ("kube-$NS", false),
    ] {
        let maps = policy("PropagationPolicy", "p", "v1/ConfigMap", "m1", "", "");
        fleet
            .hub
            .run(&format!("create namespace {namespace}"))
            .await;
        fleet
            .hub
            .run(&format!("-n {namespace} create configmap a"))
            .await;
        let warnings = fleet
            .hub
            .run_with(&format!("-n {namespace} apply -f -"), &maps)
            .await;
        assert_eq!(
            warnings.contains("is reserved"),
            is_skipped,
            "{namespace}: {warnings}"
        );
        let address = format!("/v1/namespaces/{namespace}/configmaps/a");
        if is_skipped {
            fleet
                .hub
                .wait_for_event("ConfigMap", "NamespaceSkipped", namespace)
                .await;
            assert_eq!(fleet.m[0].get(&address).await, Value::Null);
        } else {
            fleet.members[0]
                .delete_on_drop(&fleet.hub.path(&format!("/v1/namespaces/{namespace}")));
            fleet.m[0].wait_for_object(&address).await;
        }
    }
    fleet
        .hub
        .wait_for_event("Deployment", "NoPolicy", "runs in no cluster")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn skipping_a_namespace_releases_its_propagated_objects() {
    let mut fleet = Fleet::start(1).await;
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    fleet.hub.run("create configmap a").await;
    fleet.m[0].wait_for_object("v1/configmaps/a").await;
    fleet
        .control_plane
        .restart_with("--skipped-propagating-namespaces=evenkeel-test-.*")
        .await;
    fleet.m[0].wait_for_release("v1/configmaps/a").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_override_never_reaches_another_object() {
    let fleet = Fleet::start(1).await;
    let plain = override_policy(
        "OverridePolicy",
        "plain",
        "/metadata/namespace",
        &json!("kube-system"),
    );
    let printed = fleet.hub.try_with("apply -f -", &plain).await;
    assert!(
        printed
            .stderr
            .contains("spec.overrideRules[0].overriders.plaintext[0].path"),
        "{printed:?}"
    );
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    fleet
        .hub
        .run("create configmap victim --from-literal=owner=victim")
        .await;
    fleet.m[0].wait_for_object("v1/configmaps/victim").await;
    for (kind, name, path, value, expected) in [
        (
            "OverridePolicy",
            "a",
            "/metadata",
            json!({"name": "$NS", "namespace": "kube-system"}),
            "the object's namespace",
        ),
        (
            "OverridePolicy",
            "b",
            "/metadata",
            json!({"name": "victim", "namespace": "$NS"}),
            "the object's name,",
        ),
        (
            "OverridePolicy",
            "c",
            "/apiVersion",
            json!("example.test/v1"),
            "the object's API group",
        ),
        (
            "ClusterOverridePolicy",
            "d",
            "/metadata/name",
            json!("victim"),
            "belongs to the Work victim-",
        ),
    ] {
        fleet
            .hub
            .apply(&override_policy(kind, name, path, &value))
            .await;
        fleet
            .hub
            .run(&format!(
                "create configmap {name} --from-literal=owner={name}"
            ))
            .await;
        fleet
            .hub
            .wait_for_text(&binding(&format!("{name}-configmap")), expected)
            .await;
        fleet
            .hub
            .wait_for_event("ConfigMap", "ApplyFailed", expected)
            .await;
    }
    assert_eq!(
        fleet.m[0]
            .field("v1/configmaps/victim", "/data/owner")
            .await,
        "victim"
    );
    assert_eq!(
        fleet.m[0]
            .get("/v1/namespaces/kube-system/configmaps/$NS")
            .await,
        Value::Null
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_override_arrives_and_a_work_that_cannot_be_stored_is_reported() {
    let etcd = Etcd::start();
    let fleet = Fleet::with_flags(1, &[&etcd.flag()]).await;
    let large = json!("y".repeat(300_000));
    fleet
        .hub
        .run_with(
            "create -f -",
            &override_policy("OverridePolicy", "large", "/data/v", &large),
        )
        .await;
    fleet
        .hub
        .run("create configmap large --from-literal=v=x")
        .await;
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    fleet.m[0]
        .wait_for_value("v1/configmaps/large", "/data/v", large)
        .await;

    // Each policy fits the size limit of etcd, and the Work, which holds all their values, does not.
    let filler = "x".repeat(1_000_000);
    for name in ["a", "b"] {
        let mut policy: Value = serde_saphyr::from_str(&override_policy(
            "OverridePolicy",
            "large",
            &format!("/data/{name}"),
            &json!(filler),
        ))
        .unwrap();
        policy["metadata"]["name"] = json!(name);
        fleet.hub.run_with("create -f -", &policy.to_string()).await;
    }
    fleet
        .hub
        .wait_for_event("ConfigMap", "PropagationFailed", "too large to be stored")
        .await;
    let message = fleet
        .hub
        .wait_for_condition(&binding("large-configmap"), "FullyApplied", "False")
        .await;
    assert!(message.contains("m1"), "{message}");
    super::accidents::wait_for_output(&fleet.control_plane, &["status", "-A"], "WriteFailed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_several_concurrent_works_for_the_same_object_is_applied() {
    let mut fleet = Fleet::start(1).await;
    fleet.agents[0].kill();
    fleet.hub.apply(&renaming_policy("v1", "ConfigMap")).await;
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    for name in ["a", "b", "c"] {
        fleet
            .hub
            .run(&format!(
                "create configmap {name} --from-literal=owner={name}"
            ))
            .await;
        fleet
            .hub
            .wait_for_object(&binding(&format!("{name}-configmap")))
            .await;
    }
    // The index of Works is rebuilt from the store, and the agent gets all Works together.
    fleet.control_plane.restart().await;
    fleet.agents[0].restart();
    fleet.m[0].wait_for_object("v1/configmaps/renamed").await;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let owner = fleet.m[0]
        .field("v1/configmaps/renamed", "/data/owner")
        .await;
    for name in ["a", "b", "c"] {
        let address = binding(&format!("{name}-configmap"));
        if owner == name {
            fleet
                .hub
                .wait_for_condition(&address, "FullyApplied", "True")
                .await;
        } else {
            fleet
                .hub
                .wait_for_text(&address, "belongs to the Work")
                .await;
        }
    }
}
