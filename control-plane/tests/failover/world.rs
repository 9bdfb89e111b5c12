//! A fleet in simulated time, with members that fail and a control plane that can be killed between any two writes. The planner
//! is the real one. The store, the agents and the health monitor are models.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_control_plane::{cache::readiness::Ready, controllers::cluster_health::conditions};
use evenkeel_placement::fleet::{ClusterView, Resources};
use evenkeel_propagation::{
    binding::Claim,
    failover::{
        Gate, Rules, Situation,
        eviction::{Move, What},
        handover,
        limiter::{Limiter, brakes},
        observed::Returned,
    },
    plan::{Action, Plan, Snapshot, plan, rebalance},
};
use evenkeel_shared::{
    binding::ResourceBinding,
    cluster::ResourceSummary,
    policy::{PropagationSpec, PurgeMode},
    well_known,
    work::{Work, WorkStatus},
};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::Taint, apimachinery::pkg::apis::meta::v1::Time};
use serde_json::{Value, json};

/// The seconds without a heartbeat after which a cluster's Ready condition is Unknown.
pub const GRACE: u64 = 40;
/// The seconds that a member object needs to become healthy after it is applied.
pub const START: u64 = 15;
/// The maximum delay of a report, in seconds.
pub const LATE: u64 = 20;
pub const RULES: Rules = Rules {
    enabled: true,
    toleration: 60,
    timeout: 600,
    rebalance: Some(40),
};

/// A label that every member has, with one of two values.
pub const ROW: &str = "example.io/row";

/// The workload in one member cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Copy {
    replicas: i64,
    generation: i64,
    /// The time from which the object is healthy.
    healthy_at: u64,
}

/// A member and its agent.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub dead_until: u64,
    pub cut_until: u64,
    /// The application is unhealthy in this member until this time.
    pub broken_until: u64,
    copy: Option<Copy>,
    /// The last time at which the workload was really healthy, regardless of reports.
    healthy: Option<u64>,
    sent: Option<(Copy, bool)>,
    // The control plane's view of the member.
    heard: u64,
    ready: bool,
    pub ready_since: u64,
    pub taints: Vec<Taint>,
}

impl Member {
    fn serves(&self, now: u64) -> bool {
        let broken = now < self.dead_until.max(self.broken_until);
        self.copy.is_some_and(|copy| now >= copy.healthy_at) && !broken
    }
}

pub struct World {
    pub now: u64,
    pub members: Vec<Member>,
    pub template: Value,
    pub claim: Claim,
    pub binding: Option<ResourceBinding>,
    pub works: BTreeMap<String, Work>,
    pub moves: Vec<Move>,
    pub rules: Rules,
    /// The delay of the agents' reports, in seconds.
    pub late: u64,
    /// The control plane is down until this time.
    pub down_until: u64,
    /// The offset of the control plane's clock, in seconds.
    pub skew: i64,
    /// The control plane is killed after this many more writes.
    pub dies_after: Option<u32>,
    started: u64,
    limiter: Limiter<u8>,
    look_again: Option<u64>,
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
                namespace: "shop".into(),
                name: "p".into(),
                id: "p-1".into(),
                spec,
            },
            binding: None,
            works: BTreeMap::new(),
            moves: Vec::new(),
            rules: RULES,
            late: 0,
            down_until: 0,
            skew: 0,
            dies_after: None,
            started: 0,
            limiter: Limiter::new(Duration::from_secs(2)),
            look_again: None,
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
    pub fn copies(&self) -> Vec<String> {
        let members = self.members.iter().enumerate();
        members
            .filter(|(_, member)| member.copy.is_some())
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
    pub fn story(&self) -> Vec<String> {
        let told = self.moves.iter().filter(|moved| moved.what != What::Held);
        told.map(|moved| format!("{} {}", moved.what.word(), moved.cluster))
            .collect()
    }

    /// Fails the test and prints the simulation's log.
    pub fn panic(&self, what: &str) -> ! {
        let log = self.log.join("\n  ");
        panic!("at {}s: {what}\n  {log}", self.now);
    }

    pub fn note(&mut self, what: impl Into<String>) {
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
                && let Some(copy) = &mut member.copy
            {
                copy.healthy_at = copy.healthy_at.max(now + START);
            }
            if member.serves(now) {
                member.healthy = Some(now);
            }
        }
        if self.up() && self.down_until == now {
            self.started = now;
            self.look_again = None;
            self.dirty = true;
            self.limiter = Limiter::new(Duration::from_secs(2));
            for member in &mut self.members {
                member.heard = now;
            }
        }
        for at in 0..self.members.len() {
            self.agent(at);
        }
        if self.up() {
            self.deliver();
            self.monitor();
            self.decide();
        }
        self.check();
    }

    /// Runs one sync of a member's agent.
    fn agent(&mut self, at: usize) {
        let now = self.now;
        let up = self.up();
        let member = &mut self.members[at];
        if now < member.dead_until {
            return;
        }
        if up && now >= member.cut_until {
            member.heard = now;
            match self.works.get(&name(at)) {
                None => {
                    if member.copy.is_some() {
                        self.panic(&format!("the object in m{at} has no Work"));
                    }
                    member.sent = None;
                }
                Some(work) if work.metadata.deletion_timestamp.is_some() => {
                    member.copy = None;
                    member.sent = None;
                    self.works.remove(&name(at));
                    self.dirty = true;
                    self.reports.retain(|report| report.1 != at);
                    self.note(format!("m{at} deletes its object"));
                    return;
                }
                Some(work) => {
                    let manifest = &work.spec.workload.manifests[0];
                    let replicas = manifest["spec"]["replicas"].as_i64().unwrap();
                    let notes = &manifest["metadata"]["annotations"];
                    let generation = notes[well_known::TEMPLATE_GENERATION_ANNOTATION].as_str();
                    let generation = generation.unwrap().parse().unwrap();
                    let healthy_at = match member.copy {
                        Some(copy) if copy.replicas >= replicas => copy.healthy_at,
                        _ => now + START,
                    };
                    member.copy = Some(Copy {
                        replicas,
                        generation,
                        healthy_at,
                    });
                }
            }
        }
        let reachable = up && now >= self.members[at].cut_until;
        let Some(copy) = self.members[at].copy.filter(|_| reachable) else {
            return;
        };
        let serves = self.members[at].serves(now);
        if self.members[at].sent.replace((copy, serves)) == Some((copy, serves)) {
            return;
        }
        let health = if serves { "Healthy" } else { "Unhealthy" };
        let available = if serves { copy.replicas } else { 0 };
        let status: WorkStatus = serde_json::from_value(json!({
            "conditions": [{"type": "Applied", "status": "True", "reason": "AppliedSuccessful",
                "message": "", "lastTransitionTime": "2026-01-02T03:04:05Z"}],
            "manifestStatuses": [{"identifier": {"ordinal": 0, "version": "v1", "kind": "Deployment", "name": "web"},
                "health": health,
                "status": {"replicas": copy.replicas, "availableReplicas": available,
                    "resourceTemplateGeneration": copy.generation}}],
        }))
        .unwrap();
        // An agent's reports arrive in order, whatever their delay.
        let before = self.reports.iter().filter(|report| report.1 == at);
        let before = before.map(|report| report.0).max().unwrap_or(0);
        self.reports.push((before.max(now + self.late), at, status));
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
            let ready = now - member.heard < GRACE && (member.ready || member.heard == now);
            let says = if ready { Ready::True } else { Ready::Unknown };
            let turned = member.ready != ready;
            member.ready = ready;
            if let Some(taints) = conditions::taints(&member.taints, says, self.rules.enabled, wall)
            {
                member.taints = taints;
                self.dirty = true;
            }
            if turned {
                member.ready_since = now;
                self.dirty = true;
                self.note(format!("m{at} is {says:?}"));
            }
        }
    }

    fn fleet(&self) -> Vec<Arc<ClusterView>> {
        let summary: ResourceSummary =
            serde_json::from_value(json!({"allocatable": {"pods": "1000"}})).unwrap();
        let resources = Arc::new(Resources::new(Arc::default(), &summary));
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
                    resources: Some(Arc::clone(&resources)),
                    ..ClusterView::default()
                })
            })
            .collect()
    }

    /// Reconciles the template until it converges, if it is enqueued or its requeue time has come.
    fn decide(&mut self) {
        let due = self.look_again.is_some_and(|at| self.now >= at);
        if !self.dirty && !due {
            return;
        }
        let fleet = self.fleet();
        for _ in 0..12 {
            self.look_again = None;
            let steps = self.turn(&fleet);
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

    fn returned(&self, settling: u64) -> Returned {
        let seconds = |left: u64| i64::try_from(left).ok().filter(|left| *left > 0);
        let members = self.members.iter().enumerate();
        let clusters = members
            .filter(|(_, member)| member.ready)
            .filter_map(|(at, member)| {
                let left = (member.ready_since + GRACE).saturating_sub(self.now);
                Some((name(at), seconds(left)?))
            })
            .collect();
        Returned {
            all: seconds(settling),
            clusters,
        }
    }

    /// Runs one reconcile. Returns the number of writes, or `None` if the control plane was killed.
    fn turn(&mut self, fleet: &[Arc<ClusterView>]) -> Option<usize> {
        let ready = self.members.iter().filter(|member| member.ready).count();
        let settling = (self.started + GRACE).saturating_sub(self.now);
        let gate = if settling > 0 {
            Gate::Settling
        } else if brakes(ready, self.members.len()) {
            Gate::Braked
        } else {
            Gate::Open
        };
        let template = self.template.clone();
        let mut snapshot = Snapshot {
            template: Some(&template),
            claim: Some(self.claim.clone()),
            binding: self.binding.clone(),
            works: self.works.clone(),
            fleet,
            failover: Situation {
                rules: self.rules,
                gate,
            },
            returned: self.returned(settling),
            ..Snapshot::default()
        };
        let mut decided = plan(&snapshot, self.wall());
        let mut again = (decided.gated && settling > 0).then_some(settling);
        if decided.begun == 0 {
            self.limiter.withdraw(&0);
        } else if let Err(wait) = self.limiter.ask(&0, Duration::from_secs(self.now)) {
            snapshot.failover.gate = Gate::Slow;
            decided = plan(&snapshot, self.wall());
            again = Some(wait.as_secs().max(1));
        }
        let Plan {
            steps, moves, next, ..
        } = decided;
        let next = next.map(|seconds| seconds.max(1).unsigned_abs());
        self.look_again = again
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
                    self.note("the control plane dies between two writes");
                    return None;
                }
                *left -= 1;
            }
            self.act(step.action);
        }
        for moved in &moves {
            self.note(format!(
                "{} {}: {}",
                moved.what.word(),
                moved.cluster,
                moved.message
            ));
        }
        self.moves.extend(moves);
        Some(count)
    }

    fn act(&mut self, action: Action) {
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
                self.note(format!(
                    "placed {} leaving {}",
                    shown.join(" "),
                    tasks.join(" ")
                ));
                self.binding = Some(binding);
            }
            Action::UpdateBindingStatus(binding) => {
                self.binding.as_mut().unwrap().status = binding.status;
            }
            Action::DeleteBinding => self.panic("a claimed template lost its binding"),
            Action::CreateWork { cluster, work } => {
                assert!(self.works.insert(cluster, work).is_none());
            }
            Action::UpdateWork { cluster, mut work } => {
                work.status.clone_from(&self.works[&cluster].status);
                self.works.insert(cluster, work);
            }
            Action::DeleteWork { cluster } => self.delete(&cluster),
            Action::UpdateTemplateStatus(template) => self.template = template,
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
            let recent = |at: u64| self.now - at <= GRACE + LATE + 5;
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
        self.note(format!("the Work in {cluster} is deleted"));
    }

    /// Checks the invariants that must hold at all times.
    fn check(&mut self) {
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
        let given = |work: &Work| work.spec.workload.manifests[0]["spec"]["replicas"].as_i64();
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
            let notes = work.metadata.annotations.as_ref();
            if notes.is_some_and(|notes| notes.contains_key(handover::ANNOTATION)) {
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
        let notes = self
            .binding
            .as_ref()
            .and_then(|binding| binding.metadata.annotations.as_ref());
        let note = notes.and_then(|notes| notes.get(rebalance::ANNOTATION));
        note.is_some_and(|note| note.contains("\"moving\""))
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

    /// Runs without faults until the fleet converges, and checks that the workload runs exactly where it is placed.
    pub fn come_to_rest(&mut self) {
        self.dies_after = None;
        self.late = 0;
        self.run(2 * GRACE + u64::try_from(RULES.timeout + RULES.toleration).unwrap() + 300);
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
        if self.copies() != placement {
            let copies = self.copies();
            self.panic(&format!("copies in {copies:?}, placed in {placement:?}"));
        }
        let all: i64 = self
            .members
            .iter()
            .filter_map(|member| member.copy)
            .map(|copy| copy.replicas)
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
        let notes = self.binding.as_ref().unwrap().metadata.annotations.as_ref();
        let timers =
            notes.is_some_and(|notes| notes.contains_key("failover.evenkeel.io/unhealthy"));
        if timers {
            self.panic("an application failover timer remains");
        }
    }
}
