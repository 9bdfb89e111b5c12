//! The steps that all writes share: decoding, defaulting, admission, validation and the commit.

use std::sync::Arc;

use evenkeel_shared::json::parse::Path;
use evenkeel_store::{Change, CommitError, Key, Object, Precondition, Revision, Write};
use http::StatusCode;
use serde_json::{Value, json};

use super::{Answer, Call, Shown, read};
use crate::{
    builtin,
    builtin::Mismatch,
    kind::Kind,
    object::{encode, limits, meta, typed, validate},
    patch,
    request::{
        body,
        query::{FieldValidation, WriteOptions},
    },
    schema::unknown,
    server::Server,
    status::Failure,
};

/// The maximum number of attempts of an unconditional write that meets write conflicts.
pub(crate) const ATTEMPTS: usize = 16;

/// Checks the types of known fields and prunes unknown ones. Returns the paths of the pruned fields.
pub(crate) fn drop_unknown(object: &mut Value, kind: &Kind) -> Result<Vec<String>, Mismatch> {
    let mut unknown = typed::check_metadata(object).map_err(Mismatch::new)?;
    if let Some(message) = kind.native() {
        unknown.extend(builtin::read(message, object)?);
    } else if let Some(schema) = kind.schema.as_ref().filter(|_| kind.builtin) {
        unknown.extend(unknown::drop(schema, object));
        patch::fits(schema, object).map_err(Mismatch::new)?;
    }
    unknown.extend(kind.strategy.prune(object));
    Ok(unknown)
}

/// Returns the error for a body that does not decode as its kind.
pub(crate) fn cannot_handle(kind: &Kind, why: &str) -> Failure {
    Failure::bad_request(format!(
        "{} in version \"{}\" cannot be handled as a {}: {why}",
        kind.kind, kind.version, kind.kind
    ))
}

/// Applies `fieldValidation` to strict decoding errors: ignores them, returns them as warnings, or with `Strict` fails with the
/// error that `reject` builds from their text.
pub(crate) fn judge(
    complaints: &[String],
    validation: FieldValidation,
    refuse: impl FnOnce(&str) -> Failure,
) -> Result<Vec<String>, Failure> {
    match validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Strict if !complaints.is_empty() => Err(refuse(&format!(
            "strict decoding error: {}",
            complaints.join(", ")
        ))),
        FieldValidation::Warn | FieldValidation::Strict => {
            Ok(complaints.iter().flat_map(|text| lines(text)).collect())
        }
    }
}

/// Splits a strict decoding error into warnings. YAML errors arrive as one multi-line text.
fn lines(complaint: &str) -> Vec<String> {
    match complaint.strip_prefix("yaml: unmarshal errors:\n") {
        Some(lines) => lines.lines().map(|line| line.trim().to_owned()).collect(),
        None => vec![complaint.to_owned()],
    }
}

/// Prunes a body and applies `fieldValidation` to it. Returns the warnings for the response.
pub(crate) fn take_in(
    body: &mut body::Read,
    kind: &Kind,
    validation: FieldValidation,
) -> Result<Vec<String>, Failure> {
    let unknown = drop_unknown(&mut body.object, kind)
        .map_err(|mismatch| cannot_handle(kind, &mismatch.to_string()))?;
    let complaints = body.complaints(unknown);
    judge(&complaints, validation, |why| cannot_handle(kind, why))
}

/// Sets the kind's defaults, and the fields that a built-in kind's Go type always serializes.
pub(crate) fn fill_in(object: &mut Value, kind: &Kind) {
    kind.strategy.default(object);
    if let Some(message) = kind.native() {
        builtin::complete(message, object, false);
    }
}

/// Like [`set_defaults`], for the result of a server-side apply.
pub(crate) fn fill_in_applied(object: &mut Value, kind: &Kind) {
    kind.strategy.default_applied(object);
    if let Some(message) = kind.native() {
        builtin::complete(message, object, false);
    }
}

/// Adds the fields that a built-in kind's Go type always serializes to an object that is about to be stored.
pub(crate) fn complete(object: &mut Value, kind: &Kind) {
    if let Some(message) = kind.native() {
        builtin::complete(message, object, true);
    }
}

/// Sets the object's namespace to that of the URL. The body may omit the namespace, but must not name another one.
pub(crate) fn settle_namespace(call: &Call, object: &mut Value) -> Result<(), Failure> {
    let Some(namespace) = call.namespace.as_deref().filter(|_| call.is_namespaced()) else {
        meta::remove(object, "namespace");
        return Ok(());
    };
    check_body_namespace(object, namespace)?;
    meta::set(object, "namespace", namespace);
    Ok(())
}

/// Checks that a body does not name another namespace than its URL.
pub(crate) fn check_body_namespace(object: &Value, namespace: &str) -> Result<(), Failure> {
    let found = meta::namespace(object);
    if !found.is_empty() && found != namespace {
        return Err(Failure::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}

/// Checks that the name in a body matches the URL.
pub(crate) fn settle_name(call: &Call, object: &Value) -> Result<(), Failure> {
    let found = meta::name(object);
    if found.is_empty() {
        return Err(Failure::bad_request(format!(
            "the name of the object ({} based on URL) was undeterminable: name must be provided",
            call.name
        )));
    }
    if found != call.name {
        return Err(Failure::bad_request(format!(
            "the name of the object ({found}) does not match the name on the URL ({})",
            call.name
        )));
    }
    Ok(())
}

/// Checks that the namespace of a new object exists and is not terminating.
pub(crate) fn check_namespace(server: &Server, call: &Call, name: &str) -> Result<(), Failure> {
    let (Some(namespaces), Some(namespace)) = (server.namespaces(), call.namespace.as_deref())
    else {
        return Ok(());
    };
    if !call.is_namespaced() {
        return Ok(());
    }
    let key = Key::new(namespaces.clone(), None, namespace);
    let Some(object) = server.store().get(&key) else {
        return Err(Failure::not_found(
            namespaces.group(),
            namespaces.plural(),
            namespace,
        ));
    };
    if !is_terminating(&object) {
        return Ok(());
    }
    let mut failure = Failure::forbidden(
        call.kind.group,
        call.kind.plural,
        name,
        &format!(
            "unable to create new content in namespace {namespace} because it is being terminated"
        ),
    );
    failure.details["causes"] = json!([{
        "reason": "NamespaceTerminating",
        "message": format!("namespace {namespace} is being terminated"),
        "field": "metadata.namespace",
    }]);
    Err(failure)
}

/// Returns whether an encoded object has a deletionTimestamp.
pub(crate) fn is_terminating(object: &Object) -> bool {
    #[derive(serde::Deserialize)]
    struct Metadata<'a> {
        #[serde(borrow, default, rename = "deletionTimestamp")]
        deletion: Option<&'a str>,
    }
    #[derive(serde::Deserialize)]
    struct Seen<'a> {
        #[serde(borrow)]
        metadata: Metadata<'a>,
    }
    // The substring search is cheap and almost always avoids parsing.
    const FIELD: &[u8] = b"\"deletionTimestamp\"";
    object
        .json
        .windows(FIELD.len())
        .any(|window| window == FIELD)
        && serde_json::from_slice::<Seen<'_>>(&object.json)
            .is_ok_and(|seen| seen.metadata.deletion.is_some())
}

/// Validates a whole object, and the update if `old` is given.
pub(crate) fn check(call: &Call, new: &Value, old: Option<&Value>) -> Result<(), Failure> {
    let kind = &call.kind;
    limits::check(new, old, call.restricted)?;
    let mut errors = validate::metadata(new, kind);
    if let Some(old) = old {
        errors.extend(validate::metadata_update(new, old, kind));
    }
    match (call.subresource.as_deref(), old) {
        (Some(part), Some(old)) => {
            kind.strategy.check_part(part, new, old, &mut errors);
            if part == "status" && call.restricted {
                kind.strategy.check_reported(new, old, &mut errors);
            }
        }
        _ => kind.strategy.check(new, old, &mut errors),
    }
    if errors.is_empty() {
        return Ok(());
    }
    // A kind that serves another group's objects reports errors under that group.
    let group = kind.home.map_or(kind.group, |(group, _)| group);
    Err(Failure::invalid(group, kind.kind, meta::name(new), &errors))
}

/// Runs the admission chain. `new` is `None` for a deletion.
pub(crate) fn admit(
    server: &Server,
    call: &Call,
    verb: &str,
    old: Option<&Value>,
    mut new: Option<&mut Value>,
) -> Result<(), Failure> {
    if server.admissions().is_empty() {
        return Ok(());
    }
    let mut attributes = call.attributes.clone();
    verb.clone_into(&mut attributes.verb);
    if let Some(new) = new.as_deref() {
        meta::name(new).clone_into(&mut attributes.name);
    }
    for admission in server.admissions() {
        admission.admit(&call.user, &attributes, old, new.as_deref_mut())?;
    }
    Ok(())
}

/// Returns the warnings of the kind and of the admission chain about an object that is written.
pub(crate) fn warnings(
    server: &Server,
    call: &Call,
    new: &Value,
    old: Option<&Value>,
) -> Vec<String> {
    let mut warnings = call.kind.strategy.warnings(new, old);
    for admission in server.admissions() {
        warnings.extend(admission.warnings(&call.attributes, new));
    }
    warnings
}

/// Returns the resourceVersion on which a write is conditional, or `None` for an unconditional write.
pub(crate) fn condition(object: &Value) -> Result<Option<Revision>, Failure> {
    match meta::resource_version(object) {
        "" | "0" => Ok(None),
        text => text
            .parse()
            .map(|revision| Some(Revision(revision)))
            .map_err(|_| Failure::bare_internal(read::unparsable(text))),
    }
}

/// Converts a store error to an API error.
pub(crate) fn not_committed(error: CommitError) -> Failure {
    match error {
        // A 503 would make the client retry forever.
        error @ CommitError::TooLarge(_) => Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "RequestEntityTooLarge",
            error.to_string(),
        ),
        CommitError::Busy => Failure::busy("too many writes are waiting, please try again later"),
        CommitError::Unavailable(why) => {
            Failure::unavailable(format!("the store is not available: {why}"))
        }
        CommitError::Conflict { key, .. } => Failure::conflict(
            key.resource.group(),
            key.resource.plural(),
            key.name(),
            "the object has been modified; please apply your changes to the latest version and try again",
        ),
    }
}

/// Commits one change.
pub(crate) async fn commit(
    server: &Server,
    call: &Call,
    key: Key,
    precondition: Precondition,
    change: Change,
) -> Result<Arc<Object>, CommitError> {
    let write = Write {
        key,
        precondition,
        change,
    };
    let leader = call.leader.as_ref();
    let mut objects = server.store().commit_as(leader, vec![write]).await?;
    objects
        .pop()
        .ok_or_else(|| CommitError::Unavailable("the commit returned no object".into()))
}

/// The result of one attempt to update an object.
pub(crate) enum Attempt {
    Done(Answer),
    /// The write conflicted with another one and must be retried.
    Again,
}

/// Returns whether two objects differ at most in the timestamps of their managedFields.
fn is_same(new: &Value, old: &Value) -> bool {
    let [owners, before] = [new, old].map(|object| meta::list(object, "managedFields"));
    meta::same_but(new, old, &["metadata"])
        && meta::same_but(&new["metadata"], &old["metadata"], &["managedFields"])
        && owners.len() == before.len()
        && std::iter::zip(owners, before).all(|(new, old)| meta::same_but(new, old, &["time"]))
}

/// Catches up with other replicas, and returns whether `object` is still the latest version.
async fn is_newest(server: &Server, object: &Object) -> Result<bool, Failure> {
    let store = server.store();
    store.catch_up().await.map_err(not_committed)?;
    let standing = store.get(&object.key);
    Ok(standing.is_some_and(|standing| standing.revision == object.revision))
}

/// An object before and after a change.
pub(crate) struct States {
    pub old: Value,
    pub new: Value,
    /// The paths at which both objects hold raw JSON strings. See [`encode::decode_sparse`].
    pub verbatim: Vec<Path>,
}

/// Stores the new state of an object, or deletes the object if it is terminating and has no finalizers left.
///
/// Both decoded objects are dropped before the commit is awaited. They are many times larger than their JSON, and thousands of
/// requests wait here when the disk stalls.
pub(crate) async fn store(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    current: &Arc<Object>,
    States { old, new, verbatim }: States,
) -> Result<Attempt, Failure> {
    let kind = &call.kind;
    let gone = meta::is_terminating(&new)
        && meta::finalizers(&new).is_empty()
        && !kind.strategy.holds_deletion(&new);
    if options.dry_run {
        return Ok(Attempt::Done(Answer::value(new)));
    }
    let precondition = Precondition::At(current.revision);
    if gone {
        drop(old);
        return match commit(
            server,
            call,
            current.key.clone(),
            precondition,
            Change::Delete,
        )
        .await
        {
            Ok(_) => Ok(Attempt::Done(Answer::value(new))),
            Err(CommitError::Conflict { .. }) => Ok(Attempt::Again),
            Err(error) => Err(not_committed(error)),
        };
    }
    if is_same(&new, &old) {
        if server.store().is_shared() && !is_newest(server, current).await? {
            return Ok(Attempt::Again);
        }
        return Ok(Attempt::Done(Answer::stored(Arc::clone(current))));
    }
    let volatile = kind.strategy.is_volatile(&new, &old);
    let body = encode::encode_sparse(&new, kind, &verbatim);
    drop((new, old));
    let outcome = if volatile {
        server.store().renew_from(current, body)
    } else {
        commit(
            server,
            call,
            current.key.clone(),
            precondition,
            Change::Put(body),
        )
        .await
    };
    match outcome {
        Ok(object) => Ok(Attempt::Done(Answer {
            shown: Shown::Stored(object),
            ..Answer::value(Value::Null)
        })),
        Err(CommitError::Conflict { .. }) => Ok(Attempt::Again),
        Err(error) => Err(not_committed(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_passes_is_worth_another_try() {
        let table = [
            (CommitError::Busy, 429, Some(1)),
            (CommitError::TooLarge("etcd: so it is".into()), 413, None),
            (CommitError::Unavailable("no leader".into()), 503, Some(1)),
        ];
        for (error, code, retry_after) in table {
            let shown = error.to_string();
            let failure = not_committed(error);
            assert_eq!(failure.code.as_u16(), code, "{shown}");
            assert_eq!(failure.retry_after, retry_after, "{shown}");
        }
    }
}
