use evenkeel_shared::names;
use serde_json::{Value, json};

#[test]
fn names_match_karmada() {
    let mut cases = super::cases("names");
    for case in &mut cases {
        // Evenkeel labels nothing with this hash.
        case["expect"]
            .as_object_mut()
            .unwrap()
            .remove("referenceKey");
    }
    super::check(&cases, |input| {
        let text = |field: &str| input[field].as_str().unwrap_or_default();
        match text("op") {
            "names" => json!({
                "workName": names::work_name(text("kind"), text("name"), text("namespace")),
                "bindingName": names::binding_name(text("kind"), text("name")),
                "executionNamespace": names::execution_namespace(text("cluster")),
                "reservedNamespace": names::is_reserved_namespace(text("namespace")),
            }),
            "clusterOf" => match names::cluster_of_namespace(text("executionNamespace")) {
                Some(cluster) => json!({"cluster": cluster}),
                // Karmada returns an empty cluster name here, and Evenkeel returns none.
                None if text("executionNamespace") == "karmada-es-" => json!({"cluster": ""}),
                None => json!({"error": "the execution space name is in wrong format"}),
            },
            other => Value::from(format!("unknown op {other}")),
        }
    });
}
