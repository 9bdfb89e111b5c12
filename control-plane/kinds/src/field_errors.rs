//! Field paths and validation errors, like apimachinery's `field.Path` and `field.ErrorList`. A path is formatted only when an
//! error is reported, so building paths for a valid object allocates nothing.

use std::fmt;

use evenkeel_api::status::MAX_CAUSES_BYTES;
use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::Value;

use crate::json::{as_str, list};

/// The path of a field in an object, as a linked list that borrows its parent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FieldPath<'a> {
    /// The start of a path: a top-level field or a dotted path.
    Root(&'a str),
    /// `.name`; the name may be a dotted path.
    Field(&'a FieldPath<'a>, &'a str),
    /// `[3]`
    Index(&'a FieldPath<'a>, usize),
    /// `[key]`
    Key(&'a FieldPath<'a>, &'a str),
}

impl FieldPath<'_> {
    /// Returns the path of a child field.
    pub(crate) const fn field<'b>(&'b self, name: &'b str) -> FieldPath<'b> {
        FieldPath::Field(self, name)
    }

    /// Returns the path of a list element.
    pub(crate) const fn index(&self, index: usize) -> FieldPath<'_> {
        FieldPath::Index(self, index)
    }

    /// Returns the path of a map entry.
    pub(crate) const fn key<'b>(&'b self, key: &'b str) -> FieldPath<'b> {
        FieldPath::Key(self, key)
    }
}

impl fmt::Display for FieldPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root(name) | Self::Field(FieldPath::Root(""), name) => f.write_str(name),
            Self::Field(parent, name) => write!(f, "{parent}.{name}"),
            Self::Index(parent, index) => write!(f, "{parent}[{index}]"),
            Self::Key(parent, key) => write!(f, "{parent}[{key}]"),
        }
    }
}

/// Calls `check` with each element of a list and its path.
pub(crate) fn each<'v>(
    of: &'v Value,
    at: FieldPath<'_>,
    mut check: impl FnMut(&'v Value, FieldPath<'_>),
) {
    for (index, item) in list(of).iter().enumerate() {
        check(item, at.index(index));
    }
}

/// A list of field errors, worded as kube-apiserver words them.
#[derive(Debug, Default)]
pub(crate) struct FieldErrors {
    /// Capped at the size that a Status reports, because some checks produce output that is quadratic in the input.
    errors: Vec<FieldError>,
    bytes: usize,
    count: usize,
}

impl FieldErrors {
    fn push(&mut self, error: FieldError) {
        self.count += 1;
        if self.bytes < MAX_CAUSES_BYTES {
            self.bytes += error.path.len() + error.message.len();
            self.errors.push(error);
        }
    }

    /// Returns the retained errors.
    pub(crate) fn into_vec(self) -> Vec<FieldError> {
        self.errors
    }

    /// Returns the number of errors so far, including those over the cap.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn required(&mut self, at: FieldPath<'_>, why: &str) {
        self.push(FieldError::required(at.to_string(), why));
    }

    pub(crate) fn invalid(&mut self, at: FieldPath<'_>, value: impl Into<Value>, why: &str) {
        let error = FieldError::invalid(at.to_string(), &value.into(), why);
        self.push(error);
    }

    /// Adds an Invalid error that prints `shown` instead of the value's JSON.
    pub(crate) fn invalid_as(&mut self, at: FieldPath<'_>, shown: &str, why: &str) {
        let mut error = FieldError::invalid(at.to_string(), &Value::Null, why);
        error.message = format!("Invalid value: {shown}");
        if !why.is_empty() {
            error.message = format!("{}: {why}", error.message);
        }
        self.push(error);
    }

    /// Adds an Invalid error that omits the value.
    pub(crate) fn invalid_omitted(&mut self, at: FieldPath<'_>, why: &str) {
        let mut error = FieldError::invalid(at.to_string(), &Value::Null, why);
        error.message = format!("Invalid value: {why}");
        self.push(error);
    }

    pub(crate) fn not_supported(
        &mut self,
        at: FieldPath<'_>,
        value: impl Into<Value>,
        known: &[&str],
    ) {
        let error = FieldError::not_supported(at.to_string(), &value.into(), known);
        self.push(error);
    }

    /// Adds an Unsupported error that prints `shown` verbatim as the value.
    pub(crate) fn not_supported_as(&mut self, at: FieldPath<'_>, shown: &str, known: &[&str]) {
        let mut error = FieldError::not_supported(at.to_string(), &Value::Null, known);
        error.message = error.message.replacen("null", shown, 1);
        self.push(error);
    }

    pub(crate) fn forbidden(&mut self, at: FieldPath<'_>, why: &str) {
        self.push(FieldError::forbidden(at.to_string(), why));
    }

    pub(crate) fn duplicate(&mut self, at: FieldPath<'_>, value: impl Into<Value>) {
        let error = FieldError::duplicate(at.to_string(), &value.into());
        self.push(error);
    }

    /// Adds a Duplicate error that prints `shown` verbatim as the value.
    pub(crate) fn duplicate_as(&mut self, at: FieldPath<'_>, shown: &str) {
        let mut error = FieldError::duplicate(at.to_string(), &Value::Null);
        error.message = format!("Duplicate value: {shown}");
        self.push(error);
    }

    pub(crate) fn not_found(&mut self, at: FieldPath<'_>, value: impl Into<Value>) {
        let error = FieldError::not_found(at.to_string(), &value.into());
        self.push(error);
    }

    /// Adds a NotFound error with a detail message.
    pub(crate) fn not_found_as(&mut self, at: FieldPath<'_>, value: impl Into<Value>, why: &str) {
        let mut error = FieldError::not_found(at.to_string(), &value.into());
        error.message = format!("{}: {why}", error.message);
        self.push(error);
    }

    pub(crate) fn too_long(&mut self, at: FieldPath<'_>, max: usize) {
        self.push(FieldError::too_long(at.to_string(), max));
    }

    pub(crate) fn too_many(&mut self, at: FieldPath<'_>, count: usize, max: usize) {
        let error = FieldError::too_many(at.to_string(), count, max);
        self.push(error);
    }
}

/// Checks that many fields share.
impl FieldErrors {
    /// Adds one Invalid error for each message of a name validator.
    pub(crate) fn invalid_each(&mut self, at: FieldPath<'_>, text: &str, messages: Vec<String>) {
        for why in messages {
            self.invalid(at, text, &why);
        }
    }

    pub(crate) fn subdomain(&mut self, at: FieldPath<'_>, name: &str) {
        self.invalid_each(at, name, names::subdomain(name));
    }

    pub(crate) fn dns_label(&mut self, at: FieldPath<'_>, name: &str) {
        self.invalid_each(at, name, names::dns_label(name));
    }

    pub(crate) fn qualified_name(&mut self, at: FieldPath<'_>, name: &str) {
        self.invalid_each(at, name, names::qualified_name(name));
    }

    /// Requires each of `fields` to be a non-empty string or list.
    pub(crate) fn require_fields(&mut self, object: &Value, at: FieldPath<'_>, fields: &[&str]) {
        for field in fields {
            let value = &object[*field];
            if as_str(value).is_empty() && list(value).is_empty() {
                self.required(at.field(field), "");
            }
        }
    }

    /// Rejects a negative number. An absent value passes.
    pub(crate) fn not_negative(&mut self, at: FieldPath<'_>, value: &Value) {
        if value.as_i64().is_some_and(|value| value < 0) {
            let why = "must be greater than or equal to 0";
            self.invalid(at, value.clone(), why);
        }
    }

    /// Rejects a negative number in any of `fields`.
    pub(crate) fn none_negative(&mut self, object: &Value, at: FieldPath<'_>, fields: &[&str]) {
        for field in fields {
            self.not_negative(at.field(field), &object[*field]);
        }
    }

    /// Rejects a string that is not in `known`. An absent value passes.
    pub(crate) fn one_of(&mut self, at: FieldPath<'_>, value: &Value, known: &[&str]) {
        if value.as_str().is_some_and(|word| !known.contains(&word)) {
            self.not_supported(at, value.clone(), known);
        }
    }

    /// Requires a string that is in `known`.
    pub(crate) fn required_one_of(&mut self, at: FieldPath<'_>, value: &Value, known: &[&str]) {
        if as_str(value).is_empty() {
            self.required(at, "");
        } else {
            self.one_of(at, value, known);
        }
    }

    /// Rejects a number outside the inclusive range. An absent value passes.
    pub(crate) fn in_range(&mut self, at: FieldPath<'_>, value: &Value, min: i64, max: i64) {
        if let Some(number) = value.as_i64()
            && !(min..=max).contains(&number)
        {
            let why = format!("must be between {min} and {max}, inclusive");
            self.invalid(at, number, &why);
        }
    }

    /// Validates a port number or name. An absent port counts as 0.
    pub(crate) fn port(&mut self, at: FieldPath<'_>, port: &Value) {
        match port.as_str() {
            Some(name) => self.port_name(at, name),
            None => self.in_range(at, &port.as_i64().unwrap_or_default().into(), 1, 65535),
        }
    }

    pub(crate) fn port_name(&mut self, at: FieldPath<'_>, name: &str) {
        self.invalid_each(at, name, names::port_name(name));
    }

    /// Validates a domain-prefixed path such as `acme.io/foo`.
    pub(crate) fn domain_path(&mut self, at: FieldPath<'_>, text: &str) {
        if text.is_empty() {
            self.required(at, "");
            return;
        }
        let parts = text.split_once('/');
        let Some((domain, path)) =
            parts.filter(|(domain, path)| !domain.is_empty() && !path.is_empty())
        else {
            let why = "must be a domain-prefixed path (such as \"acme.io/foo\")";
            self.invalid(at, text, why);
            return;
        };
        self.subdomain(at, domain);
        let is_known =
            |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte);
        if !path.bytes().all(is_known) {
            let why =
                r"Invalid path (regex used for validation is '[A-Za-z0-9/\-._~%!$&'()*+,;=:]+')";
            self.invalid(at, path, why);
        }
    }

    /// Validates label keys and values. All errors are reported at the path of the map.
    pub(crate) fn labels(&mut self, at: FieldPath<'_>, labels: &Value) {
        for (key, value) in labels.as_object().into_iter().flatten() {
            let value = as_str(value);
            self.qualified_name(at, key);
            self.invalid_each(at, value, names::label_value(value));
        }
    }

    /// Validates a label selector.
    pub(crate) fn selector(&mut self, at: FieldPath<'_>, selector: &Value) {
        self.labels(at.field("matchLabels"), &selector["matchLabels"]);
        let expressions = at.field("matchExpressions");
        each(&selector["matchExpressions"], expressions, |part, at| {
            let (values, field_path) = (&part["values"], at.field("values"));
            match as_str(&part["operator"]) {
                "In" | "NotIn" if list(values).is_empty() => {
                    let why = "must be specified when `operator` is 'In' or 'NotIn'";
                    self.required(field_path, why);
                }
                "Exists" | "DoesNotExist" if !list(values).is_empty() => {
                    let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                    self.forbidden(field_path, why);
                }
                "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
                other => {
                    self.invalid(at.field("operator"), other, "not a valid selector operator");
                }
            }
            self.qualified_name(at.field("key"), as_str(&part["key"]));
            each(values, field_path, |value, at| {
                self.invalid_each(at, as_str(value), names::label_value(as_str(value)));
            });
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn texts(check: impl FnOnce(&mut FieldErrors)) -> Vec<String> {
        let mut errors = FieldErrors::default();
        check(&mut errors);
        errors.into_vec().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn paths_are_formatted_like_kube_apiserver() {
        let root = FieldPath::Root("");
        let spec = root.field("spec");
        let ports = spec.field("ports");
        let port = ports.index(2);
        assert_eq!(port.field("name").to_string(), "spec.ports[2].name");
        assert_eq!(spec.key("a.b/c").to_string(), "spec[a.b/c]");
    }

    #[test]
    fn selectors_are_checked_in_every_part() {
        let selector = json!({"matchLabels": {"a b": "c"}, "matchExpressions": [
            {"key": "x", "operator": "In"}, {"key": "x", "operator": "Exists", "values": ["v"]},
            {"key": "x", "operator": "Near"}, {"key": "x", "operator": "In", "values": ["-"]},
        ]});
        let found = texts(|errors| errors.selector(FieldPath::Root("s"), &selector));
        assert_eq!(found.len(), 5, "{found:#?}");
        assert!(found[4].starts_with("s.matchExpressions[3].values[0]: Invalid value"));
    }

    #[test]
    fn errors_over_the_cap_are_counted_but_not_retained() {
        let (mut errors, why) = (FieldErrors::default(), "x".repeat(MAX_CAUSES_BYTES / 4));
        for _ in 0..100 {
            errors.forbidden(FieldPath::Root("spec"), &why);
        }
        assert_eq!((errors.count(), errors.into_vec().len()), (100, 4));
    }
}
