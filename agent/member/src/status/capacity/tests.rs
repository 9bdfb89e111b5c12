use evenkeel_shared::capacity::{MAX_SHARED_ROWS, validate};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::status::{cells::compute_topology, summary::resource_summary};

fn node(cache: &mut NodePodCache, index: usize, mut labels: Value) {
    labels["topology.kubernetes.io/zone"] =
        format!("eu-west-1{}", ["a", "b", "c"][index % 3]).into();
    let node = json!({
        "metadata": {"name": format!("n{index}"), "labels": labels},
        "status": {"conditions": [{"type": "Ready", "status": "True"}], "allocatable": {
            "cpu": "7910m", "memory": "31367828Ki", "pods": "58", "ephemeral-storage": "95491281146", "hugepages-1Gi": "0", "hugepages-2Mi": "0",
        }},
    });
    cache.put_node(serde_json::from_value(node).unwrap());
}

fn pod(
    cache: &mut NodePodCache,
    name: &str,
    node: Option<usize>,
    (millicpus, mebibytes): (usize, usize),
    metadata: Value,
) {
    let mut pod = json!({"spec": {"nodeName": node.map(|index| format!("n{index}")), "containers": [
        {"resources": {"requests": {"cpu": format!("{millicpus}m"), "memory": format!("{mebibytes}Mi")}}},
    ]}});
    pod["metadata"] = metadata;
    (pod["metadata"]["uid"], pod["metadata"]["name"]) = (name.into(), name.into());
    cache.put_pod(&serde_json::from_value(pod).unwrap());
}

fn report_at(
    estimates: &mut Estimates,
    cache: &NodePodCache,
    preemptible: &HashMap<WorkloadId, Option<String>>,
    now: Instant,
) -> CapacityReport {
    let (snapshot, cells) = compute_topology(cache, |_| false);
    let report = estimates.report(cache, (&snapshot.topology, &cells), preemptible, now);
    assert_eq!(validate(&report), []);
    report
}

fn report(cache: &NodePodCache) -> CapacityReport {
    report_at(
        &mut Estimates::default(),
        cache,
        &HashMap::new(),
        Instant::now(),
    )
}

#[test]
fn the_report_of_an_ordinary_cluster_is_no_larger_than_its_totals() {
    let mut cache = NodePodCache::default();
    for index in 0..30 {
        let labels = json!({
            "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64", "beta.kubernetes.io/os": "linux", "kubernetes.io/hostname": index.to_string(),
            "topology.kubernetes.io/region": "eu-west-1", "node.kubernetes.io/instance-type": "m6i.2xlarge",
            "eks.amazonaws.com/nodegroup": "general", "eks.amazonaws.com/capacityType": "ON_DEMAND",
            "eks.amazonaws.com/nodegroup-image": "ami-0123456789abcdef0", "k8s.io/cloud-provider-aws": "0123456789abcdef0123456789abcdef",
            "topology.k8s.aws/zone-id": format!("euw1-az{}", index % 3),
        });
        node(&mut cache, index, labels);
        pod(
            &mut cache,
            &index.to_string(),
            Some(index),
            (index * 211, index * 733),
            json!({}),
        );
    }
    let totals = json!([
        compute_topology(&cache, |_| false).0.topology,
        resource_summary(&cache, &[])
    ])
    .to_string();
    let report = json!(report(&cache)).to_string();
    println!("{} bytes beside {}", report.len(), totals.len());
    assert!(report.len() <= totals.len(), "{report}\n{totals}");
}

#[test]
fn a_large_cluster_with_many_labels_stays_within_the_limits() {
    let mut cache = NodePodCache::default();
    for index in 0..2000 {
        let mut labels = json!({"pool": "general", "rack": (index % 200).to_string()});
        for bit in 0..10 {
            labels[format!("bit-{bit}")] = (index >> bit & 1_usize).to_string().into();
        }
        node(&mut cache, index, labels);
        pod(
            &mut cache,
            &index.to_string(),
            Some(index),
            (index * 3, index * 7919 % 30_000),
            json!({}),
        );
    }
    let report = report(&cache);
    let rows = || report.pools.iter().flat_map(|pool| &pool.free);
    assert_eq!(
        (rows().count(), rows().map(|row| row[0]).sum()),
        (MAX_SHARED_ROWS, 2000_i64)
    );
    assert_eq!(report.labels, ["pool=general"]);
    assert!(report.unknown_labels.contains(&"rack".to_owned()));
}

#[test]
fn a_pending_pod_takes_capacity_only_while_it_is_new() {
    let (mut cache, mut estimates, start) = (
        NodePodCache::default(),
        Estimates::default(),
        Instant::now(),
    );
    node(&mut cache, 0, json!({}));
    pod(&mut cache, "fits", None, (1000, 0), json!({}));
    pod(&mut cache, "huge", None, (900_000, 0), json!({}));
    for (now, expected) in [
        (start, [1, 57, 6910]),
        (start + SCHEDULING_TIME, [1, 58, 7910]),
    ] {
        assert_eq!(
            report_at(&mut estimates, &cache, &HashMap::new(), now).pools[0].free[0][..3],
            expected
        );
    }
}

#[test]
fn preemptible_and_terminating_pods_are_located() {
    let (mut cache, mut estimates, start) = (
        NodePodCache::default(),
        Estimates::default(),
        Instant::now(),
    );
    (0..2).for_each(|index| node(&mut cache, index * 3, json!({})));
    pod(&mut cache, "victim", Some(3), (1000, 0), json!({}));
    pod(&mut cache, "foreign", Some(3), (2000, 0), json!({}));
    pod(
        &mut cache,
        "ending",
        Some(0),
        (500, 0),
        json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}),
    );
    let preemptible = HashMap::from([(
        WorkloadId::new("", "Pod", "victim"),
        Some("work".to_owned()),
    )]);
    for (now, expected) in [
        (
            start,
            json!([{"nodes": [[0, 1, 500, 0, 0]]}, {"work": "work", "nodes": [[1, 1, 1000, 0, 0]]}]),
        ),
        (
            start + TERMINATION_TIME,
            json!([{"work": "work", "nodes": [[0, 1, 1000, 0, 0]]}]),
        ),
    ] {
        assert_eq!(
            json!(report_at(&mut estimates, &cache, &preemptible, now).occupants),
            expected
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn rows_bound_the_pods_that_fit(nodes in prop::collection::vec(prop::collection::vec(0..10_000_i64, 2), 1..600), need in [1..9000_i64, 1..9000]) {
        let fit = |free: &[i64]| (free[0] / need[0]).min(free[1] / need[1]);
        let truth: i64 = nodes.iter().map(|node| fit(node)).sum();
        let is_exact = nodes.len() <= MAX_SHARED_ROWS;
        let rows = rows::summarize(&[nodes]).concat();
        let least: i64 = rows.iter().map(|row| row[0] * fit(&row[1..])).sum();
        let most: i64 = rows.iter().map(|row| row[0] * fit(&row[row.len() - 2..])).sum();
        prop_assert!(least <= truth && truth <= most && (least == most || !is_exact));
    }
}
