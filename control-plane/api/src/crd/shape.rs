//! Structural schemas for kinds that are part of a program.

use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::structural::{Props, cel::run, check, read};

/// A structural schema that values can be held against.
#[derive(Debug)]
pub struct Schema(Props);

impl Schema {
    /// Reads an `openAPIV3Schema`.
    pub fn read(schema: &Value) -> Self {
        Self(read::read(schema))
    }

    /// What is wrong with an object, in the words that the kinds of definitions use.
    pub fn check(&self, object: &Value) -> Vec<FieldError> {
        check::object(&self.0, object, None)
    }

    /// Which rules in CEL an object does not keep, or its change when there is an older state. For objects in which
    /// [`check`](Self::check) finds nothing.
    pub fn check_rules(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        run::object(&self.0, new, old)
    }
}
