//! The one estimate of how many more replicas a cluster can run.
//!
//! 1. If the agent reports the free resources of its nodes, replicas are fitted onto those that the pods may use.
//! 2. Otherwise the totals decide, as far as the cells allow.
//! 3. Resource models that a user wrote, and the namespace's ResourceQuotas in the member, lower either result.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::{
    binding::{Component, ResourceBindingSpec},
    capacity::QuotaReport,
    cluster::ResourceList,
    quantity::Quantity,
};

use super::{
    PODS, ReplicaRequests, ReservedCapacity,
    fit::Needs,
    member_quota::{self, QuotaLimit},
    models,
    nodes::NodeCapacity,
    units,
};
use crate::{
    decision::eligible_nodes::NodeFilter, fleet::ClusterView, reservations::OtherWorkloads,
};

/// What the estimate reads of a pod besides its `ReplicaRequirements`.
#[derive(Clone, Debug, Default)]
pub struct PodTraits {
    pub limits: ResourceList,
    pub priority_class: String,
    /// Whether the pod has `activeDeadlineSeconds`.
    pub has_deadline: bool,
    /// The topology keys in whose domains no two of the pods can run.
    pub exclusive_keys: Vec<String>,
}

/// The inputs of the estimate that a `SchedulingRequest` has no field for.
#[derive(Clone, Debug, Default)]
pub struct Bounds {
    pub pod: PodTraits,
    /// The static assignments of the namespace, by cluster. One counts until its cluster reports the ResourceQuota.
    pub assignments: BTreeMap<String, Vec<QuotaReport>>,
    /// The clusters whose free capacity is left to a workload of higher priority.
    pub contested: BTreeSet<String>,
    /// The workload's own pods in clusters that it is leaving, or that refuse to delete them. It would take them over.
    pub kept: BTreeMap<String, i64>,
}

/// Estimates for one workload.
pub struct Estimator<'a> {
    pub(super) spec: &'a ResourceBindingSpec,
    pub(super) bounds: &'a Bounds,
    pub(super) filter: NodeFilter<'a>,
    pub(super) others: Option<&'a OtherWorkloads>,
}

impl<'a> Estimator<'a> {
    pub fn new(
        spec: &'a ResourceBindingSpec,
        bounds: &'a Bounds,
        others: Option<&'a OtherWorkloads>,
    ) -> Self {
        Self {
            spec,
            bounds,
            filter: NodeFilter::new(spec.replica_requirements.as_ref()),
            others,
        }
    }

    pub(super) fn reserved(&self, cluster: &ClusterView) -> Option<&'a ReservedCapacity> {
        self.others?.taken.get(cluster.name.as_str())
    }

    /// Returns how many replicas a cluster can take beyond the `own` that are assigned to it, of which its agent has `seen` some.
    /// With `counts_potential`, that includes the nodes that an autoscaler would add.
    pub fn additional(
        &mut self,
        cluster: &ClusterView,
        (own, seen): (i64, i64),
        counts_potential: bool,
    ) -> i64 {
        let name = cluster.name.as_str();
        if self.bounds.contested.contains(name) {
            return 0;
        }
        let pods = self.filter.pods_per_replica();
        let unreported = self.others.and_then(|others| others.unreported.get(name));
        let seen = seen.saturating_mul(pods) - unreported.copied().unwrap_or(0);
        let reserved = self.reserved(cluster);
        let coming = (own.saturating_mul(pods) - seen).max(0);
        let mut on_nodes = (self.on_nodes(cluster, seen, reserved) - coming).max(0);
        if counts_potential {
            on_nodes = on_nodes.saturating_add(self.filter.potential(cluster));
        }
        let admitted = self
            .quota_limit(cluster)
            .map_or(i64::MAX, |limit| limit.pods - coming);
        let kept = self.bounds.kept.get(name).filter(|_| own == 0);
        (on_nodes.min(admitted).max(0) / pods).saturating_add(kept.copied().unwrap_or(0))
    }

    /// Returns whether no reported node can take a further replica beside the `running` ones. Pending pods do not count.
    pub fn has_no_node(&mut self, cluster: &ClusterView, running: i64) -> bool {
        let own = (&self.bounds.pod.exclusive_keys[..], running);
        (cluster.node_capacity()).is_some_and(|nodes| self.filter.fit(nodes, None, own) == 0)
    }

    /// Returns how many more replicas fit on the nodes, where `own` exist already.
    pub(super) fn on_nodes(
        &mut self,
        cluster: &ClusterView,
        own: i64,
        reserved: Option<&ReservedCapacity>,
    ) -> i64 {
        let Some((resources, nodes)) = cluster
            .resources
            .as_deref()
            .and_then(|all| Some((all, all.reported.as_deref()?)))
        else {
            return self.filter.room(cluster, reserved);
        };
        let mut room = self
            .filter
            .fit(nodes, None, (&self.bounds.pod.exclusive_keys, own));
        for need in self.filter.needs.bind(nodes) {
            let free = resources.free.get(need.resource).unwrap_or(0).max(0);
            room = room.min(free / units(need.resource, need.requested));
        }
        // Capacity that a simulation has released is of no use if no node may be used.
        if reserved.is_none()
            || room > 0
            || (nodes.layout.pools.iter()).any(|pool| self.filter.admits(nodes, pool))
        {
            room = self.filter.needs.beside(room, nodes, reserved);
        }
        if models::are_reported(resources) {
            room = room.min(super::unreserved(
                Some(resources),
                &mut self.filter.replica,
                reserved,
            ));
        }
        room.min(i32::MAX.into())
    }

    fn quotas<'b>(
        &self,
        cluster: &'b ClusterView,
    ) -> impl Iterator<Item = &'b QuotaReport> + use<'b>
    where
        'a: 'b,
    {
        let nodes = cluster
            .resources
            .as_ref()
            .and_then(|resources| resources.reported.as_ref());
        let reported =
            nodes.and_then(|nodes| nodes.layout.quotas.get(&self.spec.resource.namespace));
        let reported = reported.map_or(&[][..], Vec::as_slice);
        let bounds: &'b Bounds = self.bounds;
        let assigned = bounds.assignments.get(&cluster.name).into_iter().flatten();
        (reported.iter()).chain(
            assigned.filter(move |quota| reported.iter().all(|other| other.name != quota.name)),
        )
    }

    pub(super) fn quota_limit<'b>(&self, cluster: &'b ClusterView) -> Option<QuotaLimit<'b>>
    where
        'a: 'b,
    {
        let mut quotas = self.quotas(cluster).peekable();
        quotas.peek()?;
        member_quota::tightest(
            quotas,
            (self.requests(), &self.bounds.pod),
            self.reserved(cluster),
        )
    }

    fn requests(&self) -> &'a ResourceList {
        static NOTHING: ResourceList = ResourceList::new();
        let requirements = self.spec.replica_requirements.as_ref();
        requirements.map_or(&NOTHING, |requirements| &requirements.resource_request)
    }

    /// Returns how many replicas some `quotas` admit, whatever a cluster reports, or `None` if they do not limit them.
    pub fn admitted_by(&self, quotas: &[QuotaReport]) -> Option<i64> {
        member_quota::tightest(quotas.iter(), (self.requests(), &self.bounds.pod), None)
            .map(|limit| limit.pods)
    }

    /// Returns whether all pods of the workload fit into a cluster that has none of them.
    pub(crate) fn holds_all(&mut self, cluster: &ClusterView, counts_potential: bool) -> bool {
        if !self.spec.components.is_empty() {
            return self.holds_components(cluster, counts_potential);
        }
        self.additional(cluster, (0, 0), counts_potential) >= self.spec.replicas.into()
    }

    /// Returns whether all components of the workload fit into a cluster together.
    pub fn holds_components(&self, cluster: &ClusterView, counts_potential: bool) -> bool {
        if self.bounds.contested.contains(&cluster.name) {
            return false;
        }
        if self.bounds.kept.contains_key(&cluster.name) {
            return true;
        }
        let reserved = self.reserved(cluster);
        let whole = super::requirements_of_set(&self.spec.components);
        let quota = member_quota::tightest(
            self.quotas(cluster),
            (&whole.resource_request, &self.bounds.pod),
            reserved,
        );
        let Some(resources) = cluster
            .resources
            .as_deref()
            .filter(|_| quota.is_none_or(|limit| limit.pods > 0))
        else {
            return false;
        };
        let needs_nodes = |component: &&Component| {
            let mut filter = NodeFilter::new(component.replica_requirements.as_ref());
            !counts_potential || filter.potential(cluster) < component.replicas.into()
        };
        let components = self.spec.components.iter().filter(needs_nodes);
        let components: &[Component] = &components.cloned().collect::<Vec<_>>();
        if components.is_empty() {
            return true;
        }
        let whole = super::requirements_of_set(components);
        let Some(nodes) = resources.reported.as_deref() else {
            let mut totals = resources.clone();
            totals.has_own_models = false;
            return super::sets(Some(resources), components) > 0
                && super::unreserved(
                    Some(&totals),
                    &mut ReplicaRequests::new(Some(&whole)),
                    reserved,
                ) > 0;
        };
        let mut needs = Needs::new(Some(&whole.resource_request));
        let has_totals = (needs.bind(nodes).iter()).all(|need| {
            resources.free.get(need.resource) >= Some(units(need.resource, need.requested))
        });
        has_totals
            && needs.beside(i32::MAX.into(), nodes, reserved) > 0
            && packs(nodes, components)
            && (!models::are_reported(resources) || super::sets(Some(resources), components) > 0)
    }
}

/// Returns whether the pods of all components find nodes. The component with the least choice goes first, onto the tightest nodes.
fn packs(nodes: &NodeCapacity, components: &[Component]) -> bool {
    let pools = nodes.layout.pools.iter();
    let mut rows: Vec<_> = pools
        .flat_map(|pool| nodes.rows(pool).map(move |row| (pool, row.to_vec())))
        .collect();
    let mut filters: Vec<_> = (components.iter())
        .map(|component| {
            let mut filter = NodeFilter::new(component.replica_requirements.as_ref());
            (
                filter.fit(nodes, None, (&[], 0)),
                filter,
                i64::from(component.replicas),
            )
        })
        .collect();
    filters.sort_by_key(|(room, ..)| *room);
    filters.into_iter().all(|(_, mut filter, mut left)| {
        let mut open: Vec<_> = (0..rows.len())
            .filter(|at| filter.admits(nodes, rows[*at].0))
            .collect();
        open.sort_by_cached_key(|at| filter.needs.on_node(&rows[*at].1, i64::MAX));
        for at in open {
            // The first pass fills whole nodes, and the second puts the rest on one more.
            for _ in 0..2 {
                let each = filter.needs.on_node(&rows[at].1, left.max(0));
                let count = left.checked_div(each).unwrap_or(0).min(rows[at].1[0]);
                if count > 0 {
                    let mut filled = rows[at].clone();
                    (filled.1[0], left) = (count, left - count * each);
                    rows[at].1[0] -= count;
                    for need in filter.needs.known() {
                        filled.1[1 + need.column] -= need.amount * each;
                    }
                    rows.push(filled);
                }
            }
        }
        left <= 0
    })
}

/// Returns the requests of all pods of some components together, with their number as `pods`.
pub(super) fn requests_of_set(components: &[Component]) -> ResourceList {
    let (mut all, mut pods) = (ResourceList::new(), 0);
    for component in components {
        let count = u32::try_from(component.replicas).unwrap_or(0);
        for (name, amount) in component
            .replica_requirements
            .iter()
            .flat_map(|one| &one.resource_request)
        {
            *all.entry(name.clone())
                .or_insert_with(|| Quantity::ZERO.with_format(amount.format())) +=
                amount.times(count);
        }
        pods += i64::from(count);
    }
    all.insert(PODS.to_owned(), Quantity::from_units(pods));
    all
}
