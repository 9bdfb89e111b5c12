//! The patch verb: JSON patch, merge patch, strategic merge patch and server-side apply.

use std::cell::Cell;

use evenkeel_shared::field::FieldError;
use http::StatusCode;
use serde_json::{Value, json};

use super::{
    Answer, Call, create, fast_path,
    fast_path::Aside,
    managed, scale, update,
    update::{Candidate, Part, Source},
    write,
};
use crate::{
    builtin::Mismatch,
    kind::{Kind, SubresourceKind},
    object::{meta, typed::type_name},
    patch,
    request::{
        body,
        body::Media,
        query::{FieldValidation, WriteOptions},
    },
    schema::TypeRef,
    server::Server,
    status::Failure,
};

/// Fails with 415 unless the kind supports this patch type.
pub(crate) fn supports(call: &Call, media: Media) -> Result<(), Failure> {
    match media {
        Media::JsonPatch | Media::MergePatch | Media::ApplyYaml => Ok(()),
        Media::StrategicMergePatch if call.kind.builtin => Ok(()),
        _ if call.kind.builtin => Err(Failure::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "UnsupportedMediaType",
            "415: Unsupported Media Type",
        )
        .with_details(json!({}))),
        _ => Err(Failure::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "UnsupportedMediaType",
            "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml",
        )),
    }
}

/// The placeholder for the content of a confidential kind in error messages.
const REDACTED: &str = "[redacted]";

/// A parsed patch, which can be applied again after a write conflict.
enum Reading<'a> {
    Json(&'a [u8]),
    /// The raw patch and its parsed form. The first attempt consumes the parsed form; a retry, which is rare, parses again.
    Merge(&'a [u8], Option<Value>),
    Strategic(Value),
}

impl<'a> Reading<'a> {
    fn parse(media: Media, text: &'a [u8]) -> Result<Self, Failure> {
        Ok(match media {
            Media::JsonPatch => Self::Json(text),
            Media::StrategicMergePatch => Self::Strategic(patch::strategic::parse(text)?),
            _ => Self::Merge(text, Some(patch::merge::parse(text)?)),
        })
    }

    fn apply(&mut self, type_: &TypeRef, old: &Value) -> Result<Value, Failure> {
        Ok(match self {
            Self::Json(text) => patch::json::apply(old, text)?,
            Self::Merge(text, read) => {
                let patch = match read.take() {
                    Some(patch) => patch,
                    None => patch::merge::parse(text)?,
                };
                patch::merge::apply(old, patch)
            }
            Self::Strategic(patch) => {
                let mut object = patch::strategic::apply(type_, old, patch)?;
                // The result keeps the object's type, whatever the patch sets.
                for field in ["apiVersion", "kind"] {
                    object[field] = old[field].clone();
                }
                object
            }
        })
    }

    /// Returns the error for a patch whose result does not decode. It quotes a strategic merge patch itself, and otherwise the
    /// result. For a confidential kind it quotes neither, because a user who may patch an object may not be allowed to read it.
    fn refused(&self, kind: &Kind, mismatch: &Mismatch, outcome: &Value) -> Failure {
        let shown = match self {
            Self::Strategic(patch) => patch,
            Self::Json(_) | Self::Merge(..) => outcome,
        };
        let shown = if kind.confidential {
            REDACTED.to_owned()
        } else {
            shown.to_string()
        };
        Failure::invalid(
            "",
            "",
            "",
            &[FieldError::invalid(
                "patch",
                &shown.into(),
                &mismatch.to_string(),
            )],
        )
    }
}

/// Patches an object, its status, or its scale.
pub(crate) async fn patch(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    media: Media,
    text: &[u8],
) -> Result<Answer, Failure> {
    if media == Media::ApplyYaml {
        return apply(server, call, options, text).await;
    }
    if media == Media::MergePatch
        && let Some(answer) = merge_sparse(server, call, options, text).await
    {
        return answer;
    }
    let mut reading = Reading::parse(media, text)?;
    let said = match options.field_validation {
        FieldValidation::Ignore => Vec::new(),
        _ => patch::complaints(media == Media::JsonPatch, text),
    };
    let type_ = call.kind.merge_schema();
    let part = match call.subresource.as_deref() {
        None => Part::Main,
        Some(name) => match call.kind.subresource(name).map(|found| &found.kind) {
            Some(SubresourceKind::Scale { .. }) => {
                let mut warnings = Vec::new();
                let answer = scale::change(server, call, options, |shown| {
                    let mut wanted = reading.apply(&TypeRef::untyped(), shown)?;
                    warnings = fits_scale(options, &reading, &mut wanted, &said)?;
                    Ok(wanted)
                })
                .await?;
                let told = warnings.into_iter().chain(answer.warnings).collect();
                return Ok(Answer {
                    warnings: told,
                    ..answer
                });
            }
            Some(SubresourceKind::Part(_)) => Part::Own,
            _ => Part::Status,
        },
    };
    update::change(server, call, options, part, Source::Patch, |old| {
        let mut object = reading.apply(&type_, old)?;
        let refused = |mismatch: &_, object: &_| reading.refused(&call.kind, mismatch, object);
        let warnings = settle(call, options, &mut object, &said, &refused)?;
        write::fill_in(&mut object, &call.kind);
        if part == Part::Own {
            object = update::own_part(call, options, &object, old)?;
        }
        Ok(Candidate {
            object,
            tracked: false,
            warnings,
        })
    })
    .await
}

/// Tries a merge patch on the [fast path](fast_path). Returns `None` if it needs the slow path.
async fn merge_sparse(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    text: &[u8],
) -> Option<Result<Answer, Failure>> {
    let kind = &call.kind;
    let (part, independent) = match call.subresource.as_deref() {
        None => (Part::Main, &[][..]),
        Some(name) => match kind.subresource(name)?.kind {
            SubresourceKind::Status => (Part::Status, kind.strategy.independent_fields()),
            _ => return None,
        },
    };
    let (read, aside) = fast_path::merge_patch(text, independent)?;
    fast_path::change(server, call, options, part, aside, |old| {
        let mut object = patch::merge::apply(old, read);
        let warnings = settle(call, options, &mut object, &[], &|mismatch, _| {
            write::cannot_handle(kind, &mismatch.to_string())
        })?;
        write::fill_in(&mut object, kind);
        Ok(Candidate {
            object,
            tracked: false,
            warnings,
        })
    })
    .await
}

/// Checks that the result of a patch is still a valid Scale.
fn fits_scale(
    options: &WriteOptions,
    reading: &Reading<'_>,
    wanted: &mut Value,
    said: &[String],
) -> Result<Vec<String>, Failure> {
    let kind = scale::kind();
    let outcome = wanted.clone();
    let unknown = write::drop_unknown(wanted, kind)
        .map_err(|mismatch| reading.refused(kind, &mismatch, &outcome))?;
    let unknown = unknown.iter().map(|path| body::unknown_field(path));
    let complaints = said.iter().cloned().chain(unknown).collect::<Vec<_>>();
    write::judge(&complaints, options.field_validation, |why| {
        reading.refused(kind, &Mismatch::new(why.to_owned()), &outcome)
    })
}

/// Checks that a patched object still has its type, name and namespace, and returns the warnings. `patch_errors` are the strict
/// decoding errors of the patch itself. `decode_error` builds the error for a result that does not decode.
fn settle(
    call: &Call,
    options: &WriteOptions,
    object: &mut Value,
    said: &[String],
    refused: &dyn Fn(&Mismatch, &Value) -> Failure,
) -> Result<Vec<String>, Failure> {
    let kind = &call.kind;
    // An object of a built-in kind may omit apiVersion and kind.
    if kind.builtin && object.is_object() {
        for (field, value) in [
            ("apiVersion", kind.api_version()),
            ("kind", kind.kind.to_owned()),
        ] {
            if object[field].as_str().unwrap_or_default().is_empty() {
                object[field] = value.into();
            }
        }
    }
    let text = |field: &str| {
        object
            .get(field)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    if text("apiVersion") != kind.api_version() && !kind.builtin {
        let expected = kind.api_version();
        let error = FieldError::invalid(
            "apiVersion",
            &text("apiVersion").into(),
            &format!("must be {expected}"),
        );
        let mut failure = Failure::invalid(kind.group, kind.kind, &call.name, &[error]);
        failure.warnings = body::without_schema(object).into();
        return Err(failure);
    }
    if text("apiVersion") != kind.api_version() {
        return Err(Failure::bad_request(format!(
            "the API version in the data ({}) does not match the expected API version ({})",
            text("apiVersion"),
            kind.api_version()
        )));
    }
    if text("kind") != kind.kind {
        return Err(body::wrong_kind(object, text("kind"), kind));
    }
    let outcome = (options.field_validation == FieldValidation::Strict).then(|| object.clone());
    let complaints = match write::drop_unknown(object, kind) {
        Ok(unknown) => {
            let unknown = unknown.iter().map(|path| body::unknown_field(path));
            said.iter().cloned().chain(unknown).collect::<Vec<_>>()
        }
        Err(mismatch) => return Err(refused(&mismatch, object)),
    };
    let warnings = write::judge(&complaints, options.field_validation, |why| {
        let outcome = outcome.as_ref().unwrap_or(&Value::Null);
        refused(&Mismatch::new(why.to_owned()), outcome)
    })?;
    write::settle_name(call, object)?;
    write::settle_namespace(call, object)?;
    Ok(warnings)
}

/// Handles a server-side apply.
async fn apply(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    text: &[u8],
) -> Result<Answer, Failure> {
    let part = match call.subresource.as_deref() {
        None => Part::Main,
        Some(name) => match call.kind.subresource(name).map(|found| &found.kind) {
            Some(SubresourceKind::Status) => Part::Status,
            Some(SubresourceKind::Scale { .. }) => {
                return scale::apply(server, call, options, text).await;
            }
            _ => return Err(Failure::unknown_path()),
        },
    };
    let (config, repeated) = configuration(call, text)?;
    let repeated = judge_repeated(options, repeated)?;
    // The apply itself rejects fields that the schema lacks. Any further pruning is silent.
    let options = &WriteOptions {
        field_validation: FieldValidation::Ignore,
        ..options.clone()
    };
    for _ in 0..write::ATTEMPTS {
        if part == Part::Main && server.store().get(&call.key(&call.name)).is_none() {
            create::may_create(server, call)?;
            let uid = meta::uid(&config).to_owned();
            if !uid.is_empty() {
                return Err(Failure::conflict(
                    call.kind.group,
                    call.kind.plural,
                    &call.name,
                    &format!(
                        "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
                    ),
                ));
            }
            let Candidate {
                object, warnings, ..
            } = applied(call, options, None, &config)?;
            match create::insert(server, call, options, object, true).await {
                Err(failure) if failure.reason == "AlreadyExists" => continue,
                Err(failure) => return Err(failure.with_warnings(warnings)),
                Ok(mut answer) => {
                    answer
                        .warnings
                        .splice(0..0, repeated.into_iter().chain(warnings));
                    return Ok(answer);
                }
            }
        }
        let next = |old: &Value| applied(call, options, Some(old), &config);
        let changed =
            match fast_path::change(server, call, options, part, Aside::default(), next).await {
                Some(changed) => changed,
                None => update::change(server, call, options, part, Source::Patch, next).await,
            };
        match changed {
            // The object was deleted concurrently, so the next attempt creates it.
            Err(failure) if part == Part::Main && failure.reason == "NotFound" => {}
            Err(failure) => return Err(failure),
            Ok(mut answer) => {
                answer.warnings.splice(0..0, repeated);
                return Ok(answer);
            }
        }
    }
    Err(call.modified(&call.name))
}

/// Returns the result of applying a configuration. As in every write, it is decoded as its kind before it is defaulted.
fn applied(
    call: &Call,
    options: &WriteOptions,
    live: Option<&Value>,
    config: &Value,
) -> Result<Candidate, Failure> {
    let settled = Cell::new(Ok(Vec::new()));
    let object = managed::applied(call, options, live, config, &|object| {
        let refused = |mismatch: &_, _: &_| not_converted(call, config, mismatch);
        let warnings = settle(call, options, object, &[], &refused);
        settled.set(warnings.inspect(|_| write::fill_in_applied(object, &call.kind)));
    })?;
    Ok(Candidate {
        object,
        tracked: true,
        warnings: settled.into_inner()?,
    })
}

/// Applies `fieldValidation` to a duplicate key in the applied configuration.
fn judge_repeated(
    options: &WriteOptions,
    repeated: Option<String>,
) -> Result<Vec<String>, Failure> {
    let repeated = Vec::from_iter(repeated);
    if options.field_validation == FieldValidation::Strict
        && let Some(why) = repeated.first()
    {
        return Err(Failure::bad_request(format!(
            "error strict decoding YAML: error converting YAML to JSON: {why}"
        )));
    }
    write::judge(&repeated, options.field_validation, |why| {
        Failure::bad_request(why)
    })
}

/// Returns the error for an applied configuration that matches the schema but does not decode as the built-in type.
fn not_converted(call: &Call, config: &Value, mismatch: &Mismatch) -> Failure {
    Failure::bare_internal(format!(
        "failed to decode the applied {} {:?}: {mismatch}",
        call.kind.kind,
        meta::name(config)
    ))
}

/// Parses the applied configuration, whose apiVersion, kind and name must match the URL. Also returns the message about a
/// duplicate key, if there is one.
fn configuration(call: &Call, text: &[u8]) -> Result<(Value, Option<String>), Failure> {
    let kind = &call.kind;
    let (config, repeated) = body::yaml_with_repeats(text).map_err(|why| {
        let what = "error decoding YAML: error converting YAML to JSON";
        Failure::bad_request(format!("{what}: {why}"))
    })?;
    if !config.is_object() && !config.is_null() {
        return Err(Failure::bad_request(format!(
            "error decoding YAML: expected an object, got {}",
            type_name(&config)
        )));
    }
    let text = |field: &str| {
        config
            .get(field)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    if text("apiVersion") != kind.api_version() || text("kind") != kind.kind {
        let split = |version: &str| match version.split_once('/') {
            Some((group, version)) => format!("{group}/{version}"),
            None => format!("/{version}"),
        };
        return Err(Failure::bad_request(format!(
            "invalid object type: {}, Kind={}",
            split(text("apiVersion")),
            text("kind")
        )));
    }
    if meta::metadata(&config)
        .and_then(|metadata| metadata.get("managedFields"))
        .is_some_and(|fields| !fields.is_null())
    {
        return Err(Failure::bad_request("metadata.managedFields must be nil"));
    }
    write::settle_name(call, &config)?;
    if let Some(namespace) = call.namespace.as_deref().filter(|_| call.is_namespaced()) {
        write::check_body_namespace(&config, namespace)?;
    }
    Ok((config, repeated))
}
