//! What the agent takes back after an edit in the member, and what it leaves.

use serde_json::json;

use super::fixture::{APP, Fleet, WEB, binding, deployment};

const CONTAINER: &str = "/spec/template/spec/containers/0";

#[tokio::test(flavor = "multi_thread")]
async fn only_the_additions_that_are_in_the_way_are_removed() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let web = |more: &str| {
        deployment(
            "replicas: 0",
            &format!(
                "containers: [{{name: app, image: app, readinessProbe: {{httpGet: {{port: 80}}}}, {more}}}]"
            ),
        )
    };
    hub.apply(&web("")).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    member.wait_for_object(WEB).await;
    let container = json!({"name": "app", "readinessProbe": {"httpGet": null, "tcpSocket": {"port": 80}},
        "ports": [{"name": "http", "containerPort": 81}], "volumeMounts": [{"name": "tools", "mountPath": "/tools"}]});
    let patch = json!({"spec": {"template": {"spec": {"containers": [container], "volumes": [{"name": "tools", "emptyDir": {}}]}}}});
    member
        .run(&format!("patch deployment web -p {patch}"))
        .await;
    hub.wait_for_event(
        "Deployment",
        "DriftRepaired",
        r#"readinessProbe.tcpSocket by \"kubectl-patch\""#,
    )
    .await;
    let repaired = member.field(WEB, CONTAINER).await;
    assert_eq!(repaired["readinessProbe"]["httpGet"]["port"], 80);
    assert_eq!(repaired["ports"][0]["containerPort"], 81);

    // The next manifest has a port of that name.
    hub.apply(&web("ports: [{name: http, containerPort: 80}]"))
        .await;
    member
        .wait_for_value(
            WEB,
            &format!("{CONTAINER}/ports"),
            json!([{"name": "http", "containerPort": 80, "protocol": "TCP"}]),
        )
        .await;
    assert_eq!(
        member
            .field(WEB, &format!("{CONTAINER}/volumeMounts/0/name"))
            .await,
        "tools"
    );
    hub.wait_for_condition(&binding("web-deployment"), "FullyApplied", "True")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_immutable_config_map_with_other_data_is_created_anew() {
    let fleet = Fleet::start(1).await;
    fleet
        .hub
        .run("create configmap settings --from-literal=a=1")
        .await;
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    fleet.m[0].wait_for_object("v1/configmaps/settings").await;
    fleet.m[0]
        .run(r#"patch configmap settings -p {"immutable":true,"data":{"a":"2"}}"#)
        .await;
    fleet.m[0]
        .wait_for_value("v1/configmaps/settings", "/data/a", "1")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_that_has_grown_keeps_its_size_and_takes_edits() {
    const CLAIM: &str = "v1/persistentvolumeclaims/data";
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    for address in [
        "/storage.k8s.io/v1/storageclasses/$NS",
        "/v1/persistentvolumes/$NS",
    ] {
        fleet.members[0].delete_on_drop(&member.path(address));
    }
    member.apply("{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: $NS}, provisioner: example.com, allowVolumeExpansion: true}\n---\n
        {apiVersion: v1, kind: PersistentVolume, metadata: {name: $NS}, spec: {storageClassName: $NS, capacity: {storage: 1Gi},
          accessModes: [ReadWriteOnce], csi: {driver: example.com, volumeHandle: a}}}").await;
    hub.apply("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: $NS, accessModes: [ReadWriteOnce],
        resources: {requests: {storage: 1Gi}}}}").await;
    fleet
        .apply_policy("v1/PersistentVolumeClaim", "m1", "", "")
        .await;
    member.wait_for_value(CLAIM, "/status/phase", "Bound").await;
    let size = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
    member.patch(CLAIM, size("5Gi")).await;
    for round in ["one", "two"] {
        hub.patch(CLAIM, json!({"metadata": {"labels": {"round": round}}}))
            .await;
        member
            .wait_for_value(CLAIM, "/metadata/labels/round", round)
            .await;
    }
    assert_eq!(
        member
            .field(CLAIM, "/spec/resources/requests/storage")
            .await,
        "5Gi"
    );
    hub.patch(CLAIM, size("6Gi")).await;
    member
        .wait_for_value(CLAIM, "/spec/resources/requests/storage", "6Gi")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_that_the_member_would_accept_beside_the_manifest_are_reverted() {
    const SERVICE: &str = "v1/services/web";
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let pod = "containers: [{name: app, image: app, env: [{name: HOST, value: a}, {name: URL, value: $(HOST)}]}]";
    // With a pod, the Deployment's controller writes the status while the agent repairs the spec.
    hub.apply(&deployment("replicas: 1", pod)).await;
    hub.run("create service clusterip web --tcp=80").await;
    fleet
        .apply_policy("apps/v1/Deployment v1/Service", "m1", "", "")
        .await;
    let containers = "/spec/template/spec/containers";
    let before = member
        .wait_for_object(WEB)
        .await
        .pointer(containers)
        .cloned();
    for edit in [
        json!([{"op": "replace", "path": format!("{CONTAINER}/name"), "value": "renamed"}]),
        json!([{"op": "move", "from": format!("{CONTAINER}/env/1"), "path": format!("{CONTAINER}/env/0")}]),
    ] {
        member
            .run(&format!("patch deployment web --type=json -p {edit}"))
            .await;
        member.wait_for_value(WEB, containers, before.clone()).await;
    }
    member.wait_for_object(SERVICE).await;
    member
        .patch(SERVICE, json!({"spec": {"selector": {"more": "yes"}}}))
        .await;
    member
        .wait_for_value(SERVICE, "/spec/selector", json!({"app": "web"}))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_kubectl_adds_in_a_member_is_reported_until_it_is_gone() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let state = binding("web-deployment");
    hub.apply(&deployment("replicas: 1", APP)).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    hub.wait_for_condition(&state, "Ready", "True").await;

    member.run("set env deployment/web DEBUG=1").await;
    let message = hub.wait_for_condition(&state, "InSync", "False").await;
    assert!(message.contains("kubectl-set"), "{message}");
    member.run("set env deployment/web DEBUG-").await;
    member.run("rollout restart deployment/web").await;
    hub.wait_for_condition(&state, "Ready", "True").await;
}
