//! Rejects the requests that only a CRD's conversion webhook could serve. The webhook runs in the member clusters, not here.

use std::sync::Arc;

use evenkeel_store::{Key, ListQuery, Object, Scope};

use super::{Server, verb::ResourceRequest};
use crate::{kind::Kind, object::encode, status::StatusError};

fn webhook_storage_version(kind: &Kind) -> Option<&str> {
    kind.conversion.as_ref()?.webhook_storage_version()
}

fn is_stored_as(object: &Object, kind: &Kind) -> bool {
    object.json.starts_with(encode::head(kind).as_bytes())
}

/// Returns the kind through which a controller can read and write an object without converting it.
pub(crate) fn kind_for(
    server: &Server,
    kind: &Arc<Kind>,
    namespace: Option<&str>,
    name: &str,
) -> Arc<Kind> {
    let stored = webhook_storage_version(kind).and_then(|_| {
        server
            .store()
            .get(&Key::new(kind.resource(), namespace, name))
    });
    let own = stored.and_then(|object| {
        server
            .registry
            .table()
            .kinds
            .iter()
            .find(|other| is_stored_as(&object, other))
            .cloned()
    });
    own.unwrap_or_else(|| Arc::clone(kind))
}

/// Checks that a request touches no object of another version, and creates none outside the storage version.
pub(super) fn check(
    server: &Server,
    request: &ResourceRequest,
    verb: &str,
) -> Result<(), StatusError> {
    let kind = &request.kind;
    let Some(storage) = webhook_storage_version(kind) else {
        return Ok(());
    };
    let version_of = |object: &Object| {
        let stored = serde_json::from_slice::<serde_json::Value>(&object.json).unwrap_or_default();
        stored["apiVersion"].as_str().unwrap_or_default().to_owned()
    };
    let needed = match verb {
        "create" => Some(storage.to_owned()),
        // Replacing an object is the way to move it to a new storage version.
        "update" if request.subresource.is_none() && kind.api_version() == storage => None,
        "list" | "watch" | "deletecollection" => {
            let scope = request.namespace.as_ref().map_or_else(
                || Scope::all(kind.resource()),
                |name| Scope::namespace(kind.resource(), name),
            );
            let others = server.store().list(
                &scope,
                &ListQuery {
                    limit: Some(1),
                    ..ListQuery::default()
                },
                &|object| !is_stored_as(object, kind),
            );
            let other = others
                .ok()
                .and_then(|listing| listing.objects.first().map(|object| version_of(object)));
            // A watch would be sent the objects that are created later.
            other.or_else(|| (verb == "watch").then(|| storage.to_owned()))
        }
        _ => match server.store().get(&request.key(&request.name)) {
            Some(object) => (!is_stored_as(&object, kind)).then(|| version_of(&object)),
            None => (verb == "patch").then(|| storage.to_owned()),
        },
    };
    let requested = kind.api_version();
    match needed.filter(|needed| *needed != requested) {
        None => Ok(()),
        Some(needed) => Err(StatusError::bad_request(format!(
            "{} is stored as {needed}, and serving it as {requested} needs its CRD's conversion webhook, which the control plane does not \
             call; use apiVersion {needed}, or with kubectl the resource {}.{}.{}",
            kind.kind,
            kind.plural,
            needed.rsplit('/').next().unwrap_or_default(),
            kind.group
        ))),
    }
}
