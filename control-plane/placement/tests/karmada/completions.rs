use evenkeel_placement::division::completions::{divide, wanted};
use evenkeel_shared::binding::TargetCluster;
use serde_json::{Map, Value, json};

use crate::karmada::{exact, from};

#[test]
fn completions_are_divided_as_in_the_reference() {
    exact(
        "job-division",
        |input| {
            let clusters: Vec<TargetCluster> = from(&input["clusters"]);
            let uid = input["object"]["metadata"]["uid"].as_str();
            let completions = match wanted(&input["object"]) {
                Err(_) => return json!({"error": true}),
                Ok(None) => return json!({"divided": [], "perCluster": {}}),
                Ok(Some(completions)) => completions,
            };
            let divided = divide(completions, &clusters, uid.unwrap_or_default());
            let of = |cluster: &TargetCluster| match divided
                .iter()
                .find(|(name, _)| *name == cluster.name)
            {
                Some((_, completions)) => json!({"completions": completions}),
                None => json!({"error": true}),
            };
            let per_cluster: Map<_, _> = clusters
                .iter()
                .map(|cluster| (cluster.name.clone(), of(cluster)))
                .collect();
            let list: Vec<Value> = divided
                .iter()
                .map(|(name, completions)| json!({"name": name, "completions": completions}))
                .collect();
            json!({"divided": list, "perCluster": per_cluster})
        },
        without_texts,
    );
}

/// Replaces error messages with `true`, because only the presence of an error is compared.
fn without_texts(expect: &Value) -> Value {
    if expect.get("error").is_some() {
        return json!({"error": true});
    }
    let mut expect = expect.clone();
    for answer in expect["perCluster"].as_object_mut().into_iter().flatten() {
        if answer.1.get("error").is_some() {
            *answer.1 = json!({"error": true});
        }
    }
    expect
}
