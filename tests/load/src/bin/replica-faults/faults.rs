//! What can break, and how it is made to.

use std::{path::Path, process::Command, time::Duration};

use clap::ValueEnum;
use evenkeel_tests::harness::{
    Dial, Ensemble, Fault, ensemble::SIZE, etcd::Etcd, eventually, process::Process,
};
use tokio::time::{Instant, sleep};

/// Little room, so that it can be taken away; and what is the default since 3.5: a member that was alone disturbs no election.
pub const ETCD: [&str; 2] = ["--quota-backend-bytes=104857600", "--pre-vote"];
const FINDS: Duration = Duration::from_mins(1);
/// Each fsync takes so much longer.
const DELAY: &str = "fsync,fdatasync:delay_enter=300000";
/// A leader stands still for so long: another one leads after 3 to 4 s. Then the next one does.
const STANDS_STILL: Duration = Duration::from_secs(8);

/// What breaks.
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

/// Something that goes on.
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
            Self::LeaderKilled => "replica that leads killed",
            Self::ReplicaKilled => "another replica killed",
            Self::LeadersPaused => "each replica that leads stands still for 8 s",
            Self::EtcdLeaderKilled => "leader of etcd killed",
            Self::MinorityPartitioned => "leader of etcd cut off from everybody",
            Self::MajorityLost => "two members of etcd killed",
            Self::QuotaFull => "etcd's quota used up",
            Self::DiskFull => "disk of the leader of etcd full",
            Self::SlowDisk => "each fsync of one member of etcd takes 0.3 s",
            Self::SlowLeaderDisk => "each fsync of the leader of etcd takes 0.3 s",
            Self::SlowDisks => "each fsync of all members of etcd takes 0.3 s",
            Self::ClockStep => "clock of the replica that leads an hour ahead",
        }
    }

    /// Breaks it for so long, and mends it.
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
                    // Asked to end, it lets go of what it traces.
                    tracer.terminate(FINDS).await;
                }
            }
            Self::Clock(at) => set_clock(clocks, at, "+0"),
        }
    }
}

/// Whoever leads stands still until another one does, and goes on.
async fn pause_leaders(ensemble: &mut Ensemble, lasts: Duration) {
    let end = Instant::now() + lasts;
    while Instant::now() < end {
        let leader = ensemble.leader(FINDS).await;
        ensemble.strike(Fault::ReplicaPaused(leader));
        sleep(STANDS_STILL).await;
        ensemble.mend(Fault::ReplicaPaused(leader));
        eventually("it knows that another one leads", FINDS, async || {
            let leads = ensemble.replicas[leader].metric("evenkeel_leader").await > 0.5;
            (!leads).then_some(()).ok_or("it does not")
        })
        .await;
    }
}

async fn everybody_answers(etcd: &Etcd) {
    eventually("all members of etcd answer", FINDS, async || {
        etcd.ctl(&["endpoint", "health"]).map(drop)
    })
    .await;
}

/// Gives a member a disk of its own, lets it lead, takes the room away, and writes until it notices.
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
            .unwrap_or_else(|error| panic!("strace: {error}"))
    };
    Broken::Slow(which.iter().map(start).collect())
}

/// The wall clock of a replica.
pub fn clock(folder: &Path, at: usize) -> Dial {
    Dial::new(folder.join(format!("clock-{at}")))
}

fn set_clock(folder: &Path, at: usize, offset: &str) {
    clock(folder, at).set(offset);
}
