//! The variables in the values of an override policy with `substitute: true`.

use serde_json::Value;

/// A property of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variable<'a> {
    Name,
    Region,
    Provider,
    Label(&'a str),
    Annotation(&'a str),
}

impl<'a> Variable<'a> {
    /// Parses a name such as `cluster.region`.
    pub fn parse(name: &'a str) -> Option<Self> {
        let is_key = |key: &str| {
            !key.is_empty()
                && key
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
        };
        match name.strip_prefix("cluster.")? {
            "name" => Some(Self::Name),
            "region" => Some(Self::Region),
            "provider" => Some(Self::Provider),
            other => match other.split_once('.').filter(|(_, key)| is_key(key))? {
                ("labels", key) => Some(Self::Label(key)),
                ("annotations", key) => Some(Self::Annotation(key)),
                _ => None,
            },
        }
    }
}

/// The reason why a text cannot be substituted. It quotes only valid variables, because the text may be meant for a Secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubstitutionError {
    #[error(
        "the ${{ at character {0} starts none of ${{cluster.name}}, ${{cluster.region}}, ${{cluster.provider}}, \
         ${{cluster.labels.KEY}} and ${{cluster.annotations.KEY}}; write $${{ to keep it"
    )]
    Syntax(usize),
    #[error("the cluster has no value for ${{{0}}}; set one, or write ${{{0}:=DEFAULT}}")]
    Missing(String),
}

/// Replaces the variables in a text. `lookup` gets each with its name. A default also replaces an empty value, as in Flux. What is
/// inserted is not searched for variables.
pub fn substitute(
    text: &str,
    mut lookup: impl FnMut(&str, Variable<'_>) -> Option<String>,
) -> Result<String, SubstitutionError> {
    substitute_with(
        text,
        SubstitutionError::Syntax,
        |position, name, default| {
            let variable = Variable::parse(name).ok_or(SubstitutionError::Syntax(position))?;
            (lookup(name, variable))
                .filter(|value| !value.is_empty() || default.is_none())
                .or(default.map(str::to_owned))
                .ok_or_else(|| SubstitutionError::Missing(name.to_owned()))
        },
    )
}

/// Replaces each `${NAME}` and `${NAME:=DEFAULT}` with what `value` returns for its position, its name and its default. `invalid` gets
/// the position of one that is not closed.
pub fn substitute_with<E>(
    text: &str,
    invalid: impl Fn(usize) -> E,
    mut value: impl FnMut(usize, &str, Option<&str>) -> Result<String, E>,
) -> Result<String, E> {
    let (mut result, mut rest, mut position) = (String::new(), text, 0);
    while let Some((before, after)) = rest.split_once("${") {
        result += before;
        position += before.chars().count() + 2;
        if before.ends_with('$') {
            result.push('{');
            rest = after;
            continue;
        }
        let (expression, tail) = after
            .split_once('}')
            .filter(|(inner, _)| !inner.contains("${"))
            .ok_or_else(|| invalid(position - 1))?;
        let (name, default) = expression
            .split_once(":=")
            .map_or((expression, None), |(name, default)| (name, Some(default)));
        result += &value(position - 1, name, default)?;
        position += expression.chars().count() + 1;
        rest = tail;
    }
    Ok(result + rest)
}

/// Returns the strings that have a `${` in the values of overriders, each with its field path below them.
pub fn texts(overriders: &mut Value) -> Vec<(String, &mut String)> {
    fn collect<'a>(
        value: &'a mut Value,
        path: String,
        is_value: bool,
        found: &mut Vec<(String, &'a mut String)>,
    ) {
        match value {
            Value::String(text) if is_value && text.contains("${") => found.push((path, text)),
            Value::Array(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    collect(item, format!("{path}[{index}]"), is_value, found);
                }
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    collect(
                        field,
                        format!("{path}.{name}"),
                        is_value || name == "value",
                        found,
                    );
                }
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    collect(overriders, String::new(), false, &mut found);
    found
}

#[cfg(test)]
mod tests {
    use super::{SubstitutionError::*, *};

    #[test]
    fn variables_defaults_and_escapes() {
        let lookup = |_: &str, variable: Variable<'_>| match variable {
            Variable::Name => Some("paris".to_owned()),
            Variable::Label("example.com/empty") => Some(String::new()),
            Variable::Annotation("a") => Some("${cluster.name}".to_owned()),
            _ => None,
        };
        for (text, expected) in [
            (
                "$a-${cluster.name}-${cluster.name:=x}}",
                Ok("$a-paris-paris}"),
            ),
            ("${cluster.region:=a:=b}${cluster.provider:=}", Ok("a:=b")),
            ("${cluster.labels.example.com/empty}", Ok("")),
            ("${cluster.labels.example.com/empty:=x}", Ok("x")),
            ("${cluster.annotations.a}", Ok("${cluster.name}")),
            ("$${HOME}", Ok("${HOME}")),
            ("${cluster.region}", Err(Missing("cluster.region".into()))),
            ("é${HOME}", Err(Syntax(2))),
            ("${cluster.name", Err(Syntax(1))),
            ("${cluster.labels.a:-x}", Err(Syntax(1))),
            ("${cluster.region:=${cluster.name}}", Err(Syntax(1))),
        ] {
            assert_eq!(
                substitute(text, lookup),
                expected.map(str::to_owned),
                "{text}"
            );
        }
    }
}
