//! Reads of virtual resources, which are computed from stored objects on demand. For watches, see [`super::virtual_watch`].

use std::sync::Arc;

use evenkeel_store::{Key, Object, Revision, Scope};
use serde_json::Value;

use super::Call;
use crate::{
    kind::{Derivation, Kind, Storage},
    object::{encode, meta},
};

/// Returns the implementation of a virtual resource, or `None` for any other kind.
pub(crate) fn derivation(kind: &Kind) -> Option<&dyn Derivation> {
    match &kind.storage {
        Storage::Derived(derivation) => Some(&**derivation),
        Storage::Stored | Storage::Review(_) | Storage::Deed(_) => None,
    }
}

/// Returns the scope of the source objects of the virtual objects in `scope`.
pub(crate) fn source(derivation: &dyn Derivation, scope: &Scope) -> Scope {
    Scope {
        resource: derivation.source(),
        namespace: scope.namespace.clone(),
        name: scope
            .name
            .as_deref()
            .map(|name| derivation.source_name(name).into()),
    }
}

/// Returns the key of the source of the requested object.
pub(crate) fn source_key(derivation: &dyn Derivation, call: &Call) -> Key {
    let name = derivation.source_name(&call.name);
    Key::new(derivation.source(), call.namespace.as_deref(), name)
}

/// Computes the virtual objects of a source, in stored form. Each has the source's revision or, if it has other inputs too, the
/// revision at which it last changed. `now` is the store's revision, or `None` if `source` is a past state.
pub(crate) fn objects(
    derivation: &dyn Derivation,
    kind: &Kind,
    source: &Object,
    now: Option<Revision>,
) -> Vec<Arc<Object>> {
    let namespace = source.key.namespace();
    derivation
        .derive(source)
        .into_iter()
        .map(|mut object: Value| {
            if let Some(namespace) = namespace {
                meta::set(&mut object, "namespace", namespace);
            }
            let key = Key::new(kind.resource(), namespace, meta::name(&object));
            let body = encode::encode(&object, kind);
            let revision = match (derivation.surroundings(), now) {
                (Some(surroundings), Some(now)) => surroundings.since(&key, &body.json, now),
                _ => source.revision,
            };
            let created = source.created.min(revision);
            Arc::new(Object::assemble(key, body, revision, created))
        })
        .collect()
}
