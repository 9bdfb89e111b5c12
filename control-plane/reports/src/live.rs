//! How the objects in the members differ from their manifests.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::{Server, status::StatusError};
use evenkeel_control_plane_proxy::escaped;
use evenkeel_interpreter::drift::{self, Difference};
use evenkeel_planner::memory::TrackedWork;
use futures::StreamExt as _;
use http::StatusCode;
use serde::{Deserialize, Serialize};

use crate::workload::{Workload, not_found};

/// The clusters that one request asks, in all and at a time.
const MAX_CLUSTERS: usize = 48;
const CONCURRENCY: usize = 16;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LiveDiff {
    pub groups: Vec<LiveGroup>,
    /// The clusters that were not asked.
    pub omitted: usize,
}

/// Clusters with the same result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LiveGroup {
    pub clusters: Vec<String>,
    /// Why nothing was compared.
    pub note: String,
    pub is_in_sync: bool,
    #[serde(flatten)]
    pub difference: Difference,
}

/// Returns the path of a Work's object in its member. An override may have changed its kind, and then the agent has reported the resource.
fn path_of(work: &TrackedWork, plural: &str) -> Option<String> {
    let manifest = work.spec.workload.manifests.first()?;
    let (version, metadata) = (manifest["apiVersion"].as_str()?, &manifest["metadata"]);
    let reported = (work
        .status
        .iter()
        .flat_map(|status| &status.manifest_statuses))
    .find(|one| !one.identifier.resource.is_empty());
    let namespace = metadata["namespace"]
        .as_str()
        .map(|name| format!("/namespaces/{}", escaped(name)));
    let version: Vec<_> = version.split('/').map(escaped).collect();
    Some(format!(
        "/{}/{}{}/{}/{}",
        if version.len() == 1 { "api" } else { "apis" },
        version.join("/"),
        namespace.unwrap_or_default(),
        escaped(reported.map_or(plural, |one| &one.identifier.resource)),
        escaped(metadata["name"].as_str()?)
    ))
}

/// Asks one cluster, or all if `only` is empty.
pub(super) async fn diff(
    workload: &Workload<'_>,
    server: &Arc<Server>,
    only: &str,
) -> Result<LiveDiff, StatusError> {
    workload.require_content()?;
    let (works, total) = workload.inspect(|snapshot, _| {
        let asked =
            (snapshot.works.iter()).filter(|(cluster, _)| only.is_empty() || *cluster == only);
        let works = asked
            .clone()
            .take(MAX_CLUSTERS)
            .map(|(cluster, work)| (cluster.clone(), work.clone()));
        (works.collect::<Vec<_>>(), asked.count())
    })?;
    if total == 0 && !only.is_empty() {
        return Err(not_found(format!(
            "the cluster {only:?} has no manifest of it"
        )));
    }
    let (reader, omitted) = (workload.reader, total - works.len());
    let compare = |(cluster, work): (String, TrackedWork)| async move {
        let path = path_of(&work, workload.kind.plural).unwrap_or_default();
        let result = match reader
            .reports
            .proxy
            .read(server, &reader.user.name, (&cluster, &path))
            .await
        {
            Ok(object) => drift::compare(&work, &object)
                .ok_or_else(|| "An object of its name exists, and has another owner.".to_owned()),
            Err(error) if error.code == StatusCode::NOT_FOUND => {
                Err("The object does not exist.".to_owned())
            }
            Err(error) => Err(format!(
                "The object cannot be read: {:.300}.",
                error.message.trim_end_matches('.')
            )),
        };
        (result, cluster)
    };
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (result, cluster) in futures::stream::iter(works)
        .map(compare)
        .buffered(CONCURRENCY)
        .collect::<Vec<_>>()
        .await
    {
        groups.entry(result).or_default().push(cluster);
    }
    let group = |(result, clusters): (Result<_, String>, _)| LiveGroup {
        clusters,
        note: result.as_ref().err().cloned().unwrap_or_default(),
        is_in_sync: result.as_ref().is_ok_and(Difference::is_in_sync),
        difference: result.unwrap_or_default(),
    };
    Ok(LiveDiff {
        groups: groups.into_iter().map(group).collect(),
        omitted,
    })
}
