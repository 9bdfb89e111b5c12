//! Finds out why the pods of a workload are not running, from the member's conditions, container states and events.
//!
//! A quota or an admission rule that rejects pods shows in the workload's `ReplicaFailure` condition or in its `FailedCreate`
//! events. An unschedulable pod, an image that cannot be pulled and a crashing container show in the pods. The agent queries
//! them only while a workload is unhealthy, so healthy workloads cause no requests.

use evenkeel_interpreter::{
    builtin::{self, batch_job},
    jobs,
};
use evenkeel_shared::{job::JobPhase, work::Health};
use serde_json::Value;

use super::pods;
use crate::{
    client::{ApiClient, RequestError},
    deliver::{
        member::rest,
        object::{manifest::ObjectKey, workload::items},
    },
    watcher::escape,
};

/// The number of pods that are read in each phase.
const POD_SAMPLE_SIZE: usize = 20;
/// The seconds for which a pod may run without being Ready, beyond what its probes declare.
const READINESS_PATIENCE: i64 = 45;
/// A container passes through these states on its way to running.
const STARTING_REASONS: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// The reason why pods are not running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cause {
    pub reason: String,
    pub message: String,
}

impl Cause {
    /// Reads `reason` and `message` of a condition, an event or a container state.
    fn of(report: &Value, subject: &str) -> Self {
        let reason = report["reason"].as_str().unwrap_or("Unknown");
        let message = report["message"].as_str().unwrap_or_default();
        Self {
            reason: reason.to_owned(),
            message: format!("{subject}{reason}: {message}"),
        }
    }
}

/// Returns whether an object has pods that may not be running. One that its controller has not seen yet has nothing to find.
pub(crate) fn needs_diagnosis(live: &Value, health: &Health, job_phase: Option<&JobPhase>) -> bool {
    let status = &live["status"];
    if let Some(phase) = job_phase {
        if phase.has_ended() || jobs::is_suspended(status) {
            return false;
        }
        if batch_job::is_one(live) {
            return status["ready"].as_i64() < status["active"].as_i64() || lacks_pods(live);
        }
        let is_seen = status.is_object();
        return *phase == JobPhase::Waiting && is_seen && jobs::pod_label(live, status).is_some();
    }
    match builtin::kind(live) {
        Some("CronJob") => status["active"][0].is_object(),
        Some("Pod") => *health != Health::Healthy,
        Some(
            kind @ ("Deployment"
            | "ReplicaSet"
            | "StatefulSet"
            | "DaemonSet"
            | "ReplicationController"),
        ) => {
            // The other controllers may write no status while they fail to create pods.
            let is_unseen = kind == "Deployment"
                && status["observedGeneration"] != live["metadata"]["generation"];
            *health != Health::Healthy && !is_unseen && live["spec"]["replicas"] != 0
        }
        _ => false,
    }
}

/// Queries the member for the reason why an object's pods are not running. Returns `None` if the member reports none.
/// If a staged rollout manages the object (`is_staged`), a [stuck pod](is_stuck) is deleted.
pub(crate) async fn diagnose(
    member: &ApiClient,
    key: &ObjectKey,
    mapping: &rest::RestMapping,
    is_staged: bool,
) -> Result<Option<Cause>, RequestError> {
    let mut live = rest::read(member, mapping, key).await?;
    if let Some(cron_job) = live
        .as_ref()
        .filter(|live| builtin::kind(live) == Some("CronJob"))
    {
        live = current_run(member, cron_job).await?;
    }
    let Some(live) = live else {
        return Ok(None);
    };
    if key.kind == "Pod" {
        return Ok(diagnose_pod(&live).or_else(|| diagnose_readiness(&live)));
    }
    if let Some(failure) = condition(&live, "ReplicaFailure", "True") {
        return Ok(Some(Cause::of(failure, "")));
    }
    let namespace = format!("/api/v1/namespaces/{}", escape(&key.namespace));
    for phase in ["Pending", "Running"] {
        let pods = pods::list_own(member, &live, phase, POD_SAMPLE_SIZE).await?;
        if let Some(pod) = pods.iter().find(|pod| is_staged && is_stuck(pod, &live)) {
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            let deleted = rest::delete(
                member,
                &format!("{namespace}/pods/{}", escape(name)),
                pod,
                false,
            )
            .await;
            tracing::info!(object = %key, pod = name, error = deleted.as_ref().err().map(ToString::to_string), "deleting a pod of an abandoned revision");
            return Ok(deleted.err().filter(|failure| failure.code() == Some(403)).map(|_| Cause {
                    reason: "StuckPod".to_owned(),
                    message: format!("delete the pod {name}, which has an abandoned revision; the agent's role does not allow that"),
                }));
        }
        if let Some(cause) = pods
            .iter()
            .find_map(diagnose_pod)
            .or_else(|| pods.iter().find_map(diagnose_readiness))
        {
            return Ok(Some(cause));
        }
    }
    // An event outlives its cause by an hour, so it counts only while pods are missing.
    if !lacks_pods(&live) {
        return Ok(None);
    }
    let uid = live["metadata"]["uid"].as_str().unwrap_or_default();
    let fields = escape(&format!("involvedObject.uid={uid},reason=FailedCreate"));
    let path = format!("{namespace}/events?limit=100&fieldSelector={fields}");
    let events: Value = member.get(&path).await?;
    let latest = items(&events["items"]).max_by_key(|event| event["lastTimestamp"].as_str());
    Ok(latest.map(|event| Cause::of(event, "")))
}

/// Returns the latest active Job of a CronJob, unless it has an earlier pod template. That must not count against its correction.
async fn current_run(member: &ApiClient, cron_job: &Value) -> Result<Option<Value>, RequestError> {
    let Some(run) = items(&cron_job["status"]["active"]).last() else {
        return Ok(None);
    };
    let [namespace, name] =
        ["namespace", "name"].map(|field| escape(run[field].as_str().unwrap_or_default()));
    let job: Option<Value> = member
        .find(&format!(
            "/apis/batch/v1/namespaces/{namespace}/jobs/{name}"
        ))
        .await?;
    Ok(job.filter(|job| {
        job["spec"]["template"]["spec"]
            == cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    }))
}

/// Returns whether a StatefulSet waits for an outdated pod that is not Ready, and whose revision is abandoned or cannot start. Kubernetes
/// never replaces that pod (<https://github.com/kubernetes/kubernetes/issues/67250>), so a rollback would not end.
fn is_stuck(pod: &Value, workload: &Value) -> bool {
    let status = &workload["status"];
    let revision = &pod["metadata"]["labels"]["controller-revision-hash"];
    // With a partition, or without this field, the controller would create the pod with its old revision again.
    let partition = workload["spec"]["updateStrategy"]["rollingUpdate"]["partition"].as_i64();
    let gets_update = partition == Some(0);
    // A rollback that raises the partition again leaves the pods below it as they are.
    let first = workload["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
    let index = pod["metadata"]["name"]
        .as_str()
        .and_then(|name| name.rsplit('-').next()?.parse::<i64>().ok())
        .map(|ordinal| ordinal.saturating_sub(first));
    let is_below = index
        .zip(partition)
        .is_some_and(|(index, partition)| index < partition);
    workload["kind"] == "StatefulSet"
        && workload["spec"]["updateStrategy"]["type"] != "OnDelete"
        && status["observedGeneration"] == workload["metadata"]["generation"]
        && items(&pod["metadata"]["ownerReferences"])
            .any(|owner| owner["uid"] == workload["metadata"]["uid"])
        && pod["metadata"]["deletionTimestamp"].is_null()
        && condition(pod, "Ready", "True").is_none()
        && revision.is_string()
        && match ["currentRevision", "updateRevision"].map(|field| *revision == status[field]) {
            [false, false] => true,
            [true, false] => {
                gets_update && (diagnose_pod(pod).is_some() || is_unready_for(pod, 30))
            }
            [false, true] => is_below && diagnose_pod(pod).is_some(),
            [true, true] => false,
        }
}

/// Returns whether a pod runs, and has not been Ready for some seconds.
fn is_unready_for(pod: &Value, seconds: i64) -> bool {
    let since = condition(pod, "Ready", "False").and_then(|object| {
        object["lastTransitionTime"]
            .as_str()?
            .parse::<jiff::Timestamp>()
            .ok()
    });
    pod["status"]["phase"] == "Running"
        && since.is_some_and(|since| crate::clock::now().duration_since(since).as_secs() >= seconds)
}

/// Names a pod that runs without turning Ready, for longer than its probes allow for its start.
fn diagnose_readiness(pod: &Value) -> Option<Cause> {
    let allowance = |container: &Value| {
        let number = |probe: &str, field: &str| container[probe][field].as_i64().unwrap_or(0);
        number("readinessProbe", "initialDelaySeconds")
            + number("startupProbe", "initialDelaySeconds")
            + number("startupProbe", "failureThreshold") * number("startupProbe", "periodSeconds")
    };
    let allowed = items(&pod["spec"]["containers"]).map(allowance).max()?;
    if !pod["metadata"]["deletionTimestamp"].is_null()
        || !is_unready_for(pod, allowed + READINESS_PATIENCE)
    {
        return None;
    }
    let unready =
        items(&pod["status"]["containerStatuses"]).find(|container| container["ready"] != true);
    let what = unready
        .and_then(|object| object["name"].as_str())
        .map_or_else(
            || "a readiness gate is closed".to_owned(),
            |name| format!("container {name} runs, and fails its readiness probe"),
        );
    Some(Cause {
        reason: "NotReady".to_owned(),
        message: format!("pod {}: {what}", pod["metadata"]["name"].as_str()?),
    })
}

fn condition<'a>(object: &'a Value, type_: &str, status: &str) -> Option<&'a Value> {
    items(&object["status"]["conditions"])
        .find(|condition| condition["type"] == type_ && condition["status"] == status)
}

fn diagnose_pod(pod: &Value) -> Option<Cause> {
    if !pod["metadata"]["deletionTimestamp"].is_null() {
        return None;
    }
    let subject = format!("pod {}: ", pod["metadata"]["name"].as_str()?);
    let status = &pod["status"];
    if let Some(unscheduled) = condition(pod, "PodScheduled", "False") {
        return Some(Cause::of(unscheduled, &subject));
    }
    let waiting = items(&status["initContainerStatuses"])
        .chain(items(&status["containerStatuses"]))
        .find(|container| {
            let reason = container["state"]["waiting"]["reason"].as_str();
            reason.is_some_and(|reason| !STARTING_REASONS.contains(&reason))
        })?;
    let mut cause = Cause::of(&waiting["state"]["waiting"], &subject);
    let mut containers =
        items(&pod["spec"]["initContainers"]).chain(items(&pod["spec"]["containers"]));
    if let Some(container) = containers.find(|container| container["name"] == waiting["name"])
        && let Some((name, image)) = container["name"].as_str().zip(container["image"].as_str())
    {
        cause.message = format!("{} (container {name}, image {image})", cause.message);
    }
    Some(cause)
}

/// Returns whether a workload's controller has created fewer pods than it should.
fn lacks_pods(workload: &Value) -> bool {
    let number = |pointer: &str| workload.pointer(pointer).and_then(Value::as_i64);
    let count = |pointer: &str| number(pointer).unwrap_or_default();
    match workload["kind"].as_str() {
        Some("StatefulSet") => count("/status/replicas") < count("/spec/replicas"),
        Some("DaemonSet") => {
            count("/status/currentNumberScheduled") < count("/status/desiredNumberScheduled")
        }
        _ if batch_job::is_one(workload) => {
            let left = number("/spec/completions").unwrap_or(1) - count("/status/succeeded");
            count("/status/active") < left.min(count("/spec/parallelism"))
        }
        _ => false,
    }
}
