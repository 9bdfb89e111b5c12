//! Estimates the worst-case cost of a validation rule from its schema, with the weights of kube-apiserver.
//!
//! A CRD is accepted or rejected by this estimate. Where kube-apiserver knows no size for a value it assumes an infinite one and
//! rejects the rule. This estimate assumes a small one there, and leaves the rest to the [`meter`] at run time.

use kube_cel::cel::{
    IdedExpr,
    common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue},
};

use super::{expand::KEYS, meter, types::escape};
use crate::structural::{Additional, JsonType, Props};

/// The cost limit of one rule, over all values of its schema in an object.
pub(crate) const RULE_LIMIT: u64 = 10_000_000;
/// The cost limit of all rules of a schema.
pub(crate) const SCHEMA_LIMIT: u64 = 100_000_000;
/// The largest request in bytes. It bounds every list, map and string that has no bound of its own.
const REQUEST_BYTES: u64 = 3 << 20;

/// Returns the number of values of a schema that fit into one request.
pub(crate) fn cardinality(props: &Props) -> u64 {
    REQUEST_BYTES / (smallest_json(props) + 1)
}

/// Returns the cost of evaluating an expression once, with `self` and `oldSelf` of this schema.
pub(crate) fn cost(expr: &IdedExpr, props: &Props) -> u64 {
    let names = ["self", "oldSelf"].map(|name| (name, Shape::of(props)));
    Estimator {
        names: names.into(),
    }
    .expr(expr)
    .0
}

/// Returns the length of the shortest JSON text that a schema accepts.
fn smallest_json(props: &Props) -> u64 {
    let checks = props.checks.as_deref();
    match props.type_ {
        _ if props.int_or_string => 1,
        None | Some(JsonType::Integer | JsonType::Number) => 1,
        Some(JsonType::Boolean) => 4,
        Some(JsonType::String) => match checks.and_then(|checks| checks.format.as_deref()) {
            Some("duration") => 3,
            Some("date") => 12,
            Some("date-time") => 21,
            _ => 2,
        },
        Some(JsonType::Array) => 2,
        Some(JsonType::Object) => {
            let required = checks.into_iter().flat_map(|checks| &checks.required);
            let sizes = required.filter_map(|name| {
                let field = props
                    .properties
                    .get(name)
                    .filter(|field| field.default.is_none())?;
                Some(name.len() as u64 + smallest_json(field) + 4)
            });
            2 + sizes.sum::<u64>()
        }
    }
}

/// What is known about the size of a value.
#[derive(Clone, Debug)]
enum Shape<'p> {
    /// A number, a boolean, or a value of unknown size.
    Scalar,
    Object(&'p Props),
    /// A string or bytes of at most this length.
    Text(u64),
    List(u64, Box<Shape<'p>>),
    Map(u64, Box<Shape<'p>>),
}

impl<'p> Shape<'p> {
    fn of(props: &'p Props) -> Self {
        let checks = props.checks.as_deref();
        let available = REQUEST_BYTES - 2;
        match (props.type_, &props.items, &props.additional) {
            (Some(JsonType::Array), Some(items), _) => {
                let bound = checks.and_then(|checks| checks.max_items);
                let count = bound.unwrap_or_else(|| available / (smallest_json(items) + 1));
                Self::List(count, Box::new(Self::of(items)))
            }
            (Some(JsonType::Object), _, Additional::Schema(values)) => {
                let bound = checks.and_then(|checks| checks.max_properties);
                let count = bound.unwrap_or_else(|| available / (smallest_json(values) + 6));
                Self::Map(count, Box::new(Self::of(values)))
            }
            (Some(JsonType::Object), ..) => Self::Object(props),
            (type_, ..) if type_ == Some(JsonType::String) || props.int_or_string => {
                let bound = checks.and_then(|checks| checks.max_length);
                let values = checks
                    .and_then(|checks| checks.enum_values.as_ref())
                    .into_iter()
                    .flatten();
                let longest = values
                    .filter_map(|value| Some(value.as_str()?.len() as u64))
                    .max();
                Self::Text(match checks.and_then(|checks| checks.format.as_deref()) {
                    Some("duration" | "date-time") => 32,
                    Some("date") => 12,
                    Some("byte") => bound.unwrap_or(available),
                    // maxLength counts characters of up to four bytes.
                    _ => bound
                        .map(|bound| bound.saturating_mul(4))
                        .or(longest)
                        .unwrap_or(available),
                })
            }
            _ => Self::Scalar,
        }
    }

    fn size(&self) -> u64 {
        match self {
            Self::Scalar | Self::Object(_) => 0,
            Self::Text(size) | Self::List(size, _) | Self::Map(size, _) => *size,
        }
    }

    fn element(&self) -> Self {
        match self {
            Self::List(_, element) | Self::Map(_, element) => (**element).clone(),
            _ => Self::Scalar,
        }
    }

    fn field(&self, name: &str) -> Self {
        let Self::Object(props) = self else {
            return self.element();
        };
        let mut properties = props.properties.iter();
        let found = properties
            .find(|(property, _)| *property == name || escape(property).as_deref() == Some(name));
        found.map_or(Self::Scalar, |(_, props)| Self::of(props))
    }

    fn larger(self, other: Self) -> Self {
        if other.size() > self.size() || matches!(self, Self::Scalar) {
            other
        } else {
            self
        }
    }
}

/// Returns the cost of reading a string of this length once.
fn traversal(length: u64) -> u64 {
    length.div_ceil(10)
}

struct Estimator<'e, 'p> {
    names: Vec<(&'e str, Shape<'p>)>,
}

impl<'e, 'p> Estimator<'e, 'p> {
    /// Returns the cost of an expression and the shape of its value.
    fn expr(&mut self, expr: &'e IdedExpr) -> (u64, Shape<'p>) {
        if let Some(inner) = meter::unwrap_charge(expr) {
            return self.expr(inner);
        }
        match &expr.expr {
            Expr::Literal(LiteralValue::String(text)) => {
                (0, Shape::Text(text.inner().chars().count() as u64))
            }
            Expr::Literal(_) | Expr::Struct(_) | Expr::Unspecified => (0, Shape::Scalar),
            Expr::Ident(name) => {
                let known = self.names.iter().rev().find(|(known, _)| known == name);
                (1, known.map_or(Shape::Scalar, |(_, shape)| shape.clone()))
            }
            Expr::Select(select) => match self.expr(&select.operand) {
                (cost, _) if select.test => (cost, Shape::Scalar),
                (cost, operand) => (cost.saturating_add(1), operand.field(&select.field)),
            },
            Expr::List(list) => {
                let (cost, element) = self.all(list.elements.iter());
                (
                    cost.saturating_add(10),
                    Shape::List(list.elements.len() as u64, Box::new(element)),
                )
            }
            Expr::Map(map) => {
                let entries = map.entries.iter().filter_map(|entry| match &entry.expr {
                    EntryExpr::MapEntry(entry) => Some(entry),
                    EntryExpr::StructField(_) => None,
                });
                let (keys, _) = self.all(entries.clone().map(|entry| &entry.key));
                let (values, value) = self.all(entries.map(|entry| &entry.value));
                let shape = Shape::Map(map.entries.len() as u64, Box::new(value));
                (keys.saturating_add(values).saturating_add(30), shape)
            }
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
            Expr::Call(call) => self.call(call),
        }
    }

    /// Returns the total cost of expressions and the largest of their shapes.
    fn all(&mut self, exprs: impl Iterator<Item = &'e IdedExpr>) -> (u64, Shape<'p>) {
        exprs.fold((0, Shape::Scalar), |(sum, largest), expr| {
            let (cost, shape) = self.expr(expr);
            (sum.saturating_add(cost), largest.larger(shape))
        })
    }

    fn comprehension(&mut self, part: &'e ComprehensionExpr) -> (u64, Shape<'p>) {
        let (range_cost, range) = self.expr(&part.iter_range);
        let (init_cost, init) = self.expr(&part.accu_init);
        let variable = match &range {
            Shape::List(..) => range.element(),
            // kube-apiserver takes the keys of a map to be empty.
            _ => Shape::Text(0),
        };
        let depth = self.names.len();
        self.names
            .extend([(&*part.accu_var, init), (&*part.iter_var, variable)]);
        let (condition_cost, _) = self.expr(&part.loop_cond);
        let (step_cost, step) = self.expr(&part.loop_step);
        let (result_cost, _) = self.expr(&part.result);
        self.names.truncate(depth);
        let rounds = range
            .size()
            .saturating_mul(condition_cost.saturating_add(step_cost));
        let cost = [range_cost, init_cost, result_cost]
            .into_iter()
            .fold(rounds, u64::saturating_add);
        match step {
            Shape::List(_, element) => (cost, Shape::List(range.size(), element)),
            _ => (cost, Shape::Scalar),
        }
    }

    fn call(&mut self, call: &'e CallExpr) -> (u64, Shape<'p>) {
        // In `sets.contains(a, b)` the target is part of the function's name.
        let namespace = call
            .target
            .as_deref()
            .and_then(|target| match &target.expr {
                Expr::Ident(name) if super::functions::NAMESPACES.contains(&name.as_str()) => {
                    Some(name.as_str())
                }
                _ => None,
            });
        let operands = call
            .target
            .as_deref()
            .filter(|_| namespace.is_none())
            .into_iter();
        let (costs, shapes): (Vec<u64>, Vec<_>) =
            operands.chain(&call.args).map(|one| self.expr(one)).unzip();
        let name = call.func_name.as_str();
        if let ("_?_:_", [condition, yes, no], [_, first, second]) = (name, &costs[..], &shapes[..])
        {
            return (
                condition.saturating_add(*yes.max(no)),
                first.clone().larger(second.clone()),
            );
        }
        let (own, shape) = match (
            namespace,
            name,
            &shapes[..],
            call.args.get(1).map(|arg| &arg.expr),
        ) {
            (Some("sets"), _, [a, b], _) => {
                let passes = if name == "equivalent" { 2 } else { 1 };
                (
                    a.size()
                        .saturating_mul(b.size())
                        .saturating_mul(passes)
                        .saturating_add(1),
                    Shape::Scalar,
                )
            }
            (_, "_?._", [operand, _], Some(Expr::Literal(LiteralValue::String(field)))) => {
                (1, operand.field(field.inner()))
            }
            (_, "split", [text, _, _], Some(Expr::Literal(LiteralValue::Int(limit)))) => {
                let count = u64::try_from(*limit.inner()).unwrap_or(text.size());
                (
                    traversal(text.size().saturating_mul(2)),
                    Shape::List(count, Box::new(Shape::Scalar)),
                )
            }
            _ => function(name, &shapes),
        };
        (costs.into_iter().fold(own, u64::saturating_add), shape)
    }
}

/// Returns the cost of a function without that of its operands, and the shape of its result.
fn function<'p>(name: &str, operands: &[Shape<'p>]) -> (u64, Shape<'p>) {
    use Shape::{List, Scalar, Text};
    match (name, operands) {
        ("_&&_" | "_||_", _) => (0, Scalar),
        (KEYS, [range]) => (0, List(range.size(), Box::new(Scalar))),
        ("_==_" | "_!=_", [a, b])
        | ("_<_" | "_<=_" | "_>_" | "_>=_", [a @ Text(_), b @ Text(_)]) => {
            (traversal(a.size().min(b.size())), Scalar)
        }
        ("@in", [_, List(count, _)]) => (*count, Scalar),
        ("_+_", [Text(a), Text(b)]) => {
            (traversal(a.saturating_add(*b)), Text(a.saturating_add(*b)))
        }
        ("_+_", [List(a, first), List(b, second)]) => {
            let element = (**first).clone().larger((**second).clone());
            (1, List(a.saturating_add(*b), Box::new(element)))
        }
        ("_[_]" | "_[?_]", [container, _]) => (1, container.element()),
        ("dyn" | "value", [value]) => (1, value.clone()),
        ("orValue" | "or", [value, other]) => (1, value.clone().larger(other.clone())),
        ("startsWith" | "endsWith", [_, part]) => (traversal(part.size()), Scalar),
        ("contains", [Text(text), Text(part)]) => {
            (traversal(*text).saturating_mul(traversal(*part)), Scalar)
        }
        ("matches" | "find" | "findAll", [text, pattern, ..]) => {
            let cost =
                traversal(text.size().saturating_add(1)).saturating_mul(pattern.size().div_ceil(4));
            match name {
                "find" => (cost, text.clone()),
                "findAll" => (cost, List(text.size(), Box::new(Scalar))),
                _ => (cost, Scalar),
            }
        }
        (
            "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf",
            [List(count, element), ..],
        ) => {
            let each = if let Text(length) = **element {
                1 + traversal(length)
            } else {
                1
            };
            (count.saturating_mul(each), Scalar)
        }
        ("lowerAscii" | "upperAscii" | "substring" | "trim", [Text(length), ..]) => {
            (traversal(*length), Text(*length))
        }
        (
            "indexOf" | "lastIndexOf" | "url" | "quantity" | "isQuantity" | "ip" | "isIP" | "cidr"
            | "isCIDR" | "semver" | "isSemver" | "format",
            [Text(length), ..],
        ) => (traversal(*length), Scalar),
        ("replace", [Text(length), ..]) => (traversal(length.saturating_mul(2)), Text(*length)),
        ("split", [Text(length), ..]) => (
            traversal(length.saturating_mul(2)),
            List(*length, Box::new(Scalar)),
        ),
        ("join", [List(count, element), separator @ ..]) => {
            let each = element
                .size()
                .saturating_add(separator.first().map_or(0, Shape::size));
            let length = count.saturating_mul(each);
            (traversal(length), Text(length))
        }
        _ => (1, Scalar),
    }
}
