//! Reads all objects from etcd at one revision, in responses of a bounded size.
//!
//! etcd limits a range only by its number of keys, and tells no sizes. So the keys are listed first, and the values are read in runs
//! whose length follows the sizes that have been seen.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::{Stream, stream};
use tonic::{Code, Status};

use super::{
    client::{self, Client},
    layout::{KeyRange, Layout},
    proto::{self, KeyValue, RangeRequest, RangeResponse},
};
use crate::{
    Revision, StoreOptions, Timeline,
    engine::{Blob, EngineError, Page},
    timeline::TIMELINE,
};

/// The number of keys that are listed at a time.
const KEYS_PER_LIST: i64 = 20_000;
/// The bytes that a response should have.
const TARGET_BYTES: usize = 8 << 20;
/// The length of the first run, and of the longest. The longest still fits a response if each value has etcd's default maximum.
const FIRST_RUN: usize = 8;
const LONGEST_RUN: usize = 160;

fn error_at(at: Revision, status: &Status) -> EngineError {
    if client::is_compacted(status) {
        return EngineError::Compacted(at);
    }
    client::engine_error(status)
}

/// Reads the values of a range of keys.
struct Values<'a> {
    client: &'a Client,
    at: Revision,
    /// The part of the range whose keys are not listed yet.
    unlisted: Option<KeyRange>,
    unread: VecDeque<Bytes>,
    run: usize,
}

fn after(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

impl<'a> Values<'a> {
    fn new(client: &'a Client, range: KeyRange, at: Revision) -> Self {
        Self {
            client,
            at,
            unlisted: Some(range),
            unread: VecDeque::new(),
            run: FIRST_RUN,
        }
    }

    fn request(&self, start: Bytes, end: Bytes) -> RangeRequest {
        RangeRequest {
            key: start,
            range_end: end,
            revision: proto::to_etcd_revision(self.at),
            ..RangeRequest::default()
        }
    }

    async fn list_keys(&mut self, range: KeyRange) -> Result<(), EngineError> {
        let request = RangeRequest {
            limit: KEYS_PER_LIST,
            keys_only: true,
            ..self.request(range.start, range.end.clone())
        };
        let call = self.client.call_with_retry(proto::RANGE, request);
        let response: RangeResponse = call.await.map_err(|status| error_at(self.at, &status))?;
        self.unread = response.kvs.into_iter().map(|kv| kv.key).collect();
        if response.more
            && let Some(last) = self.unread.back()
        {
            self.unlisted = Some(KeyRange {
                start: after(last),
                end: range.end,
            });
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.unread.is_empty() && self.unlisted.is_none()
    }

    /// Returns the next values, or none at the end.
    async fn next(&mut self) -> Result<Vec<KeyValue>, EngineError> {
        if self.unread.is_empty()
            && let Some(range) = self.unlisted.take()
        {
            self.list_keys(range).await?;
        }
        while !self.unread.is_empty() {
            let count = self.run.min(self.unread.len());
            let request = self.request(self.unread[0].clone(), after(&self.unread[count - 1]));
            let response: RangeResponse =
                match self.client.call_with_retry(proto::RANGE, request).await {
                    Ok(response) => response,
                    Err(status) if count > 1 && may_be_too_large(&status) => {
                        self.run = count.div_ceil(16);
                        continue;
                    }
                    Err(status) => return Err(error_at(self.at, &status)),
                };
            self.unread.drain(..count);
            let largest = response.kvs.iter().map(|kv| kv.value.len()).max();
            let fitting = TARGET_BYTES / largest.unwrap_or(0).max(1);
            self.run = fitting.clamp(1, LONGEST_RUN.min(2 * self.run));
            return Ok(response.kvs);
        }
        Ok(Vec::new())
    }
}

/// Returns whether a shorter run might succeed: the response was over the client's limit, or too slow for the link.
fn may_be_too_large(status: &Status) -> bool {
    let codes = [
        Code::OutOfRange,
        Code::ResourceExhausted,
        Code::DeadlineExceeded,
    ];
    codes.contains(&status.code()) && !client::is_compacted(status)
}

/// Reads the timeline, and returns it with etcd's current revision.
pub(super) async fn timeline(
    client: &Client,
    layout: &Layout,
) -> Result<(Timeline, Revision), EngineError> {
    let request = RangeRequest {
        key: layout.blob(&Blob::State(TIMELINE.into())),
        ..RangeRequest::default()
    };
    let call = client.call_with_retry(proto::RANGE, request);
    let response: RangeResponse = call.await.map_err(|status| client::engine_error(&status))?;
    let timeline = match response.kvs.first() {
        Some(kv) => layout.decode_timeline(kv).map_err(EngineError::failed)?,
        None => Timeline::default(),
    };
    Ok((timeline, proto::header_revision(response.header.as_ref())))
}

/// Reads all objects as they were at a revision of etcd. The last page is empty.
pub(super) fn objects<'a>(
    client: &'a Client,
    layout: &'a Layout,
    options: &'a StoreOptions,
    at: Revision,
) -> impl Stream<Item = Result<Page, EngineError>> + 'a {
    let next = move |values: Option<Values<'a>>| async move {
        let Some(mut values) = values else {
            return Ok(None);
        };
        let mut objects = Vec::new();
        for kv in values.next().await? {
            objects.push(
                layout
                    .decode_object(&kv, options)
                    .map_err(EngineError::failed)?,
            );
        }
        let rest = (!objects.is_empty()).then_some(values);
        let revision = layout.revision_of(at);
        Ok(Some((Page { objects, revision }, rest)))
    };
    stream::try_unfold(Some(Values::new(client, layout.objects(), at)), next)
}

/// Reads all state blobs and replica broadcasts, at a revision of etcd or at the latest.
pub(super) async fn blobs(
    client: &Client,
    layout: &Layout,
    at: Option<Revision>,
) -> Result<Vec<(Blob, Bytes)>, EngineError> {
    let mut blobs = Vec::new();
    for range in layout.blobs() {
        let mut values = Values::new(client, range, at.unwrap_or_default());
        while !values.is_done() {
            for kv in values.next().await? {
                blobs.extend(layout.decode_blob(&kv).map_err(EngineError::failed)?);
            }
        }
    }
    Ok(blobs)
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
