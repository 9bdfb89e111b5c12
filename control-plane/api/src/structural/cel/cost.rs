//! An upper bound on the cost of an expression for a given object. Evaluating one AST node once costs 1.

use kube_cel::cel::{
    IdedExpr,
    common::ast::{ComprehensionExpr, Expr},
};
use serde_json::Value as Json;

use super::{
    expand::{KEYS, children},
    meter,
    types::escape,
};

/// The cost limit of all rules of one request.
pub(super) const REQUEST_LIMIT: u64 = 10_000_000;

/// Returns the cost of an expression if every comprehension range, other than a list literal, has this many elements.
pub(super) fn estimate(expr: &IdedExpr, elements: u64) -> u64 {
    CostCalculator {
        count: &|_, _| elements,
    }
    .of(expr, &mut Vec::new())
}

/// Returns the maximum cost of an expression for these variable values.
pub(super) fn upper_bound(expr: &IdedExpr, names: &[(&str, &Json)]) -> u64 {
    let max_size = names
        .iter()
        .map(|(_, value)| largest_size(value))
        .fold(1, u64::max);
    let count = |range: &IdedExpr, scope: &[Binding<'_>]| {
        possible_values(range, names, scope).map_or(max_size, |values| {
            values.into_iter().map(length).fold(0, u64::max)
        })
    };
    CostCalculator { count: &count }.of(expr, &mut Vec::new())
}

/// The variable of a comprehension, and its range.
type Binding<'e> = (&'e str, &'e IdedExpr);

struct CostCalculator<'c> {
    /// Returns the maximum number of elements of a range, given the enclosing comprehensions.
    count: &'c dyn Fn(&IdedExpr, &[Binding<'_>]) -> u64,
}

impl CostCalculator<'_> {
    fn of<'e>(&self, expr: &'e IdedExpr, scope: &mut Vec<Binding<'e>>) -> u64 {
        let expr = meter::unwrap_charge(expr).unwrap_or(expr);
        let Expr::Comprehension(part) = &expr.expr else {
            let mut sum: u64 = 1;
            children(expr, &mut |child| {
                sum = sum.saturating_add(self.of(child, scope));
            });
            return sum;
        };
        self.comprehension(part, scope)
    }

    fn comprehension<'e>(&self, part: &'e ComprehensionExpr, scope: &mut Vec<Binding<'e>>) -> u64 {
        let outside = self
            .of(&part.iter_range, scope)
            .saturating_add(self.of(&part.accu_init, scope));
        let count = match &part.iter_range.expr {
            Expr::List(list) => list.elements.len() as u64,
            _ => (self.count)(&part.iter_range, scope),
        };
        scope.push((&part.iter_var, &part.iter_range));
        let body = self
            .of(&part.loop_cond, scope)
            .saturating_add(self.of(&part.loop_step, scope));
        let result = self.of(&part.result, scope);
        scope.pop();
        count
            .saturating_mul(body)
            .saturating_add(outside)
            .saturating_add(result)
    }
}

/// The maximum number of values that are inspected to find the size of a range.
const MAX_INSPECTED_VALUES: usize = 10_000;

/// Returns the values that a field path can evaluate to, or `None` if the expression is no such path or there are too many.
fn possible_values<'v>(
    expr: &IdedExpr,
    names: &[(&str, &'v Json)],
    scope: &[Binding<'_>],
) -> Option<Vec<&'v Json>> {
    let found = match &expr.expr {
        Expr::Ident(name) => {
            if let Some(index) = scope.iter().rposition(|(variable, _)| variable == name) {
                let ranges = possible_values(scope[index].1, names, &scope[..index])?;
                ranges
                    .into_iter()
                    .flat_map(|range| range.as_array().into_iter().flatten())
                    .collect::<Vec<_>>()
            } else {
                let (_, value) = names.iter().find(|(known, _)| known == name)?;
                vec![*value]
            }
        }
        Expr::Select(select) => possible_values(&select.operand, names, scope)?
            .into_iter()
            .filter_map(|value| {
                let fields = value.as_object()?;
                let named = fields
                    .iter()
                    .find(|(name, _)| escape(name).as_deref() == Some(&select.field));
                fields.get(&select.field).or(named.map(|(_, value)| value))
            })
            .collect(),
        Expr::Call(call) if call.func_name == KEYS => {
            possible_values(call.args.first()?, names, scope)?
        }
        _ => return None,
    };
    (found.len() <= MAX_INSPECTED_VALUES).then_some(found)
}

fn length(value: &Json) -> u64 {
    match value {
        Json::Array(items) => items.len() as u64,
        Json::Object(fields) => fields.len() as u64,
        _ => 1,
    }
}

/// Returns the largest element count or string length anywhere in a value.
fn largest_size(value: &Json) -> u64 {
    match value {
        Json::Array(items) => items.iter().map(largest_size).fold(length(value), u64::max),
        Json::Object(fields) => fields
            .values()
            .map(largest_size)
            .fold(length(value), u64::max),
        Json::String(text) => text.len() as u64,
        _ => 1,
    }
}
