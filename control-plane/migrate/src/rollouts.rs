//! Converts staged rollouts and their snapshots.

use evenkeel_shared::{
    moves,
    rollout::{GROUP, StagedRollout},
};
use evenkeel_store::{Resource, Scope};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::{
    MigrationError,
    memory::{FAILURE, record_of},
    objects::{Objects, annotation, items, items_mut, take},
};

pub(crate) fn snapshots() -> Resource {
    Resource::new(GROUP, "rolloutsnapshots")
}

pub(crate) async fn convert(objects: &Objects<'_>) -> Result<(), MigrationError> {
    // The planner tells the older of two contents by its revision, so all are written again, in their order.
    let mut all = objects.list(&Scope::all(snapshots()));
    all.sort_by_cached_key(|snapshot| snapshot.object().revision);
    for snapshot in all {
        objects
            .convert(&snapshot.object(), move_render_inputs)
            .await?;
    }
    for plural in ["stagedrollouts", "clusterstagedrollouts"] {
        objects
            .convert_all(Resource::new(GROUP, plural), record_failure)
            .await?;
    }
    Ok(())
}

/// Releases up to 0.4.0 kept the inputs of rendering, and the options of the override policies, in the metadata of the object.
fn move_render_inputs(snapshot: &mut Value) {
    if snapshot["spec"]["renderInputs"].is_object() {
        return;
    }
    let mut inputs =
        take(snapshot, "/spec/object/metadata", "renderInputs").unwrap_or_else(|| json!({}));
    let options = take(&mut inputs, "", "options").unwrap_or_default();
    for policy in items_mut(snapshot, "/spec/overrides") {
        let name = policy["name"].as_str().unwrap_or_default();
        let full_name = match policy["namespace"].as_str() {
            Some(namespace) => format!("{namespace}/{name}"),
            None => name.to_owned(),
        };
        for (option, value) in options[&full_name].as_object().into_iter().flatten() {
            policy["spec"][option] = value.clone();
        }
    }
    // An empty object might be dropped, and this field shows that the snapshot is converted.
    if inputs["values"].is_null() {
        inputs["values"] = json!({});
    }
    snapshot["spec"]["renderInputs"] = inputs;
}

/// Releases up to 0.3.0 said only in the status why a revision was rolled back, and 0.4.0 recorded that it did not know.
fn record_failure(rollout: &mut Value) {
    let status = &rollout["status"];
    let recorded: Value =
        serde_json::from_str(annotation(rollout, FAILURE).unwrap_or_default()).unwrap_or_default();
    let is_recorded = recorded["revision"] == status["revision"] && recorded["blame"].is_object();
    if status["phase"] != "RolledBack" || is_recorded || record_of(rollout).is_object() {
        return;
    }
    let rejection = StagedRollout::deserialize(&*rollout)
        .ok()
        .as_ref()
        .and_then(moves::rejection);
    let failed = items(&status["clusters"]).find(|cluster| cluster["state"] == "Failed");
    let blame = match (rejection, failed) {
        (Some(rejection), _) => json!({"user": rejection.user}),
        (None, Some(cluster)) => {
            json!({"cluster": [cluster["name"], cluster["message"].as_str().unwrap_or_default()]})
        }
        (None, None) => json!({"cluster": ["a cluster that has left since", "it did not pass"]}),
    };
    let failure = json!({
        "revision": status["revision"],
        "stage": status["stage"].as_str().unwrap_or_default(),
        "rolledBackTo": status["stableRevision"],
        "blame": blame,
    });
    rollout["metadata"]["annotations"][FAILURE] = failure.to_string().into();
}
