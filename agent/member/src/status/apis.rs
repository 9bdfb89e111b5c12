//! API discovery of the member. After a partial failure, the failed group versions keep their previous resources.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evenkeel_shared::{
    cluster::{ApiEnablement, ApiResource},
    well_known::{REASON_COMPLETE, REASON_EMPTY, REASON_PARTIAL},
};
use futures::{StreamExt, stream};
use http::{Request, header};
use serde::Deserialize;
use serde_json::Value;

use crate::client::{ApiClient, RequestError};

/// Requests aggregated discovery. A server that does not support it responds in the legacy format.
const ACCEPT: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_CONCURRENT_REQUESTS: usize = 4;

/// A resource that the member serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    pub name: String,
    pub kind: String,
    pub namespaced: bool,
}

/// The resources that the member serves, by `group/version`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiscoveredApis {
    versions: BTreeMap<String, Vec<Resource>>,
    /// The group versions for which the last discovery failed.
    unread: BTreeSet<String>,
}

impl DiscoveredApis {
    /// Returns the resource for an apiVersion and a kind.
    pub(crate) fn find(&self, api_version: &str, kind: &str) -> Option<&Resource> {
        self.versions
            .get(api_version)?
            .iter()
            .find(|resource| resource.kind == kind)
    }

    /// Finds a kind in any served version of its group, and returns it with its `group/version`. The core group is empty.
    pub(crate) fn find_any(&self, group: &str, kind: &str) -> Option<(&str, &Resource)> {
        let of_group = self.versions.iter().rev();
        of_group
            .filter(|(group_version, _)| group_of(group_version) == group)
            .find_map(|(group_version, resources)| {
                let resource = resources.iter().find(|resource| resource.kind == kind)?;
                Some((group_version.as_str(), resource))
            })
    }

    /// Returns whether the last discovery succeeded for all versions of a group. An entirely empty result counts as a failure.
    pub(crate) fn is_read(&self, group: &str) -> bool {
        !self.versions.is_empty() && self.unread().all(|unread| group_of(unread) != group)
    }

    /// Returns the reason of the CompleteAPIEnablements condition.
    pub(crate) fn completeness(&self) -> &'static str {
        if self.versions.is_empty() {
            REASON_EMPTY
        } else if self.unread.is_empty() {
            REASON_COMPLETE
        } else {
            REASON_PARTIAL
        }
    }

    /// Returns the group versions for which the last discovery failed.
    pub(crate) fn unread(&self) -> impl Iterator<Item = &str> {
        self.unread.iter().map(String::as_str)
    }

    /// Returns the resources in the form of the Cluster's `status.apiEnablements`.
    pub(crate) fn enablements(&self) -> Vec<ApiEnablement> {
        self.versions
            .iter()
            .map(|(group_version, resources)| ApiEnablement {
                group_version: group_version.clone(),
                resources: resources
                    .iter()
                    .map(|resource| ApiResource {
                        name: resource.name.clone(),
                        kind: resource.kind.clone(),
                    })
                    .collect(),
            })
            .collect()
    }

    /// Fills in the group versions that failed with their resources from the `last` discovery.
    #[must_use]
    pub(crate) fn after(mut self, last: &Self) -> Self {
        for group_version in &self.unread {
            if let Some(known) = last.versions.get(group_version) {
                self.versions
                    .entry(group_version.clone())
                    .or_insert_with(|| known.clone());
            }
        }
        self
    }

    /// Marks a `group/version` as failed.
    #[cfg(test)]
    #[must_use]
    pub(crate) fn without(mut self, group_version: &str) -> Self {
        self.versions.remove(group_version);
        self.unread.insert(group_version.to_owned());
        self
    }

    /// Builds discovery data from tuples of apiVersion, plural, kind and namespaced.
    #[cfg(test)]
    pub(crate) fn with(resources: &[(&str, &str, &str, bool)]) -> Self {
        let mut catalogue = Self::default();
        for (group_version, name, kind, namespaced) in resources {
            catalogue
                .versions
                .entry((*group_version).to_owned())
                .or_default()
                .push(Resource {
                    name: (*name).to_owned(),
                    kind: (*kind).to_owned(),
                    namespaced: *namespaced,
                });
        }
        catalogue
    }

    fn insert(&mut self, group_version: String, mut resources: Vec<Resource>) {
        resources.retain(|resource| !resource.name.contains('/'));
        resources.sort_by(|a, b| a.name.cmp(&b.name));
        if !resources.is_empty() {
            self.versions.insert(group_version, resources);
        }
    }
}

fn group_of(group_version: &str) -> &str {
    group_version.split_once('/').map_or("", |(group, _)| group)
}

#[derive(Deserialize)]
struct Aggregated {
    items: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    #[serde(default)]
    metadata: GroupMeta,
    #[serde(default)]
    versions: Vec<Version>,
}

#[derive(Default, Deserialize)]
struct GroupMeta {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct Version {
    #[serde(rename = "version")]
    name: String,
    #[serde(default)]
    resources: Vec<AggregatedResource>,
    #[serde(default)]
    freshness: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AggregatedResource {
    resource: String,
    #[serde(default)]
    response_kind: ResponseKind,
    #[serde(default)]
    scope: String,
}

#[derive(Default, Deserialize)]
struct ResponseKind {
    #[serde(default)]
    kind: String,
}

fn group_version(group: &str, version: &str) -> String {
    if group.is_empty() {
        version.to_owned()
    } else {
        format!("{group}/{version}")
    }
}

/// Adds an aggregated discovery response to `catalogue`. Returns `None` if the response is in the legacy format.
fn add_aggregated(
    catalogue: &mut DiscoveredApis,
    response: &Value,
) -> Option<Result<(), RequestError>> {
    if response["kind"] != "APIGroupDiscoveryList" {
        return None;
    }
    let list = match Aggregated::deserialize(response) {
        Ok(list) => list,
        Err(error) => return Some(Err(RequestError::Garbled(error.to_string()))),
    };
    for group in list.items {
        for version in group.versions {
            let name = group_version(&group.metadata.name, &version.name);
            if version.freshness == "Stale" {
                catalogue.unread.insert(name);
                continue;
            }
            let resources = version
                .resources
                .into_iter()
                .filter(|served| !served.response_kind.kind.is_empty())
                .map(|served| Resource {
                    name: served.resource,
                    kind: served.response_kind.kind,
                    namespaced: served.scope == "Namespaced",
                })
                .collect();
            catalogue.insert(name, resources);
        }
    }
    Some(Ok(()))
}

/// Returns the group versions that a legacy discovery response lists.
fn legacy_group_versions(response: &Value) -> Vec<String> {
    if response["kind"] == "APIVersions" {
        let versions = response["versions"].as_array().into_iter().flatten();
        return versions
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect();
    }
    let groups = response["groups"].as_array().into_iter().flatten();
    groups
        .flat_map(|group| group["versions"].as_array().into_iter().flatten())
        .filter_map(|version| version["groupVersion"].as_str())
        .map(str::to_owned)
        .collect()
}

/// Returns the resources of an APIResourceList.
fn parse_resource_list(response: &Value) -> Vec<Resource> {
    let text =
        |resource: &Value, name: &str| resource[name].as_str().unwrap_or_default().to_owned();
    response["resources"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|resource| Resource {
            name: text(resource, "name"),
            kind: text(resource, "kind"),
            namespaced: resource["namespaced"].as_bool().unwrap_or_default(),
        })
        .collect()
}

async fn get(client: &kube::Client, path: &str) -> Result<Value, RequestError> {
    let request = Request::get(path)
        .header(header::ACCEPT, ACCEPT)
        .body(Vec::new())
        .map_err(|error| RequestError::Garbled(error.to_string()))?;
    ApiClient::new(client.clone(), DISCOVERY_TIMEOUT)
        .request(request)
        .await
}

/// Discovers all resources that the member serves. Fails only if `/api` or `/apis` cannot be read.
pub(crate) async fn discover(client: &kube::Client) -> Result<DiscoveredApis, RequestError> {
    let mut catalogue = DiscoveredApis::default();
    let mut unread = Vec::new();
    for root in ["/api", "/apis"] {
        let response = get(client, root).await?;
        match add_aggregated(&mut catalogue, &response) {
            Some(taken) => taken?,
            None => unread.extend(legacy_group_versions(&response)),
        }
    }
    let responses = stream::iter(unread)
        .map(|name| async move {
            let path = if name.contains('/') {
                format!("/apis/{name}")
            } else {
                format!("/api/{name}")
            };
            let response = get(client, &path).await;
            (
                name,
                response.map(|response| parse_resource_list(&response)),
            )
        })
        .buffer_unordered(MAX_CONCURRENT_REQUESTS)
        .collect::<Vec<_>>()
        .await;
    for (name, response) in responses {
        match response {
            Ok(resources) => catalogue.insert(name, resources),
            Err(failure) => {
                tracing::debug!(group_version = name, error = %failure, "failed to discover API group version");
                catalogue.unread.insert(name);
            }
        }
    }
    Ok(catalogue)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn response(freshness: &str) -> Value {
        json!({
            "kind": "APIGroupDiscoveryList",
            "items": [{
                "metadata": {"name": "apps"},
                "versions": [{
                    "version": "v1",
                    "freshness": freshness,
                    "resources": [
                        {"resource": "replicasets", "responseKind": {"kind": "ReplicaSet"}, "scope": "Namespaced"},
                        {"resource": "deployments", "responseKind": {"kind": "Deployment"}, "scope": "Namespaced",
                         "subresources": [{"subresource": "scale", "responseKind": {"kind": "Scale"}}]},
                    ],
                }],
            }],
        })
    }

    fn catalogue(freshness: &str) -> DiscoveredApis {
        let mut catalogue = DiscoveredApis::default();
        add_aggregated(&mut catalogue, &response(freshness))
            .unwrap()
            .unwrap();
        catalogue
    }

    #[test]
    fn aggregated_resources_are_sorted() {
        let current = catalogue("Current");
        assert_eq!(current.completeness(), "Complete");
        let names: Vec<_> = current.enablements()[0]
            .resources
            .iter()
            .map(|resource| resource.name.clone())
            .collect();
        assert_eq!(names, ["deployments", "replicasets"]);
        assert!(current.find("apps/v1", "Deployment").unwrap().namespaced);
        assert_eq!(current.find("apps/v1", "Scale"), None);
    }

    /// Karmada issue 7373: a transient discovery failure must not report that the member serves nothing.
    #[test]
    fn failed_group_versions_keep_their_resources() {
        let good = catalogue("Current");
        let stale = catalogue("Stale");
        assert_eq!(stale.completeness(), "Empty");
        let kept = stale.after(&good);
        assert_eq!(kept.completeness(), "Partial");
        assert_eq!(kept.enablements(), good.enablements());
        // A group that the member has stopped serving is removed.
        assert_eq!(
            DiscoveredApis::default().after(&good),
            DiscoveredApis::default()
        );
        assert_eq!(DiscoveredApis::default().completeness(), "Empty");
        let read = [&kept, &good, &DiscoveredApis::default()].map(|one| one.is_read("batch"));
        assert_eq!(read, [true, true, false]);
        assert!(!kept.is_read("apps") && good.is_read("apps"));
    }

    #[test]
    fn legacy_discovery_is_parsed() {
        assert_eq!(
            legacy_group_versions(&json!({"kind": "APIVersions", "versions": ["v1"]})),
            ["v1"]
        );
        let groups = json!({"kind": "APIGroupList", "groups": [{"versions": [{"groupVersion": "apps/v1"}]}, {}]});
        assert_eq!(legacy_group_versions(&groups), ["apps/v1"]);
        let mut catalogue = DiscoveredApis::default();
        catalogue.insert(
            "v1".to_owned(),
            parse_resource_list(&json!({"resources": [
                {"name": "pods", "kind": "Pod", "namespaced": true},
                {"name": "pods/status", "kind": "Pod", "namespaced": true},
            ]})),
        );
        assert_eq!(catalogue.enablements()[0].resources.len(), 1);
        assert!(add_aggregated(&mut catalogue, &groups).is_none());
    }
}
