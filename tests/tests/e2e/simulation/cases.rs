//! What a simulation shows, to whom, and within which limits.

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::{FAILOVER, WireFleet, deployment, dynamic, shares};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::{DIVIDED, Fleet, WEB, deployment as manifest, policy as policy_manifest},
    operations::{assert_has, remote},
    placement::policy,
};

fn unplaced(status: &Value) -> Vec<i64> {
    let mut counts: Vec<_> = status["workloads"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["unplacedReplicas"].as_i64().unwrap())
        .collect();
    counts.sort_unstable();
    counts
}

/// Returns a policy that prefers one cluster, and fails over to `c2`.
fn with_backup(name: &str, first: &str) -> Value {
    let terms =
        [first, "c2"].map(|cluster| json!({"affinityName": cluster, "clusterNames": [cluster]}));
    policy(
        name,
        &json!({"clusterAffinities": terms, "replicaScheduling": dynamic()}),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_compete_for_the_capacity_that_is_left() {
    let fleet = WireFleet::start(6, FAILOVER).await;
    let room = fleet.simulate(json!({"apply": [deployment("a", 100_000, "1"), policy("a", &json!({"clusterAffinity": {"clusterNames": ["c2"]}}))]})).await;
    assert_eq!(room["workloads"][0]["reason"], "InsufficientCapacity");
    // Each fits into the backup, and both together do not.
    let replicas = 100_000 - unplaced(&room)[0] - 5;
    fleet
        .put(&[
            deployment("a", replicas, "1"),
            deployment("b", replicas + 1, "1"),
            with_backup("a", "c0"),
            with_backup("b", "c3"),
        ])
        .await;
    let before = fleet.wait_for_placements(2).await;
    let version = async || {
        fleet
            .hub
            .field(
                "work.karmada.io/v1alpha2/resourcebindings/a-deployment",
                "/metadata/generation",
            )
            .await
    };
    let generation = version().await;

    assert_eq!(
        unplaced(
            &fleet
                .simulate(json!({"without": {"clusters": ["c0"]}}))
                .await
        ),
        [0]
    );
    let region = fleet.simulate(json!({"without": {"domains": [{"key": "topology.kubernetes.io/region", "value": "region-0"}]}})).await;
    // The second gets the room for five replicas that the first leaves.
    let short = replicas + 1 - 5;
    assert_eq!(unplaced(&region), [0, short]);
    let stuck = &region["workloads"][1];
    assert_eq!(
        (&stuck["reason"], &stuck["unplacedRequests"]["cpu"]),
        (&json!("Unschedulable"), &json!(short.to_string()))
    );
    assert_has(
        stuck["message"].as_str().unwrap(),
        &["No cluster has the capacity for", "insufficient cpu"],
    );
    assert_eq!(shares(&stuck["after"]), [("c2".to_owned(), 5)].into());
    assert_eq!(
        shares(&region["workloads"][0]["after"]),
        [("c2".to_owned(), replicas)].into()
    );
    assert_eq!(
        (fleet.placements().await, version().await),
        (before, generation),
        "a simulation writes nothing"
    );

    let printed = remote(&fleet.control_plane, "survivability")
        .await
        .unwrap_err();
    let words = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    let rows = [
        &format!(
            "region region-0 NO 2 {short} replica(s), cpu={short} Deployment default/b lacks {short}"
        ),
        "region region-1 yes 0",
        "cluster c0 yes 1",
        "provider sim NO 0",
    ];
    assert_has(&words, &rows);
    assert_has(
        &remote(&fleet.control_plane, "survivability --lose cluster")
            .await
            .unwrap(),
        &["survives each of 6 losses"],
    );

    fleet.agents[0].abort();
    fleet.agents[3].abort();
    eventually("as many replicas have moved as fit", ARRIVES, async || {
        let placements = fleet.placements().await;
        let bindings = fleet
            .hub
            .get("work.karmada.io/v1alpha2/resourcebindings")
            .await
            .to_string();
        let moved: i64 = placements
            .values()
            .filter_map(|shares| shares.get("c2"))
            .sum();
        (moved == replicas + 5 && bindings.contains("Unschedulable"))
            .then_some(())
            .ok_or(format!("{placements:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_only_what_they_may_read_and_mistakes_are_named() {
    let fleet = WireFleet::start(3, &[]).await;
    let (hub, divided) = (&fleet.hub, json!({"replicaScheduling": dynamic()}));
    fleet
        .put(&[deployment("web", 6, "1"), policy("web", &divided)])
        .await;
    fleet.wait_for_placements(1).await;
    hub.grant("alice", "view").await;
    let request = |spec: Value| {
        json!({"apiVersion": "placement.evenkeel.io/v1alpha1", "kind": "PlacementSimulation", "spec": spec}).to_string()
    };
    let ask = async |user: &str, spec: Value| {
        hub.try_with(&format!("--as={user} create -o json -f -"), &request(spec))
            .await
    };
    let status = async |user: &str| {
        serde_json::from_str::<Value>(
            &ask(user, json!({"without": {"clusters": ["c0"]}}))
                .await
                .stdout,
        )
        .unwrap()["status"]
            .take()
    };
    assert_eq!(
        status("bob").await,
        json!({"partial": true, "survives": "Unknown"})
    );
    let seen = status("alice").await;
    assert_eq!(
        (unplaced(&seen), &seen["clusters"], &seen["partial"]),
        (vec![2], &Value::Null, &json!(true))
    );
    assert_has(&seen.to_string(), &["ClusterLost", "It does not fail over"]);
    assert_has(
        &ask("bob", json!({"apply": [deployment("web", 1, "1")]}))
            .await
            .stderr,
        &["spec.apply[0]", "cannot get"],
    );

    let cron = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"}, "spec": {"schedule": "0 0 * * *",
        "jobTemplate": {"spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "app", "image": "app"}]}}}}}});
    let mut pinned = policy(
        "nightly",
        &json!({"clusterAffinity": {"clusterNames": ["c1"]}}),
    );
    pinned["spec"]["resourceSelectors"] = json!([{"apiVersion": "batch/v1", "kind": "CronJob"}]);
    fleet.put(&[cron, pinned]).await;
    fleet.wait_for_placements(2).await;
    assert_eq!(
        unplaced(
            &fleet
                .simulate(json!({"without": {"clusters": ["c1"]}}))
                .await
        ),
        [1, 2]
    );

    let mut elsewhere = [deployment("web", 3, "1"), policy("web", &divided)];
    for object in &mut elsewhere {
        object["metadata"]["namespace"] = "not-yet".into();
    }
    assert_eq!(
        shares(&fleet.simulate(json!({"apply": elsewhere})).await["workloads"][0]["after"]).len(),
        3
    );

    let object = |api_version: &str, kind: &str| json!({"apply": [{"apiVersion": api_version, "kind": kind, "metadata": {"name": "x"}, "dta": {}}]});
    for (spec, expected) in [
        (
            json!({}),
            "spec: Required value: set apply, without.clusters or without.domains",
        ),
        (
            json!({"without": {"cluster": ["c0"]}}),
            r#"unknown field "cluster""#,
        ),
        (
            json!({"without": {"clusters": "c0"}}),
            "spec.without.clusters",
        ),
        (
            json!({"without": {"clusters": ["c0", "c9"]}}),
            r#"spec.without.clusters[1]: Not found: "c9""#,
        ),
        (
            json!({"without": {"domains": [{"key": "zone", "value": "mars"}]}}),
            "no cluster has nodes in this domain",
        ),
        (
            json!({"without": {"domains": [{"key": "zone"}]}}),
            "spec.without.domains[0].value: Required",
        ),
        (
            json!({"apply": vec![json!({}); 201]}),
            "spec.apply: Too many: 201: must have at most 200",
        ),
        (json!({"apply": [5]}), "spec.apply[0].kind: Required"),
        (
            json!({"apply": [deployment("web", -1, "1")]}),
            "spec.apply[0]: Deployment.apps \"web\" is invalid: spec.replicas",
        ),
        (object("v1", "Widget"), "is not served in v1"),
        (object("v1", "ConfigMap"), r#"unknown field "dta""#),
        (
            object("policy.evenkeel.io/v1alpha1", "PlacementRestriction"),
            "cannot be assumed",
        ),
    ] {
        assert_has(
            &hub.try_with("create -f -", &request(spec)).await.stderr,
            &[expected],
        );
    }

    let loss =
        json!({"without": {"clusters": ["c0"]}, "apply": vec![deployment("web", 6, "1"); 200]});
    // On a busy machine, the requests of one burst may not overlap.
    let mut refusal = None;
    for _ in 0..10 {
        let answers = futures::future::join_all((0..12).map(|_| fleet.try_simulate(&loss))).await;
        assert!(answers.iter().any(Result::is_ok));
        refusal = answers.into_iter().find_map(Result::err);
        if refusal.is_some() {
            break;
        }
    }
    assert_has(
        &refusal.expect("a request was refused"),
        &["a user may have 2 simulations at once", "429"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_warns_of_what_moves_what_is_deleted_and_what_does_not_fit() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    let web = |replicas: u32| {
        manifest(
            &format!("replicas: {replicas}"),
            "containers: [{name: app, image: app, envFrom: [{configMapRef: {name: settings}}]}]",
        )
    };
    let placed_in = |clusters: &str| {
        policy_manifest(
            "PropagationPolicy",
            "p",
            "apps/v1/Deployment",
            clusters,
            DIVIDED,
            "propagateDeps: true",
        )
    };
    let dry_run = async |manifest: &str| {
        hub.run_with("apply --dry-run=server -f -", manifest)
            .await
            .replace(&fleet.members[0].namespace, "shop")
    };
    hub.run("create configmap settings").await;
    hub.apply(&web(4)).await;
    assert_has(
        &dry_run(&placed_in("m1, m2")).await,
        &[
            "Warning: Deployment shop/web would be placed in m1 (new, 2 replica(s)), m2 (new, 2 replica(s))",
        ],
    );
    hub.apply(&placed_in("m1, m2")).await;
    hub.run("rollout status deployment/web --timeout=60s").await;

    assert_eq!(
        dry_run(&web(4)).await + &dry_run(&web(4).replace("image: app", "image: app:2")).await,
        ""
    );
    let lines = [
        "Deployment shop/web would be deleted in m2",
        "ConfigMap shop/settings would be deleted in m2",
        "m1 (from 2 to 4 replica(s))",
    ];
    assert_has(&dry_run(&placed_in("m1")).await, &lines);
    assert_has(
        &dry_run(&web(100_000)).await,
        &["replica(s) that cannot be placed: The policy assigns more replicas than fit to m1, m2."],
    );
    let drain = r#"patch cluster m2 --dry-run=server --type=merge -p {"spec":{"taints":[{"key":"$KEY","effect":"NoExecute"}]}}"#;
    let drained = hub
        .run_with(
            &drain.replace("$KEY", evenkeel_shared::well_known::TAINT_DRAIN),
            "",
        )
        .await;
    assert_has(
        &drained.replace(&fleet.members[0].namespace, "shop"),
        &lines,
    );
    fleet.m[1].assert_stays(WEB, "/spec/replicas", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_in_several_zones_loses_only_the_nodes_of_one() {
    let fleet = WireFleet::start(1, FAILOVER).await;
    let zone = json!({"without": {"domains": [{"key": "zone", "value": "region-0a"}]}});
    assert_eq!(
        fleet.simulate(zone.clone()).await,
        json!({"clusters": [{"name": "c0"}], "survives": "Yes"})
    );
    let cell = |zone: &str, cpu: &str| json!({"name": zone, "labels": {"topology.kubernetes.io/zone": zone}, "nodes": 1, "ready": 1, "allocatable": {"cpu": cpu}});
    let topology = json!({"apiVersion": "topology.evenkeel.io/v1alpha1", "kind": "ClusterTopology", "metadata": {"name": "c0"},
        "spec": {"nodeLabels": ["topology.kubernetes.io/zone"], "cells": [cell("region-0a", "340"), cell("region-0b", "60")]}});
    fleet.put(&[topology]).await;
    eventually(
        "the pods' 100 cores do not fit into the smaller zone",
        ARRIVES,
        async || {
            let status = fleet.simulate(zone.clone()).await;
            let short = status["clusters"][0]["shortfall"]["cpu"]
                .as_str()
                .and_then(|cpu| cpu.parse::<evenkeel_shared::quantity::Quantity>().ok());
            short
                .is_some_and(|short| (40..=41).contains(&short.value()))
                .then_some(())
                .ok_or(status)
        },
    )
    .await;
    assert_has(
        &remote(&fleet.control_plane, "survivability --lose zone")
            .await
            .unwrap_err(),
        &["remaining nodes of cluster c0 lack cpu=", "1 of 2 losses"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_waits_for_quota_gets_what_another_one_frees() {
    let fleet = WireFleet::start(1, &[]).await;
    let quota = json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "FederatedResourceQuota",
        "metadata": {"name": "team"}, "spec": {"overall": {"cpu": "5"}}});
    fleet
        .put(&[quota, deployment("a", 4, "1"), policy("a", &json!({}))])
        .await;
    fleet.wait_for_placements(1).await;
    fleet
        .put(&[deployment("b", 3, "1"), policy("b", &json!({}))])
        .await;
    let waiting = "work.karmada.io/v1alpha2/resourcebindings/b-deployment";
    fleet
        .hub
        .wait_for_text(waiting, "blocked until it fits")
        .await;

    let status = fleet
        .simulate(json!({"apply": [deployment("a", 2, "1")]}))
        .await;
    assert_eq!(
        shares(&status["workloads"][1]["after"]),
        [("c0".to_owned(), 3)].into(),
        "{status}"
    );
}
