//! How many more pods the ResourceQuotas of a member admit.

use evenkeel_shared::{
    capacity::{QuotaReport, QuotaScope},
    cluster::ResourceList,
    quantity::Quantity,
    quota::requested_resource,
};

use super::{CPU, MEMORY, PODS, ReservedCapacity, estimate::PodTraits, units};

/// The entry of a quota that admits the fewest pods.
pub(super) struct QuotaLimit<'a> {
    pub pods: i64,
    pub quota: &'a str,
    pub resource: &'a str,
    /// What one pod counts against the entry.
    pub needed: Quantity,
    pub free: Quantity,
}

fn is_in_scope(scope: &QuotaScope, requests: &ResourceList, pod: &PodTraits) -> bool {
    let has = |name: &str| requests.contains_key(name) || pod.limits.contains_key(name);
    let is_listed = || scope.values.contains(&pod.priority_class);
    match (scope.scope_name.as_str(), scope.operator.as_str()) {
        ("Terminating", _) => pod.has_deadline,
        ("NotTerminating", _) => !pod.has_deadline,
        ("BestEffort", _) => !has(CPU) && !has(MEMORY),
        ("NotBestEffort", _) => has(CPU) || has(MEMORY),
        ("PriorityClass", "In") => is_listed(),
        ("PriorityClass", "NotIn") => !is_listed(),
        ("PriorityClass", "Exists") => !pod.priority_class.is_empty(),
        ("PriorityClass", "DoesNotExist") => pod.priority_class.is_empty(),
        _ => false,
    }
}

/// Returns the entry that admits the fewest pods with these requests, beside those that are reserved in the quota's namespace.
pub(super) fn tightest<'a>(
    quotas: impl Iterator<Item = &'a QuotaReport>,
    (requests, pod): (&ResourceList, &PodTraits),
    reserved: Option<&ReservedCapacity>,
) -> Option<QuotaLimit<'a>> {
    let applying =
        quotas.filter(|quota| (quota.scopes.iter()).all(|scope| is_in_scope(scope, requests, pod)));
    let entries = applying.flat_map(|quota| quota.free.iter().map(move |entry| (quota, entry)));
    let limits = entries.filter_map(|(quota, (entry, free))| {
        let (resource, needed, taken) = if let Some(resource) = entry.strip_prefix("limits.") {
            (resource, *pod.limits.get(resource)?, 0)
        } else {
            let resource = requested_resource(entry)?;
            let one = (resource == PODS).then(|| Quantity::from_units(1));
            let taken =
                reserved.map_or(0, |reserved| reserved.amount_in(&quota.namespace, resource));
            (resource, requests.get(resource).copied().or(one)?, taken)
        };
        Some(QuotaLimit {
            pods: (units(resource, *free).saturating_sub(taken).max(0))
                .checked_div(units(resource, needed))?,
            quota: &quota.name,
            resource: entry,
            needed,
            free: *free,
        })
    });
    limits.min_by_key(|limit| limit.pods)
}
