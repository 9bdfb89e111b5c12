//! Streams lists of whole objects by copying their stored JSON, without encoding it again.

use bytes::{BufMut, Bytes, BytesMut};
use evenkeel_store::{Handle, Object};

use crate::{CHUNK_SIZE, kind::Kind, object::encode, render::response::Page};

/// A list response whose chunks are produced on demand, so that the response to a slow client holds references to the objects
/// instead of a copy of all of them.
pub(crate) struct ListEncoder {
    head: Option<Bytes>,
    tail: Option<Bytes>,
    objects: std::vec::IntoIter<Handle>,
    first: bool,
    separator: &'static [u8],
    /// The JSON prefix with `apiVersion` and `kind` for the items of a custom kind. Items of a built-in kind have neither field.
    item_head: Option<String>,
    length: u64,
}

impl ListEncoder {
    pub(crate) fn new(page: Page, kind: &Kind) -> Self {
        let (api_version, list_kind) = (kind.api_version(), kind.list_kind());
        let revision = page.revision;
        let (head, tail) = if kind.builtin {
            let metadata = super::list_metadata(&page);
            (
                format!(
                    "{{\"kind\":\"{list_kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{metadata},\"items\":["
                ),
                "]}".to_owned(),
            )
        } else {
            let remaining = page.remaining.map_or_else(String::new, |remaining| {
                format!("\"remainingItemCount\":{remaining},")
            });
            (
                format!("{{\"apiVersion\":\"{api_version}\",\"items\":["),
                format!(
                    "],\"kind\":\"{list_kind}\",\"metadata\":{{\"continue\":\"{}\",{remaining}\"resourceVersion\":\"{revision}\"}}}}",
                    page.continue_
                ),
            )
        };
        let item_head = (!kind.builtin).then(|| encode::head(kind));
        let items = page
            .objects
            .iter()
            .map(|object| item_length(&object.object(), item_head.as_deref()) as u64)
            .sum::<u64>();
        let commas = page.objects.len().saturating_sub(1) as u64;
        Self {
            length: head.len() as u64 + tail.len() as u64 + items + commas,
            head: Some(head.into()),
            tail: Some(tail.into()),
            objects: page.objects.into_iter(),
            first: true,
            separator: b",",
            item_head,
        }
    }

    /// Starts a new line for each item, before the first chunk is taken.
    pub(crate) fn put_items_on_lines(&mut self) {
        self.separator = b",\n";
        self.length += self.objects.len().saturating_sub(1) as u64;
    }

    /// Returns the number of bytes that remain.
    pub(crate) fn remaining(&self) -> u64 {
        self.length
    }

    /// Returns the most memory that the response holds while it waits for its client: the handles, and a copy of one object.
    pub(crate) fn held_bytes(&self) -> usize {
        let objects = self.objects.as_slice();
        size_of_val(objects) + objects.iter().map(Handle::json_len).max().unwrap_or(0)
    }

    /// Returns the next chunk, or `None` at the end.
    pub(crate) fn next_chunk(&mut self) -> Option<Bytes> {
        let capacity =
            usize::try_from(self.length).map_or(CHUNK_SIZE, |length| length.min(CHUNK_SIZE));
        let mut chunk = BytesMut::with_capacity(capacity);
        if let Some(head) = self.head.take() {
            chunk.put_slice(&head);
        }
        while let Some(object) = self.objects.as_slice().first() {
            if !chunk.is_empty() && chunk.len() + object.json_len() >= CHUNK_SIZE {
                break;
            }
            if !self.first {
                chunk.put_slice(self.separator);
            }
            self.first = false;
            put_item(&mut chunk, &object.object(), self.item_head.as_deref());
            self.objects.next();
        }
        if self.objects.as_slice().is_empty()
            && let Some(tail) = self.tail.take()
        {
            chunk.put_slice(&tail);
        }
        self.length = self.length.saturating_sub(chunk.len() as u64);
        (!chunk.is_empty()).then(|| chunk.freeze())
    }

    /// Returns all remaining bytes in one buffer.
    pub(crate) fn concat(mut self) -> Vec<u8> {
        let mut all = Vec::new();
        while let Some(chunk) = self.next_chunk() {
            all.extend_from_slice(&chunk);
        }
        all
    }
}

fn item_length(object: &Object, head: Option<&str>) -> usize {
    match head {
        Some(head) if object.json.starts_with(head.as_bytes()) => object.json.len(),
        Some(head) => head.len() + encode::tail(object).len(),
        None => 1 + encode::tail(object).len(),
    }
}

fn put_item(chunk: &mut BytesMut, object: &Object, head: Option<&str>) {
    match head {
        Some(head) if object.json.starts_with(head.as_bytes()) => chunk.put_slice(&object.json),
        Some(head) => {
            chunk.put_slice(head.as_bytes());
            chunk.put_slice(encode::tail(object));
        }
        None => {
            chunk.put_u8(b'{');
            chunk.put_slice(encode::tail(object));
        }
    }
}
