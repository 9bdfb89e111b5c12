//! Previews the cloud operations that a HostedCluster would cause, and warns of a confirmation or a choice that has no effect.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_shared::hosted::{
    Difference, GROUP,
    intent::{CONFIRM, ConflictChoice, RESOLVE},
};
use serde::Deserialize as _;
use serde_json::Value;

use super::json::{items, text};
use crate::clock;

/// Returns a warning for each choice that matches no conflict.
fn idle_choices(object: &Value) -> impl Iterator<Item = String> {
    let differences = ["conflicts", "drift"]
        .map(|field| Vec::<Difference>::deserialize(&object["status"][field]).unwrap_or_default())
        .concat();
    let choices = ConflictChoice::open_of(object)
        .unwrap_or_default()
        .into_iter();
    choices
        .filter(move |choice| !differences.iter().any(|difference| choice.is_about(difference)))
        .map(|choice| format!("metadata.annotations[{RESOLVE}]: no conflict at {:?} has these values, so the choice has no effect", choice.path))
}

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
        unknown.map(|id| format!("metadata.annotations[{CONFIRM}]: no held operation has the ID {id:?}, so it has no effect")).chain(idle_choices(object)).collect()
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
