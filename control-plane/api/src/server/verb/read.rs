//! The get verb, and waiting for a resourceVersion.

use std::time::Duration;

use evenkeel_store::Revision;
use http::StatusCode;
use serde_json::json;

use super::{Answer, Call, virtual_read};
use crate::{request::quote::quote, server::Server, status::Failure};

/// How long a read waits for the store to reach the requested revision.
const PATIENCE: Duration = Duration::from_secs(3);

/// Gets one object in a state that is not older than `resource_version`.
pub(crate) async fn get(
    server: &Server,
    call: &Call,
    resource_version: &str,
) -> Result<Answer, Failure> {
    if let Some(revision) = revision(resource_version)? {
        reach(server, revision).await?;
    }
    let object = match virtual_read::derivation(&call.kind) {
        None => server.store().get(&call.key(&call.name)),
        Some(derivation) => {
            let store = server.store();
            let source = store.get(&virtual_read::source_key(derivation, call));
            let made = source.map(|source| {
                virtual_read::objects(derivation, &call.kind, &source, Some(store.revision()))
            });
            made.into_iter()
                .flatten()
                .find(|object| object.key.name() == call.name)
        }
    };
    object
        .map(Answer::stored)
        .ok_or_else(|| call.not_found(&call.name))
}

/// Parses the `resourceVersion` parameter. Returns `None` if it is empty or `0`, which accepts any state.
pub(crate) fn revision(text: &str) -> Result<Option<Revision>, Failure> {
    if text.is_empty() || text == "0" {
        return Ok(None);
    }
    match text.parse() {
        Ok(revision) => Ok(Some(Revision(revision))),
        Err(_) => Err(Failure::bare_internal(format!(
            "resourceVersion: Invalid value: {}: {}",
            serde_json::Value::from(text),
            unparsable(text)
        ))),
    }
}

/// Returns the message of kube-apiserver for a resourceVersion that is not a number.
pub(crate) fn unparsable(text: &str) -> String {
    let why = if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        "value out of range"
    } else {
        "invalid syntax"
    };
    format!("strconv.ParseUint: parsing {}: {why}", quote(text))
}

/// Waits until the store has reached `revision`. Fails with 504 on timeout.
pub(crate) async fn reach(server: &Server, revision: Revision) -> Result<(), Failure> {
    if server.store().revision() >= revision
        || tokio::time::timeout(PATIENCE, server.store().reached(revision))
            .await
            .is_ok()
    {
        return Ok(());
    }
    let mut failure = Failure::new(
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
    failure.retry_after = Some(1);
    Err(failure)
}
