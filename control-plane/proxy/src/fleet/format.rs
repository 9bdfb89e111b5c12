//! The forms in which a client gets pods, and the resourceVersion of several clusters.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use evenkeel_api::request::query::Query;
use http::{HeaderMap, header};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// On a pod: its cluster. The name is Karmada's.
const CLUSTER_ANNOTATION: &str = "resource.karmada.io/cached-from-cluster";

/// For each cluster, its resourceVersion and the [`digest`] of the pods that the client knows, unless that is uncertain.
pub(super) type Versions = BTreeMap<String, (String, Option<u64>)>;

/// Returns a digest of a set of UIDs. That of a union is the exclusive or of those of its parts.
pub(super) fn digest<'a>(uids: impl IntoIterator<Item = &'a String>) -> u64 {
    let hash = |uid: &String| {
        Sha256::digest(uid)
            .iter()
            .take(8)
            .fold(0, |hash, byte| hash << 8 | u64::from(*byte))
    };
    uids.into_iter().fold(0, |all, uid| all ^ hash(uid))
}

pub(crate) fn encode_versions(versions: &Versions) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(json!(versions).to_string())
}

pub(crate) fn decode_versions(text: &str) -> Option<Versions> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

/// What the items of a response are. All are JSON, which clients that prefer protobuf accept too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Pods,
    Metadata,
    Rows { with_pods: bool },
}

impl Format {
    pub(super) fn of(headers: &HeaderMap, query: &Query) -> Self {
        let accept = headers
            .get(header::ACCEPT)
            .and_then(|accept| accept.to_str().ok())
            .unwrap_or_default();
        if accept.contains("as=Table") {
            Self::Rows {
                with_pods: query.text("includeObject") == "Object",
            }
        } else if accept.contains("as=PartialObjectMetadata") {
            Self::Metadata
        } else {
            Self::Pods
        }
    }

    /// Returns the `Accept` header for a member.
    pub(super) fn accept(self, is_list: bool) -> &'static str {
        match self {
            Self::Pods => "application/json",
            Self::Metadata if is_list => {
                "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"
            }
            Self::Metadata => super::METADATA_ONLY,
            Self::Rows { .. } => "application/json;as=Table;v=v1;g=meta.k8s.io",
        }
    }

    /// Returns the start of the query for a member.
    pub(super) fn query(self) -> &'static str {
        match self {
            Self::Rows { with_pods: true } => "includeObject=Object",
            _ => "includeObject=Metadata",
        }
    }

    pub(crate) fn is_table(self) -> bool {
        matches!(self, Self::Rows { .. })
    }

    /// Returns the field of a list that has its items.
    pub(crate) fn items_field(self) -> &'static str {
        if self.is_table() { "rows" } else { "items" }
    }

    pub(super) fn metadata(self, item: &Value) -> &Value {
        if self.is_table() {
            &item["object"]["metadata"]
        } else {
            &item["metadata"]
        }
    }

    fn metadata_mut(self, item: &mut Value) -> Option<&mut serde_json::Map<String, Value>> {
        item.pointer_mut(if self.is_table() {
            "/object/metadata"
        } else {
            "/metadata"
        })?
        .as_object_mut()
    }

    /// Sets a field of an item's metadata.
    pub(super) fn set(self, item: &mut Value, field: &str, value: &str) {
        if let Some(metadata) = self.metadata_mut(item) {
            metadata.insert(field.to_owned(), value.into());
        }
    }

    /// Names the cluster in an item's annotations.
    pub(super) fn annotate(self, item: &mut Value, cluster: &str) {
        let annotations = self
            .metadata_mut(item)
            .map(|metadata| metadata.entry("annotations").or_insert_with(|| json!({})));
        if let Some(Value::Object(annotations)) = annotations {
            annotations.insert(CLUSTER_ANNOTATION.to_owned(), cluster.into());
        }
    }

    /// Gives a pod its cluster, and the name under which it is shown.
    pub(super) fn mark(self, item: &mut Value, cluster: &str, name: &str) {
        self.annotate(item, cluster);
        self.set(item, "name", name);
        if let Some(Value::Array(cells)) = item.get_mut("cells") {
            cells.splice(..cells.len().min(1), [name.into(), cluster.into()]);
        }
    }

    /// Returns a list without its items. `columns` are those of a member's Table.
    pub(crate) fn envelope(self, columns: &Value, version: &str) -> Value {
        let metadata = json!({"resourceVersion": version});
        match self {
            Self::Pods => json!({"apiVersion": "v1", "kind": "PodList", "metadata": metadata}),
            Self::Metadata => {
                json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadataList", "metadata": metadata})
            }
            Self::Rows { .. } => {
                let mut columns = columns.as_array().cloned().unwrap_or_default();
                let cluster = json!({"name": "Cluster", "type": "string", "format": "", "description": "The member cluster of the pod.", "priority": 0});
                columns.insert(columns.len().min(1), cluster);
                json!({"apiVersion": "meta.k8s.io/v1", "kind": "Table", "metadata": metadata, "columnDefinitions": columns})
            }
        }
    }

    /// Returns the item in a member's response for one pod, or in its watch event.
    pub(super) fn unwrap(self, mut object: Value) -> Value {
        if self.is_table() {
            object.pointer_mut("/rows/0").map_or_default(Value::take)
        } else {
            object
        }
    }

    /// Returns an item as an object of its own.
    pub(crate) fn wrap(self, mut item: Value, columns: &Value) -> Value {
        if self.is_table() {
            let mut table = self.envelope(
                columns,
                self.metadata(&item)["resourceVersion"]
                    .as_str()
                    .unwrap_or_default(),
            );
            table["rows"] = vec![item].into();
            return table;
        }
        if let Some(object) = item.as_object_mut().filter(|_| self == Self::Pods) {
            object.extend([
                ("apiVersion".to_owned(), "v1".into()),
                ("kind".to_owned(), "Pod".into()),
            ]);
        }
        item
    }
}
