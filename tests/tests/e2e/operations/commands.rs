//! `cordon`, `drain`, `uncordon`, `unjoin`, `doctor` and the columns of `get clusters`, without `--failover`.

use serde_json::{Value, json};

use super::{assert_has, remote};
use crate::e2e::delivery::fixture::{APP, DIVIDED, Fleet, WEB, deployment, policy, workload};

async fn row(fleet: &Fleet, cluster: &str) -> Vec<String> {
    let row = fleet
        .control_plane
        .kubectl()
        .ok(&["get", "cluster", cluster, "-o", "wide", "--no-headers"])
        .await;
    let cells: Vec<_> = row.split_whitespace().map(str::to_owned).collect();
    cells[cells.len() - 4..].to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_cordoned_drained_and_uncordoned() {
    let fleet = Fleet::start(2).await;
    let run = async |arguments| remote(&fleet.control_plane, arguments).await;
    fleet.hub.apply(&deployment("replicas: 4,", APP)).await;
    fleet
        .hub
        .apply(&policy(
            "PropagationPolicy",
            "web",
            "apps/v1/Deployment",
            "m1, m2",
            DIVIDED,
            "",
        ))
        .await;
    fleet
        .hub
        .apply(&workload("StatefulSet", "db", "replicas: 1,", APP))
        .await;
    let pin = async |placement| {
        fleet
            .hub
            .apply(&policy(
                "PropagationPolicy",
                "db",
                "apps/v1/StatefulSet",
                "m1",
                placement,
                "",
            ))
            .await
    };
    pin("").await;
    fleet.hub.run("create configmap settings").await;
    fleet
        .hub
        .apply(&policy(
            "PropagationPolicy",
            "settings",
            "v1/ConfigMap",
            "m1, m2",
            "",
            "",
        ))
        .await;
    fleet
        .hub
        .wait_for_value(WEB, "/status/readyReplicas", 4)
        .await;
    fleet.m[0].wait_for_object("apps/v1/statefulsets/db").await;
    let cells = row(&fleet, "m1").await;
    assert_eq!(cells[..3], ["Active", "<none>", env!("CARGO_PKG_VERSION")]);
    assert!(
        cells[3].strip_suffix('s').unwrap().parse::<u8>().unwrap() < 7,
        "{cells:?}"
    );

    // Another NoExecute taint still evicts nothing without --failover, and the commands keep it.
    let m1 = "/cluster.karmada.io/v1alpha1/clusters/m1";
    fleet
        .hub
        .patch(
            m1,
            json!({"spec": {"taints": [{"key": "mine", "effect": "NoExecute"}]}}),
        )
        .await;
    assert_eq!(run("cordon m1").await.unwrap(), "cluster/m1 cordoned\n");
    assert_eq!(
        run("cordon m1").await.unwrap(),
        "cluster/m1 already cordoned\n"
    );
    assert_eq!(
        row(&fleet, "m1").await[..2],
        ["Cordoned", "mine,unschedulable"]
    );
    fleet.m[0].assert_stays(WEB, "/spec/replicas", 2).await;
    run("uncordon m1").await.unwrap();
    assert_eq!(row(&fleet, "m1").await[..2], ["Active", "mine"]);
    fleet.hub.patch(m1, json!({"spec": {"taints": null}})).await;

    assert_has(
        &run("drain m1 --timeout=1s").await.unwrap_err(),
        &["are still in m1", "The drain goes on"],
    );
    fleet.m[0].wait_for_deletion(WEB).await;
    assert_eq!(fleet.m[1].field(WEB, "/status/readyReplicas").await, 4);
    assert_has(
        &run("drain m1 --timeout=1s").await.unwrap_err(),
        &["/db: cannot move: ", "workload(s) are still in m1"],
    );
    assert_eq!(row(&fleet, "m1").await[0], "Draining");
    assert_ne!(
        fleet.m[0].get("v1/configmaps/settings").await,
        Value::Null,
        "db may need it"
    );
    pin("clusterTolerations: [{operator: Exists}]").await;
    assert_has(
        &run("drain m1 --timeout=30s").await.unwrap(),
        &["/db: stays", "/settings: stays", "cluster/m1 drained"],
    );
    assert_ne!(fleet.m[0].get("apps/v1/statefulsets/db").await, Value::Null);
    fleet.m[0]
        .assert_stays("v1/configmaps/settings", "/metadata/name", "settings")
        .await;
    fleet.hub.run("delete statefulset db").await;
    fleet.m[0].wait_for_deletion("v1/configmaps/settings").await;

    run("uncordon m1").await.unwrap();
    fleet.m[0].wait_for_value(WEB, "/spec/replicas", 2).await;
    assert_has(&run("cordon m3").await.unwrap_err(), &["\"m3\" not found"]);
    assert_has(&run("cordon m1/status").await.unwrap_err(), &["<CLUSTER>"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_finds_a_dead_agent_and_unjoin_removes_its_cluster() {
    let mut fleet = Fleet::start(2).await;
    fleet.hub.apply(&deployment("replicas: 1,", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", "")
        .await;
    fleet.wait_for_each(WEB, 1).await;
    let report = remote(&fleet.control_plane, "doctor").await.unwrap();
    assert_has(
        &report,
        &[
            "set --advertise",
            "the ca certificate is valid",
            "is an administrator",
            "2 of 2 have no problem",
            "0 failure(s), 1 warning(s)",
        ],
    );

    fleet.agents[1].kill();
    let run = async |arguments: &str| remote(&fleet.control_plane, arguments).await;
    fleet
        .hub
        .wait_for_condition(
            "/cluster.karmada.io/v1alpha1/clusters/m2",
            "Ready",
            "Unknown",
        )
        .await;
    assert_has(
        &run("doctor m2 m3").await.unwrap_err(),
        &[
            "FAIL  m2",
            "check that the agent runs",
            "FAIL  m3",
            "2 failure(s)",
        ],
    );
    let other = fleet.members[0].admin_kubeconfig.display();
    assert_has(
        &run(&format!("unjoin m2 --cluster-kubeconfig={other}"))
            .await
            .unwrap_err(),
        &["nothing was deleted"],
    );
    assert_has(
        &run(&format!("token create --kubeconfig={other}"))
            .await
            .unwrap_err(),
        &["is not an Evenkeel control plane"],
    );

    assert_has(
        &run("unjoin m2").await.unwrap(),
        &[
            "objects stay in the member",
            "kubectl delete namespace evenkeel-system",
        ],
    );
    assert_ne!(fleet.m[1].get(WEB).await, Value::Null);
    assert!(!run("unjoin m1 --purge").await.unwrap().contains("WARNING"));
    fleet.m[0].wait_for_deletion(WEB).await;
    assert_eq!(
        fleet.hub.get("/cluster.karmada.io/v1alpha1/clusters").await["items"],
        json!([])
    );
}
