//! Nobody but an approver gets round an approval, and one decision covers a release.

use serde_json::Value;

use super::{
    IMAGE, ROLLOUT,
    stages::{start, wait_for_rollout},
    strategy,
};
use crate::e2e::{
    delivery::fixture::{APP, STAGED, WEB, deployment, policy, workload},
    operations::{assert_has, remote},
};

#[tokio::test(flavor = "multi_thread")]
async fn an_editor_reaches_production_only_with_an_approval() {
    let fleet = start(&[], &strategy("", "requireApproval: true", "")).await;
    let hub = &fleet.hub;
    let selecting = |name: &str, tier: &str, clusters: &str, spec: &str| {
        let selector =
            format!("kind: Deployment, labelSelector: {{matchLabels: {{tier: {tier}}}}}");
        policy(
            "PropagationPolicy",
            name,
            "apps/v1/Deployment",
            clusters,
            "",
            spec,
        )
        .replace("kind: 'Deployment'", &selector)
    };
    let named = |name: &str, tier: &str| {
        workload("Deployment", name, "replicas: 1", APP).replacen(
            "metadata: {",
            &format!("metadata: {{labels: {{tier: {tier}}}, "),
            1,
        )
    };
    hub.grant("ann", "edit").await;
    hub.apply(&selecting("gated", "live", "m1, m2", STAGED))
        .await;
    hub.apply(&named("admins", "live")).await;
    fleet.m[1]
        .wait_for_object("apps/v1/deployments/admins")
        .await;

    hub.apply_as("ann", &named("web", "live")).await.unwrap();
    hub.wait_for_text(ROLLOUT, "Waiting for the approval of revision 1")
        .await;
    assert_eq!(fleet.m[1].get(WEB).await, Value::Null);
    for (manifest, field) in [
        (
            selecting("gated", "live", "m1, m2", ""),
            "spec.rolloutStrategyName",
        ),
        (
            selecting("gated", "none", "m1, m2", STAGED),
            "spec.resourceSelectors",
        ),
        (
            selecting("own", "live", "m2", "priority: 9"),
            "they overlap those of PropagationPolicy gated",
        ),
        (named("web", "test"), "metadata.labels"),
    ] {
        assert_has(
            &hub.apply_as("ann", &manifest).await.unwrap_err(),
            &[field, "rolloutapprovals"],
        );
    }
    let deleted = hub
        .try_with("--as=ann delete propagationpolicy gated", "")
        .await;
    assert_has(
        &deleted.stderr,
        &["deleting the policy would remove the approval"],
    );
    hub.apply_as(
        "ann",
        &selecting(
            "gated",
            "live",
            "m1, m2",
            &format!("{STAGED}, propagateDeps: true"),
        ),
    )
    .await
    .unwrap();

    // A workload that is in the fleet already is no way in either.
    hub.apply_as("ann", &selecting("own", "test", "m1", ""))
        .await
        .unwrap();
    hub.apply_as("ann", &named("trial", "test")).await.unwrap();
    fleet.m[0]
        .wait_for_object("apps/v1/deployments/trial")
        .await;
    hub.apply_as("ann", &named("trial", "live")).await.unwrap();
    hub.wait_for_text(
        "work.karmada.io/v1alpha2/resourcebindings/trial-deployment",
        "NeedsApproval",
    )
    .await;
    assert_eq!(
        fleet.m[1].get("apps/v1/deployments/trial").await,
        Value::Null
    );
    remote(
        &fleet.control_plane,
        &format!("approve --all --yes -n {}", hub.namespace),
    )
    .await
    .unwrap();
    fleet.m[1].wait_for_object(WEB).await;
    fleet.m[1]
        .wait_for_object("apps/v1/deployments/trial")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_is_one_problem_and_one_decision() {
    let fleet = start(&[], &strategy("", "requireApproval: true", "")).await;
    let hub = &fleet.hub;
    let production = &fleet.m[1];
    let run = async |command: &str| {
        remote(
            &fleet.control_plane,
            &format!("{command} -n {}", hub.namespace),
        )
        .await
    };
    let rollout = |name: &str| ROLLOUT.replace("web", name);
    for name in ["cart", "pay"] {
        hub.apply(&workload("Deployment", name, "replicas: 1", APP))
            .await;
    }
    hub.apply(&deployment("replicas: 1", APP)).await;
    hub.run("label deployment cart web release=shop").await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)
        .await;
    wait_for_rollout(&fleet).await;
    for name in ["cart", "pay"] {
        hub.wait_for_object(&rollout(name)).await;
    }
    hub.run("set image deployment --all app=second").await;
    for name in ["cart", "pay", "web"] {
        hub.wait_for_text(
            &format!("work.karmada.io/v1alpha2/resourcebindings/{name}-deployment"),
            "NeedsApproval",
        )
        .await;
    }
    let status = run("status").await.unwrap_err();
    assert_has(
        &status,
        &[
            "3 rollouts wait for an approval",
            "approve --all",
            "1 problem needs attention",
        ],
    );
    assert_has(
        &run("approve").await.unwrap_err(),
        &["deployment/cart", "pass --all"],
    );
    assert_has(
        &run("approve --all").await.unwrap_err(),
        &["Deployment pay", "second", "nothing was decided"],
    );
    assert_has(
        &run("approve -l a=b=c --yes").await.unwrap_err(),
        &["invalid label selector"],
    );

    run("approve -l release=shop --yes").await.unwrap();
    production.wait_for_value(WEB, IMAGE, "second").await;
    for name in ["cart", "web"] {
        hub.wait_for_value(&rollout(name), "/status/phase", "Succeeded")
            .await;
    }
    assert_eq!(
        run("reject --all --yes")
            .await
            .unwrap()
            .matches("rejected")
            .count(),
        1
    );
    fleet.m[0]
        .wait_for_value("apps/v1/deployments/pay", IMAGE, "app")
        .await;

    hub.apply(&strategy("soak: 1h", "", "")).await;
    hub.run("set image deployment/web app=third").await;
    hub.wait_for_text(ROLLOUT, "Waiting for the soak").await;
    assert_has(
        &run("reject deploy/web --yes").await.unwrap(),
        &["rejected for stage canary"],
    );
    fleet.m[0].wait_for_value(WEB, IMAGE, "second").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_in_the_environment_and_a_new_network_policy_go_and_return_with_their_revision() {
    const DENY: &str = "networking.k8s.io/v1/networkpolicies/deny";
    let fleet = start(&[], &strategy("", "requireApproval: true", "")).await;
    let hub = &fleet.hub;
    let canary = &fleet.m[0];
    let secret = |value: &str| {
        format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: key}}, stringData: {{key: {value}}}}}"
        )
    };
    hub.apply(&secret("first")).await;
    hub.apply(&deployment(
        "replicas: 1",
        "containers: [{name: app, image: app, envFrom: [{secretRef: {name: key}}]}]",
    ))
    .await;
    let installed = tokio::time::Instant::now() + std::time::Duration::from_secs(6);
    fleet
        .apply_policy(
            "apps/v1/Deployment v1/Secret networking.k8s.io/v1/NetworkPolicy",
            "m1, m2",
            "",
            STAGED,
        )
        .await;
    wait_for_rollout(&fleet).await;
    let first = canary.field(WEB, "/spec/template").await;
    // What is created within seconds of its workload belongs to the first revision.
    tokio::time::sleep_until(installed).await;

    hub.apply("{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}").await;
    canary.wait_for_object(DENY).await;
    hub.apply(&secret("second")).await;
    hub.wait_for_text(ROLLOUT, "approval of revision 3").await;
    assert_ne!(canary.field(WEB, "/spec/template").await, first);
    assert_eq!(fleet.m[1].get(DENY).await, Value::Null);
    assert_eq!(fleet.m[1].field(WEB, "/metadata/generation").await, 1);

    let shown = remote(
        &fleet.control_plane,
        &format!("reject deploy/web --yes -n {}", hub.namespace),
    )
    .await;
    assert_has(&shown.unwrap(), &["NetworkPolicy deny", "Secret key"]);
    canary.wait_for_deletion(DENY).await;
    canary.wait_for_value(WEB, "/spec/template", first).await;
}
