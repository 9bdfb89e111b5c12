//! The DaemonSet controller of the model, with the default rolling update: one node at a time, and pods that do not serve at once.

use serde_json::json;

use super::{pods, view::View};

pub fn reconcile_all(view: &mut View<'_>) {
    for set in view.all("daemonsets").to_vec() {
        let (own, nodes) = (view.pods_of(&set), view.all("nodes").to_vec());
        let ready = own.iter().filter(|pod| pod.serves()).count();
        if !set.is_terminating() {
            for node in nodes.iter().map(|node| node.key.name()) {
                if own.iter().all(|pod| pod.object["spec"]["nodeName"] != node) {
                    pods::create_on(view, &set, None, Some(node));
                }
            }
            let mut may_disrupt = ready >= nodes.len();
            for pod in own
                .iter()
                .filter(|pod| pod.hash != set.hash && !pod.is_terminating())
            {
                if !pod.serves() || std::mem::take(&mut may_disrupt) {
                    pods::delete(view, pod);
                }
            }
        }
        let status = json!({
            "observedGeneration": set.object["metadata"]["generation"], "desiredNumberScheduled": nodes.len(),
            "currentNumberScheduled": own.len(), "updatedNumberScheduled": own.iter().filter(|pod| pod.hash == set.hash).count(),
            "numberReady": ready, "numberAvailable": ready, "numberUnavailable": nodes.len().saturating_sub(ready),
        });
        view.set_status(&set, status);
    }
}
