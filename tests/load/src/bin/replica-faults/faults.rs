//! The fault scenarios, and how each one is injected and recovered from.

use std::{path::Path, process::Command, time::Duration};

use clap::ValueEnum;
use evenkeel_tests::harness::{
    Ensemble, FakeTime, Fault, ensemble::SIZE, etcd::Etcd, eventually, process::Process,
};
use tokio::time::{Instant, sleep};

/// etcd flags: a quota small enough to exhaust, and pre-vote (default since 3.5), so that a rejoining member forces no election.
pub const ETCD_FLAGS: [&str; 2] = ["--quota-backend-bytes=104857600", "--pre-vote"];
const TIMEOUT: Duration = Duration::from_mins(1);
/// The strace injection that delays each fsync by 0.3 s.
const FSYNC_DELAY: &str = "fsync,fdatasync:delay_enter=300000";
/// How long each leader is paused. Another replica takes over after 3 to 4 s, and is paused next.
const LEADER_PAUSE: Duration = Duration::from_secs(8);

/// A fault scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    LeaderKilled,
    ReplicaKilled,
    LeadersPaused,
    EtcdLeaderKilled,
    MinorityPartitioned,
    MajorityLost,
    QuotaFull,
    DiskFull,
    SlowDisk,
    SlowLeaderDisk,
    SlowDisks,
    ClockStep,
}

/// An injected fault, with the state that is needed to recover from it.
enum ActiveFault {
    Faults(Vec<Fault>),
    QuotaExhausted,
    FullDisk(usize),
    Slow(Vec<Process>),
    Clock(usize),
}

impl Scenario {
    pub fn description(self) -> &'static str {
        match self {
            Self::LeaderKilled => "leader replica killed",
            Self::ReplicaKilled => "follower replica killed",
            Self::LeadersPaused => "each leader replica paused for 8 s",
            Self::EtcdLeaderKilled => "etcd leader killed",
            Self::MinorityPartitioned => "etcd leader partitioned",
            Self::MajorityLost => "two etcd members killed",
            Self::QuotaFull => "etcd quota exhausted",
            Self::DiskFull => "disk of the etcd leader full",
            Self::SlowDisk => "each fsync of one etcd follower takes 0.3 s",
            Self::SlowLeaderDisk => "each fsync of the etcd leader takes 0.3 s",
            Self::SlowDisks => "each fsync of all etcd members takes 0.3 s",
            Self::ClockStep => "clock of the leader replica an hour ahead",
        }
    }

    /// Injects the fault, waits for `duration`, and recovers from it.
    pub async fn run(self, ensemble: &mut Ensemble, clocks: &Path, duration: Duration) {
        if self == Self::LeadersPaused {
            return pause_leaders(ensemble, duration).await;
        }
        let active = self.inject(ensemble, clocks).await;
        sleep(duration).await;
        active.recover(ensemble, clocks).await;
    }

    async fn inject(self, ensemble: &mut Ensemble, clocks: &Path) -> ActiveFault {
        let leader = ensemble.leader(TIMEOUT).await;
        let etcd_leader = ensemble.etcd.leader();
        let faults = match self {
            Self::LeaderKilled => vec![Fault::ReplicaKilled(leader)],
            Self::ReplicaKilled => vec![Fault::ReplicaKilled((leader + 1) % SIZE)],
            Self::LeadersPaused => vec![Fault::ReplicaPaused(leader)],
            Self::EtcdLeaderKilled => vec![Fault::MemberKilled(etcd_leader)],
            Self::MinorityPartitioned => vec![Fault::MemberUnplugged(etcd_leader)],
            Self::MajorityLost => vec![
                Fault::MemberKilled(etcd_leader),
                Fault::MemberKilled((etcd_leader + 1) % SIZE),
            ],
            Self::QuotaFull => {
                ensemble.etcd.fill();
                return ActiveFault::QuotaExhausted;
            }
            Self::DiskFull => {
                let at = (etcd_leader + 1) % SIZE;
                fill_disk(&mut ensemble.etcd, at).await;
                return ActiveFault::FullDisk(at);
            }
            Self::SlowDisk => return slow_down(ensemble, clocks, &[(etcd_leader + 1) % SIZE]),
            Self::SlowLeaderDisk => return slow_down(ensemble, clocks, &[etcd_leader]),
            Self::SlowDisks => return slow_down(ensemble, clocks, &[0, 1, 2]),
            Self::ClockStep => {
                set_clock(clocks, leader, "+1h");
                return ActiveFault::Clock(leader);
            }
        };
        for fault in &faults {
            ensemble.inject(*fault);
        }
        ActiveFault::Faults(faults)
    }
}

impl ActiveFault {
    async fn recover(self, ensemble: &mut Ensemble, clocks: &Path) {
        match self {
            Self::Faults(faults) => {
                for fault in faults {
                    ensemble.recover(fault);
                }
            }
            Self::QuotaExhausted => ensemble.etcd.free_space(),
            Self::FullDisk(at) => {
                ensemble.etcd.members[at].move_off_disk();
                wait_for_etcd_health(&ensemble.etcd).await;
                ensemble.etcd.free_space();
            }
            Self::Slow(tracers) => {
                for mut tracer in tracers {
                    // On SIGTERM, strace detaches from the traced process.
                    tracer.terminate(TIMEOUT).await;
                }
            }
            Self::Clock(at) => set_clock(clocks, at, "+0"),
        }
    }
}

/// Repeatedly pauses the leader until another replica has taken over, and then resumes it.
async fn pause_leaders(ensemble: &mut Ensemble, duration: Duration) {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        let leader = ensemble.leader(TIMEOUT).await;
        ensemble.inject(Fault::ReplicaPaused(leader));
        sleep(LEADER_PAUSE).await;
        ensemble.recover(Fault::ReplicaPaused(leader));
        eventually("the resumed replica steps down", TIMEOUT, async || {
            let leads = ensemble.replicas[leader].metric("evenkeel_leader").await > 0.5;
            (!leads)
                .then_some(())
                .ok_or("it still reports that it is the leader")
        })
        .await;
    }
}

async fn wait_for_etcd_health(etcd: &Etcd) {
    eventually("all etcd members are healthy", TIMEOUT, async || {
        etcd.ctl(&["endpoint", "health"]).map(drop)
    })
    .await;
}

/// Moves an etcd member to its own disk, makes it the leader, fills the disk, and writes until the member exits.
async fn fill_disk(etcd: &mut Etcd, at: usize) {
    etcd.members[at].move_to_disk();
    wait_for_etcd_health(etcd).await;
    etcd.move_leader(at);
    if let Some(disk) = etcd.members[at].disk() {
        disk.fill();
    }
    etcd.fill_until(|etcd, _| etcd.members[at].process().exit_status().is_some());
}

fn slow_down(ensemble: &mut Ensemble, folder: &Path, which: &[usize]) -> ActiveFault {
    let start = |at: &usize| {
        let mut command = Command::new("strace");
        command
            .args(["-f", "-qq", "-e", "trace=fsync,fdatasync", "-e"])
            .arg(format!("inject={FSYNC_DELAY}"))
            .args([
                "-p",
                &ensemble.etcd.members[*at].process().pid().to_string(),
            ]);
        Process::start("strace", &mut command, &folder.join("strace.log"))
            .unwrap_or_else(|error| panic!("failed to start strace: {error}"))
    };
    ActiveFault::Slow(which.iter().map(start).collect())
}

/// Returns the fake wall clock of replica `at`.
pub fn clock(folder: &Path, at: usize) -> FakeTime {
    FakeTime::new(folder.join(format!("clock-{at}")))
}

fn set_clock(folder: &Path, at: usize, offset: &str) {
    clock(folder, at).set(offset);
}
