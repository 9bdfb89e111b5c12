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
use models::{Fits, Models};

use crate::fleet::Resources;

/// The requests of one replica or one set of components: millicores for CPU, whole units for everything else.
pub(crate) type Needs<'a> = BTreeMap<&'a str, i64>;

const CPU: &str = "cpu";
const MEMORY: &str = "memory";
pub(crate) const PODS: &str = "pods";

/// The resource requests of one replica, parsed once and reused for every cluster.
#[derive(Clone, Debug, Default)]
pub struct Replica<'a> {
    needs: Option<Needs<'a>>,
    fits: Fits,
}

impl<'a> Replica<'a> {
    /// Parses a replica's requirements. `None` means that the workload declares none.
    pub fn new(requirements: Option<&'a ReplicaRequirements>) -> Self {
        Self {
            needs: requirements.map(|wanted| needs(&wanted.resource_request)),
            fits: Fits::default(),
        }
    }
}

/// Returns how many more replicas with these requirements fit in the cluster; without requirements, its free pod slots.
/// The result is capped at `i32::MAX`, the largest replica count that a binding can hold.
pub fn replicas(resources: Option<&Resources>, requirements: Option<&ReplicaRequirements>) -> i64 {
    room(resources, &mut Replica::new(requirements))
}

/// Like [`replicas`], but takes parsed requests, in which intermediate results are cached for the next cluster.
pub fn room(resources: Option<&Resources>, replica: &mut Replica<'_>) -> i64 {
    let Some(resources) = resources else {
        return 0;
    };
    let pods = resources.pods;
    if pods <= 0 {
        return 0;
    }
    let room = match &replica.needs {
        None => pods,
        Some(needs) if models::are_given(resources) => replica.fits.replicas(resources, needs),
        Some(needs) => by_sums(resources, needs),
    };
    room.min(pods).min(i64::from(i32::MAX))
}

/// Capacity of a cluster that is reserved for scheduled replicas and is not yet reflected in its resource summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    pods: i64,
    amounts: Amounts,
}

impl Taken {
    /// Reserves capacity for `replicas` replicas, or releases it if the count is negative.
    pub fn add(&mut self, replica: &Replica<'_>, replicas: i64) {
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
pub fn left(
    resources: Option<&Resources>,
    replica: &mut Replica<'_>,
    taken: Option<&Taken>,
) -> i64 {
    let room = room(resources, replica);
    let (Some(resources), Some(needs)) = (resources, &replica.needs) else {
        let pods = taken.map_or(0, Taken::pods);
        return room.saturating_sub(pods).max(0);
    };
    // Fast path: this runs for every cluster, and most have neither reservations nor pending pods.
    if taken.is_none() && resources.pending.is_empty() {
        return room;
    }
    let free = |name: &str| resources.free.get(name);
    let taken_of = |name: &str| taken?.amounts.get(name);
    let pods = resources.pods.saturating_sub(taken.map_or(0, Taken::pods));
    // With resource models, the nodes that reserved replicas will run on are unknown, so the totals decide how many replicas
    // they displace. The same applies to pending pods, because the node counts per model do not include their requests.
    let fewer = if !resources.pending.is_empty() && models::are_given(resources) {
        let pending = |name: &str| resources.pending.get(name).unwrap_or(0);
        displaced(
            needs,
            |name| Some(free(name)?.saturating_add(pending(name))),
            |name| pending(name).saturating_add(taken_of(name).unwrap_or(0)),
        )
    } else {
        displaced(needs, free, |name| taken_of(name).unwrap_or(0))
    };
    room.saturating_sub(fewer).min(pods).max(0)
}

/// Returns how many fewer replicas fit, by cluster-wide totals, after `reserved` is subtracted from `free`.
fn displaced(
    needs: &Needs<'_>,
    free: impl Fn(&str) -> Option<i64>,
    taken: impl Fn(&str) -> i64,
) -> i64 {
    let fewer = |(&name, &amount): (&&str, &i64)| {
        let free = free(name)?;
        Some((free.max(0) / amount) - (free.saturating_sub(taken(name)).max(0) / amount))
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
    let in_a_set = components.iter().map(count).fold(0, i64::saturating_add);
    if pods <= 0 || in_a_set == 0 {
        return pods.clamp(0, i64::from(i32::MAX));
    }
    let mut all = Needs::new();
    let mut each = Vec::with_capacity(components.len());
    for component in components {
        let requests = component
            .replica_requirements
            .as_ref()
            .map(|wanted| &wanted.resource_request);
        let needs = requests.map_or_else(Needs::new, needs);
        for (&name, &amount) in &needs {
            let total = all.entry(name).or_default();
            *total = total.saturating_add(amount.saturating_mul(count(component)));
        }
        each.push((needs, count(component)));
    }
    let most = (pods / in_a_set).min(by_sums(resources, &all));
    let fit = Models::of(resources).map_or(most, |models| models.sets(&each, most));
    fit.min(i64::from(i32::MAX))
}

/// Converts requests to integer units and drops those that are zero.
fn needs(requests: &ResourceList) -> Needs<'_> {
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

fn by_sums(resources: &Resources, needs: &Needs<'_>) -> i64 {
    let fits = |(&name, &amount): (&&str, &i64)| Some(resources.free.get(name)?.max(0) / amount);
    needs
        .iter()
        .map(|need| fits(need).unwrap_or(0))
        .min()
        .unwrap_or(i64::MAX)
}
