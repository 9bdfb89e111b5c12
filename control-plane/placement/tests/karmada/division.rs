use evenkeel_placement::{
    division::assign::{Candidate, DivisionError, DivisionRequest, assign},
    fleet::ClusterView,
};
use evenkeel_shared::{
    binding::{ResourceBindingSpec, ResourceBindingStatus, TargetCluster},
    cluster::Cluster,
};
use serde_json::Value;

use crate::karmada::{Outcome, check, from};

#[test]
fn replica_division_matches_karmada() {
    check("division", |case| {
        let input = &case["input"];
        let spec: ResourceBindingSpec = from(&input["bindingSpec"]);
        let status: Option<ResourceBindingStatus> = from(&input["bindingStatus"]);
        let status = status.unwrap_or_default();
        let placement = spec.placement.clone().unwrap_or_default();
        let overflow = placement.cluster_affinities.iter().any(|term| {
            term.affinity_name == status.scheduler_observed_affinity_name
                && !term.overflow_affinities.is_empty()
        });
        let views: Vec<(ClusterView, i64, u32)> = from::<Vec<Value>>(&input["candidates"])
            .iter()
            .map(|candidate| {
                let cluster: Cluster = from(&candidate["cluster"]);
                let tier = candidate["overflowOrder"].as_u64().filter(|_| overflow);
                let tier = u32::try_from(tier.unwrap_or(0)).expect("a tier is small");
                let allocatable = candidate["allocatableReplicas"].as_i64();
                (
                    ClusterView::of(&cluster),
                    allocatable.expect("a number"),
                    tier,
                )
            })
            .collect();
        let candidates: Vec<_> = views
            .iter()
            .map(|(cluster, allocatable, tier)| Candidate {
                cluster,
                allocatable: *allocatable,
                tier: *tier,
            })
            .collect();
        let triggered = (&spec.reschedule_triggered_at, &status.last_scheduled_time);
        let fresh = matches!(triggered, (Some(triggered), Some(last)) if triggered.0 > last.0);
        let demand = DivisionRequest::of(&spec, fresh);
        let got = assign(demand, &candidates);
        if agrees(&got, &case["expect"]) {
            return Outcome::Same;
        }
        match karmada_defect(&spec, &candidates, fresh, &case["expect"], &got) {
            Some(defect) => Outcome::Deviates(defect),
            None => Outcome::Wrong(format!("{got:?}")),
        }
    });
}

fn agrees(got: &Result<Vec<TargetCluster>, DivisionError>, expect: &Value) -> bool {
    match got {
        Ok(clusters) => expect.get("clusters").is_some_and(|expected| {
            let mut expected: Vec<TargetCluster> = from(expected);
            expected.sort_by(|a, b| a.name.cmp(&b.name));
            expected == *clusters
        }),
        Err(error) => {
            let kind = match error {
                DivisionError::NotEnough { .. } | DivisionError::TiersNotEnough => "Unschedulable",
                DivisionError::NoClusters | DivisionError::NoPreference => "Error",
            };
            expect["error"]["message"] == error.to_string() && expect["error"]["kind"] == kind
        }
    }
}

/// Returns the known Karmada defect, if any, that explains a differing result.
fn karmada_defect(
    spec: &ResourceBindingSpec,
    candidates: &[Candidate<'_>],
    fresh: bool,
    expect: &Value,
    got: &Result<Vec<TargetCluster>, DivisionError>,
) -> Option<&'static str> {
    let empty = expect["clusters"].as_array().is_some_and(Vec::is_empty);
    let kept = |clusters: &Vec<TargetCluster>| {
        !clusters.is_empty() && clusters.iter().all(|cluster| cluster.replicas == 0)
    };
    if spec.replicas == 0 && empty && got.as_ref().is_ok_and(kept) {
        return Some("a workload that is scaled to zero loses all its clusters");
    }
    // Karmada's 32-bit arithmetic can overflow in a cluster's current plus free replicas, or in the sum over all clusters.
    let own = |name: &str| {
        let own = spec.clusters.iter().find(|target| target.name == name);
        own.filter(|_| fresh)
            .map_or(0, |target| i64::from(target.replicas))
    };
    let capacities = candidates
        .iter()
        .map(|candidate| candidate.allocatable + own(&candidate.cluster.name));
    let fits = |number: i64| i32::try_from(number).is_ok();
    let wraps = !capacities.clone().all(fits) || !fits(capacities.sum());
    let short = expect["error"]["kind"] == "Unschedulable";
    (wraps && short && got.is_ok()).then_some("sums of capacities are 32-bit and wrap")
}
