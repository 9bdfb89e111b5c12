//! The update verb, and the read-modify-write loop that every change to an existing object uses.

use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use super::{
    Answer, Call, managed,
    write::{self, Attempt, States},
};
use crate::{
    kind::SubresourceKind,
    object::{encode, meta, validate},
    request::{body::Read, query::WriteOptions},
    server::Server,
    status::Failure,
};

/// The part of an object that a write may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The main resource: everything except the status, if the kind has a status subresource.
    Main,
    /// Only the status.
    Status,
    /// Any field that the handler of a custom subresource changes.
    Own,
    /// Replicas, set through the scale subresource.
    Scale,
}

/// The kind of request that produced a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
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
}

impl Candidate {
    pub fn new(object: Value) -> Self {
        Self {
            object,
            tracked: false,
            warnings: Vec::new(),
        }
    }
}

/// Replaces an object, or its status, with a body whose kind has been checked.
pub(crate) async fn update(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    mut body: Read,
) -> Result<Answer, Failure> {
    let warnings = write::take_in(&mut body, &call.kind, options.field_validation)?;
    let mut object = body.object;
    if let Err(failure) =
        write::settle_name(call, &object).and_then(|()| write::settle_namespace(call, &mut object))
    {
        return Err(failure.with_warnings(warnings));
    }
    write::fill_in(&mut object, &call.kind);
    let part = match call.subresource.as_deref() {
        None => Part::Main,
        Some(name) => match call.kind.subresource(name).map(|found| &found.kind) {
            Some(SubresourceKind::Part(_) | SubresourceKind::PutPart(_)) => Part::Own,
            _ => Part::Status,
        },
    };
    if part == Part::Main
        && call.kind.create_on_update
        && server.store().get(&call.key(&call.name)).is_none()
        && write::condition(&object)?.is_none()
    {
        super::create::may_create(server, call)?;
        meta::remove(&mut object, "uid");
        return super::create::create(server, call, options, object.into()).await;
    }
    // An update with a resourceVersion is never retried, so its body need not be cloned.
    let conditional = write::condition(&object).is_ok_and(|condition| condition.is_some());
    let mut body = Some(object);
    let answer = change(server, call, options, part, Source::Put, |old| {
        let body = if conditional {
            body.take()
        } else {
            body.clone()
        };
        let Some(body) = body else {
            return Err(call.modified(&call.name));
        };
        let object = match part {
            Part::Own => own_part(call, options, &body, old)?,
            _ => body,
        };
        Ok(Candidate::new(object))
    })
    .await;
    match answer {
        Ok(mut answer) => {
            answer.warnings.splice(0..0, warnings);
            Ok(answer)
        }
        Err(failure) => Err(failure.with_warnings(warnings)),
    }
}

/// Calls the handler of a custom subresource to compute the new object from the request body.
pub(crate) fn own_part(
    call: &Call,
    options: &WriteOptions,
    body: &Value,
    old: &Value,
) -> Result<Value, Failure> {
    let part = call
        .subresource
        .as_deref()
        .and_then(|name| call.kind.subresource(name));
    let Some(SubresourceKind::Part(apply) | SubresourceKind::PutPart(apply)) =
        part.map(|part| &part.kind)
    else {
        return Err(Failure::unknown_path());
    };
    let mut object = apply(&call.context(options.dry_run), body, old)?;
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
    call: &Call,
    options: &WriteOptions,
    part: Part,
    source: Source,
    mut next: impl FnMut(&Value) -> Result<Candidate, Failure>,
) -> Result<Answer, Failure> {
    let key = call.key(&call.name);
    for _ in 0..write::ATTEMPTS {
        let Some(current) = server.store().get(&key) else {
            return Err(call.not_found(&call.name));
        };
        let old = encode::decode(&current, &call.kind);
        let mut candidate = next(&old)?;
        precondition(
            call,
            part,
            source,
            &candidate.object,
            &old,
            current.revision,
        )?;
        let warnings = match prepare(server, call, options, part, &mut candidate, &old) {
            Ok(warnings) => warnings,
            Err(failure) => return Err(failure.with_warnings(candidate.warnings)),
        };
        let states = States {
            old,
            new: candidate.object,
            verbatim: Vec::new(),
        };
        if let Attempt::Done(mut answer) =
            write::store(server, call, options, &current, states).await?
        {
            answer.warnings = candidate.warnings;
            answer.warnings.extend(warnings);
            return Ok(answer);
        }
    }
    Err(call.modified(&call.name))
}

/// Checks the candidate's resourceVersion and UID against the stored object.
pub(super) fn precondition(
    call: &Call,
    part: Part,
    source: Source,
    new: &Value,
    old: &Value,
    revision: evenkeel_store::Revision,
) -> Result<(), Failure> {
    let kind = &call.kind;
    match write::condition(new)? {
        Some(condition) if condition != revision => return Err(call.modified(&call.name)),
        None if !kind.unconditional_update && !matches!(part, Part::Scale | Part::Own) => {
            return Err(Failure::invalid(
                kind.group,
                kind.plural,
                &call.name,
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
    if source == Source::Put && !uid.is_empty() && uid != stored {
        let group = if kind.builtin || kind.group.is_empty() {
            String::new()
        } else {
            format!("{}/", kind.group)
        };
        let path = call.key(&call.name).path;
        return Err(Failure::conflict(
            kind.group,
            kind.plural,
            &call.name,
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
    call: &Call,
    options: &WriteOptions,
    part: Part,
    candidate: &mut Candidate,
    old: &Value,
) -> Result<Vec<String>, Failure> {
    let kind = &call.kind;
    let new = &mut candidate.object;
    keep_metadata(new, old);
    let mut warnings = Vec::from_iter(validate::dedup_owners(new));
    // The manager owns the fields that it sent and their defaults, but not those that the strategy sets below.
    match part {
        Part::Main if kind.has_status() => keep_field(new, old, "status"),
        Part::Status => {
            let kept = kind.builtin.then(|| kind.strategy.kept_by_status());
            status_alone(new, old, kept);
        }
        Part::Main | Part::Own | Part::Scale => {}
    }
    meta::drop_empty(new);
    match super::scale::replicas_of(kind).filter(|_| part == Part::Scale) {
        _ if candidate.tracked => {}
        Some(path) => managed::track_scale(call, options, path, old, new),
        None => managed::track(call, options, Some(old), new),
    }
    let context = call.context(options.dry_run);
    match part {
        Part::Main => kind.strategy.prepare_update(&context, new, old)?,
        Part::Status => kind.strategy.prepare_status(&context, new, old),
        Part::Own | Part::Scale => {}
    }
    write::complete(new, kind);
    write::admit(server, call, "update", Some(old), Some(new))?;
    write::check(call, new, Some(old))?;
    if kind.generation && part != Part::Status && kind.strategy.bumps_generation(new, old) {
        let generation = generation(old) + 1;
        meta::set(new, "generation", generation);
    }
    // A write to the scale updates the parent object, so that object's warnings apply.
    if matches!(part, Part::Main | Part::Scale) {
        warnings.extend(write::warnings(server, call, new, Some(old)));
    }
    meta::drop_empty(new);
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
fn status_alone(new: &mut Value, old: &Value, kept: Option<&[&str]>) {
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
    let mut pass = |name: &str| match sent.and_then(|sent| sent.get(name)) {
        Some(value) => meta::set(new, name, value.clone()),
        None => meta::remove(new, name),
    };
    pass("managedFields");
    if sent.is_some_and(|sent| {
        sent.get("uid")
            .and_then(Value::as_str)
            .is_some_and(|uid| !uid.is_empty())
    }) {
        pass("uid");
    }
    let Some(kept) = kept else {
        return;
    };
    for field in ["annotations", "labels", "finalizers", "ownerReferences"] {
        if !kept.contains(&field) {
            pass(field);
        }
    }
}
