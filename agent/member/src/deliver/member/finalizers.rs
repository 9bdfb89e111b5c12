//! Takes delivered finalizers off a member object. They may order an operator to delete its data, which only a deleted template may ask for.

use serde_json::{Value, json};

use crate::{
    client::{ApiClient, RequestError},
    deliver::object::managed_fields,
};

fn all(live: &Value) -> impl DoubleEndedIterator<Item = (usize, &str)> {
    let names = live["metadata"]["finalizers"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    names
        .iter()
        .enumerate()
        .filter_map(|(index, name)| Some((index, name.as_str()?)))
}

/// Returns the finalizers of an object, without the one that waits for its dependents.
pub(crate) fn of(live: &Value) -> Vec<&str> {
    all(live)
        .map(|(_, name)| name)
        .filter(|name| *name != "foregroundDeletion")
        .collect()
}

/// Returns whether the agent has applied a finalizer.
pub(crate) fn is_delivered(live: &Value, name: &str) -> bool {
    let step = format!("v:{}", json!(name));
    managed_fields::owns(
        live,
        &evenkeel_shared::delivery::join_pointer("/f:metadata/f:finalizers", &step),
    )
}

/// Removes finalizers, and returns the resulting object.
pub(crate) async fn withdraw(
    member: &ApiClient,
    path: &str,
    live: &Value,
    names: &[&str],
) -> Result<Value, RequestError> {
    let operations: Vec<_> = all(live)
        .rev()
        .filter(|(_, name)| names.contains(name))
        .flat_map(|(index, name)| {
            let path = format!("/metadata/finalizers/{index}");
            [
                json!({"op": "test", "path": path, "value": name}),
                json!({"op": "remove", "path": path}),
            ]
        })
        .collect();
    member.json_patch(path, &operations).await
}

/// Removes finalizers ahead of a deletion, whose `options` then require that no operator has added them again.
pub(crate) async fn withdraw_before(
    options: &mut Value,
    member: &ApiClient,
    path: &str,
    live: &Value,
    names: &[&str],
) -> Result<(), RequestError> {
    // An object whose deletion is rejected keeps its finalizers.
    let mut trial = options.clone();
    trial["dryRun"] = json!(["All"]);
    member.delete(path, &trial).await?;
    let mut patched = withdraw(member, path, live, names).await?;
    options["preconditions"]["resourceVersion"] = patched["metadata"]["resourceVersion"].take();
    Ok(())
}
