//! Plans the next actions of a member's controllers, scheduler and kubelets from its cached state. Does no I/O.

use jiff::Timestamp;
use rand::{RngExt, rngs::SmallRng};
use serde_json::Value;

use super::{
    view::{Reservation, View},
    workload::{
        Action, Pod, Workload, daemonset, deployment, job, pod, replicaset, statefulset, text,
    },
};

/// Plans the workload controllers' actions for all workloads that changed since the last call.
pub fn plan_workloads(view: &mut View, now: Timestamp, random: &mut SmallRng) -> Vec<Action> {
    let mut random_suffix = || {
        const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
        (0..5)
            .map(|_| char::from(ALPHABET[random.random_range(0..ALPHABET.len())]))
            .collect::<String>()
    };
    let mut actions = Vec::new();
    for name in std::mem::take(&mut view.dirty) {
        let Some(object) = view.objects.get(&name).cloned() else {
            continue;
        };
        let pods = view.pods_of(&object);
        actions.extend(match name.0 {
            Workload::Deployment => deployment::plan(&object, &view.sets_of(&object), now),
            Workload::ReplicaSet => replicaset::plan(&object, &pods, &mut random_suffix),
            Workload::StatefulSet => statefulset::plan(&object, &pods),
            Workload::DaemonSet => {
                let schedulable = view.nodes.iter().filter(|(_, node)| !node.cordoned);
                let nodes = schedulable
                    .map(|(name, node)| daemonset::NodeInfo {
                        name,
                        labels: &node.labels,
                    })
                    .collect::<Vec<_>>();
                daemonset::plan(&object, &pods, &nodes, &mut random_suffix)
            }
            Workload::Job => job::plan(&object, &pods, now, &mut random_suffix),
            Workload::Pod | Workload::Node => Vec::new(),
        });
    }
    actions
}

/// Plans the scheduler's and the kubelets' actions for the waiting pods. `read` returns a pod's full object.
pub fn plan_pods(
    view: &mut View,
    now: Timestamp,
    read: impl Fn(&Pod) -> Option<Value>,
) -> Vec<Action> {
    let mut reserved = Vec::new();
    let mut actions = Vec::new();
    for path in view.waiting.iter().cloned().collect::<Vec<_>>() {
        if let Some(pod) = view.pods.get(&path).cloned() {
            actions.extend(plan_pod(view, &pod, now, &read, &mut reserved));
        }
    }
    for (node, _) in reserved {
        view.unreserve(&node);
    }
    actions
}

/// Plans the next action for a waiting pod: delete it, start it, or bind it to a node.
fn plan_pod(
    view: &mut View,
    pod: &Pod,
    now: Timestamp,
    read: impl Fn(&Pod) -> Option<Value>,
    reserved: &mut Vec<Reservation>,
) -> Option<Action> {
    let (namespace, name) = (pod.namespace.clone(), pod.name.clone());
    if pod.deleting {
        return Some(Action::Delete {
            kind: Workload::Pod,
            namespace,
            name,
        });
    }
    let object = read(pod)?;
    if let Some(node) = text(&object, "/spec/nodeName") {
        let address = view.nodes.get(node)?.address.clone();
        return Some(Action::Status {
            kind: Workload::Pod,
            namespace,
            name,
            status: pod::run(&object, &address, now),
        });
    }
    let node = view.select_node(&object, reserved)?.0.clone();
    view.reserve(&node);
    reserved.push((node.clone(), pod.owner.clone()));
    Some(Action::Bind {
        namespace,
        name,
        node,
    })
}
