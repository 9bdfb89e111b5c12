//! Promise 14: an upgrade starts no cloud operation outside its stage, window or approval, and asks a cloud for nothing else.

use serde_json::Value;

use super::{
    Checker, DELIVERY, Rule,
    world::{Eviction, items, text},
};
use crate::history::{
    Action, Cluster, Time,
    app::{Kind, Mode},
    intent::{Intent, Written},
    upgrade::{UpgradeStep, is_window_open},
};

/// How long after its decision a request may reach the cloud, and be observed.
const IN_FLIGHT: Time = 2;

impl Checker {
    pub(super) fn observe_upgrade(&mut self, object: Option<&Value>) {
        let status = object.map_or(Value::Null, |object| object["status"].clone());
        if status["message"] != self.reported.upgrade["message"] {
            self.note(format!("the upgrade says: {}", text(&status["message"])));
        }
        self.reported.upgrade = status;
    }

    pub fn upgrade_status(&self) -> &Value {
        &self.reported.upgrade
    }

    pub(super) fn check_cloud_request(&mut self, request: &Value) {
        let cluster: Cluster =
            serde_json::from_value(request["cluster"].clone()).expect("a cluster");
        let title = text(&request["title"]);
        self.note(format!("the cloud of {cluster} is asked to {title}"));
        self.changed.insert(cluster.to_string(), self.now);
        let (rule, why) = match self.objection(cluster, request) {
            _ if request["raise"].is_null() => {
                (Rule::CloudEditOverwritten, "which no user has asked for")
            }
            Some(why) => (Rule::OperationOutsideGate, why),
            None => return,
        };
        self.report(
            rule,
            &cluster.to_string(),
            Some(cluster),
            format!("is to {title}, {why}"),
        );
    }

    fn objection(&self, cluster: Cluster, request: &Value) -> Option<&'static str> {
        // A user's step takes until the control plane is up again.
        let running = self
            .steps
            .iter()
            .find(|(_, end, _)| *end >= self.now - IN_FLIGHT);
        let since = running
            .map_or(self.now, |(start, ..)| *start)
            .min(self.now - IN_FLIGHT);
        let Some(upgrade) = self
            .intent
            .since(since)
            .filter_map(|intent| intent.upgrade)
            .filter(|upgrade| !upgrade.paused)
            .last()
        else {
            return Some("while the upgrade is paused or deleted");
        };
        let is_created = |(_, end, step): &&(Time, Time, Action)| {
            *end < since && matches!(step, Action::Upgrade(UpgradeStep::Create(_)))
        };
        let created = self
            .steps
            .iter()
            .rfind(is_created)
            .map_or(0, |(start, ..)| *start);
        let canary = cluster == Cluster::CANARY;
        let is_approved = self.has_step(created, |step| matches!(step, Action::Upgrade(step) if *step == UpgradeStep::Approve { canary }));
        let (pool, minor) = (text(&request["raise"][0]), request["raise"][1].as_u64()?);
        let control_plane = request["minors"][""].as_u64()?;
        let objections = [
            (!is_approved, "without an approval"),
            (
                !canary && request["canary"].as_u64()? < upgrade.minor,
                "before the canary has the version",
            ),
            (
                !canary && !(self.now - IN_FLIGHT..=self.now + 1).any(is_window_open),
                "outside the window",
            ),
            (
                upgrade.evacuate
                    && !self
                        .intent
                        .ever(since, |intent| intent.draining.contains(&cluster)),
                "although it is not drained",
            ),
            (
                minor > upgrade.minor || minor > control_plane + u64::from(pool.is_empty()),
                "which skips a version",
            ),
            (
                Some(minor) < request["minors"][pool].as_u64(),
                "which lowers its version",
            ),
        ];
        objections
            .into_iter()
            .find_map(|(holds, why)| holds.then_some(why))
    }

    /// Promise 6: an upgrade that has all approvals and confirmations ends, and leaves nothing drained. `lowest` is the oldest
    /// version in the clouds.
    pub fn check_upgrade_ended(&mut self, lowest: u64) {
        let (intent, status) = (self.intent.now(), &self.reported.upgrade);
        let has_ended = intent
            .upgrade
            .is_none_or(|upgrade| status["phase"] == "Succeeded" && lowest == upgrade.minor);
        if !has_ended || !intent.draining.is_empty() {
            let states: Vec<_> = items(&status["clusters"])
                .map(|one| text(&one["state"]))
                .collect();
            let message = format!(
                "leaves 1.{lowest} and the drains {:?}, in {states:?}: {}",
                intent.draining, status["message"]
            );
            self.report(Rule::UpgradeUnfinished, "the upgrade", None, message);
        }
    }

    /// Promise 6: a workload is back in the clusters that an upgrade has drained, unless anything else has happened since.
    pub fn check_returns(&mut self) {
        let is_calm = |intent: &Intent| {
            let is_plain = |Written { app, active, .. }: &Written| {
                app.millicpus <= 250 && !app.gpu && !app.storage && !active.application_failover
            };
            intent.apps.values().all(is_plain)
                && intent.behaviours.is_empty()
                && intent.cut_off.is_empty()
                && intent.quotas.is_empty()
        };
        let is_other = |step: &Action| {
            !matches!(
                step,
                Action::Upgrade(_) | Action::Drain(_) | Action::Uncordon(_) | Action::Crash(..)
            )
        };
        let evictions =
            (self.reported.evictions.iter()).filter(|one| one.reason == "TaintUntolerated");
        let undisturbed = evictions.filter(|one| {
            self.intent.always(one.at - 2 * DELIVERY, is_calm)
                && !self.has_step(one.at - DELIVERY, is_other)
        });
        let is_missed = |one: &&Eviction| {
            // A cluster that took replicas only because another was drained does not get them back.
            let written = (self.intent.now().apps.get(&one.app))
                .filter(|written| one.is_first && written.app.kind != Kind::Job);
            // Rebalancing may move the replicas of a topology spread elsewhere.
            written.is_some_and(|one| !matches!(one.active.mode, Mode::Zones { .. }))
                && written
                    .and_then(|written| self.binding(written))
                    .is_some_and(|binding| !binding.clusters.contains_key(&one.cluster))
        };
        let missed: Vec<_> = undisturbed
            .filter(is_missed)
            .map(|one| (one.app.clone(), one.cluster))
            .collect();
        for (app, cluster) in missed {
            self.report(
                Rule::EvacuatedForGood,
                &app,
                Some(cluster),
                format!("does not return to {cluster} after its upgrade"),
            );
        }
    }
}
