//! The create verb.

use std::sync::Arc;

use evenkeel_shared::json::parse::Path;
use evenkeel_store::{Body, Change, CommitError, Object, Precondition, Write};
use http::StatusCode;
use serde_json::{Value, value::RawValue};

use super::{ObjectResponse, ResourceRequest, admission, managed, write};
use crate::{
    authorship::{self, Sent},
    clock,
    kind::Kind,
    object::{encode, meta, names, validate},
    request::{body::DecodedBody, query::WriteOptions},
    server::Server,
    status::StatusError,
};

/// The maximum number of names that are tried for `generateName`.
const MAX_NAME_ATTEMPTS: usize = 8;

/// Creates an object from a body whose kind has been checked.
pub(crate) async fn create(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    mut body: DecodedBody,
) -> Result<ObjectResponse, StatusError> {
    let mut warnings =
        write::prune_and_check_fields(&mut body, &request.kind, options.field_validation)?;
    let mut object = body.object;
    write::set_namespace_from_url(request, &mut object)?;
    if write::expected_revision(&object)?.is_some() {
        return Err(StatusError::bare_internal(
            "resourceVersion should not be set on objects to be created",
        ));
    }
    warnings.extend(validate::dedup_owners(&mut object));
    let generated =
        meta::name(&object).is_empty() && !meta::text(&object, "generateName").is_empty();
    let created = if generated {
        create_with_generated_name(server, request, options, &object).await
    } else {
        insert(server, request, options, object, None).await
    };
    match created {
        Err(status_error) => Err(status_error.with_warnings(warnings)),
        Ok(mut response) => {
            response.warnings.splice(0..0, warnings);
            Ok(response)
        }
    }
}

/// Creates an object with a name from its `generateName`, retrying if that name is taken.
async fn create_with_generated_name(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    object: &Value,
) -> Result<ObjectResponse, StatusError> {
    for attempt in 1.. {
        let mut candidate = object.clone();
        let name = names::generate(meta::text(object, "generateName"));
        meta::set(&mut candidate, "name", name);
        match insert(server, request, options, candidate, None).await {
            Err(status_error)
                if attempt < MAX_NAME_ATTEMPTS && status_error.reason == "AlreadyExists" => {}
            outcome => return outcome,
        }
    }
    unreachable!("the last attempt returns")
}

/// Creates a named object. `applied` is given if server-side apply has already set its managedFields and its defaults.
pub(crate) async fn insert(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    mut object: Value,
    applied: Option<Sent>,
) -> Result<ObjectResponse, StatusError> {
    let kind = &request.kind;
    let name = meta::name(&object).to_owned();
    // The dry run of the loopback client may assume a namespace that is yet to be created.
    if request.is_external || !options.dry_run {
        write::check_namespace(server, request, &name)?;
    }
    let (sent, warnings) = prepare(server, request, options, &mut object, applied)?;
    let key = request.key(&name);
    if options.dry_run {
        if let Some(current) = server.store().get(&key) {
            return Err(already_exists_error(
                request,
                &name,
                write::is_terminating(&current),
            ));
        }
        return Ok(ObjectResponse {
            code: StatusCode::CREATED,
            warnings,
            ..ObjectResponse::value(object)
        });
    }
    let change = Change::Put(encode::encode_sparse(&object, kind, &[]));
    let is_recorded = request.is_external && sent.object.is_some();
    let record = is_recorded
        .then(|| {
            let by = (&sent, Some(&*request.user));
            authorship::update(server, (kind, &key), by, None, &object, false)
        })
        .flatten();
    drop((object, sent));
    let write = Write {
        key,
        precondition: Precondition::Absent,
        change,
    };
    Ok(ObjectResponse {
        code: StatusCode::CREATED,
        warnings,
        ..ObjectResponse::stored(commit(server, request, write, record).await?)
    })
}

/// Prepares a new object for storage: defaults, field management, admission and validation. Returns what was sent, and the warnings.
pub(crate) fn prepare(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    object: &mut Value,
    applied: Option<Sent>,
) -> Result<(Sent, Vec<String>), StatusError> {
    let kind = &request.kind;
    let tracked = applied.is_some();
    let sent = applied.unwrap_or_else(|| write::sent(server, request, object, Value::default));
    let mut context = request.context(options.dry_run);
    context.labelled = if tracked {
        managed::has_labels(object)
    } else {
        object["metadata"]["labels"]
            .as_object()
            .is_some_and(|labels| !labels.is_empty())
    };
    if tracked {
        write::set_defaults_after_apply(object, kind);
    } else {
        write::set_defaults(object, kind);
    }
    if kind.has_status()
        && let Some(fields) = object.as_object_mut()
    {
        fields.remove("status");
    }
    for field in [
        "resourceVersion",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "selfLink",
    ] {
        meta::remove(object, field);
    }
    // The manager owns the fields that it sent and their defaults, but not those that the server sets below.
    if !tracked {
        meta::drop_empty(object);
        managed::track(request, options, None, object);
    }
    meta::set(object, "uid", uuid::Uuid::new_v4().to_string());
    meta::set(
        object,
        "creationTimestamp",
        clock::format_rfc3339(request.now),
    );
    if kind.generation {
        meta::set(object, "generation", 1);
    }
    kind.strategy.prepare_create(&context, object)?;
    write::complete(object, kind);
    admission::admit(server, request, "create", None, Some(object))?;
    admission::check(request, object, None)?;
    let mut warnings = admission::warnings(server, request, object, None, options.dry_run);
    meta::drop_empty(object);
    warnings.extend(admission::review(server, request, options, object, None)?);
    Ok((sent, warnings))
}

/// Encodes a prepared object, with `unchecked` in place of the value at its path.
pub(crate) fn encode_with_unchecked(
    object: &mut Value,
    kind: &Kind,
    unchecked: Option<(Path, Box<RawValue>)>,
) -> Body {
    let verbatim = unchecked.map(|(path, json)| {
        let field = (path.iter()).fold(&mut *object, |parent, name| &mut parent[name]);
        *field = Value::String(Box::<str>::from(json).into());
        path
    });
    encode::encode_sparse(object, kind, verbatim.as_slice())
}

/// Commits the write of a new object, together with that of its authorship.
pub(crate) async fn commit(
    server: &Server,
    request: &ResourceRequest,
    write: Write,
    record: Option<Write>,
) -> Result<Arc<Object>, StatusError> {
    let key = write.key.clone();
    let committed = write::commit_with_record(server, request, write, record).await;
    committed.map_err(|error| match error {
        CommitError::Conflict { current, .. } => already_exists_error(
            request,
            key.name(),
            current.is_some_and(|current| write::is_terminating(&current)),
        ),
        error => write::commit_error(error),
    })
}

/// Authorizes the create that an update or apply of a missing object implies.
pub(crate) fn authorize_create(
    server: &Server,
    request: &ResourceRequest,
) -> Result<(), StatusError> {
    if !request.is_external {
        return Ok(());
    }
    let mut attributes = request.attributes.clone();
    "create".clone_into(&mut attributes.verb);
    server.authorize(&request.user, &attributes)
}

fn already_exists_error(request: &ResourceRequest, name: &str, terminating: bool) -> StatusError {
    let mut status_error =
        StatusError::already_exists(request.kind.group, request.kind.plural, name);
    if terminating {
        status_error
            .message
            .insert_str(0, "object is being deleted: ");
    }
    status_error
}
