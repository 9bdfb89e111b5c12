//! Paginated reads of all objects from etcd at one revision.

use bytes::Bytes;

use super::{
    client,
    client::Client,
    layout::Layout,
    proto,
    proto::{RangeRequest, RangeResponse},
};
use crate::{
    Revision, StoreOptions,
    engine::{Blob, EngineError, Page, RangeQuery},
};

/// The number of objects read per page. Nothing else bounds the size of etcd's responses.
const PAGE_SIZE: usize = 500;

/// Reads one page of objects.
pub(super) async fn page(
    client: &Client,
    layout: &Layout,
    options: &StoreOptions,
    query: RangeQuery,
) -> Result<Page, EngineError> {
    let range = layout.objects(query.after.as_ref());
    let request = RangeRequest {
        key: range.start,
        range_end: range.end,
        limit: i64::try_from(query.limit).unwrap_or(i64::MAX),
        revision: query.at.map_or(0, proto::to_etcd_revision),
        keys_only: false,
    };
    let response: RangeResponse = client
        .call_with_retry(proto::RANGE, request)
        .await
        .map_err(
            |status| match query.at.filter(|_| client::is_compacted(&status)) {
                Some(at) => EngineError::Compacted(at),
                None => client::engine_error(&status),
            },
        )?;
    let objects = response
        .kvs
        .iter()
        .map(|kv| {
            layout
                .decode_object(kv, options)
                .map_err(EngineError::failed)
        })
        .collect::<Result<_, _>>()?;
    Ok(Page {
        objects,
        revision: query
            .at
            .unwrap_or_else(|| proto::header_revision(response.header.as_ref())),
        more: response.more,
    })
}

/// Reads all state blobs and replica broadcasts.
pub(crate) async fn blobs(
    client: &Client,
    layout: &Layout,
) -> Result<Vec<(Blob, Bytes)>, EngineError> {
    let mut blobs = Vec::new();
    for range in layout.blobs() {
        let request = RangeRequest {
            key: range.start,
            range_end: range.end,
            ..RangeRequest::default()
        };
        let call = client.call_with_retry(proto::RANGE, request);
        let response: RangeResponse = call.await.map_err(|status| client::engine_error(&status))?;
        let read = |kv: proto::KeyValue| Some((layout.decode_blob_key(&kv)?, kv.value));
        blobs.extend(response.kvs.into_iter().filter_map(read));
    }
    Ok(blobs)
}

/// Reads all objects page by page, at the revision of the first page.
pub(crate) struct ObjectPager<'a> {
    client: &'a Client,
    layout: &'a Layout,
    options: &'a StoreOptions,
    query: RangeQuery,
}

impl<'a> ObjectPager<'a> {
    pub(super) fn new(client: &'a Client, layout: &'a Layout, options: &'a StoreOptions) -> Self {
        Self {
            client,
            layout,
            options,
            query: RangeQuery {
                limit: PAGE_SIZE,
                ..RangeQuery::default()
            },
        }
    }

    pub(super) async fn next(&mut self) -> Result<Page, EngineError> {
        let (client, layout, options) = (self.client, self.layout, self.options);
        let page = page(client, layout, options, self.query.clone()).await?;
        self.query.after = page.objects.last().map(|object| object.key.clone());
        self.query.at = Some(page.revision);
        Ok(page)
    }
}

/// Returns etcd's current revision, which the header of a linearizable read has.
pub(crate) async fn current_revision(
    client: &Client,
    layout: &Layout,
) -> Result<Revision, EngineError> {
    let request = RangeRequest {
        key: layout.format(),
        ..RangeRequest::default()
    };
    let response: RangeResponse = client
        .call(proto::RANGE, request)
        .await
        .map_err(|status| client::engine_error(&status))?;
    Ok(proto::header_revision(response.header.as_ref()))
}
