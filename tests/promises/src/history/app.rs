//! An application: a workload with its ConfigMap, ServiceAccount, Service and policy.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::{Cluster, Team};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct App {
    pub name: String,
    pub team: usize,
    pub kind: Kind,
    /// The replicas, or the completions of a Job.
    pub replicas: u32,
    pub image: Image,
    /// The number in the name of its ConfigMap.
    pub config: u32,
    /// The value in its ConfigMap.
    pub setting: u32,
    /// The value of a label of the workload.
    pub label: u32,
    pub millicpus: u32,
    /// Whether a pod also requests ephemeral storage.
    pub storage: bool,
    /// Whether a pod also requests one GPU.
    pub gpu: bool,
    pub instance_type: Option<usize>,
    /// The pods of a StatefulSet that keep their revision.
    pub partition: u32,
    pub has_service: bool,
    /// The cluster for which an override policy changes the image's registry.
    pub override_in: Option<Cluster>,
    /// Whether the policy has `activationPreference: Lazy`.
    pub lazy: bool,
    /// Whether a FederatedHPA sets `replicas`, which the manifest then leaves out.
    pub is_fleet_autoscaled: bool,
    /// Whether a release deletes the ConfigMap that it replaces, also without a strategy.
    pub prunes: bool,
    pub policy: Policy,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    #[default]
    Deployment,
    /// A StatefulSet that owns its claims.
    StatefulSet,
    Job,
    /// A custom resource without pods.
    Database,
    /// Its pods request nothing.
    DaemonSet,
    /// Its schedule is never due within a history.
    CronJob,
}

impl Kind {
    pub const ALL: [Self; 6] = [
        Self::Deployment,
        Self::StatefulSet,
        Self::Job,
        Self::Database,
        Self::DaemonSet,
        Self::CronJob,
    ];

    pub fn api_version(self) -> &'static str {
        match self {
            Self::Deployment | Self::StatefulSet | Self::DaemonSet => "apps/v1",
            Self::Job | Self::CronJob => "batch/v1",
            Self::Database => "example.com/v1beta1",
        }
    }

    /// Returns the version that every member serves.
    pub fn stable_api_version(self) -> &'static str {
        self.api_version().trim_end_matches("beta1")
    }

    pub fn plural(self) -> &'static str {
        match self {
            Self::Deployment => "deployments",
            Self::StatefulSet => "statefulsets",
            Self::Job => "jobs",
            Self::Database => "databases",
            Self::DaemonSet => "daemonsets",
            Self::CronJob => "cronjobs",
        }
    }

    /// Returns whether it has a number of replicas or of completions. Any other kind is whole in each of its clusters.
    pub fn has_replicas(self) -> bool {
        self.serves() || self == Self::Job
    }

    /// Returns whether it has replicas that are meant to keep running.
    pub fn serves(self) -> bool {
        matches!(self, Self::Deployment | Self::StatefulSet)
    }
}

/// An image. Its tag says how its pods start, so that both drivers' kubelets know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Image {
    pub version: u32,
    pub start: Start,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    #[default]
    Fast,
    Slow,
    Never,
}

impl Image {
    /// Reads an image reference. Of the images that no history has, all start fast but `missing`.
    pub fn of(reference: &str) -> Self {
        let start = if reference == "missing" {
            Start::Never
        } else {
            Start::Fast
        };
        Self::parse(reference).unwrap_or(Self { version: 0, start })
    }

    /// Reads the tag of an image reference.
    pub fn parse(reference: &str) -> Option<Self> {
        let (version, start) = reference.rsplit_once(":v")?.1.split_once('-')?;
        let start = match start {
            "fast" => Start::Fast,
            "slow" => Start::Slow,
            _ => Start::Never,
        };
        let version = version.parse().ok()?;
        Some(Self { version, start })
    }
}

impl fmt::Display for Image {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = match self.start {
            Start::Fast => "fast",
            Start::Slow => "slow",
            Start::Never => "broken",
        };
        write!(formatter, "v{}-{start}", self.version)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policy {
    pub mode: Mode,
    /// The clusters of each affinity term. Without a term, all clusters are candidates.
    pub terms: Vec<BTreeSet<Cluster>>,
    /// The `minGroups` and `maxGroups` of a spread over clusters.
    pub spread: Option<(usize, usize)>,
    /// Whether the workload is in its namespace's affinity group.
    pub grouped: bool,
    /// Whether the policy selects the ConfigMaps and the ServiceAccount itself, instead of having `propagateDeps`.
    pub selects_dependencies: bool,
    pub strategy: Option<Strategy>,
    pub high_priority: bool,
    pub application_failover: bool,
    /// Whether evictions have `purgeMode: Directly`.
    pub directly: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    #[default]
    Duplicated,
    /// The static weight of each cluster.
    Weighted(Vec<u32>),
    Dynamic,
    Aggregated,
    /// Topology spread over zones, with `DoNotSchedule` if it is strict.
    Zones {
        strict: bool,
    },
}

impl Mode {
    pub fn is_divided(&self) -> bool {
        *self != Self::Duplicated
    }

    /// Returns whether the scheduler gives a cluster only the replicas that fit.
    pub fn uses_capacity(&self) -> bool {
        !matches!(self, Self::Duplicated | Self::Weighted(_))
    }
}

/// A RolloutStrategy whose first stage is the canary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    Soak,
    Approval,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Edit {
    Replicas(u32),
    /// The next version of the image.
    Image(Start),
    /// The next version of the image, with a ConfigMap of a new name.
    Release(Start),
    Setting,
    Label,
    Millicpus(u32),
    InstanceType(Option<usize>),
    Partition(u32),
    Policy(Policy),
}

impl App {
    pub fn team(&self) -> Team {
        Team(self.team)
    }

    pub fn config_name(&self, config: u32) -> String {
        format!("{}-config-{config}", self.name)
    }

    /// Returns the name of its binding, which its StagedRollout has too.
    pub fn binding_name(&self) -> String {
        format!("{}-{:?}", self.name, self.kind).to_lowercase()
    }

    pub fn edit(&mut self, edit: &Edit) {
        match edit {
            Edit::Replicas(replicas) => self.replicas = *replicas,
            Edit::Image(start) | Edit::Release(start) => {
                self.image.version += 1;
                self.image.start = *start;
                self.config += u32::from(matches!(edit, Edit::Release(_)));
            }
            Edit::Setting => self.setting += 1,
            Edit::Label => self.label += 1,
            Edit::Millicpus(millicpus) => self.millicpus = *millicpus,
            Edit::InstanceType(instance_type) => self.instance_type = *instance_type,
            Edit::Partition(partition) => self.partition = *partition,
            Edit::Policy(policy) => self.policy = policy.clone(),
        }
    }
}

fn listed(formatter: &mut fmt::Formatter<'_>, items: &[(bool, &str)]) -> fmt::Result {
    let mut present = items.iter().filter(|(is_present, _)| *is_present);
    present.try_for_each(|(_, text)| write!(formatter, ", {text}"))
}

impl fmt::Display for App {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, team, name) = (self.kind, self.team(), &self.name);
        let (replicas, millicpus, image) = (self.replicas, self.millicpus, self.image);
        write!(
            formatter,
            "{kind:?} {team}/{name}: {replicas} × {millicpus}m of {image}"
        )?;
        if let Some(instance_type) = self.instance_type {
            write!(formatter, ", on instance type {instance_type}")?;
        }
        if let Some(cluster) = self.override_in {
            write!(formatter, ", overridden in {cluster}")?;
        }
        let options = [
            (self.storage, "with ephemeral storage"),
            (self.gpu, "with a GPU"),
            (self.has_service, "with a Service"),
            (self.lazy, "Lazy"),
            (self.prunes, "pruned"),
            (self.is_fleet_autoscaled, "with a FederatedHPA"),
        ];
        listed(formatter, &options)?;
        write!(formatter, "; {}", self.policy)
    }
}

impl Policy {
    /// Returns whether it has a `failover`, which lets its workload fail over without the flag, and leave its data.
    pub fn has_failover(&self) -> bool {
        self.directly || self.application_failover
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}", self.mode)?;
        if !self.terms.is_empty() {
            write!(formatter, " in {:?}", self.terms)?;
        }
        if let Some((least, most)) = self.spread {
            write!(formatter, ", {least} to {most} clusters")?;
        }
        if let Some(strategy) = self.strategy {
            write!(formatter, ", staged with {strategy:?}")?;
        }
        let options = [
            (self.grouped, "in an affinity group"),
            (self.selects_dependencies, "selects its dependencies"),
            (self.high_priority, "high priority"),
            (self.application_failover, "application failover"),
            (self.directly, "purged Directly"),
        ];
        listed(formatter, &options)
    }
}

impl fmt::Display for Edit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replicas(replicas) => write!(formatter, "{replicas} replicas"),
            Self::Image(start) => write!(formatter, "a new image (start: {start:?})"),
            Self::Release(start) => {
                write!(formatter, "a new image (start: {start:?}) and ConfigMap")
            }
            Self::Setting => write!(formatter, "a new value in its ConfigMap"),
            Self::Label => write!(formatter, "a new label"),
            Self::Millicpus(millicpus) => write!(formatter, "requests of {millicpus}m"),
            Self::InstanceType(wanted) => write!(formatter, "instance type {wanted:?}"),
            Self::Partition(partition) => write!(formatter, "the partition {partition}"),
            Self::Policy(policy) => write!(formatter, "the policy {policy}"),
        }
    }
}
