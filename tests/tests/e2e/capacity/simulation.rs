//! A simulation says where its prediction depends on the nodes that pending pods get.

use evenkeel_tests::harness::eventually;
use serde_json::Value;

use super::{
    DYNAMIC,
    gpus::{IN_M1, app, class, set_gpus, start},
};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::{Fleet, binding},
};

async fn simulate_apps(fleet: &Fleet, apps: &[String]) -> Value {
    let objects = (apps.join(",").replace("\n---\n", ","))
        .replace("metadata: {name:", "metadata: {namespace: $NS, name:");
    let simulation = format!(
        "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{apply: [{objects}]}}}}"
    );
    let printed = fleet.hub.try_with("create -o json -f -", &simulation).await;
    serde_json::from_str(&printed.stdout).expect(&printed.stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_when_small_pods_may_leave_a_node_for_an_unplaced_large_one() {
    let fleet = Fleet::start(1).await;
    for (node, gpus) in [(0, 5), (1, 4)] {
        set_gpus(&fleet, 0, node, Some(gpus)).await;
    }
    // The workloads are scheduled in the order of their names.
    for (name, small, may_fit) in [("first", 1, true), ("first", 7, false), ("small", 1, false)] {
        let apps = [
            app(name, (small, 1), IN_M1, ""),
            app("large", (3, 3), &format!("{IN_M1}, {DYNAMIC}"), ""),
        ];
        let answer = simulate_apps(&fleet, &apps).await;
        let large = &answer["status"]["workloads"][usize::from(name == "first")];
        assert!(large["unplacedReplicas"].as_i64() > Some(0), "{answer}");
        let message = large["message"].to_string();
        assert_eq!(
            message.contains("replicas may fit in m1,"),
            may_fit,
            "{answer}"
        );
    }
    for node in 0..2 {
        set_gpus(&fleet, 0, node, None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_when_small_pods_may_leave_no_node_for_a_large_one() {
    let fleet = Fleet::start(1).await;
    for (node, gpus) in [(0, 4), (1, 5)] {
        set_gpus(&fleet, 0, node, Some(gpus)).await;
    }
    for (replicas, is_uncertain) in [(1, false), (2, true)] {
        let apps =
            [("small", 1), ("large", 3)].map(|(name, gpus)| app(name, (replicas, gpus), IN_M1, ""));
        let answer = simulate_apps(&fleet, &apps).await;
        let warned = |index: usize| {
            let workload = &answer["status"]["workloads"][index];
            assert_eq!(workload["unplacedReplicas"], 0, "{workload}");
            workload["message"]
                .to_string()
                .contains("may be stuck in m1")
        };
        assert_eq!([warned(0), warned(1)], [is_uncertain, false]);
    }
    for node in 0..2 {
        set_gpus(&fleet, 0, node, None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_when_pending_pods_may_take_what_a_preemption_frees() {
    let fleet = start().await;
    set_gpus(&fleet, 0, 0, Some(2)).await;
    let by_capacity = format!("{IN_M1}, {DYNAMIC}");
    fleet
        .hub
        .apply(&app("victim", (2, 1), &by_capacity, ""))
        .await;
    fleet.m[0].wait_for_available("victim", 2).await;
    for (placement, races) in [(&by_capacity[..], false), (IN_M1, true)] {
        let objects = [
            app("urgent", (2, 1), &by_capacity, &class("high")),
            app("other", (1, 1), placement, ""),
        ];
        let objects = (objects.join(",").replace("\n---\n", ","))
            .replace("metadata: {name:", "metadata: {namespace: $NS, name:");
        let simulation = format!(
            "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{apply: [{objects}]}}}}"
        );
        let answer = eventually("the simulation has the victim", ARRIVES, async || {
            let printed = fleet.hub.try_with("create -o json -f -", &simulation).await;
            let answer: Value = serde_json::from_str(&printed.stdout).expect(&printed.stderr);
            let has_victim = printed.stdout.contains("\"Preempted\"");
            has_victim.then_some(answer).ok_or(printed.stdout)
        })
        .await;
        let warned = warned(&answer, "Pending pods may take");
        assert_eq!(warned, ["other", "urgent"][..usize::from(races) * 2]);
    }
    set_gpus(&fleet, 0, 0, None).await;
}

/// Returns the workloads whose message has some words.
fn warned<'a>(answer: &'a Value, words: &str) -> Vec<&'a str> {
    (answer["status"]["workloads"].as_array().unwrap().iter())
        .filter(|one| one["message"].to_string().contains(words))
        .map(|one| one["resource"]["name"].as_str().unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_when_pods_that_are_pending_already_may_take_freed_capacity() {
    let fleet = start().await;
    let hub = &fleet.hub;
    set_gpus(&fleet, 0, 0, Some(2)).await;
    let by_capacity = format!("{IN_M1}, {DYNAMIC}");
    hub.apply(&app("victim", (2, 1), &by_capacity, "")).await;
    fleet.m[0].wait_for_available("victim", 2).await;
    let preempts = [app("urgent", (1, 1), &by_capacity, &class("high"))];
    for is_pending in [false, true] {
        if is_pending {
            hub.apply(&app("other", (1, 1), IN_M1, "")).await;
            hub.wait_for_condition(&binding("other-deployment"), "Degraded", "True")
                .await;
        }
        let expected = |name| Vec::from_iter(is_pending.then_some(name));
        let answer = eventually("the victim gets the rest", ARRIVES, async || {
            let answer = simulate_apps(&fleet, &preempts).await;
            let victim = &answer["status"]["workloads"][1];
            let has_returned = victim["reason"] == "Preempted" && victim["unplacedReplicas"] == 1;
            has_returned
                .then(|| answer.clone())
                .ok_or(answer.to_string())
        })
        .await;
        assert_eq!(
            warned(&answer, "Pending pods may take"),
            expected("urgent"),
            "{answer}"
        );
        assert_eq!(
            warned(&answer, "evict further victims"),
            expected("victim"),
            "{answer}"
        );
        assert_eq!(
            warned(&answer, "what a preemptor leaves"),
            expected("victim"),
            "{answer}"
        );
    }
    set_gpus(&fleet, 0, 0, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_when_pending_pods_may_send_a_later_workload_elsewhere() {
    let fleet = Fleet::start(1).await;
    set_gpus(&fleet, 0, 0, Some(2)).await;
    let spread = "spreadConstraints: [{spreadByField: cluster, minGroups: 1, maxGroups: 1}]";
    for (gpus, choice, races) in [(1, DYNAMIC, false), (3, DYNAMIC, true), (3, spread, true)] {
        let objects = [
            app("first", (1, gpus), IN_M1, ""),
            app("second", (1, 1), &format!("{IN_M1}, {choice}"), ""),
        ];
        let objects = (objects.join(",").replace("\n---\n", ","))
            .replace("metadata: {name:", "metadata: {namespace: $NS, name:");
        let simulation = format!(
            "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{apply: [{objects}]}}}}"
        );
        let printed = fleet.hub.try_with("create -o json -f -", &simulation).await;
        let answer: Value = serde_json::from_str(&printed.stdout).expect(&printed.stderr);
        let warned = warned(&answer, "until its agent has reported");
        assert_eq!(warned, ["second"][..usize::from(races)], "{answer}");
    }
    set_gpus(&fleet, 0, 0, None).await;
}
