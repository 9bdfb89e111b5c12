//! Revise: which content may each cluster have? This pass alone advances rollouts and chooses manifests.

pub mod baseline;
pub(crate) mod configuration;
pub(crate) mod depends_on;
pub(crate) mod guards;
pub mod paused;
pub mod replacement;
pub mod rollout;
pub mod selection;
pub mod selectors;

use std::{cell::OnceCell, collections::BTreeMap};

use evenkeel_interpreter::script::ScriptError;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{
    content::Content,
    overrides::APPLIED_ANNOTATIONS,
    renderer::{RenderError, Renderer, WorkParams},
    template::group_of,
    work,
};
use evenkeel_shared::{names, rollout::DIGEST_ANNOTATION, topology::REPORT_CELLS_ANNOTATION};

use self::selection::{Selection, Selector};
use crate::{
    input::{DependencyState, Snapshot},
    memory::{TrackedBinding, TrackedWork},
    objects::binding,
    observe::{
        Facts,
        jobs::{self, Assignment},
        memory::is_stuck_in,
        policy::is_force_drained,
        reports::stuck_cause,
        state_preservation,
    },
    place::{ChangeLimit, Placed},
    wait::Wait,
};

/// The contents of one binding's Works.
pub struct Revision<'a> {
    pub(crate) facts: Facts<'a>,
    pub binding: &'a TrackedBinding,
    hold: ChangeLimit,
    holds_content: bool,
    pub selector: Selector<'a>,
    pub job: Assignment,
    names: WorkNames,
    latest: OnceCell<Renderer<'a>>,
    /// The renderers of the template's earlier contents, by digest.
    earlier: OnceCell<BTreeMap<&'a str, Result<Renderer<'a>, ScriptError>>>,
}

impl<'a> Revision<'a> {
    pub fn new(
        facts: Facts<'a>,
        binding: &'a TrackedBinding,
        hold: ChangeLimit,
        holds_content: bool,
    ) -> Self {
        let snapshot = facts.snapshot;
        let object = facts.object;
        let info = facts.info;
        let observed = facts.observed;
        let mut job = jobs::assign(facts, binding);
        job.give_up(|name| observed.cluster(name).is_some_and(is_force_drained));
        let selector = Selector::new(snapshot, object, info, binding);
        Self {
            facts,
            binding,
            hold,
            holds_content,
            selector,
            job,
            names: WorkNames::of(binding),
            latest: OnceCell::new(),
            earlier: OnceCell::new(),
        }
    }

    pub fn of(facts: Facts<'a>, placed: &'a Placed) -> Self {
        Self::new(
            facts,
            &placed.binding,
            placed.hold,
            placed.goal.quota.holds_content,
        )
    }

    pub(crate) fn renderer(&self, selection: Selection<'_>) -> Result<&Renderer<'a>, RenderError> {
        let latest = self.latest.get_or_init(|| self.facts.renderer());
        let rollouts = &self.facts.snapshot.rollout;
        let content = match selection {
            Selection::Earlier(content) => content,
            Selection::Missing => return Err(RenderError::MissingSnapshot),
            Selection::Unstaged | Selection::Latest(_) | Selection::Undecided(_) => {
                return Ok(latest);
            }
        };
        let earlier = self.earlier.get_or_init(|| {
            let all = ([&rollouts.own].into_iter().chain(
                rollouts
                    .dependents
                    .iter()
                    .map(|dependent| &dependent.rollout),
            ))
            .flat_map(|rollout| rollout.snapshots.values());
            let is_own = |content: &&Content| {
                content.object["kind"] == self.facts.object["kind"]
                    && content.object["metadata"]["name"] == self.facts.info.name.as_str()
            };
            all.filter(is_own)
                .map(|content| (content.digest.as_str(), latest.for_content(content)))
                .collect()
        });
        let renderer = earlier
            .get(content.digest.as_str())
            .ok_or(RenderError::MissingSnapshot)?;
        renderer.as_ref().map_err(|error| error.clone().into())
    }

    /// Returns a cluster's replicas after overrides, or `None` if it has no overrides or they fail.
    pub fn overridden_replicas(
        &self,
        sized: &TrackedBinding,
        cluster: &ClusterView,
    ) -> Option<i64> {
        let renderer = self
            .renderer(self.select(cluster).0)
            .ok()
            .filter(|renderer| renderer.has_overrides())?;
        renderer.replicas_in(
            &renderer.overridden(binding::manifest_share(sized, &cluster.name), cluster)?,
        )
    }

    /// Returns whether a cluster that gets the workload starts its pods.
    pub(crate) fn can_start(&self, cluster: &ClusterView) -> bool {
        self.facts
            .holds
            .in_cluster(&self.binding.spec, &cluster.name)
            .is_none()
            && !paused::blocks(&self.selector, self.selector.select(cluster), &cluster.name)
    }

    /// Returns whether all new Works have the same content.
    pub(crate) fn is_uniform(&self) -> bool {
        self.hold == ChangeLimit::Nothing
            && self.facts.snapshot.overrides.is_empty()
            && !self.facts.snapshot.is_credential
            && !self.facts.info.binds_people
            && self.job.completions.is_empty()
            && self.facts.snapshot.pod_labels.is_none()
            && self.facts.snapshot.awaited_dependencies.is_empty()
            && self.facts.snapshot.rollout.withheld_in.is_empty()
            && self.earlier_claims().is_empty()
            && self.facts.snapshot.order.prerequisites.is_empty()
    }

    /// Returns, by cluster, a claim of an earlier namespace that keeps the latest content from it.
    pub(crate) fn earlier_claims(&self) -> &BTreeMap<String, String> {
        &self.facts.snapshot.earlier_claims
    }

    pub(crate) fn name_in(&self, cluster: &str) -> &str {
        let snapshot = self.facts.snapshot;
        snapshot.works.get(cluster).map_or_else(
            || self.names.for_new_work(snapshot, cluster),
            |work| work.name(),
        )
    }

    /// Returns what a cluster's Work is rendered from, and whether that stands in for a content that a quota holds back.
    fn select(&self, cluster: &ClusterView) -> (Selection<'_>, bool) {
        let selection = self.selector.select(cluster);
        match (
            selection,
            self.selector.own().admitted_content(&self.facts.info.uid),
        ) {
            _ if !self.holds_content => (selection, false),
            (Selection::Earlier(content) | Selection::Latest(content), Some(admitted))
                if content.digest == admitted.digest =>
            {
                (selection, false)
            }
            (_, admitted) => (admitted.map_or(selection, Selection::Earlier), true),
        }
    }

    /// Returns a cluster's next Work with the replicas that `sized` gives it, or the reason against it.
    pub(crate) fn work(
        &self,
        cluster: &ClusterView,
        sized: &TrackedBinding,
    ) -> Result<TrackedWork, Wait> {
        let snapshot = self.facts.snapshot;
        let name = cluster.name.as_str();
        let current = snapshot.works.get(name);
        let (selection, is_stand_in) = self.select(cluster);
        if cluster.terminating
            || current.is_some_and(|work| work.metadata.deletion_timestamp.is_some())
        {
            return Err(Wait::Terminating);
        }

        if matches!(selection, Selection::Undecided(content) if current.is_none_or(|current| !content.is_in(current)))
        {
            return Err(Wait::Rollout);
        }
        if let Some(claim) = self.earlier_claims().get(name) {
            return Err(Wait::EarlierData(claim.clone()));
        }
        if current.is_none()
            && let Some(dependency) = snapshot.awaited_dependencies.get(name)
        {
            return Err(Wait::Dependency(dependency.clone()));
        }
        let work = if self.selector.is_withheld(cluster) {
            let current = current.ok_or(Wait::Rollout)?;
            let next = self
                .render(Selection::Unstaged, cluster, sized)
                .map_err(|_| Wait::Rollout)?;
            match self.only_scaled(current, &next) {
                Some(scaled) => scaled,
                None => stopped_like(current.without_status(), &next).ok_or(Wait::Rollout)?,
            }
        } else {
            self.render(selection, cluster, sized)
                .map_err(Wait::Unrenderable)?
        };
        let mut work = self.in_order(name, work)?;
        if let Some(current) = current
            && let Some(dependency) = snapshot.awaited_dependencies.get(name)
        {
            // The added replicas would start with the content that their edit replaces.
            let waits_whole =
                dependency.state == DependencyState::Pending && self.grows_by_edit(current, &work);
            work = self.with_content_of(current, &work);
            if waits_whole || work.spec == current.spec {
                return Err(Wait::Dependency(dependency.clone()));
            }
        }
        guards::check(snapshot, current, &work)?;
        if !is_stand_in && current.is_some_and(|current| current.spec == work.spec) {
            return Ok(work);
        }
        if current.is_some_and(|work| work.is_applied())
            && self.facts.snapshot.frozen_in.contains(name)
            && !work.spec.suspend_dispatching
        {
            return Err(Wait::SuspendedUser);
        }
        let scaled_down = || current.and_then(|current| self.scaled_down(current, &work));
        if let Some(restriction) = snapshot
            .restrictions
            .forbidding(cluster, &self.binding.spec)
        {
            return scaled_down().ok_or_else(|| Wait::Restricted(restriction.to_owned()));
        }
        // A count that cannot be read must not pass for a scale-down to zero.
        if self.hold != ChangeLimit::Nothing && self.is_uncountable(&work) {
            return Err(Wait::Quota);
        }
        let grows = current.is_none_or(|current| work::replicas(current) < work::replicas(&work));
        match current {
            _ if self.hold == ChangeLimit::Everything && grows => Err(Wait::Quota),
            _ if !is_stand_in => Ok(work),
            Some(current) => {
                let kept = self.with_content_of(current, &work);
                (kept.spec != current.spec)
                    .then_some(kept)
                    .ok_or(Wait::Quota)
            }
            None if matches!(selection, Selection::Earlier(_)) => Ok(work),
            None => Err(Wait::Quota),
        }
    }

    pub(crate) fn render(
        &self,
        selection: Selection<'_>,
        cluster: &ClusterView,
        sized: &TrackedBinding,
    ) -> Result<TrackedWork, RenderError> {
        let snapshot = self.facts.snapshot;
        let info = self.facts.info;
        let name = cluster.name.as_str();
        if let Some(error) = &info.error {
            return Err(error.clone().into());
        }
        let current = snapshot.works.get(name);
        let generation = match selection {
            // A Work that keeps its content keeps its generation too, so that the member sees no change.
            Selection::Earlier(content) => current
                .filter(|current| content.is_in(current))
                .and_then(|work| work::template_generation(work))
                .or(Some(content.generation)),
            _ => None,
        };
        let params = WorkParams {
            name: self.name_in(name),
            share: binding::manifest_share(sized, name),
            is_suspended: binding::is_suspended(&sized.spec, name),
            state_labels: state_preservation::labels(&sized.spec, name),
            completions: self.job.completions.get(name).copied(),
            generation,
            current: current.map(|work| &work.object),
        };
        let renderer = self.renderer(selection)?;
        let completions = params.completions.or(renderer.completions());
        let mut work = TrackedWork::from(renderer.render(sized, cluster, params)?);
        if let Some(current) = current {
            work.memory.clone_from(&current.memory);
        }
        if completions.is_some() {
            work.memory.completions = completions;
        }
        let cells = needs_cells(sized, name, current).then(|| "true".to_owned());
        work::annotate(&mut work, REPORT_CELLS_ANNOTATION, cells);
        configuration::mark(&mut work, &self.selector, cluster);
        paused::resume(&mut work, &self.selector, selection, name);
        snapshot.restrictions.limit_conflict_resolution(&mut work);
        if let Some(current) = current {
            paused::mark_unchanged_pods(&mut work, current);
            baseline::mark(&mut work, current, &self.selector, name);
            jobs::keep_manifest(&mut work, current);
            crate::observe::former::record(&mut work, current, &snapshot.interpreter);
        }
        selectors::follow_pods(
            &mut work,
            name,
            snapshot,
            snapshot.pod_labels.as_deref().unwrap_or_default(),
        );
        let digest = match selection {
            Selection::Latest(content)
            | Selection::Earlier(content)
            | Selection::Undecided(content) => Some(content.digest.clone()),
            Selection::Unstaged | Selection::Missing => None,
        };
        work::annotate(
            &mut work,
            DIGEST_ANNOTATION,
            digest.filter(|_| self.selector.latest.is_some()),
        );
        Ok(work)
    }

    fn is_uncountable(&self, work: &TrackedWork) -> bool {
        work.spec.workload.manifests.iter().any(|manifest| {
            self.facts
                .snapshot
                .interpreter
                .uncountable(manifest)
                .is_some()
        })
    }

    /// Returns the Work of a cluster that may get no revision. Scaling is not staged, but a count that other overrides lead to is part of
    /// another revision. Only a copy of a revision in use grows, and not from zero, because that revision may never have run there.
    fn only_scaled(&self, current: &TrackedWork, next: &TrackedWork) -> Option<TrackedWork> {
        let before = work::replicas(current)?;
        let selector = &self.selector;
        let may_grow = before > 0
            && !selector.is_rolled_back()
            && selector
                .own()
                .contents(&selector.info.uid)
                .any(|content| content.is_in(current));
        let is_scaling = (may_grow || work::replicas(next) <= Some(before))
            && !next.spec.suspend_dispatching
            && has_same_overrides(current, next)
            && !self.is_uncountable(next);
        self.resized(current, if is_scaling { next } else { current })
    }

    /// Returns the `current` Work with the replicas of the `next`, if those are fewer and no suspension holds them.
    fn scaled_down(&self, current: &TrackedWork, next: &TrackedWork) -> Option<TrackedWork> {
        let is_suspended = next.spec.suspend_dispatching && !current.spec.suspend_dispatching;
        if is_suspended || work::replicas(next) >= work::replicas(current) {
            return None;
        }
        self.resized(current, next)
    }

    /// Returns whether the `next` Work gains replicas, and one edit of the template is all that sets it apart from the `current` one.
    fn grows_by_edit(&self, current: &TrackedWork, next: &TrackedWork) -> bool {
        work::replicas(current) < work::replicas(next)
            && work::template_generation(current) == Some(self.facts.info.generation - 1)
            && current.spec.suspend_dispatching == next.spec.suspend_dispatching
            && self.binding.spec.graceful_eviction_tasks.is_empty()
    }

    /// Returns the `current` Work with what of the `next` no wait for a content holds back: its replicas, and what stops it.
    fn with_content_of(&self, current: &TrackedWork, next: &TrackedWork) -> TrackedWork {
        let mut kept = self
            .resized(current, next)
            .unwrap_or_else(|| current.without_status());
        kept.spec.suspend_dispatching = next.spec.suspend_dispatching;
        stopped_like(kept.clone(), next).unwrap_or(kept)
    }

    /// Returns the `current` Work with the replicas of the `next`, and no other change.
    fn resized(&self, current: &TrackedWork, next: &TrackedWork) -> Option<TrackedWork> {
        let count = work::replicas(next)?;
        let mut work = current.without_status();
        if Some(count) != work::replicas(current) {
            let manifest = work.spec.workload.manifests.first_mut()?;
            self.facts
                .snapshot
                .interpreter
                .revise_replicas(manifest, count.try_into().ok()?)
                .ok()?;
        }
        work::annotate(
            &mut work,
            work::REPLICAS_ANNOTATION,
            work::annotation(next, work::REPLICAS_ANNOTATION).cloned(),
        );
        Some(work)
    }
}

/// Returns a Work with the `suspend` or the `paused` of the `next`, if that stops it.
fn stopped_like(mut work: TrackedWork, next: &TrackedWork) -> Option<TrackedWork> {
    let manifest = next.spec.workload.manifests.first()?;
    let field = evenkeel_render::suspension::field(manifest)?;
    if manifest["spec"][field] != true {
        return None;
    }
    work.spec
        .workload
        .manifests
        .first_mut()?
        .get_mut("spec")?
        .as_object_mut()?
        .insert(field.to_owned(), true.into());
    Some(work)
}

/// Returns whether the agent is to report where the pods of a cluster's copy are.
fn needs_cells(binding: &TrackedBinding, cluster: &str, current: Option<&TrackedWork>) -> bool {
    let spreads = binding.spec.placement.as_ref().is_some_and(|placement| {
        !placement.topology_spread_constraints.is_empty()
            || placement.inherit_topology_spread_constraints
    });
    // Without the agent's count, pods that it has shown to have a node would count as stuck again.
    let is_counted = current.is_some_and(|work| {
        stuck_cause(work).is_some() && work.status.iter().any(|status| !status.cells.is_empty())
    });
    spreads || is_counted || is_stuck_in(binding, cluster)
}

fn has_same_overrides(first: &TrackedWork, second: &TrackedWork) -> bool {
    APPLIED_ANNOTATIONS
        .iter()
        .all(|key| work::annotation(first, key) == work::annotation(second, key))
}

/// The names that the Works of a binding can have.
pub(crate) struct WorkNames {
    /// The name that Karmada would give, if it is valid.
    karmada: Option<String>,
    unique: String,
}

impl WorkNames {
    pub(crate) fn of(binding: &TrackedBinding) -> Self {
        let resource = &binding.spec.resource;
        let karmada = names::work_name(&resource.kind, &resource.name, &resource.namespace);
        let group = group_of(&resource.api_version);
        Self {
            karmada: names::is_valid(&karmada).then_some(karmada),
            unique: names::unique_name(group, &resource.kind, &resource.namespace, &resource.name),
        }
    }

    pub(crate) fn for_new_work(&self, snapshot: &Snapshot<'_>, cluster: &str) -> &str {
        let free = if snapshot.work_name_taken.contains(cluster) {
            None
        } else {
            self.karmada.as_ref()
        };
        free.unwrap_or(&self.unique)
    }
}
