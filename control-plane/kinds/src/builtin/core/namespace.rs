//! Namespace. A deleted namespace stays Terminating until its content is deleted and its finalizers are removed.

use evenkeel_api::{
    kind::{RequestContext, Strategy, Subresource, SubresourceKind},
    status::StatusError,
};
use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use crate::{
    field_errors::{FieldErrors, FieldPath},
    json::{as_str, at, child, items, text},
};

/// The label that carries a namespace's own name.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";
/// The finalizer that the namespace controller removes once the namespace is empty.
const FINALIZER: &str = "kubernetes";
/// Finalizers that need no domain.
const STANDARD: [&str; 3] = [FINALIZER, "orphan", "foregroundDeletion"];
/// Namespaces that may not be deleted.
const PROTECTED: [&str; 3] = ["default", "kube-system", "kube-public"];

pub(super) struct Namespace;

impl Strategy for Namespace {
    fn default(&self, object: &mut Value) {
        let name = text(object, "/metadata/name").to_owned();
        if name.is_empty() {
            return;
        }
        if let Some(labels) =
            child(object, "metadata").and_then(|metadata| child(metadata, "labels"))
        {
            labels[NAME_LABEL] = name.into();
        }
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        // A generated name is known only now.
        self.default(object);
        let Some(spec) = child(object, "spec") else {
            return Err(StatusError::bad_request("spec must be an object"));
        };
        let mut finalizers = items(spec, "/finalizers").to_vec();
        if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
            finalizers.push(FINALIZER.into());
        }
        spec["finalizers"] = finalizers.into();
        object["status"] = json!({"phase": "Active"});
        Ok(())
    }

    fn prepare_update(
        &self,
        _: &RequestContext,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), StatusError> {
        new["spec"] = old["spec"].clone();
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        for finalizer in items(object, "/spec/finalizers") {
            let (name, at) = (as_str(finalizer), FieldPath::Root("spec.finalizers"));
            errors.qualified_name(at, name);
            if !name.contains('/') && !STANDARD.contains(&name) {
                let why = "name is neither a standard finalizer name nor is it fully qualified";
                errors.invalid(at, name, why);
            }
        }
        pod_security_labels(&object["metadata"]["labels"], &mut errors);
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, _: &Value) -> Vec<FieldError> {
        let is_terminating = !at(new, "/metadata/deletionTimestamp").is_null();
        let (phase, why) = if is_terminating {
            (
                "Terminating",
                "may only be 'Terminating' if `deletionTimestamp` is not empty",
            )
        } else {
            (
                "Active",
                "may only be 'Active' if `deletionTimestamp` is empty",
            )
        };
        let found = &new["status"]["phase"];
        let mut errors = FieldErrors::default();
        if found != phase {
            errors.invalid(FieldPath::Root("status.Phase"), as_str(found), why);
        }
        errors.into_vec()
    }

    fn validate_delete(&self, _: &RequestContext, object: &Value) -> Result<(), StatusError> {
        let name = text(object, "/metadata/name");
        if PROTECTED.contains(&name) {
            let why = "this namespace may not be deleted";
            return Err(StatusError::forbidden("", "namespaces", name, why));
        }
        Ok(())
    }

    fn begin_delete(&self, object: &mut Value) {
        if let Some(status) = child(object, "status") {
            status["phase"] = "Terminating".into();
        }
    }

    fn holds_deletion(&self, object: &Value) -> bool {
        !items(object, "/spec/finalizers").is_empty()
    }
}

/// Validates the Pod Security Admission labels, which the member clusters enforce.
fn pod_security_labels(labels: &Value, errors: &mut FieldErrors) {
    let field_path = FieldPath::Root("metadata.labels");
    for mode in ["enforce", "audit", "warn"] {
        let label = format!("pod-security.kubernetes.io/{mode}");
        let known = ["privileged", "baseline", "restricted"];
        if let Some(level) = labels[&label]
            .as_str()
            .filter(|level| !known.contains(level))
        {
            let why = format!("must be one of {}", known.join(", "));
            errors.invalid(field_path.key(&label), level, &why);
        }
        let label = format!("{label}-version");
        let is_version = |text: &str| {
            let minor = text.strip_prefix("v1.");
            let is_number = |minor: &str| minor == "0" || !minor.starts_with('0');
            text == "latest"
                || minor.is_some_and(|minor| is_number(minor) && minor.parse::<u32>().is_ok())
        };
        if let Some(version) = labels[&label].as_str().filter(|text| !is_version(text)) {
            errors.invalid(
                field_path.key(&label),
                version,
                "must be \"latest\" or \"v1.x\"",
            );
        }
    }
}

/// Returns the `finalize` subresource, which writes `spec.finalizers` and the metadata.
pub(super) fn finalize() -> Subresource {
    Subresource {
        name: "finalize",
        kind: SubresourceKind::PutPart(|_, body, stored| {
            let mut object = body.clone();
            let finalizers = items(body, "/spec/finalizers").to_vec();
            object["spec"] = json!({"finalizers": finalizers});
            object["status"] = stored["status"].clone();
            Ok(object)
        }),
    }
}
