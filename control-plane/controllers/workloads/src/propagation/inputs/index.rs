//! Maps bindings and Works to their templates, and templates to the clusters that have their Works.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use evenkeel_api::{kind::Table, object::encode};
use evenkeel_render::template::group_of;
use evenkeel_shared::{binding::ObjectReference, names};
use evenkeel_store::{Key, Object, Resource};
use parking_lot::RwLock;
use serde::Deserialize;

/// The store key of a resource template.
pub(crate) type TemplateKey = Key;

/// An in-memory index of bindings and Works. It can be rebuilt from the stored objects, and avoids scanning them.
#[derive(Default)]
pub(crate) struct Index {
    inner: RwLock<Inner>,
}

#[derive(Default)]
struct Inner {
    /// The template of each binding, by the binding's path. The path of a ClusterResourceBinding has no slash.
    bindings: HashMap<Arc<str>, TemplateKey>,
    /// The template of each Work, by Work name and cluster. Works of the same name may belong to different templates.
    works: HashMap<Arc<str>, BTreeMap<Arc<str>, TemplateKey>>,
    /// The names of the clusters, which all their Works share.
    clusters: HashSet<Arc<str>>,
}

impl Inner {
    fn intern_cluster(&mut self, name: &str) -> Arc<str> {
        if let Some(known) = self.clusters.get(name) {
            return Arc::clone(known);
        }
        if self.clusters.len() == self.clusters.capacity() {
            self.clusters.retain(|name| Arc::strong_count(name) > 1);
        }
        let name: Arc<str> = name.into();
        self.clusters.insert(Arc::clone(&name));
        name
    }
}

impl Index {
    /// Returns the key of a binding's template, which may have been deleted.
    pub(crate) fn template_of(&self, object: &Object, table: &Table) -> Option<TemplateKey> {
        if let Some(known) = self.inner.read().bindings.get(&object.key.path) {
            return Some(known.clone());
        }
        let binding: SlimBinding = serde_json::from_slice(&object.json).ok()?;
        key_of(&binding.spec.resource, table)
    }

    /// Records a binding and returns its template.
    pub(crate) fn put_binding(&self, object: &Object, table: &Table) -> Option<TemplateKey> {
        if let Some(known) = self.inner.read().bindings.get(&object.key.path) {
            return Some(known.clone());
        }
        let template = self.template_of(object, table)?;
        self.inner
            .write()
            .bindings
            .insert(Arc::clone(&object.key.path), template.clone());
        Some(template)
    }

    /// Removes a binding and returns its template.
    pub(crate) fn remove_binding(&self, path: &str) -> Option<TemplateKey> {
        self.inner.write().bindings.remove(path)
    }

    /// Records a Work and returns its template, if it has one. `read` reads its binding from the store.
    pub(crate) fn put_bound_work(
        &self,
        object: &Object,
        table: &Table,
        read: impl Fn(&Key) -> Option<Arc<Object>>,
    ) -> Option<TemplateKey> {
        let cluster = names::cluster_of_namespace(object.key.namespace()?)?;
        let name = object.key.name();
        if let Some(clusters) = self.inner.read().works.get(name)
            && let Some(template) = clusters.get(cluster)
        {
            return Some(template.clone());
        }
        let metadata: SlimWorkMetadata = encode::metadata(&object.json)?;
        // A ClusterOverridePolicy may have renamed the manifest, so the binding's reference takes precedence.
        let bound = metadata.annotations.binding().and_then(|key| {
            let known = self.inner.read().bindings.get(&key.path).cloned();
            known.or_else(|| self.template_of(&*read(&key)?, table))
        });
        let template = bound.or_else(|| {
            let work: SlimWork = serde_json::from_slice(&object.json).ok()?;
            let manifest = work.spec.workload.manifests.into_iter().next()?;
            let reference = ObjectReference {
                api_version: manifest.api_version,
                kind: manifest.kind,
                namespace: manifest.metadata.namespace,
                name: manifest.metadata.name,
                ..ObjectReference::default()
            };
            key_of(&reference, table)
        })?;
        let mut inner = self.inner.write();
        let cluster = inner.intern_cluster(cluster);
        match inner.works.get_mut(name) {
            Some(clusters) => {
                clusters.insert(cluster, template.clone());
            }
            None => {
                inner
                    .works
                    .insert(name.into(), [(cluster, template.clone())].into());
            }
        }
        Some(template)
    }

    /// Removes a Work and returns its template.
    pub(crate) fn remove_work(&self, key: &Key) -> Option<TemplateKey> {
        let cluster = names::cluster_of_namespace(key.namespace()?)?;
        let mut inner = self.inner.write();
        let clusters = inner.works.get_mut(key.name())?;
        let template = clusters.remove(cluster);
        if clusters.is_empty() {
            inner.works.remove(key.name());
        }
        template
    }

    /// Returns the clusters that have a Work of this name.
    pub(crate) fn clusters(&self, work: &str) -> Vec<Arc<str>> {
        let inner = self.inner.read();
        let clusters = inner.works.get(work).into_iter().flat_map(BTreeMap::keys);
        clusters.cloned().collect()
    }

    /// Returns whether a cluster has a Work of this name.
    pub(crate) fn has_work(&self, work: &str, cluster: &str) -> bool {
        let inner = self.inner.read();
        let known = inner.works.get(work);
        known.is_some_and(|clusters| clusters.contains_key(cluster))
    }

    /// Returns the template of a Work in a cluster.
    pub(crate) fn template_of_work(&self, work: &str, cluster: &str) -> Option<TemplateKey> {
        self.inner.read().works.get(work)?.get(cluster).cloned()
    }

    /// Returns the templates that have a Work in a cluster.
    pub(crate) fn templates_in_cluster(&self, cluster: &str) -> Vec<TemplateKey> {
        let inner = self.inner.read();
        let works = inner.works.values();
        works
            .filter_map(|clusters| clusters.get(cluster).cloned())
            .collect()
    }

    /// Returns the templates that have a Work in any of the clusters.
    pub(crate) fn templates_in_any(&self, clusters: &BTreeSet<&str>) -> BTreeSet<TemplateKey> {
        let inner = self.inner.read();
        let mut found = BTreeSet::new();
        for works in inner.works.values() {
            if clusters.len() < works.len() {
                found.extend(clusters.iter().filter_map(|cluster| works.get(*cluster)));
            } else {
                found.extend(
                    works
                        .iter()
                        .filter(|(cluster, _)| clusters.contains(&***cluster))
                        .map(|(_, template)| template),
                );
            }
        }
        found.into_iter().cloned().collect()
    }

    /// Returns, for each cluster that has Works of a resource, the first of their templates.
    pub(crate) fn first_of_resource(&self, resource: &Resource) -> BTreeMap<Arc<str>, TemplateKey> {
        let inner = self.inner.read();
        let works = inner.works.values().flatten();
        let all: BTreeSet<_> = works
            .filter(|(_, template)| template.resource == *resource)
            .collect();
        let last_to_first = all.into_iter().rev();
        let mut first = BTreeMap::new();
        for (cluster, template) in last_to_first {
            first.insert(Arc::clone(cluster), template.clone());
        }
        first
    }

    /// Returns every template that has a binding.
    pub(crate) fn bound(&self) -> Vec<TemplateKey> {
        self.inner.read().bindings.values().cloned().collect()
    }
}

#[derive(Deserialize)]
pub(super) struct SlimBinding {
    pub spec: SlimBindingSpec,
}

#[derive(Deserialize)]
pub(super) struct SlimBindingSpec {
    pub resource: ObjectReference,
}

/// Returns the key of the referenced object, or `None` if its kind is not served.
fn key_of(reference: &ObjectReference, table: &Table) -> Option<TemplateKey> {
    let kind = table.find_kind(group_of(&reference.api_version), &reference.kind)?;
    let namespace = (!reference.namespace.is_empty()).then_some(reference.namespace.as_str());
    Some(Key::new(kind.resource(), namespace, &reference.name))
}

#[derive(Deserialize)]
struct SlimWork {
    #[serde(default)]
    spec: SlimWorkSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SlimWorkMetadata {
    annotations: BindingAnnotations,
}

#[derive(Default, Deserialize)]
struct BindingAnnotations {
    #[serde(rename = "clusterresourcebinding.karmada.io/name")]
    cluster_scoped: Option<String>,
    #[serde(rename = "resourcebinding.karmada.io/namespace")]
    namespace: Option<String>,
    #[serde(rename = "resourcebinding.karmada.io/name")]
    name: Option<String>,
}

impl BindingAnnotations {
    /// Returns the key of the Work's binding.
    fn binding(&self) -> Option<Key> {
        let (plural, namespace, name) = match &self.cluster_scoped {
            Some(name) => ("clusterresourcebindings", None, name),
            None => (
                "resourcebindings",
                self.namespace.as_deref(),
                self.name.as_ref()?,
            ),
        };
        Some(Key::new(
            Resource::new("work.karmada.io", plural),
            namespace,
            name,
        ))
    }
}

#[derive(Default, Deserialize)]
struct SlimWorkSpec {
    #[serde(default)]
    workload: SlimWorkload,
}

#[derive(Default, Deserialize)]
struct SlimWorkload {
    #[serde(default)]
    manifests: Vec<SlimManifest>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[derive(Default)]
struct SlimManifest {
    api_version: String,
    kind: String,
    metadata: SlimManifestMetadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SlimManifestMetadata {
    namespace: String,
    name: String,
}
