//! Runs all policies on a request, and applies the actions of their bindings.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_runtime::off_worker_thread;
use http::StatusCode;
use serde_json::{Value, json};

use super::{
    GROUP, Objects, Request,
    evaluate::{self, Failure, Outcome},
    matching,
    policy::{Binding, Policy},
};
use crate::{
    status::StatusError,
    structural::cel::session::{Functions, Scope},
};

/// The audit annotation that lists the failures of bindings with the action `Audit`.
const FAILURES_ANNOTATION: &str = "validation.policy.admission.k8s.io/validation_failure";

/// The policies that have a binding, in the order of their names.
pub struct Policies {
    bound: Vec<(Arc<Policy>, Vec<Binding>)>,
    functions: Arc<Functions>,
}

/// What the policies say about a request.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The first denial.
    pub denial: Option<StatusError>,
    pub warnings: Vec<String>,
    audited: Vec<Value>,
    annotations: BTreeMap<String, BTreeSet<String>>,
}

impl Verdict {
    /// Returns the annotations for the request's audit event.
    pub(crate) fn audit_annotations(&self) -> BTreeMap<String, String> {
        let mut annotations = BTreeMap::new();
        for (key, values) in &self.annotations {
            let values: Vec<&str> = values.iter().map(String::as_str).collect();
            annotations.insert(key.clone(), values.join(", "));
        }
        if !self.audited.is_empty() {
            let failures = json!(self.audited).to_string();
            annotations.insert(FAILURES_ANNOTATION.to_owned(), failures);
        }
        annotations
    }

    /// Records a denial by `source`, which names the policy and its binding.
    fn deny(&mut self, request: &Request<'_>, source: &str, why: &str, reason: &str) {
        if self.denial.is_some() {
            return;
        }
        let message = format!("{source} denied request: {why}");
        let mut denial =
            StatusError::forbidden(request.group, request.resource, request.name, &message);
        (denial.code, denial.reason) = match reason {
            "Forbidden" => (StatusCode::FORBIDDEN, "Forbidden"),
            "RequestEntityTooLarge" => (StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge"),
            _ => (StatusCode::UNPROCESSABLE_ENTITY, "Invalid"),
        };
        denial.details["causes"] = json!([{"message": message}]);
        self.denial = Some(denial);
    }

    fn add(&mut self, request: &Request<'_>, binding: &Binding, outcome: Outcome) {
        let source = describe(binding);
        for Failure {
            index,
            message,
            reason,
        } in outcome.failures
        {
            for action in &binding.actions {
                match action.as_str() {
                    "Deny" => self.deny(request, &source, &message, &reason),
                    "Warn" => self
                        .warnings
                        .push(format!("Validation failed for {source}: {message}")),
                    _ => self.audited.push(json!({
                        "message": message,
                        "policy": binding.policy,
                        "binding": binding.name,
                        "expressionIndex": index,
                        "validationActions": binding.actions,
                    })),
                }
            }
        }
        if let Some(why) = outcome.annotation_error {
            self.deny(request, &source, &why, "");
        }
        for (key, value) in outcome.annotations {
            let key = format!("{}/{key}", binding.policy);
            self.annotations.entry(key).or_default().insert(value);
        }
    }
}

fn describe(binding: &Binding) -> String {
    format!(
        "ValidatingAdmissionPolicy '{}' with binding '{}'",
        binding.policy, binding.name
    )
}

impl Policies {
    /// Compiles policies for use without a server. Their `authorizer` allows nothing.
    pub fn compile(policies: &[Value], bindings: &[Value]) -> Self {
        let compiled = policies.iter().map(Policy::compile).map(Arc::new);
        let functions = Functions::new(Arc::new(|_, _| (false, String::new())));
        Self::bind(compiled, bindings, Arc::new(functions))
    }

    pub(super) fn bind(
        policies: impl Iterator<Item = Arc<Policy>>,
        bindings: &[Value],
        functions: Arc<Functions>,
    ) -> Self {
        let mut by_policy: BTreeMap<String, Vec<Binding>> = BTreeMap::new();
        for binding in bindings.iter().map(Binding::read) {
            let of_policy = by_policy.entry(binding.policy.clone()).or_default();
            of_policy.push(binding);
        }
        let bound = policies.filter_map(|policy| {
            let bindings = by_policy.remove(&policy.name)?;
            Some((policy, bindings))
        });
        Self {
            bound: bound.collect(),
            functions,
        }
    }

    /// Returns whether a rule of a policy names a resource, for whichever operation.
    pub fn name_resource(&self, group: &str, resource: &str) -> bool {
        let mut policies = self.bound.iter();
        policies.any(|(policy, _)| policy.matcher.names_resource(group, resource))
    }

    /// Returns whether a request may match a policy. It needs none of the request's objects.
    pub(super) fn concern(&self, request: &Request<'_>) -> bool {
        // No policy applies to policies, so that a wrong one can always be mended.
        if request.group == GROUP && request.resource.contains("admissionpolic") {
            return false;
        }
        let mut policies = self.bound.iter();
        policies.any(|(policy, _)| policy.matcher.may_match(request))
    }

    pub fn review(&self, request: &Request<'_>, objects: &dyn Objects) -> Verdict {
        let mut verdict = Verdict::default();
        if !self.concern(request) {
            return verdict;
        }
        let stored_namespace = OnceCell::new();
        let namespace = || stored_namespace.get_or_init(|| namespace_of(request, objects));
        let mut matched = Vec::new();
        for (policy, bindings) in &self.bound {
            let Some(version) = policy.matcher.matched_version(request, objects, namespace) else {
                continue;
            };
            for binding in bindings {
                let matcher = &binding.matcher;
                if matcher
                    .matched_version(request, objects, namespace)
                    .is_some()
                {
                    matched.push((&**policy, binding, version));
                }
            }
        }
        if matched.is_empty() {
            return verdict;
        }
        // A policy may use its whole budget, and heartbeats must not wait for that.
        off_worker_thread(|| {
            let mut scopes = BTreeMap::new();
            for (policy, binding, version) in matched {
                match parameters(policy, binding, request, objects) {
                    Ok(parameters) => {
                        let scope = scopes
                            .entry(version)
                            .or_insert_with(|| self.scope(request, version, objects, namespace()));
                        for parameter in parameters {
                            verdict.add(request, binding, evaluate::run(policy, scope, &parameter));
                        }
                    }
                    Err(error) if policy.fails_closed => error.deny(request, binding, &mut verdict),
                    Err(_) => {}
                }
            }
        });
        verdict
    }

    fn scope(
        &self,
        request: &Request<'_>,
        version: &str,
        objects: &dyn Objects,
        namespace: &Value,
    ) -> Scope<'_> {
        if version == request.version {
            return evaluate::scope(&self.functions, request, request, namespace);
        }
        let convert = |object| objects.in_version(request, object, version);
        let converted = Request {
            version,
            object: &convert(request.object).unwrap_or_default(),
            old_object: &convert(request.old_object).unwrap_or_default(),
            ..*request
        };
        evaluate::scope(&self.functions, request, &converted, namespace)
    }
}

fn namespace_of(request: &Request<'_>, objects: &dyn Objects) -> Value {
    if request.namespace.is_empty() {
        return Value::Null;
    }
    let mut found = objects.find("v1", "Namespace", "", request.namespace);
    found.pop().unwrap_or_default()
}

/// Why a binding has no parameters. It denies a request whatever the binding's actions are, unless the policy ignores failures.
enum ParameterError {
    UnknownKind { api_version: String, kind: String },
    Reference(&'static str),
}

impl ParameterError {
    fn deny(&self, request: &Request<'_>, binding: &Binding, verdict: &mut Verdict) {
        match self {
            Self::UnknownKind { api_version, kind } => {
                let source = format!("ValidatingAdmissionPolicy '{}'", binding.policy);
                let why = format!(
                    "failed to configure policy: failed to find resource referenced by paramKind: '{api_version}, Kind={kind}'"
                );
                verdict.deny(request, &source, &why, "");
            }
            Self::Reference(why) => {
                let why = format!("failed to configure binding: {why}");
                verdict.deny(request, &describe(binding), &why, "");
            }
        }
    }
}

/// Returns the parameters with each of which the policy runs. A policy that has none runs once, with null.
fn parameters(
    policy: &Policy,
    binding: &Binding,
    request: &Request<'_>,
    objects: &dyn Objects,
) -> Result<Vec<Value>, ParameterError> {
    let Some((api_version, kind)) = &policy.parameter_kind else {
        return Ok(vec![Value::Null]);
    };
    let Some(is_namespaced) = objects.is_namespaced(api_version, kind) else {
        return Err(ParameterError::UnknownKind {
            api_version: api_version.clone(),
            kind: kind.clone(),
        });
    };
    let Some(reference) = &binding.parameters else {
        return Ok(vec![Value::Null]);
    };
    let mut namespace = reference.namespace.as_str();
    if is_namespaced && namespace.is_empty() {
        namespace = request.namespace;
    }
    if is_namespaced && namespace.is_empty() {
        return Err(ParameterError::Reference(
            "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources",
        ));
    }
    if !is_namespaced && !namespace.is_empty() {
        return Err(ParameterError::Reference(
            "paramRef.namespace must not be provided for a cluster-scoped `paramKind`",
        ));
    }
    let mut found = objects.find(api_version, kind, namespace, &reference.name);
    if let Some(selector) = &reference.selector {
        found.retain(|parameter| matching::selects(selector, parameter));
    }
    if found.is_empty() && reference.denies_if_missing {
        return Err(ParameterError::Reference(
            "no params found for policy binding with `Deny` parameterNotFoundAction",
        ));
    }
    Ok(found)
}
