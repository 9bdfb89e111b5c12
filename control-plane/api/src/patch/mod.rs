//! The patch formats, as pure functions from a stored object and a patch to the next object.
//!
//! - [`json`], [`merge`], [`strategic`]: JSON patch, JSON merge patch and strategic merge patch
//! - [`apply`]: server-side apply
//! - [`managed`]: field ownership (managedFields), for applies and all other writes
//!
//! There is no I/O and no clock here: the time comes from [`managed::Manager`].

pub mod apply;
mod combine;
mod compare;
mod fieldset;
pub mod json;
pub mod managed;
pub mod merge;
mod path;
mod reset;
pub mod strategic;
mod typed;

pub use apply::{ApplyError, Conflict};
pub use fieldset::{FieldSet, FieldsError};
use http::StatusCode;
pub use managed::{Manager, track_scale, track_update};
use serde_json::{Value, json as value};

use crate::{request::duplicate_fields, schema::TypeRef, status::StatusError};

/// Checks that an object matches the types of its merge schema. The error lists the mismatches.
pub(crate) fn check_types(schema: &TypeRef, object: &Value) -> Result<(), String> {
    typed::validate(schema.ty(), object)
}

/// Returns the `fieldValidation` messages for a patch body: duplicate fields, and unknown fields of JSON patch operations.
pub(crate) fn field_validation_errors(is_json_patch: bool, text: &[u8]) -> Vec<String> {
    if !is_json_patch {
        return duplicate_fields::strict_errors(text, Vec::new());
    }
    let unknown = json::unknown_fields(text);
    let messages = duplicate_fields::strict_errors(text, unknown).into_iter();
    messages.map(|text| format!("json patch {text}")).collect()
}

/// A patch that cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// 400: the body is not a valid patch.
    #[error("{0}")]
    BadRequest(String),
    /// 422 with kube-apiserver's fixed message: a JSON patch operation cannot be applied to the object.
    #[error("the server rejected our request due to an error in our request")]
    Rejected,
    /// 413: the patch has too many operations.
    #[error("{0}")]
    TooLarge(String),
    /// 500 without a reason, which kube-apiserver returns for structural errors in applies and strategic merge patches.
    #[error("{0}")]
    Internal(String),
}

impl From<PatchError> for StatusError {
    fn from(error: PatchError) -> Self {
        let message = error.to_string();
        match error {
            PatchError::BadRequest(_) => Self::bad_request(message),
            PatchError::Rejected => Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message)
                .with_details(value!({})),
            PatchError::TooLarge(_) => Self::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "RequestEntityTooLarge",
                message,
            ),
            PatchError::Internal(_) => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "", message),
        }
    }
}

impl From<ApplyError> for StatusError {
    fn from(error: ApplyError) -> Self {
        let message = error.to_string();
        match error {
            ApplyError::Invalid(error) => error.into(),
            ApplyError::Conflicts(conflicts) => {
                let causes = conflicts
                    .iter()
                    .map(|conflict| {
                        value!({
                            "reason": "FieldManagerConflict",
                            "message": format!("conflict with {}", conflict.manager),
                            "field": conflict.path,
                        })
                    })
                    .collect::<Vec<_>>();
                Self::new(StatusCode::CONFLICT, "Conflict", message)
                    .with_details(value!({ "causes": causes }))
            }
        }
    }
}
