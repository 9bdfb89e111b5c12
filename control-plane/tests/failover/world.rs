//! A fleet in simulated time, with members that fail and a control plane that can be killed between any two writes. The planner
//! is the real one. The store, the agents and the health monitor are models.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_control_plane_clusters::cluster_health::conditions;
use evenkeel_control_plane_common::cache::readiness::Ready;
use evenkeel_placement::fleet::{ClusterView, Resources};
use evenkeel_planner::{
    eviction_limiter::{EvictionLimiter, MIN_READY_PERCENT, is_below_threshold},
    input::{
        Snapshot,
        failover::{FailoverRules, FailoverState, GateState, RecentlyReady},
    },
    memory::{self, TrackedBinding, TrackedWork},
    objects::binding::Claim,
    output::{Action, EvictionEvent, Plan, Transition},
};
use evenkeel_shared::{
    cluster::ResourceSummary,
    policy::{PropagationSpec, PurgeMode},
    well_known,
    work::WorkStatus,
};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::Taint, apimachinery::pkg::apis::meta::v1::Time};
use serde_json::{Value, json};

use crate::planner::plan;

/// The seconds without a heartbeat after which a cluster's Ready condition is Unknown.
pub const GRACE: u64 = 40;
/// The seconds that a member object needs to become healthy after it is applied.
pub const START: u64 = 15;
/// The maximum delay of a report, in seconds.
pub const MAX_REPORT_DELAY: u64 = 20;
pub const RULES: FailoverRules = FailoverRules {
    enabled: true,
    toleration: 60,
    timeout: 600,
    rebalance: Some(40),
};

/// A label that every member has, with one of two values.
pub const ROW: &str = "example.io/row";

/// The workload in one member cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemberObject {
    replicas: i64,
    generation: i64,
    /// The time from which the object is healthy.
    healthy_at: u64,
}

/// A member and its agent.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub dead_until: u64,
    pub partitioned_until: u64,
    /// The application is unhealthy in this member until this time.
    pub broken_until: u64,
    /// The replicas that are reported as available while the application is unhealthy.
    pub still_available: i64,
    object: Option<MemberObject>,
    /// The last time at which the workload was really healthy, regardless of reports.
    healthy: Option<u64>,
    sent: Option<(MemberObject, bool)>,
    // The control plane's view of the member.
    last_heartbeat: u64,
    ready: bool,
    pub ready_since: u64,
    pub taints: Vec<Taint>,
}

impl Member {
    fn serves(&self, now: u64) -> bool {
        let broken = now < self.dead_until.max(self.broken_until);
        self.object.is_some_and(|object| now >= object.healthy_at) && !broken
    }
}

pub struct World {
    pub now: u64,
    pub members: Vec<Member>,
    pub template: Value,
    pub claim: Claim,
    pub binding: Option<TrackedBinding>,
    pub works: BTreeMap<String, TrackedWork>,
    pub moves: Vec<EvictionEvent>,
    pub rules: FailoverRules,
    /// The delay of the agents' reports, in seconds.
    pub report_delay: u64,
    /// The control plane is down until this time.
    pub down_until: u64,
    /// The offset of the control plane's clock, in seconds.
    pub skew: i64,
    /// The control plane is killed after this many more writes.
    pub dies_after: Option<u32>,
    started: u64,
    limiter: EvictionLimiter<u8>,
    requeue_at: Option<u64>,
    /// Whether the template is in the work queue.
    pub dirty: bool,
    reports: Vec<(u64, usize, WorkStatus)>,
    placed: bool,
    log: Vec<String>,
}

pub fn name(index: usize) -> String {
    format!("m{index}")
}

fn index(name: &str) -> usize {
    name[1..].parse().expect("names of members are numbered")
}

impl World {
    pub fn new(members: usize, replicas: i64, spec: &Value) -> Self {
        Self::with_uid("t-1", members, replicas, spec)
    }

    /// Creates a world whose template has this UID.
    pub fn with_uid(uid: &str, members: usize, replicas: i64, spec: &Value) -> Self {
        let spec: PropagationSpec = serde_json::from_value(spec.clone()).unwrap();
        let mut world = Self {
            now: 0,
            members: vec![Member::default(); members],
            template: json!({
                "apiVersion": "apps/v1", "kind": "Deployment",
                "metadata": {"name": "web", "namespace": "shop", "uid": uid, "generation": 1},
                "spec": {"replicas": replicas, "template": {}},
            }),
            claim: Claim {
                // Nobody here declares a cluster out of service.
                fencing: Some(evenkeel_shared::moves::Fencing::Timeout),
                namespace: "shop".into(),
                name: "p".into(),
                id: "p-1".into(),
                spec,
            },
            binding: None,
            works: BTreeMap::new(),
            moves: Vec::new(),
            rules: RULES,
            report_delay: 0,
            down_until: 0,
            skew: 0,
            dies_after: None,
            started: 0,
            limiter: EvictionLimiter::new(Duration::from_secs(2)),
            requeue_at: None,
            dirty: true,
            reports: Vec::new(),
            placed: false,
            log: Vec::new(),
        };
        for _ in 0..3 * (GRACE + START) {
            world.tick();
        }
        world
    }

    pub fn wall(&self) -> Timestamp {
        let now = i64::try_from(self.now).unwrap();
        Timestamp::from_second(1_700_000_000 + now + self.skew).unwrap()
    }

    pub fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.tick();
        }
    }

    /// Sets the template's replicas.
    pub fn scale(&mut self, replicas: i64) {
        let generation = self.template["metadata"]["generation"].as_i64().unwrap() + 1;
        self.template["metadata"]["generation"] = generation.into();
        self.template["spec"]["replicas"] = replicas.into();
        self.dirty = true;
    }

    pub fn replicas(&self) -> i64 {
        self.template["spec"]["replicas"].as_i64().unwrap()
    }

    /// Returns the binding's target clusters.
    pub fn placement(&self) -> Vec<String> {
        let binding = self.binding.as_ref();
        binding.map_or_else(Vec::new, |binding| {
            let clusters = binding.spec.clusters.iter();
            clusters.map(|target| target.name.clone()).collect()
        })
    }

    /// Returns the members that have the workload.
    pub fn members_with_object(&self) -> Vec<String> {
        let members = self.members.iter().enumerate();
        members
            .filter(|(_, member)| member.object.is_some())
            .map(|(index, _)| name(index))
            .collect()
    }

    pub fn serving(&self) -> usize {
        let members = self.members.iter();
        members.filter(|member| member.serves(self.now)).count()
    }

    pub fn tasks(&self) -> Vec<String> {
        let binding = self.binding.as_ref();
        binding.map_or_else(Vec::new, |binding| {
            let tasks = binding.spec.graceful_eviction_tasks.iter();
            tasks.map(|task| task.from_cluster.clone()).collect()
        })
    }

    pub fn scheduled(&self) -> (String, String) {
        self.condition("Scheduled")
    }

    /// Returns the status and the message of one of the binding's conditions.
    pub fn condition(&self, type_: &str) -> (String, String) {
        let status = self.binding.as_ref().unwrap().status.as_ref().unwrap();
        let mut conditions = status.conditions.iter();
        let condition = conditions.find(|one| one.type_ == type_).unwrap();
        (condition.status.clone(), condition.message.clone())
    }

    /// Returns the replicas that the binding assigns to each target cluster.
    pub fn shares(&self) -> Vec<i32> {
        let clusters = &self.binding.as_ref().unwrap().spec.clusters;
        clusters.iter().map(|target| target.replicas).collect()
    }

    /// Returns the reason and the cluster of each eviction event so far, except for held evictions.
    pub fn eviction_history(&self) -> Vec<String> {
        let events = self
            .moves
            .iter()
            .filter(|eviction| eviction.transition != Transition::Held);
        events
            .map(|eviction| {
                format!(
                    "{} {}",
                    eviction.transition.event_reason(),
                    eviction.cluster
                )
            })
            .collect()
    }

    /// Fails the test and prints the simulation's log.
    pub fn panic(&self, what: &str) -> ! {
        let log = self.log.join("\n  ");
        panic!("at {}s: {what}\n  {log}", self.now);
    }

    pub fn log_line(&mut self, what: impl Into<String>) {
        self.log.push(format!("{:5} {}", self.now, what.into()));
    }

    fn up(&self) -> bool {
        self.now >= self.down_until
    }

    pub fn tick(&mut self) {
        self.now += 1;
        let now = self.now;
        for member in &mut self.members {
            // The pods of a failed member restart when it recovers.
            if now == member.dead_until
                && let Some(object) = &mut member.object
            {
                object.healthy_at = object.healthy_at.max(now + START);
            }
            if member.serves(now) {
                member.healthy = Some(now);
            }
        }
        if self.up() && self.down_until == now {
            self.started = now;
            self.requeue_at = None;
            self.dirty = true;
            self.limiter = EvictionLimiter::new(Duration::from_secs(2));
            for member in &mut self.members {
                member.last_heartbeat = now;
            }
        }
        for at in 0..self.members.len() {
            self.agent(at);
        }
        if self.up() {
            self.deliver();
            self.monitor();
            self.reconcile_if_due();
        }
        self.check_invariants();
    }

    /// Runs one sync of a member's agent.
    fn agent(&mut self, at: usize) {
        let now = self.now;
        let up = self.up();
        let member = &mut self.members[at];
        if now < member.dead_until {
            return;
        }
        if up && now >= member.partitioned_until {
            member.last_heartbeat = now;
            match self.works.get(&name(at)) {
                None => {
                    if member.object.is_some() {
                        self.panic(&format!("the object in m{at} has no Work"));
                    }
                    member.sent = None;
                }
                Some(work) if work.metadata.deletion_timestamp.is_some() => {
                    member.object = None;
                    member.sent = None;
                    self.works.remove(&name(at));
                    self.dirty = true;
                    self.reports.retain(|report| report.1 != at);
                    self.log_line(format!("m{at} deletes its object"));
                    return;
                }
                Some(work) if work.spec.suspend_dispatching => {}
                Some(work) => {
                    let manifest = &work.spec.workload.manifests[0];
                    let replicas = manifest["spec"]["replicas"].as_i64().unwrap();
                    let annotations = &manifest["metadata"]["annotations"];
                    let generation =
                        annotations[well_known::TEMPLATE_GENERATION_ANNOTATION].as_str();
                    let generation = generation.unwrap().parse().unwrap();
                    let healthy_at = match member.object {
                        Some(object) if object.replicas >= replicas => object.healthy_at,
                        _ => now + START,
                    };
                    member.object = Some(MemberObject {
                        replicas,
                        generation,
                        healthy_at,
                    });
                }
            }
        }
        let reachable = up && now >= self.members[at].partitioned_until;
        let Some(object) = self.members[at].object.filter(|_| reachable) else {
            return;
        };
        let serves = self.members[at].serves(now);
        if self.members[at].sent.replace((object, serves)) == Some((object, serves)) {
            return;
        }
        let health = if serves { "Healthy" } else { "Unhealthy" };
        let available = if serves {
            object.replicas
        } else {
            self.members[at].still_available
        };
        let status: WorkStatus = serde_json::from_value(json!({
            "conditions": [{"type": "Applied", "status": "True", "reason": "AppliedSuccessful",
                "message": "", "lastTransitionTime": "2026-01-02T03:04:05Z"}],
            "manifestStatuses": [{"identifier": {"ordinal": 0, "version": "v1", "kind": "Deployment", "name": "web"},
                "health": health,
                "status": {"replicas": object.replicas, "availableReplicas": available,
                    "resourceTemplateGeneration": object.generation}}],
        }))
        .unwrap();
        // An agent's reports arrive in order, whatever their delay.
        let before = self.reports.iter().filter(|report| report.1 == at);
        let before = before.map(|report| report.0).max().unwrap_or(0);
        self.reports
            .push((before.max(now + self.report_delay), at, status));
    }

    fn deliver(&mut self) {
        let now = self.now;
        let (due, later) = std::mem::take(&mut self.reports)
            .into_iter()
            .partition(|report| report.0 <= now);
        self.reports = later;
        let due: Vec<(u64, usize, WorkStatus)> = due;
        for (_, at, status) in due {
            if let Some(work) = self.works.get_mut(&name(at)) {
                work.status = Some(status);
                self.dirty = true;
            }
        }
    }

    fn monitor(&mut self) {
        let (now, wall) = (self.now, self.wall());
        for at in 0..self.members.len() {
            let member = &mut self.members[at];
            let ready = now - member.last_heartbeat < GRACE
                && (member.ready || member.last_heartbeat == now);
            let status_of_ready = if ready { Ready::True } else { Ready::Unknown };
            let changed = member.ready != ready;
            member.ready = ready;
            if let Some(taints) = conditions::taints(&member.taints, status_of_ready, true, wall) {
                member.taints = taints;
                self.dirty = true;
            }
            if changed {
                member.ready_since = now;
                self.dirty = true;
                self.log_line(format!("m{at} is {status_of_ready:?}"));
            }
        }
    }

    fn fleet(&self) -> Vec<Arc<ClusterView>> {
        let resources = |member: &Member| {
            let pods = member
                .object
                .map_or(0, |object| object.replicas)
                .to_string();
            let summary = json!({"allocatable": {"pods": "1000"}, "allocated": {"pods": pods}});
            let summary: ResourceSummary = serde_json::from_value(summary).unwrap();
            Arc::new(Resources::new(Arc::default(), &summary))
        };
        let members = self.members.iter().enumerate();
        members
            .map(|(at, member)| {
                Arc::new(ClusterView {
                    name: name(at),
                    region: format!("r{}", at % 2),
                    labels: [(ROW.to_owned(), format!("row-{}", at % 2))].into(),
                    ready: member.ready,
                    taints: member.taints.clone(),
                    apis: Arc::new([("apps/v1".to_owned(), "Deployment".to_owned())].into()),
                    apis_complete: true,
                    resources: Some(resources(member)),
                    ..ClusterView::default()
                })
            })
            .collect()
    }

    /// Reconciles the template until it converges, if it is enqueued or its requeue time has come.
    fn reconcile_if_due(&mut self) {
        let due = self.requeue_at.is_some_and(|at| self.now >= at);
        if !self.dirty && !due {
            return;
        }
        let fleet = self.fleet();
        for _ in 0..12 {
            self.requeue_at = None;
            let steps = self.reconcile_once(&fleet);
            let Some(steps) = steps else {
                return;
            };
            if steps == 0 {
                self.dirty = false;
                return;
            }
        }
        self.panic("the planner does not converge");
    }

    fn returned(&self, warm_up: u64) -> RecentlyReady {
        let seconds = |left: u64| i64::try_from(left).ok().filter(|left| *left > 0);
        let members = self.members.iter().enumerate();
        let clusters = members
            .filter(|(_, member)| member.ready)
            .filter_map(|(at, member)| {
                let left = (member.ready_since + GRACE).saturating_sub(self.now);
                Some((name(at), seconds(left)?))
            })
            .collect();
        RecentlyReady {
            all: seconds(warm_up),
            clusters,
        }
    }

    /// Runs one reconcile. Returns the number of writes, or `None` if the control plane was killed.
    fn reconcile_once(&mut self, fleet: &[Arc<ClusterView>]) -> Option<usize> {
        let ready = self.members.iter().filter(|member| member.ready).count();
        let warm_up = (self.started + GRACE).saturating_sub(self.now);
        let gate = if warm_up > 0 {
            GateState::WarmingUp
        } else if is_below_threshold(ready, self.members.len(), MIN_READY_PERCENT) {
            GateState::FleetUnhealthy
        } else {
            GateState::Open
        };
        let template = self.template.clone();
        let mut snapshot = Snapshot {
            template: Some(&template),
            claim: Some(self.claim.clone()),
            binding: self.binding.clone(),
            works: self.works.clone(),
            fleet,
            failover: FailoverState {
                rules: self.rules,
                gate,
            },
            recently_ready: self.returned(warm_up),
            ..Snapshot::default()
        };
        let mut decided = plan(&snapshot, self.wall());
        let mut again = (decided.gated && warm_up > 0).then_some(warm_up);
        if decided.started == 0 {
            self.limiter.withdraw(&0);
        } else if let Err(wait) = self.limiter.try_acquire(&0, Duration::from_secs(self.now)) {
            snapshot.failover.gate = GateState::RateLimited;
            decided = plan(&snapshot, self.wall());
            again = Some(wait.as_secs().max(1));
        }
        let Plan {
            steps,
            evictions: moves,
            requeue_after: next,
            ..
        } = decided;
        let next = next.map(|seconds| seconds.max(1).unsigned_abs());
        self.requeue_at = again
            .into_iter()
            .chain(next)
            .min()
            .map(|after| self.now + after);
        let count = steps.len();
        for step in steps {
            if let Some(left) = &mut self.dies_after {
                if *left == 0 {
                    self.dies_after = None;
                    self.down_until = self.now + 30;
                    self.log_line("the control plane dies between two writes");
                    return None;
                }
                *left -= 1;
            }
            self.apply(step.action);
        }
        for eviction in &moves {
            self.log_line(format!(
                "{} {}: {}",
                eviction.transition.event_reason(),
                eviction.cluster,
                eviction.message
            ));
        }
        self.moves.extend(moves);
        Some(count)
    }

    fn apply(&mut self, action: Action) {
        match action {
            Action::CreateBinding(mut binding) => {
                binding.metadata.generation = Some(1);
                self.binding = Some(binding);
            }
            Action::UpdateBinding(binding) => {
                let shown: Vec<_> = binding
                    .spec
                    .clusters
                    .iter()
                    .map(|target| format!("{}:{}", target.name, target.replicas))
                    .collect();
                let tasks = binding.spec.graceful_eviction_tasks.iter();
                let tasks: Vec<_> = tasks.map(|task| task.from_cluster.as_str()).collect();
                self.log_line(format!(
                    "placed {} leaving {}",
                    shown.join(" "),
                    tasks.join(" ")
                ));
                self.binding = Some(binding);
            }
            Action::UpdateBindingStatus(binding) => {
                self.binding.as_mut().unwrap().status = binding.object.status;
            }
            Action::DeleteBinding => self.panic("a claimed template lost its binding"),
            Action::CreateWork { cluster, work } => {
                assert!(self.works.insert(cluster, work).is_none());
            }
            Action::UpdateWork { cluster, mut work } => {
                work.status.clone_from(&self.works[&cluster].status);
                self.works.insert(cluster, work);
            }
            Action::DeleteWork { cluster, .. } => self.delete(&cluster),
            Action::UpdateTemplateStatus(template) => self.template = template,
            Action::WriteRollout { .. } | Action::DeleteRollout | Action::DeleteSnapshot(_) => {
                self.panic("a rollout without a strategy")
            }
            Action::MarkTemplate(patch) => {
                for field in ["labels", "annotations"] {
                    for (key, value) in patch["metadata"][field].as_object().into_iter().flatten() {
                        self.template["metadata"][field][key] = value.clone();
                    }
                }
            }
        }
    }

    /// Deletes a Work. A healthy member object may be deleted only if another one was healthy recently, which means within the
    /// time that the control plane needs to learn of a failure.
    fn delete(&mut self, cluster: &str) {
        let gone = index(cluster);
        let failover = self.claim.spec.failover.as_ref();
        let cluster_failover = failover.and_then(|failover| failover.cluster.as_ref());
        // `purgeMode: Directly` asks for the old object to be deleted first.
        let directly = cluster_failover
            .is_some_and(|failover| failover.purge_mode == Some(PurgeMode::Directly));
        if !directly && self.members[gone].serves(self.now) {
            let recent = |at: u64| self.now - at <= GRACE + MAX_REPORT_DELAY + 5;
            let others = self.members.iter().enumerate();
            let mut others = others.filter(|(at, _)| *at != gone);
            let kept = others.any(|(at, member)| {
                let work = self.works.get(&name(at));
                let stays = work.is_some_and(|work| work.metadata.deletion_timestamp.is_none());
                stays && member.healthy.is_some_and(recent)
            });
            if !kept {
                self.panic(&format!("{cluster} loses the last healthy object"));
            }
        }
        let wall = self.wall();
        let work = self.works.get_mut(cluster).unwrap();
        work.metadata.deletion_timestamp = Some(Time(wall));
        self.log_line(format!("the Work in {cluster} is deleted"));
    }

    /// Checks the invariants that must hold at all times.
    fn check_invariants(&mut self) {
        let Some(binding) = &self.binding else {
            return;
        };
        let clusters = &binding.spec.clusters;
        self.placed |= !clusters.is_empty();
        if self.placed && clusters.is_empty() {
            self.panic("an empty placement over a running one");
        }
        let names: BTreeSet<_> = clusters.iter().map(|target| &target.name).collect();
        let leaving = self.tasks();
        for name in &leaving {
            if names.contains(name) {
                self.panic(&format!("{name} is both a target and being evicted from"));
            }
        }
        if !self.up() || self.divided().is_none() {
            return;
        }
        let given =
            |work: &TrackedWork| work.spec.workload.manifests[0]["spec"]["replicas"].as_i64();
        let mut total = 0;
        let mut surge = if self.rebalances() {
            (self.replicas() / 10).clamp(1, 20)
        } else {
            0
        };
        for (cluster, work) in &self.works {
            let Some(replicas) = given(work).filter(|_| work.metadata.deletion_timestamp.is_none())
            else {
                continue;
            };
            if leaving.contains(cluster) {
                surge += replicas;
            }
            if work.memory.handover_since.is_some() {
                let placed = clusters.iter().find(|target| target.name == *cluster);
                surge += replicas - placed.map_or(0, |target| i64::from(target.replicas));
            }
            total += replicas;
        }
        if self.dies_after.is_none() && total > self.replicas() + surge {
            self.panic(&format!("{total} replicas with a surge of {surge}"));
        }
    }

    /// Returns whether a rebalancing move is in progress.
    pub fn rebalances(&self) -> bool {
        self.memory()["rebalance"]["moving"].is_object()
    }

    /// Returns the replicas that the binding assigns to each region.
    pub fn regions(&self) -> [i32; 2] {
        let clusters = self.binding.as_ref().unwrap().spec.clusters.iter();
        clusters.fold([0, 0], |mut sums, target| {
            sums[index(&target.name) % 2] += target.replicas;
            sums
        })
    }

    /// Returns `Some` if the replicas are divided rather than duplicated.
    fn divided(&self) -> Option<()> {
        let placement = &self.claim.spec.placement;
        let divides = placement.replica_scheduling.is_some();
        (divides || !placement.topology_spread_constraints.is_empty()).then_some(())
    }

    /// Returns what the planner remembers on the binding.
    pub fn memory(&self) -> Value {
        let binding = json!(self.binding);
        let text = binding["metadata"]["annotations"][memory::ANNOTATION].as_str();
        text.map_or(Value::Null, |text| serde_json::from_str(text).unwrap())
    }

    /// Returns the seconds until the binding avoids no cluster, or `None` if it remembers no failure.
    fn longest_backoff(&self) -> Option<u64> {
        let memory = self.memory();
        let backoffs = memory["backoffs"].as_object()?;
        let left = |backoff: &Value| {
            let until: Timestamp = backoff["until"].as_str().unwrap().parse().unwrap();
            u64::try_from(self.wall().duration_until(until).as_secs()).unwrap_or(0)
        };
        backoffs.values().map(left).max()
    }

    /// Runs without faults until the fleet converges, and checks that the workload runs exactly where it is placed.
    pub fn converge(&mut self) {
        self.dies_after = None;
        self.report_delay = 0;
        let quiet = 2 * GRACE + u64::try_from(RULES.timeout + RULES.toleration).unwrap() + 300;
        self.run(quiet);
        // The workload may return to a cluster in which it failed, once the backoff has ended.
        if let Some(seconds) = self.longest_backoff() {
            self.run(seconds + quiet);
        }
        // Rebalancing repairs a violated spread a few replicas at a time.
        for _ in 0..self.replicas() {
            if self.rebalances() {
                self.run(2 * START);
            }
            self.run(2 * START + RULES.rebalance.unwrap().unsigned_abs());
        }
        if self.rebalances() {
            self.panic("rebalancing never ends");
        }
        if !self.tasks().is_empty() {
            self.panic("an eviction task remains");
        }
        let placement = self.placement();
        if self.members_with_object() != placement {
            let members_with_object = self.members_with_object();
            self.panic(&format!(
                "copies in {members_with_object:?}, placed in {placement:?}"
            ));
        }
        let all: i64 = self
            .members
            .iter()
            .filter_map(|member| member.object)
            .map(|object| object.replicas)
            .sum();
        let expected = match self.divided() {
            Some(()) => self.replicas(),
            None => self.replicas() * i64::try_from(placement.len()).unwrap(),
        };
        if all != expected || self.serving() != placement.len() {
            self.panic(&format!(
                "{all} replicas and not {expected}, {} serve",
                self.serving()
            ));
        }
        if self.memory()["timers"].is_object() {
            self.panic("an application failover timer remains");
        }
    }
}
