//! Expands the macros that the parser does not: `cel.bind`, and the two-variable comprehensions over maps and lists. The bound
//! variable is replaced by its value.

use kube_cel::cel::{
    IdedExpr,
    common::ast::{
        CallExpr, ComprehensionExpr, EntryExpr, Expr, ListExpr, LiteralValue, MapEntryExpr,
    },
};

use super::precheck::MAX_DEPTH;

/// The accumulator variable of a comprehension.
pub(super) const ACCUMULATOR: &str = "@result";

/// The internal function that returns the keys of a map or the indices of a list.
pub(super) const KEYS: &str = "@keys";

/// The maximum number of AST nodes. Substitution could otherwise grow an expression exponentially.
const MAX_NODES: usize = 10_000;

/// Expands all macros. Returns `None` if the expression becomes too large or too deep.
pub(super) fn expand(mut expr: IdedExpr) -> Option<IdedExpr> {
    let mut budget = MAX_NODES.checked_sub(node_count(&expr));
    expand_macros(&mut expr, &mut budget);
    (budget.is_some() && depth(&expr) <= MAX_DEPTH).then_some(expr)
}

/// The number of nodes that may still be added, or `None` once the limit is exceeded.
type NodeBudget = Option<usize>;

fn depth(expr: &IdedExpr) -> usize {
    let mut max_depth = 0;
    children(expr, &mut |child| max_depth = max_depth.max(depth(child)));
    max_depth + 1
}

fn node_count(expr: &IdedExpr) -> usize {
    let mut sum = 1;
    children(expr, &mut |child| sum += node_count(child));
    sum
}

/// Visits the direct children of an expression in source order.
pub(super) fn children<'e>(expr: &'e IdedExpr, visit: &mut dyn FnMut(&'e IdedExpr)) {
    match &expr.expr {
        Expr::Call(call) => {
            if let Some(target) = &call.target {
                visit(target);
            }
            call.args.iter().for_each(visit);
        }
        Expr::Comprehension(part) => {
            for part in [
                &part.iter_range,
                &part.accu_init,
                &part.loop_cond,
                &part.loop_step,
                &part.result,
            ] {
                visit(part);
            }
        }
        Expr::List(list) => list.elements.iter().for_each(visit),
        Expr::Map(map) => {
            for entry in &map.entries {
                if let EntryExpr::MapEntry(entry) = &entry.expr {
                    visit(&entry.key);
                    visit(&entry.value);
                }
            }
        }
        Expr::Select(select) => visit(&select.operand),
        Expr::Struct(_) | Expr::Ident(_) | Expr::Literal(_) | Expr::Unspecified => {}
    }
}

/// Visits the direct children of an expression mutably.
pub(super) fn children_mut(expr: &mut IdedExpr, change: &mut dyn FnMut(&mut IdedExpr)) {
    match &mut expr.expr {
        Expr::Call(call) => {
            if let Some(target) = &mut call.target {
                change(target);
            }
            call.args.iter_mut().for_each(change);
        }
        Expr::Comprehension(part) => {
            for part in [
                &mut part.iter_range,
                &mut part.accu_init,
                &mut part.loop_cond,
                &mut part.loop_step,
                &mut part.result,
            ] {
                change(part);
            }
        }
        Expr::List(list) => list.elements.iter_mut().for_each(change),
        Expr::Map(map) => {
            for entry in &mut map.entries {
                if let EntryExpr::MapEntry(MapEntryExpr { key, value, .. }) = &mut entry.expr {
                    change(key);
                    change(value);
                }
            }
        }
        Expr::Select(select) => change(&mut select.operand),
        Expr::Struct(_) | Expr::Ident(_) | Expr::Literal(_) | Expr::Unspecified => {}
    }
}

fn expand_macros(expr: &mut IdedExpr, budget: &mut NodeBudget) {
    children_mut(expr, &mut |child| expand_macros(child, budget));
    let (Expr::Call(call), Some(_)) = (&expr.expr, *budget) else {
        return;
    };
    if let Some(expanded) = expand_bind(call, budget).or_else(|| expand_two_variable(call, budget))
    {
        expr.expr = expanded;
        *budget = budget.filter(|_| depth(expr) <= MAX_DEPTH);
    }
}

fn name(expr: &IdedExpr) -> Option<&str> {
    match &expr.expr {
        Expr::Ident(name) => Some(name),
        _ => None,
    }
}

/// Expands `cel.bind(x, value, body)`.
fn expand_bind(call: &CallExpr, budget: &mut NodeBudget) -> Option<Expr> {
    let [variable, value, body] = call.args.as_slice() else {
        return None;
    };
    let target = call.target.as_deref()?;
    if call.func_name != "bind" || name(target) != Some("cel") {
        return None;
    }
    let mut body = body.clone();
    substitute(&mut body, name(variable)?, value, budget);
    Some(body.expr)
}

/// Expands a two-variable comprehension, such as `map.all(key, value, body)`.
fn expand_two_variable(call: &CallExpr, budget: &mut NodeBudget) -> Option<Expr> {
    let target = call.target.as_deref()?;
    let [key, value, rest @ ..] = call.args.as_slice() else {
        return None;
    };
    let (key, value) = (name(key)?, name(value)?);
    let element = make_call("_[_]", vec![target.clone(), ident(key)]);
    let mut substituted = |expr: &IdedExpr| {
        let mut expr = expr.clone();
        substitute(&mut expr, value, &element, budget);
        expr
    };
    let accumulated = || ident(ACCUMULATOR);
    let (init, condition, step, result) = match (call.func_name.as_str(), rest) {
        ("all", [body]) => (
            bool_literal(true),
            make_call("@not_strictly_false", vec![accumulated()]),
            make_call("_&&_", vec![accumulated(), substituted(body)]),
            accumulated(),
        ),
        ("exists", [body]) => (
            bool_literal(false),
            make_call(
                "@not_strictly_false",
                vec![make_call("!_", vec![accumulated()])],
            ),
            make_call("_||_", vec![accumulated(), substituted(body)]),
            accumulated(),
        ),
        ("existsOne" | "exists_one", [body]) => {
            let one = || literal(LiteralValue::Int(1.into()));
            let next = make_call("_+_", vec![accumulated(), one()]);
            (
                literal(LiteralValue::Int(0.into())),
                bool_literal(true),
                make_call("_?_:_", vec![substituted(body), next, accumulated()]),
                make_call("_==_", vec![accumulated(), one()]),
            )
        }
        ("transformList", [.., body]) if rest.len() <= 2 => {
            let item = make_expr(Expr::List(ListExpr::new(vec![substituted(body)])));
            let next = make_call("_+_", vec![accumulated(), item]);
            let step = match rest {
                [filter, _] => make_call("_?_:_", vec![substituted(filter), next, accumulated()]),
                _ => next,
            };
            (
                make_expr(Expr::List(ListExpr::new(Vec::new()))),
                bool_literal(true),
                step,
                accumulated(),
            )
        }
        _ => return None,
    };
    Some(Expr::Comprehension(Box::new(ComprehensionExpr {
        iter_range: make_call(KEYS, vec![target.clone()]),
        iter_var: key.to_owned(),
        iter_var2: None,
        accu_var: ACCUMULATOR.to_owned(),
        accu_init: init,
        loop_cond: condition,
        loop_step: step,
        result,
    })))
}

fn make_expr(expr: Expr) -> IdedExpr {
    IdedExpr { id: 0, expr }
}

fn ident(name: &str) -> IdedExpr {
    make_expr(Expr::Ident(name.to_owned()))
}

pub(super) fn literal(value: LiteralValue) -> IdedExpr {
    make_expr(Expr::Literal(value))
}

fn bool_literal(set: bool) -> IdedExpr {
    literal(LiteralValue::Boolean(set.into()))
}

pub(super) fn make_call(function: &str, args: Vec<IdedExpr>) -> IdedExpr {
    make_expr(Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: None,
        args,
    }))
}

/// Replaces a variable with a value, except where a comprehension shadows it.
fn substitute(expr: &mut IdedExpr, variable: &str, value: &IdedExpr, budget: &mut NodeBudget) {
    if name(expr) == Some(variable) {
        *budget = budget.and_then(|budget| budget.checked_sub(node_count(value) - 1));
        if budget.is_some() {
            *expr = value.clone();
        }
        return;
    }
    if let Expr::Comprehension(part) = &mut expr.expr
        && part.iter_var == variable
    {
        substitute(&mut part.iter_range, variable, value, budget);
        return;
    }
    children_mut(expr, &mut |child| {
        substitute(child, variable, value, budget);
    });
}
