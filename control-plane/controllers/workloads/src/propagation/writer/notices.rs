//! Records events on templates that are not propagated, not applied, or left behind in a member.

use std::{collections::BTreeMap, time::Duration};

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::{
    clock,
    event::{self, EventRecord},
};
use evenkeel_interpreter::{Interpreter, builtin};
use evenkeel_planner::{
    input::Snapshot,
    objects::skipped,
    output::{RolloutEvent, TemplateEvent},
};
use evenkeel_shared::{
    names,
    rollout::{ClusterStagedRollout, StagedRollout},
};
use evenkeel_store::Key;
use jiff::Timestamp;
use serde_json::Value;

use super::{TemplateKey, Writer};
use crate::propagation::left_behind::{LeftBehind, template_of};

/// The ages in seconds between which a workload without a policy gets an event. A chart creates its policy a moment later, and
/// a restart of the control plane should not record an event for every old template.
const UNSELECTED_AGE: std::ops::Range<i64> = 10..3600;

/// Returns whether a retry of a rejected write is unlikely to help.
pub(super) fn is_permanent(failure: &StatusError) -> bool {
    ![404, 409, 429, 503, 504].contains(&failure.code.as_u16())
}

fn note<'a>(object: &'a Value, notice: &'a TemplateEvent, key: &'a str) -> EventRecord<'a> {
    let text = |value: &'a Value| value.as_str().unwrap_or_default();
    EventRecord {
        api_version: text(&object["apiVersion"]),
        kind: text(&object["kind"]),
        name: text(&object["metadata"]["name"]),
        uid: text(&object["metadata"]["uid"]),
        component: "placement",
        reason: notice.reason,
        message: &notice.message,
        warning: notice.warning,
        key,
    }
}

impl Writer {
    /// Records an event on an object. Events with the same `key` are counted as one.
    async fn record(&self, object: &Value, notice: &TemplateEvent, key: &str) {
        let note = note(object, notice, key);
        let namespace = object["metadata"]["namespace"].as_str();
        let written = note.write_in(&self.client, &self.events, namespace, clock::now());
        if let Err(failure) = written.await {
            tracing::warn!(object = note.name, reason = note.reason, error = %failure.message, "failed to record an event");
        }
    }

    /// Records an event on a template and its binding.
    pub(super) async fn record_template_event(
        &self,
        snapshot: &Snapshot<'_>,
        notice: &TemplateEvent,
    ) {
        let binding = snapshot.binding.as_ref().map(|binding| {
            let kind = match binding.namespace() {
                "" => &self.inputs.kinds.cluster_bindings,
                _ => &self.inputs.kinds.bindings,
            };
            serde_json::json!({"apiVersion": "work.karmada.io/v1alpha2", "kind": kind.kind, "metadata": binding.metadata})
        });
        // Users look for the cause of a blocked deletion under the name of the deleted template.
        let deleted = snapshot.binding.as_ref().map(|binding| {
            let resource = serde_json::json!(binding.spec.resource);
            let version = &resource["apiVersion"];
            let kind = &resource["kind"];
            serde_json::json!({"apiVersion": version, "kind": kind, "metadata": resource})
        });
        let deleted = deleted.or_else(|| template_of(snapshot.works.values().next()?));
        for object in snapshot
            .template
            .or(deleted.as_ref())
            .into_iter()
            .chain(&binding)
        {
            self.record(object, notice, notice.reason).await;
        }
    }

    /// Records the steps of a rollout on its template and on the StagedRollout.
    pub(super) async fn record_rollout_events(
        &self,
        snapshot: &Snapshot<'_>,
        events: &[RolloutEvent],
    ) {
        let rollout = snapshot.rollout.own.stored.as_ref().map(|rollout| {
            let kind = if rollout.namespace().is_empty() { ClusterStagedRollout::KIND } else { StagedRollout::KIND };
            serde_json::json!({"apiVersion": StagedRollout::API_VERSION, "kind": kind, "metadata": rollout.metadata})
        });
        for RolloutEvent { event, key } in events {
            self.metrics.rollouts.record_step(event.reason);
            for object in snapshot.template.into_iter().chain(&rollout) {
                self.record(object, event, key).await;
            }
        }
    }

    /// Remembers which writes were rejected, for the binding's status, and records an event when that changes.
    pub(super) async fn report_rejections(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
        rejected: BTreeMap<String, String>,
    ) {
        if rejected == snapshot.rejected {
            return;
        }
        let Some(message) = rejected.values().next() else {
            self.inputs.rejected.lock().remove(key);
            self.queue.add(key.clone());
            return;
        };
        self.record_template_event(
            snapshot,
            &TemplateEvent::warning("PropagationFailed", message),
        )
        .await;
        self.inputs.rejected.lock().insert(key.clone(), rejected);
    }

    /// Records once why a template has no binding. Returns when to check again.
    pub(crate) async fn report_unpropagated(
        &self,
        snapshot: &Snapshot<'_>,
        deferred: Option<&str>,
        now: Timestamp,
    ) -> Option<Duration> {
        if snapshot.binding.is_some() {
            return None;
        }
        let template = snapshot.template?;
        let metadata = &template["metadata"];
        let namespace = metadata["namespace"].as_str();
        let is_skipped = namespace.filter(|name| self.inputs.skipped.contains(name));
        let notice = match (is_skipped, &snapshot.claim, deferred) {
            _ if !metadata["deletionTimestamp"].is_null() => {
                let finalizers =
                    evenkeel_api::authorship::read(&self.inputs.store, template).finalizers;
                finalizers.first()?;
                // A controller of the control plane may remove them.
                let deleted: Timestamp = metadata["deletionTimestamp"].as_str()?.parse().ok()?;
                if let Ok(left @ 1..) =
                    u64::try_from(UNSELECTED_AGE.start - (now.as_second() - deleted.as_second()))
                {
                    return Some(Duration::from_secs(left));
                }
                let message = format!(
                    "No cluster has this object, so no member removes its finalizers {}. Remove them to end the deletion.",
                    finalizers.join(", ")
                );
                TemplateEvent::warning(evenkeel_shared::delivery::DELETION_BLOCKED, &message)
            }
            // A cluster-wide policy for a kind is not meant for the fleet's own Secrets and ConfigMaps.
            (Some(namespace), Some(claim), _)
                if !claim.namespace.is_empty() || !names::is_reserved_namespace(namespace) =>
            {
                TemplateEvent::warning(
                    "NamespaceSkipped",
                    &format!(
                        "A policy selects this object, but {}.",
                        skipped::explanation(namespace)
                    ),
                )
            }
            (None, None, Some(policy)) => TemplateEvent::normal(
                "AwaitingActivation",
                &format!(
                    "The policy {policy} is Lazy, and propagates this object when the object is next edited."
                ),
            ),
            (None, None, None)
                if has_pods(template) && (is_hook(template) || !snapshot.fleet.is_empty()) =>
            {
                let created: Timestamp = metadata["creationTimestamp"].as_str()?.parse().ok()?;
                let age = now.as_second() - created.as_second();
                if !UNSELECTED_AGE.contains(&age) {
                    let left = u64::try_from(UNSELECTED_AGE.start - age).ok();
                    return left.map(Duration::from_secs);
                }
                let message = "No PropagationPolicy or ClusterPropagationPolicy selects this workload, so it runs in no cluster.";
                if is_hook(template) {
                    let hint = "It is a hook, and the release waits for it to finish. Create the policy before the release.";
                    TemplateEvent::warning("NoPolicy", &format!("{message} {hint}"))
                } else {
                    TemplateEvent::warning("NoPolicy", message)
                }
            }
            _ => return None,
        };
        self.record_once(template, &notice, notice.reason).await;
        None
    }

    /// Records an event, unless one with this `key` exists.
    pub(super) async fn record_once(&self, object: &Value, notice: &TemplateEvent, key: &str) {
        let namespace = object["metadata"]["namespace"]
            .as_str()
            .or(Some(event::NAMESPACE));
        let event = Key::new(
            self.events.resource(),
            namespace,
            &note(object, notice, key).event_name(),
        );
        if self.inputs.store.get(&event).is_none() {
            self.record(object, notice, key).await;
        }
    }

    /// Records an event for each repair of a template's object in a member. One that recurs is counted.
    pub(crate) async fn report_repairs(
        &self,
        key: &TemplateKey,
        repairs: Vec<crate::propagation::repairs::Repair>,
    ) {
        for (mut template, message) in repairs {
            // An override may have renamed the member's object.
            (
                template["metadata"]["name"],
                template["metadata"]["namespace"],
            ) = (key.name().into(), key.namespace().into());
            let notice = TemplateEvent::normal(evenkeel_shared::delivery::DRIFT_REPAIRED, &message);
            self.record(&template, &notice, &message).await;
            self.note_repair(key, &message).await;
        }
    }

    /// Records an event for each object of a template that was left behind.
    pub(crate) async fn report_left_behind(&self, key: &TemplateKey, left: Vec<LeftBehind>) {
        for LeftBehind {
            template,
            cluster,
            why,
            is_about_claims,
        } in left
        {
            let kind = template["kind"].as_str().unwrap_or_default();
            let message = format!(
                "{kind} {} stays in cluster {cluster}, because {why}. The fleet no longer manages it there; delete it in that \
                 cluster when its data is not needed.",
                key.path
            );
            let notice = if is_about_claims {
                let message = format!(
                    "The claims {why} stay in cluster {cluster}, which {kind} {} has left. Delete them there when their data is not needed.",
                    key.path
                );
                TemplateEvent::warning(evenkeel_shared::moves::CLAIMS_DETACHED, &message)
            } else {
                TemplateEvent::warning("LeftBehind", &message)
            };
            self.record(&template, &notice, &format!("{}/{cluster}", notice.reason))
                .await;
        }
    }
}

fn has_pods(template: &Value) -> bool {
    Interpreter::pod_template(template).is_some()
        || matches!(builtin::kind(template), Some("DaemonSet" | "CronJob"))
}

/// Returns whether a template is a hook of Helm or Argo CD, which waits for it to finish.
fn is_hook(template: &Value) -> bool {
    ["helm.sh/hook", "argocd.argoproj.io/hook"]
        .iter()
        .any(|key| template["metadata"]["annotations"][key].is_string())
}
