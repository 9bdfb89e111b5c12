//! Plans the next writes for one template: [`schedule`] for its binding, [`works`] for its Works, [`removal`] for their end.

mod removal;
mod schedule;
pub mod scheduler;
mod works;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::{
    decision::Decision, fleet::ClusterView, reservations::Others,
    topology_spread::defaults::Defaults,
};
use evenkeel_shared::{
    binding::{AggregatedStatusItem, BindingSnapshot, ResourceBinding, ResourceBindingStatus},
    condition, job, well_known,
    work::Work,
};
use jiff::Timestamp;
use serde_json::Value;

use self::{
    schedule::wanted,
    works::{Works, unwritten, works_of},
};
use super::{
    aggregate::aggregate,
    binding,
    binding::{Claim, Inherited},
    jobs, overrides,
    skipped::SkippedNamespaces,
    status,
    template::Facts,
};
use crate::{
    events,
    events::{News, Notice},
    failover::{
        Situation, eviction,
        eviction::{Move, Moved},
        graceful_eviction,
        observed::Returned,
        rebalance,
    },
};

/// Everything that a decision about one template looks at, as it stands at one moment.
#[derive(Clone, Debug, Default)]
pub struct Snapshot<'a> {
    /// The template; `None` when it is gone.
    pub template: Option<&'a Value>,
    /// The policy that claims it.
    pub claim: Option<Claim>,
    /// The policy that claims it and cannot be read.
    pub unread: Option<String>,
    /// The bindings that need it where they are.
    pub required_by: Vec<BindingSnapshot>,
    /// What it inherits from them.
    pub inherited: Inherited,
    /// The clusters of the workloads that needed it and have been deleted.
    pub dependents_deleted_in: BTreeSet<String>,
    /// The namespaces that are not propagated.
    pub skipped: SkippedNamespaces,
    /// The name of a new binding; `None`: Karmada's.
    pub binding_name: Option<String>,
    /// The clusters in which a Work of another template has Karmada's name for this one's.
    pub work_name_taken: BTreeSet<String>,
    /// Why the control plane rejected the last write of a Work, by cluster.
    pub rejected: BTreeMap<String, String>,
    /// The binding of that name.
    pub binding: Option<ResourceBinding>,
    /// The binding's Works, by cluster.
    pub works: BTreeMap<String, Work>,
    /// The override policies that its policy waits for and that are not there.
    pub awaited: Vec<String>,
    /// The override policies that select it, in the order in which they apply.
    pub overrides: Vec<Arc<overrides::Policy>>,
    /// All clusters, sorted by name.
    pub fleet: &'a [Arc<ClusterView>],
    /// What may be moved away.
    pub failover: Situation,
    /// Clusters that are not to be believed yet.
    pub returned: Returned,
    /// The topology spread constraints of workloads that have none.
    pub defaults: Arc<Defaults>,
    /// A Service selects its pods.
    pub served: bool,
    /// How early its turn comes.
    pub priority: Priority,
    /// What other workloads hold.
    pub others: Others,
    /// Somebody wants to know how the decision comes about.
    pub accounted: bool,
}

/// What the policy says of a template's priority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Priority {
    /// Nothing.
    #[default]
    Unset,
    /// That of a class.
    Of(i32),
    /// That of a class which is not there.
    NoClass(String),
}

impl Priority {
    /// The higher, the earlier.
    pub fn value(&self) -> i32 {
        match self {
            Self::Of(value) => *value,
            Self::Unset | Self::NoClass(_) => 0,
        }
    }
}

/// What is to be done about one template.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// What happens to copies with it; told once the steps are taken.
    pub moves: Vec<Move>,
    /// The decision's reason; `None`: there was none to make.
    pub outcome: Option<&'static str>,
    /// What people are to be told of the decision.
    pub news: Option<News>,
    /// Events about new problems in the clusters.
    pub notices: Vec<Notice>,
    /// The template is a Job whose `ttlSecondsAfterFinished` has ended, and is to be deleted.
    pub expired: bool,
    /// In how many seconds to look again, whatever happens until then.
    pub next: Option<i64>,
    /// How many evictions begin with it.
    pub begun: usize,
    /// Whether more would begin if they could.
    pub gated: bool,
}

impl Plan {
    fn of(steps: impl IntoIterator<Item = Step>) -> Self {
        Self {
            steps: steps.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// One write, made against the revision that the snapshot saw.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    CreateBinding(ResourceBinding),
    UpdateBinding(ResourceBinding),
    UpdateBindingStatus(ResourceBinding),
    DeleteBinding,
    CreateWork {
        cluster: String,
        work: Work,
    },
    UpdateWork {
        cluster: String,
        work: Work,
    },
    DeleteWork {
        cluster: String,
    },
    /// The template with its new status.
    UpdateTemplateStatus(Value),
}

impl Action {
    /// In a word, for the log.
    pub fn name(&self) -> &'static str {
        match self {
            Self::CreateBinding(_) => "create binding",
            Self::UpdateBinding(_) => "update binding",
            Self::UpdateBindingStatus(_) => "update binding status",
            Self::DeleteBinding => "delete binding",
            Self::CreateWork { .. } => "create work",
            Self::UpdateWork { .. } => "update work",
            Self::DeleteWork { .. } => "delete work",
            Self::UpdateTemplateStatus(_) => "update template status",
        }
    }
}

/// An action and why it is taken.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub action: Action,
    pub reason: &'static str,
}

/// What has to be written next, what it means for copies, and when to look again. Carried out, it leads to a state of which
/// nothing, or the next step, is asked; never back.
pub fn plan(snapshot: &Snapshot<'_>, now: Timestamp) -> Plan {
    let draft = Draft::new(snapshot, now);
    let chosen = draft.choose(snapshot);
    draft.complete(snapshot, chosen)
}

/// A plan in the making. What other workloads hold counts for [`choose`](Self::choose) alone, and nobody else may decide
/// meanwhile; everything before and after it can take its time.
pub struct Draft<'a> {
    /// The template, if it is to be anywhere.
    template: Option<(&'a Value, Facts)>,
    /// The binding's Works, where the decision needs to know of them.
    ahead: Option<Works>,
    now: Timestamp,
}

/// A binding as a decision wants it, and what that means for copies.
pub struct Chosen {
    pub binding: ResourceBinding,
    moved: Moved,
}

impl<'a> Draft<'a> {
    pub fn new(snapshot: &Snapshot<'a>, now: Timestamp) -> Self {
        let template = snapshot
            .template
            .map(|object| (object, Facts::of(object)))
            .filter(|(_, facts)| {
                !facts.terminating && !snapshot.skipped.contains(&facts.namespace)
            });
        let mut draft = Self {
            template,
            ahead: None,
            now,
        };
        if draft.is_open(snapshot)
            && let (Some((object, _)), Some(standing)) = (&draft.template, &snapshot.binding)
        {
            draft.ahead = ahead(snapshot, object, standing, now);
        }
        draft
    }

    /// The template's facts, if it is to be anywhere.
    pub fn facts(&self) -> Option<&Facts> {
        self.template.as_ref().map(|(_, facts)| facts)
    }

    /// Whether there is anything to decide.
    fn is_open(&self, snapshot: &Snapshot<'_>) -> bool {
        self.facts().is_some_and(|facts| {
            snapshot.binding.as_ref().is_none_or(|standing| {
                standing.metadata.deletion_timestamp.is_none()
                    && !binding::has_former_owner(standing, facts)
            })
        })
    }

    /// The binding as it is to be; `None`: there is to be none, or nothing to decide.
    pub fn choose(&self, snapshot: &Snapshot<'_>) -> Option<Chosen> {
        let facts = self.facts().filter(|_| self.is_open(snapshot))?;
        let behind = self.ahead.as_ref().map(|works| unwritten(&works.steps));
        let behind = behind.unwrap_or_default();
        let standing = snapshot.binding.as_ref();
        let (mut binding, moved) = wanted(snapshot, facts, standing, &behind, self.now)?;
        binding::decided(&mut binding);
        Some(Chosen { binding, moved })
    }

    /// All that follows from what was chosen.
    pub fn complete(self, snapshot: &Snapshot<'_>, chosen: Option<Chosen>) -> Plan {
        let Some(standing) = &snapshot.binding else {
            return match chosen {
                Some(Chosen { binding, .. }) => {
                    let reason = "a policy claims the template, or something needs it";
                    Plan::of([step(Action::CreateBinding(binding), reason)])
                }
                None => Plan::of(removal::remove_works(snapshot)),
            };
        };
        if standing.metadata.deletion_timestamp.is_some() {
            return Plan::of(removal::terminating(snapshot, standing));
        }
        let Some((object, facts)) = self.template else {
            return Plan::of([step(Action::DeleteBinding, "the template is gone")]);
        };
        if binding::has_former_owner(standing, &facts) {
            return Plan::of([step(Action::DeleteBinding, "the template was recreated")]);
        }
        let Some(chosen) = chosen else {
            return removal::unneeded(standing, self.now);
        };
        let released = removal::release_with_dependents(snapshot, &chosen.binding);
        if !released.is_empty() {
            return Plan::of(released);
        }
        if chosen.binding.metadata != standing.metadata || chosen.binding.spec != standing.spec {
            return rebound(chosen);
        }
        let works = self.ahead;
        let works = works.unwrap_or_else(|| works_of(snapshot, object, standing, self.now));
        settled(snapshot, object, standing, chosen.moved, works, self.now)
    }
}

/// The plan that a decision makes by itself.
fn decided(moved: Moved) -> (Plan, Decision) {
    let plan = Plan {
        steps: Vec::new(),
        moves: moved.moves,
        outcome: Some(moved.decision.reason),
        news: None,
        notices: Vec::new(),
        expired: false,
        next: moved.next,
        begun: moved.begun,
        gated: moved.gated,
    };
    (plan, moved.decision)
}

/// The binding changes: everything else waits until that is written.
fn rebound(Chosen { binding, moved }: Chosen) -> Plan {
    let (mut plan, _) = decided(moved);
    plan.steps.push(step(
        Action::UpdateBinding(binding),
        "the template, its policy or the fleet changed",
    ));
    // What stays where it is, is told with the status.
    plan.moves
        .retain(|moved| moved.what != eviction::What::Held);
    plan
}

/// The binding stays as it is: its Works follow it, and the status of the copies goes up to it and to the template.
fn settled(
    snapshot: &Snapshot<'_>,
    object: &Value,
    standing: &ResourceBinding,
    moved: Moved,
    works: Works,
    now: Timestamp,
) -> Plan {
    let (mut plan, decision) = decided(moved);
    let Works {
        mut steps,
        delivery,
        next,
    } = works;
    let ttl = jobs::time_to_live(object, now);
    if ttl.is_some_and(|left| left <= 0) {
        return Plan {
            expired: true,
            ..Plan::default()
        };
    }
    plan.next = plan.next.into_iter().chain(next).chain(ttl).min();
    let items = status::reports(
        snapshot
            .works
            .iter()
            .map(|(cluster, work)| (cluster.as_str(), work)),
        &delivery.outdated,
        |name| find(snapshot.fleet, name),
    );
    // The template's status is that of its placement: what is on its way out does not count twice.
    let leaving = graceful_eviction::keeping(&standing.spec).collect::<Vec<_>>();
    let counted = |item: &AggregatedStatusItem| {
        let cluster = &item.cluster_name;
        delivery.job.kept.contains(cluster)
            || (delivery.targets.contains(cluster) && !leaving.contains(&cluster.as_str()))
    };
    let staying = items.iter().filter(|item| counted(item)).cloned();
    let mut staying = staying.collect::<Vec<_>>();
    if job::is_job(object) {
        let has_work = |cluster: &String| items.iter().any(|item| item.cluster_name == *cluster);
        let is_undelivered = delivery.job.unassigned > 0 || !delivery.targets.iter().all(has_work);
        jobs::complete_reports(&mut staying, standing, is_undelivered);
    }
    if let Some(status) = aggregate(object, &status::countable(&staying, &standing.spec), now) {
        let mut object = object.clone();
        object["status"] = status;
        steps.push(step(
            Action::UpdateTemplateStatus(object),
            "the copies' status changed",
        ));
    }
    let before = standing.status.as_ref();
    let problems = status::Problems::of(&snapshot.works, &delivery, |name| {
        find(snapshot.fleet, name)
    });
    let status = status::render(standing, &decision, items, &delivery, &problems, now);
    plan.notices = events::notices(before, &status, &problems);
    // One that stays where it should not is told of when the reason changes, and not with every look.
    let said = |status: Option<&ResourceBindingStatus>| {
        let scheduled = condition::find(&status?.conditions, well_known::SCHEDULED)?;
        Some(scheduled.message.clone())
    };
    if said(before) == said(Some(&status)) {
        plan.moves
            .retain(|moved| moved.what != eviction::What::Held);
    }
    if snapshot.claim.is_some() {
        plan.news = events::of(before, &decision);
    }
    if before != Some(&status) {
        let mut binding = standing.clone();
        binding.status = Some(status);
        steps.push(step(
            Action::UpdateBindingStatus(binding),
            "the decision or the copies' status changed",
        ));
    }
    plan.steps = steps;
    plan
}

/// The place of a cluster in a fleet that is sorted by name.
fn find<'a>(fleet: &'a [Arc<ClusterView>], name: &str) -> Option<&'a ClusterView> {
    fleet
        .binary_search_by(|cluster| cluster.name.as_str().cmp(name))
        .ok()
        .map(|place| fleet[place].as_ref())
}

/// The Works of a binding before it is decided anew: where copies take the place of others, it counts whether they have been
/// asked for in full already.
fn ahead(
    snapshot: &Snapshot<'_>,
    template: &Value,
    standing: &ResourceBinding,
    now: Timestamp,
) -> Option<Works> {
    let waits = !standing.spec.graceful_eviction_tasks.is_empty() || rebalance::moves(standing);
    waits.then(|| works_of(snapshot, template, standing, now))
}

/// The decision as it would be made now of a binding that is there, with the binding as it would be then.
pub fn explained(snapshot: &Snapshot<'_>, now: Timestamp) -> Option<(ResourceBinding, Decision)> {
    let (template, standing) = (snapshot.template?, snapshot.binding.as_ref()?);
    let facts = Facts::of(template);
    let ahead = ahead(snapshot, template, standing, now);
    let behind = ahead
        .map(|works| unwritten(&works.steps))
        .unwrap_or_default();
    let (binding, moved) = wanted(snapshot, &facts, Some(standing), &behind, now)?;
    Some((binding, moved.decision))
}

fn step(action: Action, reason: &'static str) -> Step {
    Step { action, reason }
}
