//! Decodes client JSON into typed objects, reporting the field path of a type error and collecting unknown fields for pruning.

use std::{cell::RefCell, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{self, DeserializeSeed, IntoDeserializer, MapAccess, SeqAccess, Visitor},
    forward_to_deserialize_any,
};
use serde_json::Value;

use crate::field::{FieldError, FieldErrorKind};

/// One segment of a field path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathSegment {
    /// A field of a struct or a key of a map.
    Field(String),
    /// An index into a list.
    Index(usize),
}

/// A decoded object, and the fields that decoding ignored.
#[derive(Clone, Debug)]
pub struct Decoded<T> {
    /// The typed object.
    pub value: T,
    /// The paths of the unknown and `null` fields, in the order of their occurrence.
    pub dropped: Vec<Vec<PathSegment>>,
}

/// Decodes the value of an object's field `root`, such as `spec`. An error names the field path and the expected type.
pub fn read<'de, T: Deserialize<'de>>(
    value: &'de Value,
    root: &str,
) -> Result<Decoded<T>, FieldError> {
    let dropped = RefCell::new(Vec::new());
    let reader = TrackingDeserializer {
        value,
        link: &PathLink::Root,
        dropped: &dropped,
    };
    match T::deserialize(reader) {
        Ok(value) => Ok(Decoded {
            value,
            dropped: dropped.into_inner(),
        }),
        Err(DecodeError { text, path: at }) => {
            let path = self::path(root, &at.unwrap_or_default());
            Err(FieldError {
                kind: FieldErrorKind::TypeInvalid,
                message: format!("Invalid value: {text}"),
                path,
            })
        }
    }
}

/// Removes the fields that decoding dropped from a value.
pub fn prune(value: &mut Value, dropped: &[Vec<PathSegment>]) {
    for segments in dropped {
        let Some((PathSegment::Field(last), ancestors)) = segments.split_last() else {
            continue;
        };
        let parent = ancestors
            .iter()
            .try_fold(&mut *value, |value, segment| match segment {
                PathSegment::Field(name) => value.get_mut(name),
                PathSegment::Index(index) => value.get_mut(index),
            });
        if let Some(parent) = parent.and_then(Value::as_object_mut) {
            parent.remove(last);
        }
    }
}

/// Returns the value at a field path.
pub fn value_at<'v>(value: &'v Value, segments: &[PathSegment]) -> Option<&'v Value> {
    segments
        .iter()
        .try_fold(value, |value, segment| match segment {
            PathSegment::Field(name) => value.get(name),
            PathSegment::Index(index) => value.get(index),
        })
}

/// Formats a field path below the field `root`, such as `spec.taints[0].key`.
pub fn path(root: &str, segments: &[PathSegment]) -> String {
    let mut text = root.to_owned();
    for segment in segments {
        match segment {
            PathSegment::Field(name) if text.is_empty() => text.push_str(name),
            PathSegment::Field(name) => {
                text.push('.');
                text.push_str(name);
            }
            PathSegment::Index(index) => {
                text.push('[');
                text.push_str(&index.to_string());
                text.push(']');
            }
        }
    }
    text
}

/// A type error and its field path.
#[derive(Debug)]
struct DecodeError {
    text: String,
    path: Option<Vec<PathSegment>>,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for DecodeError {}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self {
            text: text.to_string(),
            path: None,
        }
    }
}

/// The path to a value, as a linked list on the stack. Every field of every write is visited, but few paths are ever needed.
enum PathLink<'r> {
    Root,
    Field(&'r Self, &'r str),
    Index(&'r Self, usize),
}

impl PathLink<'_> {
    fn segments(&self) -> Vec<PathSegment> {
        let (ancestors, last) = match *self {
            Self::Root => return Vec::new(),
            Self::Field(ancestors, name) => (ancestors, PathSegment::Field(name.to_owned())),
            Self::Index(ancestors, index) => (ancestors, PathSegment::Index(index)),
        };
        let mut segments = ancestors.segments();
        segments.push(last);
        segments
    }
}

#[derive(Clone, Copy)]
struct TrackingDeserializer<'de, 'r> {
    value: &'de Value,
    link: &'r PathLink<'r>,
    dropped: &'r RefCell<Vec<Vec<PathSegment>>>,
}

impl<'de> TrackingDeserializer<'de, '_> {
    /// Decodes a child value, and attaches its path to an error that has none yet.
    fn decode_child<S: DeserializeSeed<'de>>(
        self,
        value: &'de Value,
        link: &PathLink<'_>,
        seed: S,
    ) -> Result<S::Value, DecodeError> {
        let reader = TrackingDeserializer {
            value,
            link,
            dropped: self.dropped,
        };
        seed.deserialize(reader).map_err(|error| DecodeError {
            path: error.path.or_else(|| Some(link.segments())),
            text: error.text,
        })
    }

    fn record_dropped(self) {
        self.dropped.borrow_mut().push(self.link.segments());
    }
}

impl<'de> Deserializer<'de> for TrackingDeserializer<'de, '_> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::String(value) => visitor.visit_borrowed_str(value),
            Value::Number(number) => match (number.as_i64(), number.as_u64()) {
                (Some(value), _) => visitor.visit_i64(value),
                (None, Some(value)) => visitor.visit_u64(value),
                (None, None) => visitor.visit_f64(number.as_f64().unwrap_or_default()),
            },
            Value::Array(items) => visitor.visit_seq(Items {
                reader: self,
                items: items.iter().enumerate(),
            }),
            Value::Object(fields) => visitor.visit_map(Fields {
                reader: self,
                rest: fields.iter(),
                value: None,
            }),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.value.is_null() {
            self.record_dropped();
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_newtype_struct(self)
    }

    /// Rejects a list, which serde's derived deserializers would accept for a struct.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        if self.value.is_array() {
            return Err(de::Error::invalid_type(de::Unexpected::Seq, &visitor));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.record_dropped();
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map enum identifier
    }
}

struct Items<'de, 'r> {
    reader: TrackingDeserializer<'de, 'r>,
    items: std::iter::Enumerate<std::slice::Iter<'de, Value>>,
}

impl<'de> SeqAccess<'de> for Items<'de, '_> {
    type Error = DecodeError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, DecodeError> {
        let Some((index, item)) = self.items.next() else {
            return Ok(None);
        };
        let link = PathLink::Index(self.reader.link, index);
        self.reader.decode_child(item, &link, seed).map(Some)
    }
}

struct Fields<'de, 'r> {
    reader: TrackingDeserializer<'de, 'r>,
    rest: serde_json::map::Iter<'de>,
    value: Option<(&'de str, &'de Value)>,
}

impl<'de> MapAccess<'de> for Fields<'de, '_> {
    type Error = DecodeError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, DecodeError> {
        let Some((name, value)) = self.rest.next() else {
            return Ok(None);
        };
        self.value = Some((name, value));
        let name: de::value::BorrowedStrDeserializer<'de, DecodeError> =
            de::value::BorrowedStrDeserializer::new(name);
        seed.deserialize(name.into_deserializer()).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, DecodeError> {
        let Some((name, value)) = self.value.take() else {
            return Err(de::Error::custom("a map value has no key"));
        };
        let link = PathLink::Field(self.reader.link, name);
        self.reader.decode_child(value, &link, seed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::{
        binding::ResourceBindingSpec, cluster::ClusterSpec, policy::PropagationSpec, work::WorkSpec,
    };

    #[test]
    fn type_errors_have_a_field_path() {
        let table = [
            (
                json!({"taints": [{"key": "a"}, {"key": 1}]}),
                "spec.taints[1].key",
            ),
            (json!({"zones": ["a", {}]}), "spec.zones[1]"),
            (json!({"syncMode": 5}), "spec.syncMode"),
            (
                json!({"resourceModels": [{"ranges": [{"min": "x"}]}]}),
                "spec.resourceModels[0].ranges[0].min",
            ),
            (json!([]), "spec"),
            (json!("x"), "spec"),
        ];
        for (spec, path) in table {
            let error = read::<ClusterSpec>(&spec, "spec").expect_err("a wrong type");
            assert_eq!(error.path, path, "{spec}: {error}");
            assert_eq!(error.kind, FieldErrorKind::TypeInvalid);
        }
    }

    #[test]
    fn only_unknown_and_null_fields_are_pruned() {
        let mut spec = json!({
            "resourceSelectors": [{"apiVersion": "v1", "kind": "Pod", "bogus": {"a": 1}}],
            "priority": 0, "association": false, "schedulerName": null, "odd": [1],
            "placement": {"clusterTolerations": [{"key": "a", "what": 1}]},
        });
        let decoded = read::<PropagationSpec>(&spec, "spec").expect("valid types");
        let dropped = decoded.dropped.clone();
        prune(&mut spec, &dropped);
        let kept = json!({
            "resourceSelectors": [{"apiVersion": "v1", "kind": "Pod"}], "priority": 0, "association": false,
            "placement": {"clusterTolerations": [{"key": "a"}]},
        });
        assert_eq!(spec, kept);
    }

    #[test]
    fn manifests_stay_untouched() {
        let mut spec =
            json!({"workload": {"manifests": [{"a": null, "b": {"c": [null, 1.5, "x"]}}]}});
        let before = spec.clone();
        let dropped = read::<WorkSpec>(&spec, "spec")
            .expect("valid types")
            .dropped;
        prune(&mut spec, &dropped);
        assert_eq!(spec, before);
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let name = prop_oneof![
            "[a-z]{1,3}".boxed(),
            prop::sample::select(vec![
                "clusters",
                "resource",
                "placement",
                "taints",
                "key",
                "name",
                "replicas",
                "clusterAffinity",
                "labelSelector",
                "matchLabels",
                "spreadConstraints",
                "resourceModels",
                "ranges",
                "min",
                "clusterAffinities",
                "overflowAffinities",
                "failover",
                "application",
                "zones",
            ])
            .prop_map(str::to_owned)
            .boxed(),
        ];
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<f64>().prop_map(|f| json!(f)),
            "\\PC{0,6}".prop_map(Value::from),
        ];
        leaf.prop_recursive(5, 48, 5, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::btree_map(name.clone(), inner, 0..5)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        /// Decoding arbitrary JSON terminates, and decoding the pruned value drops nothing more.
        #[test]
        fn reading_any_json_ends(value in any_json()) {
            let mut pruned = value.clone();
            if let Ok(reading) = read::<ResourceBindingSpec>(&value, "spec") {
                prune(&mut pruned, &reading.dropped);
                let dropped = read::<ResourceBindingSpec>(&pruned, "spec").map(|again| again.dropped);
                prop_assert_eq!(dropped, Ok(Vec::new()));
            }
            let _ = read::<ClusterSpec>(&value, "");
        }
    }
}
