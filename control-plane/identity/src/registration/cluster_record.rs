//! What registration reads from a Cluster, and what a token or a certificate adds to it.

use std::collections::BTreeMap;

use evenkeel_control_plane_common::cache::fleet;
use evenkeel_store::{Key, Object, Store};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// On a Cluster: the expiry of the last certificate of its agent. It is set from the first renewal on.
pub const EXPIRY_ANNOTATION: &str = "registration.evenkeel.io/certificate-expiry";
/// On a Cluster: the pin of the CA that signed that certificate.
pub(crate) const CA_ANNOTATION: &str = "registration.evenkeel.io/ca-pin";
/// The key of a token's [`ClusterAttributes`], both in its Secret's annotations and in its user's `extra`.
pub(crate) const ATTRIBUTES_KEY: &str = "bootstrap.evenkeel.io/cluster-attributes";

/// The registration state of a Cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterRecord {
    pub created: Timestamp,
    /// Whether an agent has registered the cluster.
    pub is_registered: bool,
    pub is_terminating: bool,
    pub certificate_expiry: Option<Timestamp>,
    pub ca_pin: Option<String>,
}

#[derive(Deserialize)]
struct PartialCluster {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: PartialSpec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PartialSpec {
    id: String,
    sync_mode: String,
}

impl ClusterRecord {
    pub fn read(store: &Store, name: &str) -> Option<Self> {
        Self::of(&*store.get(&Key::new(fleet::resource(), None, name))?)
    }

    pub fn of(cluster: &Object) -> Option<Self> {
        let PartialCluster { metadata, spec } = serde_json::from_slice(&cluster.json).ok()?;
        let mut annotations = metadata.annotations.unwrap_or_default();
        Some(Self {
            created: metadata.creation_timestamp.map_or_default(|time| time.0),
            is_registered: !spec.id.is_empty() && spec.sync_mode == "Pull",
            is_terminating: metadata.deletion_timestamp.is_some(),
            certificate_expiry: annotations
                .get(EXPIRY_ANNOTATION)
                .and_then(|time| time.parse().ok()),
            ca_pin: annotations.remove(CA_ANNOTATION),
        })
    }
}

/// The attributes that a token gives to the clusters that join with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterAttributes {
    pub provider: Option<String>,
    pub region: Option<String>,
    pub zones: Vec<String>,
    pub labels: BTreeMap<String, String>,
}

impl ClusterAttributes {
    /// Returns a Cluster with these attributes. It also serves as a merge patch.
    pub fn cluster(&self, name: &str) -> Value {
        let mut cluster = json!({
            "apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster",
            "metadata": {"name": name, "labels": self.labels}, "spec": {"syncMode": "Pull"},
        });
        let zones = (!self.zones.is_empty()).then_some(&self.zones);
        for (field, value) in [
            ("provider", json!(self.provider)),
            ("region", json!(self.region)),
            ("zones", json!(zones)),
        ] {
            if !value.is_null() {
                cluster["spec"][field] = value;
            }
        }
        cluster
    }
}
