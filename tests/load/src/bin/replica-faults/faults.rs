//! The fault scenarios, and how each one is injected and recovered from.

use std::{path::Path, process::Command, time::Duration};

use clap::ValueEnum;
use evenkeel_tests::harness::{
    Dial, Ensemble, Fault, ensemble::SIZE, etcd::Etcd, eventually, process::Process,
};
use tokio::time::{Instant, sleep};

/// etcd flags: a quota small enough to exhaust, and pre-vote (default since 3.5), so that a rejoining member forces no election.
pub const ETCD: [&str; 2] = ["--quota-backend-bytes=104857600", "--pre-vote"];
const FINDS: Duration = Duration::from_mins(1);
/// The strace injection that delays each fsync by 0.3 s.
const DELAY: &str = "fsync,fdatasync:delay_enter=300000";
/// How long each leader is paused. Another replica takes over after 3 to 4 s, and is paused next.
const STANDS_STILL: Duration = Duration::from_secs(8);

/// A fault scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scene {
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
enum Broken {
    Faults(Vec<Fault>),
    Full,
    FullDisk(usize),
    Slow(Vec<Process>),
    Clock(usize),
}

impl Scene {
    pub fn text(self) -> &'static str {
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
    pub async fn play(self, ensemble: &mut Ensemble, clocks: &Path, lasts: Duration) {
        if self == Self::LeadersPaused {
            return pause_leaders(ensemble, lasts).await;
        }
        let broken = self.begin(ensemble, clocks).await;
        sleep(lasts).await;
        broken.mend(ensemble, clocks).await;
    }

    async fn begin(self, ensemble: &mut Ensemble, clocks: &Path) -> Broken {
        let leader = ensemble.leader(FINDS).await;
        let of_etcd = ensemble.etcd.leader();
        let faults = match self {
            Self::LeaderKilled => vec![Fault::ReplicaKilled(leader)],
            Self::ReplicaKilled => vec![Fault::ReplicaKilled((leader + 1) % SIZE)],
            Self::LeadersPaused => vec![Fault::ReplicaPaused(leader)],
            Self::EtcdLeaderKilled => vec![Fault::MemberKilled(of_etcd)],
            Self::MinorityPartitioned => vec![Fault::MemberUnplugged(of_etcd)],
            Self::MajorityLost => vec![
                Fault::MemberKilled(of_etcd),
                Fault::MemberKilled((of_etcd + 1) % SIZE),
            ],
            Self::QuotaFull => {
                ensemble.etcd.fill();
                return Broken::Full;
            }
            Self::DiskFull => {
                let at = (of_etcd + 1) % SIZE;
                fill_disk(&mut ensemble.etcd, at).await;
                return Broken::FullDisk(at);
            }
            Self::SlowDisk => return slow_down(ensemble, clocks, &[(of_etcd + 1) % SIZE]),
            Self::SlowLeaderDisk => return slow_down(ensemble, clocks, &[of_etcd]),
            Self::SlowDisks => return slow_down(ensemble, clocks, &[0, 1, 2]),
            Self::ClockStep => {
                set_clock(clocks, leader, "+1h");
                return Broken::Clock(leader);
            }
        };
        for fault in &faults {
            ensemble.strike(*fault);
        }
        Broken::Faults(faults)
    }
}

impl Broken {
    async fn mend(self, ensemble: &mut Ensemble, clocks: &Path) {
        match self {
            Self::Faults(faults) => {
                for fault in faults {
                    ensemble.mend(fault);
                }
            }
            Self::Full => ensemble.etcd.make_room(),
            Self::FullDisk(at) => {
                ensemble.etcd.members[at].leave_disk();
                everybody_answers(&ensemble.etcd).await;
                ensemble.etcd.make_room();
            }
            Self::Slow(tracers) => {
                for mut tracer in tracers {
                    // On SIGTERM, strace detaches from the traced process.
                    tracer.terminate(FINDS).await;
                }
            }
            Self::Clock(at) => set_clock(clocks, at, "+0"),
        }
    }
}

/// Repeatedly pauses the leader until another replica has taken over, and then resumes it.
async fn pause_leaders(ensemble: &mut Ensemble, lasts: Duration) {
    let end = Instant::now() + lasts;
    while Instant::now() < end {
        let leader = ensemble.leader(FINDS).await;
        ensemble.strike(Fault::ReplicaPaused(leader));
        sleep(STANDS_STILL).await;
        ensemble.mend(Fault::ReplicaPaused(leader));
        eventually("the resumed replica steps down", FINDS, async || {
            let leads = ensemble.replicas[leader].metric("evenkeel_leader").await > 0.5;
            (!leads)
                .then_some(())
                .ok_or("it still reports that it is the leader")
        })
        .await;
    }
}

async fn everybody_answers(etcd: &Etcd) {
    eventually("all etcd members are healthy", FINDS, async || {
        etcd.ctl(&["endpoint", "health"]).map(drop)
    })
    .await;
}

/// Moves an etcd member to its own disk, makes it the leader, fills the disk, and writes until the member exits.
async fn fill_disk(etcd: &mut Etcd, at: usize) {
    etcd.members[at].move_to_disk();
    everybody_answers(etcd).await;
    etcd.lead(at);
    if let Some(disk) = etcd.members[at].disk() {
        disk.fill();
    }
    etcd.fill_until(|etcd, _| etcd.members[at].process().ended().is_some());
}

fn slow_down(ensemble: &mut Ensemble, folder: &Path, which: &[usize]) -> Broken {
    let start = |at: &usize| {
        let mut command = Command::new("strace");
        command
            .args(["-f", "-qq", "-e", "trace=fsync,fdatasync", "-e"])
            .arg(format!("inject={DELAY}"))
            .args([
                "-p",
                &ensemble.etcd.members[*at].process().pid().to_string(),
            ]);
        Process::start("strace", &mut command, &folder.join("strace.log"))
            .unwrap_or_else(|error| panic!("failed to start strace: {error}"))
    };
    Broken::Slow(which.iter().map(start).collect())
}

/// Returns the fake wall clock of replica `at`.
pub fn clock(folder: &Path, at: usize) -> Dial {
    Dial::new(folder.join(format!("clock-{at}")))
}

fn set_clock(folder: &Path, at: usize, offset: &str) {
    clock(folder, at).set(offset);
}
