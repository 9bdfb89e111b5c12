//! Scheduler state that cluster status does not show: capacity reserved for replicas that are scheduled but not yet in a
//! resource summary (like kube-scheduler's assumed pods), and the clusters of workload affinity and anti-affinity groups.
//!
//! Replicas reserve capacity in addition to the usage that their cluster reports:
//!
//! 1. from the scheduling decision until the cluster's agent has observed them;
//! 2. from then until the next resource summary, or at most [`REPORT_DELAY_SECONDS`]. A summary that arrives within
//!    [`STALE_REPORT_SECONDS`] does not count, because it may predate the observation;
//! 3. never for longer than [`RESERVATION_TTL_SECONDS`], so that replicas that are never created do not block capacity.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::Hash,
    sync::Arc,
};

use evenkeel_shared::binding::{ReplicaRequirements, WorkloadAffinityGroups};

use crate::capacity::{Replica, Taken};

/// The time after which observed replicas are assumed to be in the resource summary, even if it has not changed.
pub const REPORTED: i64 = 15;
/// The time after an agent observes replicas during which a new resource summary may still not include them.
pub const OLDER: i64 = 2;
/// The time after which a reservation expires, even if the replicas were never observed.
pub const LONGEST: i64 = 600;

/// A map by cluster name. It uses a fast hasher because every decision looks up every cluster.
pub type ByCluster<T> = HashMap<Arc<str>, T, foldhash::fast::RandomState>;

/// The effect of all other workloads on the one being scheduled.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Others {
    /// The capacity reserved for other workloads, by cluster.
    pub taken: Arc<ByCluster<Taken>>,
    /// This workload's replicas that agents have observed but that are not in a resource summary yet, by cluster.
    pub unreported: BTreeMap<Arc<str>, i64>,
    /// The clusters that run every other scheduled workload of its affinity group; `None` if there is no such workload.
    pub near: Option<BTreeSet<Arc<str>>>,
    /// The clusters that run another workload of its anti-affinity group.
    pub away: BTreeSet<Arc<str>>,
}

/// The replicas of a workload in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copy<'a> {
    /// The cluster's name.
    pub cluster: &'a str,
    /// The replicas assigned to the cluster.
    pub replicas: i64,
    /// The replicas that the cluster's agent has observed.
    pub seen: i64,
}

/// A workload's current placement, as recorded in its binding.
#[derive(Clone, Copy, Debug)]
pub struct Holding<'a> {
    /// The workload's namespace, which scopes its affinity groups.
    pub namespace: &'a str,
    /// The affinity and anti-affinity groups that the workload belongs to.
    pub groups: Option<&'a WorkloadAffinityGroups>,
    /// The requirements of one replica.
    pub requirements: Option<&'a ReplicaRequirements>,
    /// The workload's replicas in each target cluster.
    pub copies: &'a [Copy<'a>],
}

/// A workload's replicas in one cluster, not all of which are in the cluster's resource summary yet.
#[derive(Clone, Debug)]
struct Share {
    replicas: i64,
    /// The replicas that the resource summary includes.
    counted: i64,
    /// The replicas that the agent has observed. `observed_at` is when that number last changed.
    seen: i64,
    since: i64,
    begun: i64,
}

impl Share {
    /// Releases replicas that the summary includes by now, or all on expiry. `reported` is when the summary last changed.
    fn settle(&mut self, now: i64, reported: Option<i64>) {
        let is_new = reported.is_some_and(|reported| reported - self.since >= OLDER);
        if self.seen < self.counted || is_new || now - self.since >= REPORTED {
            self.counted = self.seen;
        }
        if now - self.begun >= LONGEST {
            self.counted = self.replicas;
        }
    }

    fn is_over(&self) -> bool {
        self.counted >= self.replicas
    }
}

/// A group of workloads: its namespace, its name, and whether it is an anti-affinity group.
type Group = (Box<str>, Box<str>, bool);

fn groups(namespace: &str, groups: Option<&WorkloadAffinityGroups>) -> Vec<Group> {
    let Some(groups) = groups else {
        return Vec::new();
    };
    let both = [
        (&groups.affinity_group, false),
        (&groups.anti_affinity_group, true),
    ];
    both.into_iter()
        .filter(|(name, _)| !name.is_empty())
        .map(|(name, apart)| (namespace.into(), name.as_str().into(), apart))
        .collect()
}

/// The reservations and group memberships of one workload.
#[derive(Clone, Debug, Default)]
pub struct Held {
    requirements: Option<ReplicaRequirements>,
    shares: BTreeMap<Arc<str>, Share>,
    groups: Vec<Group>,
    /// The workload's target clusters; tracked only if it belongs to a group.
    clusters: BTreeSet<Arc<str>>,
}

/// The reservations of all workloads, by key. The state is derived from bindings, their status and resource summaries.
#[derive(Debug)]
pub struct Occupancy<K> {
    held: HashMap<K, Held>,
    /// The sum of all reservations, by cluster.
    taken: Arc<ByCluster<Taken>>,
    members: HashMap<Group, BTreeSet<K>>,
    settled: i64,
    freed: u64,
}

impl<K> Default for Occupancy<K> {
    fn default() -> Self {
        Self {
            held: HashMap::new(),
            taken: Arc::default(),
            members: HashMap::new(),
            settled: i64::MIN,
            freed: 0,
        }
    }
}

impl<K: Clone + Eq + Hash + Ord> Occupancy<K> {
    /// Returns the effect of all other workloads on the one at `key`, which stays in the tracker.
    pub fn others_of(
        &mut self,
        key: &K,
        namespace: &str,
        wanted: Option<&WorkloadAffinityGroups>,
    ) -> Others {
        let held = self.withdraw(key);
        let others = self.others(&held, namespace, wanted);
        // `others` shares the sums, so this insertion copies them on write.
        self.insert(key, held);
        others
    }

    /// Removes a workload and returns its entry, so that only the other workloads remain.
    pub fn withdraw(&mut self, key: &K) -> Held {
        let Some(held) = self.held.remove(key) else {
            return Held::default();
        };
        let replica = Replica::new(held.requirements.as_ref());
        for (cluster, share) in &held.shares {
            self.count(cluster, &replica, share.counted - share.replicas);
        }
        for group in &held.groups {
            if let Some(members) = self.members.get_mut(group) {
                members.remove(key);
                if members.is_empty() {
                    self.members.remove(group);
                }
            }
        }
        held
    }

    /// Returns the effect of the tracked workloads on one that was withdrawn or has not been added yet.
    pub fn others(
        &self,
        held: &Held,
        namespace: &str,
        wanted: Option<&WorkloadAffinityGroups>,
    ) -> Others {
        let mut others = Others {
            taken: Arc::clone(&self.taken),
            ..Others::default()
        };
        for (cluster, share) in &held.shares {
            let unreported = share.seen.min(share.replicas) - share.counted;
            if unreported > 0 {
                others.unreported.insert(Arc::clone(cluster), unreported);
            }
        }
        for group in groups(namespace, wanted) {
            for member in self.members.get(&group).into_iter().flatten() {
                let Some(member) = self.held.get(member) else {
                    continue;
                };
                if group.2 {
                    others.away.extend(member.clusters.iter().cloned());
                } else if !member.clusters.is_empty() {
                    let near = match others.near.take() {
                        None => member.clusters.clone(),
                        Some(near) => near.intersection(&member.clusters).cloned().collect(),
                    };
                    others.near = Some(near);
                }
            }
        }
        others
    }

    /// Returns whether a workload has a reservation or belongs to a group.
    pub fn remembers(&self, key: &K) -> bool {
        self.held.contains_key(key)
    }

    /// Returns a counter that increases whenever reserved capacity is released.
    pub fn freed(&self) -> u64 {
        self.freed
    }

    /// Removes a deleted workload. Returns the other members of its groups, which must be rescheduled.
    pub fn remove(&mut self, key: &K) -> Vec<K> {
        let held = self.withdraw(key);
        self.freed += u64::from(!held.shares.is_empty());
        let members = held
            .groups
            .iter()
            .filter_map(|group| self.members.get(group));
        let members: BTreeSet<&K> = members.flatten().collect();
        members.into_iter().cloned().collect()
    }

    /// Adds a workload with its current placement; `before` is its withdrawn entry. If its clusters or groups changed,
    /// returns the other members of its groups, which must be rescheduled.
    pub fn put(&mut self, key: &K, before: Held, holding: &Holding<'_>, now: i64) -> Vec<K> {
        let Held {
            mut shares,
            clusters: was,
            groups: had,
            ..
        } = before;
        let mut held = Held {
            requirements: holding.requirements.cloned(),
            groups: groups(holding.namespace, holding.groups),
            ..Held::default()
        };
        let mut is_less = false;
        for copy in holding.copies {
            if !held.groups.is_empty() {
                held.clusters.insert(copy.cluster.into());
            }
            let known = shares.remove_entry(copy.cluster);
            if known.is_none() && copy.seen >= copy.replicas {
                continue;
            }
            let (cluster, mut share) = known.unwrap_or_else(|| {
                let share = Share {
                    replicas: copy.replicas,
                    counted: copy.seen,
                    seen: copy.seen,
                    since: now,
                    begun: now,
                };
                (copy.cluster.into(), share)
            });
            if copy.replicas > share.replicas {
                share.begun = now;
            }
            is_less |= copy.replicas < share.replicas;
            share.replicas = copy.replicas;
            if copy.seen != share.seen {
                share.seen = copy.seen;
                share.since = now;
                share.counted = share.counted.min(copy.seen);
            }
            if !share.is_over() {
                held.shares.insert(cluster, share);
            }
        }
        // Any remaining reservations are in clusters that the workload has left.
        self.freed += u64::from(is_less || !shares.is_empty());
        let moved = held.clusters != was || held.groups != had;
        let mut concerned = BTreeSet::new();
        for group in held.groups.iter().filter(|_| moved) {
            let members = self.members.get(group);
            concerned.extend(members.into_iter().flatten().cloned());
        }
        self.insert(key, held);
        concerned.into_iter().collect()
    }

    fn insert(&mut self, key: &K, held: Held) {
        let replica = Replica::new(held.requirements.as_ref());
        for (cluster, share) in &held.shares {
            self.count(cluster, &replica, share.replicas - share.counted);
        }
        for group in &held.groups {
            let members = self.members.entry(group.clone()).or_default();
            members.insert(key.clone());
        }
        if !held.shares.is_empty() || !held.groups.is_empty() {
            self.held.insert(key.clone(), held);
        }
    }

    /// Releases reservations that have expired or that resource summaries now include, at most once per second. Returns
    /// whether any reservation remains. `reported` returns the time at which a cluster's summary last changed.
    pub fn settle(&mut self, now: i64, reported: impl Fn(&str) -> Option<i64>) -> bool {
        if now == self.settled {
            return !self.taken.is_empty();
        }
        self.settled = now;
        let mut freed = Vec::new();
        self.held.retain(|_, held| {
            let requirements = held.requirements.as_ref();
            held.shares.retain(|cluster, share| {
                let before = share.counted;
                // The summary matters only if some observed replicas are not counted yet.
                let reported = (share.seen != before).then(|| reported(cluster));
                share.settle(now, reported.flatten());
                if share.counted != before {
                    let replicas = before - share.counted;
                    freed.push((Arc::clone(cluster), requirements.cloned(), replicas));
                }
                !share.is_over()
            });
            !held.shares.is_empty() || !held.groups.is_empty()
        });
        self.freed += u64::from(!freed.is_empty());
        for (cluster, requirements, replicas) in freed {
            self.count(&cluster, &Replica::new(requirements.as_ref()), replicas);
        }
        !self.taken.is_empty()
    }

    /// Adds replicas to a cluster's reserved capacity, or releases them if the count is negative.
    fn count(&mut self, cluster: &Arc<str>, replica: &Replica<'_>, replicas: i64) {
        let all = Arc::make_mut(&mut self.taken);
        let taken = all.entry(Arc::clone(cluster)).or_default();
        taken.add(replica, replicas);
        if taken.is_nothing() {
            all.remove(cluster);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn needs(cpu: &str) -> ReplicaRequirements {
        serde_json::from_value(json!({"resourceRequest": {"cpu": cpu}})).unwrap()
    }

    fn pods(occupancy: &Occupancy<u8>, cluster: &str) -> i64 {
        let taken = occupancy.taken.get(cluster);
        taken.map_or(0, Taken::pods)
    }

    struct World {
        occupancy: Occupancy<u8>,
        reported: Option<i64>,
    }

    impl World {
        fn put(&mut self, key: u8, now: i64, copies: &[(&str, i64, i64)]) {
            let copies: Vec<_> = copies
                .iter()
                .map(|&(cluster, replicas, seen)| Copy {
                    cluster,
                    replicas,
                    seen,
                })
                .collect();
            let requirements = needs("500m");
            let holding = Holding {
                namespace: "shop",
                groups: None,
                requirements: Some(&requirements),
                copies: &copies,
            };
            let before = self.occupancy.withdraw(&key);
            self.occupancy.put(&key, before, &holding, now);
        }

        fn settle(&mut self, now: i64) -> i64 {
            self.occupancy.settle(now, |_| self.reported);
            pods(&self.occupancy, "a")
        }
    }

    fn world() -> World {
        World {
            occupancy: Occupancy::default(),
            reported: None,
        }
    }

    #[test]
    fn a_share_is_taken_until_it_is_in_the_report() {
        let mut world = world();
        world.put(1, 0, &[("a", 4, 0)]);
        world.put(2, 0, &[("a", 2, 0), ("b", 1, 0)]);
        assert_eq!(world.settle(1), 6);
        assert_eq!(pods(&world.occupancy, "b"), 1);
        world.put(1, 2, &[("a", 4, 4)]);
        assert_eq!(world.settle(3), 6, "observed, but not in the summary");
        world.reported = Some(3);
        assert_eq!(world.settle(4), 6, "the summary may be stale");
        world.reported = Some(5);
        assert_eq!(world.settle(5), 2, "a newer summary has arrived");
        world.put(2, 6, &[("a", 2, 2)]);
        assert_eq!(world.settle(7), 2);
        assert_eq!(pods(&world.occupancy, "b"), 0, "it left b");
        assert_eq!(
            world.settle(6 + REPORTED),
            0,
            "released although the summary is unchanged"
        );
        assert!(world.occupancy.taken.is_empty() && world.occupancy.held.is_empty());
    }

    #[test]
    fn what_is_there_after_a_restart_takes_nothing_beside_the_report() {
        let mut world = world();
        world.put(1, 0, &[("a", 4, 4)]);
        assert_eq!(world.settle(1), 0);
        world.put(1, 2, &[("a", 6, 4)]);
        assert_eq!(world.settle(3), 2, "scaled up");
        world.put(1, 4, &[("a", 4, 4)]);
        assert_eq!(world.settle(5), 0, "scaled down again");
    }

    #[test]
    fn room_that_is_there_again_is_counted() {
        let mut world = world();
        let count = |world: &World| world.occupancy.freed();
        world.put(1, 0, &[("a", 4, 0), ("b", 1, 0)]);
        world.put(2, 0, &[("a", 2, 0)]);
        world.put(1, 1, &[("a", 4, 0), ("b", 2, 0)]);
        assert_eq!(count(&world), 0);
        world.put(1, 1, &[("a", 3, 0), ("b", 2, 0)]);
        assert_eq!(count(&world), 1, "scaled down");
        world.put(1, 1, &[("a", 3, 0)]);
        assert_eq!(count(&world), 2, "it left b");
        world.occupancy.remove(&2);
        assert_eq!(count(&world), 3, "deleted");
        world.settle(LONGEST);
        assert_eq!(count(&world), 4, "expired");
        world.occupancy.remove(&1);
        assert_eq!(count(&world), 4, "no reservation was left");
    }

    #[test]
    fn what_is_never_made_is_given_up() {
        let mut world = world();
        world.put(1, 0, &[("a", 4, 0)]);
        assert!(world.occupancy.remembers(&1));
        assert_eq!(world.settle(LONGEST - 1), 4);
        assert_eq!(world.settle(LONGEST), 0);
        assert!(!world.occupancy.remembers(&1));
    }

    #[test]
    fn groups_are_of_a_namespace_and_are_told_when_a_member_moves() {
        let mut occupancy = Occupancy::<u8>::default();
        let near = WorkloadAffinityGroups {
            affinity_group: "app=web".into(),
            anti_affinity_group: "tier=db".into(),
        };
        let mut put = |key: u8, namespace: &str, clusters: &[&str]| {
            let copies: Vec<_> = clusters
                .iter()
                .map(|cluster| Copy {
                    cluster,
                    replicas: 0,
                    seen: 0,
                })
                .collect();
            let holding = Holding {
                namespace,
                groups: Some(&near),
                requirements: None,
                copies: &copies,
            };
            let before = occupancy.withdraw(&key);
            occupancy.put(&key, before, &holding, 0)
        };
        let nobody: [u8; 0] = [];
        assert_eq!(put(1, "shop", &["a", "b"]), nobody);
        assert_eq!(put(2, "shop", &["b", "c"]), [1]);
        assert_eq!(put(2, "shop", &["b", "c"]), nobody, "nothing changed");
        assert_eq!(put(3, "bank", &["d"]), nobody);
        assert_eq!(put(4, "shop", &[]), [1, 2]);
        let held = occupancy.withdraw(&4);
        let others = occupancy.others(&held, "shop", Some(&near));
        let names =
            |names: &BTreeSet<Arc<str>>| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(others.near.as_ref().map(names), Some(vec!["b".to_owned()]));
        assert_eq!(names(&others.away), ["a", "b", "c"]);
        let alone = occupancy.others(&held, "elsewhere", Some(&near));
        assert_eq!((alone.near, alone.away.len()), (None, 0));
    }
}
