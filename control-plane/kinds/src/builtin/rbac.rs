//! `rbac.authorization.k8s.io/v1`: roles and their bindings.

use std::sync::Arc;

use evenkeel_api::kind::{Column, Kind, KindScope, NameRule, Strategy};
use evenkeel_shared::{field::FieldError, validate::names};
use jiff::Timestamp;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, created_at, shown, wide},
    field_errors::{FieldErrors, FieldPath, each},
    json,
    json::{as_str, child, drop_empty, fill, items, list, text},
};

const GROUP: &str = "rbac.authorization.k8s.io";

/// Returns Role, ClusterRole and their bindings.
pub(crate) fn kinds() -> Vec<Kind> {
    let rbac = |kind, plural, singular, scope, columns, strategy: Arc<dyn Strategy>| Kind {
        scope,
        columns,
        strategy,
        names: NameRule::PathSegment,
        unconditional_update: true,
        rechecked: true,
        create_on_update: true,
        ..builtin(GROUP, "v1", kind, plural, singular)
    };
    let (cluster, namespaced) = (KindScope::Cluster, KindScope::Namespaced);
    vec![
        rbac(
            "ClusterRoleBinding",
            "clusterrolebindings",
            "clusterrolebinding",
            cluster,
            binding_columns(CLUSTER_DESCRIPTIONS),
            Arc::new(Binding),
        ),
        rbac(
            "ClusterRole",
            "clusterroles",
            "clusterrole",
            cluster,
            vec![created_at()],
            Arc::new(Role),
        ),
        rbac(
            "RoleBinding",
            "rolebindings",
            "rolebinding",
            namespaced,
            binding_columns(DESCRIPTIONS),
            Arc::new(Binding),
        ),
        rbac(
            "Role",
            "roles",
            "role",
            namespaced,
            vec![created_at()],
            Arc::new(Role),
        ),
    ]
}

fn subjects(object: &Value, kind: &str) -> Value {
    items(object, "/subjects")
        .iter()
        .filter(|subject| text(subject, "/kind") == kind)
        .map(|subject| match kind {
            "ServiceAccount" => {
                format!("{}/{}", text(subject, "/namespace"), text(subject, "/name"))
            }
            _ => text(subject, "/name").to_owned(),
        })
        .collect::<Vec<_>>()
        .join(", ")
        .into()
}

fn role(object: &Value, _: Timestamp) -> Value {
    format!(
        "{}/{}",
        text(object, "/roleRef/kind"),
        text(object, "/roleRef/name")
    )
    .into()
}

/// The descriptions of a binding's columns: role, users, groups and service accounts.
type Descriptions = [&'static str; 4];

const DESCRIPTIONS: Descriptions = [
    "RoleRef can reference a Role in the current namespace or a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error.",
    "Users in the roleBinding",
    "Groups in the roleBinding",
    "ServiceAccounts in the roleBinding",
];

const CLUSTER_DESCRIPTIONS: Descriptions = [
    "RoleRef can only reference a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error.",
    "Users in the clusterRoleBinding",
    "Groups in the clusterRoleBinding",
    "ServiceAccounts in the clusterRoleBinding",
];

fn binding_columns([of_role, users, groups, accounts]: Descriptions) -> Vec<Column> {
    vec![
        shown("Role", "string", of_role, role),
        age(),
        wide("Users", "string", users, |object, _| {
            subjects(object, "User")
        }),
        wide("Groups", "string", groups, |object, _| {
            subjects(object, "Group")
        }),
        wide("ServiceAccounts", "string", accounts, |object, _| {
            subjects(object, "ServiceAccount")
        }),
    ]
}

struct Role;

impl Strategy for Role {
    fn default(&self, object: &mut Value) {
        if let Some(fields) = object.as_object_mut() {
            fields.entry("rules").or_insert(Value::Null);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        let is_namespaced = object["kind"] == "Role";
        each(&object["rules"], FieldPath::Root("rules"), |rule, at| {
            self::rule(rule, is_namespaced, at, &mut errors);
        });
        let aggregation = &object["aggregationRule"];
        if !aggregation.is_null() {
            let at = FieldPath::Root("aggregationRule.clusterRoleSelectors");
            let selectors = &aggregation["clusterRoleSelectors"];
            if list(selectors).is_empty() {
                let why = "at least one clusterRoleSelector required if aggregationRule is non-nil";
                errors.required(at, why);
            }
            each(selectors, at, |selector, at| {
                let before = errors.count();
                errors.selector(at, selector);
                if errors.count() > before {
                    // kube-apiserver prints the parsed selector, which is nil.
                    errors.invalid(at, Value::Null, "invalid label selector.");
                }
            });
        }
        errors.into_vec()
    }
}

fn rule(rule: &Value, is_namespaced: bool, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let is_empty = |field: &str| list(&rule[field]).is_empty();
    if is_empty("verbs") {
        let why = "verbs must contain at least one value";
        errors.required(at.field("verbs"), why);
    }
    if is_empty("nonResourceURLs") {
        for (field, what) in [("apiGroups", "api group"), ("resources", "resource")] {
            if is_empty(field) {
                let why = format!("resource rules must supply at least one {what}");
                errors.required(at.field(field), &why);
            }
        }
        return;
    }
    let (urls, at) = (&rule["nonResourceURLs"], at.field("nonResourceURLs"));
    if is_namespaced {
        let why = "namespaced rules cannot apply to non-resource URLs";
        errors.invalid(at, urls.clone(), why);
    }
    let resources = ["apiGroups", "resources", "resourceNames"];
    if !resources.into_iter().all(is_empty) {
        let why = "rules cannot apply to both regular resources and non-resource URLs";
        errors.invalid(at, urls.clone(), why);
    }
}

/// Defaults the `apiGroup` of a role reference or subject to the RBAC group.
fn default_api_group(named: &mut Value) {
    if named["apiGroup"] == "" {
        named["apiGroup"] = Value::Null;
    }
    fill(named, "apiGroup", GROUP);
}

struct Binding;

impl Strategy for Binding {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if let Some(role) = child(object, "roleRef") {
            default_api_group(role);
        }
        for subject in json::each_mut(object, "subjects") {
            if ["User", "Group"].contains(&text(subject, "/kind")) {
                default_api_group(subject);
            }
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        let is_namespaced = object["kind"] == "RoleBinding";
        let (role, at) = (&object["roleRef"], FieldPath::Root("roleRef"));
        let kinds: &[&str] = if is_namespaced {
            &["Role", "ClusterRole"]
        } else {
            &["ClusterRole"]
        };
        let (group, kind, name) = (
            as_str(&role["apiGroup"]),
            as_str(&role["kind"]),
            as_str(&role["name"]),
        );
        if group != GROUP {
            errors.not_supported(at.field("apiGroup"), group, &[GROUP]);
        }
        if !kinds.contains(&kind) {
            errors.not_supported(at.field("kind"), kind, kinds);
        }
        if name.is_empty() {
            errors.required(at.field("name"), "");
        }
        errors.invalid_each(at.field("name"), name, names::path_segment(name));
        each(
            &object["subjects"],
            FieldPath::Root("subjects"),
            |subject, at| {
                self::subject(subject, is_namespaced, at, &mut errors);
            },
        );
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        if new["roleRef"] == old["roleRef"] {
            return Vec::new();
        }
        let shown = new["roleRef"].to_string();
        let mut errors = FieldErrors::default();
        errors.invalid_as(FieldPath::Root("roleRef"), &shown, "cannot change roleRef");
        errors.into_vec()
    }
}

/// Validates a binding's subject.
fn subject(subject: &Value, is_namespaced: bool, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (kind, name, group) = (
        as_str(&subject["kind"]),
        as_str(&subject["name"]),
        as_str(&subject["apiGroup"]),
    );
    if name.is_empty() {
        errors.required(at.field("name"), "");
    }
    match kind {
        "ServiceAccount" => {
            if !name.is_empty() {
                errors.subdomain(at.field("name"), name);
            }
            if !group.is_empty() {
                errors.not_supported(at.field("apiGroup"), group, &[""]);
            }
            if !is_namespaced && as_str(&subject["namespace"]).is_empty() {
                errors.required(at.field("namespace"), "");
            }
        }
        "User" | "Group" => {
            if group != GROUP {
                errors.not_supported(at.field("apiGroup"), group, &[GROUP]);
            }
        }
        _ => errors.not_supported(at.field("kind"), kind, &["ServiceAccount", "User", "Group"]),
    }
}
