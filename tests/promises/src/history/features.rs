//! The features from which a seed picks its subset.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    // Applications and policies.
    Services,
    Overrides,
    Lazy,
    Strategies,
    Priorities,
    Terms,
    Spread,
    Groups,
    SelectedDependencies,
    ApplicationFailover,
    Directly,
    SlowImages,
    BrokenImages,
    LargePods,
    Storage,
    // What users do.
    Scaling,
    Releases,
    SmallEdits,
    Resizing,
    NodeSelectors,
    PolicyEdits,
    Recreation,
    Deletion,
    Rebalancing,
    Quotas,
    Restrictions,
    Drains,
    /// A user moves the partition of a StatefulSet.
    StagedUpdates,
    Suspension,
    // Faults.
    Outages,
    Partitions,
    Crashes,
    // What members do.
    Autoscalers,
    BrokenPods,
    SlowTermination,
    NodeLoss,
    Mutation,
    Rejection,
    HangingWebhooks,
    Finalizers,
    PullSecrets,
    Versions,
    MemberEdits,
}

/// Each feature, with the percentage of the seeds that have it.
#[expect(clippy::enum_glob_use, reason = "the table lists every variant")]
pub const FEATURES: [(Feature, u32); 43] = {
    use Feature::*;
    [
        (Services, 35),
        (Overrides, 20),
        (Lazy, 18),
        (Strategies, 35),
        (Priorities, 20),
        (Terms, 45),
        (Spread, 35),
        (Groups, 12),
        (SelectedDependencies, 15),
        (ApplicationFailover, 25),
        (Directly, 20),
        (SlowImages, 30),
        (BrokenImages, 35),
        (LargePods, 25),
        (Storage, 8),
        (Scaling, 60),
        (Releases, 60),
        (SmallEdits, 40),
        (Resizing, 15),
        (NodeSelectors, 15),
        (PolicyEdits, 40),
        (Recreation, 15),
        (Deletion, 30),
        (Rebalancing, 10),
        (Quotas, 25),
        (Restrictions, 15),
        (Drains, 45),
        (StagedUpdates, 15),
        (Suspension, 15),
        (Outages, 55),
        (Partitions, 12),
        (Crashes, 40),
        (Autoscalers, 25),
        (BrokenPods, 25),
        (SlowTermination, 15),
        (NodeLoss, 15),
        (Mutation, 8),
        (Rejection, 12),
        (HangingWebhooks, 7),
        (Finalizers, 10),
        (PullSecrets, 5),
        (Versions, 10),
        (MemberEdits, 25),
    ]
};

/// The features whose steps are drawn twice as often.
pub const FREQUENT: [Feature; 5] = [
    Feature::Scaling,
    Feature::Releases,
    Feature::PolicyEdits,
    Feature::Autoscalers,
    Feature::HangingWebhooks,
];

/// A setting that holds for a whole history. The settings are drawn apart from its steps.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum Setting {
    /// No policy with `Directly` has `fencing: Timeout`.
    Fencing,
    /// Every drain is forced.
    ForcedDrains,
    /// An administrator declares a cluster out of service when it has been cut off for a while.
    OutOfService,
    /// The strategies have `stageFirstRevision`.
    StagedFirstRevision,
    /// Every StatefulSet has `whenScaled: Delete`.
    ScalingDeletesClaims,
    /// The manifest of every Database has a finalizer, which orders its operator to delete its volumes.
    ManifestFinalizers,
    /// Overrides take their registry from variables, and have `allImages`.
    Substitution,
    /// The controller that adds pull secrets also keeps changing a field that the manifest sets.
    Fights,
    /// Two of three applications request a GPU for each pod.
    Gpus,
    /// The control plane has `--preemption`, every other application names the high class, and only the first team is given it.
    Preemption,
    /// Most applications have a FederatedHPA, and some of those a CronFederatedHPA.
    FleetAutoscalers,
    /// Most clusters are hosted, and a FleetUpgrade takes all to a new version.
    Upgrades,
    /// The stage after the canary has time windows in the strategies of workloads.
    Windows,
    /// Every policy also selects a claim, which a member binds only once the application has a pod there.
    LateClaims,
    /// The pods of all applications of a team read one Secret, which only `propagateDeps` places.
    SharedSecrets,
    /// Members give their copies of StatefulSets `whenScaled: Delete`.
    MembersDeleteClaims,
    /// The pods have the number of their release as a label, and their Service selects by it.
    ReleaseSelectors,
    /// Every policy also selects a disruption budget for the application's pods.
    Budgets,
    /// The strategies have a stage between the canary and production.
    ThreeStages,
    /// The last stage of the strategies updates one cluster at a time.
    OneAtATime,
    /// Each Service has a policy of its own, for all clusters.
    ServicePolicies,
    /// Users delete a replaced ConfigMap at once, also without a strategy.
    Pruning,
    /// People edit the port of a Service in its members.
    EditedPorts,
    /// The stages before production check an error rate, which some images fail.
    MetricChecks,
    /// The strategies have `preflight`, in which one member rejects the pods of some images.
    Preflight,
    /// Every policy depends on that of its team's base, which has a new image with each release.
    Ordered,
    /// Every Service is a LoadBalancer, with a GlobalEndpoint.
    Traffic,
    /// The GlobalEndpoints have a DNSZone, whose secondary server lags.
    Zone,
    /// Their sources are Ingresses, whose controller dies in some clusters.
    Ingresses,
    /// Their sources are HTTPRoutes, whose Gateway loses its proxies in some clusters.
    Routes,
    /// A user lets workloads leave their data only after the last step, and not as soon as they wait for that.
    LateConfirmations,
    /// A ClusterPropagationPolicy duplicates a Deployment to every cluster.
    AddOn,
    /// Jobs of a custom kind with two pod sets run, end and delete themselves.
    Trainings,
    /// The agents' links are slow, and the Work of the first application is too large for the watch of Works.
    SlowLinks,
    /// An agent restarts while it is cut off.
    OfflineRestarts,
    /// An agent loses its stored Works in every other restart.
    LostWorks,
}

/// Each setting, with the percentage of the seeds that have it.
#[expect(clippy::enum_glob_use, reason = "the table lists every variant")]
pub const SETTINGS: [(Setting, u32); 23] = {
    use Setting::*;
    [
        (Fencing, 15),
        (ForcedDrains, 15),
        (OutOfService, 15),
        (StagedFirstRevision, 15),
        (ScalingDeletesClaims, 15),
        (ManifestFinalizers, 15),
        (Substitution, 15),
        (Fights, 15),
        (Gpus, 30),
        (Preemption, 30),
        (FleetAutoscalers, 30),
        (Upgrades, 25),
        (Windows, 15),
        (LateClaims, 25),
        (SharedSecrets, 40),
        (MembersDeleteClaims, 40),
        (ReleaseSelectors, 40),
        (Budgets, 25),
        (ThreeStages, 30),
        (OneAtATime, 30),
        (ServicePolicies, 25),
        (Pruning, 40),
        (EditedPorts, 30),
    ]
};

/// The further settings, which only simulated histories have.
pub const GATES: [(Setting, u32); 10] = [
    (Setting::MetricChecks, 35),
    (Setting::Preflight, 35),
    (Setting::Ordered, 20),
    (Setting::Traffic, 35),
    (Setting::LateConfirmations, 50),
    (Setting::AddOn, 35),
    (Setting::Trainings, 35),
    (Setting::SlowLinks, 25),
    (Setting::OfflineRestarts, 40),
    (Setting::LostWorks, 30),
];

/// The settings that only histories with [`Setting::Traffic`] have.
pub const TRAFFIC_SETTINGS: [Setting; 3] = [Setting::Zone, Setting::Ingresses, Setting::Routes];

impl Setting {
    /// Returns whether it needs the model's cloud, clock or volumes.
    pub fn is_only_simulated(self) -> bool {
        matches!(self, Self::Upgrades | Self::Windows | Self::LateClaims)
    }
}
