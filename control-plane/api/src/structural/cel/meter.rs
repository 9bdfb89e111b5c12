//! What rules cost while they run: the rounds of their loops, and the size of what they make.
//!
//! [`cost`] knows beforehand what loops over an object cost. It does not know what a rule makes itself, and a text that is
//! doubled forty times is all the memory there is. So whatever is put into something larger is paid for first.

use std::{cell::Cell, sync::Arc};

use kube_cel::cel::{
    Context, ExecutionError, IdedExpr, ResolveResult, Value,
    common::ast::{Expr, LiteralValue},
    extractors::{Arguments, This},
    objects::OptionalValue,
};

use super::{
    cost,
    expand::{ACCUMULATOR, children_mut, literal, make_call},
};

/// Gives its argument, and pays for its size.
const SIZE: &str = "@size";
/// Gives its first argument, and pays the second.
const ROUND: &str = "@round";

/// So many bytes of text cost as much as one element.
const BYTES: usize = 4;

thread_local! {
    /// What the expression that runs on this thread may still cost; `None`: it wanted more. The interpreter hands
    /// functions nothing that they could change.
    static LEFT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Runs an expression that was [instrumented](instrument). `None`: it costs more than is `left`.
pub(super) fn run(expr: &IdedExpr, context: &Context<'_>, left: &mut u64) -> Option<ResolveResult> {
    LEFT.set(Some(std::mem::take(left)));
    let result = Value::resolve(expr, context);
    *left = LEFT.take()?;
    Some(result)
}

/// Puts the payments into an expression.
pub(super) fn instrument(expr: &mut IdedExpr) {
    children_mut(expr, &mut instrument);
    match &mut expr.expr {
        Expr::Comprehension(part) => {
            let price = literal(LiteralValue::UInt(
                cost::estimate(&part.loop_step, 0).into(),
            ));
            part.loop_cond = make_call(ROUND, vec![std::mem::take(&mut part.loop_cond), price]);
        }
        Expr::Call(call) if matches!(call.func_name.as_str(), "_+_" | "quote") => {
            call.args.iter_mut().for_each(pay_for);
        }
        Expr::List(_) | Expr::Map(_) => children_mut(expr, &mut pay_for),
        _ => {}
    }
}

fn pay_for(part: &mut IdedExpr) {
    let is_paid = match &part.expr {
        Expr::Call(call) => call.func_name == "_+_",
        Expr::Ident(name) => name == ACCUMULATOR,
        Expr::Literal(value) => !matches!(value, LiteralValue::String(_) | LiteralValue::Bytes(_)),
        Expr::List(_) | Expr::Map(_) => true,
        _ => false,
    };
    if !is_paid {
        *part = make_call(SIZE, vec![std::mem::take(part)]);
    }
}

/// What a payment was put around, if the expression is one.
pub(super) fn within(expr: &IdedExpr) -> Option<&IdedExpr> {
    match &expr.expr {
        Expr::Call(call) if matches!(call.func_name.as_str(), SIZE | ROUND) => call.args.first(),
        _ => None,
    }
}

/// Adds the payments, and replaces the functions whose result is as large as the product of their arguments.
pub(super) fn register(context: &mut Context<'_>) {
    context.add_function(SIZE, |value: Value| pay(size(&value)).map(|()| value));
    context.add_function(ROUND, |value: Value, price: u64| pay(price).map(|()| value));
    context.add_function("replace", replace);
    context.add_function("join", join);
}

fn pay(price: u64) -> Result<(), ExecutionError> {
    let left = LEFT.get().and_then(|left| left.checked_sub(price));
    LEFT.set(left);
    left.map(drop)
        .ok_or_else(|| ExecutionError::function_error(SIZE, "out of cost budget"))
}

fn of_text(bytes: usize) -> u64 {
    (bytes / BYTES) as u64
}

fn size(value: &Value) -> u64 {
    1 + match value {
        Value::String(text) => of_text(text.len()),
        Value::Bytes(bytes) => of_text(bytes.len()),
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

/// A negative count means all.
fn replace(This(text): This<Arc<String>>, Arguments(args): Arguments) -> ResolveResult {
    let (old, new, most) = match args.as_slice() {
        [Value::String(old), Value::String(new)] => (old, new, -1),
        [Value::String(old), Value::String(new), Value::Int(most)] => (old, new, *most),
        _ => return Err(ExecutionError::NoSuchOverload),
    };
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    let count = text.matches(old.as_str()).take(most).count();
    pay(of_text(count.saturating_mul(new.len())))?;
    Ok(text.replacen(old.as_str(), new, count).into())
}

fn join(This(items): This<Arc<Vec<Value>>>, Arguments(args): Arguments) -> ResolveResult {
    fn text(value: &Value) -> Result<&str, ExecutionError> {
        match value {
            Value::String(text) => Ok(text),
            _ => Err(ExecutionError::NoSuchOverload),
        }
    }
    let between = args.first().map_or(Ok(""), text)?;
    pay(of_text(items.len().saturating_mul(between.len())))?;
    let texts = items.iter().map(text).collect::<Result<Vec<_>, _>>()?;
    Ok(texts.join(between).into())
}
