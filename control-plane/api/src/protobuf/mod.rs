//! Protobuf request bodies: the `runtime.Unknown` envelope, and the messages of built-in kinds.
//!
//! - `wire`: the protobuf wire format
//! - `decode`: converts messages to JSON with the table in `messages.txt`, so there is no code per kind

mod decode;
mod wire;

use serde_json::{Map, Value};

use self::wire::{FieldReader, WireError, WireValue};
use crate::{
    builtin,
    messages::{MessageId, MessageTable},
};

/// The prefix of every Kubernetes protobuf body.
const MAGIC: &[u8] = b"k8s\0";

/// The contents of a `runtime.Unknown` envelope.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The API version, such as `apps/v1`.
    pub api_version: String,
    /// The kind, such as `Deployment`.
    pub kind: String,
    /// The encoded message of that kind.
    pub raw: &'a [u8],
}

/// Decodes the envelope of a protobuf body.
pub(crate) fn open(bytes: &[u8]) -> Result<Envelope<'_>, String> {
    let body = bytes.strip_prefix(MAGIC).ok_or_else(|| {
        "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]"
            .to_owned()
    })?;
    envelope(body).map_err(|error| error.to_string())?
}

fn envelope(body: &[u8]) -> Result<Result<Envelope<'_>, String>, WireError> {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let mut opened = Envelope::default();
    let mut fields = FieldReader::new(body);
    while let Some((number, wire)) = fields.next()? {
        match (number, wire) {
            (1, WireValue::Bytes(bytes)) => {
                let mut type_meta = FieldReader::new(bytes);
                while let Some((number, wire)) = type_meta.next()? {
                    match (number, wire) {
                        (1, WireValue::Bytes(bytes)) => opened.api_version = text(bytes),
                        (2, WireValue::Bytes(bytes)) => opened.kind = text(bytes),
                        _ => {}
                    }
                }
            }
            (2, WireValue::Bytes(bytes)) => opened.raw = bytes,
            (3, WireValue::Bytes(bytes)) if !bytes.is_empty() => {
                let encoding = text(bytes);
                return Ok(Err(format!(
                    "the protobuf content encoding {encoding:?} is not supported"
                )));
            }
            _ => {}
        }
    }
    Ok(Ok(opened))
}

/// The decoder for the message of one kind.
#[derive(Clone, Copy, Debug)]
pub struct Decoder(MessageId);

impl Decoder {
    /// Returns the decoder of a built-in kind, if its message is in the table.
    pub fn of(api_version: &str, kind: &str) -> Option<Self> {
        let (group, version) = api_version
            .rsplit_once('/')
            .unwrap_or(("core", api_version));
        let package = group
            .split_once('.')
            .map_or(Some(group), |(package, domain)| {
                domain.ends_with("k8s.io").then_some(package)
            })?;
        let name = format!("{package}.{version}.{kind}");
        MessageTable::get().find(&name).map(Self)
    }

    /// Returns the kind's message, if JSON bodies are also decoded by it.
    pub(crate) fn message(self) -> Option<MessageId> {
        MessageTable::get().is_typed(self.0).then_some(self.0)
    }

    /// Normalizes JSON as a round trip through the built-in type would: drops unknown fields and adds the always-serialized
    /// ones. The error names the value that has the wrong type.
    pub fn settle(self, object: &mut Value) -> Result<(), String> {
        if let Some(message) = self.message() {
            builtin::read(message, object).map_err(|mismatch| mismatch.to_string())?;
            builtin::complete(message, object, false);
        }
        Ok(())
    }

    /// Decodes a message into the fields of its object, without `apiVersion` and `kind`.
    pub fn decode(self, raw: &[u8]) -> Result<Map<String, Value>, String> {
        let mut object = Map::new();
        decode::message(self.0, raw, &mut object, 1).map_err(|error| error.to_string())?;
        Ok(object)
    }
}

/// Decodes a protobuf body into JSON, as the kind that its envelope names.
pub fn object(bytes: &[u8]) -> Result<Value, String> {
    let opened = open(bytes)?;
    let decoder = Decoder::of(&opened.api_version, &opened.kind).ok_or_else(|| {
        format!(
            "no kind \"{}\" is registered for version \"{}\"",
            opened.kind, opened.api_version
        )
    })?;
    let mut object = decoder.decode(opened.raw)?;
    object.insert("apiVersion".into(), opened.api_version.into());
    object.insert("kind".into(), opened.kind.into());
    Ok(object.into())
}

/// Decodes a protobuf `DeleteOptions` body of any API version into JSON.
pub fn delete_options(bytes: &[u8]) -> Result<Value, String> {
    let opened = open(bytes)?;
    let decoder = Decoder::of("meta/v1", "DeleteOptions").ok_or("no message for DeleteOptions")?;
    let mut options = decoder.decode(opened.raw)?;
    options.insert("apiVersion".into(), opened.api_version.into());
    options.insert("kind".into(), opened.kind.into());
    Ok(options.into())
}

#[cfg(test)]
mod tests {
    use k8s_pb::apimachinery::pkg::{
        apis::meta::v1 as meta,
        runtime::{TypeMeta, Unknown},
    };
    use proptest::prelude::*;
    use prost::Message as _;
    use serde_json::json;

    use super::*;

    fn enveloped(kind: &str, raw: Vec<u8>) -> Vec<u8> {
        let unknown = Unknown {
            type_meta: Some(TypeMeta {
                api_version: Some("v1".into()),
                kind: Some(kind.into()),
            }),
            raw: Some(raw),
            ..Unknown::default()
        };
        [MAGIC, &unknown.encode_to_vec()].concat()
    }

    #[test]
    fn delete_options_as_client_libraries_send_them() {
        let options = meta::DeleteOptions {
            propagation_policy: Some("Foreground".into()),
            preconditions: Some(meta::Preconditions {
                uid: Some("u".into()),
                resource_version: None,
            }),
            ..meta::DeleteOptions::default()
        };
        assert_eq!(
            delete_options(&enveloped("DeleteOptions", options.encode_to_vec())),
            Ok(json!({
                "apiVersion": "v1", "kind": "DeleteOptions",
                "propagationPolicy": "Foreground", "preconditions": {"uid": "u"},
            }))
        );
    }

    #[test]
    fn kinds_are_found_by_group_and_version() {
        let table = [
            ("v1", "Pod", true),
            ("apps/v1", "Deployment", true),
            ("apps/v1beta1", "Deployment", false),
            ("rbac.authorization.k8s.io/v1", "Role", true),
            ("events.k8s.io/v1", "Event", true),
            ("apps.example.com/v1", "Deployment", false),
            ("v1", "Widget", false),
        ];
        for (version, kind, want) in table {
            assert_eq!(
                Decoder::of(version, kind).is_some(),
                want,
                "{version} {kind}"
            );
        }
    }

    proptest! {
        /// Arbitrary input is decoded or rejected, and never panics.
        #[test]
        fn never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = open(&bytes);
            let _ = open(&[MAGIC, &bytes].concat());
            let _ = delete_options(&[MAGIC, &bytes].concat());
        }

        /// An envelope's contents survive a round trip.
        #[test]
        fn opens(raw in proptest::collection::vec(any::<u8>(), 0..64)) {
            let sealed = enveloped("Secret", raw.clone());
            let opened = open(&sealed).unwrap();
            prop_assert_eq!((opened.kind.as_str(), opened.raw), ("Secret", raw.as_slice()));
        }
    }
}
