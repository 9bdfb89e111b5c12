//! A canary `m1` and a production cluster `m2`.

use serde_json::{Value, json};

use super::{IMAGE, ROLLOUT, SNAPSHOTS, approval, strategy};
pub(super) use crate::e2e::delivery::fixture::STAGED;
use crate::e2e::{
    delivery::fixture::{
        APP, DIVIDED, Fleet, WEB, binding, deployment, labelled, policy, selecting, workload,
    },
    operations::{assert_has, remote},
};

pub(super) async fn start(flags: &[&str], strategy: &str) -> Fleet {
    let fleet = Fleet::with_flags(2, flags).await;
    fleet.hub.run("label cluster m1 ring=canary").await;
    fleet.hub.apply(strategy).await;
    fleet
}

pub(super) async fn wait_for_rollout(fleet: &Fleet) {
    fleet
        .hub
        .run("rollout status deployment/web --timeout=60s")
        .await;
    fleet
        .hub
        .wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
        .await;
}

async fn approve(fleet: &Fleet, revision: i64) {
    fleet
        .hub
        .wait_for_text(
            ROLLOUT,
            &format!("Waiting for the approval of revision {revision} "),
        )
        .await;
    let namespace = &fleet.members[0].namespace;
    remote(
        &fleet.control_plane,
        &format!("approve web-deployment -n {namespace} --revision {revision} --stage production"),
    )
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_image_reaches_only_the_canary_and_is_rolled_back() {
    let fleet = start(&[], &strategy("", "", "progressDeadline: 12s")).await;
    let (hub, canary, production) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    hub.apply(&deployment("replicas: 2", APP)).await;
    assert_eq!(
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, STAGED)
            .await,
        ""
    );
    wait_for_rollout(&fleet).await;

    hub.run("set image deployment/web app=missing").await;
    // The first watch is open when the rollout fails, and the second command comes later.
    let (watched, ()) = tokio::join!(
        hub.try_with("rollout status deployment/web --timeout=60s", ""),
        canary.wait_for_value(WEB, IMAGE, "missing")
    );
    for printed in [
        watched,
        hub.try_with("rollout status deployment/web", "").await,
    ] {
        assert_eq!(printed.code, Some(1), "{printed:?}");
        let parts = [
            "exceeded its progress deadline",
            "failed in stage canary",
            "rolled back to revision 1",
            "because in m1",
            "ImagePullBackOff",
        ];
        assert_has(&printed.stderr, &parts);
    }
    canary.wait_for_value(WEB, IMAGE, "app").await;
    assert_eq!(hub.field(WEB, IMAGE).await, "missing");
    assert_eq!(
        production.field(WEB, "/metadata/generation").await,
        1,
        "production has never seen a change"
    );
    assert_has(
        &hub.try_with("get stagedrollouts", "").await.stdout,
        &[
            "REVISION",
            "RolledBack",
            "canary",
            "0/2",
            "ImagePullBackOff",
        ],
    );
    hub.wait_for_event("Deployment", "RolloutRolledBack", "because in m1")
        .await;
    hub.wait_for_event("StagedRollout", "RolloutStageStarted", "canary")
        .await;
    let metrics = hub.try_with("get --raw /metrics", "").await.stdout;
    assert_has(
        &metrics,
        &[
            "evenkeel_rollouts{phase=\"RolledBack\"} 1",
            "evenkeel_rollout_steps_total{reason=\"RolloutRolledBack\"} 1",
        ],
    );

    // Scaling and drift repair use the stable revision.
    hub.run("scale deployment/web --replicas=4").await;
    production.run("set image deployment/web app=drifted").await;
    for member in &fleet.m {
        member
            .wait_until(WEB, "it has two good replicas", |web| {
                web["spec"]["replicas"] == 2 && web.pointer(IMAGE).unwrap() == "app"
            })
            .await;
    }
    hub.run("rollout undo deployment/web").await;
    wait_for_rollout(&fleet).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, "")
        .await;
    hub.wait_for_deletion(ROLLOUT).await;
    hub.wait_for_value(SNAPSHOTS, "/items", json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rollback_of_a_stateful_set_replaces_its_stuck_pod() {
    let fleet = start(&[], &strategy("", "", "progressDeadline: 8s")).await;
    let rollout = "rollout.evenkeel.io/v1alpha1/stagedrollouts/db-statefulset";
    fleet
        .hub
        .apply(&workload("StatefulSet", "db", "replicas: 1,", APP))
        .await;
    fleet
        .apply_policy("apps/v1/StatefulSet", "m1", "", STAGED)
        .await;
    fleet
        .hub
        .wait_for_value("apps/v1/statefulsets/db", "/status/readyReplicas", 1)
        .await;
    fleet.hub.run("set image statefulset/db app=missing").await;
    let is_complete = |rollout: &Value| {
        rollout["status"]["phase"] == "RolledBack"
            && !rollout.to_string().contains("is not complete")
    };
    fleet
        .hub
        .wait_until(rollout, "the rollback is complete", is_complete)
        .await;
    assert_eq!(
        fleet.m[0]
            .field("v1/pods/db-0", "/spec/containers/0/image")
            .await,
        "app"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_approval_of_a_first_revision_covers_the_service_of_its_pods() {
    let first_revision = strategy("", "requireApproval: true", "stageFirstRevision: true");
    let fleet = start(&[], &first_revision).await;
    let (hub, m2) = (&fleet.hub, &fleet.m[1]);
    fleet
        .apply_policy("apps/v1/Deployment v1/Service", "m1, m2", "", STAGED)
        .await;
    let service = |name: &str| {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{selector: {{app: {name}}}, ports: [{{port: 80}}]}}}}"
        )
    };
    for manifest in [
        service("web"),
        service("other"),
        deployment("replicas: 1", APP),
    ] {
        hub.apply(&manifest).await;
    }
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    assert_eq!(m2.get("v1/services/web").await, Value::Null);
    approve(&fleet, 1).await;
    wait_for_rollout(&fleet).await;
    m2.wait_for_object("v1/services/web").await;
    assert_eq!(m2.get("v1/services/other").await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_moves_only_where_its_service_is_approved() {
    let fleet = start(&[], &strategy("", "requireApproval: true", "")).await;
    let (hub, m1, m2) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    let (kinds, service) = ("apps/v1/Deployment v1/Service", "v1/services/web");
    let direct = format!("{STAGED}, failover: {{cluster: {{purgeMode: Directly}}}}");
    hub.apply(&deployment("replicas: 1", APP)).await;
    hub.run("create service clusterip web --tcp=80").await;
    fleet.apply_policy(kinds, "m1", "", &direct).await;
    wait_for_rollout(&fleet).await;
    m1.wait_for_object(service).await;
    hub.patch(service, json!({"spec": {"ports": [{"port": 81}]}}))
        .await;
    hub.wait_for_value(ROLLOUT, "/status/stableRevision", 2)
        .await;

    fleet.apply_policy(kinds, "m2", "", &direct).await;
    hub.wait_for_text(
        ROLLOUT,
        "m2 (stage production has no approval of revision 2)",
    )
    .await;
    hub.wait_for_text(&binding("web-deployment"), "NeedsApproval")
        .await;
    m1.assert_stays(WEB, "/status/availableReplicas", 1).await;
    assert_eq!(m2.get(WEB).await, Value::Null);

    let namespace = &fleet.members[0].namespace;
    let approve = format!("approve deployment/web -n {namespace}");
    let status = remote(
        &fleet.control_plane,
        &format!("where deploy/web -n {namespace}"),
    )
    .await;
    assert_has(&status.unwrap_or_else(|error| error), &[&approve]);
    remote(
        &fleet.control_plane,
        &format!("{approve} --revision 2 --stage production"),
    )
    .await
    .unwrap();
    m2.wait_for_value(WEB, "/status/availableReplicas", 1).await;
    m2.wait_for_value(service, "/spec/ports/0/port", 81).await;
    m1.wait_for_deletion(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_creating_nor_replacing_a_template_leads_round_an_approval() {
    let fleet = start(
        &[],
        &strategy("", "requireApproval: true", "stageFirstRevision: true"),
    )
    .await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)
        .await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet
        .hub
        .wait_for_text(ROLLOUT, "Waiting for the approval")
        .await;
    assert_eq!(fleet.m[1].get(WEB).await, Value::Null);
    approve(&fleet, 1).await;
    wait_for_rollout(&fleet).await;

    fleet
        .hub
        .apply(&strategy("", "requireApproval: true", ""))
        .await;
    fleet
        .hub
        .run_with(
            "replace --force --validate=false -f -",
            &deployment("replicas: 1", "containers: [{name: app, image: next}]"),
        )
        .await;
    fleet
        .hub
        .wait_for_text(ROLLOUT, "Waiting for the approval of revision 2")
        .await;
    fleet.m[1].wait_for_deletion(WEB).await;
    approve(&fleet, 2).await;
    fleet.m[1].wait_for_value(WEB, IMAGE, "next").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stage_waits_for_an_approval_with_its_own_permission() {
    let fleet = start(&[], &strategy("soak: 2s", "requireApproval: true", "")).await;
    let hub = &fleet.hub;
    hub.apply(&deployment("replicas: 1", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)
        .await;
    wait_for_rollout(&fleet).await;
    hub.run("set image deployment/web app=app:2").await;
    hub.wait_for_value(
        ROLLOUT,
        "/status/message",
        "Waiting for the approval of revision 2 for stage production.",
    )
    .await;
    assert_eq!(
        (
            fleet.m[0].field(WEB, IMAGE).await,
            fleet.m[1].field(WEB, IMAGE).await
        ),
        (json!("app:2"), json!("app"))
    );
    assert_has(
        &hub.try_with("rollout status deployment/web --timeout=1s", "")
            .await
            .stderr,
        &["timed out"],
    );

    hub.grant("editor", "admin").await;
    hub.grant("approver", "evenkeel:rollout-approver").await;
    for (user, approval, expected) in [
        (
            "editor",
            approval(2, "production"),
            r#"cannot create resource "rolloutapprovals""#,
        ),
        (
            "approver",
            approval(1, "production"),
            "spec.revision: Invalid value: 1: the latest revision of web-deployment is 2",
        ),
        (
            "approver",
            approval(2, "canary"),
            r#"spec.stage: Unsupported value: "canary": supported values: "production""#,
        ),
    ] {
        assert_has(
            &hub.try_with(&format!("--as={user} create -f -"), &approval)
                .await
                .stderr,
            &[expected],
        );
    }
    hub.run("--as=editor get stagedrollouts").await;
    hub.assert_rejects("--as=editor get rolloutsnapshots", "forbidden")
        .await;
    hub.assert_rejects(
        "delete stagedrollout web-deployment",
        "only the control plane writes it",
    )
    .await;
    hub.run_with(
        "--as=approver create --dry-run=server -f -",
        &approval(2, "production"),
    )
    .await;
    fleet.m[1].assert_stays(WEB, IMAGE, "app").await;

    hub.run_with("--as=approver create -f -", &approval(2, "production"))
        .await;
    wait_for_rollout(&fleet).await;
    assert_eq!(fleet.m[1].field(WEB, IMAGE).await, "app:2");
    hub.wait_for_event(
        "Deployment",
        "RolloutStageStarted",
        "production, approved by approver",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_follows_its_workload_across_a_restart_and_stays_encrypted() {
    let keys = evenkeel_tests::harness::Folder::new();
    let flag = format!(
        "--encryption-key-file={}",
        keys.path().join("key").display()
    );
    let mut fleet = start(&[&flag], &strategy("", "requireApproval: true", "")).await;
    let secret = |value: &str| {
        format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: db}}, data: {{password: {value}}}}}"
        )
    };
    let (old, new, address) = (
        "b2xkLXBhc3N3b3JkLTEyMzQ1",
        "bmV3LXBhc3N3b3JkLTEyMzQ1",
        "v1/secrets/db",
    );
    fleet
        .hub
        .apply(&deployment(
            "replicas: 1",
            "containers: [{name: app, image: app, envFrom: [{secretRef: {name: db}}]}]",
        ))
        .await;
    // The policy selects the Secret itself, as one for a whole chart does, and the Secret comes last.
    fleet.apply_policy("*/*", "m1, m2", "", STAGED).await;
    fleet.hub.wait_for_object(ROLLOUT).await;
    fleet.hub.apply(&secret(old)).await;
    fleet.m[1].wait_for_object(address).await;
    wait_for_rollout(&fleet).await;
    assert_eq!(fleet.hub.field(ROLLOUT, "/status/revision").await, 1);

    fleet.hub.apply(&secret(new)).await;
    fleet.m[0]
        .wait_for_value(address, "/data/password", new)
        .await;
    fleet.control_plane.restart().await;
    fleet.m[1]
        .assert_stays(address, "/data/password", old)
        .await;
    approve(&fleet, 2).await;
    fleet.m[1]
        .wait_for_value(address, "/data/password", new)
        .await;
    wait_for_rollout(&fleet).await;
    let store = std::fs::read(fleet.control_plane.data_dir().join("store.redb")).unwrap();
    assert!(
        [old, new]
            .iter()
            .all(|value| !String::from_utf8_lossy(&store).contains(value))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stable_revision_can_be_approved_after_a_later_one_was_rolled_back() {
    let fleet = start(
        &[],
        &strategy("", "requireApproval: true", "progressDeadline: 8s"),
    )
    .await;
    let (hub, production) = (&fleet.hub, &fleet.m[1]);
    hub.apply(&deployment("", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1", "", STAGED)
        .await;
    wait_for_rollout(&fleet).await;
    hub.run("set image deployment/web app=second").await;
    hub.wait_for_value(ROLLOUT, "/status/stableRevision", 2)
        .await;
    hub.run("set image deployment/web app=missing").await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
        .await;

    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)
        .await;
    (hub.wait_for_text(ROLLOUT, "m2 (approve revision 2 for stage production)")).await;
    let namespace = &fleet.members[0].namespace;
    let approve = format!("approve deploy/web -n {namespace} --revision 2 --stage production");
    remote(&fleet.control_plane, &approve).await.unwrap();
    production.wait_for_value(WEB, IMAGE, "second").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_gets_its_new_selector_in_the_stage_that_gets_the_pods() {
    let fleet = start(&[], &strategy("", "requireApproval: true", "")).await;
    let (hub, canary, production) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    let (service, selected) = ("v1/services/web", "/spec/selector/version");
    let release = |version: &str| [labelled(version, APP), selecting(version)].join("\n---\n");
    hub.apply(&release("a")).await;
    let plain = policy("PropagationPolicy", "s", "v1/Service", "m1, m2", "", "");
    hub.apply(&plain).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)
        .await;
    wait_for_rollout(&fleet).await;
    production.wait_for_value(service, selected, "a").await;

    hub.apply(&release("b")).await;
    canary.wait_for_value(service, selected, "b").await;
    hub.wait_for_text(
        &binding("web-service"),
        "In m2, it keeps an earlier selector",
    )
    .await;
    assert_eq!(production.field(service, selected).await, "a");
    // The two objects may start one revision or two.
    let revision = hub.field(ROLLOUT, "/status/revision").await;
    approve(&fleet, revision.as_i64().unwrap()).await;
    production.wait_for_value(service, selected, "b").await;
}
