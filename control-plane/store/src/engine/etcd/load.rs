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
    StoreOptions,
    engine::{Blob, EngineError, Page, RangeQuery},
};

/// The number of objects read per page. Nothing else bounds the size of etcd's responses.
const PAGE: usize = 500;

/// Reads one page of objects.
pub async fn page(
    client: &Client,
    layout: &Layout,
    options: &StoreOptions,
    query: RangeQuery,
) -> Result<Page, EngineError> {
    let span = layout.objects(query.after.as_ref());
    let question = RangeRequest {
        key: span.start,
        range_end: span.end,
        limit: i64::try_from(query.limit).unwrap_or(i64::MAX),
        revision: query.at.map_or(0, proto::signed),
        keys_only: false,
    };
    let answer: RangeResponse = client
        .insist(proto::RANGE, question)
        .await
        .map_err(
            |status| match query.at.filter(|_| client::is_compacted(&status)) {
                Some(at) => EngineError::Compacted(at),
                None => client::refusal(&status),
            },
        )?;
    let objects = answer
        .kvs
        .iter()
        .map(|kv| layout.object(kv, options).map_err(EngineError::failed))
        .collect::<Result<_, _>>()?;
    Ok(Page {
        objects,
        revision: query
            .at
            .unwrap_or_else(|| proto::at(answer.header.as_ref())),
        more: answer.more,
    })
}

/// Reads all state blobs and replica broadcasts.
pub async fn blobs(client: &Client, layout: &Layout) -> Result<Vec<(Blob, Bytes)>, EngineError> {
    let mut blobs = Vec::new();
    for span in layout.blobs() {
        let question = RangeRequest {
            key: span.start,
            range_end: span.end,
            ..RangeRequest::default()
        };
        let call = client.insist(proto::RANGE, question);
        let answer: RangeResponse = call.await.map_err(|status| client::refusal(&status))?;
        let read = |kv: proto::KeyValue| Some((layout.read_blob(&kv.key)?, kv.value));
        blobs.extend(answer.kvs.into_iter().filter_map(read));
    }
    Ok(blobs)
}

/// Reads all objects page by page, at the revision of the first page.
pub struct Pages<'a> {
    client: &'a Client,
    layout: &'a Layout,
    options: &'a StoreOptions,
    query: RangeQuery,
}

impl<'a> Pages<'a> {
    pub fn new(client: &'a Client, layout: &'a Layout, options: &'a StoreOptions) -> Self {
        Self {
            client,
            layout,
            options,
            query: RangeQuery {
                limit: PAGE,
                ..RangeQuery::default()
            },
        }
    }

    pub async fn next(&mut self) -> Result<Page, EngineError> {
        let (client, layout, options) = (self.client, self.layout, self.options);
        let page = page(client, layout, options, self.query.clone()).await?;
        self.query.after = page.objects.last().map(|object| object.key.clone());
        self.query.at = Some(page.revision);
        Ok(page)
    }
}
