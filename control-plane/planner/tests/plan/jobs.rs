//! The completions of divided Jobs.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::json;

use super::{World, claim, cluster, work_specs};

#[test]
fn a_divided_job_is_completed_in_parts() {
    let weights = json!({"replicaScheduling": {
        "replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}});
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": "web", "namespace": "shop", "uid": "t-1", "generation": 1},
        "spec": {"parallelism": 4, "completions": 10, "template": {}},
    });
    let serving = |name: &str| {
        let mut cluster = (*cluster(name, true, false)).clone();
        cluster.apis = Arc::new([("batch/v1".to_owned(), "Job".to_owned())].into());
        Arc::new(cluster)
    };
    for (placement, expected) in [(weights, [(2, 5), (2, 5)]), (json!({}), [(4, 10), (4, 10)])] {
        let mut world = World {
            template: Some(job.clone()),
            claim: Some(claim(&placement)),
            fleet: vec![serving("a"), serving("b")],
            ..World::default()
        };
        world.settle();
        let got: Vec<_> = work_specs(&world)
            .into_iter()
            .map(|(_, spec)| {
                (
                    spec["parallelism"].as_i64().unwrap(),
                    spec["completions"].as_i64().unwrap(),
                )
            })
            .collect();
        assert_eq!(got, expected);
    }
}

#[test]
fn a_job_keeps_a_manifest_that_differs_only_in_pruned_fields() {
    let mut serving = (*cluster("a", true, false)).clone();
    serving.apis = Arc::new([("batch/v1".to_owned(), "Job".to_owned())].into());
    let mut world = World {
        template: Some(json!({
            "apiVersion": "batch/v1", "kind": "Job",
            "metadata": {"name": "web", "namespace": "shop", "uid": "t-1", "generation": 1},
            "spec": {"parallelism": 1, "template": {}},
        })),
        claim: Some(claim(&json!({}))),
        fleet: vec![Arc::new(serving)],
        ..World::default()
    };
    world.settle();
    let manifest = &mut world.works.get_mut("a").unwrap().spec.workload.manifests[0];
    manifest["spec"]["selector"] = json!({"matchLabels": {}});
    let released = manifest.clone();
    world.settle();
    assert_eq!(world.works["a"].spec.workload.manifests[0], released);

    world.template.as_mut().unwrap()["spec"]["suspend"] = json!(true);
    world.settle();
    assert_eq!(work_specs(&world)[0].1["suspend"], true);
}

/// Members reject a change of `completions`, so replacing one cluster must not change the shares of the others.
#[test]
fn a_job_that_moves_leaves_the_completions_of_the_others_alone() {
    let serving = |name: &str| {
        let mut cluster = (*cluster(name, true, false)).clone();
        cluster.apis = Arc::new([("batch/v1".to_owned(), "Job".to_owned())].into());
        Arc::new(cluster)
    };
    let among = |names: &[&str]| {
        claim(
            &json!({"clusterAffinity": {"clusterNames": names}, "replicaScheduling": {
            "replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}}),
        )
    };
    let mut world = World {
        template: Some(json!({
            "apiVersion": "batch/v1", "kind": "Job",
            "metadata": {"name": "web", "namespace": "shop", "uid": "t-1", "generation": 1},
            "spec": {"parallelism": 6, "completions": 11, "template": {}},
        })),
        claim: Some(among(&["a", "b", "c"])),
        fleet: ["a", "b", "c", "d"].map(serving).into(),
        ..World::default()
    };
    let shares = |world: &World| -> BTreeMap<String, i64> {
        let works = world.works.iter();
        works
            .filter(|(_, work)| work.metadata.deletion_timestamp.is_none())
            .map(|(cluster, work)| {
                let manifest = &work.spec.workload.manifests[0];
                (
                    cluster.clone(),
                    manifest["spec"]["completions"].as_i64().unwrap(),
                )
            })
            .collect()
    };
    world.settle();
    let before = shares(&world);
    assert_eq!(before.values().sum::<i64>(), 11);
    for gone in ["a", "b", "c"] {
        let mut world = World {
            works: world.works.clone(),
            binding: world.binding.clone(),
            template: world.template.clone(),
            fleet: world.fleet.clone(),
            ..World::default()
        };
        let names: Vec<_> = ["a", "b", "c", "d"]
            .into_iter()
            .filter(|name| *name != gone)
            .collect();
        world.claim = Some(among(&names));
        world.settle();
        let after = shares(&world);
        assert_eq!(after["d"], before[gone]);
        assert!(
            names
                .iter()
                .filter(|name| **name != "d")
                .all(|name| after[*name] == before[*name])
        );
    }
}
