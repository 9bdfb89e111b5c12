//! CustomResourceDefinitions: kinds that are made while the server runs.
//!
//! - [`kind`]: the kind CustomResourceDefinition itself, its defaults and rules
//! - [`complete`]: definitions as the reference server's types would hold them
//! - [`validation`]: what is wrong with a definition; [`version`] with the parts of one version, [`schema`] with its schemas,
//!   [`structure`] with their structure, [`validations`] with their rules in CEL
//! - [`names`]: which names a definition gets, and its conditions
//! - [`serve`]: the kinds that a definition makes; [`custom`] is what they do, [`convert`] how their versions differ
//! - [`shape`]: schemas for kinds that are part of a program
//! - [`intern`]: names that live as long as the program
//! - [`controller`]: follows the definitions: names, kinds in the registry, the end of a definition

mod complete;
mod controller;
mod convert;
mod custom;
mod intern;
pub mod kind;
mod names;
mod schema;
mod serve;
mod shape;
mod structure;
mod validation;
mod validations;
mod version;

pub use controller::Definitions;
pub use kind::kind;
use serde_json::Value;
pub use shape::Schema;

pub(crate) const GROUP: &str = "apiextensions.k8s.io";
pub(crate) const VERSION: &str = "v1";
pub(crate) const PLURAL: &str = "customresourcedefinitions";
pub(crate) const KIND: &str = "CustomResourceDefinition";

/// Holds a definition until the objects of its kind are gone.
const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// The list at a pointer; empty when there is none.
fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object
        .pointer(pointer)
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        .unwrap_or_default()
}

/// The text at a pointer; empty when there is none.
fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// The texts of a list at a pointer.
fn texts<'a>(object: &'a Value, pointer: &str) -> Vec<&'a str> {
    items(object, pointer)
        .iter()
        .filter_map(Value::as_str)
        .collect()
}

/// The condition of this type in the status.
fn condition<'a>(definition: &'a Value, type_: &str) -> Option<&'a Value> {
    items(definition, "/status/conditions")
        .iter()
        .find(|condition| condition["type"] == type_)
}

/// Whether the condition of this type is True.
fn is_true(definition: &Value, type_: &str) -> bool {
    condition(definition, type_).is_some_and(|condition| condition["status"] == "True")
}
