//! Keeps a copy until no request comes to it. The GlobalEndpoint decides when that is, and only a user can overrule it.

use std::collections::BTreeSet;

use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    confirmed,
    traffic::LEAVING_ANNOTATION,
};

use super::{Pace, Step};
use crate::wait::Wait;
use crate::{
    input::traffic::leaving,
    objects::binding,
    observe::{Facts, policy::is_force_drained},
};

/// Returns what a copy that could go waits for. A cluster that has failed is withdrawn anyway, and a forced drain or a confirmation ends the wait.
pub(super) fn wait(facts: Facts<'_>, cluster: &str) -> Option<Wait> {
    let traffic = facts.snapshot.traffic.as_ref()?.get(cluster)?;
    let view = facts.observed.cluster(cluster)?;
    if !view.ready
        || view.terminating
        || is_force_drained(view)
        || facts.is_confirmed(confirmed::TRAFFIC, cluster)
        || !facts.observed.has_live_work(cluster)
    {
        return None;
    }

    Some(Wait::Traffic(traffic.clone()))
}

/// Holds the copies that stay without replicas, after a scale-down or by an override. Returns their clusters.
pub(super) fn hold_emptied<'a>(
    facts: Facts<'_>,
    spec: &'a ResourceBindingSpec,
    due: &dyn Fn(&TargetCluster) -> i64,
    pace: &mut Pace<'a>,
) -> Vec<&'a str> {
    let is_emptied = |target: &&TargetCluster| {
        facts.observed.desired_replicas(&target.name) > Some(0)
            && !pace.handover.clusters.contains_key(&target.name)
            && due(target) == 0
    };
    // The clusters of a custom resource that is kept whole have no shares.
    let is_counted = facts.info.replicas == Some(0) || binding::total(&spec.clusters) > 0;
    let targets = spec
        .clusters
        .iter()
        .filter(|_| facts.snapshot.traffic.is_some() && is_counted);
    let emptied: Vec<_> = targets
        .filter(is_emptied)
        .map(|target| target.name.as_str())
        .collect();
    for name in &emptied {
        if let Some(wait) = wait(facts, name) {
            pace.steps.insert(name, Step::Hold);
            pace.waits.push((name, wait));
        }
    }
    emptied
}

/// Names the clusters in the binding that only traffic keeps. They stay named until the deletion of their Works, and while no fresh
/// report can say otherwise, as after a restart.
pub(super) fn record(facts: Facts<'_>, pace: &mut Pace<'_>, emptied: &[&str]) {
    let observed = facts.observed;
    let awaits_reports = |name: &str| {
        leaving(&pace.binding).any(|text| text == name)
            && observed
                .works
                .keys()
                .any(|name| observed.is_ready(name) && !observed.is_fresh(name))
    };
    let is_leaving = |name: &str, step: &Step| {
        (matches!(step, Step::Remove(_)) && facts.observed.has_live_work(name))
            || pace.waits.iter().any(|(cluster, wait)| {
                *cluster == name && (matches!(wait, Wait::Traffic(_)) || awaits_reports(name))
            })
    };
    let steps = pace
        .steps
        .iter()
        .filter(|_| facts.snapshot.traffic.is_some());
    let mut names: BTreeSet<_> = steps
        .filter(|(name, step)| is_leaving(name, step))
        .map(|(name, _)| *name)
        .collect();
    names.extend(emptied);
    let names = (!names.is_empty()).then(|| Vec::from_iter(names).join(","));
    if binding::annotation(&pace.binding, LEAVING_ANNOTATION) != names.as_deref() {
        binding::annotate(pace.binding.to_mut(), LEAVING_ANNOTATION, names);
    }
}
