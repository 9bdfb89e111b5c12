//! The CEL type checker. It accepts anything whose type is known only at run time.

use kube_cel::cel::{
    IdedExpr,
    common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, SelectExpr},
};

use super::{expand::KEYS, functions, position, position::Token, types::Type};

/// The maximum number of errors that are reported for one expression.
pub(super) const MAX_ERRORS: usize = 10;

/// The names of types, which are values too.
pub(super) const TYPE_NAMES: [&str; 10] = [
    "bool",
    "int",
    "uint",
    "double",
    "string",
    "bytes",
    "list",
    "map",
    "null_type",
    "type",
];

/// Returns the type of an expression whose variables have the types in `names`, or its type errors in cel-go's format.
pub(super) fn check<'p>(
    text: &str,
    expr: &IdedExpr,
    names: Vec<(String, Type<'p>)>,
) -> Result<Type<'p>, String> {
    let mut checker = Checker {
        names,
        seen: Vec::new(),
        errors: Vec::new(),
    };
    let type_ = checker.expr(expr);
    if checker.errors.is_empty() {
        return Ok(type_);
    }
    let tokens = position::tokens(text);
    let mut errors = checker
        .errors
        .iter()
        .map(|(token, count, why)| {
            let column = tokens
                .iter()
                .filter(|(other, _)| other == token)
                .nth(*count)
                .map_or(1, |(_, column)| *column);
            (column, position::error(text, column, why))
        })
        .collect::<Vec<_>>();
    errors.sort_by_key(|(column, _)| *column);
    let errors = errors.into_iter().map(|(_, error)| error);
    Err(errors.collect::<Vec<_>>().join("\n"))
}

struct Checker<'p> {
    names: Vec<(String, Type<'p>)>,
    /// The tokens visited so far, in source order.
    seen: Vec<Token>,
    errors: Vec<(Token, usize, String)>,
}

impl<'p> Checker<'p> {
    fn record_token(&mut self, mention: Token) -> (Token, usize) {
        let count = self.seen.iter().filter(|seen| **seen == mention).count();
        self.seen.push(mention.clone());
        (mention, count)
    }

    fn fail(&mut self, (token, count): (Token, usize), why: String) -> Type<'p> {
        if self.errors.len() < MAX_ERRORS {
            self.errors.push((token, count, why));
        }
        Type::Dyn
    }

    fn expr(&mut self, expr: &IdedExpr) -> Type<'p> {
        match &expr.expr {
            Expr::Literal(literal) => match literal {
                LiteralValue::Boolean(_) => Type::Bool,
                LiteralValue::Bytes(_) => Type::Bytes,
                LiteralValue::Double(_) => Type::Double,
                LiteralValue::Int(_) => Type::Int,
                LiteralValue::Null => Type::Null,
                LiteralValue::String(_) => Type::String,
                LiteralValue::UInt(_) => Type::Uint,
            },
            Expr::Ident(name) => self.name(name),
            Expr::Select(select) => self.select(select),
            Expr::Call(call) => self.call(call),
            Expr::List(list) => {
                let types = list.elements.iter().map(|element| self.expr(element));
                let types = types.collect::<Vec<_>>();
                Type::List(Box::new(common_type(types)))
            }
            Expr::Map(map) => {
                let mut values = Vec::new();
                for entry in &map.entries {
                    if let EntryExpr::MapEntry(entry) = &entry.expr {
                        self.expr(&entry.key);
                        values.push(self.expr(&entry.value));
                    }
                }
                Type::Map(Box::new(common_type(values)))
            }
            Expr::Comprehension(part) => self.comprehension(part),
            Expr::Struct(part) => {
                let token = self.record_token(Token::Name(part.type_name.clone()));
                let why = undeclared(&part.type_name);
                self.fail(token, why)
            }
            Expr::Unspecified => Type::Dyn,
        }
    }

    fn name(&mut self, name: &str) -> Type<'p> {
        let known = self.names.iter().rev().find(|(known, _)| known == name);
        let known = known.map(|(_, type_)| type_.clone());
        if name.starts_with('@') {
            return known.unwrap_or(Type::Dyn);
        }
        let token = self.record_token(Token::Name(name.to_owned()));
        match known {
            Some(type_) => type_,
            None if TYPE_NAMES.contains(&name) => Type::Name,
            None => self.fail(token, undeclared(name)),
        }
    }

    fn select(&mut self, select: &SelectExpr) -> Type<'p> {
        let operand = self.expr(&select.operand);
        let token = self.record_token(Token::Field(select.field.clone()));
        let found = self.field(&operand, &select.field, token);
        if select.test { Type::Bool } else { found }
    }

    fn field(&mut self, operand: &Type<'p>, name: &str, token: (Token, usize)) -> Type<'p> {
        match operand {
            Type::Dyn => Type::Dyn,
            Type::Optional(of) => {
                let field = self.field(of, name, token);
                Type::Optional(Box::new(field))
            }
            Type::Map(_) | Type::Object(..) => match operand.field(name) {
                Some(type_) => type_,
                None => self.fail(token, format!("undefined field '{name}'")),
            },
            other => {
                let why = format!("type '{other}' does not support field selection");
                self.fail(token, why)
            }
        }
    }

    fn comprehension(&mut self, part: &ComprehensionExpr) -> Type<'p> {
        let range = self.expr(&part.iter_range);
        self.record_token(Token::Name(part.iter_var.clone()));
        let element = match range {
            Type::List(of) => *of,
            Type::Map(_) | Type::Object(..) => Type::String,
            Type::Dyn => Type::Dyn,
            other => {
                let (token, why) = (
                    (Token::Name(part.iter_var.clone()), 0),
                    format!(
                        "expression of type '{other}' cannot be range of a comprehension (must be list, map, or dynamic)"
                    ),
                );
                self.fail(token, why)
            }
        };
        let init = self.expr(&part.accu_init);
        let depth = self.names.len();
        // The accumulator of `map` or `filter` gets its element type from the loop step.
        let accumulated = match init {
            Type::List(_) => Type::Dyn,
            other => other,
        };
        self.names.push((part.accu_var.clone(), accumulated));
        self.names.push((part.iter_var.clone(), element));
        self.expr(&part.loop_cond);
        let step = self.expr(&part.loop_step);
        let is_list = matches!(part.accu_init.expr, Expr::List(_));
        let result = if is_list {
            step
        } else {
            self.expr(&part.result)
        };
        self.names.truncate(depth);
        result
    }

    fn call(&mut self, call: &CallExpr) -> Type<'p> {
        let name = call.func_name.as_str();
        if let Some(operator) = operator(name) {
            return self.operator(operator, call);
        }
        match name {
            "@not_strictly_false" => {
                call.args.iter().for_each(|arg| {
                    self.expr(arg);
                });
                return Type::Bool;
            }
            KEYS => {
                let range = call.args.first().map(|arg| self.expr(arg));
                return match range {
                    Some(Type::List(_)) => Type::List(Box::new(Type::Int)),
                    Some(Type::Map(_) | Type::Object(..)) => Type::List(Box::new(Type::String)),
                    _ => Type::Dyn,
                };
            }
            "_?._" | "_[?_]" => {
                let types = call.args.iter().map(|arg| self.expr(arg));
                let target = types.collect::<Vec<_>>().into_iter().next();
                let below = match (target, call.args.get(1).map(|arg| &arg.expr)) {
                    (
                        Some(Type::Optional(of)),
                        Some(Expr::Literal(LiteralValue::String(field))),
                    ) => of.field(field.inner()),
                    (Some(target), Some(Expr::Literal(LiteralValue::String(field)))) => {
                        target.field(field.inner())
                    }
                    _ => Some(Type::Dyn),
                };
                return Type::Optional(Box::new(below.unwrap_or(Type::Dyn)));
            }
            _ => {}
        }
        // In `sets.contains` the target is a namespace, and part of the function's name.
        let namespace = call
            .target
            .as_deref()
            .and_then(|target| match &target.expr {
                Expr::Ident(namespace) if functions::NAMESPACES.contains(&namespace.as_str()) => {
                    Some(namespace)
                }
                _ => None,
            });
        let (full, target) = match (namespace, &call.target) {
            (Some(namespace), _) => (format!("{namespace}.{name}"), None),
            (None, Some(target)) => (name.to_owned(), Some(self.expr(target))),
            (None, None) => (name.to_owned(), None),
        };
        let token = self.record_token(Token::Call(name.to_owned()));
        let args = call.args.iter().map(|arg| self.expr(arg));
        let args = args.collect::<Vec<_>>();
        if matches!(target, Some(Type::Dyn)) || args.iter().any(|arg| matches!(arg, Type::Dyn)) {
            // The overload is chosen at run time, so only the function's existence can be checked now.
            if let Ok(result) = functions::result_type(&full, target.as_ref(), &args) {
                return result.unwrap_or(Type::Dyn);
            }
        }
        match functions::result_type(&full, target.as_ref(), &args) {
            Ok(Some(type_)) => type_,
            Ok(None) => {
                let why = no_overload(&full, target.as_ref(), &args);
                self.fail(token, why)
            }
            Err(()) => self.fail(token, undeclared(&full)),
        }
    }

    fn operator(&mut self, symbol: &'static str, call: &CallExpr) -> Type<'p> {
        let synthetic = call
            .args
            .iter()
            .any(|arg| matches!(&arg.expr, Expr::Ident(name) if name.starts_with('@')));
        let is_prefix = call.args.len() == 1;
        let mut types = Vec::new();
        let mut token = None;
        for (index, arg) in call.args.iter().enumerate() {
            // The operator precedes the only operand, or the second of several.
            if (is_prefix || index == 1) && !synthetic {
                token = Some(self.record_token(Token::Operator(symbol)));
            }
            types.push(self.expr(arg));
        }
        operator_result(&call.func_name, &types).unwrap_or_else(|| {
            let token = token.unwrap_or((Token::Operator(symbol), 0));
            let why = no_overload(&call.func_name, None, &types);
            self.fail(token, why)
        })
    }
}

fn undeclared(name: &str) -> String {
    format!("undeclared reference to '{name}' (in container '')")
}

fn no_overload(name: &str, target: Option<&Type<'_>>, args: &[Type<'_>]) -> String {
    let args = args.iter().map(ToString::to_string).collect::<Vec<_>>();
    let args = args.join(", ");
    let target = target.map_or_else(String::new, |target| format!("{target}."));
    format!("found no matching overload for '{name}' applied to '{target}({args})'")
}

/// Returns the source symbol of an operator function.
fn operator(function: &str) -> Option<&'static str> {
    Some(match function {
        "_==_" => "==",
        "_!=_" => "!=",
        "_<_" => "<",
        "_<=_" => "<=",
        "_>_" => ">",
        "_>=_" => ">=",
        "_&&_" => "&&",
        "_||_" => "||",
        "_+_" => "+",
        "_-_" | "-_" => "-",
        "_*_" => "*",
        "_/_" => "/",
        "_%_" => "%",
        "!_" => "!",
        "_?_:_" => "?",
        "_[_]" => "[",
        "@in" => "in",
        _ => return None,
    })
}

/// Returns the common type of the elements, or `dyn` if they have none.
fn common_type(types: Vec<Type<'_>>) -> Type<'_> {
    let mut types = types.into_iter();
    let Some(first) = types.next() else {
        return Type::Dyn;
    };
    if types.all(|type_| first.is_compatible(&type_)) {
        first
    } else {
        Type::Dyn
    }
}

/// Returns the result type of an operator, or `None` if it does not accept these operands.
fn operator_result<'p>(function: &str, types: &[Type<'p>]) -> Option<Type<'p>> {
    let is_bool = |type_: &Type<'_>| matches!(type_, Type::Bool | Type::Dyn);
    match (function, types) {
        ("_&&_" | "_||_", [a, b]) => (is_bool(a) && is_bool(b)).then_some(Type::Bool),
        ("!_", [a]) => is_bool(a).then_some(Type::Bool),
        ("-_", [a]) => matches!(a, Type::Int | Type::Double | Type::Dyn).then(|| a.clone()),
        ("_?_:_", [condition, a, b]) => (is_bool(condition) && a.is_compatible(b))
            .then(|| if matches!(a, Type::Dyn) { b } else { a }.clone()),
        ("_==_" | "_!=_", [a, b]) => a.is_compatible(b).then_some(Type::Bool),
        ("_<_" | "_<=_" | "_>_" | "_>=_", [a, b]) => {
            let ordered = |type_: &Type<'_>| {
                matches!(
                    type_,
                    Type::Dyn
                        | Type::Bool
                        | Type::String
                        | Type::Bytes
                        | Type::Timestamp
                        | Type::Duration
                ) || type_.is_number()
            };
            let numbers = a.is_number() && b.is_number();
            (ordered(a) && ordered(b) && (numbers || a.is_compatible(b))).then_some(Type::Bool)
        }
        ("_+_" | "_-_" | "_*_" | "_/_" | "_%_", [a, b]) => arithmetic(function, a, b),
        ("_[_]", [container, index]) => match container {
            Type::Dyn => Some(Type::Dyn),
            Type::List(of) => index.is_compatible(&Type::Int).then(|| (**of).clone()),
            Type::Map(of) => index.is_compatible(&Type::String).then(|| (**of).clone()),
            Type::Object(..) => index.is_compatible(&Type::String).then_some(Type::Dyn),
            Type::Optional(of) => Some(Type::Optional(of.clone())),
            _ => None,
        },
        ("@in", [element, container]) => match container {
            Type::Dyn | Type::Object(..) => Some(Type::Bool),
            Type::List(of) => element.is_compatible(of).then_some(Type::Bool),
            Type::Map(_) => element.is_compatible(&Type::String).then_some(Type::Bool),
            _ => None,
        },
        _ => None,
    }
}

fn arithmetic<'p>(function: &str, a: &Type<'p>, b: &Type<'p>) -> Option<Type<'p>> {
    match (function, a, b) {
        (_, Type::Dyn, other) | (_, other, Type::Dyn) => Some(match other {
            Type::Timestamp | Type::Duration => Type::Dyn,
            other => other.clone(),
        }),
        ("_%_", Type::Double, _) => None,
        (_, a, b) if a.is_number() => a.is_compatible(b).then(|| a.clone()),
        ("_+_", Type::String, Type::String) => Some(Type::String),
        ("_+_", Type::Bytes, Type::Bytes) => Some(Type::Bytes),
        ("_+_", Type::List(of), Type::List(_)) => Some(if a.is_compatible(b) {
            a.clone()
        } else {
            Type::List(of.clone())
        }),
        ("_+_", Type::Duration, Type::Timestamp)
        | ("_+_" | "_-_", Type::Timestamp, Type::Duration) => Some(Type::Timestamp),
        ("_+_" | "_-_", Type::Duration, Type::Duration)
        | ("_-_", Type::Timestamp, Type::Timestamp) => Some(Type::Duration),
        _ => None,
    }
}
