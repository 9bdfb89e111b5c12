//! What counts as serving in the reports of copies that are not ordinary Deployments.

use std::sync::Arc;

use evenkeel_shared::{moves::DESIRED_REPLICAS_FIELD, work::Health};
use serde_json::{Value, json};

use super::{World, claim, cluster, deployment, shares, weighted};

fn template(api_version: &str, kind: &str, spec: Value) -> Value {
    let mut template = deployment(1);
    (template["apiVersion"], template["kind"]) = (api_version.into(), kind.into());
    template["spec"] = spec;
    template
}

/// Runs a template in `a`, which reports `status`.
fn running(template: Value, status: &Value) -> World {
    let api = ["apiVersion", "kind"].map(|field| template[field].as_str().unwrap().to_owned());
    let mut world = World {
        template: Some(template),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    for view in &mut world.fleet {
        Arc::make_mut(view).apis = Arc::new([api.clone().into()].into());
    }
    place_in(&mut world, "a");
    report(&mut world, &[("a", status)]);
    world
}

fn place_in(world: &mut World, name: &str) {
    world.claim = Some(claim(&json!({"clusterAffinity": {"clusterNames": [name]}})));
    world.settle();
}

/// Reports all Works as applied and healthy, and those of some clusters with a status.
fn report(world: &mut World, statuses: &[(&str, &Value)]) {
    world.run_agents();
    for (cluster, status) in statuses {
        let work = world.works.get_mut(*cluster).unwrap();
        work.status.as_mut().unwrap().manifest_statuses[0].status = Some((*status).clone());
    }
    world.settle();
}

fn is_kept(world: &World) -> bool {
    world.works["a"].metadata.deletion_timestamp.is_none()
}

#[test]
fn a_replacement_without_a_ready_pod_does_not_serve() {
    let table = [
        (
            template("batch/v1", "Job", json!({"parallelism": 1, "template": {}})),
            json!({"active": 1, "ready": 1}),
            json!({"active": 1, "ready": 0}),
        ),
        (
            template("example.com/v1", "Cache", json!({"replicas": 3})),
            json!({"replicas": 3, "readyReplicas": 3}),
            json!({"replicas": 3}),
        ),
    ];
    for (template, serving, starting) in table {
        let mut world = running(template, &serving);
        place_in(&mut world, "b");
        report(&mut world, &[("a", &serving), ("b", &starting)]);
        assert!(is_kept(&world), "{starting}");
        report(&mut world, &[("a", &serving), ("b", &serving)]);
        assert!(!is_kept(&world), "{serving}");
    }
}

#[test]
fn a_replacement_starts_at_the_size_to_which_a_member_has_scaled_from_zero() {
    let spec = json!({"replicas": 0, "template": {}});
    let status = json!({"replicas": 5, "availableReplicas": 5, DESIRED_REPLICAS_FIELD: 5});
    let mut world = running(template("apps/v1", "Deployment", spec), &status);
    place_in(&mut world, "b");
    assert_eq!(shares(&world), [("a".to_owned(), 0), ("b".to_owned(), 5)]);
}

#[test]
fn claims_are_retained_until_the_status_shows_that_the_last_pod_has_ended() {
    let policy = json!({"whenScaled": "Delete"});
    let spec =
        json!({"replicas": 3, "template": {}, "persistentVolumeClaimRetentionPolicy": policy});
    let status = |pods: i64, ready: i64| json!({"replicas": pods, "readyReplicas": ready, "availableReplicas": ready});
    let mut world = running(template("apps/v1", "StatefulSet", spec), &status(3, 3));
    world.claim = Some(claim(&weighted(2, 1)));
    world.settle();
    let table = [
        (1, 2, "Retain"),
        (1, 2, "Retain"),
        (2, 1, "Retain"),
        (2, 2, "Delete"),
    ];
    for (ready, observed, expected) in table {
        let mut status = status(2, ready);
        (status["generation"], status["observedGeneration"]) = (2.into(), observed.into());
        report(&mut world, &[("a", &status)]);
        let spec = &world.works["a"].spec.workload.manifests[0]["spec"];
        assert_eq!(
            spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"],
            expected
        );
    }
}

#[test]
fn the_finished_part_of_a_job_waits_for_no_replacement() {
    let job = template("batch/v1", "Job", json!({"parallelism": 1, "template": {}}));
    let running_status = json!({"active": 1, "ready": 1});
    let mut world = running(job, &running_status);
    world
        .fleet
        .push(Arc::new(evenkeel_placement::fleet::ClusterView {
            name: "c".into(),
            ..(*world.fleet[0]).clone()
        }));
    let both = |first: &str| {
        Some(claim(
            &json!({"clusterAffinity": {"clusterNames": [first, "b"]}}),
        ))
    };
    world.claim = both("a");
    world.settle();
    let done = json!({"succeeded": 1, "conditions": [{"type": "Complete", "status": "True"}]});
    report(&mut world, &[("a", &done), ("b", &running_status)]);
    world.claim = both("c");
    world.settle();
    assert!(!is_kept(&world) && !world.works.contains_key("c"));
}

#[test]
fn a_deployment_is_not_available_without_a_ready_cluster() {
    let conditions = json!([{"type": "Available", "status": "True"}]);
    let status = json!({"replicas": 2, "availableReplicas": 2, "conditions": conditions});
    let mut world = running(deployment(1), &status);
    let available = |world: &World| {
        world.template.as_ref().unwrap()["status"]["conditions"][0]["status"].clone()
    };
    assert_eq!(available(&world), "True");
    Arc::make_mut(&mut world.fleet[0]).ready = false;
    world.settle();
    assert_ne!(available(&world), "True");
}

#[test]
fn replicas_that_wait_for_a_purge_are_missing_in_the_status() {
    for next in [&["b", "c"][..], &["b"]] {
        let divided = |names: &[&str]| {
            let mut claim = claim(&json!({"clusterAffinity": {"clusterNames": names},
                "replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}}));
            claim.spec.failover =
                serde_json::from_value(json!({"cluster": {"purgeMode": "Directly"}})).unwrap();
            claim.spec.status_aggregation = serde_json::from_value(json!("Worst")).unwrap();
            Some(claim)
        };
        let mut world = World {
            template: Some(deployment(1)),
            claim: divided(&["a", "b"]),
            fleet: ["a", "b", "c"]
                .map(|name| cluster(name, true, false))
                .into(),
            ..World::default()
        };
        let ready =
            |world: &World| world.template.as_ref().unwrap()["status"]["readyReplicas"].clone();
        world.settle();
        report(&mut world, &[]);
        assert_eq!(ready(&world), 2);
        world.claim = divided(next);
        world.settle();
        assert_eq!(ready(&world), 1, "{next:?}");
    }
}

#[test]
fn only_a_shrink_within_the_decrease_of_the_template_deletes_claims() {
    for (replicas, expected) in [(4, "Retain"), (3, "Retain"), (2, "Delete")] {
        let policy = json!({"whenScaled": "Delete"});
        let spec =
            json!({"replicas": 4, "template": {}, "persistentVolumeClaimRetentionPolicy": policy});
        let status = json!({"replicas": 4, "readyReplicas": 4, "availableReplicas": 4});
        let mut world = running(template("apps/v1", "StatefulSet", spec), &status);
        // The receiver has its replicas already, and the Work of the source is behind the template.
        let behind = world.works["a"].clone();
        let template = world.template.as_mut().unwrap();
        (
            template["spec"]["replicas"],
            template["metadata"]["generation"],
        ) = (replicas.into(), 2.into());
        world.claim = Some(claim(&weighted(1, 1)));
        for _ in 0..3 {
            world.settle();
            world.run_agents();
        }
        let share = evenkeel_render::work::replicas(&world.works["a"]).unwrap();
        let mut stale = world.works["a"].clone();
        (stale.spec, stale.metadata.annotations) =
            (behind.object.spec, behind.object.metadata.annotations);
        stale.status = behind.object.status;
        stale.memory = behind.memory;
        stale.spec.workload.manifests[0]["spec"]["replicas"] = (share + 2).into();
        world.works.insert("a".to_owned(), stale);
        world.settle();
        let spec = &world.works["a"].spec.workload.manifests[0]["spec"];
        assert_eq!(
            spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"], expected,
            "{replicas}"
        );
    }
}

#[test]
fn the_size_of_an_autoscaled_copy_is_inferred_for_karmadas_agent() {
    let status = json!({"replicas": 6, "updatedReplicas": 6, "availableReplicas": 5});
    let mut world = running(deployment(1), &status);
    place_in(&mut world, "b");
    assert_eq!(shares(&world), [("a".to_owned(), 2), ("b".to_owned(), 5)]);
}

#[test]
fn the_replicas_that_an_autoscaler_desires_are_not_its_own() {
    let status = json!({"desiredReplicas": 3});
    let autoscaler = template("autoscaling/v2", "HorizontalPodAutoscaler", json!({}));
    let mut world = running(autoscaler, &status);
    place_in(&mut world, "b");
    report(&mut world, &[("a", &status), ("b", &status)]);
    assert!(!is_kept(&world));
}

/// Returns whether application failover counts the copy in `a` as unavailable, while that in `b` reports `other`.
fn is_unavailable(template: Value, (status, health): (&Value, Health), other: &Value) -> bool {
    let mut world = running(template, other);
    let mut both = claim(&json!({}));
    both.spec.failover = serde_json::from_value(
        json!({"application": {"decisionConditions": {"tolerationSeconds": 60}}}),
    )
    .unwrap();
    (world.claim, world.failover.rules.enabled) = (Some(both), true);
    world.settle();
    report(&mut world, &[("a", status), ("b", other)]);
    let reported = world.works.get_mut("a").unwrap().status.as_mut().unwrap();
    reported.manifest_statuses[0].health = Some(health);
    world.settle();
    !world.binding.unwrap().memory.moves.timers.is_empty()
}

#[test]
fn a_custom_resource_that_omits_its_ready_count_is_unavailable() {
    let cache = template("example.com/v1", "Cache", json!({"replicas": 3}));
    let ready = json!({"replicas": 3, "conditions": [{"type": "Ready", "status": "True"}]});
    assert!(!is_unavailable(
        cache.clone(),
        (&ready, Health::Healthy),
        &json!({"replicas": 3, "readyReplicas": 3})
    ));
    let serving = json!({"replicas": 3, "readyReplicas": 3});
    assert!(is_unavailable(
        cache,
        (&json!({"replicas": 3}), Health::Healthy),
        &serving
    ));
}

#[test]
fn a_stateful_set_that_keeps_its_old_pods_is_not_being_updated() {
    let status = json!({"replicas": 3, "availableReplicas": 2, "updatedReplicas": 1, "currentRevision": "a", "updateRevision": "b"});
    let table = [
        (json!({"type": "OnDelete"}), true),
        (json!({"rollingUpdate": {"partition": 2}}), true),
        (json!({"rollingUpdate": {"partition": 1}}), false),
    ];
    for (strategy, expected) in table {
        let set = template(
            "apps/v1",
            "StatefulSet",
            json!({"replicas": 3, "template": {}, "updateStrategy": strategy}),
        );
        let serving = json!({"replicas": 3, "availableReplicas": 3});
        assert_eq!(
            is_unavailable(set, (&status, Health::Unhealthy), &serving),
            expected,
            "{strategy}"
        );
    }
}

#[test]
fn the_last_pod_of_a_rolling_update_does_not_make_a_deployment_unavailable() {
    for (reason, expected) in [
        ("ReplicaSetUpdated", false),
        ("NewReplicaSetAvailable", true),
    ] {
        let conditions = json!([{"type": "Available", "status": "True"}, {"type": "Progressing", "status": "True", "reason": reason}]);
        let status = json!({"replicas": 7, "updatedReplicas": 7, "availableReplicas": 6, "conditions": conditions});
        let web = template(
            "apps/v1",
            "Deployment",
            json!({"replicas": 7, "template": {}}),
        );
        let serving = json!({"replicas": 7, "updatedReplicas": 7, "availableReplicas": 7});
        assert_eq!(
            is_unavailable(web, (&status, Health::Unhealthy), &serving),
            expected,
            "{reason}"
        );
    }
}
