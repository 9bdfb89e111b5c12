//! Finishes the effects of a simulation: marks the victims, and says where the outcome may differ.

use std::collections::BTreeMap;

use evenkeel_explain::simulation::mark_preempted;
use evenkeel_planner::{
    input::preemption::WorkloadName,
    objects::{
        binding::{is_placed_in, share},
        quota::QUOTA_EXCEEDED,
    },
};
use evenkeel_shared::{
    binding::TargetCluster, placement::Placement, simulation::SimulatedWorkload,
};

use super::{Failure, Run, Simulated};
use crate::propagation::{inputs::index::TemplateKey, simulation::gaps};

fn add_caveat(effect: &mut SimulatedWorkload, caveat: &str) {
    let message = format!("{} {caveat}", effect.message);
    message.trim_start().clone_into(&mut effect.message);
}

impl Simulated {
    fn placement(&self) -> Option<&Placement> {
        self.binding.as_ref()?.spec.placement.as_ref()
    }

    fn lacks_capacity(&self) -> bool {
        self.waits
            && self
                .effect
                .as_ref()
                .is_some_and(|effect| effect.reason != QUOTA_EXCEEDED)
    }

    fn is_in(&self, cluster: &str) -> bool {
        let mut targets = self
            .binding
            .iter()
            .flat_map(|binding| &binding.spec.clusters);
        targets.any(|target| target.name == cluster)
    }
}

impl Run {
    pub(super) fn add_caveats(&mut self) -> Result<(), Failure> {
        self.record_reported_pending()?;
        self.record_further_victims();
        for (victim, preemptors) in std::mem::take(&mut self.preemptors) {
            self.record_returns(&victim, &preemptors);
            if let Some(effect) = self.effect_mut(&victim) {
                mark_preempted(effect, preemptors.into_keys().collect());
            }
        }
        for (key, caveat) in self.races.caveats() {
            if let Some(effect) = self.effect_mut(&key) {
                add_caveat(effect, caveat);
            }
        }
        for (key, caveat) in self.order_caveats() {
            if let Some(effect) = self.effect_mut(&key) {
                add_caveat(effect, &caveat);
            }
        }
        let mut changed: Vec<_> = self
            .simulated
            .values_mut()
            .filter_map(|outcome| outcome.binding.as_ref().zip(outcome.effect.as_mut()))
            .collect();
        for (index, caveat) in gaps::caveats(&self.simulator.fleet, &changed) {
            add_caveat(changed[index].1, &caveat);
        }
        Ok(())
    }

    fn effect_mut(&mut self, key: &TemplateKey) -> Option<&mut SimulatedWorkload> {
        self.simulated.get_mut(key)?.effect.as_mut()
    }

    fn is_victim(&self, key: &TemplateKey, cluster: &str) -> bool {
        self.preemptors
            .get(key)
            .is_some_and(|all| all.contains_key(cluster))
    }

    /// Records the pods that are pending already, in the clusters with victims. Capacity that is released otherwise goes to them first.
    fn record_reported_pending(&mut self) -> Result<(), Failure> {
        let vacated = self.preemptors.values().flat_map(BTreeMap::keys);
        let mut takers: BTreeMap<_, _> = vacated.map(|name| (name, Vec::new())).collect();
        for (key, simulated) in self
            .simulated
            .iter()
            .filter(|(_, outcome)| outcome.is_retried)
        {
            let Some(effect) = &simulated.effect else {
                continue;
            };
            for TargetCluster { name, replicas, .. } in &effect.after {
                if let Some(takers) = takers.get_mut(name)
                    && (self.is_victim(key, name) || *replicas > share(&effect.before, name))
                {
                    takers.push(key);
                }
            }
        }
        for (cluster, takers) in takers {
            self.check_time()?;
            for key in self.inputs.pending_in(cluster) {
                if !self.is_victim(&key, cluster)
                    && self
                        .simulated
                        .get(&key)
                        .is_none_or(|outcome| outcome.is_in(cluster))
                {
                    self.races.record_pending(&key, vec![cluster.clone()]);
                    self.races.record_takers(&key, &takers);
                }
            }
        }
        Ok(())
    }

    /// Records the waiting workloads that may be placed where a preemptor may look for further victims.
    fn record_further_victims(&mut self) {
        let unsure = self.races.unsure_preemptors();
        let placements: Vec<_> = unsure
            .iter()
            .filter_map(|key| self.simulated.get(key)?.placement())
            .collect();
        let clusters: Vec<_> = self
            .simulator
            .fleet
            .iter()
            .filter(|cluster| cluster.ready)
            .filter(|cluster| {
                placements
                    .iter()
                    .any(|placement| is_placed_in(placement, cluster))
            })
            .collect();
        for (key, outcome) in &self.simulated {
            if outcome.lacks_capacity()
                && !unsure.contains(key)
                && let Some(placement) = outcome.placement()
                && clusters
                    .iter()
                    .any(|cluster| is_placed_in(placement, cluster))
            {
                self.races.record_further_rest(key);
            }
        }
    }

    /// Records the clusters in which a victim has taken what its preemptors have left.
    fn record_returns(&mut self, key: &TemplateKey, preemptors: &BTreeMap<String, WorkloadName>) {
        let Some(victim) = self.simulated.get(key) else {
            return;
        };
        let has_returned =
            |cluster: &str| preemptors.contains_key(cluster) && victim.is_in(cluster);
        let rivals = self
            .simulated
            .iter()
            .filter(|(other, outcome)| {
                outcome.waits && outcome.priority == victim.priority && *other != key
            })
            .filter_map(|(other, outcome)| Some((other, outcome.placement()?)));
        for cluster in self
            .simulator
            .fleet
            .iter()
            .filter(|view| has_returned(&view.name))
        {
            self.races.record_return(key, cluster, rivals.clone());
        }
    }
}
