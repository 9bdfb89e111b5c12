//! Capacity estimation: how many more replicas fit in a cluster, according to its resource summary.
//!
//! If the cluster reports node counts per resource model ([`models`]), replicas are fitted node by node, which accounts for
//! fragmentation. Otherwise the cluster-wide totals are used. A cluster without a resource summary has no capacity.

mod amounts;
pub mod models;

use std::collections::BTreeMap;

pub(crate) use amounts::Amounts;
use evenkeel_shared::{
    binding::{Component, ReplicaRequirements},
    cluster::ResourceList,
    quantity::Quantity,
};
use models::{FitCache, Models};

pub use crate::compat::capacity::*;
use crate::fleet::Resources;

/// The requests of one replica or one set of components: millicores for CPU, whole units for everything else.
pub(crate) type ResourceRequests<'a> = BTreeMap<&'a str, i64>;

const CPU: &str = "cpu";
const MEMORY: &str = "memory";
pub(crate) const PODS: &str = "pods";

/// The resource requests of one replica, parsed once and reused for every cluster.
#[derive(Clone, Debug, Default)]
pub struct ReplicaRequests<'a> {
    needs: Option<ResourceRequests<'a>>,
    fits: FitCache,
}

impl<'a> ReplicaRequests<'a> {
    /// Parses a replica's requirements. `None` means that the workload declares none.
    pub fn new(requirements: Option<&'a ReplicaRequirements>) -> Self {
        Self {
            needs: requirements.map(|declared| needs(&declared.resource_request)),
            fits: FitCache::default(),
        }
    }
}

/// Returns how many more replicas with these requirements fit in the cluster; without requirements, its free pod slots.
/// The result is capped at `i32::MAX`, the largest replica count that a binding can hold.
pub fn replicas(resources: Option<&Resources>, requirements: Option<&ReplicaRequirements>) -> i64 {
    available(resources, &mut ReplicaRequests::new(requirements))
}

/// Like [`replicas`], but takes parsed requests, in which intermediate results are cached for the next cluster.
pub fn available(resources: Option<&Resources>, replica: &mut ReplicaRequests<'_>) -> i64 {
    let Some(resources) = resources else {
        return 0;
    };
    let pods = resources.pods;
    if pods <= 0 {
        return 0;
    }
    let available = match &replica.needs {
        None => pods,
        Some(needs) if models::are_reported(resources) => replica.fits.replicas(resources, needs),
        Some(needs) => replicas_by_totals(resources, needs),
    };
    available.min(pods).min(i64::from(i32::MAX))
}

/// Capacity of a cluster that is reserved for scheduled replicas and is not yet reflected in its resource summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReservedCapacity {
    pods: i64,
    amounts: Amounts,
}

impl ReservedCapacity {
    /// Reserves capacity for `replicas` replicas, or releases it if the count is negative.
    pub fn add(&mut self, replica: &ReplicaRequests<'_>, replicas: i64) {
        self.pods = self.pods.saturating_add(replicas);
        for (&name, &amount) in replica.needs.iter().flatten() {
            let more = amount.saturating_mul(replicas);
            let all = self.amounts.get(name).unwrap_or(0).saturating_add(more);
            self.amounts.set(name, (all != 0).then_some(all));
        }
    }

    /// Returns the number of reserved pod slots.
    pub fn pods(&self) -> i64 {
        self.pods
    }

    /// Returns whether nothing is reserved.
    pub fn is_nothing(&self) -> bool {
        self.pods == 0 && self.amounts.is_empty()
    }
}

/// Like [`available`], but subtracts reserved capacity and the requests of pending pods.
pub fn unreserved(
    resources: Option<&Resources>,
    replica: &mut ReplicaRequests<'_>,
    reserved: Option<&ReservedCapacity>,
) -> i64 {
    let room = available(resources, replica);
    let (Some(resources), Some(needs)) = (resources, &replica.needs) else {
        let pods = reserved.map_or(0, ReservedCapacity::pods);
        return room.saturating_sub(pods).max(0);
    };
    // Fast path: this runs for every cluster, and most have neither reservations nor pending pods.
    if reserved.is_none() && resources.pending.is_empty() {
        return room;
    }
    let free = |name: &str| resources.free.get(name);
    let reserved_amount = |name: &str| reserved?.amounts.get(name);
    let pods = resources
        .pods
        .saturating_sub(reserved.map_or(0, ReservedCapacity::pods));
    // With resource models, the nodes that reserved replicas will run on are unknown, so the totals decide how many replicas
    // they displace. The same applies to pending pods, because the node counts per model do not include their requests.
    let fewer = if !resources.pending.is_empty() && models::are_reported(resources) {
        let pending = |name: &str| resources.pending.get(name).unwrap_or(0);
        displaced_replicas(
            needs,
            |name| Some(free(name)?.saturating_add(pending(name))),
            |name| pending(name).saturating_add(reserved_amount(name).unwrap_or(0)),
        )
    } else {
        displaced_replicas(needs, free, |name| reserved_amount(name).unwrap_or(0))
    };
    room.saturating_sub(fewer).min(pods).max(0)
}

/// Returns how many fewer replicas fit, by cluster-wide totals, after `reserved` is subtracted from `free`.
fn displaced_replicas(
    needs: &ResourceRequests<'_>,
    free: impl Fn(&str) -> Option<i64>,
    reserved: impl Fn(&str) -> i64,
) -> i64 {
    let fewer = |(&name, &amount): (&&str, &i64)| {
        let free = free(name)?;
        // What is left may be negative, because resource models can promise more than the totals do.
        let left = free.saturating_sub(reserved(name)).div_euclid(amount);
        Some((free.max(0) / amount).saturating_sub(left))
    };
    needs.iter().filter_map(fewer).max().unwrap_or(0)
}

/// Returns how many more complete sets of components, each component with all its replicas, fit in the cluster.
pub fn sets(resources: Option<&Resources>, components: &[Component]) -> i64 {
    let Some(resources) = resources else {
        return 0;
    };
    let pods = resources.pods;
    let count = |component: &Component| i64::from(component.replicas.max(0));
    let pods_per_set = components.iter().map(count).fold(0, i64::saturating_add);
    if pods <= 0 || pods_per_set == 0 {
        return pods.clamp(0, i64::from(i32::MAX));
    }
    let mut all = ResourceRequests::new();
    let mut each = Vec::with_capacity(components.len());
    for component in components {
        let requests = component
            .replica_requirements
            .as_ref()
            .map(|declared| &declared.resource_request);
        let needs = requests.map_or_else(ResourceRequests::new, needs);
        for (&name, &amount) in &needs {
            let total = all.entry(name).or_default();
            *total = total.saturating_add(amount.saturating_mul(count(component)));
        }
        each.push((needs, count(component)));
    }
    let max_sets = (pods / pods_per_set).min(replicas_by_totals(resources, &all));
    let fit = Models::of(resources).map_or(max_sets, |models| models.sets(&each, max_sets));
    fit.min(i64::from(i32::MAX))
}

/// Converts requests to integer units and drops those that are zero.
fn needs(requests: &ResourceList) -> ResourceRequests<'_> {
    requests
        .iter()
        .map(|(name, amount)| (name.as_str(), units(name, *amount)))
        .filter(|&(_, amount)| amount > 0)
        .collect()
}

/// Converts a quantity to millicores for CPU and to whole units for other resources, rounding up.
pub(crate) fn units(name: &str, amount: Quantity) -> i64 {
    if name == CPU {
        amount.milli_value()
    } else {
        amount.value()
    }
}

fn replicas_by_totals(resources: &Resources, needs: &ResourceRequests<'_>) -> i64 {
    let fits = |(&name, &amount): (&&str, &i64)| Some(resources.free.get(name)?.max(0) / amount);
    needs
        .iter()
        .map(|need| fits(need).unwrap_or(0))
        .min()
        .unwrap_or(i64::MAX)
}
