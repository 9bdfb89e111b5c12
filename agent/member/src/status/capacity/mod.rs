//! Computes the `spec.capacity` of the ClusterTopology: what is free on each Ready node.
//!
//! - `pools`: the groups of nodes with the same labels
//! - `rows`: the bounded description of their free resources
//! - `quotas`: what is left of the ResourceQuotas
//! - `preemptible`: the workloads whose nodes are reported

mod defaults;
mod pools;
mod preemptible;
mod quotas;
mod rows;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, HashMap},
    time::Duration,
};

use evenkeel_shared::{
    capacity::{
        CapacityReport, FIRST_RESOURCES, MAX_OCCUPANCIES, MAX_OCCUPIED_NODES, MAX_RESOURCES,
        Occupant, steps_in,
    },
    quantity::Quantity,
    topology::ClusterTopologySpec,
};
use tokio::time::Instant;

pub(super) use self::preemptible::PreemptibleWorks;
pub(crate) use self::{
    defaults::{AdditionKind, AdditionSink},
    quotas::{CapacityInputs, QuotaSink},
};
use super::{
    cache::{BoundPod, NodePodCache, ResourceAmounts, UNSCHEDULED, Uid},
    items::{Phase, WorkloadId},
};

/// For this long after it was first seen, a pending pod is assumed to get a node that it fits on. One that stays pending takes nothing.
const SCHEDULING_TIME: Duration = Duration::from_secs(5);
/// For this long, preemption waits for a terminating pod to free its resources.
const TERMINATION_TIME: Duration = Duration::from_mins(10);

/// An amount for each resource of the report.
type Amounts = Vec<Quantity>;

/// A Ready node.
struct Node<'a> {
    pool: usize,
    free: Amounts,
    /// The requests of preemptible pods, by Work. The empty name stands for pods that are leaving.
    occupants: BTreeMap<&'a str, Amounts>,
}

impl<'a> Node<'a> {
    fn take(&mut self, requests: &[Quantity], occupant: Option<&'a str>) {
        for (free, amount) in self.free.iter_mut().zip(requests) {
            *free -= *amount;
        }
        if let Some(work) = occupant {
            let held = (self.occupants.entry(work))
                .or_insert_with(|| vec![Quantity::ZERO; requests.len()]);
            for (held, amount) in held.iter_mut().zip(requests) {
                *held += *amount;
            }
        }
    }

    fn fits(&self, requests: &[Quantity]) -> bool {
        (self.free.iter().zip(requests)).all(|(free, amount)| amount.is_zero() || free >= amount)
    }
}

/// Remembers since when pods have been pending or terminating.
#[derive(Default)]
pub(super) struct Estimates {
    since: HashMap<(Uid, bool), Instant>,
    /// When there last was a preemptible workload. Its pods may terminate for long after that.
    preemptible_at: Option<Instant>,
}

impl Estimates {
    /// Returns the report without its quotas. `cells` has the index of the cell for each node profile, and `preemptible` the Work of
    /// each workload whose nodes are reported.
    pub(super) fn report(
        &mut self,
        cache: &NodePodCache,
        (topology, cells): (&ClusterTopologySpec, &HashMap<u32, usize>),
        preemptible: &HashMap<WorkloadId, Option<String>>,
        now: Instant,
    ) -> CapacityReport {
        self.preemptible_at = (!preemptible.is_empty())
            .then_some(now)
            .or(self.preemptible_at);
        let reports_leaving =
            (self.preemptible_at).is_some_and(|at| now.duration_since(at) < TERMINATION_TIME);
        let resources = resources_of(topology);
        let amounts = |list: &ResourceAmounts| -> Amounts {
            let of = |resource: &String| list.iter().find(|(name, _)| name == resource);
            (resources
                .iter()
                .map(|resource| of(resource).map_or(Quantity::ZERO, |(_, amount)| amount)))
            .collect()
        };
        let (mut report, members) = pools::group(cache, topology, cells);
        let index: HashMap<_, _> = (members
            .iter()
            .enumerate()
            .map(|(at, (node, _))| (node.id, at)))
        .collect();
        let mut nodes: Vec<_> = (members.iter())
            .map(|(node, pool)| Node {
                pool: *pool,
                free: amounts(node.allocatable),
                occupants: BTreeMap::new(),
            })
            .collect();
        let (earlier, mut parsed) = (std::mem::take(&mut self.since), HashMap::new());
        let mut pending = BTreeMap::<(Amounts, Option<&str>), usize>::new();
        for (uid, pod) in cache.live_pods() {
            let is_ending = pod.phase == Phase::Ending;
            let mut age = Duration::ZERO;
            if is_ending || pod.node == UNSCHEDULED {
                let since = earlier.get(&(uid, is_ending)).copied().unwrap_or(now);
                self.since.insert((uid, is_ending), since);
                age = now.duration_since(since);
            }
            let requests = parsed.entry(pod.requests).or_insert_with(|| {
                let mut requests = cache.requests(pod.requests).map_or_default(&amounts);
                requests.resize(resources.len(), Quantity::ZERO);
                requests[0] = Quantity::from_units(1);
                requests
            });
            let occupant = occupant_of(&pod, age, preemptible).filter(|_| reports_leaving);
            if let Some(&node) = index.get(&pod.node) {
                nodes[node].take(requests, occupant);
            } else if pod.node == UNSCHEDULED && !is_ending && age < SCHEDULING_TIME {
                *pending.entry((requests.clone(), occupant)).or_default() += 1;
            }
        }
        for ((requests, occupant), count) in pending {
            assume(&mut nodes, &requests, occupant, count);
        }
        report.resources = resources;
        add_rows(&mut report, &nodes);
        report
    }
}

/// Returns the resources that any node has.
fn resources_of(topology: &ClusterTopologySpec) -> Vec<String> {
    let all = topology.cells.iter().flat_map(|cell| &cell.allocatable);
    let mut others: Vec<_> = all
        .filter(|(name, amount)| !amount.is_zero() && !FIRST_RESOURCES.contains(&name.as_str()))
        .map(|(name, _)| name.as_str())
        .collect();
    others.sort_unstable();
    others.dedup();
    (FIRST_RESOURCES.into_iter().chain(others))
        .take(MAX_RESOURCES)
        .map(str::to_owned)
        .collect()
}

/// Returns the name under which a pod is reported as an occupant, if it is. `age` is the time for which it has been terminating.
fn occupant_of<'a>(
    pod: &BoundPod,
    age: Duration,
    preemptible: &'a HashMap<WorkloadId, Option<String>>,
) -> Option<&'a str> {
    if pod.phase == Phase::Ending {
        return (age < TERMINATION_TIME).then_some("");
    }
    Some(
        preemptible
            .get(&pod.subject)?
            .as_deref()
            .unwrap_or_default(),
    )
}

/// Puts pending pods on the nodes with the most free CPU, as the member's scheduler is about to.
fn assume<'a>(
    nodes: &mut [Node<'a>],
    requests: &[Quantity],
    occupant: Option<&'a str>,
    count: usize,
) {
    let rank =
        |at: usize, node: &Node<'_>| node.fits(requests).then(|| (node.free[1], Reverse(at)));
    let mut fitting: BinaryHeap<_> = (nodes
        .iter()
        .enumerate()
        .filter_map(|(at, node)| rank(at, node)))
    .collect();
    for _ in 0..count {
        let Some((_, Reverse(at))) = fitting.pop() else {
            return;
        };
        nodes[at].take(requests, occupant);
        fitting.extend(rank(at, &nodes[at]));
    }
}

/// Adds the rows of all pools, and the occupants. A node with an occupant has a row of its own, as far as the limits allow.
fn add_rows(report: &mut CapacityReport, nodes: &[Node<'_>]) {
    let steps = |amounts: &Amounts| -> Vec<i64> {
        let named = report.resources.iter().zip(amounts);
        named
            .map(|(name, amount)| steps_in(name, *amount))
            .collect()
    };
    let (mut own, mut shared) = (
        vec![Vec::new(); report.pools.len()],
        vec![Vec::new(); report.pools.len()],
    );
    let (mut occupied, mut occupancies) = (0, 0);
    for node in nodes {
        let count = node.occupants.len();
        if count > 0 && occupied < MAX_OCCUPIED_NODES && occupancies + count <= MAX_OCCUPANCIES {
            (occupied, occupancies) = (occupied + 1, occupancies + count);
            own[node.pool].push(node);
        } else {
            shared[node.pool].push(steps(&node.free));
        }
    }
    let (mut occupants, mut index) = (BTreeMap::<&str, Vec<Vec<i64>>>::new(), 0);
    for ((pool, own), rows) in report
        .pools
        .iter_mut()
        .zip(own)
        .zip(rows::summarize(&shared))
    {
        for node in own {
            for (work, requests) in &node.occupants {
                (occupants.entry(work).or_default()).push([vec![index], steps(requests)].concat());
            }
            pool.free.push([vec![1], steps(&node.free)].concat());
            index += 1;
        }
        index += i64::try_from(rows.len()).unwrap_or(0);
        pool.free.extend(rows);
    }
    report.occupants = (occupants.into_iter())
        .map(|(work, nodes)| Occupant {
            work: work.to_owned(),
            nodes,
        })
        .collect();
}
