//! `admissionregistration.k8s.io/v1`: webhook configurations and admission policies. The control plane enforces the validating
//! policies. The others are only templates for members.

mod client;
mod matching;
mod policy;

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::kind::{Column, Kind, KindScope, Strategy, Subresource};
use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::{Value, json};

use super::{conditions::conditions, warnings};
use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath, each},
    json,
    json::{as_str, at, child, drop_empty, fill, items, list, text},
    status,
};

/// Returns the mutating and validating webhook configurations, policies and policy bindings.
pub(crate) fn kinds() -> Vec<Kind> {
    let of = |kind, plural, singular, strategy: Arc<dyn Strategy>, columns: Vec<Column>| Kind {
        categories: &["api-extensions"],
        scope: KindScope::Cluster,
        generation: true,
        rechecked: true,
        columns: columns.into_iter().chain([age()]).collect(),
        strategy,
        ..builtin("admissionregistration.k8s.io", "v1", kind, plural, singular)
    };
    let hooks = || {
        vec![shown(
            "Webhooks",
            "integer",
            "Webhooks indicates the number of webhooks registered in this configuration",
            |object, _| items(object, "/webhooks").len().into(),
        )]
    };
    let parts: Vec<Subresource> = vec![status()];
    vec![
        of(
            "MutatingAdmissionPolicy",
            "mutatingadmissionpolicies",
            "mutatingadmissionpolicy",
            Arc::new(Policy { rules: "mutations" }),
            vec![
                shown(
                    "Mutations",
                    "integer",
                    "Mutation indicates the number of mutations rules defined in this configuration",
                    |object, _| items(object, "/spec/mutations").len().into(),
                ),
                parameter_kind(),
            ],
        ),
        of(
            "MutatingAdmissionPolicyBinding",
            "mutatingadmissionpolicybindings",
            "mutatingadmissionpolicybinding",
            Arc::new(Binding {
                is_validating: false,
            }),
            binding_columns(),
        ),
        of(
            "MutatingWebhookConfiguration",
            "mutatingwebhookconfigurations",
            "mutatingwebhookconfiguration",
            Arc::new(Webhooks { mutating: true }),
            hooks(),
        ),
        Kind {
            subresources: parts,
            ..of(
                "ValidatingAdmissionPolicy",
                "validatingadmissionpolicies",
                "validatingadmissionpolicy",
                Arc::new(Policy {
                    rules: "validations",
                }),
                vec![
                    shown(
                        "Validations",
                        "integer",
                        "Validations indicates the number of validation rules defined in this configuration",
                        |object, _| items(object, "/spec/validations").len().into(),
                    ),
                    parameter_kind(),
                ],
            )
        },
        of(
            "ValidatingAdmissionPolicyBinding",
            "validatingadmissionpolicybindings",
            "validatingadmissionpolicybinding",
            Arc::new(Binding {
                is_validating: true,
            }),
            binding_columns(),
        ),
        of(
            "ValidatingWebhookConfiguration",
            "validatingwebhookconfigurations",
            "validatingwebhookconfiguration",
            Arc::new(Webhooks { mutating: false }),
            hooks(),
        ),
    ]
}

fn parameter_kind() -> Column {
    shown(
        "ParamKind",
        "string",
        "ParamKind specifies the kind of resources used to parameterize this policy",
        |object, _| match at(object, "/spec/paramKind") {
            Value::Null => "<unset>".into(),
            kind => format!("{}/{}", text(kind, "/apiVersion"), text(kind, "/kind")).into(),
        },
    )
}

fn binding_columns() -> Vec<Column> {
    vec![
        shown(
            "PolicyName",
            "string",
            "PolicyName indicates the policy definition which the policy binding binded to",
            |object, _| text(object, "/spec/policyName").into(),
        ),
        shown(
            "ParamRef",
            "string",
            "ParamRef indicates the param resource which sets the configuration param",
            |object, _| {
                let reference = at(object, "/spec/paramRef");
                match (text(reference, "/namespace"), text(reference, "/name")) {
                    (_, "") => "<unset>".into(),
                    ("", name) => format!("*/{name}").into(),
                    (namespace, name) => format!("{namespace}/{name}").into(),
                }
            },
        ),
    ]
}

/// Defaults the match policy, the selectors and the scope of each rule.
fn default_matching(of: &mut Value) {
    fill(of, "matchPolicy", "Equivalent");
    fill(of, "namespaceSelector", json!({}));
    fill(of, "objectSelector", json!({}));
    for field in ["rules", "resourceRules", "excludeResourceRules"] {
        for rule in json::each_mut(of, field) {
            fill(rule, "scope", "*");
        }
    }
}

const FAILURE_POLICIES: [&str; 2] = ["Fail", "Ignore"];

struct Webhooks {
    mutating: bool,
}

impl Strategy for Webhooks {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        for hook in json::each_mut(object, "webhooks") {
            fill(hook, "failurePolicy", "Fail");
            fill(hook, "timeoutSeconds", 10);
            if self.mutating {
                fill(hook, "reinvocationPolicy", "Never");
            }
            default_matching(hook);
            let service = hook.pointer_mut("/clientConfig/service");
            if let Some(service) = service.filter(|service| service.is_object()) {
                fill(service, "port", 443);
            }
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        let mut names = BTreeSet::new();
        each(
            &object["webhooks"],
            FieldPath::Root("webhooks"),
            |hook, at| {
                self.hook(hook, at, &mut errors);
                let name = as_str(&hook["name"]);
                if !name.is_empty() && !names.insert(name) {
                    errors.duplicate(at.field("name"), name);
                }
            },
        );
        errors.into_vec()
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::admission(new)
    }
}

impl Webhooks {
    fn hook(&self, hook: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
        let (name, field_path) = (as_str(&hook["name"]), at.field("name"));
        let wrong = names::subdomain(name);
        if name.is_empty() {
            errors.required(field_path, "");
        } else if !wrong.is_empty() {
            errors.invalid(field_path, name, &wrong.join(","));
        } else if name.split('.').count() < 3 {
            let why = "should be a domain with at least three segments separated by dots";
            errors.invalid(field_path, name, why);
        }
        each(&hook["rules"], at.field("rules"), |one, at| {
            matching::rule(one, at, errors);
        });
        errors.one_of(
            at.field("failurePolicy"),
            &hook["failurePolicy"],
            &FAILURE_POLICIES,
        );
        matching::policy_and_selectors(hook, at, errors);
        let (effects, field_path) = (&hook["sideEffects"], at.field("sideEffects"));
        if effects.is_null() {
            errors.required(field_path, "must specify one of None, NoneOnDryRun");
        }
        errors.one_of(field_path, effects, &["None", "NoneOnDryRun"]);
        let seconds = &hook["timeoutSeconds"];
        if seconds
            .as_i64()
            .is_some_and(|seconds| !(1..=30).contains(&seconds))
        {
            let why = "the timeout value must be between 1 and 30 seconds";
            errors.invalid(at.field("timeoutSeconds"), seconds.clone(), why);
        }
        if self.mutating {
            let policy = &hook["reinvocationPolicy"];
            errors.one_of(
                at.field("reinvocationPolicy"),
                policy,
                &["IfNeeded", "Never"],
            );
        }
        client::client(&hook["clientConfig"], at.field("clientConfig"), errors);
        let field_path = at.field("matchConditions");
        matching::conditions(&hook["matchConditions"], field_path, errors);
        let (versions, field_path) = (
            &hook["admissionReviewVersions"],
            at.field("admissionReviewVersions"),
        );
        if list(versions).is_empty() {
            errors.required(field_path, "must specify one of v1, v1beta1");
            return;
        }
        let mut seen = BTreeSet::new();
        each(versions, field_path, |version, at| {
            let version = as_str(version);
            if !seen.insert(version) {
                errors.invalid(at, version, "duplicate version");
            } else if let Some(why) = names::letter_label(version) {
                errors.invalid(at, version, &why);
            }
        });
        if !["v1", "v1beta1"].iter().any(|known| seen.contains(known)) {
            let why = "must include at least one of v1, v1beta1";
            errors.invalid(field_path, versions.clone(), why);
        }
    }
}

struct Policy {
    /// The spec field that holds the rules: `mutations` or `validations`.
    rules: &'static str,
}

impl Strategy for Policy {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let Some(spec) = child(object, "spec") else {
            return;
        };
        fill(spec, "failurePolicy", "Fail");
        if spec["matchConstraints"].is_object() {
            default_matching(&mut spec["matchConstraints"]);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        errors.one_of(
            at.field("failurePolicy"),
            &spec["failurePolicy"],
            &FAILURE_POLICIES,
        );
        let is_mutating = self.rules == "mutations";
        policy::common(spec, is_mutating, at, &mut errors);
        if is_mutating {
            policy::mutations(spec, at, &mut errors);
        } else {
            policy::validations(object, at, &mut errors);
        }
        let mut errors = errors.into_vec();
        // A mutating policy is compiled only by the members, which run it.
        if !is_mutating {
            errors.extend(evenkeel_api::admission_policy::compile_errors(object));
        }
        errors
    }

    fn check_part(&self, _: &str, new: &Value, _: &Value, errors: &mut Vec<FieldError>) {
        let mut faults = FieldErrors::default();
        let field_path = FieldPath::Root("status.conditions");
        conditions(&new["status"]["conditions"], field_path, &mut faults);
        errors.extend(faults.into_vec());
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::admission(new)
    }
}

struct Binding {
    /// Whether this binds a validating policy, and so has `validationActions`.
    is_validating: bool,
}

impl Strategy for Binding {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let Some(spec) = child(object, "spec") else {
            return;
        };
        if spec["matchResources"].is_object() {
            default_matching(&mut spec["matchResources"]);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        match as_str(&spec["policyName"]) {
            "" => errors.required(at.field("policyName"), ""),
            name => errors.subdomain(at.field("policyName"), name),
        }
        policy::reference(&spec["paramRef"], at.field("paramRef"), &mut errors);
        let (matched, field_path) = (&spec["matchResources"], at.field("matchResources"));
        if !matched.is_null() {
            matching::constraints(matched, !self.is_validating, field_path, &mut errors);
        }
        if self.is_validating {
            let (actions, field_path) = (&spec["validationActions"], at.field("validationActions"));
            let mut known = BTreeSet::new();
            each(actions, field_path, |action, at| {
                errors.one_of(at, action, &["Audit", "Deny", "Warn"]);
                if !known.insert(as_str(action)) {
                    errors.duplicate(at, action.clone());
                }
            });
            if known.contains("Deny") && known.contains("Warn") {
                let why = "must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)";
                errors.invalid(field_path, actions.clone(), why);
            }
            if known.is_empty() {
                errors.required(field_path, "at least one validation action is required");
            }
        }
        errors.into_vec()
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::admission(new)
    }
}
