//! What is safe without an option: data holds its workload, no timer stands in for proof, and a policy's `failover` is its switch.

use std::time::Duration;

use tokio::time::sleep;

use crate::fleet::*;

const SET: &str = "apps/v1/StatefulSet";
const DB: &str = "apps/v1/statefulsets/db";
const WEB: &str = "apps/v1/deployments/web";
const ONE_CLUSTER: &str =
    "spreadConstraints: [{spreadByField: cluster, minGroups: 1, maxGroups: 1}]";
const M1_ELSE_M2: &str = "clusterAffinities: [{affinityName: first, clusterNames: [m1]}, {affinityName: second, clusterNames: [m2]}]";
const LONG: Duration = Duration::from_mins(20);

fn database(replicas: u32) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: db}}, spec: {{replicas: {replicas}, selector: {{matchLabels: {{app: db}}}},
          template: {{metadata: {{labels: {{app: db}}}}, spec: {{{APP}}}}},
          volumeClaimTemplates: [{{metadata: {{name: data}}, spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}}}]}}}}"
    )
}

/// Applies the policy `p` for all kinds.
async fn place(fleet: &Fleet, placement: &str, spec: &str) {
    let policy = format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {{name: p}},
          spec: {{resourceSelectors: [{{apiVersion: '*', kind: '*'}}], placement: {{{placement}}}, {spec}}}}}"
    );
    fleet.hub.apply(&policy).await;
}

async fn wait_for_replicas(fleet: &Fleet, address: &str, counts: [i64; 2]) {
    for (member, count) in fleet.m.iter().zip(counts) {
        if count == 0 {
            member.wait_for_deletion(address).await;
        } else {
            let runs = |object: &Value| {
                object["spec"]["replicas"] == count && object["status"]["readyReplicas"] == count
            };
            member
                .wait_until(address, &format!("{count} run"), runs)
                .await;
        }
    }
}

/// Waits until a binding waits for this reason, and checks that the members keep these replicas for long.
async fn assert_waits(fleet: &Fleet, name: &str, reason: &str, address: &str, counts: [i64; 2]) {
    let waits = |object: &Value| {
        object["status"]["waits"]
            .as_array()
            .is_some_and(|all| all.iter().any(|wait| wait["reason"] == reason))
    };
    fleet.hub.wait_until(&binding(name), reason, waits).await;
    sleep(LONG).await;
    wait_for_replicas(fleet, address, counts).await;
    assert!(waits(&fleet.hub.get(&binding(name)).await));
}

async fn confirm(fleet: &Fleet, name: &str, entry: &str) {
    let patch = json!({"metadata": {"annotations": {"placement.evenkeel.io/confirmed": entry}}});
    fleet.hub.patch(&binding(name), patch).await;
}

async fn wait_for_state(fleet: &Fleet, name: &str, state: &str) {
    let has_state = |object: &Value| {
        let mut conditions = object["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        conditions.any(|condition| condition["type"] == "Ready" && condition["reason"] == state)
    };
    fleet.hub.wait_until(&binding(name), state, has_state).await;
}

#[test]
fn a_drain_moves_a_database_only_after_a_confirmation_which_counts_once() {
    case(2, &[], async |fleet| {
        place(&fleet, M1_ELSE_M2, "").await;
        fleet.hub.apply(&database(1)).await;
        wait_for_replicas(&fleet, DB, [1, 0]).await;
        fleet.hub.drain(M1).await;
        assert_waits(&fleet, "db-statefulset", "Data", DB, [1, 0]).await;
        wait_for_state(&fleet, "db-statefulset", "AwaitingConfirmation").await;
        confirm(&fleet, "db-statefulset", "Data/m1").await;
        wait_for_replicas(&fleet, DB, [0, 1]).await;

        fleet.hub.uncordon(M1).await;
        fleet.hub.drain(M2).await;
        assert_waits(&fleet, "db-statefulset", "Data", DB, [0, 1]).await;
        confirm(&fleet, "db-statefulset", "Data/m2").await;
        wait_for_replicas(&fleet, DB, [1, 0]).await;
        fleet.hub.uncordon(M2).await;
        fleet.hub.drain(M1).await;
        assert_waits(&fleet, "db-statefulset", "Data", DB, [1, 0]).await;
    });
}

#[test]
fn a_new_cluster_takes_no_ordinal_and_scaling_goes_on() {
    case(2, &[], async |fleet| {
        fleet.apply_policy(SET, "m1", DIVIDED, "").await;
        fleet.hub.apply(&database(4)).await;
        wait_for_replicas(&fleet, DB, [4, 0]).await;
        fleet.apply_policy(SET, "m1, m2", DIVIDED, "").await;
        assert_waits(&fleet, "db-statefulset", "Data", DB, [4, 0]).await;
        fleet.hub.scale(DB, 5).await;
        wait_for_replicas(&fleet, DB, [4, 1]).await;
        fleet.hub.scale(DB, 4).await;
        wait_for_replicas(&fleet, DB, [3, 1]).await;
        confirm(&fleet, "db-statefulset", "Data/m1").await;
        wait_for_replicas(&fleet, DB, [2, 2]).await;
        fleet.hub.scale(DB, 2).await;
        wait_for_replicas(&fleet, DB, [1, 1]).await;
    });
}

#[test]
fn dividing_a_duplicated_database_is_no_scale_down() {
    case(2, &[], async |fleet| {
        fleet.apply_policy(SET, "m1, m2", "", "").await;
        fleet.hub.apply(&database(4)).await;
        wait_for_replicas(&fleet, DB, [4, 4]).await;
        fleet.apply_policy(SET, "m1, m2", DIVIDED, "").await;
        assert_waits(&fleet, "db-statefulset", "Data", DB, [4, 4]).await;
    });
}

#[test]
fn the_flag_fails_over_no_data_and_a_policy_does() {
    case(
        2,
        &["--failover", "--failover-toleration=10s"],
        async |fleet| {
            place(&fleet, M1_ELSE_M2, "").await;
            fleet.hub.apply(&database(1)).await;
            wait_for_replicas(&fleet, DB, [1, 0]).await;
            fleet.disconnect(0);
            assert_waits(&fleet, "db-statefulset", "Data", DB, [1, 0]).await;
            place(&fleet, M1_ELSE_M2, "failover: {}").await;
            wait_for_replicas(&fleet, DB, [1, 1]).await;
        },
    );
}

#[test]
fn a_policy_fails_over_without_the_flag() {
    case(2, &[], async |fleet| {
        place(&fleet, M1_ELSE_M2, "").await;
        fleet.hub.apply(&deployment("replicas: 2", APP)).await;
        wait_for_replicas(&fleet, WEB, [2, 0]).await;
        fleet.disconnect(0);
        sleep(LONG).await;
        wait_for_replicas(&fleet, WEB, [2, 0]).await;
        place(
            &fleet,
            M1_ELSE_M2,
            "failover: {cluster: {purgeMode: Gracefully}}",
        )
        .await;
        wait_for_replicas(&fleet, WEB, [2, 2]).await;
    });
}

#[test]
fn neither_time_nor_the_deletion_of_its_cluster_fences_a_single_writer() {
    case(2, &["--failover-toleration=10s"], async |fleet| {
        place(
            &fleet,
            M1_ELSE_M2,
            "failover: {cluster: {purgeMode: Directly}}",
        )
        .await;
        fleet.hub.apply(&database(1)).await;
        wait_for_replicas(&fleet, DB, [1, 0]).await;
        fleet.disconnect(0);
        assert_waits(&fleet, "db-statefulset", "Fence", DB, [1, 0]).await;
        fleet.hub.delete(M1).await;
        assert_waits(&fleet, "db-statefulset", "Abandoned", DB, [1, 0]).await;
        confirm(&fleet, "db-statefulset", "Abandoned/m1").await;
        wait_for_replicas(&fleet, DB, [1, 1]).await;
    });
}

#[test]
fn what_a_deleted_cluster_keeps_is_replaced_only_after_a_confirmation() {
    for (spec, propagation) in [
        ("", "Background"),
        ("failover: {cluster: {purgeMode: Directly}}", "Orphan"),
    ] {
        case(2, &["--cluster-removal-timeout=1m"], async |fleet| {
            place(&fleet, ONE_CLUSTER, spec).await;
            fleet.hub.cordon(M2).await;
            sleep(Duration::from_secs(1)).await;
            fleet.hub.apply(&database(1)).await;
            wait_for_replicas(&fleet, DB, [1, 0]).await;
            fleet.hub.uncordon(M2).await;
            fleet.hub.delete_with(M1, propagation).await;
            assert_waits(&fleet, "db-statefulset", "Abandoned", DB, [1, 0]).await;
            confirm(&fleet, "db-statefulset", "Abandoned/m1").await;
            wait_for_replicas(&fleet, DB, [1, 1]).await;
        });
    }
}

#[test]
fn the_next_namespace_of_a_name_mounts_earlier_claims_only_after_a_confirmation() {
    case(2, &[], async |fleet| {
        fleet.apply_policy(SET, "m1", "", "").await;
        fleet.hub.apply(&database(1)).await;
        wait_for_replicas(&fleet, DB, [1, 0]).await;
        fleet.hub.delete("/v1/namespaces/shop").await;
        sleep(Duration::from_secs(30)).await;
        fleet
            .hub
            .apply("{apiVersion: v1, kind: Namespace, metadata: {name: $NS}}")
            .await;
        place(&fleet, "clusterAffinity: {clusterNames: [m1]}", "").await;
        let pod = format!(
            "{APP}, volumes: [{{name: v, persistentVolumeClaim: {{claimName: data-db-0}}}}]"
        );
        fleet.hub.apply(&deployment("replicas: 1", &pod)).await;
        fleet.hub.apply(&database(1)).await;
        assert_waits(&fleet, "web-deployment", "EarlierData", WEB, [0, 0]).await;
        assert_waits(&fleet, "db-statefulset", "EarlierData", DB, [0, 0]).await;
        confirm(&fleet, "db-statefulset", "EarlierData/m1").await;
        wait_for_replicas(&fleet, DB, [1, 0]).await;
        wait_for_state(&fleet, "db-statefulset", "Healthy").await;
    });
}

#[test]
fn a_workload_is_not_healthy_without_what_selects_it_or_what_it_names() {
    case(1, &[], async |fleet| {
        fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
        let pod =
            format!("{APP}, volumes: [{{name: v, configMap: {{name: settings, optional: true}}}}]");
        fleet.hub.apply(&deployment("replicas: 1", &pod)).await;
        wait_for_state(&fleet, "web-deployment", "Healthy").await;
        let isolation = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}";
        for (object, address) in [
            (
                isolation.to_owned(),
                "networking.k8s.io/v1/networkpolicies/deny",
            ),
            (config_map("settings", 1), "v1/configmaps/settings"),
        ] {
            fleet.hub.apply(&object).await;
            wait_for_state(&fleet, "web-deployment", "OutOfSync").await;
            fleet.hub.delete(address).await;
            wait_for_state(&fleet, "web-deployment", "Healthy").await;
        }
        fleet.hub.apply(isolation).await;
        wait_for_state(&fleet, "web-deployment", "OutOfSync").await;
        place(&fleet, "", "priority: 1").await;
        wait_for_state(&fleet, "web-deployment", "Healthy").await;
    });
}

#[test]
fn an_immutable_object_waits_for_the_rest_of_its_command_but_not_for_good() {
    case(1, &[], async |fleet| {
        place(&fleet, "", "").await;
        sleep(Duration::from_mins(1)).await;
        let immutable = |name: &str| {
            format!(
                "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}, immutable: true, data: {{db: production}}}}"
            )
        };
        fleet.hub.apply(&immutable("first")).await;
        for value in 0..5 {
            sleep(Duration::from_secs(1)).await;
            fleet.hub.apply(&config_map("other", value)).await;
        }
        fleet.hub.apply(
            "{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: o}, spec: {resourceSelectors: [{apiVersion: v1, kind: ConfigMap, name: first}],
              overrideRules: [{overriders: {plaintext: [{path: /data/db, operator: replace, value: staging}]}}]}}",
        ).await;
        sleep(Duration::from_secs(4)).await;
        assert_eq!(
            fleet.m[0].field("v1/configmaps/first", "/data/db").await,
            "staging"
        );

        fleet.hub.apply(&immutable("second")).await;
        for value in 0..35 {
            sleep(Duration::from_secs(1)).await;
            fleet.hub.apply(&config_map("other", value)).await;
        }
        assert_eq!(
            fleet.m[0].field("v1/configmaps/second", "/data/db").await,
            "production"
        );
    });
}

#[test]
fn an_override_that_is_deleted_just_before_its_policy_stays_in_the_members() {
    case(1, &[], async |fleet| {
        place(&fleet, "", "").await;
        fleet.hub.apply(
            "{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: o},
              spec: {overrideRules: [{overriders: {plaintext: [{path: /data/value, operator: replace, value: own}]}}]}}",
        ).await;
        fleet.hub.apply(&config_map("c", 1)).await;
        fleet.m[0].wait_for_text("v1/configmaps/c", "own").await;
        fleet
            .hub
            .delete("policy.karmada.io/v1alpha1/overridepolicies/o")
            .await;
        sleep(Duration::from_secs(1)).await;
        fleet
            .hub
            .delete("policy.karmada.io/v1alpha1/propagationpolicies/p")
            .await;
        sleep(Duration::from_mins(1)).await;
        assert_eq!(
            fleet.m[0].field("v1/configmaps/c", "/data/value").await,
            "own"
        );
    });
}

#[test]
fn dropping_the_count_changes_no_placement() {
    case(2, &[], async |fleet| {
        fleet.apply_policy(DEPLOYMENT, "m1, m2", DIVIDED, "").await;
        fleet.hub.apply(&deployment("replicas: 4", APP)).await;
        wait_for_replicas(&fleet, WEB, [2, 2]).await;
        fleet
            .hub
            .apply(&deployment("revisionHistoryLimit: 5", APP))
            .await;
        sleep(LONG).await;
        wait_for_replicas(&fleet, WEB, [2, 2]).await;
        fleet.hub.apply(
            "{apiVersion: autoscaling.karmada.io/v1alpha1, kind: FederatedHPA, metadata: {name: web},
              spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, minReplicas: 2, maxReplicas: 8}}",
        ).await;
        sleep(LONG).await;
        wait_for_replicas(&fleet, WEB, [2, 2]).await;
        fleet.hub.apply(&deployment("replicas: 6", APP)).await;
        wait_for_replicas(&fleet, WEB, [3, 3]).await;
    });
}

#[test]
fn a_status_compares_with_its_spec() {
    for (placement, left) in [("", 4), (DIVIDED, 2)] {
        case(2, &[], async |fleet| {
            fleet
                .apply_policy(DEPLOYMENT, "m1, m2", placement, "")
                .await;
            fleet.hub.apply(&deployment("replicas: 4", APP)).await;
            wait_for_state(&fleet, "web-deployment", "Healthy").await;
            sleep(Duration::from_secs(10)).await;
            assert_eq!(fleet.hub.field(WEB, "/status/readyReplicas").await, 4);
            fleet.disconnect(1);
            sleep(Duration::from_mins(2)).await;
            assert_eq!(fleet.hub.field(WEB, "/status/readyReplicas").await, left);
        });
    }
}

#[test]
fn a_divided_workload_reads_as_its_sum_while_a_cluster_waits_to_hand_replicas_over() {
    case(2, &[], async |fleet| {
        fleet.hub.apply(&broken_in("m2")).await;
        fleet.apply_policy(DEPLOYMENT, "m1", DIVIDED, "").await;
        fleet.hub.apply(&deployment("replicas: 4", APP)).await;
        wait_for_replicas(&fleet, WEB, [4, 0]).await;
        fleet.apply_policy(DEPLOYMENT, "m1, m2", DIVIDED, "").await;
        sleep(Duration::from_mins(1)).await;
        assert_eq!(fleet.hub.field(WEB, "/status/readyReplicas").await, 4);
    });
}

#[test]
fn a_wait_for_a_confirmation_shows_beside_another_problem() {
    case(2, &[], async |fleet| {
        fleet.hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: team}, spec: {overall: {pods: 2}}}").await;
        fleet.apply_policy(SET, "m1", "", "").await;
        fleet.hub.apply(&database(2)).await;
        wait_for_replicas(&fleet, DB, [2, 0]).await;
        fleet.hub.scale(DB, 3).await;
        fleet.apply_policy(SET, "m2", "", "").await;
        assert_waits(&fleet, "db-statefulset", "Data", DB, [2, 0]).await;
        let problems = fleet.report("status").await["problems"].to_string();
        for expected in ["QuotaExceeded", "holds data", "kubectl evenkeel confirm"] {
            assert!(problems.contains(expected), "{problems}");
        }
    });
}
