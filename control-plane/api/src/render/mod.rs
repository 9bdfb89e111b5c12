//! Encodes responses: objects and lists, in full, as a Table, or as PartialObjectMetadata.
//!
//! - `list`: lists, which copy the stored bytes
//! - `outline`: the reduced forms for agents
//! - `partial`: PartialObjectMetadata
//! - `response`: the results of verbs, before they are encoded
//! - [`table`]: the Table format

pub(crate) mod list;
pub(crate) mod outline;
pub(crate) mod partial;
pub(crate) mod response;
pub mod table;

use bytes::Bytes;
use serde_json::Value;

use crate::{
    kind::Kind,
    object::encode,
    render::response::{ObjectResponse, Page, Payload},
    request::accept::{Accept, Encoding, Representation},
    status::StatusError,
};

/// An encoded response body.
pub(crate) enum Rendered {
    Whole(Bytes),
    List(list::ListEncoder),
}

/// The output format that the client requested.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutputFormat {
    pub accept: Accept,
    pub pretty: bool,
    pub include: table::IncludeObject,
}

/// Encodes a response that holds one object.
pub(crate) fn object_response(
    object_response: &ObjectResponse,
    kind: &Kind,
    view: OutputFormat,
    now: jiff::Timestamp,
) -> Result<Rendered, StatusError> {
    let plain = view.accept.encoding == Encoding::Json && !view.pretty;
    match (view.accept.shape, &object_response.payload) {
        (Representation::Whole, Payload::Stored(object)) if plain => {
            Ok(Rendered::Whole(encode::in_version(object, kind)))
        }
        (Representation::Whole, Payload::Stored(object)) => {
            value(&encode::decode(object, kind), view)
        }
        (Representation::Partial(version), Payload::Stored(object)) => {
            let served = encode::served(object, kind);
            value(&partial::from_stored(&served, version), view)
        }
        (Representation::Reduced(detail), Payload::Stored(object)) => {
            let served = encode::served(object, kind);
            Ok(Rendered::Whole(outline::object(&served.json, detail, None)))
        }
        (Representation::Reduced(detail), Payload::Value(payload)) if has_kind(payload, kind) => {
            let json = serialize(payload, Encoding::Json, false)?;
            Ok(Rendered::Whole(outline::object(&json, detail, None)))
        }
        // A Status or a review result has no other representation.
        (Representation::Partial(version), Payload::Value(payload)) if has_kind(payload, kind) => {
            value(&partial::from_value(payload, version), view)
        }
        (Representation::Table(version), Payload::Stored(object)) => {
            let object = encode::decode(object, kind);
            value(
                &table::for_object(&object, kind, version, view.include, now),
                view,
            )
        }
        (Representation::Table(version), Payload::Value(payload)) if has_kind(payload, kind) => {
            value(
                &table::for_object(payload, kind, version, view.include, now),
                view,
            )
        }
        (_, Payload::Value(payload)) => value(payload, view),
    }
}

fn has_kind(payload: &Value, kind: &Kind) -> bool {
    payload["kind"] == kind.kind
}

/// Encodes a value.
pub(crate) fn value(value: &Value, view: OutputFormat) -> Result<Rendered, StatusError> {
    serialize(value, view.accept.encoding, view.pretty).map(Rendered::Whole)
}

/// Serializes a value as JSON or YAML.
pub(crate) fn serialize(
    value: &Value,
    encoding: Encoding,
    pretty: bool,
) -> Result<Bytes, StatusError> {
    let text = match encoding {
        Encoding::Json if pretty => serde_json::to_vec_pretty(value).map(|mut text| {
            text.push(b'\n');
            text
        }),
        Encoding::Json => serde_json::to_vec(value),
        Encoding::Yaml => {
            return serde_saphyr::to_string(value)
                .map(Bytes::from)
                .map_err(|error| StatusError::internal(error.to_string()));
        }
    };
    text.map(Bytes::from)
        .map_err(|error| StatusError::internal(error.to_string()))
}

/// Encodes a page of a list.
pub(crate) fn page(
    page: Page,
    kind: &Kind,
    view: OutputFormat,
    now: jiff::Timestamp,
) -> Result<Rendered, StatusError> {
    match view.accept.shape {
        Representation::Whole => {
            let list = list::ListEncoder::new(page, kind);
            if view.accept.encoding == Encoding::Json && !view.pretty {
                return Ok(Rendered::List(list));
            }
            let whole: Value = serde_json::from_slice(&list.concat())
                .map_err(|error| StatusError::internal(error.to_string()))?;
            value(&whole, view)
        }
        Representation::Reduced(detail) => Ok(Rendered::Whole(outline::list(&page, detail))),
        Representation::Partial(version) => value(&partial::list(&page, version), view),
        Representation::Table(version) => {
            value(&table::list(&page, kind, version, view.include, now), view)
        }
    }
}

/// Returns the `metadata` of a list. `continue` is set only if more pages follow.
pub(crate) fn list_metadata(page: &Page) -> Value {
    let mut metadata = serde_json::json!({"resourceVersion": page.revision.to_string()});
    if !page.continue_.is_empty() {
        metadata["continue"] = page.continue_.as_str().into();
    }
    if let Some(remaining) = page.remaining {
        metadata["remainingItemCount"] = remaining.into();
    }
    metadata
}
