//! Decodes protobuf messages of built-in kinds into the equivalent JSON: zero values of `omitempty` fields are omitted, bytes
//! become base64, and times become RFC 3339.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_shared::json::{limits::Extent, parse::untrusted};
use jiff::Timestamp;
use serde_json::{Map, Value};

use super::wire::{Fields, Wire, WireError};
use crate::messages::{Count, Field, Form, MessageId, Table, WHOLE};

/// The maximum nesting of objects and lists, the same as for a JSON body. It is needed because CRD schemas are recursive.
const DEEPEST: usize = 127;

/// The reason why a message failed to decode.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("{0}")]
    Wire(String),
    #[error("{field}: {why}")]
    Field { field: String, why: String },
}

impl From<WireError> for DecodeError {
    fn from(error: WireError) -> Self {
        Self::Wire(error.to_string())
    }
}

impl DecodeError {
    /// Prepends the name of the enclosing field to the error's path.
    fn inside(self, name: &str) -> Self {
        match self {
            Self::Wire(why) => Self::Field {
                field: name.into(),
                why,
            },
            Self::Field { field, why } => Self::Field {
                field: format!("{name}.{field}"),
                why,
            },
        }
    }
}

fn mismatch(wanted: &str) -> DecodeError {
    DecodeError::Wire(format!("is not {wanted}"))
}

fn within_depth(level: usize) -> Result<(), DecodeError> {
    if level > DEEPEST {
        return Err(DecodeError::Wire("is nested too deep".into()));
    }
    Ok(())
}

/// Decodes a message into the fields of an object at nesting depth `level`. Existing scalars are overwritten, and existing
/// messages are merged.
pub(super) fn message(
    id: MessageId,
    bytes: &[u8],
    object: &mut Map<String, Value>,
    level: usize,
) -> Result<(), DecodeError> {
    within_depth(level)?;
    let mut fields = Fields::new(bytes);
    while let Some((number, wire)) = fields.next()? {
        let Some(field) = Table::get().field(id, number) else {
            continue;
        };
        match (field.name, field.form, wire) {
            (None, Form::Message(of), Wire::Bytes(bytes)) => message(of, bytes, object, level)?,
            (None, ..) => return Err(mismatch("a message")),
            (Some(WHOLE), ..) => one_more(WHOLE, field, wire, object, level)?,
            (Some(name), ..) => {
                one_more(name, field, wire, object, level + 1)
                    .map_err(|error| error.inside(name))?;
            }
        }
    }
    Ok(())
}

/// Decodes one occurrence of a field into the object. For a list or map it adds one element.
fn one_more(
    name: &str,
    field: &Field,
    wire: Wire<'_>,
    object: &mut Map<String, Value>,
    level: usize,
) -> Result<(), DecodeError> {
    match field.count {
        Count::List | Count::KeptList => {
            let items = object
                .entry(name)
                .or_insert_with(|| Value::Array(Vec::new()));
            let Some(items) = items.as_array_mut() else {
                return Ok(());
            };
            match (field.form, wire) {
                (Form::Integer | Form::Long, Wire::Bytes(packed)) => {
                    let mut numbers = Fields::new(packed);
                    while let Some(number) = numbers.packed()? {
                        items.push(number.cast_signed().into());
                    }
                }
                _ => items.push(value(field.form, wire, None, level + 1)?),
            }
        }
        Count::Map | Count::KeptMap => {
            let Wire::Bytes(entry) = wire else {
                return Err(mismatch("a map"));
            };
            let (key, value) = entry_of(field.form, entry, level + 1)?;
            let entries = object.entry(name).or_insert_with(|| Map::new().into());
            if let Some(entries) = entries.as_object_mut() {
                entries.insert(key, value);
            }
        }
        Count::One | Count::Kept | Count::Written | Count::Optional | Count::Nullable => {
            let value = value(field.form, wire, object.remove(name), level)?;
            let is_left_out = match field.count {
                Count::One | Count::Written => is_zero(&value),
                Count::Kept => {
                    is_zero(&value) && !value.is_object() && field.form != Form::IntOrText
                }
                _ => value.is_null(),
            };
            if !is_left_out {
                object.insert(name.into(), value);
            }
        }
    }
    Ok(())
}

/// Decodes one map entry. An omitted key or value is zero.
fn entry_of(form: Form, bytes: &[u8], level: usize) -> Result<(String, Value), DecodeError> {
    let (mut key, mut found) = (String::new(), None);
    let mut fields = Fields::new(bytes);
    while let Some((number, wire)) = fields.next()? {
        match number {
            1 => key = text(wire)?,
            2 => found = Some(wire),
            _ => {}
        }
    }
    let value = value(form, found.unwrap_or(Wire::Bytes(&[])), None, level)
        .map_err(|error| error.inside(&key))?;
    Ok((key, value))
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

/// Decodes one value. `before` is the value of an earlier occurrence of the field, with which a message is merged.
fn value(
    form: Form,
    wire: Wire<'_>,
    before: Option<Value>,
    level: usize,
) -> Result<Value, DecodeError> {
    // These are separate functions so that each level of a recursive schema uses little stack.
    match form {
        Form::Message(of) => nested(of, wire, before, level),
        _ => anew(form, wire, level),
    }
}

fn nested(
    of: MessageId,
    wire: Wire<'_>,
    before: Option<Value>,
    level: usize,
) -> Result<Value, DecodeError> {
    let mut object = match before {
        Some(Value::Object(object)) => object,
        _ => Map::new(),
    };
    message(of, bytes(wire)?, &mut object, level)?;
    Ok(object.remove(WHOLE).unwrap_or_else(|| object.into()))
}

/// Decodes one value without merging.
fn anew(form: Form, wire: Wire<'_>, level: usize) -> Result<Value, DecodeError> {
    Ok(match form {
        Form::Text => text(wire)?.into(),
        Form::Boolean => (number(wire)? != 0).into(),
        Form::Integer | Form::Long => number(wire)?.into(),
        Form::Double => double(wire)?,
        Form::Bytes => STANDARD.encode(bytes(wire)?).into(),
        Form::Time => time(wire, "%Y-%m-%dT%H:%M:%SZ")?,
        Form::MicroTime => time(wire, "%Y-%m-%dT%H:%M:%S.%6fZ")?,
        Form::Quantity => match part(wire, 1)? {
            Some(wire) => text(wire)?.into(),
            None => "".into(),
        },
        Form::IntOrText => {
            let is_text = part(wire, 1)?.map(number).transpose()?.unwrap_or_default() == 1;
            match part(wire, if is_text { 3 } else { 2 })? {
                Some(wire) if is_text => text(wire)?.into(),
                Some(wire) => number(wire)?.into(),
                None if is_text => "".into(),
                None => 0.into(),
            }
        }
        Form::Json => match part(wire, 1)?.map(bytes).transpose()? {
            None | Some([]) => Value::Null,
            Some(json) => {
                let value = untrusted(json)
                    .map_err(|error| DecodeError::Wire(format!("is not JSON: {error}")))?;
                within_depth(level - 1 + Extent::of(&value).depth)?;
                value
            }
        },
        Form::Texts => {
            let mut items = Vec::new();
            let mut fields = Fields::new(bytes(wire)?);
            while let Some((number, wire)) = fields.next()? {
                if number == 1 {
                    items.push(text(wire)?.into());
                }
            }
            Value::Array(items)
        }
        Form::Message(of) => nested(of, wire, None, level)?,
    })
}

fn bytes(wire: Wire<'_>) -> Result<&[u8], DecodeError> {
    match wire {
        Wire::Bytes(bytes) => Ok(bytes),
        _ => Err(mismatch("bytes")),
    }
}

fn text(wire: Wire<'_>) -> Result<String, DecodeError> {
    let text = std::str::from_utf8(bytes(wire)?).map_err(|_| mismatch("UTF-8"))?;
    Ok(text.to_owned())
}

/// Decodes a varint, which encodes both 32-bit and 64-bit integers.
fn number(wire: Wire<'_>) -> Result<i64, DecodeError> {
    match wire {
        Wire::Number(number) => Ok(number.cast_signed()),
        // The omitted value of a map entry.
        Wire::Bytes([]) => Ok(0),
        _ => Err(mismatch("a number")),
    }
}

/// Decodes a double. One without a fraction becomes a JSON integer, as in Go.
fn double(wire: Wire<'_>) -> Result<Value, DecodeError> {
    let Wire::Double(bytes) = wire else {
        return Err(mismatch("a double"));
    };
    let number = f64::from_le_bytes(bytes);
    let number = number.to_string().parse::<serde_json::Number>();
    number.map(Value::from).map_err(|_| mismatch("finite"))
}

/// Returns the last field with this number in a message.
fn part(wire: Wire<'_>, wanted: u64) -> Result<Option<Wire<'_>>, DecodeError> {
    let mut found = None;
    let mut fields = Fields::new(bytes(wire)?);
    while let Some((number, wire)) = fields.next()? {
        if number == wanted {
            found = Some(wire);
        }
    }
    Ok(found)
}

/// Decodes a timestamp. The zero time and out-of-range times become null.
fn time(wire: Wire<'_>, format: &str) -> Result<Value, DecodeError> {
    let seconds = part(wire, 1)?.map(number).transpose()?.unwrap_or_default();
    let nanos = part(wire, 2)?.map(number).transpose()?.unwrap_or_default();
    let moment = i32::try_from(nanos)
        .ok()
        .filter(|nanos| (seconds, *nanos) != (0, 0))
        .and_then(|nanos| Timestamp::new(seconds, nanos).ok());
    Ok(moment.map_or(Value::Null, |moment| {
        moment.strftime(format).to_string().into()
    }))
}

#[cfg(test)]
mod tests;
