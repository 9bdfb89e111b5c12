//! Moves a workload whose latest edit a quota holds back, with the manifest that it last ran.

use std::cmp::Reverse;

use evenkeel_shared::{
    binding::ResourceBindingSpec, delivery::AUTHORSHIP_ANNOTATION, policy::PurgeMode,
    rollout::DIGEST_ANNOTATION, well_known::TEMPLATE_GENERATION_ANNOTATION, work::Work,
};
use serde_json::Value;

use super::{Snapshot, paused::is_paused};
use crate::{
    failover::taint_eviction::purge_mode, overrides::APPLIED_ANNOTATIONS, quota,
    rollout::content::digest_in, work::template_generation,
};

const OTHER_OVERRIDES: &str = "a quota holds the latest change back, and the workload has only run with the overrides of other clusters";

/// The Works that a cluster may take its manifest from, the latest first, each with that manifest at the cluster's replicas.
#[derive(Default)]
pub(super) struct Substitutes<'a> {
    pub found: Vec<(&'a Work, Value)>,
    /// Whether the held manifest requests more than each of them. Otherwise it is sent if none has the cluster's overrides.
    pub is_required: bool,
}

/// Returns the substitutes for a `manifest`. There are none if it has no edit that is held.
pub(super) fn substitutes<'a>(
    snapshot: &'a Snapshot<'_>,
    spec: &ResourceBindingSpec,
    cluster: &str,
    manifest: &Value,
) -> Substitutes<'a> {
    let interpreter = &snapshot.interpreter;
    // With `Directly`, the old Work is gone before the new one is rendered.
    let may_borrow =
        !snapshot.works.contains_key(cluster) && purge_mode(spec) != PurgeMode::Directly;
    let replicas = interpreter
        .replicas(manifest)
        .ok()
        .flatten()
        .map(|replicas| replicas.count);
    let resized = |(_, work): (_, &'a Work)| {
        let mut last = work.spec.workload.manifests.first()?.clone();
        if let Some(count) = replicas {
            interpreter.revise_replicas(&mut last, count).ok()?;
        }
        Some((work, last))
    };
    let mut found: Vec<_> = (snapshot.works.iter())
        .filter(|(name, _)| may_borrow || *name == cluster)
        .filter_map(resized)
        .collect();
    found.sort_by_key(|(work, _)| Reverse(template_generation(work)));
    let usage_of = |manifest: &Value| quota::usage_of_manifest(interpreter, manifest);
    let usage = usage_of(manifest);
    let is_required =
        !found.is_empty() && (found.iter()).all(|(_, last)| quota::grows(&usage_of(last), &usage));
    if !is_required {
        // The stages of a rollout decide on a revision that requests no more, and each part of a Job has its own completions.
        let generation = (snapshot.template).and_then(|one| one["metadata"]["generation"].as_i64());
        let is_held = spec.resource.kind != "Job"
            && (snapshot.works.values())
                .all(|work| digest_in(work).is_none() && template_generation(work) < generation);
        let is_counted = |last: &Value| {
            !may_borrow || snapshot.overrides.is_empty() || !quota::grows(&usage, &usage_of(last))
        };
        // No pod starts while it is paused, or without a ConfigMap that was pruned with the edit.
        let dependencies =
            |manifest: &Value| interpreter.dependencies(manifest).unwrap_or_default();
        let can_start = |last: &Value| {
            let kept = dependencies(manifest);
            !is_paused(last) && dependencies(last).iter().all(|one| kept.contains(one))
        };
        found.retain(|(_, last)| {
            is_held && last["spec"] != manifest["spec"] && is_counted(last) && can_start(last)
        });
    }
    Substitutes { found, is_required }
}

/// Gives a rendered Work the content that the workload last ran, in place of an edit that is held.
pub(super) fn substitute(
    snapshot: &Snapshot<'_>,
    spec: &ResourceBindingSpec,
    cluster: &str,
    work: &mut Work,
) -> Result<(), String> {
    let annotation = |work: &Work, key: &str| work.metadata.annotations.as_ref()?.get(key).cloned();
    let substitutes = substitutes(snapshot, spec, cluster, &work.spec.workload.manifests[0]);
    let is_alike = |(other, _): &(&Work, Value)| {
        other.namespace() == work.namespace()
            || APPLIED_ANNOTATIONS
                .iter()
                .all(|key| annotation(other, key) == annotation(work, key))
    };
    let (source, mut last) = match substitutes.found.into_iter().find(is_alike) {
        Some(found) => found,
        None if substitutes.is_required => return Err(OTHER_OVERRIDES.to_owned()),
        None => return Ok(()),
    };
    let manifest = &mut work.spec.workload.manifests[0];
    let before = std::mem::replace(&mut last["metadata"], manifest["metadata"].take());
    let annotations = crate::work::metadata_map(&mut last, "annotations");
    for key in [TEMPLATE_GENERATION_ANNOTATION, AUTHORSHIP_ANNOTATION] {
        annotations.remove(key);
        annotations.extend(
            before["annotations"]
                .get(key)
                .map(|value| (key.to_owned(), value.clone())),
        );
    }
    *manifest = last;
    let digest =
        annotation(source, DIGEST_ANNOTATION).map(|digest| (DIGEST_ANNOTATION.to_owned(), digest));
    let annotations = work.metadata.annotations.get_or_insert_default();
    annotations.remove(DIGEST_ANNOTATION);
    annotations.extend(digest);
    Ok(())
}
