//! A property test of the monitor's rules in simulated time. Agents crash, are partitioned, restart and step their clocks, and
//! the control plane is paused and restarted. Two invariants hold in every schedule:
//!
//! 1. A cluster is Unknown after grace + period + 1 s of control plane run time without a heartbeat. The same holds, with the
//!    startup grace, for a cluster that has posted no status. While every tick is late, this may take 50% longer.
//! 2. A cluster with a heartbeat within the grace period is never set to Unknown. Each pause adds at most one tick plus the
//!    tolerance to its heartbeat age.

use std::{sync::Arc, time::Duration};

use evenkeel_control_plane_common::cache::readiness::{HealthState, Mode, Ready};
use jiff::Timestamp;
use proptest::{
    prelude::*,
    test_runner::{Config, RngSeed, TestRunner},
};

use super::{
    evaluate::MonitorConfig,
    tracker::{HeartbeatTracker, MAX_CONSECUTIVE_PAUSES, TOLERANCE},
};

/// The simulation's time step, in milliseconds.
const STEP_MS: u64 = 250;
const MONITOR_TICK: Duration = Duration::from_millis(500);
/// The milliseconds between two ticks of an overloaded monitor. In the long run, each counts as 1.5 s.
const SLOW_TICK_MS: u64 = 2_250;
const CLUSTERS: usize = 3;
const CONFIG: MonitorConfig = MonitorConfig {
    period: Duration::from_secs(5),
    grace: Duration::from_secs(40),
    startup_grace: Duration::from_mins(1),
};

#[derive(Clone, Debug)]
enum Disturbance {
    /// The agent is down for `lasts` milliseconds.
    Crash { cluster: usize, lasts: u64 },
    /// The agent's requests are lost.
    Partition { cluster: usize, lasts: u64 },
    /// The agent's clock jumps, and so does the time that it writes into its Lease.
    ClockStep { cluster: usize },
    /// The agent posts a status of True or False.
    Status { cluster: usize, ready: bool },
    /// The control plane is suspended and then resumes, like a stopped process or a stalled machine.
    Pause { lasts: u64 },
    /// The control plane is down and then starts with empty memory.
    Restart { lasts: u64 },
    /// The cluster is registered again under the same name.
    Replaced { cluster: usize },
    /// The agent renews its Lease but posts no status.
    NoStatus { cluster: usize, lasts: u64 },
    /// Every tick of the monitor is late.
    Slow { lasts: u64 },
}

fn disturbance() -> impl Strategy<Value = (u64, Disturbance)> {
    let cluster = 0..CLUSTERS;
    let lasts = prop_oneof![200_u64..8_000, 8_000_u64..70_000, 70_000_u64..400_000];
    let what =
        (cluster, lasts, 0..15_u8, any::<bool>()).prop_map(|(cluster, lasts, which, ready)| {
            match which {
                0..=2 => Disturbance::Crash { cluster, lasts },
                3..=5 => Disturbance::Partition { cluster, lasts },
                6 => Disturbance::ClockStep { cluster },
                7 => Disturbance::Status { cluster, ready },
                8 | 9 => Disturbance::Pause { lasts },
                10 => Disturbance::Restart { lasts },
                11 | 12 => Disturbance::NoStatus { cluster, lasts },
                13 => Disturbance::Slow { lasts },
                _ => Disturbance::Replaced { cluster },
            }
        });
    (0_u64..40_000, what)
}

struct Agent {
    name: Arc<str>,
    uid: u32,
    ready: Ready,
    down_until: u64,
    cut_until: u64,
    no_status_until: u64,
    next_renewal: u64,
    /// The control plane's run time in milliseconds since this cluster's last heartbeat, or since its own last start.
    silent: u64,
    /// The number of control plane pauses in that time.
    pauses: u32,
    /// The control plane's run time in milliseconds since it first saw this cluster after its last start.
    known: u64,
    /// The milliseconds during which every tick was late. Here and in `slow_periods`, index 0 counts from the last heartbeat
    /// and index 1 from when the cluster became known.
    slow: [u64; 2],
    slow_periods: [u32; 2],
}

impl Agent {
    /// Restarts all counters, as when the control plane first sees the cluster.
    fn reset(&mut self) {
        self.record_heartbeat();
        self.known = 0;
        self.slow[1] = 0;
        self.slow_periods[1] = 1;
    }

    fn record_heartbeat(&mut self) {
        self.silent = 0;
        self.pauses = 0;
        self.slow[0] = 0;
        self.slow_periods[0] = 1;
    }
}

struct World {
    now: u64,
    agents: Vec<Agent>,
    tracker: HeartbeatTracker,
    next_tick: u64,
    next_check: u64,
    stopped_until: u64,
    slow_until: u64,
    /// Requests that arrived while the control plane was suspended and wait in its sockets.
    queued: Vec<(usize, Option<bool>)>,
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn wall(milliseconds: u64) -> Timestamp {
    Timestamp::from_millisecond(1_700_000_000_000 + i64::try_from(milliseconds).unwrap()).unwrap()
}

impl World {
    fn new() -> Self {
        let agents = (0..CLUSTERS)
            .map(|index| Agent {
                name: format!("m{index}").into(),
                uid: 0,
                ready: Ready::Never,
                down_until: 0,
                cut_until: 0,
                no_status_until: 0,
                next_renewal: index as u64 * 1_300,
                silent: 0,
                pauses: 0,
                known: 0,
                slow: [0; 2],
                slow_periods: [1; 2],
            })
            .collect();
        let mut world = Self {
            now: 0,
            agents,
            tracker: HeartbeatTracker::new(MONITOR_TICK),
            next_tick: 0,
            next_check: 0,
            stopped_until: 0,
            slow_until: 0,
            queued: Vec::new(),
        };
        world.start();
        world
    }

    /// Starts the control plane, which reads all clusters from the store.
    fn start(&mut self) {
        self.tracker = HeartbeatTracker::new(MONITOR_TICK);
        self.tracker.advance(ms(self.now));
        self.next_check = self.now + 5_000;
        self.next_tick = self.now + 500;
        for index in 0..CLUSTERS {
            self.agents[index].reset();
            self.observe(index);
        }
    }

    fn observe(&mut self, index: usize) {
        let agent = &self.agents[index];
        let state = HealthState {
            uid: agent.uid.to_string().into(),
            mode: Mode::Pull,
            ready: agent.ready,
        };
        self.tracker.observe(&agent.name, state, ms(self.now), None);
    }

    fn receive_heartbeat(&mut self, index: usize, status: Option<bool>) {
        if let Some(ready) = status {
            self.agents[index].ready = if ready { Ready::True } else { Ready::False };
            self.observe(index);
        }
        self.agents[index].record_heartbeat();
        self.tracker
            .record_heartbeat(&self.agents[index].name, ms(self.now), wall(self.now));
    }

    fn disturb(&mut self, what: &Disturbance) {
        match *what {
            Disturbance::Crash { cluster, lasts } => {
                self.agents[cluster].down_until = self.now + lasts;
            }
            Disturbance::Partition { cluster, lasts } => {
                self.agents[cluster].cut_until = self.now + lasts;
            }
            // The tracker never reads an agent's clock, so this is an ordinary renewal.
            Disturbance::ClockStep { cluster } => self.agents[cluster].next_renewal = self.now,
            Disturbance::Status { cluster, ready } => {
                let agent = &self.agents[cluster];
                let until = agent
                    .down_until
                    .max(agent.cut_until)
                    .max(agent.no_status_until);
                if self.now >= until {
                    self.queued.push((cluster, Some(ready)));
                }
            }
            Disturbance::Pause { lasts } => {
                self.stopped_until = self.stopped_until.max(self.now + lasts);
                for agent in &mut self.agents {
                    agent.pauses += 1;
                }
            }
            Disturbance::Restart { lasts } => {
                self.queued.clear();
                self.now += lasts;
                self.stopped_until = self.now;
                self.start();
            }
            Disturbance::Replaced { cluster } => {
                self.agents[cluster].uid += 1;
                self.agents[cluster].ready = Ready::Never;
                self.agents[cluster].reset();
                self.observe(cluster);
            }
            Disturbance::NoStatus { cluster, lasts } => {
                self.agents[cluster].no_status_until = self.now + lasts;
            }
            Disturbance::Slow { lasts } => {
                self.slow_until = self.slow_until.max(self.now + lasts);
                for agent in &mut self.agents {
                    agent.slow_periods = agent.slow_periods.map(|slow_periods| slow_periods + 1);
                }
            }
        }
    }

    fn tick(&mut self) -> Result<(), TestCaseError> {
        self.now += STEP_MS;
        for index in 0..CLUSTERS {
            let agent = &mut self.agents[index];
            if self.now >= agent.next_renewal {
                agent.next_renewal = self.now + 10_000;
                if self.now >= agent.down_until.max(agent.cut_until) {
                    // An agent that reconnects posts its status, which is the only way to clear Unknown.
                    let posts = self.now >= agent.no_status_until;
                    let needs_status = matches!(agent.ready, Ready::Unknown | Ready::Never);
                    let status = (posts && needs_status).then_some(true);
                    self.queued.push((index, status));
                }
            }
        }
        if self.now < self.stopped_until {
            return Ok(());
        }
        let ran = STEP_MS.min(self.now - self.stopped_until);
        let slow = self.now < self.slow_until;
        for agent in &mut self.agents {
            agent.silent += ran;
            agent.known += ran;
            if slow {
                agent.slow = agent.slow.map(|slow| slow + ran);
            }
        }
        for (index, status) in std::mem::take(&mut self.queued) {
            self.receive_heartbeat(index, status);
        }
        if self.now >= self.next_tick {
            self.next_tick = self.now + if slow { SLOW_TICK_MS } else { 500 };
            self.tracker.advance(ms(self.now));
            if self.now >= self.next_check {
                self.next_check = self.now + 5_000;
                self.check_clusters()?;
            }
        }
        self.check_invariant()
    }

    fn check_clusters(&mut self) -> Result<(), TestCaseError> {
        for overdue in self.tracker.overdue(&CONFIG) {
            let index = self
                .agents
                .iter()
                .position(|agent| agent.name == overdue.cluster)
                .expect("a known cluster");
            let agent = &self.agents[index];
            let (waited, grace) = match agent.ready {
                Ready::Never => (agent.known, CONFIG.startup_grace),
                _ => (agent.silent, CONFIG.grace),
            };
            let silent = ms(waited) + (MONITOR_TICK + TOLERANCE) * agent.pauses;
            prop_assert!(
                silent >= grace,
                "{} was set to Unknown at a heartbeat age of {silent:?}",
                overdue.cluster
            );
            self.agents[index].ready = Ready::Unknown;
            self.observe(index);
        }
        Ok(())
    }

    fn check_invariant(&self) -> Result<(), TestCaseError> {
        for agent in &self.agents {
            let (waited, grace, of) = match agent.ready {
                Ready::Never => (agent.known, CONFIG.startup_grace, 1),
                _ => (agent.silent, CONFIG.grace, 0),
            };
            // A late tick counts two thirds of its length, the first ones of a slow period less, and a check may wait for one.
            let late = match agent.slow[of] {
                0 => Duration::ZERO,
                slow => {
                    ms(slow / 3 + SLOW_TICK_MS)
                        + TOLERANCE * MAX_CONSECUTIVE_PAUSES * agent.slow_periods[of]
                }
            };
            let bound = grace + CONFIG.period + Duration::from_secs(1) + late;
            prop_assert!(
                agent.ready == Ready::Unknown || ms(waited) <= bound,
                "{} is {:?} after {waited} ms without a heartbeat",
                agent.name,
                agent.ready
            );
        }
        Ok(())
    }
}

#[test]
fn the_two_invariants_hold_in_every_schedule() {
    let config = Config {
        cases: 4_000,
        rng_seed: RngSeed::Fixed(20_261_201),
        failure_persistence: None,
        ..Config::default()
    };
    let schedule = proptest::collection::vec(disturbance(), 1..25);
    TestRunner::new(config)
        .run(&schedule, |schedule| {
            let mut world = World::new();
            for (after, what) in &schedule {
                let at = world.now + after;
                while world.now < at {
                    world.tick()?;
                }
                world.disturb(what);
            }
            for _ in 0..(120_000 / STEP_MS) {
                world.tick()?;
            }
            Ok(())
        })
        .unwrap();
}
