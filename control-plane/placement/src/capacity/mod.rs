//! Capacity estimation: how many more replicas fit in a cluster.
//!
//! The functions here estimate from the resource summary: from its totals, and from resource models ([`models`]) that a user has
//! written. The scheduler uses the internal module `estimate`, which prefers the free resources that agents report for their nodes. A
//! cluster without a resource summary has no capacity.

pub mod admission;
mod amounts;
pub mod estimate;
pub(crate) mod fit;
pub mod gaps;
mod member_quota;
pub mod models;
pub mod nodes;
pub mod shortage;
pub mod shrink;

use std::collections::BTreeMap;

pub(crate) use amounts::Amounts;
use evenkeel_shared::{
    binding::{Component, ReplicaRequirements},
    cluster::ResourceList,
    quantity::Quantity,
};
use models::{FitCache, Models};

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

    /// Returns the pod slots that one replica occupies.
    fn pods(&self) -> i64 {
        (self.needs.as_ref().and_then(|needs| needs.get(PODS))).map_or(1, |pods| *pods)
    }

    /// Adds the other requests of some replicas to a sum.
    fn add_to(&self, sum: &mut Amounts, replicas: i64) {
        for (name, amount) in self
            .needs
            .iter()
            .flatten()
            .filter(|(name, _)| **name != PODS)
        {
            sum.add(name, amount.saturating_mul(replicas));
        }
    }
}

/// Returns how many more replicas fit in the cluster; without requirements, its free pod slots. The result is capped at `i32::MAX`,
/// the largest replica count that a binding can hold. Intermediate results are cached in `replica` for the next cluster.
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
        Some(needs) if models::are_reported(resources) => {
            let ungraded = needs
                .iter()
                .filter(|(name, _)| !models::is_graded(resources, name));
            let by_totals = ungraded
                .map(|(name, amount)| resources.free.get(name).unwrap_or(0).max(0) / amount);
            by_totals.fold(replica.fits.replicas(resources, needs), i64::min)
        }
        Some(needs) => {
            let by_size = resources.node_size.as_ref().map(|(size, nodes)| {
                let each = needs
                    .iter()
                    .map(|(name, amount)| size.get(name).unwrap_or(0) / amount);
                each.min().unwrap_or(pods).saturating_mul(*nodes)
            });
            replicas_by_totals(resources, needs).min(by_size.unwrap_or(i64::MAX))
        }
    };
    available.min(pods).min(i64::from(i32::MAX))
}

/// Capacity of a cluster that is reserved for scheduled replicas and is not yet reflected in its resource summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReservedCapacity {
    pods: i64,
    amounts: Amounts,
    /// The part of each namespace, with its pods. It counts against that namespace's ResourceQuotas.
    namespaces: BTreeMap<Box<str>, Amounts>,
}

impl ReservedCapacity {
    /// Reserves capacity for `replicas` replicas, or releases it if the count is negative.
    pub fn add(&mut self, replica: &ReplicaRequests<'_>, replicas: i64) {
        self.pods = self
            .pods
            .saturating_add(replica.pods().saturating_mul(replicas));
        replica.add_to(&mut self.amounts, replicas);
    }

    /// Like [`Self::add`], for a workload in a namespace.
    pub fn add_in(&mut self, namespace: &str, replica: &ReplicaRequests<'_>, replicas: i64) {
        self.add(replica, replicas);
        let (namespace, mut part) = (self.namespaces.remove_entry(namespace))
            .unwrap_or_else(|| (namespace.into(), Amounts::default()));
        replica.add_to(&mut part, replicas);
        part.add(PODS, replica.pods().saturating_mul(replicas));
        if !part.is_empty() {
            self.namespaces.insert(namespace, part);
        }
    }

    /// Takes back as much of the released capacity as a cluster's pending pods lack. They get it first, and free none if they are the
    /// ones that go.
    pub fn yield_to_pending(&mut self, resources: &Resources) {
        for (name, free) in resources.free.iter() {
            let shortfall = self.amount(name).max(free).min(0);
            if name != PODS {
                self.amounts.add(name, -shortfall);
            }
        }
    }

    fn amount(&self, resource: &str) -> i64 {
        if resource == PODS {
            self.pods
        } else {
            self.amounts.get(resource).unwrap_or(0)
        }
    }

    fn amount_in(&self, namespace: &str, resource: &str) -> i64 {
        (self
            .namespaces
            .get(namespace)
            .and_then(|part| part.get(resource)))
        .unwrap_or(0)
    }

    /// Returns the number of reserved pod slots.
    pub fn pods(&self) -> i64 {
        self.pods
    }

    /// Returns whether nothing is reserved.
    pub(crate) fn is_nothing(&self) -> bool {
        self.pods == 0 && self.amounts.is_empty() && self.namespaces.is_empty()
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
    let reserved_amount = |name: &str| reserved.map_or(0, |reserved| reserved.amount(name));
    // The node counts of resource models do not include the requests of pending pods.
    let is_graded = models::are_reported(resources);
    let pending = |name: &str| {
        resources
            .pending
            .get(name)
            .filter(|_| is_graded)
            .unwrap_or(0)
    };
    let counts = needs.iter().map(|(&name, &amount)| {
        let free = resources.free.get(name).unwrap_or(0);
        // What is left may be negative, because resource models can promise more than the totals do.
        let left = free
            .saturating_sub(reserved_amount(name))
            .div_euclid(amount);
        (free.saturating_add(pending(name)).max(0) / amount, left)
    });
    // The nodes of reserved replicas are unknown, so they take as many places as they use of the scarcest resource.
    let displaced =
        (counts.clone().min()).map_or(0, |(before, after)| before.saturating_sub(after));
    let pods = resources.pods.saturating_sub(reserved_amount(PODS));
    (counts
        .filter(|(before, after)| after < before)
        .map(|(_, after)| after))
    .fold(room.saturating_sub(displaced).min(pods), i64::min)
    .max(0)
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

/// Returns the requirements of all pods of some components together.
pub fn requirements_of_set(components: &[Component]) -> ReplicaRequirements {
    ReplicaRequirements {
        resource_request: estimate::requests_of_set(components),
        ..ReplicaRequirements::default()
    }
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
