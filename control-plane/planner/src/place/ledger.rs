//! What one workload counts against the quotas of its namespace: what runs in its clusters, or can still be delivered there.
//!
//! Only a ResourceQuota in the member can stop an autoscaler. What that adds counts too, so that no edit takes the same quota.

use std::borrow::Cow;

use evenkeel_render::{renderer::Renderer, work};
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    cluster::ResourceList,
};

use super::{ChangeLimit, usage};
use crate::{
    input::{Snapshot, find_cluster},
    memory::TrackedBinding,
    objects::{binding, quota},
    observe::{Facts, copy::CopyView, tasks::inherited_surplus},
};

pub(super) struct Ledger<'a> {
    facts: Facts<'a>,
    binding: &'a TrackedBinding,
    latest: Renderer<'a>,
    /// The usage that the workload was last granted, without and with what autoscalers add.
    granted: ResourceList,
    running: ResourceList,
}

pub(super) fn sum(first: &ResourceList, second: &ResourceList) -> ResourceList {
    let mut sum = first.clone();
    quota::add(&mut sum, second);
    sum
}

/// Returns a divided workload that has only some of its replicas placed, with all of them.
pub(super) fn with_all_replicas(spec: &ResourceBindingSpec) -> Option<ResourceBindingSpec> {
    let unplaced = i32::try_from(i64::from(spec.replicas) - binding::total(&spec.clusters)).ok();
    let unplaced = unplaced.filter(|count| *count > 0 && binding::is_divided(spec))?;
    let mut whole = spec.clone();
    whole.clusters.first_mut()?.replicas += unplaced;
    Some(whole)
}

impl<'a> Ledger<'a> {
    pub(super) fn new(facts: Facts<'a>, binding: &'a TrackedBinding) -> Self {
        let mut granted = current_usage(facts.snapshot);
        quota::raise(&mut granted, &delivered_usage(facts));
        let mut ledger = Self {
            facts,
            binding,
            latest: facts.renderer(),
            running: granted.clone(),
            granted,
        };
        if let Some(stored) = &facts.snapshot.binding {
            ledger.running = sum(&ledger.granted, &ledger.autoscaled(&stored.spec).0);
        }
        ledger
    }

    /// Returns why a placement does not fit. One that grows is judged with all its replicas, or the result would depend on the order in
    /// which capacity becomes free.
    pub(super) fn refusal(
        &self,
        spec: &ResourceBindingSpec,
        holds_content: bool,
    ) -> Option<String> {
        let exceeded = |spec: &ResourceBindingSpec| {
            let quotas = &self.facts.snapshot.quotas;
            let (usage, uncountable) = self.usage(spec, holds_content);
            // A larger share starts no pod where an autoscaler runs more already, but it outlasts that autoscaler.
            uncountable
                .or_else(|| quotas.exceeded(&self.running, &sum(&usage, &self.autoscaled(spec).0)))
                .or_else(|| quotas.exceeded(&self.granted, &usage))
        };
        let grows = binding::total(&spec.clusters) > binding::total(self.facts.stored_clusters());
        let as_placed = exceeded(spec);
        if as_placed.is_some() || !grows {
            return as_placed;
        }
        exceeded(&with_all_replicas(spec)?)
    }

    /// Returns the usage to record for a placement.
    pub(super) fn grant(
        &self,
        spec: &ResourceBindingSpec,
        hold: ChangeLimit,
        holds_content: bool,
    ) -> ResourceList {
        let snapshot = self.facts.snapshot;
        let mut usage = self.usage(spec, holds_content).0;
        // The Works show less than was granted while some are missing.
        let is_shown = || {
            spec.clusters
                .iter()
                .all(|target| snapshot.works.contains_key(&target.name))
        };
        if hold == ChangeLimit::Everything && (!is_shown() || quota::grows(&self.granted, &usage)) {
            usage.clone_from(&self.granted);
        }
        if snapshot
            .works
            .keys()
            .any(|cluster| binding::is_suspended(spec, cluster))
        {
            // A suspended member goes on running what it had.
            quota::raise(&mut usage, &self.granted);
        }
        usage
    }

    /// Returns the renderers of the contents that may reach a cluster. The first gives the replicas.
    fn deliverable(&self, holds_content: bool) -> Vec<Cow<'_, Renderer<'a>>> {
        let snapshot = self.facts.snapshot;
        let object = self.facts.object;
        let info = self.facts.info;
        let own = &snapshot.rollout.own;
        let uid = info.uid.as_str();
        let is_rolled_back = || own.has_rejected(&snapshot.content_of(object));
        let has_latest = !holds_content && (own.stored.is_none() || !is_rolled_back());
        let mut earlier = own.deliverable_contents(uid);
        if holds_content {
            earlier = Vec::from_iter(own.admitted_content(uid));
        }
        let earlier = earlier
            .into_iter()
            .filter_map(|content| self.latest.for_content(content).ok());
        has_latest
            .then_some(Cow::Borrowed(&self.latest))
            .into_iter()
            .chain(earlier.map(Cow::Owned))
            .collect()
    }

    /// Returns the usage of a placement, and why that is too low if a manifest cannot be counted.
    fn usage(
        &self,
        spec: &ResourceBindingSpec,
        holds_content: bool,
    ) -> (ResourceList, Option<String>) {
        let snapshot = self.facts.snapshot;
        let mut usage = ResourceList::new();
        let mut uncountable = None;
        let interpreter = &snapshot.interpreter;
        let mut binding = TrackedBinding::default();
        binding.spec.clone_from(spec);
        binding.memory.is_scaled_to_zero = self.binding.memory.is_scaled_to_zero;
        let renderers = self.deliverable(holds_content);
        if self.facts.has_finished() {
            return (usage, None);
        }
        // What runs already may still move, although a later quota cannot count it.
        let generation = Some(self.facts.info.generation);
        let mut works = snapshot.works.values();
        let is_admitted = (holds_content
            || works.any(|work| work::template_generation(work) == generation))
            && spec.clusters.len() <= self.facts.stored_clusters().len()
            && binding::total(&spec.clusters) <= binding::total(self.facts.stored_clusters());
        let targets = spec.clusters.iter();
        for view in targets.filter_map(|target| find_cluster(snapshot.fleet, &target.name)) {
            let mut manifests: Vec<_> = renderers
                .iter()
                .filter_map(|renderer| {
                    renderer.overridden(binding::manifest_share(&binding, &view.name), view)
                })
                .collect();
            // A Work keeps its manifest if its overrides fail, or if it is held back.
            let sibling = || {
                snapshot
                    .works
                    .values()
                    .max_by_key(|work| work::template_generation(work))
            };
            let own = snapshot.works.get(&view.name);
            let kept = match (holds_content, manifests.is_empty()) {
                (true, true) => own.or_else(sibling),
                (false, false) => None,
                _ => own,
            };
            if let Some(mut kept) =
                kept.and_then(|work| work.spec.workload.manifests.first().cloned())
            {
                let sized = manifests.first().cloned().or_else(|| {
                    self.latest
                        .overridden(binding::manifest_share(&binding, &view.name), view)
                });
                if let Some(count) = sized.and_then(|object| interpreter.replicas(&object).ok()?) {
                    interpreter.revise_replicas(&mut kept, count.count).ok();
                }
                manifests.push(kept);
            }
            let mut largest = ResourceList::new();
            for manifest in &manifests {
                uncountable = uncountable.or_else(|| {
                    let mut why = interpreter.uncountable(manifest);
                    if why.is_none() && !is_admitted {
                        why = usage::unknown(snapshot, manifest);
                    }
                    Some(quota::describe_uncountable(&view.name, &why?))
                });
                quota::raise(
                    &mut largest,
                    &usage::of_manifest(snapshot, &view.name, manifest),
                );
            }
            quota::add(&mut usage, &largest);
        }
        (usage, uncountable)
    }

    /// Returns what autoscalers want beyond a placement, and in which clusters.
    pub(super) fn autoscaled(&self, spec: &ResourceBindingSpec) -> (ResourceList, Vec<String>) {
        let snapshot = self.facts.snapshot;
        let mut usage = ResourceList::new();
        let mut clusters = Vec::new();
        // The manifest of a replacement has what an autoscaler had added to the old copy.
        let inherited = snapshot.binding.as_ref().map(|stored| {
            inherited_surplus(&stored.spec, &stored.memory.moves, self.facts.observed)
        });
        let added_in = |TargetCluster { name, replicas, .. }: &TargetCluster| {
            let work = snapshot.works.get(name)?;
            let copy = CopyView::of(work, true);
            let own_count = copy.own_count?;
            if own_count == copy.assigned
                && let Some(added) = usage::of_added_pods(snapshot, name, work, &spec.components)
            {
                return Some(added);
            }
            let had = binding::share(self.facts.stored_clusters(), name);
            let has_inherited = inherited
                .as_ref()?
                .get(name.as_str())
                .is_some_and(|added| copy.assigned == i64::from(had) + i64::from(*added));
            let added = own_count
                - (if has_inherited {
                    had.into()
                } else {
                    copy.assigned
                })
                .max((*replicas).into());
            if added <= 0 {
                return None;
            }
            let manifest = work.spec.workload.manifests.first()?;
            usage::of_replicas(snapshot, name, manifest, added)
        };
        for (name, added) in spec
            .clusters
            .iter()
            .filter_map(|target| Some((&target.name, added_in(target)?)))
        {
            quota::add(&mut usage, &added);
            clusters.push(name.clone());
        }
        (usage, clusters)
    }
}

/// Returns the usage that the workload was last granted. Without a record, it is that of its Works.
fn current_usage(snapshot: &Snapshot<'_>) -> ResourceList {
    let Some(current) = &snapshot.binding else {
        return ResourceList::new();
    };
    current.memory.granted_usage.clone().unwrap_or_else(|| {
        let mut usage = ResourceList::new();
        for target in &current.spec.clusters {
            quota::add(&mut usage, &usage_of_work(snapshot, &target.name));
        }
        // A staged rollout may not have reached a cluster yet, and a move may not have raised it.
        let is_moving = !current.spec.graceful_eviction_tasks.is_empty();
        let is_behind = |target: &TargetCluster| {
            snapshot.works.get(&target.name).is_none_or(|work| {
                is_moving
                    && work::replicas(work).is_some_and(|count| count < target.replicas.into())
            })
        };
        if current.spec.clusters.iter().any(is_behind) {
            quota::raise(&mut usage, &quota::usage_of_binding(current));
        }
        usage
    })
}

/// Returns what the Works use at their admitted size. A further node or a new LimitRange raises that without any edit, and blocking
/// the workload would take nothing back.
fn delivered_usage(facts: Facts<'_>) -> ResourceList {
    let snapshot = facts.snapshot;
    let interpreter = &snapshot.interpreter;
    let mut usage = ResourceList::new();
    for target in facts.stored_clusters() {
        let work = snapshot.works.get(&target.name);
        let Some(mut manifest) =
            work.and_then(|work| work.spec.workload.manifests.first().cloned())
        else {
            continue;
        };
        // In a move, a Work has more than its share for a while.
        if matches!(interpreter.replicas(&manifest), Ok(Some(replicas)) if replicas.count > target.replicas)
        {
            interpreter
                .revise_replicas(&mut manifest, target.replicas)
                .ok();
        }
        quota::add(
            &mut usage,
            &usage::of_manifest(snapshot, &target.name, &manifest),
        );
    }
    usage
}

fn usage_of_work(snapshot: &Snapshot<'_>, cluster: &str) -> ResourceList {
    let manifest = snapshot
        .works
        .get(cluster)
        .and_then(|work| work.spec.workload.manifests.first());
    manifest.map_or_default(|manifest| usage::of_manifest(snapshot, cluster, manifest))
}
