//! The `spec.capacity` of a ClusterTopology: what is free on a member's nodes and in its ResourceQuotas.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Taint;
use serde::Deserialize as _;
use serde_json::Value;

use crate::{
    cluster::ResourceList, field::FieldError, quantity::Quantity, validate::capacity::MAX_NODES,
    wire::wire,
};

/// On a binding and its Works: the workload can be preempted, so agents report the nodes of its pods.
pub const PREEMPTIBLE_ANNOTATION: &str = "placement.evenkeel.io/preemptible";

/// The resources with which every row begins.
pub const FIRST_RESOURCES: [&str; 3] = ["pods", "cpu", "memory"];
/// The most resources in a row.
pub const MAX_RESOURCES: usize = 32;
/// The most rows for the nodes that run no preemptible pod. Beyond that, similar nodes share a row.
pub const MAX_SHARED_ROWS: usize = 256;
/// The most nodes that have a row of their own because they run preemptible pods.
pub const MAX_OCCUPIED_NODES: usize = 2000;
/// The most entries in the `nodes` of all occupants together.
pub const MAX_OCCUPANCIES: usize = 10_000;
/// The most pools.
pub const MAX_POOLS: usize = 256;
/// The most ResourceQuotas.
pub const MAX_QUOTAS: usize = 500;
/// The most namespaces in all `containerDefaults` together.
pub const MAX_DEFAULTED_NAMESPACES: usize = 5000;
/// The most RuntimeClasses.
pub const MAX_OVERHEADS: usize = 100;
/// The most DeviceClasses.
pub const MAX_DEVICE_CLASSES: usize = 100;
/// Precedes the name of a DeviceClass in the name of the resource that stands for its devices.
pub const DEVICE_CLASS_PREFIX: &str = "deviceclass.resource.kubernetes.io/";
/// The most bytes in all `labels` and `unknownLabels` together.
pub const MAX_LABEL_BYTES: usize = 16 << 10;

/// The bounds of the default resource model grades, which are Karmada's, in CPUs.
pub const DEFAULT_GRADE_CPUS: [i64; 9] = [0, 1, 2, 4, 8, 16, 32, 64, 128];
/// The same bounds in GiB of memory.
pub const DEFAULT_GRADE_GIBIBYTES: [i64; 9] = [0, 4, 16, 32, 64, 128, 256, 512, 1024];

wire! {
    /// What is free on the Ready nodes of a cluster, and in its ResourceQuotas.
    pub struct CapacityReport {
        /// The resources of each row, in order. CPU is in millicores, and memory, ephemeral storage and huge pages are in MiB.
        pub resources: Vec<String>,
        /// The labels that all nodes have, as `KEY=VALUE`, apart from those of the cells.
        pub labels: Vec<String>,
        /// The label keys that some nodes have and that are not reported. `*` stands for all keys that a pool does not have.
        pub unknown_labels: Vec<String>,
        /// The groups of nodes that have the same labels and taints.
        pub pools: Vec<NodePool>,
        /// The ResourceQuotas that limit pods.
        pub quotas: Vec<QuotaReport>,
        /// What the LimitRanges give to containers that set no requests or limits.
        pub container_defaults: Vec<ContainerDefaults>,
        /// What each RuntimeClass adds to its pods, by the name of the class.
        pub overheads: BTreeMap<String, ResourceList>,
        /// The DeviceClasses that have devices on nodes, each with its `extendedResourceName`, which may be empty.
        pub device_classes: BTreeMap<String, String>,
        /// The pods that preemption can remove. They are reported only for a control plane with `--preemption`.
        pub occupants: Vec<Occupant>,
    }

    /// The Ready nodes of one cell that have the same labels and taints.
    pub struct NodePool {
        /// The index of the cell in `cells`.
        pub cell: i32,
        /// The further labels of the nodes, as `KEY=VALUE`.
        pub labels: Vec<String>,
        /// The keys of the `NoSchedule` taints that reflect node conditions, such as disk pressure.
        pub conditions: Vec<String>,
        /// Rows of a number of nodes and the least that is free on each. If the nodes differ, the most that is free follows.
        pub free: Vec<Vec<i64>>,
    }

    /// What is left of one ResourceQuota.
    pub struct QuotaReport {
        /// The namespace of the quota.
        pub namespace: String,
        /// The name of the quota.
        pub name: String,
        /// Its `hard` minus its `used`, for the resources that pods count against.
        pub free: ResourceList,
        /// The scopes that a pod has to match.
        pub scopes: Vec<QuotaScope>,
    }

    /// The defaults that some namespaces have in common.
    pub struct ContainerDefaults {
        /// The names of the namespaces.
        pub namespaces: Vec<String>,
        /// The requests of a container that has neither a request nor a limit for the resource.
        pub requests: ResourceList,
        /// The limits of a container that has none for the resource.
        pub limits: ResourceList,
    }

    /// One entry of a ResourceQuota's `scopes` or `scopeSelector`.
    pub struct QuotaScope {
        /// The name of the scope, such as `PriorityClass`.
        pub scope_name: String,
        /// `In`, `NotIn`, `Exists` or `DoesNotExist`.
        pub operator: String,
        /// The values for `In` and `NotIn`.
        pub values: Vec<String>,
    }

    /// The pods of one workload.
    pub struct Occupant {
        /// The name of the workload's Work. It is empty for the pods that are terminating.
        pub work: String,
        /// For each node: the index of its row among those of all pools, and what the pods request there.
        pub nodes: Vec<Vec<i64>>,
    }
}

impl ContainerDefaults {
    /// Takes in the `spec` of a LimitRange. Kubernetes does not say which of several applies, so the largest amount counts.
    pub fn add_limit_range(&mut self, spec: &Value) {
        let items = spec["limits"].as_array().into_iter().flatten();
        for item in items.filter(|item| item["type"] == "Container") {
            let amounts = |field: &str| ResourceList::deserialize(&item[field]).unwrap_or_default();
            crate::requests::raise(&mut self.requests, &amounts("defaultRequest"));
            crate::requests::raise(&mut self.limits, &amounts("default"));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.limits.is_empty()
    }
}

impl NodePool {
    /// Returns the taints of `conditions`.
    pub fn taints(&self) -> impl Iterator<Item = Taint> {
        self.conditions.iter().map(|key| Taint {
            key: key.clone(),
            effect: crate::well_known::NO_SCHEDULE.to_owned(),
            ..Taint::default()
        })
    }
}

/// Returns whether agents never report a node label, because it is unique to a node, a deprecated copy, or one of very many.
pub fn is_unreported_label(key: &str) -> bool {
    const PREFIXES: [&str; 3] = [
        "beta.kubernetes.io/",
        "failure-domain.beta.kubernetes.io/",
        "feature.node.kubernetes.io/cpu-",
    ];
    key == HOSTNAME_LABEL || PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// The label that is unique to each node.
pub const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

/// Returns the billionths of a unit that one step in a row stands for.
fn step(resource: &str) -> i128 {
    const UNIT: i128 = 1_000_000_000;
    match resource {
        "cpu" => UNIT / 1000,
        "memory" | "ephemeral-storage" => UNIT << 20,
        _ if resource.starts_with("hugepages-") => UNIT << 20,
        _ => UNIT,
    }
}

/// Converts a quantity to the unit of a row, rounding down.
pub fn steps_in(resource: &str, amount: Quantity) -> i64 {
    let steps = amount.nanos().div_euclid(step(resource));
    i64::try_from(steps).unwrap_or(if steps < 0 { i64::MIN } else { i64::MAX })
}

/// Converts an amount in a row to a quantity.
pub fn quantity_of(resource: &str, steps: i64) -> Quantity {
    match step(resource) / 1_000_000 {
        1 => Quantity::from_milli(steps),
        1000 => Quantity::from_units(steps),
        _ => Quantity::from_units(steps.saturating_mul(1 << 20))
            .with_format(crate::quantity::Format::Binary),
    }
}

/// Validates the bounds and the shape of a report.
pub fn validate(report: &CapacityReport) -> Vec<FieldError> {
    let path = |field: &str| format!("spec.capacity.{field}");
    let rows = || report.pools.iter().flat_map(|pool| &pool.free);
    let occupancies = || report.occupants.iter().flat_map(|occupant| &occupant.nodes);
    let labels = (report.pools.iter().flat_map(|pool| &pool.labels))
        .chain(&report.labels)
        .chain(&report.unknown_labels);
    let defaulted = report
        .container_defaults
        .iter()
        .flat_map(|defaults| &defaults.namespaces);
    let sizes = [
        ("resources", report.resources.len(), MAX_RESOURCES),
        ("labels", labels.map(String::len).sum(), MAX_LABEL_BYTES),
        ("pools", report.pools.len(), MAX_POOLS),
        (
            "pools[*].free",
            rows().count(),
            MAX_SHARED_ROWS + MAX_OCCUPIED_NODES,
        ),
        ("quotas", report.quotas.len(), MAX_QUOTAS),
        (
            "containerDefaults",
            report.container_defaults.len(),
            MAX_DEFAULTED_NAMESPACES,
        ),
        (
            "containerDefaults[*].namespaces",
            defaulted.count(),
            MAX_DEFAULTED_NAMESPACES,
        ),
        ("overheads", report.overheads.len(), MAX_OVERHEADS),
        (
            "deviceClasses",
            report.device_classes.len(),
            MAX_DEVICE_CLASSES,
        ),
        ("occupants", report.occupants.len(), MAX_OCCUPANCIES),
        ("occupants[*].nodes", occupancies().count(), MAX_OCCUPANCIES),
    ];
    let mut errors: Vec<_> = (sizes.into_iter())
        .filter(|(_, size, most)| size > most)
        .map(|(field, size, most)| FieldError::too_many(path(field), size, most))
        .collect();
    if !(report.resources.iter().take(FIRST_RESOURCES.len())).eq(FIRST_RESOURCES) {
        errors.push(FieldError::invalid(
            path("resources"),
            &report.resources.clone().into(),
            "must begin with pods, cpu and memory",
        ));
    }
    let width = report.resources.len();
    let is_row = |row: &&Vec<i64>| {
        [1 + width, 1 + 2 * width].contains(&row.len()) && (0..=MAX_NODES).contains(&row[0])
    };
    if let Some(row) = rows().find(|row| !is_row(row)) {
        errors.push(FieldError::invalid(
            path("pools[*].free"),
            &row.clone().into(),
            &format!("must be a number of nodes up to {MAX_NODES}, and one or two amounts for each resource"),
        ));
    }
    if let Some(entry) = occupancies().find(|entry| entry.len() != 1 + width) {
        errors.push(FieldError::invalid(
            path("occupants[*].nodes"),
            &entry.clone().into(),
            "must be the index of a row, and an amount for each resource",
        ));
    }
    errors
}
