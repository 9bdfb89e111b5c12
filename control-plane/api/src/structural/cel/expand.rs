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
    let mut room = MAX_NODES.checked_sub(nodes(&expr));
    walk(&mut expr, &mut room);
    (room.is_some() && depth(&expr) <= MAX_DEPTH).then_some(expr)
}

/// The number of nodes that may still be added, or `None` once the limit is exceeded.
type Room = Option<usize>;

fn depth(expr: &IdedExpr) -> usize {
    let mut most = 0;
    children(expr, &mut |child| most = most.max(depth(child)));
    most + 1
}

fn nodes(expr: &IdedExpr) -> usize {
    let mut sum = 1;
    children(expr, &mut |child| sum += nodes(child));
    sum
}

/// Visits the direct children of an expression in source order.
pub(super) fn children<'e>(expr: &'e IdedExpr, look: &mut dyn FnMut(&'e IdedExpr)) {
    match &expr.expr {
        Expr::Call(call) => {
            if let Some(target) = &call.target {
                look(target);
            }
            call.args.iter().for_each(look);
        }
        Expr::Comprehension(part) => {
            for part in [
                &part.iter_range,
                &part.accu_init,
                &part.loop_cond,
                &part.loop_step,
                &part.result,
            ] {
                look(part);
            }
        }
        Expr::List(list) => list.elements.iter().for_each(look),
        Expr::Map(map) => {
            for entry in &map.entries {
                if let EntryExpr::MapEntry(entry) = &entry.expr {
                    look(&entry.key);
                    look(&entry.value);
                }
            }
        }
        Expr::Select(select) => look(&select.operand),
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

fn walk(expr: &mut IdedExpr, room: &mut Room) {
    children_mut(expr, &mut |child| walk(child, room));
    let (Expr::Call(call), Some(_)) = (&expr.expr, *room) else {
        return;
    };
    if let Some(expanded) = bind(call, room).or_else(|| over_pairs(call, room)) {
        expr.expr = expanded;
        *room = room.filter(|_| depth(expr) <= MAX_DEPTH);
    }
}

fn name(expr: &IdedExpr) -> Option<&str> {
    match &expr.expr {
        Expr::Ident(name) => Some(name),
        _ => None,
    }
}

/// Expands `cel.bind(x, value, body)`.
fn bind(call: &CallExpr, room: &mut Room) -> Option<Expr> {
    let [variable, value, body] = call.args.as_slice() else {
        return None;
    };
    let target = call.target.as_deref()?;
    if call.func_name != "bind" || name(target) != Some("cel") {
        return None;
    }
    let mut body = body.clone();
    put(&mut body, name(variable)?, value, room);
    Some(body.expr)
}

/// Expands a two-variable comprehension, such as `map.all(key, value, body)`.
fn over_pairs(call: &CallExpr, room: &mut Room) -> Option<Expr> {
    let target = call.target.as_deref()?;
    let [key, value, rest @ ..] = call.args.as_slice() else {
        return None;
    };
    let (key, value) = (name(key)?, name(value)?);
    let element = make_call("_[_]", vec![target.clone(), ident(key)]);
    let mut placed = |expr: &IdedExpr| {
        let mut expr = expr.clone();
        put(&mut expr, value, &element, room);
        expr
    };
    let accumulated = || ident(ACCUMULATOR);
    let (init, condition, step, result) = match (call.func_name.as_str(), rest) {
        ("all", [body]) => (
            truth(true),
            make_call("@not_strictly_false", vec![accumulated()]),
            make_call("_&&_", vec![accumulated(), placed(body)]),
            accumulated(),
        ),
        ("exists", [body]) => (
            truth(false),
            make_call(
                "@not_strictly_false",
                vec![make_call("!_", vec![accumulated()])],
            ),
            make_call("_||_", vec![accumulated(), placed(body)]),
            accumulated(),
        ),
        ("existsOne" | "exists_one", [body]) => {
            let one = || literal(LiteralValue::Int(1.into()));
            let next = make_call("_+_", vec![accumulated(), one()]);
            (
                literal(LiteralValue::Int(0.into())),
                truth(true),
                make_call("_?_:_", vec![placed(body), next, accumulated()]),
                make_call("_==_", vec![accumulated(), one()]),
            )
        }
        ("transformList", [.., body]) if rest.len() <= 2 => {
            let item = make(Expr::List(ListExpr::new(vec![placed(body)])));
            let next = make_call("_+_", vec![accumulated(), item]);
            let step = match rest {
                [filter, _] => make_call("_?_:_", vec![placed(filter), next, accumulated()]),
                _ => next,
            };
            (
                make(Expr::List(ListExpr::new(Vec::new()))),
                truth(true),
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

fn make(expr: Expr) -> IdedExpr {
    IdedExpr { id: 0, expr }
}

fn ident(name: &str) -> IdedExpr {
    make(Expr::Ident(name.to_owned()))
}

pub(super) fn literal(value: LiteralValue) -> IdedExpr {
    make(Expr::Literal(value))
}

fn truth(set: bool) -> IdedExpr {
    literal(LiteralValue::Boolean(set.into()))
}

pub(super) fn make_call(function: &str, args: Vec<IdedExpr>) -> IdedExpr {
    make(Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: None,
        args,
    }))
}

/// Replaces a variable with a value, except where a comprehension shadows it.
fn put(expr: &mut IdedExpr, variable: &str, value: &IdedExpr, room: &mut Room) {
    if name(expr) == Some(variable) {
        *room = room.and_then(|room| room.checked_sub(nodes(value) - 1));
        if room.is_some() {
            *expr = value.clone();
        }
        return;
    }
    if let Expr::Comprehension(part) = &mut expr.expr
        && part.iter_var == variable
    {
        put(&mut part.iter_range, variable, value, room);
        return;
    }
    children_mut(expr, &mut |child| put(child, variable, value, room));
}
