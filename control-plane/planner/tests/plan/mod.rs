//! Tests the planner against a model of the API server, by applying plans until one is empty.

mod convergence;
mod copies;
mod entry;
mod jobs;
mod lifecycle;
mod moves;
mod overriding;
mod pending_pods;
mod policies;
mod preemption;
mod quotas;
mod refused_deletions;
mod reservations;
mod warm_up;

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::fleet::{ClusterView, Resources};
use evenkeel_planner::{
    input::{
        AwaitedDependency, Priority, Snapshot,
        failover::{FailoverState, RecentlyReady},
        rollouts::RolloutInputs,
    },
    memory::{TrackedBinding, TrackedWork},
    objects::{binding::Claim, quota::Quotas},
    output::Action,
    steady,
};
use evenkeel_render::{content::Content, overrides};
use evenkeel_shared::binding::BindingSnapshot;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use self::entry::plan;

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
        fencing: None,
        namespace: "shop".into(),
        name: "everywhere".into(),
        id: "p-1".into(),
        spec: serde_json::from_value(json!({"placement": placement})).unwrap(),
    }
}

/// The part of the API server that propagation talks to.
#[derive(Default)]
struct World {
    template: Option<Value>,
    claim: Option<Claim>,
    unread: Option<String>,
    awaited: Vec<String>,
    dependencies: BTreeMap<String, AwaitedDependency>,
    required_by: Vec<BindingSnapshot>,
    binding: Option<TrackedBinding>,
    works: BTreeMap<String, TrackedWork>,
    overrides: Vec<Arc<overrides::Policy>>,
    fleet: Vec<Arc<ClusterView>>,
    failover: FailoverState,
    recently_ready: RecentlyReady,
    priority: Priority,
    quotas: Quotas,
    rollout: RolloutInputs,
    events: Vec<String>,
}

impl World {
    fn snapshot(&self) -> Snapshot<'_> {
        Snapshot {
            template: self.template.as_ref(),
            claim: self.claim.clone(),
            undecodable_policy: self.unread.clone(),
            missing_overrides: self.awaited.clone(),
            awaited_dependencies: self.dependencies.clone(),
            required_by: self.required_by.clone(),
            binding: self.binding.clone(),
            works: self.works.clone(),
            overrides: self.overrides.clone(),
            fleet: &self.fleet,
            failover: self.failover,
            recently_ready: self.recently_ready.clone(),
            priority: self.priority.clone(),
            quotas: self.quotas.clone(),
            rollout: self.rollout.clone(),
            ..Snapshot::default()
        }
    }

    fn step(&mut self) -> Vec<Action> {
        let snapshot = self.snapshot();
        let plan = plan(&snapshot, now());
        let is_steady = steady::binding_after(&snapshot, &plan).is_some();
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
        self.assert_new_works_are_whole(&actions);
        if is_steady {
            self.assert_steady();
        }
        actions
    }

    /// An existing Work is rendered by itself, so the next plan would correct a twin that differs.
    fn assert_new_works_are_whole(&self, actions: &[Action]) {
        let is_new = |name: &str| {
            actions.iter().any(
                |action| matches!(action, Action::CreateWork { cluster, .. } if cluster == name),
            )
        };
        // A Work that takes back a copy is no twin, and the next plan goes on with its move.
        for step in plan(&self.snapshot(), now()).steps {
            if let Action::UpdateWork { cluster, work } = step.action
                && is_new(&cluster)
                && !work.memory.is_successor
            {
                assert_eq!(work, self.works[&cluster]);
            }
        }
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
                self.binding.as_mut().expect("it exists").status = binding.object.status;
            }
            Action::DeleteBinding => {
                let binding = self.binding.as_mut().expect("it exists");
                binding.metadata.deletion_timestamp = Some(Time(now()));
            }
            Action::CreateWork { cluster, mut work } => {
                work.metadata.generation = Some(1);
                let replaced = self.works.insert(cluster, work);
                assert!(replaced.is_none_or(|old| old.metadata.deletion_timestamp.is_some()));
            }
            Action::UpdateWork { cluster, mut work } => {
                let old = self.works.get(&cluster).expect("it exists");
                work.status.clone_from(&old.status);
                self.works.insert(cluster, work);
            }
            Action::DeleteWork { cluster, .. } => {
                let work = self.works.get_mut(&cluster).expect("it exists");
                work.metadata.deletion_timestamp = Some(Time(now()));
            }
            Action::UpdateTemplateStatus(template) => self.template = Some(template),
            Action::WriteRollout { rollout, snapshots } if rollout.status.is_none() => {
                for snapshot in snapshots {
                    self.rollout
                        .own
                        .snapshots
                        .insert(snapshot.name().to_owned(), Content::from_snapshot(snapshot));
                }
            }
            Action::DeleteSnapshot(name) => drop(self.rollout.own.snapshots.remove(&name)),
            Action::WriteRollout { .. } | Action::DeleteRollout => {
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
        // The controller of a deleted Cluster removes its Works.
        for cluster in self.fleet.iter().filter(|cluster| cluster.terminating) {
            self.works.remove(&cluster.name);
        }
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
