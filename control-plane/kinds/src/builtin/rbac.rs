//! `rbac.authorization.k8s.io/v1`: roles and their bindings.

use std::sync::Arc;

use evenkeel_api::kind::{Column, Kind, KindScope, NameRule, Strategy};
use evenkeel_shared::{field::FieldError, validate::names};
use jiff::Timestamp;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, created_at, shown, wide},
    field_errors::{Faults, Place, each},
    json,
    json::{child, drop_nothing, fill, items, list, text, word},
};

const GROUP: &str = "rbac.authorization.k8s.io";

/// Returns Role, ClusterRole and their bindings.
pub fn kinds() -> Vec<Kind> {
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
            binding_columns(CLUSTER_WORDS),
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
            binding_columns(WORDS),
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
type Words = [&'static str; 4];

const WORDS: Words = [
    "RoleRef can reference a Role in the current namespace or a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error.",
    "Users in the roleBinding",
    "Groups in the roleBinding",
    "ServiceAccounts in the roleBinding",
];

const CLUSTER_WORDS: Words = [
    "RoleRef can only reference a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error.",
    "Users in the clusterRoleBinding",
    "Groups in the clusterRoleBinding",
    "ServiceAccounts in the clusterRoleBinding",
];

fn binding_columns([of_role, users, groups, accounts]: Words) -> Vec<Column> {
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
        let mut faults = Faults::default();
        let is_namespaced = object["kind"] == "Role";
        each(&object["rules"], Place::Root("rules"), |rule, at| {
            self::rule(rule, is_namespaced, at, &mut faults);
        });
        let aggregation = &object["aggregationRule"];
        if !aggregation.is_null() {
            let at = Place::Root("aggregationRule.clusterRoleSelectors");
            let selectors = &aggregation["clusterRoleSelectors"];
            if list(selectors).is_empty() {
                let why = "at least one clusterRoleSelector required if aggregationRule is non-nil";
                faults.required(at, why);
            }
            each(selectors, at, |selector, at| {
                let before = faults.count();
                faults.selector(at, selector);
                if faults.count() > before {
                    // kube-apiserver prints the parsed selector, which is nil.
                    faults.invalid(at, Value::Null, "invalid label selector.");
                }
            });
        }
        faults.found()
    }
}

fn rule(rule: &Value, is_namespaced: bool, at: Place<'_>, faults: &mut Faults) {
    let is_empty = |field: &str| list(&rule[field]).is_empty();
    if is_empty("verbs") {
        let why = "verbs must contain at least one value";
        faults.required(at.field("verbs"), why);
    }
    if is_empty("nonResourceURLs") {
        for (field, what) in [("apiGroups", "api group"), ("resources", "resource")] {
            if is_empty(field) {
                let why = format!("resource rules must supply at least one {what}");
                faults.required(at.field(field), &why);
            }
        }
        return;
    }
    let (urls, at) = (&rule["nonResourceURLs"], at.field("nonResourceURLs"));
    if is_namespaced {
        let why = "namespaced rules cannot apply to non-resource URLs";
        faults.invalid(at, urls.clone(), why);
    }
    let resources = ["apiGroups", "resources", "resourceNames"];
    if !resources.into_iter().all(is_empty) {
        let why = "rules cannot apply to both regular resources and non-resource URLs";
        faults.invalid(at, urls.clone(), why);
    }
}

/// Defaults the `apiGroup` of a role reference or subject to the RBAC group.
fn grouped(named: &mut Value) {
    if named["apiGroup"] == "" {
        named["apiGroup"] = Value::Null;
    }
    fill(named, "apiGroup", GROUP);
}

struct Binding;

impl Strategy for Binding {
    fn default(&self, object: &mut Value) {
        drop_nothing(object);
        if let Some(role) = child(object, "roleRef") {
            grouped(role);
        }
        for subject in json::each(object, "subjects") {
            if ["User", "Group"].contains(&text(subject, "/kind")) {
                grouped(subject);
            }
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut faults = Faults::default();
        let is_namespaced = object["kind"] == "RoleBinding";
        let (role, at) = (&object["roleRef"], Place::Root("roleRef"));
        let kinds: &[&str] = if is_namespaced {
            &["Role", "ClusterRole"]
        } else {
            &["ClusterRole"]
        };
        let (group, kind, name) = (
            word(&role["apiGroup"]),
            word(&role["kind"]),
            word(&role["name"]),
        );
        if group != GROUP {
            faults.not_supported(at.field("apiGroup"), group, &[GROUP]);
        }
        if !kinds.contains(&kind) {
            faults.not_supported(at.field("kind"), kind, kinds);
        }
        if name.is_empty() {
            faults.required(at.field("name"), "");
        }
        faults.spelling(at.field("name"), name, names::path_segment(name));
        each(
            &object["subjects"],
            Place::Root("subjects"),
            |subject, at| {
                self::subject(subject, is_namespaced, at, &mut faults);
            },
        );
        faults.found()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        if new["roleRef"] == old["roleRef"] {
            return Vec::new();
        }
        let shown = new["roleRef"].to_string();
        let mut faults = Faults::default();
        faults.invalid_as(Place::Root("roleRef"), &shown, "cannot change roleRef");
        faults.found()
    }
}

/// Validates a binding's subject.
fn subject(subject: &Value, is_namespaced: bool, at: Place<'_>, faults: &mut Faults) {
    let (kind, name, group) = (
        word(&subject["kind"]),
        word(&subject["name"]),
        word(&subject["apiGroup"]),
    );
    if name.is_empty() {
        faults.required(at.field("name"), "");
    }
    match kind {
        "ServiceAccount" => {
            if !name.is_empty() {
                faults.subdomain(at.field("name"), name);
            }
            if !group.is_empty() {
                faults.not_supported(at.field("apiGroup"), group, &[""]);
            }
            if !is_namespaced && word(&subject["namespace"]).is_empty() {
                faults.required(at.field("namespace"), "");
            }
        }
        "User" | "Group" => {
            if group != GROUP {
                faults.not_supported(at.field("apiGroup"), group, &[GROUP]);
            }
        }
        _ => faults.not_supported(at.field("kind"), kind, &["ServiceAccount", "User", "Group"]),
    }
}
