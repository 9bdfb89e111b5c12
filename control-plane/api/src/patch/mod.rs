//! The patch formats, as pure functions from a stored object and a patch to the next object.
//!
//! - [`json`], [`merge`], [`strategic`]: the three patches of the client's making
//! - [`apply`]: server-side apply
//! - [`managed`]: who owns which fields, for applies and for all other writes
//!
//! No I/O, no clock: `now` is in [`managed::Manager`].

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

use crate::{request::duplicate_fields, schema::TypeRef, status::Failure};

/// Whether an object has the form that its schema gives it; the text says what does not.
pub(crate) fn fits(schema: &TypeRef, object: &Value) -> Result<(), String> {
    typed::validate(schema.ty(), object)
}

/// What there is to say of the fields of a patch's text: those that it has more than once, and those of JSON patch
/// operations that none has.
pub(crate) fn complaints(is_json_patch: bool, text: &[u8]) -> Vec<String> {
    if !is_json_patch {
        return duplicate_fields::complaints(text, Vec::new());
    }
    let unknown = json::unknown_fields(text);
    let said = duplicate_fields::complaints(text, unknown).into_iter();
    said.map(|text| format!("json patch {text}")).collect()
}

/// A patch that cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// 400: the body is no patch.
    #[error("{0}")]
    BadRequest(String),
    /// 422 with the fixed text of JSON patch: an operation does not fit the object.
    #[error("the server rejected our request due to an error in our request")]
    Rejected,
    /// 413
    #[error("{0}")]
    TooLarge(String),
    /// 500 without a reason, which is what the reference server sends for structural errors of applies and strategic merges.
    #[error("{0}")]
    Internal(String),
}

impl From<PatchError> for Failure {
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

impl From<ApplyError> for Failure {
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
