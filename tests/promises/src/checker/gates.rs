//! Promise 7: what may reach a cluster after the canary.

use serde_json::Value;

use super::{Checker, DELIVERY, Rule, world::Copy};
use crate::{
    history::{
        Action, Cluster, Setting, Time,
        app::Strategy,
        intent::{Intent, Written},
        upgrade::is_window_open,
    },
    kubelet::Pod,
};

impl Checker {
    /// Promise 7: a new image reaches a cluster after the canary only once it has served there, and is approved.
    pub(super) fn check_gates(&mut self, cluster: Cluster, written: &Written, copy: &Copy) {
        let (app, version) = (written.app.name.as_str(), copy.image.version);
        let has_version = |intent: &Intent| {
            intent
                .apps
                .get(app)
                .is_some_and(|written| written.app.image.version == version)
        };
        let is_first_staged = self.setup.has(Setting::StagedFirstRevision);
        let Some(edited) = self
            .intent
            .first(has_version)
            .filter(|_| version > 0 || is_first_staged)
        else {
            return;
        };
        let start = if version == 0 {
            edited + 1
        } else {
            edited - DELIVERY
        };
        let throughout = |holds: &dyn Fn(&Intent, &Written) -> bool| {
            self.intent.always(start, |intent| {
                intent
                    .apps
                    .get(app)
                    .is_some_and(|written| holds(intent, written))
            })
        };
        let is_approved = self.intent.periods(has_version).any(|(from, until)| {
            (self.steps.iter()).any(|(at, _, step)| {
                (from..=until).contains(at) && matches!(step, Action::Approve(name) if name == app)
            })
        });
        let is_warned = self
            .reported
            .warnings
            .iter()
            .any(|warning| warning.object == app && warning.at >= edited);
        let is_proven = self
            .held(Cluster::CANARY)
            .proven
            .contains(&(app.to_owned(), version));
        let image = copy.image;
        let (rule, message) = if !is_approved
            && throughout(&|_, written| written.app.policy.strategy == Some(Strategy::Approval))
        {
            (
                Rule::ApprovalSkipped,
                format!("gets {image} in {cluster} without an approval"),
            )
        } else if !is_proven
            && !is_warned
            && copy.replicas > 0
            && throughout(&|intent, written| {
                written.app.policy.strategy.is_some() && intent.allows(written, Cluster::CANARY)
            })
        {
            (
                Rule::CanarySkipped,
                format!("gets {image} in {cluster}, although it never served in the canary"),
            )
        } else {
            return;
        };
        self.report(rule, app, None, message);
        if copy.created == self.now {
            self.add_circumstance(rule, app, "NewCopy");
        }
        if self
            .binding(written)
            .is_none_or(|binding| binding.share(Cluster::CANARY) == 0)
        {
            self.add_circumstance(rule, app, "EmptyCanary");
        }
    }

    /// Promise 7: a copy after the canary gets a newer image only inside a window.
    pub(super) fn check_window(&mut self, cluster: Cluster, app: &str, horizon: Time) {
        let is_gated = self.setup.has(Setting::Windows)
            && cluster != Cluster::CANARY
            && self.has_always(app, 0, |_, written| written.active.strategy.is_some());
        if is_gated && !(horizon..=self.now + 1).any(is_window_open) {
            self.report(
                Rule::WindowIgnored,
                app,
                None,
                format!("gets a newer image in {cluster} outside the window"),
            );
        }
    }

    /// Promise 7: an edit of a workload's ConfigMap reaches a cluster after the canary only once it is approved.
    pub(super) fn check_config_change(&mut self, cluster: Cluster, app: &str, config: &Value) {
        let has_setting = |intent: &Intent| {
            intent.apps.get(app).is_some_and(|written| {
                config["data"]["setting"] == written.app.setting.to_string().as_str()
            })
        };
        let Some((edited, copy)) = self
            .intent
            .first(has_setting)
            .zip(self.held(cluster).live(app))
        else {
            return;
        };
        let start = edited - DELIVERY;
        let is_gated =
            |_: &Intent, written: &Written| written.active.strategy == Some(Strategy::Approval);
        // Only an edit is staged, and not the return to an earlier revision.
        let is_latest = has_setting(self.intent.now());
        if cluster != Cluster::CANARY
            && is_latest
            && copy.created < start
            && self.has_always(app, start, is_gated)
            && !self.has_step(
                edited,
                |step| matches!(step, Action::Approve(name) if name == app),
            )
        {
            let is_used = Pod::of(&copy.object["spec"]["template"])
                .is_some_and(|pod| config["metadata"]["name"] == pod.config.as_str());
            let message = format!(
                "gets an edit of its {} ConfigMap in {cluster} without an approval",
                if is_used { "current" } else { "next" }
            );
            self.report(Rule::DependencyUnapproved, app, None, message);
        }
    }
}
