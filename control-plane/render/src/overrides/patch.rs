//! JSON patch: `add`, `remove` and `replace` at a JSON pointer. A negative index counts from the end of a list.

use evenkeel_shared::json::{limits::MAX_DEPTH, parse::RESERVED, patch::Location};
use serde_json::Value;

/// A JSON patch operation.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    Add(Value),
    Remove,
    Replace(Value),
}

/// The reason why a patch operation fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    #[error("path {0:?} must start with a slash")]
    InvalidPointer(String),
    #[error("path {0:?} does not exist")]
    Missing(String),
    #[error("the root (an empty path) can only be replaced by an object or a list")]
    InvalidRoot,
    #[error("an overrider's path must not have more than {MAX_DEPTH} segments")]
    TooDeep,
    #[error("the field name {RESERVED} is reserved")]
    Reserved,
}

/// Checks the syntax and the depth of a JSON pointer. The empty pointer names the whole object.
pub(crate) fn check_pointer(path: &str) -> Result<(), PatchError> {
    if !path.is_empty() && !path.starts_with('/') {
        Err(PatchError::InvalidPointer(path.to_owned()))
    } else if path.matches('/').count() > MAX_DEPTH {
        Err(PatchError::TooDeep)
    } else if path.ends_with(RESERVED) {
        Err(PatchError::Reserved)
    } else {
        Ok(())
    }
}

/// Applies one operation. Unlike in a PATCH request, `replace` needs an existing value.
pub fn apply(object: &mut Value, path: &str, operation: Operation) -> Result<(), PatchError> {
    check_pointer(path)?;
    if path.is_empty() {
        return match operation {
            Operation::Add(value) | Operation::Replace(value)
                if value.is_object() || value.is_array() =>
            {
                *object = value;
                Ok(())
            }
            _ => Err(PatchError::InvalidRoot),
        };
    }
    let applied = Location::of(object, path).and_then(|location| match operation {
        Operation::Add(value) => location.add(value),
        Operation::Replace(value) if location.exists() => location.set(value),
        Operation::Replace(_) => None,
        Operation::Remove => location.remove().map(drop),
    });
    applied.ok_or_else(|| PatchError::Missing(path.to_owned()))
}
