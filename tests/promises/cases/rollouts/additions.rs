//! An object that is created for pods that serve goes with a revision, and returns with it.

use super::*;

const SERVICE: &str = "v1/services/web";
const NAME: &str = "/metadata/name";

async fn start(fleet: &Fleet) {
    stage(
        fleet,
        &strategy("", "requireApproval: true", "progressDeadline: 20s"),
    )
    .await;
    fleet.hub.apply(&config_map("settings", 1)).await;
    fleet.hub.apply(&using("settings")).await;
    fleet
        .apply_policy(
            "apps/v1/Deployment v1/Service v1/ConfigMap",
            "m1, m2",
            "",
            STAGED,
        )
        .await;
    wait_for_rollout(fleet).await;
}

fn exposing() -> String {
    "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}".to_owned()
}

async fn decide(fleet: &Fleet, decision: &str) {
    fleet
        .hub
        .wait_for_text(ROLLOUT, "Waiting for the approval")
        .await;
    let revision = fleet.hub.field(ROLLOUT, "/status/revision").await;
    fleet
        .hub
        .approve(&approval(revision.as_i64().unwrap(), decision))
        .await;
}

#[test]
fn an_added_object_passes_the_stages_and_stays_out_after_its_rollback() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        start(&fleet).await;
        fleet.m[1].assert_stays(SERVICE, NAME, Value::Null).await;
        hub.apply(&exposing()).await;
        fleet.m[0].wait_for_object(SERVICE).await;
        fleet.m[1].assert_stays(SERVICE, NAME, Value::Null).await;
        decide(&fleet, "production, reject: true").await;
        fleet.m[0].wait_for_deletion(SERVICE).await;

        hub.apply(&config_map("settings", 2)).await;
        decide(&fleet, "production").await;
        fleet.m[1]
            .wait_for_value("v1/configmaps/settings", "/data/value", "2")
            .await;
        fleet.restart_control_plane().await;
        for member in &fleet.m {
            member.assert_stays(SERVICE, NAME, Value::Null).await;
        }

        hub.apply(&exposing().replace("port: 80", "port: 81")).await;
        fleet.m[0].wait_for_object(SERVICE).await;
        assert_eq!(fleet.m[1].get(SERVICE).await, Value::Null);
        decide(&fleet, "production").await;
        fleet.m[1].wait_for_object(SERVICE).await;
    });
}

#[test]
fn what_a_failed_release_has_added_leaves_with_it_and_comes_with_the_next() {
    for is_service_first in [true, false] {
        case(2, &[], async |fleet| {
            let hub = &fleet.hub;
            start(&fleet).await;
            fleet.m[1].assert_stays(SERVICE, NAME, Value::Null).await;
            let mut release = [
                exposing(),
                using("settings").replace("image: app", "image: missing"),
            ];
            release.rotate_left(usize::from(!is_service_first));
            hub.apply(&release.join("\n---\n")).await;
            fleet.m[0].wait_for_object(SERVICE).await;
            hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
                .await;
            fleet.m[0].wait_for_deletion(SERVICE).await;
            fleet.m[1].assert_stays(SERVICE, NAME, Value::Null).await;

            hub.set_image("web", "next").await;
            decide(&fleet, "production").await;
            fleet.m[1].wait_for_object(SERVICE).await;
            wait_for_rollout(&fleet).await;
        });
    }
}

#[test]
fn an_object_that_comes_with_the_installation_waits_for_no_approval() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "requireApproval: true", "")).await;
        fleet
            .apply_policy("apps/v1/Deployment v1/Service", "m1, m2", "", STAGED)
            .await;
        fleet.hub.apply(&deployment("replicas: 1", APP)).await;
        fleet.hub.wait_for_object(ROLLOUT).await;
        fleet.hub.apply(&exposing()).await;
        fleet.m[1].wait_for_object(SERVICE).await;
        assert_eq!(fleet.hub.field(ROLLOUT, "/status/revision").await, 1);
    });
}

#[test]
fn the_deletion_of_an_added_object_ends_its_revision() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        start(&fleet).await;
        fleet.m[1].assert_stays(SERVICE, NAME, Value::Null).await;
        hub.apply(&exposing()).await;
        hub.wait_for_text(ROLLOUT, "approval of revision 2").await;
        hub.delete(SERVICE).await;
        hub.wait_for_value(ROLLOUT, "/status/stableRevision", 3)
            .await;
        fleet.m[0].wait_for_deletion(SERVICE).await;
    });
}

#[test]
fn an_optional_object_that_is_created_later_passes_the_stages_and_is_read_there() {
    const EXTRA: &str = "v1/configmaps/extra";
    const POD: &str = "/spec/template";
    for (kinds, more) in [
        ("apps/v1/Deployment v1/ConfigMap", STAGED.to_owned()),
        (DEPLOYMENT, format!("{STAGED}, propagateDeps: true")),
    ] {
        case(3, &[], async |fleet| {
            let hub = &fleet.hub;
            let canary = &fleet.m[0];
            let production = &fleet.m[1];
            stage(&fleet, &strategy("", "requireApproval: true", "")).await;
            let pod = "containers: [{name: app, image: app, envFrom: [{configMapRef: {name: extra, optional: true}}]}]";
            hub.apply(&deployment("replicas: 1", pod)).await;
            fleet.apply_policy(kinds, "m1, m2", "", &more).await;
            wait_for_rollout(&fleet).await;
            production.assert_stays(EXTRA, NAME, Value::Null).await;
            let first = canary.field(WEB, POD).await;

            hub.apply(&config_map("extra", 1)).await;
            hub.wait_for_text(ROLLOUT, "approval of revision 2").await;
            assert_eq!(canary.field(EXTRA, "/data/value").await, "1");
            assert_ne!(canary.field(WEB, POD).await, first);
            production.assert_stays(EXTRA, NAME, Value::Null).await;

            // A new copy of the stable revision does not wait for it.
            fleet.apply_policy(kinds, "m1, m2, m3", "", &more).await;
            fleet.m[2].wait_for_object(WEB).await;
            fleet.m[2].assert_stays(EXTRA, NAME, Value::Null).await;

            decide(&fleet, "production, reject: true").await;
            canary.wait_for_value(WEB, POD, first.clone()).await;
            assert_eq!(canary.get(EXTRA).await, Value::Null);
            production.assert_stays(EXTRA, NAME, Value::Null).await;

            hub.apply(&config_map("extra", 2)).await;
            decide(&fleet, "production").await;
            production.wait_for_object(EXTRA).await;
            wait_for_rollout(&fleet).await;
            assert_ne!(production.field(WEB, POD).await, first);
        });
    }
}
