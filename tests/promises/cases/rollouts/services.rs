//! Services under a strategy, whose selector may change together with the labels of their pods.

use super::*;

const SERVICE: &str = "v1/services/web";
const SERVICE_ROLLOUT: &str = "rollout.evenkeel.io/v1alpha1/stagedrollouts/web-service";
const SERVICE_BINDING: &str = "work.karmada.io/v1alpha2/resourcebindings/web-service";
const TARGET_PORT: &str = "/spec/ports/0/targetPort";
const VERSION: &str = "/spec/selector/version";

async fn release(fleet: &Fleet, version: &str, image: &str) {
    let objects = [labelled(version, &requesting(1, image)), selecting(version)];
    fleet.hub.apply(&objects.join("\n---\n")).await;
}

async fn place_service(fleet: &Fleet, clusters: &str) {
    let policy = policy(
        "PropagationPolicy",
        "service",
        "v1/Service",
        clusters,
        "",
        "",
    );
    fleet.hub.apply(&policy).await;
}

async fn release_first(fleet: &Fleet, strategy: &str) {
    stage(fleet, strategy).await;
    release(fleet, "a", "app").await;
    fleet
        .apply_policy("apps/v1/Deployment v1/Service", "m1, m2", "", STAGED)
        .await;
    wait_for_rollout(fleet).await;
    fleet
        .hub
        .wait_for_value(SERVICE_ROLLOUT, "/status/phase", "Succeeded")
        .await;
}

#[test]
fn a_new_selector_is_rolled_back_with_the_pods_that_it_selects() {
    case(2, &[], async |fleet| {
        release_first(&fleet, &strategy("", "", "progressDeadline: 20s")).await;
        release(&fleet, "b", "missing").await;
        fleet
            .hub
            .wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
            .await;
        fleet.m[0].wait_for_value(SERVICE, VERSION, "a").await;
        fleet.m[1].assert_stays(SERVICE, VERSION, "a").await;

        release(&fleet, "b", "app").await;
        for member in &fleet.m {
            member.wait_for_value(SERVICE, VERSION, "b").await;
        }
        fleet
            .hub
            .wait_for_value(SERVICE_ROLLOUT, "/status/phase", "Succeeded")
            .await;
    });
}

#[test]
fn a_new_selector_reaches_a_cluster_after_the_pods_that_it_selects() {
    case(2, &[], async |fleet| {
        release_first(&fleet, &strategy("", "requireApproval: true", "")).await;
        let (hub, production) = (&fleet.hub, &fleet.m[1]);
        release(&fleet, "b", "app").await;
        fleet.m[0].wait_for_value(SERVICE, VERSION, "b").await;
        hub.wait_for_text(
            SERVICE_BINDING,
            "In m2, it keeps an earlier selector for the pods of Deployment web",
        )
        .await;
        production.assert_stays(SERVICE, VERSION, "a").await;
        assert_eq!(production.field(SERVICE, TARGET_PORT).await, "http-a");

        approve_latest(&fleet).await;
        production.wait_for_value(SERVICE, VERSION, "b").await;
        assert_eq!(production.field(SERVICE, TARGET_PORT).await, "http-b");
        hub.wait_for_value(SERVICE_ROLLOUT, "/status/phase", "Succeeded")
            .await;
    });
}

#[test]
fn a_new_selector_goes_on_with_a_workload_whose_failure_is_tolerated() {
    case(2, &[], async |fleet| {
        let tolerant = strategy("", "", "progressDeadline: 20s, maxFailures: 1");
        release_first(&fleet, &tolerant).await;
        let hub = &fleet.hub;
        hub.label(M2, "ring", "canary").await;
        fleet.m[0].apply(&quota(1)).await;
        fleet.m[0]
            .wait_for_value("v1/resourcequotas/q", "/status/used/cpu", "1000m")
            .await;
        release(&fleet, "b", "app").await;
        fleet.m[1].wait_for_value(SERVICE, VERSION, "b").await;
        hub.wait_for_value(SERVICE_ROLLOUT, "/status/phase", "Succeeded")
            .await;
        assert_eq!(
            hub.field(ROLLOUT, "/status/clusters/0/state").await,
            "Failed"
        );
    });
}

#[test]
fn an_edit_of_a_selector_alone_is_delivered() {
    case(2, &[], async |fleet| {
        release_first(&fleet, &strategy("", "", "")).await;
        release(&fleet, "b", "app").await;
        fleet.m[1].wait_for_value(SERVICE, VERSION, "b").await;
        wait_for_rollout(&fleet).await;
        fleet.hub.apply(&selecting("none")).await;
        for member in &fleet.m {
            member.wait_for_value(SERVICE, VERSION, "none").await;
        }
    });
}

#[test]
fn a_service_without_a_strategy_selects_the_stable_pods_in_a_cluster_that_joins() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "requireApproval: true", "")).await;
        let production = &fleet.m[1];
        release(&fleet, "a", "app").await;
        place_service(&fleet, "m1").await;
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)
            .await;
        wait_for_rollout(&fleet).await;
        fleet.m[0].wait_for_value(SERVICE, VERSION, "a").await;
        release(&fleet, "b", "app").await;
        fleet.m[0].wait_for_value(SERVICE, VERSION, "b").await;

        place_service(&fleet, "m1, m2").await;
        production.wait_for_value(SERVICE, VERSION, "a").await;
        approve_latest(&fleet).await;
        production.wait_for_value(SERVICE, VERSION, "b").await;
    });
}

#[test]
fn a_service_stays_beside_a_workload_that_is_created_again() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "", "")).await;
        let (hub, member) = (&fleet.hub, &fleet.m[1]);
        release(&fleet, "a", "app").await;
        place_service(&fleet, "m1, m2").await;
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", "", "")
            .await;
        member.wait_for_value(SERVICE, VERSION, "a").await;
        release(&fleet, "b", "app").await;
        member.wait_for_value(SERVICE, VERSION, "b").await;
        hub.delete_with(WEB, "Foreground").await;
        member.assert_stays(SERVICE, VERSION, "b").await;

        release(&fleet, "a", "app").await;
        member.wait_for_value(SERVICE, VERSION, "a").await;
        member.wait_for_object(WEB).await;
        place_service(&fleet, "m1").await;
        member.assert_stays(SERVICE, VERSION, "a").await;
    });
}

#[test]
fn a_revision_needs_no_address_that_the_stable_one_lacked() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "", "progressDeadline: 20s")).await;
        let hub = &fleet.hub;
        hub.apply(&service("web", "ClusterIP")).await;
        fleet.apply_policy("v1/Service", "m1, m2", "", STAGED).await;
        hub.wait_for_value(SERVICE_ROLLOUT, "/status/phase", "Succeeded")
            .await;
        hub.patch(SERVICE, json!({"spec": {"type": "LoadBalancer"}}))
            .await;
        hub.wait_for_value(SERVICE_ROLLOUT, "/status/phase", "RolledBack")
            .await;

        hub.apply(&service("edge", "LoadBalancer")).await;
        let edge = binding("edge-service");
        hub.wait_for_text(&edge, "In m1 and m2, it is not healthy")
            .await;
        hub.label("v1/services/edge", "renewed", "yes").await;
        fleet.m[1]
            .wait_for_value("v1/services/edge", "/metadata/labels/renewed", "yes")
            .await;
    });
}

/// Approves the latest revision. The two objects of a release may have started one revision or two.
async fn approve_latest(fleet: &Fleet) {
    fleet
        .hub
        .wait_for_text(ROLLOUT, "Waiting for the approval")
        .await;
    let revision = fleet.hub.field(ROLLOUT, "/status/revision").await;
    fleet
        .hub
        .approve(&approval(revision.as_i64().unwrap(), "production"))
        .await;
}

#[test]
fn neither_an_undo_of_the_workload_nor_a_label_releases_a_service_that_was_rolled_back() {
    case(2, &[], async |fleet| {
        release_first(&fleet, &strategy("", "", "progressDeadline: 20s")).await;
        let (hub, canary) = (&fleet.hub, &fleet.m[0]);
        release(&fleet, "b", "missing").await;
        hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
            .await;
        canary.wait_for_value(SERVICE, TARGET_PORT, "http-a").await;
        hub.label(SERVICE, "team", "shop").await;
        canary.assert_stays(SERVICE, TARGET_PORT, "http-a").await;
        hub.apply(&labelled("a", &requesting(1, "app"))).await;
        hub.wait_for_text(
            &binding("web-deployment"),
            "The last edit of Service web was rolled back",
        )
        .await;
        canary.assert_stays(SERVICE, TARGET_PORT, "http-a").await;

        hub.apply(&labelled("b", &requesting(1, "missing"))).await;
        canary.wait_for_value(SERVICE, TARGET_PORT, "http-b").await;
    });
}

#[test]
fn a_service_waits_with_pods_that_a_quota_holds() {
    case(2, &[], async |fleet| {
        release_first(&fleet, &strategy("", "", "")).await;
        let (hub, canary) = (&fleet.hub, &fleet.m[0]);
        hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: team}, spec: {overall: {cpu: 3}}}").await;
        hub.apply(&labelled("a", &requesting(2, "next"))).await;
        hub.wait_for_text(ROLLOUT, "a quota blocks").await;
        hub.patch(
            SERVICE,
            json!({"spec": {"ports": [{"port": 80, "targetPort": 9090}]}}),
        )
        .await;
        canary.assert_stays(SERVICE, TARGET_PORT, "http-a").await;
        hub.delete("policy.karmada.io/v1alpha1/federatedresourcequotas/team")
            .await;
        fleet.m[1].wait_for_value(SERVICE, TARGET_PORT, 9090).await;
    });
}
