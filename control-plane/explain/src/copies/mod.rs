//! Says what runs where, from the planner's snapshot of a template.
//!
//! [`diff`] says what a rollout changes, as [`fields`] of each object.

pub mod diff;

use std::collections::BTreeSet;

use evenkeel_interpreter::{
    builtin,
    drift::{
        fields::{self, is_secret},
        remove_bookkeeping,
    },
};
use evenkeel_planner::{
    input::{Snapshot, find_cluster},
    memory::TrackedWork,
    objects::binding,
    observe::copy::CopyView,
};
use evenkeel_render::{content::digest_in, overrides::APPLIED_ANNOTATIONS, text, work};
use evenkeel_shared::{delivery::IN_SYNC, job::JobPhase, well_known, work::Health};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const MAX_MESSAGE_CHARS: usize = 1024;

/// A template in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterReport {
    pub name: String,
    /// `Healthy`, `Unhealthy`, `Pending` until the manifest is applied, `Updating` while old pods serve, `Leaving`, or `Unknown` while the cluster is not Ready.
    pub health: String,
    /// How far a job is in the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_phase: Option<JobPhase>,
    /// What the agent last saw in the member.
    #[serde(flatten)]
    pub running: Version,
    /// Whether the agent has not said what the member has, so that `running` is empty.
    pub is_unreported: bool,
    /// What the cluster has been sent, as long as the member has something else.
    pub sent: Option<Version>,
    /// For a cluster that is not Ready, the time before which the agent last saw the object.
    pub seen_before: Option<Timestamp>,
    /// Whether the cluster has a Work, and so a manifest.
    pub has_manifest: bool,
    /// The available replicas, as last reported.
    pub ready: Option<i64>,
    /// The replicas that the member wants.
    pub wanted: Option<i64>,
    /// The pods that still run an earlier pod template, and so maybe other images.
    pub outdated: i64,
    /// The override policies that apply, in order.
    pub overrides: Vec<String>,
    /// Why the object is not applied, or why its pods do not run.
    pub message: String,
}

/// Which content of a template an object or a manifest has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Version {
    /// The images, after overrides.
    pub images: Vec<String>,
    /// The revision of a staged rollout.
    pub revision: Option<i64>,
    /// The generation of the template.
    pub generation: Option<i64>,
}

/// Returns a report for each cluster that has a template or is to get it, sorted by name.
pub fn clusters(snapshot: &Snapshot<'_>) -> Vec<ClusterReport> {
    let targets = snapshot
        .binding
        .as_ref()
        .map(|binding| binding::desired_clusters(&binding.spec));
    let targets = targets.unwrap_or_default();
    let with_works = snapshot.works.keys().map(String::as_str);
    let names: BTreeSet<_> = with_works.chain(targets.iter().copied()).collect();
    let report = |name: &str| {
        let mut report = snapshot.works.get(name).map_or_else(
            || without_work(snapshot),
            |work| of_work(snapshot, name, work),
        );
        name.clone_into(&mut report.name);
        if !find_cluster(snapshot.fleet, name).is_some_and(|view| view.ready) {
            "Unknown".clone_into(&mut report.health);
            "The cluster is not Ready, so this is its last report.".clone_into(&mut report.message);
            if snapshot
                .works
                .get(name)
                .is_some_and(|work| work.metadata.deletion_timestamp.is_some())
            {
                report.message += " It is deleted there when the cluster returns.";
            }
        } else if !targets.contains(name) {
            "Leaving".clone_into(&mut report.health);
        }
        if snapshot
            .works
            .get(name)
            .is_some_and(|work| work.spec.suspend_dispatching)
        {
            report.message += if report.message.is_empty() { "" } else { " " };
            report.message += "Dispatching is suspended.";
        }
        report
    };
    names.into_iter().map(report).collect()
}

fn without_work(snapshot: &Snapshot<'_>) -> ClusterReport {
    let (health, message) = if snapshot.has_finished() {
        ("Skipped", "It has ended, and does not run again.")
    } else {
        ("Pending", "It has not been sent to the cluster.")
    };
    ClusterReport {
        health: health.to_owned(),
        message: message.to_owned(),
        ..ClusterReport::default()
    }
}

fn of_work(snapshot: &Snapshot<'_>, cluster: &str, work: &TrackedWork) -> ClusterReport {
    let copy = CopyView::of(work, true);
    let failed = [
        (well_known::APPLIED, "False"),
        (well_known::DEGRADED, "True"),
    ]
    .into_iter()
    .find_map(|(type_, status)| {
        work.current_condition(type_)
            .filter(|condition| condition.status == status)
    });
    let manifest = work.spec.workload.manifests.first();
    let reported = work
        .status
        .as_ref()
        .and_then(|status| status.manifest_statuses.first());
    let status = reported
        .and_then(|report| report.status.as_ref())
        .filter(|_| copy.is_applied)
        .unwrap_or(&Value::Null);
    let (outdated, remark) = remark(manifest.unwrap_or(&Value::Null), status, &copy);
    let health = match copy.health {
        _ if failed.is_some() => "Unhealthy",
        _ if !copy.is_applied => "Pending",
        Health::Unhealthy if outdated > 0 && copy.is_available() => "Updating",
        Health::Unhealthy => "Unhealthy",
        _ => "Healthy",
    };
    let (running, mut sent) = versions(snapshot, cluster, work, outdated > 0);
    if work.metadata.deletion_timestamp.is_some() {
        sent = None;
    }
    ClusterReport {
        name: String::new(),
        health: health.to_owned(),
        job_phase: copy.job_phase.clone(),
        is_unreported: sent.is_some() && work::observed(work).is_none(),
        running,
        sent,
        seen_before: None,
        has_manifest: true,
        outdated,
        ready: copy.has_count.then_some(copy.serving),
        wanted: copy.has_count.then_some(copy.wanted),
        overrides: overrides(
            work,
            snapshot
                .binding
                .as_ref()
                .map_or("", |binding| binding.namespace()),
        ),
        message: format!(
            "{:.MAX_MESSAGE_CHARS$}",
            failed.map_or(&remark, |condition| &condition.message)
        ),
    }
}

/// Returns the number of outdated pods, and what else a member's status says about a copy that has no failed condition.
fn remark(manifest: &Value, status: &Value, copy: &CopyView) -> (i64, String) {
    let kind = builtin::kind(manifest);
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let (pods, updated) = match kind {
        Some("Deployment" | "StatefulSet") => (count("replicas"), count("updatedReplicas")),
        Some("DaemonSet") => (
            count("currentNumberScheduled"),
            count("updatedNumberScheduled"),
        ),
        _ => (0, 0),
    };
    let outdated = (pods - updated).max(0);
    let spec = &manifest["spec"];
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let is_paused = spec["paused"] != true
        && conditions
            .clone()
            .any(|object| object["reason"] == "DeploymentPaused");
    let remark = if is_paused {
        "The Deployment is paused in the member.".to_owned()
    } else if outdated > 0 {
        let strategy = &spec["updateStrategy"];
        let cause = if spec["paused"] == true {
            ", because it is paused"
        } else if strategy["type"] == "OnDelete" {
            " until they are deleted"
        } else if strategy["rollingUpdate"]["partition"].as_i64() > Some(0) {
            ", and its partition leaves some out"
        } else {
            ""
        };
        format!("{outdated} of {pods} pods run an earlier version{cause}.")
    } else if let Some(failed) = conditions.find(|condition| {
        (condition["type"] == "Failed" && condition["status"] == "True")
            || (kind.is_none() && condition["type"] == "Ready" && condition["status"] == "False")
    }) {
        ["reason", "message"]
            .map(|field| failed[field].as_str().unwrap_or_default())
            .join(": ")
    } else if copy.job_phase == Some(JobPhase::Failed) {
        let places = [
            &status["message"],
            &status["applicationState"]["errorMessage"],
        ];
        places
            .into_iter()
            .find_map(Value::as_str)
            .unwrap_or_default()
            .to_owned()
    } else if kind == Some("Service") && copy.health == Health::Unhealthy {
        "Its load balancer has no address.".to_owned()
    } else {
        String::new()
    };
    (outdated, remark)
}

/// Returns the version that a member runs, and the version of its Work if that has yet to replace it.
fn versions(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    work: &TrackedWork,
    has_old_pods: bool,
) -> (Version, Option<Version>) {
    let sent = Version {
        images: work::images(work),
        revision: revision(snapshot, cluster, digest_in(work)),
        generation: work::template_generation(work).filter(|number| *number > 0),
    };
    let is_ready = find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.ready);
    let is_repaired = work.is_applied()
        && !work.spec.suspend_dispatching
        && work.current_condition(IN_SYNC).is_none();
    let running = match work::observed(work) {
        // The member's admission may rewrite an image, and nothing then waits to be applied.
        Some(observed) if is_ready && is_repaired && !has_old_pods => {
            let images = observed.images.clone();
            return (Version { images, ..sent }, None);
        }
        Some(observed) => Version {
            images: observed.images.clone(),
            revision: revision(snapshot, cluster, Some(&observed.revision_digest)),
            generation: observed.template_generation,
        },
        // An agent that reports no images has at least confirmed the manifest.
        None if is_repaired => return (sent, None),
        None => Version::default(),
    };
    let has_arrived = sent
        .images
        .iter()
        .all(|image| running.images.contains(image));
    if has_arrived && (running.revision, running.generation) == (sent.revision, sent.generation) {
        return (running, None);
    }
    (running, Some(sent))
}

/// Returns the revision with a digest. A cluster that the workload is leaving takes no part in the rollout, so its content tells.
fn revision(snapshot: &Snapshot<'_>, cluster: &str, digest: Option<&String>) -> Option<i64> {
    let own = &snapshot.rollout.own;
    let status = own.stored.as_ref()?.status.as_ref()?;
    let has_content = |number: &i64| {
        let content = status
            .objects(*number)
            .first()
            .and_then(|object| own.snapshots.get(&object.snapshot));
        content.map(|content| &content.digest) == digest
    };
    let assigned = status.cluster(cluster).map(|cluster| cluster.revision);
    let numbers = status.revisions.iter().map(|revision| revision.number);
    assigned.into_iter().chain(numbers).find(has_content)
}

fn overrides(work: &TrackedWork, namespace: &str) -> Vec<String> {
    let mut names = Vec::new();
    for (key, namespace) in APPLIED_ANNOTATIONS.into_iter().zip(["", namespace]) {
        let text = work
            .metadata
            .annotations
            .as_ref()
            .and_then(|all| all.get(key));
        let applied: Value = text
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        let items = applied["appliedItems"].as_array().into_iter().flatten();
        names.extend(
            items.filter_map(|item| Some(text::full_name(namespace, item["policyName"].as_str()?))),
        );
    }
    names.dedup();
    names
}

/// Returns the manifest that a cluster is sent. A Secret has its keys, and no values or annotations.
pub fn manifest(snapshot: &Snapshot<'_>, cluster: &str) -> Option<Value> {
    let mut manifest = snapshot
        .works
        .get(cluster)?
        .spec
        .workload
        .manifests
        .first()?
        .clone();
    remove_bookkeeping(&mut manifest);
    if is_secret(&manifest) {
        for pointer in ["/data", "/stringData", "/metadata/annotations"] {
            let values = manifest.pointer_mut(pointer).and_then(Value::as_object_mut);
            for value in values.into_iter().flat_map(|all| all.values_mut()) {
                *value = fields::HIDDEN.into();
            }
        }
    }
    Some(manifest)
}
