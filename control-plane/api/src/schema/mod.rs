//! The merge schema: the information about a kind's fields that server-side apply and strategic merge patch need.
//!
//! A schema is an arena of types; a [`TypeRef`] names one of them and keeps the arena alive. Types refer to each other by
//! index, so recursive kinds (`JSONSchemaProps`) need no reference cycles. A value that the schema does not describe is
//! *untyped*: its maps are granular and its lists are atomic.

mod builtin;
mod native;
mod structural;
pub(crate) mod unknown;

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

pub use builtin::{SchemaError, Schemas};
use serde_json::Value;

pub(crate) use crate::by_name::ByName;

/// The index of a type in its arena.
pub(crate) type TypeId = u32;

/// The type of untyped values. The first three indices are the same in every arena.
pub(crate) const ANY: TypeId = 0;
const ANY_MAP: TypeId = 1;
const ANY_LIST: TypeId = 2;

/// The scalar types that merging distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scalar {
    String,
    Number,
    Boolean,
    /// Quantities, int-or-string.
    Any,
}

/// How the elements of a list are identified (`x-kubernetes-list-type`).
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ListKind {
    /// The list is replaced as a whole.
    Atomic,
    /// Scalars, each at most once.
    Set,
    /// Objects, identified by these fields, sorted by name. An absent field takes the default of the element's schema.
    Map(Box<[(Box<str>, Option<Value>)]>),
}

#[derive(Clone, Debug)]
pub(crate) struct ListType {
    pub element: TypeId,
    pub kind: ListKind,
}

/// The named fields of a map, in no meaningful order.
pub(crate) type Fields = ByName<Box<str>, Field>;

#[derive(Clone, Debug, Default)]
pub(crate) struct MapType {
    pub fields: Fields,
    /// The type of the keys that are not in `fields`, or `None` if no other keys are allowed.
    pub element: Option<TypeId>,
    /// Whether the map is replaced as a whole.
    pub atomic: bool,
}

impl MapType {
    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        self.fields.get(name)
    }
}

/// A named field of a map.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub type_: TypeId,
    /// The zero value (`{}`, `""`, `0`) that the field has when it is omitted. Only built-in kinds have one, because their
    /// non-pointer struct fields cannot be absent.
    pub zero: Option<Value>,
    pub strategic: PatchStrategy,
}

/// A field's `patchStrategy` and `patchMergeKey`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PatchStrategy {
    /// For lists: whether elements are merged instead of replaced.
    pub merge: bool,
    /// For objects: whether the patch's value replaces the live one.
    pub replace: bool,
    /// Whether the field has the `retainKeys` strategy.
    pub retain_keys: bool,
    pub merge_key: Option<Box<str>>,
}

#[derive(Clone, Debug)]
pub(crate) enum Type {
    /// Untyped: the value determines the type.
    Any,
    Scalar(Scalar),
    Map(MapType),
    List(ListType),
}

/// An arena of types.
#[derive(Debug)]
pub(crate) struct Arena {
    types: Vec<Type>,
    /// Whether absent fields have zero values and null means absent, as in built-in types.
    builtin: bool,
}

impl Arena {
    fn new(builtin: bool) -> Self {
        let map = MapType {
            element: Some(ANY),
            ..MapType::default()
        };
        let list = ListType {
            element: ANY,
            kind: ListKind::Atomic,
        };
        Self {
            types: vec![Type::Any, Type::Map(map), Type::List(list)],
            builtin,
        }
    }

    fn push(&mut self, type_: Type) -> TypeId {
        self.types.push(type_);
        TypeId::try_from(self.types.len() - 1).unwrap_or(ANY)
    }
}

/// A borrowed type in its arena, which the recursive functions pass down.
#[derive(Clone, Copy)]
pub(crate) struct Ty<'a> {
    arena: &'a Arena,
    id: TypeId,
}

/// A type resolved against a value, so that an untyped one has become a scalar, map or list.
#[derive(Clone, Copy)]
pub(crate) enum ResolvedType<'a> {
    Scalar(Scalar),
    Map(&'a MapType),
    List(&'a ListType),
}

impl<'a> Ty<'a> {
    pub(crate) fn at(self, id: TypeId) -> Self {
        Self { id, ..self }
    }

    pub(crate) fn builtin(self) -> bool {
        self.arena.builtin
    }

    /// Resolves this type against `value`.
    pub(crate) fn resolve(self, value: &Value) -> ResolvedType<'a> {
        let types = &self.arena.types;
        let type_ = match (&types[self.id as usize], value) {
            (Type::Any, Value::Array(_)) => &types[ANY_LIST as usize],
            (Type::Any, Value::Object(_) | Value::Null) => &types[ANY_MAP as usize],
            (type_, _) => type_,
        };
        match type_ {
            Type::Scalar(scalar) => ResolvedType::Scalar(*scalar),
            Type::Map(map) => ResolvedType::Map(map),
            Type::List(list) => ResolvedType::List(list),
            Type::Any => ResolvedType::Scalar(Scalar::Any),
        }
    }

    /// Returns the map type, if this type can be a map.
    pub(crate) fn map(self) -> Option<&'a MapType> {
        match &self.arena.types[self.id as usize] {
            Type::Map(map) => Some(map),
            Type::Any => self.at(ANY_MAP).map(),
            _ => None,
        }
    }

    /// Returns the list type, if this type can be a list.
    pub(crate) fn list(self) -> Option<&'a ListType> {
        match &self.arena.types[self.id as usize] {
            Type::List(list) => Some(list),
            Type::Any => self.at(ANY_LIST).list(),
            _ => None,
        }
    }

    /// Returns the type of a field or key, which is untyped if the map does not describe it.
    pub(crate) fn child(self, map: &MapType, name: &str) -> Self {
        self.value_type(map, map.field(name))
    }

    /// Returns the type of a field like [`Self::child`], for a field that was already looked up.
    pub(crate) fn value_type(self, map: &MapType, field: Option<&Field>) -> Self {
        self.at(match field {
            Some(field) => field.type_,
            None => map.element.unwrap_or(ANY),
        })
    }
}

/// The merge schema of a kind. It is cheap to clone.
#[derive(Clone)]
pub struct TypeRef {
    arena: Arc<Arena>,
    id: TypeId,
}

impl TypeRef {
    /// Returns the schema of a custom resource without one: standard metadata, and otherwise granular maps and atomic lists.
    pub fn untyped() -> Self {
        static UNTYPED: OnceLock<TypeRef> = OnceLock::new();
        UNTYPED
            .get_or_init(|| {
                let mut arena = Arena::new(false);
                let metadata = builtin::object_meta(&mut arena);
                let root = MapType {
                    fields: Fields::from_iter([("metadata", Field::plain(metadata))]),
                    element: Some(ANY),
                    atomic: false,
                };
                let id = arena.push(Type::Map(root));
                Self {
                    arena: Arc::new(arena),
                    id,
                }
            })
            .clone()
    }

    /// Builds the schema of a custom resource from its CRD's `openAPIV3Schema`. It never fails: unrecognized parts are untyped.
    pub fn structural(schema: &Value) -> Self {
        structural::build(schema)
    }

    /// Returns whether the type names the field at a path.
    pub fn declares(&self, path: &[&str]) -> bool {
        let mut current = self.ty();
        for name in path {
            match current.map() {
                Some(map) if map.field(name).is_some() => current = current.child(map, name),
                _ => return false,
            }
        }
        true
    }

    /// Returns whether this is the schema of a built-in Kubernetes kind.
    pub(crate) fn is_builtin(&self) -> bool {
        self.arena.builtin
    }

    pub(crate) fn ty(&self) -> Ty<'_> {
        Ty {
            arena: &self.arena,
            id: self.id,
        }
    }
}

impl fmt::Debug for TypeRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypeRef")
            .field("id", &self.id)
            .field("builtin", &self.arena.builtin)
            .finish_non_exhaustive()
    }
}

impl Field {
    fn plain(type_: TypeId) -> Self {
        Self {
            type_,
            zero: None,
            strategic: PatchStrategy::default(),
        }
    }
}
