//! Derived kinds: what is read and listed of them is made of stored objects at that moment. Their watches: [`super::virtual_watch`].

use std::sync::Arc;

use evenkeel_store::{Key, Object, Revision, Scope};
use serde_json::Value;

use super::Call;
use crate::{
    kind::{Derivation, Kind, Storage},
    object::{encode, meta},
};

/// How the objects of a kind are made, if they are not stored.
pub(crate) fn derivation(kind: &Kind) -> Option<&dyn Derivation> {
    match &kind.storage {
        Storage::Derived(derivation) => Some(&**derivation),
        Storage::Stored | Storage::Review(_) | Storage::Deed(_) => None,
    }
}

/// The objects of which those in a scope are made.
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

/// The key of the object of which one is made.
pub(crate) fn source_key(derivation: &dyn Derivation, call: &Call) -> Key {
    let name = derivation.source_name(&call.name);
    Key::new(derivation.source(), call.namespace.as_deref(), name)
}

/// What is made of a stored object, as if it were stored too: at the revision of its source, or, where more than that has a say
/// in it, at the one at which it became what it is. `now`: the store's; `None` where the source is a state of before.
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
