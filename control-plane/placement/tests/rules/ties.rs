//! Which of the selected clusters get a replica if their static weights are equal, and there are too few replicas for all.

use serde_json::{Value, json};

use super::decision::{binding, decide, divided, shares, with_capacity};

fn placement(min_regions: i64, weights: &Value) -> Value {
    json!({"replicaScheduling": divided("Weighted", weights), "spreadConstraints": [
        {"spreadByField": "region", "minGroups": min_regions, "maxGroups": 2},
        {"spreadByField": "cluster", "minGroups": 1, "maxGroups": 3}]})
}

#[test]
fn a_decision_does_not_change_once_it_is_applied() {
    let fleet = [
        ("a", "ap", 2),
        ("b", "us", 2),
        ("c", "us", 3),
        ("e", "eu", 0),
    ]
    .map(|(name, region, pods)| with_capacity(name, region, pods));
    let mut binding = binding(&placement(2, &Value::Null), &["e"]);
    for _ in 0..2 {
        let decision = decide(&binding, "", &fleet);
        assert_eq!(shares(&decision), ["b=1", "e=1"]);
        binding.clusters = decision.clusters;
    }
}

#[test]
fn contested_replicas_go_to_missing_groups_and_then_stay() {
    type Case = (i64, [i64; 3], &'static [&'static str], [&'static str; 2]);
    let fleet = [("a", "us"), ("b", "us"), ("c", "eu")]
        .map(|(name, region)| with_capacity(name, region, 5));
    let weights = |weights: [i64; 3]| {
        let rule =
            |(name, weight)| json!({"targetCluster": {"clusterNames": [name]}, "weight": weight});
        let rules: Vec<_> = ["a", "b", "c"].into_iter().zip(weights).map(rule).collect();
        json!({"staticWeightList": rules})
    };
    let table: &[Case] = &[
        (2, [1, 1, 1], &[], ["a=1", "c=1"]),
        (2, [1, 1, 1], &["a", "b"], ["a=1", "c=1"]),
        (2, [1, 1, 1], &["b", "c"], ["b=1", "c=1"]),
        (1, [1, 1, 1], &["b", "c"], ["b=1", "c=1"]),
        (2, [2, 1, 1], &[], ["a=1", "c=1"]),
        (2, [2, 2, 1], &["b", "c"], ["a=1", "b=1"]),
    ];
    for (min_regions, given, current, expected) in table {
        let mut binding = binding(&placement(*min_regions, &weights(*given)), current);
        for target in &mut binding.clusters {
            target.replicas = 1;
        }
        let decision = decide(&binding, "", &fleet);
        assert_eq!(shares(&decision), expected, "{given:?} {current:?}");
    }
}

#[test]
fn a_placement_that_satisfies_two_groupings_stays() {
    let fleet = [
        ("a", "us", "aws"),
        ("b", "us", "gcp"),
        ("c", "eu", "aws"),
        ("d", "eu", "gcp"),
    ]
    .map(|(name, region, provider)| {
        let mut view = with_capacity(name, region, 5);
        view.provider = provider.to_owned();
        view
    });
    let placement = json!({"replicaScheduling": divided("Weighted", &Value::Null), "spreadConstraints": [
        {"spreadByField": "region", "minGroups": 2}, {"spreadByField": "provider", "minGroups": 2}]});
    let mut binding = binding(&placement, &["a", "b", "c"]);
    binding.replicas = 3;
    for target in &mut binding.clusters {
        target.replicas = 1;
    }
    assert_eq!(shares(&decide(&binding, "", &fleet)), ["a=1", "b=1", "c=1"]);
}
