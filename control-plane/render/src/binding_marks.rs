//! The labels and annotations with which a Work refers to its binding.

use std::collections::BTreeMap;

use evenkeel_shared::{binding::ResourceBinding, well_known};

/// Returns the key of the permanent ID label, which differs between ResourceBindings and ClusterResourceBindings.
pub fn id_label(namespace: &str) -> &'static str {
    if namespace.is_empty() {
        well_known::CLUSTER_BINDING_ID_LABEL
    } else {
        well_known::BINDING_ID_LABEL
    }
}

/// Returns the permanent ID of a binding, or an empty string if the label was removed.
pub fn permanent_id(binding: &ResourceBinding) -> &str {
    label(binding, id_label(binding.namespace()))
}

fn label<'a>(binding: &'a ResourceBinding, key: &str) -> &'a str {
    binding
        .metadata
        .labels
        .as_ref()
        .and_then(|labels| labels.get(key))
        .map_or("", String::as_str)
}

/// Returns the annotations with which a Work and its manifest refer to their binding.
pub fn binding_annotations(namespace: &str, name: &str) -> BTreeMap<String, String> {
    if namespace.is_empty() {
        [(well_known::CLUSTER_BINDING_NAME_ANNOTATION, name)]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into()
    } else {
        [
            (well_known::BINDING_NAMESPACE_ANNOTATION, namespace),
            (well_known::BINDING_NAME_ANNOTATION, name),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
    }
}
