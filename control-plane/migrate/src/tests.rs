use std::sync::Arc;

use evenkeel_store::{Precondition, Resource, Scope, StoreOptions};
use serde_json::{Value, json};

use super::*;
use crate::objects::{annotation, decode, take};

const BINDINGS: (&str, &str) = ("work.karmada.io", "resourcebindings");
const SNAPSHOTS: (&str, &str) = ("rollout.evenkeel.io", "rolloutsnapshots");
const ROLLOUTS: (&str, &str) = ("rollout.evenkeel.io", "stagedrollouts");
const HOSTED: (&str, &str) = ("hosted.evenkeel.io", "hostedclusters");
const ROLES: (&str, &str) = ("rbac.authorization.k8s.io", "clusterroles");
const LEASES: (&str, &str) = ("coordination.k8s.io", "leases");
const WORKS: (&str, &str) = ("work.karmada.io", "works");

/// A group and a plural, and an object of that resource.
type Stored = ((&'static str, &'static str), Value);

fn key_of(((group, plural), object): &Stored) -> Key {
    let metadata = &object["metadata"];
    Key::new(
        Resource::new(group, plural),
        metadata["namespace"].as_str(),
        metadata["name"].as_str().unwrap(),
    )
}

async fn fill(store: &Store, all: &[Stored]) {
    let objects = Objects::new(store, None);
    for stored in all {
        objects
            .put(key_of(stored), Precondition::Absent, stored.1.clone())
            .await
            .unwrap();
    }
}

fn keyring() -> evenkeel_store::Keyring {
    evenkeel_store::Keyring::parse(&evenkeel_store::Keyring::derive_line(b"test")).unwrap()
}

/// Converts a store with these objects, and checks that a repetition writes nothing.
async fn converted_store(all: &[Stored]) -> Store {
    let store = Store::in_memory(StoreOptions::without_attributes());
    fill(&store, all).await;
    run(&store, || 0).await.unwrap();
    let writes = store.statistics().writes;
    store.set_state(CONVERTED, "".into()).await.unwrap();
    run(&store, || 0).await.unwrap();
    assert_eq!(
        store.statistics().writes,
        writes,
        "a conversion is not idempotent"
    );
    store
}

/// Returns the first of some objects after their conversion.
async fn converted(all: &[Stored]) -> Value {
    decode(&converted_store(all).await.get(&key_of(&all[0])).unwrap())
}

fn record_in(object: &Value, key: &str) -> Value {
    serde_json::from_str(annotation(object, key).unwrap()).unwrap()
}

fn binding(name: &str, annotations: &Value, spec: &Value) -> Stored {
    (
        BINDINGS,
        json!({"metadata": {"namespace": "shop", "name": name, "generation": 3, "annotations": annotations}, "spec": spec}),
    )
}

fn snapshot(name: &str, metadata: &Value) -> Stored {
    let overrides =
        json!([{"namespace": "shop", "name": "own", "spec": {}}, {"name": "own", "spec": {}}]);
    (
        SNAPSHOTS,
        json!({"metadata": {"name": name}, "spec": {"object": {"metadata": metadata}, "overrides": overrides}}),
    )
}

#[tokio::test]
async fn the_memory_becomes_one_record_with_one_backoff_for_each_cluster() {
    let (earlier, later) = ("2015-01-01T12:00:00Z", "2015-01-01T13:00:00Z");
    let stuck = json!({
        "a": {"since": earlier, "until": later, "moves": 2},
        "b": {"until": later, "moves": 1, "mayReturn": true},
        "c": {"until": later, "moves": 1},
    });
    let annotations = json!({
        "placement.evenkeel.io/stuck": stuck.to_string(),
        "failover.evenkeel.io/avoided": json!({"c": {"until": earlier, "failures": 5}}).to_string(),
        "failover.evenkeel.io/placed-before": "7",
        "failover.evenkeel.io/departures": "{malformed",
        "other": "kept",
    });
    let object = converted(&[binding("web", &annotations, &json!({}))]).await;
    let backoffs =
        json!({"a": {"until": later, "failures": 2}, "c": {"until": earlier, "failures": 5}});
    let stuck = json!({"a": {"since": earlier}, "b": {}, "c": {}});
    assert_eq!(
        record_in(&object, "placement.evenkeel.io/memory"),
        json!({"version": 2, "stuck": stuck, "backoffs": backoffs, "before": {"placed": 7}})
    );
    let keys: Vec<_> = object["metadata"]["annotations"]
        .as_object()
        .unwrap()
        .keys()
        .collect();
    assert_eq!(keys, ["other", "placement.evenkeel.io/memory"]);
}

#[tokio::test]
async fn a_part_of_another_shape_costs_only_itself() {
    let until = "2015-01-01T13:00:00Z";
    let annotations = json!({
        "placement.evenkeel.io/stuck": json!({"a": {"until": until, "moves": 2}}).to_string(),
        "failover.evenkeel.io/avoided": "[]",
        "failover.evenkeel.io/shares-before": "true",
    });
    let object = converted(&[binding("web", &annotations, &json!({}))]).await;
    assert_eq!(
        record_in(&object, "placement.evenkeel.io/memory"),
        json!({"version": 2, "stuck": {"a": {}}, "backoffs": {"a": {"until": until, "failures": 2}}})
    );
}

#[tokio::test]
async fn a_rebalancing_move_gets_its_final_shares() {
    let moving = json!({"moving": {
        "begun": "2026-01-01T00:00:00Z",
        "from": {"a": 2, "c": 1},
        "to": {"a": 1, "b": 2, "c": 0},
        "tried": {"excess": [1, 0], "cells": 7, "generation": 1},
    }});
    let surge = json!({"clusters": [{"name": "a", "replicas": 2}, {"name": "b", "replicas": 2}, {"name": "c", "replicas": 1}]});
    let object = converted(&[binding(
        "web",
        &json!({"placement.evenkeel.io/rebalance": moving.to_string()}),
        &surge,
    )])
    .await;
    assert_eq!(
        object["spec"]["clusters"],
        json!([{"name": "a", "replicas": 1}, {"name": "b", "replicas": 2}])
    );
    assert_eq!(object["metadata"]["generation"], 4);
}

#[tokio::test]
async fn a_lazy_policy_keeps_its_priority_class() {
    let claim = json!({"propagationpolicy.karmada.io/namespace": "shop", "propagationpolicy.karmada.io/name": "lazy"});
    let spec =
        json!({"activationPreference": "Lazy", "schedulePriority": {"priorityClassName": "high"}});
    let policy = (
        ("policy.karmada.io", "propagationpolicies"),
        json!({"metadata": {"namespace": "shop", "name": "lazy"}, "spec": spec}),
    );
    for (spec, class) in [
        (json!({"schedulePriority": {"priority": 9}}), Some("high")),
        (json!({}), None),
    ] {
        let object = converted(&[binding("web", &claim, &spec), policy.clone()]).await;
        assert_eq!(
            annotation(&object, "policy.evenkeel.io/activated-priority-class"),
            class
        );
    }
}

#[tokio::test]
async fn the_inputs_of_rendering_leave_the_object() {
    let values = json!({"a": {"cluster.region": "eu", "cluster.labels.x": null}});
    let inputs = json!({"authorship": {"finalizers": ["f"]}, "options": {"shop/own": {"substitute": true}}, "values": values});
    let spec = converted(&[snapshot(
        "one",
        &json!({"name": "web", "renderInputs": inputs}),
    )])
    .await["spec"]
        .take();
    assert_eq!(spec["object"]["metadata"], json!({"name": "web"}));
    assert_eq!(
        spec["renderInputs"],
        json!({"authorship": {"finalizers": ["f"]}, "values": values})
    );
    assert_eq!(spec["overrides"][0]["spec"]["substitute"], true);
    assert!(spec["overrides"][1]["spec"]["substitute"].is_null());
}

#[tokio::test]
async fn a_rollback_gets_its_cause() {
    let failed = json!([{"name": "a", "state": "Failed", "message": "it crashes"}]);
    let rejected = json!({"rollout.evenkeel.io/rejected": json!({"revision": 2, "stage": "canary", "user": "ann"}).to_string()});
    let unknown = json!({"rollout.evenkeel.io/failure": json!({"revision": 2, "blame": "unknown"}).to_string()});
    for (annotations, clusters, blame) in [
        (json!({}), failed, json!({"cluster": ["a", "it crashes"]})),
        (rejected, json!([]), json!({"user": "ann"})),
        (
            unknown,
            json!([]),
            json!({"cluster": ["a cluster that has left since", "it did not pass"]}),
        ),
    ] {
        let status = json!({"phase": "RolledBack", "revision": 2, "stableRevision": 1, "stage": "canary", "clusters": clusters});
        let rollout = json!({"metadata": {"namespace": "shop", "name": "web", "annotations": annotations}, "status": status});
        let failure = record_in(
            &converted(&[(ROLLOUTS, rollout)]).await,
            "placement.evenkeel.io/memory",
        )["failure"]
            .take();
        assert_eq!(
            failure,
            json!({"revision": 2, "stage": "canary", "rolledBackTo": 1, "blame": blame})
        );
    }
}

#[tokio::test]
async fn the_admitted_content_comes_from_the_latest_work_without_overrides() {
    let work = |cluster: &str, generation: &str, image: &str| {
        let mut annotations = json!({"resourcebinding.karmada.io/namespace": "shop", "resourcebinding.karmada.io/name": "web"});
        if image == "overridden" {
            annotations["policy.karmada.io/applied-overrides"] = "[]".into();
        }
        let metadata = json!({"namespace": "shop", "name": "web", 
            "labels": {"resourcetemplate.karmada.io/retain-replicas": "true", "karmada.io/managed": "true"},
            "annotations": {"resourcetemplate.karmada.io/generation": generation}});
        let manifest = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {"image": image}});
        (
            WORKS,
            json!({"metadata": {"namespace": cluster, "name": "web", "annotations": annotations}, "spec": {"workload": {"manifests": [manifest]}}}),
        )
    };
    let overrides = (
        ("policy.karmada.io", "overridepolicies"),
        json!({"metadata": {"namespace": "shop", "name": "all"}, "spec": {}}),
    );
    let under_quota = binding(
        "web",
        &json!({"quota.evenkeel.io/usage": "{}"}),
        &json!({"resource": {"uid": "t-1"}}),
    );
    let store = converted_store(&[
        under_quota,
        overrides,
        work("a", "1", "older"),
        work("b", "2", "admitted"),
        work("c", "3", "overridden"),
    ])
    .await;
    let granted = decode(
        &store
            .get(&Key::new(rollouts::snapshots(), None, "t-1-granted"))
            .unwrap(),
    );
    assert_eq!(granted["spec"]["object"]["spec"]["image"], "admitted");
    assert_eq!(
        granted["spec"]["object"]["metadata"]["labels"],
        json!({"resourcetemplate.karmada.io/retain-replicas": "true"})
    );
    assert_eq!(granted["spec"]["generation"], 2);
    assert_eq!(granted["spec"]["overrides"][0]["name"], "all");
}

#[tokio::test]
async fn a_hosted_cluster_keeps_its_revision_and_gets_the_present_names() {
    let operation = json!({"request": {"type": "updateCluster", "call": "publicAccessSources"}});
    let status = json!({"staleValues": [{"cause": "Adopting"}], "operation": operation, "failedOperations": [operation]});
    let object = converted(&[(
        HOSTED,
        json!({"metadata": {"name": "eks"}, "status": status}),
    )])
    .await;
    let operation = json!({"request": {"type": "updateCluster", "call": "endpointAccess"}});
    assert_ne!(object["metadata"]["resourceVersion"], "101");
    assert_eq!(
        object["status"],
        json!({"lastRevision": "101", "staleValues": [{"cause": "ChangedInCloud"}], "operation": operation, "failedOperations": [operation]})
    );
}

#[tokio::test]
async fn a_failed_step_of_an_upgrade_does_not_count_as_done() {
    let config = json!({"kubernetesVersion": "1.35"});
    let edit = json!({evenkeel_shared::upgrade::EDIT_ANNOTATION: json!({"uid": "u", "version": "1.35"}).to_string()});
    let status = json!({
        "aksStatus": {"syncedSpec": config, "upstreamSpec": config},
        "conditions": [{"type": "Synced", "status": "False", "reason": "FailedInCloud"}],
        "operation": {"token": "t", "outcome": "Failed", "request": {"type": "upgrade", "version": "1.35"}},
    });
    let cluster = json!({"metadata": {"name": "aks", "annotations": edit}, "spec": {"aksConfig": config}, "status": status});
    let hosted =
        evenkeel_upgrade::hosted::Hosted::of(&converted(&[(HOSTED, cluster)]).await).unwrap();
    assert!(hosted.control_plane.has_failed);
}

#[tokio::test]
async fn default_roles_lose_works_unless_they_are_frozen() {
    let rule = |resources: &[&str]| json!({"apiGroups": ["work.karmada.io"], "resources": resources, "verbs": ["get"]});
    let before = json!([
        rule(&["works", "resourcebindings"]),
        rule(&["works/status"])
    ]);
    for (name, autoupdate, rules) in [
        ("view", "true", &json!([rule(&["resourcebindings"])])),
        ("view", "false", &before),
        ("own", "true", &before),
    ] {
        let metadata = json!({"name": name, "annotations": {"rbac.authorization.kubernetes.io/autoupdate": autoupdate}});
        assert_eq!(
            converted(&[(ROLES, json!({"metadata": metadata, "rules": before}))]).await["rules"],
            *rules
        );
    }
}

#[tokio::test]
async fn only_the_objects_of_agents_lose_their_finalizers() {
    for (name, mode, is_kept) in [
        ("a", "Pull", false),
        ("a", "Push", true),
        ("other", "Pull", true),
    ] {
        let cluster = (
            ("cluster.karmada.io", "clusters"),
            json!({"metadata": {"name": "a"}, "spec": {"syncMode": mode}}),
        );
        let lease = json!({"metadata": {"namespace": "karmada-cluster", "name": name, "finalizers": ["x"]}});
        let lease = converted(&[(LEASES, lease), cluster]).await;
        assert_eq!(lease["metadata"]["finalizers"].is_array(), is_kept);
    }
}

#[tokio::test]
async fn an_interrupted_conversion_goes_on_and_keeps_the_order_of_snapshots() {
    let mut all = Vec::new();
    for name in ["c", "a", "d", "b"] {
        let inputs = if name == "d" {
            json!({"name": name})
        } else {
            json!({"renderInputs": {"authorship": {}}})
        };
        all.push(snapshot(name, &inputs));
        all.push(binding(
            name,
            &json!({"failover.evenkeel.io/placed-before": "7"}),
            &json!({}),
        ));
    }
    let contents = |store: &Store| -> Vec<Value> {
        let mut objects: Vec<_> = all
            .iter()
            .map(|stored| decode(&store.get(&key_of(stored)).unwrap()))
            .collect();
        for object in &mut objects {
            take(object, "/metadata", "resourceVersion");
        }
        objects
    };
    let expected = contents(&converted_store(&all).await);
    for writes in 1..8 {
        let folder = tempfile::tempdir().unwrap();
        let open = async || {
            Store::open(folder.path(), StoreOptions::without_attributes(), keyring())
                .await
                .unwrap()
        };
        let store = open().await;
        fill(&store, &all).await;
        tokio::select! {
            biased;
            () = async {
                // The conversion begins with an epoch.
                store.reached(evenkeel_store::Revision(store.revision().0 + 1)).await;
                store.reached(evenkeel_store::Revision(store.timeline().start().0 + writes)).await;
            } => {}
            _ = run(&store, || 0) => panic!("the conversion has ended before {writes} writes"),
        }
        store.close().await.unwrap();

        let store = open().await;
        assert!(!is_converted(&store));
        run(&store, || 0).await.unwrap();
        assert_eq!(contents(&store), expected);
        let snapshots = Objects::new(&store, None).list(&Scope::all(rollouts::snapshots()));
        let mut snapshots: Vec<Arc<_>> = snapshots
            .iter()
            .map(evenkeel_store::Handle::object)
            .collect();
        snapshots.sort_by_key(|snapshot| snapshot.revision);
        assert!(
            snapshots
                .iter()
                .map(|snapshot| snapshot.key.name())
                .eq(["c", "a", "d", "b"])
        );
    }
}

#[tokio::test]
async fn the_digest_of_a_lazy_policy_gets_the_key_of_the_store() {
    use evenkeel_planner::objects::lazy::{DIGEST_ANNOTATION, DigestKey};
    let binding: Stored = (
        ("work.karmada.io", "resourcebindings"),
        json!({"metadata": {"namespace": "shop", "name": "db-secret", "annotations": {DIGEST_ANNOTATION: "0123"}}}),
    );
    let store = converted_store(std::slice::from_ref(&binding)).await;
    let key = DigestKey(
        store
            .lasting_key()
            .await
            .unwrap()
            .derive(DigestKey::PURPOSE),
    );
    let converted = objects::decode(&store.get(&key_of(&binding)).unwrap());
    assert_eq!(
        converted["metadata"]["annotations"][DIGEST_ANNOTATION],
        key.apply("0123")
    );
    assert_ne!(key.apply("0123"), DigestKey::default().apply("0123"));
}

#[tokio::test]
async fn only_the_names_that_a_store_has_published_get_its_mark() {
    let zone = |owner: &str| {
        (
            ("traffic.evenkeel.io", "dnszones"),
            json!({"metadata": {"name": "example"}, "spec": {"rfc2136": {"ownerID": owner}}}),
        )
    };
    let endpoint = |ttl: Value, reason: &str| {
        let status = json!({"zone": "example", "ttlSeconds": ttl, "conditions": [{"type": "Published", "reason": reason}]});
        (
            ("traffic.evenkeel.io", "globalendpoints"),
            json!({"metadata": {"namespace": "shop", "name": "web"}, "status": status}),
        )
    };
    for (endpoint, mark) in [
        (endpoint(30.into(), "Published"), json!("default")),
        (endpoint(30.into(), "ForeignRecords"), Value::Null),
        (endpoint(Value::Null, "Pending"), Value::Null),
    ] {
        assert_eq!(
            converted(&[endpoint, zone("default")]).await["status"]["ownerID"],
            mark
        );
    }
    assert_eq!(
        converted(&[zone("default")]).await["spec"]["rfc2136"],
        json!({})
    );
    assert_eq!(
        converted(&[zone("production")]).await["spec"]["rfc2136"]["ownerID"],
        "production"
    );
}

#[tokio::test]
async fn a_restriction_keeps_the_pod_security_that_it_had() {
    let restrictions = ("policy.evenkeel.io", "placementrestrictions");
    for (spec, level) in [
        (json!({}), "privileged"),
        (json!({"podSecurity": "baseline"}), "baseline"),
    ] {
        let object = converted(&[(
            restrictions,
            json!({"metadata": {"name": "shop"}, "spec": spec}),
        )])
        .await;
        assert_eq!(object["spec"]["podSecurity"], level);
    }
}

#[tokio::test]
async fn a_template_loses_its_claim_marks_and_nothing_else() {
    let template = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {
        "namespace": "shop", "name": "web",
        "labels": {"propagationpolicy.karmada.io/permanent-id": "1", "app": "web"},
        "annotations": {"propagationpolicy.karmada.io/name": "p", "propagationpolicy.karmada.io/namespace": "shop"},
    }});
    let resource =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "namespace": "shop", "name": "web"});
    let claim = binding("web-configmap", &json!({}), &json!({"resource": resource}));
    let object = converted(&[(("", "configmaps"), template), claim]).await;
    assert_eq!(object["metadata"]["labels"], json!({"app": "web"}));
    assert_eq!(object["metadata"]["annotations"], Value::Null);
}
