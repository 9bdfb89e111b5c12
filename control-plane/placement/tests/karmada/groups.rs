use std::collections::BTreeSet;

use evenkeel_placement::{
    cluster_spread::{
        order::{Candidate, CapacityNeed},
        select::{SelectError, select},
    },
    fleet::ClusterView,
};
use evenkeel_shared::{
    binding::ResourceBindingSpec,
    cluster::Cluster,
    placement::{
        Placement, ReplicaDivisionPreference, ReplicaSchedulingType, SpreadConstraint, SpreadField,
    },
};
use serde_json::{Value, json};

use crate::karmada::{Outcome, check, from};

#[test]
fn spread_constraints_match_karmada() {
    check("groups", |case| {
        let input = &case["input"];
        let spec: ResourceBindingSpec = from(&input["bindingSpec"]);
        let placement = spec.placement.clone().unwrap_or_default();
        let views: Vec<(ClusterView, i64, i64)> = from::<Vec<Value>>(&input["clusters"])
            .iter()
            .map(|given| {
                let view = ClusterView::of(&from::<Cluster>(&given["cluster"]));
                let own = spec.clusters.iter().find(|target| target.name == view.name);
                let own = own.map_or(0, |target| i64::from(target.replicas));
                let number = |field: &str| given[field].as_i64().expect("a number");
                let capacity = number("allocatableReplicas").saturating_add(own);
                (view, number("score"), capacity)
            })
            .collect();
        let candidates: Vec<_> = views
            .iter()
            .map(|(cluster, score, available)| Candidate {
                cluster,
                score: *score,
                available: *available,
                tier: 0,
            })
            .collect();
        let need = need(&spec, &placement);
        let got = names(&select(&candidates, &placement.spread_constraints, need));
        let matches_recording = |names: &Option<Vec<String>>| match names {
            Some(names) => case["expect"]["clusters"] == json!(names),
            None => case["expect"].get("error").is_some(),
        };
        if matches_recording(&got) {
            return Outcome::Same;
        }
        // A deviation is accepted only if simulating the defect reproduces Karmada's result.
        match simulate_karmada_defect(&placement, &candidates, need) {
            Some((defect, theirs)) if matches_recording(&theirs) => Outcome::Deviates(defect),
            _ => Outcome::Wrong(format!("{got:?}")),
        }
    });
}

fn need(spec: &ResourceBindingSpec, placement: &Placement) -> CapacityNeed {
    let duplicated = placement
        .replica_scheduling
        .as_ref()
        .is_none_or(|strategy| {
            strategy.replica_scheduling_type == Some(ReplicaSchedulingType::Duplicated)
        });
    if duplicated {
        CapacityNeed::Copies(spec.replicas.into())
    } else {
        CapacityNeed::Shares(spec.replicas.into())
    }
}

fn names(chosen: &Result<Vec<Candidate<'_>>, SelectError>) -> Option<Vec<String>> {
    let name = |one: &Candidate<'_>| one.cluster.name.clone();
    chosen
        .as_ref()
        .ok()
        .map(|chosen| chosen.iter().map(name).collect())
}

const UNSET: &str = "an unset maxGroups is 0 and not unlimited";
const STATIC: &str = "with static weights every spread constraint is ignored";
const EXCEEDED: &str =
    "one cluster is taken of every chosen region, whatever the limit on clusters";
const FIELDS: &str =
    "constraints by zone, provider and label are accepted, and then fail or have no effect";

/// Returns the known Karmada defect that affects these constraints and the result that it causes, or `None` if none does.
fn simulate_karmada_defect(
    placement: &Placement,
    candidates: &[Candidate<'_>],
    need: CapacityNeed,
) -> Option<(&'static str, Option<Vec<String>>)> {
    if is_static(placement) {
        return Some((STATIC, names(&select(candidates, &[], need))));
    }
    let known: Vec<SpreadConstraint> = placement
        .spread_constraints
        .iter()
        .filter(|constraint| field(constraint).is_some())
        .cloned()
        .collect();
    let by = |wanted: SpreadField| {
        let mut known = known.iter();
        known.find(|constraint| field(constraint) == Some(wanted.clone()))
    };
    let limit = |constraint: Option<&SpreadConstraint>| {
        let given = constraint.and_then(|constraint| constraint.max_groups);
        usize::try_from(given.unwrap_or(0)).unwrap_or(0)
    };
    let ignored = known.len() < placement.spread_constraints.len();
    let (region, cluster) = (by(SpreadField::Region), by(SpreadField::Cluster));
    if let Some(region) = region {
        if limit(Some(region)) == 0 {
            return Some((UNSET, None));
        }
        let mut unlimited = known.clone();
        for constraint in &mut unlimited {
            if field(constraint) == Some(SpreadField::Cluster) {
                constraint.max_groups = None;
            }
        }
        let Ok(mut chosen) = select(candidates, &unlimited, need) else {
            return Some((if ignored { FIELDS } else { UNSET }, None));
        };
        let regions: BTreeSet<&str> = chosen
            .iter()
            .map(|one| one.cluster.region.as_str())
            .collect();
        chosen.truncate(regions.len().max(limit(cluster)));
        let defect = match limit(cluster) {
            _ if ignored => FIELDS,
            0 => UNSET,
            _ => EXCEEDED,
        };
        return Some((defect, names(&Ok(chosen))));
    }
    if let Some(cluster) = cluster {
        if limit(Some(cluster)) > 0 {
            return ignored.then(|| (FIELDS, names(&select(candidates, &known, need))));
        }
        let none = matches!(need, CapacityNeed::Copies(_));
        let enough = i64::try_from(candidates.len()).ok() >= cluster.min_groups;
        return Some((UNSET, (none && enough).then(Vec::new)));
    }
    ignored.then_some((FIELDS, None))
}

/// Returns the constraint's field if it is `cluster` or `region`, the two that Karmada implements.
fn field(constraint: &SpreadConstraint) -> Option<SpreadField> {
    if !constraint.spread_by_label.is_empty() {
        return None;
    }
    let by_cluster = Some(SpreadField::Cluster);
    let field = constraint.spread_by_field.clone().or(by_cluster);
    field.filter(|field| matches!(field, SpreadField::Cluster | SpreadField::Region))
}

/// Returns whether Karmada treats the weights as static: a static list or no `weightPreference`, but not an empty one.
fn is_static(placement: &Placement) -> bool {
    placement
        .replica_scheduling
        .as_ref()
        .is_some_and(|strategy| {
            let weights = strategy.weight_preference.as_ref();
            let listed = weights.is_none_or(|weights| {
                weights.dynamic_weight.is_none() && !weights.static_weight_list.is_empty()
            });
            strategy.replica_scheduling_type != Some(ReplicaSchedulingType::Duplicated)
                && strategy.replica_division_preference == Some(ReplicaDivisionPreference::Weighted)
                && listed
        })
}
