//! A failover into a cluster that lacks capacity.

use serde_json::json;

use super::gpus::{app, set_gpus};
use crate::e2e::delivery::fixture::{Fleet, binding};

#[tokio::test(flavor = "multi_thread")]
async fn a_strict_spread_gives_way_to_lost_replicas_whose_capacity_appears_after_the_eviction() {
    let mut fleet = Fleet::with_flags(2, &["--failover", "--failover-interval=100ms"]).await;
    for (member, gpus) in [(0, 3), (1, 2)] {
        set_gpus(&fleet, member, 0, Some(gpus)).await;
    }
    let spread = "topologySpreadConstraints: [{maxSkew: 1, minDomains: 2, topologyKey: topology.evenkeel.io/cluster,
        whenUnsatisfiable: DoNotSchedule}]";
    fleet.hub.apply(&app("web", (4, 1), spread, "")).await;
    for member in &fleet.m {
        member.wait_for_available("web", 2).await;
    }

    drop(fleet.agents.pop());
    let hub = &fleet.hub;
    let taint = json!({"key": "cluster.evenkeel.io/out-of-service", "effect": "NoExecute"});
    let m2 = "/cluster.karmada.io/v1alpha1/clusters/m2";
    hub.wait_for_condition(m2, "Ready", "Unknown").await;
    hub.patch(m2, json!({"spec": {"taints": [taint]}})).await;
    fleet.m[0].wait_for_available("web", 3).await;
    hub.wait_until(&binding("web"), "its eviction has ended", |object| {
        object["spec"]["gracefulEvictionTasks"][0].is_null()
    })
    .await;

    set_gpus(&fleet, 0, 1, Some(1)).await;
    fleet.m[0].wait_for_available("web", 4).await;
    for (member, node) in [(0, 0), (0, 1), (1, 0)] {
        set_gpus(&fleet, member, node, None).await;
    }
}
