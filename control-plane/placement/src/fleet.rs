//! What placement knows of a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    hint::black_box,
    sync::Arc,
};

use evenkeel_shared::{
    cluster::{
        AllocatableModeling, Cluster, ClusterStatus, ResourceList, ResourceModel, ResourceSummary,
    },
    quantity::Quantity,
    taint, well_known,
};
use k8s_openapi::api::core::v1::Taint;

use crate::{
    capacity::{self, Amounts},
    topology::Topology,
};

/// The kinds that a cluster serves, as `(group/version, Kind)`. Clusters of one make share one set.
pub type Apis = BTreeSet<(String, String)>;

/// What a cluster reports of its room, reduced to what decides: a large fleet holds one for each of its clusters.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Resources {
    /// Node sizes that its nodes are reported by. Most clusters of a fleet have the same, and can share them.
    pub models: Arc<[ResourceModel]>,
    /// What is allocatable and neither allocated nor about to be, over all nodes, by name: thousandths of a CPU, and
    /// units of everything else.
    pub(crate) free: Amounts,
    /// What pods need that are on no node yet, in the same units; mostly nothing.
    pub(crate) pending: Amounts,
    /// How many more pods its nodes take.
    pub(crate) pods: i64,
    /// Its nodes by size.
    pub(crate) nodes: Box<[AllocatableModeling]>,
}

impl Resources {
    /// The room of a cluster with these node sizes that reports these sums.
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
            models,
            free: free.collect(),
            pending: pending.collect(),
            pods: pods(&summary.allocatable).saturating_sub(taken),
            nodes: summary.allocatable_modelings.as_slice().into(),
        }
    }

    /// `None` when it reports none.
    pub fn of(cluster: &Cluster) -> Option<Self> {
        let summary = cluster.status.as_ref()?.resource_summary.as_ref()?;
        let models = cluster.spec.resource_models.as_slice().into();
        Some(Self::new(models, summary))
    }
}

/// One cluster, reduced to what decides.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterView {
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its provider; empty when not given.
    pub provider: String,
    /// Its region; empty when not given.
    pub region: String,
    /// Its zones.
    pub zones: Vec<String>,
    /// Its taints, those that its Ready condition implies included.
    pub taints: Vec<Taint>,
    /// Its Ready condition is True.
    pub ready: bool,
    /// It is being deleted.
    pub terminating: bool,
    /// What it serves.
    pub apis: Arc<Apis>,
    /// `apis` is known to be the whole list.
    pub apis_complete: bool,
    /// Its room; `None` when it reports none.
    pub resources: Option<Arc<Resources>>,
    /// Its nodes; `None` when nobody reports them.
    pub topology: Option<Arc<Topology>>,
}

impl ClusterView {
    /// What placement needs of a cluster, its nodes aside. The taints that its condition implies count from the moment of the condition,
    /// whether or not they are on the object already.
    pub fn of(cluster: &Cluster) -> Self {
        let mut taints = cluster.spec.taints.clone();
        let ready = cluster
            .condition(well_known::READY)
            .map(|ready| ready.status.as_str());
        for (key, wanted) in implied_taints(ready) {
            if !wanted {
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
        Self {
            name: cluster.name().to_owned(),
            labels: cluster.metadata.labels.clone().unwrap_or_default(),
            provider: cluster.spec.provider.clone(),
            region: cluster.spec.region.clone(),
            zones,
            taints,
            ready: ready == Some("True"),
            terminating: cluster.metadata.deletion_timestamp.is_some(),
            apis: Arc::new(cluster.status.as_ref().map(apis_of).unwrap_or_default()),
            apis_complete: cluster
                .condition(well_known::COMPLETE_API_ENABLEMENTS)
                .is_some_and(|complete| complete.status == "True"),
            resources: Resources::of(cluster).map(Arc::new),
            topology: None,
        }
    }

    /// Whether two are the same but for their room, which changes all the time and moves nothing that has a place.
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
            && *apis_complete == other.apis_complete
            && (Arc::ptr_eq(apis, &other.apis) || *apis == other.apis)
            && match (topology, &other.topology) {
                (Some(own), Some(other)) => Arc::ptr_eq(own, other) || own.is_alike(other),
                (own, other) => own.is_none() && other.is_none(),
            }
    }

    /// Whether it serves a kind.
    pub fn serves(&self, api_version: &str, kind: &str) -> bool {
        self.apis
            .contains(&(api_version.to_owned(), kind.to_owned()))
    }
}

/// Brings what a decision reads of each cluster into the processor's caches.
///
/// Clusters lie all over the heap, and a decision that comes upon them one by one spends most of its time waiting for memory.
/// Here nothing depends on what was read before, so that many of them are on their way at once.
pub fn prefetch(fleet: &[Arc<ClusterView>]) {
    for cluster in fleet {
        black_box((
            cluster.terminating,
            cluster.taints.len(),
            cluster.topology.is_some(),
        ));
        black_box(cluster.name.bytes().next());
    }
    for room in fleet
        .iter()
        .filter_map(|cluster| cluster.resources.as_ref())
    {
        black_box((room.pods, room.free.is_empty(), room.pending.is_empty()));
        black_box(room.nodes.iter().fold(0, |all, nodes| all | nodes.count));
    }
}

/// The taints that follow from the Ready condition, each with whether it has to be there: False or no condition is
/// not ready, Unknown is unreachable, True is neither.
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
