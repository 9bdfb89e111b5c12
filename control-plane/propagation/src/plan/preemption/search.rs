//! Chooses the victims of a preemptor.
//!
//! 1. A victim is a workload's whole copy in one cluster, and has a lower priority than the preemptor. It is not in the preemptor's
//!    affinity group, because the preemptor would follow it.
//! 2. A set of victims counts only if the planner, with their pods taken off their nodes, places the whole preemptor. So its policy,
//!    restrictions and quotas all hold.
//! 3. The set is in as few clusters as possible. Then its highest priority is the lowest, then it has the fewest pods, and then the
//!    fewest workloads. The search has a budget of trials, which is enough to try every set of a few candidates.
//! 4. Pods that are leaving anyway are waited for, and a running preemption costs nothing, so the choice is stable.

use std::{cell::Cell, cmp::Reverse, sync::Arc};

use evenkeel_placement::{
    capacity::{ReservedCapacity, estimate::Estimator},
    decision::reason,
    fleet::ClusterView,
    reservations::ByCluster,
};
use evenkeel_shared::binding::ResourceBinding;

use super::{
    Preemptible, WorkloadName,
    need::{cannot_fail_over, is_served},
};
use crate::{
    binding::is_suspended,
    plan::{Hold, Interpreted, Placed, Snapshot, paused, place, scheduler::Scheduler},
    rollout::selection::Selector,
    status::join_truncated,
};

/// The trials after which the search takes the best set so far are this number divided by the size of the fleet.
const TRIAL_BUDGET: isize = 100_000;
const TRIALS: std::ops::RangeInclusive<isize> = 100..=2000;
/// The further trials that may be spent on sparing the victims of a set that suffices.
const SPARING_TRIALS: isize = 500;
/// The reconciles that one trial looks ahead.
const MAX_MOVES: usize = 3;
/// Of how many candidates all subsets are tried.
const MAX_EXHAUSTIVE: usize = 10;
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

/// What is known about the pods in the members.
#[derive(Clone, Copy)]
pub enum Reports<'a> {
    /// Agents report them. The function returns the capacity that is reserved for pods that no agent has observed.
    Real(&'a dyn Fn() -> Arc<ByCluster<ReservedCapacity>>),
    /// A simulation has to predict the further pending ones. This is the preemptor's real binding.
    Simulated(Option<&'a ResourceBinding>),
}

/// The victims of a preemptor, and what follows from evicting them.
pub struct Nomination<K> {
    /// Each victim with its cluster. The list is empty if pods that are leaving free enough.
    pub victims: Vec<(K, String)>,
    pub preemptor: WorkloadName,
    pub priority: i32,
    /// The preemptor's binding afterwards.
    pub binding: ResourceBinding,
    /// The fleet without the victims' pods.
    pub(crate) fleet: Vec<Arc<ClusterView>>,
    message: String,
}

impl<K> Nomination<K> {
    /// Says in the preemptor's decision what it waits for.
    pub fn announce(&self, placed: &mut Placed) {
        let decision = &mut placed.adjusted.decision;
        decision.message = format!("{} {}", decision.message, self.message);
        placed.adjusted.requeue_within(RENEWAL_SECONDS);
    }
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
    snapshot: &'a Snapshot<'a>,
    template: &'a Interpreted<'a>,
    /// The preemptor's binding without any victim.
    binding: &'a ResourceBinding,
    reports: Reports<'a>,
    /// The fleet without the pods that are leaving anyway.
    fleet: Vec<Arc<ClusterView>>,
    /// The candidates, the cheapest first.
    candidates: Vec<Candidate<K>>,
    /// Whether the extra pods of an update have to fit.
    counts_surge: bool,
    /// The trials that are left.
    trials: Cell<isize>,
}

/// Returns the victims of a template that is `placed` with less than it needs, if evicting them gives it all. `owner` is asked with a
/// cluster and a Work.
pub fn nominate<K: Clone>(
    snapshot: &Snapshot<'_>,
    template: &Interpreted<'_>,
    placed: &Placed,
    reports: Reports<'_>,
    owner: impl Fn(&str, &str) -> Owner<K>,
) -> Option<Nomination<K>> {
    if !template.inputs.preemption.may_preempt
        || snapshot.claim.is_none()
        || Preemptible::of(&placed.binding).is_none()
        || !([reason::SUCCESS, reason::UNSCHEDULABLE].contains(&placed.decision().reason)
            || cannot_fail_over(placed))
        || is_served(snapshot, template, (placed, &placed.binding), reports, true)
    {
        return None;
    }
    // A reserved pod counts twice for a moment once it is in a report, and that must cost no victim.
    let mut snapshot = snapshot.clone();
    if let Reports::Real(unobserved) = reports {
        snapshot.others.taken = unobserved();
    }
    let snapshot = &snapshot;
    let again = place(snapshot, template);
    let is_served_again = |counts_surge: bool| {
        (again.as_ref()).is_some_and(|again| {
            is_served(
                snapshot,
                template,
                (again, &again.binding),
                reports,
                counts_surge,
            )
        })
    };
    if is_served_again(true) {
        let binding = again?.binding;
        // Its capacity stays reserved for that moment, or earlier victims would take it back.
        return (binding.spec.clusters != placed.binding.spec.clusters).then(|| Nomination {
            victims: Vec::new(),
            preemptor: WorkloadName::of(&binding.spec),
            priority: snapshot.priority.value(),
            binding,
            fleet: snapshot.fleet.to_vec(),
            message: "It waits for the next report of the clusters' capacity.".to_owned(),
        });
    }
    let mut search = Search::new(snapshot, template, &placed.binding, reports, owner)?;
    let chosen = search.cheapest().or_else(|| {
        // An update that no victim can help must not keep replicas without a node.
        search.counts_surge = false;
        (!is_served_again(false)).then(|| search.cheapest())?
    })?;
    let (fleet, spec) = (search.without(&chosen), &placed.binding.spec);
    let chosen = || chosen.iter().map(|at| &search.candidates[*at]);
    let cluster = |victim: &Candidate<K>| snapshot.fleet[victim.cluster].name.clone();
    let names = chosen().map(|victim| {
        format!(
            "{} in {}",
            victim.workload.name.for_readers_of(spec),
            cluster(victim)
        )
    });
    let mut names: Vec<_> = names.collect();
    names.sort();
    Some(Nomination {
        victims: chosen()
            .map(|victim| (victim.key.clone(), cluster(victim)))
            .collect(),
        preemptor: WorkloadName::of(spec),
        priority: snapshot.priority.value(),
        binding: search.place_in(&fleet)?.binding,
        fleet,
        message: if names.is_empty() {
            "It waits for terminating pods to free their resources.".to_owned()
        } else {
            format!("It preempts {}.", join_truncated(names))
        },
    })
}

fn without_works(cluster: &mut Arc<ClusterView>, leaves: impl Fn(&str) -> bool) {
    let nodes = cluster
        .node_capacity()
        .map(|nodes| Arc::new(nodes.without_occupants(leaves)));
    Arc::make_mut(cluster).set_node_capacity(nodes);
}

impl<'a, K> Search<'a, K> {
    /// Finds the candidates in the clusters in which the preemptor can start pods. Returns `None` if no pod can leave there.
    fn new(
        snapshot: &'a Snapshot<'a>,
        template: &'a Interpreted<'a>,
        binding: &'a ResourceBinding,
        reports: Reports<'a>,
        owner: impl Fn(&str, &str) -> Owner<K>,
    ) -> Option<Self> {
        let scheduler = Scheduler::new(snapshot, template.info()?, Hold::Nothing, template.now);
        let (mut fleet, mut candidates, mut has_leaving) =
            (snapshot.fleet.to_vec(), Vec::new(), false);
        let group = Preemptible::of(binding)?.group;
        let (object, info) = template.template.as_ref()?;
        let selector = Selector::new(snapshot, object, info, binding).awaiting(&template.inputs);
        let can_start = |view: &&ClusterView| {
            view.ready
                && !is_suspended(&binding.spec, &view.name)
                && selector.unapproved_service(&view.name).is_none()
                && !paused::blocks(&selector, selector.select(view), &view.name)
        };
        for view in scheduler.open_clusters(&binding.spec).filter(can_start) {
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
                match (
                    workload.targets.contains(&view.name),
                    workload.evictions.get(&view.name),
                ) {
                    (true, _) | (_, Some(true)) if is_lower => candidates.push(Candidate {
                        is_leaving: !workload.targets.contains(&view.name),
                        key,
                        workload,
                        cluster,
                        work: work.to_owned(),
                        pods,
                    }),
                    (false, None) => leaving.push(work),
                    _ => {}
                }
            }
            if !leaving.is_empty() {
                has_leaving = true;
                without_works(&mut fleet[cluster], |work| leaving.contains(&work));
            }
        }
        candidates.sort_by_key(|one| (!one.is_leaving, one.workload.priority, one.pods));
        let trials =
            (TRIAL_BUDGET / fleet.len().max(1).cast_signed()).clamp(*TRIALS.start(), *TRIALS.end());
        (has_leaving || !candidates.is_empty()).then(|| Self {
            snapshot,
            template,
            binding,
            reports,
            fleet,
            candidates,
            counts_surge: true,
            trials: trials.into(),
        })
    }

    /// Returns the fleet without the pods of some candidates.
    fn without(&self, victims: &[usize]) -> Vec<Arc<ClusterView>> {
        let (mut fleet, mut victims) = (
            self.fleet.clone(),
            victims
                .iter()
                .map(|at| &self.candidates[*at])
                .collect::<Vec<_>>(),
        );
        victims.sort_by_key(|victim| victim.cluster);
        for victims in victims.chunk_by(|a, b| a.cluster == b.cluster) {
            without_works(&mut fleet[victims[0].cluster], |work| {
                victims.iter().any(|victim| victim.work == work)
            });
        }
        fleet
    }

    /// Places the preemptor in a fleet, if all of it fits. Stuck replicas do not move in the reconcile that starts another move, so a
    /// trial goes on while moves start.
    fn place_in(&self, fleet: &[Arc<ClusterView>]) -> Option<Placed> {
        let mut snapshot = Snapshot {
            fleet,
            explain: false,
            ..self.snapshot.clone()
        };
        for _ in 0..MAX_MOVES {
            self.trials.set(self.trials.get().saturating_sub(1));
            let placed = place(&snapshot, self.template)?;
            let bindings = (&placed, self.binding);
            if is_served(
                &snapshot,
                self.template,
                bindings,
                self.reports,
                self.counts_surge,
            ) {
                return Some(placed);
            }
            // A simulation predicts pending pods from the binding before the trial.
            if matches!(self.reports, Reports::Simulated(_)) || !placed.starts_move() {
                break;
            }
            snapshot.binding = Some(placed.binding);
        }
        None
    }

    fn suffices(&self, victims: &[usize]) -> bool {
        self.place_in(&self.without(victims)).is_some()
    }

    fn cost(&self, victims: &[usize]) -> (Option<i32>, i64, usize) {
        let new = || {
            victims
                .iter()
                .map(|at| &self.candidates[*at])
                .filter(|victim| !victim.is_leaving)
        };
        let priority = new().map(|victim| victim.workload.priority).max();
        (
            priority,
            new().map(|victim| victim.pods).sum(),
            new().count(),
        )
    }

    /// Returns the cheapest set of candidates that suffices, in as few clusters as possible.
    fn cheapest(&self) -> Option<Vec<usize>> {
        if self.suffices(&[]) {
            return Some(Vec::new());
        }
        let mut clusters = std::collections::BTreeMap::<usize, Vec<usize>>::new();
        for (at, candidate) in self.candidates.iter().enumerate() {
            clusters.entry(candidate.cluster).or_default().push(at);
        }
        let mut clusters: Vec<_> = clusters.into_values().collect();
        let (emptied, bounds) = (
            self.without(&clusters.concat()),
            crate::plan::capacity::bounds(self.snapshot),
        );
        self.place_in(&emptied)?;
        // The cluster with the cheapest candidate comes first.
        clusters.sort();
        let mut estimator =
            Estimator::new(&self.binding.spec, &bounds, Some(&self.snapshot.others));
        let mut gain = |victims: &Vec<usize>| {
            let cluster = self.candidates[victims[0]].cluster;
            let [before, after] = [&self.fleet, &emptied]
                .map(|fleet| estimator.additional(&fleet[cluster], (0, 0), false));
            after - before
        };
        let alone = (clusters.iter().take_while(|_| self.trials.get() > 0))
            .filter(|victims| self.suffices(victims))
            .map(|victims| self.minimize(victims.clone()));
        alone.min_by_key(|victims| self.cost(victims)).or_else(|| {
            clusters.sort_by_cached_key(|victims| Reverse(gain(victims)));
            let needed = self.fewest(clusters);
            Some(self.minimize(needed.concat()))
        })
    }

    /// Takes groups of candidates that suffice together. Returns the first ones that do, without those that can be spared.
    fn fewest(&self, mut groups: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
        let lengths: Vec<_> = (1..groups.len()).collect();
        groups.truncate(
            1 + lengths.partition_point(|length| !self.suffices(&groups[..*length].concat())),
        );
        for at in (0..groups.len() - 1)
            .rev()
            .take_while(|_| self.trials.get() > -SPARING_TRIALS)
        {
            let spared = groups.remove(at);
            if !self.suffices(&groups.concat()) {
                groups.insert(at, spared);
            }
        }
        groups
    }

    /// Returns the cheapest subset that it finds of some candidates that suffice.
    fn minimize(&self, mut all: Vec<usize>) -> Vec<usize> {
        all.sort_unstable();
        let best = self
            .fewest(all.iter().map(|at| vec![*at]).collect())
            .concat();
        let few = &all[..all.len().min(MAX_EXHAUSTIVE)];
        let subset = |bits: usize| {
            (few.iter()
                .enumerate()
                .filter(|(bit, _)| bits >> bit & 1 == 1)
                .map(|(_, at)| *at))
            .collect()
        };
        let mut cheaper: Vec<Vec<_>> = (1..1 << few.len())
            .map(subset)
            .chain(all[few.len()..].iter().map(|at| vec![*at]))
            .collect();
        cheaper.retain(|victims| self.cost(victims) < self.cost(&best));
        cheaper.sort_by_key(|victims| (self.cost(victims), victims.len()));
        (cheaper.into_iter().take_while(|_| self.trials.get() > 0))
            .find(|victims| self.suffices(victims))
            .unwrap_or(best)
    }
}
