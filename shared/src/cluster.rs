//! Cluster (`cluster.karmada.io/v1alpha1`): a member cluster of the fleet.

use std::collections::BTreeMap;

use k8s_openapi::{api::core::v1::Taint, apimachinery::pkg::apis::meta::v1::Condition};

use crate::{
    quantity::Quantity,
    wire::{object, wire, words},
};

/// Quantities by resource name (`cpu`, `memory`, `pods`).
pub type ResourceList = BTreeMap<String, Quantity>;

object! {
    /// Cluster represents a member cluster. Its agent reports the status, or the control plane does in push mode.
    Cluster, "clusters" in "cluster.karmada.io" / "v1alpha1", ClusterResourceScope, ClusterSpec, ClusterStatus
}

words! {
    /// How resources are delivered to a member cluster.
    pub enum SyncMode {
        /// The control plane connects to the member's API server.
        Push = "Push",
        /// An agent in the member connects to the control plane.
        Pull = "Pull",
    }
}

wire! {
    /// The identity, connection settings and scheduling attributes of a member cluster.
    pub struct ClusterSpec {
        /// The unique ID of the cluster, which is the UID of its `kube-system` namespace.
        pub id: String,
        /// `Pull` if an agent connects to the control plane, `Push` if the control plane connects to the cluster. Required.
        pub sync_mode: Option<SyncMode>,
        /// The URL of the cluster's API server, such as `https://host:6443`.
        pub api_endpoint: String,
        /// The Secret with the token and CA bundle that the control plane uses to connect to the cluster.
        pub secret_ref: Option<LocalSecretReference>,
        /// In push mode, the Secret with the token that the cluster proxy impersonates with. The default is that of `secretRef`.
        pub impersonator_secret_ref: Option<LocalSecretReference>,
        /// If true, the control plane does not verify the serving certificate of the cluster's API server.
        #[serde(rename = "insecureSkipTLSVerification")]
        pub insecure_skip_tls_verification: bool,
        /// The URL of an `http`, `https` or `socks5` proxy through which the control plane connects to the cluster.
        #[serde(rename = "proxyURL")]
        pub proxy_url: String,
        /// HTTP headers for the proxy. Not supported: the control plane does not connect in push mode if this is set.
        pub proxy_header: BTreeMap<String, String>,
        /// The name of the cloud provider, for use in field selectors and spread constraints.
        pub provider: String,
        /// The region of the cluster, for use in field selectors and spread constraints.
        pub region: String,
        /// Deprecated: use `zones`. The two fields cannot be set together.
        pub zone: String,
        /// The availability zones that the cluster spans.
        pub zones: Vec<String>,
        /// The taints of the cluster. They repel workloads whose policy has no matching `clusterTolerations`.
        pub taints: Vec<Taint>,
        /// The grades by which nodes are counted in `status.resourceSummary.allocatableModelings`.
        pub resource_models: Vec<ResourceModel>,
    }

    /// A reference to a Secret in the control plane.
    pub struct LocalSecretReference {
        /// The namespace of the Secret.
        pub namespace: String,
        /// The name of the Secret.
        pub name: String,
    }

    /// A grade of nodes, defined by ranges of free resources.
    pub struct ResourceModel {
        /// The number of the grade, from 0. A higher grade has more free resources.
        pub grade: u64,
        /// The range of each resource in this grade.
        pub ranges: Vec<ResourceModelRange>,
    }

    /// The range of one resource in a grade.
    pub struct ResourceModelRange {
        /// The name of the resource, such as `cpu` or `memory`.
        pub name: String,
        /// The inclusive lower bound.
        pub min: Quantity,
        /// The exclusive upper bound.
        pub max: Quantity,
    }

    /// The observed state of a member cluster.
    pub struct ClusterStatus {
        /// The Kubernetes version of the cluster, such as `v1.36.2`.
        pub kubernetes_version: String,
        /// The API resources that the cluster serves, sorted by group and version. Subresources are omitted.
        pub api_enablements: Vec<ApiEnablement>,
        /// The conditions of the cluster, including `Ready` and `CompleteAPIEnablements`.
        pub conditions: Vec<Condition>,
        /// The number of nodes in the cluster.
        pub node_summary: Option<NodeSummary>,
        /// The allocatable and requested resources of the cluster's nodes.
        pub resource_summary: Option<ResourceSummary>,
        /// The actions that a Karmada Remedy requests for the cluster. The agent never changes this field.
        pub remedy_actions: Vec<String>,
    }

    /// The API resources of one group and version.
    pub struct ApiEnablement {
        /// The API group and version, such as `v1` or `apps/v1`.
        pub group_version: String,
        /// The resources in this group and version, sorted by name.
        pub resources: Vec<ApiResource>,
    }

    /// One API resource that a cluster serves.
    pub struct ApiResource {
        /// The plural name of the resource, such as `deployments`.
        pub name: String,
        /// The kind of the resource, such as `Deployment`.
        pub kind: String,
    }

    /// The number of nodes in a cluster.
    pub struct NodeSummary {
        /// The total number of nodes.
        pub total_num: i32,
        /// The number of nodes whose Ready condition is True.
        pub ready_num: i32,
    }

    /// The allocatable and requested resources of a cluster's nodes.
    pub struct ResourceSummary {
        /// The sum of the allocatable resources of all nodes.
        pub allocatable: ResourceList,
        /// The sum of the requests of pods that are not scheduled to a node yet.
        pub allocating: ResourceList,
        /// The sum of the requests of scheduled pods that have not terminated.
        pub allocated: ResourceList,
        /// The number of nodes in each grade of `spec.resourceModels`.
        pub allocatable_modelings: Vec<AllocatableModeling>,
    }

    /// The number of nodes in one grade.
    pub struct AllocatableModeling {
        /// The grade, as defined in `spec.resourceModels`.
        pub grade: u64,
        /// The number of nodes in the grade.
        pub count: i64,
    }
}

impl Cluster {
    /// Returns the condition of this type, if any.
    pub fn condition(&self, type_: &str) -> Option<&Condition> {
        crate::condition::find(&self.status.as_ref()?.conditions, type_)
    }

    /// Returns whether the Ready condition is True.
    pub fn is_ready(&self) -> bool {
        self.condition(crate::well_known::READY)
            .is_some_and(|ready| ready.status == "True")
    }
}
