//! Hands replicas over between clusters that both keep a workload. The source scales down only as replicas become available.
//!
//! The binding has the final replica counts. Until the handover ends, the source's Work asks for more, and an annotation records
//! since when. No other state is needed, because the Work holds the current count.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    condition,
    policy::PurgeMode,
    work::Work,
};
use jiff::Timestamp;

use super::{Rules, observed::Scene, taint_eviction::purge_mode};

/// On a Work: the time since which it asks for more replicas than the binding assigns to its cluster.
pub const ANNOTATION: &str = "placement.evenkeel.io/gives-up-since";

/// The clusters that temporarily run more replicas than the binding assigns to them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// The temporary replica count and the start of the handover, by cluster.
    pub copies: BTreeMap<String, (i32, Timestamp)>,
    /// The seconds after which to reconcile again.
    pub next: Option<i64>,
}

/// Returns the replicas that clusters keep for now, although the binding scales them down.
///
/// 1. Together they keep as many as are not yet available in the other target clusters. None keeps more than it has.
/// 2. After the graceful eviction timeout, each gets the count of the binding.
/// 3. Duplicated workloads, Jobs and policies with `purgeMode: Directly` have no handover.
///
/// `overridden` returns a cluster's replica count after override policies. Replicas that an override removes are not waited
/// for, and replicas that an override adds are not handed over.
pub fn held(
    spec: &ResourceBindingSpec,
    scene: Scene<'_>,
    rules: Rules,
    overridden: impl Fn(&TargetCluster) -> Option<i64>,
) -> Held {
    let mut held = Held::default();
    let given: i64 = spec
        .clusters
        .iter()
        .map(|one| i64::from(one.replicas))
        .sum();
    let waits = given <= i64::from(spec.replicas)
        && spec.resource.kind != "Job"
        && purge_mode(spec) != PurgeMode::Directly;
    if !waits {
        return held;
    }
    let has = |target: &TargetCluster| scene.asked(&target.name).unwrap_or(0);
    let gives = |target: &TargetCluster| {
        let has = has(target);
        has > i64::from(target.replicas) && overridden(target).is_none_or(|own| has > own)
    };
    let (giving, others): (Vec<_>, Vec<_>) = spec.clusters.iter().partition(|target| gives(target));
    if giving.is_empty() {
        return held;
    }
    let lacks = |target: &&TargetCluster| {
        let lacks = |replicas: i64| (replicas - scene.available(&target.name)).max(0);
        match lacks(i64::from(target.replicas)) {
            0 => 0,
            some => overridden(target).map_or(some, |own| lacks(own).min(some)),
        }
    };
    let mut missing: i64 = others.iter().map(lacks).sum();
    let now = condition::whole_second(scene.now);
    for target in giving {
        let since = scene.works.get(&target.name).and_then(since);
        let since = since.unwrap_or(now).min(now);
        let left = rules.timeout - (now.as_second() - since.as_second());
        let mut kept = missing.min(has(target) - i64::from(target.replicas));
        if kept <= 0 {
            continue;
        }
        missing -= kept;
        if left > 0 {
            held.next = Some(held.next.map_or(left, |next| next.min(left)));
        } else {
            // The annotation stays until the handover is complete, so that the timeout does not start again.
            kept = 0;
        }
        let kept = i32::try_from(kept).unwrap_or(i32::MAX);
        let replicas = target.replicas.saturating_add(kept);
        held.copies.insert(target.name.clone(), (replicas, since));
    }
    // No watch event marks the moment when the reports of these clusters start to count.
    let returned = others
        .iter()
        .filter_map(|one| scene.returned.left(&one.name));
    held.next = held.next.map(|next| returned.fold(next, i64::min));
    held
}

fn since(work: &Work) -> Option<Timestamp> {
    let notes = work.metadata.annotations.as_ref()?;
    notes.get(ANNOTATION)?.parse().ok()
}

/// Sets the start of a handover on a Work, or removes it if `since` is `None`.
pub fn note(work: &mut Work, since: Option<Timestamp>) {
    let notes = work.metadata.annotations.get_or_insert_default();
    match since {
        Some(since) => notes.insert(ANNOTATION.to_owned(), since.to_string()),
        None => notes.remove(ANNOTATION),
    };
}
