//! The strategy of custom resources: pruning, defaulting and validation by the CRD's schema.

use std::sync::Arc;

use evenkeel_shared::field::{FieldError, FieldErrorKind};
use serde_json::Value;

use super::schemas::VersionSchemas;
use crate::{
    kind::{RequestContext, Strategy},
    object::meta,
    schema::TypeRef,
    status::StatusError,
    structural::{cel::run, check, default, embedded, lists, prune},
};

/// The field paths of the scale subresource, as JSON pointers.
#[derive(Clone, Copy)]
pub(super) struct ScalePaths {
    pub spec_replicas: &'static str,
    pub status_replicas: &'static str,
    pub label_selector: Option<&'static str>,
}

/// The strategy of one version of a custom resource.
pub(super) struct CustomResourceStrategy {
    pub group: &'static str,
    pub plural: &'static str,
    pub schemas: Arc<VersionSchemas>,
    pub has_status: bool,
    pub scale: Option<ScalePaths>,
    /// Whether the CRD is being deleted, in which case creates are rejected.
    pub terminating: bool,
}

/// Converts floats such as `1.0` to integers, as kube-apiserver does.
fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = check::whole(number) {
                *number = whole.into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        _ => {}
    }
}

impl Strategy for CustomResourceStrategy {
    fn merge_schema(&self) -> Option<TypeRef> {
        Some(self.schemas.merge())
    }

    fn prune(&self, object: &mut Value) -> Vec<String> {
        normalize_numbers(object);
        let mut unknown = prune::object(object, self.schemas.props());
        unknown.extend(embedded::prune(self.schemas.props(), object));
        unknown
    }

    fn default(&self, object: &mut Value) {
        default::object(object, self.schemas.props());
    }

    fn default_applied(&self, object: &mut Value) {
        default::absent(object, self.schemas.props());
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        if self.terminating {
            return Err(StatusError::forbidden(
                self.group,
                self.plural,
                meta::name(object),
                "create not allowed while custom resource definition is terminating",
            ));
        }
        Ok(())
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        errors.extend(check::object(self.schemas.props(), new, old));
        if let Some(scale) = self.scale {
            scale.check(new, errors);
        }
        errors.extend(embedded::object(self.schemas.props(), new));
        // Ratcheting: duplicate list items are allowed if the old object already had some.
        if old.is_none_or(|old| lists::object(self.schemas.props(), old).is_empty()) {
            errors.extend(lists::object(self.schemas.props(), new));
        }
        if !self.schemas.props().has_rules {
            return;
        }
        // CEL rules assume that the object matches the schema's types and bounds.
        if errors.iter().any(|error| blocks_rules(error.kind)) {
            errors.push(FieldError::invalid(
                "<nil>",
                &Value::Null,
                "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation",
            ));
        } else {
            errors.extend(run::object(self.schemas.props(), new, old));
        }
    }

    /// kube-apiserver validates a status on its own, so the paths inside its messages have no `status.` prefix.
    fn check_part(&self, part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        self.check(new, Some(old), errors);
        for error in errors.iter_mut().filter(|_| part == "status") {
            if let Some(relative_path) = error.path.strip_prefix("status.") {
                let (whole, rest) = (
                    format!("{} in body", error.path),
                    format!("{relative_path} in body"),
                );
                error.message = error.message.replace(&whole, &rest);
            }
        }
    }

    fn check_mistaken(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Vec::new();
        self.check(object, None, &mut errors);
        errors
    }

    fn bumps_generation(&self, new: &Value, old: &Value) -> bool {
        fn content(object: &Value, has_status: bool) -> impl Iterator<Item = (&String, &Value)> {
            let fields = object.as_object().into_iter().flatten();
            fields.filter(move |(name, _)| match name.as_str() {
                "metadata" | "apiVersion" | "kind" => false,
                "status" => !has_status,
                _ => true,
            })
        }
        !content(new, self.has_status).eq(content(old, self.has_status))
    }
}

fn blocks_rules(kind: FieldErrorKind) -> bool {
    matches!(
        kind,
        FieldErrorKind::NotSupported
            | FieldErrorKind::Required
            | FieldErrorKind::TooLong
            | FieldErrorKind::TooMany
            | FieldErrorKind::TypeInvalid
    )
}

/// Returns the value at a JSON pointer. The error holds the non-object value on the way and the name of the expected type.
fn lookup_pointer<'v>(
    object: &'v Value,
    pointer: &str,
) -> Result<Option<&'v Value>, (&'v Value, &'static str)> {
    let mut current = object;
    for field in pointer.split('/').skip(1) {
        match current {
            Value::Object(fields) => match fields.get(field) {
                Some(value) => current = value,
                None => return Ok(None),
            },
            other => return Err((other, "an object")),
        }
    }
    Ok(Some(current))
}

fn accessor_error(path: &str, found: &Value, expected: &str) -> String {
    format!("{path}: {}", crate::json_type::expected(expected, found))
}

impl ScalePaths {
    /// Rejects values that the scale subresource could not represent.
    fn check(self, object: &Value, errors: &mut Vec<FieldError>) {
        for pointer in [self.spec_replicas, self.status_replicas] {
            let path = pointer.replace('/', ".");
            let value = match lookup_pointer(object, pointer) {
                Ok(None) => continue,
                Ok(Some(value)) => value,
                Err((found, expected)) => {
                    errors.push(FieldError::invalid(
                        path.clone(),
                        &0.into(),
                        &accessor_error(&path, found, expected),
                    ));
                    continue;
                }
            };
            match value.as_i64() {
                None => errors.push(FieldError::invalid(
                    path.clone(),
                    &0.into(),
                    &accessor_error(&path, value, "int64"),
                )),
                Some(replicas) if replicas < 0 => errors.push(FieldError::invalid(
                    path,
                    value,
                    "should be a non-negative integer",
                )),
                Some(replicas) if replicas > i64::from(i32::MAX) => {
                    errors.push(FieldError::invalid(
                        path,
                        value,
                        &format!("should be less than or equal to {}", i32::MAX),
                    ));
                }
                Some(_) => {}
            }
        }
        if let Some(pointer) = self.label_selector
            && let Some(selector) = object.pointer(pointer)
            && !selector.is_string()
            && !selector.is_null()
        {
            errors.push(FieldError::invalid(
                pointer.replace('/', "."),
                selector,
                "must be a string",
            ));
        }
    }
}
