//! Random changes and losses are first simulated and then really made. The real placements must become the predicted ones.
//!
//! `EVENKEEL_SCHEDULES` sets the number of fleets.

use std::time::Duration;

use evenkeel_tests::harness::{eventually, throughout};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use super::{FAILOVER, Placements, WireFleet, deployment, dynamic, name_of, shares};
use crate::e2e::{ARRIVES, placement::policy};

const CLUSTERS: usize = 9;
const WORKLOADS: usize = 5;
const STEPS: usize = 25;
/// More replicas than the fleet has capacity for.
const HUGE: i64 = 1_000_000;

/// Returns a random placement. Only that of `w0` depends on free capacity, because the order in which several such workloads are
/// scheduled is a race in the real control plane.
fn placement(rng: &mut SmallRng, workload: usize) -> Value {
    let names: Vec<_> = (0..CLUSTERS)
        .filter(|_| rng.random_ratio(2, 3))
        .map(|index| format!("c{index}"))
        .collect();
    let mut placement = match rng.random_range(0..3) {
        0 => json!({"clusterAffinity": {"clusterNames": names}}),
        1 => {
            json!({"clusterAffinity": {"labelSelector": {"matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["edge"]}]}}})
        }
        _ => json!({}),
    };
    let weights: Vec<_> = names.iter().map(|name| json!({"targetCluster": {"clusterNames": [name]}, "weight": rng.random_range(1..4)})).collect();
    match (workload, rng.random_range(0..3)) {
        (0, 0) => placement["replicaScheduling"] = dynamic(),
        (0, 1) => {
            placement["replicaScheduling"] = json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"});
        }
        (0, _) => {
            placement["topologySpreadConstraints"] = json!([{"maxSkew": 1, "topologyKey": "topology.kubernetes.io/region", "whenUnsatisfiable": "DoNotSchedule"}]);
        }
        (_, 0) => {}
        _ => {
            placement["replicaScheduling"] = json!({"replicaSchedulingType": "Divided", "weightPreference": {"staticWeightList": weights}});
        }
    }
    placement
}

/// Returns a random Deployment. That of `w0` is sometimes too large for the fleet.
fn workload(rng: &mut SmallRng, index: usize) -> Value {
    let is_huge = index == 0 && rng.random_ratio(1, 4);
    deployment(
        &format!("w{index}"),
        if is_huge {
            HUGE
        } else {
            rng.random_range(1..40)
        },
        "100m",
    )
}

/// Applies a simulation's outcome to the expected placements. Returns the number of changes.
fn predict(expected: &mut Placements, status: &Value) -> usize {
    let workloads = status["workloads"].as_array().cloned().unwrap_or_default();
    for workload in &workloads {
        let (name, after) = (name_of(&workload["resource"]), shares(&workload["after"]));
        assert_eq!(
            expected.remove(&name).unwrap_or_default(),
            shares(&workload["before"]),
            "{name}"
        );
        expected.extend((!after.is_empty()).then_some((name, after)));
    }
    workloads
        .iter()
        .filter(|workload| workload["before"] != workload["after"])
        .count()
}

/// Waits for the predicted placements. If others have moved too, `w0` has raced with them, and only its total is compared.
async fn compare(fleet: &WireFleet, expected: &mut Placements, changes: usize, what: &str) {
    let comparable = |placements: &Placements| {
        let mut placements = placements.clone();
        let raced = placements
            .remove_entry("Deployment/w0")
            .map(|(name, shares)| {
                (
                    name,
                    if changes > 1 {
                        [(String::new(), shares.values().sum())].into()
                    } else {
                        shares
                    },
                )
            });
        placements.extend(raced);
        placements
    };
    eventually(what, ARRIVES, async || {
        let real = fleet.placements().await;
        if comparable(&real) == comparable(expected) {
            Ok(())
        } else {
            Err(format!("real {real:?}\npredicted {expected:?}"))
        }
    })
    .await;
    let mut reconciles = -1.0;
    while std::mem::replace(
        &mut reconciles,
        fleet
            .control_plane
            .metric("evenkeel_propagation_turns_total")
            .await,
    ) < reconciles
    {
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    let real = fleet.placements().await;
    assert_eq!(comparable(&real), comparable(expected), "{what}");
    *expected = real;
}

/// Simulates a change, makes it, and compares the placements. Returns the number of workloads that it moves.
async fn change(fleet: &WireFleet, expected: &mut Placements, object: Value, what: &str) -> usize {
    let changes = predict(expected, &fleet.simulate(json!({"apply": [object]})).await);
    fleet.put(std::slice::from_ref(&object)).await;
    compare(fleet, expected, changes, &format!("{what}: {object}")).await;
    changes
}

/// Scales `w0` down if it takes all free capacity and a change of the clusters also moves other workloads. The real control plane
/// schedules them in no fixed order, and `w0` keeps any gap that it finds first, so not even its total would be defined.
async fn avoid_race(fleet: &WireFleet, expected: &mut Placements, spec: &Value, what: &str) {
    let status = fleet.simulate(spec.clone()).await;
    let others_move = status["workloads"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|workload| {
            workload["resource"]["name"] != "w0" && workload["before"] != workload["after"]
        });
    let w0 = fleet
        .hub
        .get("/apps/v1/namespaces/default/deployments/w0")
        .await;
    if others_move && w0["spec"]["replicas"] == HUGE {
        change(fleet, expected, deployment("w0", 20, "100m"), what).await;
    }
}

async fn run(seed: u64) -> usize {
    let (fleet, mut rng) = (
        WireFleet::start(CLUSTERS, FAILOVER).await,
        SmallRng::seed_from_u64(seed),
    );
    // The scheduler breaks ties by UID, which an object gets when it is really created.
    let first: Vec<_> = (0..WORKLOADS)
        .map(|index| workload(&mut rng, index))
        .collect();
    fleet.put(&first).await;
    let (mut expected, mut total) = (Placements::new(), 0);
    for step in 0..STEPS {
        let index = if step < WORKLOADS {
            step
        } else {
            rng.random_range(0..WORKLOADS)
        };
        let object = match rng.random_range(0..if step < WORKLOADS { 1 } else { 5 }) {
            0 | 1 => policy(&format!("w{index}"), &placement(&mut rng, index)),
            2 | 3 => workload(&mut rng, index),
            _ => {
                let mut cluster = fleet
                    .hub
                    .get(&format!(
                        "/cluster.karmada.io/v1alpha1/clusters/c{}",
                        rng.random_range(0..CLUSTERS)
                    ))
                    .await;
                cluster["metadata"] = json!({"name": cluster["metadata"]["name"], "labels": {"tier": if rng.random() { "edge" } else { "core" }}});
                cluster
            }
        };
        let what = format!("seed {seed}, step {step}");
        if object["kind"] == "Cluster" {
            avoid_race(&fleet, &mut expected, &json!({"apply": [object]}), &what).await;
        }
        total += change(&fleet, &mut expected, object, &what).await;
    }
    let region = rng.random_range(0..3);
    let loss =
        json!({"without": {"domains": [{"key": "region", "value": format!("region-{region}")}]}});
    avoid_race(&fleet, &mut expected, &loss, &format!("seed {seed}")).await;
    let status = fleet.simulate(loss.clone()).await;
    let short = json!({"without": loss["without"], "omitUnharmed": true});
    assert_eq!(
        fleet.simulate(short).await["causes"],
        status["causes"],
        "seed {seed}"
    );
    let changes = predict(&mut expected, &status);
    fleet
        .agents
        .iter()
        .skip(region)
        .step_by(3)
        .for_each(tokio::task::AbortHandle::abort);
    for index in (region..CLUSTERS).step_by(3) {
        fleet
            .control_plane
            .wait_for_ready_status(&format!("c{index}"), "Unknown", ARRIVES)
            .await;
    }
    // The clusters fail one after another, so the replicas are divided more than once, and may be rounded differently.
    let outline = |placements: &Placements| {
        let is_lost = |cluster: &&String| cluster[1..].parse::<usize>().unwrap() % 3 == region;
        let of = |shares: &std::collections::BTreeMap<String, i64>| {
            (
                shares.values().sum::<i64>(),
                shares.keys().filter(is_lost).count(),
            )
        };
        placements
            .iter()
            .map(|(name, shares)| (name.clone(), of(shares)))
            .collect::<Vec<_>>()
    };
    let check = async || {
        let real = fleet.placements().await;
        if outline(&real) == outline(&expected) {
            Ok(())
        } else {
            Err(format!("seed {seed}: real {real:?}\npredicted {status}"))
        }
    };
    eventually("the loss has the predicted effect", ARRIVES, &check).await;
    throughout("nothing else moves", Duration::from_secs(2), &check).await;
    total + changes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_predicts_what_really_happens() {
    let fleets = std::env::var("EVENKEEL_SCHEDULES").map_or(3, |text| text.parse().unwrap());
    for seeds in (0..fleets).collect::<Vec<_>>().chunks(3) {
        let changes = futures::future::join_all(seeds.iter().copied().map(run)).await;
        assert!(
            changes.iter().all(|changes| *changes >= STEPS / 2),
            "too few changes: {changes:?}"
        );
    }
}
