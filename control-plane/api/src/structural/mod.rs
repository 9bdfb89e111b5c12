//! What the structural schema of a CustomResourceDefinition says of values: which fields they have, what is filled in,
//! what is dropped, and what is wrong with them.
//!
//! The texts of errors are those of the reference server's OpenAPI validation.
//!
//! - [`read`]: from the JSON of a schema to [`Props`]
//! - [`prune`]: dropping what no schema names
//! - [`default`]: filling in defaults
//! - [`check`]: validation, and what is let through because it did not change
//! - [`format`]: the formats of texts
//! - [`lists`]: set and map lists without duplicates
//! - [`embedded`]: objects within objects
//! - [`pattern`]: regular expressions and what is wrong with them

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

/// The types of JSON values that a schema tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JsonType {
    Object,
    Array,
    Text,
    Integer,
    Number,
    Boolean,
}

impl JsonType {
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "object" => Self::Object,
            "array" => Self::Array,
            "string" => Self::Text,
            "integer" => Self::Integer,
            "number" => Self::Number,
            "boolean" => Self::Boolean,
            _ => return None,
        })
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Object => "object",
            Self::Array => "array",
            Self::Text => "string",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Boolean => "boolean",
        }
    }
}

/// What a schema calls the type of a value.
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

/// What is said of the fields that `properties` does not name.
#[derive(Debug, Default)]
pub(crate) enum Additional {
    /// Nothing: they are unknown.
    #[default]
    Unsaid,
    /// They may be anything.
    Any,
    Schema(Box<Props>),
}

/// How the elements of a list are told apart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ListKind {
    #[default]
    Atomic,
    Set,
    /// By these fields.
    Map(Vec<String>),
}

/// One node of a schema.
#[derive(Debug, Default)]
pub(crate) struct Props {
    pub type_: Option<JsonType>,
    pub int_or_string: bool,
    pub nullable: bool,
    pub preserve: bool,
    pub embedded: bool,
    pub properties: BTreeMap<String, Props>,
    pub additional: Additional,
    pub items: Option<Box<Props>>,
    pub default: Option<Value>,
    pub list: ListKind,
    pub atomic_map: bool,
    pub checks: Option<Box<Checks>>,
    pub rules: Vec<Rule>,
    /// There are rules here or below.
    pub has_rules: bool,
    /// There are defaults here or below.
    pub has_defaults: bool,
}

/// What a value must be, beyond its type.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    pub required: Vec<String>,
    pub values: Option<Vec<Value>>,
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

/// A limit of a number.
#[derive(Clone, Debug)]
pub(crate) struct Bound {
    pub value: Number,
    /// The limit itself is beyond it.
    pub exclusive: bool,
}

impl Props {
    /// The schema of a field: what is said of it by name, else what is said of all others.
    pub fn field(&self, name: &str) -> Option<&Self> {
        self.properties.get(name).or(match &self.additional {
            Additional::Schema(schema) => Some(schema),
            _ => None,
        })
    }

    /// The schemas directly below this one.
    pub fn below(&self) -> impl Iterator<Item = &Self> {
        let additional = match &self.additional {
            Additional::Schema(schema) => Some(&**schema),
            _ => None,
        };
        let properties = self.properties.values();
        properties.chain(additional).chain(self.items.as_deref())
    }

    /// Whether null is a value here, and not absence.
    pub fn takes_null(&self) -> bool {
        self.nullable
    }
}

/// The fields that every object has, whatever its schema says of them.
pub(crate) fn is_object_field(name: &str) -> bool {
    matches!(name, "apiVersion" | "kind" | "metadata")
}

/// Appends the name of a field to a path.
pub(crate) fn push_field(path: &mut String, name: &str) -> usize {
    let length = path.len();
    if !path.is_empty() {
        path.push('.');
    }
    path.push_str(name);
    length
}

/// Appends an index to a path.
pub(crate) fn push_index(path: &mut String, index: usize) -> usize {
    use std::fmt::Write as _;
    let length = path.len();
    // Writing to a String does not fail.
    let _ = write!(path, "[{index}]");
    length
}
