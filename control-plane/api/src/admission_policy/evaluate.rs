//! Runs one policy, with one parameter, on one request.

use serde_json::{Value, json};

use super::{
    Request,
    policy::{Expression, Policy, Validation},
};
use crate::structural::cel::session::{EvaluationError, Functions, Program, Scope, Session};

/// The cost limits of a policy's match conditions and of its other expressions, as in kube-apiserver.
const CONDITIONS_BUDGET: u64 = 2_500_000;
const VALIDATIONS_BUDGET: u64 = 10_000_000;

/// A longer result of a `messageExpression` is replaced by the static message.
const MAX_MESSAGE_BYTES: usize = 5 << 10;
/// A longer value of an audit annotation is cut.
const MAX_ANNOTATION_BYTES: usize = 10 << 10;

/// A validation that is false, or an error of a policy that fails closed.
pub(super) struct Failure {
    /// The index of the validation.
    pub index: usize,
    pub message: String,
    /// The reason of the `Status`. Empty means `Invalid`.
    pub reason: String,
}

#[derive(Default)]
pub(super) struct Outcome {
    pub failures: Vec<Failure>,
    /// The audit annotations, by their keys in the policy.
    pub annotations: Vec<(String, String)>,
    /// The error of an audit annotation, which denies the request whatever the binding's actions are.
    pub annotation_error: Option<String>,
}

/// Returns the variables of a request. `matched` is that request in the version that the policy names.
pub(super) fn scope<'a>(
    functions: &'a Functions,
    sent: &Request<'_>,
    matched: &Request<'_>,
    namespace: &Value,
) -> Scope<'a> {
    let mut scope = Scope::new(functions);
    scope.set("object", matched.object);
    scope.set("oldObject", matched.old_object);
    scope.set("namespaceObject", namespace);
    scope.set("request", &admission_request(sent, matched));
    let resource = json!({
        "group": sent.group,
        "resource": sent.resource,
        "subresource": sent.subresource,
        "namespace": sent.namespace,
        "name": sent.name,
    });
    scope.set_authorizer(sent.user, resource);
    scope
}

fn kind_of(request: &Request<'_>) -> Value {
    let mut object = request.object;
    if object.is_null() {
        object = request.old_object;
    }
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    json!({"group": group, "version": version, "kind": object["kind"]})
}

fn resource_of(request: &Request<'_>) -> Value {
    json!({"group": request.group, "version": request.version, "resource": request.resource})
}

/// Removes the fields that Go's `omitempty` would, so that `has()` answers as in Kubernetes.
fn without_empty(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| match value {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(fields) => !fields.is_empty(),
            _ => true,
        });
    }
    object
}

fn admission_request(sent: &Request<'_>, matched: &Request<'_>) -> Value {
    let mut options = without_empty(sent.options.clone());
    let is_dry_run = !options["dryRun"].is_null();
    options["apiVersion"] = "meta.k8s.io/v1".into();
    options["kind"] = match sent.operation {
        "CREATE" => "CreateOptions".into(),
        "UPDATE" => "UpdateOptions".into(),
        _ => "DeleteOptions".into(),
    };
    let user = sent.user;
    let user =
        json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
    // Kubernetes has a Namespace in the namespace of its own name.
    let namespace = if sent.is_for_namespace() {
        sent.name
    } else {
        sent.namespace
    };
    without_empty(json!({
        "kind": kind_of(matched),
        "resource": resource_of(matched),
        "subResource": sent.subresource,
        "requestKind": kind_of(sent),
        "requestResource": resource_of(sent),
        "requestSubResource": sent.subresource,
        "name": sent.name,
        "namespace": namespace,
        "operation": sent.operation,
        "userInfo": without_empty(user),
        "dryRun": is_dry_run,
        "options": options,
    }))
}

/// Evaluates an expression with `run`, and words an error as kube-apiserver does.
fn evaluated<T>(
    expression: &Expression,
    run: impl FnOnce(&Program) -> Result<T, EvaluationError>,
) -> Result<T, EvaluationError> {
    let program = match &expression.program {
        Ok(program) => program,
        Err(why) => return Err(EvaluationError::Failed(format!("compilation error: {why}"))),
    };
    run(program).map_err(|error| match error {
        EvaluationError::Failed(why) => EvaluationError::Failed(format!(
            "expression '{}' resulted in error: {why}",
            expression.text
        )),
        EvaluationError::OutOfBudget => EvaluationError::OutOfBudget,
    })
}

fn describe(error: EvaluationError) -> String {
    match error {
        EvaluationError::Failed(why) => why,
        EvaluationError::OutOfBudget => "validation failed due to running out of cost budget, no further validation rules will be run".to_owned(),
    }
}

impl Outcome {
    fn add_error(&mut self, policy: &Policy, index: usize, error: EvaluationError) {
        if policy.fails_closed {
            self.failures.push(Failure {
                index,
                message: describe(error),
                reason: String::new(),
            });
        }
    }
}

pub(super) fn run(policy: &Policy, scope: &Scope<'_>, parameter: &Value) -> Outcome {
    let mut outcome = Outcome::default();
    let mut session = Session::new(scope, &policy.variables, CONDITIONS_BUDGET);
    session.set("params", parameter);
    match meets_conditions(policy, &mut session) {
        Ok(true) => {}
        Ok(false) => return outcome,
        Err(error) => {
            outcome.add_error(policy, 0, error);
            return outcome;
        }
    }
    session.set_budget(VALIDATIONS_BUDGET);
    for (index, validation) in policy.validations.iter().enumerate() {
        match evaluated(&validation.expression, |program| session.holds(program)) {
            Ok(true) => {}
            Ok(false) => outcome.failures.push(Failure {
                index,
                message: message(validation, &mut session),
                reason: validation.reason.clone(),
            }),
            Err(EvaluationError::OutOfBudget) => {
                let mut stopped = Outcome::default();
                stopped.add_error(policy, 0, EvaluationError::OutOfBudget);
                return stopped;
            }
            Err(error) => outcome.add_error(policy, index, error),
        }
    }
    for (key, expression) in &policy.annotations {
        match evaluated(expression, |program| session.text(program)) {
            Ok(Some(text)) if !text.trim().is_empty() => {
                let text = text.trim();
                let kept = &text[..text.floor_char_boundary(MAX_ANNOTATION_BYTES)];
                outcome.annotations.push((key.clone(), kept.to_owned()));
            }
            Err(error) if policy.fails_closed => outcome.annotation_error = Some(describe(error)),
            Ok(_) | Err(_) => {}
        }
    }
    outcome
}

/// Returns whether all match conditions hold. One that is false outweighs the error of another.
fn meets_conditions(policy: &Policy, session: &mut Session<'_>) -> Result<bool, EvaluationError> {
    let mut result = Ok(true);
    for condition in &policy.conditions {
        match evaluated(condition, |program| session.holds(program)) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(error) => result = result.and(Err(error)),
        }
    }
    result
}

fn message(validation: &Validation, session: &mut Session<'_>) -> String {
    if let Some(expression) = &validation.message_expression
        && let Ok(Some(text)) = evaluated(expression, |program| session.text(program))
    {
        let text = text.trim();
        if !text.is_empty() && text.len() <= MAX_MESSAGE_BYTES && !text.contains('\n') {
            return text.to_owned();
        }
    }
    if validation.message.is_empty() {
        return format!("failed expression: {}", validation.expression.text);
    }
    validation.message.clone()
}
