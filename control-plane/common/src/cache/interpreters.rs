//! Builds the resource interpreter of a kind from its subresources and from the ResourceInterpreterCustomizations.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, SubresourceKind, Table};
use evenkeel_interpreter::{Interpreter, Scale, script::Script};
use evenkeel_shared::customization::ResourceInterpreterCustomization;
use evenkeel_store::{Resource, Store};
use serde_json::Value;

use super::decoded::DecodedCache;
use crate::clock;

/// Returns the store's resource for ResourceInterpreterCustomizations.
pub fn resource() -> Resource {
    Resource::new("config.karmada.io", "resourceinterpretercustomizations")
}

/// Returns a template's kind in the version in which the template is stored, or `kind` if that version is no longer served.
pub fn stored_kind(table: &Table, kind: &Arc<Kind>, template: &Value) -> Arc<Kind> {
    let api_version = template["apiVersion"].as_str().unwrap_or_default();
    let version = api_version
        .rsplit('/')
        .next()
        .filter(|version| kind.custom && *version != kind.version);
    Arc::clone(
        version
            .and_then(|version| table.find(kind.group, version, kind.plural))
            .unwrap_or(kind),
    )
}

/// The decoded ResourceInterpreterCustomizations.
#[derive(Default)]
pub struct Interpreters(DecodedCache<ResourceInterpreterCustomization>);

impl Interpreters {
    /// Returns the customizations of a kind in one version, sorted by name.
    pub fn customizations(
        &self,
        store: &Store,
        api_version: &str,
        kind: &str,
    ) -> Vec<Arc<ResourceInterpreterCustomization>> {
        // A customization that cannot be decoded has no target.
        let mut all = self.0.all(store, resource(), |object| {
            serde_json::from_slice(&object.json).unwrap_or_default()
        });
        all.retain(|one| {
            one.spec.target.api_version == api_version && one.spec.target.kind == kind
        });
        all
    }

    /// Returns the interpreter for the objects of a kind that are stored as `api_version`.
    pub fn of(&self, store: &Store, kind: &Kind, api_version: &str) -> Interpreter {
        let customizations = self.customizations(store, api_version, kind.kind);
        let scripts = customizations
            .iter()
            .flat_map(|one| Script::all_of(one))
            .collect();
        let scale = kind
            .subresources
            .iter()
            .find_map(|subresource| match subresource.kind {
                SubresourceKind::Scale {
                    spec_replicas,
                    status_replicas,
                    ..
                } => Some(Scale {
                    spec_replicas: spec_replicas.to_owned(),
                    status_replicas: status_replicas.to_owned(),
                }),
                _ => None,
            });
        Interpreter::new(scripts, scale, kind.has_status(), clock::now())
    }
}
