//! Expressions over JSON without a schema, with the functions and the limits of validation rules.

use std::{collections::HashMap, sync::LazyLock};

use kube_cel::cel::{Context, IdedExpr, Value, common::ast::Expr};
use serde_json::{Number, Value as Json};

use super::{compile::compile_expression, expand::children, meter, types::Type, value};

/// The cost limit of one evaluation, which is that of one validation rule in kube-apiserver.
const BUDGET: u64 = 1_000_000;

static FUNCTIONS: LazyLock<Context<'static>> = LazyLock::new(value::context);

/// A compiled CEL expression.
pub struct Expression {
    compiled: IdedExpr,
    may_be_boolean: bool,
    may_be_strings: bool,
}

impl Expression {
    /// Compiles an expression that may use these variables.
    pub fn compile(text: &str, variables: &[&str]) -> Result<Self, String> {
        let names = variables.iter().map(|name| ((*name).to_owned(), Type::Dyn));
        let (compiled, type_) = compile_expression(text, names.collect())?;
        Ok(Self {
            compiled,
            may_be_boolean: matches!(type_, Type::Bool | Type::Dyn),
            may_be_strings: matches!(type_, Type::String | Type::List(_) | Type::Null | Type::Dyn),
        })
    }

    /// Returns whether the result can be a boolean.
    pub fn may_be_boolean(&self) -> bool {
        self.may_be_boolean
    }

    /// Returns whether the result can be a string, a list or null.
    pub fn may_be_strings(&self) -> bool {
        self.may_be_strings
    }

    /// Returns the fields that the expression selects from a variable.
    pub fn fields_of(&self, variable: &str) -> Vec<&str> {
        let (mut fields, mut open) = (Vec::new(), vec![&self.compiled]);
        while let Some(part) = open.pop() {
            if let Expr::Select(select) = &part.expr
                && matches!(&select.operand.expr, Expr::Ident(name) if name == variable)
            {
                fields.push(select.field.as_str());
            }
            children(part, &mut |child| open.push(child));
        }
        fields
    }

    /// Evaluates the expression with one variable. The result must be null, a boolean, a string or a list of those.
    ///
    /// Whole numbers are integers, as in the released versions. If that fails they are doubles, as in Kubernetes.
    pub fn evaluate(&self, name: &str, value: &Json) -> Result<Json, String> {
        (self.run(name, to_cel(value, Number::as_i64)))
            .or_else(|_| self.run(name, to_cel(value, |_| None)))
    }

    fn run(&self, name: &str, value: Value) -> Result<Json, String> {
        let (mut context, mut budget) = (FUNCTIONS.new_inner_scope(), BUDGET);
        context.add_variable_from_value(name, value);
        let result = meter::run(&self.compiled, &context, &mut budget)
            .ok_or("the expression exceeds its cost limit")?
            .map_err(|error| error.to_string())?;
        to_json(&result).ok_or_else(|| "the result is neither a boolean nor strings".to_owned())
    }
}

fn to_cel(value: &Json, as_integer: fn(&Number) -> Option<i64>) -> Value {
    match value {
        Json::Null => Value::Null,
        Json::Bool(value) => (*value).into(),
        Json::Number(number) => as_integer(number)
            .map_or_else(|| number.as_f64().unwrap_or_default().into(), Into::into),
        Json::String(text) => text.clone().into(),
        Json::Array(items) => items
            .iter()
            .map(|item| to_cel(item, as_integer))
            .collect::<Vec<_>>()
            .into(),
        Json::Object(fields) => fields
            .iter()
            .map(|(name, value)| (name.clone(), to_cel(value, as_integer)))
            .collect::<HashMap<_, _>>()
            .into(),
    }
}

fn to_json(value: &Value) -> Option<Json> {
    Some(match value {
        Value::Null => Json::Null,
        Value::Bool(value) => (*value).into(),
        Value::String(text) => text.as_str().into(),
        Value::List(items) => items.iter().map(to_json).collect::<Option<_>>()?,
        _ => return None,
    })
}
