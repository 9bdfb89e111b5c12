//! `Directly` also waits for the pods of a copy that someone has deleted in the member.

use serde_json::{Value, json};

use super::fixture::{APP, DIRECTLY, Fleet, workload};

async fn waits_for_the_pod_of_a_deleted_copy(kind: &str, plural: &str) {
    let fleet = Fleet::start(2).await;
    let (selector, copy) = (format!("apps/v1/{kind}"), format!("apps/v1/{plural}/db"));
    let (old, new) = (&fleet.m[0], &fleet.m[1]);
    (fleet.hub.apply(&workload(kind, "db", "replicas: 1,", APP))).await;
    fleet.apply_policy(&selector, "m1", "", DIRECTLY).await;
    old.wait_for_text("v1/pods", "Running").await;
    let name = old.field("v1/pods", "/items/0/metadata/name").await;
    let pod = format!("v1/pods/{}", name.as_str().unwrap());
    (old.patch(
        &pod,
        json!({"metadata": {"finalizers": ["example.com/slow"]}}),
    ))
    .await;
    old.run(&format!("delete {plural} db --wait=false")).await;
    old.wait_for_text(&pod, "deletionTimestamp").await;
    // The pod of another workload with the same labels does not count.
    let labels = old.field(&pod, "/metadata/labels").await;
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Other", "name": "db", "uid": "1", "controller": true});
    let other = json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "app", "image": "app"}]},
        "metadata": {"name": "other", "labels": labels, "ownerReferences": [owner]}});
    old.apply(&other.to_string()).await;

    fleet.apply_policy(&selector, "m2", "", DIRECTLY).await;
    old.wait_for_deletion(&copy).await;
    new.assert_stays(&copy, "/metadata/name", Value::Null).await;
    (old.patch(&pod, json!({"metadata": {"finalizers": null}}))).await;
    new.wait_for_object(&copy).await;
    old.wait_for_object("v1/pods/other").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directly_waits_for_the_pod_of_a_deleted_deployment() {
    waits_for_the_pod_of_a_deleted_copy("Deployment", "deployments").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directly_waits_for_the_pod_of_a_deleted_stateful_set() {
    waits_for_the_pod_of_a_deleted_copy("StatefulSet", "statefulsets").await;
}
