//! The error for a value that does not match the type of its field.

use std::fmt;

/// The reason why an object failed to decode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TypeMismatch {
    /// The path of the field, with list indices. It is empty if `message` names the field.
    pub path: String,
    pub message: String,
}

impl TypeMismatch {
    pub(crate) fn new(message: String) -> Self {
        Self {
            path: String::new(),
            message,
        }
    }
}

impl fmt::Display for TypeMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => f.write_str(&self.message),
            path => write!(f, "{path}: {}", self.message),
        }
    }
}
