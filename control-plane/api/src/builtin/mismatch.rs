//! What does not decode. The reference server decodes bodies with one decoder and the outcome of patches and applies
//! with another, and both have words of their own for it.

use serde_json::Value;

use crate::{
    object::typed::type_name,
    protobuf::table::{Count, Field, Form, Table},
    request::duplicate_fields,
};

/// A value that its field does not take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mismatch {
    /// In the words of the JSON decoder.
    pub json: String,
    /// In the words of the converter of unstructured objects.
    pub converted: String,
    /// Where it is, with list indices.
    pub path: String,
    /// The decoder goes no further: no other is told then.
    pub ends: bool,
    /// Those beside it: which one is told depends on the text.
    pub others: Vec<Self>,
}

impl Mismatch {
    /// A value that cannot be read, which both decoders leave to the type.
    pub fn of_type(why: impl Into<String>) -> Self {
        let json = why.into();
        Self {
            converted: json.clone(),
            json,
            path: String::new(),
            ends: true,
            others: Vec::new(),
        }
    }

    /// One of the metadata.
    pub fn of_metadata(why: String) -> Self {
        Self {
            path: "metadata".to_owned(),
            ends: !why.starts_with("json: cannot unmarshal"),
            ..Self::of_type(why)
        }
    }

    /// Both; without a text this one is first.
    pub fn beside(mut self, mut other: Self) -> Self {
        let more = std::mem::take(&mut other.others);
        self.others.push(other);
        self.others.extend(more);
        self
    }

    /// The one that is told of a body: the first that ends the decoding, or the first of all, in the order of its text.
    pub fn first_in(mut self, text: &[u8]) -> Self {
        let mut all = std::mem::take(&mut self.others);
        all.insert(0, self);
        if all.iter().any(|one| one.ends) {
            all.retain(|one| one.ends);
        }
        // An element of a list is where its field is.
        for one in &mut all {
            while one.path.ends_with(']')
                && let Some(end) = one.path.rfind('[')
            {
                one.path.truncate(end);
            }
        }
        let paths = all.iter().map(|one| one.path.clone()).collect();
        let first = match all.len() {
            1 => None,
            _ => duplicate_fields::first(text, paths),
        };
        let place = all.iter().position(|one| Some(&one.path) == first.as_ref());
        all.swap_remove(place.unwrap_or(0))
    }

    /// A value of another JSON type than the field's. `within`: the Go struct; `path`: the dotted names down to the
    /// field, without list indices; `whole`: the value stands for the whole field and not for an element of it.
    pub fn of_field(found: &Value, within: &str, path: &str, field: &Field, whole: bool) -> Self {
        let wanted = if whole {
            go_type(field)
        } else {
            element_type(field)
        };
        let json_type = match found {
            Value::Number(number) if is_integer(field.form) => format!("number {number}"),
            other => type_name(other),
        };
        Self {
            json: format!(
                "json: cannot unmarshal {json_type} into Go struct field {within}.{path} of type {wanted}"
            ),
            converted: converted(found, field, whole, &wanted),
            path: String::new(),
            ends: false,
            others: Vec::new(),
        }
    }
}

fn is_integer(form: Form) -> bool {
    matches!(form, Form::Integer | Form::Long)
}

fn converted(found: &Value, field: &Field, whole: bool, wanted: &str) -> String {
    let kind = kind_of(found);
    if whole && matches!(field.count, Count::List | Count::KeptList) {
        return format!("cannot restore slice from {kind}");
    }
    if whole && matches!(field.count, Count::Map | Count::KeptMap) {
        return format!("cannot restore map from {kind}");
    }
    match (field.form, found) {
        (Form::Message(_), _) => format!("cannot restore struct from: {kind}"),
        (Form::Bytes | Form::Texts, _) => format!("cannot restore slice from {kind}"),
        // Go converts numbers to text and numbers to numbers, in principle.
        (Form::Text, Value::Number(number)) if !number.is_f64() => {
            format!("cannot convert {kind} to {wanted}")
        }
        (Form::Integer | Form::Long, Value::Number(_)) => {
            format!("cannot convert {kind} to {wanted}")
        }
        (Form::Text, _) => "unrecognized type: string".into(),
        (Form::Boolean, _) => "unrecognized type: bool".into(),
        (Form::Long, _) => "unrecognized type: int64".into(),
        _ => "unrecognized type: int32".into(),
    }
}

/// What Go's reflection calls the kind of a decoded value.
fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "invalid",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}

/// The Go type of a whole field, as an error names it.
fn go_type(field: &Field) -> String {
    if let Some(alias) = field.alias {
        return alias.into();
    }
    match field.count {
        Count::List | Count::KeptList => format!("[]{}", element_type(field)),
        Count::Map | Count::KeptMap => format!("map[string]{}", element_type(field)),
        _ => element_type(field),
    }
}

/// The Go type of one value of a field.
fn element_type(field: &Field) -> String {
    if let Some(alias) = field.alias {
        return alias.trim_start_matches("[]").into();
    }
    match field.form {
        Form::Text => "string".into(),
        Form::Boolean => "bool".into(),
        Form::Integer => "int32".into(),
        Form::Long => "int64".into(),
        Form::Double => "float64".into(),
        Form::Bytes => "[]uint8".into(),
        Form::Time => "v1.Time".into(),
        Form::MicroTime => "v1.MicroTime".into(),
        Form::Quantity => "resource.Quantity".into(),
        Form::IntOrText => "intstr.IntOrString".into(),
        Form::Json => "runtime.RawExtension".into(),
        Form::Texts => "[]string".into(),
        Form::Message(of) => {
            let name = Table::get().name(of);
            name.split_once('.').map_or(name, |(_, short)| short).into()
        }
    }
}
