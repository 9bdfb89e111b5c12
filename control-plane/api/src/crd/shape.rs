//! Structural schema validation for compiled-in kinds.

use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::structural::{Props, cel::run, check, read};

/// A structural schema against which objects can be validated.
#[derive(Debug)]
pub struct Schema(Props);

impl Schema {
    /// Parses an `openAPIV3Schema`.
    pub fn read(schema: &Value) -> Self {
        Self(read::read(schema))
    }

    /// Validates an object, with the same error messages as for custom resources.
    pub fn check(&self, object: &Value) -> Vec<FieldError> {
        check::object(&self.0, object, None)
    }

    /// Evaluates the CEL validation rules, including the transition rules if there is an `old` object. Call it only for objects
    /// that pass [`check`](Self::check).
    pub fn check_rules(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        run::object(&self.0, new, old)
    }
}
