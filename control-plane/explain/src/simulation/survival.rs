//! Judges whether a fleet survives what was simulated.

use evenkeel_planner::objects::quota;
use evenkeel_render::text::full_name;
use evenkeel_shared::{
    cluster::ResourceList,
    simulation::{PlacementSimulationStatus, SimulatedWorkload, Survival},
};

/// The kinds through which requests reach pods.
const ENTRY_KINDS: [&str; 3] = ["Service", "Ingress", "Gateway"];

fn format_amounts(amounts: &ResourceList) -> String {
    let amounts: Vec<_> = amounts
        .iter()
        .map(|(name, amount)| format!("{name}={amount}"))
        .collect();
    amounts.join(", ")
}

/// Returns whether a loss takes anything from a workload. One that waits already may only gain by it, and still lack replicas.
fn is_harmed(workload: &SimulatedWorkload, status: &PlacementSimulationStatus) -> bool {
    // Without a loss, the question is whether what is applied would run.
    status.clusters.is_empty()
        || workload.before.iter().any(|had| {
            let is_affected = status
                .clusters
                .iter()
                .any(|cluster| cluster.name == had.name);
            let keeps_replicas = workload.replicas_after(&had.name) >= Some(had.replicas);
            is_affected || !keeps_replicas
        })
}

/// Returns whether an object that takes requests would be left in lost clusters alone.
fn is_lost_entry(object: &SimulatedWorkload, status: &PlacementSimulationStatus) -> bool {
    let is_lost = |name: &str| {
        status
            .clusters
            .iter()
            .any(|cluster| cluster.lost && cluster.name == name)
    };
    ENTRY_KINDS.contains(&object.resource.kind.as_str())
        && object.before.iter().any(|target| is_lost(&target.name))
        && object.after.iter().all(|target| is_lost(&target.name))
}

/// Sets the verdict of a simulation, with its causes.
pub fn judge(status: &mut PlacementSimulationStatus) {
    let mut causes = Vec::new();
    let mut replicas = 0;
    let mut lost_entries = 0;
    let mut amounts = ResourceList::new();
    for workload in &status.workloads {
        let resource = &workload.resource;
        let name = format!(
            "{} {}",
            resource.kind,
            full_name(&resource.namespace, &resource.name)
        );
        if workload.unplaced_replicas > 0 && is_harmed(workload, status) {
            replicas += workload.unplaced_replicas;
            quota::add(&mut amounts, &workload.unplaced_requests);
            causes.push(format!(
                "{name} lacks {} replica(s): {}",
                workload.unplaced_replicas, workload.message
            ));
        } else if is_lost_entry(workload, status) {
            lost_entries += 1;
            causes.push(format!(
                "{name} is left in no cluster, so its requests are not answered."
            ));
        }
    }
    for cluster in &status.clusters {
        if !cluster.shortfall.is_empty() {
            quota::add(&mut amounts, &cluster.shortfall);
            causes.push(format!(
                "The remaining nodes of cluster {} lack {}.",
                cluster.name,
                format_amounts(&cluster.shortfall)
            ));
        }
    }
    let mut host_names = 0;
    for effect in &status.traffic {
        if !effect.message.is_empty() {
            host_names += 1;
            causes.push(format!("{}: {}", effect.hostname, effect.message));
        }
    }

    let mut missing = Vec::new();
    if replicas > 0 {
        missing.push(format!("{replicas} replica(s)"));
    }
    if !amounts.is_empty() {
        missing.push(format_amounts(&amounts));
    }
    if host_names > 0 {
        missing.push(format!("{host_names} host name(s)"));
    }
    if lost_entries > 0 {
        missing.push(format!("{lost_entries} object(s) that take requests"));
    }
    status.survives = Some(if !causes.is_empty() {
        Survival::No
    } else if status.partial {
        Survival::Unknown
    } else {
        Survival::Yes
    });
    status.short_by = missing.join(", ");
    status.causes = causes;
}
