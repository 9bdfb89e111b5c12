//! The scale subresource: a view of an object's replicas in `autoscaling/v1`.

use std::sync::LazyLock;

use bytes::Bytes;
use evenkeel_shared::field::FieldError;
use http::StatusCode;
use serde_json::{Value, json};

use super::{
    ObjectResponse, ResourceRequest, managed,
    update::{self, Candidate, UpdateSource, WriteTarget},
    write,
};
use crate::{
    kind::{Cell, Column, Kind, SubresourceKind},
    object::{encode, meta},
    protobuf::Decoder,
    request::{
        body,
        query::{FieldValidation, WriteOptions},
    },
    server::Server,
    status::StatusError,
};

const API_VERSION: &str = "autoscaling/v1";

/// The Scale kind, whose table shows the desired and observed replicas.
static SCALE: LazyLock<Kind> = LazyLock::new(|| {
    let replicas = |name: &'static str, description: &'static str, cell| Column {
        name: name.into(),
        type_: "integer".into(),
        format: "".into(),
        priority: 0,
        description: description.into(),
        cell: Cell::Computed(cell),
    };
    let mut kind = Kind::new("autoscaling", "v1", "Scale", "scales", "scale");
    kind.builtin = true;
    kind.protobuf = Decoder::of(API_VERSION, "Scale");
    let name = Column {
        name: "Name".into(),
        type_: "string".into(),
        format: "".into(),
        priority: 0,
        description: "".into(),
        cell: Cell::Pointer("/metadata/name"),
    };
    let columns = [
        name,
        replicas(
            "Desired",
            "replicas is the desired number of instances for the scaled object.",
            |scale, _| count(scale, "/spec/replicas"),
        ),
        replicas(
            "Available",
            "replicas is the actual number of observed instances of the scaled object.",
            |scale, _| count(scale, "/status/replicas"),
        ),
    ];
    kind.columns.splice(0..0, columns);
    if let Some(age) = kind.columns.last_mut() {
        age.type_ = "string".into();
        age.description = AGE_DESCRIPTION.into();
    }
    kind
});

/// Returns the Scale kind.
pub(crate) fn kind() -> &'static Kind {
    &SCALE
}

/// The description of the Age column in kube-apiserver.
const AGE_DESCRIPTION: &str = "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata";

fn count(scale: &Value, pointer: &str) -> Value {
    scale.pointer(pointer).cloned().unwrap_or_else(|| 0.into())
}

/// Returns the kind whose columns a subresource's Table uses: Scale for the scale of a built-in kind, otherwise `kind`.
pub(crate) fn table_kind<'a>(kind: &'a Kind, part: Option<&SubresourceKind>) -> &'a Kind {
    match part {
        Some(SubresourceKind::Scale { .. }) if kind.builtin => &SCALE,
        _ => kind,
    }
}

/// The JSON pointers to a kind's replicas and selector.
#[derive(Clone, Copy)]
struct ScalePaths {
    spec_replicas: &'static str,
    status_replicas: &'static str,
    label_selector: Option<&'static str>,
}

impl ScalePaths {
    fn of(kind: &Kind) -> Result<Self, StatusError> {
        kind.subresources
            .iter()
            .find_map(|subresource| match subresource.kind {
                SubresourceKind::Scale {
                    spec_replicas,
                    status_replicas,
                    label_selector,
                } => Some(Self {
                    spec_replicas,
                    status_replicas,
                    label_selector,
                }),
                _ => None,
            })
            .ok_or_else(StatusError::unknown_path)
    }
}

/// Returns the JSON pointer to the desired replicas, if the kind has a scale subresource.
pub(crate) fn replicas_pointer(kind: &Kind) -> Option<&'static str> {
    ScalePaths::of(kind).ok().map(|paths| paths.spec_replicas)
}

/// Returns the Scale of an object, as a write to it sees it. It is null for a kind that has none.
pub(super) fn of(object: &Value, kind: &Kind) -> Value {
    let paths = ScalePaths::of(kind).ok();
    paths
        .and_then(|paths| to_scale(object, paths, true))
        .unwrap_or_default()
}

/// Returns the Scale of an object, or `None` for a custom resource whose replicas are not set.
fn to_scale(object: &Value, paths: ScalePaths, builtin: bool) -> Option<Value> {
    let replicas = object.pointer(paths.spec_replicas).and_then(Value::as_i64);
    if replicas.is_none() && !builtin {
        return None;
    }
    let mut metadata = json!({});
    for field in [
        "name",
        "namespace",
        "uid",
        "resourceVersion",
        "creationTimestamp",
    ] {
        let text = meta::text(object, field);
        if !text.is_empty() {
            metadata[field] = text.into();
        }
    }
    let mut spec = json!({});
    if let Some(replicas) = replicas.filter(|replicas| *replicas != 0) {
        spec["replicas"] = replicas.into();
    }
    let current = object
        .pointer(paths.status_replicas)
        .and_then(Value::as_i64)
        .unwrap_or_default();
    let mut status = json!({"replicas": current});
    let selector = paths
        .label_selector
        .and_then(|path| object.pointer(path))
        .map_or_default(selector_text);
    if !selector.is_empty() {
        status["selector"] = selector.into();
    }
    Some(json!({
        "kind": "Scale",
        "apiVersion": API_VERSION,
        "metadata": metadata,
        "spec": spec,
        "status": status,
    }))
}

/// Formats a label selector as a string. A kind may already store it as one.
fn selector_text(selector: &Value) -> String {
    if let Some(text) = selector.as_str() {
        return text.to_owned();
    }
    let labels = selector.get("matchLabels").unwrap_or(selector);
    let mut terms = labels
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)))
        .collect::<Vec<_>>();
    for expression in selector
        .get("matchExpressions")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
    {
        let key = expression["key"].as_str().unwrap_or_default();
        let mut values = expression["values"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect::<Vec<_>>();
        values.sort_unstable();
        let values = values.join(",");
        terms.push(match expression["operator"].as_str() {
            Some("In") => format!("{key} in ({values})"),
            Some("NotIn") => format!("{key} notin ({values})"),
            Some("DoesNotExist") => format!("!{key}"),
            _ => key.to_owned(),
        });
    }
    terms.sort();
    terms.join(",")
}

/// Reads the scale of an object.
pub(crate) fn get(
    server: &Server,
    request: &ResourceRequest,
) -> Result<ObjectResponse, StatusError> {
    let paths = ScalePaths::of(&request.kind)?;
    let current = server
        .store()
        .get(&request.key(&request.name))
        .ok_or_else(|| request.not_found(&request.name))?;
    let object = encode::decode(&current, &request.kind);
    to_scale(&object, paths, request.kind.builtin)
        .map(ObjectResponse::value)
        .ok_or_else(|| missing_replicas_error(paths))
}

fn missing_replicas_error(paths: ScalePaths) -> StatusError {
    let path = paths.spec_replicas.replace('/', ".");
    StatusError::internal(format!(
        "Internal error occurred: the spec replicas field \"{path}\" does not exist"
    ))
    .with_details(json!({"causes": [{
        "message": format!("the spec replicas field \"{path}\" does not exist"),
    }]}))
}

/// Decodes a Scale from the body of a PUT, and returns it with its warnings.
pub(crate) fn decode(
    request: &ResourceRequest,
    text: &Bytes,
    media: body::MediaType,
    validation: FieldValidation,
) -> Result<(Value, Vec<String>), StatusError> {
    // The CRD handler of kube-apiserver has no Scale type registered, and reports that for any malformed Scale.
    let map_decode_error = |status_error: StatusError| {
        if request.kind.builtin || status_error.code != StatusCode::BAD_REQUEST {
            return status_error;
        }
        StatusError::bad_request(
            "no kind is registered for the type v1.Scale in scheme \"evenkeel\"",
        )
    };
    let mut read = body::object(text, media, &SCALE).map_err(map_decode_error)?;
    let warnings =
        write::prune_and_check_fields(&mut read, &SCALE, validation).map_err(map_decode_error)?;
    write::check_body_name(request, &read.object)?;
    Ok((read.object, warnings))
}

/// Replaces the replicas of an object.
pub(crate) async fn update(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    text: &Bytes,
    media: body::MediaType,
) -> Result<ObjectResponse, StatusError> {
    let (desired, warnings) = decode(request, text, media, options.field_validation)?;
    match change(server, request, options, |_| Ok(desired.clone())).await {
        Ok(mut response) => {
            response.warnings.splice(0..0, warnings);
            Ok(response)
        }
        Err(status_error) => Err(status_error.with_warnings(warnings)),
    }
}

/// Updates the replicas of an object. `next` computes the desired Scale from the current one.
pub(crate) async fn change(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    mut next: impl FnMut(&Value) -> Result<Value, StatusError>,
) -> Result<ObjectResponse, StatusError> {
    let paths = ScalePaths::of(&request.kind)?;
    let response = update::change(
        server,
        request,
        options,
        WriteTarget::Scale,
        UpdateSource::Put,
        |old| {
            // Treat the object as built-in, so that unset replicas can be set.
            let current =
                to_scale(old, paths, true).ok_or_else(|| missing_replicas_error(paths))?;
            let scale = next(&current)?;
            let replicas = replicas(&scale, request)?;
            let mut object = old.clone();
            set_pointer(&mut object, paths.spec_replicas, replicas.into());
            for field in ["resourceVersion", "uid"] {
                meta::copy(&mut object, &scale, field);
            }
            Ok(Candidate::new(object))
        },
    )
    .await?;
    to_scale_response(request, paths, response)
}

/// Converts a response with the parent object to a response with its Scale.
fn to_scale_response(
    request: &ResourceRequest,
    paths: ScalePaths,
    mut response: ObjectResponse,
) -> Result<ObjectResponse, StatusError> {
    let (code, warnings) = (response.code, std::mem::take(&mut response.warnings));
    let object = response.into_value(&request.kind);
    let scale = to_scale(&object, paths, request.kind.builtin)
        .ok_or_else(|| missing_replicas_error(paths))?;
    Ok(ObjectResponse {
        code,
        warnings,
        ..ObjectResponse::value(scale)
    })
}

/// Handles a server-side apply of a Scale. The manager owns the object's replicas through the subresource.
pub(crate) async fn apply(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    text: &[u8],
) -> Result<ObjectResponse, StatusError> {
    let paths = ScalePaths::of(&request.kind)?;
    let scale = body::yaml(text).map_err(StatusError::bad_request)?;
    if scale["kind"] != SCALE.kind || scale["apiVersion"] != API_VERSION {
        return Err(StatusError::bad_request(
            "no kind is registered for the type v1.Scale in scheme \"evenkeel\"",
        ));
    }
    write::check_body_name(request, &scale)?;
    let mut config = json!({
        "apiVersion": request.kind.api_version(),
        "kind": request.kind.kind,
        "metadata": {"name": request.name},
    });
    if let Some(namespace) = &request.namespace {
        meta::set(&mut config, "namespace", namespace.as_str());
    }
    if scale.pointer("/spec/replicas").is_some() {
        let replicas = replicas(&scale, request)?;
        set_pointer(&mut config, paths.spec_replicas, replicas.into());
    }
    meta::copy(&mut config, &scale, "resourceVersion");
    let response = update::change(
        server,
        request,
        options,
        WriteTarget::Scale,
        UpdateSource::Put,
        |old| {
            let default =
                |object: &mut Value| write::set_defaults_after_apply(object, &request.kind);
            let mut object =
                managed::apply_configuration(request, options, Some(old), &config, &default)
                    .map_err(|status_error| with_scale_version(request, status_error))?;
            meta::copy(&mut object, &config, "resourceVersion");
            clear_scale_entry_time(&mut object);
            Ok(Candidate {
                tracked: true,
                ..Candidate::new(object)
            })
        },
    )
    .await?;
    to_scale_response(request, paths, response)
}

/// Rewrites an apply conflict to name the API version of Scale instead of that of the parent object.
fn with_scale_version(request: &ResourceRequest, mut status_error: StatusError) -> StatusError {
    let (own, scale) = (
        format!(" using {}", request.kind.api_version()),
        format!(" using {API_VERSION}"),
    );
    status_error.message = status_error.message.replace(&own, &scale);
    let causes = status_error.details["causes"].as_array_mut();
    for cause in causes.into_iter().flatten() {
        if let Some(message) = cause["message"].as_str() {
            cause["message"] = message.replace(&own, &scale).into();
        }
    }
    status_error
}

/// Removes the time from the managedFields entries of the scale subresource, as kube-apiserver does.
fn clear_scale_entry_time(object: &mut Value) {
    let entries = object.pointer_mut("/metadata/managedFields");
    let entries = entries.and_then(Value::as_array_mut);
    for entry in entries.into_iter().flatten() {
        if entry["subresource"] == "scale"
            && let Some(entry) = entry.as_object_mut()
        {
            entry.remove("time");
        }
    }
}

/// Returns the desired replicas of a Scale. An omitted value means 0.
fn replicas(scale: &Value, request: &ResourceRequest) -> Result<i64, StatusError> {
    let desired = match scale.pointer("/spec/replicas") {
        None | Some(Value::Null) => 0,
        Some(value) => value
            .as_i64()
            .filter(|replicas| i32::try_from(*replicas).is_ok())
            .ok_or_else(|| {
                StatusError::bad_request(format!(
                    "Scale in version \"v1\" cannot be handled as a Scale: spec.replicas: expected a 32-bit integer, got {}",
                    crate::json_type::type_name(value)
                ))
            })?,
    };
    // For a custom resource, the schema decides whether negative values are valid.
    if desired < 0 && request.kind.builtin {
        return Err(StatusError::invalid(
            "autoscaling",
            "Scale",
            &request.name,
            &[FieldError::invalid(
                "spec.replicas",
                &json!(desired),
                "must be greater than or equal to 0",
            )],
        ));
    }
    Ok(desired)
}

/// Sets the value at a JSON pointer that has no escapes, creating missing parent objects.
fn set_pointer(object: &mut Value, pointer: &str, value: Value) {
    let mut target = object;
    for field in pointer.split('/').skip(1) {
        if !target.is_object() {
            *target = json!({});
        }
        target = &mut target[field];
    }
    *target = value;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::{table, table::IncludeObject};

    #[test]
    fn the_scale_of_a_built_in_kind_is_a_table_of_replicas() {
        let part = SubresourceKind::Scale {
            spec_replicas: "/spec/replicas",
            status_replicas: "/status/replicas",
            label_selector: None,
        };
        let now = "2026-01-01T00:00:09Z".parse().expect("a time");
        let metadata = json!({"name": "web", "creationTimestamp": "2026-01-01T00:00:00Z"});
        for (name, builtin, scale, names, cells) in [
            (
                "scaled",
                true,
                json!({"metadata": metadata, "spec": {"replicas": 3}, "status": {"replicas": 2}}),
                json!(["Name", "Desired", "Available", "Age"]),
                json!(["web", 3, 2, "9s"]),
            ),
            (
                "scaled to zero",
                true,
                json!({"metadata": metadata, "spec": {}, "status": {"replicas": 0}}),
                json!(["Name", "Desired", "Available", "Age"]),
                json!(["web", 0, 0, "9s"]),
            ),
            (
                "custom resource",
                false,
                json!({"metadata": metadata}),
                json!(["Name", "Age"]),
                json!(["web", "9s"]),
            ),
        ] {
            let mut kind = Kind::new("apps", "v1", "Deployment", "deployments", "deployment");
            kind.builtin = builtin;
            let shown = table_kind(&kind, Some(&part));
            let table = table::for_object(&scale, shown, "v1", IncludeObject::None, now);
            let columns = table["columnDefinitions"].as_array().expect("columns");
            let heads = columns.iter().map(|column| column["name"].clone());
            assert_eq!(Value::from(heads.collect::<Vec<_>>()), names, "{name}");
            assert_eq!(table["rows"][0]["cells"], cells, "{name}");
        }
    }
}
