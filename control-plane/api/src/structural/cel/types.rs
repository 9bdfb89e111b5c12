//! CEL types, and their derivation from structural schemas.

use std::fmt;

use crate::structural::{Additional, JsonType, Props};

/// The static type of an expression.
#[derive(Clone, Debug)]
pub(super) enum Type<'p> {
    /// A type that is known only at run time.
    Dyn,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Null,
    Timestamp,
    Duration,
    /// The type of a type, such as the value `int`.
    Name,
    List(Box<Type<'p>>),
    /// A map with string keys.
    Map(Box<Type<'p>>),
    /// An object with the properties of a schema.
    Object(&'p Props, Root),
    Optional(Box<Type<'p>>),
    /// `kubernetes.Quantity` and the like.
    Named(&'static str),
}

/// Whether an object is a resource, and so has `apiVersion`, `kind` and `metadata`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Root {
    Yes,
    No,
}

impl<'p> Type<'p> {
    /// Returns the CEL type of a schema's values.
    pub(super) fn of(props: &'p Props, root: Root) -> Self {
        if props.int_or_string {
            return Self::Dyn;
        }
        let format = props
            .checks
            .as_ref()
            .and_then(|checks| checks.format.as_deref());
        match props.type_ {
            Some(JsonType::Boolean) => Self::Bool,
            Some(JsonType::Integer) => Self::Int,
            Some(JsonType::Number) => Self::Double,
            Some(JsonType::String) => match format {
                Some("date" | "date-time" | "datetime") => Self::Timestamp,
                Some("duration") => Self::Duration,
                Some("byte") => Self::Bytes,
                _ => Self::String,
            },
            Some(JsonType::Array) => match &props.items {
                Some(items) => Self::List(Box::new(Self::of(items, Root::No))),
                None => Self::List(Box::new(Self::Dyn)),
            },
            Some(JsonType::Object) => match &props.additional {
                Additional::Schema(values) => Self::Map(Box::new(Self::of(values, Root::No))),
                Additional::Any => Self::Map(Box::new(Self::Dyn)),
                Additional::Unspecified => {
                    let root = if props.embedded { Root::Yes } else { root };
                    Self::Object(props, root)
                }
            },
            None => Self::Dyn,
        }
    }

    /// Returns the type of a field, or `None` if the object has no such field.
    pub(super) fn field(&self, name: &str) -> Option<Self> {
        match self {
            Self::Map(values) => Some((**values).clone()),
            Self::Object(props, root) => {
                let found = props
                    .properties
                    .iter()
                    .find(|(property, _)| is_name_of(property, name));
                let implicit = || match name {
                    "apiVersion" | "kind" if *root == Root::Yes => Some(Self::String),
                    "metadata" if *root == Root::Yes => Some(Self::Map(Box::new(Self::String))),
                    _ => None,
                };
                match (implicit(), found) {
                    (Some(implicit), _) => Some(implicit),
                    (None, found) => found.map(|(_, props)| Self::of(props, Root::No)),
                }
            }
            _ => Some(Self::Dyn),
        }
    }

    /// Returns whether one value can have both types.
    pub(crate) fn is_compatible(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Dyn, _)
            | (_, Self::Dyn)
            | (Self::Object(..), Self::Object(..) | Self::Map(_) | Self::Null)
            | (Self::Map(_) | Self::Null, Self::Object(..)) => true,
            (Self::List(a), Self::List(b))
            | (Self::Map(a), Self::Map(b))
            | (Self::Optional(a), Self::Optional(b)) => a.is_compatible(b),
            (Self::Named(a), Self::Named(b)) => a == b,
            (a, b) => std::mem::discriminant(a) == std::mem::discriminant(b),
        }
    }

    pub(super) fn is_number(&self) -> bool {
        matches!(self, Self::Int | Self::Uint | Self::Double)
    }
}

impl fmt::Display for Type<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Dyn => "dyn",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Null => "null",
            Self::Timestamp => "google.protobuf.Timestamp",
            Self::Duration => "google.protobuf.Duration",
            Self::Name => "type",
            Self::Object(..) => "object",
            Self::Named(name) => name,
            Self::List(of) => return write!(f, "list({of})"),
            Self::Map(of) => return write!(f, "map(string, {of})"),
            Self::Optional(of) => return write!(f, "optional_type({of})"),
        })
    }
}

/// CEL's reserved words.
pub const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Returns whether CEL can select a property by a name. A reserved word may also be written as it is.
pub(super) fn is_name_of(property: &str, name: &str) -> bool {
    (property == name && RESERVED.contains(&property)) || escape(property).as_deref() == Some(name)
}

/// Returns the escaped name of a property in CEL, or `None` if the property is not accessible there.
pub(super) fn escape(property: &str) -> Option<String> {
    if RESERVED.contains(&property) {
        return Some(format!("__{property}__"));
    }
    let mut characters = property.chars();
    let first = characters.next()?;
    if !(first.is_ascii_alphabetic() || "_.-/".contains(first))
        || !characters.all(|c| c.is_ascii_alphanumeric() || "_.-/".contains(c))
    {
        return None;
    }
    Some(
        property
            .replace("__", "__underscores__")
            .replace('.', "__dot__")
            .replace('-', "__dash__")
            .replace('/', "__slash__"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn property_names_are_escaped() {
        let table = [
            ("size", Some("size")),
            ("a-b.c/d", Some("a__dash__b__dot__c__slash__d")),
            ("a__b", Some("a__underscores__b")),
            ("namespace", Some("__namespace__")),
            ("5a", None),
            ("a$", None),
        ];
        for (property, want) in table {
            assert_eq!(escape(property).as_deref(), want, "{property}");
        }
    }
}
