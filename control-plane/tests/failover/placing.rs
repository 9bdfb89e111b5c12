//! Regression tests for placement, most of them for problems that users reported in Karmada's issue tracker.

use evenkeel_planner::input::failover::FailoverRules;
use evenkeel_shared::{policy::PropagationSpec, validate, well_known};
use k8s_openapi::{api::core::v1::Taint, apimachinery::pkg::apis::meta::v1::Time};
use serde_json::{Value, json};

use crate::failover::world::{GRACE, RULES, START, World};

/// Returns the paths of a policy's validation errors.
fn rejected(spec: &Value) -> Vec<String> {
    let mut spec = spec.clone();
    spec["resourceSelectors"] = json!([{"apiVersion": "apps/v1", "kind": "Deployment"}]);
    let spec: PropagationSpec = serde_json::from_value(spec).unwrap();
    let errors = validate::propagation_policy(&spec, "shop");
    errors.into_iter().map(|error| error.path).collect()
}

fn by_weight(weights: &[i64]) -> Value {
    let weights: Vec<Value> = (0..)
        .zip(weights)
        .map(|(at, weight)| {
            let cluster = format!("m{at}");
            json!({"targetCluster": {"clusterNames": [cluster]}, "weight": weight})
        })
        .collect();
    json!({"placement": {"replicaScheduling": {"replicaSchedulingType": "Divided",
        "replicaDivisionPreference": "Weighted", "weightPreference": {"staticWeightList": weights}}}})
}

fn replace(world: &mut World, spec: &Value) {
    world.claim.spec = serde_json::from_value(spec.clone()).unwrap();
    world.dirty = true;
}

/// With failover disabled, a cluster that is not Ready must keep its workloads (Karmada issue 5375), and the condition must say
/// why nothing moves (issues 6925 and 2096).
#[test]
fn disabled_failover_evicts_nothing_and_the_condition_says_so() {
    let spec = json!({
        "placement": {"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]},
    });
    let mut world = World::new(3, 2, &spec);
    world.rules = FailoverRules::default();
    world.dirty = true;
    world.members[0].dead_until = world.now + 3000;
    world.run(2000);
    assert_eq!(world.placement(), ["m0"]);
    assert!(world.works.keys().eq(["m0"]));
    assert_eq!(world.eviction_history(), Vec::<String>::new());
    let (_, message) = world.scheduled();
    assert!(message.contains("--failover"), "{message}");
}

/// Karmada issue 7458: application failover must not be silently disabled when `propagateDeps` is false.
#[test]
fn application_failover_requires_propagate_deps() {
    let failover = json!({"application": {"decisionConditions": {"tolerationSeconds": 30}}});
    let mut spec = json!({"placement": {}, "failover": failover});
    assert_eq!(rejected(&spec), ["spec.propagateDeps"]);
    spec["propagateDeps"] = true.into();
    assert_eq!(rejected(&spec), Vec::<String>::new());
}

/// When a cluster joins a divided placement, the others must not scale down before its replicas run.
#[test]
fn a_share_shrinks_only_as_far_as_replicas_run_elsewhere() {
    let requested = |world: &World| -> Vec<i64> {
        let manifests = world
            .works
            .values()
            .map(|work| &work.spec.workload.manifests[0]);
        let replicas = manifests.map(|manifest| manifest["spec"]["replicas"].as_i64().unwrap());
        replicas.collect()
    };
    for heals in [true, false] {
        let mut world = World::new(3, 10, &by_weight(&[1, 1]));
        world.run(3 * START);
        assert_eq!(requested(&world), [5, 5]);
        world.members[2].broken_until = u64::MAX;
        replace(&mut world, &by_weight(&[1, 1, 1]));
        world.run(4 * START);
        let placed = world.shares();
        assert_eq!(placed.iter().sum::<i32>(), 10, "the final shares");
        assert_eq!(requested(&world), [5, 5, i64::from(placed[2])]);
        if heals {
            world.members[2].broken_until = world.now;
            world.run(4 * START);
        } else {
            world.run(RULES.timeout.unsigned_abs());
        }
        let mut placed: Vec<i64> = placed.into_iter().map(i64::from).collect();
        if !heals {
            placed[..2].fill(5);
        }
        assert_eq!(requested(&world), placed, "heals: {heals}");
    }
}

/// Karmada issue 7109: a scale-down must not assign replicas to clusters that are not eligible any more.
#[test]
fn fewer_replicas_are_placed_among_candidates_only() {
    let among = |names: &[&str]| {
        json!({"placement": {"clusterAffinity": {"clusterNames": names}, "replicaScheduling": {
            "replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted",
            "weightPreference": {"dynamicWeight": "AvailableReplicas"}}}})
    };
    let mut world = World::new(3, 9, &among(&["m0", "m1", "m2"]));
    assert_eq!(world.placement(), ["m0", "m1", "m2"]);
    replace(&mut world, &among(&["m1", "m2"]));
    world.scale(4);
    world.run(2 * START);
    assert_eq!(world.placement(), ["m1", "m2"]);
    assert_eq!(world.shares().iter().sum::<i32>(), 4);
}

/// Karmada issues 6735 and 6793: adding a replica must not lower any cluster's share.
#[test]
fn more_replicas_lower_no_share() {
    let mut world = World::new(3, 1, &by_weight(&[6, 6, 2]));
    let mut before = [0; 3];
    for replicas in 1..40 {
        world.scale(replicas);
        world.run(2);
        let mut after = [0; 3];
        for (name, share) in world.placement().iter().zip(world.shares()) {
            after[name[1..].parse::<usize>().unwrap()] = share;
        }
        assert_eq!(i64::from(after.iter().sum::<i32>()), replicas);
        let grew = after
            .iter()
            .zip(before)
            .all(|(after, before)| *after >= before);
        assert!(grew, "{before:?}, then {after:?}");
        before = after;
    }
}

/// Karmada issue 4220: the remainder of a division must not go to the same cluster for every workload.
#[test]
fn the_remainder_does_not_always_go_to_the_same_cluster() {
    let mut first = 0;
    for number in 0..20 {
        let world = World::with_uid(&format!("t-{number}"), 3, 4, &by_weight(&[1, 1, 1]));
        assert_eq!(world.shares().iter().sum::<i32>(), 4);
        first += usize::from(world.shares()[0] == 2);
    }
    assert!((4..=16).contains(&first), "{first} of 20");
}

/// An unset `maxGroups` (Karmada issue 4617) and `spreadByLabel` (issue 3187) are accepted, so they must be schedulable.
#[test]
fn accepted_spread_constraints_are_schedulable() {
    let spread = |one: Value| json!({"placement": {"spreadConstraints": [one]}});
    let world = World::new(
        4,
        1,
        &spread(json!({"spreadByField": "cluster", "minGroups": 2})),
    );
    assert_eq!(world.placement(), ["m0", "m1", "m2", "m3"]);
    let by_label = spread(
        json!({"spreadByLabel": crate::failover::world::ROW, "minGroups": 1, "maxGroups": 1}),
    );
    assert_eq!(rejected(&by_label), Vec::<String>::new());
    let world = World::new(4, 1, &by_label);
    let rows: Vec<bool> = world
        .placement()
        .iter()
        .map(|name| name == "m0" || name == "m2")
        .collect();
    assert!(
        !rows.is_empty() && rows.iter().all(|row| *row == rows[0]),
        "{:?}",
        world.placement()
    );
}

/// A scale-up must not exceed `maxGroups` (Karmada issue 1323), and a field must not be constrained twice (issue 3356).
#[test]
fn max_groups_holds_for_any_replica_count() {
    let one = json!({"spreadByField": "cluster", "minGroups": 1, "maxGroups": 2});
    let mut spec = json!({"placement": {"spreadConstraints": [one],
        "replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}}});
    let mut world = World::new(4, 500, &spec);
    for replicas in [900, 1100, 1900, 2500] {
        world.scale(replicas);
        world.run(2 * START);
        assert!(
            world.placement().len() <= 2,
            "{replicas}: {:?}",
            world.placement()
        );
        // Each member can run 1,000 pods.
        let placed: i32 = world.shares().iter().sum();
        assert_eq!(i64::from(placed), replicas.min(2000));
    }
    spec["placement"]["spreadConstraints"] = json!([one, one]);
    assert_ne!(rejected(&spec), Vec::<String>::new());
}

/// A region without capacity must not cause a division by zero (Karmada issues 7154 and 7237), and a workload that cannot be
/// placed must show the cause (issue 5241).
#[test]
fn regions_without_capacity_are_reported_as_unschedulable() {
    let spec = json!({"placement": {"spreadConstraints": [
        {"spreadByField": "region", "minGroups": 2, "maxGroups": 2},
        {"spreadByField": "cluster", "minGroups": 2, "maxGroups": 4}],
        "replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}}});
    let world = World::new(4, 100_000, &spec);
    assert_eq!(world.shares(), [1000; 4]);
    let (scheduled, message) = world.scheduled();
    assert_eq!(scheduled, "False");
    assert!(message.contains("96000 more do not fit"), "{message}");
}

/// Users must be able to move a workload back after a recovery (Karmada issues 1189 and 5206), and that rescheduling must start
/// at the first affinity term (issues 5070, 5172 and 7717).
#[test]
fn rescheduling_moves_a_workload_back_gracefully() {
    let spec = json!({"placement": {"clusterAffinities": [
        {"affinityName": "first", "clusterNames": ["m0"]},
        {"affinityName": "backup", "clusterNames": ["m1", "m2"]}],
        "spreadConstraints": [{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]}});
    let mut world = World::new(4, 1, &spec);
    assert_eq!(world.placement(), ["m0"]);
    world.members[0].dead_until = world.now + 500;
    world.run(500 + 2 * GRACE);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(
        world.members_with_object(),
        ["m1"],
        "it does not go back by itself"
    );
    let requested = Time(world.wall());
    let binding = world.binding.as_mut().unwrap();
    binding.spec.reschedule_triggered_at = Some(requested);
    world.dirty = true;
    world.run(START - 2);
    assert_eq!(world.placement(), ["m0"]);
    assert_eq!(world.members_with_object(), ["m0", "m1"]);
    world.run(2 * START);
    assert_eq!(world.members_with_object(), ["m0"]);
}

/// When a cluster that already runs the workload takes over more replicas, its earlier healthy status must not end the eviction
/// before the additional replicas run.
#[test]
fn evicted_replicas_run_elsewhere_before_they_are_deleted() {
    let spec = json!({"placement": {"topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "topology.evenkeel.io/cluster", "whenUnsatisfiable": "ScheduleAnyway"}]}});
    let mut world = World::new(2, 8, &spec);
    assert_eq!(world.shares(), [4, 4]);
    world.members[0].taints.push(Taint {
        key: "drain".into(),
        effect: well_known::NO_EXECUTE.into(),
        ..Taint::default()
    });
    world.dirty = true;
    world.run(START - 2);
    assert_eq!(
        (world.shares(), world.members_with_object().len()),
        (vec![8], 2)
    );
    world.run(START);
    assert_eq!(world.members_with_object(), ["m1"]);
}
