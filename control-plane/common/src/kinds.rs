//! The served kinds that the controllers of clusters and of propagation share.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, Table};
use evenkeel_shared::policy::ClusterTaintPolicy;

/// The kinds that those controllers read or write.
#[derive(Clone)]
pub struct Kinds {
    pub clusters: Arc<Kind>,
    pub namespaces: Arc<Kind>,
    pub leases: Arc<Kind>,
    pub secrets: Arc<Kind>,
    pub config_maps: Arc<Kind>,
    pub works: Arc<Kind>,
    pub bindings: Arc<Kind>,
    pub cluster_bindings: Arc<Kind>,
    pub taint_policies: Arc<Kind>,
}

impl Kinds {
    /// Looks up the kinds in the API server's table. The error is the name of the first kind that is not served.
    pub fn of(table: &Table) -> Result<Self, &'static str> {
        let find =
            |group: &str, kind: &'static str| table.find_kind(group, kind).cloned().ok_or(kind);
        Ok(Self {
            clusters: find("cluster.karmada.io", "Cluster")?,
            namespaces: find("", "Namespace")?,
            leases: find("coordination.k8s.io", "Lease")?,
            secrets: find("", "Secret")?,
            config_maps: find("", "ConfigMap")?,
            works: find("work.karmada.io", "Work")?,
            bindings: find("work.karmada.io", "ResourceBinding")?,
            cluster_bindings: find("work.karmada.io", "ClusterResourceBinding")?,
            taint_policies: find("policy.karmada.io", ClusterTaintPolicy::KIND)?,
        })
    }
}
