//! Says which workloads would wait in their new cluster for a policy of their `dependsOn`, because that places a workload elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_planner::{
    input::depends_on::order_of, memory::TrackedBinding, objects::binding, relations::Source as _,
};

use super::Run;
use crate::propagation::inputs::index::TemplateKey;

impl Run {
    /// Returns the clusters that would have every workload of the policy which a `dependsOn` in `namespace` means by a name. It is
    /// `None` for a policy without any. A Job counts wherever it has run.
    fn clusters_with_all_of(&self, namespace: &str, name: &str) -> Option<BTreeSet<String>> {
        let policy = self
            .inputs
            .policies
            .in_namespace(namespace)
            .into_iter()
            .find(|policy| policy.name == name)?;
        let binding_of = |key: &TemplateKey| match self.simulated.get(key) {
            Some(simulated) => simulated.binding.clone(),
            None => self.inputs.binding_of(key).ok().flatten(),
        };
        let is_needed = |other: &TrackedBinding| {
            binding::claiming_policy(other) == Some((&policy.namespace, &policy.name))
                && binding::runs_pods(&other.spec)
                && !other.spec.runs_to_completion
                && !other.spec.clusters.is_empty()
        };
        // An assumed template may have other labels than the stored one.
        let concerned = self.inputs.concerned_by(&policy);
        let clusters = concerned
            .iter()
            .chain(self.simulated.keys())
            .filter_map(binding_of)
            .filter(is_needed)
            .map(|other| {
                other
                    .spec
                    .clusters
                    .iter()
                    .map(|target| target.name.clone())
                    .collect::<BTreeSet<_>>()
            });
        clusters.reduce(|all, next| &all & &next)
    }

    /// Returns a sentence for each workload that would wait.
    pub(super) fn order_caveats(&self) -> Vec<(TemplateKey, String)> {
        let mut complete_in = BTreeMap::new();
        let mut caveats = Vec::new();
        for (key, simulated) in &self.simulated {
            let Some((binding, effect)) = simulated.binding.as_ref().zip(simulated.effect.as_ref())
            else {
                continue;
            };
            let Some(order) = order_of(binding) else {
                continue;
            };
            for name in &order.depends_on {
                let complete = complete_in
                    .entry((order.namespace.clone(), name.clone()))
                    .or_insert_with(|| self.clusters_with_all_of(&order.namespace, name));
                let Some(complete) = complete else { continue };
                let mut new = effect
                    .after
                    .iter()
                    .filter(|target| !binding::has(&effect.before, &target.name));
                if let Some(target) = new.find(|target| !complete.contains(&target.name)) {
                    caveats.push((key.clone(), format!("It would not start in {}, where the policy {name} of its dependsOn lacks a workload.", target.name)));
                }
            }
        }
        caveats
    }
}
