//! Normalizes JSON as decoding it into a built-in type would.

use evenkeel_shared::quantity::Quantity;
use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::{Mismatch, time};
use crate::{
    json_type::expected,
    messages::{Count, Field, Form, MessageId, Table},
};

/// The maximum number of unknown fields that are reported.
const NAMED: usize = 512;

/// Normalizes an object as its built-in type, except for its own `metadata`. Drops unknown fields, nulls, and the zero values
/// of `omitempty` fields. Returns the paths of the unknown fields in order.
pub(crate) fn read(message: MessageId, object: &mut Value) -> Result<Vec<String>, Mismatch> {
    let mut reader = Reader::default();
    if let Some(fields) = object.as_object_mut() {
        reader.fields(message, fields, true);
    }
    reader.mismatch.map_or(Ok(reader.unknown), Err)
}

#[derive(Default)]
struct Reader {
    /// The paths of unknown fields. They are built by prepending while the recursion unwinds, because there are rarely any.
    unknown: Vec<String>,
    /// The first value that failed to decode.
    mismatch: Option<Mismatch>,
}

impl Reader {
    /// Reads a child value, and prepends its path segment to the paths of the unknown fields and the mismatch found in it.
    fn below<T>(&mut self, step: impl Fn() -> String, read: impl FnOnce(&mut Self) -> T) -> T {
        let (unknown, had_mismatch) = (self.unknown.len(), self.mismatch.is_some());
        let outcome = read(self);
        let mismatch = self.mismatch.as_mut().filter(|_| !had_mismatch);
        let mismatch = mismatch.map(|mismatch| &mut mismatch.path);
        for path in self.unknown[unknown..].iter_mut().chain(mismatch) {
            path.insert_str(0, &step());
        }
        outcome
    }

    fn fields(&mut self, message: MessageId, object: &mut Map<String, Value>, root: bool) {
        // Embedded objects, such as volume claim templates, may also have `apiVersion` and `kind`.
        let named = |name| Table::get().named(message, name).is_some();
        let is_object = || root || (named("metadata") && named("status"));
        let dot = if root { "" } else { "." };
        object.retain(|name, value| match name.as_str() {
            "apiVersion" | "kind" if is_object() => true,
            "metadata" if root => true,
            name => self.below(
                || format!("{dot}{name}"),
                |reader| reader.named(message, name, value),
            ),
        });
    }

    /// Reads the field called `name`, and returns whether to keep it.
    fn named(&mut self, message: MessageId, name: &str, value: &mut Value) -> bool {
        let Some(field) = Table::get().named(message, name) else {
            if self.unknown.len() < NAMED {
                self.unknown.push(String::new());
            }
            return false;
        };
        self.field(field, value)
    }

    /// Reads a field's value, and returns whether to keep it.
    fn field(&mut self, field: &Field, value: &mut Value) -> bool {
        if value.is_null() {
            return false;
        }
        match (field.count, &mut *value) {
            (Count::List | Count::KeptList, Value::Array(items)) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.below(|| format!("[{index}]"), |reader| reader.one(field, item));
                }
                field.count == Count::KeptList || !items.is_empty()
            }
            (Count::Map | Count::KeptMap, Value::Object(entries)) => {
                for (key, item) in entries.iter_mut() {
                    self.below(|| format!(".{key}"), |reader| reader.one(field, item));
                }
                field.count == Count::KeptMap || !entries.is_empty()
            }
            (Count::List | Count::KeptList, other) => {
                self.reject(expected("a list", other));
                true
            }
            (Count::Map | Count::KeptMap, other) => {
                self.reject(expected("an object", other));
                true
            }
            (Count::Optional | Count::Nullable, value) => {
                self.one(field, value);
                true
            }
            (Count::One | Count::Kept | Count::Written, value) => {
                self.one(field, value);
                field.count != Count::One || !is_zero(value)
            }
        }
    }

    /// Reads a single value: the field itself, or one element of its list or map.
    fn one(&mut self, field: &Field, value: &mut Value) {
        if value.is_null() {
            *value = zero(field.form);
        }
        let fault = match (field.form, &mut *value) {
            (Form::Message(of), Value::Object(fields)) => {
                self.fields(of, fields, false);
                None
            }
            (Form::Text | Form::IntOrText, Value::String(_))
            | (Form::Boolean, Value::Bool(_))
            | (Form::Time | Form::MicroTime, Value::Null)
            | (Form::Json, _) => None,
            (Form::Integer | Form::IntOrText, Value::Number(number)) if fits(number, false) => None,
            (Form::Long, Value::Number(number)) if fits(number, true) => None,
            (Form::Texts, Value::Array(items)) if items.iter().all(Value::is_string) => None,
            (Form::Bytes, Value::String(text)) => bytes_fault(text),
            (Form::Time | Form::MicroTime, Value::String(text)) => {
                match time::canonical(text, field.form == Form::MicroTime) {
                    Ok(moment) => {
                        *text = moment;
                        None
                    }
                    Err(why) => Some(why),
                }
            }
            (Form::Quantity, other) => match Quantity::deserialize(&*other) {
                Ok(quantity) => {
                    *other = quantity.to_string().into();
                    None
                }
                Err(_) => Some(quantity_fault(other)),
            },
            (form, other) => Some(expected(describe(form), other)),
        };
        if let Some(message) = fault {
            self.reject(message);
        }
    }

    fn reject(&mut self, message: String) {
        self.mismatch.get_or_insert_with(|| Mismatch::new(message));
    }
}

fn describe(form: Form) -> &'static str {
    match form {
        Form::Text | Form::Bytes | Form::Time | Form::MicroTime | Form::Quantity => "a string",
        Form::Boolean => "a boolean",
        Form::Integer => "a 32-bit integer",
        Form::Long => "a 64-bit integer",
        Form::Double => "a number",
        Form::IntOrText => "a 32-bit integer or a string",
        Form::Texts => "a list of strings",
        Form::Message(_) | Form::Json => "an object",
    }
}

fn fits(number: &serde_json::Number, long: bool) -> bool {
    number
        .as_i64()
        .is_some_and(|number| long || i32::try_from(number).is_ok())
}

/// Returns the error for invalid base64, with the offset of the first invalid byte.
fn bytes_fault(text: &str) -> Option<String> {
    let place = first_odd(text.as_bytes())?;
    Some(format!("illegal base64 data at input byte {place}"))
}

fn first_odd(text: &[u8]) -> Option<usize> {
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

fn quantity_fault(value: &Value) -> String {
    match value.as_str().map(str::parse::<Quantity>) {
        Some(Err(error)) => error.to_string(),
        _ => "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'".into(),
    }
}

/// Returns the zero value that replaces a null in a list or map.
fn zero(form: Form) -> Value {
    match form {
        Form::Text | Form::Bytes => "".into(),
        Form::Boolean => false.into(),
        Form::Integer | Form::Long | Form::Double | Form::IntOrText => 0.into(),
        Form::Quantity => "0".into(),
        Form::Message(_) => Map::new().into(),
        Form::Time | Form::MicroTime | Form::Json | Form::Texts => Value::Null,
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
