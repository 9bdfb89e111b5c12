use evenkeel_placement::division::completions::{desired_completions, divide};
use evenkeel_shared::binding::TargetCluster;
use serde_json::{Map, Value, json};

use crate::karmada::{exact, from};

#[test]
fn job_completions_match_karmada() {
    exact(
        "job-division",
        |input| {
            let clusters: Vec<TargetCluster> = from(&input["clusters"]);
            let uid = input["object"]["metadata"]["uid"].as_str();
            let completions = match desired_completions(&input["object"]) {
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
        without_error_messages,
    );
}

/// Replaces error messages with `true`, because only the presence of an error is compared.
fn without_error_messages(expect: &Value) -> Value {
    if expect.get("error").is_some() {
        return json!({"error": true});
    }
    let mut expect = expect.clone();
    for response in expect["perCluster"].as_object_mut().into_iter().flatten() {
        if response.1.get("error").is_some() {
            *response.1 = json!({"error": true});
        }
    }
    expect
}
