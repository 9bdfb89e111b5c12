//! Field validation errors with the types and messages of Kubernetes' `field.Error`.

use std::fmt;

/// The type of a field error. `as_str` returns the `reason` of a Status cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FieldErrorKind {
    Required,
    Invalid,
    NotSupported,
    Duplicate,
    Forbidden,
    TooLong,
    TooMany,
    NotFound,
    TypeInvalid,
}

impl FieldErrorKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Required => "FieldValueRequired",
            Self::Invalid => "FieldValueInvalid",
            Self::NotSupported => "FieldValueNotSupported",
            Self::Duplicate => "FieldValueDuplicate",
            Self::Forbidden => "FieldValueForbidden",
            Self::TooLong => "FieldValueTooLong",
            Self::TooMany => "FieldValueTooMany",
            Self::NotFound => "FieldValueNotFound",
            Self::TypeInvalid => "FieldValueTypeInvalid",
        }
    }
}

/// A validation error at one field path, such as `spec.placement.spreadConstraints[0].maxGroups`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    pub kind: FieldErrorKind,
    pub path: String,
    /// The full message of the Status cause, including the error type: `Invalid value: "x": must be …`.
    pub message: String,
}

impl FieldError {
    fn new(kind: FieldErrorKind, path: impl Into<String>, message: String) -> Self {
        Self {
            kind,
            path: path.into(),
            message,
        }
    }

    fn with_detail(
        kind: FieldErrorKind,
        path: impl Into<String>,
        head: String,
        detail: &str,
    ) -> Self {
        let message = if detail.is_empty() {
            head
        } else {
            format!("{head}: {detail}")
        };
        Self::new(kind, path, message)
    }

    pub fn required(path: impl Into<String>, detail: &str) -> Self {
        Self::with_detail(
            FieldErrorKind::Required,
            path,
            "Required value".into(),
            detail,
        )
    }

    /// Builds an "Invalid value" error. `value` is printed as JSON. Inside lists and objects, `<`, `>` and `&` are escaped,
    /// as kube-apiserver does.
    pub fn invalid(path: impl Into<String>, value: &serde_json::Value, detail: &str) -> Self {
        Self::with_detail(
            FieldErrorKind::Invalid,
            path,
            format!("Invalid value: {}", format_value(value)),
            detail,
        )
    }

    pub fn not_supported(
        path: impl Into<String>,
        value: &serde_json::Value,
        supported: &[&str],
    ) -> Self {
        let supported = supported
            .iter()
            .map(|s| format!("{s:?}"))
            .collect::<Vec<_>>()
            .join(", ");
        Self::with_detail(
            FieldErrorKind::NotSupported,
            path,
            format!("Unsupported value: {}", format_value(value)),
            &format!("supported values: {supported}"),
        )
    }

    pub fn duplicate(path: impl Into<String>, value: &serde_json::Value) -> Self {
        Self::new(
            FieldErrorKind::Duplicate,
            path,
            format!("Duplicate value: {}", format_value(value)),
        )
    }

    pub fn forbidden(path: impl Into<String>, detail: &str) -> Self {
        Self::with_detail(FieldErrorKind::Forbidden, path, "Forbidden".into(), detail)
    }

    pub fn too_long(path: impl Into<String>, max_bytes: usize) -> Self {
        Self::new(
            FieldErrorKind::TooLong,
            path,
            format!("Too long: may not be more than {max_bytes} bytes"),
        )
    }

    pub fn too_many(path: impl Into<String>, actual: usize, max: usize) -> Self {
        Self::new(
            FieldErrorKind::TooMany,
            path,
            format!(
                "Too many: {actual}: must have at most {max} item{}",
                if max == 1 { "" } else { "s" }
            ),
        )
    }

    pub fn not_found(path: impl Into<String>, value: &serde_json::Value) -> Self {
        Self::new(
            FieldErrorKind::NotFound,
            path,
            format!("Not found: {}", format_value(value)),
        )
    }

    pub fn type_invalid(path: impl Into<String>, value: &serde_json::Value, detail: &str) -> Self {
        Self::with_detail(
            FieldErrorKind::TypeInvalid,
            path,
            format!("Invalid value: {}", format_value(value)),
            detail,
        )
    }
}

fn format_value(value: &serde_json::Value) -> String {
    let text = value.to_string();
    if value.is_string() {
        text
    } else {
        escape_html(&text)
    }
}

/// Escapes `<`, `>` and `&` in JSON text, as Go's `encoding/json` does.
pub fn escape_html(json: &str) -> String {
    json.replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.message)
    }
}
