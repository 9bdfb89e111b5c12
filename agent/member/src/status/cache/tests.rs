use serde_json::json;

use super::*;

fn pod(uid: &str, node: Option<&str>, cpu: &str, phase: &str) -> PodItem {
    serde_json::from_value(json!({
        "metadata": {"uid": uid, "name": uid},
        "spec": {"nodeName": node, "containers": [{"resources": {"requests": {"cpu": cpu}}}]},
        "status": {"phase": phase},
    }))
    .unwrap()
}

fn node(name: &str, ready: &str) -> NodeItem {
    serde_json::from_value(json!({
        "metadata": {"name": name, "uid": name},
        "status": {"allocatable": {"cpu": "4"}, "conditions": [{"type": "Ready", "status": ready}]},
    }))
    .unwrap()
}

fn groups(cache: &NodePodCache) -> Vec<(bool, u32)> {
    cache
        .groups()
        .map(|group| (group.node.is_some(), group.pods))
        .collect()
}

#[test]
fn a_pod_is_32_bytes() {
    assert_eq!(std::mem::size_of::<(Uid, Pod)>(), 32);
}

#[test]
fn pods_with_the_same_node_and_requests_form_a_group() {
    let mut cache = NodePodCache::default();
    for (index, (node, cpu, phase)) in [
        (Some("n1"), "1", "Running"),
        (Some("n1"), "1", "Pending"),
        (Some("n1"), "1", "Succeeded"),
        (Some("n2"), "1", "Running"),
        (None, "1", "Pending"),
        (None, "1000m", "Pending"),
    ]
    .into_iter()
    .enumerate()
    {
        cache.put_pod(&pod(&format!("p{index}"), node, cpu, phase));
    }
    assert_eq!(groups(&cache), [(true, 2), (true, 1), (false, 2)]);
    assert_eq!(cache.distinct(), (2, 1));
}

#[test]
fn a_relist_removes_missing_entries_and_their_interned_values() {
    let mut cache = NodePodCache::default();
    cache.restart_pods();
    cache.restart_nodes();
    assert!(!cache.is_complete());
    for name in ["a", "b"] {
        cache.put_pod(&pod(name, Some("n1"), "1", "Running"));
        cache.put_node(node(name, "True"));
    }
    cache.pods_listed();
    cache.nodes_listed();
    assert!(cache.is_complete());
    // A list is interrupted and restarts.
    cache.restart_pods();
    cache.put_pod(&pod("a", Some("n1"), "1", "Running"));
    cache.restart_pods();
    cache.put_pod(&pod("c", None, "2", "Pending"));
    cache.pods_listed();
    cache.restart_nodes();
    cache.put_node(node("b", "False"));
    cache.nodes_listed();
    assert_eq!((cache.pod_count(), cache.node_count()), (1, 1));
    assert!(cache.nodes().all(|node| !node.ready));
    cache.remove_pod(&pod("c", None, "2", "Pending"));
    cache.remove_node(&node("b", "False"));
    cache.remove_node(&node("never there", "False"));
    assert_eq!(cache.distinct(), (0, 0));
}

#[test]
fn a_pod_that_moves_and_finishes_is_counted_once() {
    let mut cache = NodePodCache::default();
    cache.put_pod(&pod("a", None, "1", "Pending"));
    cache.put_pod(&pod("a", Some("n1"), "1", "Running"));
    assert_eq!(groups(&cache), [(true, 1)]);
    cache.put_pod(&pod("a", Some("n1"), "1", "Failed"));
    assert_eq!(groups(&cache), []);
    assert_eq!(cache.pod_count(), 1);
}
