//! Finalization of a HostedCluster that is being deleted.

use evenkeel_shared::hosted::{Phase, Provider};

use super::{ObjectPart, Reconciler, WriteError};
use crate::{
    operation::Operation,
    provider::{Activity, Cloud, Observation},
};

impl Reconciler<'_> {
    /// Returns whether deletion leaves the cloud untouched: the cluster is imported, retained, or was never requested.
    pub(super) fn skips_cloud_deletion(&self) -> bool {
        let spec = &self.state.object["spec"];
        let was_requested = self.state.owns_cluster() || !self.state.status.asked.is_empty();
        self.state.is_imported() || spec["deletionPolicy"] == "Retain" || !was_requested
    }

    /// Starts the next deletion in the cloud, or removes the finalizer once the cluster is gone. EKS requires deleting all node
    /// groups first, including those created in the console. AKS and GKE delete the pools with the cluster.
    pub(super) async fn delete_cluster(
        &mut self,
        cloud: &dyn Cloud,
        observation: Option<Observation>,
    ) -> Result<(), WriteError> {
        let Some(observation) = observation else {
            return self.remove_finalizer().await;
        };
        self.state.record_observation(&observation);
        self.state.set_phase(Phase::Deleting);
        if let Activity::Busy(what) = &observation.activity {
            self.report_busy(what);
            return self.save(ObjectPart::Status).await;
        }
        let provider = self.state.provider;
        let pool = observation.upstream[provider.pools_field()]
            .as_array()
            .and_then(|pools| pools.first())
            .and_then(|pool| pool[provider.pool_name_field()].as_str())
            .filter(|_| provider == Provider::Eks);
        let operation = match pool {
            Some(name) => Operation::DeletePool { name: name.into() },
            None => Operation::DeleteCluster,
        };
        self.start_operation(cloud, operation, Some(&observation))
            .await
    }
}
