//! The create verb.

use evenkeel_store::{Change, CommitError, Precondition};
use http::StatusCode;
use serde_json::Value;

use super::{Answer, Call, managed, write};
use crate::{
    clock,
    object::{encode, meta, names, validate},
    request::{body::Read, query::WriteOptions},
    server::Server,
    status::Failure,
};

/// The maximum number of names that are tried for `generateName`.
const GENERATED: usize = 8;

/// Creates an object from a body whose kind has been checked.
pub(crate) async fn create(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    mut body: Read,
) -> Result<Answer, Failure> {
    let mut warnings = write::take_in(&mut body, &call.kind, options.field_validation)?;
    let mut object = body.object;
    write::settle_namespace(call, &mut object)?;
    if write::condition(&object)?.is_some() {
        return Err(Failure::bare_internal(
            "resourceVersion should not be set on objects to be created",
        ));
    }
    warnings.extend(validate::dedup_owners(&mut object));
    let generated =
        meta::name(&object).is_empty() && !meta::text(&object, "generateName").is_empty();
    let created = if generated {
        under_new_name(server, call, options, &object).await
    } else {
        insert(server, call, options, object, false).await
    };
    match created {
        Err(failure) => Err(failure.with_warnings(warnings)),
        Ok(mut answer) => {
            answer.warnings.splice(0..0, warnings);
            Ok(answer)
        }
    }
}

/// Creates an object with a name from its `generateName`, retrying if that name is taken.
async fn under_new_name(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    object: &Value,
) -> Result<Answer, Failure> {
    for attempt in 1.. {
        let mut candidate = object.clone();
        let name = format!("{}{}", meta::text(object, "generateName"), names::suffix());
        meta::set(&mut candidate, "name", name);
        match insert(server, call, options, candidate, false).await {
            Err(failure) if attempt < GENERATED && failure.reason == "AlreadyExists" => {}
            outcome => return outcome,
        }
    }
    unreachable!("the last attempt returns")
}

/// Creates a named object. `tracked` means that server-side apply has already set its managedFields.
pub(crate) async fn insert(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    mut object: Value,
    tracked: bool,
) -> Result<Answer, Failure> {
    let kind = &call.kind;
    let name = meta::name(&object).to_owned();
    write::check_namespace(server, call, &name)?;
    let mut context = call.context(options.dry_run);
    context.labelled = if tracked {
        managed::has_labels(&object)
    } else {
        object["metadata"]["labels"]
            .as_object()
            .is_some_and(|labels| !labels.is_empty())
    };
    if tracked {
        write::fill_in_applied(&mut object, kind);
    } else {
        write::fill_in(&mut object, kind);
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
        meta::remove(&mut object, field);
    }
    // The manager owns the fields that it sent and their defaults, but not those that the server sets below.
    if !tracked {
        meta::drop_empty(&mut object);
        managed::track(call, options, None, &mut object);
    }
    meta::set(&mut object, "uid", uuid::Uuid::new_v4().to_string());
    meta::set(&mut object, "creationTimestamp", clock::seconds(call.now));
    if kind.generation {
        meta::set(&mut object, "generation", 1);
    }
    kind.strategy.prepare_create(&context, &mut object)?;
    write::complete(&mut object, kind);
    write::admit(server, call, "create", None, Some(&mut object))?;
    write::check(call, &object, None)?;
    let warnings = write::warnings(server, call, &object, None);
    meta::drop_empty(&mut object);
    let key = call.key(&name);
    if options.dry_run {
        if let Some(current) = server.store().get(&key) {
            return Err(exists(call, &name, write::is_terminating(&current)));
        }
        return Ok(Answer {
            code: StatusCode::CREATED,
            warnings,
            ..Answer::value(object)
        });
    }
    let change = Change::Put(encode::encode(&object, kind));
    drop(object);
    match write::commit(server, call, key, Precondition::Absent, change).await {
        Ok(object) => Ok(Answer {
            code: StatusCode::CREATED,
            warnings,
            ..Answer::stored(object)
        }),
        Err(CommitError::Conflict { current, .. }) => Err(exists(
            call,
            &name,
            current.is_some_and(|current| write::is_terminating(&current)),
        )),
        Err(error) => Err(write::not_committed(error)),
    }
}

/// Authorizes the create that an update or apply of a missing object implies.
pub(crate) fn may_create(server: &Server, call: &Call) -> Result<(), Failure> {
    if !call.restricted {
        return Ok(());
    }
    let mut attributes = call.attributes.clone();
    "create".clone_into(&mut attributes.verb);
    server.authorize(&call.user, &attributes)
}

fn exists(call: &Call, name: &str, terminating: bool) -> Failure {
    let mut failure = Failure::already_exists(call.kind.group, call.kind.plural, name);
    if terminating {
        failure.message.insert_str(0, "object is being deleted: ");
    }
    failure
}
