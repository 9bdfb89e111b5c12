//! The part of `confirm` that ends the waits of moves.

use std::error::Error;

use evenkeel_control_plane_clusters::drain::progress;
use evenkeel_control_plane_reports::census::Summary;
use evenkeel_member::watcher::escape;
use evenkeel_shared::{
    binding::{BindingWait, ResourceBinding},
    confirmed,
};
use http::Method;
use serde_json::json;

use crate::{
    remote::{AdminClient, REQUEST_TIMEOUT},
    reports::fetch,
    terminal,
};

const API: &str = "/apis/work.karmada.io/v1alpha2";

fn confirmable(binding: &ResourceBinding) -> impl Iterator<Item = &BindingWait> {
    let waits = binding.status.iter().flat_map(|status| &status.waits);
    waits.filter(|wait| confirmed::is_confirmable(&wait.reason))
}

/// Returns the bindings that wait for a confirmation, and whose template `is_meant` by its kind, its namespace and its name.
/// Every move waits for its traffic, so that wait is ended only for a template that `is_named`.
pub(super) async fn find(
    client: &AdminClient,
    is_meant: impl Fn(&str, &str, &str) -> bool,
    is_named: bool,
) -> Result<Vec<ResourceBinding>, Box<dyn Error>> {
    let (_, templates) = fetch::<Vec<Summary>>(client, "confirmable", &[]).await?;
    let mut found = Vec::new();
    for template in templates {
        if !is_meant(&template.kind, &template.namespace, &template.name) {
            continue;
        }
        let Some(object) = client
            .find(&path(&template.namespace, &template.binding))
            .await?
        else {
            continue;
        };
        let mut binding: ResourceBinding = serde_json::from_value(object)?;
        if !is_named && let Some(status) = &mut binding.status {
            status
                .waits
                .retain(|wait| wait.reason != confirmed::TRAFFIC);
        }
        if confirmable(&binding).next().is_some() {
            found.push(binding);
        }
    }
    Ok(found)
}

fn path(namespace: &str, binding: &str) -> String {
    let name = escape(binding);
    if namespace.is_empty() {
        format!("{API}/clusterresourcebindings/{name}")
    } else {
        format!("{API}/namespaces/{namespace}/resourcebindings/{name}")
    }
}

/// Returns a line for each wait that a confirmation would end.
pub(super) fn describe(binding: &ResourceBinding) -> Vec<String> {
    let object = progress::description(binding);
    confirmable(binding)
        .map(|wait| {
            terminal::plain(&format!(
                "{object}, {}: it {}.",
                wait.cluster_name, wait.message
            ))
        })
        .collect()
}

/// Ends the waits that a binding had when it was read, and no later one.
pub(super) async fn confirm(
    client: &AdminClient,
    binding: &ResourceBinding,
) -> Result<(), Box<dyn Error>> {
    let mut entries = confirmed::entries(binding);
    entries.extend(
        confirmable(binding).map(|wait| confirmed::entry(&wait.reason, &wait.cluster_name)),
    );
    let path = path(binding.namespace(), binding.name());
    let patch =
        json!({"metadata": {"annotations": {confirmed::ANNOTATION: confirmed::text(entries)}}});
    client
        .call(Method::PATCH, &path, Some(&patch), REQUEST_TIMEOUT)
        .await?;
    Ok(())
}
