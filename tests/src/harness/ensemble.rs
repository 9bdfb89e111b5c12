//! A highly available control plane for fault injection: three replicas and three etcd members in separate network namespaces.

use std::time::Duration;

use rand::seq::IndexedRandom as _;

use super::{ControlPlane, Machine, Timings, etcd::Etcd};

/// The number of replicas, and of etcd members.
pub const SIZE: usize = 3;

/// The running replicas and their etcd cluster.
pub struct Ensemble {
    // Field order matters: the replicas must stop before etcd does.
    pub replicas: Vec<ControlPlane>,
    pub etcd: Etcd,
}

/// A fault that lasts until [`Ensemble::recover`]. It holds the index of a replica or of an etcd member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The replica is killed with SIGKILL.
    ReplicaKilled(usize),
    /// The replica is paused with SIGSTOP, which it cannot notice.
    ReplicaPaused(usize),
    /// The replica is reachable by clients, but is partitioned from all etcd members.
    ReplicaCutOff(usize),
    MemberKilled(usize),
    MemberPaused(usize),
    /// The etcd member's network link is down.
    MemberUnplugged(usize),
}

impl Fault {
    /// Returns a random fault of a random replica or etcd member.
    pub fn any() -> Self {
        let at = rand::random_range(0..SIZE);
        let all = [
            Self::ReplicaKilled(at),
            Self::ReplicaPaused(at),
            Self::ReplicaCutOff(at),
            Self::MemberKilled(at),
            Self::MemberPaused(at),
            Self::MemberUnplugged(at),
        ];
        *all.choose(&mut rand::rng()).unwrap_or(&all[0])
    }
}

impl Ensemble {
    /// Starts etcd and the replicas.
    pub async fn start(timings: Timings) -> Self {
        Self::start_with(timings, &[], |_| Vec::new()).await
    }

    /// Starts like [`Ensemble::start`], with additional etcd flags and with environment variables for each replica.
    pub async fn start_with(
        timings: Timings,
        etcd: &[&str],
        variables: impl Fn(usize) -> Vec<(String, String)>,
    ) -> Self {
        let mut members = Machine::network(2 * u8::try_from(SIZE).unwrap_or_default());
        let machines = members.split_off(SIZE);
        let etcd = Etcd::start_on(members, etcd);
        let mut replicas = Vec::new();
        for (at, machine) in machines.into_iter().enumerate() {
            let replica =
                ControlPlane::start_on(machine, variables(at), timings, &[&etcd.flag()]).await;
            replicas.push(replica);
        }
        Self { replicas, etcd }
    }

    /// Injects a fault.
    pub fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::ReplicaKilled(at) => self.replicas[at].kill(),
            Fault::ReplicaPaused(at) => self.replicas[at].process().signal("STOP"),
            Fault::ReplicaCutOff(at) => self.set_reaches_etcd(at, false),
            Fault::MemberKilled(at) => self.etcd.members[at].process().kill(),
            Fault::MemberPaused(at) => self.etcd.members[at].process().signal("STOP"),
            Fault::MemberUnplugged(at) => self.set_plugged(at, false),
        }
    }

    /// Removes a fault. A killed process is restarted, but may not be ready yet when this returns.
    pub fn recover(&mut self, fault: Fault) {
        match fault {
            Fault::ReplicaKilled(at) => self.replicas[at].restart_without_waiting(),
            Fault::ReplicaPaused(at) => self.replicas[at].process().signal("CONT"),
            Fault::ReplicaCutOff(at) => self.set_reaches_etcd(at, true),
            Fault::MemberKilled(at) => self.etcd.members[at].restart(),
            Fault::MemberPaused(at) => self.etcd.members[at].process().signal("CONT"),
            Fault::MemberUnplugged(at) => self.set_plugged(at, true),
        }
    }

    fn set_reaches_etcd(&self, replica: usize, reaches: bool) {
        let Some(machine) = &self.replicas[replica].machine else {
            return;
        };
        for member in self
            .etcd
            .members
            .iter()
            .filter_map(|member| member.machine.as_ref())
        {
            machine.set_reachable(member, reaches);
        }
    }

    fn set_plugged(&self, member: usize, plugged: bool) {
        if let Some(machine) = &self.etcd.members[member].machine {
            machine.set_link_up(plugged);
        }
    }

    /// Waits until every replica is ready.
    pub async fn ready(&mut self) {
        for replica in &mut self.replicas {
            replica.ready().await;
        }
    }

    /// Waits until a leader is elected, and returns its index.
    pub async fn leader(&self, deadline: Duration) -> usize {
        super::eventually("a leader is elected", deadline, async || {
            for (at, replica) in self.replicas.iter().enumerate() {
                if replica.metric("evenkeel_leader").await > 0.5 {
                    return Ok(at);
                }
            }
            Err("no replica is the leader")
        })
        .await
    }
}
