//! Lists the pods of the clusters that hold a workload. As the API allows, `limit` is ignored.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicUsize, Ordering},
};

use evenkeel_api::status::StatusError;
use evenkeel_member::proxy::stream;
use futures::{StreamExt as _, TryStreamExt as _};
use http::StatusCode;
use serde_json::Value;

use super::{
    CONCURRENCY, FleetPods, Outcome, describe, escaped,
    format::{Versions, digest, encode_versions},
    placed::{Placements, family},
    respond,
    selection::Selection,
    unavailable,
};

pub(super) const PAGE_SIZE: usize = 250;
/// The owners that are looked up at a time in one cluster.
const OWNER_CONCURRENCY: usize = 8;
/// The most that one request may hold, over all clusters.
pub(crate) const MAX_LIST_BYTES: usize = 128 << 20;

pub(crate) fn too_large() -> StatusError {
    StatusError::bad_request(format!(
        "the objects take more than {} MiB; name a namespace or a selector",
        MAX_LIST_BYTES >> 20
    ))
}

/// The visible pods of one cluster.
#[derive(Default)]
pub(crate) struct Listing {
    /// The JSON of each.
    pub items: Vec<String>,
    /// The names under which they are shown, by UID.
    pub names: HashMap<String, String>,
    pub columns: Value,
    pub version: String,
}

/// Returns the error of a request that no cluster has answered, or that one found invalid or too large.
pub(super) fn check(failures: &[(String, StatusError)], asked: usize) -> Result<(), StatusError> {
    if let Some((_, error)) = failures
        .iter()
        .find(|(_, error)| error.code == StatusCode::BAD_REQUEST)
    {
        return Err(StatusError::bad_request(&*error.message));
    }
    if asked > 0 && failures.len() == asked {
        return Err(unavailable(describe(failures).join("; ")));
    }
    Ok(())
}

impl FleetPods {
    /// Lists one cluster. `size` counts the bytes of all clusters of the request.
    pub(super) async fn list_in(
        &self,
        cluster: &str,
        selection: &Selection,
        placements: &Placements,
        size: &AtomicUsize,
    ) -> Result<Listing, StatusError> {
        let (format, mut listing, mut token) =
            (selection.format, Listing::default(), String::new());
        loop {
            let path = format!(
                "{}&limit={PAGE_SIZE}&continue={}",
                selection.path,
                escaped(&token)
            );
            let mut page = self.get(cluster, &path, format.accept(true)).await?;
            let items = page[format.items_field()]
                .as_array_mut()
                .map_or_default(std::mem::take);
            let families: HashMap<_, _> = items
                .iter()
                .map(|item| format.metadata(item))
                .map(|metadata| (family(metadata), metadata))
                .collect();
            let lookups: Vec<_> = families
                .into_iter()
                .map(|(family, metadata)| async move {
                    Ok::<_, StatusError>((
                        family,
                        self.is_placed(placements, cluster, metadata).await?,
                    ))
                })
                .collect();
            let is_visible: HashMap<_, _> = futures::stream::iter(lookups)
                .buffer_unordered(OWNER_CONCURRENCY)
                .try_collect()
                .await?;
            for mut item in items
                .into_iter()
                .filter(|item| is_visible[&family(format.metadata(item))])
            {
                let name = selection.name_of(placements, cluster, format.metadata(&item));
                format.mark(&mut item, cluster, &name);
                let text = item.to_string();
                if size.fetch_add(text.len(), Ordering::Relaxed) > MAX_LIST_BYTES {
                    return Err(too_large());
                }
                listing.items.push(text);
                listing
                    .names
                    .insert(format.metadata(&item)["uid"].to_string(), name);
            }
            let text = |field: &str| {
                page["metadata"][field]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned()
            };
            (listing.version, token) = (text("resourceVersion"), text("continue"));
            listing.columns = page["columnDefinitions"].take();
            if token.is_empty() {
                return Ok(listing);
            }
        }
    }

    pub(super) async fn list(&self, selection: &Selection) -> Outcome {
        let placements = &*selection.placements(&self.index, &selection.namespace);
        let (clusters, size) = (selection.clusters(placements), &AtomicUsize::new(0));
        let requests: Vec<_> = clusters
            .iter()
            .map(|cluster| async move {
                (
                    cluster.clone(),
                    self.list_in(cluster, selection, placements, size).await,
                )
            })
            .collect();
        let mut results: Vec<_> = futures::stream::iter(requests)
            .buffer_unordered(CONCURRENCY)
            .collect()
            .await;
        results.sort_by(|(a, _), (b, _)| a.cmp(b));
        let (mut items, mut columns, mut versions, mut failures) =
            (Vec::new(), Value::Null, Versions::new(), Vec::new());
        for (cluster, result) in results {
            match result {
                Ok(listing) => {
                    let digest = digest(listing.names.keys());
                    items.extend(listing.items);
                    columns = listing.columns;
                    versions.insert(cluster, (listing.version, Some(digest)));
                }
                Err(error) => failures.push((cluster, error)),
            }
        }
        check(&failures, clusters.len())?;
        let mut envelope = selection
            .format
            .envelope(&columns, &encode_versions(&versions))
            .to_string();
        envelope.pop();
        let body = format!(
            "{envelope},\"{}\":[{}]}}",
            selection.format.items_field(),
            items.join(",")
        );
        Ok(respond(stream::whole(body), &failures))
    }
}
