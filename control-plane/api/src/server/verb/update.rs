//! The update verb, and the read-modify-write loop that every change to an existing object uses.

use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use super::{
    ObjectResponse, ResourceRequest, admission,
    fast_path::{self, SkippedFields},
    managed,
    write::{self, AttemptResult, ObjectUpdate},
};
use crate::{
    authorship::Sent,
    kind::SubresourceKind,
    object::{encode, meta, validate},
    request::{body::DecodedBody, query::WriteOptions},
    server::Server,
    status::StatusError,
};

/// The part of an object that a write may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteTarget {
    /// The main resource: everything except the status, if the kind has a status subresource.
    Main,
    /// Only the status.
    Status,
    /// Any field that the handler of a custom subresource changes.
    Custom,
    /// Replicas, set through the scale subresource.
    Scale,
}

/// The kind of request that produced a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpdateSource {
    /// A whole object from the client.
    Put,
    /// A patch of the stored object.
    Patch,
}

/// A candidate for the next state of an object.
pub(crate) struct Candidate {
    pub object: Value,
    /// Whether server-side apply has already set the object's managedFields.
    pub tracked: bool,
    pub warnings: Vec<String>,
    pub sent: Sent,
}

impl Candidate {
    pub(crate) fn new(object: Value) -> Self {
        Self {
            object,
            tracked: false,
            warnings: Vec::new(),
            sent: Sent::default(),
        }
    }
}

/// Replaces an object, or its status, with a body whose kind has been checked.
pub(crate) async fn update(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    mut body: DecodedBody,
) -> Result<ObjectResponse, StatusError> {
    let warnings =
        write::prune_and_check_fields(&mut body, &request.kind, options.field_validation)?;
    let mut object = body.object;
    if let Err(status_error) = write::check_body_name(request, &object)
        .and_then(|()| write::set_namespace_from_url(request, &mut object))
    {
        return Err(status_error.with_warnings(warnings));
    }
    // A body with a UID was read from this server, with its defaults.
    let sent = write::sent(server, request, &object, || {
        if meta::uid(&object).is_empty() {
            object.clone()
        } else {
            Value::Null
        }
    });
    write::set_defaults(&mut object, &request.kind);
    let part = match request.subresource.as_deref() {
        None => WriteTarget::Main,
        Some(name) => match request.kind.subresource(name).map(|found| &found.kind) {
            Some(SubresourceKind::Part(_) | SubresourceKind::PutPart(_)) => WriteTarget::Custom,
            _ => WriteTarget::Status,
        },
    };
    if part == WriteTarget::Main
        && request.kind.create_on_update
        && server.store().get(&request.key(&request.name)).is_none()
        && write::expected_revision(&object)?.is_none()
    {
        super::create::authorize_create(server, request)?;
        let mut object = sent.object.unwrap_or(object);
        meta::remove(&mut object, "uid");
        return super::create::create(server, request, options, object.into()).await;
    }
    // An update with a resourceVersion is never retried, so its body need not be cloned.
    let conditional = write::expected_revision(&object).is_ok_and(|condition| condition.is_some());
    let mut body = Some(object);
    let response = change(server, request, options, part, UpdateSource::Put, |old| {
        let body = if conditional {
            body.take()
        } else {
            body.clone()
        };
        let Some(body) = body else {
            return Err(request.conflict_error(&request.name));
        };
        let object = match part {
            WriteTarget::Custom => apply_custom_subresource(request, options, &body, old)?,
            _ => body,
        };
        Ok(Candidate {
            sent: sent.clone(),
            ..Candidate::new(object)
        })
    })
    .await;
    match response {
        Ok(mut response) => {
            response.warnings.splice(0..0, warnings);
            Ok(response)
        }
        Err(status_error) => Err(status_error.with_warnings(warnings)),
    }
}

/// Replaces the status of an object that has this resourceVersion. `status` is called once for each attempt.
pub(crate) async fn replace_status(
    server: &Server,
    request: &ResourceRequest,
    resource_version: &str,
    status: &(dyn Fn() -> Value + Sync),
) -> Result<ObjectResponse, StatusError> {
    let (kind, options) = (&request.kind, &WriteOptions::default());
    let next = |old: &Value| {
        let fields = old.as_object().into_iter().flatten();
        let kept = fields.filter(|(name, _)| *name != "status");
        let mut object: Value = kept
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        object["status"] = status();
        meta::set(&mut object, "resourceVersion", resource_version);
        // The status of any other kind comes from the type that defines its fields.
        if kind.builtin || kind.custom {
            write::prune_unknown_fields(&mut object, kind)
                .map_err(|mismatch| write::decode_error(kind, &mismatch.to_string()))?;
            write::set_defaults(&mut object, kind);
        }
        Ok(Candidate::new(object))
    };
    let (part, skipped) = (WriteTarget::Status, SkippedFields::beside_status(kind));
    match fast_path::change(server, request, options, part, skipped, next).await {
        Some(changed) => changed,
        None => change(server, request, options, part, UpdateSource::Put, next).await,
    }
}

/// Calls the handler of a custom subresource to compute the new object from the request body.
pub(crate) fn apply_custom_subresource(
    request: &ResourceRequest,
    options: &WriteOptions,
    body: &Value,
    old: &Value,
) -> Result<Value, StatusError> {
    let part = request
        .subresource
        .as_deref()
        .and_then(|name| request.kind.subresource(name));
    let Some(SubresourceKind::Part(apply) | SubresourceKind::PutPart(apply)) =
        part.map(|part| &part.kind)
    else {
        return Err(StatusError::unknown_path());
    };
    let mut object = apply(&request.context(options.dry_run), body, old)?;
    meta::set(
        &mut object,
        "resourceVersion",
        meta::resource_version(body).to_owned(),
    );
    Ok(object)
}

/// Updates an existing object. `next` computes a candidate from the stored object, and is called again after a write conflict.
pub(crate) async fn change(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    part: WriteTarget,
    source: UpdateSource,
    mut next: impl FnMut(&Value) -> Result<Candidate, StatusError>,
) -> Result<ObjectResponse, StatusError> {
    let key = request.key(&request.name);
    for _ in 0..write::MAX_ATTEMPTS {
        let Some(current) = server.store().get(&key) else {
            return Err(request.not_found(&request.name));
        };
        let old = encode::decode(&current, &request.kind);
        let mut candidate = next(&old)?;
        check_preconditions(
            request,
            part,
            source,
            &candidate.object,
            &old,
            current.revision,
        )?;
        let warnings = match prepare(server, request, options, part, &mut candidate, &old) {
            Ok(warnings) => warnings,
            Err(status_error) => return Err(status_error.with_warnings(candidate.warnings)),
        };
        let states = ObjectUpdate {
            old,
            new: candidate.object,
            verbatim: Vec::new(),
            sent: candidate.sent,
        };
        if let AttemptResult::Done(mut response) =
            write::store(server, request, options, &current, states).await?
        {
            response.warnings = candidate.warnings;
            response.warnings.extend(warnings);
            return Ok(response);
        }
    }
    Err(request.conflict_error(&request.name))
}

/// Checks the candidate's resourceVersion and UID against the stored object.
pub(super) fn check_preconditions(
    request: &ResourceRequest,
    part: WriteTarget,
    source: UpdateSource,
    new: &Value,
    old: &Value,
    revision: evenkeel_store::Revision,
) -> Result<(), StatusError> {
    let kind = &request.kind;
    match write::expected_revision(new)? {
        Some(condition) if condition != revision => {
            return Err(request.conflict_error(&request.name));
        }
        None if !kind.unconditional_update
            && !matches!(part, WriteTarget::Scale | WriteTarget::Custom) =>
        {
            return Err(StatusError::invalid(
                kind.group,
                kind.plural,
                &request.name,
                &[FieldError::invalid(
                    "metadata.resourceVersion",
                    &json!(0),
                    "must be specified for an update",
                )],
            ));
        }
        _ => {}
    }
    let (uid, stored) = (meta::uid(new), meta::uid(old));
    if source == UpdateSource::Put && !uid.is_empty() && uid != stored {
        let group = if kind.builtin || kind.group.is_empty() {
            String::new()
        } else {
            format!("{}/", kind.group)
        };
        let path = request.key(&request.name).path;
        return Err(StatusError::conflict(
            kind.group,
            kind.plural,
            &request.name,
            &format!(
                "StorageError: invalid object, Code: 4, Key: /registry/{group}{}/{path}, ResourceVersion: 0, AdditionalErrorMsg: Precondition failed: UID in precondition: {uid}, UID in object meta: {stored}",
                kind.plural
            ),
        ));
    }
    Ok(())
}

/// Prepares a candidate for storage: resets the fields that may not change, then runs admission and validation.
pub(super) fn prepare(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    part: WriteTarget,
    candidate: &mut Candidate,
    old: &Value,
) -> Result<Vec<String>, StatusError> {
    let kind = &request.kind;
    let new = &mut candidate.object;
    keep_metadata(new, old);
    let replicas = super::scale::replicas_pointer(kind).filter(|_| part == WriteTarget::Scale);
    if let Some(path) = replicas {
        candidate.sent.named = json!([{"op": "replace", "path": path}]);
    }
    let mut warnings = Vec::from_iter(validate::dedup_owners(new));
    // The manager owns the fields that it sent and their defaults, but not those that the strategy sets below.
    match part {
        WriteTarget::Main if kind.has_status() => keep_field(new, old, "status"),
        WriteTarget::Status => {
            let kept = kind.builtin.then(|| kind.strategy.kept_by_status());
            reset_all_but_status(new, old, kept);
        }
        WriteTarget::Main | WriteTarget::Custom | WriteTarget::Scale => {}
    }
    meta::drop_empty(new);
    match replicas {
        _ if candidate.tracked => {}
        Some(path) => managed::track_scale(request, options, path, old, new),
        None => managed::track(request, options, Some(old), new),
    }
    let context = request.context(options.dry_run);
    match part {
        WriteTarget::Main => kind.strategy.prepare_update(&context, new, old)?,
        WriteTarget::Status => kind.strategy.prepare_status(&context, new, old),
        WriteTarget::Custom | WriteTarget::Scale => {}
    }
    write::complete(new, kind);
    admission::admit(server, request, "update", Some(old), Some(new))?;
    admission::check(request, new, Some(old))?;
    if kind.generation && part != WriteTarget::Status && kind.strategy.bumps_generation(new, old) {
        let generation = generation(old) + 1;
        meta::set(new, "generation", generation);
    }
    // A write to the scale updates the parent object, so that object's warnings apply.
    if matches!(part, WriteTarget::Main | WriteTarget::Scale) {
        warnings.extend(admission::warnings(
            server,
            request,
            new,
            Some(old),
            options.dry_run,
        ));
    }
    meta::drop_empty(new);
    warnings.extend(admission::review(server, request, options, new, Some(old))?);
    Ok(warnings)
}

pub(crate) fn generation(object: &Value) -> i64 {
    meta::metadata(object)
        .and_then(|metadata| metadata.get("generation"))
        .and_then(Value::as_i64)
        .unwrap_or_default()
}

/// Restores the metadata fields that the server owns, whatever the client sent.
fn keep_metadata(new: &mut Value, old: &Value) {
    for field in ["creationTimestamp", "generation", "resourceVersion"] {
        meta::copy(new, old, field);
    }
    if meta::uid(new).is_empty() {
        meta::copy(new, old, "uid");
    }
    if meta::is_terminating(old) {
        meta::copy(new, old, "deletionTimestamp");
        meta::copy(new, old, "deletionGracePeriodSeconds");
    }
}

fn keep_field(new: &mut Value, old: &Value, field: &str) {
    let Some(fields) = new.as_object_mut() else {
        return;
    };
    match old.get(field) {
        Some(value) => fields.insert(field.to_owned(), value.clone()),
        None => fields.remove(field),
    };
}

/// Keeps the candidate's status and resets all else to the old object. For built-in kinds `kept` is `Some`: the client may
/// then also change labels, annotations, finalizers and owner references, except those that `kept` lists.
fn reset_all_but_status(new: &mut Value, old: &Value, kept: Option<&[&str]>) {
    let (Some(fields), Some(before)) = (new.as_object_mut(), old.as_object()) else {
        return;
    };
    fields.retain(|name, _| name == "status" || before.contains_key(name));
    let mut sent = None;
    for (name, value) in before {
        // These fields are almost always unchanged, and comparing is cheaper than copying.
        if name != "status" && fields.get(name) != Some(value) {
            let replaced = fields.insert(name.clone(), value.clone());
            if name == "metadata" {
                sent = Some(replaced.unwrap_or_default());
            }
        }
    }
    if fields.get("status").is_some_and(Value::is_null) {
        fields.remove("status");
    }
    let Some(sent) = sent else {
        return;
    };
    let sent = sent.as_object();
    let mut take_from_request = |name: &str| match sent.and_then(|sent| sent.get(name)) {
        Some(value) => meta::set(new, name, value.clone()),
        None => meta::remove(new, name),
    };
    take_from_request("managedFields");
    if sent.is_some_and(|sent| {
        sent.get("uid")
            .and_then(Value::as_str)
            .is_some_and(|uid| !uid.is_empty())
    }) {
        take_from_request("uid");
    }
    let Some(kept) = kept else {
        return;
    };
    for field in ["annotations", "labels", "finalizers", "ownerReferences"] {
        if !kept.contains(&field) {
            take_from_request(field);
        }
    }
}
