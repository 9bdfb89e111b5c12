//! Syncs a cluster that exists: merges the spec with it, and starts the next operation.

use std::time::Duration;

use evenkeel_shared::hosted::{Phase, Provider};
use serde_json::json;

use super::{BUSY_INTERVAL, ObjectPart, Reconciler, WriteError, preview::shrunk_by};
use crate::{
    merge,
    operation::{MAX_OVERDUE_HOURS, Operation},
    plan,
    provider::{Activity, Cloud, Observation},
    versions,
};

/// The requeue delay while the cloud does not yet reflect a completed operation.
const STALE_READ_DELAY: Duration = Duration::from_secs(5);

impl Reconciler<'_> {
    /// Merges the spec with the existing cluster and starts the next operation, if any.
    pub(super) async fn sync(
        &mut self,
        cloud: &dyn Cloud,
        observation: &Observation,
    ) -> Result<(), WriteError> {
        self.state.record_observation(observation);
        self.state.status.unfinished =
            versions::unfinished(self.state.provider, cloud, observation);
        if observation.activity.is_stopped() {
            return self.report_stopped().await;
        }
        if let Activity::Busy(what) = &observation.activity {
            return self.wait_for_cloud(what, observation).await;
        }
        if let Some(operation) = self.state.unsettled_operation()
            && !merge::is_visible_upstream(self.state.provider, &operation, &observation.upstream)
            && self.state.may_lag(self.now)
        {
            // Either this read is stale or the change was reverted in the cloud. Later reads will show which.
            let message = format!(
                "{}: succeeded, waiting for the cloud to report the change",
                operation.title()
            );
            self.state.set_updating(true, &message, self.now);
            self.outcome.again = Some(STALE_READ_DELAY);
            return self.save(ObjectPart::Status).await;
        }
        self.state
            .set_updating(false, "no operation is running", self.now);
        let upstream = &observation.upstream;
        let mut outcome = self.state.merge(upstream, None, self.now);
        self.state.remember_stale_values(upstream, &outcome);
        if outcome.is_open {
            self.outcome.again = self.state.remaining_edit_lag(self.now);
        }
        if outcome.config == *self.state.config() {
            self.state.status.pending_base = None;
        } else if let Some(error) = self.adopt(&outcome).await? {
            let why = format!("failed to write the cloud's values to the spec: {error}");
            if self.state.is_new() {
                return self.report_not_adopted(why).await;
            }
            outcome = self.state.merge(upstream, Some(&why), self.now);
        }
        for adopted in &outcome.adopted {
            self.record_event(
                "Adopted",
                false,
                format!("{}: adopted from the cloud", adopted.path),
            );
        }
        self.state.retire_choices(&outcome);
        for message in self.state.hold(upstream, &mut outcome, self.token) {
            self.record_event("Held", true, message);
        }
        let new_conflicts = self.state.record_merge(&outcome);
        for conflict in new_conflicts {
            let message = format!("{}: {}", conflict.path, conflict.reason);
            self.record_event("Conflict", true, message);
        }
        let provider = self.state.provider;
        let mut plan = plan::plan(provider, &observation.upstream, &outcome);
        let pending = self.pending_operations(&plan.operations, observation);
        let mut startable = Vec::new();
        for operation in &pending {
            let mut object = self.state.object.clone();
            object["status"] = json!(self.state.status);
            let Some(why) = self.context.fleet.withholds(&object, operation) else {
                if self.context.fleet.is_step(operation) {
                    self.state.end_failure_backoff(operation);
                }
                startable.push(operation.clone());
                continue;
            };
            self.state.forget_refusals(operation);
            let paths = operation.fields(provider).into_iter();
            plan.waiting.extend(paths.map(|path| (path, why.clone())));
            self.outcome.again = Some(BUSY_INTERVAL);
        }
        self.state
            .update_sync_status(&plan, &pending, observation, self.now);
        // An operation in backoff must not block the others.
        let wait = |one: &Operation| {
            self.state
                .remaining_backoff(one, self.now)
                .unwrap_or_default()
        };
        match startable.into_iter().min_by_key(wait) {
            Some(operation) => {
                self.warn_of_displaced(observation, &operation);
                self.start_operation(cloud, operation, Some(observation))
                    .await
            }
            None => self.save(ObjectPart::Status).await,
        }
    }

    /// Returns the `planned` operations, and those to send again because the cloud shows their values and has not carried them out.
    fn pending_operations(
        &self,
        planned: &[Operation],
        observation: &Observation,
    ) -> Vec<Operation> {
        let (provider, mut pending) = (self.state.provider, planned.to_vec());
        // EKS accepts nothing but the deletion of a failed cluster.
        if provider == Provider::Eks && self.state.is_failed {
            return Vec::new();
        }
        let repeated = self.context.fleet.repeated_step().filter(|step| {
            (self.state.status.unfinished.iter())
                .any(|one| one.pool == step.pool().unwrap_or_default())
        });
        for resend in self
            .state
            .operations_to_resend(observation)
            .into_iter()
            .chain(repeated)
        {
            // A newer change of the same fields replaces the failed one.
            if (pending.iter()).all(|newer| {
                newer.pool() != resend.pool() || newer.fields(provider) != resend.fields(provider)
            }) {
                pending.push(resend);
            }
        }
        pending
    }

    /// Names the workloads that no longer fit after an operation, before its first attempt.
    fn warn_of_displaced(&mut self, observation: &Observation, operation: &Operation) {
        let pools = shrunk_by(
            self.state.provider,
            &observation.upstream,
            std::slice::from_ref(operation),
        );
        if !pools.is_empty()
            && !self.state.has_failed(operation)
            && let Some(displaced) = self.context.fleet.displaced(&pools)
        {
            self.record_event(
                "WorkloadsDisplaced",
                true,
                format!("{}: {displaced}", operation.title()),
            );
        }
    }

    /// Reports a cloud that runs an operation of its own. The cluster stays in sync only while nothing differs.
    async fn wait_for_cloud(
        &mut self,
        what: &str,
        observation: &Observation,
    ) -> Result<(), WriteError> {
        let is_in_step = self.state.is_synced() && {
            let outcome = self.state.merge(&observation.upstream, None, self.now);
            outcome.adopted.is_empty() && outcome.drift.is_empty() && outcome.conflicts.is_empty()
        };
        if !is_in_step {
            let message = "nothing is adopted or sent until the cloud's operation has ended";
            self.state.doubt_synced("CloudBusy", message, self.now);
        }
        self.state.set_phase(if self.state.is_new() {
            Phase::Creating
        } else {
            Phase::Updating
        });
        self.report_busy(what);
        self.save(ObjectPart::Status).await
    }

    /// Reports a stopped cluster. It accepts no change, so nothing is adopted or sent until it is started.
    async fn report_stopped(&mut self) -> Result<(), WriteError> {
        self.state.set_phase(Phase::from("Stopped"));
        self.state
            .set_updating(false, "no operation is running", self.now);
        self.state.set_synced(
            false,
            "Stopped",
            "the cluster is stopped, and is synced again once it is started",
            self.now,
        );
        self.save(ObjectPart::Status).await
    }

    /// Records that the cloud is running an operation whose start time it does not report.
    pub(super) fn report_busy(&mut self, what: &str) {
        if let Some(current) = &mut self.state.status.operation {
            // The cloud really is busy, so its earlier rejections do not count towards a failure.
            current.refused_since = None;
        }
        let since = self.state.updating_since(self.now);
        self.report_running(what, since, MAX_OVERDUE_HOURS, BUSY_INTERVAL);
    }

    /// Reports that a new cluster's config cannot be filled in from the cloud. Nothing is pushed.
    async fn report_not_adopted(&mut self, message: String) -> Result<(), WriteError> {
        self.record_event("NotAdopted", true, message.clone());
        self.state
            .set_synced(false, "NotAdopted", &message, self.now);
        self.save(ObjectPart::Status).await
    }
}
