//! Properties of replica division.

use evenkeel_placement::{
    division::{
        assign::{Candidate, DivisionRequest, assign},
        check::check,
        webster::{Party, TieBreak, allocate},
    },
    fleet::ClusterView,
};
use evenkeel_shared::binding::{ResourceBindingSpec, TargetCluster};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::cases::cases;

/// Allocates seats one at a time, following the definition of Webster's method.
fn seat_by_seat(parties: &mut [Party<'_>], seats: i64, tie: TieBreak) {
    for _ in 0..seats {
        let best = parties.iter_mut().max_by(|a, b| {
            let worth = |party: &Party<'_>| party.votes as f64 / (2 * party.seats + 1) as f64;
            worth(a)
                .total_cmp(&worth(b))
                .then(b.seats.cmp(&a.seats))
                .then(match tie {
                    TieBreak::Ascending => b.name.cmp(a.name),
                    TieBreak::Descending => a.name.cmp(b.name),
                })
        });
        if let Some(best) = best {
            best.seats += 1;
        }
    }
}

proptest! {
    #![proptest_config(cases(2000))]

    #[test]
    fn bulk_allocation_equals_seat_by_seat_allocation(
        votes in prop::collection::vec((prop_oneof![Just(0i64), 1..20i64, 1..100_000i64], 0..9i64), 0..9),
        seats in 0..400i64,
        descending in any::<bool>(),
    ) {
        let tie = if descending { TieBreak::Descending } else { TieBreak::Ascending };
        let names: Vec<String> = (0..votes.len()).map(|at| format!("m{at}")).collect();
        let mut parties: Vec<Party<'_>> = votes
            .iter()
            .zip(&names)
            .map(|(&(votes, seats), name)| Party { name, votes, seats })
            .collect();
        let mut expected = parties.clone();
        seat_by_seat(&mut expected, seats, tie);
        allocate(&mut parties, seats, tie);
        prop_assert_eq!(parties, expected);
    }
}

#[test]
fn two_billion_seats_take_no_time() {
    for votes in [[5, 3, 1], [0, 0, 0], [i64::MAX / 2, 1, 0]] {
        let mut parties: Vec<_> = votes
            .iter()
            .map(|&votes| Party {
                name: "",
                votes,
                seats: 0,
            })
            .collect();
        allocate(&mut parties, 1 << 31, TieBreak::Ascending);
        assert_eq!(
            parties.iter().map(|party| party.seats).sum::<i64>(),
            1 << 31,
            "{votes:?}"
        );
    }
}

fn any_strategy() -> impl Strategy<Value = Value> {
    prop::sample::select(vec![
        json!(null),
        json!({"replicaSchedulingType": "Duplicated"}),
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}),
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted", "weightPreference": {
            "staticWeightList": [{"targetCluster": {"clusterNames": ["m1", "m2"]}, "weight": 3}]}}),
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted", "weightPreference": {
            "dynamicWeight": "AvailableReplicas"}}),
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}),
    ])
}

proptest! {
    #![proptest_config(cases(2000))]

    /// Dividing again, with each cluster's free capacity reduced by the replicas that it gained, must give the same
    /// assignment.
    #[test]
    fn division_is_idempotent(
        strategy in any_strategy(),
        rooms in prop::collection::vec((0..12i64, prop::option::of(0..6i32)), 1..6),
        replicas in 0..30i32,
        uid in "[a-c]?",
    ) {
        let views: Vec<ClusterView> = (0..rooms.len())
            .map(|at| ClusterView { name: format!("m{at}"), ..ClusterView::default() })
            .collect();
        let target = |name: &str, replicas| TargetCluster { name: name.to_owned(), replicas, ..TargetCluster::default() };
        let previous: Vec<TargetCluster> = views
            .iter()
            .zip(&rooms)
            .filter_map(|(view, (_, own))| Some(target(&view.name, (*own)?)))
            .collect();
        let mut spec: ResourceBindingSpec = serde_json::from_value(json!({
            "resource": {"uid": uid}, "replicas": replicas, "replicaRequirements": {},
            "placement": {"replicaScheduling": strategy},
        })).unwrap();
        spec.clusters = previous;
        let candidates: Vec<Candidate<'_>> = views
            .iter()
            .zip(&rooms)
            .map(|(cluster, &(allocatable, _))| Candidate { cluster, allocatable, tier: 0 })
            .collect();
        let Ok(once) = assign(DivisionRequest::of(&spec, false), &candidates) else { return Ok(()) };
        prop_assert_eq!(check(DivisionRequest::of(&spec, false), &candidates, &once), Ok(()));
        let had = |name: &str| spec.clusters.iter().find(|had| had.name == name).map_or(0, |had| had.replicas);
        let left: Vec<Candidate<'_>> = candidates
            .iter()
            .map(|candidate| {
                let now = once.iter().find(|now| now.name == candidate.cluster.name).map_or(0, |now| now.replicas);
                let more = i64::from(now - had(&candidate.cluster.name));
                Candidate { allocatable: candidate.allocatable - more, ..*candidate }
            })
            .collect();
        let again = ResourceBindingSpec { clusters: once.clone(), ..spec.clone() };
        prop_assert_eq!(assign(DivisionRequest::of(&again, false), &left), Ok(once));
    }
}
