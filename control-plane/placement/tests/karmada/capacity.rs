use evenkeel_placement::{capacity, fleet::Resources};
use evenkeel_shared::{
    binding::{Component, ReplicaRequirements},
    cluster::Cluster,
};
use serde_json::{Value, json};

use crate::karmada::{Outcome, check, from};

fn requests_ungraded_resource(input: &Value) -> bool {
    let requests = input["replicaRequirements"]["resourceRequest"].as_object();
    let ranges = input["cluster"]["spec"]["resourceModels"][0]["ranges"].as_array();
    requests.zip(ranges).is_some_and(|(requests, ranges)| {
        (requests.keys()).any(|name| ranges.iter().all(|range| range["name"] != *name))
    })
}

#[test]
fn capacity_estimates_match_karmada() {
    check("estimator", |case| {
        let input = &case["input"];
        let resources = Resources::of(&from::<Cluster>(&input["cluster"]));
        let (field, got) = if input["op"] == "replicas" {
            let requirements: Option<ReplicaRequirements> = from(&input["replicaRequirements"]);
            let got = capacity::available(
                resources.as_ref(),
                &mut capacity::ReplicaRequests::new(requirements.as_ref()),
            );
            ("replicas", got)
        } else {
            let components: Option<Vec<Component>> = from(&input["components"]);
            (
                "sets",
                capacity::sets(resources.as_ref(), &components.unwrap_or_default()),
            )
        };
        if case["expect"] == json!({field: got}) {
            Outcome::Same
        } else if got == i64::from(i32::MAX) && case["expect"][field].as_i64() != Some(got) {
            // Karmada truncates larger counts to 32 bits, whereas Evenkeel saturates at `i32::MAX`.
            Outcome::Deviates("the count is cut to 32 bits")
        } else if case["expect"][field] == 0 && requests_ungraded_resource(input) {
            Outcome::Deviates("a resource that the resource models lack fits 0 times")
        } else {
            Outcome::Wrong(Value::from(got).to_string())
        }
    });
}
