//! Encodes the events of a watch as lines of JSON.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use evenkeel_store::{Object, Revision};
use http::StatusCode;
use serde_json::{Value, json};

use crate::{
    clock,
    kind::Kind,
    object::{encode, meta},
    render::{self, OutputFormat, outline, partial, table},
    request::accept::{Encoding, Representation},
    status::StatusError,
};

/// The bytes that a watch event adds to its object.
pub(super) const EVENT_OVERHEAD_BYTES: usize = 40;

/// Encodes watch events in the negotiated representation.
pub(super) struct EventEncoder {
    pub kind: Arc<Kind>,
    head: String,
    pub view: OutputFormat,
    /// Whether nothing has been sent yet, so that a Table must include its column definitions.
    is_first_event: bool,
}

impl EventEncoder {
    pub(super) fn new(kind: Arc<Kind>, view: OutputFormat) -> Self {
        Self {
            head: encode::head(&kind),
            kind,
            view,
            is_first_event: true,
        }
    }

    pub(super) fn event(&mut self, out: &mut BytesMut, type_: &str, object: &Arc<Object>) {
        self.change(out, type_, object, None);
    }

    /// Encodes an event for an object of which the client may have seen the `known` state.
    pub(super) fn change(
        &mut self,
        out: &mut BytesMut,
        type_: &str,
        object: &Arc<Object>,
        known: Option<&Arc<Object>>,
    ) {
        match self.view.accept.shape {
            Representation::Whole => {
                let object = &encode::served(object, &self.kind);
                let same = object.json.starts_with(self.head.as_bytes());
                out.reserve(object.json.len() + EVENT_OVERHEAD_BYTES);
                begin(out, type_);
                if same {
                    out.put_slice(&object.json);
                } else {
                    out.put_slice(self.head.as_bytes());
                    out.put_slice(encode::tail(object));
                }
                out.put_slice(b"}\n");
            }
            Representation::Partial(version) => {
                let served = encode::served(object, &self.kind);
                line(out, type_, &partial::from_stored(&served, version));
            }
            Representation::Reduced(detail) => {
                let served = encode::served(object, &self.kind);
                let known = known.map(|known| encode::served(known, &self.kind));
                let known = known.as_ref().map(|known| &known.json[..]);
                begin(out, type_);
                out.put_slice(&outline::object(&served.json, detail, known));
                out.put_slice(b"}\n");
            }
            Representation::Table(version) => {
                let object = encode::decode(object, &self.kind);
                self.row(out, type_, &object, version);
            }
        }
    }

    fn row(&mut self, out: &mut BytesMut, type_: &str, object: &Value, version: &str) {
        let is_first_event = std::mem::take(&mut self.is_first_event);
        let table = table::for_watch_event(
            object,
            &self.kind,
            version,
            self.view.include,
            is_first_event,
            clock::now(),
        );
        line(out, type_, &table);
    }

    /// Encodes a bookmark. `initial` marks the end of the initial events.
    pub(super) fn bookmark(&mut self, out: &mut BytesMut, revision: Revision, initial: bool) {
        let mut object = json!({
            "kind": self.kind.kind,
            "apiVersion": self.kind.api_version(),
            "metadata": {"resourceVersion": revision.to_string()},
        });
        if initial {
            meta::set(
                &mut object,
                "annotations",
                json!({"k8s.io/initial-events-end": "true"}),
            );
        }
        match self.view.accept.shape {
            Representation::Whole | Representation::Reduced(_) => line(out, "BOOKMARK", &object),
            Representation::Partial(version) => {
                line(out, "BOOKMARK", &partial::from_value(&object, version));
            }
            Representation::Table(version) => self.row(out, "BOOKMARK", &object, version),
        }
    }

    /// Encodes the ERROR event that ends a watch that has missed events.
    pub(super) fn lagged(out: &mut BytesMut) {
        let status_error = StatusError::new(
            StatusCode::GONE,
            "Expired",
            "The resourceVersion for the provided watch is too old.",
        );
        line(out, "ERROR", &status_error.body());
    }

    pub(super) fn too_old(requested: Revision, oldest: Revision) -> Bytes {
        Self::expired(format!("too old resource version: {requested} ({oldest})"))
    }

    /// Returns the ERROR event for a revision that this store never reached, which the client must have from another store.
    pub(super) fn too_large(requested: Revision) -> Bytes {
        Self::expired(format!("too large resource version: {requested}"))
    }

    fn expired(message: String) -> Bytes {
        let status_error = StatusError::new(StatusCode::GONE, "Expired", message);
        let mut out = BytesMut::new();
        line(&mut out, "ERROR", &status_error.body());
        out.freeze()
    }
}

fn begin(out: &mut BytesMut, type_: &str) {
    out.put_slice(b"{\"type\":\"");
    out.put_slice(type_.as_bytes());
    out.put_slice(b"\",\"object\":");
}

fn line(out: &mut BytesMut, type_: &str, object: &Value) {
    begin(out, type_);
    if let Ok(text) = render::serialize(object, Encoding::Json, false) {
        out.put_slice(&text);
    }
    out.put_slice(b"}\n");
}
