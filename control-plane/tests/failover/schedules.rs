//! Seeded fault schedules: cluster failures, partitions, restarts, late reports, flapping, policy edits and clock jumps.
//! The simulation checks continuously that:
//!
//! 1. no workload loses its last healthy member object,
//! 2. a member object is never deleted or left behind without a Work that says so,
//! 3. the fleet never has more replicas than the template's, plus those that are being evicted or handed over,
//! 4. a running workload never gets an empty placement.
//!
//! After the faults end, the workload must run in exactly the clusters of its placement.
//!
//! `EVENKEEL_SCHEDULES` sets the number of schedules. `EVENKEEL_SCHEDULE` runs a single one by its number.

use serde_json::{Value, json};

use crate::failover::world::{MAX_REPORT_DELAY, World};

const SCHEDULES: u64 = 250;

/// A reproducible random number generator (splitmix64).
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    fn at(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).unwrap()
    }

    /// Returns a duration in seconds: short, around or above the heartbeat grace period, or long.
    fn duration(&mut self) -> u64 {
        match self.below(3) {
            0 => 1 + self.below(30),
            1 => 30 + self.below(120),
            _ => 150 + self.below(900),
        }
    }
}

/// Returns a random policy, with or without application failover.
fn policy(rng: &mut Rng) -> Value {
    let placement = match rng.below(6) {
        0 => {
            json!({"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]})
        }
        1 => {
            json!({"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]})
        }
        2 => {
            json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}})
        }
        3 => {
            json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted",
            "weightPreference": {"dynamicWeight": "AvailableReplicas"}}})
        }
        4 => {
            json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}})
        }
        _ => json!({"topologySpreadConstraints": [
            {"maxSkew": 1, "topologyKey": "topology.evenkeel.io/cluster", "whenUnsatisfiable": "ScheduleAnyway"}]}),
    };
    let mut spec = json!({"placement": placement});
    if rng.below(2) == 0 {
        spec["propagateDeps"] = true.into();
        spec["failover"] =
            json!({"application": {"decisionConditions": {"tolerationSeconds": 60}}});
    }
    spec
}

/// Returns a random placement for a policy edit: some members by name, or another division strategy.
fn edit(rng: &mut Rng, members: usize) -> Value {
    let mut placement = policy(rng)["placement"].clone();
    if rng.below(3) > 0 {
        let first = rng.at(members);
        let count = 1 + rng.at(members);
        let names: Vec<String> = (first..first + count)
            .map(|at| format!("m{}", at % members))
            .collect();
        placement = json!({"clusterAffinity": {"clusterNames": names}});
    }
    placement
}

fn run(number: u64) {
    run_schedule(number, None, false);
}

/// Runs a schedule with the given policy instead of a random one.
pub fn run_with(number: u64, spec: Option<&Value>) -> World {
    run_schedule(number, spec, false)
}

/// Runs one schedule. With `edits`, it also edits the policy and sets the clock.
fn run_schedule(number: u64, spec: Option<&Value>, edits: bool) -> World {
    let mut rng = Rng(number);
    let members = 3 + rng.at(4);
    let drawn = policy(&mut rng);
    let spec = spec.cloned().unwrap_or(drawn);
    let replicas = 1 + i64::try_from(rng.below(8)).unwrap();
    let mut world = World::new(members, replicas, &spec);
    world.log_line(format!(
        "schedule {number}: {members} members, {replicas} replicas, {spec}"
    ));
    for _ in 0..4 + rng.below(14) {
        let at = rng.at(members);
        let until = world.now + rng.duration();
        match rng.below(if edits { 14 } else { 10 }) {
            0..=2 => {
                world.log_line(format!("m{at} dies until {until}"));
                world.members[at].dead_until = until;
            }
            3 | 4 => {
                world.log_line(format!("m{at} is cut off until {until}"));
                world.members[at].partitioned_until = until;
            }
            5 | 6 => {
                world.log_line(format!("the application fails in m{at} until {until}"));
                world.members[at].broken_until = until;
            }
            7 => {
                world.log_line(format!("the control plane is down until {until}"));
                world.down_until = until;
            }
            8 => world.dies_after = Some(u32::try_from(rng.below(4)).unwrap()),
            10 => {
                world.skew += i64::try_from(rng.duration()).unwrap() * 8 - 4000;
                world.log_line(format!(
                    "the clock is set, {}s from where it began",
                    world.skew
                ));
                world.dirty = true;
            }
            11.. => {
                let placement = edit(&mut rng, members);
                world.log_line(format!("the policy asks for {placement}"));
                world.claim.spec.placement = serde_json::from_value(placement).unwrap();
                world.dirty = true;
            }
            _ => {
                world.report_delay = rng.below(MAX_REPORT_DELAY);
                let replicas = 1 + i64::try_from(rng.below(8)).unwrap();
                world.log_line(format!(
                    "{replicas} replicas, reports are {}s late",
                    world.report_delay
                ));
                world.scale(replicas);
            }
        }
        let pause = rng.duration() / 2;
        world.run(pause);
    }
    // All disturbances end.
    let ends = world.members.iter().map(|member| {
        member
            .dead_until
            .max(member.partitioned_until)
            .max(member.broken_until)
    });
    let last = ends.chain([world.down_until]).max().unwrap();
    world.run(last.saturating_sub(world.now));
    world.converge();
    world
}

/// A placement change right after a restart, before any heartbeat has arrived, must not delete the only member object.
#[test]
fn a_restart_deletes_no_healthy_object() {
    run(1120);
}

/// Runs the schedule that `EVENKEEL_SCHEDULE` names, or else the configured number of schedules.
fn for_each_schedule(run: impl Fn(u64)) {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse::<u64>().ok())
    };
    if let Some(one) = number("EVENKEEL_SCHEDULE") {
        run(one);
        return;
    }
    for one in 0..number("EVENKEEL_SCHEDULES").unwrap_or(SCHEDULES) {
        run(one);
    }
}

#[test]
fn invariants_hold_under_random_faults() {
    for_each_schedule(run);
}

#[test]
fn invariants_hold_under_policy_edits_and_clock_jumps() {
    for_each_schedule(|number| {
        run_schedule(number, None, true);
    });
}

/// An agent's reports must stay in order when their delay shrinks. Otherwise an old report would stay in effect forever.
#[test]
fn an_agents_reports_arrive_in_order() {
    run(505);
}

/// Right after a restart, an old Unhealthy report must not count as the current health.
#[test]
fn a_stale_report_deletes_nothing_after_a_restart() {
    run(1390);
}

/// In these schedules a backoff ends long after the last fault.
#[test]
fn a_workload_settles_after_its_return_to_a_cluster_in_which_it_failed() {
    run(997);
    run_schedule(745, None, true);
}
