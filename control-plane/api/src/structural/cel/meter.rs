//! Run-time cost accounting for CEL rules: loop iterations, and the size of the values that a rule builds.
//!
//! [`cost`] bounds the loops over an object in advance, but not the values that a rule builds, and a string that is doubled forty
//! times exhausts the memory. A value is therefore charged for before it becomes part of a larger one.

use std::{cell::Cell, sync::Arc};

use kube_cel::cel::{
    Context, ExecutionError, IdedExpr, ResolveResult, Value,
    common::ast::{Expr, LiteralValue},
    extractors::{Arguments, This},
    objects::OptionalValue,
};

use super::{
    cost,
    expand::{ACCUMULATOR, KEYS, children_mut, literal, make_call},
    functions::NAMESPACES,
};

/// The internal function that charges for the size of its argument and returns it.
const SIZE: &str = "@size";
/// The internal function that charges its second argument for a loop iteration and returns the first.
const ITERATION: &str = "@round";

/// The internal function that charges for one pass over its argument and returns it.
const READ: &str = "@read";

/// How many times cheaper it is to read a value than to build it.
const READS_PER_UNIT: u64 = 10;
/// The cost of compiling a regular expression, which happens at each call.
const PATTERN_COST: u64 = 50;

/// The number of string bytes that cost as much as one element.
const BYTES_PER_UNIT: usize = 4;

thread_local! {
    /// The remaining budget of the expression that runs on this thread, or `None` once it is exceeded. It is thread-local
    /// because the interpreter passes no mutable state to functions.
    static LEFT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Evaluates an [instrumented](instrument) expression. Returns `None` if it exceeds the `remaining` budget.
pub(super) fn run(
    expr: &IdedExpr,
    context: &Context<'_>,
    remaining: &mut u64,
) -> Option<ResolveResult> {
    LEFT.set(Some(std::mem::take(remaining)));
    let result = Value::resolve(expr, context);
    *remaining = LEFT.take()?;
    Some(result)
}

/// Inserts the calls that charge costs into an expression.
pub(super) fn instrument(expr: &mut IdedExpr) {
    children_mut(expr, &mut instrument);
    match &mut expr.expr {
        Expr::Comprehension(part) => {
            let price = literal(LiteralValue::UInt(
                cost::estimate(&part.loop_step, 0).into(),
            ));
            part.loop_cond = make_call(ITERATION, vec![std::mem::take(&mut part.loop_cond), price]);
        }
        Expr::Call(call) if matches!(call.func_name.as_str(), "_+_" | "quote") => {
            call.args.iter_mut().for_each(charge_for_size);
        }
        // The interpreter fails on `a.?b` if the field is absent, and `a[?"b"]` means the same.
        Expr::Call(call) if call.func_name == "_?._" => "_[?_]".clone_into(&mut call.func_name),
        Expr::List(_) | Expr::Map(_) => children_mut(expr, &mut charge_for_size),
        _ => {}
    }
}

fn charge_for_size(part: &mut IdedExpr) {
    let is_charged = match &part.expr {
        Expr::Call(call) => call.func_name == "_+_",
        Expr::Ident(name) => name == ACCUMULATOR,
        Expr::Literal(value) => !matches!(value, LiteralValue::String(_) | LiteralValue::Bytes(_)),
        Expr::List(_) | Expr::Map(_) => true,
        _ => false,
    };
    if !is_charged {
        *part = make_call(SIZE, vec![std::mem::take(part)]);
    }
}

/// Makes each comparison and function pay for the size of its operands. It is for expressions whose cost no schema bounds.
pub(super) fn charge_for_reads(expr: &mut IdedExpr) {
    children_mut(expr, &mut charge_for_reads);
    let Expr::Call(call) = &mut expr.expr else {
        return;
    };
    let name = call.func_name.as_str();
    let is_function = name.starts_with(|first: char| first.is_ascii_alphabetic());
    if !is_function && !matches!(name, "_==_" | "_!=_" | "@in" | KEYS) {
        return;
    }
    let mut fixed_price = 0;
    if matches!(name, "matches" | "find" | "findAll") {
        fixed_price = PATTERN_COST;
    }
    let target = call.target.as_deref_mut();
    for operand in target.into_iter().chain(&mut call.args) {
        let is_free = match &operand.expr {
            Expr::Ident(name) => NAMESPACES.contains(&name.as_str()),
            Expr::Literal(_) => fixed_price == 0,
            _ => false,
        };
        if !is_free {
            let price = literal(LiteralValue::UInt(std::mem::take(&mut fixed_price).into()));
            *operand = make_call(READ, vec![std::mem::take(operand), price]);
        }
    }
}

/// Returns the original expression, if this one is a call that [`instrument`] wrapped around it.
pub(super) fn unwrap_charge(expr: &IdedExpr) -> Option<&IdedExpr> {
    match &expr.expr {
        Expr::Call(call) if matches!(call.func_name.as_str(), SIZE | ITERATION) => {
            call.args.first()
        }
        _ => None,
    }
}

/// Registers the charging functions, and metered versions of the functions whose output can be far larger than their input.
pub(super) fn register(context: &mut Context<'_>) {
    context.add_function(SIZE, |value: Value| charge(size(&value)).map(|()| value));
    context.add_function(ITERATION, |value: Value, price: u64| {
        charge(price).map(|()| value)
    });
    context.add_function(READ, |value: Value, price: u64| {
        charge(price + size(&value) / READS_PER_UNIT).map(|()| value)
    });
    context.add_function("lists.range", |count: i64| {
        charge(count.unsigned_abs())?;
        Ok::<_, ExecutionError>(Value::from((0..count).map(Value::Int).collect::<Vec<_>>()))
    });
    context.add_function("replace", replace);
    context.add_function("join", join);
}

pub(super) fn charge(price: u64) -> Result<(), ExecutionError> {
    let remaining = LEFT
        .get()
        .and_then(|remaining| remaining.checked_sub(price));
    LEFT.set(remaining);
    remaining
        .map(drop)
        .ok_or_else(|| ExecutionError::function_error(SIZE, "out of cost budget"))
}

fn string_cost(bytes: usize) -> u64 {
    (bytes / BYTES_PER_UNIT) as u64
}

fn size(value: &Value) -> u64 {
    1 + match value {
        Value::String(text) => string_cost(text.len()),
        Value::Bytes(bytes) => string_cost(bytes.len()),
        Value::List(items) => items.iter().map(size).sum(),
        Value::Map(map) => {
            let entries = map.map.iter();
            entries
                .map(|(key, value)| size(&key.into()) + size(value))
                .sum()
        }
        Value::Opaque(opaque) => {
            let optional = opaque.downcast_ref::<OptionalValue>();
            optional.and_then(OptionalValue::value).map_or(0, size)
        }
        _ => 0,
    }
}

/// Implements `replace`. A negative count replaces all occurrences.
fn replace(This(text): This<Arc<String>>, Arguments(args): Arguments) -> ResolveResult {
    let (old, new, limit) = match args.as_slice() {
        [Value::String(old), Value::String(new)] => (old, new, -1),
        [Value::String(old), Value::String(new), Value::Int(limit)] => (old, new, *limit),
        _ => return Err(ExecutionError::NoSuchOverload),
    };
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let count = text.matches(old.as_str()).take(limit).count();
    charge(string_cost(count.saturating_mul(new.len())))?;
    Ok(text.replacen(old.as_str(), new, count).into())
}

fn join(This(items): This<Arc<Vec<Value>>>, Arguments(args): Arguments) -> ResolveResult {
    fn text(value: &Value) -> Result<&str, ExecutionError> {
        match value {
            Value::String(text) => Ok(text),
            _ => Err(ExecutionError::NoSuchOverload),
        }
    }
    let separator = args.first().map_or(Ok(""), text)?;
    charge(string_cost(items.len().saturating_mul(separator.len())))?;
    let texts = items.iter().map(text).collect::<Result<Vec<_>, _>>()?;
    Ok(texts.join(separator).into())
}
