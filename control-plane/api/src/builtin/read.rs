//! Normalizes JSON as decoding it into a built-in type would.

use evenkeel_shared::quantity::Quantity;
use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::{TypeMismatch, time};
use crate::{
    json_type::expected,
    messages::{Cardinality, Field, FieldType, MessageId, MessageTable},
};

/// The maximum number of unknown fields that are reported.
const MAX_REPORTED_FIELDS: usize = 512;

/// Normalizes an object as its built-in type, except for its own `metadata`. Drops unknown fields, nulls, and the zero values
/// of `omitempty` fields. Returns the paths of the unknown fields in order.
pub(crate) fn read(message: MessageId, object: &mut Value) -> Result<Vec<String>, TypeMismatch> {
    let mut reader = Reader::default();
    if let Some(fields) = object.as_object_mut() {
        reader.read_fields(message, fields, true);
    }
    reader.mismatch.map_or(Ok(reader.unknown), Err)
}

#[derive(Default)]
struct Reader {
    /// The paths of unknown fields. They are built by prepending while the recursion unwinds, because there are rarely any.
    unknown: Vec<String>,
    /// The first value that failed to decode.
    mismatch: Option<TypeMismatch>,
}

impl Reader {
    /// Reads a child value, and prepends its path segment to the paths of the unknown fields and the mismatch found in it.
    fn read_child<T>(
        &mut self,
        segment: impl Fn() -> String,
        read: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let (unknown, had_mismatch) = (self.unknown.len(), self.mismatch.is_some());
        let outcome = read(self);
        let mismatch = self.mismatch.as_mut().filter(|_| !had_mismatch);
        let mismatch = mismatch.map(|mismatch| &mut mismatch.path);
        for path in self.unknown[unknown..].iter_mut().chain(mismatch) {
            path.insert_str(0, &segment());
        }
        outcome
    }

    fn read_fields(&mut self, message: MessageId, object: &mut Map<String, Value>, root: bool) {
        // Embedded objects, such as volume claim templates, may also have `apiVersion` and `kind`.
        let named = |name| MessageTable::get().field_by_name(message, name).is_some();
        let is_object = || root || (named("metadata") && named("status"));
        let dot = if root { "" } else { "." };
        object.retain(|name, value| match name.as_str() {
            "apiVersion" | "kind" if is_object() => true,
            "metadata" if root => true,
            name => self.read_child(
                || format!("{dot}{name}"),
                |reader| reader.read_named_field(message, name, value),
            ),
        });
    }

    /// Reads the field called `name`, and returns whether to keep it.
    fn read_named_field(&mut self, message: MessageId, name: &str, value: &mut Value) -> bool {
        let Some(field) = MessageTable::get().field_by_name(message, name) else {
            if self.unknown.len() < MAX_REPORTED_FIELDS {
                self.unknown.push(String::new());
            }
            return false;
        };
        self.read_field(field, value)
    }

    /// Reads a field's value, and returns whether to keep it.
    fn read_field(&mut self, field: &Field, value: &mut Value) -> bool {
        if value.is_null() {
            return false;
        }
        match (field.cardinality, &mut *value) {
            (Cardinality::List | Cardinality::NullableList, Value::Array(items)) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.read_child(
                        || format!("[{index}]"),
                        |reader| reader.read_value(field, item),
                    );
                }
                field.cardinality == Cardinality::NullableList || !items.is_empty()
            }
            (Cardinality::Map | Cardinality::NullableMap, Value::Object(entries)) => {
                for (key, item) in entries.iter_mut() {
                    self.read_child(
                        || format!(".{key}"),
                        |reader| reader.read_value(field, item),
                    );
                }
                field.cardinality == Cardinality::NullableMap || !entries.is_empty()
            }
            (Cardinality::List | Cardinality::NullableList, other) => {
                self.reject(expected("a list", other));
                true
            }
            (Cardinality::Map | Cardinality::NullableMap, other) => {
                self.reject(expected("an object", other));
                true
            }
            (Cardinality::Optional | Cardinality::Nullable, value) => {
                self.read_value(field, value);
                true
            }
            (Cardinality::OmitEmpty | Cardinality::Always | Cardinality::AlwaysInJson, value) => {
                self.read_value(field, value);
                field.cardinality != Cardinality::OmitEmpty || !is_zero(value)
            }
        }
    }

    /// Reads a single value: the field itself, or one element of its list or map.
    fn read_value(&mut self, field: &Field, value: &mut Value) {
        if value.is_null() {
            *value = zero_value(field.value_type);
        }
        let error = match (field.value_type, &mut *value) {
            (FieldType::Message(of), Value::Object(fields)) => {
                self.read_fields(of, fields, false);
                None
            }
            (FieldType::String | FieldType::IntOrString, Value::String(_))
            | (FieldType::Boolean, Value::Bool(_))
            | (FieldType::Time | FieldType::MicroTime, Value::Null)
            | (FieldType::Json, _) => None,
            (FieldType::Int32 | FieldType::IntOrString, Value::Number(number))
                if fits_integer(number, false) =>
            {
                None
            }
            (FieldType::Int64, Value::Number(number)) if fits_integer(number, true) => None,
            (FieldType::StringList, Value::Array(items)) if items.iter().all(Value::is_string) => {
                None
            }
            (FieldType::Bytes, Value::String(text)) => base64_error(text),
            (FieldType::Time | FieldType::MicroTime, Value::String(text)) => {
                match time::canonical(text, field.value_type == FieldType::MicroTime) {
                    Ok(canonical) => {
                        *text = canonical;
                        None
                    }
                    Err(why) => Some(why),
                }
            }
            (FieldType::Quantity, other) => match Quantity::deserialize(&*other) {
                Ok(quantity) => {
                    *other = quantity.to_string().into();
                    None
                }
                Err(_) => Some(quantity_error(other)),
            },
            (form, other) => Some(expected(describe_type(form), other)),
        };
        if let Some(message) = error {
            self.reject(message);
        }
    }

    fn reject(&mut self, message: String) {
        self.mismatch
            .get_or_insert_with(|| TypeMismatch::new(message));
    }
}

fn describe_type(form: FieldType) -> &'static str {
    match form {
        FieldType::String
        | FieldType::Bytes
        | FieldType::Time
        | FieldType::MicroTime
        | FieldType::Quantity => "a string",
        FieldType::Boolean => "a boolean",
        FieldType::Int32 => "a 32-bit integer",
        FieldType::Int64 => "a 64-bit integer",
        FieldType::Double => "a number",
        FieldType::IntOrString => "a 32-bit integer or a string",
        FieldType::StringList => "a list of strings",
        FieldType::Message(_) | FieldType::Json => "an object",
    }
}

fn fits_integer(number: &serde_json::Number, long: bool) -> bool {
    number
        .as_i64()
        .is_some_and(|number| long || i32::try_from(number).is_ok())
}

/// Returns the error for invalid base64, with the offset of the first invalid byte.
fn base64_error(text: &str) -> Option<String> {
    let offset = first_invalid_base64_byte(text.as_bytes())?;
    Some(format!("illegal base64 data at input byte {offset}"))
}

fn first_invalid_base64_byte(text: &[u8]) -> Option<usize> {
    let is_line_end = |byte: u8| matches!(byte, b'\r' | b'\n');
    let (mut at, mut in_quantum) = (0, 0);
    while let Some(&byte) = text.get(at) {
        at += 1;
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/' => {
                in_quantum = (in_quantum + 1) % 4;
            }
            byte if is_line_end(byte) => {}
            b'=' if in_quantum >= 2 => {
                let skip = |at: &mut usize| {
                    while text.get(*at).is_some_and(|&byte| is_line_end(byte)) {
                        *at += 1;
                    }
                };
                if in_quantum == 2 {
                    skip(&mut at);
                    match text.get(at) {
                        None => return Some(text.len()),
                        Some(b'=') => at += 1,
                        Some(_) => return Some(at - 1),
                    }
                }
                skip(&mut at);
                return (at < text.len()).then_some(at);
            }
            _ => return Some(at - 1),
        }
    }
    (in_quantum > 0).then(|| at - in_quantum)
}

fn quantity_error(value: &Value) -> String {
    match value.as_str().map(str::parse::<Quantity>) {
        Some(Err(error)) => error.to_string(),
        _ => "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'".into(),
    }
}

/// Returns the zero value that replaces a null in a list or map.
fn zero_value(form: FieldType) -> Value {
    match form {
        FieldType::String | FieldType::Bytes => "".into(),
        FieldType::Boolean => false.into(),
        FieldType::Int32 | FieldType::Int64 | FieldType::Double | FieldType::IntOrString => {
            0.into()
        }
        FieldType::Quantity => "0".into(),
        FieldType::Message(_) => Map::new().into(),
        FieldType::Time | FieldType::MicroTime | FieldType::Json | FieldType::StringList => {
            Value::Null
        }
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}
