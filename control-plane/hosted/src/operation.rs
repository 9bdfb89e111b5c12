//! Cloud operations. The reconciler runs at most one per cluster at a time.

use evenkeel_shared::hosted::Provider;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::change::Change;

/// The hours after which the slowest operations, and operations that Evenkeel did not start, are reported as overdue.
pub(crate) const MAX_OVERDUE_HOURS: i64 = 24;

/// One change to a cluster in its cloud. A provider may need several requests for it, but they form one long-running
/// operation that [`crate::provider::Cloud::poll`] tracks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum Operation {
    /// Creates the cluster from a whole config, including its pools if the cloud accepts them in the same request.
    CreateCluster {
        /// The config, as in the spec.
        config: Value,
    },
    /// Upgrades the cluster's control plane.
    Upgrade {
        /// The target Kubernetes version.
        version: String,
    },
    /// Updates cluster fields that share one cloud API call.
    UpdateCluster {
        /// The name of the call in the field table.
        call: String,
        /// The leaves to change; others keep their upstream values. If empty, the current state is resent to clear a failure.
        changes: Vec<Change>,
    },
    /// Creates a node pool or node group.
    CreatePool {
        /// The name of the pool.
        name: String,
        /// The pool's config, as in the spec. The cloud chooses the values of unset fields.
        config: Value,
    },
    /// Updates pool fields that share one cloud API call. The call for a version upgrade is `poolVersion`.
    UpdatePool {
        /// The name of the pool.
        name: String,
        /// The name of the call in the field table.
        call: String,
        /// The leaves to change, with full paths (`nodePools[blue].count`). If empty, the current state is resent.
        changes: Vec<Change>,
    },
    /// Deletes a pool or node group.
    DeletePool {
        /// The name of the pool.
        name: String,
    },
    /// Deletes the cluster. In EKS, its node groups must be deleted first.
    DeleteCluster,
}

impl Operation {
    /// Returns the name of the pool that the operation affects, if any.
    pub fn pool(&self) -> Option<&str> {
        match self {
            Self::CreatePool { name, .. }
            | Self::UpdatePool { name, .. }
            | Self::DeletePool { name } => Some(name),
            _ => None,
        }
    }

    /// Returns the leaf changes of an update. Other operations have none.
    pub fn changes(&self) -> &[Change] {
        match self {
            Self::UpdateCluster { changes, .. } | Self::UpdatePool { changes, .. } => changes,
            _ => &[],
        }
    }

    /// Returns the config paths that the operation affects. Creating or deleting the cluster has none.
    pub fn fields(&self, provider: Provider) -> Vec<String> {
        match self {
            Self::CreateCluster { .. } | Self::DeleteCluster => Vec::new(),
            Self::Upgrade { .. } => vec!["kubernetesVersion".into()],
            Self::CreatePool { name, .. } | Self::DeletePool { name } => {
                vec![format!("{}[{name}]", provider.pools_field())]
            }
            Self::UpdateCluster { changes, .. } | Self::UpdatePool { changes, .. } => {
                let paths = changes.iter().map(|change| change.path.to_string());
                paths.collect()
            }
        }
    }

    /// Returns the hours after which the operation is reported as overdue. Clouds normally need a fraction of that.
    pub(crate) fn patience(&self) -> i64 {
        match self {
            // Nodes are replaced one at a time, and each may take an hour to drain.
            Self::UpdatePool { call, .. }
                if matches!(call.as_str(), "poolVersion" | "launchTemplate") =>
            {
                MAX_OVERDUE_HOURS
            }
            Self::Upgrade { .. } | Self::DeletePool { .. } | Self::DeleteCluster => 3,
            _ => 1,
        }
    }

    /// Returns a short description for events and conditions.
    pub fn title(&self) -> String {
        match self {
            Self::CreateCluster { .. } => "create the cluster".into(),
            Self::Upgrade { version } => format!("upgrade the control plane to {version}"),
            Self::UpdateCluster { call, .. } => format!("update {call}"),
            Self::CreatePool { name, .. } => format!("create pool {name}"),
            Self::UpdatePool { name, call, .. } if call == "pool" => format!("update pool {name}"),
            Self::UpdatePool { name, call, .. } => format!("update {call} of pool {name}"),
            Self::DeletePool { name } => format!("delete pool {name}"),
            Self::DeleteCluster => "delete the cluster".into(),
        }
    }
}
