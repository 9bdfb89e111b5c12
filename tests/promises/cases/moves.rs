//! Moves that wait for a timer, or for something that does not come.

use std::time::Duration;

use tokio::time::sleep;

use crate::fleet::*;

#[test]
fn objects_without_pods_are_exempt_from_the_eviction_rate_limit() {
    case(
        2,
        &["--failover", "--failover-interval=10m"],
        async |fleet| {
            let (hub, old) = (&fleet.hub, &fleet.m[0]);
            for name in ["a", "b"] {
                hub.apply(&config_map(name, 1)).await;
            }
            hub.apply(&deployment("", APP)).await;
            fleet
                .apply_policy("apps/v1/Deployment v1/ConfigMap", "m1, m2", "", "")
                .await;
            let all = [WEB, "v1/configmaps/a", "v1/configmaps/b"];
            for address in all {
                old.wait_for_object(address).await;
            }
            hub.drain(M1).await;
            for address in all {
                old.wait_for_deletion(address).await;
            }
        },
    );
}

#[test]
fn a_move_delivers_no_part_of_an_edit_that_a_quota_holds() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        let edit = async |cpu: &str, image: &str| {
            let pod = format!(
                "containers: [{{name: app, image: {image}, resources: {{requests: {{cpu: {cpu}}}}}}}]"
            );
            hub.apply(&deployment("replicas: 2", &pod)).await;
        };
        hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: team}, spec: {overall: {cpu: 200m}}}").await;
        edit("100m", "app").await;
        fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
        hub.wait_for_value(WEB, "/status/availableReplicas", 2)
            .await;
        edit("150m", "next").await;
        hub.wait_for_text(&binding("web-deployment"), "QuotaExceeded")
            .await;

        fleet.apply_policy("apps/v1/Deployment", "m2", "", "").await;
        fleet.m[0].wait_for_deletion(WEB).await;
        fleet.m[1].assert_stays(WEB, IMAGE, "app").await;
        hub.delete("policy.karmada.io/v1alpha1/federatedresourcequotas/team")
            .await;
        fleet.m[1].wait_for_value(WEB, IMAGE, "next").await;
    });
}

#[test]
fn a_workload_whose_edit_a_quota_holds_moves_with_the_config_map_that_the_edit_has_dropped() {
    case(2, &[], async |fleet| {
        const SETTINGS: &str = "v1/configmaps/settings";
        let hub = &fleet.hub;
        let place_in = async |cluster| {
            fleet
                .apply_policy(DEPLOYMENT, cluster, "", "propagateDeps: true")
                .await;
        };
        hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: team}, spec: {overall: {cpu: 1}}}").await;
        hub.apply(&config_map("settings", 1)).await;
        let pod = requesting(1, "app, envFrom: [{configMapRef: {name: settings}}]");
        hub.apply(&deployment("replicas: 1", &pod)).await;
        place_in("m1").await;
        hub.wait_for_available("web", 1).await;
        hub.apply(&deployment("replicas: 1", &requesting(2, "next")))
            .await;
        hub.wait_for_text(&binding("web-deployment"), "QuotaExceeded")
            .await;
        hub.delete(SETTINGS).await;

        place_in("m2").await;
        fleet.m[1].wait_for_object(SETTINGS).await;
        fleet.m[0].wait_for_deletion(WEB).await;
        hub.delete("policy.karmada.io/v1alpha1/federatedresourcequotas/team")
            .await;
        fleet.m[1].wait_for_value(WEB, IMAGE, "next").await;
        fleet.m[1].wait_for_deletion(SETTINGS).await;
    });
}

#[test]
fn a_suspended_copy_that_has_stopped_serving_replaces_no_other() {
    case(2, &[], async |fleet| {
        let (kind, state) = ("apps/v1/Deployment", binding("web-deployment"));
        let suspended =
            "statusAggregation: Sum, suspension: {dispatchingOnClusters: {clusterNames: [m2]}}";
        fleet.hub.apply(&deployment("replicas: 1", APP)).await;
        fleet
            .apply_policy(kind, "m1, m2", "", "statusAggregation: Sum")
            .await;
        fleet
            .hub
            .wait_for_value(WEB, "/status/availableReplicas", 2)
            .await;
        fleet.apply_policy(kind, "m1, m2", "", suspended).await;
        let works = "/work.karmada.io/v1alpha1/namespaces/karmada-es-m2/works";
        fleet.hub.wait_for_text(works, "in a suspended state").await;

        for (replicas, available) in [(2, 3), (3, 4), (0, 1)] {
            fleet.m[1].scale(WEB, replicas).await;
            fleet
                .hub
                .wait_for_value(WEB, "/status/availableReplicas", available)
                .await;
            if replicas == 2 {
                fleet.restart_agent(1).await;
            }
        }
        fleet.apply_policy(kind, "m2", "", suspended).await;
        fleet
            .hub
            .wait_for_text(&state, "The Deployment in m1 waits")
            .await;
        fleet.m[0]
            .assert_stays(WEB, "/status/availableReplicas", 1)
            .await;
        fleet.apply_policy(kind, "m2", "", "").await;
        fleet.m[0].wait_for_deletion(WEB).await;
        assert_eq!(fleet.m[1].field(WEB, "/status/availableReplicas").await, 1);
    });
}

#[test]
fn application_failover_takes_no_service_from_its_pods() {
    const SERVICE: &str = "v1/services/web";
    case(2, &["--failover"], async |fleet| {
        let kinds = "apps/v1/Deployment v1/Service";
        let failover = "propagateDeps: true, failover: {application: {decisionConditions: {tolerationSeconds: 1}, purgeMode: Directly}}";
        fleet.hub.apply(&deployment("replicas: 1", APP)).await;
        fleet.hub.apply(&service("web", "LoadBalancer")).await;
        fleet.apply_policy(kinds, "m1", ONE_CLUSTER, "").await;
        fleet
            .hub
            .wait_for_value(WEB, "/status/availableReplicas", 1)
            .await;
        let uid = fleet.m[0].wait_for_object(SERVICE).await["metadata"]["uid"].clone();

        fleet
            .apply_policy(kinds, "m1, m2", ONE_CLUSTER, failover)
            .await;
        fleet.m[0].assert_stays(SERVICE, "/metadata/uid", uid).await;
        assert_eq!(fleet.m[1].get(SERVICE).await, Value::Null);
    });
}

#[test]
fn uncordoning_late_does_not_return_to_a_copy_that_is_never_purged() {
    case(
        2,
        &["--failover", "--graceful-eviction-timeout=1s"],
        async |fleet| {
            let never = "failover: {cluster: {purgeMode: Never}}";
            fleet.hub.apply(&deployment("replicas: 2", APP)).await;
            fleet
                .apply_policy(DEPLOYMENT, "m1, m2", DIVIDED, never)
                .await;
            fleet
                .hub
                .wait_for_value(WEB, "/status/availableReplicas", 2)
                .await;
            fleet.hub.drain(M1).await;
            fleet.m[1].wait_for_value(WEB, "/spec/replicas", 2).await;
            fleet.m[1].assert_stays(WEB, "/spec/replicas", 2).await;
            assert_eq!(fleet.hub.field(M1, MAINTENANCE).await, "Draining");
            fleet.hub.uncordon(M1).await;
            fleet.m[1].assert_stays(WEB, "/spec/replicas", 2).await;
        },
    );
}

#[test]
fn a_drained_cluster_drains_again_when_a_toleration_ends() {
    case(1, &[], async |fleet| {
        fleet.hub.apply(&deployment("", APP)).await;
        fleet.apply_policy(DEPLOYMENT, "m1", TOLERATING, "").await;
        fleet.m[0].wait_for_object(WEB).await;
        fleet.hub.drain(M1).await;
        fleet.hub.wait_for_value(M1, MAINTENANCE, "Drained").await;
        fleet.hub.assert_stays(M1, MAINTENANCE, "Drained").await;
        fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
        fleet.hub.wait_for_value(M1, MAINTENANCE, "Draining").await;
    });
}

#[test]
fn directly_keeps_the_only_copy_when_the_cluster_of_its_replacement_is_deleted() {
    case(2, &[], async |fleet| {
        let blocked =
            format!("{DIRECTLY}, suspension: {{dispatchingOnClusters: {{clusterNames: [m2]}}}}");
        fleet.hub.apply(&deployment("", APP)).await;
        fleet.apply_policy(DEPLOYMENT, "m1", "", &blocked).await;
        fleet
            .hub
            .wait_for_value(WEB, "/status/availableReplicas", 1)
            .await;
        fleet.apply_policy(DEPLOYMENT, "m2", "", &blocked).await;
        fleet
            .hub
            .wait_for_text(&binding("web-deployment"), "waits for the suspension")
            .await;
        fleet.hub.delete(M2).await;
        fleet.m[0].assert_stays(WEB, "/metadata/name", "web").await;
    });
}

#[test]
fn the_state_of_a_deleted_cluster_reaches_the_replacement() {
    case(2, &[], async |fleet| {
        let preserving = "failover: {cluster: {purgeMode: Directly, statePreservation: {rules: [{aliasLabelName: resume, jsonPath: '{.replicas}'}]}}}";
        fleet.hub.apply(&deployment("replicas: 2", APP)).await;
        for clusters in ["m1", "m1, m2"] {
            fleet
                .apply_policy(DEPLOYMENT, clusters, ONE_CLUSTER, preserving)
                .await;
            fleet
                .hub
                .wait_for_value(WEB, "/status/availableReplicas", 2)
                .await;
        }
        fleet.hub.apply(&broken_in("m2")).await;
        fleet.hub.delete(M1).await;
        fleet.m[1]
            .wait_for_value(WEB, "/metadata/labels/resume", "2")
            .await;
    });
}

#[test]
fn writing_the_taints_of_a_cluster_again_restarts_no_toleration() {
    case(1, &["--failover"], async |fleet| {
        let own = json!({"spec": {"taints": [{"key": "own", "effect": "NoExecute"}]}});
        fleet.hub.patch(M1, own.clone()).await;
        fleet.disconnect(0);
        fleet
            .hub
            .wait_for_text(M1, "cluster.karmada.io/unreachable")
            .await;
        let taints = fleet.hub.field(M1, "/spec/taints").await;
        fleet
            .hub
            .assert_stays(M1, "/spec/taints", taints.clone())
            .await;
        fleet.hub.patch(M1, own).await;
        fleet.hub.assert_stays(M1, "/spec/taints", taints).await;
    });
}

#[test]
fn replicas_that_inherited_constraints_divide_fail_over() {
    case(
        2,
        &["--failover", "--failover-toleration=20s"],
        async |fleet| {
            let constraint = "{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}";
            (fleet.hub.apply(&deployment(
                "replicas: 4",
                &format!("topologySpreadConstraints: [{constraint}], {APP}"),
            )))
            .await;
            (fleet.apply_policy(
                DEPLOYMENT,
                "m1, m2",
                "inheritTopologySpreadConstraints: true",
                "",
            ))
            .await;
            fleet
                .hub
                .wait_for_shares("web-deployment", json!({"m1": 2, "m2": 2}))
                .await;
            fleet.hub.wait_for_available("web", 4).await;
            fleet.disconnect(0);
            fleet
                .hub
                .wait_for_shares("web-deployment", json!({"m2": 4}))
                .await;
            fleet.m[1].wait_for_available("web", 4).await;
        },
    );
}

#[test]
fn a_restart_does_not_rewrite_why_an_eviction_waits() {
    case(1, &[], async |fleet| {
        let hub = &fleet.hub;
        let address = binding("web-deployment");
        fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
        hub.apply(&deployment("replicas: 1", APP)).await;
        hub.wait_for_available("web", 1).await;
        hub.drain(M1).await;
        sleep(Duration::from_mins(2)).await;
        let before = hub.get(&address).await;
        assert_eq!(before["status"]["waits"][0]["step"], "Eviction");

        fleet.restart_control_plane().await;
        sleep(Duration::from_mins(2)).await;
        let version = hub.field(&address, "/metadata/resourceVersion").await;
        assert_eq!(version, before["metadata"]["resourceVersion"]);
    });
}
