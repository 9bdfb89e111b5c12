//! In Kubernetes a namespace takes its claims with it. Here they stay in the members, and the next owner of the name may be another
//! team, so a workload mounts them only after a confirmation.

use evenkeel_render::work;
use evenkeel_shared::{confirmed, record::is_made_by};
use serde_json::Value;

use super::{ReadError, Subject};
use crate::{input::Snapshot, memory::ByCluster, observe::data};

/// Returns, for each cluster in which the template or its edit has yet to start, the first such claim that it would newly mount.
pub(super) fn find(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
) -> Result<ByCluster<String>, ReadError> {
    let mut found = ByCluster::new();
    let Some((template, own)) = snapshot.template.zip(snapshot.binding.as_ref()) else {
        return Ok(found);
    };
    // An operator finds the claims of a custom resource by the name of that.
    let is_custom = evenkeel_interpreter::builtin::kind(template).is_none();
    if !is_custom && !data::has_claims(template) && snapshot.overrides.is_empty() {
        return Ok(found);
    }
    let Some(created) = subject.source.namespace_created(subject.namespace())? else {
        return Ok(found);
    };
    let generation = template["metadata"]["generation"].as_i64();
    for target in &own.spec.clusters {
        let cluster = &target.name;
        let current = snapshot
            .works
            .get(cluster)
            .filter(|work| work.metadata.deletion_timestamp.is_none());
        let is_delivered =
            current.is_some_and(|work| work::template_generation(work) == generation);
        if is_delivered || confirmed::is_given(own, confirmed::EARLIER_DATA, cluster) {
            continue;
        }
        let overridden = subject.source.cluster(cluster).and_then(|view| {
            snapshot
                .render_inputs
                .overridden(template, &snapshot.overrides, &view)
        });
        let manifest = overridden.as_ref().unwrap_or(template);
        if !is_custom && !data::has_claims(manifest) {
            continue;
        }
        let namespace = manifest["metadata"]["namespace"]
            .as_str()
            .unwrap_or_default();
        let delivered = current.and_then(|work| work.spec.workload.manifests.first());
        for record in subject.source.records_in(cluster, namespace) {
            if record
                .ended_at
                .as_ref()
                .is_none_or(|ended| ended.0 > created)
            {
                continue;
            }
            let is_namesake = manifest["kind"] == record.object.kind
                && manifest["metadata"]["name"] == record.object.name;
            let is_new = |claim: &str| {
                let is_used =
                    mounts(manifest, claim) || (is_custom && is_namesake && delivered.is_none());
                is_used && !delivered.is_some_and(|delivered| mounts(delivered, claim))
            };
            if let Some(claim) = record.claims.iter().find(|claim| is_new(&claim.name)) {
                found.insert(cluster.clone(), claim.name.clone());
                break;
            }
        }
    }
    Ok(found)
}

fn mounts(manifest: &Value, claim: &str) -> bool {
    is_made_by(manifest, claim) || data::mounted_claims(manifest).contains(&claim)
}
