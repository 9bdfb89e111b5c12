//! Finalization of a HostedCluster that is being deleted.

use evenkeel_shared::{
    condition,
    hosted::{Phase, Provider},
};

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

    async fn report_blocked_deletion(&mut self, blockers: &[String]) -> Result<(), WriteError> {
        let message = format!(
            "nothing is deleted, because {}; resolve that in the cloud, or set spec.deletionPolicy to Retain",
            blockers.join(" and ")
        );
        if condition::find(&self.state.status.conditions, "Synced")
            .is_none_or(|synced| synced.message != message)
        {
            self.record_event("DeletionBlocked", true, message.clone());
        }
        self.state
            .set_synced(false, "DeletionBlocked", &message, self.now);
        self.save(ObjectPart::Status).await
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
        if let Activity::Busy(what) = &observation.activity
            && !observation.activity.is_stopped()
        {
            self.report_busy(what);
            return self.save(ObjectPart::Status).await;
        }
        match cloud.deletion_blockers().await {
            Ok(blockers) if blockers.is_empty() => {}
            Ok(blockers) => return self.report_blocked_deletion(&blockers).await,
            Err(error) => return self.report_read_error(&error).await,
        }
        if self.state.failure_message(|_| true).is_none() {
            self.state
                .set_synced(false, "Deleting", "deleting the cluster", self.now);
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
