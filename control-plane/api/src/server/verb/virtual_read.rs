//! Reads of virtual resources, which are computed from stored objects on demand. For watches, see [`super::virtual_watch`].

use std::sync::Arc;

use evenkeel_store::{Key, Object, Revision, Scope};
use serde_json::Value;

use super::ResourceRequest;
use crate::{
    kind::{Kind, Storage, VirtualResource},
    object::{encode, meta},
};

/// Returns the implementation of a virtual resource, or `None` for any other kind.
pub(crate) fn virtual_resource(kind: &Kind) -> Option<&dyn VirtualResource> {
    match &kind.storage {
        Storage::Derived(virtual_resource) => Some(&**virtual_resource),
        Storage::Stored | Storage::Review(_) | Storage::Deed(_) => None,
    }
}

/// Returns the scope of the source objects of the virtual objects in `scope`.
pub(crate) fn source(virtual_resource: &dyn VirtualResource, scope: &Scope) -> Scope {
    Scope {
        resource: virtual_resource.source(),
        namespace: scope.namespace.clone(),
        name: scope
            .name
            .as_deref()
            .map(|name| virtual_resource.source_name(name).into()),
    }
}

/// Returns the key of the source of the requested object.
pub(crate) fn source_key(virtual_resource: &dyn VirtualResource, request: &ResourceRequest) -> Key {
    let name = virtual_resource.source_name(&request.name);
    Key::new(
        virtual_resource.source(),
        request.namespace.as_deref(),
        name,
    )
}

/// Computes the virtual objects of a source, in stored form. Each has the source's revision or, if it has other inputs too, the
/// revision at which it last changed. `now` is the store's revision, or `None` if `source` is a past state.
pub(crate) fn compute_objects(
    virtual_resource: &dyn VirtualResource,
    kind: &Kind,
    source: &Object,
    now: Option<Revision>,
) -> Vec<Arc<Object>> {
    let namespace = source.key.namespace();
    virtual_resource
        .derive(source)
        .into_iter()
        .map(|mut object: Value| {
            if let Some(namespace) = namespace {
                meta::set(&mut object, "namespace", namespace);
            }
            let key = Key::new(kind.resource(), namespace, meta::name(&object));
            let body = encode::encode(&object, kind);
            let revision = match (virtual_resource.surroundings(), now) {
                (Some(tracker), Some(now)) => tracker.last_changed(&key, &body.json, now),
                _ => source.revision,
            };
            let created = source.created.min(revision);
            Arc::new(Object::assemble(key, body, revision, created))
        })
        .collect()
}
