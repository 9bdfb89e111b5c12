//! Finalization of a HostedCluster that is being deleted.

use evenkeel_shared::hosted::{Phase, Provider};

use super::{Part, Pass, WriteError};
use crate::{
    operation::Operation,
    provider::{Activity, Cloud, Observation},
};

impl Pass<'_> {
    /// Returns whether deletion leaves the cloud untouched: the cluster is imported, retained, or was never requested.
    pub(super) fn is_only_forgotten(&self) -> bool {
        let spec = &self.state.object["spec"];
        let is_asked_for = self.state.is_ours() || !self.state.status.asked.is_empty();
        self.state.is_imported() || spec["deletionPolicy"] == "Retain" || !is_asked_for
    }

    /// Starts the next deletion in the cloud, or removes the finalizer once the cluster is gone. EKS requires deleting all node
    /// groups first, including those created in the console. AKS and GKE delete the pools with the cluster.
    pub(super) async fn end(
        &mut self,
        cloud: &dyn Cloud,
        seen: Option<Observation>,
    ) -> Result<(), WriteError> {
        let Some(seen) = seen else {
            return self.release().await;
        };
        self.state.observed(&seen);
        self.state.phase(Phase::Deleting);
        if let Activity::Busy(what) = &seen.activity {
            self.busy(what);
            return self.save(Part::Status).await;
        }
        let provider = self.state.provider;
        let pool = seen.upstream[provider.pools_field()]
            .as_array()
            .and_then(|pools| pools.first())
            .and_then(|pool| pool[provider.pool_name_field()].as_str())
            .filter(|_| provider == Provider::Eks);
        let operation = match pool {
            Some(name) => Operation::DeletePool { name: name.into() },
            None => Operation::DeleteCluster,
        };
        self.begin(cloud, operation, Some(&seen)).await
    }
}
