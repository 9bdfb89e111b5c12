//! Lists the templates of all namespaces that match a search, with their clusters counted.

use std::sync::Arc;

use evenkeel_api::{request::query::Query, status::StatusError};
use evenkeel_control_plane_common::clock;
use evenkeel_shared::{
    state::WorkloadState,
    well_known::{FULLY_APPLIED, READY},
};
use evenkeel_store::Key;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    Reader,
    census::{Summary, bindings},
    coverage::Coverage,
    next_step::next_step,
    rights,
    search::Search,
};

const DEFAULT_ROWS: usize = 100;
const MAX_ROWS: usize = 2000;

#[derive(Serialize)]
pub(crate) struct Listing {
    /// The first matches, with problems first.
    rows: Vec<Row>,
    total: usize,
    coverage: Coverage,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    summary: Summary,
    /// The [`binding_summary`], if it has a binding.
    placement: Option<Value>,
}

/// Keeps the templates that match a search. Returns whether the user may read all the labels that it asks about.
pub(crate) fn retain_matches(
    reader: &Reader<'_>,
    templates: &mut Vec<Arc<Summary>>,
    search: &Search,
) -> bool {
    let census = &reader.reports.census;
    let table = census.registry.table();
    let now = clock::now();
    let mut may_read_labels = true;
    templates.retain(|summary| {
        let needs_attention = summary.state == WorkloadState::ClusterNotReady
            || summary.has_lost_policy
            || next_step(summary, now).is_some();
        if !search.matches_state(&summary.state.to_string(), needs_attention) {
            return false;
        }
        if !search.has_text() {
            return true;
        }
        let namespace = Some(summary.namespace.as_str()).filter(|name| !name.is_empty());
        let resource = table
            .find_kind(&summary.group, &summary.kind)
            .map(|kind| kind.resource());
        let readable = resource
            .filter(|resource| reader.may("get", resource, &summary.namespace, &summary.name));
        if readable.is_none() && search.has_selector() {
            may_read_labels = false;
            return false;
        }
        let template = readable.and_then(|resource| {
            census
                .store
                .get(&Key::new(resource, namespace, &summary.name))
        });
        let label = |wanted: &str| {
            let (_, value) = template
                .as_ref()?
                .attributes
                .labels
                .iter()
                .find(|(key, _)| &**key == wanted)?;
            Some(&**value)
        };
        search.matches_text(
            &format!("{} {}/{}", summary.kind, summary.namespace, summary.name),
            label,
        )
    });
    may_read_labels
}

/// Lists the namespaced templates or, with the parameter `clusterScoped`, the others.
pub(crate) fn report(reader: &Reader<'_>, query: &Query) -> Result<Listing, StatusError> {
    let search = Search::of(query)?;
    let is_cluster_scoped = query.flag("clusterScoped");
    let limit = query
        .number("limit")?
        .and_then(|limit| usize::try_from(limit).ok());
    let limit = limit.unwrap_or(DEFAULT_ROWS).min(MAX_ROWS);
    let resource = bindings(if is_cluster_scoped { "" } else { "any" });

    let mut templates = rights::visible(reader, "", clock::now());
    templates.retain(|summary| summary.namespace.is_empty() == is_cluster_scoped);
    let may_read_labels = retain_matches(reader, &mut templates, &search);
    templates.sort_by(|a, b| {
        (a.state, &a.namespace, &a.name, &a.kind).cmp(&(b.state, &b.namespace, &b.name, &b.kind))
    });
    let row = |summary: &Arc<Summary>| {
        let namespace = Some(summary.namespace.as_str()).filter(|name| !name.is_empty());
        let binding = reader.reports.census.store.get(&Key::new(
            resource.clone(),
            namespace,
            &summary.binding,
        ));
        let binding = binding.and_then(|binding| serde_json::from_slice(&binding.json).ok());
        Row {
            summary: Summary::clone(summary),
            placement: binding.map(|binding| binding_summary(&binding, "")),
        }
    };
    Ok(Listing {
        rows: templates.iter().take(limit).map(row).collect(),
        total: templates.len(),
        coverage: Coverage::of(
            may_read_labels && reader.may("get", &resource, "", ""),
            templates.len() > limit,
        ),
    })
}

/// Lists the templates with a wait that a confirmation would end.
pub(crate) fn confirmable(reader: &Reader<'_>) -> Vec<Summary> {
    let templates = rights::visible(reader, "", clock::now());
    let waiting = templates.iter().filter(|summary| summary.is_confirmable);
    waiting.map(|summary| Summary::clone(summary)).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

/// Counts a binding's clusters, of which there may be thousands, and describes its share in one of them.
pub fn binding_summary(binding: &Value, cluster: &str) -> Value {
    let (spec, reports) = (
        &binding["spec"],
        items(&binding["status"]["aggregatedStatus"]),
    );
    let required = items(&spec["requiredBy"]).flat_map(|other| items(&other["clusters"]));
    let targets = items(&spec["clusters"])
        .chain(required)
        .filter_map(|target| target["name"].as_str());
    let targets: std::collections::HashSet<_> = targets.collect();
    let is_target = |report: &&Value| {
        report["clusterName"]
            .as_str()
            .is_some_and(|name| targets.contains(name))
    };
    let healthy = reports
        .clone()
        .filter(is_target)
        .filter(|report| report["health"] == "Healthy");
    // A Job can have clusters that get no Work. Nothing is missing there if the binding is fully applied.
    let is_applied = items(&binding["status"]["conditions"])
        .any(|condition| condition["type"] == FULLY_APPLIED && condition["status"] == "True");
    let total = if is_applied {
        reports.clone().filter(is_target).count()
    } else {
        targets.len()
    };
    let ready =
        items(&binding["status"]["conditions"]).find(|condition| condition["type"] == READY);
    let ready = ready.unwrap_or(&Value::Null);
    let state = WorkloadState::of_binding(
        ready["reason"].as_str().unwrap_or_default(),
        !binding["metadata"]["deletionTimestamp"].is_null(),
    );
    let replicas: i64 = items(&spec["clusters"])
        .filter_map(|one| one["replicas"].as_i64())
        .sum();
    let mut summary = json!({"replicas": replicas, "clusters": total, "healthy": healthy.count(), "state": state, "message": ready["message"]});
    let is_leaving =
        items(&spec["gracefulEvictionTasks"]).any(|task| task["fromCluster"] == cluster);
    if is_leaving || targets.contains(cluster) {
        let share = items(&spec["clusters"]).find(|target| target["name"] == cluster);
        let health = reports
            .clone()
            .find(|report| report["clusterName"] == cluster)
            .and_then(|report| report["health"].as_str());
        summary["inCluster"] = json!({
            "replicas": share.and_then(|share| share["replicas"].as_i64()).unwrap_or_default(),
            "health": health.unwrap_or("Unknown"),
            "isLeaving": is_leaving,
        });
    }
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_without_a_report_counts_unless_the_binding_is_fully_applied() {
        for (status, clusters) in [("False", 2), ("True", 1)] {
            let binding = json!({"spec": {"clusters": [{"name": "a", "replicas": 1}, {"name": "idle"}], "gracefulEvictionTasks": [{"fromCluster": "old"}]},
                "status": {"conditions": [{"type": "FullyApplied", "status": status}],
                    "aggregatedStatus": [{"clusterName": "a", "health": "Healthy"}, {"clusterName": "old", "health": "Healthy"}]}});
            let leaving = json!({"replicas": 0, "health": "Healthy", "isLeaving": true});
            assert_eq!(
                binding_summary(&binding, "old"),
                json!({"replicas": 1, "clusters": clusters, "healthy": 1, "inCluster": leaving, "state": "Progressing", "message": null})
            );
        }
    }
}
