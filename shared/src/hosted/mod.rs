//! HostedCluster (`hosted.evenkeel.io/v1alpha1`): the configuration of a cluster in AKS, EKS or GKE, and the state of its
//! two-way sync with the cloud.
//!
//! The configs use Rancher's field names, so that existing manifests can be reused. A field that is absent or null is not
//! managed. Every other value is managed, including an empty one.

pub mod aks;
pub mod eks;
pub mod gke;
pub mod intent;
pub mod safety;
pub mod table;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::Value;

use self::{
    aks::AksConfig,
    eks::EksConfig,
    gke::GkeConfig,
    intent::{HeldOperation, StaleValue},
    safety::{PendingBase, UnfinishedPart},
    table::Field,
};
use crate::wire::{object, wire, words};

/// The API group.
pub const GROUP: &str = "hosted.evenkeel.io";
/// The API version.
pub const VERSION: &str = "v1alpha1";
/// The finalizer that keeps a HostedCluster until its cluster in the cloud is deleted or released.
pub const FINALIZER: &str = "hosted.evenkeel.io/upstream";
/// The annotation that triggers an immediate refresh whenever its value changes.
pub const REFRESH: &str = "hosted.evenkeel.io/refresh";
/// The annotation on the Cluster of the same name that holds the cloud provider (`EKS`).
pub const HOSTED_PROVIDER: &str = "hosted.evenkeel.io/provider";
/// The annotation on the Cluster of the same name that holds the Kubernetes version that the cloud reports.
pub const HOSTED_VERSION: &str = "hosted.evenkeel.io/version";
/// The annotation on the Cluster of the same name that holds the HostedCluster's phase.
pub const HOSTED_PHASE: &str = "hosted.evenkeel.io/phase";
/// The annotation that, with the value `true`, allows deleting the last node pool in the cloud.
pub const ALLOW_LAST_POOL: &str = "hosted.evenkeel.io/allow-deleting-last-pool";

object! {
    /// HostedCluster syncs the configuration of an AKS, EKS or GKE cluster. It pairs with the Cluster of the same name.
    HostedCluster, "hostedclusters" in "hosted.evenkeel.io" / "v1alpha1", ClusterResourceScope, HostedClusterSpec, HostedClusterStatus
}

words! {
    /// How to resolve a field that was changed to different values in the spec and in the cloud.
    pub enum ConflictPolicy {
        /// Neither side is changed, and the conflict is reported.
        Hold = "Hold",
        /// The spec's value is pushed to the cloud.
        PreferDesired = "PreferDesired",
        /// The cloud's value is copied to the spec.
        PreferUpstream = "PreferUpstream",
    }

    /// What deleting a HostedCluster does to a cluster that Evenkeel created.
    pub enum DeletionPolicy {
        /// The cluster is deleted in the cloud.
        Delete = "Delete",
        /// The cluster keeps running.
        Retain = "Retain",
    }

    /// The lifecycle phase of a HostedCluster.
    pub enum Phase {
        /// The cluster is being read for the first time.
        Importing = "Importing",
        /// The cluster is being created.
        Creating = "Creating",
        /// The cluster exists and no operation is running.
        Active = "Active",
        /// An operation is running, regardless of who started it.
        Updating = "Updating",
        /// The cluster is being deleted.
        Deleting = "Deleting",
        /// The cluster needs an operator's attention.
        Failed = "Failed",
    }
}

wire! {
    /// The desired state of a hosted cluster. Exactly one of the provider configs must be set.
    pub struct HostedClusterSpec {
        /// The configuration of an AKS cluster. Set exactly one provider config. Unset fields in it are not managed.
        pub aks_config: Option<AksConfig>,
        /// The configuration of an EKS cluster. Set exactly one provider config. Unset fields in it are not managed.
        pub eks_config: Option<EksConfig>,
        /// The configuration of a GKE cluster. Set exactly one provider config. Unset fields in it are not managed.
        pub gke_config: Option<GkeConfig>,
        /// Which side wins a conflict: `PreferDesired` (the spec), `PreferUpstream` (the cloud) or `Hold` (neither; default).
        pub conflict_policy: Option<ConflictPolicy>,
        /// Whether deleting this object deletes the cluster: `Delete` (default) or `Retain`. Imported clusters always stay.
        pub deletion_policy: Option<DeletionPolicy>,
        /// If true, the Evenkeel agent is installed in the cluster once it is active, so that it joins the fleet.
        pub install_agent: bool,
    }

    /// The observed state of a hosted cluster.
    pub struct HostedClusterStatus {
        /// The lifecycle phase: `Importing`, `Creating`, `Active`, `Updating`, `Stopped`, `Deleting` or `Failed`.
        pub phase: Option<Phase>,
        /// The conditions `Synced`, `Updating`, `Conflicted`, `Held`, `CredentialsValid` and `AgentInstalled`.
        pub conditions: Vec<Condition>,
        /// The state of the cluster in AKS, if `aksConfig` is set.
        pub aks_status: Option<ProviderStatus>,
        /// The state of the cluster in EKS, if `eksConfig` is set.
        pub eks_status: Option<ProviderStatus>,
        /// The state of the cluster in GKE, if `gkeConfig` is set.
        pub gke_status: Option<ProviderStatus>,
        /// The complete configuration: the cloud's values, overlaid with every managed field of the spec.
        pub effective_spec: Option<Value>,
        /// The paths of the fields that the spec manages.
        pub managed_fields: Vec<String>,
        /// The fields that were changed in the spec and still have to be pushed to the cloud.
        pub drift: Vec<Difference>,
        /// The fields that differ and are not synced, each with a reason. Give both sides the same value to resolve one.
        pub conflicts: Vec<Difference>,
        /// The time of the last read from the cloud, in RFC 3339 format. It can lag by 15 minutes if nothing changes.
        pub last_refresh_time: Option<String>,
        /// The last value of the `hosted.evenkeel.io/refresh` annotation that the controller handled.
        pub last_refresh_request: Option<String>,
        /// The generation of the spec that the controller last processed.
        pub observed_generation: Option<i64>,
        /// The time when the controller first saw the latest edit of the spec, in RFC 3339 format.
        pub last_edit_time: Option<String>,
        /// The idempotency token of the request that created the cluster, stored before the request is sent. If it is unset, an
        /// existing cluster of the same name is not changed or deleted unless `imported` is true.
        pub created: Option<String>,
        /// The tokens of create requests that the cloud did not reject. They identify a cluster that is created late.
        pub asked: Vec<String>,
        /// The current or most recent cloud operation.
        pub operation: Option<OperationStatus>,
        /// Earlier operations that failed and will be retried.
        pub failed_operations: Vec<OperationStatus>,
        /// The `spec.id` of the Cluster for which the agent was installed.
        pub agent_installed: Option<String>,
        /// The changes that wait for a confirmation, because they could do harm and no edit asked for them.
        pub held_operations: Vec<HeldOperation>,
        /// The values that do not count as an edit when the spec has them, such as those of an outdated file.
        pub stale_values: Vec<StaleValue>,
        /// The last value of the `hosted.evenkeel.io/resolve` annotation that the controller has finished with. It settles nothing more.
        pub last_resolve_request: Option<String>,
        /// The store's revision when the status was last written. A much higher revision reveals a restore.
        pub last_revision: String,
        /// The time when the controller last noticed a restore, in RFC 3339 format.
        pub restore_time: String,
        /// `Restore` or `Import`, until the spec has been compared with the cloud. Its harmful differences are then held.
        pub unreviewed: String,
        /// The base that belongs to the values that the controller is about to write into the spec.
        pub pending_base: Option<PendingBase>,
        /// The values that create-only fields had before they changed in the cloud. A file that still has one is accepted.
        pub former_values: Vec<StaleValue>,
        /// The pools whose creation has failed. One that is deleted in the console is created again.
        pub failed_creations: Vec<String>,
        /// The time when the Cluster of the same name began to be drained for the deletion, in RFC 3339 format.
        pub drain_time: String,
        /// The control plane and the pools that have failed, or that do not run the version which the cloud shows as requested.
        pub unfinished: Vec<UnfinishedPart>,
    }

    /// The state of a cluster in its cloud.
    pub struct ProviderStatus {
        /// The AWS account, Azure subscription or Google Cloud project of the cluster.
        pub account: String,
        /// An ID that distinguishes the cluster from earlier or later clusters of the same name.
        pub instance: String,
        /// The configuration that the cloud reports, in the format of the provider config.
        pub upstream_spec: Option<Value>,
        /// The value of each managed field when the spec and the cloud last agreed: the base of the three-way merge. In a
        /// node pool, `disputed` lists the fields that both sides set differently when they created the pool.
        pub synced_spec: Option<Value>,
        /// The zones that each pool's nodes can run in, by pool name, if the cloud reports them outside the config.
        pub pool_zones: BTreeMap<String, Vec<String>>,
    }

    /// A field that differs between the spec and the cloud. Unset values are omitted.
    pub struct Difference {
        /// The path of the field in the provider config, such as `nodeGroups[blue].labels[team]`.
        pub path: String,
        /// The value in the spec.
        pub desired: Option<Value>,
        /// The value in the cloud.
        pub upstream: Option<Value>,
        /// The value when the spec and the cloud last agreed.
        pub synced: Option<Value>,
        /// Why the values differ, or why the field cannot be synced.
        pub reason: String,
    }

    /// A cloud operation. It is recorded before its request is sent.
    pub struct OperationStatus {
        /// A UUID that identifies the operation and is sent to the cloud as the idempotency token.
        pub token: String,
        /// The type and parameters of the operation, from which the controller resumes it after a restart.
        pub request: Option<Value>,
        /// The cloud's ID for the operation. It is unset until the cloud has responded.
        pub id: Option<String>,
        /// `Succeeded`, `Failed`, or `Refused` if the cloud never accepted the operation. Empty while it is in progress.
        pub outcome: String,
        /// Whether the operation's changes have been recorded in `syncedSpec`.
        pub settled: bool,
        /// The time when the operation was recorded, in RFC 3339 format.
        pub started: String,
        /// The time when the controller saw that the operation had succeeded, in RFC 3339 format.
        pub finished: Option<String>,
        /// The cloud's error message, if the operation failed.
        pub failure: String,
        /// The number of consecutive failures of the operation.
        pub failures: i64,
        /// The earliest time of the next attempt, in RFC 3339 format.
        pub retry_after: Option<String>,
        /// Since when the cloud has rejected the operation as busy while reporting no running operation, in RFC 3339 format.
        pub refused_since: Option<String>,
    }
}

impl HostedClusterStatus {
    /// Returns the status for this provider.
    pub const fn of(&self, provider: Provider) -> Option<&ProviderStatus> {
        match provider {
            Provider::Aks => self.aks_status.as_ref(),
            Provider::Eks => self.eks_status.as_ref(),
            Provider::Gke => self.gke_status.as_ref(),
        }
    }

    /// Returns whether this object created the cluster or may have, since a request is recorded before it is sent. A cluster
    /// that was synced without `status.created` being recorded also counts.
    pub fn has_made(&self, provider: Provider) -> bool {
        let synced = self.of(provider).map(|status| &status.synced_spec);
        self.created.is_some() || synced.is_some_and(Option::is_some)
    }
}

/// A managed Kubernetes service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Provider {
    /// Azure Kubernetes Service.
    Aks,
    /// Elastic Kubernetes Service.
    Eks,
    /// Google Kubernetes Engine.
    Gke,
}

impl Provider {
    /// All providers.
    pub const ALL: [Self; 3] = [Self::Aks, Self::Eks, Self::Gke];

    /// Returns the display name, such as `AKS`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Aks => "AKS",
            Self::Eks => "EKS",
            Self::Gke => "GKE",
        }
    }

    /// Returns the name of the provider's field in the spec, such as `aksConfig`.
    pub const fn config_field(self) -> &'static str {
        match self {
            Self::Aks => "aksConfig",
            Self::Eks => "eksConfig",
            Self::Gke => "gkeConfig",
        }
    }

    /// Returns the name of the provider's field in the status, such as `aksStatus`.
    pub const fn status_field(self) -> &'static str {
        match self {
            Self::Aks => "aksStatus",
            Self::Eks => "eksStatus",
            Self::Gke => "gkeStatus",
        }
    }

    /// Returns the name of the config field that lists the node pools or node groups.
    pub const fn pools_field(self) -> &'static str {
        match self {
            Self::Eks => "nodeGroups",
            Self::Aks | Self::Gke => "nodePools",
        }
    }

    /// Returns the name of the field that holds a pool's name.
    pub const fn pool_name_field(self) -> &'static str {
        match self {
            Self::Eks => "nodegroupName",
            Self::Aks | Self::Gke => "name",
        }
    }

    /// Returns the name of the config field that references the credential Secret.
    pub const fn secret_field(self) -> &'static str {
        match self {
            Self::Aks => "azureCredentialSecret",
            Self::Eks => "amazonCredentialSecret",
            Self::Gke => "googleCredentialSecret",
        }
    }

    /// Returns the field table of the provider's config.
    pub const fn fields(self) -> &'static [Field] {
        match self {
            Self::Aks => AksConfig::FIELDS,
            Self::Eks => EksConfig::FIELDS,
            Self::Gke => GkeConfig::FIELDS,
        }
    }

    /// Returns the provider and config of a spec, or `None` unless the spec has exactly one config.
    pub fn of(spec: &Value) -> Option<(Self, &Value)> {
        let mut present = Self::ALL.into_iter().filter_map(|provider| {
            let config = spec.get(provider.config_field())?;
            config.is_object().then_some((provider, config))
        });
        present.next().filter(|_| present.next().is_none())
    }

    /// Returns the region, zone or location of a config.
    pub fn location(self, config: &Value) -> &str {
        let fields: &[&str] = match self {
            Self::Aks => &["resourceLocation"],
            Self::Eks => &["region"],
            Self::Gke => &["region", "zone"],
        };
        fields
            .iter()
            .filter_map(|field| config[*field].as_str())
            .find(|location| !location.is_empty())
            .unwrap_or_default()
    }

    /// Returns the name of the config field that holds the cluster's name in the cloud.
    pub const fn name_field(self) -> &'static str {
        match self {
            Self::Eks => "displayName",
            Self::Aks | Self::Gke => "clusterName",
        }
    }

    /// Returns the cluster's name in the cloud.
    pub fn cluster_name(self, config: &Value) -> &str {
        config[self.name_field()].as_str().unwrap_or_default()
    }
}
