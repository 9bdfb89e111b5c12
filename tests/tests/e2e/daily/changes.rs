//! `diff`, `approve` and `reject`.

use super::{FOUND, Person};
use crate::e2e::{
    delivery::fixture::{DIVIDED, Fleet, WEB, deployment},
    operations::assert_has,
    rollouts::{IMAGE, ROLLOUT, strategy},
};

#[tokio::test(flavor = "multi_thread")]
async fn an_approver_sees_the_diff_without_secrets_and_rejects_or_approves() {
    let fleet = Fleet::start(2).await;
    let (hub, admin, approver) = (
        &fleet.hub,
        Person::admin(&fleet),
        Person::named(&fleet, "kim"),
    );
    hub.grant("kim", "evenkeel:rollout-approver").await;
    hub.grant("bob", "edit").await;
    hub.run("label cluster m1 ring=canary").await;
    hub.apply(&strategy("", "requireApproval: true", "")).await;
    hub.run("create secret generic key --from-literal=password=hunter22")
        .await;
    hub.apply(&deployment(
        "replicas: 2",
        "containers: [{name: app, image: app, envFrom: [{secretRef: {name: key}}]}]",
    ))
    .await;
    fleet
        .apply_policy(
            "apps/v1/Deployment",
            "m1, m2",
            DIVIDED,
            "rolloutStrategyName: staged, propagateDeps: true",
        )
        .await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
        .await;
    assert_has(
        &approver.ask("approve").await.stderr,
        &["no rollout that you may read waits"],
    );

    hub.run(r#"patch secret key --type=merge -p {"stringData":{"password":"swordfish"}}"#)
        .await;
    hub.run("--as=bob set image deployment/web app=app:2").await;
    hub.run("annotate deployment/web note=seen").await;
    hub.apply(
        "{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: tier}, spec: {
            resourceSelectors: [{apiVersion: apps/v1, kind: Deployment}], overrideRules: [{
            overriders: {labelsOverrider: [{operator: add, value: {tier: gold}}]}}]}}",
    ).await;
    let diff = admin
        .sees(
            "diff deploy/web -n $NS",
            &[
                "in m1, m2:",
                "last edited by bob",
                "- app\n",
                "+ app:2",
                "Secret key",
                "/tier is new",
            ],
        )
        .await;
    assert_eq!(diff.code, FOUND);
    admin
        .sees("where deploy/web -n $NS", &["NeedsApproval", "app:2"])
        .await;
    let unconfirmed = approver.ask("approve").await;
    assert_has(&unconfirmed.stdout, &["+ app:2"]);
    assert!(
        unconfirmed.code == Some(1) && unconfirmed.stderr.contains("nothing was decided"),
        "{unconfirmed:?}"
    );
    let shown = format!(
        "{}{}{}",
        diff.stdout,
        unconfirmed.stdout,
        admin.json("diff deploy/web -n $NS").await
    );
    for value in ["hunter22", "aHVudGVyMjI", "swordfish", "c3dvcmRmaXNo"] {
        assert!(!shown.contains(value), "{shown}");
    }

    assert_has(
        &approver.ask("reject --yes").await.stdout,
        &["rejected for stage production"],
    );
    admin.sees("status", &["web: RolledBack", "kim"]).await;
    admin
        .sees("history deploy/web -n $NS", &["RolledBack", "kim"])
        .await;
    fleet.m[0].wait_for_value(WEB, IMAGE, "app").await;
    assert_eq!(fleet.m[1].field(WEB, "/metadata/generation").await, 1);

    hub.run("set image deployment/web app=app:3").await;
    admin
        .sees("where deploy/web -n $NS", &["NeedsApproval", "app:3"])
        .await;
    assert_eq!(
        approver
            .ask("approve deploy/web -n $NS --revision 2")
            .await
            .code,
        Some(1)
    );
    assert_has(
        &approver.ask("approve deploy/web -n $NS --yes").await.stdout,
        &["+ app:3", "approved for stage production"],
    );
    fleet.m[1].wait_for_value(WEB, IMAGE, "app:3").await;
    assert_eq!(
        admin
            .sees("status -n $NS", &["Nothing needs attention."])
            .await
            .code,
        Some(0)
    );

    admin
        .sees(
            "history deploy/web -n $NS",
            &["by kim for stage production"],
        )
        .await;
    // The history is ordered by whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    hub.run("rollout undo deployment/web --to-revision=1").await;
    let history = admin
        .sees(
            "history deploy/web -n $NS",
            &["used again, as kubectl's revision 4"],
        )
        .await;
    assert_has(history.stdout.lines().last().unwrap(), &["used again"]);
}
