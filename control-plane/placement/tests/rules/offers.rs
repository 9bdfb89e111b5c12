//! The solver respects the offers of its caller.

use evenkeel_placement::{
    capacity::estimate::Bounds,
    decision::{SchedulingRequest, offers::Offers, solve},
};
use proptest::prelude::*;
use serde_json::json;

use super::decision::{binding, cluster};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

proptest! {
    #[test]
    fn replicas_go_within_the_offers_and_to_last_resorts_only_if_they_must(
        limits in prop::array::uniform4((0..4_i64, 0..3_i64)),
        replicas in 1..16_i32,
        current in prop::sample::subsequence(&NAMES[..], 0..3),
    ) {
        let divided = json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}});
        let mut spec = binding(&divided, &current);
        spec.replicas = replicas;
        let mut offers = Offers { is_divisible: true, ..Offers::default() };
        for (name, (max, more)) in NAMES.into_iter().zip(limits) {
            let offer = offers.entry(name);
            (offer.max, offer.last_resort) = (max, max + more);
        }
        let open: i64 = limits.iter().map(|(max, _)| max).sum();
        let all = open + limits.iter().map(|(_, more)| more).sum::<i64>();
        prop_assume!(i64::from(replicas) <= all || current.is_empty());

        let solution = solve(SchedulingRequest::of(&spec), &Bounds::default(), &offers, &NAMES.map(cluster));
        let (mut placed, ordered) = (0, i64::from(replicas));
        for target in &solution.decision.clusters {
            let offer = offers.by_cluster[&target.name];
            let most = if ordered <= open { offer.max } else { offer.last_resort };
            prop_assert!(i64::from(target.replicas) <= most, "{solution:?}");
            placed += i64::from(target.replicas);
        }
        prop_assert_eq!(placed, ordered.min(all), "{:?}", solution);
        prop_assert_eq!(solution.shortfall.is_some(), ordered > all);
    }
}

#[test]
fn a_fleet_without_an_offer_is_not_called_empty() {
    let mut offers = Offers::default();
    let offer = offers.entry("a");
    (offer.max, offer.last_resort) = (0, 0);
    let spec = binding(&json!({}), &[]);
    let solution = solve(
        SchedulingRequest::of(&spec),
        &Bounds::default(),
        &offers,
        &[cluster("a")],
    );
    assert_eq!(solution.decision.message, "0/1 clusters are available.");
}
