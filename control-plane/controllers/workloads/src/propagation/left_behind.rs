//! Remembers the volumes and CRDs that stay in a member after their Work is gone, until an event has named them.

use std::collections::HashMap;

use evenkeel_planner::{memory::TrackedWork, relations::dependents::crds};
use evenkeel_render::template::is_volume;
use evenkeel_shared::{condition, moves::CLAIMS_DETACHED, names, well_known};
use evenkeel_store::Object;
use parking_lot::Mutex;
use serde_json::Value;

use super::{decode, inputs::index::TemplateKey};

/// An object that stays in a member.
pub(crate) struct LeftBehind {
    /// The template's `apiVersion`, `kind` and `metadata`.
    pub template: Value,
    pub cluster: String,
    pub why: String,
    /// Whether only the object's claims stay, which `why` then names.
    pub is_about_claims: bool,
}

#[derive(Default)]
pub(super) struct LeftBehindTracker(Mutex<HashMap<TemplateKey, Vec<LeftBehind>>>);

impl LeftBehindTracker {
    /// Remembers a deleted Work if its object stays in the member.
    pub(crate) fn track(&self, template: &TemplateKey, work: &Object) {
        let has_claims =
            || std::str::from_utf8(&work.json).is_ok_and(|json| json.contains(CLAIMS_DETACHED));
        if template.resource != crds()
            && !template.resource.plural().starts_with("persistentvolume")
            && !has_claims()
        {
            return;
        }
        if let Some(left) = decode(&work.json).ok().as_ref().and_then(left_behind) {
            self.0
                .lock()
                .entry(template.clone())
                .or_default()
                .push(left);
        }
    }

    pub(super) fn take(&self, template: &TemplateKey) -> Vec<LeftBehind> {
        self.0.lock().remove(template).unwrap_or_default()
    }
}

/// Returns the `apiVersion`, `kind` and `metadata` of a Work's template, for an event about one that may be gone.
pub(super) fn template_of(work: &TrackedWork) -> Option<Value> {
    let manifest = work.spec.workload.manifests.first()?;
    let metadata = &manifest["metadata"];
    Some(
        serde_json::json!({"apiVersion": manifest["apiVersion"], "kind": manifest["kind"], "metadata": {
        "name": metadata["name"], "namespace": metadata["namespace"],
        "uid": metadata["annotations"][well_known::TEMPLATE_UID_ANNOTATION]}}),
    )
}

fn left_behind(work: &TrackedWork) -> Option<LeftBehind> {
    let manifest = work.spec.workload.manifests.first()?;
    let conditions = &work.status.as_ref()?.conditions;
    let api_version = manifest["apiVersion"].as_str()?;
    let kind = manifest["kind"].as_str()?;
    let released = condition::find(conditions, well_known::RELEASED);
    let why = match released {
        Some(released) => released.message.clone(),
        None if is_volume(api_version, kind) && work.spec.preserve_resources_on_deletion => {
            // A Work that never applied its volume leaves none behind.
            work.status.as_ref()?.manifest_statuses.first()?;
            "it may hold data".to_owned()
        }
        None => return None,
    };
    Some(LeftBehind {
        template: template_of(work)?,
        cluster: names::cluster_of_namespace(work.namespace())?.to_owned(),
        why,
        is_about_claims: released.is_some_and(|released| released.reason == CLAIMS_DETACHED),
    })
}
