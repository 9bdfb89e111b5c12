//! What outlives a Work: orphans and claims, to which a later template returns.

use std::time::Duration;

use tokio::time::sleep;

use crate::fleet::*;

/// It allows a workload to leave its data.
const FAILOVER: &str = "failover: {}";
const DB: &str = "apps/v1/statefulsets/db";
const STATEFUL_SET: &str = "apps/v1/StatefulSet";
const DIRECTLY: &str = "failover: {cluster: {purgeMode: Directly}}";

fn database(replicas: u32) -> String {
    let claims = "volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]";
    workload(
        "StatefulSet",
        "db",
        &format!("replicas: {replicas}, {claims}"),
        APP,
    )
}

impl Fleet {
    async fn wait_for_database(&self, member: usize, replicas: u32) {
        self.m[member]
            .wait_for_value(DB, "/status/readyReplicas", replicas)
            .await;
        self.hub
            .wait_for_condition(&binding("db-statefulset"), "Ready", "True")
            .await;
    }

    /// Waits until `status` lists exactly these objects as left behind, each as `CLUSTER NAME`.
    async fn wait_for_left_behind(&self, expected: &[&str]) {
        let mut listed = Vec::new();
        for _ in 0..60 {
            let status = self.report("status").await;
            let line = |object: &Value| {
                format!(
                    "{} {}",
                    object["cluster"].as_str().unwrap(),
                    object["name"].as_str().unwrap()
                )
            };
            listed = status["leftBehind"]
                .as_array()
                .unwrap()
                .iter()
                .map(line)
                .collect();
            if listed == expected {
                return;
            }
            sleep(Duration::from_secs(1)).await;
        }
        panic!("status lists {listed:?}, and not {expected:?}");
    }
}

#[test]
fn a_template_that_is_created_again_returns_to_its_latest_data() {
    for (earlier, latest) in [(0, 1), (1, 0)] {
        case(2, &[], async |fleet| {
            let hub = &fleet.hub;
            hub.apply(&database(1)).await;
            for member in [earlier, latest] {
                fleet
                    .apply_policy(STATEFUL_SET, ["m1", "m2"][member], ONE_CLUSTER, FAILOVER)
                    .await;
                fleet.wait_for_database(member, 1).await;
            }
            fleet.m[earlier].wait_for_deletion(DB).await;
            fleet
                .apply_policy(STATEFUL_SET, "m1, m2", ONE_CLUSTER, "")
                .await;
            // Each new template has another UID, which breaks the tie between the clusters.
            for pause in [0, 20, 0, 20] {
                sleep(Duration::from_secs(5)).await;
                hub.delete(DB).await;
                sleep(Duration::from_secs(pause)).await;
                hub.apply(&database(1)).await;
                sleep(Duration::from_secs(15)).await;
                fleet.wait_for_database(latest, 1).await;
                assert_eq!(fleet.m[earlier].get(DB).await, Value::Null);
            }
        });
    }
}

#[test]
fn a_workload_wakes_from_zero_beside_its_data() {
    const AGGREGATED: &str = "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Aggregated}";
    for (home, other) in [(0, 1), (1, 0)] {
        case(2, &[], async |fleet| {
            let hub = &fleet.hub;
            hub.apply(&database(1)).await;
            for clusters in [["m1", "m2"][home], "m1, m2"] {
                fleet
                    .apply_policy(STATEFUL_SET, clusters, AGGREGATED, "")
                    .await;
                fleet.wait_for_database(home, 1).await;
            }
            for is_deleted in [false, true, true, true] {
                if is_deleted {
                    hub.delete(DB).await;
                    sleep(Duration::from_secs(20)).await;
                }
                for replicas in [0, 1] {
                    hub.apply(&database(replicas)).await;
                    sleep(Duration::from_secs(20)).await;
                }
                assert_eq!(fleet.m[other].get(DB).await, Value::Null);
                fleet.wait_for_database(home, 1).await;
            }
        });
    }
}

#[test]
fn claims_are_listed_until_they_are_gone_or_used_again() {
    case(2, &[], async |fleet| {
        fleet.hub.apply(&database(2)).await;
        fleet.apply_policy(STATEFUL_SET, "m1", "", "").await;
        fleet.wait_for_database(0, 2).await;
        fleet.apply_policy(STATEFUL_SET, "m2", "", FAILOVER).await;
        fleet
            .wait_for_left_behind(&["m1 data-db-0", "m1 data-db-1"])
            .await;
        assert_eq!(fleet.report("status").await["problems"], json!([]));

        fleet.restart_control_plane().await;
        fleet.restart_agent(0).await;
        fleet.m[0]
            .delete("v1/persistentvolumeclaims/data-db-1")
            .await;
        fleet.wait_for_left_behind(&["m1 data-db-0"]).await;
        fleet.apply_policy(STATEFUL_SET, "m1", "", FAILOVER).await;
        fleet
            .wait_for_left_behind(&["m2 data-db-0", "m2 data-db-1"])
            .await;
    });
}

#[test]
fn a_single_writer_does_not_start_beside_its_orphan() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        hub.apply(&database(1)).await;
        fleet.apply_policy(STATEFUL_SET, "m1", "", DIRECTLY).await;
        fleet.wait_for_database(0, 1).await;
        hub.delete_with(DB, "Orphan").await;
        fleet.wait_for_left_behind(&["m1 data-db-0", "m1 db"]).await;

        fleet.apply_policy(STATEFUL_SET, "m2", "", DIRECTLY).await;
        hub.apply(&database(1)).await;
        hub.wait_for_text(&binding("db-statefulset"), "while m1 has an orphan of it")
            .await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(fleet.m[1].get(DB).await, Value::Null);
        fleet.m[0].delete(DB).await;
        fleet.wait_for_database(1, 1).await;
        fleet.wait_for_left_behind(&["m1 data-db-0"]).await;
    });
}
