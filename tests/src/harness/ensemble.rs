//! Three replicas on three members of etcd, each on a machine of its own, and what can happen to them.

use std::time::Duration;

use rand::seq::IndexedRandom as _;

use super::{ControlPlane, Machine, Timings, etcd::Etcd};

/// How many there are of either.
pub const SIZE: usize = 3;

/// See the [module](self).
pub struct Ensemble {
    // Control planes end before their store does.
    pub replicas: Vec<ControlPlane>,
    pub etcd: Etcd,
}

/// Something that goes on until it is mended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// kill -9 of a replica.
    ReplicaKilled(usize),
    /// A replica stands still, and does not know.
    ReplicaPaused(usize),
    /// A replica is reached by everybody, and reaches no member of etcd.
    ReplicaCutOff(usize),
    MemberKilled(usize),
    MemberPaused(usize),
    /// Nobody reaches a member of etcd.
    MemberUnplugged(usize),
}

impl Fault {
    /// Any of them, at any place.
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
    /// Skips the test where there is no etcd, or no network of its own is allowed.
    pub async fn start(timings: Timings) -> Self {
        Self::start_with(timings, &[], |_| Vec::new()).await
    }

    /// The same with flags for etcd, and variables for each replica.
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

    /// Lets something happen.
    pub fn strike(&mut self, fault: Fault) {
        match fault {
            Fault::ReplicaKilled(at) => self.replicas[at].kill(),
            Fault::ReplicaPaused(at) => self.replicas[at].process().signal("STOP"),
            Fault::ReplicaCutOff(at) => self.set_reaches_etcd(at, false),
            Fault::MemberKilled(at) => self.etcd.members[at].process().kill(),
            Fault::MemberPaused(at) => self.etcd.members[at].process().signal("STOP"),
            Fault::MemberUnplugged(at) => self.set_plugged(at, false),
        }
    }

    /// Takes it back. What was killed starts again; it may take a while to serve.
    pub fn mend(&mut self, fault: Fault) {
        match fault {
            Fault::ReplicaKilled(at) => self.replicas[at].launch_again(),
            Fault::ReplicaPaused(at) => self.replicas[at].process().signal("CONT"),
            Fault::ReplicaCutOff(at) => self.set_reaches_etcd(at, true),
            Fault::MemberKilled(at) => self.etcd.members[at].start_again(),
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
            machine.set_reaches(member, reaches);
        }
    }

    fn set_plugged(&self, member: usize, plugged: bool) {
        if let Some(machine) = &self.etcd.members[member].machine {
            machine.set_plugged(plugged);
        }
    }

    /// Waits until every replica is ready.
    pub async fn ready(&mut self) {
        for replica in &mut self.replicas {
            replica.ready().await;
        }
    }

    /// The replica that leads; waits until there is one.
    pub async fn leader(&self, deadline: Duration) -> usize {
        super::eventually("a replica leads", deadline, async || {
            for (at, replica) in self.replicas.iter().enumerate() {
                if replica.metric("evenkeel_leader").await > 0.5 {
                    return Ok(at);
                }
            }
            Err("none does")
        })
        .await
    }
}
