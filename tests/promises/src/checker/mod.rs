//! States the promises over observations: what users wrote, what members held, and what the control plane reported. It uses none
//! of the product's code, and none of its types.
//!
//! - [`changes`]: what a single change in a member or a binding must not do
//! - [`lasting`]: differences that may not last
//! - [`settled`]: what holds once the fleet has settled, judged with a [`search`] for a placement
//! - [`prediction`]: a simulation against what then happens

mod changes;
mod circumstances;
mod lasting;
mod prediction;
mod search;
mod series;
mod settled;
mod violation;
pub mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use serde_json::Value;

pub use self::violation::{Rule, Violation};
use self::{
    series::Series,
    world::{Binding, Copy, Held, Reported, Warning, items, text},
};
use crate::{
    fleet::Observation,
    history::{
        Action, Behaviour, Cluster, Program, Setup, Time,
        app::Kind,
        intent::{Intent, Written},
    },
    kubelet::Pod,
    play::Outcome,
};

/// How long a decision may take to reach a member that is well. It covers an agent's longest backoff.
const DELIVERY: Time = 40;

pub struct Checker {
    setup: Setup,
    now: Time,
    intent: Series<Intent>,
    /// Each step, with the times at which it began and ended.
    steps: Vec<(Time, Time, Action)>,
    members: Vec<Held>,
    reported: Reported,
    /// The times at which the placement of each application changed.
    moves: BTreeMap<String, Vec<Time>>,
    /// When the copies, the pods, the binding or the rollout of each application last changed.
    changed: BTreeMap<String, Time>,
    /// When the last step was taken, or the readiness of a cluster changed.
    disturbed: Time,
    is_restarting: bool,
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
            reported: Reported::default(),
            moves: BTreeMap::new(),
            changed: BTreeMap::new(),
            disturbed: 0,
            is_restarting: false,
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
        self.now - self.last_change() >= self.setup.quiet_period()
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

    pub fn observe(&mut self, observation: &Observation) {
        let Observation {
            cluster,
            resource,
            object,
            is_deleted,
        } = observation;
        let metadata = &object["metadata"];
        (
            self.now,
            cluster.map(|cluster| cluster.0),
            &metadata["uid"],
            &metadata["resourceVersion"],
        )
            .hash(&mut self.digest);
        let (name, current) = (
            text(&metadata["name"]),
            Some(object).filter(|_| !is_deleted),
        );
        let kind = Kind::ALL
            .into_iter()
            .find(|kind| kind.plural() == *resource);
        match (*cluster, *resource, kind) {
            (Some(cluster), _, Some(kind)) => self.observe_copy(cluster, kind, name, current),
            (Some(cluster), "pods", _) => self.observe_pod(cluster, object, *is_deleted),
            (Some(cluster), ..) => self.observe_object(cluster, resource, object, *is_deleted),
            (None, "clusters", _) => self.observe_cluster(name, object),
            (None, "resourcebindings", _) => self.observe_binding(name, object, *is_deleted),
            (None, "stagedrollouts", _) => self.observe_rollout(name, object, *is_deleted),
            (None, ..) if object["type"] == "Warning" && !is_deleted => {
                let (about, message) = (
                    text(&object["involvedObject"]["name"]),
                    text(&object["message"]),
                );
                self.reported.warnings.push(Warning {
                    at: self.now,
                    object: about.to_owned(),
                    message: message.to_owned(),
                });
            }
            (None, ..) => {}
        }
    }

    fn observe_copy(&mut self, cluster: Cluster, kind: Kind, app: &str, object: Option<&Value>) {
        let before = self.members[cluster.0].copies.remove(app);
        let after = object.map(|object| {
            let same = before
                .as_ref()
                .filter(|before| *before.uid() == object["metadata"]["uid"]);
            Copy::of(kind, object, same.map_or(self.now, |same| same.created))
        });
        self.members[cluster.0]
            .copies
            .extend(after.clone().map(|after| (app.to_owned(), after)));
        let [before, after] = [before, after].map(|copy| copy.filter(|copy| !copy.is_terminating));
        let essence = |copy: &Option<Copy>| {
            copy.as_ref().map(|Copy { object, .. }| {
                let metadata = &object["metadata"];
                [
                    &metadata["uid"],
                    &metadata["labels"],
                    &metadata["annotations"]["note"],
                    &object["spec"],
                ]
                .map(Value::clone)
            })
        };
        if essence(&before) != essence(&after) {
            self.changed.insert(app.to_owned(), self.now);
            self.note(match &after {
                Some(copy) => format!("{cluster} has {app}: {} of {}", copy.replicas, copy.image),
                None => format!("{cluster} deletes {app}"),
            });
            self.check_copy_change(cluster, app, before.as_ref(), after.as_ref());
        }
    }

    fn observe_pod(&mut self, cluster: Cluster, object: &Value, is_deleted: bool) {
        let Some(pod) = Pod::of(object) else { return };
        let (held, uid, app) = (
            &mut self.members[cluster.0],
            object["metadata"]["uid"].to_string(),
            pod.app.clone(),
        );
        let before = held.pods.remove(&uid);
        let has_started =
            !is_deleted && pod.runs() && before.is_none_or(|before| before.node.is_none());
        if pod.serves() {
            held.proven.insert((app.clone(), pod.image.version));
        }
        held.pods.extend((!is_deleted).then_some((uid, pod)));
        let (before, serving) = (held.serving(&app), held.count_pods(&app, Pod::serves));
        held.serving
            .entry(app.clone())
            .or_default()
            .set(self.now, serving);
        self.changed.insert(app.clone(), self.now);
        if before != serving {
            // Pods come and go in bursts, of which the end is enough.
            let line = format!("{cluster} serves {app} with ");
            let earlier = format!("{:>5} s  {line}", self.now);
            self.log.retain(|other| !other.starts_with(&earlier));
            self.note(format!("{line}{serving}"));
        }
        if has_started {
            self.check_pod_start(cluster, &app);
        }
    }

    fn observe_object(
        &mut self,
        cluster: Cluster,
        resource: &'static str,
        object: &Value,
        is_deleted: bool,
    ) {
        let key = (resource, text(&object["metadata"]["name"]).to_owned());
        let (before, mut writes) = self.members[cluster.0]
            .objects
            .remove(&key)
            .unwrap_or_default();
        if let Some(app) = object["metadata"]["labels"]["app"].as_str() {
            if before.is_null() || is_deleted {
                if is_deleted {
                    self.note(format!("{cluster} deletes {resource}/{}", key.1));
                }
                self.changed.insert(app.to_owned(), self.now);
            }
            let is_going = is_deleted || !object["metadata"]["deletionTimestamp"].is_null();
            if resource == "persistentvolumeclaims" && is_going {
                self.check_claim_deletion(
                    cluster,
                    app,
                    &key.1,
                    writes.first().copied().unwrap_or(self.now),
                );
            }
            if resource == "configmaps" && !before.is_null() && before["data"] != object["data"] {
                self.check_config_change(cluster, app, object);
            }
            let is_fought_over = resource == "serviceaccounts"
                && self.intent.ever(0, |intent| {
                    intent.behaves(cluster, Behaviour::AddsPullSecret)
                });
            if self.is_restarting && !is_fought_over {
                self.report(
                    Rule::RestartChangesMember,
                    app,
                    Some(cluster),
                    format!("has {resource}/{} written in {cluster}", key.1),
                );
            }
        }
        writes.push(self.now);
        if !is_deleted {
            self.members[cluster.0]
                .objects
                .insert(key, (object.clone(), writes));
        }
    }

    fn observe_cluster(&mut self, name: &str, object: &Value) {
        let Some(cluster) = Cluster::named(name) else {
            return;
        };
        let is_ready = items(&object["status"]["conditions"])
            .any(|one| one["type"] == "Ready" && one["status"] == "True");
        let mut ready: BTreeSet<_> = self.reported.ready.now().clone();
        if if is_ready {
            ready.insert(cluster)
        } else {
            ready.remove(&cluster)
        } {
            self.note(format!(
                "{cluster} is {}Ready",
                if is_ready { "" } else { "not " }
            ));
            self.reported.ready.push(self.now, ready);
            self.disturbed = self.now;
        }
    }

    fn observe_binding(&mut self, name: &str, object: &Value, is_deleted: bool) {
        let before = self.reported.bindings.remove(name).unwrap_or_default();
        let after = if is_deleted {
            Binding::default()
        } else {
            Binding::of(object)
        };
        self.reported
            .bindings
            .extend((!is_deleted).then(|| (name.to_owned(), after.clone())));
        let app = text(&object["spec"]["resource"]["name"]);
        if self
            .written(app)
            .is_none_or(|written| written.app.binding_name() != name)
        {
            return;
        }
        let is_routine = |complaint: &str| {
            ["Work not created", "the agent"]
                .iter()
                .any(|text| complaint.contains(text))
        };
        for complaint in after
            .complaints
            .iter()
            .filter(|one| !before.complaints.contains(one) && !is_routine(one))
        {
            self.note(format!("the binding of {app} says {complaint}"));
        }
        if (&before.clusters, &before.evictions) != (&after.clusters, &after.evictions) {
            let evictions: Vec<_> = after
                .evictions
                .iter()
                .map(|(cluster, (why, _))| format!(", leaving {cluster} ({why})"))
                .collect();
            self.note(format!(
                "the binding of {app} has {:?}{}",
                after.clusters,
                evictions.concat()
            ));
            self.changed.insert(app.to_owned(), self.now);
            self.moves.entry(app.to_owned()).or_default().push(self.now);
            self.check_binding_change(app, &before, &after);
        }
    }

    fn observe_rollout(&mut self, name: &str, object: &Value, is_deleted: bool) {
        let (app, status) = (text(&object["spec"]["resource"]["name"]), &object["status"]);
        let before = self.reported.rollouts.remove(name).unwrap_or_default();
        self.reported
            .rollouts
            .extend((!is_deleted).then(|| (name.to_owned(), status.clone())));
        if ["phase", "revision", "stage", "message"]
            .iter()
            .any(|field| before[field] != status[field])
        {
            self.note(format!(
                "revision {} of {app} is {}: {}",
                status["revision"],
                text(&status["phase"]),
                text(&status["message"])
            ));
            self.changed.insert(app.to_owned(), self.now);
        }
    }

    /// Returns an application as it is written, or as it was before its deletion.
    fn written(&self, app: &str) -> Option<&Written> {
        let intent = self.intent.now();
        intent.apps.get(app).or_else(|| intent.deleted.get(app))
    }

    fn binding(&self, written: &Written) -> Option<&Binding> {
        self.reported.bindings.get(&written.app.binding_name())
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

    fn has_step(&self, start: Time, matches: impl Fn(&Action) -> bool) -> bool {
        self.steps
            .iter()
            .any(|(_, end, action)| *end >= start && matches(action))
    }

    /// Returns the time of the oldest decision that may reach a member only now: [`DELIVERY`] ago, or as long before the outages,
    /// crashes and obstacles that have delayed it.
    fn horizon(&self, cluster: Cluster) -> Time {
        let delays =
            |intent: &Intent| intent.cut_off.contains(&cluster) || is_obstructing(intent, cluster);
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
    use Behaviour::{DropsVersion, Hangs, HoldsFinalizer, RejectsDeletion, RejectsNamespaceLabel};
    (intent.behaviours.iter()).any(|(other, behaviour)| {
        *other == cluster
            && matches!(
                behaviour,
                Hangs(_) | RejectsDeletion | RejectsNamespaceLabel | HoldsFinalizer | DropsVersion
            )
    })
}
