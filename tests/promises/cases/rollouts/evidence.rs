//! A stage opens only on fresh evidence, and a revision is judged wherever and whenever its first pods run.

use super::{
    checks::{PROVIDER, checked},
    *,
};

const APPROVAL: &str = "requireApproval: true";

async fn start(fleet: &Fleet, strategy: &str, clusters: &str) {
    stage(fleet, strategy).await;
    fleet.hub.apply(PROVIDER).await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet.apply_policy(DEPLOYMENT, clusters, "", STAGED).await;
    wait_for_rollout(fleet).await;
}

#[test]
fn a_canary_that_dies_during_its_soak_does_not_pass_it() {
    case(2, &[], async |fleet| {
        start(&fleet, &strategy("soak: 20s", "", ""), "m1, m2").await;
        fleet.hub.set_image("web", "next").await;
        fleet
            .hub
            .wait_for_text(ROLLOUT, "Waiting for the soak")
            .await;
        fleet.disconnect(0);
        fleet
            .hub
            .wait_for_text(ROLLOUT, "Waiting for a heartbeat from m1")
            .await;
        fleet.m[1].assert_stays(WEB, IMAGE, "app").await;
        fleet.set_connected(0, true);
        fleet.m[1].wait_for_value(WEB, IMAGE, "next").await;
    });
}

#[test]
fn an_approval_opens_no_stage_while_the_canary_is_silent() {
    case(2, &[], async |fleet| {
        start(&fleet, &strategy("", APPROVAL, ""), "m1, m2").await;
        fleet.hub.set_image("web", "next").await;
        fleet
            .hub
            .wait_for_text(ROLLOUT, "Waiting for the approval")
            .await;
        fleet.disconnect(0);
        tokio::time::sleep(std::time::Duration::from_secs(20)).await;
        fleet.hub.approve(&approval(2, "production")).await;
        fleet.m[1].assert_stays(WEB, IMAGE, "app").await;
        fleet
            .hub
            .wait_for_text(ROLLOUT, "a cluster of stage canary that is Ready")
            .await;
        fleet.set_connected(0, true);
        fleet.m[1].wait_for_value(WEB, IMAGE, "next").await;
    });
}

#[test]
fn the_checks_of_a_stage_go_on_after_it_has_passed() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        let gated = strategy(&checked("20s", 0), APPROVAL, "");
        start(&fleet, &gated, "m1, m2").await;
        hub.set_image("web", "web:v1-fast").await;
        hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
        hub.delete("/rollout.evenkeel.io/v1alpha1/metricproviders/local")
            .await;
        hub.wait_for_text(ROLLOUT, "the MetricProvider local does not exist")
            .await;
        hub.approve(&approval(2, "production")).await;
        fleet.m[1].assert_stays(WEB, IMAGE, "app").await;
        hub.apply(&gated.replace("max: 0.1", "max: -1")).await;
        hub.apply(PROVIDER).await;
        hub.wait_for_text(ROLLOUT, "failed in stage canary and was rolled back")
            .await;
        assert_eq!(fleet.m[1].field(WEB, "/metadata/generation").await, 1);
    });
}

#[test]
fn a_stage_without_the_workload_hands_its_soak_and_its_checks_to_the_first_cluster() {
    case(3, &[], async |fleet| {
        let hub = &fleet.hub;
        start(
            &fleet,
            &strategy(&checked("90s", 0), "maxConcurrency: 2", ""),
            "m2, m3",
        )
        .await;
        hub.set_image("web", "web:v2-fast").await;
        hub.wait_for_text(ROLLOUT, "because in m2 the check errors has failed")
            .await;
        assert_eq!(fleet.m[2].field(WEB, "/metadata/generation").await, 1);

        hub.apply(&strategy("soak: 90s", "maxConcurrency: 2", ""))
            .await;
        hub.set_image("web", "web:v1-fast").await;
        hub.wait_for_text(ROLLOUT, "Waiting for the soak").await;
        fleet.m[2].assert_stays(WEB, IMAGE, "app").await;
        fleet.m[2].wait_for_value(WEB, IMAGE, "web:v1-fast").await;
    });
}

#[test]
fn a_revision_without_replicas_is_judged_when_its_first_pods_come() {
    for (image, phase, kept) in [
        ("missing", "RolledBack", "app"),
        ("web:v2-fast", "RolledBack", "app"),
        ("web:v1-fast", "Succeeded", "web:v1-fast"),
    ] {
        case(2, &[], async |fleet| {
            let hub = &fleet.hub;
            start(
                &fleet,
                &strategy(&checked("20s", 0), "", "progressDeadline: 20s"),
                "m1, m2",
            )
            .await;
            hub.scale(WEB, 0).await;
            hub.set_image("web", image).await;
            hub.wait_for_value(ROLLOUT, "/status/stableRevision", 2)
                .await;
            hub.scale(WEB, 1).await;
            hub.wait_for_value(ROLLOUT, "/status/phase", "Progressing")
                .await;
            assert_eq!(fleet.m[1].field(WEB, IMAGE).await, image);
            hub.wait_for_value(ROLLOUT, "/status/phase", phase).await;
            fleet.m[1].wait_for_value(WEB, IMAGE, kept).await;
            hub.assert_stays(ROLLOUT, "/status/phase", phase).await;
        });
    }
}

#[test]
fn a_canary_whose_drain_is_called_off_keeps_the_revision() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        stage(&fleet, &strategy("soak: 1h", "", "")).await;
        hub.apply(&deployment("replicas: 1", APP)).await;
        let kept = format!("{STAGED}, failover: {{cluster: {{purgeMode: Never}}}}");
        fleet.apply_policy(DEPLOYMENT, "m1, m2", "", &kept).await;
        wait_for_rollout(&fleet).await;
        hub.set_image("web", "next").await;
        hub.wait_for_text(ROLLOUT, "Waiting for the soak").await;
        hub.drain(M1).await;
        hub.wait_for_text(ROLLOUT, "Waiting for the workload to return")
            .await;
        hub.uncordon(M1).await;
        hub.wait_for_text(ROLLOUT, "Waiting for the soak").await;
        assert_eq!(fleet.m[0].field(WEB, "/metadata/generation").await, 2);
    });
}
