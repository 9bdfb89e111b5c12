//! The JSON and table forms of an explanation.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::topology_spread::{
    explain::{Explanation, NodeDetails, NodeOutcome, explain},
    nodes::{Exclusion, by_name},
    plan::plan,
};
use serde_json::json;

use crate::spread::{instances::grid, plans::spread_request};

fn explained() -> Explanation {
    let mut instance = grid(&[0, 1, 2, 0], 1);
    instance.capacity = vec![9, 2, 9, 9];
    let order = by_name(&instance.names);
    let mut exclusions = vec![None; 4];
    exclusions[3] = Some(Exclusion::Taint("disk=bad:NoSchedule".to_owned()));
    let previous = [1, 0, 0, 0];
    let wish = spread_request(&instance, &order, &exclusions, &previous, 10);
    let names: Vec<&str> = instance.names.iter().map(String::as_str).collect();
    let known = BTreeMap::from([(
        "zone".to_owned(),
        BTreeSet::from(["v0".to_owned(), "v9".to_owned()]),
    )]);
    let details = NodeDetails {
        names: &names,
        empty: &[],
        known: Some(&known),
    };
    explain(wish, &plan(wish).unwrap(), details)
}

#[test]
fn every_node_has_a_reason() {
    let explanation = explained();
    let outcomes: Vec<_> = explanation
        .places
        .iter()
        .map(|place| (place.replicas, &place.answer))
        .collect();
    let skewed = |domain: &str| NodeOutcome::Skewed {
        topology_key: "zone".to_owned(),
        domain: domain.to_owned(),
        count: 3,
        minimum: 2,
        skew: 2,
        max_skew: 1,
    };
    let tainted = NodeOutcome::Tainted {
        taint: "disk=bad:NoSchedule".to_owned(),
    };
    assert_eq!(
        outcomes,
        [
            (3, &skewed("v0")),
            (2, &NodeOutcome::Full),
            (3, &skewed("v2")),
            (0, &tainted)
        ]
    );
    assert_eq!(explanation.unplaced, 2);
}

#[test]
fn as_json() {
    let json = serde_json::to_value(explained()).unwrap();
    assert_eq!(
        json["places"][0],
        json!({
            "name": "n0", "replicas": 3, "previous": 1, "capacity": 9,
            "verdict": "Skewed", "topologyKey": "zone", "domain": "v0", "count": 3, "minimum": 2, "skew": 2, "maxSkew": 1,
            "reason": "would exceed maxSkew 1 in zone=v0 (3 pods, global minimum 2, skew would be 2)",
        })
    );
    assert_eq!(
        json["constraints"][0]["domains"][3],
        json!({ "value": "v9", "count": 0, "replicas": 0, "places": 0, "counted": false, "empty": true })
    );
}

#[test]
fn as_tables() {
    let expected = "\
8 of 10 replicas placed, 2 unplaced

NODE  REPLICAS  PREVIOUS  CAPACITY  NEXT REPLICA
n0    3         1         9         would exceed maxSkew 1 in zone=v0 (3 pods, global minimum 2, skew would be 2)
n1    2         0         2         had no free capacity
n2    3         0         9         would exceed maxSkew 1 in zone=v2 (3 pods, global minimum 2, skew would be 2)
n3    0         0         9         had untolerated taint disk=bad:NoSchedule

DoNotSchedule by zone: skew 1, maxSkew 1, global minimum 2
DOMAIN  PODS  REPLICAS  NODES  NOTE
v0      3     3         2
v1      2     2         1      at the global minimum
v2      3     3         1
v9      0     0         0      known, has no nodes yet
";
    assert_eq!(explained().to_string(), expected);
}
