//! The get verb, and waiting for a resourceVersion.

use std::time::Duration;

use evenkeel_store::Revision;
use http::StatusCode;
use serde_json::json;

use super::{ObjectResponse, ResourceRequest, virtual_read};
use crate::{request::quote::quote, server::Server, status::StatusError};

/// How long a read waits for the store to reach the requested revision.
const REVISION_TIMEOUT: Duration = Duration::from_secs(3);

/// Gets one object in a state that is not older than `resource_version`.
pub(crate) async fn get(
    server: &Server,
    request: &ResourceRequest,
    resource_version: &str,
) -> Result<ObjectResponse, StatusError> {
    if let Some(revision) = revision(resource_version)? {
        wait_for_revision(server, revision).await?;
    }
    let object = match virtual_read::virtual_resource(&request.kind) {
        None => server.store().get(&request.key(&request.name)),
        Some(virtual_resource) => {
            let store = server.store();
            let source = store.get(&virtual_read::source_key(virtual_resource, request));
            let computed = source.map(|source| {
                virtual_read::compute_objects(
                    virtual_resource,
                    &request.kind,
                    &source,
                    Some(store.revision()),
                )
            });
            computed
                .into_iter()
                .flatten()
                .find(|object| object.key.name() == request.name)
        }
    };
    object
        .map(ObjectResponse::stored)
        .ok_or_else(|| request.not_found(&request.name))
}

/// Parses the `resourceVersion` parameter. Returns `None` if it is empty or `0`, which accepts any state.
pub(crate) fn revision(text: &str) -> Result<Option<Revision>, StatusError> {
    if text.is_empty() || text == "0" {
        return Ok(None);
    }
    match text.parse() {
        Ok(revision) => Ok(Some(Revision(revision))),
        Err(_) => Err(invalid_revision("resourceVersion", text)),
    }
}

/// Returns the error for a resourceVersion that is not a number. Its code is 500, as in kube-apiserver.
pub(crate) fn invalid_revision(field: &str, text: &str) -> StatusError {
    StatusError::bare_internal(format!(
        "{field}: Invalid value: {}: must be an unsigned 64-bit integer",
        quote(text)
    ))
}

/// Waits until the store has reached `revision`. Fails with 504 on timeout.
pub(crate) async fn wait_for_revision(
    server: &Server,
    revision: Revision,
) -> Result<(), StatusError> {
    if server.store().revision() >= revision
        || tokio::time::timeout(REVISION_TIMEOUT, server.store().reached(revision))
            .await
            .is_ok()
    {
        return Ok(());
    }
    let mut status_error = StatusError::new(
        StatusCode::GATEWAY_TIMEOUT,
        "Timeout",
        format!(
            "Timeout: Too large resource version: {revision}, current: {}",
            server.store().revision()
        ),
    )
    .with_details(json!({
        "causes": [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}],
        "retryAfterSeconds": 1,
    }));
    status_error.retry_after = Some(1);
    Err(status_error)
}
