//! How many replicas a cluster has room for, by what its agent reports.
//!
//! Where nodes are reported by size ([`models`]) the replicas are put on them one by one, so that free space in bits is
//! not counted as one; else the sums decide. A cluster that reports nothing has no room.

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

/// What one replica, or a set of components, needs: thousandths of a CPU, and units of everything else.
pub(crate) type Needs<'a> = BTreeMap<&'a str, i64>;

const CPU: &str = "cpu";
const MEMORY: &str = "memory";
pub(crate) const PODS: &str = "pods";

/// What one replica needs, read once for all the clusters that it is held against.
#[derive(Clone, Debug, Default)]
pub struct Replica<'a> {
    needs: Option<Needs<'a>>,
    fits: Fits,
}

impl<'a> Replica<'a> {
    /// By its requirements; `None`: it says nothing of them.
    pub fn new(requirements: Option<&'a ReplicaRequirements>) -> Self {
        Self {
            needs: requirements.map(|wanted| needs(&wanted.resource_request)),
            fits: Fits::default(),
        }
    }
}

/// Replicas with these requirements that the cluster could take in addition; without any, as many as it has pods free.
/// At most what the field of a binding holds.
pub fn replicas(resources: Option<&Resources>, requirements: Option<&ReplicaRequirements>) -> i64 {
    room(resources, &mut Replica::new(requirements))
}

/// The same for what was read before. What was worked out for one cluster is remembered for the next.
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

/// Room that was given away in a cluster and is not in its report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    pods: i64,
    amounts: Amounts,
}

impl Taken {
    /// Adds so many replicas, or removes them when it is fewer than none.
    pub fn add(&mut self, replica: &Replica<'_>, replicas: i64) {
        self.pods = self.pods.saturating_add(replicas);
        for (&name, &amount) in replica.needs.iter().flatten() {
            let more = amount.saturating_mul(replicas);
            let all = self.amounts.get(name).unwrap_or(0).saturating_add(more);
            self.amounts.set(name, (all != 0).then_some(all));
        }
    }

    /// How many pods it is.
    pub fn pods(&self) -> i64 {
        self.pods
    }

    /// Whether it is none.
    pub fn is_nothing(&self) -> bool {
        self.pods == 0 && self.amounts.is_empty()
    }
}

/// The same as [`room`], less what was given away and is not in the report yet.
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
    // A large fleet is asked cluster by cluster, and in most nothing waits.
    if taken.is_none() && resources.pending.is_empty() {
        return room;
    }
    let free = |name: &str| resources.free.get(name);
    let taken_of = |name: &str| taken?.amounts.get(name);
    let pods = resources.pods.saturating_sub(taken.map_or(0, Taken::pods));
    // Where nodes are reported by size it is not known on which ones it will be: it takes the place of as many replicas
    // as it would by the sums. So do pods that have no node yet: the sizes are of what is free without them.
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

/// How many replicas fewer there is room for when so much of what is free is taken, by the sums.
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

/// Sets of components, each in its number, that the cluster could take in addition.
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

/// Requests of nothing are left out.
fn needs(requests: &ResourceList) -> Needs<'_> {
    requests
        .iter()
        .map(|(name, amount)| (name.as_str(), units(name, *amount)))
        .filter(|&(_, amount)| amount > 0)
        .collect()
}

/// CPU is counted in thousandths, everything else in whole units; what is between two counts as the larger.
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
