//! The StatefulSet controller of the model, with `OrderedReady`. As in Kubernetes, it waits for a pod that is not Ready even if that
//! pod is outdated (<https://github.com/kubernetes/kubernetes/issues/67250>).

use std::{collections::BTreeMap, sync::Arc};

use serde_json::json;

use super::{
    pods,
    view::{Stored, View},
};

/// A state of each StatefulSet for each of its pod templates, by its UID and their hash.
pub type Revisions = BTreeMap<(String, String), Arc<Stored>>;

const PARTITION: &str = "/spec/updateStrategy/rollingUpdate/partition";

pub fn reconcile_all(view: &mut View<'_>, revisions: &mut Revisions) {
    for set in view.all("statefulsets").to_vec() {
        let key = |hash: &str| (set.object["metadata"]["uid"].to_string(), hash.to_owned());
        revisions
            .entry(key(&set.hash))
            .or_insert_with(|| Arc::clone(&set));
        let current = set.object["status"]["currentRevision"].as_str();
        let current = current
            .and_then(|hash| revisions.get(&key(hash)))
            .unwrap_or(&set);
        let ordinal =
            |pod: Arc<Stored>| Some((pod.key.name().rsplit('-').next()?.parse().ok()?, pod));
        let pods: BTreeMap<usize, _> = view.pods_of(&set).into_iter().filter_map(ordinal).collect();
        if !set.is_terminating() {
            advance(view, &set, current, &pods);
        }
        report(view, &set, &pods);
    }
}

/// Takes the next step: creates the first missing pod, deletes the last surplus one, or replaces the last outdated one. The pods below
/// the partition have the `current` revision.
fn advance(
    view: &mut View<'_>,
    set: &Stored,
    current: &Stored,
    pods: &BTreeMap<usize, Arc<Stored>>,
) {
    let (desired, partition) = (set.count("/spec/replicas"), set.count(PARTITION));
    for ordinal in 0..desired {
        match pods.get(&ordinal) {
            Some(pod) if pod.serves() => {}
            Some(_) => return,
            None if ordinal < partition => return create(view, current, ordinal),
            None => return create(view, set, ordinal),
        }
    }
    let mut descending = pods.iter().rev();
    let next = descending.find(|(ordinal, pod)| {
        **ordinal >= desired || (**ordinal >= partition && pod.hash != set.hash)
    });
    if let Some((_, pod)) = next.filter(|(_, pod)| !pod.is_terminating()) {
        pods::delete(view, pod);
    }
    // The policy acts for as long as a surplus pod exists, also one that is terminating.
    if set.object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete" {
        for pod in pods.range(desired..).map(|(_, pod)| pod) {
            if let Some(claim) = find(view, "persistentvolumeclaims", &claim_name(pod.key.name())) {
                view.remove(&claim);
            }
        }
    }
}

fn claim_name(pod: &str) -> String {
    format!("data-{pod}")
}

fn find(view: &View<'_>, plural: &str, name: &str) -> Option<Arc<Stored>> {
    let mut all = view.all(plural).iter();
    all.find(|one| one.key.name() == name).cloned()
}

fn create(view: &mut View<'_>, set: &Stored, ordinal: usize) {
    let name = format!("{}-{ordinal}", set.key.name());
    let claim = claim_name(&name);
    // The pod of an earlier StatefulSet of this name may still terminate.
    if find(view, "pods", &name).is_some() {
        return;
    }
    if find(view, "persistentvolumeclaims", &claim).is_none() {
        let spec = &set.object["spec"];
        let mut metadata = json!({"labels": spec["selector"]["matchLabels"]});
        if spec["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] != "Delete" {
            metadata["ownerReferences"] = json!([]);
        }
        let object = json!({"metadata": metadata, "spec": spec["volumeClaimTemplates"][0]["spec"]});
        view.create("persistentvolumeclaims", &claim, object, set);
    }
    pods::create(view, set, Some(name));
}

fn report(view: &mut View<'_>, set: &Stored, pods: &BTreeMap<usize, Arc<Stored>>) {
    let count = |holds: &dyn Fn(&Stored) -> bool| {
        pods.values()
            .filter(|pod| !pod.is_terminating() && holds(pod))
            .count()
    };
    let (ready, updated) = (count(&Stored::serves), count(&|pod| pod.hash == set.hash));
    let current = match set.object["status"]["currentRevision"].as_str() {
        Some(current) if updated < pods.len() || ready < set.count("/spec/replicas") => current,
        _ => &set.hash,
    };
    let status = json!({
        "observedGeneration": set.object["metadata"]["generation"], "currentRevision": current, "updateRevision": set.hash,
        "replicas": pods.len(), "readyReplicas": ready, "availableReplicas": ready, "updatedReplicas": updated,
        "currentReplicas": count(&|pod| pod.hash == current),
    });
    view.set_status(set, status);
}
