//! What a member makes of a pod template, as its agent reports it.

use evenkeel_shared::{
    binding::ReplicaRequirements, capacity::ContainerDefaults, cluster::ResourceList,
};

use super::nodes::NodeCapacity;
use crate::{decision::eligible_nodes::NodeFilter, fleet::ClusterView};

/// The taints of a node's conditions start with this. Kubernetes has the pods of a DaemonSet tolerate them.
const CONDITION_PREFIX: &str = "node.kubernetes.io/";

fn report(cluster: &ClusterView) -> Option<&NodeCapacity> {
    cluster.resources.as_ref()?.reported.as_deref()
}

pub fn container_defaults<'a>(
    cluster: &'a ClusterView,
    namespace: &str,
) -> Option<&'a ContainerDefaults> {
    let defaults = report(cluster)?.layout.defaults.get(namespace)?;
    Some(defaults)
}

pub fn overhead<'a>(cluster: &'a ClusterView, runtime_class: &str) -> Option<&'a ResourceList> {
    report(cluster)?.layout.overheads.get(runtime_class)
}

/// Returns the extended resource of a DeviceClass, which may be empty, or `None` if no node of a cluster has such a device.
pub fn device_class<'a>(cluster: &'a ClusterView, class: &str) -> Option<&'a String> {
    report(cluster)?.layout.device_classes.get(class)
}

/// Returns the number of Ready nodes on which a DaemonSet may have a pod, or `None` if the agent reports no nodes.
pub fn daemon_nodes(
    cluster: &ClusterView,
    requirements: Option<&ReplicaRequirements>,
) -> Option<i64> {
    let nodes = report(cluster)?;
    let mut filter = NodeFilter::new(requirements);
    let mut count = 0;
    for pool in &nodes.layout.pools {
        let mut taints = pool.taints.clone();
        taints.retain(|taint| !taint.key.starts_with(CONDITION_PREFIX));
        if filter.first_untolerated(&taints).is_none() && filter.selects(nodes, pool) {
            count += nodes.size_of(pool);
        }
    }
    Some(count)
}
