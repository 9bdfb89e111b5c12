//! What a policy decides, and what happens when it changes.

use evenkeel_explain::explanation;
use evenkeel_planner::{
    dry_run,
    input::{Priority, Snapshot, failover::RecentlyReady},
    objects::{
        binding::{self, Claim},
        lazy,
    },
    place::preemption::Owner,
    steady,
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::policy::ActivationPreference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::{
    World, claim, cluster, cluster_with_capacity, deployment, now, placed, plan, shares, weighted,
    work_specs,
};

/// Deleting a policy must not delete the binding, and with it the workload in every member.
#[test]
fn deleting_the_policy_keeps_the_placement() {
    let mut world = placed();
    world.run_agents();
    world.settle();
    let before = world.binding.clone().unwrap();
    let works = world.works.clone();

    world.claim = None;
    world.settle();
    let binding = world.binding.clone().unwrap();
    assert_eq!(binding.spec, before.spec);
    assert_eq!(
        binding::claiming_policy(&binding),
        None,
        "another policy may take it"
    );
    let labels = binding.metadata.labels.as_ref().unwrap();
    assert!(!labels.contains_key("propagationpolicy.karmada.io/permanent-id"));
    assert_eq!(world.works, works);
    let (status, _, message) = world.condition("Scheduled");
    assert_eq!(status, "True");
    assert!(message.contains("No policy claims"), "{message}");

    // The Works follow edits of the template, but keep their clusters and replica counts.
    let template = world.template.as_mut().unwrap();
    template["metadata"]["generation"] = json!(2);
    template["spec"]["replicas"] = json!(9);
    template["spec"]["paused"] = json!(true);
    world.fleet.push(cluster("c", true, false));
    world.settle();
    let sent: Vec<_> = work_specs(&world)
        .into_iter()
        .map(|(name, spec)| (name, spec["replicas"].clone(), spec["paused"].clone()))
        .collect();
    assert_eq!(
        sent,
        [("a", json!(2), json!(true)), ("b", json!(2), json!(true))]
    );

    // A failed cluster is kept, because nothing would replace it. A terminating cluster is dropped.
    world.failover.rules.enabled = true;
    world.fleet[0] = cluster("a", false, false);
    world.settle();
    assert_eq!(world.binding.as_ref().unwrap().spec.clusters.len(), 2);
    world.fleet[0] = cluster("a", true, true);
    world.settle();
    assert_eq!(world.binding.as_ref().unwrap().spec.clusters[0].name, "b");
    assert_eq!(world.binding.as_ref().unwrap().spec.clusters.len(), 1);
}

#[test]
fn a_policy_that_comes_later_takes_a_workload_over_without_a_gap() {
    let mut world = placed();
    world.run_agents();
    world.claim = None;
    world.settle();
    let works = world.works.clone();
    let mut next = claim(&json!({}));
    next.name = "next".into();
    next.id = "p-2".into();
    world.claim = Some(next);
    let all = |world: &World| -> Vec<(String, bool)> {
        let works = world.works.iter();
        works
            .map(|(name, work)| (name.clone(), work.metadata.deletion_timestamp.is_some()))
            .collect()
    };
    while !world.step().is_empty() {
        assert_eq!(
            all(&world),
            [("a".to_owned(), false), ("b".to_owned(), false)]
        );
    }
    assert_eq!(world.works, works);
    let binding = world.binding.as_ref().unwrap();
    assert_eq!(binding::claiming_policy(binding), Some(("shop", "next")));
}

/// If the policy is deleted during a move to a cluster that just became Ready, the template must be requeued for the moment when
/// that cluster's reports count. Otherwise the old member object stays for the whole grace period.
#[test]
fn an_eviction_finishes_after_its_policy_is_deleted() {
    let only = |name: &str| {
        let named = json!({"clusterAffinity": {"clusterNames": [name]}});
        Some(claim(&named))
    };
    let mut world = World {
        template: Some(deployment(1)),
        claim: only("a"),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.claim = only("b");
    world.settle();
    world.claim = None;
    world.settle();
    assert_eq!(work_specs(&world).len(), 2);
    world.run_agents();
    let returned = RecentlyReady {
        clusters: [("b".to_owned(), 7)].into(),
        ..RecentlyReady::default()
    };
    let waits = Snapshot {
        recently_ready: returned,
        ..world.snapshot()
    };
    assert_eq!(plan(&waits, now()).requeue_after, Some(7));
    world.settle();
    assert!(world.works["a"].metadata.deletion_timestamp.is_some());
}

/// A policy that cannot be decoded after an upgrade must keep its claims.
#[test]
fn an_undecodable_policy_keeps_its_claims() {
    let mut world = placed();
    world.run_agents();
    world.settle();
    let (before, works) = (world.binding.clone().unwrap(), world.works.clone());
    world.claim = None;
    world.unread = Some("shop/everywhere".into());
    world.settle();
    let binding = world.binding.as_ref().unwrap();
    assert_eq!(binding.spec, before.spec);
    assert_eq!(
        binding.metadata, before.metadata,
        "the policy keeps its claim"
    );
    assert_eq!(world.works, works);
    let (status, reason, message) = world.condition("Scheduled");
    let found = (status.as_str(), reason.as_str());
    assert_eq!(found, ("False", "PolicyUnreadable"));
    assert!(message.contains("shop/everywhere"), "{message}");
}

#[test]
fn a_workload_belongs_to_the_groups_of_its_labels() {
    let table = [
        (json!({}), None),
        (
            json!({"affinity": {"groupByLabelKey": "app"}}),
            Some(("app=web", "")),
        ),
        (
            json!({"antiAffinity": {"groupByLabelKey": "app"}}),
            Some(("", "app=web")),
        ),
        (json!({"affinity": {"groupByLabelKey": "other"}}), None),
    ];
    for (desired, expected) in table {
        let mut world = placed();
        world.claim = Some(claim(&json!({"workloadAffinity": desired})));
        world.settle();
        let groups = &world
            .binding
            .as_ref()
            .unwrap()
            .spec
            .workload_affinity_groups;
        let groups = groups.as_ref();
        let groups = groups.map(|one| (&*one.affinity_group, &*one.anti_affinity_group));
        assert_eq!(groups, expected, "{desired}");
    }
}

#[test]
fn scheduling_waits_for_the_priority_class() {
    let mut world = World {
        template: Some(deployment(1)),
        claim: Some(claim(&json!({}))),
        priority: Priority::MissingClass("gold".into()),
        fleet: vec![cluster("a", true, false)],
        ..World::default()
    };
    world.settle();
    assert!(world.works.is_empty());
    let (status, reason, message) = world.condition("Scheduled");
    let found = (status.as_str(), reason.as_str());
    assert_eq!(found, ("False", "AwaitingPriorityClass"));
    assert!(message.contains("gold"), "{message}");
    world.priority = Priority::Value(7);
    world.settle();
    assert_eq!(world.works.len(), 1);
    let spec = &world.binding.as_ref().unwrap().spec;
    assert_eq!(spec.schedule_priority.as_ref().unwrap().priority, 7);
}

/// Each new placement and each new failure reason gets one Event, however else the fleet changes.
#[test]
fn an_event_is_recorded_when_the_decision_changes() {
    let mut world = World {
        template: Some(deployment(1)),
        claim: Some(claim(
            &json!({"clusterAffinity": {"clusterNames": ["a", "b"]}}),
        )),
        ..World::default()
    };
    world.settle();
    let message = "0/0 clusters are available: no cluster has joined.";
    assert_eq!(
        world.take_events(),
        [format!("ScheduleBindingFailed: {message}")]
    );
    world.fleet.push(cluster("c", true, false));
    world.settle();
    assert_eq!(
        world.take_events(),
        [""; 0],
        "a different cluster count causes no Event"
    );
    world.fleet.insert(0, cluster("a", true, false));
    world.settle();
    let placed = "ScheduleBindingSucceed: 2 replicas placed in 1 cluster: a (2). Not chosen: 1 cluster(s) did not match the placement cluster affinity constraint.";
    assert_eq!(world.take_events(), [placed]);
    world.fleet.push(cluster("d", true, false));
    world.run_agents();
    world.settle();
    assert_eq!(world.take_events(), [""; 0]);
}

#[test]
fn an_explanation_matches_the_decision_and_names_each_cluster_once() {
    let placement = json!({
        "clusterAffinity": {"clusterNames": ["a", "b"]},
        "topologySpreadConstraints": [
            {"maxSkew": 1, "topologyKey": "topology.evenkeel.io/cluster", "whenUnsatisfiable": "DoNotSchedule"}]});
    let mut world = World {
        template: Some(deployment(1)),
        claim: Some(claim(&placement)),
        fleet: ["a", "b", "c", "d"].map(cluster_with_capacity).into(),
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.settle();
    let snapshot = Snapshot {
        explain: true,
        ..world.snapshot()
    };
    let current = world.binding.as_ref().unwrap();
    let (desired, decision) = dry_run(&snapshot, now(), |_, _| Owner::<()>::Protected).unwrap();
    assert_eq!(desired.spec, current.spec, "the binding is up to date");
    let status = explanation::status(current, &desired, &decision, world.fleet.len());
    assert_eq!(status.scheduled, Some(true));
    let clusters: Vec<_> = status
        .clusters
        .iter()
        .map(|one| (&*one.name, one.replicas, one.running, &*one.reason))
        .collect();
    assert_eq!(
        clusters,
        [("a", 1, Some(1), "chosen"), ("b", 1, Some(1), "chosen")]
    );
    assert_eq!(status.others.len(), 1);
    assert_eq!(
        (status.others[0].count, status.others[0].names.join(",")),
        (2, "c,d".to_owned())
    );
    assert_eq!(
        status.others[0].reason,
        "did not match the placement cluster affinity constraint"
    );
    let spread = &status.constraints[0];
    assert_eq!(
        (spread.planned.skew, spread.actual.skew, spread.max_skew),
        (0, 0, 1)
    );
    let domains: Vec<_> = spread
        .domains
        .iter()
        .map(|one| (&*one.value, one.planned, one.actual))
        .collect();
    assert_eq!(domains, [("a", 1, 1), ("b", 1, 1)]);
    assert_eq!(explanation::spec(current).policy, "shop/everywhere");

    // A cluster that the placement drops is listed with the reason.
    world.fleet[1] = cluster("b", true, true);
    let snapshot = Snapshot {
        explain: true,
        ..world.snapshot()
    };
    let current = world.binding.as_ref().unwrap();
    let (desired, decision) = dry_run(&snapshot, now(), |_, _| Owner::<()>::Protected).unwrap();
    let status = explanation::status(current, &desired, &decision, world.fleet.len());
    assert_eq!(
        status.clusters[1].reason,
        "no longer chosen: it is being deleted"
    );
}

#[test]
fn a_lazy_policy_takes_effect_with_the_next_change_of_the_template() {
    let named = |name: &str, lazy: bool| {
        let mut claim = claim(&json!({"clusterAffinity": {"clusterNames": [name]}}));
        claim.spec.activation_preference = lazy.then_some(ActivationPreference::Lazy);
        claim
    };
    let mut world = World {
        template: Some(deployment(1)),
        fleet: vec![cluster("m1", true, false), cluster("m2", true, false)],
        ..World::default()
    };
    // Apply the policy as the controller does, which defers it if it is Lazy.
    let follow = |world: &mut World, policy: Claim| {
        let mut claim = policy;
        let template = TemplateInfo::of(world.template.as_ref().unwrap());
        if let Some(current) = &world.binding {
            lazy::defer(
                &mut claim,
                world.template.as_ref(),
                &template,
                current,
                &lazy::DigestKey::default(),
            );
        }
        world.claim = Some(claim);
        world.settle();
        // The old Work is deleted once the new one is healthy.
        for _ in 0..2 {
            world.run_agents();
            world.settle();
        }
        world.works.keys().cloned().collect::<Vec<_>>()
    };
    assert_eq!(
        follow(&mut world, named("m1", true)),
        ["m1"],
        "a new template is placed"
    );
    assert_eq!(
        follow(&mut world, named("m2", true)),
        ["m1"],
        "the policy edit is deferred"
    );
    world.fleet.push(cluster("m3", true, false));
    assert_eq!(
        follow(&mut world, named("m2", true)),
        ["m1"],
        "a fleet change does not activate it"
    );
    world.template.as_mut().unwrap()["metadata"]["labels"]["edit"] = json!("one");
    assert_eq!(follow(&mut world, named("m2", true)), ["m2"]);
    assert_eq!(
        follow(&mut world, named("m3", false)),
        ["m3"],
        "a policy that is not Lazy applies at once"
    );
    assert_eq!(
        follow(&mut world, named("m1", true)),
        ["m3"],
        "an edit that makes the policy Lazy is deferred"
    );
    assert_eq!(
        follow(&mut world, named("m1", false)),
        ["m1"],
        "removing Lazy applies the policy at once"
    );
}

#[test]
fn every_cluster_gets_its_share() {
    let mut template = deployment(1);
    template["spec"]["replicas"] = json!(6);
    let mut world = World {
        template: Some(template),
        claim: Some(claim(&weighted(1, 2))),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 2), ("b".to_owned(), 4)]);

    world.template.as_mut().unwrap()["spec"]["replicas"] = json!(9);
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 3), ("b".to_owned(), 6)]);
    let targets = &world.binding.as_ref().unwrap().spec.clusters;
    let targets: Vec<_> = targets
        .iter()
        .map(|target| (target.name.clone(), i64::from(target.replicas)))
        .collect();
    assert_eq!(targets, shares(&world), "the binding says the same");
}

#[test]
fn a_lazy_policy_keeps_its_priority_class_until_the_template_changes() {
    let with_class = |class: Option<&str>| {
        let mut claim = claim(&json!({}));
        claim.spec.activation_preference = Some(ActivationPreference::Lazy);
        claim.spec.schedule_priority = class.map(|name| {
            serde_json::from_value(
                json!({"priorityClassSource": "KubePriorityClass", "priorityClassName": name}),
            )
            .unwrap()
        });
        claim
    };
    for (before, after) in [
        (Some("high"), None),
        (Some("high"), Some("low")),
        (None, Some("high")),
    ] {
        let mut world = placed();
        world.claim = Some(with_class(before));
        world.priority = before.map_or(Priority::Unset, |_| Priority::Value(10));
        world.settle();
        let mut edited = deployment(2);
        edited["spec"]["replicas"] = json!(3);
        for (template, expected) in [(world.template.as_ref().unwrap(), before), (&edited, after)] {
            let (mut claim, info) = (with_class(after), TemplateInfo::of(template));
            lazy::defer(
                &mut claim,
                Some(template),
                &info,
                world.binding.as_ref().unwrap(),
                &lazy::DigestKey::default(),
            );
            assert_eq!(
                claim.spec.schedule_priority,
                with_class(expected).spec.schedule_priority
            );
        }
    }
}

#[test]
fn a_requested_rescheduling_happens_once() {
    let mut world = placed();
    let requested = "2026-01-02T03:00:00Z";
    let spec = &mut world.binding.as_mut().unwrap().spec;
    spec.reschedule_triggered_at = Some(Time(requested.parse().unwrap()));
    let claim = world.claim.take();
    world.settle();
    let is_waiting = evenkeel_planner::objects::binding::is_reschedule_requested;
    assert!(
        is_waiting(world.binding.as_ref().unwrap()),
        "no policy, no scheduling"
    );
    world.claim = claim;
    world.settle();
    let binding = world.binding.as_ref().unwrap();
    assert_eq!(
        binding.memory.rescheduled_at.unwrap().to_string(),
        requested
    );
    let snapshot = world.snapshot();
    assert!(steady::binding_after(&snapshot, &plan(&snapshot, now())).is_some());
}

#[test]
fn suspended_dispatching_is_set_on_the_work() {
    let mut world = placed();
    let mut claim = claim(&json!({}));
    claim.spec.suspension =
        serde_json::from_value(json!({"dispatchingOnClusters": {"clusterNames": ["b"]}})).unwrap();
    world.claim = Some(claim);
    world.settle();
    assert!(!world.works["a"].spec.suspend_dispatching);
    assert!(world.works["b"].spec.suspend_dispatching);
}
