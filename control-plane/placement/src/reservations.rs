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

use crate::capacity::{ReplicaRequests, ReservedCapacity};

/// The time after which observed replicas are assumed to be in the resource summary, even if it has not changed.
pub const REPORT_DELAY_SECONDS: i64 = 15;
/// The time after an agent observes replicas during which a new resource summary may still not include them.
pub(crate) const STALE_REPORT_SECONDS: i64 = 2;
/// The time after which a reservation expires, even if the replicas were never observed.
pub(crate) const RESERVATION_TTL_SECONDS: i64 = 600;

/// A map by cluster name. It uses a fast hasher because every decision looks up every cluster.
pub type ByCluster<T> = HashMap<Arc<str>, T, foldhash::fast::RandomState>;

/// The effect of all other workloads on the one being scheduled.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OtherWorkloads {
    /// The capacity reserved for other workloads, by cluster.
    pub taken: Arc<ByCluster<ReservedCapacity>>,
    /// This workload's replicas that agents have observed but that are not in a resource summary yet, by cluster.
    pub unreported: BTreeMap<Arc<str>, i64>,
    /// The clusters that run every other scheduled workload of its affinity group; `None` if there is no such workload. While
    /// the group moves, they are the clusters of the member that moved last.
    pub near: Option<BTreeSet<Arc<str>>>,
    /// The clusters that run another workload of its anti-affinity group.
    pub away: BTreeSet<Arc<str>>,
}

/// The replicas of a workload in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterReplicas<'a> {
    /// The cluster's name.
    pub cluster: &'a str,
    /// The replicas assigned to the cluster.
    pub replicas: i64,
    /// The replicas that the cluster's agent has observed.
    pub seen: i64,
}

/// A workload's current placement, as recorded in its binding.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadPlacement<'a> {
    /// The workload's namespace, which scopes its affinity groups.
    pub namespace: &'a str,
    /// The affinity and anti-affinity groups that the workload belongs to.
    pub groups: Option<&'a WorkloadAffinityGroups>,
    /// The requirements of one replica.
    pub requirements: Option<&'a ReplicaRequirements>,
    /// The workload's replicas in each target cluster.
    pub copies: &'a [ClusterReplicas<'a>],
}

/// A workload's replicas in one cluster, not all of which are in the cluster's resource summary yet.
#[derive(Clone, Debug)]
struct Reservation {
    replicas: i64,
    /// The replicas that the resource summary includes.
    counted: i64,
    /// The replicas that the agent has observed. `observed_at` is when that number last changed.
    seen: i64,
    observed_at: i64,
    reserved_at: i64,
}

impl Reservation {
    fn observe(&mut self, seen: i64, now: i64) {
        if seen != self.seen {
            (self.seen, self.observed_at) = (seen, now);
            self.counted = self.counted.min(seen);
        }
    }

    /// Releases replicas that the summary includes by now, or all on expiry. `reported` is when the summary last changed.
    fn release(&mut self, now: i64, reported: Option<i64>) {
        let is_new =
            reported.is_some_and(|reported| reported - self.observed_at >= STALE_REPORT_SECONDS);
        if self.seen < self.counted || is_new || now - self.observed_at >= REPORT_DELAY_SECONDS {
            // A rolling update has more pods than replicas, and those were never reserved.
            self.counted = self.seen.min(self.replicas);
        }
        if now - self.reserved_at >= RESERVATION_TTL_SECONDS {
            self.counted = self.replicas;
        }
    }

    fn is_released(&self) -> bool {
        self.counted >= self.replicas
    }
}

/// A group of workloads: its namespace, its name, and whether it is an anti-affinity group.
type AffinityGroup = (Box<str>, Box<str>, bool);

fn groups(namespace: &str, groups: Option<&WorkloadAffinityGroups>) -> Vec<AffinityGroup> {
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
pub struct WorkloadReservations {
    namespace: Box<str>,
    requirements: Option<ReplicaRequirements>,
    reservations: BTreeMap<Arc<str>, Reservation>,
    groups: Vec<AffinityGroup>,
    /// The workload's target clusters; tracked only if it belongs to a group.
    clusters: BTreeSet<Arc<str>>,
    /// The value of [`ReservationTracker::moves`] when the workload last left a cluster, or 0.
    moved_at: u64,
    /// Whether it is an object without pods. It follows the workloads of its affinity group, and does not confine them.
    pub only_serves_pods: bool,
}

impl WorkloadReservations {
    /// Records the replicas that agents have observed since the last decision. The next one would otherwise assume that the
    /// resource summaries include them.
    pub fn observe(&mut self, copies: &[ClusterReplicas<'_>], now: i64) {
        for copy in copies {
            if let Some(reservation) = self.reservations.get_mut(copy.cluster) {
                reservation.observe(copy.seen, now);
            }
        }
    }
}

/// The reservations of all workloads, by key. The state is derived from bindings, their status and resource summaries.
#[derive(Clone, Debug)]
pub struct ReservationTracker<K> {
    workloads: HashMap<K, WorkloadReservations>,
    /// The sum of all reservations, by cluster.
    taken: Arc<ByCluster<ReservedCapacity>>,
    members: HashMap<AffinityGroup, BTreeSet<K>>,
    last_release: i64,
    freed: u64,
    /// How often a member of a group has left a cluster.
    moves: u64,
}

impl<K> Default for ReservationTracker<K> {
    fn default() -> Self {
        Self {
            workloads: HashMap::new(),
            taken: Arc::default(),
            members: HashMap::new(),
            last_release: i64::MIN,
            freed: 0,
            moves: 0,
        }
    }
}

impl<K: Clone + Eq + Hash + Ord> ReservationTracker<K> {
    /// Returns the effect of all other workloads on the one at `key`, which stays in the tracker.
    pub fn others_of(
        &mut self,
        key: &K,
        namespace: &str,
        affinity_groups: Option<&WorkloadAffinityGroups>,
    ) -> OtherWorkloads {
        let held = self.withdraw(key);
        let others = self.others(&held, namespace, affinity_groups);
        // `others` shares the sums, so this insertion copies them on write.
        self.insert(key, held);
        others
    }

    /// Removes a workload and returns its entry, so that only the other workloads remain.
    pub fn withdraw(&mut self, key: &K) -> WorkloadReservations {
        let Some(held) = self.workloads.remove(key) else {
            return WorkloadReservations::default();
        };
        let replica = ReplicaRequests::new(held.requirements.as_ref());
        for (cluster, reservation) in &held.reservations {
            self.adjust_reserved(
                cluster,
                (&held.namespace, &replica),
                reservation.counted - reservation.replicas,
            );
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
        held: &WorkloadReservations,
        namespace: &str,
        affinity_groups: Option<&WorkloadAffinityGroups>,
    ) -> OtherWorkloads {
        let mut others = OtherWorkloads {
            taken: Arc::clone(&self.taken),
            ..OtherWorkloads::default()
        };
        for (cluster, reservation) in &held.reservations {
            // That includes the surge of an update, or it would pass for a replica that the summary has.
            let unreported = reservation.seen - reservation.counted;
            if unreported > 0 {
                others.unreported.insert(Arc::clone(cluster), unreported);
            }
        }
        let mut leader = held;
        for group in groups(namespace, affinity_groups) {
            let members = (self.members.get(&group).into_iter().flatten())
                .filter_map(|member| self.workloads.get(member));
            let only_workloads_count = !held.only_serves_pods
                || members
                    .clone()
                    .any(|one| !one.only_serves_pods && !one.clusters.is_empty());
            for member in members {
                if group.2 {
                    others.away.extend(member.clusters.iter().cloned());
                } else if !(member.clusters.is_empty()
                    || (member.only_serves_pods && only_workloads_count))
                {
                    let near = match others.near.take() {
                        None => member.clusters.clone(),
                        Some(near) => near.intersection(&member.clusters).cloned().collect(),
                    };
                    others.near = Some(near);
                    if member.moved_at > leader.moved_at
                        || (leader.only_serves_pods && only_workloads_count)
                    {
                        leader = member;
                    }
                }
            }
        }
        if let Some(near) = others
            .near
            .as_mut()
            .filter(|_| leader.moved_at > 0 && !held.clusters.is_empty())
            && (leader.moved_at > held.moved_at || near.is_disjoint(&held.clusters))
        {
            near.clone_from(&leader.clusters);
        }
        others
    }

    /// Returns the capacity that is reserved for replicas that no agent has observed.
    pub fn unobserved(&self) -> Arc<ByCluster<ReservedCapacity>> {
        self.unobserved_since(i64::MAX)
    }

    /// Like [`Self::unobserved`], without the reservations that were made after `moment`.
    pub fn unobserved_since(&self, moment: i64) -> Arc<ByCluster<ReservedCapacity>> {
        let mut taken = ByCluster::<ReservedCapacity>::default();
        for held in self.workloads.values() {
            let replica = ReplicaRequests::new(held.requirements.as_ref());
            for (cluster, reservation) in held
                .reservations
                .iter()
                .filter(|(_, one)| one.replicas > one.seen && one.reserved_at <= moment)
            {
                (taken.entry(Arc::clone(cluster)).or_default()).add_in(
                    &held.namespace,
                    &replica,
                    reservation.replicas - reservation.seen,
                );
            }
        }
        Arc::new(taken)
    }

    /// Returns whether a workload has a reservation or belongs to a group.
    pub fn remembers(&self, key: &K) -> bool {
        self.workloads.contains_key(key)
    }

    /// Returns a counter that increases whenever reserved capacity is released.
    pub fn freed(&self) -> u64 {
        self.freed
    }

    /// Removes a deleted workload. Returns the other members of its groups, which must be rescheduled.
    pub fn remove(&mut self, key: &K) -> Vec<K> {
        let held = self.withdraw(key);
        self.freed += u64::from(!held.reservations.is_empty());
        let members = held
            .groups
            .iter()
            .filter_map(|group| self.members.get(group));
        let members: BTreeSet<&K> = members.flatten().collect();
        members.into_iter().cloned().collect()
    }

    /// Adds a workload with its current placement; `before` is its withdrawn entry. If its clusters or groups changed,
    /// returns the other members of its groups, which must be rescheduled.
    pub fn put(
        &mut self,
        key: &K,
        before: WorkloadReservations,
        placement: &WorkloadPlacement<'_>,
        now: i64,
    ) -> Vec<K> {
        let WorkloadReservations {
            mut reservations,
            clusters: was,
            groups: had,
            moved_at,
            only_serves_pods,
            ..
        } = before;
        let mut held = WorkloadReservations {
            namespace: placement.namespace.into(),
            requirements: placement.requirements.cloned(),
            groups: groups(placement.namespace, placement.groups),
            only_serves_pods,
            ..WorkloadReservations::default()
        };
        let mut scaled_down = false;
        for copy in placement.copies {
            if !held.groups.is_empty() {
                held.clusters.insert(copy.cluster.into());
            }
            let known = reservations.remove_entry(copy.cluster);
            if known.is_none() && copy.seen >= copy.replicas {
                continue;
            }
            let (cluster, mut reservation) = known.unwrap_or_else(|| {
                let reservation = Reservation {
                    replicas: copy.replicas,
                    counted: copy.seen,
                    seen: copy.seen,
                    observed_at: now,
                    reserved_at: now,
                };
                (copy.cluster.into(), reservation)
            });
            if copy.replicas > reservation.replicas {
                reservation.reserved_at = now;
            }
            scaled_down |= copy.replicas < reservation.replicas;
            reservation.replicas = copy.replicas;
            reservation.observe(copy.seen, now);
            if !reservation.is_released() {
                held.reservations.insert(cluster, reservation);
            }
        }
        // Any remaining reservations are in clusters that the workload has left.
        self.freed += u64::from(scaled_down || !reservations.is_empty());
        let has_left = !held.groups.is_empty() && !was.is_subset(&held.clusters);
        self.moves += u64::from(has_left);
        held.moved_at = if has_left { self.moves } else { moved_at };
        let moved = held.clusters != was || held.groups != had;
        let mut affected = BTreeSet::new();
        for group in held.groups.iter().chain(&had).filter(|_| moved) {
            let members = self.members.get(group);
            affected.extend(members.into_iter().flatten().cloned());
        }
        self.insert(key, held);
        affected.into_iter().collect()
    }

    fn insert(&mut self, key: &K, held: WorkloadReservations) {
        let replica = ReplicaRequests::new(held.requirements.as_ref());
        for (cluster, reservation) in &held.reservations {
            self.adjust_reserved(
                cluster,
                (&held.namespace, &replica),
                reservation.replicas - reservation.counted,
            );
        }
        for group in &held.groups {
            let members = self.members.entry(group.clone()).or_default();
            members.insert(key.clone());
        }
        if !held.reservations.is_empty() || !held.groups.is_empty() {
            self.workloads.insert(key.clone(), held);
        }
    }

    /// Releases reservations that have expired or that resource summaries now include, at most once per second. Returns
    /// whether any reservation remains. `reported` returns the time at which a cluster's summary last changed.
    pub fn settle(&mut self, now: i64, reported: impl Fn(&str) -> Option<i64>) -> bool {
        if now == self.last_release {
            return !self.taken.is_empty();
        }
        self.last_release = now;
        let mut freed = Vec::new();
        self.workloads.retain(|_, held| {
            let (namespace, requirements) = (&held.namespace, held.requirements.as_ref());
            held.reservations.retain(|cluster, reservation| {
                let before = reservation.counted;
                // The summary matters only if some observed replicas are not counted yet.
                let reported = (reservation.seen != before).then(|| reported(cluster));
                reservation.release(now, reported.flatten());
                if reservation.counted != before {
                    let replicas = before - reservation.counted;
                    freed.push((
                        Arc::clone(cluster),
                        namespace.clone(),
                        requirements.cloned(),
                        replicas,
                    ));
                }
                !reservation.is_released()
            });
            !held.reservations.is_empty() || !held.groups.is_empty()
        });
        self.freed += u64::from(!freed.is_empty());
        for (cluster, namespace, requirements, replicas) in freed {
            self.adjust_reserved(
                &cluster,
                (&namespace, &ReplicaRequests::new(requirements.as_ref())),
                replicas,
            );
        }
        !self.taken.is_empty()
    }

    /// Adds replicas to a cluster's reserved capacity, or releases them if the count is negative.
    fn adjust_reserved(
        &mut self,
        cluster: &Arc<str>,
        (namespace, replica): (&str, &ReplicaRequests<'_>),
        replicas: i64,
    ) {
        let all = Arc::make_mut(&mut self.taken);
        let taken = all.entry(Arc::clone(cluster)).or_default();
        taken.add_in(namespace, replica, replicas);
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

    fn pods(tracker: &ReservationTracker<u8>, cluster: &str) -> i64 {
        let taken = tracker.taken.get(cluster);
        taken.map_or(0, ReservedCapacity::pods)
    }

    struct Fixture {
        tracker: ReservationTracker<u8>,
        reported: Option<i64>,
    }

    impl Fixture {
        fn put(&mut self, key: u8, now: i64, copies: &[(&str, i64, i64)]) {
            let copies: Vec<_> = copies
                .iter()
                .map(|&(cluster, replicas, seen)| ClusterReplicas {
                    cluster,
                    replicas,
                    seen,
                })
                .collect();
            let requirements = needs("500m");
            let placement = WorkloadPlacement {
                namespace: "shop",
                groups: None,
                requirements: Some(&requirements),
                copies: &copies,
            };
            let before = self.tracker.withdraw(&key);
            self.tracker.put(&key, before, &placement, now);
        }

        fn settle(&mut self, now: i64) -> i64 {
            self.tracker.settle(now, |_| self.reported);
            pods(&self.tracker, "a")
        }
    }

    fn fixture() -> Fixture {
        Fixture {
            tracker: ReservationTracker::default(),
            reported: None,
        }
    }

    #[test]
    fn capacity_is_reserved_until_the_summary_includes_it() {
        let mut world = fixture();
        world.put(1, 0, &[("a", 4, 0)]);
        world.put(2, 0, &[("a", 2, 0), ("b", 1, 0)]);
        assert_eq!(world.settle(1), 6);
        assert_eq!(pods(&world.tracker, "b"), 1);
        world.put(1, 2, &[("a", 4, 4)]);
        assert_eq!(world.settle(3), 6, "observed, but not in the summary");
        world.reported = Some(3);
        assert_eq!(world.settle(4), 6, "the summary may be stale");
        world.reported = Some(5);
        assert_eq!(world.settle(5), 2, "a newer summary has arrived");
        world.put(2, 6, &[("a", 2, 2)]);
        assert_eq!(world.settle(7), 2);
        assert_eq!(pods(&world.tracker, "b"), 0, "it left b");
        assert_eq!(
            world.settle(6 + REPORT_DELAY_SECONDS),
            0,
            "released although the summary is unchanged"
        );
        assert!(world.tracker.taken.is_empty() && world.tracker.workloads.is_empty());
    }

    #[test]
    fn the_surge_of_an_update_releases_no_more_than_was_reserved() {
        let mut world = fixture();
        world.put(1, 0, &[("a", 4, 0)]);
        world.put(1, 1, &[("a", 4, 6)]);
        let unreported = world.tracker.others_of(&1, "shop", None).unreported;
        assert_eq!(unreported["a"], 6, "the summary has none of them");
        assert_eq!(world.settle(1 + REPORT_DELAY_SECONDS), 0);
    }

    #[test]
    fn running_replicas_reserve_nothing_after_a_restart() {
        let mut world = fixture();
        world.put(1, 0, &[("a", 4, 4)]);
        assert_eq!(world.settle(1), 0);
        world.put(1, 2, &[("a", 6, 4)]);
        assert_eq!(world.settle(3), 2, "scaled up");
        world.put(1, 4, &[("a", 4, 4)]);
        assert_eq!(world.settle(5), 0, "scaled down again");
    }

    #[test]
    fn releases_increase_the_counter() {
        let mut world = fixture();
        let count = |world: &Fixture| world.tracker.freed();
        world.put(1, 0, &[("a", 4, 0), ("b", 1, 0)]);
        world.put(2, 0, &[("a", 2, 0)]);
        world.put(1, 1, &[("a", 4, 0), ("b", 2, 0)]);
        assert_eq!(count(&world), 0);
        world.put(1, 1, &[("a", 3, 0), ("b", 2, 0)]);
        assert_eq!(count(&world), 1, "scaled down");
        world.put(1, 1, &[("a", 3, 0)]);
        assert_eq!(count(&world), 2, "it left b");
        world.tracker.remove(&2);
        assert_eq!(count(&world), 3, "deleted");
        world.settle(RESERVATION_TTL_SECONDS);
        assert_eq!(count(&world), 4, "expired");
        world.tracker.remove(&1);
        assert_eq!(count(&world), 4, "no reservation was left");
    }

    #[test]
    fn reservations_of_unobserved_replicas_expire() {
        let mut world = fixture();
        world.put(1, 0, &[("a", 4, 0)]);
        assert!(world.tracker.remembers(&1));
        assert_eq!(world.settle(RESERVATION_TTL_SECONDS - 1), 4);
        assert_eq!(world.settle(RESERVATION_TTL_SECONDS), 0);
        assert!(!world.tracker.remembers(&1));
    }

    #[test]
    fn groups_are_namespaced_and_members_are_requeued_when_one_moves() {
        let mut tracker = ReservationTracker::<u8>::default();
        let near = WorkloadAffinityGroups {
            affinity_group: "app=web".into(),
            anti_affinity_group: "tier=db".into(),
        };
        let mut put = |key: u8, namespace: &str, clusters: &[&str]| {
            let copies: Vec<_> = clusters
                .iter()
                .map(|cluster| ClusterReplicas {
                    cluster,
                    replicas: 0,
                    seen: 0,
                })
                .collect();
            let placement = WorkloadPlacement {
                namespace,
                groups: Some(&near),
                requirements: None,
                copies: &copies,
            };
            let before = tracker.withdraw(&key);
            tracker.put(&key, before, &placement, 0)
        };
        let no_members: [u8; 0] = [];
        assert_eq!(put(1, "shop", &["a", "b"]), no_members);
        assert_eq!(put(2, "shop", &["b", "c"]), [1]);
        assert_eq!(put(2, "shop", &["b", "c"]), no_members, "nothing changed");
        assert_eq!(put(3, "bank", &["d"]), no_members);
        assert_eq!(put(4, "shop", &[]), [1, 2]);
        let held = tracker.withdraw(&4);
        let others = tracker.others(&held, "shop", Some(&near));
        let names =
            |names: &BTreeSet<Arc<str>>| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(others.near.as_ref().map(names), Some(vec!["b".to_owned()]));
        assert_eq!(names(&others.away), ["a", "b", "c"]);
        let alone = tracker.others(&held, "elsewhere", Some(&near));
        assert_eq!((alone.near, alone.away.len()), (None, 0));
    }
}
