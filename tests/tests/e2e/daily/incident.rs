//! What is asked during an incident and after it: the cause, the members' objects, the plan of a drain, and the history.

use evenkeel_tests::harness::eventually;

use super::{FOUND, Person};
use crate::e2e::{
    delivery::fixture::{DIVIDED, Fleet, SETTLE_TIMEOUT, WEB, deployment},
    operations::assert_has,
    rollouts::{IMAGE, ROLLOUT, strategy},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_cause_is_said_once_and_members_are_compared_with_their_manifests() {
    let fleet = Fleet::start(2).await;
    let (hub, admin, stranger) = (
        &fleet.hub,
        Person::admin(&fleet),
        Person::named(&fleet, "eve"),
    );
    let pod = "containers: [{name: app, image: app}], volumes: [{name: data, persistentVolumeClaim: {claimName: uploads}}]";
    hub.apply(&deployment("replicas: 2", pod)).await;
    hub.run("create deployment cart --image=registry.example/missing:broken --replicas=2")
        .await;
    hub.run("create deployment cache --image=app --replicas=2")
        .await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, "")
        .await;
    let sentence = "\n      In m1 and m2, the image registry.example/missing:broken cannot be pulled: ImagePullBackOff.\n";
    admin.sees("status -n $NS", &[sentence]).await;

    let in_sync = admin
        .sees("diff deploy/cache -n $NS --live", &["m1, m2: In sync."])
        .await;
    assert_eq!(in_sync.code, Some(0));
    fleet.m[1].run("set env deployment/cache DEBUG=yes").await;
    fleet.m[1].run("rollout pause deployment/cache").await;
    let differs = admin
        .sees(
            "diff deploy/cache -n $NS --live",
            &[
                "m1: In sync.",
                "m2: The manifest",
                "DEBUG",
                "spec.paused\n    + true",
            ],
        )
        .await;
    assert_eq!(differs.code, FOUND);
    admin
        .sees(
            "why deploy/cache -n $NS --cluster m2",
            &["paused in the member"],
        )
        .await;
    assert_eq!(
        stranger.ask("diff deploy/cache -n $NS --live").await.code,
        Some(1)
    );

    // While the agent repairs nothing, the removal of a value that looks empty shows too.
    hub.run(r#"patch deployment cache -p {"spec":{"template":{"spec":{"automountServiceAccountToken":false}}}}"#).await;
    let (cache, token) = (
        "apps/v1/deployments/cache",
        "/spec/template/spec/automountServiceAccountToken",
    );
    fleet.m[0].wait_for_value(cache, token, false).await;
    admin
        .sees("diff deploy/cache -n $NS --live", &["m1: In sync."])
        .await;
    admin.ask("pause m1").await;
    eventually("the removal shows", SETTLE_TIMEOUT, async || {
        fleet.m[0].run(r#"patch deployment cache -p {"spec":{"template":{"spec":{"automountServiceAccountToken":null}}}}"#).await;
        let printed = admin.ask("diff deploy/cache -n $NS --live --cluster m1").await.stdout;
        printed.contains("automountServiceAccountToken\n    - false").then_some(()).ok_or(printed)
    }).await;
    admin.ask("resume").await;

    let plan = admin.ask("drain m1 --dry-run").await.stdout;
    let row = plan.lines().find(|line| line.contains("/web ")).unwrap();
    assert_has(row, &["m1 1 → 0, m2 1 → 2", "uploads"]);
    assert_eq!(stranger.ask("drain m1 --dry-run").await.code, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_outlasts_later_revisions_and_a_restart() {
    let mut fleet = Fleet::start(2).await;
    let (hub, admin) = (&fleet.hub, Person::admin(&fleet));
    hub.grant("bob", "edit").await;
    hub.run("label cluster m1 ring=canary").await;
    hub.apply(&strategy("", "requireApproval: true", "")).await;
    hub.run("create configmap settings --from-literal=mode=slow")
        .await;
    hub.apply(&deployment(
        "replicas: 2",
        "containers: [{name: app, image: app, envFrom: [{configMapRef: {name: settings}}]}]",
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
    for (image, decision, state) in [
        ("app:2", "approve", ": Healthy"),
        ("app:3", "reject", "RolledBack"),
    ] {
        hub.run(&format!("--as=bob set image deployment/web app={image}"))
            .await;
        admin
            .sees("where deploy/web -n $NS", &["NeedsApproval", image])
            .await;
        admin
            .ask(&format!("{decision} deploy/web -n $NS --yes"))
            .await;
        admin.sees("where deploy/web -n $NS", &[state]).await;
    }
    hub.run("rollout undo deployment/web").await;
    admin.sees("where deploy/web -n $NS", &[": Healthy"]).await;
    fleet.m[1].run("set image deployment/web app=other").await;
    fleet.m[1].wait_for_value(WEB, IMAGE, "app:2").await;
    admin
        .sees("history deploy/web -n $NS", &["DriftRepaired"])
        .await;
    hub.run(r#"--as=bob patch configmap settings --type=merge -p {"data":{"mode":"fast"}}"#)
        .await;

    fleet.control_plane.restart().await;
    let history = admin
        .sees("history deploy/web -n $NS", &["Created"])
        .await
        .stdout;
    for parts in [
        [
            "Edited",
            "spec.template.spec.containers[app].image",
            "by bob",
        ],
        [
            "Undone",
            "spec.template.spec.containers[app].image",
            "by evenkeel-admin",
        ],
        ["Approved", "revision 2", "for stage production"],
        ["RolledBack", "revision 3", "rejected"],
        ["DriftRepaired", "In m2", "image"],
        ["Edited", "ConfigMap settings: data.mode", "by bob"],
        ["Created", "PropagationPolicy p", "by "],
    ] {
        assert!(
            history
                .lines()
                .any(|line| parts.iter().all(|part| line.contains(part))),
            "{parts:?}\n{history}"
        );
    }
}
