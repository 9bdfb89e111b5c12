//! Finds the Services that their authors have left out of a policy.

use std::collections::HashMap;

use evenkeel_store::{ListQuery, Resource, Scope, Store};
use serde_json::Value;

/// The labels of the pods of placed workloads. A namespace is read once, and only if it has a Service without a binding.
#[derive(Default)]
pub(super) struct PlacedPods(HashMap<String, Vec<Value>>);

impl PlacedPods {
    /// Returns whether a Service selects any. `is_placed` gets the kind, the namespace and the name of a workload.
    pub(crate) fn are_selected_by(
        &mut self,
        service: &[u8],
        store: &Store,
        is_placed: impl Fn(&str, &str, &str) -> bool,
    ) -> bool {
        let service: Value = serde_json::from_slice(service).unwrap_or_default();
        let namespace = service["metadata"]["namespace"]
            .as_str()
            .unwrap_or_default();
        let Some(selector) = service["spec"]["selector"]
            .as_object()
            .filter(|all| !all.is_empty())
        else {
            return false;
        };
        let of_kind = |kind: &str| {
            let scope = Scope::namespace(
                Resource::new("apps", &format!("{}s", kind.to_lowercase())),
                namespace,
            );
            let listing = store.list(&scope, &ListQuery::default(), &|one| {
                is_placed(kind, namespace, one.key.name())
            });
            (listing.into_iter().flat_map(|listing| listing.objects)).filter_map(|one| {
                let mut workload: Value = serde_json::from_slice(&one.json).ok()?;
                Some(
                    workload
                        .pointer_mut("/spec/template/metadata/labels")?
                        .take(),
                )
            })
        };
        let pods = (self.0.entry(namespace.to_owned())).or_insert_with(|| {
            ["Deployment", "StatefulSet", "DaemonSet"]
                .into_iter()
                .flat_map(of_kind)
                .collect()
        });
        pods.iter()
            .any(|labels| selector.iter().all(|(key, value)| labels[key] == *value))
    }
}
