//! Tests rebalancing: it moves few replicas at a time, starts the new ones first, and terminates.

use evenkeel_planner::output::{RebalanceStage, Transition};
use evenkeel_shared::well_known;
use k8s_openapi::api::core::v1::Taint;
use serde_json::{Value, json};

use crate::failover::{
    schedules::run_with,
    world::{GRACE, START, World},
};

/// The maximum duration of one move, in seconds.
const MOVE: u64 = 40 + 4 * START;

fn over_regions(rebalance: &str) -> Value {
    json!({"placement": {"rebalance": rebalance, "topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/region", "whenUnsatisfiable": "DoNotSchedule"},
        {"maxSkew": 2, "topologyKey": "topology.evenkeel.io/cluster", "whenUnsatisfiable": "ScheduleAnyway"}]}})
}

/// Returns a world with all eight replicas in one of two regions, after the other was drained and its taints were removed.
fn lopsided(spec: &Value) -> World {
    let mut world = World::new(4, 8, spec);
    assert_eq!(world.regions(), [4, 4]);
    let drain = Taint {
        key: "drain".into(),
        effect: well_known::NO_EXECUTE.into(),
        ..Taint::default()
    };
    for at in [0, 2] {
        world.members[at].taints.push(drain.clone());
    }
    world.dirty = true;
    world.run(6 * START);
    assert_eq!((world.regions(), world.tasks().len()), ([0, 8], 0));
    for at in [0, 2] {
        world.members[at].taints.retain(|taint| *taint != drain);
    }
    world.dirty = true;
    world
}

fn stages(world: &World) -> Vec<RebalanceStage> {
    let moves = world.moves.iter();
    moves
        .filter_map(|moved| match moved.transition {
            Transition::Rebalance(stage) => Some(stage),
            _ => None,
        })
        .collect()
}

#[test]
fn replicas_return_to_a_recovered_region_and_stay() {
    let mut world = lopsided(&over_regions("OnViolation"));
    world.run(GRACE + 8 * MOVE);
    let [a, b] = world.regions();
    assert_eq!((a + b, (a - b).abs() <= 1), (8, true), "{a} and {b}");
    let recorded = stages(&world);
    let started = recorded
        .iter()
        .filter(|stage| **stage == RebalanceStage::Started)
        .count();
    let done = recorded
        .iter()
        .filter(|stage| **stage == RebalanceStage::Done)
        .count();
    assert!(
        (3..=4).contains(&started) && started == done,
        "{recorded:?}"
    );
    // Each move ended before the next one started.
    assert!(
        recorded
            .chunks(2)
            .all(|pair| pair == [RebalanceStage::Started, RebalanceStage::Done]),
        "{recorded:?}"
    );
    world.run(20 * MOVE);
    assert_eq!(stages(&world), recorded, "rebalancing does not stop");
}

#[test]
fn a_policy_or_a_flag_disables_rebalancing() {
    let mut world = lopsided(&over_regions("Never"));
    world.run(GRACE + 8 * MOVE);
    assert_eq!(stages(&world), []);

    let mut world = lopsided(&over_regions("OnViolation"));
    world.rules.rebalance = None;
    world.run(GRACE + 8 * MOVE);
    assert_eq!(stages(&world), []);
}

#[test]
fn an_unhealthy_fleet_pauses_rebalancing() {
    let mut world = lopsided(&over_regions("OnViolation"));
    let before = stages(&world);
    // The two clusters with all replicas stay Ready. The control plane cannot know why the other two are unreachable.
    for at in [0, 2] {
        world.members[at].partitioned_until = world.now + 1000;
    }
    world.run(900);
    assert_eq!(stages(&world), before);
    world.run(200 + 8 * MOVE);
    let [a, b] = world.regions();
    assert!((a - b).abs() <= 1, "{a} and {b}");
}

#[test]
fn a_failed_move_is_cancelled_and_not_repeated() {
    let mut world = lopsided(&over_regions("OnViolation"));
    let until = world.now + 3000;
    for at in [0, 2] {
        world.members[at].broken_until = until;
    }
    world.run(2900);
    let recorded = stages(&world);
    assert!(
        recorded.ends_with(&[RebalanceStage::Started, RebalanceStage::Cancelled]),
        "{recorded:?}"
    );
    let cancelled = recorded
        .iter()
        .filter(|stage| **stage == RebalanceStage::Cancelled)
        .count();
    assert_eq!(cancelled, 1, "{recorded:?}");
    assert!(!world.rebalances());
    assert_eq!(world.regions().iter().sum::<i32>(), 8);
}

#[test]
fn a_clock_that_is_set_back_delays_nothing_for_long() {
    let mut world = lopsided(&over_regions("OnViolation"));
    world.run(GRACE + START);
    world.skew = -100_000;
    world.run(GRACE + 8 * MOVE);
    let [a, b] = world.regions();
    assert!((a - b).abs() <= 1, "{a} and {b}");
}

/// Returns a world in which the first move has just started.
fn moving() -> World {
    let mut world = lopsided(&over_regions("OnViolation"));
    while !world.rebalances() {
        world.tick();
        assert!(world.now < 10_000, "rebalancing never starts");
    }
    world
}

#[test]
fn a_move_to_a_cluster_that_just_joined_ends_when_its_report_counts() {
    let mut world = moving();
    for at in [0, 2] {
        world.members[at].ready_since = world.now;
    }
    world.run(GRACE - 1);
    assert_eq!(stages(&world), [RebalanceStage::Started]);
    world.run(2);
    assert_eq!(
        stages(&world),
        [RebalanceStage::Started, RebalanceStage::Done]
    );
}

#[test]
fn a_move_to_a_lost_cluster_is_cancelled_although_evictions_are_on_hold() {
    let mut world = moving();
    for at in 0..3 {
        world.members[at].partitioned_until = world.now + 1000;
    }
    world.run(900);
    assert_eq!(stages(&world).last(), Some(&RebalanceStage::Cancelled));
    // The source is lost too, and gains nothing.
    assert_eq!(world.regions(), [1, 7]);
}

#[test]
fn a_template_change_cancels_a_move() {
    let mut world = moving();
    world.scale(4);
    world.run(1);
    assert_eq!(stages(&world).last(), Some(&RebalanceStage::Cancelled));
    assert_eq!(world.regions().iter().sum::<i32>(), 4);
    world.converge();
}

/// Runs the fault schedules with a topology spread policy, whose constraints must be satisfied at the end.
#[test]
fn the_spread_is_restored_after_random_faults() {
    let spec = over_regions("OnViolation");
    for number in 0..150 {
        let world = run_with(number, Some(&spec));
        let [a, b] = world.regions();
        if (a - b).abs() > 1 {
            world.panic(&format!("{a} replicas in one region and {b} in the other"));
        }
    }
}
