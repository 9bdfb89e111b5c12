mod blocks;
mod edit;
mod plan;

use evenkeel_shared::upgrade::{FleetUpgrade, SELECTION_ANNOTATION};
use serde_json::{Value, json};

fn upgrade(name: &str, selection: &Value) -> FleetUpgrade {
    let metadata = json!({"name": name, "uid": name, "annotations": {SELECTION_ANNOTATION: selection.to_string()}});
    let spec = json!({"clusterSelector": {}, "kubernetesVersion": "1.35"});
    serde_json::from_value(json!({"apiVersion": FleetUpgrade::API_VERSION, "kind": FleetUpgrade::KIND, "metadata": metadata, "spec": spec})).unwrap()
}

/// Returns an idle HostedCluster whose spec is its base.
fn hosted(provider: &str, config: &Value, upstream: &Value) -> Value {
    json!({
        "metadata": {"generation": 1},
        "spec": {format!("{provider}Config"): config},
        "status": {"observedGeneration": 1, "phase": "Active", format!("{provider}Status"): {"syncedSpec": config, "upstreamSpec": upstream}},
    })
}
