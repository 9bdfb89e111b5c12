//! JSON patch: `add`, `remove` and `replace` at a JSON pointer. A negative index counts from the end of a list.

use evenkeel_shared::json::{limits::MAX_DEPTH, parse::RESERVED, patch::Location};
use serde_json::Value;

/// What is done at a place.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    Add(Value),
    Remove,
    Replace(Value),
}

/// Why it cannot be done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    #[error("{0:?} does not start with a slash")]
    NoPointer(String),
    #[error("nothing is at {0:?}")]
    Missing(String),
    #[error("the whole can only be replaced by an object or a list")]
    Whole,
    #[error("a path may not have more than {MAX_DEPTH} parts")]
    TooDeep,
    #[error("no field may be called {RESERVED}")]
    Reserved,
}

/// Checks the syntax and the depth of a JSON pointer. The empty pointer names the whole object.
pub fn check_pointer(path: &str) -> Result<(), PatchError> {
    if !path.is_empty() && !path.starts_with('/') {
        Err(PatchError::NoPointer(path.to_owned()))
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
            _ => Err(PatchError::Whole),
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
