//! Remembers the edits in members that agents report to have reverted, until an event has named them.

use std::collections::HashMap;

use evenkeel_planner::memory::TrackedWork;
use evenkeel_shared::{condition, delivery::DRIFT_REPAIRED, names};
use evenkeel_store::{Event, EventKind, Object};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use parking_lot::Mutex;
use serde_json::Value;

use super::{decode, inputs::index::TemplateKey, left_behind::template_of};

/// The `apiVersion`, `kind` and `metadata` of a template, and the message of its event.
pub(super) type Repair = (Value, String);

#[derive(Default)]
pub(super) struct RepairTracker(Mutex<HashMap<TemplateKey, Vec<Repair>>>);

fn last_repair(work: &Object) -> Option<(Condition, TrackedWork)> {
    memchr::memmem::find(&work.json, DRIFT_REPAIRED.as_bytes())?;
    let work: TrackedWork = decode(&work.json).ok()?;
    Some((
        condition::find(&work.status.as_ref()?.conditions, DRIFT_REPAIRED)?.clone(),
        work,
    ))
}

impl RepairTracker {
    /// Remembers the repair that a change of a Work reports.
    pub(crate) fn track(&self, template: &TemplateKey, event: &Event) -> Option<()> {
        if event.kind != EventKind::Modified {
            return None;
        }
        let previous = event.previous.as_ref()?;
        let (repair, work) = last_repair(&event.object)?;
        if last_repair(previous).is_none_or(|(before, _)| before != repair) {
            let message = format!(
                "In {}: {}",
                names::cluster_of_namespace(work.namespace())?,
                repair.message
            );
            let subject = template_of(&work)?;
            self.0
                .lock()
                .entry(template.clone())
                .or_default()
                .push((subject, message));
        }
        Some(())
    }

    pub(super) fn take(&self, template: &TemplateKey) -> Vec<Repair> {
        self.0.lock().remove(template).unwrap_or_default()
    }
}
