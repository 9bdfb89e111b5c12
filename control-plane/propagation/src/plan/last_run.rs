//! Moves a workload whose latest edit a quota holds back, with the manifest that it last ran.

use evenkeel_shared::{
    binding::ResourceBindingSpec, delivery::AUTHORSHIP_ANNOTATION, policy::PurgeMode,
    rollout::DIGEST_ANNOTATION, well_known::TEMPLATE_GENERATION_ANNOTATION, work::Work,
};
use serde_json::Value;

use super::Snapshot;
use crate::{failover::taint_eviction::purge_mode, overrides::APPLIED_ANNOTATIONS, quota};

/// Returns the Works that a cluster may take its manifest from, each with that manifest at the replicas of `manifest`. There are none if
/// `manifest` requests no more than one of them, and so needs no substitute.
pub(super) fn substitutes<'a>(
    snapshot: &'a Snapshot<'_>,
    spec: &ResourceBindingSpec,
    cluster: &str,
    manifest: &Value,
) -> Vec<(&'a Work, Value)> {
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
    let found: Vec<_> = (snapshot.works.iter())
        .filter(|(name, _)| may_borrow || *name == cluster)
        .filter_map(resized)
        .collect();
    let usage = quota::usage_of_manifest(interpreter, manifest);
    let is_larger = found
        .iter()
        .all(|(_, last)| quota::grows(&quota::usage_of_manifest(interpreter, last), &usage));
    if is_larger { found } else { Vec::new() }
}

/// Gives a rendered Work the content that the workload last ran, if it would request more.
pub(super) fn substitute(
    snapshot: &Snapshot<'_>,
    spec: &ResourceBindingSpec,
    cluster: &str,
    work: &mut Work,
) -> Result<(), String> {
    let annotation = |work: &Work, key: &str| work.metadata.annotations.as_ref()?.get(key).cloned();
    let substitutes = substitutes(snapshot, spec, cluster, &work.spec.workload.manifests[0]);
    if substitutes.is_empty() {
        return Ok(());
    }
    let is_alike = |(other, _): &(&Work, Value)| {
        other.namespace() == work.namespace()
            || APPLIED_ANNOTATIONS
                .iter()
                .all(|key| annotation(other, key) == annotation(work, key))
    };
    let (source, mut last) = (substitutes.into_iter().find(is_alike))
        .ok_or("a quota holds the latest change back, and the workload has only run with the overrides of other clusters")?;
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
