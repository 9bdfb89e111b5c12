//! What a set of histories leaves unused. It is read from their steps, so it also holds for one that was shrunk or written as a file.

use super::{
    Action, Behaviour, History, MemberField, Program, Setting,
    accident::Accident,
    app::{App, Edit, Kind, Mode, Start, Strategy},
    features::{FEATURES, Feature, GATES, SETTINGS, TRAFFIC_SETTINGS},
    intent::Intent,
};

/// The steps of a history that were possible, and each state of its applications.
struct Used<'a> {
    history: &'a History,
    steps: Vec<&'a Action>,
    apps: Vec<App>,
    has_partition: bool,
}

/// Returns the features, settings, kinds, modes, strategies and endings that none of the histories uses.
pub fn missing(histories: &[History]) -> Vec<String> {
    let all: Vec<_> = histories.iter().map(Used::of).collect();
    let mut missing = Vec::new();
    let mut require = |name: String, holds: &dyn Fn(&Used<'_>) -> bool| {
        missing.extend((!all.iter().any(holds)).then_some(name));
    };
    for (feature, _) in FEATURES {
        require(format!("{feature:?}"), &|used| used.has(feature));
    }
    let drawn = SETTINGS
        .into_iter()
        .chain(GATES)
        .map(|(setting, _)| setting);
    for setting in drawn.chain(TRAFFIC_SETTINGS) {
        require(format!("{setting:?}"), &|used| used.needs(setting));
    }
    for kind in Kind::ALL {
        require(format!("{kind:?}"), &|used| {
            used.app(|app| app.kind == kind)
        });
    }
    let same = std::mem::discriminant;
    for mode in [
        Mode::Duplicated,
        Mode::Weighted(Vec::new()),
        Mode::Dynamic,
        Mode::Aggregated,
        Mode::Zones { strict: true },
    ] {
        require(format!("{mode:?}"), &|used| {
            used.app(|app| same(&app.policy.mode) == same(&mode))
        });
    }
    for strategy in [Strategy::Soak, Strategy::Approval] {
        require(format!("{strategy:?}"), &|used| {
            used.app(|app| app.policy.strategy == Some(strategy) && app.image.version > 0)
        });
    }
    for accident in Accident::ALL {
        let same = std::mem::discriminant;
        require(format!("{accident:?}"), &|used| {
            used.history
                .setup
                .accident
                .is_some_and(|own| same(&own) == same(&accident))
        });
    }
    require("a restart".to_owned(), &|used| used.history.setup.restart);
    require("a rehearsal".to_owned(), &|used| {
        used.history.setup.rehearsal.is_some()
    });
    missing
}

impl<'a> Used<'a> {
    fn of(history: &'a History) -> Self {
        let mut intent = Intent::default();
        let mut used = Self {
            history,
            steps: Vec::new(),
            apps: Vec::new(),
            has_partition: false,
        };
        for step in &history.steps {
            if intent.apply(&step.action) {
                used.steps.push(&step.action);
                used.apps
                    .extend(intent.apps.values().map(|written| written.app.clone()));
                used.has_partition |= intent.cut_off.len() == history.setup.clusters.len();
            }
        }
        used
    }

    fn app(&self, holds: impl Fn(&App) -> bool) -> bool {
        self.apps.iter().any(holds)
    }

    fn step(&self, holds: impl Fn(&Action) -> bool) -> bool {
        self.steps.iter().copied().any(holds)
    }

    fn has(&self, feature: Feature) -> bool {
        match feature {
            Feature::Services => self.app(|app| app.has_service),
            Feature::Overrides => self.app(|app| app.override_in.is_some()),
            Feature::Lazy => self.app(|app| app.lazy),
            Feature::Strategies => self.app(|app| app.policy.strategy.is_some()),
            Feature::Priorities => self.app(|app| app.policy.high_priority),
            Feature::Terms => self.app(|app| app.policy.terms.len() > 1),
            Feature::Spread => self.app(|app| app.policy.spread.is_some()),
            Feature::Groups => self.app(|app| app.policy.grouped),
            Feature::SelectedDependencies => self.app(|app| app.policy.selects_dependencies),
            Feature::ApplicationFailover => self.app(|app| app.policy.application_failover),
            Feature::Directly => self.app(|app| app.policy.directly),
            Feature::SlowImages => self.app(|app| app.image.start == Start::Slow),
            Feature::BrokenImages => self.app(|app| app.image.start == Start::Never),
            Feature::LargePods => self.app(|app| app.millicpus >= 1000),
            Feature::Storage => self.app(|app| app.storage),
            Feature::Partitions => self.has_partition,
            _ => self.step(|step| feature_of(step) == Some(feature)),
        }
    }

    /// Returns whether the history has a setting, and something on which that acts.
    fn needs(&self, setting: Setting) -> bool {
        let is_released = |app: &App| app.policy.strategy.is_some() && app.image.version > 0;
        self.history.setup.has(setting)
            && match setting {
                Setting::Fencing => self.has(Feature::Directly) && self.has(Feature::Outages),
                Setting::ForcedDrains => self.has(Feature::Drains),
                Setting::OutOfService => self.step(|step| matches!(step, Action::OutOfService(_))),
                Setting::StagedFirstRevision => self.has(Feature::Strategies),
                Setting::ScalingDeletesClaims => self.app(|app| app.kind == Kind::StatefulSet),
                Setting::ManifestFinalizers => self.app(|app| app.kind == Kind::Database),
                Setting::LateConfirmations => {
                    self.app(|app| app.kind == Kind::StatefulSet && !app.policy.has_failover())
                        && self.has(Feature::Drains)
                }
                Setting::Substitution => self.has(Feature::Overrides),
                Setting::Fights => self.has(Feature::PullSecrets),
                Setting::Gpus => self.app(|app| app.gpu),
                Setting::Preemption => self.app(|app| app.policy.high_priority && app.team == 0),
                Setting::FleetAutoscalers => self.step(|step| matches!(step, Action::Load(..))),
                Setting::Upgrades => self.step(|step| matches!(step, Action::Upgrade(_))),
                Setting::Windows | Setting::ThreeStages | Setting::OneAtATime => {
                    self.app(is_released)
                }
                Setting::LateClaims | Setting::Budgets => self.app(|app| app.kind.serves()),
                Setting::SharedSecrets => self.step(|step| matches!(step, Action::RotateSecret(_))),
                Setting::MembersDeleteClaims => self.step(|step| {
                    matches!(step, Action::SetInMember(_, _, MemberField::WhenScaled))
                }),
                Setting::Pruning => {
                    self.app(|app| app.prunes && app.config > 0 && app.policy.strategy.is_none())
                }
                Setting::EditedPorts => self.step(|step| matches!(step, Action::EditPort(..))),
                Setting::MetricChecks => self.app(|app| is_released(app) && app.image.errs()),
                Setting::Preflight => self.app(|app| is_released(app) && app.image.is_rejected()),
                Setting::Traffic | Setting::Zone => {
                    self.app(|app| app.has_service) && self.has(Feature::Drains)
                }
                Setting::Ingresses | Setting::Routes => {
                    self.step(|step| matches!(step, Action::Begin(_, Behaviour::LosesIngress)))
                }
                Setting::AddOn | Setting::Trainings => {
                    self.has(Feature::Drains) && self.has(Feature::Outages)
                }
                Setting::SlowLinks => self.has(Feature::Releases),
                Setting::OfflineRestarts => self.has(Feature::Outages),
                Setting::LostWorks => {
                    self.step(|step| matches!(step, Action::Crash(Program::Agent(_), _)))
                }
                Setting::Ordered => self.app(|app| app.image.version > 0),
                Setting::ServicePolicies => self.has(Feature::Services),
                Setting::ReleaseSelectors => self.app(|app| app.has_service && app.config > 0),
            }
    }
}

fn feature_of(step: &Action) -> Option<Feature> {
    Some(match step {
        Action::Edit(_, Edit::Replicas(_)) => Feature::Scaling,
        Action::Edit(_, Edit::Image(_) | Edit::Release(_)) => Feature::Releases,
        Action::Edit(_, Edit::Setting | Edit::Label) => Feature::SmallEdits,
        Action::Edit(_, Edit::Millicpus(_)) => Feature::Resizing,
        Action::Edit(_, Edit::InstanceType(Some(_))) => Feature::NodeSelectors,
        Action::Edit(_, Edit::Partition(1..)) => Feature::StagedUpdates,
        Action::Edit(_, Edit::Policy(_)) => Feature::PolicyEdits,
        Action::Recreate(..) => Feature::Recreation,
        Action::Delete(_) => Feature::Deletion,
        Action::Rebalance(_) => Feature::Rebalancing,
        Action::Suspend(..) => Feature::Suspension,
        Action::Quota(..) => Feature::Quotas,
        Action::Restrict(..) => Feature::Restrictions,
        Action::Drain(_) => Feature::Drains,
        Action::CutOff(_) => Feature::Outages,
        Action::Crash(..) => Feature::Crashes,
        Action::Autoscale(..) => Feature::Autoscalers,
        Action::SetInMember(..) | Action::DeleteInMember(..) => Feature::MemberEdits,
        Action::Begin(_, behaviour) => match behaviour {
            Behaviour::BreaksPods(_) => Feature::BrokenPods,
            Behaviour::SlowTermination => Feature::SlowTermination,
            Behaviour::LosesNodes => Feature::NodeLoss,
            Behaviour::MutatesOnCreate => Feature::Mutation,
            Behaviour::RejectsDeletion | Behaviour::RejectsNamespaceLabel => Feature::Rejection,
            Behaviour::Hangs(_) => Feature::HangingWebhooks,
            Behaviour::HoldsFinalizer => Feature::Finalizers,
            Behaviour::AddsPullSecret => Feature::PullSecrets,
            Behaviour::DropsVersion => Feature::Versions,
            Behaviour::LosesIngress => return None,
        },
        _ => return None,
    })
}
