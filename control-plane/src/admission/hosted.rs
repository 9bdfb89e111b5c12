//! Previews the cloud operations that a HostedCluster would cause, and warns of a confirmation that releases nothing.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_shared::hosted::{GROUP, intent::CONFIRM};
use serde_json::Value;

use super::permission::{items, text};
use crate::clock;

/// Answers a dry run of a HostedCluster with its plan.
pub struct HostedPreview;

impl Admission for HostedPreview {
    fn admit(
        &self,
        _: &UserInfo,
        _: &Attributes,
        _: Option<&Value>,
        _: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        Ok(())
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        if attributes.group != GROUP {
            return Vec::new();
        }
        let is_held =
            |id: &str| items(&object["status"]["heldOperations"]).any(|(_, held)| held["id"] == id);
        let named = text(&object["metadata"]["annotations"][CONFIRM])
            .split(',')
            .map(str::trim);
        let unknown = named.filter(|id| !id.is_empty() && !is_held(id));
        unknown.map(|id| format!("metadata.annotations[{CONFIRM}]: no held operation has the ID {id:?}, so it has no effect")).collect()
    }

    fn dry_run_warnings(
        &self,
        _: &UserInfo,
        attributes: &Attributes,
        object: &Value,
    ) -> Vec<String> {
        if attributes.group == GROUP {
            evenkeel_hosted::reconcile::preview(object, clock::now())
        } else {
            Vec::new()
        }
    }
}
