//! The moves of workloads that a quota limits.

use serde_json::json;

use super::{
    World, claim,
    moves::{of_one_cpu_each, with_cpus},
    shares, weighted,
};

#[test]
fn a_quota_counts_what_a_replacement_has_inherited_from_an_autoscaler() {
    let in_cluster =
        |name: &str| Some(claim(&json!({"clusterAffinity": {"clusterNames": [name]}})));
    let mut world = World {
        template: Some(of_one_cpu_each(2)),
        claim: in_cluster("a"),
        fleet: ["a", "b"].map(|name| with_cpus(name, "8")).into(),
        ..World::default()
    };
    let quota = json!({"metadata": {"name": "shop"}, "spec": {"overall": {"cpu": "3"}}});
    world.quotas.quotas = vec![serde_json::from_value(quota).unwrap()];
    let report = |world: &mut World, cluster: &str, serving: i32| {
        let report = world.works.get_mut(cluster).unwrap().status.as_mut();
        let status = report.unwrap().manifest_statuses[0]
            .status
            .as_mut()
            .unwrap();
        status[evenkeel_shared::moves::DESIRED_REPLICAS_FIELD] = json!(6);
        status["availableReplicas"] = json!(serving);
    };
    world.settle();
    world.run_agents();
    report(&mut world, "a", 6);
    world.claim = in_cluster("b");
    world.settle();
    world.run_agents();
    report(&mut world, "a", 6);
    report(&mut world, "b", 1);
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 2), ("b".to_owned(), 6)]);
    let binding = json!(world.binding).to_string();
    assert!(
        binding.contains("The autoscaler in b exceeds a quota"),
        "{binding}"
    );
}

#[test]
fn a_workload_beyond_its_quota_moves_with_the_replicas_that_had_a_cluster() {
    let in_cluster = |name: &str| {
        let by_capacity =
            json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"});
        Some(claim(
            &json!({"clusterAffinity": {"clusterNames": [name]}, "replicaScheduling": by_capacity}),
        ))
    };
    let mut world = World {
        template: Some(of_one_cpu_each(5)),
        claim: in_cluster("a"),
        fleet: vec![with_cpus("a", "3"), with_cpus("b", "8")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.fleet[0] = with_cpus("a", "0");
    let quota = json!({"metadata": {"name": "shop"}, "spec": {"overall": {"cpu": "2"}}});
    world.quotas.quotas = vec![serde_json::from_value(quota).unwrap()];
    world.claim = in_cluster("b");
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 3), ("b".to_owned(), 3)]);
    assert_eq!(world.condition("Scheduled").1, "QuotaExceeded");

    world.quotas.quotas.clear();
    world.settle();
    assert_eq!(shares(&world)[1], ("b".to_owned(), 5));
}

#[test]
fn a_quota_that_is_created_during_a_move_does_not_hold_it() {
    let mut placement = weighted(1, 1);
    let mut world = World {
        template: Some(of_one_cpu_each(4)),
        claim: Some(claim(&placement)),
        fleet: ["a", "b"].map(|name| with_cpus(name, "8")).into(),
        ..World::default()
    };
    world.settle();
    world.run_agents();
    let works = world.works.clone();
    placement["clusterAffinity"] = json!({"clusterNames": ["b"]});
    world.claim = Some(claim(&placement));
    world.settle();
    // Only the binding has been written.
    world.works = works;
    let quota = json!({"metadata": {"name": "shop"}, "spec": {"overall": {"cpu": "1"}}});
    world.quotas.quotas = vec![serde_json::from_value(quota).unwrap()];
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 2), ("b".to_owned(), 4)]);
}

#[test]
fn a_duplicated_workload_beyond_its_quota_moves_with_as_many_copies_as_it_had() {
    let in_clusters =
        |names: &[&str]| Some(claim(&json!({"clusterAffinity": {"clusterNames": names}})));
    let mut world = World {
        template: Some(of_one_cpu_each(2)),
        claim: in_clusters(&["a"]),
        fleet: ["a", "b", "c"].map(|name| with_cpus(name, "8")).into(),
        ..World::default()
    };
    let quota = json!({"metadata": {"name": "shop"}, "spec": {"overall": {"cpu": "3"}}});
    world.quotas.quotas = vec![serde_json::from_value(quota).unwrap()];
    world.settle();
    world.run_agents();
    world.claim = in_clusters(&["b", "c"]);
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 2), ("b".to_owned(), 2)]);
    assert_eq!(world.condition("Scheduled").1, "QuotaExceeded");

    world.quotas.quotas.clear();
    world.settle();
    assert_eq!(shares(&world).last(), Some(&("c".to_owned(), 2)));
}

#[test]
fn a_workload_that_is_too_large_to_duplicate_moves_divided() {
    let in_clusters =
        |names: &[&str]| Some(claim(&json!({"clusterAffinity": {"clusterNames": names}})));
    let evenly = json!({"clusterAffinity": {"clusterNames": ["a", "b"]},
        "replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}});
    let mut world = World {
        template: Some(of_one_cpu_each(4)),
        claim: Some(claim(&evenly)),
        fleet: ["a", "b", "c"].map(|name| with_cpus(name, "8")).into(),
        ..World::default()
    };
    let quota = json!({"metadata": {"name": "shop"}, "spec": {"overall": {"cpu": "4"}}});
    world.quotas.quotas = vec![serde_json::from_value(quota).unwrap()];
    world.settle();
    world.run_agents();
    world.claim = in_clusters(&["a", "b"]);
    world.settle();
    world.claim = in_clusters(&["a", "c"]);
    world.settle();
    assert_eq!(
        shares(&world),
        ["a", "b", "c"].map(|name| (name.to_owned(), 2))
    );
    assert_eq!(world.condition("Scheduled").1, "QuotaExceeded");

    world.quotas.quotas.clear();
    world.settle();
    assert_eq!(shares(&world)[2], ("c".to_owned(), 4));
}

#[test]
fn a_suspension_ends_while_a_quota_holds_an_edit() {
    let mut in_a = claim(&json!({"clusterAffinity": {"clusterNames": ["a"]}}));
    let mut world = World {
        template: Some(of_one_cpu_each(3)),
        claim: Some(in_a.clone()),
        fleet: vec![with_cpus("a", "64")],
        ..World::default()
    };
    let quota = json!({"metadata": {"name": "shop"}, "spec": {"overall": {"cpu": "3"}}});
    world.quotas.quotas = vec![serde_json::from_value(quota).unwrap()];
    world.settle();
    world.run_agents();

    let mut larger = of_one_cpu_each(2);
    larger["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] =
        json!("4");
    world.template = Some(larger);
    let resumed = in_a.clone();
    in_a.spec.suspension = serde_json::from_value(json!({"dispatching": true})).unwrap();
    world.claim = Some(in_a);
    world.settle();
    assert!(world.works["a"].spec.suspend_dispatching);

    world.claim = Some(resumed);
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 2)]);
    assert!(!world.works["a"].spec.suspend_dispatching);
}
