//! What a FederatedHPA may do, and what it has to have done once the fleet has settled.

use serde_json::Value;

use super::{Checker, Rule, world::items};
use crate::history::{Time, intent::Written, manifests::MAX_REPLICAS};

/// For how long the last sample of a cluster counts, with the time that a decision takes to be seen.
const SAMPLE_LIFETIME: Time = 40;

impl Checker {
    /// Promise 5: no autoscaler shrinks a workload while a cluster that has replicas of it is silent.
    pub fn check_scaling(&mut self, app: &str, replicas: u32) {
        let Some(written) = self
            .written(app)
            .filter(|written| replicas < written.app.replicas)
        else {
            return;
        };
        let since = self.now - SAMPLE_LIFETIME;
        let has_moved = (self.moves.get(app).into_iter().flatten()).any(|at| *at >= self.now - 2);
        let mut shares = self
            .binding(written)
            .into_iter()
            .flat_map(|binding| &binding.clusters);
        let silent = shares.find(|(cluster, share)| {
            **share > 0
                && self
                    .intent
                    .always(since, |intent| intent.cut_off.contains(cluster))
        });
        if let Some((&cluster, _)) =
            silent.filter(|_| !has_moved && self.has_always(app, since, |_, _| true))
        {
            let message = format!("is scaled down to {replicas} while {cluster} is silent");
            self.report(Rule::ShrinksWhileSilent, app, Some(cluster), message);
        }
    }

    /// Promises 6 and 9: a schedule has been executed, and the replicas are those that the load needs, or a condition says why not.
    pub(super) fn unfollowed_load(&self, written: &Written) -> Option<String> {
        let (app, intent) = (&written.app, self.intent.now());
        let (load, autoscaler) = (
            *intent.loads.get(&app.name)?,
            self.reported.autoscalers.get(&app.name)?,
        );
        let least = intent
            .scheduled_minimums
            .get(&app.name)
            .copied()
            .unwrap_or(1);
        if autoscaler["spec"]["minReplicas"] != least {
            return Some(format!("does not have the scheduled minimum of {least}"));
        }
        let copies = match self.binding(written) {
            // A quota holds back the change to a duplicated policy, so the replicas are still divided.
            Some(binding)
                if binding.waits_for_quota
                    && intent.quotas.contains_key(&app.team())
                    && binding.clusters.values().sum::<u32>() == app.replicas =>
            {
                1
            }
            Some(binding) if !written.active.mode.is_divided() => {
                // A cluster that a rollout gives no revision gets no copy. Nor does a replacement that awaits a purge. A member may
                // refuse the pods of a copy.
                let is_purging = self.awaits_purge(written, |_| true);
                let running = (binding.clusters.keys()).filter(|cluster| {
                    let held = self.held(**cluster);
                    let is_coming = !is_purging && !self.is_withheld(written, **cluster);
                    held.live(&app.name)
                        .map_or(is_coming, |_| held.pods_of(&app.name).next().is_some())
                });
                running.count().try_into().ok()?
            }
            _ => 1,
        };
        let needed = load.div_ceil(copies.max(1)).clamp(least, MAX_REPLICAS);
        let is_tolerated = app.replicas >= least
            && (app.replicas * copies).abs_diff(load) * 10 <= app.replicas * copies;
        let explains = |condition: &Value| {
            let (is_true, reason) = (
                condition["status"] == "True",
                condition["reason"].as_str().unwrap_or_default(),
            );
            match condition["type"].as_str() {
                Some("ScalingLimited") => is_true && !reason.starts_with("Too"),
                // Such a condition has to be true itself.
                Some("MetricsComplete" | "ScalingActive") => !is_true && !intent.cut_off.is_empty(),
                _ => reason == "FailedGetTargetClusters",
            }
        };
        let has_own = self
            .setup
            .clusters()
            .any(|cluster| intent.is_autoscaled(&app.name, cluster));
        let conditions = &autoscaler["status"]["conditions"];
        let is_explained = self.may_be_limited(written) && items(conditions).any(explains);
        (app.replicas != needed && !is_tolerated && !has_own && !is_explained).then(|| {
            format!(
                "has {} replicas, and its load needs {needed}: {conditions}",
                app.replicas
            )
        })
    }
}
