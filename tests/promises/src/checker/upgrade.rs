//! Promise 14: an upgrade starts no cloud operation outside its stage, window or approval, or after an unproven stage. It asks a
//! cloud for nothing else, and its success is true.

use serde_json::Value;

use super::{
    Checker, DELIVERY, Rule,
    world::{Eviction, items, text},
};
use crate::cloud::Proof;
use crate::history::{
    Action, Cluster, Time,
    app::{Kind, Mode},
    intent::{Intent, Written},
    upgrade::{UpgradeStep, is_window_open},
};

/// How long after its decision a request may reach the cloud, and be observed.
const IN_FLIGHT: Time = 2;

/// By when the control plane knows that an agent is cut off.
const SILENCE: Time = 75;

/// Returns whether a user has let a cluster pass as it is.
fn is_excused(confirmed: &Value, cluster: Cluster) -> bool {
    items(confirmed).map(text).any(|id| {
        id == format!("{cluster}-unhealthy") || id.starts_with(&format!("{cluster}-old-nodes"))
    })
}

impl Checker {
    pub(super) fn observe_upgrade(&mut self, object: Option<&Value>) {
        let mut status = object.map_or(Value::Null, |object| object["status"].clone());
        if let Some(object) = object {
            status["confirmedBlocks"] = object["spec"]["confirmedBlocks"].clone();
        }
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
            None => match self.doubt(request).filter(|_| cluster != Cluster::CANARY) {
                Some(why) => (Rule::StageOnUnproven, why),
                None => return,
            },
        };
        self.report(
            rule,
            &cluster.to_string(),
            Some(cluster),
            format!("is to {title}, {why}"),
        );
    }

    /// Returns why the canary, which has had the version, no longer proves it.
    fn doubt(&self, request: &Value) -> Option<&'static str> {
        let status = &self.reported.upgrade;
        if is_excused(&status["confirmedBlocks"], Cluster::CANARY) {
            return None;
        }
        let is_watched = items(&status["clusters"])
            .any(|one| one["name"] == Cluster::CANARY.to_string() && one["state"] != "Unchanged");
        if request["canary"]["runs"].as_u64()? < self.intent.now().upgrade?.minor {
            Some("although the canary has been rolled back")
        } else {
            (is_watched
                && self.intent.always(self.now - SILENCE, |intent| {
                    intent.cut_off.contains(&Cluster::CANARY)
                }))
            .then_some("although the canary is unreachable")
        }
    }

    /// Checks one cluster at the moment at which an upgrade succeeds.
    pub fn check_succeeded(&mut self, upgrade: &Value, cluster: Cluster, proof: Proof) {
        let runs = if is_excused(&upgrade["spec"]["confirmedBlocks"], cluster) {
            proof.reached
        } else {
            proof.runs
        };
        if self
            .intent
            .now()
            .upgrade
            .is_some_and(|upgrade| runs < upgrade.minor)
        {
            self.report(
                Rule::FalseSuccess,
                "the upgrade",
                Some(cluster),
                format!("has succeeded, while {cluster} runs 1.{runs}"),
            );
        }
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
                !canary && request["canary"]["reached"].as_u64()? < upgrade.minor,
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
    /// version that the clusters have reached.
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
