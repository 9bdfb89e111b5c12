//! Macros that declare API types. Fields are camel case, empty ones are omitted, and `null` and unknown fields are tolerated.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::NodeSelector,
    apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta},
};
use serde::{Deserialize, Deserializer};

use crate::quantity::Quantity;

/// Decides whether a field is omitted on serialization, like Go's `omitempty`. Empty strings, lists, maps and options and
/// `false` are omitted, but numbers never are.
pub(crate) trait Absent {
    /// Returns whether the value is omitted.
    fn absent(&self) -> bool;
}

impl<T> Absent for Option<T> {
    fn absent(&self) -> bool {
        self.is_none()
    }
}

impl<T> Absent for Vec<T> {
    fn absent(&self) -> bool {
        self.is_empty()
    }
}

impl<K, V> Absent for BTreeMap<K, V> {
    fn absent(&self) -> bool {
        self.is_empty()
    }
}

impl Absent for String {
    fn absent(&self) -> bool {
        self.is_empty()
    }
}

impl Absent for bool {
    fn absent(&self) -> bool {
        !self
    }
}

macro_rules! always_written {
    ($($type:ty),*) => { $(impl Absent for $type { fn absent(&self) -> bool { false } })* };
}
always_written!(
    i32,
    i64,
    u32,
    u64,
    Quantity,
    ObjectMeta,
    LabelSelector,
    NodeSelector,
    serde_json::Value
);

/// Deserializes `null` as the default value, as kube-apiserver does.
pub(crate) fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// Declares API structs with their serde and OpenAPI implementations. Every field is optional on deserialization, so that
/// validation can report a missing field with its path. The doc comments become the schema's descriptions.
macro_rules! wire {
    ($(
        $(#[$($meta:tt)*])*
        pub struct $Name:ident {
            $( $(#[$($field_meta:tt)*])* pub $field:ident : $type:ty ),* $(,)?
        }
    )*) => { $(
        $(#[$($meta)*])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $Name {
            $(
                $(#[$($field_meta)*])*
                #[serde(
                    skip_serializing_if = "crate::wire::Absent::absent",
                    deserialize_with = "crate::wire::null_as_default"
                )]
                pub $field: $type,
            )*
        }

        impl crate::wire::Absent for $Name {
            fn absent(&self) -> bool {
                false
            }
        }

        impl crate::openapi::Shape for $Name {
            fn shape() -> serde_json::Value {
                crate::openapi::structure(
                    crate::openapi::docs!($(#[$($meta)*])*),
                    vec![$((
                        crate::openapi::field_name(
                            stringify!($field),
                            crate::openapi::renamed!($(#[$($field_meta)*])*),
                        ),
                        <$type as crate::openapi::Shape>::shape(),
                        crate::openapi::docs!($(#[$($field_meta)*])*).to_owned(),
                    )),*],
                )
            }
        }
    )* };
}
pub(crate) use wire;

/// Declares string enums. An unknown value is preserved and left to validation to reject, so that deserialization never fails
/// on a value from a newer version.
macro_rules! words {
    ($(
        $(#[$meta:meta])*
        pub enum $Name:ident {
            $( $(#[$variant_meta:meta])* $Variant:ident = $text:literal ),* $(,)?
        }
    )*) => { $(
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $Name {
            $( $(#[$variant_meta])* $Variant, )*
            /// An unknown value, preserved verbatim.
            Other(String),
        }

        impl $Name {
            /// The serialized forms of the known values.
            pub const KNOWN: &[&str] = &[$($text),*];

            /// Returns the serialized form.
            pub fn as_str(&self) -> &str {
                match self {
                    $( Self::$Variant => $text, )*
                    Self::Other(text) => text,
                }
            }

            /// Returns whether the value is one of [`Self::KNOWN`].
            pub fn is_known(&self) -> bool {
                !matches!(self, Self::Other(_))
            }
        }

        impl crate::openapi::Shape for $Name {
            fn shape() -> serde_json::Value {
                serde_json::json!({"type": "string", "enum": Self::KNOWN})
            }
        }

        impl From<&str> for $Name {
            fn from(text: &str) -> Self {
                match text {
                    $( $text => Self::$Variant, )*
                    _ => Self::Other(text.to_owned()),
                }
            }
        }

        impl std::fmt::Display for $Name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl serde::Serialize for $Name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> serde::Deserialize<'de> for $Name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
                Ok(Self::from(text.as_ref()))
            }
        }
    )* };
}
pub(crate) use words;

/// Declares a top-level API object. `apiVersion` and `kind` are serialized, and ignored on deserialization.
macro_rules! object {
    (
        $(#[$($meta:tt)*])*
        $Kind:ident, $plural:literal in $group:literal / $version:literal, $Scope:ident, $Spec:ty $(, $Status:ty)?
    ) => {
        $(#[$($meta)*])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $Kind {
            /// The standard object metadata.
            #[serde(deserialize_with = "crate::wire::null_as_default")]
            pub metadata: k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta,
            /// The desired state.
            #[serde(deserialize_with = "crate::wire::null_as_default")]
            pub spec: $Spec,
            $(
                /// The most recently observed state.
                #[serde(deserialize_with = "crate::wire::null_as_default")]
                pub status: Option<$Status>,
            )?
        }

        impl $Kind {
            /// The `apiVersion`, as `group/version`.
            pub const API_VERSION: &str = concat!($group, "/", $version);
            /// The `kind`.
            pub const KIND: &str = stringify!($Kind);

            /// Creates an object with this name and spec.
            pub fn new(name: &str, spec: $Spec) -> Self {
                let mut object = Self { spec, ..Self::default() };
                object.metadata.name = Some(name.to_owned());
                object
            }

            /// Returns `metadata.name`, or an empty string if it is unset.
            pub fn name(&self) -> &str {
                self.metadata.name.as_deref().unwrap_or_default()
            }

            /// Returns `metadata.namespace`, or an empty string if it is unset.
            pub fn namespace(&self) -> &str {
                self.metadata.namespace.as_deref().unwrap_or_default()
            }
        }

        impl crate::openapi::Shape for $Kind {
            fn shape() -> serde_json::Value {
                let mut shape = crate::openapi::structure(
                    crate::openapi::docs!($(#[$($meta)*])*),
                    vec![
                        (
                            "spec".to_owned(),
                            <$Spec as crate::openapi::Shape>::shape(),
                            "The desired state of the object.".to_owned(),
                        ),
                        $((
                            "status".to_owned(),
                            <$Status as crate::openapi::Shape>::shape(),
                            "The most recently observed state of the object.".to_owned(),
                        ),)?
                    ],
                );
                shape["required"] = serde_json::json!(["spec"]);
                shape
            }
        }

        impl serde::Serialize for $Kind {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                use serde::ser::SerializeStruct;
                let mut object = serializer.serialize_struct(Self::KIND, 5)?;
                object.serialize_field("apiVersion", Self::API_VERSION)?;
                object.serialize_field("kind", Self::KIND)?;
                object.serialize_field("metadata", &self.metadata)?;
                object.serialize_field("spec", &self.spec)?;
                $(
                    let status: &Option<$Status> = &self.status;
                    if let Some(status) = status {
                        object.serialize_field("status", status)?;
                    }
                )?
                object.end()
            }
        }

        impl kube_core::Resource for $Kind {
            type DynamicType = ();
            type Scope = kube_core::$Scope;

            fn kind((): &()) -> std::borrow::Cow<'_, str> {
                Self::KIND.into()
            }

            fn group((): &()) -> std::borrow::Cow<'_, str> {
                $group.into()
            }

            fn version((): &()) -> std::borrow::Cow<'_, str> {
                $version.into()
            }

            fn plural((): &()) -> std::borrow::Cow<'_, str> {
                $plural.into()
            }

            fn meta(&self) -> &k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
                &self.metadata
            }

            fn meta_mut(&mut self) -> &mut k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
                &mut self.metadata
            }
        }
    };
}
pub(crate) use object;
