//! From the OpenAPI v3 schema of a CustomResourceDefinition to a merge schema.

use std::sync::Arc;

use serde_json::Value;

use super::{
    ANY, Arena, Field, Fields, ListKind, ListType, MapType, Scalar, Type, TypeId, TypeRef, builtin,
};

/// Schemas nested deeper than this are untyped from there on.
const MAX_DEPTH: usize = 64;

pub(super) fn build(schema: &Value) -> TypeRef {
    let mut arena = Arena::new(false);
    let metadata = builtin::object_meta(&mut arena);
    let mut reader = Reader { arena, metadata };
    let mut root = match reader.read(schema, SchemaPosition::default()) {
        Type::Map(map) => map,
        _ => MapType {
            element: Some(ANY),
            ..MapType::default()
        },
    };
    reader.add_resource_fields(&mut root);
    let id = reader.arena.push(Type::Map(root));
    TypeRef {
        arena: Arc::new(reader.arena),
        id,
    }
}

/// The position of a node in a schema.
#[derive(Clone, Copy, Default)]
struct SchemaPosition {
    depth: usize,
    /// Whether this node or an ancestor preserves unknown fields. A merge then accepts them, though pruning may drop them later.
    preserves_unknown: bool,
}

impl SchemaPosition {
    fn child(self) -> Self {
        Self {
            depth: self.depth + 1,
            ..self
        }
    }
}

struct Reader {
    arena: Arena,
    /// The type of `metadata`.
    metadata: TypeId,
}

impl Reader {
    /// Adds `apiVersion`, `kind` and `metadata` to a map.
    fn add_resource_fields(&mut self, map: &mut MapType) {
        let text = self.arena.push(Type::Scalar(Scalar::String));
        for (name, id) in [
            ("apiVersion", text),
            ("kind", text),
            ("metadata", self.metadata),
        ] {
            map.fields.insert(name.into(), Field::plain(id));
        }
    }

    fn node(&mut self, schema: &Value, position: SchemaPosition) -> TypeId {
        match self.read(schema, position) {
            Type::Any => ANY,
            type_ => self.arena.push(type_),
        }
    }

    fn read(&mut self, schema: &Value, mut position: SchemaPosition) -> Type {
        if position.depth > MAX_DEPTH {
            return Type::Any;
        }
        position.preserves_unknown |= schema["x-kubernetes-preserve-unknown-fields"] == true;
        match schema["type"].as_str() {
            Some("string") => Type::Scalar(Scalar::String),
            Some("integer" | "number") => Type::Scalar(Scalar::Number),
            Some("boolean") => Type::Scalar(Scalar::Boolean),
            Some("array") => Type::List(ListType {
                element: self.node(&schema["items"], position.child()),
                kind: list_kind(schema),
            }),
            Some("object") => Type::Map(self.map(schema, position)),
            _ => Type::Any,
        }
    }

    fn map(&mut self, schema: &Value, position: SchemaPosition) -> MapType {
        let mut fields = Vec::new();
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let id = self.node(field, position.child());
            fields.push((name.as_str(), Field::plain(id)));
        }
        let fields = Fields::from_iter(fields);
        let element = match &schema["additionalProperties"] {
            Value::Object(_) => Some(self.node(&schema["additionalProperties"], position.child())),
            Value::Bool(true) => Some(ANY),
            _ if fields.is_empty() || position.preserves_unknown => Some(ANY),
            _ => None,
        };
        let mut map = MapType {
            fields,
            element,
            atomic: schema["x-kubernetes-map-type"] == "atomic",
        };
        if schema["x-kubernetes-embedded-resource"] == true {
            self.add_resource_fields(&mut map);
        }
        map
    }
}

fn list_kind(schema: &Value) -> ListKind {
    match schema["x-kubernetes-list-type"].as_str() {
        Some("set") => ListKind::Set,
        Some("map") => {
            let mut keys = schema["x-kubernetes-list-map-keys"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
                .map(|key| {
                    let default = schema["items"]["properties"][key].get("default").cloned();
                    (Box::<str>::from(key), default)
                })
                .collect::<Vec<_>>();
            keys.sort_by(|(a, _), (b, _)| a.cmp(b));
            ListKind::Map(keys.into())
        }
        _ => ListKind::Atomic,
    }
}
