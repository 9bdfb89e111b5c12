//! Field paths and validation errors, like apimachinery's `field.Path` and `field.ErrorList`. A path is formatted only when an
//! error is reported, so building paths for a valid object allocates nothing.

use std::fmt;

use evenkeel_api::status::MAX_TOLD;
use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::Value;

use crate::json::{list, word};

/// The path of a field in an object, as a linked list that borrows its parent.
#[derive(Clone, Copy, Debug)]
pub enum Place<'a> {
    /// The start of a path: a top-level field or a dotted path.
    Root(&'a str),
    /// `.name`; the name may be a dotted path.
    Field(&'a Place<'a>, &'a str),
    /// `[3]`
    Index(&'a Place<'a>, usize),
    /// `[key]`
    Key(&'a Place<'a>, &'a str),
}

impl Place<'_> {
    /// Returns the path of a child field.
    pub const fn field<'b>(&'b self, name: &'b str) -> Place<'b> {
        Place::Field(self, name)
    }

    /// Returns the path of a list element.
    pub const fn index(&self, index: usize) -> Place<'_> {
        Place::Index(self, index)
    }

    /// Returns the path of a map entry.
    pub const fn key<'b>(&'b self, key: &'b str) -> Place<'b> {
        Place::Key(self, key)
    }
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root(name) | Self::Field(Place::Root(""), name) => f.write_str(name),
            Self::Field(holder, name) => write!(f, "{holder}.{name}"),
            Self::Index(holder, index) => write!(f, "{holder}[{index}]"),
            Self::Key(holder, key) => write!(f, "{holder}[{key}]"),
        }
    }
}

/// Calls `check` with each element of a list and its path.
pub fn each<'v>(of: &'v Value, at: Place<'_>, mut check: impl FnMut(&'v Value, Place<'_>)) {
    for (index, item) in list(of).iter().enumerate() {
        check(item, at.index(index));
    }
}

/// A list of field errors, worded as kube-apiserver words them.
#[derive(Debug, Default)]
pub struct Faults {
    /// Capped at the size that a Status reports, because some checks produce output that is quadratic in the input.
    kept: Vec<FieldError>,
    bytes: usize,
    count: usize,
}

impl Faults {
    fn push(&mut self, error: FieldError) {
        self.count += 1;
        if self.bytes < MAX_TOLD {
            self.bytes += error.path.len() + error.message.len();
            self.kept.push(error);
        }
    }

    /// Returns the retained errors.
    pub fn found(self) -> Vec<FieldError> {
        self.kept
    }

    /// Returns the number of errors so far, including those over the cap.
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn required(&mut self, at: Place<'_>, why: &str) {
        self.push(FieldError::required(at.to_string(), why));
    }

    pub fn invalid(&mut self, at: Place<'_>, value: impl Into<Value>, why: &str) {
        let error = FieldError::invalid(at.to_string(), &value.into(), why);
        self.push(error);
    }

    /// Adds an Invalid error that prints `shown` instead of the value's JSON, as kube-apiserver does for its Go types.
    pub fn invalid_as(&mut self, at: Place<'_>, shown: &str, why: &str) {
        let mut error = FieldError::invalid(at.to_string(), &Value::Null, why);
        error.message = format!("Invalid value: {shown}");
        if !why.is_empty() {
            error.message = format!("{}: {why}", error.message);
        }
        self.push(error);
    }

    /// Adds an Invalid error for a label selector, printing `matchLabels` before `matchExpressions`.
    pub fn invalid_selector(&mut self, at: Place<'_>, selector: &Value, why: &str) {
        let parts = ["matchLabels", "matchExpressions"].map(|part| (part, &selector[part]));
        let parts = parts.iter().filter(|(_, value)| !value.is_null());
        let parts = parts.map(|(part, value)| format!("\"{part}\":{value}"));
        let shown = format!("{{{}}}", parts.collect::<Vec<_>>().join(","));
        self.invalid_as(at, &shown, why);
    }

    /// Adds an Invalid error that omits the value.
    pub fn wrong(&mut self, at: Place<'_>, why: &str) {
        let mut error = FieldError::invalid(at.to_string(), &Value::Null, why);
        error.message = format!("Invalid value: {why}");
        self.push(error);
    }

    pub fn not_supported(&mut self, at: Place<'_>, value: impl Into<Value>, known: &[&str]) {
        let error = FieldError::not_supported(at.to_string(), &value.into(), known);
        self.push(error);
    }

    /// Adds an Unsupported error that prints `shown` verbatim as the value.
    pub fn not_supported_as(&mut self, at: Place<'_>, shown: &str, known: &[&str]) {
        let mut error = FieldError::not_supported(at.to_string(), &Value::Null, known);
        error.message = error.message.replacen("null", shown, 1);
        self.push(error);
    }

    pub fn forbidden(&mut self, at: Place<'_>, why: &str) {
        self.push(FieldError::forbidden(at.to_string(), why));
    }

    pub fn duplicate(&mut self, at: Place<'_>, value: impl Into<Value>) {
        let error = FieldError::duplicate(at.to_string(), &value.into());
        self.push(error);
    }

    /// Adds a Duplicate error that prints `shown` verbatim as the value.
    pub fn duplicate_as(&mut self, at: Place<'_>, shown: &str) {
        let mut error = FieldError::duplicate(at.to_string(), &Value::Null);
        error.message = format!("Duplicate value: {shown}");
        self.push(error);
    }

    pub fn not_found(&mut self, at: Place<'_>, value: impl Into<Value>) {
        let error = FieldError::not_found(at.to_string(), &value.into());
        self.push(error);
    }

    /// Adds a NotFound error with a detail message.
    pub fn not_found_as(&mut self, at: Place<'_>, value: impl Into<Value>, why: &str) {
        let mut error = FieldError::not_found(at.to_string(), &value.into());
        error.message = format!("{}: {why}", error.message);
        self.push(error);
    }

    pub fn too_long(&mut self, at: Place<'_>, most: usize) {
        self.push(FieldError::too_long(at.to_string(), most));
    }

    pub fn too_many(&mut self, at: Place<'_>, count: usize, most: usize) {
        let error = FieldError::too_many(at.to_string(), count, most);
        self.push(error);
    }
}

/// Checks that many fields share.
impl Faults {
    /// Adds one Invalid error for each message of a name validator.
    pub fn spelling(&mut self, at: Place<'_>, text: &str, wrong: Vec<String>) {
        for why in wrong {
            self.invalid(at, text, &why);
        }
    }

    pub fn subdomain(&mut self, at: Place<'_>, name: &str) {
        self.spelling(at, name, names::subdomain(name));
    }

    pub fn dns_label(&mut self, at: Place<'_>, name: &str) {
        self.spelling(at, name, names::dns_label(name));
    }

    pub fn qualified_name(&mut self, at: Place<'_>, name: &str) {
        self.spelling(at, name, names::qualified_name(name));
    }

    /// Requires each of `fields` to be a non-empty string or list.
    pub fn needed(&mut self, object: &Value, at: Place<'_>, fields: &[&str]) {
        for field in fields {
            let value = &object[*field];
            if word(value).is_empty() && list(value).is_empty() {
                self.required(at.field(field), "");
            }
        }
    }

    /// Rejects a negative number. An absent value passes.
    pub fn not_negative(&mut self, at: Place<'_>, value: &Value) {
        if value.as_i64().is_some_and(|value| value < 0) {
            let why = "must be greater than or equal to 0";
            self.invalid(at, value.clone(), why);
        }
    }

    /// Rejects a negative number in any of `fields`.
    pub fn none_negative(&mut self, object: &Value, at: Place<'_>, fields: &[&str]) {
        for field in fields {
            self.not_negative(at.field(field), &object[*field]);
        }
    }

    /// Rejects a string that is not in `known`. An absent value passes.
    pub fn one_of(&mut self, at: Place<'_>, value: &Value, known: &[&str]) {
        if value.as_str().is_some_and(|word| !known.contains(&word)) {
            self.not_supported(at, value.clone(), known);
        }
    }

    /// Requires a string that is in `known`.
    pub fn word_of(&mut self, at: Place<'_>, value: &Value, known: &[&str]) {
        if word(value).is_empty() {
            self.required(at, "");
        } else {
            self.one_of(at, value, known);
        }
    }

    /// Rejects a number outside the inclusive range. An absent value passes.
    pub fn within(&mut self, at: Place<'_>, value: &Value, least: i64, most: i64) {
        if let Some(number) = value.as_i64()
            && !(least..=most).contains(&number)
        {
            let why = format!("must be between {least} and {most}, inclusive");
            self.invalid(at, number, &why);
        }
    }

    /// Validates a port number or name. An absent port counts as 0.
    pub fn port(&mut self, at: Place<'_>, port: &Value) {
        match port.as_str() {
            Some(name) => self.port_name(at, name),
            None => self.within(at, &port.as_i64().unwrap_or_default().into(), 1, 65535),
        }
    }

    pub fn port_name(&mut self, at: Place<'_>, name: &str) {
        self.spelling(at, name, names::port_name(name));
    }

    /// Validates a domain-prefixed path such as `acme.io/foo`.
    pub fn domain_path(&mut self, at: Place<'_>, text: &str) {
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
    pub fn labels(&mut self, at: Place<'_>, labels: &Value) {
        for (key, value) in labels.as_object().into_iter().flatten() {
            let value = word(value);
            self.qualified_name(at, key);
            self.spelling(at, value, names::label_value(value));
        }
    }

    /// Validates a label selector.
    pub fn selector(&mut self, at: Place<'_>, selector: &Value) {
        self.labels(at.field("matchLabels"), &selector["matchLabels"]);
        let expressions = at.field("matchExpressions");
        each(&selector["matchExpressions"], expressions, |part, at| {
            let (values, place) = (&part["values"], at.field("values"));
            match word(&part["operator"]) {
                "In" | "NotIn" if list(values).is_empty() => {
                    let why = "must be specified when `operator` is 'In' or 'NotIn'";
                    self.required(place, why);
                }
                "Exists" | "DoesNotExist" if !list(values).is_empty() => {
                    let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                    self.forbidden(place, why);
                }
                "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
                other => {
                    self.invalid(at.field("operator"), other, "not a valid selector operator");
                }
            }
            self.qualified_name(at.field("key"), word(&part["key"]));
            each(values, place, |value, at| {
                self.spelling(at, word(value), names::label_value(word(value)));
            });
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn texts(check: impl FnOnce(&mut Faults)) -> Vec<String> {
        let mut faults = Faults::default();
        check(&mut faults);
        faults.found().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn places_are_written_as_the_reference_server_does() {
        let root = Place::Root("");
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
        let found = texts(|faults| faults.selector(Place::Root("s"), &selector));
        assert_eq!(found.len(), 5, "{found:#?}");
        assert!(found[4].starts_with("s.matchExpressions[3].values[0]: Invalid value"));
    }

    #[test]
    fn faults_beyond_what_is_told_take_no_memory() {
        let (mut faults, why) = (Faults::default(), "x".repeat(MAX_TOLD / 4));
        for _ in 0..100 {
            faults.forbidden(Place::Root("spec"), &why);
        }
        assert_eq!((faults.count(), faults.found().len()), (100, 4));
    }
}
