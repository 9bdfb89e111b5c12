//! Translates the selectors of a request in the `fleet` context into those of a member.

use std::sync::Arc;

use evenkeel_api::auth::Attributes;
use serde_json::Value;

use super::{escaped, format::Format, index::PlacementIndex, placed::Placements};

/// The pods that a client asks for.
pub(super) struct Selection {
    /// The namespace, which is empty for all.
    pub namespace: String,
    /// The path and the query in a member.
    pub path: String,
    pub format: Format,
    /// The name of the one pod that is asked for, which may be `NAME@CLUSTER`.
    requested: String,
    /// The one cluster that is asked about, by the name of a pod or of its node.
    cluster: Option<String>,
    /// The one workload whose pods are asked for, as `GROUP/KIND/NAME`, or nothing for all.
    workload: String,
}

/// Returns the part of a path that names a namespace, or nothing for all.
pub(super) fn scope(namespace: &str) -> String {
    if namespace.is_empty() {
        String::new()
    } else {
        format!("/namespaces/{}", escaped(namespace))
    }
}

/// Returns the name of a pod in its member.
pub(crate) fn unqualified(name: &str) -> &str {
    name.split_once('@').map_or(name, |(name, _)| name)
}

impl Selection {
    pub(super) fn new(index: &PlacementIndex, request: &Attributes, format: Format) -> Self {
        // A name in the path is all that the client is authorized for.
        let named = (!request.name.is_empty()).then(|| format!("metadata.name={}", request.name));
        let fields: Vec<_> = named
            .into_iter()
            .chain(request.field_selector.clone())
            .collect();
        let fields = fields
            .join(",")
            .replace(&request.name, unqualified(&request.name));
        let node = super::related::required(request, "spec.nodeName").unwrap_or_default();
        let fields = fields.replace(node, unqualified(node));
        let cluster = request.name.split_once('@').or(node.split_once('@'));
        let mut labels = request.label_selector.clone().unwrap_or_default();
        // A Job selects its pods by its UID, which differs in each member.
        if labels.contains("controller-uid=") {
            for (uid, name) in index.read(&request.namespace).jobs() {
                labels = labels.replace(
                    &format!("controller-uid={uid}"),
                    &format!("job-name={name}"),
                );
            }
        }
        Self {
            namespace: request.namespace.clone(),
            path: format!(
                "/api/v1{}/pods?{}&labelSelector={}&fieldSelector={}",
                scope(&request.namespace),
                format.query(),
                escaped(&labels),
                escaped(&fields)
            ),
            format,
            requested: request.name.clone(),
            cluster: cluster.map(|(_, cluster)| cluster.to_owned()),
            workload: String::new(),
        }
    }

    pub(super) fn of_workload(self, workload: &str) -> Self {
        Self {
            workload: workload.to_owned(),
            ..self
        }
    }

    /// Returns the placed objects of a namespace, or of all, whose pods are asked for.
    pub(super) fn placements(&self, index: &PlacementIndex, namespace: &str) -> Arc<Placements> {
        let all = index.read(namespace);
        if self.workload.is_empty() {
            return all;
        }
        Arc::new(all.only(&self.workload))
    }

    /// Returns the clusters to ask.
    pub(super) fn clusters(&self, placements: &Placements) -> Vec<String> {
        let mut clusters = placements.clusters();
        clusters.retain(|cluster| self.cluster.as_ref().is_none_or(|only| only == cluster));
        clusters
    }

    /// Returns the name under which a pod is shown. kubectl makes its further requests with it.
    pub(super) fn name_of(
        &self,
        placements: &Placements,
        cluster: &str,
        metadata: &Value,
    ) -> String {
        let name = metadata["name"].as_str().unwrap_or_default();
        if self.requested.contains('@')
            || (self.requested.is_empty() && placements.may_have_namesake(metadata))
        {
            format!("{name}@{cluster}")
        } else {
            name.to_owned()
        }
    }
}
