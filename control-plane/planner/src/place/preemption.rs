//! Chooses the victims of a workload that fits nowhere. The search works on a copy of the fleet, outside its lock.
//!
//! 1. A victim is a workload's whole copy in one cluster, and has a lower priority than the preemptor. It is not in the preemptor's
//!    affinity group, because the preemptor would follow it.
//! 2. Victims count only if the planner, with their pods taken off their nodes, places the whole preemptor. So its policy,
//!    restrictions and quotas all hold.
//! 3. The search starts from all candidates, and spares what it can: the higher priorities, then whole clusters, then single workloads.
//! 4. Pods that are leaving anyway are waited for, and a running preemption is spared last, so the choice is stable.

use std::{cell::Cell, sync::Arc};

use evenkeel_placement::fleet::ClusterView;

use super::{
    Placed,
    need::{Reports, can_be_helped, is_served},
    place,
};
use crate::{
    causes,
    input::{
        Snapshot,
        preemption::{Preemptible, WorkloadName},
    },
    memory::TrackedBinding,
    observe::{Facts, intent::Intent, policy::open_clusters},
};

/// The trials that one search may spend on sparing are this number divided by the size of the fleet.
const TRIAL_BUDGET: usize = 50_000;
const TRIALS: (usize, usize) = (50, 500);
/// The seconds after which a preemptor confirms its victims.
pub const RENEWAL_SECONDS: i64 = 30;

/// Whose pods a member has reported under the name of a Work.
pub enum Owner<K> {
    /// The Work is gone.
    None,
    /// The workload cannot be preempted.
    Protected,
    Workload(K, Arc<Preemptible>),
}

/// The victims of a preemptor, and what follows from evicting them.
pub struct Nomination<K> {
    /// Each victim with its cluster. The list is empty if pods that are leaving free enough.
    pub victims: Vec<(K, String)>,
    pub preemptor: WorkloadName,
    pub priority: i32,
    /// The preemptor's binding afterwards.
    pub binding: TrackedBinding,
    /// The fleet without the victims' pods.
    pub fleet: Vec<Arc<ClusterView>>,
    /// Each victim as the preemptor's readers may know it, with its cluster.
    pub(crate) names: Vec<(String, String)>,
    counts_surge: bool,
}

struct Candidate<K> {
    key: K,
    workload: Arc<Preemptible>,
    /// The index of the cluster in the fleet.
    cluster: usize,
    work: String,
    pods: i64,
    is_leaving: bool,
}

struct Search<'a, K> {
    facts: Facts<'a>,
    reports: Reports<'a>,
    /// The fleet without the pods that are leaving anyway.
    fleet: Vec<Arc<ClusterView>>,
    /// The candidates, the cheapest first.
    candidates: Vec<Candidate<K>>,
    /// Whether the extra pods of an update have to fit.
    counts_surge: bool,
    /// The trials that are left for sparing.
    trials: Cell<usize>,
}

/// Places a template in another fleet, if all of it fits there.
fn place_in(
    facts: Facts<'_>,
    fleet: &[Arc<ClusterView>],
    reports: Reports<'_>,
    counts_surge: bool,
) -> Option<Placed> {
    let snapshot = Snapshot {
        fleet,
        explain: false,
        ..facts.snapshot.clone()
    };
    let facts = Facts::new(&snapshot, facts.object, facts.info, facts.observed.now);
    let intent = Intent::of(facts)?;
    let causes = causes::find(facts, &intent);
    Some(place(facts, intent, &causes))
        .filter(|placed| is_served(facts, placed, reports, counts_surge))
}

/// Returns whether a template is `placed` with less than it needs, and may preempt for the rest.
pub(crate) fn needs_victims(facts: Facts<'_>, placed: &Placed, reports: Reports<'_>) -> bool {
    can_be_helped(facts, placed) && !is_served(facts, placed, reports, true)
}

/// Returns the victims whose eviction gives a template all that it needs. `can_start` says whether it gets a Work in a cluster, and `owner`
/// is asked with a cluster and a Work.
pub(crate) fn search<K: Clone>(
    facts: Facts<'_>,
    placed: &Placed,
    reports: Reports<'_>,
    can_start: &dyn Fn(&ClusterView) -> bool,
    owner: impl Fn(&str, &str) -> Owner<K>,
) -> Option<Nomination<K>> {
    let fleet = facts.snapshot.fleet;
    let spec = &placed.binding.spec;
    let mut search = Search::new(facts, &placed.binding, reports, can_start, owner)?;
    let chosen = search.cheapest().or_else(|| {
        // An update that no victim can help must not keep replicas without a node.
        search.counts_surge = false;
        if is_served(facts, placed, reports, false) {
            return None;
        }

        search.cheapest()
    })?;
    let emptied = search.without(&chosen);
    let victims = chosen.iter().map(|at| &search.candidates[*at]);
    let cluster = |victim: &Candidate<K>| fleet[victim.cluster].name.clone();
    Some(Nomination {
        victims: victims
            .clone()
            .map(|candidate| (candidate.key.clone(), cluster(candidate)))
            .collect(),
        names: victims
            .map(|candidate| {
                (
                    candidate.workload.name.for_readers_of(spec).to_owned(),
                    cluster(candidate),
                )
            })
            .collect(),
        preemptor: WorkloadName::of(spec),
        priority: facts.snapshot.priority.value(),
        binding: place_in(facts, &emptied, reports, search.counts_surge)?.binding,
        fleet: emptied,
        counts_surge: search.counts_surge,
    })
}

impl<K> Nomination<K> {
    /// Places the preemptor once more, beside what others have reserved during the search.
    pub(crate) fn confirm(self, facts: Facts<'_>) -> Option<Self> {
        let binding = place_in(facts, &self.fleet, Reports::Real, self.counts_surge)?.binding;
        Some(Self { binding, ..self })
    }
}

fn without_works(cluster: &mut Arc<ClusterView>, leaves: impl Fn(&str) -> bool) {
    let nodes = cluster
        .node_capacity()
        .map(|nodes| Arc::new(nodes.without_occupants(leaves)));
    Arc::make_mut(cluster).set_node_capacity(nodes);
}

impl<'a, K> Search<'a, K> {
    /// Finds the candidates in the clusters in which the preemptor can start pods.
    fn new(
        facts: Facts<'a>,
        binding: &TrackedBinding,
        reports: Reports<'a>,
        can_start: &dyn Fn(&ClusterView) -> bool,
        owner: impl Fn(&str, &str) -> Owner<K>,
    ) -> Option<Self> {
        let snapshot = facts.snapshot;
        let group = Preemptible::of(binding)?.group;
        let mut fleet = snapshot.fleet.to_vec();
        let mut candidates = Vec::new();
        for view in
            open_clusters(snapshot, &binding.spec).filter(|view| view.ready && can_start(view))
        {
            let cluster = snapshot
                .fleet
                .partition_point(|other| other.name < view.name);
            let mut leaving = Vec::new();
            for (work, pods) in view
                .node_capacity()
                .iter()
                .flat_map(|nodes| nodes.occupants())
            {
                let (key, workload) = match owner(&view.name, work) {
                    Owner::Workload(key, workload) => (key, workload),
                    Owner::Protected => continue,
                    Owner::None => {
                        leaving.push(work);
                        continue;
                    }
                };
                let is_lower = workload.priority < snapshot.priority.value()
                    && (group.is_none() || group != workload.group);
                let is_leaving = !workload.targets.contains(&view.name);
                match (is_leaving, workload.evictions.get(&view.name)) {
                    (false, _) | (_, Some(true)) if is_lower => candidates.push(Candidate {
                        key,
                        workload,
                        cluster,
                        work: work.to_owned(),
                        pods,
                        is_leaving,
                    }),
                    (true, None) => leaving.push(work),
                    _ => {}
                }
            }
            if !leaving.is_empty() {
                without_works(&mut fleet[cluster], |work| leaving.contains(&work));
            }
        }
        candidates.sort_by_key(|candidate| {
            (
                !candidate.is_leaving,
                candidate.workload.priority,
                candidate.pods,
            )
        });
        let trials = (TRIAL_BUDGET / fleet.len().max(1))
            .clamp(TRIALS.0, TRIALS.1)
            .into();
        Some(Self {
            facts,
            reports,
            fleet,
            candidates,
            counts_surge: true,
            trials,
        })
    }

    /// Returns the fleet without the pods of some candidates.
    fn without(&self, victims: &[usize]) -> Vec<Arc<ClusterView>> {
        let mut fleet = self.fleet.clone();
        let mut victims = victims
            .iter()
            .map(|at| &self.candidates[*at])
            .collect::<Vec<_>>();
        victims.sort_by_key(|victim| victim.cluster);
        for victims in victims.chunk_by(|a, b| a.cluster == b.cluster) {
            without_works(&mut fleet[victims[0].cluster], |work| {
                victims.iter().any(|victim| victim.work == work)
            });
        }
        fleet
    }

    fn suffices(&self, victims: &[usize]) -> bool {
        self.trials.set(self.trials.get().saturating_sub(1));
        place_in(
            self.facts,
            &self.without(victims),
            self.reports,
            self.counts_surge,
        )
        .is_some()
    }

    fn cheapest(&self) -> Option<Vec<usize>> {
        if self.suffices(&[]) {
            return Some(Vec::new());
        }
        let all: Vec<_> = (0..self.candidates.len()).collect();
        if all.is_empty() || !self.suffices(&all) {
            return None;
        }
        let rank = |at: &usize| {
            (
                !self.candidates[*at].is_leaving,
                self.candidates[*at].workload.priority,
            )
        };
        let mut lowest = self
            .shortest(
                all.chunk_by(|a, b| rank(a) == rank(b))
                    .map(<[_]>::to_vec)
                    .collect(),
            )
            .concat();
        lowest.sort_by_key(|at| self.candidates[*at].cluster);
        let mut clusters: Vec<_> = lowest
            .chunk_by(|a, b| self.candidates[*a].cluster == self.candidates[*b].cluster)
            .map(<[_]>::to_vec)
            .collect();
        // The cluster with the cheapest candidate comes first.
        clusters.sort();
        let mut needed = self.spare(clusters).concat();
        needed.sort_unstable();
        Some(
            self.spare(needed.into_iter().map(|at| vec![at]).collect())
                .concat(),
        )
    }

    /// Takes groups of candidates that suffice together, and returns the first ones that do.
    fn shortest(&self, mut groups: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
        let lengths: Vec<_> = (1..groups.len()).collect();
        groups.truncate(
            1 + lengths.partition_point(|length| !self.suffices(&groups[..*length].concat())),
        );
        groups
    }

    /// Like [`Self::shortest`], and without those of them that can be spared, the last first.
    fn spare(&self, groups: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
        let mut groups = self.shortest(groups);
        if self.trials.get() > 0 {
            for at in (0..groups.len() - 1).rev() {
                let spared = groups.remove(at);
                if !self.suffices(&groups.concat()) {
                    groups.insert(at, spared);
                }
            }
        }
        groups
    }
}
