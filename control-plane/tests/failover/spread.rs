//! Tests rebalancing: it moves few replicas at a time, starts the new ones first, and terminates.

use evenkeel_propagation::failover::eviction::{Stage, What};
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

fn stages(world: &World) -> Vec<Stage> {
    let moves = world.moves.iter();
    moves
        .filter_map(|moved| match moved.what {
            What::Rebalance(stage) => Some(stage),
            _ => None,
        })
        .collect()
}

#[test]
fn replicas_go_back_to_a_region_that_recovered_and_then_rest() {
    let mut world = lopsided(&over_regions("OnViolation"));
    world.run(GRACE + 8 * MOVE);
    let [a, b] = world.regions();
    assert_eq!((a + b, (a - b).abs() <= 1), (8, true), "{a} and {b}");
    let told = stages(&world);
    let begun = told.iter().filter(|stage| **stage == Stage::Begun).count();
    let done = told.iter().filter(|stage| **stage == Stage::Done).count();
    assert!((3..=4).contains(&begun) && begun == done, "{told:?}");
    // Each move ended before the next one started.
    assert!(
        told.chunks(2)
            .all(|pair| pair == [Stage::Begun, Stage::Done]),
        "{told:?}"
    );
    world.run(20 * MOVE);
    assert_eq!(stages(&world), told, "rebalancing does not stop");
}

#[test]
fn a_policy_or_the_operator_can_say_that_nothing_moves() {
    let mut world = lopsided(&over_regions("Never"));
    world.run(GRACE + 8 * MOVE);
    assert_eq!(stages(&world), []);

    let mut world = lopsided(&over_regions("OnViolation"));
    world.rules.rebalance = None;
    world.run(GRACE + 8 * MOVE);
    assert_eq!(stages(&world), []);
}

#[test]
fn nothing_moves_while_too_many_clusters_are_silent() {
    let mut world = lopsided(&over_regions("OnViolation"));
    let before = stages(&world);
    // The two clusters with all replicas stay Ready. The control plane cannot know why the other two are unreachable.
    for at in [0, 2] {
        world.members[at].cut_until = world.now + 1000;
    }
    world.run(900);
    assert_eq!(stages(&world), before);
    world.run(200 + 8 * MOVE);
    let [a, b] = world.regions();
    assert!((a - b).abs() <= 1, "{a} and {b}");
}

#[test]
fn a_move_that_does_not_succeed_is_called_off_and_not_repeated() {
    let mut world = lopsided(&over_regions("OnViolation"));
    let until = world.now + 3000;
    for at in [0, 2] {
        world.members[at].broken_until = until;
    }
    world.run(2900);
    let told = stages(&world);
    assert!(
        told.ends_with(&[Stage::Begun, Stage::CalledOff]),
        "{told:?}"
    );
    let called_off = told
        .iter()
        .filter(|stage| **stage == Stage::CalledOff)
        .count();
    assert_eq!(called_off, 1, "{told:?}");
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
    assert_eq!(stages(&world), [Stage::Begun]);
    world.run(2);
    assert_eq!(stages(&world), [Stage::Begun, Stage::Done]);
}

#[test]
fn a_change_of_the_template_calls_a_move_off() {
    let mut world = moving();
    world.scale(4);
    world.run(1);
    assert_eq!(stages(&world).last(), Some(&Stage::CalledOff));
    assert_eq!(world.regions().iter().sum::<i32>(), 4);
    world.come_to_rest();
}

/// Runs the fault schedules with a topology spread policy, whose constraints must be satisfied at the end.
#[test]
fn whatever_happens_the_spread_is_restored() {
    let spec = over_regions("OnViolation");
    for number in 0..150 {
        let world = run_with(number, Some(&spec));
        let [a, b] = world.regions();
        if (a - b).abs() > 1 {
            world.panic(&format!("{a} replicas in one region and {b} in the other"));
        }
    }
}
