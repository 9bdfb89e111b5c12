//! Workloads of different priorities compete for CPUs.

use evenkeel_tests::harness::eventually;

use crate::fleet::*;

const UNPACED: &str = "--failover-interval=100ms";
const SIMULATIONS: &str = "/placement.evenkeel.io/v1alpha1/placementsimulations";

/// Runs a test with preemption, on two members without a CPU.
fn competing(flag: &str, test: impl AsyncFnOnce(Fleet) + Send) {
    case(2, &["--preemption", "--failover", flag], async |fleet| {
        fleet.hub.apply(&priority_classes()).await;
        for member in 0..2 {
            set_cpus(&fleet, member, 0).await;
        }
        test(fleet).await;
    });
}

/// Sets the CPUs of a member, and waits for their report.
async fn set_cpus(fleet: &Fleet, member: usize, cpus: u32) {
    let (cpus, cluster) = (cpus.to_string(), [M1, M2][member]);
    let status = json!({"capacity": {"cpu": cpus}, "allocatable": {"cpu": cpus}});
    fleet.m[member]
        .patch("/v1/nodes/node-0/status", json!({"status": status}))
        .await;
    fleet
        .hub
        .wait_for_value(cluster, "/status/resourceSummary/allocatable/cpu", cpus)
        .await;
    // The ClusterTopology is a report of its own.
    tokio::time::sleep(std::time::Duration::from_secs(15)).await;
}

fn app(name: &str, (replicas, cpus): (u32, u32), placement: &str, spec: &str) -> String {
    let deployment = workload(
        "Deployment",
        name,
        &format!("replicas: {replicas}"),
        &requesting(cpus, "app"),
    );
    [own_policy(name, placement, spec), deployment].join("\n---\n")
}

#[test]
fn pending_pods_preempt_although_their_application_failover_is_on_hold() {
    competing(UNPACED, async |fleet| {
        let (hub, m1) = (&fleet.hub, &fleet.m[0]);
        set_cpus(&fleet, 0, 2).await;
        hub.apply(&app("copy", (1, 2), IN_M1, "")).await;
        m1.wait_for_available("copy", 1).await;
        let urgent = |name: &str| {
            let failover = "failover: {application: {decisionConditions: {tolerationSeconds: 1}}}";
            let spec = format!("propagateDeps: true, {failover}, {}", class(name));
            app("urgent", (1, 2), IN_M1, &spec)
        };
        hub.apply(&urgent("polite")).await;
        hub.wait_for_text(&binding("urgent-deployment"), ") is blocked")
            .await;
        hub.apply(&urgent("high")).await;
        m1.wait_for_available("urgent", 1).await;
    });
}

#[test]
fn the_rate_limit_does_not_return_capacity_to_the_victim_of_a_drain() {
    competing("--failover-interval=10m", async |fleet| {
        let (hub, m2) = (&fleet.hub, &fleet.m[1]);
        for (member, name, spec) in [(0, "boss", class("high")), (1, "low", String::new())] {
            set_cpus(&fleet, member, 1).await;
            hub.apply(&app(name, (1, 1), DYNAMIC, &spec)).await;
            fleet.m[member].wait_for_available(name, 1).await;
        }
        hub.drain(M1).await;
        m2.wait_for_available("boss", 1).await;
    });
}

#[test]
fn nothing_is_evicted_for_a_suspended_preemptor_or_from_a_victim_that_cannot_be_scheduled() {
    const VICTIM: &str = "apps/v1/deployments/victim";
    competing(UNPACED, async |fleet| {
        let (hub, m1) = (&fleet.hub, &fleet.m[0]);
        set_cpus(&fleet, 0, 2).await;
        let placement = format!("{IN_M1}, {DYNAMIC}");
        hub.apply(&app("victim", (1, 2), &placement, &class("low")))
            .await;
        hub.wait_for_value(VICTIM, "/status/availableReplicas", 1)
            .await;

        let suspended = format!("{}, suspension: {{dispatching: true}}", class("high"));
        hub.apply(&app("urgent", (1, 2), &placement, &suspended))
            .await;
        m1.assert_stays(VICTIM, "/metadata/name", "victim").await;
        hub.delete("/scheduling.k8s.io/v1/priorityclasses/low")
            .await;
        hub.wait_for_text(&binding("victim-deployment"), "AwaitingPriorityClass")
            .await;
        hub.apply(&app("urgent", (1, 2), &placement, &class("high")))
            .await;
        m1.assert_stays(VICTIM, "/metadata/name", "victim").await;
        hub.apply(&priority_classes()).await;
        m1.wait_for_deletion(VICTIM).await;
    });
}

#[test]
fn a_victim_whose_replacement_cannot_come_leaves_after_the_timeout() {
    const VICTIM: &str = "apps/v1/deployments/victim";
    competing("--graceful-eviction-timeout=5s", async |fleet| {
        let hub = &fleet.hub;
        set_cpus(&fleet, 0, 2).await;
        let blocked = "failover: {cluster: {purgeMode: Directly}}, suspension: {dispatchingOnClusters: {clusterNames: [m2]}}";
        hub.apply(&app("victim", (1, 2), DYNAMIC, blocked)).await;
        hub.wait_for_value(VICTIM, "/status/availableReplicas", 1)
            .await;
        set_cpus(&fleet, 1, 2).await;

        let placement = format!("{IN_M1}, {DYNAMIC}");
        hub.apply(&app("urgent", (1, 2), &placement, &class("high")))
            .await;
        fleet.m[0].wait_for_deletion(VICTIM).await;
    });
}

#[test]
fn a_simulation_gives_what_a_preemptor_leaves_by_priority_and_warns_of_equal_ones() {
    competing(UNPACED, async |fleet| {
        let hub = &fleet.hub;
        set_cpus(&fleet, 0, 2).await;
        let by_capacity = format!("{IN_M1}, {DYNAMIC}");
        hub.apply(&app("victim", (2, 1), &by_capacity, "")).await;
        fleet.m[0].wait_for_available("victim", 2).await;
        // The end of a reservation would make the simulation try the waiting workloads anyway.
        tokio::time::sleep(std::time::Duration::from_secs(16)).await;
        let urgent = app("urgent", (1, 1), &by_capacity, &class("high"))
            .replace("\n---\n", ",")
            .replace("metadata: {name:", "metadata: {namespace: $NS, name:");
        let simulation = format!(
            "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{apply: [{urgent}]}}}}"
        );
        let simulation: Value =
            serde_saphyr::from_str(&simulation.replace("$NS", &hub.namespace)).unwrap();
        let elsewhere = format!("clusterAffinity: {{clusterNames: [m2]}}, {DYNAMIC}");
        for (placement, spec, expected) in [
            (&elsewhere, String::new(), (1, false)),
            (&by_capacity, String::new(), (1, true)),
            (&by_capacity, class("polite"), (2, false)),
        ] {
            hub.apply(&app("waiter", (1, 1), placement, &spec)).await;
            hub.wait_for_condition(&binding("waiter-deployment"), "Scheduled", "False")
                .await;
            eventually(
                "the simulation has the victim",
                hub.patience.timeout,
                async || {
                    let answer = hub
                        .objects
                        .create(&hub.path(SIMULATIONS), &simulation)
                        .await
                        .unwrap();
                    let mut workloads = answer["status"]["workloads"]
                        .as_array()
                        .into_iter()
                        .flatten();
                    let is_expected = workloads.any(|one| {
                        one["resource"]["name"] == "victim"
                            && one["unplacedReplicas"] == expected.0
                            && one["message"].to_string().contains("waits too") == expected.1
                    });
                    is_expected.then_some(()).ok_or(answer)
                },
            )
            .await;
        }
    });
}
