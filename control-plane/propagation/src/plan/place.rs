//! Places a template within the quotas of its namespace.

use std::collections::BTreeSet;

use evenkeel_interpreter::builtin;
use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    cluster::ResourceList,
    placement::Placement,
    work::Work,
};
use serde_json::Value;

use super::{
    Interpreted, Placed, Snapshot, adjust_for_evictions,
    autoscaled::Autoscaled,
    find_cluster,
    last_run::{self, Substitutes},
    rebalance,
    schedule::schedule_within,
};
use crate::{binding, jobs, lazy, quota, template::TemplateInfo, work, work::Renderer};

/// How much of a template's change is held back, because it does not fit a quota or a script fails on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    Nothing,
    /// The workload keeps its number of replicas and its manifests, but can still move, for example off a failed cluster.
    Growth,
    /// The workload stays as and where it is, but can be scaled down.
    Everything,
}

impl Hold {
    /// Returns whether a cluster keeps its `current` Work instead of getting one with `next` replicas. While only growth is held, a move
    /// still writes the Works that it needs: new ones, and those whose replicas change.
    pub(super) fn keeps(self, current: Option<&Work>, next: impl FnOnce() -> Option<i64>) -> bool {
        match self {
            Self::Nothing => false,
            Self::Growth => current.is_some_and(|current| work::replicas(current) == next()),
            Self::Everything => true,
        }
    }
}

/// Schedules a template and adjusts the result for evictions. Returns `None` if the template should have no binding.
///
/// 1. A placement that fits all quotas, or that needs no more than the current one, is taken.
/// 2. Otherwise the workload is placed as it last ran, if that fits: with no more than its current number of replicas, still divided
///    if they were, or else with those of them that have a cluster, or with no more than its current number of copies.
/// 3. Otherwise only a scale-down takes effect.
pub fn place<'a>(snapshot: &Snapshot<'a>, template: &Interpreted<'a>) -> Option<Placed> {
    let attempt_within = |snapshot: &Snapshot<'_>, hold, within| {
        let scheduled = schedule_within(snapshot, template, hold, within)?;
        let placed = adjust_for_evictions(snapshot, scheduled);
        Some(Placed { hold, ..placed })
    };
    let attempt = |snapshot: &Snapshot<'_>, hold| attempt_within(snapshot, hold, None);
    if template.info().is_some_and(|info| info.error.is_some()) {
        return attempt(snapshot, Hold::Everything);
    }
    let mut placed = attempt(snapshot, Hold::Nothing)?;
    if let Some(whole) = kept_whole(snapshot, template, &placed) {
        return place(snapshot, &whole);
    }
    let workload = template
        .template
        .as_ref()
        .filter(|(_, info)| info.replicas.is_some() || !info.components.is_empty());
    let Some((object, info)) = workload.filter(|_| !snapshot.quotas.quotas.is_empty()) else {
        for name in [quota::USAGE_ANNOTATION, quota::AUTOSCALED_ANNOTATION] {
            binding::annotate(&mut placed.binding, name, None);
        }
        return Some(placed);
    };
    let before = current_usage(snapshot);
    let running = (snapshot.binding.as_ref())
        .map(|current| Autoscaled::of(snapshot, current).added_to(&before))
        .unwrap_or_default();
    let exceeded = |binding: &ResourceBinding,
                    (usage, uncountable): &(ResourceList, Option<String>)| {
        let autoscaled = Autoscaled::of(snapshot, binding).added_to(usage);
        // A larger share starts no pod where an autoscaler runs more already, but it outlasts that autoscaler.
        (uncountable.clone())
            .or_else(|| snapshot.quotas.exceeded(&running, &autoscaled))
            .or_else(|| snapshot.quotas.exceeded(&before, usage))
    };
    let usage_of =
        |binding: &ResourceBinding, hold| usage_of(snapshot, (object, info), binding, hold);
    let judge = |placed: &Placed| {
        let counted = usage_of(&placed.binding, placed.hold);
        let why = exceeded(&placed.binding, &counted).or_else(|| {
            let whole = with_all_replicas(snapshot, &placed.binding)?;
            exceeded(&whole, &usage_of(&whole, placed.hold))
        });
        (counted.0, why)
    };
    let (mut usage, why) = judge(&placed);
    if let Some(why) = why {
        placed = attempt(snapshot, Hold::Growth)?;
        let mut still_exceeded;
        (usage, still_exceeded) = judge(&placed);
        let divided = still_divided(snapshot, &placed.binding).filter(|_| still_exceeded.is_some());
        if let Some(divided) = &divided {
            placed = attempt(divided, Hold::Growth)?;
            (usage, still_exceeded) = judge(&placed);
        }
        if still_exceeded.is_some()
            && let Some(as_it_runs) = without_unplaced(divided.as_ref().unwrap_or(snapshot))
        {
            placed = attempt(&as_it_runs, Hold::Growth)?;
            (usage, still_exceeded) = judge(&placed);
        }
        if still_exceeded.is_some()
            && let Some(clusters) = without_further_copies(snapshot, &placed.binding)
        {
            placed = attempt_within(snapshot, Hold::Growth, Some(clusters))?;
            (usage, still_exceeded) = judge(&placed);
        }
        if !snapshot.binding.as_ref().is_some_and(binding::is_placed) || still_exceeded.is_some() {
            placed = attempt(divided.as_ref().unwrap_or(snapshot), Hold::Everything)?;
            usage = usage_of(&placed.binding, placed.hold).0;
            // The Works show less than was granted while some are missing, or while a rollback may follow.
            let is_shown = snapshot.rollout.own.stored.is_none()
                && (placed.binding.spec.clusters.iter())
                    .all(|target| snapshot.works.contains_key(&target.name));
            if !is_shown || quota::grows(&before, &usage) {
                usage.clone_from(&before);
            }
        }
        let decision = &mut placed.adjusted.decision;
        (decision.scheduled, decision.reason) = (false, quota::QUOTA_EXCEEDED);
        decision.message = format!("{why}. The change is held back until it fits.");
    }
    let spec = &placed.binding.spec;
    if snapshot
        .works
        .keys()
        .any(|cluster| binding::is_suspended(spec, cluster))
    {
        // A suspended member goes on running what it had.
        quota::raise(&mut usage, &before);
    }
    Autoscaled::of(snapshot, &placed.binding).record(snapshot, &mut placed, &usage);
    binding::annotate(
        &mut placed.binding,
        quota::USAGE_ANNOTATION,
        serde_json::to_string(&usage).ok(),
    );
    Some(placed)
}

/// Returns the template without its replicas, if they have become known and dividing them would delete the object from a cluster.
/// An upgrade or a new script must not do that. An edit of the template or of the placement does.
fn kept_whole<'a>(
    snapshot: &Snapshot<'a>,
    template: &Interpreted<'a>,
    placed: &Placed,
) -> Option<Interpreted<'a>> {
    let (object, info) = template.template.as_ref()?;
    let current = snapshot.binding.as_ref()?;
    let became_known = info.replicas.is_some()
        && builtin::kind(object).is_none()
        && !binding::is_assigned(current);
    let is_dropped = |old: &TargetCluster| {
        placed
            .binding
            .spec
            .clusters
            .iter()
            .all(|new| new.name != old.name)
    };
    let is_unedited = || {
        current.spec.placement == placed.binding.spec.placement
            && snapshot
                .works
                .values()
                .any(|work| work::template_generation(work) == Some(info.generation))
    };
    (became_known && current.spec.clusters.iter().any(is_dropped) && is_unedited()).then(|| {
        let whole = TemplateInfo {
            replicas: None,
            requirements: None,
            ..info.clone()
        };
        Interpreted::new(
            snapshot,
            Some((object, whole)),
            template.is_schedulable,
            template.inputs.clone(),
            template.now,
        )
    })
}

/// Returns the snapshot of a divided workload that its policy now duplicates, as if only the rest of that policy had changed.
fn still_divided<'a>(snapshot: &Snapshot<'a>, next: &ResourceBinding) -> Option<Snapshot<'a>> {
    let current = (snapshot.binding.as_ref())
        .filter(|current| binding::is_divided(&current.spec) && !binding::is_divided(&next.spec))?;
    let (last, mut snapshot) = (current.spec.placement.clone()?, snapshot.clone());
    // A Lazy policy takes its placement from the binding, so the edit would be lost.
    let claim = (snapshot.claim.as_mut()).filter(|claim| !lazy::is_lazy(claim))?;
    claim.spec.placement = Placement {
        replica_scheduling: last.replica_scheduling,
        topology_spread_constraints: last.topology_spread_constraints,
        inherit_topology_spread_constraints: last.inherit_topology_spread_constraints,
        rebalance: last.rebalance,
        ..std::mem::take(&mut claim.spec.placement)
    };
    Some(snapshot)
}

/// Returns the snapshot of a divided workload that is placed in part, as if it had only the replicas that have a cluster.
fn without_unplaced<'a>(snapshot: &Snapshot<'a>) -> Option<Snapshot<'a>> {
    let spec = &snapshot.binding.as_ref()?.spec;
    let placed = (i32::try_from(binding::total(&spec.clusters)).ok())
        .filter(|placed| binding::is_divided(spec) && (1..spec.replicas).contains(placed))?;
    let mut snapshot = snapshot.clone();
    snapshot.binding.as_mut()?.spec.replicas = placed;
    Some(snapshot)
}

/// For a duplicated workload that would gain copies, returns its current clusters and one new cluster for each that it leaves.
fn without_further_copies(
    snapshot: &Snapshot<'_>,
    next: &ResourceBinding,
) -> Option<BTreeSet<String>> {
    let names = |binding: &ResourceBinding| -> BTreeSet<_> {
        let targets = binding.spec.clusters.iter();
        targets.map(|target| target.name.clone()).collect()
    };
    let (before, after) = (names(snapshot.binding.as_ref()?), names(next));
    let replacements = (after.difference(&before)).take(before.difference(&after).count());
    (!binding::is_divided(&next.spec) && after.len() > before.len())
        .then(|| replacements.chain(&before).cloned().collect())
}

/// Returns a binding that grows and has only some of its replicas placed, with all of them. A quota judges that one, or the result
/// would depend on the order in which capacity becomes free.
fn with_all_replicas(snapshot: &Snapshot<'_>, next: &ResourceBinding) -> Option<ResourceBinding> {
    let before =
        (snapshot.binding.as_ref()).map_or(0, |current| binding::total(&current.spec.clusters));
    let placed = binding::total(&next.spec.clusters);
    let unplaced = i32::try_from(i64::from(next.spec.replicas) - placed).ok()?;
    if unplaced <= 0 || placed <= before || !binding::is_divided(&next.spec) {
        return None;
    }
    let mut whole = next.clone();
    whole.spec.clusters.first_mut()?.replicas += unplaced;
    Some(whole)
}

/// Returns the usage that the workload was last granted. Without a record, it is that of its Works.
fn current_usage(snapshot: &Snapshot<'_>) -> ResourceList {
    let Some(current) = &snapshot.binding else {
        return ResourceList::new();
    };
    quota::recorded_usage(current).unwrap_or_else(|| {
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

fn usage_of_work(snapshot: &Snapshot<'_>, cluster: &str) -> ResourceList {
    let manifest = snapshot
        .works
        .get(cluster)
        .and_then(|work| work.spec.workload.manifests.first());
    manifest
        .map(|manifest| quota::usage_of_manifest(&snapshot.interpreter, manifest))
        .unwrap_or_default()
}

/// Returns the usage of a template in the clusters of a binding, and why that is too low if a manifest cannot be counted.
fn usage_of(
    snapshot: &Snapshot<'_>,
    (template, info): (&Value, &TemplateInfo),
    binding: &ResourceBinding,
    hold: Hold,
) -> (ResourceList, Option<String>) {
    let (mut usage, mut uncountable) = (ResourceList::new(), None);
    if jobs::is_finished(template) {
        return (usage, None);
    }
    let renderer = Renderer::new(template, info, &snapshot.interpreter, &snapshot.overrides);
    // Under a staged rollout a cluster may run, or return to, a revision that requests more than the template.
    let revisions = snapshot.rollout.own.contents(&info.uid);
    let revisions: Vec<_> = revisions
        .filter_map(|content| renderer.for_content(content).ok())
        .collect();
    let mut binding = binding.clone();
    rebalance::cancel(&mut binding);
    for target in &binding.spec.clusters {
        let Some(cluster) = find_cluster(snapshot.fleet, &target.name) else {
            continue;
        };
        // A Work stays as it is if its overrides fail, or if it is held back.
        let manifest = renderer.overridden(&binding, cluster);
        let current = snapshot.works.get(&target.name);
        let manifest =
            manifest.filter(|manifest| !hold.keeps(current, || renderer.replicas_in(manifest)));
        let used = manifest.map_or_else(
            || usage_of_work(snapshot, &target.name),
            |manifest| {
                if let Some(why) = snapshot.interpreter.uncountable(&manifest) {
                    let name = &target.name;
                    uncountable = Some(format!(
                        "A FederatedResourceQuota cannot count the manifest for {name}: {why}"
                    ));
                }
                let substitutes = (hold == Hold::Growth).then(|| {
                    last_run::substitutes(snapshot, &binding.spec, &target.name, &manifest)
                });
                let Substitutes { found, is_required } = substitutes.unwrap_or_default();
                let last = (found.first())
                    .map(|(_, last)| quota::usage_of_manifest(&snapshot.interpreter, last));
                let mut used = last.unwrap_or_default();
                if is_required {
                    return used;
                }
                let latest = quota::usage_of_manifest(&snapshot.interpreter, &manifest);
                quota::raise(&mut used, &latest);
                for manifest in revisions
                    .iter()
                    .filter_map(|renderer| renderer.overridden(&binding, cluster))
                {
                    quota::raise(
                        &mut used,
                        &quota::usage_of_manifest(&snapshot.interpreter, &manifest),
                    );
                }
                used
            },
        );
        quota::add(&mut usage, &used);
    }
    (usage, uncountable)
}
