//! The patch verb: JSON patch, merge patch, strategic merge patch and server-side apply.

use std::cell::Cell;

use evenkeel_shared::field::FieldError;
use http::StatusCode;
use serde_json::{Value, json};

use super::{
    ObjectResponse, ResourceRequest, create, fast_path,
    fast_path::SkippedFields,
    managed, scale, update,
    update::{Candidate, UpdateSource, WriteTarget},
    write,
};
use crate::{
    builtin::TypeMismatch,
    json_type::type_name,
    kind::{Kind, SubresourceKind},
    object::meta,
    patch,
    request::{
        body::{self, MediaType},
        query::{FieldValidation, WriteOptions},
    },
    schema::TypeRef,
    server::Server,
    status::StatusError,
};

/// Fails with 415 unless the kind supports this patch type.
pub(crate) fn check_patch_type(
    request: &ResourceRequest,
    media: MediaType,
) -> Result<(), StatusError> {
    match media {
        MediaType::JsonPatch | MediaType::MergePatch | MediaType::ApplyYaml => Ok(()),
        MediaType::StrategicMergePatch if request.kind.builtin => Ok(()),
        _ if request.kind.builtin => Err(StatusError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "UnsupportedMediaType",
            "415: Unsupported Media Type",
        )
        .with_details(json!({}))),
        _ => Err(StatusError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "UnsupportedMediaType",
            "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml",
        )),
    }
}

/// The placeholder for the content of a confidential kind in error messages.
const REDACTED: &str = "[redacted]";

/// A parsed patch, which can be applied again after a write conflict.
enum ParsedPatch<'a> {
    Json(&'a [u8]),
    /// The raw patch and its parsed form. The first attempt consumes the parsed form; a retry, which is rare, parses again.
    Merge(&'a [u8], Option<Value>),
    Strategic(Value),
}

impl<'a> ParsedPatch<'a> {
    fn parse(media: MediaType, text: &'a [u8]) -> Result<Self, StatusError> {
        Ok(match media {
            MediaType::JsonPatch => Self::Json(text),
            MediaType::StrategicMergePatch => Self::Strategic(patch::strategic::parse(text)?),
            _ => Self::Merge(text, Some(patch::merge::parse(text)?)),
        })
    }

    fn apply(&mut self, type_: &TypeRef, old: &Value) -> Result<Value, StatusError> {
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
    fn decode_error(&self, kind: &Kind, mismatch: &TypeMismatch, outcome: &Value) -> StatusError {
        let shown = match self {
            Self::Strategic(patch) => patch,
            Self::Json(_) | Self::Merge(..) => outcome,
        };
        let shown = if kind.confidential {
            REDACTED.to_owned()
        } else {
            shown.to_string()
        };
        StatusError::invalid(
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
    request: &ResourceRequest,
    options: &WriteOptions,
    media: MediaType,
    text: &[u8],
) -> Result<ObjectResponse, StatusError> {
    if media == MediaType::ApplyYaml {
        return apply(server, request, options, text).await;
    }
    if media == MediaType::MergePatch
        && let Some(response) = try_fast_merge_patch(server, request, options, text).await
    {
        return response;
    }
    let mut parsed_patch = ParsedPatch::parse(media, text)?;
    let patch_errors = match options.field_validation {
        FieldValidation::Ignore => Vec::new(),
        _ => patch::field_validation_errors(media == MediaType::JsonPatch, text),
    };
    let type_ = request.kind.merge_schema();
    let part = match request.subresource.as_deref() {
        None => WriteTarget::Main,
        Some(name) => match request.kind.subresource(name).map(|found| &found.kind) {
            Some(SubresourceKind::Scale { .. }) => {
                let mut warnings = Vec::new();
                let response = scale::change(server, request, options, |shown| {
                    let mut desired = parsed_patch.apply(&TypeRef::untyped(), shown)?;
                    warnings =
                        check_patched_scale(options, &parsed_patch, &mut desired, &patch_errors)?;
                    Ok(desired)
                })
                .await?;
                let all_warnings = warnings.into_iter().chain(response.warnings).collect();
                return Ok(ObjectResponse {
                    warnings: all_warnings,
                    ..response
                });
            }
            Some(SubresourceKind::Part(_)) => WriteTarget::Custom,
            _ => WriteTarget::Status,
        },
    };
    update::change(server, request, options, part, UpdateSource::Patch, |old| {
        let mut object = parsed_patch.apply(&type_, old)?;
        let decode_error =
            |mismatch: &_, object: &_| parsed_patch.decode_error(&request.kind, mismatch, object);
        let warnings =
            check_patched_object(request, options, &mut object, &patch_errors, &decode_error)?;
        let sent = write::sent(server, request, &object, || {
            serde_json::from_slice(text).unwrap_or_default()
        });
        write::set_defaults(&mut object, &request.kind);
        if part == WriteTarget::Custom {
            object = update::apply_custom_subresource(request, options, &object, old)?;
        }
        Ok(Candidate {
            object,
            tracked: false,
            warnings,
            sent,
        })
    })
    .await
}

/// Tries a merge patch on the [fast path](fast_path). Returns `None` if it needs the slow path.
async fn try_fast_merge_patch(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    text: &[u8],
) -> Option<Result<ObjectResponse, StatusError>> {
    let kind = &request.kind;
    let (part, independent) = match request.subresource.as_deref() {
        None => (WriteTarget::Main, &[][..]),
        Some(name) => match kind.subresource(name)?.kind {
            SubresourceKind::Status => (WriteTarget::Status, kind.strategy.independent_fields()),
            _ => return None,
        },
    };
    let (read, skipped) = fast_path::merge_patch(text, independent)?;
    fast_path::change(server, request, options, part, skipped, |old| {
        let mut object = patch::merge::apply(old, read);
        let warnings = check_patched_object(request, options, &mut object, &[], &|mismatch, _| {
            write::decode_error(kind, &mismatch.to_string())
        })?;
        let sent = write::sent(server, request, &object, || {
            serde_json::from_slice(text).unwrap_or_default()
        });
        write::set_defaults(&mut object, kind);
        Ok(Candidate {
            object,
            tracked: false,
            warnings,
            sent,
        })
    })
    .await
}

/// Checks that the result of a patch is still a valid Scale.
fn check_patched_scale(
    options: &WriteOptions,
    parsed_patch: &ParsedPatch<'_>,
    desired: &mut Value,
    patch_errors: &[String],
) -> Result<Vec<String>, StatusError> {
    let kind = scale::kind();
    let outcome = desired.clone();
    let unknown = write::prune_unknown_fields(desired, kind)
        .map_err(|mismatch| parsed_patch.decode_error(kind, &mismatch, &outcome))?;
    let unknown = unknown.iter().map(|path| body::unknown_field(path));
    let strict_errors = patch_errors
        .iter()
        .cloned()
        .chain(unknown)
        .collect::<Vec<_>>();
    write::apply_field_validation(&strict_errors, options.field_validation, |why| {
        parsed_patch.decode_error(kind, &TypeMismatch::new(why.to_owned()), &outcome)
    })
}

/// Checks that a patched object still has its type, name and namespace, and returns the warnings. `patch_errors` are the strict
/// decoding errors of the patch itself. `decode_error` builds the error for a result that does not decode.
fn check_patched_object(
    request: &ResourceRequest,
    options: &WriteOptions,
    object: &mut Value,
    patch_errors: &[String],
    decode_error: &dyn Fn(&TypeMismatch, &Value) -> StatusError,
) -> Result<Vec<String>, StatusError> {
    let kind = &request.kind;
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
        let mut status_error = StatusError::invalid(kind.group, kind.kind, &request.name, &[error]);
        status_error.warnings = body::unknown_field_warnings(object).into();
        return Err(status_error);
    }
    if text("apiVersion") != kind.api_version() {
        return Err(StatusError::bad_request(format!(
            "the API version in the data ({}) does not match the expected API version ({})",
            text("apiVersion"),
            kind.api_version()
        )));
    }
    if text("kind") != kind.kind {
        return Err(body::wrong_kind(object, text("kind"), kind));
    }
    let outcome = (options.field_validation == FieldValidation::Strict).then(|| object.clone());
    let strict_errors = match write::prune_unknown_fields(object, kind) {
        Ok(unknown) => {
            let unknown = unknown.iter().map(|path| body::unknown_field(path));
            patch_errors
                .iter()
                .cloned()
                .chain(unknown)
                .collect::<Vec<_>>()
        }
        Err(mismatch) => return Err(decode_error(&mismatch, object)),
    };
    let warnings =
        write::apply_field_validation(&strict_errors, options.field_validation, |why| {
            let outcome = outcome.as_ref().unwrap_or(&Value::Null);
            decode_error(&TypeMismatch::new(why.to_owned()), outcome)
        })?;
    write::check_body_name(request, object)?;
    write::set_namespace_from_url(request, object)?;
    Ok(warnings)
}

/// Handles a server-side apply.
async fn apply(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    text: &[u8],
) -> Result<ObjectResponse, StatusError> {
    let part = match request.subresource.as_deref() {
        None => WriteTarget::Main,
        Some(name) => match request.kind.subresource(name).map(|found| &found.kind) {
            Some(SubresourceKind::Status) => WriteTarget::Status,
            Some(SubresourceKind::Scale { .. }) => {
                return scale::apply(server, request, options, text).await;
            }
            _ => return Err(StatusError::unknown_path()),
        },
    };
    let (config, duplicates) = parse_apply_configuration(request, text)?;
    let duplicates = check_duplicate_keys(options, duplicates)?;
    // The apply itself rejects fields that the schema lacks. Any further pruning is silent.
    let options = &WriteOptions {
        field_validation: FieldValidation::Ignore,
        ..options.clone()
    };
    for _ in 0..write::MAX_ATTEMPTS {
        if part == WriteTarget::Main && server.store().get(&request.key(&request.name)).is_none() {
            create::authorize_create(server, request)?;
            let uid = meta::uid(&config).to_owned();
            if !uid.is_empty() {
                return Err(StatusError::conflict(
                    request.kind.group,
                    request.kind.plural,
                    &request.name,
                    &format!(
                        "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
                    ),
                ));
            }
            let Candidate {
                object,
                warnings,
                sent,
                ..
            } = apply_candidate(server, request, options, None, &config)?;
            match create::insert(server, request, options, object, Some(sent)).await {
                Err(status_error) if status_error.reason == "AlreadyExists" => continue,
                Err(status_error) => return Err(status_error.with_warnings(warnings)),
                Ok(mut response) => {
                    response
                        .warnings
                        .splice(0..0, duplicates.into_iter().chain(warnings));
                    return Ok(response);
                }
            }
        }
        let next = |old: &Value| apply_candidate(server, request, options, Some(old), &config);
        let changed = match fast_path::change(
            server,
            request,
            options,
            part,
            SkippedFields::default(),
            next,
        )
        .await
        {
            Some(changed) => changed,
            None => update::change(server, request, options, part, UpdateSource::Patch, next).await,
        };
        match changed {
            // The object was deleted concurrently, so the next attempt creates it.
            Err(status_error) if part == WriteTarget::Main && status_error.reason == "NotFound" => {
            }
            Err(status_error) => return Err(status_error),
            Ok(mut response) => {
                response.warnings.splice(0..0, duplicates);
                return Ok(response);
            }
        }
    }
    Err(request.conflict_error(&request.name))
}

/// Returns the result of applying a configuration. As in every write, it is decoded as its kind before it is defaulted.
fn apply_candidate(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    live: Option<&Value>,
    config: &Value,
) -> Result<Candidate, StatusError> {
    let (checked, sent) = (Cell::new(Ok(Vec::new())), Cell::default());
    let mut object = managed::apply_configuration(request, options, live, config, &|object| {
        let decode_error = |mismatch: &_, _: &_| conversion_error(request, config, mismatch);
        let warnings = check_patched_object(request, options, object, &[], &decode_error);
        sent.set(write::sent(server, request, object, || config.clone()));
        checked.set(warnings.inspect(|_| write::set_defaults_after_apply(object, &request.kind)));
    })?;
    if let Some(live) = live {
        (request.kind.strategy).finish_apply(&mut object, live, config);
    }
    Ok(Candidate {
        object,
        tracked: true,
        warnings: checked.into_inner()?,
        sent: sent.into_inner(),
    })
}

/// Applies `fieldValidation` to a duplicate key in the applied configuration.
fn check_duplicate_keys(
    options: &WriteOptions,
    duplicates: Option<String>,
) -> Result<Vec<String>, StatusError> {
    let duplicates = Vec::from_iter(duplicates);
    if options.field_validation == FieldValidation::Strict
        && let Some(why) = duplicates.first()
    {
        return Err(StatusError::bad_request(format!(
            "error strict decoding YAML: error converting YAML to JSON: {why}"
        )));
    }
    write::apply_field_validation(&duplicates, options.field_validation, |why| {
        StatusError::bad_request(why)
    })
}

/// Returns the error for an applied configuration that matches the schema but does not decode as the built-in type.
fn conversion_error(
    request: &ResourceRequest,
    config: &Value,
    mismatch: &TypeMismatch,
) -> StatusError {
    StatusError::bare_internal(format!(
        "failed to decode the applied {} {:?}: {mismatch}",
        request.kind.kind,
        meta::name(config)
    ))
}

/// Parses the applied configuration, whose apiVersion, kind and name must match the URL. Also returns the message about a
/// duplicate key, if there is one.
fn parse_apply_configuration(
    request: &ResourceRequest,
    text: &[u8],
) -> Result<(Value, Option<String>), StatusError> {
    let kind = &request.kind;
    let (config, duplicates) = body::yaml_with_duplicates(text).map_err(|why| {
        let what = "error decoding YAML: error converting YAML to JSON";
        StatusError::bad_request(format!("{what}: {why}"))
    })?;
    if !config.is_object() && !config.is_null() {
        return Err(StatusError::bad_request(format!(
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
        return Err(StatusError::bad_request(format!(
            "invalid object type: {}, Kind={}",
            split(text("apiVersion")),
            text("kind")
        )));
    }
    if meta::metadata(&config)
        .and_then(|metadata| metadata.get("managedFields"))
        .is_some_and(|fields| !fields.is_null())
    {
        return Err(StatusError::bad_request(
            "metadata.managedFields must be nil",
        ));
    }
    write::check_body_name(request, &config)?;
    if let Some(namespace) = request
        .namespace
        .as_deref()
        .filter(|_| request.is_namespaced())
    {
        write::check_body_namespace(&config, namespace)?;
    }
    Ok((config, duplicates))
}
