//! The size of each copy while replicas move.

use std::sync::Arc;

use evenkeel_placement::fleet::{ClusterView, Resources};
use evenkeel_render::overrides;
use evenkeel_shared::well_known::TAINT_DRAIN;
use serde_json::{Value, json};

use super::{World, claim, cluster, deployment, placed, shares, weighted};

/// If an override policy lowers the replicas in one cluster, the others must not wait for replicas that it will never have
/// before they scale down.
#[test]
fn a_share_that_an_override_policy_lowers_is_not_waited_for() {
    for (own, requested) in [(1, [1, 1]), (9, [1, 9])] {
        let spec = json!({"overrideRules": [{
            "targetCluster": {"clusterNames": ["b"]},
            "overriders": {"plaintext": [{"path": "/spec/replicas", "operator": "replace", "value": own}]},
        }]});
        let mut template = deployment(1);
        template["spec"]["replicas"] = json!(4);
        let mut world = World {
            template: Some(template),
            claim: Some(claim(&weighted(1, 1))),
            fleet: vec![cluster("a", true, false), cluster("b", true, false)],
            overrides: vec![Arc::new(overrides::Policy {
                namespace: "shop".into(),
                name: "differ".into(),
                decode_error: None,
                limited_to: None,
                spec: serde_json::from_value(spec).unwrap(),
            })],
            ..World::default()
        };
        world.settle();
        world.run_agents();
        world.settle();
        assert_eq!(shares(&world), [("a".to_owned(), 2), ("b".to_owned(), own)]);
        world.claim = Some(claim(&weighted(1, 3)));
        world.settle();
        let [a, b] = requested;
        assert_eq!(shares(&world), [("a".to_owned(), a), ("b".to_owned(), b)]);
        assert_eq!(world.works["a"].memory.handover_since, None, "{own}");
    }
}

/// Both clusters scale down when a duplicated workload is divided, and one of them may not serve its share.
#[test]
fn dividing_a_workload_keeps_the_replicas_that_another_cluster_does_not_serve() {
    let mut world = placed();
    world.run_agents();
    let reported = &mut world
        .works
        .get_mut("b")
        .unwrap()
        .status
        .as_mut()
        .unwrap()
        .manifest_statuses[0];
    reported.status.as_mut().unwrap()["availableReplicas"] = json!(0);
    world.settle();
    world.claim = Some(claim(&weighted(1, 1)));
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 2), ("b".to_owned(), 1)]);
    world.run_agents();
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 1), ("b".to_owned(), 1)]);
}

#[test]
fn a_replacement_keeps_its_size_while_a_pod_of_the_autoscaled_copy_restarts() {
    let in_cluster =
        |name: &str| Some(claim(&json!({"clusterAffinity": {"clusterNames": [name]}})));
    let mut world = World {
        template: Some(deployment(1)),
        claim: in_cluster("a"),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.claim = in_cluster("b");
    for (wanted, serving, replacement) in [(6, 6, 6), (6, 5, 6), (4, 4, 4)] {
        let report = world.works.get_mut("a").unwrap().status.as_mut().unwrap();
        let status = report.manifest_statuses[0].status.as_mut().unwrap();
        status[evenkeel_shared::moves::DESIRED_REPLICAS_FIELD] = json!(wanted);
        status["availableReplicas"] = json!(serving);
        world.settle();
        assert_eq!(
            shares(&world),
            [("a".to_owned(), 2), ("b".to_owned(), replacement)]
        );
    }
}

/// Returns a Ready cluster with so many free CPUs.
pub fn with_cpus(name: &str, cpus: &str) -> Arc<ClusterView> {
    let summary = json!({"allocatable": {"pods": "10", "cpu": cpus}});
    let resources = Resources::new(Arc::default(), &serde_json::from_value(summary).unwrap());
    Arc::new(ClusterView {
        resources: Some(Arc::new(resources)),
        ..(*cluster(name, true, false)).clone()
    })
}

pub fn of_one_cpu_each(replicas: i32) -> Value {
    let mut template = deployment(1);
    let container = json!({"name": "app", "resources": {"requests": {"cpu": "1"}}});
    template["spec"] =
        json!({"replicas": replicas, "template": {"spec": {"containers": [container]}}});
    template
}

/// Returns a workload that a strict spread has divided among a large cluster and two that are now full.
fn strictly_spread(replicas: i32) -> World {
    let constraint = json!({"maxSkew": 1, "topologyKey": "topology.evenkeel.io/cluster", "whenUnsatisfiable": "DoNotSchedule"});
    let mut world = World {
        template: Some(of_one_cpu_each(replicas)),
        claim: Some(claim(&json!({"topologySpreadConstraints": [constraint]}))),
        fleet: vec![
            with_cpus("a", "8"),
            with_cpus("b", "2"),
            with_cpus("c", "2"),
        ],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.fleet[1] = with_cpus("b", "0");
    world.fleet[2] = with_cpus("c", "0");
    world
}

fn lose_c(world: &mut World) {
    let taint = json!({"key": "cluster.evenkeel.io/out-of-service", "effect": "NoExecute"});
    world.fleet[2] = Arc::new(ClusterView {
        taints: serde_json::from_value(json!([taint])).unwrap(),
        ..(*cluster("c", false, false)).clone()
    });
}

/// Lets the members follow the binding, and returns its shares.
fn settled_shares(world: &mut World) -> Vec<i32> {
    for _ in 0..2 {
        world.settle();
        world.run_agents();
    }
    world.settle();
    let clusters = &world.binding.as_ref().unwrap().spec.clusters;
    clusters.iter().map(|target| target.replicas).collect()
}

#[test]
fn the_replicas_of_a_lost_cluster_take_capacity_that_appears_after_their_eviction() {
    let mut world = strictly_spread(7);
    world.fleet[0] = with_cpus("a", "1");
    lose_c(&mut world);
    world.settle();
    world.fleet[0] = with_cpus("a", "0");
    assert_eq!(settled_shares(&mut world), [4, 2]);
    let binding = world.binding.as_ref().unwrap();
    assert!(binding.spec.graceful_eviction_tasks.is_empty());

    world.fleet[0] = with_cpus("a", "4");
    assert_eq!(settled_shares(&mut world), [5, 2]);
    let binding = serde_json::to_string(&world.binding).unwrap();
    assert!(!binding.contains("placed-before"), "{binding}");
}

#[test]
fn an_eviction_without_a_record_also_takes_capacity_that_appears_later() {
    let mut world = strictly_spread(7);
    world.settle();
    lose_c(&mut world);
    let task = json!({"fromCluster": "c", "replicas": 2, "purgeMode": "Gracefully", "reason": "TaintUntolerated",
        "producer": "TaintManager", "creationTimestamp": "2026-01-02T03:04:05Z"});
    let spec = &mut world.binding.as_mut().unwrap().spec;
    spec.graceful_eviction_tasks = serde_json::from_value(json!([task])).unwrap();
    spec.clusters.pop();
    spec.clusters[0].replicas = 4;
    world.fleet[0] = with_cpus("a", "0");
    assert_eq!(settled_shares(&mut world), [4, 2]);

    world.fleet[0] = with_cpus("a", "4");
    assert_eq!(settled_shares(&mut world), [5, 2]);
}

#[test]
fn replicas_that_a_strict_spread_holds_back_do_not_block_a_failover() {
    let mut world = strictly_spread(8);
    assert_eq!(settled_shares(&mut world), [3, 2, 2]);
    lose_c(&mut world);
    assert_eq!(settled_shares(&mut world), [5, 2]);
}

#[test]
fn a_cancelled_failover_lets_no_replica_past_a_strict_spread() {
    let mut world = strictly_spread(8);
    assert_eq!(settled_shares(&mut world), [3, 2, 2]);
    lose_c(&mut world);
    world.settle();
    assert_eq!(world.binding.as_ref().unwrap().spec.clusters.len(), 2);
    world.fleet[2] = with_cpus("c", "0");
    assert_eq!(settled_shares(&mut world), [3, 2, 2]);
}

#[test]
fn a_strict_topology_spread_holds_back_new_replicas_and_not_those_of_a_lost_cluster() {
    let mut world = strictly_spread(7);
    assert_eq!(settled_shares(&mut world), [3, 2, 2]);
    lose_c(&mut world);
    assert_eq!(settled_shares(&mut world), [5, 2]);

    world.template.as_mut().unwrap()["spec"]["replicas"] = json!(8);
    assert_eq!(settled_shares(&mut world), [5, 2]);
    let (_, _, message) = world.condition("Scheduled");
    assert!(
        message.contains("under the topology spread constraints")
            && message.contains(" In b: insufficient cpu"),
        "{message}"
    );
}

#[test]
fn a_scale_down_does_not_wait_for_what_an_autoscaler_wants_beyond_its_share() {
    let mut world = World {
        template: Some(deployment(1)),
        claim: Some(claim(&weighted(1, 1))),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    world.template.as_mut().unwrap()["spec"]["replicas"] = json!(3);
    world.settle();
    world.run_agents();
    world.settle();
    let [(larger, _), (smaller, _)] = {
        let mut shares: [_; 2] = shares(&world).try_into().unwrap();
        shares.sort_by_key(|(_, share)| -share);
        shares
    };
    let report = world.works.get_mut(&smaller).unwrap().status.as_mut();
    let status = report.unwrap().manifest_statuses[0]
        .status
        .as_mut()
        .unwrap();
    status[evenkeel_shared::moves::DESIRED_REPLICAS_FIELD] = json!(6);
    status["availableReplicas"] = json!(4);
    world.template = Some(deployment(2));
    world.settle();
    assert!(
        shares(&world).contains(&(larger, 1)),
        "{:?}",
        shares(&world)
    );
}

#[test]
fn a_copy_that_returns_after_an_edit_keeps_what_the_other_cluster_does_not_serve() {
    let mut world = World {
        template: Some(of_one_cpu_each(4)),
        claim: Some(claim(&weighted(1, 1))),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    let only = |name: &str| {
        let mut placement = weighted(1, 1);
        placement["clusterAffinity"] = json!({"clusterNames": [name]});
        Some(claim(&placement))
    };
    world.claim = only("a");
    world.settle();
    world.run_agents();
    world.claim = only("b");
    world.settle();
    world.template.as_mut().unwrap()["metadata"]["generation"] = json!(2);
    let old = world.works["a"].clone();
    world.settle();
    // The copy has missed the edit, as one does in a cluster that a restriction forbids.
    world.works.insert("a".to_owned(), old);
    world.claim = Some(claim(&weighted(1, 1)));
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 4), ("b".to_owned(), 2)]);
}

#[test]
fn an_edit_that_allows_only_one_of_two_clusters_drops_the_lost_one() {
    let terms = json!([{"affinityName": "first", "clusterNames": ["a"]}, {"affinityName": "second", "clusterNames": ["b"]}]);
    let single = json!([{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]);
    for edit in [
        json!({"clusterAffinities": terms, "spreadConstraints": single}),
        json!({"clusterAffinities": terms}),
        json!({"spreadConstraints": single}),
    ] {
        let mut world = World {
            template: Some(of_one_cpu_each(4)),
            claim: Some(claim(&weighted(3, 1))),
            fleet: vec![with_cpus("a", "9"), with_cpus("b", "5")],
            ..World::default()
        };
        world.settle();
        world.run_agents();
        let taint = json!({"key": "cluster.karmada.io/unreachable", "effect": "NoSchedule"});
        world.fleet[0] = Arc::new(ClusterView {
            taints: serde_json::from_value(json!([taint])).unwrap(),
            ready: false,
            ..(*world.fleet[0]).clone()
        });
        let mut placement = edit.clone();
        placement["replicaScheduling"] = json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted",
            "weightPreference": {"dynamicWeight": "AvailableReplicas"}});
        world.claim = Some(claim(&placement));
        world.settle();
        let clusters = &world.binding.as_ref().unwrap().spec.clusters;
        let placed = clusters.iter().map(|one| (one.name.as_str(), one.replicas));
        assert_eq!(placed.collect::<Vec<_>>(), [("b", 4)], "{edit}");
    }
}

#[test]
fn a_handover_keeps_the_replicas_whose_new_cluster_is_lost() {
    let mut world = World {
        template: Some(of_one_cpu_each(4)),
        claim: Some(claim(&weighted(3, 1))),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.claim = Some(claim(&weighted(1, 3)));
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 3), ("b".to_owned(), 3)]);

    world.fleet[1] = cluster("b", false, false);
    world.settle();
    assert_eq!(shares(&world)[0], ("a".to_owned(), 3));
}

#[test]
fn a_workload_leaves_a_lost_cluster_that_its_unsatisfiable_policy_no_longer_allows() {
    let mut world = World {
        template: Some(deployment(1)),
        claim: Some(claim(&json!({"clusterAffinity": {"clusterNames": ["a"]}}))),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    let two = json!({"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2});
    world.claim = Some(claim(
        &json!({"clusterAffinity": {"clusterNames": ["b"]}, "spreadConstraints": [two]}),
    ));
    world.settle();
    assert!(!world.works.contains_key("b"));

    world.fleet[0] = cluster("a", false, false);
    world.settle();
    assert!(world.works.contains_key("b"));
    assert_eq!(world.condition("Scheduled").0, "False");
}

#[test]
fn a_dead_cluster_that_gets_its_first_work_in_a_move_is_waited_for() {
    let among = |names: &[&str]| {
        let divided =
            json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"});
        Some(claim(
            &json!({"clusterAffinity": {"clusterNames": names}, "replicaScheduling": divided}),
        ))
    };
    let mut world = World {
        template: Some(of_one_cpu_each(6)),
        claim: among(&["a", "b", "c"]),
        fleet: ["a", "b", "c"]
            .map(|name| cluster(name, true, false))
            .into(),
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.settle();
    world.claim = among(&["b", "c"]);
    world.step();
    world.works.remove("c");
    world.fleet[2] = cluster("c", false, false);
    world.settle();
    let unreported = world.works["c"].clone();
    world.run_agents();
    world.works.insert("c".to_owned(), unreported);
    world.settle();
    let awaited = "The Deployment in a waits for the replacement in c to be available.";
    assert_eq!(world.condition("Moving").2, awaited);
}

#[test]
fn two_drains_do_not_count_on_the_same_replacement() {
    let by_capacity =
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"});
    let mut world = World {
        template: Some(of_one_cpu_each(3)),
        claim: Some(claim(&json!({"replicaScheduling": by_capacity}))),
        fleet: vec![with_cpus("a", "1"), with_cpus("b", "2")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.settle();
    let taints = json!([{"key": TAINT_DRAIN, "effect": "NoExecute"}]);
    for view in &mut world.fleet {
        Arc::make_mut(view).taints = serde_json::from_value(taints.clone()).unwrap();
    }
    world.fleet.push(with_cpus("c", "2"));
    world.settle();
    let clusters = &world.binding.as_ref().unwrap().spec.clusters;
    let placed: Vec<_> = (clusters.iter().map(|one| (&*one.name, one.replicas))).collect();
    assert_eq!(placed, [("b", 2), ("c", 1)]);
}

#[test]
fn aborting_two_drains_in_a_row_restores_the_first_cluster() {
    let one = json!({"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1});
    for cpus in [["20", "30"], ["30", "20"]] {
        let mut world = World {
            template: Some(of_one_cpu_each(2)),
            claim: Some(claim(&json!({"spreadConstraints": [one]}))),
            fleet: vec![with_cpus("a", "2")],
            ..World::default()
        };
        world.settle();
        world.run_agents();
        world.settle();
        let drain = json!([{"key": "cluster.evenkeel.io/drain", "effect": "NoExecute"}]);
        for (index, name) in ["b", "c"].into_iter().enumerate() {
            world.fleet.push(with_cpus(name, cpus[index]));
            Arc::make_mut(&mut world.fleet[index]).taints =
                serde_json::from_value(drain.clone()).unwrap();
            world.settle();
            assert_eq!(world.binding.as_ref().unwrap().spec.clusters[0].name, name);
        }
        for view in &mut world.fleet {
            Arc::make_mut(view).taints.clear();
        }
        world.settle();
        let spec = world.binding.unwrap().object.spec;
        let clusters: Vec<_> = spec.clusters.iter().map(|one| &one.name).collect();
        assert_eq!(clusters, ["a"], "{cpus:?}");
        assert_eq!(spec.graceful_eviction_tasks, []);
    }
}
