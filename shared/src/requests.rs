//! Kubernetes' formula for the resources of a pod. The scheduler, quotas and agents all count with it.
//!
//! See `PodRequests` in <https://pkg.go.dev/k8s.io/component-helpers/resource>.

use crate::cluster::ResourceList;

fn add(sum: &mut ResourceList, more: &ResourceList) {
    for (name, amount) in more {
        match sum.get_mut(name) {
            Some(total) => *total += *amount,
            None => drop(sum.insert(name.clone(), *amount)),
        }
    }
}

pub(crate) fn raise<'a>(
    peak: &mut ResourceList,
    other: impl IntoIterator<Item = (&'a String, &'a crate::quantity::Quantity)>,
) {
    for (name, amount) in other {
        if peak.get(name).is_none_or(|current| current < amount) {
            peak.insert(name.clone(), *amount);
        }
    }
}

/// Returns whether a resource can be set for a pod as a whole.
pub(crate) fn is_pod_level(name: &str) -> bool {
    name == "cpu" || name == "memory" || name.starts_with("hugepages-")
}

/// Returns the most that a pod's containers use at one time. Containers and sidecars run together, and an init container runs with
/// the sidecars that were started before it. Each init container is given with whether it is a sidecar.
pub fn of_containers<'a>(
    containers: impl IntoIterator<Item = &'a ResourceList>,
    init_containers: impl IntoIterator<Item = (&'a ResourceList, bool)>,
) -> ResourceList {
    let (mut running, mut peak) = (ResourceList::new(), ResourceList::new());
    for (amounts, is_sidecar) in init_containers {
        if is_sidecar {
            add(&mut running, amounts);
        } else {
            let mut step = running.clone();
            add(&mut step, amounts);
            raise(&mut peak, &step);
        }
    }
    for amounts in containers {
        add(&mut running, amounts);
    }
    raise(&mut running, &peak);
    running
}

/// Returns the resources of a pod, from those [of its containers](of_containers), those of the pod as a whole, and its overhead.
pub fn of_pod(
    mut containers: ResourceList,
    pod_level: Option<&ResourceList>,
    overhead: Option<&ResourceList>,
) -> ResourceList {
    // Validation keeps a pod's own amount from being the smaller one, and a member without the feature drops it.
    let pod_level = pod_level.into_iter().flatten();
    raise(
        &mut containers,
        pod_level.filter(|(name, _)| is_pod_level(name)),
    );
    if let Some(overhead) = overhead {
        add(&mut containers, overhead);
    }
    containers
}
