//! Overrides with variables, of all images, and of dependencies.

use serde_json::{Value, json};

use super::fixture::{APP, Fleet, WEB, binding, deployment};
use crate::e2e::trust::assert_contains;

fn policy(options: &str, overriders: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {{name: o}}, spec: {{{options}
          resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment}}], overrideRules: [{{overriders: {{{overriders}}}}}]}}}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn each_cluster_gets_its_own_values_images_and_dependencies() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    let overriders = "imageOverrider: [{component: Registry, operator: replace, value: '${cluster.labels.mirror}.example'}],
        plaintext: [{operator: replace, path: /spec/template/spec/imagePullSecrets/0/name, value: '${cluster.name}'}]";
    assert_contains(
        &hub.apply(&policy("", overriders)).await,
        "spec.substitute is not true",
    );
    let typo = policy("substitute: true,", &overriders.replace(".name}", ".nam}"));
    assert_contains(
        &hub.try_with("apply -f -", &typo).await.stderr,
        "spec.overrideRules[0].overriders.plaintext[0].value",
    );
    assert_contains(
        &hub.run_with("-n kube-public create serviceaccount chart", "")
            .await,
        "reaches no cluster",
    );
    hub.apply(&policy("substitute: true,", overriders)).await;
    for name in ["m1", "m2", "replaced"] {
        hub.run(&format!("create secret generic {name}")).await;
    }
    hub.run("label cluster m1 mirror=eu").await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", "propagateDeps: true")
        .await;
    let pod = format!(
        "{APP}, initContainers: [{{name: init, image: setup}}], imagePullSecrets: [{{name: replaced}}]"
    );
    hub.apply(&deployment("replicas: 0", &pod)).await;
    hub.wait_for_text(
        &binding("web-deployment"),
        "no value for ${cluster.labels.mirror}",
    )
    .await;
    hub.wait_for_event("Deployment", "ImagesNotOverridden", "setup")
        .await;
    hub.run("label cluster m2 mirror=us").await;
    hub.apply(&policy("substitute: true, allImages: true,", overriders))
        .await;
    for (member, mirror, own, other) in [
        (&fleet.m[0], "eu", "m1", "m2"),
        (&fleet.m[1], "us", "m2", "m1"),
    ] {
        member
            .wait_for_value(
                WEB,
                "/spec/template/spec/initContainers/0/image",
                format!("{mirror}.example/setup"),
            )
            .await;
        member.wait_for_object(&format!("v1/secrets/{own}")).await;
        for name in [other, "replaced"] {
            assert_eq!(member.get(&format!("v1/secrets/{name}")).await, Value::Null);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_substituted_value_stays_text_and_its_change_waits_for_an_approval() {
    const NOTE: &str = "/metadata/annotations/note";
    let fleet = Fleet::start(1).await;
    let (hub, member, text) = (&fleet.hub, &fleet.m[0], "\"}, ${cluster.name}\n1");
    hub.apply(
        "{apiVersion: rollout.evenkeel.io/v1alpha1, kind: RolloutStrategy, metadata: {name: s},
        spec: {stages: [{name: all, labelSelector: {}, requireApproval: true}]}}",
    )
    .await;
    hub.apply(&policy("substitute: true,", "annotationsOverrider: [{operator: add, value: {note: '${cluster.annotations.note:=none}'}}]")).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1", "", "rolloutStrategyName: s")
        .await;
    hub.apply(&deployment("", APP)).await;
    member.wait_for_value(WEB, NOTE, "none").await;
    // Scaling is no revision, although it makes a default a written value.
    hub.run("scale deployment web --replicas=2").await;
    member.wait_for_value(WEB, "/spec/replicas", 2).await;
    hub.patch(
        "/cluster.karmada.io/v1alpha1/clusters/m1",
        json!({"metadata": {"annotations": {"note": text}}}),
    )
    .await;
    hub.wait_for_value(
        "rollout.evenkeel.io/v1alpha1/stagedrollouts/web-deployment",
        "/status/revision",
        2,
    )
    .await;
    member.assert_stays(WEB, NOTE, "none").await;
    hub.run_with(
        "create -f -",
        "{apiVersion: rollout.evenkeel.io/v1alpha1, kind: RolloutApproval, metadata: {name: a},
        spec: {rolloutName: web-deployment, revision: 2, stage: all}}",
    )
    .await;
    member.wait_for_value(WEB, NOTE, text).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_override_sets_through_an_alias_leaves_with_it() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let (secret, account) = ("v1/secrets/web", "/spec/template/spec/serviceAccountName");
    hub.apply(&policy(
        "",
        &format!("plaintext: [{{operator: add, path: {account}, value: mighty}}]"),
    ))
    .await;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: key}, spec: {resourceSelectors: [{apiVersion: v1, kind: Secret}],
        overrideRules: [{overriders: {plaintext: [{operator: add, path: /stringData, value: {added: x}}]}}]}}").await;
    fleet
        .apply_policy("apps/v1/Deployment v1/Secret", "m1", "", "")
        .await;
    hub.apply(&deployment("replicas: 0", APP)).await;
    hub.run("create secret generic web --from-literal=own=x")
        .await;
    member.wait_for_value(WEB, account, "mighty").await;
    member.wait_for_value(secret, "/data/added", "eA==").await;
    hub.run("delete overridepolicies --all").await;
    member.wait_for_value(WEB, account, Value::Null).await;
    member
        .wait_for_value(secret, "/data", json!({"own": "eA=="}))
        .await;
}
