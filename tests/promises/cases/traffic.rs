//! GlobalEndpoints without a zone, whose status is their publication.

use crate::fleet::*;

const ENDPOINT: &str = "traffic.evenkeel.io/v1alpha1/globalendpoints/web";
const KINDS: &str = "apps/v1/Deployment v1/Service";

async fn start(fleet: &Fleet, replicas: u32, clusters: &str, spec: &str) {
    let balanced = service(
        "web",
        "LoadBalancer, loadBalancerClass: example.com/simulated",
    );
    fleet.hub.apply(&format!(
        "{balanced}\n---\n{}\n---\n{{apiVersion: traffic.evenkeel.io/v1alpha1, kind: GlobalEndpoint, metadata: {{name: web}},
          spec: {{hostname: shop.example.com, ttl: 90s, source: {{kind: Service, name: web}}}}}}",
        deployment(&format!("replicas: {replicas}"), APP)
    )).await;
    fleet.apply_policy(KINDS, clusters, DIVIDED, spec).await;
}

async fn wait_for_targets(fleet: &Fleet, expected: &[&str]) {
    let is_it = |endpoint: &Value| {
        let targets = endpoint["status"]["targets"]
            .as_array()
            .into_iter()
            .flatten();
        targets
            .filter(|one| one["state"] == "Published")
            .map(|one| &one["cluster"])
            .eq(expected)
    };
    fleet
        .hub
        .wait_until(ENDPOINT, &format!("{expected:?} are published"), is_it)
        .await;
}

#[test]
fn a_scale_down_that_empties_a_cluster_waits_for_the_ttl_across_a_restart() {
    case(2, &[], async |fleet| {
        start(&fleet, 2, "m1, m2", "").await;
        wait_for_targets(&fleet, &["m1", "m2"]).await;
        let began = tokio::time::Instant::now();
        fleet.hub.scale(WEB, 1).await;
        fleet
            .hub
            .wait_for_text(
                &binding("web-deployment"),
                "waits for cached answers for shop.example.com to expire",
            )
            .await;
        let kept = fleet
            .hub
            .field(&binding("web-deployment"), "/spec/clusters/0/name")
            .await;
        fleet.restart_control_plane().await;
        fleet.m[usize::from(kept == "m1")]
            .wait_for_deletion(WEB)
            .await;
        assert!(began.elapsed().as_secs() >= 90, "{:?}", began.elapsed());
    });
}

#[test]
fn a_scale_to_zero_waits_only_while_another_workload_can_take_the_requests() {
    case(2, &[], async |fleet| {
        let (hub, other) = (&fleet.hub, "apps/v1/deployments/other");
        hub.apply(&own_policy(
            "other",
            "clusterAffinity: {clusterNames: [m2]}",
            "",
        ))
        .await;
        hub.apply(&own_policy("web", IN_M1, "")).await;
        hub.apply(&deployment("replicas: 1", APP).replace("name: web", "name: other"))
            .await;
        start(&fleet, 1, "m1, m2", "").await;
        wait_for_targets(&fleet, &["m1", "m2"]).await;
        for (member, address, seconds) in [(0, WEB, 90..120), (1, other, 0..10)] {
            let began = tokio::time::Instant::now();
            hub.scale(address, 0).await;
            fleet.m[member]
                .wait_for_value(address, "/spec/replicas", 0)
                .await;
            assert!(
                seconds.contains(&began.elapsed().as_secs()),
                "{address}: {:?}",
                began.elapsed()
            );
        }
    });
}

#[test]
fn a_single_writer_moves_although_it_is_the_last_target() {
    case(2, &[], async |fleet| {
        start(&fleet, 1, "m1", DIRECTLY).await;
        wait_for_targets(&fleet, &["m1"]).await;
        let began = tokio::time::Instant::now();
        fleet.apply_policy(KINDS, "m2", DIVIDED, DIRECTLY).await;
        wait_for_targets(&fleet, &["m2"]).await;
        assert!(began.elapsed().as_secs() < 60, "{:?}", began.elapsed());
    });
}

#[test]
fn the_targets_stay_during_an_emergency_stop() {
    case(2, &[], async |fleet| {
        start(&fleet, 2, "m1, m2", "").await;
        wait_for_targets(&fleet, &["m1", "m2"]).await;
        let pause = async |value: Value| {
            for cluster in [M1, M2] {
                fleet.hub.patch(cluster, json!({"metadata": {"annotations": {"delivery.evenkeel.io/paused": value}}})).await;
            }
        };
        pause("incident".into()).await;
        fleet.disconnect(0);
        fleet.hub.wait_for_condition(M1, "Ready", "Unknown").await;
        fleet
            .hub
            .assert_stays(ENDPOINT, "/status/targets/0/state", "Published")
            .await;
        pause(Value::Null).await;
        wait_for_targets(&fleet, &["m2"]).await;
        pause("incident".into()).await;
        fleet.hub.delete(WEB).await;
        fleet.hub.delete("v1/services/web").await;
        fleet
            .hub
            .wait_for_value(ENDPOINT, "/status/conditions/1/reason", "Paused")
            .await;
        fleet
            .hub
            .assert_stays(ENDPOINT, "/status/conditions/1/reason", "Paused")
            .await;
    });
}
