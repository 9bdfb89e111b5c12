//! JSONPath for printer columns and selectable fields: `.spec.size`, `.status.conditions[?(@.type=="Ready")].status`.
//!
//! Only the first match is ever used, so evaluation stops there.

use serde_json::Value;

/// The maximum length of a path, in bytes.
const MAX_LENGTH: usize = 1024;

/// Each `..` multiplies the time of a search by the depth of the object.
const MAX_DESCENTS: usize = 2;

/// The error for an invalid JSONPath.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The path exceeds the length limit.
    #[error("a path may not be longer than {MAX_LENGTH} bytes")]
    TooLong,
    /// The path has too many recursive descents to evaluate quickly.
    #[error("a path may not have \"..\" more than {MAX_DESCENTS} times")]
    TooManyDescents,
    /// A bracket or filter is not closed.
    #[error("unterminated {0}")]
    Unterminated(&'static str),
    /// A character is not allowed at its position.
    #[error("unexpected character {0:?}")]
    Unexpected(char),
    /// A list index is not an integer.
    #[error("invalid array index {0}")]
    Index(String),
    /// A filter expression is invalid or unsupported.
    #[error("unrecognized filter {0}")]
    Filter(String),
}

#[derive(Clone, Debug, PartialEq)]
enum Segment {
    Field(String),
    Index(i64),
    /// `[from:to]`
    Slice(i64, Option<i64>),
    Wildcard,
    /// `..name`: a field at any depth.
    RecursiveDescent(String),
    Filter(Filter),
}

#[derive(Clone, Debug, PartialEq)]
struct Filter {
    left: Vec<Segment>,
    /// The comparison, or `None` if the filter only checks that `left` exists.
    test: Option<(Comparison, Value)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A parsed JSONPath.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath {
    steps: Vec<Segment>,
}

impl JsonPath {
    /// Parses a path.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        if text.len() > MAX_LENGTH {
            return Err(PathError::TooLong);
        }
        if text.matches("..").count() > MAX_DESCENTS {
            return Err(PathError::TooManyDescents);
        }
        let text = text.trim().trim_start_matches('$');
        Ok(Self {
            steps: steps(text)?,
        })
    }

    /// Returns the first value that the path matches.
    pub fn first<'a>(&self, object: &'a Value) -> Option<&'a Value> {
        first(&self.steps, object)
    }

    /// Returns the path's field names, or `None` if it has any other kind of segment.
    pub fn fields(&self) -> Option<Vec<&str>> {
        self.steps
            .iter()
            .map(|segment| match segment {
                Segment::Field(name) => Some(name.as_str()),
                _ => None,
            })
            .collect()
    }
}

fn steps(mut text: &str) -> Result<Vec<Segment>, PathError> {
    let mut steps = Vec::new();
    while let Some(head) = text.chars().next() {
        if let Some(rest) = text.strip_prefix("..") {
            let (name, rest) = name(rest);
            steps.push(Segment::RecursiveDescent(name));
            text = rest;
        } else if let Some(rest) = text.strip_prefix('.') {
            let (name, rest) = name(rest);
            match name.as_str() {
                "" => {}
                "*" => steps.push(Segment::Wildcard),
                _ => steps.push(Segment::Field(name)),
            }
            text = rest;
        } else if head == '[' {
            let end = find_closing_bracket(text).ok_or(PathError::Unterminated("array"))?;
            steps.push(parse_bracket(text[1..end].trim())?);
            text = &text[end + 1..];
        } else if steps.is_empty() && (head.is_alphanumeric() || head == '_') {
            let (name, rest) = name(text);
            steps.push(Segment::Field(name));
            text = rest;
        } else {
            return Err(PathError::Unexpected(head));
        }
    }
    Ok(steps)
}

/// Splits a field name, in which a backslash escapes the next character, from the rest of the text.
fn name(text: &str) -> (String, &str) {
    let mut name = String::new();
    let mut characters = text.char_indices();
    while let Some((offset, c)) = characters.next() {
        match c {
            '\\' => name.extend(characters.next().map(|(_, c)| c)),
            '.' | '[' | ' ' | '|' | '}' => return (name, &text[offset..]),
            c => name.push(c),
        }
    }
    (name, "")
}

/// Returns the offset of the bracket that closes the one at the start of the text.
fn find_closing_bracket(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    let mut quote = None;
    for (offset, c) in text.char_indices() {
        match (quote, c) {
            (Some(open), c) if open == c => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, '[') => depth += 1,
            (None, ']') => {
                depth -= 1;
                if depth == 0 {
                    return Some(offset);
                }
            }
            _ => {}
        }
    }
    None
}

fn parse_bracket(inner: &str) -> Result<Segment, PathError> {
    if inner == "*" {
        return Ok(Segment::Wildcard);
    }
    if let Some(text) = quoted(inner) {
        return Ok(Segment::Field(text));
    }
    if let Some(filter) = inner.strip_prefix("?(") {
        let filter = filter
            .strip_suffix(')')
            .ok_or(PathError::Unterminated("filter"))?;
        return parse_filter(filter.trim());
    }
    let number = |text: &str| {
        text.trim()
            .parse::<i64>()
            .map_err(|_| PathError::Index(inner.to_owned()))
    };
    if let Some((from, to)) = inner.split_once(':') {
        let from = if from.trim().is_empty() {
            0
        } else {
            number(from)?
        };
        let to = if to.trim().is_empty() {
            None
        } else {
            Some(number(to)?)
        };
        return Ok(Segment::Slice(from, to));
    }
    number(inner).map(Segment::Index)
}

fn quoted(text: &str) -> Option<String> {
    ['"', '\''].into_iter().find_map(|quote| {
        text.strip_prefix(quote)?
            .strip_suffix(quote)
            .filter(|inner| !inner.contains(quote))
            .map(str::to_owned)
    })
}

fn parse_filter(text: &str) -> Result<Segment, PathError> {
    const OPERATORS: [(&str, Comparison); 6] = [
        ("==", Comparison::Equal),
        ("!=", Comparison::NotEqual),
        ("<=", Comparison::LessOrEqual),
        (">=", Comparison::GreaterOrEqual),
        ("<", Comparison::Less),
        (">", Comparison::Greater),
    ];
    let invalid = || PathError::Filter(text.to_owned());
    let path = |side: &str| {
        let side = side.trim().strip_prefix('@').ok_or_else(invalid)?;
        steps(side)
    };
    let found = OPERATORS
        .iter()
        .filter_map(|(operator, compare)| Some((text.find(operator)?, operator, *compare)))
        .min_by_key(|(offset, operator, _)| (*offset, usize::MAX - operator.len()));
    let Some((offset, operator, compare)) = found else {
        return Ok(Segment::Filter(Filter {
            left: path(text)?,
            test: None,
        }));
    };
    let right = text[offset + operator.len()..].trim();
    let value = match quoted(right) {
        Some(text) => Value::from(text),
        None => super::parse::untrusted(right).map_err(|_| invalid())?,
    };
    Ok(Segment::Filter(Filter {
        left: path(&text[..offset])?,
        test: Some((compare, value)),
    }))
}

fn first<'a>(steps: &[Segment], value: &'a Value) -> Option<&'a Value> {
    let Some((segment, rest)) = steps.split_first() else {
        return Some(value);
    };
    match segment {
        Segment::Field(name) => first(rest, value.get(name)?),
        Segment::Index(index) => first(rest, value.as_array()?.get(resolve_index(*index, value)?)?),
        Segment::Slice(from, to) => {
            let items = value.as_array()?;
            let from = resolve_index(*from, value)?;
            let to = to.map_or(Some(items.len()), |to| resolve_index(to, value))?;
            items
                .get(from..to.min(items.len()))?
                .iter()
                .find_map(|item| first(rest, item))
        }
        Segment::Wildcard => children(value).find_map(|child| first(rest, child)),
        Segment::RecursiveDescent(name) => value
            .get(name)
            .and_then(|found| first(rest, found))
            .or_else(|| children(value).find_map(|child| first(steps, child))),
        Segment::Filter(filter) => value
            .as_array()?
            .iter()
            .find_map(|item| filter.matches(item).then(|| first(rest, item))?),
    }
}

/// Resolves a list index. A negative index counts from the end.
fn resolve_index(index: i64, value: &Value) -> Option<usize> {
    let length = i64::try_from(value.as_array()?.len()).ok()?;
    let index = if index < 0 { index + length } else { index };
    usize::try_from(index).ok()
}

fn children(value: &Value) -> Box<dyn Iterator<Item = &Value> + '_> {
    match value {
        Value::Array(items) => Box::new(items.iter()),
        Value::Object(fields) => Box::new(fields.values()),
        _ => Box::new(std::iter::empty()),
    }
}

impl Filter {
    fn matches(&self, item: &Value) -> bool {
        let Some(left) = first(&self.left, item) else {
            return false;
        };
        let Some((compare, right)) = &self.test else {
            return true;
        };
        let order = match (left, right) {
            (Value::Number(a), Value::Number(b)) => a.as_f64().partial_cmp(&b.as_f64()),
            (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
            (a, b) => return (*compare == Comparison::Equal) == (a == b),
        };
        order.is_some_and(|order| match compare {
            Comparison::Equal => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_first_value_is_found() {
        let object = json!({
            "spec": {"size": "small", "list": [{"n": 1}, {"n": 2}, {"n": 3}], "a.b": 7},
            "status": {"conditions": [{"type": "Other", "status": "No"}, {"type": "Ready", "status": "True"}]},
        });
        for (path, want) in [
            (".spec.size", Some(json!("small"))),
            ("$.spec.size", Some(json!("small"))),
            (".spec['size']", Some(json!("small"))),
            (".spec.a\\.b", Some(json!(7))),
            (".spec.list[1].n", Some(json!(2))),
            (".spec.list[-1].n", Some(json!(3))),
            (".spec.list[1:].n", Some(json!(2))),
            (".spec.list[*].n", Some(json!(1))),
            (".spec.list[?(@.n>1)].n", Some(json!(2))),
            (
                ".status.conditions[?(@.type==\"Ready\")].status",
                Some(json!("True")),
            ),
            (".status.conditions[?(@.type=='No')].status", None),
            ("..status", Some(object["status"].clone())),
            (".spec.absent.deep", None),
        ] {
            let parsed = JsonPath::parse(path).unwrap();
            assert_eq!(parsed.first(&object).cloned(), want, "{path}");
        }
        for path in [".a[", ".a[x]", "{.a}", ".a[?(n==1)]", ".a[?(@.n==)]"] {
            assert!(JsonPath::parse(path).is_err(), "{path}");
        }
    }

    #[test]
    fn three_recursive_descents_are_rejected() {
        assert!(JsonPath::parse(".spec..a..b").is_ok());
        assert_eq!(
            JsonPath::parse("..a..a..b"),
            Err(PathError::TooManyDescents)
        );
    }
}
