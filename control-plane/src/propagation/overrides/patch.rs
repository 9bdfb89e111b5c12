//! JSON patch: `add`, `remove` and `replace` at a JSON pointer. A negative index counts from the end of a list.

use evenkeel_api::object::{bounds::MAX_DEPTH, parse::RESERVED};
use serde_json::{Map, Value};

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

/// The parts of a JSON pointer; none for the whole object.
pub fn parts(path: &str) -> Result<Vec<String>, PatchError> {
    if path.is_empty() {
        return Ok(Vec::new());
    }
    let Some(rest) = path.strip_prefix('/') else {
        return Err(PatchError::NoPointer(path.to_owned()));
    };
    if path.matches('/').count() > MAX_DEPTH {
        return Err(PatchError::TooDeep);
    }
    if path.ends_with(RESERVED) {
        return Err(PatchError::Reserved);
    }
    let unescaped = |part: &str| part.replace("~1", "/").replace("~0", "~");
    Ok(rest.split('/').map(unescaped).collect())
}

/// Carries out one operation.
pub fn apply(object: &mut Value, path: &str, operation: Operation) -> Result<(), PatchError> {
    let parts = parts(path)?;
    let Some((last, parents)) = parts.split_last() else {
        return match operation {
            Operation::Add(value) | Operation::Replace(value)
                if value.is_object() || value.is_array() =>
            {
                *object = value;
                Ok(())
            }
            _ => Err(PatchError::Whole),
        };
    };
    let missing = || PatchError::Missing(path.to_owned());
    let mut at = object;
    for part in parents {
        at = child(at, part).ok_or_else(missing)?;
    }
    match at {
        Value::Object(map) => in_map(map, last, operation),
        Value::Array(list) => in_list(list, last, operation),
        _ => None,
    }
    .ok_or_else(missing)
}

fn child<'a>(value: &'a mut Value, part: &str) -> Option<&'a mut Value> {
    match value {
        Value::Object(map) => map.get_mut(part),
        Value::Array(list) => {
            let at = index(part, list.len())?;
            list.get_mut(at)
        }
        _ => None,
    }
}

fn in_map(map: &mut Map<String, Value>, key: &str, operation: Operation) -> Option<()> {
    match operation {
        Operation::Add(value) => {
            map.insert(key.to_owned(), value);
            Some(())
        }
        Operation::Replace(value) => {
            *map.get_mut(key)? = value;
            Some(())
        }
        Operation::Remove => map.remove(key).map(drop),
    }
}

fn in_list(list: &mut Vec<Value>, part: &str, operation: Operation) -> Option<()> {
    match operation {
        Operation::Add(value) if part == "-" => list.push(value),
        Operation::Add(value) => list.insert(index(part, list.len() + 1)?, value),
        Operation::Replace(value) => {
            let at = index(part, list.len())?;
            *list.get_mut(at)? = value;
        }
        Operation::Remove => {
            let at = index(part, list.len())?;
            list.remove(at);
        }
    }
    Some(())
}

/// A place among so many.
fn index(part: &str, count: usize) -> Option<usize> {
    let at: i64 = part.parse().ok()?;
    let at = if at < 0 {
        at.checked_add(i64::try_from(count).ok()?)?
    } else {
        at
    };
    usize::try_from(at).ok().filter(|&at| at < count)
}
