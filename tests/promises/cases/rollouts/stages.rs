//! First revisions, windows and quotas.

use super::*;

#[test]
fn a_closed_window_holds_a_revision_but_no_rollback_scaling_or_drain() {
    const CLOSED: &str = "blackoutDates: ['2020-01-01/2099-01-01']";
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", CLOSED, "")).await;
        let (hub, canary, production) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
        hub.apply(&deployment("replicas: 2", APP)).await;
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, STAGED)
            .await;
        wait_for_rollout(&fleet).await;
        hub.set_image("web", "second").await;
        hub.wait_for_text(
            ROLLOUT,
            "the window of stage production, which opens at 2099-01-02",
        )
        .await;
        hub.scale(WEB, 4).await;
        production.wait_for_value(WEB, "/spec/replicas", 2).await;
        assert_eq!(production.field(WEB, IMAGE).await, "app");
        hub.apply(&strategy("", "", "")).await;
        production.wait_for_value(WEB, IMAGE, "second").await;
        wait_for_rollout(&fleet).await;

        hub.set_image("web", "missing").await;
        canary.wait_for_value(WEB, IMAGE, "missing").await;
        hub.apply(&strategy(CLOSED, CLOSED, "progressDeadline: 20s"))
            .await;
        canary.wait_for_value(WEB, IMAGE, "second").await;
        fleet.hub.drain(M1).await;
        production
            .wait_for_value(WEB, "/status/availableReplicas", 4)
            .await;
    });
}

#[test]
fn a_drain_waits_for_a_first_revision_and_can_be_aborted_before_its_purge() {
    case(2, &[], async |fleet| {
        let first_revision =
            |soak| strategy(soak, "requireApproval: true", "stageFirstRevision: true");
        stage(&fleet, &first_revision("soak: 10m")).await;
        let (hub, web) = (&fleet.hub, binding("web-deployment"));
        let one_cluster =
            "spreadConstraints: [{spreadByField: cluster, minGroups: 1, maxGroups: 1}]";
        let directly = format!("{STAGED}, failover: {{cluster: {{purgeMode: Directly}}}}");
        fleet.hub.cordon(M2).await;
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", one_cluster, &directly)
            .await;
        hub.apply(&deployment("replicas: 1", APP)).await;
        hub.wait_for_text(ROLLOUT, "Waiting for the soak").await;
        let uid = fleet.m[0].field(WEB, "/metadata/uid").await;
        fleet.hub.uncordon(M2).await;
        fleet.hub.drain(M1).await;
        hub.wait_for_text(&web, "the first revision has yet to pass its stage")
            .await;

        hub.apply(&first_revision("")).await;
        hub.wait_for_text(&web, "The replacement in m2 waits for the rollout")
            .await;
        fleet.hub.uncordon(M1).await;
        hub.wait_for_value(&web, "/spec/gracefulEvictionTasks", Value::Null)
            .await;
        assert_eq!(hub.field(&web, "/spec/clusters/0/name").await, "m1");
        assert_eq!(fleet.m[0].field(WEB, "/metadata/uid").await, uid);
    });
}

#[test]
fn a_quota_counts_the_revision_that_runs_and_not_only_the_template() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("requireApproval: true", "", "")).await;
        let hub = &fleet.hub;
        let web = |replicas: u32, cpu: &str| {
            deployment(
                &format!("replicas: {replicas}"),
                &format!(
                    "containers: [{{name: app, image: app, resources: {{requests: {{cpu: {cpu}}}}}}}]"
                ),
            )
        };
        hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: team}, spec: {overall: {cpu: 250m}}}").await;
        hub.apply(&web(2, "100m")).await;
        fleet
            .apply_policy("apps/v1/Deployment", "m1", DIVIDED, STAGED)
            .await;
        wait_for_rollout(&fleet).await;
        hub.apply(&web(5, "1m")).await;
        hub.wait_for_text(
            "work.karmada.io/v1alpha2/resourcebindings/web-deployment",
            "QuotaExceeded",
        )
        .await;
        assert_eq!(fleet.m[0].field(WEB, "/spec/replicas").await, 2);
        hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
        hub.approve(&approval(2, "canary")).await;
        fleet.m[0].wait_for_value(WEB, "/spec/replicas", 5).await;
    });
}
