//! Schedules 1,000 workloads over 1,000 clusters by capacity, each beside the reservations of those before it.

use std::{hint::black_box, sync::Arc};

use criterion::{Criterion, criterion_group, criterion_main};
use evenkeel_placement::{
    capacity::{estimate::Bounds, nodes::NodeCapacity},
    decision::{SchedulingRequest, offers::Offers, solve},
    fleet::{ClusterView, prefetch},
    reservations::{ClusterReplicas, ReservationTracker, WorkloadPlacement},
    topology::Topology,
};
use evenkeel_shared::{
    binding::ResourceBindingSpec,
    capacity::{DEFAULT_GRADE_CPUS, DEFAULT_GRADE_GIBIBYTES},
    topology::ClusterTopologySpec,
};
use serde_json::{Value, from_value, json};

/// Returns a cluster with three zones of `nodes` nodes, which all differ in what they have free.
fn cluster(index: i64, nodes: i64) -> ClusterView {
    let amounts = |count: i64| json!({"cpu": (16 * count).to_string(), "memory": format!("{}Gi", 64 * count), "pods": (110 * count).to_string()});
    let models: Vec<_> = (DEFAULT_GRADE_CPUS.iter().zip(DEFAULT_GRADE_GIBIBYTES).enumerate())
        .map(|(grade, (cpus, gibs))| json!({"grade": grade, "ranges": [{"name": "cpu", "min": cpus}, {"name": "memory", "min": gibs << 30}]}))
        .collect();
    let grades: Vec<_> = (0..9).map(|grade| json!({"grade": grade, "count": if (1..4).contains(&grade) { nodes } else { 0 }})).collect();
    let cluster = json!({"metadata": {"name": format!("c{index:04}")}, "spec": {"resourceModels": models}, "status": {
        "conditions": [{"type": "Ready", "status": "True", "reason": "", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
        "apiEnablements": [{"groupVersion": "apps/v1", "resources": [{"name": "deployments", "kind": "Deployment"}]}],
        "resourceSummary": {"allocatable": amounts(3 * nodes), "allocated": amounts(nodes), "allocatableModelings": grades},
    }});
    let cell = |zone: i64| json!({"name": zone.to_string(), "labels": {"topology.kubernetes.io/zone": zone.to_string()}, "nodes": nodes, "ready": nodes, "allocatable": amounts(nodes)});
    let spec: ClusterTopologySpec =
        from_value(json!({"cells": [cell(0), cell(1), cell(2)]})).expect("cells");
    let mut view = ClusterView::of(&from_value(cluster).expect("a cluster"));
    view.topology = Some(Arc::new(Topology::of(&spec)));
    let row = |seed: i64| {
        json!([
            1,
            60 + seed % 50,
            1000 + seed * 7919 % 15_000,
            4096 + seed * 104_729 % 60_000
        ])
    };
    let pool = |zone: i64| json!({"cell": zone, "free": (0..nodes).map(|node| row((index * 3 + zone) * nodes + node)).collect::<Vec<_>>()});
    let report =
        json!({"resources": ["pods", "cpu", "memory"], "pools": [pool(0), pool(1), pool(2)]});
    view.set_node_capacity(
        NodeCapacity::of(&ClusterTopologySpec {
            capacity: Some(from_value(report).expect("a report")),
            ..spec
        })
        .map(Arc::new),
    );
    view
}

fn workload(index: usize, scheduling: &Value) -> ResourceBindingSpec {
    from_value(json!({
        "resource": {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": "shop", "uid": index.to_string()}, "replicas": 6,
        "replicaRequirements": {"resourceRequest": {"cpu": format!("{}m", 100 + index), "memory": "512Mi"}},
        "placement": {"replicaScheduling": scheduling},
    }))
    .expect("a binding")
}

fn schedule_all(fleet: &[Arc<ClusterView>], workloads: &[ResourceBindingSpec]) {
    let mut tracker = ReservationTracker::default();
    for (key, binding) in workloads.iter().enumerate() {
        prefetch(fleet);
        let held = tracker.withdraw(&key);
        let others = tracker.others(&held, "shop", None);
        let decision = solve(
            SchedulingRequest {
                others: Some(&others),
                ..SchedulingRequest::of(binding)
            },
            &Bounds::default(),
            &Offers::default(),
            fleet,
        )
        .decision;
        assert!(decision.scheduled);
        drop(others);
        let copies: Vec<_> = (decision.clusters.iter())
            .map(|target| ClusterReplicas {
                cluster: &target.name,
                replicas: target.replicas.into(),
                seen: 0,
            })
            .collect();
        let placement = WorkloadPlacement {
            namespace: "shop",
            groups: None,
            requirements: binding.replica_requirements.as_ref(),
            copies: &copies,
        };
        black_box(tracker.put(&key, held, &placement, 0));
    }
}

fn by_capacity(c: &mut Criterion) {
    let mut group = c.benchmark_group("1000 workloads over 1000 clusters");
    group.sample_size(10);
    let dynamic = json!({"replicaDivisionPreference": "Weighted", "weightPreference": {"dynamicWeight": "AvailableReplicas"}});
    let workloads: Vec<_> = (0..1000).map(|index| workload(index, &dynamic)).collect();
    for nodes in [3, 10, 30] {
        let mut fleet: Vec<_> = (0..1000).map(|index| cluster(index, nodes)).collect();
        // The control plane shares equal lists between clusters.
        let (apis, models) = (
            Arc::clone(&fleet[0].apis),
            fleet[0]
                .resources
                .as_ref()
                .map(|all| Arc::clone(&all.models)),
        );
        for view in &mut fleet {
            view.apis = Arc::clone(&apis);
            if let Some((resources, models)) = view.resources.as_mut().zip(models.clone()) {
                Arc::make_mut(resources).models = models;
            }
        }
        let fleet: Vec<_> = fleet.into_iter().map(Arc::new).collect();
        group.bench_function(format!("{} nodes each", 3 * nodes), |b| {
            b.iter(|| schedule_all(&fleet, &workloads));
        });
    }
    group.finish();
}

criterion_group!(benches, by_capacity);
criterion_main!(benches);
