//! ResourceQuota and LimitRange.

use std::collections::BTreeSet;

use evenkeel_api::kind::{Column, Strategy};
use evenkeel_shared::{field::FieldError, quantity::Quantity, validate::names};
use serde_json::{Value, json};

use crate::{
    builtin::pod_spec::{canonicalize, resource},
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath, each},
    json,
    json::{as_str, at, child, drop_empty, fill, list, pairs},
};

/// Returns the ResourceQuota columns, which show used/hard pairs: `pods: 2/10, cpu: 1/4`.
pub(super) fn columns() -> Vec<Column> {
    vec![
        shown(
            "Request",
            "string",
            "Request represents a minimum amount of cpu/memory that a container may consume.",
            |object, _| used(object, false).into(),
        ),
        shown(
            "Limit",
            "string",
            "Limits control the maximum amount of cpu/memory that a container may use independent of contention on the node.",
            |object, _| used(object, true).into(),
        ),
        age(),
    ]
}

fn used(object: &Value, limits: bool) -> String {
    let used = at(object, "/status/used");
    pairs(object, "/status/hard")
        .iter()
        .filter(|(name, _)| name.starts_with("limits.") == limits)
        .map(|(name, hard)| {
            let used = used[*name].as_str().unwrap_or("0");
            format!("{name}: {used}/{hard}")
        })
        .collect::<Vec<_>>()
        .join(", ")
}

pub(super) struct ResourceQuota;

/// The resources that a quota with a pod scope, or with a claim scope, may limit.
const POD_RESOURCES: [&str; 7] = [
    "cpu",
    "limits.cpu",
    "limits.memory",
    "memory",
    "pods",
    "requests.cpu",
    "requests.memory",
];
const CLAIM_RESOURCES: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];

/// The quota scopes, each with the resources that it may limit.
const SCOPES: [(&str, &[&str]); 7] = [
    ("BestEffort", &["pods"]),
    ("CrossNamespacePodAffinity", &POD_RESOURCES),
    ("NotBestEffort", &POD_RESOURCES),
    ("NotTerminating", &POD_RESOURCES),
    ("PriorityClass", &POD_RESOURCES),
    ("Terminating", &POD_RESOURCES),
    ("VolumeAttributesClass", &CLAIM_RESOURCES),
];

/// The standard quota resource names.
const QUOTA_RESOURCES: [&str; 19] = [
    "configmaps",
    "cpu",
    "ephemeral-storage",
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "memory",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
    "requests.storage",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

impl Strategy for ResourceQuota {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        for amounts in ["/spec/hard", "/status/hard", "/status/used"] {
            if let Some(amounts) = object.pointer_mut(amounts) {
                canonicalize(amounts);
            }
        }
    }

    fn prepare_create(
        &self,
        _: &evenkeel_api::kind::RequestContext,
        object: &mut Value,
    ) -> Result<(), evenkeel_api::status::StatusError> {
        fill(object, "status", json!({}));
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        hard(&spec["hard"], at.field("hard"), &mut errors);
        for field in ["hard", "used"] {
            let status = FieldPath::Root("status");
            hard(&object["status"][field], status.field(field), &mut errors);
        }
        let scopes = list(&spec["scopes"]);
        let all = || Value::from(scopes.to_vec());
        let field_path = at.field("scopes");
        for scope in scopes {
            let known = SCOPES.iter().find(|(name, _)| scope == name);
            if known.is_none() {
                errors.invalid(field_path, all(), "unsupported scope");
            }
            for _ in unsupported_in_scope(&spec["hard"], as_str(scope)) {
                let why = "unsupported scope applied to resource";
                errors.invalid(field_path, all(), why);
            }
        }
        if scopes_conflict(&scopes.iter().map(as_str).collect()) {
            errors.invalid(field_path, all(), "conflicting scopes");
        }
        selector(
            spec,
            at.field("scopeSelector.matchExpressions"),
            &mut errors,
        );
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let scopes = |object: &Value| {
            let scopes = list(&object["spec"]["scopes"]).iter().map(as_str);
            scopes.map(str::to_owned).collect::<BTreeSet<_>>()
        };
        let mut errors = FieldErrors::default();
        if scopes(new) != scopes(old) {
            let now = new["spec"]["scopes"].clone();
            errors.invalid(FieldPath::Root("spec.scopes"), now, "field is immutable");
        }
        errors.into_vec()
    }
}

fn hard(amounts: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    for (name, value) in amounts.as_object().into_iter().flatten() {
        let at = at.key(name);
        resource::name(name, at, errors);
        let is_huge = name.starts_with("hugepages-") || name.starts_with("requests.hugepages-");
        if !name.contains('/') && !QUOTA_RESOURCES.contains(&name.as_str()) && !is_huge {
            let why = "must be a standard resource for quota";
            errors.invalid(at, name.as_str(), why);
        }
        resource::amount(name, value, at, errors);
    }
}

/// Returns the standard resources in `hard` that `scope` does not support.
fn unsupported_in_scope<'v>(hard: &'v Value, scope: &str) -> Vec<&'v String> {
    let Some((_, counted)) = SCOPES.iter().find(|(name, _)| *name == scope) else {
        return Vec::new();
    };
    let names = hard.as_object().into_iter().flat_map(serde_json::Map::keys);
    let is_misplaced = |name: &&String| {
        QUOTA_RESOURCES.contains(&name.as_str()) && !counted.contains(&name.as_str())
    };
    names.filter(is_misplaced).collect()
}

fn scopes_conflict(scopes: &BTreeSet<&str>) -> bool {
    [
        ("BestEffort", "NotBestEffort"),
        ("Terminating", "NotTerminating"),
    ]
    .iter()
    .any(|(one, other)| scopes.contains(one) && scopes.contains(other))
}

/// Validates `scopeSelector`.
fn selector(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let parts = &spec["scopeSelector"]["matchExpressions"];
    for part in list(parts) {
        let (scope, operator, values) = (
            as_str(&part["scopeName"]),
            as_str(&part["operator"]),
            list(&part["values"]),
        );
        if !SCOPES.iter().any(|(name, _)| *name == scope) {
            errors.invalid(at.field("scopeName"), scope, "unsupported scope");
        }
        for _ in unsupported_in_scope(&spec["hard"], scope) {
            let shown = spec["scopeSelector"].clone();
            errors.invalid(at, shown, "unsupported scope applied to resource");
        }
        let has_values = ["PriorityClass", "VolumeAttributesClass"].contains(&scope);
        let is_known = SCOPES.iter().any(|(name, _)| *name == scope);
        if is_known && !has_values && operator != "Exists" {
            let why = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
            errors.invalid(at.field("operator"), operator, why);
        }
        match operator {
            "In" | "NotIn" if values.is_empty() => {
                let why = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                errors.required(at.field("values"), why);
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let why = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                errors.invalid(at.field("values"), values.to_vec(), why);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => {
                let why = "not a valid selector operator";
                errors.invalid(at.field("operator"), operator, why);
            }
        }
    }
    if scopes_conflict(
        &list(parts)
            .iter()
            .map(|part| as_str(&part["scopeName"]))
            .collect(),
    ) {
        let scopes = spec["scopes"].clone();
        errors.invalid(at, scopes, "conflicting scopes");
    }
}

pub(super) struct LimitRange;

/// The resource lists of a LimitRange item.
const RESOURCE_LISTS: [&str; 5] = [
    "max",
    "min",
    "default",
    "defaultRequest",
    "maxLimitRequestRatio",
];

/// A rule that the quantity in the field `lower` must not exceed the one in `upper`.
struct Relation {
    lower: &'static str,
    upper: &'static str,
    /// The names of both fields in the error message.
    words: (&'static str, &'static str),
    /// The field at which the error is reported.
    at: &'static str,
    /// Whether the error shows the upper value instead of the lower one.
    shows_upper: bool,
}

const fn relation(
    lower: &'static str,
    upper: &'static str,
    words: (&'static str, &'static str),
    at: &'static str,
    shows_upper: bool,
) -> Relation {
    Relation {
        lower,
        upper,
        words,
        at,
        shows_upper,
    }
}

const RELATIONS: [Relation; 6] = [
    relation("min", "max", ("min", "max"), "min", false),
    relation(
        "min",
        "defaultRequest",
        ("min", "default request"),
        "defaultRequest",
        true,
    ),
    relation(
        "defaultRequest",
        "max",
        ("default request", "max"),
        "defaultRequest",
        false,
    ),
    relation(
        "defaultRequest",
        "default",
        ("default request", "default limit"),
        "defaultRequest",
        false,
    ),
    relation("min", "default", ("min", "default"), "default", false),
    relation("default", "max", ("default", "max"), "default", true),
];

impl Strategy for LimitRange {
    fn default(&self, object: &mut Value) {
        let Some(spec) = child(object, "spec") else {
            return;
        };
        for limit in json::each_mut(spec, "limits") {
            if limit["type"] == "Container" {
                for (field, sources) in [
                    ("default", &["max"][..]),
                    ("defaultRequest", &["default", "min"]),
                ] {
                    for source in sources {
                        inherit(limit, field, source);
                    }
                }
            }
            for field in RESOURCE_LISTS {
                if let Some(amounts) = limit.get_mut(field) {
                    canonicalize(amounts);
                }
            }
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        let mut types = BTreeSet::new();
        let limits = &object["spec"]["limits"];
        each(limits, FieldPath::Root("spec.limits"), |limit, at| {
            let (type_, field_path) = (as_str(&limit["type"]), at.field("type"));
            let wrong = names::qualified_name(type_);
            let known = ["Container", "PersistentVolumeClaim", "Pod"];
            if wrong.is_empty() && !type_.contains('/') && !known.contains(&type_) {
                let why = "must be a standard limit type or fully qualified";
                errors.invalid(field_path, type_, why);
            }
            errors.invalid_each(field_path, type_, wrong);
            if !types.insert(type_) {
                errors.duplicate(field_path, type_);
            }
            self::limit(limit, type_, at, &mut errors);
        });
        errors.into_vec()
    }
}

/// Defaults the quantities in `field` from those in `source`.
fn inherit(limit: &mut Value, field: &str, source: &str) {
    let Value::Object(amounts) = limit[source].clone() else {
        return;
    };
    if let Some(filled) = child(limit, field) {
        for (name, amount) in amounts {
            fill(filled, &name, amount);
        }
    }
}

fn limit(limit: &Value, type_: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if type_ == "Pod" {
        for field in ["default", "defaultRequest"] {
            if limit[field]
                .as_object()
                .is_some_and(|amounts| !amounts.is_empty())
            {
                let why = "may not be specified when `type` is 'Pod'";
                errors.forbidden(at.field(field), why);
            }
        }
    }
    let amount = |field: &str, name: &str| {
        serde_json::from_value::<Quantity>(limit[field][name].clone()).ok()
    };
    if type_ == "PersistentVolumeClaim"
        && amount("min", "storage").is_none()
        && amount("max", "storage").is_none()
    {
        let why = "either minimum or maximum storage value is required, but neither was provided";
        errors.required(at.field("limits"), why);
    }
    let mut names = BTreeSet::new();
    for field in RESOURCE_LISTS {
        let field_path = at.field(field);
        for name in limit[field]
            .as_object()
            .into_iter()
            .flat_map(serde_json::Map::keys)
        {
            names.insert(name);
            let at = field_path.key(name);
            if ["Container", "Pod"].contains(&type_) {
                resource::container_name(name, at, errors);
            } else {
                resource::name(name, at, errors);
            }
        }
    }
    for name in names {
        for relation in &RELATIONS {
            let (lower, upper) = (amount(relation.lower, name), amount(relation.upper, name));
            let (Some(least), Some(most)) = (lower, upper) else {
                continue;
            };
            if least.nanos() > most.nanos() {
                let (what, than) = relation.words;
                let why = format!("{what} value {least} is greater than {than} value {most}");
                let shown = if relation.shows_upper { most } else { least };
                errors.invalid(at.field(relation.at).key(name), shown.to_string(), &why);
            }
        }
        let ratio = amount("maxLimitRequestRatio", name);
        if let Some(ratio) = ratio.filter(|ratio| ratio.milli_value() < 1000) {
            let why = format!("ratio {ratio} is less than 1");
            let at = at.field("maxLimitRequestRatio");
            errors.invalid(at.key(name), ratio.to_string(), &why);
        }
        if let (Some(ratio), Some(least), Some(most)) =
            (ratio, amount("min", name), amount("max", name))
        {
            let widest = thousandths(most) / thousandths(least);
            if thousandths(ratio) / 1000.0 > widest {
                let why = format!("ratio {ratio} is greater than max/min = {widest:.6}");
                let at = at.field("maxLimitRequestRatio");
                errors.invalid(at.key(name), ratio.to_string(), &why);
            }
        }
        let (limit, request) = (amount("default", name), amount("defaultRequest", name));
        if let (Some(limit), Some(request)) = (limit, request)
            && limit != request
            && !resource::may_be_overcommitted(name)
        {
            let why = format!(
                "default value {limit} must equal to defaultRequest value {request} in {name}"
            );
            let at = at.field("defaultRequest");
            errors.invalid(at.key(name), request.to_string(), &why);
        }
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "it is compared and shown with six digits"
)]
fn thousandths(amount: Quantity) -> f64 {
    amount.milli_value() as f64
}
