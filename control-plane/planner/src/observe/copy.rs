//! The one view of a copy, which is a workload's object in one member. Moves, application failover and rollouts all read it.

use evenkeel_interpreter::{
    Interpreter, RULES_ANNOTATION, builtin, jobs::asks_for_suspension, script::Operation,
};
use evenkeel_render::work;
use evenkeel_shared::{
    condition,
    job::JobPhase,
    moves::{AUTOSCALED_FIELD, DESIRED_REPLICAS_FIELD, raise_to},
    well_known,
    work::Health,
};
use serde_json::Value;

use super::{reports::reported_status, state::ObservedState};
use crate::memory::TrackedWork;

/// Of how many copies the reports are searched for a counter that another one lacks.
const COMPARED_COPIES: usize = 32;

/// A copy as its agent last reported it. An object without replicas counts as one, which serves while the object is Healthy.
#[derive(Clone, Debug)]
pub struct CopyView {
    /// The replicas in the Work's manifest.
    pub assigned: i64,
    /// The replicas that the member wants. An autoscaler there may own that number.
    pub wanted: i64,
    /// The same if the manifest is applied. Otherwise the count that the member keeps, unless that may be an earlier manifest's.
    pub own_count: Option<i64>,
    /// The available replicas, of whatever revision.
    pub serving: i64,
    /// Whether `serving` counts pods.
    pub has_count: bool,
    /// Whether pods of an earlier revision may exist.
    pub has_old_pods: bool,
    /// Whether the member is replacing them.
    pub is_updating: bool,
    /// Whether a rolling update runs, and has taken away no more replicas than it may.
    is_updating_safely: bool,
    /// Whether the report describes the present, because the cluster has been Ready for a while.
    pub is_fresh: bool,
    /// Whether the report is about the Work's latest manifest.
    pub is_applied: bool,
    /// Whether Kubernetes defines the kind, and no script interprets it.
    pub is_builtin: bool,
    pub health: Health,
    /// See [`awaits_pods`].
    pub awaits_pods: bool,
    /// Whether it is a CronJob with a run that has not ended.
    has_active_jobs: bool,
    /// It is `None` unless the object is a job.
    pub job_phase: Option<JobPhase>,
    /// The generation of the member's object, or 0 if it is not reported.
    pub generation: i64,
}

/// Returns whether an object is unhealthy only until pods use it: a claim may bind with its first pod, and a disruption budget is not
/// met without any. Those pods may never come to its cluster, so moves and rollouts judge them instead of the object.
pub fn awaits_pods(kind: &str, status: &Value) -> bool {
    match kind {
        "PersistentVolumeClaim" => status["phase"] == "Pending",
        "PodDisruptionBudget" => status.is_object() && status["expectedPods"].as_i64() < Some(1),
        _ => false,
    }
}

/// Returns the replicas that serve according to the status of a custom resource.
fn ready_count(status: Option<&Value>) -> Option<i64> {
    status?["availableReplicas"]
        .as_i64()
        .or(status?["readyReplicas"].as_i64())
}

/// Returns the available pods of a kind that counts them, and whether some pods may be of an earlier revision.
fn count_pods(kind: Option<&str>, status: &Value, assigned: i64) -> (Option<i64>, bool) {
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let available = Some(count("availableReplicas"));
    match kind {
        Some("DaemonSet") => (
            Some(count("numberAvailable")),
            count("updatedNumberScheduled") < assigned,
        ),
        Some("Deployment") => (available, count("updatedReplicas") < count("replicas")),
        Some("StatefulSet" | "ReplicaSet" | "ReplicationController") => (
            available,
            status["currentRevision"] != status["updateRevision"],
        ),
        Some(_) => (None, false),
        None => (ready_count(Some(status)), false),
    }
}

/// Returns whether a workload's update strategy replaces no further pod. A StatefulSet's `currentRevision` then stays behind for good.
fn keeps_old_pods(manifest: &Value, status: &Value) -> bool {
    let strategy = &manifest["spec"]["updateStrategy"];
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let partition = strategy["rollingUpdate"]["partition"].as_i64().unwrap_or(0);
    strategy["type"] == "OnDelete"
        || (partition > 0
            && count("updatedReplicas").saturating_add(partition) >= count("replicas"))
}

/// Returns whether no script and no condition decides on the health of a custom resource.
pub(super) fn is_judged_by_counters(work: &TrackedWork) -> bool {
    let conditions = reported_status(work).and_then(|status| status["conditions"].as_array());
    conditions
        .into_iter()
        .flatten()
        .all(|condition| condition["type"] != "Ready" && condition["type"] != "Available")
        && !Interpreter::of_work(work).has_script(Operation::InterpretHealth)
}

impl CopyView {
    pub fn of(work: &TrackedWork, is_fresh: bool) -> Self {
        let reported = work
            .status
            .as_ref()
            .and_then(|status| status.manifest_statuses.first());
        let status = reported
            .and_then(|report| report.status.as_ref())
            .unwrap_or(&Value::Null);
        let health = reported
            .and_then(|report| report.health.clone())
            .unwrap_or(Health::Unknown);
        let manifest = work.spec.workload.manifests.first().unwrap_or(&Value::Null);
        let kind = builtin::kind(manifest);
        let is_applied = work.is_applied();
        let count = |field: &str| status[field].as_i64().unwrap_or(0);
        let awaits_pods = kind.is_some_and(|kind| awaits_pods(kind, status));
        let is_healthy = is_applied && (health == Health::Healthy || awaits_pods);
        let assigned = match kind {
            // Until its controller has seen it, a DaemonSet reports that it wants no pods.
            Some("DaemonSet") => count("desiredNumberScheduled").max((!is_healthy).into()),
            _ => work::replicas(work).unwrap_or(1),
        };
        let job_phase = work::job_phase(work);
        let (counted, has_old_pods) = match job_phase {
            Some(_) => (None, false),
            None => count_pods(kind, status, assigned),
        };
        // A job is healthy before it has a pod.
        let is_starting = job_phase == Some(JobPhase::Waiting) && !asks_for_suspension(manifest);
        let is_reported = work
            .status
            .as_ref()
            .is_some_and(|status| !status.conditions.is_empty());
        let mut copy = Self {
            assigned,
            wanted: assigned,
            own_count: None,
            serving: counted.unwrap_or(if is_healthy && !is_starting {
                assigned
            } else {
                0
            }),
            has_count: counted.is_some(),
            has_old_pods,
            is_updating: has_old_pods && !keeps_old_pods(manifest, status),
            is_updating_safely: false,
            is_fresh: is_fresh && (is_reported || !work.memory.is_successor),
            is_applied,
            is_builtin: kind.is_some() && work::annotation(work, RULES_ANNOTATION).is_none(),
            health,
            awaits_pods,
            has_active_jobs: kind == Some("CronJob") && status["active"][0].is_object(),
            job_phase,
            generation: count("generation"),
        };
        (copy.wanted, copy.own_count) = copy.members_count(work, manifest, status, is_healthy);
        let conditions = || status["conditions"].as_array().into_iter().flatten();
        let has_minimum = conditions()
            .any(|condition| condition["type"] == "Available" && condition["status"] == "True");
        // The last new pod of a Deployment starts when no old one is left.
        let is_finishing =
            has_minimum && conditions().any(|object| object["reason"] == "ReplicaSetUpdated");
        copy.is_updating_safely = (copy.is_updating || is_finishing)
            && copy.serving > 0
            && (has_minimum || copy.serving >= copy.wanted - (copy.wanted / 4).max(1));
        copy
    }

    /// Returns [`Self::wanted`] and [`Self::own_count`].
    fn members_count(
        &self,
        work: &TrackedWork,
        manifest: &Value,
        status: &Value,
        is_healthy: bool,
    ) -> (i64, Option<i64>) {
        let replicas = status["replicas"].as_i64().unwrap_or(0);
        let assigned = self.assigned;
        // Karmada's agent does not report the member's number, and neither do custom resources. A settled object runs that number.
        let names_generation = work
            .status
            .iter()
            .filter_map(|status| condition::find(&status.conditions, well_known::APPLIED))
            .any(|applied| applied.observed_generation.is_some());
        let is_settled = is_healthy
            && names_generation
            && self.has_count
            && status["observedGeneration"].is_i64();
        let is_autoscaled = builtin::kind(manifest) == Some("Deployment")
            && self.is_applied
            && !self.is_updating
            && replicas > assigned;
        let inferred =
            (is_autoscaled || (is_settled && self.serving == replicas)).then_some(replicas);
        // An autoscaler has a field of that name too.
        let desired = if manifest["apiVersion"] == "apps/v1" {
            status[DESIRED_REPLICAS_FIELD].as_i64()
        } else {
            None
        };
        let kept = desired.filter(|count| status[AUTOSCALED_FIELD] == true || *count == assigned);
        let wanted = (if self.is_applied {
            desired.or(inferred)
        } else {
            raise_to(work)
        })
        // While dispatching is suspended, a person may have stopped the copy.
        .filter(|wanted| *wanted > assigned || !work.spec.suspend_dispatching)
        .unwrap_or(assigned);
        (wanted, if self.is_applied { Some(wanted) } else { kept })
    }

    /// Returns whether the copy has the availability that its member promises. A slow or stalled update does not lose it.
    pub fn is_available(&self) -> bool {
        self.health == Health::Healthy
            || self.awaits_pods
            || (self.is_builtin
                && self.has_count
                && (self.serving >= self.wanted || self.is_updating_safely))
    }

    /// Returns the replicas that the copy is still to serve: those that its autoscaler wants, or else `due`. A cluster that is not
    /// Ready counts as last reported, so that it blocks no move that gives it nothing.
    pub(crate) fn lacking(&self, due: i64) -> i64 {
        let needed = if self.wanted == self.assigned {
            due
        } else {
            self.wanted
        };
        // A script may know more about an object than its counters say.
        let is_unsound = !self.is_builtin && self.health != Health::Healthy && due > 0;
        (needed - self.serving).max(is_unsound.into())
    }

    /// Returns the serving replicas that an autoscaler has added to those of the manifest.
    pub(crate) fn autoscaled_surplus(&self) -> i64 {
        (self.own_count.unwrap_or(self.wanted).min(self.serving) - self.assigned).max(0)
    }
}

impl ObservedState<'_> {
    /// Returns the view of the copy in a cluster, unless that has no Work or a terminating one.
    pub(crate) fn copy(&self, cluster: &str) -> Option<CopyView> {
        let work = self.work(cluster)?;
        let mut copy = CopyView::of(work, self.is_fresh(cluster));
        if self.omits_zero(work) {
            (copy.serving, copy.has_count) = (0, true);
            copy.health = if is_judged_by_counters(work) {
                Health::Unhealthy
            } else {
                copy.health
            };
        }
        Some(copy)
    }

    /// Returns whether a custom resource has pods, and lacks the count of Ready ones that another copy has. Many controllers leave a
    /// counter out while it is zero.
    pub(super) fn omits_zero(&self, work: &TrackedWork) -> bool {
        let status = reported_status(work);
        work.spec
            .workload
            .manifests
            .first()
            .and_then(builtin::kind)
            .is_none()
            && ready_count(status).is_none()
            && status.is_some_and(|status| status["replicas"].as_i64() > Some(0))
            && self
                .works
                .values()
                .take(COMPARED_COPIES)
                .any(|other| ready_count(reported_status(other)).is_some())
    }

    /// Returns the view of a copy, unless its cluster has just returned and a current report is about to replace it.
    pub(crate) fn last_known(&self, cluster: &str) -> Option<CopyView> {
        let is_ready = self.cluster(cluster).is_some_and(|view| view.ready);
        self.copy(cluster).filter(|copy| copy.is_fresh || !is_ready)
    }

    /// Returns whether deleting the copy in a Ready cluster would end a run of a CronJob, which no other cluster repeats.
    pub(crate) fn runs_jobs(&self, cluster: &str) -> bool {
        self.cluster(cluster).is_some_and(|view| view.ready)
            && self.copy(cluster).is_some_and(|copy| copy.has_active_jobs)
    }

    /// Returns whether the latest manifest is applied in a cluster, and the copy serves with all the replicas that it wants.
    pub(crate) fn serves_fully(&self, cluster: &str) -> bool {
        let is_complete =
            |copy: CopyView| copy.is_fresh && copy.is_applied && copy.lacking(copy.assigned) == 0;
        !self.outdated.contains(cluster) && self.copy(cluster).is_some_and(is_complete)
    }

    /// Returns [`Self::health`] as application failover judges it: a copy that is available is Healthy.
    pub(crate) fn availability(&self, cluster: &str) -> Option<Health> {
        let health = self.health(cluster)?;
        let is_available = health == Health::Unhealthy && self.copy(cluster)?.is_available();
        Some(if is_available {
            Health::Healthy
        } else {
            health
        })
    }
}

/// Returns the available pods of a workload's Work, as moves count them.
pub fn available_pods(work: &TrackedWork) -> i64 {
    CopyView::of(work, true).serving
}
