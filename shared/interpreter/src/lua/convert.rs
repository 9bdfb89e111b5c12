//! Converts between JSON and Lua values.
//!
//! Lua has one type for lists and maps, and one for all numbers. So that a script returns unchanged what it did not touch, each
//! table of the arguments is marked with a metatable, which scripts cannot see, and integers beyond 2^53 are remembered.

use std::{cell::RefCell, collections::HashMap};

use evenkeel_shared::json::{
    limits::{MAX_DEPTH, MAX_WEIGHT, VALUE_WEIGHT},
    parse::RESERVED,
};
use mlua::{Error, Lua, Table};
use serde_json::{Map, Number, Value};

/// Every integer up to this magnitude is exact as a double.
const MAX_EXACT: u64 = 1 << 53;

/// The conversions of one Lua state.
pub(super) struct Converter {
    list_mark: Table,
    map_mark: Table,
    /// The large integers of the arguments, by the name of their field and the bits of their double.
    large_integers: RefCell<HashMap<(String, u64), Number>>,
}

impl Converter {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self {
            list_mark: lua.create_table()?,
            map_mark: lua.create_table()?,
            large_integers: RefCell::default(),
        })
    }

    /// Converts JSON. Null becomes nil, and is left out of a list.
    pub(crate) fn to_lua(&self, lua: &Lua, value: &Value) -> mlua::Result<mlua::Value> {
        self.field_to_lua(lua, "", value)
    }

    fn field_to_lua(&self, lua: &Lua, field: &str, value: &Value) -> mlua::Result<mlua::Value> {
        Ok(match value {
            Value::Null => mlua::Value::Nil,
            Value::Bool(flag) => mlua::Value::Boolean(*flag),
            Value::String(text) => mlua::Value::String(lua.create_string(text)?),
            Value::Number(number) => {
                let double = number.as_f64().unwrap_or_default();
                if !number.is_f64() && double.abs() >= MAX_EXACT as f64 {
                    self.large_integers
                        .borrow_mut()
                        .insert((field.to_owned(), double.to_bits()), number.clone());
                }
                mlua::Value::Number(double)
            }
            Value::Array(items) => {
                let table = lua.create_table_with_capacity(items.len(), 0)?;
                for item in items.iter().filter(|item| !item.is_null()) {
                    table.raw_push(self.field_to_lua(lua, field, item)?)?;
                }
                table.set_metatable(Some(self.list_mark.clone()))?;
                mlua::Value::Table(table)
            }
            Value::Object(fields) => {
                let table = lua.create_table_with_capacity(0, fields.len())?;
                for (name, value) in fields {
                    table.raw_set(name.as_str(), self.field_to_lua(lua, name, value)?)?;
                }
                table.set_metatable(Some(self.map_mark.clone()))?;
                mlua::Value::Table(table)
            }
        })
    }

    /// Converts a Lua value. An empty table that the script created is dropped, as in Karmada, unless it is the value itself.
    pub(crate) fn to_json(&self, value: &mlua::Value) -> mlua::Result<Value> {
        let mut allowed = MAX_WEIGHT;
        Ok(self
            .field_to_json("", value, 0, &mut allowed)?
            .unwrap_or_else(|| Map::new().into()))
    }

    fn field_to_json(
        &self,
        field: &str,
        value: &mlua::Value,
        depth: usize,
        allowed: &mut usize,
    ) -> mlua::Result<Option<Value>> {
        let invalid =
            |what: &str| Error::runtime(format!("the result has {what} in the field {field:?}"));
        // A few tables that contain each other many times stand for a huge document.
        let bytes = value.as_string().map_or(0, |text| text.as_bytes().len());
        *allowed = allowed
            .checked_sub(VALUE_WEIGHT + field.len() + bytes)
            .ok_or_else(|| Error::runtime("the result is too large"))?;
        let large = |double: f64| {
            self.large_integers
                .borrow()
                .get(&(field.to_owned(), double.to_bits()))
                .cloned()
        };
        Ok(Some(match value {
            mlua::Value::Nil => Value::Null,
            mlua::Value::Boolean(flag) => (*flag).into(),
            mlua::Value::Integer(integer) if integer.unsigned_abs() < MAX_EXACT => {
                (*integer).into()
            }
            mlua::Value::Integer(integer) => {
                large(*integer as f64).unwrap_or((*integer).into()).into()
            }
            mlua::Value::Number(double) => large(*double)
                .or(Number::from_f64(*double))
                .ok_or_else(|| invalid("a number that is not finite"))?
                .into(),
            mlua::Value::String(text) => text.to_string_lossy().into(),
            mlua::Value::Table(_) if depth == MAX_DEPTH => {
                return Err(invalid("a table that contains itself, or too many levels,"));
            }
            mlua::Value::Table(table) => {
                return self.table_to_json(field, table, depth + 1, allowed);
            }
            other => return Err(invalid(&format!("a {}", other.type_name()))),
        }))
    }

    fn table_to_json(
        &self,
        field: &str,
        table: &Table,
        depth: usize,
        allowed: &mut usize,
    ) -> mlua::Result<Option<Value>> {
        let invalid = || {
            Error::runtime(format!(
                "the table in the field {field:?} is neither a list from 1 to n nor a map with string keys"
            ))
        };
        let (mut fields, mut has_names, mut indexes, mut last_index) = (Map::new(), false, 0, 0);
        table.for_each(|key: mlua::Value, value: mlua::Value| {
            match key {
                mlua::Value::Integer(index @ 1..) => {
                    (indexes, last_index) = (indexes + 1, index.max(last_index));
                }
                mlua::Value::String(name) if name != RESERVED => {
                    let name = name.to_string_lossy();
                    has_names = true;
                    fields.extend(
                        self.field_to_json(&name, &value, depth, allowed)?
                            .map(|value| (name, value)),
                    );
                }
                _ => return Err(invalid()),
            }
            Ok(())
        })?;
        if indexes != last_index || (has_names && indexes > 0) {
            return Err(invalid());
        }
        let mark = table.metatable();
        if has_names || (indexes == 0 && mark.as_ref() == Some(&self.map_mark)) {
            return Ok(Some(fields.into()));
        }
        let mut items = Vec::new();
        for item in table.sequence_values::<mlua::Value>() {
            items.extend(self.field_to_json(field, &item?, depth, allowed)?);
        }
        Ok((indexes > 0 || mark.is_some()).then(|| items.into()))
    }
}
