//! Tests the planner against a model of the API server, by applying plans until one is empty.

mod moves;
mod preemption;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_placement::fleet::{ClusterView, Resources};
use evenkeel_propagation::{
    binding,
    binding::Claim,
    explain,
    failover::{FailoverState, observed::RecentlyReady},
    lazy, overrides,
    plan::{
        Action, PlannedAction, Priority, Snapshot, dry_run, interpret::MoveInputs, place, plan,
        plan_with, steady, twins,
    },
    quota::Quotas,
    template::TemplateInfo,
};
use evenkeel_shared::{
    binding::{BindingSnapshot, ResourceBinding},
    policy::ActivationPreference,
    work::Work,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use proptest::prelude::*;
use serde_json::{Value, json};

fn now() -> Timestamp {
    "2026-01-02T03:04:05Z".parse().unwrap()
}

fn cluster(name: &str, ready: bool, terminating: bool) -> Arc<ClusterView> {
    Arc::new(ClusterView {
        name: name.into(),
        ready,
        terminating,
        apis: Arc::new([("apps/v1".to_owned(), "Deployment".to_owned())].into()),
        apis_complete: true,
        ..ClusterView::default()
    })
}

/// Returns a Ready cluster with capacity for ten pods.
fn cluster_with_capacity(name: &str) -> Arc<ClusterView> {
    let summary = serde_json::from_value(json!({"allocatable": {"pods": "10"}})).unwrap();
    let resources = Resources::new(Arc::default(), &summary);
    Arc::new(ClusterView {
        resources: Some(Arc::new(resources)),
        ..(*cluster(name, true, false)).clone()
    })
}

fn deployment(generation: i64) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "shop", "uid": "t-1", "generation": generation,
            "resourceVersion": "7", "labels": {"app": "web"}, "annotations": {"note": "x"}},
        "spec": {"replicas": 2, "template": {}},
    })
}

fn claim(placement: &Value) -> Claim {
    Claim {
        status_aggregation: None,
        rollout_strategy: None,
        namespace: "shop".into(),
        name: "everywhere".into(),
        id: "p-1".into(),
        spec: serde_json::from_value(json!({"placement": placement})).unwrap(),
    }
}

/// Checks that a plan with abbreviated twins stands for the same Works as one without.
fn assert_twins_are_whole_works(snapshot: &Snapshot<'_>, steps: &[PlannedAction]) {
    let created = |steps: &[PlannedAction]| {
        let (mut works, mut whole) = (BTreeMap::new(), Work::default());
        for step in steps {
            if let Action::CreateWork { cluster, work } = &step.action {
                if twins::is_abbreviated(work) {
                    twins::set_identity(&mut whole, work.namespace(), twins::id(work));
                } else {
                    whole = work.clone();
                }
                works.insert(cluster.clone(), whole.clone());
            }
        }
        works
    };
    let inputs = MoveInputs {
        abbreviates_twins: true,
        ..MoveInputs::default()
    };
    let Ok(abbreviated) = plan_with(snapshot, inputs, now(), |snapshot, template| {
        Ok::<_, std::convert::Infallible>(place(snapshot, template))
    });
    assert_eq!(created(&abbreviated.steps), created(steps));
}

/// The part of the API server that propagation talks to.
#[derive(Default)]
struct World {
    template: Option<Value>,
    claim: Option<Claim>,
    unread: Option<String>,
    awaited: Vec<String>,
    required_by: Vec<BindingSnapshot>,
    binding: Option<ResourceBinding>,
    works: BTreeMap<String, Work>,
    overrides: Vec<Arc<overrides::Policy>>,
    fleet: Vec<Arc<ClusterView>>,
    failover: FailoverState,
    priority: Priority,
    quotas: Quotas,
    events: Vec<String>,
}

impl World {
    fn snapshot(&self) -> Snapshot<'_> {
        Snapshot {
            template: self.template.as_ref(),
            claim: self.claim.clone(),
            undecodable_policy: self.unread.clone(),
            missing_overrides: self.awaited.clone(),
            required_by: self.required_by.clone(),
            binding: self.binding.clone(),
            works: self.works.clone(),
            overrides: self.overrides.clone(),
            fleet: &self.fleet,
            failover: self.failover,
            priority: self.priority.clone(),
            quotas: self.quotas.clone(),
            ..Snapshot::default()
        }
    }

    fn step(&mut self) -> Vec<Action> {
        let snapshot = self.snapshot();
        let plan = plan(&snapshot, now());
        let is_steady = steady::binding_after(&snapshot, &plan).is_some();
        assert_twins_are_whole_works(&snapshot, &plan.steps);
        let news = plan.scheduling_event.iter();
        let news: Vec<_> = news
            .map(|one| format!("{}: {}", one.reason(), one.message))
            .collect();
        self.events.extend(news);
        let actions = plan
            .steps
            .into_iter()
            .map(|step| {
                assert!(!step.reason.is_empty());
                step.action
            })
            .collect::<Vec<_>>();
        for action in actions.clone() {
            self.apply(action);
        }
        if is_steady {
            self.assert_steady();
        }
        actions
    }

    /// Checks that no plan has to follow, and that the next reports need only their own planner.
    fn assert_steady(&self) {
        assert_eq!(plan(&self.snapshot(), now()).steps, []);
        let mut next = Self {
            works: self.works.clone(),
            ..Self::default()
        };
        next.run_agents();
        let snapshot = Snapshot {
            works: next.works,
            ..self.snapshot()
        };
        let aggregated =
            steady::plan_reports(&snapshot, now()).expect("the reports show no problem");
        assert_eq!(aggregated.steps, plan(&snapshot, now()).steps);
    }

    fn apply(&mut self, action: Action) {
        match action {
            Action::CreateBinding(mut binding) => {
                assert!(self.binding.is_none());
                let empty =
                    |map: &Option<BTreeMap<_, _>>| map.as_ref().is_some_and(BTreeMap::is_empty);
                assert!(!empty(&binding.metadata.annotations) && !empty(&binding.metadata.labels));
                binding.metadata.generation = Some(1);
                self.binding = Some(binding);
            }
            Action::UpdateBinding(mut binding) => {
                let old = self.binding.as_ref().expect("it exists");
                if old.spec != binding.spec {
                    binding.metadata.generation = old.metadata.generation.map(|n| n + 1);
                }
                let done = binding.metadata.deletion_timestamp.is_some()
                    && binding
                        .metadata
                        .finalizers
                        .as_ref()
                        .is_none_or(Vec::is_empty);
                self.binding = (!done).then_some(binding);
            }
            Action::UpdateBindingStatus(binding) => {
                self.binding.as_mut().expect("it exists").status = binding.status;
            }
            Action::DeleteBinding => {
                let binding = self.binding.as_mut().expect("it exists");
                binding.metadata.deletion_timestamp = Some(Time(now()));
            }
            Action::CreateWork { cluster, mut work } => {
                work.metadata.generation = Some(1);
                assert!(self.works.insert(cluster, work).is_none());
            }
            Action::UpdateWork { cluster, mut work } => {
                let old = self.works.get(&cluster).expect("it exists");
                work.status.clone_from(&old.status);
                self.works.insert(cluster, work);
            }
            Action::DeleteWork { cluster } => {
                let work = self.works.get_mut(&cluster).expect("it exists");
                work.metadata.deletion_timestamp = Some(Time(now()));
            }
            Action::UpdateTemplateStatus(template) => self.template = Some(template),
            Action::WriteRollout { .. } | Action::DeleteRollout | Action::DeleteSnapshot(_) => {
                panic!("a rollout without a strategy")
            }
            Action::MarkTemplate(patch) => {
                for field in ["labels", "annotations"] {
                    for (key, value) in patch["metadata"][field].as_object().into_iter().flatten() {
                        self.template.as_mut().expect("it exists")["metadata"][field][key] =
                            value.clone();
                    }
                }
            }
        }
    }

    /// Returns the scheduling Events since the last call.
    fn take_events(&mut self) -> Vec<String> {
        std::mem::take(&mut self.events)
    }

    /// Applies plans until one is empty.
    fn settle(&mut self) {
        for _ in 0..20 {
            if self.step().is_empty() {
                return;
            }
        }
        panic!("the planner does not converge: {:?}", self.step());
    }

    /// Simulates the agents: removes terminating Works, and reports all others as applied and healthy.
    fn run_agents(&mut self) {
        self.works
            .retain(|_, work| work.metadata.deletion_timestamp.is_none());
        for work in self.works.values_mut() {
            let manifest = &work.spec.workload.manifests[0];
            let replicas = manifest["spec"]["replicas"].as_i64().unwrap_or(0);
            let annotations = &manifest["metadata"]["annotations"];
            let generation = annotations["resourcetemplate.karmada.io/generation"].as_str();
            let generation: i64 = generation.unwrap_or("1").parse().unwrap();
            work.status = serde_json::from_value(json!({
                "conditions": [{"type": "Applied", "status": "True", "reason": "AppliedSuccessful",
                    "message": "", "lastTransitionTime": "2026-01-02T03:04:05Z"}],
                "manifestStatuses": [{"identifier": {"ordinal": 0, "version": "v1", "kind": "Deployment", "name": "web"},
                    "health": "Healthy",
                    "status": {"replicas": replicas, "readyReplicas": replicas, "availableReplicas": replicas,
                        "generation": 1, "observedGeneration": 1, "resourceTemplateGeneration": generation}}],
            }))
            .unwrap();
        }
    }

    fn condition(&self, type_: &str) -> (String, String, String) {
        let status = self.binding.as_ref().unwrap().status.as_ref().unwrap();
        let condition = status
            .conditions
            .iter()
            .find(|condition| condition.type_ == type_)
            .unwrap();
        (
            condition.status.clone(),
            condition.reason.clone(),
            condition.message.clone(),
        )
    }
}

fn placed() -> World {
    let mut world = World {
        template: Some(deployment(1)),
        claim: Some(claim(&json!({}))),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    world.settle();
    world
}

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
        message.contains("a (waiting for the agent to report a status)"),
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
    let stays = |work: &Work| work.metadata.deletion_timestamp.is_none();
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
    let is_terminating = |work: &Work| work.metadata.deletion_timestamp.is_some();
    assert!(world.works.values().all(is_terminating));
    assert_eq!(plan(&world.snapshot(), now()).requeue_after, Some(45));
    let overdue = plan(&world.snapshot(), now() + Duration::from_secs(45));
    let warning = &overdue.problem_events[0];
    assert_eq!(warning.reason, "DeletionBlocked");
    assert!(warning.message.contains("a (the agent has neither deleted"));
    world.run_agents();
    world.settle();
    assert!(world.binding.is_none());
    assert!(world.works.is_empty());
}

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
    assert!(world.works["a"].metadata.deletion_timestamp.is_some());
    assert_eq!(world.binding.as_ref().unwrap().spec.clusters.len(), 1);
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
    let is_terminating = |work: &Work| work.metadata.deletion_timestamp.is_some();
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
fn a_terminating_cluster_is_dropped() {
    let mut world = placed();
    world.fleet[0] = cluster("a", true, true);
    world.settle();
    let clusters = &world.binding.as_ref().unwrap().spec.clusters;
    assert_eq!(clusters.len(), 1);
    assert!(world.works["a"].metadata.deletion_timestamp.is_some());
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
    let (desired, decision) = dry_run(&snapshot, now()).unwrap();
    assert_eq!(desired.spec, current.spec, "the binding is up to date");
    let status = explain::status(current, &desired, &decision, world.fleet.len());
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
    assert_eq!(explain::spec(current).policy, "shop/everywhere");

    // A cluster that the placement drops is listed with the reason.
    world.fleet[1] = cluster("b", true, true);
    let snapshot = Snapshot {
        explain: true,
        ..world.snapshot()
    };
    let current = world.binding.as_ref().unwrap();
    let (desired, decision) = dry_run(&snapshot, now()).unwrap();
    let status = explain::status(current, &desired, &decision, world.fleet.len());
    assert_eq!(
        status.clusters[1].reason,
        "no longer chosen: it is being deleted"
    );
}

#[test]
fn scheduling_waits_for_dependent_overrides() {
    let mut world = World {
        template: Some(deployment(1)),
        claim: Some(claim(&json!({}))),
        awaited: vec!["registry".into()],
        fleet: vec![cluster("m1", true, false)],
        ..World::default()
    };
    world.settle();
    let (status, reason, message) = world.condition("Scheduled");
    assert_eq!(
        (status.as_str(), reason.as_str()),
        ("False", "AwaitingOverrides")
    );
    assert!(message.contains("registry"), "{message}");
    assert!(world.works.is_empty());
    world.awaited.clear();
    world.settle();
    assert_eq!(world.works.len(), 1);
    assert_eq!(world.condition("Scheduled").0, "True");
    // Existing Works stay when a dependent override policy is deleted.
    world.awaited = vec!["registry".into()];
    world.fleet.push(cluster("m2", true, false));
    world.settle();
    assert!(world.works.keys().eq(["m1"]));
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
            lazy::defer(&mut claim, world.template.as_ref(), &template, current);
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

fn work_specs(world: &World) -> Vec<(&str, &Value)> {
    world
        .works
        .iter()
        .map(|(cluster, work)| {
            let spec = &work.spec.workload.manifests[0]["spec"];
            (cluster.as_str(), spec)
        })
        .collect()
}

/// Returns a placement that divides the replicas over `a` and `b` by these weights.
fn weighted(a: i64, b: i64) -> Value {
    json!({"replicaScheduling": {
        "replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted",
        "weightPreference": {"staticWeightList": [
            {"targetCluster": {"clusterNames": ["a"]}, "weight": a},
            {"targetCluster": {"clusterNames": ["b"]}, "weight": b}]}}})
}

/// Returns the replica count of each Work, by cluster.
fn shares(world: &World) -> Vec<(String, i64)> {
    let share =
        |(name, spec): (&str, &Value)| (name.to_owned(), spec["replicas"].as_i64().unwrap());
    work_specs(world).into_iter().map(share).collect()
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

/// An agent of 0.1.0 can apply a Job only once, so an upgrade must not rewrite the Work of a Job that runs.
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

#[test]
fn override_policies_apply_per_cluster() {
    let policy = |operation: &str, path: &str| {
        let spec = json!({"overrideRules": [{
            "targetCluster": {"clusterNames": ["b"]},
            "overriders": {"plaintext": [{"path": path, "operator": operation, "value": 7}]},
        }]});
        Arc::new(overrides::Policy {
            namespace: "shop".into(),
            name: "differ".into(),
            decode_error: None,
            limited_to: None,
            spec: serde_json::from_value(spec).unwrap(),
        })
    };
    let mut world = placed();
    world.overrides = vec![policy("replace", "/spec/replicas")];
    world.settle();
    let replicas = |world: &World| -> Vec<i64> {
        let copies = work_specs(world).into_iter();
        copies
            .map(|(_, spec)| spec["replicas"].as_i64().unwrap())
            .collect()
    };
    assert_eq!(replicas(&world), [2, 7]);
    let note = "policy.karmada.io/applied-overrides";
    let annotations =
        |world: &World, cluster: &str| world.works[cluster].metadata.annotations.clone().unwrap();
    assert!(annotations(&world, "b")[note].contains(r#""policyName":"differ""#));
    assert!(!annotations(&world, "a").contains_key(note));

    // A failing policy changes no Work, and the condition names it.
    world.overrides = vec![policy("replace", "/spec/missing")];
    world.settle();
    assert_eq!(replicas(&world), [2, 7]);
    let (status, _, message) = world.condition("FullyApplied");
    assert_eq!(status, "False");
    assert!(
        message.contains("override policy shop/differ: path"),
        "{message}"
    );

    world.overrides.clear();
    world.settle();
    assert_eq!(replicas(&world), [2, 2]);
    assert!(!annotations(&world, "b").contains_key(note));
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
            );
            assert_eq!(
                claim.spec.schedule_priority,
                with_class(expected).spec.schedule_priority
            );
        }
    }
}

/// An override policy that cannot be decoded must not count as deleted, which would revert its overrides.
#[test]
fn an_undecodable_override_policy_freezes_the_works() {
    let mut world = placed();
    let works = world.works.clone();
    let broken = json!({"metadata": {"namespace": "shop", "name": "differ"},
        "spec": {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}], "overrideRules": 7}});
    let policy = overrides::Policy::decode("shop", "differ", broken.to_string().as_bytes());
    assert_eq!(policy.spec.resource_selectors[0].kind, "Deployment");
    world.overrides = vec![Arc::new(policy)];
    world.template = Some(deployment(2));
    world.settle();
    assert_eq!(world.works, works);
    let (_, _, message) = world.condition("FullyApplied");
    assert!(
        message.contains("override policy shop/differ: failed to decode"),
        "{message}"
    );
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
fn a_requested_rescheduling_happens_once() {
    let mut world = placed();
    let requested = "2026-01-02T03:00:00Z";
    let spec = &mut world.binding.as_mut().unwrap().spec;
    spec.reschedule_triggered_at = Some(Time(requested.parse().unwrap()));
    world.settle();
    let binding = world.binding.as_ref().unwrap();
    let annotations = binding.metadata.annotations.as_ref().unwrap();
    assert_eq!(
        annotations["placement.evenkeel.io/rescheduled-at"],
        requested
    );
    let snapshot = world.snapshot();
    assert!(steady::binding_after(&snapshot, &plan(&snapshot, now())).is_some());
}

#[test]
fn templates_in_reserved_namespaces_are_left_alone() {
    for namespace in ["kube-system", "karmada-cluster", "karmada-es-a"] {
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

#[derive(Clone, Debug)]
enum Change {
    Template(Option<i64>),
    Claim(Option<u8>),
    Cluster {
        index: usize,
        state: Option<(bool, bool)>,
    },
    Agents,
    Steps(u8),
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        proptest::option::of(1_i64..4).prop_map(Change::Template),
        proptest::option::of(0_u8..4).prop_map(Change::Claim),
        (
            0_usize..3,
            proptest::option::of((any::<bool>(), any::<bool>()))
        )
            .prop_map(|(index, state)| Change::Cluster { index, state }),
        Just(Change::Agents),
        (1_u8..4).prop_map(Change::Steps),
    ]
}

proptest! {
    /// After any sequence of changes the planner converges, and the Works are exactly those of the target clusters and of the
    /// clusters with an eviction task.
    #[test]
    fn the_planner_converges_on_the_works_of_the_decision(
        changes in proptest::collection::vec(change(), 1..30),
    ) {
        const NAMES: [&str; 3] = ["a", "b", "c"];
        let mut states = [Some((true, false)); 3];
        let mut world = placed();
        for change in changes {
            match change {
                Change::Template(generation) => world.template = generation.map(deployment),
                Change::Claim(which) => {
                    world.claim = which.map(|which| claim(&match which {
                        0 => json!({}),
                        1 => json!({"clusterAffinity": {"clusterNames": ["a", "c"]}}),
                        2 => json!({"clusterAffinity": {"clusterNames": ["nowhere"]}}),
                        _ => json!({"replicaScheduling": {"replicaSchedulingType": "Divided"}}),
                    }));
                }
                Change::Cluster { index, state } => states[index] = state,
                Change::Agents => world.run_agents(),
                Change::Steps(count) => {
                    for _ in 0..count {
                        world.step();
                    }
                }
            }
            world.fleet = NAMES
                .iter()
                .zip(states)
                .filter_map(|(name, state)| {
                    let (ready, terminating) = state?;
                    Some(cluster(name, ready, terminating))
                })
                .collect();
        }
        // Let the agents report and remove Works until nothing changes.
        for _ in 0..4 {
            world.settle();
            world.run_agents();
        }
        world.settle();
        prop_assert!(world.step().is_empty());
        let works = world.works.keys().cloned().collect::<Vec<_>>();
        match &world.binding {
            None => {
                prop_assert!(works.is_empty());
                prop_assert!(world.template.is_none() || world.claim.is_none());
            }
            Some(binding) => {
                let mut decided = binding
                    .spec
                    .clusters
                    .iter()
                    .map(|target| target.name.clone())
                    .collect::<Vec<_>>();
                // A dropped cluster keeps its Work until all targets are healthy or the grace period expires.
                let tasks = &binding.spec.graceful_eviction_tasks;
                let is_ready = |name: &String| {
                    let mut clusters = world.fleet.iter();
                    clusters.any(|cluster| cluster.name == *name && cluster.ready)
                };
                let replaced = !decided.is_empty() && decided.iter().all(is_ready);
                prop_assert!(tasks.is_empty() || !replaced);
                decided.extend(tasks.iter().map(|task| task.from_cluster.clone()));
                decided.sort();
                prop_assert_eq!(works, decided);
            }
        }
    }
}
