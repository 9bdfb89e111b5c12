//! The Lua 5.1 sandbox. Each call gets a new state, so that no script sees what another call left behind.
//!
//! A script has what it has in Karmada: the base, table, string and math libraries without the functions that load code or
//! reach metatables, `os.time`, `os.date`, and `require("kube")`. `prelude.lua` sets that up, and [`budget`] bounds the call.

mod budget;
mod clock;
mod convert;
mod kube;
mod pattern;

use std::rc::Rc;

use jiff::Timestamp;
use mlua::{Lua, LuaOptions, MultiValue, StdLib, Table, chunk::ChunkMode};
use serde_json::Value;

use self::{budget::Budget, convert::Converter};

/// The name of a script in its error messages, which is followed by the line.
const CHUNK_NAME: &str = "=script";

/// The reason why a script gave no result.
pub(crate) struct Failure {
    pub message: String,
    pub exceeded_limit: bool,
}

/// Checks that a script compiles and defines a function.
pub(crate) fn check(source: &str, function: &str) -> Result<(), Failure> {
    in_sandbox(&[], Timestamp::UNIX_EPOCH, |lua, _, _| {
        define(lua, source, function).map(drop)
    })
}

/// Calls a function of a script, and returns its first two results.
pub(crate) fn call(
    source: &str,
    function: &str,
    arguments: &[&Value],
    now: Timestamp,
) -> Result<Vec<Value>, Failure> {
    in_sandbox(arguments, now, |lua, converter, arguments| {
        let results: MultiValue = define(lua, source, function)?.call(arguments)?;
        results
            .iter()
            .take(2)
            .map(|result| converter.to_json(result))
            .collect()
    })
}

fn define(lua: &Lua, source: &str, function: &str) -> mlua::Result<mlua::Function> {
    // Lua does not verify bytecode, which could corrupt the process.
    lua.load(source)
        .set_name(CHUNK_NAME)
        .set_mode(ChunkMode::Text)
        .exec()?;
    match lua.globals().raw_get(function)? {
        mlua::Value::Function(defined) => Ok(defined),
        _ => Err(mlua::Error::runtime(format!(
            "the script must define the global function {function}"
        ))),
    }
}

fn in_sandbox<T>(
    arguments: &[&Value],
    now: Timestamp,
    run: impl FnOnce(&Lua, &Converter, MultiValue) -> mlua::Result<T>,
) -> Result<T, Failure> {
    let budget = Rc::new(Budget::for_arguments(arguments));
    let attempt = || {
        let lua = Lua::new_with(
            StdLib::TABLE | StdLib::STRING | StdLib::MATH,
            LuaOptions::new(),
        )?;
        let converter = Rc::new(Converter::new(&lua)?);
        let host = lua.create_table()?;
        budget::register(&lua, &host, &budget)?;
        pattern::register(&lua, &host, &budget)?;
        host.set("os", clock::library(&lua, now)?)?;
        host.set("kube", kube::library(&lua, &converter, &budget)?)?;
        host.set("sorted_keys", sorted_keys(&lua, &budget)?)?;
        lua.load(include_str!("prelude.lua"))
            .set_name("=sandbox")
            .call::<()>(host)?;
        let arguments = arguments
            .iter()
            .map(|argument| converter.to_lua(&lua, argument))
            .collect::<mlua::Result<_>>()?;
        budget.enforce(&lua)?;
        run(&lua, &converter, arguments)
    };
    attempt().map_err(|error| {
        let exceeded = budget
            .exceeded()
            .or(is_out_of_memory(&error).then_some("the script used too much memory"));
        Failure {
            exceeded_limit: exceeded.is_some(),
            message: exceeded.map_or_else(|| describe(&error), str::to_owned),
        }
    })
}

/// Returns the function that gives `pairs` its order: numbers, then strings, then the other keys. In Lua's own order a list
/// that a script builds from a map could change without a change of the map.
fn sorted_keys(lua: &Lua, budget: &Rc<Budget>) -> mlua::Result<mlua::Function> {
    let budget = Rc::clone(budget);
    lua.create_function(move |lua, table: Table| {
        let (mut numbers, mut strings, mut others) = (Vec::new(), Vec::new(), Vec::new());
        table.for_each(|key: mlua::Value, _: mlua::Value| {
            match key {
                mlua::Value::Integer(_) | mlua::Value::Number(_) => {
                    numbers.extend(lua.coerce_number(key)?);
                }
                mlua::Value::String(text) => strings.push(text.as_bytes().to_vec()),
                other => others.push(other),
            }
            budget.charge(1)
        })?;
        numbers.sort_by(f64::total_cmp);
        strings.sort();
        let keys = lua.create_sequence_from(numbers)?;
        strings
            .iter()
            .try_for_each(|text| keys.raw_push(lua.create_string(text)?))?;
        others.into_iter().try_for_each(|key| keys.raw_push(key))?;
        Ok(keys)
    })
}

fn is_out_of_memory(error: &mlua::Error) -> bool {
    match error {
        mlua::Error::CallbackError { cause, .. } => is_out_of_memory(cause),
        error => matches!(error, mlua::Error::MemoryError(_)),
    }
}

/// Returns the message of an error, without its stack traceback.
fn describe(error: &mlua::Error) -> String {
    match error {
        mlua::Error::CallbackError { cause, .. } => describe(cause),
        mlua::Error::SyntaxError { message, .. } | mlua::Error::RuntimeError(message) => message
            .split("\nstack traceback:")
            .next()
            .unwrap_or_default()
            .to_owned(),
        other => other.to_string(),
    }
}
