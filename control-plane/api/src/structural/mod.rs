//! Pruning, defaulting and validation of custom resources by the structural schema of their CRD.
//!
//! The error messages are those of kube-apiserver's OpenAPI validation.
//!
//! - [`read`]: parses a schema into [`Props`]
//! - [`prune`]: drops unknown fields
//! - [`default`]: sets defaults
//! - [`check`]: OpenAPI validation, with ratcheting
//! - [`cel`]: CEL validation rules
//! - [`format`](mod@format): string formats
//! - [`lists`]: uniqueness in set and map lists
//! - [`embedded`]: embedded resources
//! - [`pattern`]: regular expressions

pub(crate) mod cel;
pub(crate) mod check;
pub(crate) mod default;
pub(crate) mod embedded;
pub(crate) mod format;
pub(crate) mod lists;
pub(crate) mod pattern;
pub(crate) mod prune;
pub(crate) mod read;

use std::collections::BTreeMap;

use regex::Regex;
use serde_json::{Number, Value};

use self::cel::compile::Rule;

/// The values of a schema's `type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JsonType {
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
}

impl JsonType {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "object" => Self::Object,
            "array" => Self::Array,
            "string" => Self::String,
            "integer" => Self::Integer,
            "number" => Self::Number,
            "boolean" => Self::Boolean,
            _ => return None,
        })
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Object => "object",
            Self::Array => "array",
            Self::String => "string",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Boolean => "boolean",
        }
    }
}

/// Returns the OpenAPI name of a value's type.
pub(crate) fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// A schema's `additionalProperties`.
#[derive(Debug, Default)]
pub(crate) enum Additional {
    /// Not specified, so fields outside `properties` are unknown.
    #[default]
    Unspecified,
    /// Additional fields may have any value.
    Any,
    Schema(Box<Props>),
}

/// How the elements of a list are identified (`x-kubernetes-list-type`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ListKind {
    #[default]
    Atomic,
    Set,
    /// By these key fields.
    Map(Vec<String>),
}

/// One node of a schema.
#[derive(Debug, Default)]
pub(crate) struct Props {
    pub type_: Option<JsonType>,
    pub int_or_string: bool,
    pub nullable: bool,
    pub preserve_unknown_fields: bool,
    pub embedded: bool,
    pub properties: BTreeMap<String, Props>,
    pub additional: Additional,
    pub items: Option<Box<Props>>,
    pub default: Option<Value>,
    pub list: ListKind,
    pub atomic_map: bool,
    pub checks: Option<Box<ValueValidations>>,
    pub rules: Vec<Rule>,
    /// Whether this node or a descendant has CEL rules.
    pub has_rules: bool,
    /// Whether this node or a descendant has a default.
    pub has_defaults: bool,
}

/// The value validations of a schema node, beyond its type.
#[derive(Debug, Default)]
pub(crate) struct ValueValidations {
    pub required: Vec<String>,
    pub enum_values: Option<Vec<Value>>,
    pub format: Option<String>,
    pub pattern: Option<(String, Regex)>,
    pub min_length: Option<u64>,
    pub max_length: Option<u64>,
    pub minimum: Option<Bound>,
    pub maximum: Option<Bound>,
    pub multiple_of: Option<Number>,
    pub min_items: Option<u64>,
    pub max_items: Option<u64>,
    pub unique: bool,
    pub min_properties: Option<u64>,
    pub max_properties: Option<u64>,
    pub all_of: Vec<Props>,
    pub any_of: Vec<Props>,
    pub one_of: Vec<Props>,
    pub not: Option<Box<Props>>,
}

/// A `minimum` or `maximum`.
#[derive(Clone, Debug)]
pub(crate) struct Bound {
    pub value: Number,
    /// Whether the limit itself is excluded.
    pub exclusive: bool,
}

impl Props {
    /// Returns the schema of a field from `properties`, or else from `additionalProperties`.
    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        self.properties.get(name).or(match &self.additional {
            Additional::Schema(schema) => Some(schema),
            _ => None,
        })
    }

    /// Returns the direct subschemas.
    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        let additional = match &self.additional {
            Additional::Schema(schema) => Some(&**schema),
            _ => None,
        };
        let properties = self.properties.values();
        properties.chain(additional).chain(self.items.as_deref())
    }

    /// Returns whether null is a valid value here, and does not count as absent.
    pub(crate) fn is_nullable(&self) -> bool {
        self.nullable
    }
}

/// Returns whether a field is one that every resource has, whatever its schema says.
pub(crate) fn is_resource_field(name: &str) -> bool {
    matches!(name, "apiVersion" | "kind" | "metadata")
}

/// Appends a field name to a path, and returns the path's previous length.
pub(crate) fn push_field(path: &mut String, name: &str) -> usize {
    let length = path.len();
    if !path.is_empty() {
        path.push('.');
    }
    path.push_str(name);
    length
}

/// Appends an index to a path, and returns the path's previous length.
pub(crate) fn push_index(path: &mut String, index: usize) -> usize {
    use std::fmt::Write as _;
    let length = path.len();
    // Writing to a String does not fail.
    let _ = write!(path, "[{index}]");
    length
}
