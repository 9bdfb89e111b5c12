//! Structs as the reference server prints them in errors: its own types, with Go's names and with every field, where
//! the API's JSON has other names and leaves out what is empty.

pub(crate) mod difference;

use std::{collections::BTreeMap, fmt, sync::LazyLock};

use serde_json::Value;

/// The types, by their names.
static TYPES: LazyLock<BTreeMap<&'static str, Vec<Field>>> = LazyLock::new(|| {
    include_str!("types.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| {
            let mut words = line.split(' ');
            let name = words.next().unwrap_or_default();
            (name, words.map(Field::of).collect())
        })
        .collect()
});

/// A field of a type.
struct Field {
    name: &'static str,
    /// What the API calls it; empty when that is the name with a small first letter.
    key: &'static str,
    form: &'static str,
}

impl Field {
    fn of(text: &'static str) -> Self {
        let mut parts = text.splitn(3, ':');
        let mut next = || parts.next().unwrap_or_default();
        Self {
            name: next(),
            key: next(),
            form: next(),
        }
    }

    /// What is in the field; `holder` is the struct around that.
    fn value<'v>(&self, of: &'v Value, holder: &'v Value) -> &'v Value {
        if let Some(higher) = self.key.strip_prefix('^') {
            return &holder[higher];
        }
        if !self.key.is_empty() {
            return &of[self.key];
        }
        let mut letters = self.name.chars();
        let first = letters.next().map(|letter| letter.to_ascii_lowercase());
        let name = first.into_iter().chain(letters).collect::<String>();
        &of[name.as_str()]
    }
}

/// JSON whose fields keep their order.
#[derive(Debug, PartialEq, Eq)]
enum Shown {
    Plain(String),
    List(Vec<Shown>),
    Struct(Vec<(String, Shown)>),
}

/// A value of this type as the reference server prints it.
pub fn shown(type_: &str, value: &Value) -> String {
    of_type(type_, value, &Value::Null).to_string()
}

/// What the reference server says of a value of this type that has changed: the lines that differ.
pub fn difference(type_: &str, old: &Value, new: &Value) -> String {
    let lines = |value: &Value| {
        let mut lines = String::new();
        of_type(type_, value, &Value::Null).write_lines(0, &mut lines);
        lines
    };
    difference::unified(&lines(old), &lines(new))
}

fn of_type(type_: &str, value: &Value, holder: &Value) -> Shown {
    let Some(fields) = TYPES.get(type_) else {
        return plain(value);
    };
    let mut shown = Vec::with_capacity(fields.len());
    for field in fields {
        if field.name == "@" {
            let metadata = value["metadata"].as_object().into_iter().flatten();
            shown.extend(metadata.map(|(name, value)| (name.clone(), plain(value))));
            continue;
        }
        let part = field.value(value, holder);
        shown.push((field.name.to_owned(), of_form(field.form, part, value)));
    }
    Shown::Struct(shown)
}

fn of_form(form: &str, value: &Value, holder: &Value) -> Shown {
    let absent = |text: &str| Shown::Plain(text.to_owned());
    match form {
        "s" if value.is_null() => absent("\"\""),
        "b" if value.is_null() => absent("false"),
        "i" if value.is_null() => absent("0"),
        "Q" if value.is_null() => absent("\"0\""),
        "~" | "s" | "b" | "i" | "Q" => plain(value),
        _ => {
            if let Some(item) = form.strip_prefix("[]") {
                return match value.as_array() {
                    Some(items) => Shown::List(
                        items
                            .iter()
                            .map(|value| of_type(item, value, holder))
                            .collect(),
                    ),
                    None => absent("null"),
                };
            }
            match form.strip_prefix('*') {
                Some(_) if value.is_null() => absent("null"),
                Some(type_) => of_type(type_, value, holder),
                None => of_type(form, value, holder),
            }
        }
    }
}

fn plain(value: &Value) -> Shown {
    match value {
        Value::Array(items) => Shown::List(items.iter().map(plain).collect()),
        Value::Object(fields) => Shown::Struct(
            fields
                .iter()
                .map(|(name, value)| (name.clone(), plain(value)))
                .collect(),
        ),
        value => Shown::Plain(value.to_string()),
    }
}

impl Shown {
    /// Writes each field and item on a line of its own, one space further in than what holds it.
    fn write_lines(&self, depth: usize, out: &mut String) {
        let (open, close, count) = match self {
            Self::Plain(text) => return out.push_str(text),
            Self::List(items) => ('[', ']', items.len()),
            Self::Struct(fields) => ('{', '}', fields.len()),
        };
        out.push(open);
        for index in 0..count {
            out.push_str(if index == 0 { "\n" } else { ",\n" });
            out.push_str(&" ".repeat(depth + 1));
            match self {
                Self::Plain(_) => {}
                Self::List(items) => items[index].write_lines(depth + 1, out),
                Self::Struct(fields) => {
                    let (name, value) = &fields[index];
                    out.push_str(&Value::from(name.as_str()).to_string());
                    out.push_str(": ");
                    value.write_lines(depth + 1, out);
                }
            }
        }
        if count > 0 {
            out.push('\n');
            out.push_str(&" ".repeat(depth));
        }
        out.push(close);
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(text) => f.write_str(text),
            Self::List(items) => {
                f.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    let comma = if index == 0 { "" } else { "," };
                    write!(f, "{comma}{item}")?;
                }
                f.write_str("]")
            }
            Self::Struct(fields) => {
                f.write_str("{")?;
                for (index, (name, value)) in fields.iter().enumerate() {
                    let comma = if index == 0 { "" } else { "," };
                    write!(f, "{comma}{}:{value}", Value::from(name.as_str()))?;
                }
                f.write_str("}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_type_is_known() {
        for (name, fields) in TYPES.iter() {
            for field in fields {
                let inner = field.form.trim_start_matches(['*', '[', ']']);
                let is_plain = ["~", "s", "b", "i", "Q", ""].contains(&inner);
                assert!(
                    is_plain || TYPES.contains_key(inner),
                    "{name}.{}",
                    field.name
                );
            }
        }
    }

    #[test]
    fn every_field_is_there() {
        let strategy = json!({"type": "X"});
        assert_eq!(
            shown("apps.DeploymentStrategy", &strategy),
            r#"{"Type":"X","RollingUpdate":null}"#
        );
        let pod = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"hostNetwork": true, "securityContext": {}}});
        let text = shown("core.PodTemplateSpec", &pod);
        assert!(
            text.starts_with(r#"{"labels":{"a":"b"},"Spec":{"Volumes":null"#),
            "{text}"
        );
        assert!(
            text.contains(r#""SecurityContext":{"HostNetwork":true,"HostPID":false"#),
            "{text}"
        );
    }

    #[test]
    fn a_change_shows_its_lines() {
        let role = |name: &str| json!({"apiGroup": "g", "kind": "Role", "name": name});
        assert_eq!(
            difference("rbac.RoleRef", &role("a"), &role("b")),
            "@@ -1,5 +1,5 @@\n {\n  \"APIGroup\": \"g\",\n  \"Kind\": \"Role\",\n- \"Name\": \"a\"\n+ \"Name\": \"b\"\n }\n"
        );
    }
}
