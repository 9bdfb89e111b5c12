//! Merge schemas for the built-in kinds that the OpenAPI extract lacks, derived from the protobuf message table. The table gives
//! the types and zero values, and all lists are atomic.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Map, Value};

use super::{
    ANY, Arena, Field, Fields, ListKind, ListType, MapType, Scalar, Strategic, Type, TypeId,
    TypeRef, builtin,
};
use crate::{
    messages,
    messages::{Count, Form, MessageId, Table},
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
            done: BTreeMap::new(),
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
    done: BTreeMap<&'static str, TypeId>,
}

impl Builder {
    fn message(&mut self, message: MessageId) -> TypeId {
        let name = Table::get().name(message);
        if name == "meta.v1.ObjectMeta" {
            return self.metadata;
        }
        if let Some(id) = self.done.get(name) {
            return *id;
        }
        let fields = Table::get()
            .fields(message)
            .map(|(name, field)| (name, self.field(field)))
            .collect();
        let id = self.arena.push(Type::Map(MapType {
            fields,
            element: None,
            atomic: false,
        }));
        self.done.insert(name, id);
        id
    }

    fn field(&mut self, field: &messages::Field) -> Field {
        let one = match field.form {
            Form::Text | Form::Bytes | Form::Time | Form::MicroTime => {
                self.arena.push(Type::Scalar(Scalar::Text))
            }
            Form::Boolean => self.arena.push(Type::Scalar(Scalar::Boolean)),
            Form::Integer | Form::Long | Form::Double => {
                self.arena.push(Type::Scalar(Scalar::Number))
            }
            Form::Quantity | Form::IntOrText => self.arena.push(Type::Scalar(Scalar::Any)),
            Form::Json => ANY,
            Form::Texts => {
                let element = self.arena.push(Type::Scalar(Scalar::Text));
                self.list_of(element)
            }
            Form::Message(of) => self.message(of),
        };
        let type_ = match field.count {
            Count::List | Count::KeptList => self.list_of(one),
            Count::Map | Count::KeptMap => self.arena.push(Type::Map(MapType {
                fields: Fields::default(),
                element: Some(one),
                atomic: false,
            })),
            Count::One | Count::Kept | Count::Written | Count::Optional | Count::Nullable => one,
        };
        Field {
            type_,
            zero: zero(field),
            strategic: Strategic::default(),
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
fn zero(field: &messages::Field) -> Option<Value> {
    match (field.count, field.form) {
        (Count::KeptList | Count::KeptMap, _) => Some(Value::Null),
        (Count::Kept | Count::Written, form) => Some(match form {
            Form::Text => "".into(),
            Form::Boolean => false.into(),
            Form::Integer | Form::Long | Form::Double | Form::IntOrText => 0.into(),
            Form::Quantity => "0".into(),
            Form::Message(_) => Map::new().into(),
            Form::Bytes | Form::Time | Form::MicroTime | Form::Json | Form::Texts => Value::Null,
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
    fn a_review_owns_what_was_asked_and_no_structs_that_always_are() {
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
