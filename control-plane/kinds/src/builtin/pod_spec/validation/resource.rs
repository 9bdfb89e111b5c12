//! Validates the resource requests, limits and claims of containers and pods.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::{quantity::Quantity, validate::names};
use serde_json::Value;

use super::windows;
use crate::{
    field_errors::{Faults, Place, each},
    json::{list, quantity, word},
};

const NATIVE: [&str; 20] = [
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
const COUNTED: [&str; 9] = [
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

pub fn is_huge_page(name: &str) -> bool {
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
pub fn may_be_overcommitted(name: &str) -> bool {
    is_native(name) && !is_huge_page(name)
}

/// Validates a resource name and returns whether it is valid.
pub fn name(name: &str, at: Place<'_>, faults: &mut Faults) -> bool {
    let wrong = names::qualified_name(name);
    let is_spelled = wrong.is_empty();
    faults.spelling(at, name, wrong);
    let is_known = name.contains('/')
        || NATIVE.contains(&name)
        || is_huge_page(name)
        || name.starts_with("requests.hugepages-");
    if is_spelled && !is_known {
        let why = "must be a standard resource type or fully qualified";
        faults.invalid(at, name, why);
    }
    is_spelled && is_known
}

/// Validates a resource name in a container.
pub fn container_name(resource: &str, at: Place<'_>, faults: &mut Faults) {
    name(resource, at, faults);
    if !resource.contains('/') {
        let known = ["cpu", "memory", "ephemeral-storage"];
        if !known.contains(&resource) && !is_huge_page(resource) {
            let why = "must be a standard resource for containers";
            faults.invalid(at, resource, why);
        }
    } else if !is_native(resource) && !is_extended(resource) {
        let why = "doesn't follow extended resource name standard";
        faults.invalid(at, resource, why);
    }
}

/// Checks that a quantity is not negative, and is an integer for countable resources.
pub fn amount(resource: &str, value: &Value, at: Place<'_>, faults: &mut Faults) {
    let Some(amount) = quantity(value) else {
        return;
    };
    if amount.nanos() < 0 {
        let why = "must be greater than or equal to 0";
        faults.invalid(at, value.clone(), why);
    }
    let is_counted = COUNTED.contains(&resource) || is_extended(resource);
    if is_counted && amount.milli_value() % 1000 != 0 {
        faults.invalid(at, value.clone(), "must be an integer");
    }
}

/// Validates a container's resources. `claims` holds the names of the pod's resource claims.
pub fn of_container(
    resources: &Value,
    claims: &BTreeSet<&str>,
    at: Place<'_>,
    faults: &mut Faults,
) {
    requirements(resources, container_name, at, faults);
    let mut used = BTreeSet::new();
    each(&resources["claims"], at.field("claims"), |claim, at| {
        let (name, request) = (word(&claim["name"]), word(&claim["request"]));
        if name.is_empty() {
            faults.required(at, "");
            return;
        }
        claimed(name, request, &mut used, at, faults);
        if !claims.contains(name) {
            let names = claims.iter().copied().collect::<Vec<_>>().join(", ");
            let known = match names.as_str() {
                "" => " which is empty".to_owned(),
                names => format!(": {names}"),
            };
            let why = format!("must be one of the names in pod.spec.resourceClaims{known}");
            faults.not_found_as(at, name, &why);
        }
    });
}

/// Rejects duplicate uses of a claim. A container uses either the whole claim or distinct requests of it.
fn claimed(
    name: &str,
    request: &str,
    used: &mut BTreeSet<String>,
    at: Place<'_>,
    faults: &mut Faults,
) {
    if used.contains(name) {
        faults.duplicate(at, name);
    } else if request.is_empty() {
        let parts = format!("{name}/");
        for _ in used.iter().filter(|part| part.starts_with(&parts)) {
            faults.duplicate(at, name);
        }
        used.insert(name.to_owned());
    } else {
        faults.dns_label(at.field("request"), request);
        let part = format!("{name}/{request}");
        if !used.insert(part.clone()) {
            faults.duplicate(at, part);
        }
    }
}

/// Validates pod-level resources.
pub fn of_pod(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let resources = &spec["resources"];
    if resources.is_null() {
        return;
    }
    if windows::is_for(spec, "windows") {
        faults.forbidden(at, "may not be set for a windows pod");
        return;
    }
    if !resources["claims"].is_null() {
        let why = "claims may not be set for Resources at pod-level";
        faults.forbidden(at.field("claims"), why);
    }
    let pod_name = |resource: &str, at: Place<'_>, faults: &mut Faults| {
        let is_known = ["cpu", "memory"].contains(&resource) || is_huge_page(resource);
        if name(resource, at, faults) && !is_known {
            faults.not_supported(at, resource, &["cpu", "hugepages-", "memory"]);
        }
    };
    requirements(resources, pod_name, at, faults);
    enough(spec, at, faults);
}

/// Checks that the pod-level resources cover those of the containers.
fn enough(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let amounts = |holder: &Value, field: &str| {
        let amounts = holder["resources"][field].clone();
        serde_json::from_value::<BTreeMap<String, Quantity>>(amounts).unwrap_or_default()
    };
    for (field, what) in [("requests", "requests"), ("limits", "limits")] {
        let of_pod = amounts(spec, field);
        let all = together(spec, |container| amounts(container, field));
        for (name, needed) in all {
            // Container limits may add up to more than the pod's, except for huge pages, which cannot be overcommitted.
            let counts = field == "requests" || is_huge_page(&name);
            if let Some(given) = of_pod.get(&name).filter(|given| counts && **given < needed) {
                let why = format!(
                    "must be greater than or equal to aggregate container {what} of {needed}"
                );
                let at = at.field(field);
                faults.invalid(at.key(&name), given.to_string(), &why);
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
                    faults.invalid(at.field("limits"), limit.to_string(), &why);
                }
            }
        },
    );
}

/// Aggregates container resources: the larger of the sum of all regular containers and sidecars, and the peak of any init
/// container plus the sidecars that started before it.
fn together(
    spec: &Value,
    of: impl Fn(&Value) -> BTreeMap<String, Quantity>,
) -> BTreeMap<String, Quantity> {
    fn add(all: &mut BTreeMap<String, Quantity>, more: &BTreeMap<String, Quantity>) {
        for (name, amount) in more {
            let sum = all.entry(name.clone()).or_insert(Quantity::ZERO);
            *sum = sum.plus(*amount);
        }
    }
    let (mut all, mut beside, mut most) = Default::default();
    for container in list(&spec["containers"]) {
        add(&mut all, &of(container));
    }
    for container in list(&spec["initContainers"]) {
        let mut own = of(container);
        if container["restartPolicy"] == "Always" {
            add(&mut all, &own);
            add(&mut beside, &own);
            own.clone_from(&beside);
        } else {
            add(&mut own, &beside);
        }
        grow(&mut most, own);
    }
    grow(&mut all, most);
    all
}

/// Sets each quantity to the maximum of itself and its counterpart in `others`.
fn grow(amounts: &mut BTreeMap<String, Quantity>, others: BTreeMap<String, Quantity>) {
    for (name, other) in others {
        let amount = amounts.entry(name).or_insert(other);
        if *amount < other {
            *amount = other;
        }
    }
}

/// Validates pod overhead.
pub fn overhead(amounts: &Value, at: Place<'_>, faults: &mut Faults) {
    let place = at.field("limits");
    for (resource, value) in amounts.as_object().into_iter().flatten() {
        container_name(resource, place.key(resource), faults);
        amount(resource, value, place.key(resource), faults);
    }
}

fn requirements(
    resources: &Value,
    check_name: impl Fn(&str, Place<'_>, &mut Faults),
    at: Place<'_>,
    faults: &mut Faults,
) {
    let (limits, limits_at) = (&resources["limits"], at.field("limits"));
    let (requests, requests_at) = (&resources["requests"], at.field("requests"));
    for (amounts, at) in [(limits, limits_at), (requests, requests_at)] {
        for (name, value) in amounts.as_object().into_iter().flatten() {
            check_name(name, at.key(name), faults);
            amount(name, value, at.key(name), faults);
            if is_huge_page(name)
                && let Some(pages) = quantity(value)
                && !is_whole_pages(name, &pages)
            {
                let why = format!("{pages} is not positive integer multiple of {name}");
                faults.invalid(at.key(name), pages.to_string(), &why);
            }
        }
    }
    for (name, value) in requests.as_object().into_iter().flatten() {
        let limit = &limits[name.as_str()];
        let may_differ = may_be_overcommitted(name);
        if limit.is_null() && !may_differ {
            let why = "Limit must be set for non overcommitable resources";
            faults.required(limits_at, why);
        }
        let (Some(asked), Some(most)) = (quantity(value), quantity(limit)) else {
            continue;
        };
        let relation = if asked.nanos() != most.nanos() && !may_differ {
            "equal to"
        } else if asked.nanos() > most.nanos() {
            "less than or equal to"
        } else {
            continue;
        };
        let why = format!("must be {relation} {name} limit of {most}");
        faults.invalid(requests_at, asked.to_string(), &why);
    }
    let has = |wanted: fn(&str) -> bool| {
        let amounts = [limits, requests].into_iter().filter_map(Value::as_object);
        amounts.flatten().any(|(name, _)| wanted(name))
    };
    if has(is_huge_page) && !has(|name| ["cpu", "memory"].contains(&name)) {
        faults.forbidden(at, "HugePages require cpu or memory");
    }
}

/// Validates `spec.resourceClaims`.
pub fn claims(claims: &Value, at: Place<'_>, faults: &mut Faults) {
    let mut names = BTreeSet::new();
    each(claims, at, |claim, at| {
        let name = word(&claim["name"]);
        if name.is_empty() {
            faults.required(at.field("name"), "");
        } else if names.insert(name) {
            faults.dns_label(at.field("name"), name);
        } else {
            faults.duplicate(at.field("name"), name);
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
            faults.invalid_as(at, &claim.to_string(), why);
        }
        for field in given {
            faults.subdomain(at.field(field), word(&claim[field]));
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
            let mut faults = Faults::default();
            of_container(&resources, &BTreeSet::new(), Place::Root("r"), &mut faults);
            let texts = faults.found().into_iter().map(|fault| fault.to_string());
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
