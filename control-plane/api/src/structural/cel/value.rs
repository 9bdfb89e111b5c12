//! Converts JSON to CEL values.

use std::{collections::HashMap, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kube_cel::{
    KubeCelExt as _,
    cel::{
        Context, ExecutionError, IdedExpr, Value,
        common::ast::{CallExpr, Expr, LiteralValue},
        objects::{Key, OptionalValue},
    },
};
use serde_json::Value as Json;

use super::{
    check::TYPE_NAMES,
    expand::KEYS,
    meter,
    types::{Root, Type, escape, is_name_of},
};

/// Returns the root evaluation context, with all functions and type names.
pub(super) fn context() -> Context<'static> {
    let mut context = Context::default().with_all();
    context.add_function("dyn", |value: Value| Ok::<_, ExecutionError>(value));
    context.add_function("type", |value: Value| {
        Ok::<_, ExecutionError>(type_name(name_of(&value)))
    });
    context.add_function("timestamp", timestamp);
    context.add_function(KEYS, keys);
    meter::register(&mut context);
    super::text::register(&mut context);
    for name in TYPE_NAMES {
        context.add_variable_from_value(name, type_name(name));
    }
    context
}

/// Converts text, or the seconds since 1970.
fn timestamp(value: Value) -> Result<Value, ExecutionError> {
    match value {
        Value::String(text) => kube_cel::cel::functions::timestamp(text),
        Value::Int(seconds) => jiff::Timestamp::from_second(seconds)
            .map_err(|error| ExecutionError::function_error("timestamp", error))
            .and_then(|time| timestamp(time.to_string().into())),
        Value::Timestamp(_) => Ok(value),
        _ => Err(ExecutionError::NoSuchOverload),
    }
}

fn type_name(name: &str) -> Value {
    format!("type {name}").into()
}

fn name_of(value: &Value) -> &'static str {
    match value {
        Value::List(_) => "list",
        Value::Map(_) => "map",
        Value::Int(_) => "int",
        Value::UInt(_) => "uint",
        Value::Float(_) => "double",
        Value::String(_) => "string",
        Value::Bytes(_) => "bytes",
        Value::Bool(_) => "bool",
        Value::Null => "null_type",
        _ => "type",
    }
}

/// Returns the keys of a map, or the indices of a list.
fn keys(value: Value) -> Result<Value, ExecutionError> {
    Ok(match value {
        Value::Map(map) => map.map.keys().map(Value::from).collect::<Vec<_>>().into(),
        Value::List(items) => (0..items.len())
            .filter_map(|index| i64::try_from(index).ok())
            .map(Value::Int)
            .collect::<Vec<_>>()
            .into(),
        _ => return Err(ExecutionError::NoSuchOverload),
    })
}

/// Returns a CEL optional.
pub(super) fn optional(value: Option<Value>) -> Value {
    Value::Opaque(Arc::new(match value {
        Some(value) => OptionalValue::of(value),
        None => OptionalValue::none(),
    }))
}

/// Converts a JSON value to the given CEL type. A value that does not match the type is converted by its JSON type.
pub(super) fn of(value: &Json, type_: &Type<'_>, context: &Context<'_>) -> Value {
    match (type_, value) {
        (_, Json::Null) => Value::Null,
        (Type::Double, Json::Number(number)) => number.as_f64().map_or(Value::Null, Value::Float),
        (_, Json::Number(number)) => match (number.as_i64(), number.as_f64()) {
            (Some(whole), _) => Value::Int(whole),
            #[expect(
                clippy::cast_possible_truncation,
                reason = "the number is whole, and the schema says that it is an integer"
            )]
            (None, Some(float)) if matches!(type_, Type::Int) => Value::Int(float as i64),
            (None, Some(float)) => Value::Float(float),
            (None, None) => Value::Null,
        },
        (_, Json::Bool(set)) => Value::Bool(*set),
        (Type::Timestamp | Type::Duration, Json::String(text)) => {
            let text = if text.len() == 10 && matches!(type_, Type::Timestamp) {
                format!("{text}T00:00:00Z")
            } else {
                text.clone()
            };
            let function = match type_ {
                Type::Timestamp => "timestamp",
                _ => "duration",
            };
            parse_with(function, &text, context).unwrap_or_else(|| text.into())
        }
        (Type::Bytes, Json::String(text)) => match STANDARD.decode(text) {
            Ok(bytes) => Value::Bytes(Arc::new(bytes)),
            Err(_) => text.as_str().into(),
        },
        (_, Json::String(text)) => text.as_str().into(),
        (type_, Json::Array(items)) => {
            let element = match type_ {
                Type::List(of) => of,
                _ => &Type::Dyn,
            };
            let items = items.iter().map(|item| of(item, element, context));
            items.collect::<Vec<_>>().into()
        }
        (type_, Json::Object(fields)) => {
            let mut converted = HashMap::new();
            for (name, value) in fields {
                let Some((selector, field_type)) = member(name, type_) else {
                    continue;
                };
                let value = of(value, &field_type, context);
                if selector != *name && is_name_of(name, name) {
                    converted.insert(Key::String(Arc::new(name.clone())), value.clone());
                }
                converted.insert(Key::String(Arc::new(selector)), value);
            }
            converted.into()
        }
    }
}

/// Returns the CEL name and type of a field, or `None` if it is not accessible in CEL.
fn member<'p>(name: &str, type_: &Type<'p>) -> Option<(String, Type<'p>)> {
    match type_ {
        Type::Object(_, root) => {
            let escaped = escape(name)?;
            if *root == Root::Yes && name == "metadata" {
                return Some((escaped, Type::Dyn));
            }
            let type_ = type_.field(&escaped)?;
            Some((escaped, type_))
        }
        Type::Map(of) => Some((name.to_owned(), (**of).clone())),
        _ => Some((name.to_owned(), Type::Dyn)),
    }
}

/// Parses a timestamp or a duration by calling the CEL function of that name.
fn parse_with(function: &str, text: &str, context: &Context<'_>) -> Option<Value> {
    let literal = Expr::Literal(LiteralValue::String(text.to_owned().into()));
    let call = Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: None,
        args: vec![IdedExpr {
            id: 1,
            expr: literal,
        }],
    });
    Value::resolve(&IdedExpr { id: 2, expr: call }, context).ok()
}
