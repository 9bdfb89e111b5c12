//! Promise 1: a workload leaves its claims, or loses an ordinal beside them, only when a user has said so.

use super::{Checker, DELIVERY, Rule, world::Binding};
use crate::history::{Cluster, Setting, app::Kind};

impl Checker {
    /// Records that a user lets an application leave its data in a cluster.
    pub fn confirm(&mut self, app: &str, cluster: Cluster) {
        self.note(format!("* A user lets {app} leave its data in {cluster}"));
        self.confirmed.insert((app.to_owned(), cluster));
        self.disturbed = self.now;
    }

    pub(super) fn check_data_stays(&mut self, app: &str, before: &Binding, after: &Binding) {
        let Some(written) = self.written(app) else {
            return;
        };
        let start = self.now - DELIVERY;
        if written.app.kind != Kind::StatefulSet
            || !self.has_always(app, start, |_, one| !one.active.has_failover())
        {
            return;
        }
        let is_cancelled = before
            .evictions
            .keys()
            .any(|cluster| after.clusters.contains_key(cluster));
        // A quota may hold a change back, so the template can have had these replicas at any time.
        let total = |binding: &Binding| binding.clusters.values().sum::<u32>();
        let is_scaled_down = !self.counts_since(app, 0).is_sorted()
            && total(after) < total(before)
            && after
                .clusters
                .iter()
                .all(|(cluster, share)| *share <= before.share(*cluster));
        let is_just_scaled_down = !self.counts_since(app, start).is_sorted();
        for cluster in self.setup.clusters() {
            let has_data = self
                .held(cluster)
                .live(app)
                .is_some_and(|copy| copy.created < self.now - 1);
            if !has_data || after.share(cluster) >= before.share(cluster) {
                continue;
            }
            let is_forced = self.setup.has(Setting::ForcedDrains)
                && self
                    .intent
                    .ever(start, |intent| intent.draining.contains(&cluster));
            let is_confirmed = self.confirmed.remove(&(app.to_owned(), cluster));
            if !(is_confirmed || is_forced || is_cancelled || is_scaled_down || is_just_scaled_down)
            {
                let message = format!(
                    "goes from {} to {} replicas beside its claims in {cluster}, which no user has allowed",
                    before.share(cluster),
                    after.share(cluster)
                );
                self.report(Rule::DataLeft, app, None, message);
            }
        }
    }

    /// Returns the applications that wait to leave their data, each with the path of its binding and with those clusters.
    pub fn held_by_data(&self) -> Vec<(String, String, Vec<Cluster>)> {
        let mut held = Vec::new();
        for (name, written) in &self.intent.now().apps {
            let clusters: Vec<_> = self
                .binding(written)
                .into_iter()
                .flat_map(|binding| binding.held_by_data.clone())
                .collect();
            if !clusters.is_empty() {
                let path = format!(
                    "/apis/work.karmada.io/v1alpha2/namespaces/{}/resourcebindings/{}",
                    written.app.team(),
                    written.app.binding_name()
                );
                held.push((name.clone(), path, clusters));
            }
        }
        held
    }
}
