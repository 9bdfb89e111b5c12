//! What a workload counts against the FederatedResourceQuotas of its namespace.
//!
//! The usage is read from the manifests after overrides, because an override can change replicas and requests. Only the clusters
//! of the placement count, so the overlap of an eviction or a rebalancing move is free.

use evenkeel_shared::{
    binding::ResourceBinding,
    capacity::ContainerDefaults,
    cluster::ResourceList,
    quantity::Quantity,
    quota::{FederatedResourceQuota, counted_resource},
};

use crate::memory::TrackedBinding;

/// The reason of the Scheduled condition while a change does not fit a quota. Karmada uses the same reason.
pub const QUOTA_EXCEEDED: &str = "QuotaExceeded";

/// Adds `amounts` to `sum`.
pub fn add(sum: &mut ResourceList, amounts: &ResourceList) {
    for (name, amount) in amounts {
        let total = sum
            .entry(name.clone())
            .or_insert_with(|| Quantity::default().with_format(amount.format()));
        *total += *amount;
    }
}

/// Subtracts `amounts` from `sum`, which includes them.
pub fn subtract(sum: &mut ResourceList, amounts: &ResourceList) {
    for (name, amount) in amounts {
        *sum.entry(name.clone()).or_default() -= *amount;
    }
}

/// Raises each amount of `usage` to at least that of `floor`.
pub(crate) fn raise(usage: &mut ResourceList, floor: &ResourceList) {
    for (name, amount) in floor {
        if amount_of(usage, name) < *amount {
            usage.insert(name.clone(), *amount);
        }
    }
}

/// Returns whether `after` has more of any resource than `before`.
pub fn grows(before: &ResourceList, after: &ResourceList) -> bool {
    after
        .iter()
        .any(|(name, amount)| *amount > amount_of(before, name))
}

fn amount_of(list: &ResourceList, name: &str) -> Quantity {
    list.get(name).copied().unwrap_or_default()
}

pub(crate) fn usage_of_replicas(requests: Option<&ResourceList>, replicas: i64) -> ResourceList {
    let replicas = u32::try_from(replicas.max(0)).unwrap_or(u32::MAX);
    if replicas == 0 {
        return ResourceList::new();
    }
    let requests = requests
        .into_iter()
        .flatten()
        .filter(|(_, amount)| amount.nanos() > 0);
    let mut usage: ResourceList = requests
        .map(|(name, amount)| (name.clone(), amount.times(replicas)))
        .collect();
    usage.insert("pods".to_owned(), Quantity::from_units(replicas.into()));
    usage
}

/// Returns the recorded usage of a binding, with what autoscalers add. Until it is reconciled under a new quota, its spec gives an
/// estimate.
pub fn usage_of_binding(binding: &TrackedBinding) -> ResourceList {
    let mut usage = binding.memory.granted_usage.clone().unwrap_or_else(|| {
        let replicas = binding
            .spec
            .clusters
            .iter()
            .map(|target| i64::from(target.replicas));
        let requirements = binding.spec.replica_requirements.as_ref();
        usage_of_replicas(
            requirements.map(|requirements| &requirements.resource_request),
            replicas.sum(),
        )
    });
    add(&mut usage, &binding.memory.autoscaled_usage);
    usage
}

/// Returns whether a binding's status says that a quota holds a change back.
pub fn is_held(binding: &ResourceBinding) -> bool {
    let mut conditions = binding.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.reason == QUOTA_EXCEEDED)
}

/// The quotas of a namespace, and what the other workloads use of them.
#[derive(Clone, Debug, Default)]
pub struct Quotas {
    pub quotas: Vec<FederatedResourceQuota>,
    pub used_by_others: ResourceList,
    /// The defaults of the LimitRanges that are templates in the namespace.
    pub template_defaults: ContainerDefaults,
}

impl Quotas {
    /// Returns why a workload may not change its usage from `before` to `after`. Only a resource that grows can exceed a quota.
    pub(crate) fn exceeded(&self, before: &ResourceList, after: &ResourceList) -> Option<String> {
        self.quotas.iter().find_map(|quota| {
            quota.spec.overall.iter().find_map(|(name, limit)| {
                let resource = counted_resource(name)?;
                let needed = amount_of(after, resource);
                let others = amount_of(&self.used_by_others, resource);
                if needed <= amount_of(before, resource) || needed.plus(others) <= *limit {
                    return None;
                }

                let quota = quota.name();
                let usage = format!("the workload needs {needed}, and others use {others}");
                Some(format!(
                    "FederatedResourceQuota {quota} limits {name} to {limit}: {usage}"
                ))
            })
        })
    }
}

/// Returns the `status.overallUsed` of a quota, given the usage of its namespace.
pub fn overall_used(overall: &ResourceList, usage: &ResourceList) -> ResourceList {
    let used = |name: &String| Some((name.clone(), amount_of(usage, counted_resource(name)?)));
    overall.keys().filter_map(used).collect()
}

pub(crate) fn describe_uncountable(cluster: &str, why: &str) -> String {
    format!("A FederatedResourceQuota cannot count the manifest for {cluster}: {why}")
}
