//! Decodes protobuf messages of built-in kinds into the equivalent JSON: zero values of `omitempty` fields are omitted, bytes
//! become base64, and times become RFC 3339.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_shared::json::{limits::Extent, parse::untrusted};
use jiff::Timestamp;
use serde_json::{Map, Value};

use super::wire::{FieldReader, WireError, WireValue};
use crate::messages::{Cardinality, Field, FieldType, MessageId, MessageTable, WHOLE_MESSAGE};

/// The maximum nesting of objects and lists, the same as for a JSON body. It is needed because CRD schemas are recursive.
const MAX_DEPTH: usize = 127;

/// The reason why a message failed to decode.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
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
    fn in_field(self, name: &str) -> Self {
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

fn mismatch(expected: &str) -> DecodeError {
    DecodeError::Wire(format!("is not {expected}"))
}

fn check_depth(level: usize) -> Result<(), DecodeError> {
    if level > MAX_DEPTH {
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
    check_depth(level)?;
    let mut fields = FieldReader::new(bytes);
    while let Some((number, wire)) = fields.next()? {
        let Some(field) = MessageTable::get().field(id, number) else {
            continue;
        };
        match (field.name, field.value_type, wire) {
            (None, FieldType::Message(of), WireValue::Bytes(bytes)) => {
                message(of, bytes, object, level)?;
            }
            (None, ..) => return Err(mismatch("a message")),
            (Some(WHOLE_MESSAGE), ..) => decode_field(WHOLE_MESSAGE, field, wire, object, level)?,
            (Some(name), ..) => {
                decode_field(name, field, wire, object, level + 1)
                    .map_err(|error| error.in_field(name))?;
            }
        }
    }
    Ok(())
}

/// Decodes one occurrence of a field into the object. For a list or map it adds one element.
fn decode_field(
    name: &str,
    field: &Field,
    wire: WireValue<'_>,
    object: &mut Map<String, Value>,
    level: usize,
) -> Result<(), DecodeError> {
    match field.cardinality {
        Cardinality::List | Cardinality::NullableList => {
            let items = object
                .entry(name)
                .or_insert_with(|| Value::Array(Vec::new()));
            let Some(items) = items.as_array_mut() else {
                return Ok(());
            };
            match (field.value_type, wire) {
                (FieldType::Int32 | FieldType::Int64, WireValue::Bytes(packed)) => {
                    let mut numbers = FieldReader::new(packed);
                    while let Some(number) = numbers.next_packed()? {
                        items.push(number.cast_signed().into());
                    }
                }
                _ => items.push(value(field.value_type, wire, None, level + 1)?),
            }
        }
        Cardinality::Map | Cardinality::NullableMap => {
            let WireValue::Bytes(entry) = wire else {
                return Err(mismatch("a map"));
            };
            let (key, value) = decode_map_entry(field.value_type, entry, level + 1)?;
            let entries = object.entry(name).or_insert_with(|| Map::new().into());
            if let Some(entries) = entries.as_object_mut() {
                entries.insert(key, value);
            }
        }
        Cardinality::OmitEmpty
        | Cardinality::Always
        | Cardinality::AlwaysInJson
        | Cardinality::Optional
        | Cardinality::Nullable => {
            let value = value(field.value_type, wire, object.remove(name), level)?;
            let is_omitted = match field.cardinality {
                Cardinality::OmitEmpty | Cardinality::AlwaysInJson => is_zero(&value),
                Cardinality::Always => {
                    is_zero(&value)
                        && !value.is_object()
                        && field.value_type != FieldType::IntOrString
                }
                _ => value.is_null(),
            };
            if !is_omitted {
                object.insert(name.into(), value);
            }
        }
    }
    Ok(())
}

/// Decodes one map entry. An omitted key or value is zero.
fn decode_map_entry(
    form: FieldType,
    bytes: &[u8],
    level: usize,
) -> Result<(String, Value), DecodeError> {
    let (mut key, mut found) = (String::new(), None);
    let mut fields = FieldReader::new(bytes);
    while let Some((number, wire)) = fields.next()? {
        match number {
            1 => key = text(wire)?,
            2 => found = Some(wire),
            _ => {}
        }
    }
    let value = value(form, found.unwrap_or(WireValue::Bytes(&[])), None, level)
        .map_err(|error| error.in_field(&key))?;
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
    form: FieldType,
    wire: WireValue<'_>,
    before: Option<Value>,
    level: usize,
) -> Result<Value, DecodeError> {
    // These are separate functions so that each level of a recursive schema uses little stack.
    match form {
        FieldType::Message(of) => decode_nested(of, wire, before, level),
        _ => decode_unmerged(form, wire, level),
    }
}

fn decode_nested(
    of: MessageId,
    wire: WireValue<'_>,
    before: Option<Value>,
    level: usize,
) -> Result<Value, DecodeError> {
    let mut object = match before {
        Some(Value::Object(object)) => object,
        _ => Map::new(),
    };
    message(of, bytes(wire)?, &mut object, level)?;
    Ok(object
        .remove(WHOLE_MESSAGE)
        .unwrap_or_else(|| object.into()))
}

/// Decodes one value without merging.
fn decode_unmerged(
    form: FieldType,
    wire: WireValue<'_>,
    level: usize,
) -> Result<Value, DecodeError> {
    Ok(match form {
        FieldType::String => text(wire)?.into(),
        FieldType::Boolean => (number(wire)? != 0).into(),
        FieldType::Int32 | FieldType::Int64 => number(wire)?.into(),
        FieldType::Double => double(wire)?,
        FieldType::Bytes => STANDARD.encode(bytes(wire)?).into(),
        FieldType::Time => time(wire, "%Y-%m-%dT%H:%M:%SZ")?,
        FieldType::MicroTime => time(wire, "%Y-%m-%dT%H:%M:%S.%6fZ")?,
        FieldType::Quantity => match last_field(wire, 1)? {
            Some(wire) => text(wire)?.into(),
            None => "".into(),
        },
        FieldType::IntOrString => {
            let is_text = last_field(wire, 1)?
                .map(number)
                .transpose()?
                .unwrap_or_default()
                == 1;
            match last_field(wire, if is_text { 3 } else { 2 })? {
                Some(wire) if is_text => text(wire)?.into(),
                Some(wire) => number(wire)?.into(),
                None if is_text => "".into(),
                None => 0.into(),
            }
        }
        FieldType::Json => match last_field(wire, 1)?.map(bytes).transpose()? {
            None | Some([]) => Value::Null,
            Some(json) => {
                let value = untrusted(json)
                    .map_err(|error| DecodeError::Wire(format!("is not JSON: {error}")))?;
                check_depth(level - 1 + Extent::of(&value).depth)?;
                value
            }
        },
        FieldType::StringList => {
            let mut items = Vec::new();
            let mut fields = FieldReader::new(bytes(wire)?);
            while let Some((number, wire)) = fields.next()? {
                if number == 1 {
                    items.push(text(wire)?.into());
                }
            }
            Value::Array(items)
        }
        FieldType::Message(of) => decode_nested(of, wire, None, level)?,
    })
}

fn bytes(wire: WireValue<'_>) -> Result<&[u8], DecodeError> {
    match wire {
        WireValue::Bytes(bytes) => Ok(bytes),
        _ => Err(mismatch("bytes")),
    }
}

fn text(wire: WireValue<'_>) -> Result<String, DecodeError> {
    let text = std::str::from_utf8(bytes(wire)?).map_err(|_| mismatch("UTF-8"))?;
    Ok(text.to_owned())
}

/// Decodes a varint, which encodes both 32-bit and 64-bit integers.
fn number(wire: WireValue<'_>) -> Result<i64, DecodeError> {
    match wire {
        WireValue::Varint(number) => Ok(number.cast_signed()),
        // The omitted value of a map entry.
        WireValue::Bytes([]) => Ok(0),
        _ => Err(mismatch("a number")),
    }
}

/// Decodes a double. One without a fraction becomes a JSON integer, as in Go.
fn double(wire: WireValue<'_>) -> Result<Value, DecodeError> {
    let WireValue::Double(bytes) = wire else {
        return Err(mismatch("a double"));
    };
    let number = f64::from_le_bytes(bytes);
    let number = number.to_string().parse::<serde_json::Number>();
    number.map(Value::from).map_err(|_| mismatch("finite"))
}

/// Returns the last field with this number in a message.
fn last_field(
    wire: WireValue<'_>,
    field_number: u64,
) -> Result<Option<WireValue<'_>>, DecodeError> {
    let mut found = None;
    let mut fields = FieldReader::new(bytes(wire)?);
    while let Some((number, wire)) = fields.next()? {
        if number == field_number {
            found = Some(wire);
        }
    }
    Ok(found)
}

/// Decodes a timestamp. The zero time and out-of-range times become null.
fn time(wire: WireValue<'_>, format: &str) -> Result<Value, DecodeError> {
    let seconds = last_field(wire, 1)?
        .map(number)
        .transpose()?
        .unwrap_or_default();
    let nanos = last_field(wire, 2)?
        .map(number)
        .transpose()?
        .unwrap_or_default();
    let timestamp = i32::try_from(nanos)
        .ok()
        .filter(|nanos| (seconds, *nanos) != (0, 0))
        .and_then(|nanos| Timestamp::new(seconds, nanos).ok());
    Ok(timestamp.map_or(Value::Null, |timestamp| {
        timestamp.strftime(format).to_string().into()
    }))
}

#[cfg(test)]
mod tests;
