//! Validates the resource requests, limits and claims of containers and pods.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::{quantity::Quantity, validate::names};
use serde_json::Value;

use super::windows;
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list, quantity},
};

const STANDARD_RESOURCES: [&str; 20] = [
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
    "storage",
];

/// Resources whose quantities must be integers.
const INTEGER_RESOURCES: [&str; 9] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

pub(crate) fn is_huge_page(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Returns whether a quantity is a multiple of the page size in the resource name.
fn is_whole_pages(name: &str, amount: &Quantity) -> bool {
    let size = name.strip_prefix("hugepages-").map(str::parse::<Quantity>);
    size.is_some_and(|size| {
        size.is_ok_and(|size| {
            let is_plain = size.nanos() > 0 && size.milli_value() % 1000 == 0;
            is_plain && amount.value() % size.value() == 0
        })
    })
}

/// Returns whether a resource name is unprefixed or in the `kubernetes.io` domain.
fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Returns whether a resource is an extended resource.
fn is_extended(name: &str) -> bool {
    !is_native(name)
        && !name.starts_with("requests.")
        && names::qualified_name(&format!("requests.{name}")).is_empty()
}

/// Returns whether a resource's request may be lower than its limit.
pub(crate) fn may_be_overcommitted(name: &str) -> bool {
    is_native(name) && !is_huge_page(name)
}

/// Validates a resource name and returns whether it is valid.
pub(crate) fn name(name: &str, at: FieldPath<'_>, errors: &mut FieldErrors) -> bool {
    let wrong = names::qualified_name(name);
    let is_well_formed = wrong.is_empty();
    errors.invalid_each(at, name, wrong);
    let is_known = name.contains('/')
        || STANDARD_RESOURCES.contains(&name)
        || is_huge_page(name)
        || name.starts_with("requests.hugepages-");
    if is_well_formed && !is_known {
        let why = "must be a standard resource type or fully qualified";
        errors.invalid(at, name, why);
    }
    is_well_formed && is_known
}

/// Validates a resource name in a container.
pub(crate) fn container_name(resource: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    name(resource, at, errors);
    if !resource.contains('/') {
        let known = ["cpu", "memory", "ephemeral-storage"];
        if !known.contains(&resource) && !is_huge_page(resource) {
            let why = "must be a standard resource for containers";
            errors.invalid(at, resource, why);
        }
    } else if !is_native(resource) && !is_extended(resource) {
        let why = "doesn't follow extended resource name standard";
        errors.invalid(at, resource, why);
    }
}

/// Checks that a quantity is not negative, and is an integer for countable resources.
pub(crate) fn amount(resource: &str, value: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let Some(amount) = quantity(value) else {
        return;
    };
    if amount.nanos() < 0 {
        let why = "must be greater than or equal to 0";
        errors.invalid(at, value.clone(), why);
    }
    let is_counted = INTEGER_RESOURCES.contains(&resource) || is_extended(resource);
    if is_counted && amount.milli_value() % 1000 != 0 {
        errors.invalid(at, value.clone(), "must be an integer");
    }
}

/// Validates a container's resources. `claims` holds the names of the pod's resource claims.
pub(crate) fn of_container(
    resources: &Value,
    claims: &BTreeSet<&str>,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    requirements(resources, container_name, at, errors);
    let mut used = BTreeSet::new();
    each(&resources["claims"], at.field("claims"), |claim, at| {
        let (name, request) = (as_str(&claim["name"]), as_str(&claim["request"]));
        if name.is_empty() {
            errors.required(at, "");
            return;
        }
        record_claim_use(name, request, &mut used, at, errors);
        if !claims.contains(name) {
            let names = claims.iter().copied().collect::<Vec<_>>().join(", ");
            let known = match names.as_str() {
                "" => " which is empty".to_owned(),
                names => format!(": {names}"),
            };
            let why = format!("must be one of the names in pod.spec.resourceClaims{known}");
            errors.not_found_as(at, name, &why);
        }
    });
}

/// Rejects duplicate uses of a claim. A container uses either the whole claim or distinct requests of it.
fn record_claim_use(
    name: &str,
    request: &str,
    used: &mut BTreeSet<String>,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    if used.contains(name) {
        errors.duplicate(at, name);
    } else if request.is_empty() {
        let parts = format!("{name}/");
        for _ in used.iter().filter(|part| part.starts_with(&parts)) {
            errors.duplicate(at, name);
        }
        used.insert(name.to_owned());
    } else {
        errors.dns_label(at.field("request"), request);
        let part = format!("{name}/{request}");
        if !used.insert(part.clone()) {
            errors.duplicate(at, part);
        }
    }
}

/// Validates pod-level resources.
pub(crate) fn of_pod(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let resources = &spec["resources"];
    if resources.is_null() {
        return;
    }
    if windows::has_os(spec, "windows") {
        errors.forbidden(at, "may not be set for a windows pod");
        return;
    }
    if !resources["claims"].is_null() {
        let why = "claims may not be set for Resources at pod-level";
        errors.forbidden(at.field("claims"), why);
    }
    let pod_name = |resource: &str, at: FieldPath<'_>, errors: &mut FieldErrors| {
        let is_known = ["cpu", "memory"].contains(&resource) || is_huge_page(resource);
        if name(resource, at, errors) && !is_known {
            errors.not_supported(at, resource, &["cpu", "hugepages-", "memory"]);
        }
    };
    requirements(resources, pod_name, at, errors);
    covers_containers(spec, at, errors);
}

/// Checks that the pod-level resources cover those of the containers.
fn covers_containers(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let amounts = |holder: &Value, field: &str| {
        let amounts = holder["resources"][field].clone();
        serde_json::from_value::<BTreeMap<String, Quantity>>(amounts).unwrap_or_default()
    };
    for (field, what) in [("requests", "requests"), ("limits", "limits")] {
        let of_pod = amounts(spec, field);
        let all = aggregate(spec, |container| amounts(container, field));
        for (name, needed) in all {
            // Container limits may add up to more than the pod's, except for huge pages, which cannot be overcommitted.
            let counts = field == "requests" || is_huge_page(&name);
            if let Some(given) = of_pod.get(&name).filter(|given| counts && **given < needed) {
                let why = format!(
                    "must be greater than or equal to aggregate container {what} of {needed}"
                );
                let at = at.field(field);
                errors.invalid(at.key(&name), given.to_string(), &why);
            }
        }
    }
    let limits = amounts(spec, "limits");
    each(
        &spec["containers"],
        at.field("containers"),
        |container, at| {
            for (name, limit) in amounts(container, "limits") {
                if let Some(most) = limits.get(&name).filter(|most| limit > **most) {
                    let why = format!("must be less than or equal to pod limits of {most}");
                    let at = at.key(&name);
                    errors.invalid(at.field("limits"), limit.to_string(), &why);
                }
            }
        },
    );
}

/// Aggregates container resources: the larger of the sum of all regular containers and sidecars, and the peak of any init
/// container plus the sidecars that started before it.
fn aggregate(
    spec: &Value,
    of: impl Fn(&Value) -> BTreeMap<String, Quantity>,
) -> BTreeMap<String, Quantity> {
    fn add(all: &mut BTreeMap<String, Quantity>, more: &BTreeMap<String, Quantity>) {
        for (name, amount) in more {
            let sum = all.entry(name.clone()).or_insert(Quantity::ZERO);
            *sum = sum.plus(*amount);
        }
    }
    let (mut all, mut sidecars, mut peak) = Default::default();
    for container in list(&spec["containers"]) {
        add(&mut all, &of(container));
    }
    for container in list(&spec["initContainers"]) {
        let mut own = of(container);
        if container["restartPolicy"] == "Always" {
            add(&mut all, &own);
            add(&mut sidecars, &own);
            own.clone_from(&sidecars);
        } else {
            add(&mut own, &sidecars);
        }
        merge_max(&mut peak, own);
    }
    merge_max(&mut all, peak);
    all
}

/// Sets each quantity to the maximum of itself and its counterpart in `others`.
fn merge_max(amounts: &mut BTreeMap<String, Quantity>, others: BTreeMap<String, Quantity>) {
    for (name, other) in others {
        let amount = amounts.entry(name).or_insert(other);
        if *amount < other {
            *amount = other;
        }
    }
}

/// Validates pod overhead.
pub(crate) fn overhead(amounts: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let field_path = at.field("limits");
    for (resource, value) in amounts.as_object().into_iter().flatten() {
        container_name(resource, field_path.key(resource), errors);
        amount(resource, value, field_path.key(resource), errors);
    }
}

fn requirements(
    resources: &Value,
    check_name: impl Fn(&str, FieldPath<'_>, &mut FieldErrors),
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let (limits, limits_at) = (&resources["limits"], at.field("limits"));
    let (requests, requests_at) = (&resources["requests"], at.field("requests"));
    for (amounts, at) in [(limits, limits_at), (requests, requests_at)] {
        for (name, value) in amounts.as_object().into_iter().flatten() {
            check_name(name, at.key(name), errors);
            amount(name, value, at.key(name), errors);
            if is_huge_page(name)
                && let Some(pages) = quantity(value)
                && !is_whole_pages(name, &pages)
            {
                let why = format!("{pages} is not positive integer multiple of {name}");
                errors.invalid(at.key(name), pages.to_string(), &why);
            }
        }
    }
    for (name, value) in requests.as_object().into_iter().flatten() {
        let limit = &limits[name.as_str()];
        let may_differ = may_be_overcommitted(name);
        if limit.is_null() && !may_differ {
            let why = "Limit must be set for non overcommitable resources";
            errors.required(limits_at, why);
        }
        let (Some(requested), Some(most)) = (quantity(value), quantity(limit)) else {
            continue;
        };
        let relation = if requested.nanos() != most.nanos() && !may_differ {
            "equal to"
        } else if requested.nanos() > most.nanos() {
            "less than or equal to"
        } else {
            continue;
        };
        let why = format!("must be {relation} {name} limit of {most}");
        errors.invalid(requests_at, requested.to_string(), &why);
    }
    let has = |predicate: fn(&str) -> bool| {
        let amounts = [limits, requests].into_iter().filter_map(Value::as_object);
        amounts.flatten().any(|(name, _)| predicate(name))
    };
    if has(is_huge_page) && !has(|name| ["cpu", "memory"].contains(&name)) {
        errors.forbidden(at, "HugePages require cpu or memory");
    }
}

/// Validates `spec.resourceClaims`.
pub(crate) fn claims(claims: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut names = BTreeSet::new();
    each(claims, at, |claim, at| {
        let name = as_str(&claim["name"]);
        if name.is_empty() {
            errors.required(at.field("name"), "");
        } else if names.insert(name) {
            errors.dns_label(at.field("name"), name);
        } else {
            errors.duplicate(at.field("name"), name);
        }
        let sources = ["resourceClaimName", "resourceClaimTemplateName"];
        let given = sources.into_iter().filter(|field| !claim[*field].is_null());
        let given = given.collect::<Vec<_>>();
        let why = match given.len() {
            0 => "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
            1 => "",
            _ => {
                "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"
            }
        };
        if !why.is_empty() {
            errors.invalid_as(at, &claim.to_string(), why);
        }
        for field in given {
            errors.subdomain(at.field(field), as_str(&claim[field]));
        }
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_stay_within_limits() {
        let found = |resources: Value| {
            let mut errors = FieldErrors::default();
            of_container(
                &resources,
                &BTreeSet::new(),
                FieldPath::Root("r"),
                &mut errors,
            );
            let texts = errors.into_vec().into_iter().map(|fault| fault.to_string());
            texts.collect::<Vec<_>>()
        };
        assert!(found(json!({"limits": {"cpu": "1", "x.io/gpu": "1"}, "requests": {"cpu": "1000m", "x.io/gpu": "1"}})).is_empty());
        for (resources, fault) in [
            (
                json!({"limits": {"cpu": "1"}, "requests": {"cpu": "2"}}),
                "r.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
            ),
            (
                json!({"requests": {"x.io/gpu": "1"}}),
                "r.limits: Required value: Limit must be set for non overcommitable resources",
            ),
            (
                json!({"limits": {"memory": "-1"}}),
                "r.limits[memory]: Invalid value: \"-1\": must be greater than or equal to 0",
            ),
            (
                json!({"limits": {"x.io/gpu": "500m"}}),
                "r.limits[x.io/gpu]: Invalid value: \"500m\": must be an integer",
            ),
            (
                json!({"limits": {"hugepages-2Mi": "2Mi"}, "requests": {"hugepages-2Mi": "2Mi"}}),
                "r: Forbidden: HugePages require cpu or memory",
            ),
        ] {
            assert_eq!(found(resources), [fault]);
        }
        assert_eq!(found(json!({"limits": {"storage": "1"}})).len(), 1);
        assert_eq!(found(json!({"limits": {"foo": "1"}})).len(), 2);
    }
}
