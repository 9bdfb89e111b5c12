//! The CustomResourceDefinition kind and its strategy.

use std::sync::Arc;

use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use super::{FINALIZER, GROUP, KIND, PLURAL, VERSION, complete, items, names, text, validation};
use crate::{
    kind::{Cell, Column, Kind, KindScope, RequestContext, Strategy, Subresource, SubresourceKind},
    object::meta,
    schema::TypeRef,
    status::StatusError,
};

/// Returns the CustomResourceDefinition kind with the given merge schema.
pub fn kind(schema: Option<TypeRef>) -> Kind {
    Kind {
        short_names: &["crd", "crds"],
        categories: &["api-extensions"],
        scope: KindScope::Cluster,
        builtin: true,
        delete_answers_object: true,
        columns: vec![Column {
            name: "Created At".into(),
            type_: "date".into(),
            format: "".into(),
            priority: 0,
            description: "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata".into(),
            cell: Cell::Computed(|object, _| meta::text(object, "creationTimestamp").into()),
        }],
        subresources: vec![Subresource {
            name: "status",
            kind: SubresourceKind::Status,
        }],
        strategy: Arc::new(CrdStrategy),
        schema,
        ..Kind::new(GROUP, VERSION, KIND, PLURAL, "customresourcedefinition")
    }
}

struct CrdStrategy;

impl CrdStrategy {
    /// Returns the name of the storage version.
    fn storage_version(crd: &Value) -> Option<&str> {
        items(crd, "/spec/versions")
            .iter()
            .find(|version| version["storage"] == true)
            .and_then(|version| version["name"].as_str())
    }
}

impl Strategy for CrdStrategy {
    fn default(&self, object: &mut Value) {
        complete::complete(object);
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        let stored = Self::storage_version(object)
            .into_iter()
            .collect::<Vec<_>>();
        let status = json!({
            "conditions": null, "acceptedNames": {"plural": "", "kind": ""}, "storedVersions": stored,
        });
        object["status"] = status;
        Ok(())
    }

    fn prepare_update(
        &self,
        _: &RequestContext,
        new: &mut Value,
        _: &Value,
    ) -> Result<(), StatusError> {
        // Objects may remain in any version that has ever been the storage version.
        let Some(storage) = Self::storage_version(new).map(str::to_owned) else {
            return Ok(());
        };
        let mut stored = items(new, "/status/storedVersions").to_vec();
        if !stored.iter().any(|version| *version == *storage) && new["status"].is_object() {
            stored.push(storage.into());
            new["status"]["storedVersions"] = stored.into();
        }
        Ok(())
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        match old {
            None => errors.extend(validation::validate_create(new)),
            Some(old) => errors.extend(validation::validate_update(new, old)),
        }
    }

    fn deletion_bumps_generation(&self) -> bool {
        false
    }

    fn begin_delete(&self, object: &mut Value) {
        let mut finalizers = meta::finalizers(object)
            .into_iter()
            .map(Value::from)
            .collect::<Vec<_>>();
        if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
            finalizers.push(FINALIZER.into());
        }
        meta::set_finalizers(object, finalizers);
        let now = meta::text(object, "deletionTimestamp").to_owned();
        let mut conditions = items(object, "/status/conditions").to_vec();
        let message =
            "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
        names::set(
            &mut conditions,
            "Terminating",
            ("True", "InstanceDeletionPending", message.to_owned()),
            &now,
        );
        if object["status"].is_object() {
            object["status"]["conditions"] = conditions.into();
        }
    }

    /// The first DELETE only marks the CRD as terminating, because its objects must be deleted first.
    fn holds_deletion(&self, object: &Value) -> bool {
        !meta::is_terminating(object)
    }
}

/// Returns the name that a CRD must have: `plural.group`.
pub(super) fn expected_name(crd: &Value) -> String {
    format!(
        "{}.{}",
        text(crd, "/spec/names/plural"),
        text(crd, "/spec/group")
    )
}
