//! The functions on text in which the CEL library differs from Kubernetes.

use std::sync::{Arc, LazyLock};

use kube_cel::{
    KubeCelExt as _,
    cel::{
        Context, ExecutionError, Program, ResolveResult, Value,
        extractors::{Arguments, This},
    },
};

pub(super) fn register(context: &mut Context<'_>) {
    context.add_function("string", string);
    context.add_function("split", split);
}

/// Adds booleans to the library's conversion, which can only be reached by an expression.
fn string(This(value): This<Value>) -> ResolveResult {
    static LIBRARY: LazyLock<Context<'static>> = LazyLock::new(|| Context::default().with_all());
    static CALL: LazyLock<Program> =
        LazyLock::new(|| Program::compile("string(value)").expect("the expression is valid"));
    if let Value::Bool(value) = value {
        return Ok(value.to_string().into());
    }
    let mut scope = LIBRARY.new_inner_scope();
    scope.add_variable_from_value("value", value);
    CALL.execute(&scope)
}

/// As in Go, an empty separator gives the characters, and a negative count gives all parts.
fn split(This(text): This<Arc<String>>, Arguments(args): Arguments) -> ResolveResult {
    let (separator, limit) = match args.as_slice() {
        [Value::String(separator)] => (separator, -1),
        [Value::String(separator), Value::Int(limit)] => (separator, *limit),
        _ => return Err(ExecutionError::NoSuchOverload),
    };
    let mut limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let mut skipped = 0;
    if separator.is_empty() {
        // Rust also finds the empty separator before the first character and after the last.
        limit = limit.min(text.chars().count()) + 1;
        skipped = 1;
    }
    let parts = text.splitn(limit, separator.as_str()).skip(skipped);
    Ok(parts.map(Value::from).collect::<Vec<_>>().into())
}
