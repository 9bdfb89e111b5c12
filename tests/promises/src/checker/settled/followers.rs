//! Objects without pods have no move of their own: they leave a cluster once the workloads have.

use super::Settled;
use crate::checker::Rule;

impl Settled<'_> {
    pub(super) fn check_followers(&mut self) {
        let (checker, name) = (self.checker, self.name);
        // Such an object has a rollout of its own, which the users do not approve.
        let is_unstaged =
            checker.has_always(name, 0, |_, written| written.app.policy.strategy.is_none());
        if !is_unstaged || !checker.has_settled() {
            return;
        }
        let namespace = self.written.app.team().to_string();
        for kind in ["service", "serviceaccount", "persistentvolumeclaim"] {
            let Some(binding) = checker.reported.bindings.get(&format!("{name}-{kind}")) else {
                continue;
            };
            let is_replaced = !binding.clusters.is_empty()
                && binding.clusters.keys().all(|one| self.live.contains(one));
            let stays_in = binding.evictions.keys().find(|cluster| {
                let mut copies = checker.held(**cluster).copies.values();
                self.live.contains(cluster)
                    && !self.awaits_teammate(**cluster)
                    && copies.all(|copy| copy.object["metadata"]["namespace"] != *namespace)
            });
            if let Some(cluster) = stays_in.filter(|_| is_replaced) {
                let message = format!(
                    "keeps its {kind} in {cluster}, which all workloads have left: {:?}",
                    binding.complaints
                );
                self.found.push((Rule::MoveUnfinished, message));
            }
        }
    }
}
