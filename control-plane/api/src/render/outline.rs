//! The [reduced forms](evenkeel_shared::outline) of objects. They copy parts of the stored JSON, and decode none.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_shared::outline::{Detail, MAX_INLINE_WORKLOAD_BYTES, workload_digest};
use evenkeel_store::Object;
use serde::{Deserialize, Serialize};
use serde_json::{json, value::RawValue};

use super::response::Page;

const WORKLOAD: &str = "workload";

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Outline<'a> {
    #[serde(borrow)]
    metadata: BTreeMap<String, &'a RawValue>,
    #[serde(borrow)]
    spec: BTreeMap<String, &'a RawValue>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    status: Option<&'a RawValue>,
    #[serde(skip_deserializing)]
    digest: String,
    #[serde(skip_deserializing)]
    workload_digest: String,
    #[serde(skip_deserializing)]
    size: usize,
}

impl<'a> Outline<'a> {
    fn of(json: &'a [u8]) -> Self {
        let mut outline: Self = serde_json::from_slice(json).unwrap_or_default();
        outline.metadata.remove("managedFields");
        // A client takes a missing workload for one that it has to fetch.
        let empty = || serde_json::from_str("{}").expect("that is JSON");
        outline
            .spec
            .entry(WORKLOAD.to_owned())
            .or_insert_with(empty);
        outline
    }

    fn workload(&self) -> &'a str {
        self.spec
            .get(WORKLOAD)
            .map_or("", |workload| workload.get())
    }
}

/// Tells apart two states of an object that have the same resourceVersion, as after a restore. The object's random UID is part of
/// the input, so the digest says nothing about its data.
fn digest(json: &[u8]) -> String {
    format!("{:08x}", crc32fast::hash(json))
}

/// Encodes one object. A watch passes the state that its client has seen before as `known`, and then an unchanged workload is left out.
pub(crate) fn object(json: &[u8], detail: Detail, known: Option<&[u8]>) -> Bytes {
    let mut outline = Outline::of(json);
    if detail == Detail::Version {
        let version = outline.metadata.get("resourceVersion");
        let reduced = json!({"metadata": {"resourceVersion": version}});
        return reduced.to_string().into();
    }
    let workload = outline.workload();
    outline.digest = digest(json);
    outline.workload_digest = workload_digest(workload);
    outline.size = json.len();
    if detail == Detail::Outline {
        let is_known = |known| Outline::of(known).workload() == workload;
        if workload.len() > MAX_INLINE_WORKLOAD_BYTES || known.is_some_and(is_known) {
            outline.spec.remove(WORKLOAD);
        }
    }
    serde_json::to_vec(&outline).unwrap_or_default().into()
}

fn index_entry(object: &Object) -> Bytes {
    let metadata =
        json!({"name": object.key.name(), "resourceVersion": object.revision.to_string()});
    let entry =
        json!({"metadata": metadata, "digest": digest(&object.json), "size": object.json.len()});
    entry.to_string().into()
}

/// Encodes a page of a list.
pub(crate) fn list(page: &Page, detail: Detail) -> Bytes {
    let metadata = super::list_metadata(page);
    let mut text = format!("{{\"metadata\":{metadata},\"items\":[").into_bytes();
    for (index, handle) in page.objects.iter().enumerate() {
        if index > 0 {
            text.push(b',');
        }
        let item = match detail {
            Detail::Version => index_entry(&handle.object()),
            Detail::Outline | Detail::Complete => object(&handle.object().json, detail, None),
        };
        text.extend_from_slice(&item);
    }
    text.extend_from_slice(b"]}");
    text.into()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn work(text: &str, phase: &str) -> Vec<u8> {
        let metadata = json!({"name": "w", "resourceVersion": "7", "managedFields": [{}]});
        json!({"metadata": metadata, "spec": {"workload": text, "suspendDispatching": true}, "status": {"phase": phase}})
            .to_string()
            .into_bytes()
    }

    fn reduced(json: &[u8], detail: Detail, known: Option<&[u8]>) -> Value {
        serde_json::from_slice(&object(json, detail, known)).unwrap()
    }

    #[test]
    fn an_outline_has_only_a_small_workload_that_is_new() {
        let first = reduced(&work("a", "1"), Detail::Outline, None);
        assert_eq!(first["spec"]["workload"], "a");
        assert_eq!(
            first["metadata"],
            json!({"name": "w", "resourceVersion": "7"})
        );

        let echo = reduced(&work("a", "2"), Detail::Outline, Some(&work("a", "1")));
        assert_eq!(echo["spec"], json!({"suspendDispatching": true}));
        assert_eq!(echo["status"]["phase"], "2");
        assert_eq!(echo["workloadDigest"], first["workloadDigest"]);
        assert_ne!(echo["digest"], first["digest"]);

        let edit = reduced(&work("b", "1"), Detail::Outline, Some(&work("a", "1")));
        assert_eq!(edit["spec"]["workload"], "b");
        assert_ne!(edit["workloadDigest"], first["workloadDigest"]);

        let large = work(&"x".repeat(MAX_INLINE_WORKLOAD_BYTES), "1");
        assert!(reduced(&large, Detail::Outline, None)["spec"]["workload"].is_null());
        assert!(reduced(&large, Detail::Complete, None)["spec"]["workload"].is_string());
        assert_eq!(
            reduced(&large, Detail::Version, None),
            json!({"metadata": {"resourceVersion": "7"}})
        );
    }
}
