//! OpenAPI validation of values against a structural schema.
//!
//! Validation ratchets: errors in a value that is unchanged from the old object are ignored, because a schema may become
//! stricter after objects were stored.

use evenkeel_shared::field::{FieldError, FieldErrorKind};
use serde_json::{Map, Number, Value};

use super::{
    Additional, Bound, JsonType, ListKind, Props, ValueValidations, format, push_field, push_index,
    type_of,
};

/// The maximum number of errors that are collected.
const MAX_ERRORS: usize = 1000;

/// Validates an object. `old` is the stored object in an update.
pub(crate) fn object(props: &Props, value: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut checker = Checker {
        path: String::new(),
        errors: Vec::new(),
    };
    checker.node(props, value, old);
    for error in &mut checker.errors {
        if error.path.is_empty() {
            "<nil>".clone_into(&mut error.path);
        }
    }
    checker.errors
}

/// Validates a default value. The paths of the errors are relative to it.
pub(crate) fn default(props: &Props, value: &Value) -> Vec<FieldError> {
    let mut checker = Checker {
        path: String::new(),
        errors: Vec::new(),
    };
    checker.node(props, value, None);
    checker.errors
}

struct Checker {
    path: String,
    errors: Vec<FieldError>,
}

impl Checker {
    fn report(&mut self, error: FieldError) {
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(error);
        }
    }

    /// Reports an error such as `Invalid value: 5: spec.x in body should be …`.
    fn invalid(&mut self, value: &Value, text: &str) {
        let text = format!("{} in body {text}", self.path);
        self.report(FieldError::invalid(self.path.clone(), value, &text));
    }

    fn wrong_type(&mut self, expected: &str, found: &str) {
        let text = format!(
            "{} in body must be of type {expected}: {found:?}",
            self.path
        );
        self.report(FieldError::type_invalid(
            self.path.clone(),
            &found.into(),
            &text,
        ));
    }

    fn node(&mut self, props: &Props, value: &Value, old: Option<&Value>) {
        let errors_before = self.errors.len();
        let checks = props.checks.as_deref();
        self.type_(props, checks, value);
        if let Value::Number(number) = value {
            self.range(props, checks, number);
        }
        if let Some(checks) = checks {
            self.check_junctors(checks, value, old);
            self.scalar(checks, value);
        }
        match value {
            Value::Object(fields) => self.fields(props, checks, fields, old),
            Value::Array(items) => self.items(props, checks, items, old),
            _ => {}
        }
        if self.errors.len() > errors_before && old == Some(value) {
            self.errors.truncate(errors_before);
        }
    }

    fn type_(&mut self, props: &Props, checks: Option<&ValueValidations>, value: &Value) {
        let found = type_of(value);
        let expected = match props.type_ {
            _ if props.int_or_string => "integer,string",
            Some(type_) => type_.as_str(),
            None => return,
        };
        if value.is_null() {
            if !props.nullable {
                self.wrong_type(expected, found);
            }
            return;
        }
        let whole = |number: &Number| number.as_f64().is_some_and(|number| number.fract() == 0.0);
        let fits = match (props.type_, value) {
            _ if props.int_or_string => matches!(value, Value::String(_)) || found == "integer",
            (Some(JsonType::Integer), Value::Number(number)) => whole(number),
            (Some(JsonType::Number), Value::Number(_)) | (None, _) => true,
            (Some(type_), _) => type_.as_str() == found,
        };
        if fits {
            return;
        }
        // If the schema has a format, kube-apiserver names the format as the expected type.
        match checks.and_then(|checks| checks.format.as_deref()) {
            Some(format) if props.type_ == Some(JsonType::String) && !value.is_array() => {
                let found = match value {
                    Value::Number(number) if number.is_f64() => "double",
                    Value::Number(_) => "int64",
                    _ => "",
                };
                self.wrong_type(format, found);
            }
            Some(format) if props.type_ == Some(JsonType::Integer) && value.is_number() => {
                self.wrong_type(format, "float64");
            }
            _ => self.wrong_type(expected, found),
        }
    }

    fn scalar(&mut self, checks: &ValueValidations, value: &Value) {
        if let Some(values) = &checks.enum_values
            && !values.iter().any(|allowed| is_equal(allowed, value))
        {
            let names = values
                .iter()
                .map(|value| match value {
                    Value::String(text) => text.clone(),
                    other => other.to_string(),
                })
                .collect::<Vec<_>>();
            let names = names.iter().map(String::as_str).collect::<Vec<_>>();
            self.report(FieldError::not_supported(self.path.clone(), value, &names));
        }
        match value {
            Value::String(text) => self.text(checks, text),
            Value::Number(number) => self.number(checks, number),
            _ => {}
        }
    }

    /// Validates a string. Of the length and pattern errors, only the first is reported.
    fn text(&mut self, checks: &ValueValidations, text: &str) {
        let value = || Value::from(text);
        let length = text.chars().count() as u64;
        if let Some(max) = checks.max_length.filter(|max| length > *max) {
            self.report(FieldError {
                kind: FieldErrorKind::TooLong,
                path: self.path.clone(),
                message: format!("Too long: may not be more than {max} bytes"),
            });
        } else if let Some(min) = checks.min_length.filter(|min| length < *min) {
            self.invalid(&value(), &format!("should be at least {min} chars long"));
        } else if let Some((source, pattern)) = &checks.pattern
            && !pattern.is_match(text)
        {
            self.invalid(&value(), &format!("should match '{source}'"));
        }
        if let Some(name) = &checks.format
            && !format::is_valid(name, text)
        {
            self.wrong_type(name, text);
        }
    }

    /// Checks that a number is in the range of its type and format. kube-apiserver puts the path only in the message.
    fn range(&mut self, props: &Props, checks: Option<&ValueValidations>, number: &Number) {
        let format = checks.and_then(|checks| checks.format.as_deref());
        let whole = || whole(number);
        let (type_, fits) = match (props.type_, format) {
            (Some(JsonType::Integer), Some("int32")) => {
                let small = whole().is_some_and(|number| i32::try_from(number).is_ok());
                ("integer", small)
            }
            (Some(JsonType::Integer), _) => ("integer", whole().is_some()),
            (Some(JsonType::Number), Some("float")) => {
                let max = f64::from(f32::MAX);
                let small = number.as_f64().is_some_and(|number| number.abs() <= max);
                ("number", small)
            }
            _ => return,
        };
        if !fits {
            let format = format.map_or(" (default format)".into(), |format| {
                format!(" with format {format}")
            });
            let path = &self.path;
            let text = format!("Checked value must be of type {type_}{format} in {path}");
            self.report(FieldError::invalid("<nil>", &"".into(), &text));
        }
    }

    fn number(&mut self, checks: &ValueValidations, number: &Number) {
        let value = Value::Number(number.clone());
        let found = number.as_f64().unwrap_or_default();
        if let Some(factor) = &checks.multiple_of {
            let parts = found / factor.as_f64().unwrap_or(1.0);
            if parts.fract() != 0.0 {
                self.invalid(
                    &value,
                    &format!("should be a multiple of {}", format_limit(factor)),
                );
            }
        }
        // For an integer value, the limit is truncated to an integer.
        let limit_of = |bound: &Bound| match bound.value.as_f64() {
            Some(limit) if !number.is_f64() => limit.trunc(),
            limit => limit.unwrap_or_default(),
        };
        if let Some(bound) = &checks.maximum {
            let limit = limit_of(bound);
            if found > limit || (bound.exclusive && found >= limit) {
                let or_equal = if bound.exclusive { "" } else { " or equal to" };
                let text = format!("should be less than{or_equal} {limit}");
                self.invalid(&value, &text);
            }
        }
        if let Some(bound) = &checks.minimum {
            let limit = limit_of(bound);
            if found < limit || (bound.exclusive && found <= limit) {
                let or_equal = if bound.exclusive { "" } else { " or equal to" };
                let text = format!("should be greater than{or_equal} {limit}");
                self.invalid(&value, &text);
            }
        }
    }

    fn fields(
        &mut self,
        props: &Props,
        checks: Option<&ValueValidations>,
        fields: &Map<String, Value>,
        old: Option<&Value>,
    ) {
        let count = fields.len() as u64;
        if let Some(checks) = checks {
            if let Some(min) = checks.min_properties.filter(|min| count < *min) {
                self.invalid(
                    &count.into(),
                    &format!("should have at least {min} properties"),
                );
                return;
            }
            if let Some(max) = checks.max_properties.filter(|max| count > *max) {
                self.too_many(fields.len(), max);
                return;
            }
        }
        let old = old.and_then(Value::as_object).filter(|_| !props.atomic_map);
        for (name, value) in fields {
            let below = props.properties.get(name).or(match &props.additional {
                Additional::Schema(schema) => Some(schema),
                _ => None,
            });
            if let Some(below) = below {
                let length = push_field(&mut self.path, name);
                self.node(below, value, old.and_then(|old| old.get(name)));
                self.path.truncate(length);
            }
        }
        for name in checks.map(|checks| &checks.required).into_iter().flatten() {
            if !fields.contains_key(name) {
                let length = push_field(&mut self.path, name);
                self.report(FieldError::required(self.path.clone(), ""));
                self.path.truncate(length);
            }
        }
    }

    fn items(
        &mut self,
        props: &Props,
        checks: Option<&ValueValidations>,
        items: &[Value],
        old: Option<&Value>,
    ) {
        let count = items.len() as u64;
        if let Some(below) = &props.items {
            for (index, (item, old)) in with_old_items(props, items, old).enumerate() {
                let length = push_index(&mut self.path, index);
                self.node(below, item, old);
                self.path.truncate(length);
            }
        }
        let Some(checks) = checks else {
            return;
        };
        if let Some(min) = checks.min_items.filter(|min| count < *min) {
            self.invalid(&count.into(), &format!("should have at least {min} items"));
        }
        if let Some(max) = checks.max_items.filter(|max| count > *max) {
            self.too_many(items.len(), max);
        }
        if checks.unique && has_duplicates(items) {
            self.invalid(&"".into(), "shouldn't contain duplicates");
        }
    }

    fn too_many(&mut self, count: usize, max: u64) {
        let max = usize::try_from(max).unwrap_or(usize::MAX);
        self.report(FieldError::too_many(self.path.clone(), count, max));
    }

    fn check_junctors(&mut self, checks: &ValueValidations, value: &Value, old: Option<&Value>) {
        let mut try_all = |alternatives: &[Props]| {
            let mut valid = 0;
            let mut best: Option<Vec<FieldError>> = None;
            for props in alternatives {
                let errors = self.try_schema(props, value, old);
                if errors.is_empty() {
                    valid += 1;
                } else if best.as_ref().is_none_or(|best| errors.len() < best.len()) {
                    best = Some(errors);
                }
            }
            (valid, best.unwrap_or_default())
        };
        let any = (!checks.any_of.is_empty()).then(|| try_all(&checks.any_of));
        let one = (!checks.one_of.is_empty()).then(|| try_all(&checks.one_of));
        let all = (!checks.all_of.is_empty()).then(|| {
            let failures = checks
                .all_of
                .iter()
                .map(|props| self.try_schema(props, value, old))
                .collect::<Vec<_>>();
            let valid = failures.iter().filter(|errors| errors.is_empty()).count();
            (valid, failures.concat())
        });
        if let Some((0, best)) = any {
            self.report_junctor("must validate at least one schema (anyOf)");
            self.errors.extend(best);
        }
        if let Some((valid, best)) = one
            && valid != 1
        {
            let found = if valid == 0 {
                self.report_junctor(
                    "must validate one and only one schema (oneOf). Found none valid",
                );
                best
            } else {
                self.report_junctor(&format!(
                    "must validate one and only one schema (oneOf). Found {valid} valid alternatives"
                ));
                Vec::new()
            };
            self.errors.extend(found);
        }
        if let Some((valid, failures)) = all
            && !failures.is_empty()
        {
            self.report_junctor(if valid == 0 {
                "must validate all the schemas (allOf). None validated"
            } else {
                "must validate all the schemas (allOf)"
            });
            self.errors.extend(failures);
        }
        if let Some(not) = &checks.not
            && self.try_schema(not, value, old).is_empty()
        {
            self.report_junctor("must not validate the schema (not)");
        }
        self.errors.truncate(MAX_ERRORS);
    }

    /// Validates a value against an alternative schema at the same path, and returns the errors instead of recording them.
    fn try_schema(&mut self, props: &Props, value: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let errors_before = self.errors.len();
        self.node(props, value, old);
        self.errors.split_off(errors_before)
    }

    /// Reports a junctor error, which has its path only in the message.
    fn report_junctor(&mut self, text: &str) {
        self.report(FieldError::invalid(
            "<nil>",
            &"".into(),
            &format!("{:?} {text}", self.path),
        ));
    }
}

/// Pairs each list element with the old element that has the same keys. Elements of lists without keys have none.
pub(crate) fn with_old_items<'a>(
    props: &'a Props,
    items: &'a [Value],
    old: Option<&'a Value>,
) -> impl Iterator<Item = (&'a Value, Option<&'a Value>)> {
    let (keys, old) = match &props.list {
        ListKind::Map(keys) => (&keys[..], old.and_then(Value::as_array)),
        _ => (&[][..], None),
    };
    let key = move |item: &'a Value| keys.iter().map(|key| item.get(key)).collect::<Vec<_>>();
    // Of duplicates, the first counts.
    let old = old.into_iter().flatten().rev().map(|old| (key(old), old));
    let old = old.collect::<std::collections::HashMap<_, _>>();
    items
        .iter()
        .map(move |item| (item, old.get(&key(item)).copied()))
}

/// Returns a number as an integer if it has no fraction.
pub(crate) fn whole(number: &Number) -> Option<i64> {
    let float = || number.as_f64()?.to_string().parse().ok();
    number.as_i64().or_else(float)
}

/// Returns whether two values are equal for `enum` validation, where 1 equals 1.0.
fn is_equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => a == b || a.as_f64() == b.as_f64(),
        _ => a == b,
    }
}

pub(super) fn has_duplicates(items: &[Value]) -> bool {
    let mut seen = std::collections::HashSet::new();
    items.iter().any(|item| !seen.insert(item.to_string()))
}

/// Formats a limit as kube-apiserver does.
fn format_limit(number: &Number) -> String {
    match number.as_f64() {
        Some(float) if number.is_f64() => float.to_string(),
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests;
