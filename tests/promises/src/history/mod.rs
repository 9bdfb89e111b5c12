//! A history: a fleet, and what users, members and faults do to it, step by step.
//!
//! - [`app`]: an application and its policy
//! - [`intent`]: the state that the steps lead to
//! - [`manifests`]: that state as objects of the control plane
//! - [`upgrade`]: Kubernetes upgrades and time windows
//! - [`generate`]: a random history from a seed
//! - [`mod@file`]: a history as a file
//! - [`coverage`]: the features and settings that a history uses

pub mod accident;
pub mod add_on;
pub mod app;
mod autoscaling;
pub mod coverage;
mod features;
pub mod file;
pub mod gates;
pub mod generate;
pub mod intent;
pub mod manifests;
mod settings;
pub mod traffic;
pub mod training;
pub mod upgrade;

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::app::{App, Edit};
pub use self::features::Setting;

/// Seconds since the start of a history.
pub type Time = i64;

/// `--failover-toleration`.
pub const FAILOVER_TOLERATION: Time = 20;
/// `--graceful-eviction-timeout`, and the `gracePeriodSeconds` of application failover.
pub const EVICTION_TIMEOUT: Time = 60;
/// The `tolerationSeconds` of application failover.
pub const APPLICATION_TOLERATION: Time = 20;

/// The `soak` of every stage before the last.
pub const SOAK: Time = 15;

/// A member, by its index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cluster(pub usize);

impl Cluster {
    /// The only cluster of the first stage of a rollout.
    pub const CANARY: Self = Self(0);
    /// The only cluster of the second stage, with [`Setting::ThreeStages`].
    pub const STAGING: Self = Self(1);

    pub fn named(name: &str) -> Option<Self> {
        name.strip_prefix('m')?.parse().ok().map(Self)
    }

    pub fn region(self) -> String {
        format!("r{}", self.0 % 2)
    }

    /// Returns the zone of the node with this index.
    pub fn zone(self, node: usize) -> String {
        format!("{}-{}", self.region(), node % 2)
    }

    /// Returns the instance type of all its nodes.
    pub fn instance_type(self) -> usize {
        self.0 / 2 % 2
    }
}

/// A team, which has one namespace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Team(pub usize);

impl Team {
    pub const ALL: [Self; 2] = [Self(0), Self(1)];
}

macro_rules! named {
    ($type:ty, $prefix:literal) => {
        impl fmt::Display for $type {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, "{}{}", $prefix, self.0)
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, formatter)
            }
        }
    };
}
named!(Cluster, "m");
named!(Team, "team");

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct History {
    /// The seed of the simulation's delays and UIDs.
    pub seed: u64,
    pub setup: Setup,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Setup {
    /// Whether the control plane runs with `--failover`.
    pub failover: bool,
    /// The nodes of each cluster.
    pub clusters: Vec<Nodes>,
    /// Whether all programs restart once the history has settled.
    pub restart: bool,
    /// The last step, which is simulated before it is taken: the loss of a cluster, or an edit.
    pub rehearsal: Option<Action>,
    pub settings: BTreeSet<Setting>,
    /// The accident with which the history ends.
    pub accident: Option<accident::Accident>,
}

impl Setup {
    pub fn has(&self, setting: Setting) -> bool {
        self.settings.contains(&setting)
    }

    pub fn clusters(&self) -> impl Iterator<Item = Cluster> + Clone + use<> {
        (0..self.clusters.len()).map(Cluster)
    }

    /// Returns the clusters whose stages come before that of a cluster. Each of those stages has one cluster.
    pub fn stages_before(&self, cluster: Cluster) -> impl Iterator<Item = Cluster> + use<> {
        let staging = self.has(Setting::ThreeStages).then_some(Cluster::STAGING);
        [Cluster::CANARY]
            .into_iter()
            .chain(staging)
            .filter(move |earlier| *earlier < cluster)
    }

    /// Returns whether a cluster is in the last stage, which has the approval, the windows and the limit on concurrency.
    pub fn is_production(&self, cluster: Cluster) -> bool {
        self.stages_before(Cluster(usize::MAX))
            .all(|earlier| earlier != cluster)
    }

    /// Returns the timeout of a move. Histories without the flag have the default.
    pub fn eviction_timeout(&self) -> Time {
        if self.failover { EVICTION_TIMEOUT } else { 600 }
    }

    /// Returns the time without a change after which the fleet has settled. It is longer than every timeout.
    pub fn quiet_period(&self) -> Time {
        self.eviction_timeout() + 40
    }

    /// Returns the flags of the control plane. Its timeouts are short, so that real members get through a history in minutes.
    pub fn control_plane_flags(&self) -> Vec<String> {
        let mut flags = vec![
            "--rebalance-after=30s".to_owned(),
            format!("--failover-toleration={FAILOVER_TOLERATION}s"),
        ];
        if self.failover {
            flags.push("--failover".to_owned());
            flags.push(format!("--graceful-eviction-timeout={EVICTION_TIMEOUT}s"));
        }
        if self.has(Setting::Upgrades) {
            flags.push("--hosted-refresh-interval=20s".to_owned());
        }
        if self.has(Setting::Preemption) {
            flags.push("--preemption".to_owned());
        }
        flags
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Nodes {
    pub count: usize,
    pub cpus: u32,
}

impl Nodes {
    /// Returns the GPUs of the node with this index.
    pub fn gpus(self, node: usize) -> u32 {
        if node.is_multiple_of(2) {
            self.cpus / 4
        } else {
            1
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Step {
    /// The seconds since the step before.
    pub wait: u32,
    pub action: Action,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Action {
    Create(Box<App>),
    Edit(String, Edit),
    Delete(String),
    /// Deletes an application's workload and creates it again at once, after an edit.
    Recreate(String, Edit),
    /// Approves the latest revision for the stage after the canary.
    Approve(String),
    /// Rejects the latest revision for the stage after the canary.
    Reject(String),
    /// Creates a WorkloadRebalancer.
    Rebalance(String),
    /// Creates or edits many ConfigMaps for all clusters.
    Bulk(Team),
    /// Edits the Secret that a team's applications share.
    RotateSecret(Team),
    /// Suspends the dispatching of an application to a cluster, or resumes it.
    Suspend(String, Option<Cluster>),
    Quota(Team, Option<Quota>),
    /// Sets the clusters that a PlacementRestriction allows.
    Restrict(Team, Option<BTreeSet<Cluster>>),
    Drain(Cluster),
    Uncordon(Cluster),
    /// Cuts the agent off from the control plane. Its member keeps running.
    CutOff(Cluster),
    /// Taints a cluster that is cut off as out of service, until it reconnects.
    OutOfService(Cluster),
    Reconnect(Cluster),
    Crash(Program, Crash),
    Begin(Cluster, Behaviour),
    End(Cluster, Behaviour),
    /// Pins an application's replicas with an autoscaler in the member, or deletes the autoscaler.
    Autoscale(String, Cluster, Option<u32>),
    /// Sets the pods that an application with a FederatedHPA needs, as an external metric that all members see.
    Load(String, u32),
    /// Has a CronFederatedHPA give that FederatedHPA a minimum in every minute.
    ScheduleMinimum(String, u32),
    /// Sets a field in the member that the manifest does not have.
    SetInMember(String, Cluster, MemberField),
    /// Deletes an application's workload in the member, which is drift.
    DeleteInMember(String, Cluster),
    /// Gives the port of an application's Service another number in the member, which displaces the manifest's.
    EditPort(String, Cluster),
    Upgrade(upgrade::UpgradeStep),
}

/// A FederatedResourceQuota, in thousandths of a CPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    pub overall: u32,
    /// The static assignment of every cluster.
    pub per_cluster: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Program {
    ControlPlane,
    Agent(Cluster),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Crash {
    /// The writes that the program still makes.
    pub after_writes: u32,
    /// The seconds until it starts again.
    pub downtime: u32,
}

/// A way in which a member behaves for a while.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Behaviour {
    /// No pod of this application is Ready.
    BreaksPods(String),
    SlowTermination,
    /// All nodes but the first are gone.
    LosesNodes,
    /// A webhook rewrites the image of a workload when it is created.
    MutatesOnCreate,
    /// A webhook rejects the deletion of workloads.
    RejectsDeletion,
    /// A webhook rejects the label `env` of namespaces.
    RejectsNamespaceLabel,
    /// A webhook for this team's namespace times out.
    Hangs(Team),
    /// A controller keeps a finalizer on workloads.
    HoldsFinalizer,
    /// A controller keeps its own pull secret in service accounts.
    AddsPullSecret,
    /// The ingress controller and the Gateway have no ready pod.
    LosesIngress,
    /// The CRD does not serve the version of the templates.
    DropsVersion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberField {
    /// A field without a default.
    Annotation,
    /// A field of Deployments and StatefulSets that the control plane defaults.
    HistoryLimit,
    /// A field of Jobs that the control plane defaults, and that a queue sets.
    Suspend,
    /// `whenScaled: Delete` of a StatefulSet. A move holds it back for a while, so it is not among [`Self::ALL`].
    WhenScaled,
}

impl MemberField {
    pub const ALL: [Self; 3] = [Self::Annotation, Self::HistoryLimit, Self::Suspend];

    /// Returns the merge patch that sets the field.
    pub fn patch(self) -> Value {
        match self {
            Self::Annotation => json!({"metadata": {"annotations": {"note": "member"}}}),
            Self::HistoryLimit => json!({"spec": {"revisionHistoryLimit": 3}}),
            Self::Suspend => json!({"spec": {"suspend": true}}),
            Self::WhenScaled => {
                json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}})
            }
        }
    }

    pub fn is_set(self, object: &Value) -> bool {
        match self {
            Self::Annotation => object["metadata"]["annotations"]["note"] == "member",
            Self::HistoryLimit => object["spec"]["revisionHistoryLimit"] == 3,
            Self::Suspend => object["spec"]["suspend"] == true,
            Self::WhenScaled => {
                object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete"
            }
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Create(app) => format!("A user creates {app}"),
            Self::Edit(app, edit) => format!("A user edits {app}: {edit}"),
            Self::Delete(app) => format!("A user deletes {app}"),
            Self::Recreate(app, edit) => format!("A user re-creates {app}: {edit}"),
            Self::Reject(app) => format!("A user rejects the latest revision of {app}"),
            Self::Approve(app) => format!("A user approves the latest revision of {app}"),
            Self::Rebalance(app) => format!("A user rebalances {app}"),
            Self::Bulk(team) => format!("A user of {team} writes many ConfigMaps"),
            Self::RotateSecret(team) => format!("A user edits the Secret of {team}"),
            Self::Suspend(app, Some(cluster)) => format!("A user suspends {app} in {cluster}"),
            Self::Suspend(app, None) => format!("A user resumes {app}"),
            Self::Quota(team, Some(quota)) => format!("A user gives {team} the {quota:?}"),
            Self::Quota(team, None) => format!("A user deletes the quota of {team}"),
            Self::Restrict(team, Some(to)) => format!("A user restricts {team} to {to:?}"),
            Self::Restrict(team, None) => format!("A user deletes the restriction of {team}"),
            Self::Drain(cluster) => format!("A user drains {cluster}"),
            Self::Uncordon(cluster) => format!("A user uncordons {cluster}"),
            Self::CutOff(cluster) => format!("The agent of {cluster} is cut off"),
            Self::OutOfService(cluster) => format!("A user declares {cluster} out of service"),
            Self::Reconnect(cluster) => format!("The agent of {cluster} is connected again"),
            Self::Crash(program, crash) => format!(
                "{program:?} crashes after {} more writes, for {} s",
                crash.after_writes, crash.downtime
            ),
            Self::Begin(cluster, behaviour) => format!("{cluster} begins with {behaviour:?}"),
            Self::End(cluster, behaviour) => format!("{cluster} ends {behaviour:?}"),
            Self::Autoscale(app, cluster, Some(replicas)) => {
                format!("An autoscaler in {cluster} wants {replicas} of {app}")
            }
            Self::Autoscale(app, cluster, None) => {
                format!("The autoscaler of {app} in {cluster} is deleted")
            }
            Self::Load(app, pods) => format!("The load of {app} needs {pods} pods"),
            Self::ScheduleMinimum(app, least) => {
                format!("A user schedules a minimum of {least} for {app}")
            }
            Self::SetInMember(app, cluster, field) => format!("{cluster} sets {field:?} on {app}"),
            Self::DeleteInMember(app, cluster) => format!("{cluster} deletes its copy of {app}"),
            Self::EditPort(app, cluster) => format!("{cluster} edits the port of {app}"),
            Self::Upgrade(step) => format!("A user takes the upgrade's step {step:?}"),
        };
        formatter.write_str(&text)
    }
}
