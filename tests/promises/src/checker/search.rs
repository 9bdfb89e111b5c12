//! Searches for a placement by brute force: every set of clusters within every affinity term.

use std::collections::BTreeSet;

use super::Checker;
use crate::history::{
    Behaviour, Cluster,
    app::{Kind, Mode, Start},
    intent::Written,
};

/// A search for one application, with all others where they are.
pub struct Search<'a> {
    pub checker: &'a Checker,
    pub written: &'a Written,
    /// The requests of one replica.
    pub millicpus: u32,
    /// The clusters that may not be used, besides those that are forbidden, cut off or draining.
    pub excluded: BTreeSet<Cluster>,
    /// Whether `minGroups` and a strict topology spread may be broken, as they may when a failure has broken them.
    pub is_relaxed: bool,
    /// Whether the replicas have to fit onto the nodes even if the policy does not look at capacity.
    pub must_fit: bool,
    /// Whether the pods of applications that it may preempt count as gone.
    pub preempts: bool,
}

impl<'a> Search<'a> {
    pub fn new(checker: &'a Checker, written: &'a Written) -> Self {
        Self {
            checker,
            written,
            millicpus: written.app.millicpus.max(1),
            excluded: BTreeSet::new(),
            is_relaxed: false,
            // A victim goes only where it fits.
            must_fit: checker.was_preempted(&written.app.name, None, 0),
            preempts: false,
        }
    }

    pub fn is_usable(&self, cluster: Cluster) -> bool {
        let intent = self.checker.intent.now();
        let serves_kind = self.written.app.kind != Kind::Database
            || !intent.behaves(cluster, Behaviour::DropsVersion);
        intent.allows(self.written, cluster)
            && !intent.cut_off.contains(&cluster)
            && !intent.draining.contains(&cluster)
            && !self.excluded.contains(&cluster)
            && serves_kind
    }

    /// Returns whether an application has a low priority, and is not already on its way out of a cluster.
    fn is_victim(&self, app: &str, cluster: Cluster) -> bool {
        self.checker.written(app).is_some_and(|other| {
            let moves_along = other.active.grouped
                && self.written.active.grouped
                && other.app.team == self.written.app.team;
            let is_held_by_data =
                other.app.kind == Kind::StatefulSet && !other.active.has_failover();
            !moves_along
                && !is_held_by_data
                && !self.checker.may_preempt(other)
                && (self.checker.binding(other)).is_some_and(|binding| binding.share(cluster) > 0)
        })
    }

    /// Returns the CPU and the GPUs of other applications' replicas that are placed in a cluster, and wait for their stage or for a
    /// purge.
    fn withheld(&self, cluster: Cluster) -> (u32, u32) {
        let checker = self.checker;
        let waiting = checker.intent.now().apps.values().filter(|other| {
            other.app.name != self.written.app.name
                && (checker.is_withheld(other, cluster) || checker.awaits_purge(other, |_| true))
        });
        waiting.fold((0, 0), |(millicpus, gpus), other| {
            let replicas = (checker.binding(other).map_or(0, |one| one.share(cluster)))
                .saturating_sub(checker.held(cluster).count_pods(&other.app.name, |_| true));
            (
                millicpus + replicas * other.app.millicpus,
                gpus + replicas * u32::from(other.app.gpu),
            )
        })
    }

    /// Returns the zone of each node of a cluster, and the replicas that fit onto it beside the pods of other applications.
    fn nodes(&self, cluster: Cluster) -> Vec<(String, u32)> {
        let (app, nodes) = (&self.written.app, self.checker.setup.clusters[cluster.0]);
        let has_lost_nodes = self
            .checker
            .intent
            .now()
            .behaves(cluster, Behaviour::LosesNodes);
        let matches = app
            .instance_type
            .is_none_or(|wanted| wanted == cluster.instance_type());
        let others = || {
            self.checker
                .held(cluster)
                .pods
                .values()
                .filter(|pod| pod.app != app.name)
                .filter(|pod| {
                    !self.preempts || pod.node.is_none() || !self.is_victim(&pod.app, cluster)
                })
        };
        let (withheld_millicpus, withheld_gpus) = self.withheld(cluster);
        // A pending pod of another application may take any node.
        let pending = others()
            .filter(|pod| pod.node.is_none())
            .fold(withheld_millicpus, |sum, pod| sum + pod.millicpus);
        let node = |index: usize| {
            let name = format!("node-{index}");
            let used: u32 = others()
                .filter(|pod| pod.runs() && pod.node.as_ref() == Some(&name))
                .map(|pod| pod.millicpus)
                .sum();
            let free = (nodes.cpus * 1000).saturating_sub(used + pending);
            let gpus: u32 = others()
                .filter(|pod| {
                    pod.node.is_none() || (pod.runs() && pod.node.as_ref() == Some(&name))
                })
                .map(|pod| u32::from(pod.has_gpu))
                .sum();
            let most = if app.gpu {
                nodes.gpus(index).saturating_sub(gpus + withheld_gpus)
            } else {
                u32::MAX
            };
            (
                cluster.zone(index),
                if matches {
                    most.min(free / self.millicpus)
                } else {
                    0
                },
            )
        };
        let mut nodes: Vec<_> = (0..if has_lost_nodes { 1 } else { nodes.count })
            .map(node)
            .collect();
        let mut surge = self.stalled_surge(cluster);
        for (_, fits) in &mut nodes {
            let taken = surge.min(*fits);
            (surge, *fits) = (surge - taken, *fits - taken);
        }
        nodes
    }

    /// Returns the pods beyond its share with which a broken update occupies nodes for good.
    fn stalled_surge(&self, cluster: Cluster) -> u32 {
        let (app, held) = (&self.written.app, self.checker.held(cluster));
        let own = || held.pods.values().filter(|pod| pod.app == app.name);
        let share = self
            .checker
            .binding(self.written)
            .map_or(0, |one| one.share(cluster));
        // A rollback may have returned to a broken revision.
        let is_broken = app.image.start == Start::Never
            || (held.live(&app.name)).is_some_and(|copy| copy.image.start == Start::Never)
            || (self.checker.intent.now())
                .behaves(cluster, Behaviour::BreaksPods(app.name.clone()));
        if !is_broken || share == 0 {
            return 0;
        }
        own()
            .fold(0, |sum: u32, pod| sum + u32::from(pod.runs()))
            .saturating_sub(share)
    }

    /// Returns the replicas that can run in a cluster, on its nodes and within its static assignment.
    pub fn capacity(&self, cluster: Cluster) -> u32 {
        let (app, checker) = (&self.written.app, self.checker);
        let on_nodes: u32 = self
            .nodes(cluster)
            .iter()
            .map(|(_, replicas)| replicas)
            .sum();
        let assigned = checker
            .intent
            .now()
            .quotas
            .get(&app.team())
            .and_then(|quota| quota.per_cluster);
        let is_teammate = |name: &str| {
            name != app.name
                && checker
                    .written(name)
                    .is_some_and(|other| other.app.team == app.team)
        };
        let used: u32 = (checker.held(cluster).copies.iter())
            .filter(|(name, _)| is_teammate(name))
            .map(|(_, copy)| copy.replicas * copy.millicpus)
            .sum();
        assigned.map_or(on_nodes, |assigned| {
            let allowed = assigned.saturating_sub(used) / self.millicpus;
            on_nodes.min(allowed.saturating_sub(self.stalled_surge(cluster)))
        })
    }

    /// Returns the most of `wanted` replicas that a placement holds, or `None` if no set of clusters satisfies the policy. Of a
    /// duplicated workload, each cluster of the set holds that many.
    pub fn best(&self, wanted: u32) -> Option<u32> {
        let all: BTreeSet<_> = self.checker.setup.clusters().collect();
        let policy = &self.written.active;
        let terms = if policy.terms.is_empty() {
            std::slice::from_ref(&all)
        } else {
            &policy.terms
        };
        let sets = terms.iter().flat_map(|term| {
            let usable: Vec<_> = term
                .iter()
                .copied()
                .filter(|cluster| self.is_usable(*cluster))
                .collect();
            (1..1_u32 << usable.len()).map(move |bits| {
                let chosen = usable
                    .iter()
                    .enumerate()
                    .filter(|(index, _)| bits >> index & 1 == 1);
                (
                    term,
                    chosen.map(|(_, cluster)| *cluster).collect::<Vec<_>>(),
                )
            })
        });
        sets.filter_map(|(term, set)| self.holds(term, &set, wanted))
            .max()
    }

    fn holds(&self, term: &BTreeSet<Cluster>, set: &[Cluster], wanted: u32) -> Option<u32> {
        let policy = &self.written.active;
        let (least, most) = policy.spread.unwrap_or((1, usize::MAX));
        if set.len() > most || (set.len() < least && !self.is_relaxed) {
            return None;
        }
        let capacities = || set.iter().map(|cluster| self.capacity(*cluster));
        let fitting = match policy.mode {
            Mode::Duplicated | Mode::Weighted(_) if !self.must_fit => wanted,
            Mode::Duplicated | Mode::Weighted(_) => capacities().min()?,
            Mode::Zones { strict: true } if !self.is_relaxed => self.within_skew(term, set),
            _ => capacities().sum(),
        };
        Some(fitting.min(wanted))
    }

    /// Returns the replicas that fit with a skew of 1 over all zones of a term, also those without a usable cluster.
    fn within_skew(&self, term: &BTreeSet<Cluster>, set: &[Cluster]) -> u32 {
        let nodes = term.iter().flat_map(|cluster| self.nodes(*cluster));
        let zones = Vec::from_iter(nodes.map(|(zone, _)| zone).collect::<BTreeSet<_>>());
        // Each number stands for the zones whose bits it has.
        let subsets = || 1..1_u32 << zones.len();
        let clusters: Vec<_> = (set.iter())
            .map(|cluster| (self.nodes(*cluster), self.capacity(*cluster)))
            .collect();
        // A static assignment limits the zones of a cluster together.
        let fitting = |subset: u32| -> u32 {
            let has =
                |zone: &String| (zones.binary_search(zone)).is_ok_and(|at| subset >> at & 1 == 1);
            let in_cluster = |(nodes, capacity): &(Vec<(String, u32)>, u32)| {
                let nodes = nodes.iter().filter(|(zone, _)| has(zone));
                nodes.map(|(_, fits)| fits).sum::<u32>().min(*capacity)
            };
            clusters.iter().map(in_cluster).sum()
        };
        let least = (subsets().map(|subset| fitting(subset) / subset.count_ones()))
            .min()
            .unwrap_or(0);
        let is_possible = |fuller: &u32| {
            subsets().all(|subset| {
                least * subset.count_ones() + (subset & fuller).count_ones() <= fitting(subset)
            })
        };
        let fuller = subsets().filter(is_possible).map(u32::count_ones).max();
        zones.iter().map(|_| least).sum::<u32>() + fuller.unwrap_or(0)
    }
}
