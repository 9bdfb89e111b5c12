//! Deliver: which writes follow? A changed binding or rollout is stored first, and Works derive only from stored ones, so a crash between
//! two writes is harmless.

pub mod deleted;
mod encode;
mod holds;
pub mod namespaces;
pub mod removal;
pub(crate) mod standalone;
pub mod twins;
pub mod unbound;
pub mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::work;
use evenkeel_shared::{
    binding::TargetCluster,
    moves::{RAISE_ANNOTATION, SCALED_ANNOTATION, SERVING_ELSEWHERE_ANNOTATION, raise_to},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use self::{
    removal::{RemovalCause, limit_deletion, remove_work},
    twins::Twins,
    volumes::Detached,
};
use crate::{
    input::{
        DependencyState, find_cluster,
        rollouts::{grant_name, strategy_name},
    },
    memory::TrackedWork,
    objects::{binding, quota},
    observe::{
        Facts,
        tasks::{self, is_stopped},
    },
    output::{Action, PlannedAction, TemplateEvent, step},
    pace::{Pace, Step},
    place::Placed,
    revise::{Revision, selection::Selection, selectors},
    wait::Wait,
};

/// The planned writes to a binding's Works, and what keeps others back.
#[derive(Default)]
pub struct Writes {
    pub steps: Vec<PlannedAction>,
    /// The replicas of each Work that the steps create, by cluster.
    pub created: BTreeMap<String, Option<i64>>,
    /// The same for each Work whose spec they change.
    pub updated: BTreeMap<String, Option<i64>>,
    /// The clusters that a rollout keeps from the latest content.
    pub staged: BTreeSet<String>,
    pub kept: BTreeMap<String, Wait>,
    pub detached: Vec<Detached>,
    /// The warnings of the overrides.
    pub events: Vec<TemplateEvent>,
    /// By cluster, the workload for whose pods a Service keeps an earlier selector.
    pub earlier_selectors: BTreeMap<String, String>,
}

struct Writer<'a> {
    facts: Facts<'a>,
    revision: &'a Revision<'a>,
    pace: &'a Pace<'a>,
    /// The new Works that differ only in their cluster, if all may be abbreviated.
    twins: Option<Twins<'a>>,
    writes: Writes,
}

pub fn works<'a>(facts: Facts<'a>, revision: &'a Revision<'a>, pace: &'a Pace<'a>) -> Writes {
    let binding = revision.binding;
    let snapshot = facts.snapshot;
    let has_twins = revision.is_uniform()
        && binding.spec.graceful_eviction_tasks.is_empty()
        && pace.handover.clusters.is_empty();
    let mut writer = Writer {
        facts,
        revision,
        pace,
        twins: has_twins.then(|| Twins::new(pace.sizes.binding())),
        writes: Writes::default(),
    };
    // The replacement of a finished Job goes before the copy that shows it to be one.
    let (leaving, others): (Vec<_>, Vec<_>) = pace
        .steps
        .iter()
        .partition(|(name, _)| tasks::of(&binding.spec, name).is_some());
    for (&name, next) in others.into_iter().chain(leaving) {
        let view = find_cluster(snapshot.fleet, name);
        let current = snapshot.works.get(name);
        let write = match (next, current) {
            (Step::Run, _) => {
                if let Some(view) = view {
                    writer.run(view);
                }
                None
            }
            // A hold must not make a cluster look current that a rollout has yet to reach.
            (Step::Hold, Some(_)) if binding::has(&binding.spec.clusters, name) => {
                if view.is_some_and(|view| writer.has_earlier_content(view)) {
                    writer.writes.staged.insert(name.to_owned());
                }
                None
            }
            (Step::Remove(permit), Some(current)) => {
                let cause = if view.is_some_and(|view| !view.terminating) {
                    RemovalCause::ClusterNotChosen
                } else {
                    RemovalCause::Unbound
                };
                remove_work(snapshot, name, current, cause, Some(binding), *permit)
            }
            (Step::Limit(limit, permit), Some(current)) => {
                limit_deletion(name, current, *limit, *permit)
            }
            (Step::Revive, Some(current)) => {
                let mut work = revived(current);
                holds::mark(facts, pace, name, &mut work);
                let cluster = name.to_owned();
                Some(step(
                    Action::CreateWork { cluster, work },
                    "the cluster is chosen again",
                ))
            }
            (Step::Stop, Some(current)) if !is_stopped(current) => {
                let mut work = current.without_status();
                work.spec.workload.manifests[0]["spec"]["suspend"] = true.into();
                holds::mark(facts, pace, name, &mut work);
                Some(update(
                    name,
                    work,
                    "its replacement takes the schedule over",
                ))
            }
            _ => None,
        };
        writer.writes.steps.extend(write);
    }
    let Writer {
        twins, mut writes, ..
    } = writer;
    writes
        .steps
        .extend(twins.into_iter().flat_map(Twins::into_steps));
    let released = holds::release_unwritten(facts, pace, &writes);
    writes.steps.extend(released);
    writes
}

pub(crate) fn update(cluster: &str, work: TrackedWork, reason: &'static str) -> PlannedAction {
    step(
        Action::UpdateWork {
            cluster: cluster.to_owned(),
            work,
        },
        reason,
    )
}

impl<'a> Writer<'a> {
    /// Brings the Work of a cluster up to date.
    fn run(&mut self, view: &'a ClusterView) {
        let snapshot = self.facts.snapshot;
        let object = self.facts.object;
        let revision = self.revision;
        let name = view.name.as_str();
        let current = snapshot.works.get(name);
        let selection = revision.selector.select(view);
        let selector = &revision.selector;
        let twins = if current.is_none()
            && matches!(selection, Selection::Unstaged)
            && self.facts.holds.imposed(name).is_none()
            && snapshot
                .restrictions
                .forbidding(view, &revision.binding.spec)
                .is_none()
        {
            self.twins.as_mut()
        } else {
            None
        };
        let variant = twins.map(|twins| (twins.variant(name, revision.name_in(name)), twins));
        if let Some((variant, twins)) = variant {
            let twin = twins
                .abbreviated(variant, name)
                .map_or_else(|| revision.work(view, self.pace.sizes.binding()), Ok)
                .map(|mut work| {
                    if !twins::is_abbreviated(&work) {
                        mark(self.facts, self.pace, &mut work, name);
                    }
                    twins.add(variant, name.to_owned(), work)
                });
            match twin {
                Ok(replicas) => {
                    self.writes.created.insert(name.to_owned(), replicas);
                }
                Err(keep) => {
                    self.writes.kept.insert(name.to_owned(), keep);
                }
            }
            return;
        }
        let next = revision.work(view, self.pace.sizes.binding());
        let held_for = selectors::awaited(
            &object["spec"]["selector"],
            name,
            snapshot.pod_labels.as_deref().unwrap_or_default(),
        );
        self.writes
            .earlier_selectors
            .extend(held_for.map(|labels| (name.to_owned(), labels.workload.clone())));
        let is_behind = self.has_earlier_content(view)
            || held_for.is_some()
            || (matches!(next, Err(Wait::Rollout))
                && (selector.is_left_over(view) || selector.is_frozen(view)));
        if is_behind && !matches!(next, Err(Wait::Terminating)) {
            self.writes.staged.insert(name.to_owned());
        }
        match next {
            Ok(work) => self.write(view, work),
            Err(keep) => {
                self.writes.kept.insert(name.to_owned(), keep);
            }
        }
    }

    /// Returns whether a rollout, a `dependsOn` or a dependency keeps the latest content from a cluster.
    fn has_earlier_content(&self, view: &ClusterView) -> bool {
        let snapshot = self.facts.snapshot;
        let selector = &self.revision.selector;
        let name = view.name.as_str();
        let awaits_dependency = snapshot
            .awaited_dependencies
            .get(name)
            .is_some_and(|dependency| {
                dependency.state == DependencyState::Withheld || snapshot.works.contains_key(name)
            });
        matches!(selector.select(view), Selection::Earlier(_))
            || awaits_dependency
            || snapshot.earlier_claims.contains_key(name)
            || snapshot.order.prerequisites.contains_key(name)
            || selector.is_behind(name)
            || selector.is_withheld(view)
    }

    fn write(&mut self, view: &ClusterView, mut work: TrackedWork) {
        let snapshot = self.facts.snapshot;
        let name = view.name.as_str();
        let writes = &mut self.writes;
        let current = snapshot.works.get(name);
        let detached = mark(self.facts, self.pace, &mut work, name);
        holds::mark(self.facts, self.pace, name, &mut work);
        holds::advance_confirmation(self.facts, self.pace, name, &mut work);
        // A cluster that has the workload must not grow before the old pods have ended either.
        let is_held = |current: &TrackedWork| {
            self.pace.awaits_purge && work::replicas(current) < work::replicas(&work)
        };
        if current.is_some_and(|current| is_held(current) || current.is_same_as(&work)) {
            return;
        }
        let renderer = self.revision.renderer(self.revision.selector.select(view));
        let skipped = renderer
            .ok()
            .and_then(|renderer| renderer.warn_of_skipped_images(&work, view))
            .map(|message| TemplateEvent::warning("ImagesNotOverridden", &message))
            .filter(|event| !writes.events.contains(event));
        writes.events.extend(skipped);
        writes.detached.extend(detached);
        let Some(current) = current else {
            writes
                .created
                .insert(name.to_owned(), work::replicas(&work));
            return writes.steps.push(twins::creation(name.to_owned(), work));
        };
        if work.spec != current.spec {
            writes
                .updated
                .insert(name.to_owned(), work::replicas(&work));
        }
        if deleted::needs_recreation(current, &work) {
            writes.steps.extend(deleted::recreate(
                self.facts,
                name,
                current,
                &work,
                self.revision.binding,
            ));
        } else {
            writes
                .steps
                .push(update(name, work, "the template or a policy changed"));
        }
    }
}

/// Tells the agent and later plans how a Work moves. Returns the claims that stay behind.
fn mark(
    facts: Facts<'_>,
    pace: &Pace<'_>,
    work: &mut TrackedWork,
    cluster: &str,
) -> Option<Detached> {
    let binding = &*pace.binding;
    let observed = facts.observed;
    removal::mark_live(work, binding);
    work.memory.handover_since = pace.handover.clusters.get(cluster).map(|(_, since)| *since);
    let scaled = scaling_mark(pace, work, cluster);
    work::annotate(work, SCALED_ANNOTATION, scaled);
    // An autoscaler in the member would ignore the count of a manifest that has gained replicas in a move.
    let is_moving = binding::is_divided(&binding.spec)
        && binding
            .spec
            .graceful_eviction_tasks
            .iter()
            .any(|task| task.suppress_deletion != Some(true));
    let raised = if is_moving {
        observed.work(cluster).and_then(|current| {
            match work::replicas(work)? - work::replicas(current)? {
                gain @ 1.. => Some(observed.copy(cluster)?.wanted.saturating_add(gain)),
                loss => Some(raise_to(current)?.saturating_add(loss)),
            }
        })
    } else {
        None
    };
    work::annotate(
        work,
        RAISE_ANNOTATION,
        raised.map(|count| count.to_string()),
    );
    let Some(current) = observed.works.get(cluster) else {
        volumes::retain_claims_of_takeover(work, binding.spec.replicas);
        return None;
    };
    // A move may coincide with a scale-down, or with one that a quota holds.
    let gains = |target: &TargetCluster| {
        observed.desired_replicas(&target.name) < Some(target.replicas.into())
    };
    let may_be_move = || {
        facts.info.replicas != Some(binding.spec.replicas)
            || quota::is_held(binding)
            || binding.spec.clusters.iter().any(gains)
    };
    volumes::retain_claims(work, current, cluster, binding.spec.replicas, may_be_move)
}

/// Returns a value that changes when a user changes the replicas of a Work, in the template or by an override, and not in a move.
fn scaling_mark(pace: &Pace<'_>, work: &TrackedWork, cluster: &str) -> Option<String> {
    let share = binding::share(&pace.sizes.binding().spec.clusters, cluster);
    let overridden_by = work::replicas(work)? - i64::from(share);
    match (pace.binding.memory.scaled_in, overridden_by) {
        (None, 0) => None,
        (Some(generation), 0) => Some(generation.to_string()),
        (generation, by) => Some(format!("{}{by:+}", generation.unwrap_or(0))),
    }
}

/// Returns the successor of a Work whose deletion was refused: an equal one, which owns its object. Later plans change that like any other.
fn revived(current: &TrackedWork) -> TrackedWork {
    let ObjectMeta {
        name,
        namespace,
        labels,
        annotations,
        finalizers,
        ..
    } = current.metadata.clone();
    let metadata = ObjectMeta {
        annotations,
        finalizers,
        labels,
        name,
        namespace,
        ..ObjectMeta::default()
    };
    let mut work = current.without_status();
    work.metadata = metadata;
    work::annotate(&mut work, SERVING_ELSEWHERE_ANNOTATION, None);
    work.memory.is_successor = true;
    work
}

/// Returns the write that keeps the content which a quota has admitted, so that the workload can move while a later one is held.
pub(crate) fn record_grant(facts: Facts<'_>, placed: &Placed) -> Option<PlannedAction> {
    let snapshot = facts.snapshot;
    let object = facts.object;
    let info = facts.info;
    let is_admitted = placed.binding.memory.granted_usage.is_some()
        && !placed.goal.quota.holds_content
        && info.error.is_none();
    let is_needed = is_admitted && strategy_name(&placed.binding).is_none();
    if !is_needed {
        return None;
    }
    let content = snapshot.content_of(object);
    if snapshot
        .rollout
        .own
        .granted(&info.uid)
        .is_some_and(|(_, granted)| granted.digest == content.digest)
    {
        return None;
    }
    let snapshots =
        vec![content.to_snapshot(&grant_name(&info.uid), &placed.binding.spec.resource)];
    Some(step(
        Action::WriteRollout {
            rollout: crate::memory::TrackedRollout::default(),
            snapshots,
        },
        "a quota has admitted the template",
    ))
}
