//! Tells the web UI how to find a workload's pods, and whether and how it can be scaled, restarted or rolled back.

use evenkeel_api::status::StatusError;
use evenkeel_explain::history;
use evenkeel_interpreter::{
    Interpreter,
    drift::fields::{self, FieldChange},
};
use evenkeel_planner::input::Snapshot;
use evenkeel_shared::{pause::Confirmation, state::WorkloadState};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    census::Summary,
    revisions::{recorded, returned_at},
    workload::Workload,
};

const RELEASES_BACKUP: &str = "The members run something newer than the restored template. Any edit, also this one, replaces that with the whole template, images included.";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TemplateReport {
    api_version: String,
    resource: &'static str,
    uid: Value,
    generation: Value,
    replicas: Value,
    /// Labels that all its pods have, so that a member sends no others.
    pod_selector: Value,
    /// Why a restart or a rollback would replace no pod.
    refusal: Option<&'static str>,
    /// What any edit would do besides.
    warning: Option<&'static str>,
    /// Whether a new pod template leaves all or some of the running pods as they are.
    keeps_pods: bool,
    /// Oldest first. The last one is the present pod template.
    revisions: Vec<PodTemplateRevision>,
}

#[derive(Serialize)]
struct PodTemplateRevision {
    /// The number that `kubectl rollout history` shows.
    number: i64,
    /// When the workload last got it.
    time: Option<Timestamp>,
    images: Vec<String>,
    /// Whether it has passed all stages of a rollout. That is known from the stable revision on.
    passed: Option<bool>,
    /// What a return to it would change.
    changes: Vec<FieldChange>,
    template: Value,
}

fn is_held_after_restore(snapshot: &Snapshot<'_>) -> bool {
    snapshot
        .works
        .values()
        .any(|work| Confirmation::of(work) == Some(Confirmation::Awaited))
}

fn refusal(template: &Value, summary: &Summary) -> Option<&'static str> {
    if template["spec"]["paused"] == true {
        Some(
            "The Deployment is paused, so its pods would not be replaced. Run kubectl rollout resume first.",
        )
    } else if summary.state == WorkloadState::NoPolicy {
        Some("No policy has claimed it, so it has no pods to replace.")
    } else {
        None
    }
}

/// Returns the pod template of the last revision that has passed all stages.
fn stable_template<'a>(snapshot: &'a Snapshot<'_>) -> Option<&'a Value> {
    let own = &snapshot.rollout.own;
    let status = own.stored.as_ref()?.status.as_ref()?;
    let object = status.objects(status.stable_revision).first()?;
    Some(&own.snapshots.get(&object.snapshot)?.object["spec"]["template"])
}

fn revisions(
    workload: &Workload<'_>,
    snapshot: &Snapshot<'_>,
    template: &Value,
) -> Vec<PodTemplateRevision> {
    let stable = stable_template(snapshot);
    let present = json!({"spec": {"template": template["spec"]["template"]}});
    let mut is_after_stable = false;
    let mut revisions = Vec::new();
    for record in workload.records(template) {
        let mut content = recorded(&record);
        let images = Interpreter::images(&content);
        let changes = fields::compare(&present, &content);
        let pod_template = content["spec"]["template"].take();
        let passed = if stable == Some(&pod_template) {
            is_after_stable = true;
            Some(true)
        } else if is_after_stable {
            Some(false)
        } else {
            None
        };
        let created = record["metadata"]["creationTimestamp"]
            .as_str()
            .and_then(|time| time.parse().ok());
        revisions.push(PodTemplateRevision {
            number: history::revision(&record),
            time: returned_at(&record).or(created),
            images,
            passed,
            changes,
            template: pod_template,
        });
    }
    revisions
}

pub(crate) fn report(workload: &Workload<'_>) -> Result<TemplateReport, StatusError> {
    workload.require_content()?;
    workload.inspect(|snapshot, summary| {
        let template = snapshot.template.unwrap_or(&Value::Null);
        let kind = &workload.kind;
        let strategy = &template["spec"]["updateStrategy"];
        let pod_selector = match (kind.group, kind.kind) {
            ("apps", _) => template["spec"]["selector"].clone(),
            ("batch", "Job") => json!({"matchLabels": {"job-name": summary.name}}),
            _ => Value::Null,
        };
        TemplateReport {
            api_version: kind.api_version(),
            resource: kind.plural,
            uid: template["metadata"]["uid"].clone(),
            generation: template["metadata"]["generation"].clone(),
            replicas: template["spec"]["replicas"].clone(),
            pod_selector,
            refusal: refusal(template, &summary),
            warning: is_held_after_restore(snapshot).then_some(RELEASES_BACKUP),
            keeps_pods: strategy["type"] == "OnDelete"
                || strategy["rollingUpdate"]["partition"].as_i64() > Some(0),
            revisions: revisions(workload, snapshot, template),
        }
    })
}
