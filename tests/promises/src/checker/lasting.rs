//! Differences between what was asked, what a member holds and what is reported. Each may occur, but may not last.

use std::collections::BTreeMap;

use super::{
    Checker, DELIVERY, Rule,
    world::{items, text},
};
use crate::{
    history::{
        Action, Behaviour, Cluster, Program, Team, Time,
        app::{Kind, Start},
        intent::Written,
    },
    kubelet::{Phase, Pod},
};

/// The seconds between two checks.
const PERIOD: Time = 5;
/// The time that a program needs after a crash.
const CRASH: Time = 20;
/// How long a difference may last: the minute of promise 9. Each crash of the control plane or of the agent adds to it.
const PATIENCE: Time = 60;
/// The same for what pods need beside them, which only has to be delivered.
const PATIENCE_OF_PODS: Time = 15;
/// The writes to one object within a minute that make a fight.
const FIGHT: usize = 6;

impl Checker {
    pub fn check_lasting(&mut self) {
        if self.now % PERIOD != 0 {
            return;
        }
        let (intent, mut found) = (self.intent.now(), BTreeMap::new());
        for cluster in self
            .setup
            .clusters()
            .filter(|cluster| !intent.cut_off.contains(cluster))
        {
            if !self.reported.ready.now().contains(&cluster) {
                found.insert(
                    (Rule::HeartbeatLost, cluster.to_string(), cluster),
                    "is connected and not Ready".to_owned(),
                );
                continue;
            }
            for (app, written) in intent.apps.iter().chain(&intent.deleted) {
                let differences =
                    self.differences_in(cluster, written, intent.apps.contains_key(app));
                found.extend(
                    differences
                        .into_iter()
                        .map(|(rule, message)| ((rule, app.clone(), cluster), message)),
                );
            }
        }
        for (app, message) in Team::ALL
            .into_iter()
            .filter_map(|team| self.exceeded_quota(team))
        {
            found.insert((Rule::QuotaExceeded, app, Cluster::CANARY), message);
        }
        self.differences.retain(|key, _| found.contains_key(key));
        for (key, message) in found {
            let since = *self.differences.entry(key.clone()).or_insert(self.now);
            let crashes = self.steps.iter().filter(|(at, _, step)| {
                let programs = [Program::ControlPlane, Program::Agent(key.2)];
                *at >= since - CRASH
                    && matches!(step, Action::Crash(program, _) if programs.contains(program))
            });
            let patience = match key.0 {
                Rule::DeliveryStarved if self.is_prompt_despite_others(&key.1, key.2) => PERIOD,
                rule if rule.promise().0 == 4 => PATIENCE_OF_PODS,
                _ => PATIENCE,
            };
            if self.now - since >= patience + crashes.map(|_| CRASH).sum::<Time>() {
                self.report(key.0, &key.1, None, format!("{message}, since {since} s"));
            }
        }
    }

    /// Returns whether nothing but the other team's webhook can delay an application's delivery to a cluster.
    fn is_prompt_despite_others(&self, app: &str, cluster: Cluster) -> bool {
        self.written(app).is_some_and(|written| {
            let other = Behaviour::Hangs(Team(1 - written.app.team));
            self.horizon_despite(cluster, Some(&other)) == self.now - DELIVERY
        })
    }

    fn differences_in(
        &self,
        cluster: Cluster,
        written: &Written,
        exists: bool,
    ) -> Vec<(Rule, String)> {
        let (app, held, intent) = (&written.app, self.held(cluster), self.intent.now());
        let (name, mut found) = (app.name.as_str(), Vec::new());
        let binding = self.binding(written);
        let is_target =
            exists && binding.is_some_and(|binding| binding.clusters.contains_key(&cluster));
        let is_leaving = binding.is_some_and(|binding| binding.evictions.contains_key(&cluster));
        let is_unreported = binding.is_none_or(|one| !one.blames(cluster));
        let said = binding.map_or(&[][..], |one| &one.complaints);
        let is_warned = |object: &str, reason: Option<&str>| {
            (self.reported.warnings.iter()).any(|warning| {
                warning.object == object
                    && warning.message.contains(&cluster.to_string())
                    && reason.is_none_or(|reason| warning.reason == reason)
            })
        };
        let is_staged = self.reported.rollouts.contains_key(&app.binding_name());
        let copy = held.live(name);
        let is_stale = copy.is_none_or(|copy| copy.image != app.image && !is_staged);

        let team = app.team().to_string();

        // The other obstacles hold only workloads.
        let is_blocked = intent.behaves(cluster, Behaviour::Hangs(app.team()))
            || intent.behaves(cluster, Behaviour::RejectsNamespaceLabel);
        if exists && !is_blocked {
            found.extend(self.missing_parts(cluster, written));
        }

        // Promise 9.
        let is_planned = is_target
            && binding.is_some_and(|binding| {
                binding.share(cluster) > 0 || !written.active.mode.is_divided()
            });
        if is_unreported && is_planned && is_stale && app.kind != Kind::Job {
            found.push((
                Rule::DifferenceUnreported,
                format!(
                    "lacks {} in {cluster}, which no condition names: {said:?}",
                    app.image
                ),
            ));
        }
        if is_unreported && exists && is_leaving && is_stale && held.serving(name) > 0 {
            found.push((
                Rule::FrozenCopyUnreported,
                format!(
                    "lacks {} in the copy that leaves {cluster}, which no condition names: {said:?}",
                    app.image
                ),
            ));
        }
        let is_kept_job = exists && app.kind == Kind::Job;
        if is_unreported
            && !is_target
            && !is_leaving
            && !is_kept_job
            && held.copies.contains_key(name)
            && !is_warned(name, Some("DeletionBlocked"))
        {
            found.push((
                Rule::RemainingCopyUnreported,
                format!("is still in {cluster}, which no condition names: {said:?}"),
            ));
        }
        let lacks_label = held
            .get("namespaces", &team)
            .is_some_and(|namespace| namespace["metadata"]["labels"]["env"].is_null());
        if is_unreported && is_target && copy.is_some() && lacks_label && !is_warned(&team, None) {
            found.push((
                Rule::NamespaceLabelUnreported,
                format!("lacks a label of its namespace in {cluster}, which no condition names: {said:?}"),
            ));
        }
        let account = held.objects.get(&("serviceaccounts", name.to_owned()));
        if account.is_some_and(|(_, writes)| {
            writes.iter().filter(|at| **at > self.now - 60).count() >= FIGHT
        }) && self
            .reported
            .bindings
            .get(&format!("{name}-serviceaccount"))
            .is_some_and(|one| !one.blames(cluster))
            && !is_warned(name, Some("NotInSync"))
        {
            found.push((
                Rule::FightUnreported,
                format!("is green, although its ServiceAccount is fought over in {cluster}"),
            ));
        }
        if app.kind.serves()
            && is_target
            && binding.is_some_and(|one| one.healthy.contains(&cluster) || one.state == "Healthy")
            && copy.is_some_and(|copy| copy.replicas > held.serving(name))
        {
            found.push((
                Rule::HealthyWithoutPods,
                format!(
                    "is reported Healthy in {cluster}, where {} replicas serve",
                    held.serving(name)
                ),
            ));
        }
        let rollout = self.reported.rollouts.get(&app.binding_name());
        let incomplete = rollout.and_then(|status| {
            Some(
                text(&status["message"])
                    .split_once("The rollback is not complete")?
                    .1,
            )
        });
        let is_refused = copy.is_some_and(|copy| {
            items(&copy.object["status"]["conditions"]).any(|one| one["reason"] == "FailedCreate")
        });
        let is_failed = |pod: &Pod| {
            pod.image == app.image && pod.image.start == Start::Never && !pod.is_terminating
        };
        let is_coming = |pod: &Pod| {
            !is_failed(pod) && (pod.node.is_none() || pod.phase == Some(Phase::Starting))
        };
        if is_target
            && rollout.is_some_and(|status| text(&status["phase"]) == "RolledBack")
            && copy.is_some_and(|copy| copy.image != app.image)
            && held.pods_of(name).any(is_failed)
            && self.is_stable_revision_sound(cluster, name)
            // A Deployment ends no old pod while its new ones wait for a node, start or are refused.
            && !incomplete.is_some_and(|why| {
                held.pods_of(name).any(is_coming) || (is_refused && why.contains("FailedCreate"))
            })
        {
            found.push((
                Rule::RollbackIncomplete,
                format!(
                    "is reported as rolled back, but {cluster} keeps a pod of {}",
                    app.image
                ),
            ));
        }

        // Promise 12.
        let hangs = |own: bool| {
            (intent.behaviours.iter()).any(|(at, behaviour)| {
                *at == cluster
                    && matches!(behaviour, Behaviour::Hangs(team) if (*team == app.team()) == own)
            })
        };
        let is_held = self.may_be_limited(written)
            && binding.is_some_and(|binding| {
                binding
                    .complaints
                    .iter()
                    .any(|one| !one.starts_with("FullyApplied"))
            });
        // By promise 3, a replacement waits for the old pods to end.
        let awaits_purge = self.awaits_purge(written, |_| true);
        // A copy cannot be created again while a finalizer holds the earlier one.
        let is_finalizing = copy.is_none()
            && held.copies.contains_key(name)
            && intent.behaves(cluster, Behaviour::HoldsFinalizer);
        let is_held = is_held
            || awaits_purge
            || intent.is_suspended(name, cluster)
            || is_finalizing
            || self.is_withheld(written, cluster);
        if is_planned && is_stale && !is_held && app.kind.serves() && hangs(false) && !hangs(true) {
            found.push((
                Rule::DeliveryStarved,
                format!(
                    "does not get {} in {cluster}, where another team's webhook hangs",
                    app.image
                ),
            ));
        }
        found
    }

    /// Returns whether the image to which a copy was rolled back could serve.
    fn is_stable_revision_sound(&self, cluster: Cluster, app: &str) -> bool {
        !self
            .intent
            .now()
            .behaves(cluster, Behaviour::BreaksPods(app.to_owned()))
            && self
                .held(cluster)
                .live(app)
                .is_some_and(|copy| copy.image.start != Start::Never)
    }
}
