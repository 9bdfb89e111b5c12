//! What a driver provides: a running fleet, the switches of its faults, and a stream of observations.

use std::collections::BTreeSet;

use evenkeel_simulate::real::objects::Objects;
use serde_json::Value;
use tokio::sync::{mpsc, watch};

use crate::{
    cloud::Cloud,
    history::{Behaviour, Cluster, Crash},
};

/// The collections of the control plane that the checker reads.
pub const REPORTED: [&str; 9] = [
    "/apis/traffic.evenkeel.io/v1alpha1/globalendpoints",
    "/apis/hosted.evenkeel.io/v1alpha1/fleetupgrades",
    "/apis/cluster.karmada.io/v1alpha1/clusters",
    "/apis/work.karmada.io/v1alpha2/resourcebindings",
    "/apis/rollout.evenkeel.io/v1alpha1/stagedrollouts",
    "/api/v1/events",
    "/apis/autoscaling.karmada.io/v1alpha1/federatedhpas",
    "/apis/apps/v1/deployments",
    "/apis/apps/v1/statefulsets",
];

/// The collections of a member that the checker reads.
pub const HELD: [&str; 14] = [
    "/api/v1/namespaces",
    "/api/v1/pods",
    "/api/v1/services",
    "/api/v1/configmaps",
    "/api/v1/secrets",
    "/api/v1/serviceaccounts",
    "/api/v1/persistentvolumeclaims",
    "/apis/apps/v1/deployments",
    "/apis/apps/v1/statefulsets",
    "/apis/apps/v1/daemonsets",
    "/apis/batch/v1/jobs",
    "/apis/batch/v1/cronjobs",
    "/apis/policy/v1/poddisruptionbudgets",
    "/apis/example.com/v1/databases",
];

/// The collections that the checker reads only in simulated members.
pub const SIMULATED: [&str; 4] = [
    "/apis/example.com/v1/trainings",
    "/apis/discovery.k8s.io/v1/endpointslices",
    "/apis/networking.k8s.io/v1/ingresses",
    "/apis/gateway.networking.k8s.io/v1/httproutes",
];

/// The resource of an observation with the addresses that the name servers give out.
pub const RECORDS: &str = "records";

/// Returns the resource of one of those collections.
pub fn plural(collection: &'static str) -> &'static str {
    collection.rsplit('/').next().unwrap_or(collection)
}

/// The resource of an observation that only has the key of a write to the control plane's store.
pub const WRITES: &str = "writes";

/// A write to an object.
pub struct Observation {
    /// The member that has the object, or `None` for the control plane.
    pub cluster: Option<Cluster>,
    pub resource: &'static str,
    pub object: Value,
    pub is_deleted: bool,
}

pub type Observer = mpsc::UnboundedSender<Observation>;
pub type Behaviours = watch::Receiver<BTreeSet<Behaviour>>;

pub struct Fleet {
    /// An administrator's client of the control plane.
    pub control_plane: Objects,
    pub crashes: mpsc::UnboundedSender<Crash>,
    pub members: Vec<Member>,
    /// The cloud of the members, if they can be upgraded.
    pub cloud: Option<Cloud>,
    /// The control plane's stores, if they can be replaced.
    pub stores: Option<crate::simulated::stores::Stores>,
    pub observations: mpsc::UnboundedReceiver<Observation>,
}

pub struct Member {
    /// An administrator's client of the member.
    pub objects: Objects,
    pub behaviours: watch::Sender<BTreeSet<Behaviour>>,
    /// Whether the agent reaches the control plane.
    pub connected: watch::Sender<bool>,
    pub agent_crashes: mpsc::UnboundedSender<Crash>,
}

/// Returns the flags that say where a cluster is.
pub fn agent_flags(cluster: Cluster) -> Vec<String> {
    let ring = if cluster == Cluster::CANARY {
        "canary"
    } else {
        "production"
    };
    vec![
        format!("--cluster-name={cluster}"),
        format!("--cluster-labels=ring={ring},name={cluster}"),
        "--cluster-proxy=false".to_owned(),
    ]
}
