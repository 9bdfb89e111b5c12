//! Finalization of a HostedCluster that is being deleted.

use std::time::Duration;

use evenkeel_shared::hosted::{Phase, Provider};

use super::{ObjectPart, Reconciler, WriteError, confirmation::Subject};
use crate::{
    intent,
    operation::Operation,
    provider::{Activity, Cloud, Observation},
};

/// The requeue delay while the Cluster is being drained.
const DRAIN_INTERVAL: Duration = Duration::from_secs(5);

impl Reconciler<'_> {
    async fn report_blocked_deletion(&mut self, blockers: &[String]) -> Result<(), WriteError> {
        let message = format!(
            "nothing is deleted, because {}; resolve that in the cloud, or set spec.deletionPolicy to Retain",
            blockers.join(" and ")
        );
        self.warn_unsynced("DeletionBlocked", &message);
        self.save(ObjectPart::Status).await
    }

    fn report_deleting(&mut self) {
        if self.state.failure_message(|_| true).is_none() {
            self.state
                .set_synced(false, "Deleting", "deleting the cluster", self.now);
        }
    }

    /// Returns whether the deletion waits for a confirmation, and reports that.
    fn awaits_confirmation(&mut self) -> bool {
        self.state.status.held_operations.clear();
        if (self.context.confirms_deletion || self.state.is_restored())
            && !self.confirm(Subject::Deletion)
        {
            let running = self.context.fleet.running();
            let message = format!(
                "the cluster{} is deleted once you confirm that with the annotation {}; to keep it, set spec.deletionPolicy to Retain",
                running.map_or_default(|running| format!(", which still runs {running},")),
                intent::confirmation(&self.state.status.held_operations[0].id)
            );
            self.warn_unsynced("Held", &message);
            self.state.status.drain_time.clear();
        }
        self.state.report_held(self.now).is_some()
    }

    /// Asks for the Cluster to be drained. Returns whether the deletion still waits for that, and reports it. No timer ends the wait.
    fn awaits_drain(&mut self) -> bool {
        if self.state.status.drain_time.is_empty() {
            self.state.status.drain_time = self.now.to_string();
        }
        if self.context.fleet.is_drained() {
            return false;
        }
        let mut message = "the cluster is deleted once its Cluster is drained".to_owned();
        if let Some(running) = self.context.fleet.running() {
            message = format!("{message}, and still runs {running}");
        }
        message.push_str(
            "; `kubectl evenkeel drain` says what keeps a workload, and its --force gives it up",
        );
        self.warn_unsynced("Draining", &message);
        self.outcome.again = Some(DRAIN_INTERVAL);
        true
    }

    /// Removes what is left of a cluster that is gone, and then the finalizer.
    async fn finish_deletion(&mut self, cloud: &dyn Cloud) -> Result<(), WriteError> {
        // A Cluster of the same name is another one's if this cluster has never existed.
        if self.state.upstream().is_some() {
            if self.state.operation() != Some(Operation::DeleteCluster) {
                cloud.clean_up().await;
            }
            let removed = self.context.fleet.remove_cluster().await;
            removed.map_err(WriteError::Failed)?;
        }
        self.remove_finalizer().await
    }

    /// Starts the next deletion in the cloud, or removes the finalizer once the cluster is gone. EKS requires deleting all node
    /// groups first, including those created in the console. AKS and GKE delete the pools with the cluster.
    pub(super) async fn delete_cluster(
        &mut self,
        cloud: &dyn Cloud,
        observation: Option<Observation>,
    ) -> Result<(), WriteError> {
        let Some(observation) = observation else {
            return self.finish_deletion(cloud).await;
        };
        self.state.record_observation(&observation);
        self.state.set_phase(Phase::Deleting);
        let is_held = self.awaits_confirmation();
        if let Activity::Busy(what) = &observation.activity
            && !observation.activity.is_stopped()
        {
            if !is_held {
                self.report_deleting();
            }
            self.report_busy(what);
            return self.save(ObjectPart::Status).await;
        }
        (self.state).set_updating(false, "no operation is running", self.now);
        if is_held {
            return self.save(ObjectPart::Status).await;
        }
        match cloud.deletion_blockers().await {
            Ok(blockers) if blockers.is_empty() => {}
            Ok(blockers) => return self.report_blocked_deletion(&blockers).await,
            Err(error) => return self.report_read_error(&error).await,
        }
        if self.awaits_drain() {
            return self.save(ObjectPart::Status).await;
        }
        self.report_deleting();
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
