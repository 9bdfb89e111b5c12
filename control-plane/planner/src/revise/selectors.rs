//! Keeps a Service from going ahead of the pods that it is for.
//!
//! A quota or a restriction may keep a cluster's copy of a workload at other pod labels than its template has. The Service then keeps, or
//! borrows from another cluster, a selector and target ports that fit the copy. Under a rollout, a Service is part of the workload's revision.

use serde_json::Value;

use crate::{
    input::{PodLabels, Snapshot},
    memory::TrackedWork,
};

/// Returns whether the selector of a Service selects pods with these labels.
pub fn selects(selector: &Value, labels: &Value) -> bool {
    selector.as_object().is_some_and(|pairs| {
        !pairs.is_empty() && pairs.iter().all(|(key, value)| labels[key] == *value)
    })
}

/// Returns the workload that a selector leaves out in a cluster, because its copy is behind its template. A user who changes only the
/// selector may mean to take the pods out of service.
pub(crate) fn awaited<'a>(
    selector: &Value,
    cluster: &str,
    workloads: &'a [PodLabels],
) -> Option<&'a PodLabels> {
    let copies = || {
        workloads
            .iter()
            .filter_map(|labels| Some((labels, labels.by_cluster.get(cluster)?)))
    };
    let pairs = selector.as_object().filter(|pairs| {
        !pairs.is_empty() && !copies().any(|(_, labels)| selects(selector, labels))
    })?;
    // The labels that a copy has may come from overrides.
    let is_behind = |(workload, labels): &(&PodLabels, &Value)| {
        pairs.iter().all(|(key, value)| {
            labels[key] == *value
                || workload.deleted_in.contains(cluster)
                || workload
                    .in_template
                    .get(key)
                    .is_some_and(|latest| *latest != labels[key])
        })
    };
    copies().find(is_behind).map(|(labels, _)| labels)
}

pub(super) fn follow_pods(
    work: &mut TrackedWork,
    cluster: &str,
    snapshot: &Snapshot<'_>,
    workloads: &[PodLabels],
) {
    let spec = work.spec.workload.manifests[0].get_mut("spec");
    let Some((workload, spec)) =
        spec.and_then(|spec| Some((awaited(&spec["selector"], cluster, workloads)?, spec)))
    else {
        return;
    };
    let others = snapshot
        .works
        .get(cluster)
        .into_iter()
        .chain(snapshot.works.values())
        .filter_map(|other| other.spec.workload.manifests.first()?.get("spec"));
    let Some(earlier) =
        { others }.find(|other| selects(&other["selector"], &workload.by_cluster[cluster]))
    else {
        return;
    };
    spec["selector"] = earlier["selector"].clone();
    let key = |port: &Value| {
        (
            port["port"].clone(),
            port["protocol"].as_str().unwrap_or("TCP").to_owned(),
        )
    };
    for port in spec
        .get_mut("ports")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        let mut known = earlier["ports"].as_array().into_iter().flatten();
        if let Some(same) = known.find(|other| port.is_object() && key(other) == key(port)) {
            port["targetPort"] = same.get("targetPort").unwrap_or(&same["port"]).clone();
        }
    }
}
