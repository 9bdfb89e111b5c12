//! PartialObjectMetadata responses.

use evenkeel_store::Object;
use serde_json::{Value, json};

use crate::render::response::Page;

/// Returns the PartialObjectMetadata of a stored object.
pub(crate) fn from_stored(object: &Object, version: &str) -> Value {
    #[derive(serde::Deserialize)]
    struct MetadataOnly {
        metadata: Value,
    }
    let metadata = serde_json::from_slice(&object.json)
        .map_or_default(|decoded: MetadataOnly| decoded.metadata);
    from_metadata(&metadata, version)
}

/// Returns the PartialObjectMetadata of a decoded object.
pub(crate) fn from_value(object: &Value, version: &str) -> Value {
    from_metadata(object.get("metadata").unwrap_or(&json!({})), version)
}

pub(crate) fn from_metadata(metadata: &Value, version: &str) -> Value {
    json!({
        "kind": "PartialObjectMetadata",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": metadata,
    })
}

/// Returns the PartialObjectMetadataList of a page. An empty list has `"items": null`, as in kube-apiserver.
pub(crate) fn list(page: &Page, version: &str) -> Value {
    let items = page
        .objects
        .iter()
        .map(|handle| from_stored(&handle.object(), version))
        .collect::<Vec<_>>();
    json!({
        "kind": "PartialObjectMetadataList",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": super::list_metadata(page),
        "items": if items.is_empty() { Value::Null } else { items.into() },
    })
}
