//! Differences between what was asked, what a member holds and what is reported. Each may occur, but may not last.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{
    Checker, Rule, is_obstructing,
    world::{Binding, items, text},
};
use crate::{
    history::{
        Action, Behaviour, Cluster, Program, Setting, Team, Time,
        app::Start,
        intent::{Intent, Written},
        manifests::RELEASE_LABEL,
    },
    kubelet::{Phase, Pod},
};

/// The seconds between two checks.
const PERIOD: Time = 5;
/// The time that a program needs after a crash.
const CRASH: Time = 20;
/// How long a difference may last: the minute of promise 9, and one crash. Each further crash of the control plane adds to it.
const PATIENCE: Time = 60 + CRASH;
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
                *at >= since && matches!(step, Action::Crash(Program::ControlPlane, _))
            });
            let further: Time = crashes.skip(1).map(|_| CRASH).sum();
            if self.now - since >= PATIENCE + further {
                self.report(key.0, &key.1, None, format!("{message}, since {since} s"));
            }
        }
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
        let is_green = binding.is_none_or(|one| one.is_green() || one.state == "Healthy");
        let is_warned = |object: &str| {
            (self.reported.warnings.iter()).any(|warning| {
                warning.object == object && warning.message.contains(&cluster.to_string())
            })
        };
        let is_staged = self.reported.rollouts.contains_key(&app.binding_name());
        let copy = held.live(name);
        let is_stale = copy.is_none_or(|copy| copy.image != app.image && !is_staged);

        let team = app.team().to_string();

        // Promise 4.
        if exists && !is_obstructing(intent, cluster) && app.kind.serves() {
            let mut needed: Vec<_> = held
                .pods_of(name)
                .filter(|pod| pod.serves())
                .map(|pod| ("configmaps", pod.config.as_str()))
                .collect();
            if !needed.is_empty() {
                needed.push(("serviceaccounts", name));
                let propagates = |_: &Intent, one: &Written| {
                    !one.active.selects_dependencies || one.active.application_failover
                };
                if self.setup.has(Setting::SharedSecrets) && self.has_always(name, 0, propagates) {
                    needed.push(("secrets", &team));
                }
                if app.has_service && held.get("services", name).is_none() {
                    found.push((
                        Rule::ServiceMissing,
                        format!("serves in {cluster} without its Service"),
                    ));
                }
            }
            found.extend(
                self.lost_selector(cluster, name)
                    .map(|why| (Rule::ServiceSelectsNothing, why)),
            );
            // Only a rollout keeps a ConfigMap that its user has deleted, and nothing brings it back once the strategy was removed.
            let is_kept = |object: &str| {
                let states = self.intent.since(0).filter_map(|one| one.apps.get(name));
                states.fold(true, |is_kept, state| {
                    (state.configs.keys()).any(|config| app.config_name(*config) == object)
                        || (is_kept && state.active.strategy.is_some())
                })
            };
            needed.retain(|(resource, object)| *resource != "configmaps" || is_kept(object));
            // By promise 7, an object that a policy has stopped selecting keeps its gates, although the policy has dropped them.
            needed.retain(|(resource, object)| {
                let binding = format!("{object}-{}", resource.trim_end_matches('s'));
                written.active.strategy.is_some() || !self.is_binding_withheld(&binding, cluster)
            });
            let lacks =
                |(resource, object): &&(&'static str, &str)| held.get(resource, object).is_none();
            found.extend(needed.iter().find(lacks).map(|(resource, object)| {
                (
                    Rule::DependencyMissing,
                    format!("serves in {cluster} without {resource}/{object}"),
                )
            }));
        }

        // Promise 9.
        let is_planned = is_target
            && binding.is_some_and(|binding| {
                binding.share(cluster) > 0 || !written.active.mode.is_divided()
            });
        if is_green && is_planned && is_stale && app.kind != crate::history::app::Kind::Job {
            found.push((
                Rule::DifferenceUnreported,
                format!("is green, although {cluster} lacks {}", app.image),
            ));
        }
        if is_green && exists && is_leaving && is_stale && held.serving(name) > 0 {
            found.push((
                Rule::FrozenCopyUnreported,
                format!(
                    "is green, although the copy that serves in {cluster} lacks {}",
                    app.image
                ),
            ));
        }
        let is_kept_job = exists && app.kind == crate::history::app::Kind::Job;
        if is_green
            && !is_target
            && !is_leaving
            && !is_kept_job
            && held.copies.contains_key(name)
            && !is_warned(name)
        {
            found.push((
                Rule::RemainingCopyUnreported,
                format!("is still in {cluster}, and nothing says so"),
            ));
        }
        let lacks_label = held
            .get("namespaces", &team)
            .is_some_and(|namespace| namespace["metadata"]["labels"]["env"].is_null());
        if is_green && is_target && copy.is_some() && lacks_label && !is_warned(&team) {
            found.push((
                Rule::NamespaceLabelUnreported,
                format!("is green, although its namespace lacks a label in {cluster}"),
            ));
        }
        let account = held.objects.get(&("serviceaccounts", name.to_owned()));
        if account.is_some_and(|(_, writes)| {
            writes.iter().filter(|at| **at > self.now - 60).count() >= FIGHT
        }) && self
            .reported
            .bindings
            .get(&format!("{name}-serviceaccount"))
            .is_some_and(Binding::is_green)
            && !is_warned(name)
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
        let is_held = binding.is_some_and(|binding| {
            binding
                .complaints
                .iter()
                .any(|complaint| !complaint.starts_with("FullyApplied"))
        });
        // By promise 3, a replacement waits for the old pods to end.
        let awaits_purge =
            binding.is_some_and(|one| one.evictions.values().any(|(_, is_direct)| *is_direct));
        // A copy cannot be created again while a finalizer holds the earlier one.
        let is_finalizing = copy.is_none()
            && held.copies.contains_key(name)
            && intent.behaves(cluster, Behaviour::HoldsFinalizer);
        let is_held =
            is_held || awaits_purge || is_finalizing || self.is_withheld(written, cluster);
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

    /// Promise 4: a Service selects the pods of the copy beside it, unless its own rollout has yet to give it their selector.
    fn lost_selector(&self, cluster: Cluster, app: &str) -> Option<String> {
        let held = self.held(cluster);
        let release = |labels: &Value| text(&labels[RELEASE_LABEL]).parse::<u32>().ok();
        let selected = release(&held.get("services", app)?["spec"]["selector"])?;
        let labelled = release(&held.live(app)?.object["spec"]["template"]["metadata"]["labels"])?;
        let is_staged = (self.reported.rollouts.get(&format!("{app}-service")))
            .is_some_and(|status| status["phase"] != "Succeeded");
        (selected > labelled || (selected < labelled && !is_staged)).then(|| {
            format!("has pods of release {labelled} in {cluster}, where its Service selects release {selected}")
        })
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
