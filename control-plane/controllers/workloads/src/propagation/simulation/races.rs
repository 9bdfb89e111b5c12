//! Says which placements of a simulation may end otherwise, because that depends on who comes first.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::{decision::choice::divides_by_capacity, fleet::ClusterView};
use evenkeel_planner::{memory::TrackedBinding, objects::binding::is_placed_in};
use evenkeel_shared::{placement::Placement, simulation::SimulatedWorkload};

use crate::propagation::inputs::index::TemplateKey;

const FOR_VICTIMS: &str = "Another workload of the same priority preempts too. The one that is scheduled first chooses its victims \
    first, so the clusters may differ.";
const FOR_CAPACITY: &str = "Pending pods may take the capacity that a preemption frees. The preemptor then looks for further victims, so \
    the clusters may differ.";
const AFTER_FURTHER_VICTIMS: &str = "Pending pods may make a preemptor evict further victims. This workload may then get what is left of \
    the capacity that a preemption frees, so the clusters may differ.";
const FOR_LEFTOVERS: &str =
    "Pending pods may get what a preemptor leaves, so fewer replicas may fit.";
const WITH_REPORT: &str = "Another workload gets more replicas than fit in a cluster that this one chooses by capacity. Those reserve \
    capacity until its agent has reported them, so the clusters may differ.";
const WITH_VICTIMS: &str = "Another workload preempts in a cluster that this one chooses by capacity. The victims' pods count there \
    until its agent has reported them as gone, so the clusters may differ.";
const FOR_THE_REST: &str = "Another workload of the same priority waits too. The one that is scheduled first takes what is left of the \
    capacity that a preemption frees, so the clusters may differ.";

#[derive(Default)]
pub(super) struct Races {
    /// The preemptors by priority.
    rivals: BTreeMap<i32, BTreeSet<TemplateKey>>,
    /// The preemptors by the clusters of their victims.
    preemptors: BTreeMap<String, BTreeSet<TemplateKey>>,
    /// The workloads with pending pods, by cluster.
    pending: BTreeMap<String, BTreeSet<TemplateKey>>,
    /// The workloads whose choice of a cluster depends on another's timing, each with its sentence.
    followers: BTreeSet<(TemplateKey, &'static str)>,
}

impl Races {
    /// Records that a preemptor has a victim in a cluster.
    pub(crate) fn record_victim(&mut self, preemptor: &TemplateKey, priority: i32, cluster: &str) {
        self.rivals
            .entry(priority)
            .or_default()
            .insert(preemptor.clone());
        self.preemptors
            .entry(cluster.to_owned())
            .or_default()
            .insert(preemptor.clone());
    }

    /// Records the clusters in which a workload gets more replicas than fit, whatever is reserved for a preemptor.
    pub(crate) fn record_pending(&mut self, key: &TemplateKey, clusters: Vec<String>) {
        for cluster in clusters {
            self.pending.entry(cluster).or_default().insert(key.clone());
        }
    }

    /// Records the clusters that a workload is new to, if it has chosen them by capacity.
    pub(crate) fn record_choice(
        &mut self,
        key: &TemplateKey,
        binding: &TrackedBinding,
        effect: &SimulatedWorkload,
    ) {
        // Spread constraints rank the clusters by capacity, also for a duplicated workload.
        let uses_capacity = |placement: &Placement| {
            divides_by_capacity(placement) || !placement.spread_constraints.is_empty()
        };
        if !binding.spec.placement.as_ref().is_some_and(uses_capacity) {
            return;
        }
        let chosen = effect
            .after
            .iter()
            .filter(|new| effect.before.iter().all(|old| old.name != new.name));
        for (others, caveat) in [
            (&self.pending, WITH_REPORT),
            (&self.preemptors, WITH_VICTIMS),
        ] {
            let mut earlier = chosen
                .clone()
                .filter_map(|target| others.get(&target.name))
                .flatten();
            if earlier.any(|other| other != key) {
                self.followers.insert((key.clone(), caveat));
            }
        }
    }

    /// Records that a victim has returned to a cluster, ahead of the workloads of its priority that still wait for capacity.
    pub(crate) fn record_return<'a>(
        &mut self,
        victim: &TemplateKey,
        cluster: &ClusterView,
        waiting: impl Iterator<Item = (&'a TemplateKey, &'a Placement)>,
    ) {
        for (rival, _) in waiting.filter(|(_, placement)| is_placed_in(placement, cluster)) {
            self.followers
                .extend([victim, rival].map(|side| (side.clone(), FOR_THE_REST)));
        }
    }

    /// Records the workloads that are given what a preemptor leaves in a cluster in which pods of a workload are `pending`.
    pub(crate) fn record_takers(&mut self, pending: &TemplateKey, takers: &[&TemplateKey]) {
        let others = takers.iter().filter(|taker| **taker != pending);
        self.followers
            .extend(others.map(|taker| ((*taker).clone(), FOR_LEFTOVERS)));
    }

    /// Records that a waiting workload may get what a preemptor leaves of further victims.
    pub(crate) fn record_further_rest(&mut self, key: &TemplateKey) {
        self.followers.insert((key.clone(), AFTER_FURTHER_VICTIMS));
    }

    /// Returns each workload with pending pods, with each preemptor whose capacity they may take.
    fn contests(&self) -> impl Iterator<Item = [&TemplateKey; 2]> {
        self.pending.iter().flat_map(|(cluster, keys)| {
            let preemptors = self.preemptors.get(cluster).into_iter().flatten();
            preemptors
                .flat_map(|preemptor| keys.iter().map(move |key| [key, preemptor]))
                .filter(|[key, preemptor]| key != preemptor)
        })
    }

    /// Returns the preemptors that may need further victims.
    pub(crate) fn unsure_preemptors(&self) -> BTreeSet<TemplateKey> {
        self.contests()
            .map(|[_, preemptor]| preemptor.clone())
            .collect()
    }

    /// Returns a sentence for each side of each race.
    pub(crate) fn caveats(&self) -> BTreeSet<(TemplateKey, &'static str)> {
        let rivals = self.rivals.values().filter(|rivals| rivals.len() > 1);
        let mut caveats: BTreeSet<_> = rivals
            .flatten()
            .map(|key| (key.clone(), FOR_VICTIMS))
            .collect();
        caveats.extend(self.followers.iter().cloned());
        caveats.extend(
            self.contests()
                .flatten()
                .map(|side| (side.clone(), FOR_CAPACITY)),
        );
        caveats
    }
}
