//! Moves out of a member whose webhook refuses the deletion of the old copy.

use serde_json::{Value, json};

use super::fixture::{APP, DIVIDED, Fleet, WEB, binding, broken_in, deployment};

/// Returns a fleet in which m1 refuses to delete objects with the label `frozen`.
async fn with_change_freeze() -> Fleet {
    let fleet = Fleet::start(2).await;
    fleet.install_webhook(|request| async move {
        let is_frozen = request["oldObject"]["metadata"]["labels"]["frozen"].is_string();
        json!({"allowed": request["operation"] != "DELETE" || !is_frozen, "status": {"message": "change freeze"}})
    }).await;
    fleet
}

/// Returns a fleet in which `web` has moved from m1 to m2 and fails there, while m1 still refuses to delete its copy, and that copy's UID.
async fn moved_and_failing() -> (Fleet, Value) {
    let fleet = with_change_freeze().await;
    let hub = &fleet.hub;
    let spec = "replicas: 2, strategy: {type: Recreate}";
    hub.apply(&deployment(spec, APP)).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    hub.wait_for_value(WEB, "/status/availableReplicas", 2)
        .await;
    fleet.m[0].run("label deployment web frozen=yes").await;
    fleet.apply_policy("apps/v1/Deployment", "m2", "", "").await;
    hub.wait_for_event("Deployment", "DeletionBlocked", "change freeze")
        .await;
    hub.apply(&broken_in("m2")).await;
    (hub.wait_for_text(&binding("web-deployment"), "ImagePullBackOff")).await;
    hub.wait_until(WEB, "no replica is available", |web| {
        web["status"]["availableReplicas"].as_i64() < Some(1)
    })
    .await;
    let uid = fleet.m[0].field(WEB, "/metadata/uid").await;
    (fleet, uid)
}

async fn held() -> Fleet {
    let (fleet, uid) = moved_and_failing().await;
    let why = "has 2 available replicas, and is deleted once as many are available elsewhere";
    (fleet.hub.wait_for_text(&binding("web-deployment"), why)).await;
    fleet.m[0].run("label deployment web frozen-").await;
    fleet.m[0].assert_stays(WEB, "/metadata/uid", uid).await;
    fleet
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_deletion_waits_until_the_replacement_serves_again() {
    let fleet = held().await;
    fleet.hub.run("delete overridepolicy broken").await;
    fleet.m[0].wait_for_deletion(WEB).await;
    let available = fleet.m[1].field(WEB, "/status/availableReplicas").await;
    assert_eq!(available, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_the_template_ends_the_wait_of_a_refused_deletion() {
    let fleet = held().await;
    fleet.hub.run("delete deployment web").await;
    fleet.m[0].wait_for_deletion(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_deletion_is_cancelled_when_the_workload_returns() {
    let (fleet, uid) = moved_and_failing().await;
    let (member, rb) = (&fleet.m[0], binding("web-deployment"));
    let version = fleet.hub.field(&rb, "/metadata/resourceVersion").await;
    (fleet.apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, "")).await;
    fleet.hub.wait_for_text(&rb, "m1 keeps 2 replicas").await;
    member.assert_stays(WEB, "/spec/replicas", 2).await;
    // A crash must not find the copy without a Work.
    let watch = format!(
        "get --raw /apis/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works?watch=true&timeoutSeconds=1&resourceVersion={}",
        version.as_str().unwrap()
    );
    let events = fleet.hub.try_with(&watch, "").await.stdout;
    assert!(
        events.contains("isSuccessor") && !events.contains("\"DELETED\""),
        "{events}"
    );

    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    fleet.hub.run("scale deployment web --replicas=3").await;
    member
        .wait_for_value(WEB, "/status/availableReplicas", 3)
        .await;
    member.run("label deployment web frozen-").await;
    fleet.m[1].wait_for_deletion(WEB).await;
    member.assert_stays(WEB, "/metadata/uid", uid).await;
    fleet.hub.run("delete deployment web").await;
    member.wait_for_deletion(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_returns_keeps_the_service_of_a_copy_that_it_cannot_delete() {
    const KINDS: &str = "apps/v1/Deployment v1/Service";
    const SERVICE: &str = "v1/services/web";
    let mut fleet = with_change_freeze().await;
    let service = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}";
    fleet.hub.apply(service).await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet.apply_policy(KINDS, "m1", "", "").await;
    (fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 1))
    .await;
    let uid = fleet.m[0].wait_for_object(SERVICE).await["metadata"]["uid"].clone();
    fleet.m[0].run("label deployment web frozen=yes").await;

    fleet.agents[0].kill();
    fleet.apply_policy(KINDS, "m2", "", "").await;
    let works = "/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works";
    let is_deleted = |work: &Value| {
        work["spec"]["workload"]["manifests"][0]["kind"] == "Service"
            && work["metadata"]["deletionTimestamp"].is_string()
    };
    let has_deleted = |list: &Value| list["items"].as_array().unwrap().iter().any(is_deleted);
    (fleet
        .hub
        .wait_until(works, "the Service's Work is deleted", has_deleted))
    .await;
    fleet.agents[0].restart();

    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    (hub.wait_for_text(&binding("web-deployment"), "change freeze")).await;
    member.assert_stays(SERVICE, "/metadata/uid", uid).await;
    (hub.wait_for_text(&binding("web-service"), "stays until Deployment")).await;
    member.run("label deployment web frozen-").await;
    member.wait_for_deletion(WEB).await;
    member.wait_for_deletion(SERVICE).await;
}
