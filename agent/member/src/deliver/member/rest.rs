//! REST mappings and requests for single objects in the member.

use evenkeel_shared::well_known::{AGENT_MANAGER, MANAGED_LABEL, RELEASED_FROM_ANNOTATION};
use serde_json::{Map, Value, json};

use crate::{
    client::{ApiClient, RequestError},
    deliver::object::{
        conflict::conflicting_fields,
        manifest::{ObjectKey, TRACKING_ANNOTATIONS, TRACKING_LABELS},
    },
    status::apis::{DiscoveredApis, Resource},
    watcher::{WatchTarget, escape},
};

/// The mapping from a kind to the resource under which the member serves it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RestMapping {
    pub api_version: String,
    pub kind: String,
    pub plural: String,
    pub namespaced: bool,
}

impl RestMapping {
    /// Returns the mapping for the key's apiVersion and kind, or `None` if the member does not serve them.
    pub(crate) fn find(catalogue: &DiscoveredApis, key: &ObjectKey) -> Option<Self> {
        let Resource {
            name, namespaced, ..
        } = catalogue.find(&key.api_version, &key.kind)?;
        Some(Self {
            api_version: key.api_version.clone(),
            kind: key.kind.clone(),
            plural: name.clone(),
            namespaced: *namespaced,
        })
    }

    /// Returns the mapping for an object that was applied earlier: in its own version, or else in any version that the member
    /// serves. `None` means that the member does not serve the kind, so the object cannot exist.
    ///
    /// # Errors
    /// Fails if API discovery is incomplete for the group.
    pub(crate) fn locate(
        catalogue: &DiscoveredApis,
        key: &ObjectKey,
    ) -> Result<Option<Self>, RequestError> {
        if let Some(mapping) = Self::find(catalogue, key) {
            return Ok(Some(mapping));
        }
        let group = key.group_version().0;
        match catalogue.find_any(group, &key.kind) {
            Some((api_version, resource)) => Ok(Some(Self {
                api_version: api_version.to_owned(),
                kind: key.kind.clone(),
                plural: resource.name.clone(),
                namespaced: resource.namespaced,
            })),
            None if catalogue.is_read(group) => Ok(None),
            None => Err(RequestError::Unread(group.to_owned())),
        }
    }

    fn root(&self) -> String {
        if self.api_version.contains('/') {
            format!("/apis/{}", self.api_version)
        } else {
            format!("/api/{}", self.api_version)
        }
    }

    /// Returns the key with its effective namespace: empty if cluster-scoped, and `default` if a namespaced key has none.
    pub(crate) fn normalize_key(&self, key: &ObjectKey) -> ObjectKey {
        let namespace = match (self.namespaced, key.namespace.as_str()) {
            (false, _) => "",
            (true, "") => "default",
            (true, namespace) => namespace,
        };
        ObjectKey {
            namespace: namespace.to_owned(),
            ..key.clone()
        }
    }

    /// Returns the API path of an object. The key must come from [`RestMapping::normalize_key`].
    pub(crate) fn path(&self, key: &ObjectKey) -> String {
        format!("{}/{}", self.collection(&key.namespace), escape(&key.name))
    }

    /// Returns the API path of the objects in a namespace, or in all if that is empty.
    pub(crate) fn collection(&self, namespace: &str) -> String {
        let root = self.root();
        let plural = &self.plural;
        if self.namespaced && !namespace.is_empty() {
            format!("{root}/namespaces/{}/{plural}", escape(namespace))
        } else {
            format!("{root}/{plural}")
        }
    }

    /// Returns the watch target for all managed objects of this kind, in all namespaces.
    pub(crate) fn target(&self) -> WatchTarget {
        WatchTarget {
            path: format!("{}/{}", self.root(), self.plural),
            selector: format!("labelSelector={}", escape(&format!("{MANAGED_LABEL}=true"))),
        }
    }
}

/// Returns the key with its effective namespace, even if the key's version is not served, because a kind has the same scope
/// in all versions.
pub(crate) fn with_effective_namespace(catalogue: &DiscoveredApis, key: ObjectKey) -> ObjectKey {
    match RestMapping::locate(catalogue, &key) {
        Ok(Some(mapping)) => mapping.normalize_key(&key),
        Ok(None) | Err(_) => key,
    }
}

/// Returns the live object, or `None` if it does not exist.
pub(crate) async fn read(
    member: &ApiClient,
    mapping: &RestMapping,
    key: &ObjectKey,
) -> Result<Option<Value>, RequestError> {
    match member.get(&mapping.path(key)).await {
        Ok(object) => Ok(Some(object)),
        Err(failure) if failure.lacks(&key.name) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns the live object in any version that the member serves, or `None` if it does not exist.
pub(crate) async fn find(
    member: &ApiClient,
    catalogue: &DiscoveredApis,
    key: &ObjectKey,
) -> Result<Option<Value>, RequestError> {
    match RestMapping::locate(catalogue, key)? {
        Some(mapping) => read(member, &mapping, &mapping.normalize_key(key)).await,
        None => Ok(None),
    }
}

/// Applies a manifest to an object that stays the member's own. After a conflict, it applies the rest and returns that conflict.
pub(crate) async fn apply_shared(
    member: &ApiClient,
    manager: &str,
    path: &str,
    manifest: &Value,
) -> Result<Value, RequestError> {
    let result = member.apply_as(manager, path, manifest, false).await;
    if let Err(RequestError::Refused(status)) = &result {
        let conflicts = conflicting_fields(status);
        let mut rest = manifest.clone();
        for field in ["labels", "annotations"] {
            if let Some(Value::Object(entries)) = rest["metadata"].get_mut(field) {
                entries.retain(|key, _| {
                    conflicts
                        .iter()
                        .all(|(path, _)| *path != format!(".metadata.{field}.{key}"))
                });
            }
        }
        if rest != *manifest {
            member
                .apply_as::<_, Value>(manager, path, &rest, false)
                .await?;
        }
    }
    result
}

/// Deletes an object with a uid precondition. In the `foreground`, the object stays until its dependents are gone.
pub(crate) async fn delete(
    member: &ApiClient,
    path: &str,
    live: &Value,
    foreground: bool,
) -> Result<(), RequestError> {
    member.delete(path, &delete_options(live, foreground)).await
}

pub(crate) fn delete_options(live: &Value, foreground: bool) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "DeleteOptions",
        "propagationPolicy": if foreground { "Foreground" } else { "Background" },
        "preconditions": { "uid": live["metadata"]["uid"] },
    })
}

/// Creates the namespace that an applied object needs. A policy selects workloads rather than their namespace, so the member may
/// lack it. The namespace gets no tracking metadata, so it is not deleted with the Work, and neither are other objects in it.
pub(crate) async fn create_namespace(member: &ApiClient, name: &str) -> Result<(), RequestError> {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name }});
    match member
        .create::<_, Value>("/api/v1/namespaces", &namespace)
        .await
    {
        Err(failure) if failure.is_conflict() => Ok(()),
        created => created.map(drop),
    }
}

/// Creates an object without server-side apply.
pub(crate) async fn create(
    member: &ApiClient,
    path: &str,
    manifest: &Value,
) -> Result<Value, RequestError> {
    let collection = path.rsplit_once('/').map_or(path, |(parent, _)| parent);
    let collection = format!("{collection}?fieldManager={AGENT_MANAGER}");
    member.create(&collection, manifest).await
}

/// Returns whether the member would create an object from a manifest if its name were free.
pub(crate) async fn is_valid(member: &ApiClient, path: &str, manifest: &Value) -> bool {
    let collection = path.rsplit_once('/').map_or(path, |(parent, _)| parent);
    let dry_run = format!("{collection}?dryRun=All");
    let answer = member.create::<_, Value>(&dry_run, manifest).await;
    // A quota is checked after the validation, and still counts the object that has the name.
    answer.err().is_none_or(|failure| {
        failure.code() == Some(409) || failure.to_string().contains("exceeded quota")
    })
}

/// Replaces the managedFields of an object, if `entries` are given, and returns the resulting object.
pub(crate) async fn set_managed_fields(
    member: &ApiClient,
    path: &str,
    live: Value,
    entries: Option<Vec<Value>>,
) -> Result<Value, RequestError> {
    let Some(entries) = entries else {
        return Ok(live);
    };
    let version = &live["metadata"]["resourceVersion"];
    let patch = json!({"metadata": {"resourceVersion": version, "managedFields": entries}});
    member.merge(path, &patch).await
}

/// Orphans an object by removing its tracking metadata. If the uid of its `template` is given, a later Work may adopt it again.
pub(crate) async fn release(
    member: &ApiClient,
    mapping: &RestMapping,
    key: &ObjectKey,
    template: Option<&str>,
) -> Result<(), RequestError> {
    let none = |names: &[&str]| -> Map<String, Value> {
        let names = names.iter().map(|name| (*name).to_owned());
        names.map(|name| (name, Value::Null)).collect()
    };
    let mut annotations = none(&TRACKING_ANNOTATIONS);
    annotations.insert(RELEASED_FROM_ANNOTATION.to_owned(), json!(template));
    let patch = json!({"metadata": {"labels": none(&TRACKING_LABELS), "annotations": annotations}});
    match member.merge::<_, Value>(&mapping.path(key), &patch).await {
        Err(failure) if failure.is_not_found() => Ok(()),
        released => released.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths() {
        let mapping = |api_version: &str, plural: &str, namespaced| RestMapping {
            api_version: api_version.to_owned(),
            kind: "K".to_owned(),
            plural: plural.to_owned(),
            namespaced,
        };
        let key = |namespace: &str, name: &str| ObjectKey {
            api_version: String::new(),
            kind: String::new(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        for (mapping, key, path) in [
            (
                mapping("v1", "configmaps", true),
                key("", "a"),
                "/api/v1/namespaces/default/configmaps/a",
            ),
            (
                mapping("apps/v1", "deployments", true),
                key("n", "a"),
                "/apis/apps/v1/namespaces/n/deployments/a",
            ),
            (
                mapping("v1", "namespaces", false),
                key("", "a"),
                "/api/v1/namespaces/a",
            ),
            (
                mapping("rbac.authorization.k8s.io/v1", "clusterroles", false),
                key("n", "system:a"),
                "/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Aa",
            ),
        ] {
            assert_eq!(mapping.path(&mapping.normalize_key(&key)), path);
        }
        let target = mapping("apps/v1", "deployments", true).target();
        assert_eq!(target.path, "/apis/apps/v1/deployments");
        assert_eq!(target.selector, "labelSelector=karmada.io%2Fmanaged%3Dtrue");
    }
}
