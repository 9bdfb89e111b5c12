//! A fleet in simulated time with Deployments that share a ConfigMap. The planner is the real one. The store, the agents and the
//! health monitor are models, and the control plane can be killed between any two writes.
//!
//! An image or a configuration that starts with `bad` never becomes healthy.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_control_plane_clusters::cluster_health::conditions;
use evenkeel_control_plane_common::cache::readiness::Ready;
use evenkeel_interpreter::Interpreter;
use evenkeel_placement::fleet::{ClusterView, Resources};
use evenkeel_planner::{
    input::{
        Snapshot,
        failover::{FailoverRules, FailoverState, GateState, RecentlyReady},
        rollouts::{Dependency, Dependent, Rollout, RolloutInputs},
    },
    memory::{TrackedBinding, TrackedRollout, TrackedWork},
    objects::{
        binding::{Claim, targets},
        quota::Quotas,
        restriction::Restrictions,
    },
    output::Action,
};
use evenkeel_render::{
    content::Content,
    overrides::{self, render_inputs::RenderInputs},
};
use evenkeel_shared::{
    binding::{BindingSnapshot, TargetCluster},
    rollout::{RevisionObject, RolloutSnapshot, StageApproval, StagedRolloutStatus},
    well_known,
    work::{Health, WorkStatus},
};
use evenkeel_stages::strategy::Strategy;
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::Taint, apimachinery::pkg::apis::meta::v1::Time};
use serde_json::{Value, json};

use crate::planner::plan;

/// The seconds without a heartbeat after which a cluster is not Ready.
pub const GRACE: u64 = 20;
/// The seconds that pods need to become healthy.
pub const START: u64 = 10;
/// The seconds for which a killed control plane is down.
const DOWN: u64 = 15;
pub const WEB: &str = "web";
pub const CONFIG: &str = "config";

/// A template with everything that the control plane stores for it.
#[derive(Default)]
pub struct Template {
    pub object: Value,
    pub claim: Option<Claim>,
    pub overrides: Vec<Arc<overrides::Policy>>,
    pub binding: Option<TrackedBinding>,
    pub works: BTreeMap<String, TrackedWork>,
    pub rollout: Option<TrackedRollout>,
    pub snapshots: BTreeMap<String, RolloutSnapshot>,
}

#[derive(Default)]
pub struct Member {
    pub ring: String,
    pub dead_until: u64,
    /// A finalizer holds deleted objects until this time.
    pub finalizing_until: u64,
    /// The workloads are unhealthy here until this time, whatever they run.
    pub broken_until: u64,
    /// The applied manifests, each with the time from which its pods run.
    objects: BTreeMap<String, (Value, u64)>,
    last_heartbeat: u64,
    pub ready: bool,
    ready_since: u64,
    taints: Vec<Taint>,
}

/// A write that gave a cluster another image or configuration.
pub struct Delivery {
    pub cluster: String,
    pub from: Option<String>,
    pub to: String,
}

pub struct World {
    pub now: u64,
    pub members: BTreeMap<String, Member>,
    pub templates: BTreeMap<String, Template>,
    pub strategy: Option<Value>,
    pub restrictions: Restrictions,
    pub quotas: Quotas,
    /// The control plane is killed after this many more writes.
    pub dies_after: Option<u32>,
    pub down_until: u64,
    pub deliveries: Vec<Delivery>,
    /// The reasons of the rollouts' events.
    pub events: Vec<&'static str>,
    pub writes: usize,
    is_dirty: bool,
    requeue_at: Option<u64>,
    log: Vec<String>,
}

/// Returns the image of a Deployment, or the value in the ConfigMap.
pub fn version(manifest: &Value) -> &str {
    let image = manifest["spec"]["template"]["spec"]["containers"][0]["image"].as_str();
    image.or(manifest["data"]["value"].as_str()).unwrap()
}

fn manifest(work: &TrackedWork) -> &Value {
    &work.spec.workload.manifests[0]
}

impl World {
    /// Starts a fleet with one member for each ring, `m0` and so on, and `web` at `v1` in it. `policy` is the spec of its policy.
    pub fn new(rings: &[&str], strategy: Value, policy: &Value) -> Self {
        let members = rings.iter().enumerate().map(|(index, ring)| {
            (
                format!("m{index}"),
                Member {
                    ring: (*ring).to_owned(),
                    ..Member::default()
                },
            )
        });
        let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CONFIG, "namespace": "shop", "uid": CONFIG},
            "data": {"value": "c1"}});
        let mut world = Self {
            now: 0,
            members: members.collect(),
            templates: [(
                CONFIG.to_owned(),
                Template {
                    object: config,
                    ..Template::default()
                },
            )]
            .into(),
            strategy: Some(strategy),
            restrictions: Restrictions::default(),
            quotas: Quotas::default(),
            dies_after: None,
            down_until: 0,
            deliveries: Vec::new(),
            events: Vec::new(),
            writes: 0,
            is_dirty: true,
            requeue_at: None,
            log: Vec::new(),
        };
        world.run(GRACE + 2);
        world.add_workload(WEB, policy);
        world
    }

    pub fn add_workload(&mut self, name: &str, policy: &Value) {
        let object = json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": name, "namespace": "shop", "uid": name, "generation": 1},
            "spec": {"replicas": 12, "template": {"spec": {"containers": [{"name": "app", "image": "v1"}]}}}});
        let mut claim = Claim {
            namespace: "shop".into(),
            name: "p".into(),
            id: "p".into(),
            spec: serde_json::from_value(policy.clone()).unwrap(),
            // Nobody here declares a cluster out of service.
            fencing: Some(evenkeel_shared::moves::Fencing::Timeout),
        };
        claim.spec.propagate_deps = true;
        claim.spec.rollout_strategy_name = "staged".into();
        self.templates.insert(
            name.to_owned(),
            Template {
                object,
                claim: Some(claim),
                ..Template::default()
            },
        );
        self.touch();
        self.run(START + 2);
        self.deliveries.clear();
    }

    /// Enqueues all templates, as a watch event does.
    pub fn touch(&mut self) {
        self.is_dirty = true;
    }

    pub fn template(&mut self, name: &str) -> &mut Template {
        self.touch();
        self.templates.get_mut(name).unwrap()
    }

    pub fn member(&mut self, name: &str) -> &mut Member {
        self.members.get_mut(name).unwrap()
    }

    /// Sets a field of a template.
    pub fn edit(&mut self, name: &str, pointer: &str, value: impl Into<Value>) {
        let value = value.into();
        self.note(format!("{name}{pointer} = {value}"));
        let object = &mut self.template(name).object;
        *object.pointer_mut(pointer).unwrap() = value;
        if let Some(generation) = object["metadata"]["generation"].as_i64() {
            object["metadata"]["generation"] = (generation + 1).into();
        }
    }

    pub fn set_image(&mut self, image: &str) {
        self.edit(WEB, "/spec/template/spec/containers/0/image", image);
    }

    pub fn set_config(&mut self, value: &str) {
        self.edit(CONFIG, "/data/value", value);
    }

    pub fn approve(&mut self, name: &str, stage: &str) {
        self.note(format!("{name} is approved for {stage}"));
        let status = self
            .template(name)
            .rollout
            .as_mut()
            .unwrap()
            .status
            .as_mut()
            .unwrap();
        status.approvals.push(StageApproval {
            stage: stage.to_owned(),
            user: "alice".to_owned(),
            time: None,
        });
    }

    pub fn status_of(&self, name: &str) -> &StagedRolloutStatus {
        self.templates[name]
            .rollout
            .as_ref()
            .unwrap()
            .status
            .as_ref()
            .unwrap()
    }

    pub fn status(&self) -> &StagedRolloutStatus {
        self.status_of(WEB)
    }

    pub fn phase(&self) -> &str {
        self.status().phase.as_ref().unwrap().as_str()
    }

    /// Returns the version in a template's Work for each member, or `-`, separated by spaces.
    pub fn versions(&self, name: &str) -> String {
        let works = self
            .members
            .keys()
            .map(|cluster| self.templates[name].works.get(cluster));
        works
            .map(|work| work.map_or("-", |work| version(manifest(work))))
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Returns the image and the configuration of `web` in a member, if its pods are really healthy.
    pub fn running_in(&self, cluster: &str) -> Option<[&str; 2]> {
        let member = &self.members[cluster];
        (self.now >= member.dead_until && self.is_healthy(member, WEB))
            .then(|| [WEB, CONFIG].map(|name| version(&member.objects[name].0)))
    }

    /// Returns the image and the configuration of `web` in a dead member that still counts as Ready, if it was last reported healthy.
    pub fn last_reported_in(&self, cluster: &str) -> Option<[&str; 2]> {
        let (member, status) = (
            &self.members[cluster],
            self.templates[WEB].works.get(cluster)?.status.as_ref()?,
        );
        (self.now < member.dead_until && member.ready && is_reported_healthy(status))
            .then(|| [WEB, CONFIG].map(|name| version(&member.objects[name].0)))
    }

    /// Returns whether pods fail for a cause, which an agent reports as `Degraded`. Pods that are still starting have none.
    fn is_failing(&self, member: &Member, name: &str) -> bool {
        let is_bad = |name: &str| {
            (member.objects.get(name)).is_none_or(|(object, _)| version(object).starts_with("bad"))
        };
        !self.is_healthy(member, name)
            && (is_bad(name) || is_bad(CONFIG) || self.now < member.broken_until)
    }

    fn is_healthy(&self, member: &Member, name: &str) -> bool {
        let is_good = |name: &str| {
            member.objects.get(name).is_some_and(|(object, from)| {
                self.now >= *from && !version(object).starts_with("bad")
            })
        };
        let is_stopped =
            (member.objects.get(name)).is_some_and(|(one, _)| one["spec"]["replicas"] == 0);
        name == CONFIG
            || is_stopped
            || (is_good(name) && is_good(CONFIG) && self.now >= member.broken_until)
    }

    pub fn note(&mut self, what: impl AsRef<str>) {
        self.log.push(format!("{:5} {}", self.now, what.as_ref()));
    }

    /// Fails the test with the log unless `holds`.
    #[track_caller]
    pub fn check(&self, holds: bool, what: impl FnOnce() -> String) {
        assert!(
            holds,
            "at {}s: {}\n  {}",
            self.now,
            what(),
            self.log.join("\n  ")
        );
    }

    fn wall(&self) -> Timestamp {
        Timestamp::from_second(1_700_000_000 + i64::try_from(self.now).unwrap()).unwrap()
    }

    pub fn is_up(&self) -> bool {
        self.now >= self.down_until
    }

    pub fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.tick();
        }
    }

    /// Runs until a condition holds, and returns the seconds that it took.
    #[track_caller]
    pub fn run_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> u64 {
        let started = self.now;
        while !holds(self) {
            self.check(self.now < started + 3000, || {
                format!("timed out waiting until {what}")
            });
            self.tick();
        }
        self.now - started
    }

    pub fn tick(&mut self) {
        self.now += 1;
        if !self.is_up() {
            return;
        }
        self.is_dirty |= self.now == self.down_until;
        for cluster in self.members.keys().cloned().collect::<Vec<_>>() {
            if self.now >= self.members[&cluster].dead_until {
                self.sync_agent(&cluster);
            }
            self.monitor(&cluster);
        }
        if self.is_dirty || self.requeue_at.is_some_and(|at| at <= self.now) {
            self.reconcile_all();
        }
    }

    fn sync_agent(&mut self, cluster: &str) {
        let (now, member) = (self.now, self.members.get_mut(cluster).unwrap());
        member.last_heartbeat = now;
        for (name, template) in &mut self.templates {
            let Some(work) = template.works.get(cluster) else {
                continue;
            };
            if work.metadata.deletion_timestamp.is_some() {
                if now < member.finalizing_until {
                    continue;
                }
                template.works.remove(cluster);
                member.objects.remove(name);
                self.is_dirty = true;
                continue;
            }
            if work.spec.suspend_dispatching && name == CONFIG {
                continue;
            }
            let (new, old) = (manifest(work), member.objects.get(name));
            let keeps_pods = |(old, _): &&(Value, u64)| {
                version(old) == version(new)
                    && old["spec"]["replicas"].as_i64() >= new["spec"]["replicas"].as_i64()
            };
            let from = old.filter(keeps_pods).map_or(
                if name == CONFIG { now } else { now + START },
                |(_, from)| *from,
            );
            if old.is_none_or(|(old, _)| old != new) {
                member.objects.insert(name.clone(), (new.clone(), from));
            }
        }
        for name in self.templates.keys().cloned().collect::<Vec<_>>() {
            let is_healthy = self.is_healthy(&self.members[cluster], &name);
            let is_failing = self.is_failing(&self.members[cluster], &name);
            let Some(work) = self
                .templates
                .get_mut(&name)
                .unwrap()
                .works
                .get_mut(cluster)
            else {
                continue;
            };
            let reported = work.status.as_ref().map(|status| {
                (
                    status.conditions[0].observed_generation,
                    is_reported_healthy(status),
                    status.conditions.len() > 1,
                )
            });
            if reported == Some((work.metadata.generation, is_healthy, is_failing))
                || (work.spec.suspend_dispatching && name == CONFIG)
            {
                continue;
            }
            let condition = |type_: &str, message: &str| {
                json!({"type": type_, "status": "True", "reason": type_, "message": message,
                    "observedGeneration": work.metadata.generation, "lastTransitionTime": "2026-01-02T03:04:05Z"})
            };
            let degraded = is_failing.then(|| condition("Degraded", "ImagePullBackOff"));
            let (object, replicas) = (manifest(work), &manifest(work)["spec"]["replicas"]);
            let generation: i64 = object["metadata"]["annotations"]
                [well_known::TEMPLATE_GENERATION_ANNOTATION]
                .as_str()
                .unwrap()
                .parse()
                .unwrap();
            let status = json!({"replicas": replicas, "updatedReplicas": replicas, "resourceTemplateGeneration": generation,
                "conditions": [{"type": "Available", "status": "True"}],
                "availableReplicas": if is_healthy { replicas.clone() } else { 0.into() }});
            work.status = serde_json::from_value(json!({
                "conditions": std::iter::once(condition("Applied", "")).chain(degraded).collect::<Vec<_>>(),
                "manifestStatuses": [{"health": if is_healthy { "Healthy" } else { "Unhealthy" }, "status": status}],
            }))
            .unwrap();
            self.is_dirty = true;
        }
    }

    fn monitor(&mut self, cluster: &str) {
        let (now, wall, member) = (
            self.now,
            self.wall(),
            self.members.get_mut(cluster).unwrap(),
        );
        let ready = now
            - member
                .last_heartbeat
                .max(if member.ready { self.down_until } else { 0 })
            < GRACE;
        if ready != member.ready {
            (member.ready, member.ready_since, self.is_dirty) = (ready, now, true);
            let taints = conditions::taints(
                &member.taints,
                if ready { Ready::True } else { Ready::Unknown },
                true,
                wall,
            );
            member.taints = taints.unwrap_or(member.taints.clone());
            self.note(format!("{cluster} is ready: {ready}"));
        }
    }

    fn fleet(&self) -> Vec<Arc<ClusterView>> {
        let summary =
            serde_json::from_value(json!({"allocatable": {"pods": "1000", "cpu": "100"}})).unwrap();
        let view = |(name, member): (&String, &Member)| ClusterView {
            name: name.clone(),
            labels: [("ring".to_owned(), member.ring.clone())].into(),
            ready: member.ready,
            taints: member.taints.clone(),
            apis: Arc::new(
                [("apps/v1", "Deployment"), ("v1", "ConfigMap")]
                    .map(|(version, kind)| (version.to_owned(), kind.to_owned()))
                    .into(),
            ),
            resources: Some(Arc::new(Resources::new(Arc::default(), &summary))),
            ..ClusterView::default()
        };
        self.members.iter().map(view).map(Arc::new).collect()
    }

    fn reconcile_all(&mut self) {
        let fleet = self.fleet();
        for _ in 0..30 {
            let before = self.writes;
            self.requeue_at = None;
            for name in self.templates.keys().cloned().collect::<Vec<_>>() {
                if self.reconcile(&name, &fleet).is_none() {
                    self.down_until = self.now + DOWN;
                    return self.note("the control plane dies between two writes");
                }
            }
            if self.writes == before {
                self.is_dirty = false;
                return;
            }
        }
        self.check(false, || "the planner does not converge".to_owned());
    }

    fn rollout_of(&self, template: &Template) -> Rollout {
        let strategy = self.strategy.as_ref().map(|spec| {
            Arc::new(Strategy::new(
                &serde_json::from_value(spec.clone()).unwrap(),
            ))
        });
        let snapshots = template
            .snapshots
            .iter()
            .map(|(name, snapshot)| (name.clone(), Content::from_snapshot(snapshot.clone())));
        Rollout {
            stored: template.rollout.clone(),
            strategy,
            snapshots: snapshots.collect(),
        }
    }

    /// Returns the inputs that connect the workloads and the ConfigMap.
    fn links(&self, name: &str) -> (RolloutInputs, Vec<BindingSnapshot>) {
        let mut inputs = RolloutInputs {
            own: self.rollout_of(&self.templates[name]),
            ..RolloutInputs::default()
        };
        let (config, mut required_by) = (&self.templates[CONFIG], Vec::new());
        if name != CONFIG {
            inputs.dependencies.push(Dependency {
                reference: RevisionObject {
                    kind: "ConfigMap".into(),
                    namespace: "shop".into(),
                    name: CONFIG.into(),
                    ..RevisionObject::default()
                },
                content: Some(Content::of(
                    &config.object,
                    &RenderInputs::default(),
                    &Interpreter::default(),
                    &config.overrides,
                )),
                works: config.works.clone(),
                is_shared: self.templates.len() > 2,
                targets: config.works.keys().cloned().collect(),
                is_addition: false,
            });
            return (inputs, required_by);
        }
        for (name, workload) in self.templates.iter().filter(|(name, _)| *name != CONFIG) {
            let Some(binding) = &workload.binding else {
                continue;
            };
            let mut clusters: std::collections::BTreeSet<_> = targets(&binding.spec)
                .into_iter()
                .map(str::to_owned)
                .collect();
            clusters.extend(workload.works.keys().cloned());
            let required = clusters.iter().map(|name| TargetCluster {
                name: name.clone(),
                ..TargetCluster::default()
            });
            required_by.push(BindingSnapshot {
                namespace: "shop".into(),
                name: name.clone(),
                clusters: required.collect(),
            });
            inputs.dependents.push(Dependent {
                rollout: self.rollout_of(workload),
                clusters,
                placement: binding.spec.placement.clone(),
                has_dropped: false,
            });
        }
        (inputs, required_by)
    }

    /// Runs one reconcile. Returns `None` if the control plane was killed.
    fn reconcile(&mut self, name: &str, fleet: &[Arc<ClusterView>]) -> Option<()> {
        let left = |since: u64| {
            i64::try_from((since + GRACE).saturating_sub(self.now))
                .ok()
                .filter(|left| *left > 0)
        };
        let recent = self.members.iter().filter(|(_, member)| member.ready);
        let (template, (rollout, required_by)) = (&self.templates[name], self.links(name));
        let mut snapshot = Snapshot {
            template: Some(&template.object),
            claim: template.claim.clone(),
            binding: template.binding.clone(),
            works: template.works.clone(),
            overrides: template.overrides.clone(),
            restrictions: self.restrictions.clone(),
            quotas: self.quotas.clone(),
            required_by,
            rollout,
            fleet,
            failover: FailoverState {
                rules: FailoverRules {
                    enabled: true,
                    toleration: 60,
                    timeout: 120,
                    rebalance: None,
                },
                gate: GateState::Open,
            },
            recently_ready: RecentlyReady {
                all: left(self.down_until),
                clusters: recent
                    .filter_map(|(name, member)| Some((name.clone(), left(member.ready_since)?)))
                    .collect(),
            },
            ..Snapshot::default()
        };
        let others = self.templates.iter().filter(|(other, _)| *other != name);
        snapshot.neighbours = others
            .filter_map(|(_, other)| Some(other.rollout.clone()?.object.into()))
            .collect();
        let plan = plan(&snapshot, self.wall());
        let next = plan
            .requeue_after
            .map(|seconds| self.now + seconds.max(1).unsigned_abs());
        self.requeue_at = self.requeue_at.into_iter().chain(next).min();
        // The writes of a plan are concurrent, so either order must be safe.
        let mut steps = plan.steps;
        if self.now.is_multiple_of(2) {
            steps.reverse();
        }
        for step in steps {
            self.apply(name, step.action)?;
        }
        self.events.extend(
            plan.rollout_events
                .iter()
                .map(|recorded| recorded.event.reason),
        );
        Some(())
    }

    fn count_write(&mut self) -> Option<()> {
        if let Some(left) = self.dies_after.take() {
            self.dies_after = Some(left.checked_sub(1)?);
        }
        self.writes += 1;
        Some(())
    }

    fn apply(&mut self, name: &str, action: Action) -> Option<()> {
        self.count_write()?;
        let (wall, template) = (self.wall(), self.templates.get_mut(name).unwrap());
        match action {
            Action::CreateBinding(binding) | Action::UpdateBinding(binding) => {
                template.binding = Some(binding);
            }
            Action::UpdateBindingStatus(binding) => {
                template.binding.as_mut().unwrap().status = binding.object.status;
            }
            Action::DeleteBinding => template.binding = None,
            Action::CreateWork { cluster, mut work } | Action::UpdateWork { cluster, mut work } => {
                let old = template.works.get(&cluster);
                let generation = old.and_then(|old| old.metadata.generation).unwrap_or(0);
                work.metadata.generation =
                    Some(generation + i64::from(old.is_none_or(|old| old.spec != work.spec)));
                work.status = old.and_then(|old| old.status.clone());
                let (from, to) = (
                    old.map(|old| version(manifest(old)).to_owned()),
                    version(manifest(&work)).to_owned(),
                );
                template.works.insert(cluster.clone(), work);
                if from.as_ref() != Some(&to) {
                    self.note(format!("{cluster} gets {name} {to}"));
                    self.deliveries.push(Delivery { cluster, from, to });
                }
            }
            Action::DeleteWork { cluster, .. } => {
                template
                    .works
                    .get_mut(&cluster)
                    .unwrap()
                    .metadata
                    .deletion_timestamp = Some(Time(wall));
            }
            Action::UpdateTemplateStatus(object) => template.object = object,
            Action::MarkTemplate(patch) => {
                for field in ["labels", "annotations"] {
                    for (key, value) in patch["metadata"][field].as_object().into_iter().flatten() {
                        template.object["metadata"][field][key] = value.clone();
                    }
                }
            }
            Action::WriteRollout { rollout, snapshots } => {
                for mut snapshot in snapshots {
                    snapshot.metadata.resource_version = Some(self.writes.to_string());
                    self.templates
                        .get_mut(name)
                        .unwrap()
                        .snapshots
                        .insert(snapshot.name().to_owned(), snapshot);
                    self.count_write()?;
                }
                let status = rollout.status.as_ref().unwrap();
                let clusters = status.clusters.iter().map(|one| {
                    format!(
                        "{}:{}:{}",
                        one.name,
                        one.revision,
                        one.state.as_ref().unwrap()
                    )
                });
                self.note(format!(
                    "{name} {} {:?} {:?} {}",
                    status.revision,
                    status.phase,
                    clusters.collect::<Vec<_>>(),
                    status.message
                ));
                self.templates.get_mut(name).unwrap().rollout = Some(rollout);
            }
            Action::DeleteRollout => template.rollout = None,
            Action::DeleteSnapshot(name) => drop(template.snapshots.remove(&name)),
        }
        Some(())
    }
}

fn is_reported_healthy(status: &WorkStatus) -> bool {
    status.manifest_statuses[0].health == Some(Health::Healthy)
}
