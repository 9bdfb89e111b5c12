//! What a config's fields are: the one table that validation, merge and plan of hosted clusters go by.
//!
//! A struct declared with `config!` is both the type and its rows of the table, so the two cannot drift apart.

use std::collections::BTreeMap;

use serde_json::Value;

/// How a value is compared and merged.
#[derive(Clone, Copy, Debug)]
pub enum Form {
    /// One text.
    Text,
    /// One whole number.
    Integer,
    /// True or false.
    Boolean,
    /// A list in which order and duplicates mean nothing; merged as one value.
    Set(&'static Form),
    /// Texts by key; each key is a leaf.
    Map,
    /// A struct; each of its fields is merged by itself.
    Struct(&'static [Field]),
    /// A struct that only makes sense as a whole; merged as one value.
    Whole(&'static [Field]),
    /// A list of structs, told apart by the field of this name, which is a text.
    Keyed(&'static str, &'static [Field]),
}

/// Part of a cluster whose value is the cloud's own while a switch upstream is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// A JSON pointer in the same item (a pool's own switch).
    Item(&'static str),
    /// A JSON pointer in the whole upstream config.
    Cluster(&'static str),
}

/// What a field is to the loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Tells which cluster it is: required, never changes, never merged.
    Identity,
    /// Says how the cloud is reached: changes at will, never merged.
    Access,
    /// Decided at creation; upstream it never changes again.
    Fixed,
    /// Changed by the call of this name: fields of one call go to the cloud together.
    Call(&'static str),
}

/// One field of a config.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// As it is written.
    pub name: &'static str,
    /// How it is compared.
    pub form: Form,
    /// What the loop does with it.
    pub usage: Use,
    /// A value must be given.
    pub required: bool,
    /// Fields of one struct with the same group are merged as one value.
    pub group: Option<&'static str>,
    /// A Kubernetes version, which never goes down.
    pub version: bool,
    /// When the value belongs to the cloud.
    pub owners: &'static [Owner],
    /// The provider reports it. One that it does not is never adopted.
    pub reported: bool,
    /// A set of addresses in which none means any: `0.0.0.0/0`, alone or with `::/0`, is the same as nothing.
    pub any_is_empty: bool,
    /// An empty value leaves the choice to the cloud, which always has one. That is so of all that only creation decides.
    pub is_left_when_empty: bool,
    /// What an empty text means.
    pub empty_means: &'static str,
    /// The cloud answers in a case of its own.
    pub any_case: bool,
    /// Members of a struct of which each names the thing: two structs are the same when one name is, and nothing that both say
    /// differs.
    pub named_by: &'static [&'static str],
    /// The values that are known; empty: any.
    pub words: &'static [&'static str],
}

impl Field {
    /// A field of no name yet; `config!` fills it in.
    pub const fn of(usage: Use) -> Self {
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

    /// The same, in an atomic group.
    #[must_use]
    pub const fn group(self, group: &'static str) -> Self {
        Self {
            group: Some(group),
            ..self
        }
    }

    /// The same, as a Kubernetes version.
    #[must_use]
    pub const fn version(self) -> Self {
        Self {
            version: true,
            ..self
        }
    }

    /// The same, while none of these is on.
    #[must_use]
    pub const fn unless(self, owners: &'static [Owner]) -> Self {
        Self { owners, ..self }
    }

    /// The same, required.
    #[must_use]
    pub const fn required(self) -> Self {
        Self {
            required: true,
            ..self
        }
    }

    /// The same, which providers do not report.
    #[must_use]
    pub const fn unreported(self) -> Self {
        Self {
            reported: false,
            ..self
        }
    }

    /// The same, with any address counting as none.
    #[must_use]
    pub const fn any_is_empty(self) -> Self {
        Self {
            any_is_empty: true,
            ..self
        }
    }

    /// The same, where an empty value leaves the choice to the cloud.
    #[must_use]
    pub const fn left_when_empty(self) -> Self {
        Self {
            is_left_when_empty: true,
            ..self
        }
    }

    /// The same, with an empty text for this one.
    #[must_use]
    pub const fn empty_means(self, text: &'static str) -> Self {
        Self {
            empty_means: text,
            ..self
        }
    }

    /// The same, in any case.
    #[must_use]
    pub const fn any_case(self) -> Self {
        Self {
            any_case: true,
            ..self
        }
    }

    /// The same, named by any of these members.
    #[must_use]
    pub const fn named_by(self, members: &'static [&'static str]) -> Self {
        Self {
            named_by: members,
            ..self
        }
    }

    /// The same, with these values.
    #[must_use]
    pub const fn words(self, words: &'static [&'static str]) -> Self {
        Self { words, ..self }
    }

    /// Whether the loop compares it at all.
    pub const fn is_merged(&self) -> bool {
        matches!(self.usage, Use::Fixed | Use::Call(_))
    }

    /// Whether it can be set at creation only.
    pub const fn is_immutable(&self) -> bool {
        matches!(self.usage, Use::Identity | Use::Fixed)
    }
}

/// Tells which cluster it is.
pub(super) const IDENTITY: Field = Field::of(Use::Identity).required();
/// Says how the cloud is reached.
pub(super) const ACCESS: Field = Field::of(Use::Access);
/// Decided at creation.
pub(super) const FIXED: Field = Field::of(Use::Fixed);
/// Changed by a call.
pub(super) const fn call(name: &'static str) -> Field {
    Field::of(Use::Call(name))
}

/// Types that have a form.
pub trait Formed {
    /// The form.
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

/// A schema with what server-side apply goes by: keyed lists are merged by their key, other lists are replaced.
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

/// Structs of nullable fields. `None` is absent or null: not managed. Anything else, empty values included, is managed
/// and written as it is. `keyed "f"`: lists of it are told apart by the field `f`; `whole`: it is merged as one value;
/// `element`: lists of it are sets.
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
            /// What its fields are, in the order in which they are declared.
            pub const FIELDS: &'static [crate::hosted::table::Field] = &[$(
                crate::hosted::table::Field {
                    name: $text,
                    form: <$type as crate::hosted::table::Formed>::FORM,
                    ..$row
                },
            )*];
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
                ), )*];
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
