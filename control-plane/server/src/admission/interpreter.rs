//! Checks the configuration of the resource interpreter against the served kinds, and policies against what it can divide.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    kind::{Kind, Registry},
    status::StatusError,
};
use evenkeel_control_plane_common::cache::interpreters::Interpreters;
use evenkeel_interpreter::script::{self, Operation};
use evenkeel_planner::objects::binding::divides;
use evenkeel_render::template::{group_of, unknown_replicas};
use evenkeel_shared::{
    customization::ResourceInterpreterCustomization, field::FieldError, policy::PropagationSpec,
};
use evenkeel_store::Store;
use serde::Deserialize as _;
use serde_json::{Value, json};

/// Rejects a second script for one operation, and warns of scripts, webhooks and policies that will not take effect.
pub(crate) struct InterpreterChecks {
    pub store: Store,
    pub registry: Arc<Registry>,
    pub interpreters: Interpreters,
}

pub(super) const CUSTOMIZATIONS: (&str, &str) =
    ("config.karmada.io", "resourceinterpretercustomizations");

/// Returns the version in which new objects of a kind are stored.
fn storage_version(kind: &Kind) -> String {
    let converted = kind.conversion.as_ref().map(|conversion| {
        conversion
            .webhook_storage_version()
            .unwrap_or(conversion.storage_version())
    });
    converted.map_or_else(|| kind.api_version(), str::to_owned)
}

impl Admission for InterpreterChecks {
    fn admit(
        &self,
        _: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let is_customization =
            (attributes.group.as_str(), attributes.resource.as_str()) == CUSTOMIZATIONS;
        let new =
            new.filter(|new| is_customization && old.is_none_or(|old| old["spec"] != new["spec"]));
        let Some(new) =
            new.and_then(|new| ResourceInterpreterCustomization::deserialize(&*new).ok())
        else {
            return Ok(());
        };
        let others = self.interpreters.customizations(
            &self.store,
            &new.spec.target.api_version,
            &new.spec.target.kind,
        );
        let conflict = |(operation, path, _): (Operation, String, &str)| {
            let mut others = others.iter().filter(|other| {
                other.name() != new.name() && operation != Operation::GetDependencies
            });
            let other = others.find(|other| {
                script::sources(&other.spec.customizations).any(|(taken, ..)| taken == operation)
            })?;
            let why = format!(
                "ResourceInterpreterCustomization {} already defines {} for this target",
                other.name(),
                operation.function()
            );
            Some(FieldError::forbidden(path, &why))
        };
        let errors: Vec<_> = script::sources(&new.spec.customizations)
            .filter_map(conflict)
            .collect();
        if errors.is_empty() {
            return Ok(());
        }
        Err(StatusError::invalid(
            &attributes.group,
            ResourceInterpreterCustomization::KIND,
            new.name(),
            &errors,
        ))
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        match (attributes.group.as_str(), attributes.resource.as_str()) {
            CUSTOMIZATIONS => self.customization_warning(object).into_iter().collect(),
            ("config.karmada.io", "resourceinterpreterwebhookconfigurations") => {
                vec!["Evenkeel does not call interpreter webhooks; use a ResourceInterpreterCustomization instead".to_owned()]
            }
            ("policy.karmada.io", "propagationpolicies" | "clusterpropagationpolicies") => {
                self.policy_warnings(&object["spec"])
            }
            _ => Vec::new(),
        }
    }
}

impl InterpreterChecks {
    fn customization_warning(&self, object: &Value) -> Option<String> {
        let spec = ResourceInterpreterCustomization::deserialize(object)
            .ok()?
            .spec;
        let (api_version, name) = (&spec.target.api_version, &spec.target.kind);
        let table = self.registry.table();
        let Some(kind) = table.find_kind(group_of(api_version), name) else {
            return Some(format!(
                "spec.target: the kind {name:?} is not served in {api_version:?}, so the scripts have no effect yet"
            ));
        };
        let stored = storage_version(kind);
        if stored == *api_version {
            return None;
        }
        Some(format!(
            "spec.target.apiVersion: {name} is stored as {stored:?}, and the scripts apply only to objects that are stored as {api_version:?}"
        ))
    }

    fn policy_warnings(&self, spec: &Value) -> Vec<String> {
        let Some(spec) = PropagationSpec::deserialize(spec)
            .ok()
            .filter(|spec| divides(&spec.placement))
        else {
            return Vec::new();
        };
        let table = self.registry.table();
        let warnings = spec.resource_selectors.iter().enumerate().filter_map(|(i, selector)| {
            let kind = table.find_kind(group_of(&selector.api_version), &selector.kind).filter(|kind| kind.custom)?;
            let stored = json!({"apiVersion": storage_version(kind), "kind": kind.kind});
            let kind = evenkeel_control_plane_common::cache::interpreters::stored_kind(&table, kind, &stored);
            let interpreter = self.interpreters.of(&self.store, &kind, &storage_version(&kind));
            // A job goes to one cluster.
            (!interpreter.can_divide(&stored) && !interpreter.is_job(&stored)).then(|| format!("spec.resourceSelectors[{i}]: each chosen cluster gets the whole object, because {}", unknown_replicas(kind.kind)))
        });
        warnings.collect()
    }
}
