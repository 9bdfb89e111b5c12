//! Compiles a ValidatingAdmissionPolicy, and reads its bindings.

use evenkeel_shared::{field::FieldError, selector::LabelSelector};
use serde_json::Value;

use super::matching::{self, Matcher};
use crate::{
    object::meta,
    structural::cel::session::{Program, ResultType, Variable},
};

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// An expression with its text. A stored one that does not compile fails whenever it is evaluated.
pub(super) struct Expression {
    pub text: String,
    pub program: Result<Program, String>,
}

pub(super) struct Validation {
    pub expression: Expression,
    pub message: String,
    pub message_expression: Option<Expression>,
    pub reason: String,
}

pub(super) struct Policy {
    pub name: String,
    pub matcher: Matcher,
    /// Whether an error denies the request: `failurePolicy: Fail`.
    pub fails_closed: bool,
    /// The `apiVersion` and the `kind` of the parameters.
    pub parameter_kind: Option<(String, String)>,
    pub conditions: Vec<Expression>,
    pub variables: Vec<Variable>,
    pub validations: Vec<Validation>,
    /// The `auditAnnotations`, by their keys.
    pub annotations: Vec<(String, Expression)>,
    pub errors: Vec<FieldError>,
}

/// Compiles the expressions of one policy in their order, and collects the errors.
struct Compiler<'a> {
    declared: Vec<&'static str>,
    /// The policy's variables that are defined so far.
    composed: Vec<&'a str>,
    errors: Vec<FieldError>,
}

impl Compiler<'_> {
    fn compile(&mut self, path: String, source: &Value, result: ResultType) -> Expression {
        let trimmed = text(source).trim();
        let program = Program::compile(trimmed, &self.declared, &self.composed, result);
        // The kind's validation reports an expression that is missing.
        if let Err(why) = &program
            && !trimmed.is_empty()
        {
            self.errors.push(FieldError::invalid(path, source, why));
        }
        Expression {
            text: trimmed.to_owned(),
            program,
        }
    }

    fn validation(&mut self, index: usize, rule: &Value) -> Validation {
        let path = format!("spec.validations[{index}]");
        let expression = self.compile(
            format!("{path}.expression"),
            &rule["expression"],
            ResultType::Boolean,
        );
        let mut message_expression = None;
        if !text(&rule["messageExpression"]).is_empty() {
            message_expression = Some(self.compile(
                format!("{path}.messageExpression"),
                &rule["messageExpression"],
                ResultType::Text,
            ));
        }
        Validation {
            expression,
            message: text(&rule["message"]).trim().to_owned(),
            message_expression,
            reason: text(&rule["reason"]).to_owned(),
        }
    }
}

impl Policy {
    pub(super) fn compile(object: &Value) -> Self {
        let spec = &object["spec"];
        let mut compiler = Compiler {
            declared: vec![
                "object",
                "oldObject",
                "request",
                "namespaceObject",
                "authorizer",
            ],
            composed: Vec::new(),
            errors: Vec::new(),
        };
        let mut parameter_kind = None;
        if let kind @ Value::Object(_) = &spec["paramKind"] {
            compiler.declared.push("params");
            let api_version = text(&kind["apiVersion"]).to_owned();
            parameter_kind = Some((api_version, text(&kind["kind"]).to_owned()));
        }
        // Match conditions run before the variables, and cannot read them.
        let mut conditions = Vec::new();
        for (index, condition) in items(&spec["matchConditions"]).iter().enumerate() {
            let path = format!("spec.matchConditions[{index}].expression");
            conditions.push(compiler.compile(path, &condition["expression"], ResultType::Boolean));
        }
        compiler.declared.push("variables");
        let mut variables = Vec::new();
        for (index, variable) in items(&spec["variables"]).iter().enumerate() {
            let path = format!("spec.variables[{index}].expression");
            let compiled = compiler.compile(path, &variable["expression"], ResultType::Any);
            let name = text(&variable["name"]);
            variables.push((name.to_owned(), compiled.program));
            compiler.composed.push(name);
        }
        let mut validations = Vec::new();
        for (index, rule) in items(&spec["validations"]).iter().enumerate() {
            validations.push(compiler.validation(index, rule));
        }
        let mut annotations = Vec::new();
        for (index, annotation) in items(&spec["auditAnnotations"]).iter().enumerate() {
            let path = format!("spec.auditAnnotations[{index}].valueExpression");
            let source = &annotation["valueExpression"];
            let compiled = compiler.compile(path, source, ResultType::TextOrNull);
            annotations.push((text(&annotation["key"]).to_owned(), compiled));
        }
        Self {
            name: meta::name(object).to_owned(),
            matcher: Matcher::read(&spec["matchConstraints"]),
            fails_closed: spec["failurePolicy"] != "Ignore",
            parameter_kind,
            conditions,
            variables,
            validations,
            annotations,
            errors: compiler.errors,
        }
    }
}

/// Returns an error for each expression of a ValidatingAdmissionPolicy that does not compile.
pub fn compile_errors(policy: &Value) -> Vec<FieldError> {
    Policy::compile(policy).errors
}

/// A binding's `paramRef`.
pub(super) struct ParameterReference {
    pub namespace: String,
    pub name: String,
    pub selector: Option<LabelSelector>,
    pub denies_if_missing: bool,
}

pub(super) struct Binding {
    pub name: String,
    pub policy: String,
    pub matcher: Matcher,
    pub parameters: Option<ParameterReference>,
    pub actions: Vec<String>,
}

impl Binding {
    pub(super) fn read(object: &Value) -> Self {
        let spec = &object["spec"];
        let mut parameters = None;
        if let reference @ Value::Object(_) = &spec["paramRef"] {
            parameters = Some(ParameterReference {
                namespace: text(&reference["namespace"]).to_owned(),
                name: text(&reference["name"]).to_owned(),
                selector: matching::selector(&reference["selector"]),
                denies_if_missing: reference["parameterNotFoundAction"] == "Deny",
            });
        }
        let actions = items(&spec["validationActions"]).iter();
        Self {
            name: meta::name(object).to_owned(),
            policy: text(&spec["policyName"]).to_owned(),
            matcher: Matcher::read(&spec["matchResources"]),
            parameters,
            actions: actions.map(|action| text(action).to_owned()).collect(),
        }
    }
}
