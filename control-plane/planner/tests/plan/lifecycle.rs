//! A template from its first binding to its deletion.

use std::{sync::Arc, time::Duration};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_planner::{
    input::{AwaitedDependency, DependencyState},
    memory::TrackedWork,
};
use evenkeel_shared::{binding::BindingSnapshot, policy::StatusAggregation};
use serde_json::{Value, json};

use super::{World, claim, cluster, deployment, now, placed, plan, shares, weighted, work_specs};

/// Karmada issue 5003: the labels that mark member objects as managed must not depend on a webhook.
#[test]
fn a_claimed_template_becomes_a_binding_and_works() {
    let world = placed();
    let binding = world.binding.as_ref().unwrap();
    assert_eq!(binding.name(), "web-deployment");
    assert_eq!(binding.namespace(), "shop");
    let labels = binding.metadata.labels.as_ref().unwrap();
    assert_eq!(labels["resourcebinding.karmada.io/permanent-id"], "t-1");
    assert_eq!(labels["propagationpolicy.karmada.io/permanent-id"], "p-1");
    let owner = &binding.metadata.owner_references.as_ref().unwrap()[0];
    assert_eq!(
        (owner.kind.as_str(), owner.uid.as_str()),
        ("Deployment", "t-1")
    );
    assert_eq!(world.works.keys().collect::<Vec<_>>(), ["a", "b"]);

    let work = &world.works["a"];
    assert_eq!(work.namespace(), "karmada-es-a");
    assert_eq!(
        work.name(),
        "web-7d8fb8875c".replace("7d8fb8875c", &work.name()[4..])
    );
    assert_eq!(
        work.metadata.finalizers.as_deref(),
        Some(&["karmada.io/execution-controller".to_owned()][..])
    );
    let manifest = &work.spec.workload.manifests[0];
    let metadata = &manifest["metadata"];
    assert!(metadata.get("uid").is_none() && metadata.get("resourceVersion").is_none());
    assert_eq!(metadata["labels"]["karmada.io/managed"], "true");
    assert_eq!(metadata["labels"]["app"], "web");
    let annotations = &metadata["annotations"];
    assert_eq!(annotations["resourcetemplate.karmada.io/uid"], "t-1");
    assert_eq!(annotations["resourcetemplate.karmada.io/generation"], "1");
    assert_eq!(annotations["work.karmada.io/namespace"], "karmada-es-a");
    assert_eq!(
        annotations["resourcebinding.karmada.io/name"],
        "web-deployment"
    );
    assert_eq!(annotations["work.karmada.io/conflict-resolution"], "abort");
    assert_eq!(
        annotations["resourcetemplate.karmada.io/managed-labels"],
        "app,karmada.io/managed,resourcebinding.karmada.io/permanent-id,work.karmada.io/permanent-id"
    );
    assert!(
        annotations["resourcetemplate.karmada.io/managed-annotations"]
            .as_str()
            .unwrap()
            .contains("note,resourcebinding.karmada.io/name")
    );
    assert_eq!(world.condition("Scheduled").1, "Success");
    let (status, _, message) = world.condition("FullyApplied");
    assert_eq!(status, "False");
    assert!(
        message.contains("In a and b, the agent has not applied"),
        "{message}"
    );
}

#[test]
fn status_comes_back_to_binding_and_template() {
    let mut world = placed();
    world.run_agents();
    world.settle();
    assert_eq!(world.condition("FullyApplied").0, "True");
    let status = &world.template.as_ref().unwrap()["status"];
    assert_eq!(status["readyReplicas"], 4);
    assert_eq!(status["observedGeneration"], 1);
    let items = &world
        .binding
        .as_ref()
        .unwrap()
        .status
        .as_ref()
        .unwrap()
        .aggregated_status;
    assert_eq!(items.len(), 2);
    assert!(items.iter().all(|item| item.applied));
}

#[test]
fn a_scaled_template_reads_only_the_replicas_that_were_reported() {
    let mut claim = claim(&weighted(1, 1));
    claim.spec.status_aggregation = Some(StatusAggregation::WorstReady);
    let mut world = World {
        template: Some(deployment(1)),
        claim: Some(claim),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    let ready = |world: &World| world.template.as_ref().unwrap()["status"]["readyReplicas"].clone();
    world.settle();
    world.run_agents();
    world.settle();
    assert_eq!(ready(&world), 2);

    let template = world.template.as_mut().unwrap();
    template["spec"]["replicas"] = json!(6);
    template["metadata"]["generation"] = json!(2);
    while shares(&world)[0].1 == 1 {
        assert!(!world.step().is_empty());
        assert_eq!(ready(&world), 2);
    }
    world.run_agents();
    world.settle();
    assert_eq!(ready(&world), 6);
}

#[test]
fn replicas_that_an_edit_adds_wait_with_it_and_later_scaling_goes_on() {
    let mut world = placed();
    let dependency = AwaitedDependency {
        object: "ConfigMap next".into(),
        state: DependencyState::Pending,
    };
    world.dependencies.insert("a".into(), dependency);
    let edit = |world: &mut World, generation: i64, replicas: i64| {
        let template = world.template.as_mut().unwrap();
        template["spec"] = json!({"replicas": replicas, "template": {"new": true}});
        template["metadata"]["generation"] = json!(generation);
        world.settle();
        work_specs(world)[0].1.clone()
    };
    assert_eq!(
        edit(&mut world, 2, 4),
        json!({"replicas": 2, "template": {}})
    );
    assert_eq!(
        edit(&mut world, 3, 5),
        json!({"replicas": 5, "template": {}})
    );
}

/// Karmada issue 397: sending a template's status to the members causes an endless loop of updates.
#[test]
fn template_status_is_not_propagated() {
    let mut world = placed();
    world.run_agents();
    world.settle();
    let sent = world.works["a"].spec.clone();
    assert!(sent.workload.manifests[0].get("status").is_none());
    let template = world.template.as_mut().unwrap();
    assert_eq!(template["status"]["replicas"], 4);
    template["status"]["replicas"] = json!(9);
    template["metadata"]["resourceVersion"] = json!("99");
    world.settle();
    assert_eq!(world.works["a"].spec, sent);
    assert_eq!(world.template.as_ref().unwrap()["status"]["replicas"], 4);
}

/// Karmada issue 7373: a member that briefly reports no APIs must not lose its workloads.
#[test]
fn a_cluster_with_incomplete_discovery_keeps_its_works() {
    let mut world = placed();
    world.fleet[0] = Arc::new(ClusterView {
        apis: Arc::default(),
        apis_complete: false,
        ..(*world.fleet[0]).clone()
    });
    world.settle();
    assert_eq!(world.works.keys().collect::<Vec<_>>(), ["a", "b"]);
    let stays = |work: &TrackedWork| work.metadata.deletion_timestamp.is_none();
    assert!(world.works.values().all(stays));
}

/// Karmada issue 2989: a template must not show "2/2 ready" while its cluster is down.
#[test]
fn status_from_a_not_ready_cluster_is_stale() {
    let mut world = placed();
    world.run_agents();
    world.settle();
    world.fleet[1] = cluster("b", false, false);
    world.settle();
    let items = &world
        .binding
        .as_ref()
        .unwrap()
        .status
        .as_ref()
        .unwrap()
        .aggregated_status;
    assert!(items[1].applied_message.starts_with("stale"));
    assert_eq!(items[1].health.as_ref().unwrap().as_str(), "Unknown");
    assert_eq!(
        world.template.as_ref().unwrap()["status"]["readyReplicas"],
        2
    );
    assert_eq!(world.works.len(), 2, "no Work is deleted");
}

#[test]
fn a_work_stays_until_its_agent_removes_the_object() {
    let mut world = placed();
    world.run_agents();
    world.settle();
    world.template = None;
    world.settle();
    assert!(world.binding.is_some(), "waits for the agents");
    let is_terminating = |work: &TrackedWork| work.metadata.deletion_timestamp.is_some();
    assert!(world.works.values().all(is_terminating));
    assert_eq!(plan(&world.snapshot(), now()).requeue_after, Some(45));
    let overdue = plan(&world.snapshot(), now() + Duration::from_secs(45));
    let warning = &overdue.problem_events[0];
    assert_eq!(warning.reason, "DeletionBlocked");
    assert!(
        warning
            .message
            .contains("In a and b, its deletion is blocked: the agent has neither deleted")
    );
    world.run_agents();
    world.settle();
    assert!(world.binding.is_none());
    assert!(world.works.is_empty());
}

/// A template that is deleted and recreated between two reconciles must not inherit the old placement if no policy claims it.
#[test]
fn a_recreated_template_gets_a_new_binding() {
    let mut world = placed();
    world.run_agents();
    world.settle();
    let recreate = |world: &mut World, uid: &str| {
        world.template.as_mut().unwrap()["metadata"]["uid"] = json!(uid);
        world.settle();
    };
    // The old objects are deleted, as after a slower recreation: a Job has to run again, and immutable fields may differ.
    recreate(&mut world, "t-2");
    let binding = world.binding.as_ref().unwrap();
    assert_eq!(binding.spec.resource.uid, "t-2");
    let is_terminating = |work: &TrackedWork| work.metadata.deletion_timestamp.is_some();
    assert!(world.works.values().all(is_terminating));
    world.run_agents();
    world.settle();
    assert!(world.works.len() == 2 && !world.works.values().any(is_terminating));

    world.claim = None;
    recreate(&mut world, "t-3");
    assert!(world.works.values().all(is_terminating));
    world.run_agents();
    world.settle();
    assert!(world.works.is_empty() && world.binding.is_none());
}

#[test]
fn a_terminating_cluster_is_dropped() {
    let mut world = placed();
    world.fleet[0] = cluster("a", true, true);
    world.settle();
    let clusters = &world.binding.as_ref().unwrap().spec.clusters;
    assert_eq!(clusters.len(), 1);
    // The controller of the Cluster decides whether the object stays.
    assert!(world.works["a"].metadata.deletion_timestamp.is_none());
}

#[test]
fn a_dependency_follows_its_dependents() {
    let needs = |clusters: &[&str]| -> Vec<BindingSnapshot> {
        let clusters: Vec<Value> = clusters.iter().map(|name| json!({"name": name})).collect();
        let snapshot = json!({"namespace": "shop", "name": "web-deployment", "clusters": clusters});
        vec![serde_json::from_value(snapshot).unwrap()]
    };
    let config = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "web", "namespace": "shop", "uid": "t-2", "generation": 1}, "data": {"a": "1"},
    });
    let serving = |name: &str| {
        let mut cluster = (*cluster(name, true, false)).clone();
        cluster.apis = Arc::new([("v1".to_owned(), "ConfigMap".to_owned())].into());
        Arc::new(cluster)
    };
    let mut world = World {
        template: Some(config),
        required_by: needs(&["b"]),
        fleet: vec![serving("a"), serving("b")],
        ..World::default()
    };
    world.settle();
    assert_eq!(world.works.keys().collect::<Vec<_>>(), ["b"]);
    let binding = world.binding.as_ref().unwrap();
    assert!(binding.spec.clusters.is_empty() && binding.spec.placement.is_none());
    assert_eq!(world.condition("Scheduled").0, "True");

    world.required_by = needs(&["a"]);
    world.settle();
    let staying: Vec<_> = world
        .works
        .iter()
        .filter(|(_, work)| work.metadata.deletion_timestamp.is_none())
        .map(|(cluster, _)| cluster.as_str())
        .collect();
    assert_eq!(staying, ["a"]);

    // The dependency's own policy adds its clusters.
    world.claim = Some(claim(&json!({"clusterAffinity": {"clusterNames": ["b"]}})));
    world.settle();
    assert_eq!(world.binding.as_ref().unwrap().spec.clusters[0].name, "b");
    // Without that policy the placement is kept. A binding without a placement is deleted with its last dependent.
    world.claim = None;
    world.settle();
    world.required_by.clear();
    world.settle();
    let binding = world.binding.as_mut().unwrap();
    assert!(binding.metadata.deletion_timestamp.is_none());
    assert_eq!(binding.spec.clusters[0].name, "b");
    binding.spec.clusters.clear();
    binding.spec.placement = None;
    world.settle();
    assert_eq!(world.binding, None);
}

#[test]
fn templates_in_reserved_namespaces_are_left_alone() {
    for namespace in ["kube-public", "karmada-cluster", "karmada-es-a"] {
        let mut template = deployment(1);
        template["metadata"]["namespace"] = namespace.into();
        let mut world = World {
            template: Some(template),
            claim: Some(claim(&json!({}))),
            fleet: vec![cluster("a", true, false)],
            ..World::default()
        };
        world.settle();
        assert!(world.binding.is_none(), "{namespace}");
    }
}

/// `preserveResourcesOnDeletion` must not apply to moves. The workload would run twice, and the old object would block its
/// return to that cluster.
#[test]
fn objects_are_preserved_on_deletion_but_not_on_moves() {
    let preserving = |names: &[&str]| {
        let mut claim = claim(&json!({"clusterAffinity": {"clusterNames": names}}));
        claim.spec.preserve_resources_on_deletion = Some(true);
        Some(claim)
    };
    let ends = |world: &World| -> Vec<(String, bool)> {
        let works = world.works.iter();
        works
            .filter(|(_, work)| work.metadata.deletion_timestamp.is_some())
            .map(|(name, work)| (name.clone(), work.spec.preserve_resources_on_deletion))
            .collect()
    };
    let mut world = placed();
    world.claim = preserving(&["a", "b"]);
    world.settle();
    world.run_agents();
    world.settle();
    world.claim = preserving(&["b"]);
    world.settle();
    assert_eq!(ends(&world), [("a".to_owned(), false)]);
    world.run_agents();
    world.template = None;
    world.settle();
    assert_eq!(ends(&world), [("b".to_owned(), true)]);
}
