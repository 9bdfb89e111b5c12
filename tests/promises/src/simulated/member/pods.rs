//! The life of a pod in the model: admission by quota, scheduling onto nodes of finite size, and the kubelet.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::view::{Stored, View, condition, wall_clock};
use crate::{
    history::{
        Behaviour,
        manifests::{GPU, INSTANCE_TYPE_LABEL, LATE_CLASS},
    },
    kubelet::{self, Phase, Timers, millicpus},
};

/// Returns the thousandths of a CPU that count against the quotas of a namespace.
fn used_in(view: &View<'_>, namespace: &str) -> u32 {
    let pods = (view.all("pods").iter()).filter(|stored| stored.key.namespace() == Some(namespace));
    (pods.filter_map(|stored| stored.pod.as_ref()))
        .filter(|pod| pod.phase != Some(Phase::Succeeded))
        .map(|pod| pod.millicpus)
        .sum()
}

/// The ResourceQuota controller.
pub fn report_quotas(view: &mut View<'_>) {
    for quota in view.all("resourcequotas").to_vec() {
        let used = used_in(view, quota.key.namespace().unwrap_or_default());
        view.set_status(
            &quota,
            json!({"hard": quota.object["spec"]["hard"], "used": {"cpu": format!("{used}m")}}),
        );
    }
}

/// The provisioner of a StorageClass with `WaitForFirstConsumer`.
pub fn bind_claims(view: &mut View<'_>) {
    for claim in view.all("persistentvolumeclaims").to_vec() {
        let mut pods = view.all("pods").iter().filter_map(|one| one.pod.as_ref());
        if claim.object["spec"]["storageClassName"] == LATE_CLASS
            && pods.any(|pod| pod.runs() && pod.app == claim.key.name())
        {
            view.set_status(&claim, json!({"phase": "Bound"}));
        }
    }
}

/// Creates a pod from a workload's template. Returns `false` if a ResourceQuota rejects it.
pub fn create(view: &mut View<'_>, workload: &Stored, name: Option<String>) -> bool {
    create_on(view, workload, name, None)
}

/// Does the same for a pod that may have its node already.
pub fn create_on(
    view: &mut View<'_>,
    workload: &Stored,
    name: Option<String>,
    node: Option<&str>,
) -> bool {
    let namespace = workload.key.namespace().unwrap_or_default();
    let is_local = |stored: &&std::sync::Arc<Stored>| stored.key.namespace() == Some(namespace);
    let used = used_in(view, namespace);
    let quotas = view.all("resourcequotas").iter().filter(is_local);
    let limit = quotas
        .map(|quota| millicpus(&quota.object["spec"]["hard"]["cpu"]))
        .min();
    let requested = view.requested.entry(namespace.to_owned()).or_default();
    let request = workload.pod.as_ref().map_or(0, |pod| pod.millicpus);
    if request > 0 && limit.is_some_and(|limit| used + *requested + request > limit) {
        return false;
    }
    *requested += request;
    let mut pod = workload.object["spec"]["template"].clone();
    pod["metadata"]["labels"]["pod-template-hash"] = workload.hash.as_str().into();
    pod["metadata"]["labels"]["controller-revision-hash"] = workload.hash.as_str().into();
    // The generic API server deletes a pod at once, so a finalizer stands in for the grace period.
    pod["metadata"]["finalizers"] = json!(["example.com/kubelet"]);
    pod["status"] = json!({"phase": "Pending"});
    if let Some(node) = node {
        pod["spec"]["nodeName"] = node.into();
    }
    let name =
        name.unwrap_or_else(|| format!("{}-{:08x}", workload.key.name(), rand::random::<u32>()));
    view.create("pods", &name, pod, workload);
    true
}

pub fn delete(view: &mut View<'_>, pod: &Stored) {
    view.update(pod, |pod| {
        pod["metadata"]["deletionTimestamp"] = wall_clock().into();
    });
}

/// The scheduler, and the kubelets of all nodes.
#[derive(Default)]
pub struct Kubelet(BTreeMap<String, Timers>);

impl Kubelet {
    pub fn reconcile(&mut self, view: &mut View<'_>, behaviours: &BTreeSet<Behaviour>) {
        let (pods, nodes) = (view.all("pods").to_vec(), view.all("nodes").to_vec());
        let pods = || {
            pods.iter()
                .filter_map(|stored| Some((stored, stored.pod.as_ref()?)))
        };
        let mut free: Vec<_> = nodes
            .iter()
            .map(|node| {
                let running = pods()
                    .filter(|(_, pod)| pod.runs() && pod.node.as_deref() == Some(node.key.name()));
                let allocatable = &node.object["status"]["allocatable"];
                let mut free = (
                    millicpus(&allocatable["cpu"]),
                    millicpus(&allocatable[GPU]) / 1000,
                );
                for (_, pod) in running {
                    free = (
                        free.0.saturating_sub(pod.millicpus),
                        free.1.saturating_sub(pod.has_gpu.into()),
                    );
                }
                (free, node)
            })
            .collect();
        for (stored, pod) in pods() {
            if pod.node.is_none() && !pod.is_terminating {
                let wanted = &stored.object["spec"]["nodeSelector"][INSTANCE_TYPE_LABEL];
                let matches = |node: &Value| {
                    wanted.is_null() || node["metadata"]["labels"][INSTANCE_TYPE_LABEL] == *wanted
                };
                let fitting = free.iter_mut().filter(|(free, node)| {
                    free.0 >= pod.millicpus && free.1 >= pod.has_gpu.into() && matches(&node.object)
                });
                if let Some((free, node)) = fitting.max_by_key(|(free, _)| free.0) {
                    *free = (free.0 - pod.millicpus, free.1 - u32::from(pod.has_gpu));
                    view.update(stored, |pod| {
                        pod["spec"]["nodeName"] = node.key.name().into();
                    });
                } else {
                    let unschedulable = condition(
                        stored,
                        "PodScheduled",
                        false,
                        "Unschedulable",
                        "no node fits",
                    );
                    view.set_status(
                        stored,
                        json!({"phase": "Pending", "conditions": [unschedulable]}),
                    );
                }
                continue;
            }
            let timers = self
                .0
                .entry(stored.object["metadata"]["uid"].to_string())
                .or_default();
            let (phase, due) = timers.advance(pod, behaviours, view.now);
            view.wake_at = view.wake_at.min(due.unwrap_or(view.wake_at));
            match phase.filter(|phase| Some(*phase) != pod.phase) {
                Some(Phase::Gone) => view.remove(stored),
                Some(phase) => view.set_status(
                    stored,
                    kubelet::status(phase, evenkeel_simulate::clock::now()),
                ),
                None => {}
            }
        }
    }
}
