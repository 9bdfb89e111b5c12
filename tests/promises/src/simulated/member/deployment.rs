//! The Deployment controller of the model, with the default rolling update: a surge of 25% rounded up, and 25% unavailable rounded
//! down. It has no progress deadline, because no history stalls an update for the ten minutes of the default.

use serde_json::json;

use super::{
    pods,
    view::{Stored, View, condition},
};

pub fn reconcile_all(view: &mut View<'_>) {
    for deployment in view.all("deployments").to_vec() {
        reconcile(view, &deployment);
    }
}

fn reconcile(view: &mut View<'_>, deployment: &Stored) {
    let mut live = view.pods_of(deployment);
    live.retain(|pod| !pod.is_terminating());
    // The pods that do not serve are deleted first, and among them those without a node.
    live.sort_by_key(|pod| {
        (
            pod.serves(),
            pod.pod.as_ref().is_some_and(|pod| pod.node.is_some()),
        )
    });
    let (new, old): (Vec<_>, Vec<_>) = live.iter().partition(|pod| pod.hash == deployment.hash);
    let desired = deployment.count("/spec/replicas");
    let (max_pods, min_available) = (desired + desired.div_ceil(4), desired - desired / 4);
    let available = live.iter().filter(|pod| pod.serves()).count();

    let mut is_rejected = false;
    if !deployment.is_terminating() {
        for _ in 0..desired
            .saturating_sub(new.len())
            .min(max_pods.saturating_sub(live.len()))
        {
            is_rejected |= !pods::create(view, deployment, None);
        }
        for pod in &new[..new.len().saturating_sub(desired)] {
            pods::delete(view, pod);
        }
        let new_available = new.iter().filter(|pod| pod.serves()).count();
        for pod in &old[..(old.len() + new_available)
            .saturating_sub(min_available)
            .min(old.len())]
        {
            pods::delete(view, pod);
        }
    }

    let is_complete = old.is_empty() && new.len() == desired && available == desired;
    let progress = if is_complete {
        "NewReplicaSetAvailable"
    } else {
        "ReplicaSetUpdated"
    };
    let is_available = available >= min_available;
    let availability = if is_available {
        "MinimumReplicasAvailable"
    } else {
        "MinimumReplicasUnavailable"
    };
    let mut conditions = vec![
        condition(deployment, "Available", is_available, availability, ""),
        condition(deployment, "Progressing", true, progress, ""),
    ];
    if is_rejected {
        conditions.push(condition(
            deployment,
            "ReplicaFailure",
            true,
            "FailedCreate",
            "exceeded quota",
        ));
    }
    let status = json!({
        "observedGeneration": deployment.object["metadata"]["generation"], "conditions": conditions,
        "replicas": live.len(), "updatedReplicas": new.len(), "readyReplicas": available, "availableReplicas": available,
        "unavailableReplicas": live.len().max(desired) - available,
    });
    view.set_status(deployment, status);
}
