//! Applies assumed losses to the scheduler's view of the fleet.

use std::sync::Arc;

use evenkeel_placement::{
    decision::cells::{CLUSTER, PROVIDER, REGION, ZONE},
    fleet::{ClusterView, Resources},
    topology_spread::Labels,
};
use evenkeel_planner::{input::find_cluster, objects::quota};
use evenkeel_shared::{
    cluster::{ResourceList, ResourceSummary},
    field::FieldError,
    quantity::Quantity,
    simulation::{Domain, Losses, SimulatedCluster},
    taint,
    topology::ClusterTopologySpec,
    well_known,
};
use jiff::Timestamp;

/// What a cluster has reported about its nodes.
#[derive(Default)]
pub struct Nodes {
    pub summary: ResourceSummary,
    pub topology: ClusterTopologySpec,
}

/// Returns a domain's key in the form that nodes and spread constraints use.
fn topology_key(domain: &Domain) -> &str {
    match domain.key.as_str() {
        "region" => REGION,
        "zone" => ZONE,
        "provider" => PROVIDER,
        key => key,
    }
}

fn contains_cluster(domain: &Domain, cluster: &ClusterView) -> bool {
    let field = match topology_key(domain) {
        REGION => &cluster.region,
        PROVIDER => &cluster.provider,
        CLUSTER => &cluster.name,
        // The nodes and `spec.zones` say more about zones than a label can.
        ZONE if !cluster.zones.is_empty()
            || cells(cluster).any(|labels| labels.contains_key(ZONE)) =>
        {
            return false;
        }
        _ => "",
    };
    *field == domain.value || cluster.labels.get(topology_key(domain)) == Some(&domain.value)
}

fn contains_nodes(domain: &Domain, labels: &Labels) -> bool {
    labels.get(topology_key(domain)) == Some(&domain.value)
}

/// Returns the labels of a cluster's Ready nodes.
fn cells(cluster: &ClusterView) -> impl Iterator<Item = &Labels> {
    let cells = cluster.topology.iter().flat_map(|topology| &topology.cells);
    cells
        .filter(|cell| cell.ready && cell.potential == 0)
        .map(|cell| &cell.labels)
}

/// Returns the lost zones of a cluster whose nodes do not report theirs.
fn lost_zones(cluster: &ClusterView, domains: &[Domain]) -> usize {
    let is_lost = |zone: &&String| {
        domains
            .iter()
            .any(|domain| topology_key(domain) == ZONE && domain.value == **zone)
    };
    if cells(cluster).any(|labels| labels.contains_key(ZONE)) {
        0
    } else {
        cluster.zones.iter().filter(is_lost).count()
    }
}

/// Returns the errors for clusters and domains that do not exist. A misspelt loss must not look harmless.
pub fn unknown(fleet: &[Arc<ClusterView>], losses: &Losses) -> Vec<FieldError> {
    let clusters = losses
        .clusters
        .iter()
        .enumerate()
        .filter(|(_, name)| find_cluster(fleet, name).is_none());
    let clusters = clusters.map(|(i, name)| {
        FieldError::not_found(format!("spec.without.clusters[{i}]"), &name.as_str().into())
    });
    let has = |domain: &Domain, cluster: &ClusterView| {
        let mut cells = cluster.topology.iter().flat_map(|topology| &topology.cells);
        contains_cluster(domain, cluster)
            || cells.any(|cell| contains_nodes(domain, &cell.labels))
            || (topology_key(domain) == ZONE && cluster.zones.contains(&domain.value))
    };
    let domains = losses
        .domains
        .iter()
        .enumerate()
        .filter(|(_, domain)| !fleet.iter().any(|cluster| has(domain, cluster)));
    let domains = domains.map(|(i, Domain { key, value })| {
        FieldError::invalid(
            format!("spec.without.domains[{i}]"),
            &format!("{key}={value}").into(),
            "no cluster has nodes in this domain",
        )
    });
    clusters.chain(domains).collect()
}

/// Makes the lost clusters unreachable for longer than any toleration, and takes the lost nodes out of the others. Returns the
/// clusters that are affected. `nodes` reads the reports of a cluster.
pub fn apply(
    fleet: &mut [Arc<ClusterView>],
    losses: &Losses,
    nodes: impl Fn(&str) -> Nodes,
) -> Vec<SimulatedCluster> {
    let domains = losses.domains.as_slice();
    let named: std::collections::BTreeSet<_> = losses.clusters.iter().collect();
    let is_lost = |labels: &Labels| domains.iter().any(|domain| contains_nodes(domain, labels));
    let mut affected = Vec::new();
    for cluster in fleet {
        let zones = lost_zones(cluster, domains);
        let lost_cells = cells(cluster).filter(|labels| is_lost(labels)).count();
        let lost = named.contains(&cluster.name)
            || domains
                .iter()
                .any(|domain| contains_cluster(domain, cluster))
            || (zones > 0 && zones == cluster.zones.len())
            || (lost_cells > 0 && lost_cells == cells(cluster).count());
        let has_lost_pool = cluster
            .topology
            .iter()
            .flat_map(|topology| &topology.cells)
            .any(|cell| is_lost(&cell.labels));
        if !lost && zones == 0 && !has_lost_pool {
            continue;
        }
        let cluster = Arc::make_mut(cluster);
        let shortfall = if lost {
            make_unreachable(cluster);
            ResourceList::new()
        } else {
            remove_nodes(cluster, nodes(&cluster.name), zones, is_lost)
        };
        affected.push(SimulatedCluster {
            name: cluster.name.clone(),
            lost,
            shortfall,
        });
    }
    affected
}

fn make_unreachable(cluster: &mut ClusterView) {
    cluster.ready = false;
    for effect in [well_known::NO_SCHEDULE, well_known::NO_EXECUTE] {
        taint::add(
            &mut cluster.taints,
            well_known::TAINT_UNREACHABLE,
            effect,
            Timestamp::UNIX_EPOCH,
        );
    }
    expire_tolerations(cluster);
}

/// Dates a cluster's taints so far back that only tolerations without a limit still hold.
pub fn expire_tolerations(cluster: &mut ClusterView) {
    for taint in &mut cluster.taints {
        taint.time_added = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
            Timestamp::UNIX_EPOCH,
        ));
    }
}

/// Takes the lost nodes out of a cluster, whose pods all have to fit on the others. Returns by how much they do not. Without a
/// report of the nodes' zones, each of the `lost_zones` is taken to hold an equal share.
fn remove_nodes(
    cluster: &mut ClusterView,
    Nodes {
        mut summary,
        topology,
    }: Nodes,
    lost_zones: usize,
    is_lost: impl Fn(&Labels) -> bool,
) -> ResourceList {
    for cell in topology.cells.iter().filter(|cell| is_lost(&cell.labels)) {
        for (name, amount) in &mut summary.allocatable {
            *amount = amount.minus(cell.allocatable.get(name).copied().unwrap_or_default());
        }
    }
    if lost_zones > 0 {
        let count = |zones: usize| i64::try_from(zones).unwrap_or(i64::MAX);
        let left = count(cluster.zones.len() - lost_zones);
        let all = count(cluster.zones.len());
        for amount in summary.allocatable.values_mut() {
            *amount = Quantity::from_milli(amount.milli_value().saturating_mul(left) / all)
                .with_format(amount.format());
        }
    }
    // The number of nodes in each grade is no longer known.
    summary.allocatable_modelings.clear();
    let lost = topology.cells.iter().filter(|cell| is_lost(&cell.labels));
    let lost: Vec<_> = lost
        .map(|cell| (cell.name.as_str(), &cell.requested))
        .collect();
    let nodes = cluster
        .node_capacity()
        .filter(|_| lost_zones == 0)
        .map(|nodes| Arc::new(nodes.without_cells(&lost)));
    if cluster.resources.is_some() {
        cluster.resources = Some(Arc::new(Resources::new([].into(), &summary)));
    }
    cluster.set_node_capacity(nodes);
    if let Some(topology) = &mut cluster.topology {
        Arc::make_mut(topology)
            .cells
            .retain(|cell| !is_lost(&cell.labels));
    }
    let mut shortfall = summary.allocated;
    shortfall.retain(|name, _| summary.allocatable.contains_key(name));
    quota::subtract(&mut shortfall, &summary.allocatable);
    shortfall.retain(|_, amount| amount.nanos() > 0);
    shortfall
}
