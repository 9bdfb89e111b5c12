//! The CEL expressions of the authentication configuration.

use std::{collections::HashMap, sync::LazyLock};

use kube_cel::{
    KubeCelExt as _,
    cel::{
        self, Context, IdedExpr,
        common::ast::{Expr, operators},
        parser::Parser,
    },
};
use serde::Deserialize;
use serde_json::Value;

static FUNCTIONS: LazyLock<Context<'static>> = LazyLock::new(|| Context::default().with_all());

/// A parsed expression.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub struct Expression {
    pub text: String,
    parsed: IdedExpr,
}

impl TryFrom<String> for Expression {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut parsed = Parser::new()
            .enable_optional_syntax(true)
            .parse(&text)
            .map_err(|error| format!("not a CEL expression: {error}"))?;
        select_by_index(&mut parsed);
        Ok(Self { text, parsed })
    }
}

/// Rewrites `a.?b` as `a[?"b"]`, because the interpreter fails on the first if the field is absent.
fn select_by_index(expression: &mut IdedExpr) {
    match &mut expression.expr {
        Expr::Call(call) => {
            if call.func_name == operators::OPT_SELECT {
                operators::OPT_INDEX.clone_into(&mut call.func_name);
            }
            call.target
                .as_deref_mut()
                .into_iter()
                .chain(&mut call.args)
                .for_each(select_by_index);
        }
        Expr::Comprehension(parts) => [&mut parts.iter_range, &mut parts.loop_step]
            .into_iter()
            .for_each(select_by_index),
        Expr::List(list) => list.elements.iter_mut().for_each(select_by_index),
        Expr::Select(select) => select_by_index(&mut select.operand),
        _ => {}
    }
}

fn to_cel(value: &Value) -> cel::Value {
    match value {
        Value::Null => cel::Value::Null,
        Value::Bool(value) => (*value).into(),
        Value::Number(number) => number
            .as_i64()
            .map_or_else(|| number.as_f64().unwrap_or_default().into(), Into::into),
        Value::String(text) => text.clone().into(),
        Value::Array(items) => items.iter().map(to_cel).collect::<Vec<_>>().into(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (name.clone(), to_cel(value)))
            .collect::<HashMap<_, _>>()
            .into(),
    }
}

fn to_json(value: &cel::Value) -> Option<Value> {
    Some(match value {
        cel::Value::Null => Value::Null,
        cel::Value::Bool(value) => (*value).into(),
        cel::Value::String(text) => text.as_str().into(),
        cel::Value::List(items) => items.iter().map(to_json).collect::<Option<_>>()?,
        _ => return None,
    })
}

impl Expression {
    /// Evaluates the expression with one variable.
    pub fn evaluate(&self, name: &str, value: &Value) -> Result<Value, String> {
        let mut context = FUNCTIONS.new_inner_scope();
        context.add_variable_from_value(name, to_cel(value));
        let result = cel::Value::resolve(&self.parsed, &context)
            .map_err(|error| format!("{}: {error}", self.text))?;
        to_json(&result).ok_or_else(|| format!("{} gives neither a boolean nor strings", self.text))
    }
}
