//! Generates a history from a seed. Each seed switches on a random subset of the features, and draws all steps from those. A
//! history therefore uses few features often, and rare pairs meet.

use std::collections::BTreeSet;

use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};

use super::{
    Action, Behaviour, Cluster, Crash, History, MemberField, Nodes, Program, Quota, Setting, Setup,
    Step, Team,
    app::{App, Edit, Kind, Mode, Policy, Start, Strategy},
    autoscaling,
    features::{FEATURES, FREQUENT, Feature, GATES, SETTINGS},
    intent::Intent,
    settings::{
        declare_out_of_service, drain_for_a_moment, edit_ports, give_all_services,
        let_members_delete_claims, make_scarce, prune_all, reject_every_other_revision,
        restart_agents_while_cut_off, rotate_secrets,
    },
    upgrade,
};

struct Generator {
    random: StdRng,
    features: BTreeSet<Feature>,
    kinds: Vec<Kind>,
    modes: Vec<u32>,
    clusters: usize,
    /// The cluster in which more steps happen than in others, so that they meet.
    focus: Cluster,
    intent: Intent,
    steps: Vec<Step>,
}

/// The driver that a history is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    Simulated,
    /// Its histories have three clusters, which fit on a small machine. They have failover, without which timeouts are long.
    Real,
}

/// Returns the history of a seed.
pub fn history(seed: u64, driver: Driver) -> History {
    let mut random = StdRng::seed_from_u64(seed);
    let features = FEATURES
        .into_iter()
        .filter(|(_, percent)| random.random_ratio(*percent, 100));
    let mut generator = Generator {
        features: features.map(|(feature, _)| feature).collect(),
        random,
        kinds: vec![Kind::Deployment; 2],
        modes: Vec::new(),
        clusters: 0,
        focus: Cluster::CANARY,
        intent: Intent::default(),
        steps: Vec::new(),
    };
    let mut setup = generator.setup(driver);
    generator.steps();
    if setup.rehearsal.is_none() && generator.uses(Feature::Scaling, 60) {
        let first = generator.intent.apps.keys().next().cloned();
        setup.rehearsal = first.and_then(|name| generator.action(Feature::Scaling, name));
    }
    let settings = SETTINGS.into_iter().filter(|(setting, percent)| {
        generator.chance(*percent) && (driver == Driver::Simulated || !setting.is_only_simulated())
    });
    setup.settings = settings.map(|(setting, _)| setting).collect();
    let (mut steps, mut random) = (generator.steps, generator.random);
    if random.random_ratio(30, 100) {
        reject_every_other_revision(&mut steps);
    }
    make_scarce(&setup, &mut steps);
    if setup.has(Setting::OutOfService) {
        declare_out_of_service(&mut steps);
    }
    if setup.has(Setting::FleetAutoscalers) {
        steps = autoscaling::hand_over(&mut setup, steps);
    }
    if setup.has(Setting::Upgrades) {
        upgrade::add_steps(&mut random, &mut setup, &mut steps);
    } else if random.random_ratio(25, 100) {
        drain_for_a_moment(generator.focus, &mut steps);
    }
    if setup.has(Setting::MembersDeleteClaims) {
        let_members_delete_claims(&setup, &mut steps);
    }
    if setup.has(Setting::ReleaseSelectors) {
        give_all_services(&mut steps);
    }
    if setup.has(Setting::SharedSecrets) {
        rotate_secrets(&mut random, &mut steps);
    }
    if setup.has(Setting::Pruning) {
        prune_all(&mut steps);
    }
    if setup.has(Setting::EditedPorts) {
        edit_ports(&mut random, &setup, &mut steps);
    }
    if driver == Driver::Simulated {
        setup.accident = super::accident::Accident::draw(&mut random, steps.len());
        let gates = GATES
            .into_iter()
            .filter(|(_, percent)| random.random_ratio(*percent, 100));
        setup.settings.extend(gates.map(|(setting, _)| setting));
        if setup.has(Setting::Traffic) {
            give_all_services(&mut steps);
            super::traffic::draw(&mut random, &mut setup, &mut steps);
        }
        if setup.has(Setting::OfflineRestarts) {
            restart_agents_while_cut_off(&mut steps);
        }
    }
    History { seed, setup, steps }
}

impl Generator {
    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Returns whether to use a feature this time.
    fn uses(&mut self, feature: Feature, percent: u32) -> bool {
        self.has(feature) && self.chance(percent)
    }

    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.random).expect("a choice").clone()
    }

    fn cluster(&mut self) -> Cluster {
        let any = Cluster(self.random.random_range(0..self.clusters));
        self.one_of(&[any, any, self.focus])
    }

    fn shuffled_clusters(&mut self) -> Vec<Cluster> {
        let mut clusters: Vec<_> = (0..self.clusters).map(Cluster).collect();
        clusters.shuffle(&mut self.random);
        clusters
    }

    fn setup(&mut self, driver: Driver) -> Setup {
        self.clusters = match driver {
            Driver::Simulated => self.one_of(&[3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 6, 7]),
            Driver::Real => 3,
        };
        self.focus = self.shuffled_clusters()[0];
        for kind in &Kind::ALL[1..] {
            let is_needed = match kind {
                Kind::Database => self.has(Feature::Versions),
                Kind::StatefulSet => self.has(Feature::StagedUpdates),
                _ => false,
            };
            if self.chance(20) || is_needed {
                self.kinds.push(*kind);
            }
        }
        self.modes = (0..3)
            .map(|_| self.one_of(&[0, 0, 1, 1, 2, 2, 3, 4]))
            .collect();
        let clusters = (0..self.clusters).map(|_| Nodes {
            count: self.one_of(&[2, 2, 4]),
            cpus: self.one_of(&[4, 8, 8]),
        });
        Setup {
            clusters: clusters.collect(),
            failover: self.chance(92) || driver == Driver::Real,
            restart: self.chance(40),
            accident: None,
            rehearsal: self.chance(40).then(|| Action::CutOff(self.cluster())),
            settings: BTreeSet::new(),
        }
    }

    fn push(&mut self, wait: u32, action: Action) {
        if self.intent.apply(&action) {
            self.steps.push(Step { wait, action });
        }
    }

    fn steps(&mut self) {
        // Members have their behaviours from the start as often as they begin with them later.
        let features: Vec<_> = self.features.iter().copied().collect();
        for feature in &features {
            if let Some(behaviour) = self.behaviour(*feature, "app0")
                && self.chance(40)
            {
                let cluster = self.cluster();
                self.push(0, Action::Begin(cluster, behaviour));
            }
        }
        if self.uses(Feature::Quotas, 60) {
            let quota = self.quota();
            self.push(0, Action::Quota(Team(0), Some(quota)));
        }
        for _ in 0..self.random.random_range(3..=5) {
            let create = self.create();
            self.push(0, create);
        }
        let is_frequent = |feature: &Feature| FREQUENT.contains(feature);
        let features = [
            features.clone(),
            features.into_iter().filter(is_frequent).collect(),
        ]
        .concat();
        let (length, mut wait) = (self.steps.len() + self.random.random_range(12..=24), 50);
        for _ in 0..200 {
            let names: Vec<_> = self.intent.apps.keys().cloned().collect();
            if self.steps.len() >= length || names.is_empty() || features.is_empty() {
                break;
            }
            let (feature, name, before) = (
                self.one_of(&features),
                self.one_of(&names),
                self.steps.len(),
            );
            if feature == Feature::Partitions {
                self.partition(wait);
            } else if let Some(action) = self.action(feature, name) {
                // A crash is armed just before the step whose writes it is to interrupt.
                if self.uses(Feature::Crashes, 20) {
                    let crash = self.crash();
                    self.push(std::mem::take(&mut wait), crash);
                }
                self.push(wait, action.clone());
                self.follow_up(&action);
            }
            if self.steps.len() > before {
                // The control plane needs most of a minute to notice an outage.
                wait = match self.steps.last().map(|step| &step.action) {
                    Some(Action::CutOff(_)) => self.one_of(&[10, 55, 55, 75, 100]),
                    _ => self.one_of(&[0, 1, 3, 3, 10, 10, 25, 25, 70]),
                };
            }
        }
    }

    /// Adds the steps that usually come with a step. An autoscaler is mostly in all clusters, and a team's objects are many.
    fn follow_up(&mut self, action: &Action) {
        match action {
            Action::Autoscale(name, _, replicas) if self.chance(60) => {
                for cluster in self.shuffled_clusters() {
                    self.push(0, Action::Autoscale(name.clone(), cluster, *replicas));
                }
            }
            Action::Begin(_, Behaviour::Hangs(team)) if self.chance(60) => {
                self.push(0, Action::Bulk(*team));
            }
            _ => {}
        }
    }

    /// Cuts all agents off, and lets them return one by one.
    fn partition(&mut self, mut wait: u32) {
        for cluster in self.shuffled_clusters() {
            self.push(std::mem::take(&mut wait), Action::CutOff(cluster));
        }
        wait = self.one_of(&[30, 100, 150]);
        for cluster in self.shuffled_clusters() {
            self.push(wait, Action::Reconnect(cluster));
            wait = self.one_of(&[0, 5, 15]);
        }
    }

    fn crash(&mut self) -> Action {
        let agent = Program::Agent(self.cluster());
        let crash = Crash {
            after_writes: self.random.random_range(0..12),
            downtime: self.one_of(&[1, 5, 15]),
        };
        Action::Crash(self.one_of(&[Program::ControlPlane, agent]), crash)
    }

    fn behaviour(&mut self, feature: Feature, app: &str) -> Option<Behaviour> {
        Some(match feature {
            Feature::BrokenPods => Behaviour::BreaksPods(app.to_owned()),
            Feature::SlowTermination => Behaviour::SlowTermination,
            Feature::NodeLoss => Behaviour::LosesNodes,
            Feature::Mutation => Behaviour::MutatesOnCreate,
            Feature::Rejection => {
                self.one_of(&[Behaviour::RejectsDeletion, Behaviour::RejectsNamespaceLabel])
            }
            Feature::HangingWebhooks => Behaviour::Hangs(self.one_of(&Team::ALL)),
            Feature::Finalizers => Behaviour::HoldsFinalizer,
            Feature::PullSecrets => Behaviour::AddsPullSecret,
            Feature::Versions => Behaviour::DropsVersion,
            _ => return None,
        })
    }

    /// Returns a step of a feature, or `None` if the feature has no steps of its own.
    fn action(&mut self, feature: Feature, name: String) -> Option<Action> {
        let app = self.intent.apps[&name].app.clone();
        let (cluster, team) = (self.cluster(), app.team());
        if feature == Feature::HangingWebhooks && self.chance(50) {
            return Some(Action::Bulk(self.one_of(&Team::ALL)));
        }
        if let Some(behaviour) = self.behaviour(feature, &name) {
            return Some(if self.intent.behaves(cluster, behaviour.clone()) {
                Action::End(cluster, behaviour)
            } else {
                Action::Begin(cluster, behaviour)
            });
        }
        let edit = |edit| Action::Edit(name.clone(), edit);
        Some(match feature {
            Feature::Scaling => edit(Edit::Replicas(self.replicas(app.kind, 0))),
            Feature::Strategies if self.chance(50) => Action::Approve(name),
            Feature::Releases | Feature::Strategies | Feature::BrokenImages => edit(self.release()),
            Feature::SmallEdits => edit(self.one_of(&[Edit::Setting, Edit::Label])),
            Feature::Resizing => edit(Edit::Millicpus(self.millicpus())),
            Feature::NodeSelectors => {
                edit(Edit::InstanceType(self.one_of(&[None, Some(0), Some(1)])))
            }
            Feature::PolicyEdits => edit(Edit::Policy(self.edited_policy(&app))),
            Feature::StagedUpdates if self.chance(40) => edit(self.release()),
            Feature::StagedUpdates => edit(Edit::Partition(self.one_of(&[0, 1, 1, 2]))),
            Feature::Suspension => {
                let resumes = self.intent.suspended.contains_key(&name);
                Action::Suspend(name, (!resumes).then_some(cluster))
            }
            Feature::Recreation => Action::Recreate(name, self.release()),
            Feature::Deletion if self.chance(50) => self.create(),
            Feature::Deletion => Action::Delete(name),
            Feature::Rebalancing => Action::Rebalance(name),
            Feature::Quotas => Action::Quota(team, self.chance(85).then(|| self.quota())),
            Feature::Restrictions => {
                let allowed = self.shuffled_clusters().into_iter().skip(1).collect();
                Action::Restrict(team, self.chance(80).then_some(allowed))
            }
            Feature::Drains => match self.intent.draining.first().copied() {
                Some(draining) if self.chance(80) => Action::Uncordon(draining),
                _ => Action::Drain(cluster),
            },
            Feature::Outages => match self.intent.cut_off.first().copied() {
                Some(cut_off) if self.chance(70) => Action::Reconnect(cut_off),
                _ => Action::CutOff(cluster),
            },
            Feature::Autoscalers => Action::Autoscale(
                name,
                cluster,
                self.one_of(&[None, Some(1), Some(1), Some(6)]),
            ),
            Feature::MemberEdits if self.chance(40) => Action::DeleteInMember(name, cluster),
            Feature::MemberEdits => {
                Action::SetInMember(name, cluster, self.one_of(&MemberField::ALL))
            }
            _ => return None,
        })
    }

    fn quota(&mut self) -> Quota {
        let overall = self.one_of(&[2000, 4000, 8000, 16000]);
        let share = overall / u32::try_from(self.clusters).expect("few clusters");
        Quota {
            overall,
            per_cluster: self.chance(40).then_some(share),
        }
    }

    fn replicas(&mut self, kind: Kind, least: u32) -> u32 {
        let most = if kind == Kind::Deployment { 8 } else { 3 };
        self.random.random_range(least..=most)
    }

    fn millicpus(&mut self) -> u32 {
        if self.uses(Feature::LargePods, 60) {
            self.one_of(&[1000, 2000, 5000])
        } else {
            self.one_of(&[100, 250, 250])
        }
    }

    fn release(&mut self) -> Edit {
        let start = if self.uses(Feature::BrokenImages, 40) {
            Start::Never
        } else if self.uses(Feature::SlowImages, 60) {
            Start::Slow
        } else {
            Start::Fast
        };
        self.one_of(&[Edit::Image(start), Edit::Image(start), Edit::Release(start)])
    }

    fn create(&mut self) -> Action {
        let kinds = self.kinds.clone();
        let kind = self.one_of(&kinds);
        let mut app = App {
            name: format!("app{}", self.intent.apps.len() + self.intent.deleted.len()),
            team: self.one_of(&[0, 0, 1]),
            kind,
            replicas: self.replicas(kind, 1),
            millicpus: self.millicpus(),
            storage: self.uses(Feature::Storage, 50),
            has_service: kind.serves() && self.uses(Feature::Services, 70),
            override_in: self.uses(Feature::Overrides, 60).then(|| self.cluster()),
            lazy: self.uses(Feature::Lazy, 70),
            policy: self.policy(kind),
            ..App::default()
        };
        if matches!(kind, Kind::DaemonSet | Kind::CronJob) {
            (app.millicpus, app.storage) = (0, false);
        }
        if self.uses(Feature::SlowImages, 40) {
            app.image.start = Start::Slow;
        }
        Action::Create(Box::new(app))
    }

    fn policy(&mut self, kind: Kind) -> Policy {
        if kind.serves() && self.uses(Feature::Groups, 80) {
            return Policy {
                spread: Some((1, 1)),
                grouped: true,
                ..Policy::default()
            };
        }
        let modes = self.modes.clone();
        let mode = match self.one_of(&modes) {
            _ if !kind.has_replicas() => Mode::Duplicated,
            0 => Mode::Duplicated,
            1 => Mode::Weighted(
                (0..self.clusters)
                    .map(|_| self.one_of(&[1, 1, 2, 5]))
                    .collect(),
            ),
            2 => Mode::Dynamic,
            4 if kind.serves() => Mode::Zones {
                strict: self.chance(50),
            },
            _ => Mode::Aggregated,
        };
        let can_spread = matches!(mode, Mode::Duplicated | Mode::Dynamic | Mode::Aggregated);
        Policy {
            spread: (can_spread && self.uses(Feature::Spread, 70))
                .then(|| self.one_of(&[(1, 1), (1, 1), (1, 2), (2, 2)])),
            mode,
            terms: self.terms(),
            grouped: false,
            selects_dependencies: self.uses(Feature::SelectedDependencies, 60),
            strategy: self.strategy(kind),
            high_priority: self.uses(Feature::Priorities, 50),
            application_failover: kind.serves() && self.uses(Feature::ApplicationFailover, 70),
            directly: self.uses(Feature::Directly, 70),
        }
    }

    fn strategy(&mut self, kind: Kind) -> Option<Strategy> {
        ((kind.serves() || kind == Kind::DaemonSet) && self.uses(Feature::Strategies, 70))
            .then(|| self.one_of(&[Strategy::Soak, Strategy::Approval]))
    }

    fn terms(&mut self) -> Vec<BTreeSet<Cluster>> {
        let clusters = self.shuffled_clusters();
        let (first, rest) = clusters.split_at(self.random.random_range(1..self.clusters));
        let [first, rest] = [first, rest].map(|term| term.iter().copied().collect());
        if self.uses(Feature::Terms, 60) {
            vec![first, rest]
        } else if self.chance(35) {
            vec![first]
        } else {
            Vec::new()
        }
    }

    /// Returns a policy that differs from an application's in its clusters, in its strategy, or in everything.
    fn edited_policy(&mut self, app: &App) -> Policy {
        let mut policy = app.policy.clone();
        match self.random.random_range(0..3) {
            0 if !policy.grouped => policy.terms = self.terms(),
            1 if self.has(Feature::Strategies) => policy.strategy = self.strategy(app.kind),
            _ => policy = self.policy(app.kind),
        }
        policy
    }
}
