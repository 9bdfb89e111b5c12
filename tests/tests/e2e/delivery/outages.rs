//! Members that fail, recover, or are restored from a backup.

use evenkeel_tests::harness::Target;
use serde_json::{Value, json};

use super::fixture::{APP, DIVIDED, Fleet, WEB, binding, deployment};
use crate::e2e::JOINS;

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_restored_from_a_backup_is_in_sync_within_a_minute() {
    const SUMMARY: &str = "/cluster.karmada.io/v1alpha1/clusters/m1";
    let mut fleet = Fleet::with_members(vec![Target::dedicated("m1").await], &[]).await;
    fleet
        .apply_policy("v1/ConfigMap v1/Secret", "m1", "", "")
        .await;
    fleet
        .hub
        .run("create configmap edited --from-literal=v=old")
        .await;
    fleet.hub.run("create secret generic deleted").await;
    fleet.m[0].wait_for_object("v1/configmaps/edited").await;
    fleet.m[0].wait_for_object("v1/secrets/deleted").await;
    fleet.members[0].kubernetes().back_up();

    // The revision has to advance further than the restart advances it.
    for count in 0..400 {
        fleet.m[0]
            .patch(
                "/v1/namespaces/default",
                json!({"metadata": {"labels": {"count": count.to_string()}}}),
            )
            .await;
    }
    fleet
        .hub
        .patch("v1/configmaps/edited", json!({"data": {"v": "new"}}))
        .await;
    fleet.hub.run("create configmap later").await;
    fleet.hub.run("delete secret deleted").await;
    fleet.m[0].run("run own --image=app").await;
    fleet.m[0]
        .apply("{apiVersion: v1, kind: Node, metadata: {name: later}}")
        .await;
    let wait_for_sync = async |fleet: &Fleet| {
        fleet.m[0]
            .wait_for_value("v1/configmaps/edited", "/data/v", "new")
            .await;
        fleet.m[0].wait_for_object("v1/configmaps/later").await;
        fleet.m[0].wait_for_deletion("v1/secrets/deleted").await;
    };
    wait_for_sync(&fleet).await;
    fleet
        .hub
        .wait_for_value(SUMMARY, "/status/nodeSummary/totalNum", 4)
        .await;
    fleet
        .hub
        .wait_for_value(SUMMARY, "/status/resourceSummary/allocated/pods", "1")
        .await;

    fleet.members[0].kubernetes().restore().await;
    let restored = tokio::time::Instant::now();
    wait_for_sync(&fleet).await;
    fleet
        .hub
        .wait_for_value(SUMMARY, "/status/nodeSummary/totalNum", 3)
        .await;
    let has_no_pods =
        |cluster: &Value| cluster["status"]["resourceSummary"]["allocated"]["pods"] != "1";
    fleet
        .hub
        .wait_until(SUMMARY, "the pod is not counted", has_no_pods)
        .await;
    assert!(restored.elapsed().as_secs() < 60);
    fleet.m[0]
        .patch("v1/configmaps/edited", json!({"data": {"v": "by-hand"}}))
        .await;
    wait_for_sync(&fleet).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_cluster_does_not_keep_a_recreated_template_from_the_others() {
    const MAP: &str = "v1/configmaps/a";
    let mut fleet = Fleet::start(2).await;
    let map = |value: &str| {
        format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: a}}, immutable: true, data: {{v: {value}}}}}"
        )
    };
    fleet.apply_policy("v1/ConfigMap", "m1, m2", "", "").await;
    fleet.hub.apply(&map("old")).await;
    fleet
        .hub
        .wait_for_condition(&binding("a-configmap"), "FullyApplied", "True")
        .await;
    fleet.agents[1].kill();
    fleet
        .control_plane
        .wait_for_ready_status("m2", "Unknown", JOINS)
        .await;
    fleet.hub.run("delete configmap a").await;
    fleet.hub.apply(&map("new")).await;
    fleet.m[0].wait_for_value(MAP, "/data/v", "new").await;
    fleet.agents[1].restart();
    fleet.m[1].wait_for_value(MAP, "/data/v", "new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_cluster_can_be_deleted_while_replicas_move_to_it() {
    // The simulated member's controllers are frozen, so the rebalance never finishes.
    let members = vec![
        Target::real("m1", 0).await,
        Target::simulated("m2", "us-east-1").await,
    ];
    members[1]
        .switches()
        .change(|state| state.frozen = true)
        .unwrap();
    let mut fleet = Fleet::with_members(members, &["--rebalance-after=1s"]).await;
    let cluster = "/cluster.karmada.io/v1alpha1/clusters/m2";
    fleet
        .hub
        .patch(
            cluster,
            json!({"spec": {"taints": [{"key": "later", "effect": "NoSchedule"}]}}),
        )
        .await;
    let spread = "topologySpreadConstraints: [{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule}]";
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", spread, "")
        .await;
    let pod = format!(
        "{}, {APP}",
        spread.replace("}]", ", labelSelector: {matchLabels: {app: web}}}]")
    );
    fleet.hub.apply(&deployment("replicas: 6", &pod)).await;
    fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 6)
        .await;
    fleet
        .hub
        .patch(cluster, json!({"spec": {"taints": null}}))
        .await;
    fleet
        .hub
        .wait_for_event("Deployment", "Rebalancing", "")
        .await;
    fleet.agents[1].kill();
    fleet.hub.run("delete cluster m2 --timeout=40s").await;
    fleet
        .hub
        .wait_for_value(
            &binding("web-deployment"),
            "/spec/clusters",
            json!([{"name": "m1", "replicas": 6}]),
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_return_to_a_recovered_cluster_only_where_the_policy_fixes_its_share() {
    let fleet = Fleet::with_flags(2, &["--failover", "--failover-interval=100ms"]).await;
    let dynamic = DIVIDED.replace(
        '}',
        ", weightPreference: {dynamicWeight: AvailableReplicas}}",
    );
    let table = [
        ("duplicated", "", true),
        ("fixed", DIVIDED, true),
        ("dynamic", &dynamic, false),
    ];
    let has_m2 = |binding: &Value| binding["spec"]["clusters"][1]["name"] == "m2";
    for (name, placement, _) in table {
        let policy = super::fixture::policy(
            "PropagationPolicy",
            name,
            "apps/v1/Deployment",
            "m1, m2",
            placement,
            "",
        );
        let policy = policy.replace("'Deployment'", &format!("Deployment, name: {name}"));
        let workload = super::fixture::workload("Deployment", name, "replicas: 2", APP);
        fleet.hub.apply(&format!("{policy}\n---\n{workload}")).await;
        fleet
            .hub
            .wait_until(
                &binding(&format!("{name}-deployment")),
                "it is in m2",
                has_m2,
            )
            .await;
    }
    let cluster = "/cluster.karmada.io/v1alpha1/clusters/m2";
    fleet
        .hub
        .patch(
            cluster,
            json!({"spec": {"taints": [{"key": "maintenance", "effect": "NoExecute"}]}}),
        )
        .await;
    for (name, ..) in table {
        fleet
            .hub
            .wait_until(
                &binding(&format!("{name}-deployment")),
                "it has left m2",
                |binding| !has_m2(binding) && binding["spec"]["gracefulEvictionTasks"].is_null(),
            )
            .await;
    }
    fleet
        .hub
        .patch(cluster, json!({"spec": {"taints": null}}))
        .await;
    for (name, _, returns) in table {
        let binding_address = binding(&format!("{name}-deployment"));
        if returns {
            fleet
                .hub
                .wait_until(&binding_address, "it is back in m2", has_m2)
                .await;
        } else {
            fleet
                .hub
                .assert_stays(&binding_address, "/spec/clusters/1", Value::Null)
                .await;
        }
    }
}
