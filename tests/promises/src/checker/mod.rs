//! States the promises over observations: what users wrote, what members held, and what the control plane reported. It uses none
//! of the product's code, and none of its types. An excuse follows from the history: what the product says may be required, and
//! never suffices. LIMITS.md lists what the model leaves out.
//!
//! - [`changes`]: what a single change in a member must not do
//! - [`service`]: when serving replicas may go
//! - [`moves`]: what a change in a binding must not do
//! - [`data`]: when a workload may leave its claims
//! - [`gates`]: stages, approvals, windows, checks, the preflight and the order between policies
//! - [`lasting`]: differences that may not last
//! - [`whole`]: what pods need in their cluster
//! - [`settled`]: what holds once the fleet has settled, judged with a [`search`] for a placement
//! - [`prediction`]: simulations and explanations
//! - [`preemption`]: who may evict whom
//! - [`autoscaling`]: what a FederatedHPA does
//! - [`quota`]: what a team requests
//! - [`traffic`]: where requests go
//! - [`upgrade`]: what a cloud is asked to do

pub mod accident;
mod add_on;
mod autoscaling;
mod changes;
mod circumstances;
mod data;
mod gates;
mod lasting;
mod moves;
mod observe;
mod prediction;
mod preemption;
mod quota;
mod search;
mod series;
mod service;
mod settled;
mod traffic;
mod training;
mod upgrade;
mod violation;
mod whole;
pub mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hasher as _},
};

pub use self::violation::{Rule, Violation};
use self::{
    series::Series,
    world::{Binding, Held, Reported},
};
use crate::{
    history::{
        Action, Behaviour, Cluster, Program, Setup, Time,
        app::Start,
        intent::{Intent, Written},
    },
    play::Outcome,
};

/// How long a decision may take to reach a healthy member. It covers an agent's longest backoff.
const DELIVERY: Time = 40;
/// How long the control plane may take to notice what a user wrote, or what it reported itself.
const REACTION: Time = 5;

pub struct Checker {
    setup: Setup,
    now: Time,
    intent: Series<Intent>,
    /// Each step, with the times at which it began and ended.
    steps: Vec<(Time, Time, Action)>,
    members: Vec<Held>,
    /// The pods of each application that serve in all members together.
    serving: BTreeMap<String, Series<u32>>,
    reported: Reported,
    traffic: traffic::Traffic,
    trainings: training::Trainings,
    /// The times at which the placement of each application changed.
    moves: BTreeMap<String, Vec<Time>>,
    /// The replicas that each application had placed before its latest move.
    placed_before_move: BTreeMap<String, u32>,
    /// When the copies, the pods, the binding or the rollout of each application last changed.
    changed: BTreeMap<String, Time>,
    /// When the last step was taken, or the readiness of a cluster changed.
    disturbed: Time,
    is_restarting: bool,
    /// The applications that a user has allowed to leave their data in a cluster, and that have yet to do so.
    confirmed: BTreeSet<(String, Cluster)>,
    /// Since when each difference has lasted.
    differences: BTreeMap<(Rule, String, Cluster), Time>,
    violations: Vec<Violation>,
    digest: DefaultHasher,
    log: Vec<String>,
}

impl Checker {
    pub fn new(setup: Setup) -> Self {
        Self {
            members: setup.clusters().map(|_| Held::default()).collect(),
            setup,
            now: 0,
            intent: Series::default(),
            steps: Vec::new(),
            serving: BTreeMap::new(),
            reported: Reported::default(),
            traffic: traffic::Traffic::default(),
            trainings: training::Trainings::default(),
            moves: BTreeMap::new(),
            placed_before_move: BTreeMap::new(),
            changed: BTreeMap::new(),
            disturbed: 0,
            is_restarting: false,
            confirmed: BTreeSet::new(),
            differences: BTreeMap::new(),
            violations: Vec::new(),
            digest: DefaultHasher::new(),
            log: Vec::new(),
        }
    }

    pub fn finish(self) -> Outcome {
        Outcome {
            violations: self.violations,
            seconds: self.now,
            digest: self.digest.finish(),
            log: self.log,
        }
    }

    pub fn advance(&mut self, now: Time) {
        self.now = now;
    }

    /// Records the start of a step, and the intent that it leads to.
    pub fn step(&mut self, action: &Action, intent: &Intent) {
        self.note(format!("* {action}"));
        self.intent.push(self.now, intent.clone());
        self.steps.push((self.now, Time::MAX / 2, action.clone()));
        self.observe_proxies();
    }

    /// Records what a controller does in place of a user, which may come while a user's step goes on.
    pub fn follow(&mut self, action: &Action, intent: &Intent, controller: &str) {
        self.note(format!("* {action}, as {controller}"));
        self.intent.push(self.now, intent.clone());
        let ended = self.steps.partition_point(|(_, end, _)| *end <= self.now);
        self.steps
            .insert(ended, (self.now, self.now, action.clone()));
        self.disturbed = self.now;
    }

    /// Records the end of a step, which is late if the control plane was down.
    pub fn step_ended(&mut self, now: Time) {
        if let Some((_, end, _)) = self.steps.last_mut() {
            (*end, self.disturbed) = (now, now);
        }
    }

    /// Says whether the programs are restarting, during which no member may change.
    pub fn expect_no_change(&mut self, is_restarting: bool) {
        self.is_restarting = is_restarting && self.has_settled();
    }

    pub fn held(&self, cluster: Cluster) -> &Held {
        &self.members[cluster.0]
    }

    pub fn is_fleet_ready(&self) -> bool {
        self.reported.ready.now().len() == self.members.len()
    }

    pub fn last_change(&self) -> Time {
        self.changed
            .values()
            .copied()
            .fold(self.disturbed, Time::max)
    }

    pub fn has_settled(&self) -> bool {
        self.trainings.running.is_empty()
            && self.now - self.last_change() >= self.setup.quiet_period()
    }

    fn is_at_rest(&self, app: &str) -> bool {
        self.changed
            .get(app)
            .is_none_or(|at| self.now - at >= self.setup.quiet_period())
    }

    fn note(&mut self, line: impl std::fmt::Display) {
        self.log.push(format!("{:>5} s  {line}", self.now));
    }

    /// Records a violation. Only the first of a rule is kept for a subject, because the others usually follow from it.
    fn report(&mut self, rule: Rule, subject: &str, cluster: Option<Cluster>, message: String) {
        if self
            .violations
            .iter()
            .any(|known| known.rule == rule && known.subject == subject)
        {
            return;
        }
        self.note(format!("! {rule:?}: {subject} {message}"));
        self.violations.push(Violation {
            rule,
            at: self.now,
            subject: subject.to_owned(),
            message,
            circumstances: self.circumstances(subject, cluster),
        });
    }

    /// Returns an application as it is written, or as it was before its deletion.
    fn written(&self, app: &str) -> Option<&Written> {
        let intent = self.intent.now();
        intent.apps.get(app).or_else(|| intent.deleted.get(app))
    }

    fn binding(&self, written: &Written) -> Option<&Binding> {
        self.reported.bindings.get(&written.app.binding_name())
    }

    /// Returns whether a rollout gives a cluster no revision yet, as promise 7 demands.
    fn is_withheld(&self, written: &Written, cluster: Cluster) -> bool {
        self.reported
            .rollouts
            .get(&written.app.binding_name())
            .is_some_and(|status| {
                world::items(&status["clusters"])
                    .any(|one| one["name"] == cluster.to_string().as_str() && one["revision"] == 0)
            })
    }

    /// Returns whether an application has existed, without a re-creation, and has met a condition, from `start` on.
    fn has_always(
        &self,
        app: &str,
        start: Time,
        holds: impl Fn(&Intent, &Written) -> bool,
    ) -> bool {
        let Some(current) = self.intent.now().apps.get(app) else {
            return false;
        };
        let created = self
            .intent
            .first(|intent| intent.apps.contains_key(app))
            .unwrap_or(start);
        let mut states = self
            .intent
            .since(start.max(created))
            .filter_map(|intent| Some((intent, intent.apps.get(app)?)));
        states.all(|(intent, written)| {
            written.incarnation == current.incarnation && holds(intent, written)
        })
    }

    fn was_ever(&self, app: &str, holds: impl Fn(&Written) -> bool) -> bool {
        self.intent
            .ever(0, |intent| intent.apps.get(app).is_some_and(&holds))
    }

    /// Returns whether an application's replacements wait for its old pods in one of the chosen clusters, as its user has asked.
    fn awaits_purge(&self, written: &Written, is_chosen: impl Fn(Cluster) -> bool) -> bool {
        let mut evictions = self
            .binding(written)
            .into_iter()
            .flat_map(|one| &one.evictions);
        evictions.any(|(cluster, (_, is_direct))| *is_direct && is_chosen(*cluster))
            && self.was_ever(&written.app.name, |one| one.active.directly)
    }

    /// Returns whether anything in the history so far can keep an application from growing or from getting an edit.
    fn may_be_limited(&self, written: &Written) -> bool {
        let (name, team) = (&written.app.name, written.app.team());
        let is_limiting = |intent: &Intent| {
            intent.quotas.contains_key(&team)
                || intent.restrictions.contains_key(&team)
                || intent.suspended.contains_key(name)
                || !(intent.cut_off.is_empty() && intent.draining.is_empty())
                || intent
                    .behaviours
                    .iter()
                    .any(|(_, one)| !matches!(one, Behaviour::Hangs(other) if *other != team))
                || intent
                    .apps
                    .values()
                    .any(|one| one.app.millicpus >= 1000 || one.app.gpu)
        };
        self.intent.ever(0, is_limiting)
            || self.was_ever(name, |Written { app, .. }| {
                app.policy.strategy.is_some()
                    || app.instance_type.is_some()
                    || app.image.start == Start::Never
                    || app.policy.spread.is_some()
            })
    }

    fn has_step(&self, start: Time, matches: impl Fn(&Action) -> bool) -> bool {
        self.steps
            .iter()
            .any(|(_, end, action)| *end >= start && matches(action))
    }

    /// Returns the time of the oldest decision that may reach a member only now: [`DELIVERY`] ago, or as long before the outages,
    /// crashes and obstacles that have delayed it.
    fn horizon(&self, cluster: Cluster) -> Time {
        self.horizon_despite(cluster, None)
    }

    /// Returns the horizon as if one behaviour of the member delayed nothing.
    fn horizon_despite(&self, cluster: Cluster, ignored: Option<&Behaviour>) -> Time {
        self.horizon_by(cluster, |intent| {
            obstacles(intent, cluster).any(|one| Some(one) != ignored)
                || intent.suspended.values().any(|one| *one == cluster)
        })
    }

    /// Returns the horizon that outages, crashes and these further delays lead to.
    fn horizon_by(&self, cluster: Cluster, is_delayed: impl Fn(&Intent) -> bool) -> Time {
        let delays = |intent: &Intent| intent.cut_off.contains(&cluster) || is_delayed(intent);
        let crashes = self
            .steps
            .iter()
            .filter_map(|(start, _, action)| match action {
                Action::Crash(program, crash)
                    if [Program::ControlPlane, Program::Agent(cluster)].contains(program) =>
                {
                    Some((*start, start + 5 + Time::from(crash.downtime)))
                }
                _ => None,
            });
        let mut periods: Vec<_> = self.intent.periods(delays).chain(crashes).collect();
        periods.sort_by_key(|(_, end)| std::cmp::Reverse(*end));
        let earlier = |horizon: Time, (start, end): (Time, Time)| {
            if end >= horizon {
                horizon.min(start - DELIVERY)
            } else {
                horizon
            }
        };
        periods.into_iter().fold(self.now - DELIVERY, earlier)
    }

    /// Returns whether so many clusters are not Ready that evictions are on hold.
    fn is_outage(&self, ready: &BTreeSet<Cluster>) -> bool {
        let all = self.members.len();
        ready.len() * 100 < all * 55 && all - ready.len() >= 2
    }
}

/// Returns whether a member keeps some of the agent's writes from taking effect.
fn is_obstructing(intent: &Intent, cluster: Cluster) -> bool {
    obstacles(intent, cluster).next().is_some()
}

fn obstacles(intent: &Intent, cluster: Cluster) -> impl Iterator<Item = &Behaviour> {
    use Behaviour::{DropsVersion, Hangs, HoldsFinalizer, RejectsDeletion, RejectsNamespaceLabel};
    (intent.behaviours.iter()).filter_map(move |(other, behaviour)| {
        let delays = matches!(
            behaviour,
            Hangs(_) | RejectsDeletion | RejectsNamespaceLabel | HoldsFinalizer | DropsVersion
        );
        (*other == cluster && delays).then_some(behaviour)
    })
}
