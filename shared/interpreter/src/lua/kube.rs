//! The module `kube`, with the four functions that Karmada gives its scripts.

use std::rc::Rc;

use evenkeel_shared::{json::limits::Extent, quantity::Quantity};
use mlua::{Error, Lua, LuaString, Table, Variadic};
use serde_json::{Value, json};

use super::{budget::Budget, convert::Converter};
use crate::builtin::{dependencies::pod_dependencies, replicas::pod_requirements};

const MAX_QUANTITY_BYTES: usize = 100;

/// Reads a quantity. Nil is zero. The text stays in Lua's memory, which is limited.
fn quantity(text: Option<&LuaString>) -> mlua::Result<Quantity> {
    let Some(bytes) = text.map(LuaString::as_bytes) else {
        return Ok(Quantity::ZERO);
    };
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_QUANTITY_BYTES)]);
    let parsed = text
        .parse()
        .ok()
        .filter(|_| bytes.len() <= MAX_QUANTITY_BYTES);
    parsed.ok_or_else(|| Error::runtime(format!("{text:.40?} is not a quantity")))
}

/// Returns the module.
pub(super) fn library(
    lua: &Lua,
    converter: &Rc<Converter>,
    budget: &Rc<Budget>,
) -> mlua::Result<Table> {
    let resource_add = lua.create_function(|_, texts: Variadic<Option<LuaString>>| {
        let mut sum = Quantity::ZERO;
        for text in texts {
            let amount = quantity(text.as_ref())?;
            sum = if sum.is_zero() {
                amount
            } else {
                sum.plus(amount)
            };
        }
        Ok(sum.to_string())
    })?;
    let resource_quantity =
        lua.create_function(
            |_, text: Option<LuaString>| match quantity(text.as_ref())?.nanos() {
                ..0 => Err(Error::runtime(
                    "getResourceQuantity got a negative quantity",
                )),
                nanos => Ok(nanos as f64 / 1e9),
            },
        )?;
    let of_pod_template = |interpret: fn(&Value, &str) -> Value| {
        let (converter, budget) = (Rc::clone(converter), Rc::clone(budget));
        lua.create_function(move |lua, (template, namespace): (Table, Option<String>)| {
            let template = converter.to_json(&mlua::Value::Table(template))?;
            budget.charge(Extent::of(&template).weight() as u64 / 8)?;
            converter.to_lua(
                lua,
                &interpret(&template, namespace.as_deref().unwrap_or("default")),
            )
        })
    };
    let dependencies = |template: &Value, namespace: &str| {
        let found = pod_dependencies(&template["spec"], namespace, &Value::Null);
        json!((!found.is_empty()).then_some(found))
    };
    lua.create_table_from([
        ("resourceAdd", resource_add),
        ("getResourceQuantity", resource_quantity),
        (
            "accuratePodRequirements",
            of_pod_template(|template, _| json!(pod_requirements(template)))?,
        ),
        ("getPodDependencies", of_pod_template(dependencies)?),
    ])
}
