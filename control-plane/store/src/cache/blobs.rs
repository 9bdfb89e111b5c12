//! The cached blobs: small named values that are not API objects.

use std::sync::Arc;

use bytes::Bytes;

use super::Cache;
use crate::{Timeline, engine::Blob, timeline::TIMELINE};

impl Cache {
    pub(super) fn set_blobs(&self, blobs: Vec<(Blob, Bytes)>) {
        *self.blobs.write() = blobs.into_iter().collect();
        self.decode_timeline();
    }

    pub(super) fn decode_timeline(&self) {
        let stored = self.blob(&Blob::State(TIMELINE.into()));
        if let Some(timeline) = stored.and_then(|json| Timeline::decode(&json)) {
            *self.timeline.write() = Arc::new(timeline);
        }
    }

    pub(crate) fn timeline(&self) -> Arc<Timeline> {
        Arc::clone(&self.timeline.read())
    }

    pub(crate) fn blob(&self, name: &Blob) -> Option<Bytes> {
        self.blobs.read().get(name).cloned()
    }

    /// Returns all persistent state blobs.
    pub(crate) fn states(&self) -> Vec<(Arc<str>, Bytes)> {
        let blobs = self.blobs.read();
        let states = blobs.iter().filter_map(|(name, value)| match name {
            Blob::State(name) => Some((Arc::clone(name), value.clone())),
            Blob::Notice(_) => None,
        });
        states.collect()
    }

    /// Returns all replica broadcasts.
    pub(crate) fn notices(&self) -> Vec<(Arc<str>, Bytes)> {
        let blobs = self.blobs.read();
        let notices = blobs.range(Blob::Notice("".into())..);
        notices
            .filter_map(|(name, value)| match name {
                Blob::Notice(name) => Some((Arc::clone(name), value.clone())),
                Blob::State(_) => None,
            })
            .collect()
    }
}
