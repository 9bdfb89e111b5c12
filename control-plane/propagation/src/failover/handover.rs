//! Replicas that move between copies that both stay: one gives up only as many as are available elsewhere in their place.
//!
//! The binding says what each is to have in the end. Until then the Work of one that is to have fewer asks for more, and says
//! since when. Nothing else is remembered: how many a copy has is what its Work asks for.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    condition,
    policy::PurgeMode,
    work::Work,
};
use jiff::Timestamp;

use super::{Rules, observed::Scene, taint_eviction::purge_mode};

/// On a Work: since when it asks for more replicas than the binding gives its cluster.
pub const ANNOTATION: &str = "placement.evenkeel.io/gives-up-since";

/// Copies that have more replicas than the binding gives them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// How many for now, and since when they have too many, by cluster.
    pub copies: BTreeMap<String, (i32, Timestamp)>,
    /// In how many seconds to look again.
    pub next: Option<i64>,
}

/// What copies keep for now of the replicas that the binding takes from them.
///
/// 1. Together they keep as many as the copies that keep or gain replicas lack, and none more than it has.
/// 2. After the time that a copy is kept that is left as a whole, each has what the binding says.
/// 3. Whole copies everywhere, Jobs, and policies that want the old ones to go first are not waited for.
///
/// `overridden`: how many replicas a copy asks for where an override policy says another number than the binding. One that
/// is to have fewer lacks none, and one that is to have more gives none up.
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
            // The note stays until the copy has what it is given, so that it is not waited for again.
            kept = 0;
        }
        let kept = i32::try_from(kept).unwrap_or(i32::MAX);
        let replicas = target.replicas.saturating_add(kept);
        held.copies.insert(target.name.clone(), (replicas, since));
    }
    // What these report counts from then on, and nothing else may happen to look again for.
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

/// Notes on a Work since when its copy has too many replicas; `None`: it has what it is given.
pub fn note(work: &mut Work, since: Option<Timestamp>) {
    let notes = work.metadata.annotations.get_or_insert_default();
    match since {
        Some(since) => notes.insert(ANNOTATION.to_owned(), since.to_string()),
        None => notes.remove(ANNOTATION),
    };
}
