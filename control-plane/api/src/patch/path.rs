//! The path elements of fieldsV1.

use std::{cmp::Ordering, fmt};

use evenkeel_shared::json::parse::untrusted;
use serde_json::{Number, Value};

/// One element of a field path.
#[derive(Clone, Debug)]
pub(crate) enum PathElement {
    /// `f:name`: a field, or a key of a map.
    Field(Box<str>),
    /// `k:{"name":"a"}`: an element of a list, by its key fields, sorted by name.
    Key(Box<[(Box<str>, Value)]>),
    /// `v:"a"`: a member of a set.
    Value(Value),
    /// `i:0`: an element of a list, by its index.
    Index(i64),
}

impl PathElement {
    fn rank(&self) -> u8 {
        match self {
            Self::Field(_) => 0,
            Self::Key(_) => 1,
            Self::Value(_) => 2,
            Self::Index(_) => 3,
        }
    }

    /// Parses a key of a fieldsV1 object. Returns `None` if it is invalid.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (form, rest) = text.split_at_checked(2)?;
        match form {
            "f:" => Some(Self::Field(rest.into())),
            "v:" => untrusted(rest).ok().map(Self::Value),
            "i:" => rest.parse().ok().map(Self::Index),
            "k:" => {
                let Ok(Value::Object(fields)) = untrusted(rest) else {
                    return None;
                };
                let mut fields = fields
                    .into_iter()
                    .map(|(name, value)| (name.into_boxed_str(), value))
                    .collect::<Vec<_>>();
                fields.sort_by(|(a, _), (b, _)| a.cmp(b));
                Some(Self::Key(fields.into()))
            }
            _ => None,
        }
    }

    /// Returns the element as a key of a fieldsV1 object.
    pub(crate) fn to_key(&self) -> String {
        match self {
            Self::Field(name) => {
                let mut text = String::with_capacity(name.len() + 2);
                text.push_str("f:");
                text.push_str(name);
                text
            }
            Self::Value(value) => format!("v:{value}"),
            Self::Index(index) => format!("i:{index}"),
            Self::Key(fields) => {
                let mut text = String::with_capacity(64);
                text.push_str("k:{");
                for (index, (name, value)) in fields.iter().enumerate() {
                    if index > 0 {
                        text.push(',');
                    }
                    push_quoted(&mut text, name);
                    text.push(':');
                    match value {
                        Value::String(value) => push_quoted(&mut text, value),
                        value => text.push_str(&value.to_string()),
                    }
                }
                text.push('}');
                text
            }
        }
    }
}

/// Appends a JSON string.
fn push_quoted(text: &mut String, value: &str) {
    text.push('"');
    push_escaped(text, value);
    text.push('"');
}

/// Appends a JSON string without its quotes.
pub(super) fn push_escaped(text: &mut String, mut value: &str) {
    let is_special = |byte: u8| byte < 0x20 || byte == b'"' || byte == b'\\';
    while let Some(at) = value.bytes().position(is_special) {
        text.push_str(&value[..at]);
        match &value[at..=at] {
            "\"" => text.push_str("\\\""),
            rare => text.push_str(Value::from(rare).to_string().trim_matches('"')),
        }
        value = &value[at + 1..];
    }
    text.push_str(value);
}

/// Formats the element as conflict messages print it: `.spec`, `[name="a"]`, `[="v"]`, `[3]`.
impl fmt::Display for PathElement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(f, ".{name}"),
            Self::Value(value) => write!(f, "[={value}]"),
            Self::Index(index) => write!(f, "[{index}]"),
            Self::Key(fields) => {
                for (index, (name, value)) in fields.iter().enumerate() {
                    let separator = if index == 0 { '[' } else { ',' };
                    write!(f, "{separator}{name}={value}")?;
                }
                f.write_str("]")
            }
        }
    }
}

impl Ord for PathElement {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Field(a), Self::Field(b)) => a.cmp(b),
            (Self::Value(a), Self::Value(b)) => compare(a, b),
            (Self::Index(a), Self::Index(b)) => a.cmp(b),
            (Self::Key(a), Self::Key(b)) => a
                .iter()
                .zip(b)
                .map(|((a_name, a), (b_name, b))| a_name.cmp(b_name).then_with(|| compare(a, b)))
                .find(|order| order.is_ne())
                .unwrap_or_else(|| a.len().cmp(&b.len())),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for PathElement {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for PathElement {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for PathElement {}

/// The identity of a list element, borrowed from the element.
#[derive(Clone, Debug)]
pub(crate) enum ElementRef<'a> {
    /// The borrowed form of [`PathElement::Key`].
    Key(Vec<(&'a str, &'a Value)>),
    /// The borrowed form of [`PathElement::Value`].
    Value(&'a Value),
}

impl ElementRef<'_> {
    pub(crate) fn to_owned(&self) -> PathElement {
        match self {
            Self::Key(fields) => PathElement::Key(
                fields
                    .iter()
                    .map(|(name, value)| ((*name).into(), (*value).clone()))
                    .collect(),
            ),
            Self::Value(value) => PathElement::Value((*value).clone()),
        }
    }
}

impl Ord for ElementRef<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Key(a), Self::Key(b)) => a
                .iter()
                .zip(b)
                .map(|((a_name, a), (b_name, b))| a_name.cmp(b_name).then_with(|| compare(a, b)))
                .find(|order| order.is_ne())
                .unwrap_or_else(|| a.len().cmp(&b.len())),
            (Self::Value(a), Self::Value(b)) => compare(a, b),
            (Self::Key(_), Self::Value(_)) => Ordering::Less,
            (Self::Value(_), Self::Key(_)) => Ordering::Greater,
        }
    }
}

impl PartialOrd for ElementRef<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ElementRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ElementRef<'_> {}

fn rank(value: &Value) -> u8 {
    match value {
        Value::Number(_) => 0,
        Value::String(_) => 1,
        Value::Bool(_) => 2,
        Value::Array(_) => 3,
        Value::Object(_) => 4,
        Value::Null => 5,
    }
}

fn compare_numbers(a: &Number, b: &Number) -> Ordering {
    if let (Some(a), Some(b)) = (a.as_i64(), b.as_i64()) {
        return a.cmp(&b);
    }
    if let (Some(a), Some(b)) = (a.as_u64(), b.as_u64()) {
        return a.cmp(&b);
    }
    let float = |number: &Number| number.as_f64().unwrap_or(f64::MAX);
    float(a).total_cmp(&float(b))
}

/// Compares JSON values in a total order in which 1 and 1.0 are equal.
pub(crate) fn compare(a: &Value, b: &Value) -> Ordering {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => compare_numbers(a, b),
        (Value::String(a), Value::String(b)) => a.cmp(b),
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Array(a), Value::Array(b)) => a
            .iter()
            .zip(b)
            .map(|(a, b)| compare(a, b))
            .find(|order| order.is_ne())
            .unwrap_or_else(|| a.len().cmp(&b.len())),
        (Value::Object(a), Value::Object(b)) => {
            // Objects iterate in the order of their keys.
            a.iter()
                .zip(b)
                .map(|((a_name, a), (b_name, b))| a_name.cmp(b_name).then_with(|| compare(a, b)))
                .find(|order| order.is_ne())
                .unwrap_or_else(|| a.len().cmp(&b.len()))
        }
        _ => rank(a).cmp(&rank(b)),
    }
}

/// Returns whether two JSON values are equal, where 1 equals 1.0.
pub(crate) fn equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::String(a), Value::String(b)) => a == b,
        _ => compare(a, b).is_eq(),
    }
}
