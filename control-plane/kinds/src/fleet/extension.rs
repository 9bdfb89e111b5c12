//! Fields that Evenkeel has added to a spec whose Rust type is released, and therefore cannot take them.

use evenkeel_api::kind::Strategy;
use evenkeel_shared::{decode, field::FieldError, openapi::Shape};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::typed::Typed;
use crate::json::items;

/// The step of a path that stands for each item of a list.
pub const EACH: &str = "*";

/// The fields of one struct, as part of the object at `path`.
pub struct Extension {
    pub path: &'static [&'static str],
    pub shape: fn() -> Value,
    pub fields: &'static [&'static str],
}

impl Extension {
    /// Returns the JSON pointers of the objects that have the fields.
    fn parents(&self, object: &Value) -> Vec<String> {
        let descend = |parents: Vec<String>, step: &&str| {
            let below = |parent: String| match *step {
                EACH => (0..items(object, &parent).len())
                    .map(|index| format!("{parent}/{index}"))
                    .collect(),
                step => vec![format!("{parent}/{step}")],
            };
            parents.into_iter().flat_map(below).collect()
        };
        self.path.iter().fold(vec![String::new()], descend)
    }
}

/// Returns the schema of a kind with its extensions.
pub fn shape<T: Shape>(extensions: &[Extension]) -> Value {
    let mut shape = T::shape();
    for extension in extensions {
        let parent = (extension.path.iter()).fold(&mut shape, |shape, step| match *step {
            EACH => &mut shape["items"],
            step => &mut shape["properties"][step],
        });
        let mut added = (extension.shape)();
        for field in extension.fields {
            parent["properties"][field] = added["properties"][field].take();
        }
    }
    shape
}

/// Prunes an object with the function of its released type, and keeps the fields of the extensions.
pub fn prune(
    extensions: &[Extension],
    object: &mut Value,
    prune: impl FnOnce(&mut Value) -> Vec<String>,
) -> Vec<String> {
    let mut kept = Vec::new();
    for extension in extensions {
        for pointer in extension.parents(object) {
            let Some(parent) = object.pointer_mut(&pointer).and_then(Value::as_object_mut) else {
                continue;
            };
            let taken = extension
                .fields
                .iter()
                .filter_map(|field| parent.remove_entry(*field));
            kept.extend(
                taken
                    .filter(|(_, value)| !value.is_null())
                    .map(|entry| (pointer.clone(), entry)),
            );
        }
    }
    let dropped = prune(object);
    for (pointer, (field, value)) in kept {
        if let Some(parent) = object.pointer_mut(&pointer).and_then(Value::as_object_mut) {
            parent.insert(field, value);
        }
    }
    dropped
}

/// The strategy of a kind without a status, whose spec has the fields of `S` and those of `E`.
pub struct Extended<S, E> {
    pub released: Typed<S>,
    pub extensions: &'static [Extension],
    pub validate: fn(&E) -> Vec<FieldError>,
}

impl<S, E> Strategy for Extended<S, E>
where
    S: DeserializeOwned + Shape + Send + Sync + 'static,
    E: DeserializeOwned + 'static,
{
    fn prune(&self, object: &mut Value) -> Vec<String> {
        prune(self.extensions, object, |object| {
            self.released.prune(object)
        })
    }

    fn default(&self, object: &mut Value) {
        Strategy::default(&self.released, object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = self.released.validate(object);
        if object["spec"].is_object() {
            match decode::read::<E>(&object["spec"], "spec") {
                Ok(decoded) => errors.extend((self.validate)(&decoded.value)),
                Err(error) => errors.push(error),
            }
        }
        errors
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        self.released.warnings(new, old)
    }
}

/// Returns an error if the field at a dotted path is set to none of the `known` values.
pub fn one_of(object: &Value, path: &str, known: &[&str]) -> Option<FieldError> {
    let value = path.split('.').fold(object, |object, step| &object[step]);
    (!value.is_null() && !known.iter().any(|known| value == known))
        .then(|| FieldError::not_supported(path, value, known))
}
