//! The field table of the provider configs, which drives the validation, merge and planning of hosted clusters.
//!
//! The `config!` macro generates both a struct and its rows of the table, so the two cannot diverge.

use std::collections::BTreeMap;

use serde_json::Value;

/// How a value is compared and merged.
#[derive(Clone, Copy, Debug)]
pub enum Form {
    /// A string.
    Text,
    /// An integer.
    Integer,
    /// A boolean.
    Boolean,
    /// A list whose order and duplicates are ignored. It is merged as one value.
    Set(&'static Form),
    /// A map of strings. Each key is merged separately.
    Map,
    /// A struct. Each field is merged separately.
    Struct(&'static [Field]),
    /// An atomic struct. It is merged as one value.
    Whole(&'static [Field]),
    /// A list of structs that are identified by the string field of this name.
    Keyed(&'static str, &'static [Field]),
}

/// An upstream switch, such as autoscaling, that makes the cloud manage a field while it is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// A JSON pointer to the switch, relative to the same list item (a pool).
    Item(&'static str),
    /// A JSON pointer to the switch, relative to the upstream config.
    Cluster(&'static str),
}

/// How the reconciler treats a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// The field identifies the cluster or list item. It is immutable and never merged.
    Identity,
    /// The field configures access to the cloud. It is mutable and never merged.
    Access,
    /// The field can only be set at creation.
    Fixed,
    /// The cloud API call of this name updates the field. Fields with the same call are sent together.
    Call(&'static str),
}

/// One row of the field table.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// The JSON name.
    pub name: &'static str,
    /// How the value is compared and merged.
    pub form: Form,
    /// How the reconciler treats the field.
    pub usage: Use,
    /// Whether the field must be set.
    pub required: bool,
    /// The atomic group. Fields of one struct that share a group are merged as one value.
    pub group: Option<&'static str>,
    /// Whether the field is a Kubernetes version, which cannot be downgraded.
    pub version: bool,
    /// The switches that make the cloud manage the field.
    pub owners: &'static [Owner],
    /// Whether the provider reports the field. An unreported field is never adopted.
    pub reported: bool,
    /// Whether an empty set of CIDR blocks allows all addresses, and so equals `0.0.0.0/0` with or without `::/0`.
    pub any_is_empty: bool,
    /// Whether an empty value lets the cloud choose. Create-only fields always behave this way.
    pub is_left_when_empty: bool,
    /// The value that an empty string stands for.
    pub empty_means: &'static str,
    /// Whether values are compared case-insensitively.
    pub any_case: bool,
    /// The fields that can each identify the referenced object. Two structs are equal if they share one identifier and agree on
    /// every field that both set.
    pub named_by: &'static [&'static str],
    /// The allowed values. An empty list allows any value.
    pub words: &'static [&'static str],
}

impl Field {
    /// Returns a row with default settings. `config!` fills in the name and the form.
    pub(crate) const fn of(usage: Use) -> Self {
        Self {
            name: "",
            form: Form::Text,
            usage,
            required: false,
            group: None,
            version: false,
            owners: &[],
            reported: true,
            any_is_empty: false,
            is_left_when_empty: false,
            empty_means: "",
            any_case: false,
            named_by: &[],
            words: &[],
        }
    }

    /// Puts the field in an atomic group.
    #[must_use]
    pub(crate) const fn group(self, group: &'static str) -> Self {
        Self {
            group: Some(group),
            ..self
        }
    }

    /// Marks the field as a Kubernetes version.
    #[must_use]
    pub(crate) const fn version(self) -> Self {
        Self {
            version: true,
            ..self
        }
    }

    /// Lets the cloud manage the field while any of these switches is on.
    #[must_use]
    pub(crate) const fn unless(self, owners: &'static [Owner]) -> Self {
        Self { owners, ..self }
    }

    /// Marks the field as required.
    #[must_use]
    pub(crate) const fn required(self) -> Self {
        Self {
            required: true,
            ..self
        }
    }

    /// Marks the field as not reported by the provider.
    #[must_use]
    pub(crate) const fn unreported(self) -> Self {
        Self {
            reported: false,
            ..self
        }
    }

    /// Makes `0.0.0.0/0` equal to an empty set.
    #[must_use]
    pub(crate) const fn any_is_empty(self) -> Self {
        Self {
            any_is_empty: true,
            ..self
        }
    }

    /// Lets the cloud choose the value if the field is empty.
    #[must_use]
    pub(crate) const fn left_when_empty(self) -> Self {
        Self {
            is_left_when_empty: true,
            ..self
        }
    }

    /// Sets the value that an empty string stands for.
    #[must_use]
    pub(crate) const fn empty_means(self, text: &'static str) -> Self {
        Self {
            empty_means: text,
            ..self
        }
    }

    /// Makes comparisons case-insensitive.
    #[must_use]
    pub(crate) const fn any_case(self) -> Self {
        Self {
            any_case: true,
            ..self
        }
    }

    /// Sets the fields that can each identify the referenced object.
    #[must_use]
    pub(crate) const fn named_by(self, members: &'static [&'static str]) -> Self {
        Self {
            named_by: members,
            ..self
        }
    }

    /// Sets the allowed values.
    #[must_use]
    pub(crate) const fn words(self, words: &'static [&'static str]) -> Self {
        Self { words, ..self }
    }

    /// Returns whether the field takes part in the merge.
    pub const fn is_merged(&self) -> bool {
        matches!(self.usage, Use::Fixed | Use::Call(_))
    }

    /// Returns whether the field can only be set at creation.
    pub const fn is_immutable(&self) -> bool {
        matches!(self.usage, Use::Identity | Use::Fixed)
    }
}

/// The row of a required identity field.
pub(super) const IDENTITY: Field = Field::of(Use::Identity).required();
/// The row of a field that configures access to the cloud.
pub(super) const ACCESS: Field = Field::of(Use::Access);
/// The row of a create-only field.
pub(super) const FIXED: Field = Field::of(Use::Fixed);
/// Returns the row of a field that the named cloud API call updates.
pub(super) const fn call(name: &'static str) -> Field {
    Field::of(Use::Call(name))
}

/// A Rust type that can be the type of a config field.
pub(crate) trait Formed {
    /// How values of the type are compared and merged.
    const FORM: Form;
}

macro_rules! formed {
    ($($type:ty = $form:expr),* $(,)?) => { $( impl Formed for $type { const FORM: Form = $form; } )* };
}
formed!(
    String = Form::Text,
    i64 = Form::Integer,
    bool = Form::Boolean,
    Vec<String> = Form::Set(&Form::Text),
    BTreeMap<String, String> = Form::Map,
);

/// Adds server-side apply markers to a schema: keyed lists merge by key, and sets and atomic structs are replaced.
pub(super) fn schema(form: Form, mut schema: Value) -> Value {
    match form {
        Form::Keyed(key, _) => {
            schema["x-kubernetes-list-type"] = "map".into();
            schema["x-kubernetes-list-map-keys"] = serde_json::json!([key]);
            schema["items"]["required"] = serde_json::json!([key]);
        }
        Form::Set(_) => schema["x-kubernetes-list-type"] = "atomic".into(),
        Form::Whole(_) => schema["x-kubernetes-map-type"] = "atomic".into(),
        Form::Text | Form::Integer | Form::Boolean | Form::Map | Form::Struct(_) => {}
    }
    schema
}

/// Declares config structs with optional fields. `None` (absent or null) is unmanaged; any other value, even an empty one, is
/// managed and serialized unchanged. A `plain` struct merges by field and a `whole` struct as one value. Lists of a `keyed "f"`
/// struct merge by the field `f`, and lists of an `element` struct are sets.
macro_rules! config {
    ($(
        $(#[$($meta:tt)*])*
        $mode:ident $($key:literal)? struct $Name:ident {
            $( $(#[$($field_meta:tt)*])* $field:ident $text:literal : $type:ty = $row:expr; )*
        }
    )*) => { $(
        $(#[$($meta)*])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        pub struct $Name {
            $(
                $(#[$($field_meta)*])*
                #[serde(rename = $text, skip_serializing_if = "Option::is_none")]
                pub $field: Option<$type>,
            )*
        }

        impl $Name {
            /// The rows of the field table, in declaration order.
            pub const FIELDS: &'static [crate::hosted::table::Field] = &[$(
                crate::hosted::table::Field {
                    name: $text,
                    form: <$type as crate::hosted::table::Formed>::FORM,
                    ..$row
                },
            )* ];
        }

        impl crate::openapi::Shape for $Name {
            fn shape() -> serde_json::Value {
                let fields = vec![$( (
                    $text.to_owned(),
                    crate::hosted::table::schema(
                        <$type as crate::hosted::table::Formed>::FORM,
                        <$type as crate::openapi::Shape>::shape(),
                    ),
                    crate::openapi::docs!($(#[$($field_meta)*])*).to_owned(),
                ), )* ];
                crate::openapi::structure(crate::openapi::docs!($(#[$($meta)*])*), fields)
            }
        }

        crate::hosted::table::config!(@form $mode $($key)? $Name);
    )* };
    (@form plain $Name:ident) => {
        impl crate::hosted::table::Formed for $Name {
            const FORM: crate::hosted::table::Form = crate::hosted::table::Form::Struct($Name::FIELDS);
        }
    };
    (@form whole $Name:ident) => {
        impl crate::hosted::table::Formed for $Name {
            const FORM: crate::hosted::table::Form = crate::hosted::table::Form::Whole($Name::FIELDS);
        }
    };
    (@form element $Name:ident) => {
        impl crate::hosted::table::Formed for Vec<$Name> {
            const FORM: crate::hosted::table::Form =
                crate::hosted::table::Form::Set(&crate::hosted::table::Form::Whole($Name::FIELDS));
        }
    };
    (@form keyed $key:literal $Name:ident) => {
        impl crate::hosted::table::Formed for Vec<$Name> {
            const FORM: crate::hosted::table::Form = crate::hosted::table::Form::Keyed($key, $Name::FIELDS);
        }
    };
}
pub(crate) use config;
