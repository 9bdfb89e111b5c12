//! Merge schemas for the built-in kinds that the OpenAPI extract lacks, derived from the protobuf message table. The table gives
//! the types and zero values, and all lists are atomic.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Map, Value};

use super::{
    ANY, Arena, Field, Fields, ListKind, ListType, MapType, PatchStrategy, Scalar, Type, TypeId,
    TypeRef, builtin,
};
use crate::{
    messages,
    messages::{Cardinality, FieldType, MessageId, MessageTable},
    protobuf::Decoder,
};

impl TypeRef {
    /// Builds the schema of a built-in kind from its protobuf message. Returns `None` for CRDs, whose message is recursive.
    pub fn of_message(decoder: Decoder) -> Option<Self> {
        let mut arena = Arena::new(true);
        let metadata = builtin::object_meta(&mut arena);
        let mut builder = Builder {
            arena,
            metadata,
            built: BTreeMap::new(),
        };
        let id = builder.message(decoder.message()?);
        Some(Self {
            arena: Arc::new(builder.arena),
            id,
        })
    }
}

struct Builder {
    arena: Arena,
    metadata: TypeId,
    built: BTreeMap<&'static str, TypeId>,
}

impl Builder {
    fn message(&mut self, message: MessageId) -> TypeId {
        let name = MessageTable::get().name(message);
        if name == "meta.v1.ObjectMeta" {
            return self.metadata;
        }
        if let Some(id) = self.built.get(name) {
            return *id;
        }
        let fields = MessageTable::get()
            .fields(message)
            .map(|(name, field)| (name, self.field(field)))
            .collect();
        let id = self.arena.push(Type::Map(MapType {
            fields,
            element: None,
            atomic: false,
        }));
        self.built.insert(name, id);
        id
    }

    fn field(&mut self, field: &messages::Field) -> Field {
        let value_type = match field.value_type {
            FieldType::String | FieldType::Bytes | FieldType::Time | FieldType::MicroTime => {
                self.arena.push(Type::Scalar(Scalar::String))
            }
            FieldType::Boolean => self.arena.push(Type::Scalar(Scalar::Boolean)),
            FieldType::Int32 | FieldType::Int64 | FieldType::Double => {
                self.arena.push(Type::Scalar(Scalar::Number))
            }
            FieldType::Quantity | FieldType::IntOrString => {
                self.arena.push(Type::Scalar(Scalar::Any))
            }
            FieldType::Json => ANY,
            FieldType::StringList => {
                let element = self.arena.push(Type::Scalar(Scalar::String));
                self.list_of(element)
            }
            FieldType::Message(of) => self.message(of),
        };
        let type_ = match field.cardinality {
            Cardinality::List | Cardinality::NullableList => self.list_of(value_type),
            Cardinality::Map | Cardinality::NullableMap => self.arena.push(Type::Map(MapType {
                fields: Fields::default(),
                element: Some(value_type),
                atomic: false,
            })),
            Cardinality::OmitEmpty
            | Cardinality::Always
            | Cardinality::AlwaysInJson
            | Cardinality::Optional
            | Cardinality::Nullable => value_type,
        };
        Field {
            type_,
            zero: zero_value(field),
            strategic: PatchStrategy::default(),
        }
    }

    fn list_of(&mut self, element: TypeId) -> TypeId {
        self.arena.push(Type::List(ListType {
            element,
            kind: ListKind::Atomic,
        }))
    }
}

/// Returns the value with which an unset field is serialized, if it is always serialized.
fn zero_value(field: &messages::Field) -> Option<Value> {
    match (field.cardinality, field.value_type) {
        (Cardinality::NullableList | Cardinality::NullableMap, _) => Some(Value::Null),
        (Cardinality::Always | Cardinality::AlwaysInJson, form) => Some(match form {
            FieldType::String => "".into(),
            FieldType::Boolean => false.into(),
            FieldType::Int32 | FieldType::Int64 | FieldType::Double | FieldType::IntOrString => {
                0.into()
            }
            FieldType::Quantity => "0".into(),
            FieldType::Message(_) => Map::new().into(),
            FieldType::Bytes
            | FieldType::Time
            | FieldType::MicroTime
            | FieldType::Json
            | FieldType::StringList => Value::Null,
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::patch::{Manager, track_update};

    #[test]
    fn a_review_owns_the_sent_fields_but_not_the_always_present_structs() {
        let decoder = Decoder::of("authorization.k8s.io/v1", "SubjectAccessReview").unwrap();
        let mut new = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "metadata": {},
            "spec": {"user": "a", "groups": ["g"], "resourceAttributes": {"verb": "get"}}});
        let manager = Manager {
            name: "m".into(),
            subresource: None,
            api_version: "authorization.k8s.io/v1".into(),
            now: jiff::Timestamp::UNIX_EPOCH,
            has_status: false,
            kept_by_status: &["labels"],
        };
        track_update(
            &TypeRef::of_message(decoder).unwrap(),
            None,
            &mut new,
            &manager,
        );
        assert_eq!(
            new["metadata"]["managedFields"][0]["fieldsV1"],
            json!({"f:spec": {"f:groups": {}, "f:user": {}, "f:resourceAttributes": {".": {}, "f:verb": {}}}})
        );
    }
}
