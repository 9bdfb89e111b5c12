use evenkeel_placement::{capacity, fleet::Resources};
use evenkeel_shared::{
    binding::{Component, ReplicaRequirements},
    cluster::Cluster,
};
use serde_json::{Value, json};

use crate::karmada::{Outcome, check, from};

#[test]
fn capacity_estimates_match_karmada() {
    check("estimator", |case| {
        let input = &case["input"];
        let resources = Resources::of(&from::<Cluster>(&input["cluster"]));
        let (field, got) = if input["op"] == "replicas" {
            let requirements: Option<ReplicaRequirements> = from(&input["replicaRequirements"]);
            let got = capacity::replicas(resources.as_ref(), requirements.as_ref());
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
        } else {
            Outcome::Wrong(Value::from(got).to_string())
        }
    });
}
