//! The steps that all writes share: decoding, defaulting and the commit.

use std::sync::Arc;

use evenkeel_shared::json::parse::Path;
use evenkeel_store::{Change, CommitError, Key, Object, Precondition, Revision, Write};
use http::StatusCode;
use serde_json::{Value, json};

use super::{ObjectResponse, Payload, ResourceRequest, read};
use crate::{
    authorship::{self, Sent},
    builtin,
    builtin::TypeMismatch,
    kind::Kind,
    object::{encode, meta, typed},
    patch,
    request::{
        body,
        query::{FieldValidation, WriteOptions},
    },
    schema::unknown,
    server::Server,
    status::StatusError,
};

/// The maximum number of attempts of an unconditional write that meets write conflicts.
pub(crate) const MAX_ATTEMPTS: usize = 16;

/// Checks the types of known fields and prunes unknown ones. Returns the paths of the pruned fields.
pub(crate) fn prune_unknown_fields(
    object: &mut Value,
    kind: &Kind,
) -> Result<Vec<String>, TypeMismatch> {
    let mut unknown = typed::check_metadata(object).map_err(TypeMismatch::new)?;
    if let Some(message) = kind.builtin_message() {
        unknown.extend(builtin::read(message, object)?);
    } else if let Some(schema) = kind.schema.as_ref().filter(|_| kind.builtin) {
        unknown.extend(unknown::prune(schema, object));
        patch::check_types(schema, object).map_err(TypeMismatch::new)?;
    }
    unknown.extend(kind.strategy.prune(object));
    Ok(unknown)
}

/// Returns the error for a body that does not decode as its kind.
pub(crate) fn decode_error(kind: &Kind, why: &str) -> StatusError {
    StatusError::bad_request(format!(
        "{} in version \"{}\" cannot be handled as a {}: {why}",
        kind.kind, kind.version, kind.kind
    ))
}

/// Applies `fieldValidation` to strict decoding errors: ignores them, returns them as warnings, or with `Strict` fails with the
/// error that `reject` builds from their text.
pub(crate) fn apply_field_validation(
    strict_errors: &[String],
    validation: FieldValidation,
    reject: impl FnOnce(&str) -> StatusError,
) -> Result<Vec<String>, StatusError> {
    match validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Strict if !strict_errors.is_empty() => Err(reject(&format!(
            "strict decoding error: {}",
            strict_errors.join(", ")
        ))),
        FieldValidation::Warn | FieldValidation::Strict => {
            Ok(strict_errors.iter().flat_map(|text| lines(text)).collect())
        }
    }
}

/// Splits a strict decoding error into warnings. YAML errors arrive as one multi-line text.
fn lines(strict_error: &str) -> Vec<String> {
    match strict_error.strip_prefix("yaml: unmarshal errors:\n") {
        Some(lines) => lines.lines().map(|line| line.trim().to_owned()).collect(),
        None => vec![strict_error.to_owned()],
    }
}

/// Prunes a body and applies `fieldValidation` to it. Returns the warnings for the response.
pub(crate) fn prune_and_check_fields(
    body: &mut body::DecodedBody,
    kind: &Kind,
    validation: FieldValidation,
) -> Result<Vec<String>, StatusError> {
    let unknown = prune_unknown_fields(&mut body.object, kind)
        .map_err(|mismatch| decode_error(kind, &mismatch.to_string()))?;
    let strict_errors = body.complaints(unknown);
    apply_field_validation(&strict_errors, validation, |why| decode_error(kind, why))
}

/// Sets the kind's defaults, and the fields that a built-in kind's Go type always serializes.
pub(crate) fn set_defaults(object: &mut Value, kind: &Kind) {
    kind.strategy.default(object);
    if let Some(message) = kind.builtin_message() {
        builtin::complete(message, object, false);
    }
}

/// Like [`set_defaults`], for the result of a server-side apply.
pub(crate) fn set_defaults_after_apply(object: &mut Value, kind: &Kind) {
    kind.strategy.default_applied(object);
    if let Some(message) = kind.builtin_message() {
        builtin::complete(message, object, false);
    }
}

/// Adds the fields that a built-in kind's Go type always serializes to an object that is about to be stored.
pub(crate) fn complete(object: &mut Value, kind: &Kind) {
    if let Some(message) = kind.builtin_message() {
        builtin::complete(message, object, true);
    }
}

/// Sets the object's namespace to that of the URL. The body may omit the namespace, but must not name another one.
pub(crate) fn set_namespace_from_url(
    request: &ResourceRequest,
    object: &mut Value,
) -> Result<(), StatusError> {
    let Some(namespace) = request
        .namespace
        .as_deref()
        .filter(|_| request.is_namespaced())
    else {
        meta::remove(object, "namespace");
        return Ok(());
    };
    check_body_namespace(object, namespace)?;
    meta::set(object, "namespace", namespace);
    Ok(())
}

/// Checks that a body does not name another namespace than its URL.
pub(crate) fn check_body_namespace(object: &Value, namespace: &str) -> Result<(), StatusError> {
    let found = meta::namespace(object);
    if !found.is_empty() && found != namespace {
        return Err(StatusError::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}

/// Checks that the name in a body matches the URL.
pub(crate) fn check_body_name(
    request: &ResourceRequest,
    object: &Value,
) -> Result<(), StatusError> {
    let found = meta::name(object);
    if found.is_empty() {
        return Err(StatusError::bad_request(format!(
            "the name of the object ({} based on URL) was undeterminable: name must be provided",
            request.name
        )));
    }
    if found != request.name {
        return Err(StatusError::bad_request(format!(
            "the name of the object ({found}) does not match the name on the URL ({})",
            request.name
        )));
    }
    Ok(())
}

/// Checks that the namespace of a new object exists and is not terminating.
pub(crate) fn check_namespace(
    server: &Server,
    request: &ResourceRequest,
    name: &str,
) -> Result<(), StatusError> {
    let (Some(namespaces), Some(namespace)) = (server.namespaces(), request.namespace.as_deref())
    else {
        return Ok(());
    };
    if !request.is_namespaced() {
        return Ok(());
    }
    let key = Key::new(namespaces.clone(), None, namespace);
    let Some(object) = server.store().get(&key) else {
        return Err(StatusError::not_found(
            namespaces.group(),
            namespaces.plural(),
            namespace,
        ));
    };
    if !is_terminating(&object) {
        return Ok(());
    }
    let mut status_error = StatusError::forbidden(
        request.kind.group,
        request.kind.plural,
        name,
        &format!(
            "unable to create new content in namespace {namespace} because it is being terminated"
        ),
    );
    status_error.details["causes"] = json!([{
        "reason": "NamespaceTerminating",
        "message": format!("namespace {namespace} is being terminated"),
        "field": "metadata.namespace",
    }]);
    Err(status_error)
}

/// Returns whether an encoded object has a deletionTimestamp.
pub(crate) fn is_terminating(object: &Object) -> bool {
    #[derive(serde::Deserialize)]
    struct Metadata<'a> {
        #[serde(borrow, default, rename = "deletionTimestamp")]
        deletion: Option<&'a str>,
    }
    #[derive(serde::Deserialize)]
    struct MetadataOnly<'a> {
        #[serde(borrow)]
        metadata: Metadata<'a>,
    }
    // The substring search is cheap and almost always avoids parsing.
    const FIELD: &[u8] = b"\"deletionTimestamp\"";
    memchr::memmem::find(&object.json, FIELD).is_some()
        && serde_json::from_slice::<MetadataOnly<'_>>(&object.json)
            .is_ok_and(|decoded| decoded.metadata.deletion.is_some())
}

/// Returns the resourceVersion on which a write is conditional, or `None` for an unconditional write.
pub(crate) fn expected_revision(object: &Value) -> Result<Option<Revision>, StatusError> {
    match meta::resource_version(object) {
        "" | "0" => Ok(None),
        text => text
            .parse()
            .map(|revision| Some(Revision(revision)))
            .map_err(|_| read::invalid_revision("metadata.resourceVersion", text)),
    }
}

/// Converts a store error to an API error.
pub(crate) fn commit_error(error: CommitError) -> StatusError {
    match error {
        // A 503 would make the client retry forever.
        error @ CommitError::TooLarge(_) => StatusError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "RequestEntityTooLarge",
            error.to_string(),
        ),
        CommitError::Busy => {
            StatusError::busy("too many writes are waiting, please try again later")
        }
        CommitError::Unavailable(why) => {
            StatusError::unavailable(format!("the store is not available: {why}"))
        }
        CommitError::Conflict { key, .. } => StatusError::conflict(
            key.resource.group(),
            key.resource.plural(),
            key.name(),
            "the object has been modified; please apply your changes to the latest version and try again",
        ),
    }
}

/// Keeps what a request has sent, if the authorship of its kind is recorded. `object` must not be defaulted yet.
pub(crate) fn sent(
    server: &Server,
    request: &ResourceRequest,
    object: &Value,
    named: impl FnOnce() -> Value,
) -> Sent {
    if request.subresource.is_some() || !(server.records_authorship)(&request.kind) {
        return Sent::default();
    }
    Sent {
        object: Some(object.clone()),
        named: named(),
    }
}

/// Commits one change.
pub(crate) async fn commit(
    server: &Server,
    request: &ResourceRequest,
    key: Key,
    precondition: Precondition,
    change: Change,
) -> Result<Arc<Object>, CommitError> {
    let has_record = matches!(change, Change::Delete) && (server.records_authorship)(&request.kind);
    let record = has_record
        .then(|| authorship::deletion(server.store(), &key))
        .flatten();
    commit_with_record(
        server,
        request,
        Write {
            key,
            precondition,
            change,
        },
        record,
    )
    .await
}

/// Commits a write together with that of its [authorship].
pub(crate) async fn commit_with_record(
    server: &Server,
    request: &ResourceRequest,
    write: Write,
    record: Option<Write>,
) -> Result<Arc<Object>, CommitError> {
    let writes = record.into_iter().chain([write]).collect();
    let mut objects = server
        .store()
        .commit_as(request.leader.as_ref(), writes)
        .await?;
    objects
        .pop()
        .ok_or_else(|| CommitError::Unavailable("the commit returned no object".into()))
}

/// The result of one attempt to update an object.
pub(crate) enum AttemptResult {
    Done(ObjectResponse),
    /// The write conflicted with another one and must be retried.
    Conflict,
}

/// Returns whether two objects differ at most in the timestamps of their managedFields.
fn is_no_op(new: &Value, old: &Value) -> bool {
    let [owners, before] = [new, old].map(|object| meta::list(object, "managedFields"));
    meta::same_but(new, old, &["metadata"])
        && meta::same_but(&new["metadata"], &old["metadata"], &["managedFields"])
        && owners.len() == before.len()
        && std::iter::zip(owners, before).all(|(new, old)| meta::same_but(new, old, &["time"]))
}

/// Catches up with other replicas, and returns whether `object` is still the latest version.
async fn is_latest(server: &Server, object: &Object) -> Result<bool, StatusError> {
    let store = server.store();
    store.catch_up().await.map_err(commit_error)?;
    let current = store.get(&object.key);
    Ok(current.is_some_and(|current| current.revision == object.revision))
}

/// An object before and after a change.
pub(crate) struct ObjectUpdate {
    pub old: Value,
    pub new: Value,
    /// The paths at which both objects hold raw JSON strings. See [`encode::decode_sparse`].
    pub verbatim: Vec<Path>,
    pub sent: Sent,
}

/// Stores the new state of an object, or deletes the object if it is terminating and has no finalizers left.
///
/// Both decoded objects are dropped before the commit is awaited. They are many times larger than their JSON, and thousands of
/// requests wait here when the disk stalls.
pub(crate) async fn store(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    current: &Arc<Object>,
    ObjectUpdate {
        old,
        new,
        verbatim,
        sent,
    }: ObjectUpdate,
) -> Result<AttemptResult, StatusError> {
    let kind = &request.kind;
    let should_delete = meta::is_terminating(&new)
        && meta::finalizers(&new).is_empty()
        && !kind.strategy.holds_deletion(&new);
    if options.dry_run {
        return Ok(AttemptResult::Done(ObjectResponse::value(new)));
    }
    let precondition = Precondition::At(current.revision);
    if should_delete {
        drop(old);
        return match commit(
            server,
            request,
            current.key.clone(),
            precondition,
            Change::Delete,
        )
        .await
        {
            Ok(_) => Ok(AttemptResult::Done(ObjectResponse::value(new))),
            Err(CommitError::Conflict { .. }) => Ok(AttemptResult::Conflict),
            Err(error) => Err(commit_error(error)),
        };
    }
    let is_unchanged = is_no_op(&new, &old);
    let is_recorded = (server.records_authorship)(kind)
        && (kind.custom || request.subresource.as_deref() != Some("status"));
    let record = is_recorded
        .then(|| {
            authorship::update(
                server,
                (kind, &current.key),
                (&sent, request.is_external.then_some(&*request.user)),
                Some((current, &old)),
                &new,
                is_unchanged,
            )
        })
        .flatten();
    drop(sent);
    if is_unchanged {
        if server.store().is_shared() && !is_latest(server, current).await? {
            return Ok(AttemptResult::Conflict);
        }
        // The request may have named a default.
        match server
            .store()
            .commit_as(request.leader.as_ref(), Vec::from_iter(record))
            .await
        {
            Ok(_) => {}
            Err(CommitError::Conflict { .. }) => return Ok(AttemptResult::Conflict),
            Err(error) => return Err(commit_error(error)),
        }
        return Ok(AttemptResult::Done(ObjectResponse::stored(Arc::clone(
            current,
        ))));
    }
    let volatile = kind.strategy.is_volatile(&new, &old);
    let body = encode::encode_sparse(&new, kind, &verbatim);
    drop((new, old));
    let outcome = if volatile {
        server.store().renew_from(current, body)
    } else {
        let write = Write {
            key: current.key.clone(),
            precondition,
            change: Change::Put(body),
        };
        commit_with_record(server, request, write, record).await
    };
    match outcome {
        Ok(object) => Ok(AttemptResult::Done(ObjectResponse {
            payload: Payload::Stored(object),
            ..ObjectResponse::value(Value::Null)
        })),
        Err(CommitError::Conflict { .. }) => Ok(AttemptResult::Conflict),
        Err(error) => Err(commit_error(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transient_errors_set_retry_after() {
        let table = [
            (CommitError::Busy, 429, Some(1)),
            (CommitError::TooLarge("etcd: so it is".into()), 413, None),
            (CommitError::Unavailable("no leader".into()), 503, Some(1)),
        ];
        for (error, code, retry_after) in table {
            let shown = error.to_string();
            let status_error = commit_error(error);
            assert_eq!(status_error.code.as_u16(), code, "{shown}");
            assert_eq!(status_error.retry_after, retry_after, "{shown}");
        }
    }
}
