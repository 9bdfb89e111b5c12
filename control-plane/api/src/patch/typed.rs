//! Operations on objects that need their merge schema: list element keys, field sets and type validation.

use std::fmt;

use serde_json::Value;

use super::{fieldset::FieldSet, path::ElementRef};
use crate::{
    json_type::type_name,
    schema::{ListKind, ListType, MapType, ResolvedType, Scalar, Ty},
};

/// Returns the key of an element of a set or map list, or kube-apiserver's error message if it has none.
pub(crate) fn element_key<'a>(
    list: &'a ListType,
    item: &'a Value,
) -> Result<ElementRef<'a>, String> {
    let ListKind::Map(keys) = &list.kind else {
        return match item {
            Value::Object(_) => {
                Err("associative list without keys has an element that's a map type".into())
            }
            Value::Array(_) => Err("not supported: associative list with lists as elements".into()),
            Value::Null => {
                Err("associative list without keys has an element that's an explicit null".into())
            }
            scalar => Ok(ElementRef::Value(scalar)),
        };
    };
    let fields = match item {
        Value::Object(fields) => fields,
        Value::Null => return Err("associative list with keys may not have a null element".into()),
        _ => return Err("associative list with keys may not have non-map elements".into()),
    };
    let found = keys
        .iter()
        .filter_map(|(name, default)| {
            let value = fields.get(&**name).or(default.as_ref())?;
            Some((&**name, value))
        })
        .collect::<Vec<_>>();
    if found.is_empty() {
        let names = keys
            .iter()
            .map(|(name, _)| format!("{name:?}"))
            .collect::<Vec<_>>();
        return Err(format!(
            "associative list with keys has an element that omits all key fields [{}] (and doesn't have default values for any key fields)",
            names.join(" ")
        ));
    }
    Ok(ElementRef::Key(found))
}

/// Returns the fields that an applied configuration owns.
pub(crate) fn field_set(ty: Ty<'_>, value: &Value) -> FieldSet {
    fields_below(ty, value).1
}

/// Returns whether the value is a leaf, and the fields below it.
fn fields_below(ty: Ty<'_>, value: &Value) -> (bool, FieldSet) {
    let mut set = FieldSet::default();
    match ty.resolve(value) {
        ResolvedType::Scalar(_) => return (true, set),
        ResolvedType::List(list) => {
            if list.kind == ListKind::Atomic {
                return (true, set);
            }
            let items = value.as_array().into_iter().flatten();
            let mut items = items
                .filter_map(|item| Some((element_key(list, item).ok()?, item)))
                .collect::<Vec<_>>();
            items.sort_by(|(a, _), (b, _)| a.cmp(b));
            set = FieldSet::with_capacity(items.len());
            for run in items.chunk_by(|(a, _), (b, _)| a == b) {
                // Duplicates, which only stored objects can have, are owned as a whole.
                let below = match run {
                    [(_, item)] => field_set(ty.at(list.element), item),
                    _ => FieldSet::default(),
                };
                set.push(run[0].0.to_owned(), true, below);
            }
        }
        ResolvedType::Map(map) => {
            if map.atomic {
                return (true, set);
            }
            set = FieldSet::with_capacity(value.as_object().map_or(0, serde_json::Map::len));
            for (name, value) in value.as_object().into_iter().flatten() {
                let field = map.field(name);
                let (leaf, below) = fields_below(ty.value_type(map, field), value);
                let is_empty =
                    value.is_null() || value.as_object().is_some_and(serde_json::Map::is_empty);
                set.push_field(name, leaf || is_empty || field.is_none(), below);
            }
        }
    }
    (false, set)
}

/// Checks that a value matches its type. The error lists the mismatches as `.path: message`, in kube-apiserver's format.
pub(crate) fn validate(ty: Ty<'_>, value: &Value) -> Result<(), String> {
    let mut validator = TypeValidator {
        path: Vec::with_capacity(16),
        errors: Vec::new(),
    };
    validator.value(ty, value);
    match validator.errors.as_slice() {
        [] => Ok(()),
        [one] => Err(one.clone()),
        many => Err(format!("errors:\n  {}", many.join("\n  "))),
    }
}

/// The maximum number of errors that are collected.
const MAX_ERRORS: usize = 32;

/// One segment of the path that is being validated. It is formatted only when there is an error to report.
enum PathSegment<'a> {
    Field(&'a str),
    Index(usize),
    Element(&'a ListType, &'a Value),
}

impl fmt::Display for PathSegment<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(f, ".{name}"),
            Self::Index(index) => write!(f, "[{index}]"),
            Self::Element(list, item) => {
                element_key(list, item).map_or(Ok(()), |key| key.to_owned().fmt(f))
            }
        }
    }
}

struct TypeValidator<'a> {
    path: Vec<PathSegment<'a>>,
    errors: Vec<String>,
}

impl<'a> TypeValidator<'a> {
    fn report(&mut self, text: impl fmt::Display) {
        if self.errors.len() >= MAX_ERRORS {
            return;
        }
        let separator = if self.path.is_empty() { "" } else { ": " };
        let path = self.path.iter().map(ToString::to_string);
        self.errors
            .push(format!("{}{separator}{text}", path.collect::<String>()));
    }

    fn descend(&mut self, segment: PathSegment<'a>, visit: impl FnOnce(&mut Self)) {
        self.path.push(segment);
        visit(self);
        self.path.pop();
    }

    fn value(&mut self, ty: Ty<'a>, value: &'a Value) {
        if value.is_null() {
            return;
        }
        match ty.resolve(value) {
            ResolvedType::Scalar(scalar) => self.scalar(scalar, value),
            ResolvedType::List(list) => self.list(ty, list, value),
            ResolvedType::Map(map) => self.map(ty, map, value),
        }
    }

    fn scalar(&mut self, scalar: Scalar, value: &Value) {
        match (scalar, value) {
            (Scalar::String, Value::String(_))
            | (Scalar::Number, Value::Number(_))
            | (Scalar::Boolean, Value::Bool(_))
            | (Scalar::Any, Value::String(_) | Value::Number(_) | Value::Bool(_)) => {}
            (Scalar::String, other) => {
                self.report(format_args!("expected string, got {}", type_name(other)));
            }
            (Scalar::Number, other) => self.report(format_args!(
                "expected numeric (int or float), got {}",
                type_name(other)
            )),
            (Scalar::Boolean, other) => {
                self.report(format_args!("expected boolean, got {}", type_name(other)));
            }
            (Scalar::Any, other) => {
                self.report(format_args!(
                    "expected any scalar, got {}",
                    type_name(other)
                ));
            }
        }
    }

    fn list(&mut self, ty: Ty<'a>, list: &'a ListType, value: &'a Value) {
        let Some(items) = value.as_array() else {
            self.report(format_args!("expected list, got {}", type_name(value)));
            return;
        };
        let mut seen = std::collections::BTreeSet::new();
        for (index, item) in items.iter().enumerate() {
            if list.kind == ListKind::Atomic {
                self.descend(PathSegment::Index(index), |validator| {
                    validator.value(ty.at(list.element), item);
                });
                continue;
            }
            match element_key(list, item) {
                Err(why) => {
                    self.report(format_args!("element {index}: {why}"));
                    return;
                }
                Ok(element) => {
                    if let Some(element) = seen.replace(element) {
                        let element = element.to_owned();
                        self.report(format_args!("duplicate entries for key {element}"));
                    }
                    self.descend(PathSegment::Element(list, item), |validator| {
                        validator.value(ty.at(list.element), item);
                    });
                }
            }
        }
    }

    fn map(&mut self, ty: Ty<'a>, map: &'a MapType, value: &'a Value) {
        let Some(fields) = value.as_object() else {
            self.report(format_args!("expected map, got {}", type_name(value)));
            return;
        };
        for (name, value) in fields {
            let field = map.field(name);
            self.descend(PathSegment::Field(name), |validator| {
                if field.is_some() || map.element.is_some() {
                    validator.value(ty.value_type(map, field), value);
                } else {
                    validator.report("field not declared in schema");
                }
            });
        }
    }
}
