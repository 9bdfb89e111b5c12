//! Bounds on the capacity that a member reports. They are far above the largest real clusters.

use crate::{
    cluster::{NodeSummary, ResourceList, ResourceSummary},
    field::FieldError,
    quantity::Quantity,
};

/// The maximum number of nodes in a cluster.
pub(crate) const MAX_NODES: i64 = 200_000;

/// Returns the maximum allocatable amount of a resource in a cluster, in whole units.
fn max_allocatable(resource: &str) -> i64 {
    match resource {
        "pods" | "cpu" => 256 * MAX_NODES,
        "memory" => 1 << 60,
        _ => i64::MAX,
    }
}

/// Checks that a count lies between 0 and `max`.
pub(crate) fn count(path: String, count: i64, max: i64) -> Option<FieldError> {
    let detail = || format!("must be between 0 and {max}");
    (!(0..=max).contains(&count)).then(|| FieldError::invalid(path, &count.into(), &detail()))
}

/// Checks the allocatable resources of a cluster or a cell.
pub(crate) fn allocatable(path: &str, list: &ResourceList) -> Vec<FieldError> {
    let check = |(name, amount): (&String, &Quantity)| {
        count(
            format!("{path}[{name}]"),
            amount.value(),
            max_allocatable(name),
        )
    };
    list.iter().filter_map(check).collect()
}

/// Checks that no amount is negative. Requests have no upper bound, because any user of a member can create a huge pending pod.
pub(crate) fn non_negative(path: &str, list: &ResourceList) -> Vec<FieldError> {
    let negative = list.iter().filter(|(_, amount)| amount.nanos() < 0);
    let error = |(name, amount): (&String, &Quantity)| {
        FieldError::invalid(
            format!("{path}[{name}]"),
            &amount.to_string().into(),
            "must not be negative",
        )
    };
    negative.map(error).collect()
}

/// Validates the `status.nodeSummary` of a Cluster.
pub fn node_summary(summary: &NodeSummary) -> Vec<FieldError> {
    let (total, ready) = (i64::from(summary.total_num), i64::from(summary.ready_num));
    let total_error = count("status.nodeSummary.totalNum".into(), total, MAX_NODES);
    let ready_error = || count("status.nodeSummary.readyNum".into(), ready, total);
    total_error.or_else(ready_error).into_iter().collect()
}

/// Validates the `status.resourceSummary` of a Cluster.
pub fn resource_summary(summary: &ResourceSummary) -> Vec<FieldError> {
    let mut errors = allocatable("status.resourceSummary.allocatable", &summary.allocatable);
    errors.extend(non_negative(
        "status.resourceSummary.allocated",
        &summary.allocated,
    ));
    errors.extend(non_negative(
        "status.resourceSummary.allocating",
        &summary.allocating,
    ));
    for (i, grade) in summary.allocatable_modelings.iter().enumerate() {
        let path = format!("status.resourceSummary.allocatableModelings[{i}].count");
        errors.extend(count(path, grade.count, MAX_NODES));
    }
    errors
}
