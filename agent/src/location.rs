//! Finds the region and the zones of the member's nodes, which are the defaults for its Cluster.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_member::{
    client::{ApiClient, RequestError},
    watcher::escape,
};
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    items: Option<Vec<Object>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    labels: BTreeMap<String, String>,
    #[serde(rename = "continue")]
    next_page: String,
}

/// The distinct topology labels of the nodes.
#[derive(Debug, Default)]
pub(crate) struct Location {
    pub regions: BTreeSet<String>,
    pub zones: BTreeSet<String>,
}

/// Lists the nodes in small pages, because the agent has little memory.
pub(crate) async fn of_nodes(member: &ApiClient) -> Result<Location, RequestError> {
    let (mut location, mut path) = (Location::default(), "/api/v1/nodes?limit=100".to_owned());
    loop {
        let page: Object = member.get(&path).await?;
        for mut node in page.items.into_iter().flatten() {
            let mut label = |key: &str| {
                node.metadata
                    .labels
                    .remove(key)
                    .filter(|value| !value.is_empty())
            };
            location
                .regions
                .extend(label("topology.kubernetes.io/region"));
            location.zones.extend(label("topology.kubernetes.io/zone"));
        }
        if page.metadata.next_page.is_empty() {
            return Ok(location);
        }
        path = format!(
            "/api/v1/nodes?limit=100&continue={}",
            escape(&page.metadata.next_page)
        );
    }
}
