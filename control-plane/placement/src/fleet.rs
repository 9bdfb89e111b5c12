//! The scheduler's view of a member cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    hint::black_box,
    sync::Arc,
};

use evenkeel_shared::{
    cluster::{
        AllocatableModeling, Cluster, ClusterStatus, ResourceList, ResourceModel, ResourceSummary,
    },
    delivery::{ORPHANED_ANNOTATION, PURGE_ANNOTATION},
    quantity::Quantity,
    taint, well_known,
};
use k8s_openapi::api::core::v1::Taint;

use crate::{
    capacity::{self, Amounts, nodes::NodeCapacity},
    topology::Topology,
};

/// The kinds that a cluster serves, as `(group/version, Kind)`. Clusters with the same APIs share one set.
pub type Apis = BTreeSet<(String, String)>;

/// A cluster's resource summary, reduced to the fields that scheduling reads, because one is kept for every cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Resources {
    /// The cluster's resource models. Most clusters of a fleet have the same list and can share it.
    pub models: Arc<[ResourceModel]>,
    /// Allocatable minus allocated and allocating resources, summed over all nodes. The unit is millicores for CPU and
    /// whole units for everything else.
    pub(crate) free: Amounts,
    /// The requests of pods that are not bound to a node yet, in the same units; usually empty.
    pub(crate) pending: Amounts,
    /// The number of free pod slots.
    pub(crate) pods: i64,
    /// The number of nodes in each resource model grade.
    pub(crate) nodes: Box<[AllocatableModeling]>,
    /// Whether a user has written the resource models.
    pub(crate) has_own_models: bool,
    /// The free resources of the nodes, if the agent reports them.
    pub(crate) reported: Option<Arc<NodeCapacity>>,
    /// For a cell of one instance type: the allocatable resources of one node, and the number of nodes.
    pub(crate) node_size: Option<(Amounts, i64)>,
}

impl Resources {
    /// Computes free capacity from a cluster's resource models and resource summary.
    pub fn new(models: Arc<[ResourceModel]>, summary: &ResourceSummary) -> Self {
        let used = [&summary.allocated, &summary.allocating];
        let free = summary.allocatable.iter().map(|(name, &amount)| {
            let free = used.iter().fold(amount, |free, used| {
                free.minus(used.get(name).copied().unwrap_or_default())
            });
            (name.as_str(), capacity::units(name, free))
        });
        let pods = |list: &ResourceList| list.get(capacity::PODS).map_or(0, Quantity::value);
        let taken = pods(&summary.allocated).saturating_add(pods(&summary.allocating));
        let pending = summary
            .allocating
            .iter()
            .map(|(name, &amount)| (name.as_str(), capacity::units(name, amount)))
            .filter(|(_, amount)| *amount != 0);
        Self {
            has_own_models: capacity::models::are_own(&models),
            reported: None,
            node_size: None,
            models,
            free: free.collect(),
            pending: pending.collect(),
            pods: pods(&summary.allocatable).saturating_sub(taken),
            nodes: summary.allocatable_modelings.as_slice().into(),
        }
    }

    /// Returns the capacity of a cluster, or `None` if it has no resource summary.
    pub fn of(cluster: &Cluster) -> Option<Self> {
        let summary = cluster.status.as_ref()?.resource_summary.as_ref()?;
        let models = cluster.spec.resource_models.as_slice().into();
        Some(Self::new(models, summary))
    }
}

/// A cluster, reduced to the fields that scheduling reads.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct ClusterView {
    /// The cluster's name.
    pub name: String,
    /// The cluster's labels.
    pub labels: BTreeMap<String, String>,
    /// The cluster's provider; empty if not set.
    pub provider: String,
    /// The cluster's region; empty if not set.
    pub region: String,
    /// The cluster's zones.
    pub zones: Vec<String>,
    /// The cluster's taints, including those implied by its Ready condition.
    pub taints: Vec<Taint>,
    /// Whether the Ready condition is True.
    pub ready: bool,
    /// Whether the cluster is being deleted.
    pub terminating: bool,
    /// What its deletion does to the objects in its member.
    pub removal: Removal,
    /// Why nothing may be changed in the cluster.
    pub pause: Option<evenkeel_shared::pause::Pause>,
    /// Whether its agent reports that it has yet to download Works.
    pub is_behind: bool,
    /// The kinds that the cluster serves.
    pub apis: Arc<Apis>,
    /// Whether `apis` is known to be complete.
    pub apis_complete: bool,
    /// The cluster's capacity; `None` if it has no resource summary.
    pub resources: Option<Arc<Resources>>,
    /// The cluster's node topology; `None` if it is not reported.
    pub topology: Option<Arc<Topology>>,
}

/// What the deletion of a Cluster does to the objects in its member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Removal {
    /// Those that are available elsewhere are deleted.
    #[default]
    Replaced,
    /// All stay.
    Orphan,
    /// All are deleted, also those that hold data.
    Purge,
}

impl Removal {
    fn of(cluster: &Cluster) -> Self {
        let annotation = |key: &str| cluster.metadata.annotations.as_ref()?.get(key);
        if annotation(ORPHANED_ANNOTATION).is_some() {
            Self::Orphan
        } else if annotation(PURGE_ANNOTATION).is_some_and(|value| value == "true") {
            Self::Purge
        } else {
            Self::Replaced
        }
    }
}

impl ClusterView {
    /// Builds the view of a cluster, without its topology. Taints implied by the Ready condition take effect with the
    /// condition, even if they have not been written to the Cluster object yet.
    pub fn of(cluster: &Cluster) -> Self {
        let mut taints = cluster.spec.taints.clone();
        let ready = cluster
            .condition(well_known::READY)
            .map(|ready| ready.status.as_str());
        for (key, required) in implied_taints(ready) {
            if !required {
                taint::remove(&mut taints, key, well_known::NO_SCHEDULE);
            } else if !taint::has(&taints, key, well_known::NO_SCHEDULE) {
                taints.push(Taint {
                    key: key.to_owned(),
                    effect: well_known::NO_SCHEDULE.to_owned(),
                    value: None,
                    time_added: None,
                });
            }
        }
        let mut zones = cluster.spec.zones.clone();
        if zones.is_empty() && !cluster.spec.zone.is_empty() {
            zones.push(cluster.spec.zone.clone());
        }
        let none = BTreeMap::new();
        let annotations = cluster.metadata.annotations.as_ref().unwrap_or(&none);
        Self {
            name: cluster.name().to_owned(),
            labels: cluster.metadata.labels.clone().unwrap_or_default(),
            provider: cluster.spec.provider.clone(),
            region: cluster.spec.region.clone(),
            zones,
            pause: evenkeel_shared::pause::Pause::of(annotations, &taints),
            is_behind: annotations.contains_key(evenkeel_shared::backlog::ANNOTATION),
            taints,
            ready: ready == Some("True"),
            terminating: cluster.metadata.deletion_timestamp.is_some(),
            removal: Removal::of(cluster),
            apis: Arc::new(cluster.status.as_ref().map_or_default(apis_of)),
            apis_complete: cluster
                .condition(well_known::COMPLETE_API_ENABLEMENTS)
                .is_some_and(|complete| complete.status == "True"),
            resources: Resources::of(cluster).map(Arc::new),
            topology: None,
        }
    }

    /// Returns whether two views are equal except for capacity, which changes constantly and never moves placed replicas.
    pub fn is_alike(&self, other: &Self) -> bool {
        let Self {
            name,
            labels,
            provider,
            region,
            zones,
            taints,
            ready,
            terminating,
            removal,
            pause,
            is_behind,
            apis,
            apis_complete,
            resources: _,
            topology,
        } = self;
        *name == other.name
            && *labels == other.labels
            && *provider == other.provider
            && *region == other.region
            && *zones == other.zones
            && *taints == other.taints
            && *ready == other.ready
            && *terminating == other.terminating
            && *removal == other.removal
            && *pause == other.pause
            && *is_behind == other.is_behind
            && *apis_complete == other.apis_complete
            && (Arc::ptr_eq(apis, &other.apis) || *apis == other.apis)
            && match (topology, &other.topology) {
                (Some(own), Some(other)) => Arc::ptr_eq(own, other) || own.is_alike(other),
                (own, other) => own.is_none() && other.is_none(),
            }
    }

    /// Returns the free resources of the nodes, if the agent reports them.
    pub fn node_capacity(&self) -> Option<&Arc<NodeCapacity>> {
        self.resources.as_ref()?.reported.as_ref()
    }

    /// Sets the free resources of the nodes, unless the cluster has no resource summary.
    pub fn set_node_capacity(&mut self, nodes: Option<Arc<NodeCapacity>>) {
        if let Some(resources) = &mut self.resources {
            Arc::make_mut(resources).reported = nodes;
        }
    }

    /// Returns whether the cluster serves a kind.
    pub fn serves(&self, api_version: &str, kind: &str) -> bool {
        self.apis
            .contains(&(api_version.to_owned(), kind.to_owned()))
    }
}

/// Loads the fields that a decision reads from each cluster into the CPU caches.
///
/// Clusters are scattered over the heap, so a decision that visits them one by one mostly waits for memory. The loads here
/// are independent of each other, which lets the CPU overlap them.
pub fn prefetch(fleet: &[Arc<ClusterView>]) {
    for cluster in fleet {
        black_box((
            cluster.terminating,
            cluster.taints.len(),
            cluster.topology.is_some(),
        ));
        black_box(cluster.name.bytes().next());
    }
    for resources in fleet
        .iter()
        .filter_map(|cluster| cluster.resources.as_ref())
    {
        black_box((
            resources.pods,
            resources.free.is_empty(),
            resources.pending.is_empty(),
        ));
        black_box(
            resources
                .reported
                .as_ref()
                .map(|nodes| nodes.first_amount()),
        );
    }
}

/// Returns the two taint keys that depend on the Ready condition, each with whether it must be present. False or a missing
/// condition means not-ready, Unknown means unreachable, and True means neither.
pub fn implied_taints(ready: Option<&str>) -> [(&'static str, bool); 2] {
    let (not_ready, unreachable) = match ready {
        Some("True") => (false, false),
        None | Some("False") => (true, false),
        Some(_) => (false, true),
    };
    [
        (well_known::TAINT_NOT_READY, not_ready),
        (well_known::TAINT_UNREACHABLE, unreachable),
    ]
}

fn apis_of(status: &ClusterStatus) -> Apis {
    status
        .api_enablements
        .iter()
        .flat_map(|group| {
            group
                .resources
                .iter()
                .map(|resource| (group.group_version.clone(), resource.kind.clone()))
        })
        .collect()
}
