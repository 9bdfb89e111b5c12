//! The manifests of a Work: object keys, apply order, and the tracking labels and annotations that the agent adds.

use std::hash::{DefaultHasher, Hash, Hasher};

use evenkeel_shared::{
    delivery::{APPLIED_ANNOTATION, AUTHORSHIP_ANNOTATION, reduce_to_written},
    well_known::{
        BINDING_ID_LABEL, BINDING_NAME_ANNOTATION, BINDING_NAMESPACE_ANNOTATION,
        CLUSTER_BINDING_ID_LABEL, CLUSTER_BINDING_NAME_ANNOTATION, CONFLICT_RESOLUTION_ANNOTATION,
        MANAGED_ANNOTATIONS_ANNOTATION, MANAGED_LABEL, MANAGED_LABELS_ANNOTATION,
        PLACED_BY_ANNOTATION, TEMPLATE_GENERATION_ANNOTATION, TEMPLATE_UID_ANNOTATION,
        WORK_ID_LABEL, WORK_NAME_ANNOTATION, WORK_NAMESPACE_ANNOTATION,
    },
    work::Work,
};
use serde_json::{Map, Value, json};

/// Names an object in the member. `namespace` is empty for cluster-scoped ones.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ObjectKey {
    pub api_version: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl ObjectKey {
    /// Reads the key from an object or a manifest.
    pub(crate) fn of(object: &Value) -> Result<Self, &'static str> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let key = Self {
            api_version: text(&object["apiVersion"]),
            kind: text(&object["kind"]),
            namespace: text(&object["metadata"]["namespace"]),
            name: text(&object["metadata"]["name"]),
        };
        if key.api_version.is_empty() || key.kind.is_empty() {
            Err("the manifest has no apiVersion or no kind")
        } else if key.name.is_empty() {
            Err("the manifest has no name")
        } else {
            Ok(key)
        }
    }

    /// Returns the API group and version. The core group is the empty string.
    pub(crate) fn group_version(&self) -> (&str, &str) {
        self.api_version
            .split_once('/')
            .unwrap_or(("", &self.api_version))
    }

    /// Returns whether both keys name the same object, ignoring the API version.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.group_version().0 == other.group_version().0
            && self.kind == other.kind
            && self.namespace == other.namespace
            && self.name == other.name
    }

    /// Returns the apply order: 0 for Namespaces, 1 for CRDs and 2 for all other kinds.
    pub(crate) fn rank(&self) -> u8 {
        match (self.group_version().0, self.kind.as_str()) {
            ("", "Namespace") => 0,
            ("apiextensions.k8s.io", "CustomResourceDefinition") => 1,
            _ => 2,
        }
    }
}

impl std::fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.namespace.is_empty() {
            write!(f, "{} {}", self.kind, self.name)
        } else {
            write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
        }
    }
}

/// The metadata fields that the API server sets. They are never applied.
const SERVER_SET_FIELDS: [&str; 8] = [
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
];

fn child<'a>(object: &'a mut Value, name: &str) -> Option<&'a mut Map<String, Value>> {
    let object = object.as_object_mut()?;
    let child = object.entry(name).or_insert_with(|| json!({}));
    if !child.is_object() {
        *child = json!({});
    }
    child.as_object_mut()
}

/// Returns the manifest to apply: without status, defaults and server-set fields, and with the tracking metadata of its Work.
pub(crate) fn with_tracking_metadata(manifest: &Value, work: &Work) -> Value {
    let mut object = manifest.clone();
    reduce_to_written(&mut object);
    super::aliases::resolve(&mut object);
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    if let Some(metadata) = child(&mut object, "metadata") {
        for field in SERVER_SET_FIELDS {
            metadata.remove(field);
        }
        let mut metadata = Value::Object(std::mem::take(metadata));
        if let Some(labels) = child(&mut metadata, "labels") {
            labels.insert(MANAGED_LABEL.to_owned(), json!("true"));
        }
        if let Some(annotations) = child(&mut metadata, "annotations") {
            annotations.insert(
                WORK_NAMESPACE_ANNOTATION.to_owned(),
                json!(work.namespace()),
            );
            annotations.insert(WORK_NAME_ANNOTATION.to_owned(), json!(work.name()));
            if let Some(resolution) = work
                .metadata
                .annotations
                .as_ref()
                .and_then(|annotations| annotations.get(CONFLICT_RESOLUTION_ANNOTATION))
            {
                annotations
                    .entry(CONFLICT_RESOLUTION_ANNOTATION)
                    .or_insert_with(|| json!(resolution));
            }
        }
        object["metadata"] = metadata;
    }
    object
}

/// The labels that only record where an object comes from.
pub(crate) const TRACKING_LABELS: [&str; 4] = [
    MANAGED_LABEL,
    BINDING_ID_LABEL,
    CLUSTER_BINDING_ID_LABEL,
    WORK_ID_LABEL,
];
/// The annotations that only record where an object comes from.
pub(crate) const TRACKING_ANNOTATIONS: [&str; 13] = [
    APPLIED_ANNOTATION,
    AUTHORSHIP_ANNOTATION,
    WORK_NAMESPACE_ANNOTATION,
    WORK_NAME_ANNOTATION,
    PLACED_BY_ANNOTATION,
    CONFLICT_RESOLUTION_ANNOTATION,
    BINDING_NAMESPACE_ANNOTATION,
    BINDING_NAME_ANNOTATION,
    CLUSTER_BINDING_NAME_ANNOTATION,
    TEMPLATE_UID_ANNOTATION,
    TEMPLATE_GENERATION_ANNOTATION,
    MANAGED_LABELS_ANNOTATION,
    MANAGED_ANNOTATIONS_ANNOTATION,
];

/// Removes the tracking labels and annotations, for a pre-existing object that outlives its Work.
pub(crate) fn without_tracking_metadata(mut object: Value) -> Value {
    let tracking_keys: [(&str, &[&str]); 2] = [
        ("labels", &TRACKING_LABELS),
        ("annotations", &TRACKING_ANNOTATIONS),
    ];
    for (field, tracking_keys) in tracking_keys {
        if let Some(map) = object["metadata"][field].as_object_mut() {
            map.retain(|name, _| !tracking_keys.contains(&name.as_str()));
        }
    }
    // An apply owns an empty map as a whole, and would conflict with another that has one.
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|_, field| field.as_object().is_none_or(|map| !map.is_empty()));
    }
    object
}

/// Hashes a manifest to detect changes. The hash is valid only within this process.
pub(crate) fn digest(object: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    object.to_string().hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use evenkeel_shared::work::WorkSpec;

    use super::*;

    fn work() -> Work {
        let mut work = Work::new("nginx-1", WorkSpec::default());
        work.metadata.namespace = Some("karmada-es-m1".into());
        work.metadata.annotations = Some(
            [(
                CONFLICT_RESOLUTION_ANNOTATION.to_owned(),
                "overwrite".to_owned(),
            )]
            .into(),
        );
        work
    }

    #[test]
    fn tracking_metadata_is_added_and_server_fields_are_removed() {
        let manifest = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "a", "namespace": "n", "uid": "u", "resourceVersion": "4",
                         "creationTimestamp": null, "labels": {"app": "x"}},
            "data": {"k": "v"},
            "status": {"phase": "x"},
        });
        let object = with_tracking_metadata(&manifest, &work());
        assert_eq!(
            object,
            json!({
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {
                    "name": "a", "namespace": "n",
                    "labels": {"app": "x", "karmada.io/managed": "true"},
                    "annotations": {
                        "work.karmada.io/namespace": "karmada-es-m1",
                        "work.karmada.io/name": "nginx-1",
                        "work.karmada.io/conflict-resolution": "overwrite",
                    },
                },
                "data": {"k": "v"},
            })
        );
        let bare = without_tracking_metadata(object);
        assert_eq!(bare["metadata"]["labels"], json!({"app": "x"}));
        assert_eq!(bare["metadata"].get("annotations"), None);
    }

    #[test]
    fn malformed_metadata_is_replaced() {
        for metadata in [
            json!(null),
            json!("x"),
            json!({"labels": null, "annotations": 3}),
        ] {
            let object = with_tracking_metadata(&json!({"metadata": metadata}), &work());
            assert_eq!(object["metadata"]["labels"]["karmada.io/managed"], "true");
        }
    }

    #[test]
    fn keys_and_ranks() {
        for (object, rank, text) in [
            (
                json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "n"}}),
                0,
                "Namespace n",
            ),
            (
                json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "c"}}),
                1,
                "CustomResourceDefinition c",
            ),
            (
                json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d", "namespace": "n"}}),
                2,
                "Deployment n/d",
            ),
        ] {
            let key = ObjectKey::of(&object).unwrap();
            assert_eq!((key.rank(), key.to_string().as_str()), (rank, text));
        }
        assert!(ObjectKey::of(&json!({"kind": "Pod", "metadata": {"name": "x"}})).is_err());
        assert!(ObjectKey::of(&json!({"apiVersion": "v1", "kind": "Pod"})).is_err());
    }
}
