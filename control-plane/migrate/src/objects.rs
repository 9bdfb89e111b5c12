//! Reads and writes stored objects as JSON, past the API server's defaults and admission.

use std::{collections::HashMap, sync::Arc};

use evenkeel_api::kind::Kind;
use evenkeel_store::{
    Change, Fence, Handle, Key, ListQuery, Object, Precondition, Resource, Scope, Store, Write,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;

use crate::MigrationError;

/// The number of writes at a time, which share the store's commits.
pub(crate) const CONCURRENT_WRITES: usize = 32;

pub(crate) struct Objects<'a> {
    store: &'a Store,
    fence: Option<&'a Fence>,
    /// The versions of each resource.
    kinds: HashMap<Resource, Vec<Kind>>,
}

pub(crate) fn decode(object: &Object) -> Value {
    serde_json::from_slice(&object.json).unwrap_or_default()
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn items_mut<'a>(
    object: &'a mut Value,
    pointer: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object
        .pointer_mut(pointer)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}

/// Removes a field from the object at a JSON pointer, and returns its value.
pub(crate) fn take(object: &mut Value, parent: &str, field: &str) -> Option<Value> {
    object.pointer_mut(parent)?.as_object_mut()?.remove(field)
}

pub(crate) fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][key].as_str()
}

/// Returns the versions of a CRD, as far as encoding needs them. Their names are leaked, once in the life of a store.
fn custom_kinds(crd: &Value) -> Vec<Kind> {
    let leak =
        |name: &Value| -> &'static str { name.as_str().unwrap_or_default().to_owned().leak() };
    let spec = &crd["spec"];
    let names = &spec["names"];
    items(&spec["versions"])
        .map(|version| {
            Kind::new(
                leak(&spec["group"]),
                leak(&version["name"]),
                leak(&names["kind"]),
                leak(&names["plural"]),
                "",
            )
        })
        .collect()
}

impl<'a> Objects<'a> {
    pub(crate) fn new(store: &'a Store, fence: Option<&'a Fence>) -> Self {
        let mut objects = Self {
            store,
            fence,
            kinds: HashMap::new(),
        };
        let mut kinds = evenkeel_kinds::kubernetes();
        kinds.extend(evenkeel_kinds::fleet());
        let crds = Resource::new("apiextensions.k8s.io", "customresourcedefinitions");
        for crd in objects.list(&Scope::all(crds)) {
            kinds.extend(custom_kinds(&decode(&crd.object())));
        }
        for kind in kinds {
            objects.kinds.entry(kind.resource()).or_default().push(kind);
        }
        objects
    }

    pub(crate) fn resource_of(&self, group: &str, kind: &str) -> Option<Resource> {
        let mut all = self.kinds.values().flatten();
        let found = all.find(|known| known.group == group && known.kind == kind)?;
        Some(found.resource())
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.store.get(key)
    }

    pub(crate) fn list(&self, scope: &Scope) -> Vec<Handle> {
        // Only a list at an earlier revision can fail.
        let listing = self
            .store
            .list_handles(scope, &ListQuery::default(), &|_| true);
        listing.map_or_default(|listing| listing.handles)
    }

    /// Converts every object of a resource.
    pub(crate) async fn convert_all(
        &self,
        resource: Resource,
        convert: impl Fn(&mut Value) + Sync,
    ) -> Result<(), MigrationError> {
        let convert = &convert;
        stream::iter(self.list(&Scope::all(resource)))
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_WRITES, |handle| async move {
                self.convert(&handle.object(), convert).await
            })
            .await
    }

    /// Converts one object, and writes it if that has changed it.
    pub(crate) async fn convert(
        &self,
        stored: &Object,
        convert: impl FnOnce(&mut Value),
    ) -> Result<(), MigrationError> {
        let before = decode(stored);
        let mut object = before.clone();
        convert(&mut object);
        if object == before {
            return Ok(());
        }
        self.put(
            stored.key.clone(),
            Precondition::At(stored.revision),
            object,
        )
        .await
    }

    pub(crate) async fn put(
        &self,
        key: Key,
        precondition: Precondition,
        mut object: Value,
    ) -> Result<(), MigrationError> {
        take(&mut object, "/metadata", "resourceVersion");
        let versions = &self.kinds[&key.resource];
        let own = versions
            .iter()
            .find(|kind| object["apiVersion"] == kind.api_version());
        let body = evenkeel_api::encode(&object, own.unwrap_or(&versions[0]));
        self.write(key, precondition, Change::Put(body)).await
    }

    pub(crate) async fn delete(&self, stored: &Object) -> Result<(), MigrationError> {
        self.write(
            stored.key.clone(),
            Precondition::At(stored.revision),
            Change::Delete,
        )
        .await
    }

    async fn write(
        &self,
        key: Key,
        precondition: Precondition,
        change: Change,
    ) -> Result<(), MigrationError> {
        let write = Write {
            key: key.clone(),
            precondition,
            change,
        };
        match self.store.commit_as(self.fence, vec![write]).await {
            Ok(_) => Ok(()),
            Err(error) => Err(MigrationError::Object {
                key,
                source: Box::new(error),
            }),
        }
    }
}
