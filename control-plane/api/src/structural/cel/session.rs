//! Evaluates the expressions of admission policies: several variables, whose types are known only at run time, and one budget.

use std::{collections::BTreeMap, sync::Arc};

use kube_cel::cel::{
    Context, ExecutionError, IdedExpr, Value,
    common::ast::{Expr, LiteralValue},
};
use serde_json::Value as Json;

use super::{
    authorizer::{self, Authorize},
    compile::compile_expression,
    expand::{children_mut, literal, make_call},
    meter,
    run::error_message,
    types::Type,
    value,
};
use crate::auth::UserInfo;

/// The cost limit of one expression, as in kube-apiserver.
const EXPRESSION_BUDGET: u64 = 1_000_000;

/// The map in which a policy finds the values of its own `variables`.
const COMPOSED: &str = "variables";

/// What an expression has to evaluate to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResultType {
    Any,
    Boolean,
    Text,
    TextOrNull,
}

/// A compiled expression of a policy.
pub(crate) struct Program {
    expr: IdedExpr,
    /// The policy's variables that the expression reads.
    composed: Vec<String>,
}

impl Program {
    /// Compiles an expression that may read `declared`, and `composed` as the fields of `variables`.
    pub(crate) fn compile(
        text: &str,
        declared: &[&str],
        composed: &[&str],
        result: ResultType,
    ) -> Result<Self, String> {
        let names = declared.iter().map(|name| ((*name).to_owned(), Type::Dyn));
        let (mut expr, found) = compile_expression(text, names.collect())
            .map_err(|why| format!("compilation failed: {why}"))?;
        match (result, found) {
            (ResultType::Any, _)
            | (_, Type::Dyn)
            | (ResultType::Boolean, Type::Bool)
            | (ResultType::Text | ResultType::TextOrNull, Type::String)
            | (ResultType::TextOrNull, Type::Null) => {}
            (ResultType::Boolean, found) => {
                return Err(format!("must evaluate to bool but got {found}"));
            }
            (_, found) => return Err(format!("must evaluate to string but got {found}")),
        }
        let mut read = Vec::new();
        rewrite_selections(&mut expr, &mut read);
        meter::charge_for_reads(&mut expr);
        if let Some(unknown) = read.iter().find(|name| !composed.contains(&name.as_str())) {
            return Err(format!(
                "compilation failed: undefined field '{unknown}' of {COMPOSED}"
            ));
        }
        Ok(Self {
            expr,
            composed: read,
        })
    }
}

/// Turns `variables.a` into a variable of its own, so that its error counts only where it is read. Turns any other `a.b` into
/// `a["b"]`: the interpreter answers `false` for a field of null, which would let a request pass that Kubernetes denies.
fn rewrite_selections(expr: &mut IdedExpr, composed: &mut Vec<String>) {
    children_mut(expr, &mut |child| rewrite_selections(child, composed));
    let Expr::Select(select) = &mut expr.expr else {
        return;
    };
    if matches!(&select.operand.expr, Expr::Ident(name) if name == COMPOSED) {
        composed.push(select.field.clone());
        if select.test {
            *expr = literal(LiteralValue::Boolean(true.into()));
        } else {
            expr.expr = Expr::Ident(format!("{COMPOSED}.{}", select.field));
        }
    } else if !select.test {
        let field = literal(LiteralValue::String(select.field.clone().into()));
        *expr = make_call("_[_]", vec![std::mem::take(&mut *select.operand), field]);
    }
}

/// The functions that policies may call.
pub(crate) struct Functions(Context<'static>);

impl Functions {
    pub(crate) fn new(authorize: Authorize) -> Self {
        let mut context = value::context();
        authorizer::register(&mut context, authorize);
        Self(context)
    }
}

/// Variables that many evaluations share, so that each is converted once.
pub(crate) struct Scope<'a>(Context<'a>);

impl<'a> Scope<'a> {
    pub(crate) fn new(functions: &'a Functions) -> Self {
        Self(functions.0.new_inner_scope())
    }

    pub(crate) fn set(&mut self, name: &str, json: &Json) {
        set_json(&mut self.0, name, json);
    }

    /// Sets `authorizer`, which asks for the rights of `user`. `resource` has the attributes of `authorizer.requestResource`.
    pub(crate) fn set_authorizer(&mut self, user: &UserInfo, resource: Json) {
        self.set("authorizer", &authorizer::variable(user, resource));
    }
}

fn set_json(context: &mut Context<'_>, name: &str, json: &Json) {
    let converted = value::of(json, &Type::Dyn, context);
    context.add_variable_from_value(name, converted);
}

/// Why an expression has no result.
#[derive(Clone, Debug)]
pub(crate) enum EvaluationError {
    /// The budget of the whole session is used up.
    OutOfBudget,
    Failed(String),
}

/// A policy's variable: its name, and its expression or the reason why that does not compile.
pub(crate) type Variable = (String, Result<Program, String>);

/// The evaluation of one policy with one parameter.
pub(crate) struct Session<'a> {
    context: Context<'a>,
    variables: &'a [Variable],
    /// The variables that have been evaluated, each with its error if it has failed.
    evaluated: BTreeMap<&'a str, Option<String>>,
    budget: u64,
}

impl<'a> Session<'a> {
    pub(crate) fn new(scope: &'a Scope<'a>, variables: &'a [Variable], budget: u64) -> Self {
        Self {
            context: scope.0.new_inner_scope(),
            variables,
            evaluated: BTreeMap::new(),
            budget,
        }
    }

    pub(crate) fn set(&mut self, name: &str, json: &Json) {
        set_json(&mut self.context, name, json);
    }

    pub(crate) fn set_budget(&mut self, budget: u64) {
        self.budget = budget;
    }

    /// Returns whether an expression is true.
    pub(crate) fn holds(&mut self, program: &Program) -> Result<bool, EvaluationError> {
        match self.evaluate(program)? {
            Value::Bool(result) => Ok(result),
            _ => Err(EvaluationError::Failed("the result is not a bool".into())),
        }
    }

    /// Returns the text of an expression, or `None` for null.
    pub(crate) fn text(
        &mut self,
        program: &Program,
    ) -> Result<Option<Arc<String>>, EvaluationError> {
        match self.evaluate(program)? {
            Value::String(text) => Ok(Some(text)),
            Value::Null => Ok(None),
            _ => Err(EvaluationError::Failed("the result is not a string".into())),
        }
    }

    fn evaluate(&mut self, program: &Program) -> Result<Value, EvaluationError> {
        for name in &program.composed {
            self.compose(name)?;
        }
        let allowed = self.budget.min(EXPRESSION_BUDGET);
        let mut remaining = allowed;
        let result = meter::run(&program.expr, &self.context, &mut remaining);
        self.budget -= allowed - remaining;
        match result {
            Some(Ok(value)) => Ok(value),
            Some(Err(error)) => Err(EvaluationError::Failed(self.describe(&error))),
            None if self.budget == 0 => Err(EvaluationError::OutOfBudget),
            None => Err(EvaluationError::Failed(
                "operation cancelled: actual cost limit exceeded".into(),
            )),
        }
    }

    /// Evaluates a variable, unless that has been done. One that fails stays undefined.
    fn compose(&mut self, name: &str) -> Result<(), EvaluationError> {
        let variables = self.variables;
        let Some((name, program)) = variables.iter().find(|(known, _)| known == name) else {
            return Ok(());
        };
        if self.evaluated.contains_key(name.as_str()) {
            return Ok(());
        }
        let result = match program {
            Ok(program) => self.evaluate(program),
            Err(why) => Err(EvaluationError::Failed(why.clone())),
        };
        let failure = match result {
            Ok(value) => {
                self.context
                    .add_variable_from_value(format!("{COMPOSED}.{name}"), value);
                None
            }
            Err(EvaluationError::Failed(why)) => Some(why),
            Err(EvaluationError::OutOfBudget) => return Err(EvaluationError::OutOfBudget),
        };
        self.evaluated.insert(name, failure);
        Ok(())
    }

    fn describe(&self, error: &ExecutionError) -> String {
        if let ExecutionError::UndeclaredReference(reference) = error
            && let Some((COMPOSED, name)) = reference.split_once('.')
            && let Some(Some(why)) = self.evaluated.get(name)
        {
            return format!("composited variable {name:?} fails to evaluate: {why}");
        }
        error_message(error)
    }
}
