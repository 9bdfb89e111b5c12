//! In a settled fleet, edits and rollouts have arrived.

use serde_json::Value;

use super::Settled;
use crate::{
    checker::{
        DELIVERY, Rule,
        world::{items, text},
    },
    history::{
        Action, Behaviour, Cluster, Setting,
        app::{Edit, Start, Strategy},
        intent::{Intent, Written},
        manifests::{OVERRIDDEN_REGISTRY, secret_value},
    },
};

impl Settled<'_> {
    /// Every cluster of the placement has what was last written, unless a rollout has a reason to keep it away.
    pub(super) fn check_content(&mut self) {
        let app = &self.written.app;
        if let Some(status) = self.checker.reported.rollouts.get(&app.binding_name()) {
            if !self.must_roll_out() {
                return;
            }
            let rule = match text(&status["phase"]) {
                "Succeeded" => None,
                "RolledBack" => Some(Rule::GoodRevisionRolledBack),
                _ if self.has_left_canary(status) => return,
                // Promise 7 wins: scaling to zero proves nothing, so the revision waits for its next pod.
                _ if app.replicas == 0 && text(&status["message"]).contains("scaled to zero") => {
                    return;
                }
                _ if self.waits_for_forbidden_cluster(status) => return,
                _ => Some(Rule::RolloutUnfinished),
            };
            if let Some(rule) = rule {
                return self.found.push((
                    rule,
                    format!(
                        "does not get the sound {}: {}",
                        app.image, status["message"]
                    ),
                ));
            }
        }
        let targets = self.live.iter().filter(|cluster| {
            self.binding.clusters.contains_key(cluster)
                && !self.intent.forbids(app.team(), **cluster)
        });
        // A Secret that applications share waits for the rollouts of all of them.
        let is_secret_due = self.checker.reads_secret(self.name)
            && (self.intent.apps.values())
                .all(|one| one.app.team != app.team || one.app.policy.strategy.is_none());
        for cluster in targets {
            let held = self.checker.held(*cluster);
            let Some(copy) = held.live(self.name) else {
                continue;
            };
            // A suspension freezes what its workload uses, also if another one shares that.
            let is_secret_frozen = self.intent.apps.iter().any(|(name, other)| {
                other.app.team == app.team
                    && self.checker.reads_secret(name)
                    && self.intent.is_suspended(name, *cluster)
            });
            let config = held.get("configmaps", &app.config_name(app.config));
            let lacking = [
                (copy.image != app.image, "image"),
                (
                    copy.object["metadata"]["labels"]["label"] != app.label.to_string().as_str(),
                    "label",
                ),
                (
                    app.kind.serves() && copy.millicpus != app.millicpus,
                    "requests",
                ),
                (
                    app.kind.serves()
                        && copy.reference.contains(OVERRIDDEN_REGISTRY)
                            != (app.override_in == Some(*cluster)),
                    "override",
                ),
                (
                    config.is_some_and(|config| {
                        config["data"]["setting"] != app.setting.to_string().as_str()
                    }),
                    "ConfigMap",
                ),
                (copy.partition() != app.partition, "partition"),
                (
                    held.get("services", self.name)
                        .is_some_and(|service| service["spec"]["ports"][0]["port"] != 80),
                    "port",
                ),
                (
                    is_secret_due
                        && !is_secret_frozen
                        && held
                            .get("secrets", &app.team().to_string())
                            .is_some_and(|secret| {
                                secret["data"]["key"]
                                    != secret_value(self.intent, app.team()).as_str()
                            }),
                    "Secret",
                ),
            ];
            if let Some((_, what)) = lacking.into_iter().find(|(lacks, _)| *lacks) {
                self.found.push((
                    Rule::EditUndelivered,
                    format!(
                        "lacks its latest {what} in {cluster}: {:?}",
                        self.binding.complaints
                    ),
                ));
            }
        }
    }

    /// Returns whether a user's edit or the canary's death has taken the workload out of the canary while that tried a revision, and the
    /// user is told so. By promise 7, the revision goes no further.
    fn has_left_canary(&self, status: &Value) -> bool {
        let is_open = |stage: &Value| stage["endTime"].is_null();
        let mut steps = self.checker.steps.iter().rev();
        let has_cause = steps.find_map(|(.., step)| match step {
            Action::Edit(own, edit) if own == self.name => {
                Some(matches!(edit, Edit::Policy(_) | Edit::Replicas(_)))
            }
            Action::CutOff(Cluster::CANARY) => Some(true),
            _ => None,
        });
        has_cause == Some(true)
            && items(&status["stages"]).next().is_some_and(is_open)
            && !self.binding.clusters.contains_key(&Cluster::CANARY)
            && self.binding.state == "RolloutPaused"
    }

    /// Returns whether a restriction forbids all clusters of the policy, and the rollout says that it waits for one of them. Promise 8
    /// then wins: no cluster may get the revision.
    fn waits_for_forbidden_cluster(&self, status: &Value) -> bool {
        let is_allowed = |cluster: &Cluster| self.intent.allows(self.written, *cluster);
        let is_named = |cluster: &Cluster| {
            self.intent.forbids(self.written.app.team(), *cluster)
                && text(&status["message"]).contains(&format!("{cluster} (PlacementRestriction"))
        };
        !self.live.iter().any(is_allowed) && self.binding.clusters.keys().any(is_named)
    }

    /// Returns whether nothing has ever been wrong with an application, and nothing that its rollout waits for is missing.
    fn must_roll_out(&self) -> bool {
        let (checker, name) = (self.checker, self.name);
        let is_sound = |intent: &Intent, written: &Written| {
            written.app.image.start == Start::Fast
                && intent.quotas.is_empty()
                && intent.apps.values().all(|other| {
                    other.app.millicpus < 1000
                        && !other.app.gpu
                        && other.app.instance_type.is_none()
                })
                && intent.behaviours.iter().all(|(_, behaviour)| {
                    matches!(
                        behaviour,
                        Behaviour::MutatesOnCreate | Behaviour::AddsPullSecret
                    )
                })
        };
        let last_edit = checker.steps.iter().rposition(|(.., step)| matches!(step, Action::Edit(own, _) | Action::Recreate(own, _) if own == name));
        let edited = last_edit.map_or(0, |index| checker.steps[index].1);
        let is_approved = checker.has_step(
            edited + DELIVERY,
            |step| matches!(step, Action::Approve(own) if own == name),
        );
        let is_needed = |cluster: &Cluster| self.intent.allows(self.written, *cluster);
        // By promise 5, a dead cluster blocks no stage that has another one with pods.
        let has_live_peer = |dead: Cluster| {
            checker.setup.is_production(dead)
                && self
                    .live
                    .iter()
                    .any(|one| checker.setup.is_production(*one) && self.binding.share(*one) > 0)
        };
        let image = self.written.app.image;
        let is_stopped = (checker.setup.has(Setting::MetricChecks) && image.errs())
            || (checker.setup.has(Setting::Preflight) && image.is_rejected());
        checker.has_always(name, 0, is_sound)
            && !is_stopped
            && !checker.has_step(0, |step| matches!(step, Action::Reject(own) if own == name))
            && (is_approved || self.written.active.strategy == Some(Strategy::Soak))
            && !self.intent.draining.iter().any(is_needed)
            && !(self.intent.cut_off.iter()).any(|one| is_needed(one) && !has_live_peer(*one))
    }
}
