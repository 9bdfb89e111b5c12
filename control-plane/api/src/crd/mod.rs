//! CustomResourceDefinitions (CRDs): kinds that are registered at run time.
//!
//! - [`kind`](mod@kind): the CustomResourceDefinition kind; `complete` sets its defaults
//! - `validation`: CRD validation, with `version` (columns, scale, selectable fields), `schema` (OpenAPI keywords),
//!   `structure` (structural schema rules) and `validations` (CEL rules)
//! - `names`: accepted names and conditions
//! - `serve`: builds the kinds of a CRD; `schemas` holds their schemas, `custom` is their strategy and `convert` their conversion
//! - `shape`: schema validation for compiled-in kinds
//! - `intern`: string interning for names
//! - `controller`: establishes, registers and finalizes CRDs

mod complete;
mod controller;
mod convert;
mod custom;
mod intern;
pub mod kind;
mod names;
mod schema;
mod schemas;
mod serve;
mod shape;
mod structure;
mod validation;
mod validations;
mod version;

pub use controller::CrdRegistrar;
pub use kind::kind;
use serde_json::Value;
pub use shape::Schema;

pub(crate) const GROUP: &str = "apiextensions.k8s.io";
pub(crate) const VERSION: &str = "v1";
pub(crate) const PLURAL: &str = "customresourcedefinitions";
pub(crate) const KIND: &str = "CustomResourceDefinition";

/// The finalizer that blocks the deletion of a CRD until its objects are deleted.
const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// Returns the list at a JSON pointer, or an empty one.
fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or_default(Vec::as_slice)
}

/// Returns the string at a JSON pointer, or an empty one.
fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Returns the strings of the list at a JSON pointer.
fn texts<'a>(object: &'a Value, pointer: &str) -> Vec<&'a str> {
    items(object, pointer)
        .iter()
        .filter_map(Value::as_str)
        .collect()
}

/// Returns the status condition of this type.
fn condition<'a>(crd: &'a Value, type_: &str) -> Option<&'a Value> {
    items(crd, "/status/conditions")
        .iter()
        .find(|condition| condition["type"] == type_)
}

/// Returns whether the condition of this type is True.
fn is_condition_true(crd: &Value, type_: &str) -> bool {
    condition(crd, type_).is_some_and(|condition| condition["status"] == "True")
}
