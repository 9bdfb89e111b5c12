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
    #[error("unrecognized character in action: {0:?}")]
    Unexpected(char),
    /// A list index is not an integer.
    #[error("invalid array index {0}")]
    Index(String),
    /// A filter expression is invalid or unsupported.
    #[error("unrecognized filter {0}")]
    Filter(String),
}

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(String),
    Index(i64),
    /// `[from:to]`
    Slice(i64, Option<i64>),
    Every,
    /// `..name`: a field at any depth.
    Anywhere(String),
    Filter(Filter),
}

#[derive(Clone, Debug, PartialEq)]
struct Filter {
    left: Vec<Step>,
    /// The comparison, or `None` if the filter only checks that `left` exists.
    test: Option<(Compare, Value)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compare {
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
    steps: Vec<Step>,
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
            .map(|step| match step {
                Step::Field(name) => Some(name.as_str()),
                _ => None,
            })
            .collect()
    }
}

fn steps(mut text: &str) -> Result<Vec<Step>, PathError> {
    let mut steps = Vec::new();
    while let Some(head) = text.chars().next() {
        if let Some(rest) = text.strip_prefix("..") {
            let (name, rest) = name(rest);
            steps.push(Step::Anywhere(name));
            text = rest;
        } else if let Some(rest) = text.strip_prefix('.') {
            let (name, rest) = name(rest);
            match name.as_str() {
                "" => {}
                "*" => steps.push(Step::Every),
                _ => steps.push(Step::Field(name)),
            }
            text = rest;
        } else if head == '[' {
            let end = closing(text).ok_or(PathError::Unterminated("array"))?;
            steps.push(bracket(text[1..end].trim())?);
            text = &text[end + 1..];
        } else if steps.is_empty() && (head.is_alphanumeric() || head == '_') {
            let (name, rest) = name(text);
            steps.push(Step::Field(name));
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
    while let Some((place, c)) = characters.next() {
        match c {
            '\\' => name.extend(characters.next().map(|(_, c)| c)),
            '.' | '[' | ' ' | '|' | '}' => return (name, &text[place..]),
            c => name.push(c),
        }
    }
    (name, "")
}

/// Returns the offset of the bracket that closes the one at the start of the text.
fn closing(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    let mut quote = None;
    for (place, c) in text.char_indices() {
        match (quote, c) {
            (Some(open), c) if open == c => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, '[') => depth += 1,
            (None, ']') => {
                depth -= 1;
                if depth == 0 {
                    return Some(place);
                }
            }
            _ => {}
        }
    }
    None
}

fn bracket(inner: &str) -> Result<Step, PathError> {
    if inner == "*" {
        return Ok(Step::Every);
    }
    if let Some(text) = quoted(inner) {
        return Ok(Step::Field(text));
    }
    if let Some(filter) = inner.strip_prefix("?(") {
        let filter = filter
            .strip_suffix(')')
            .ok_or(PathError::Unterminated("filter"))?;
        return filter_of(filter.trim());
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
        return Ok(Step::Slice(from, to));
    }
    number(inner).map(Step::Index)
}

fn quoted(text: &str) -> Option<String> {
    ['"', '\''].into_iter().find_map(|quote| {
        text.strip_prefix(quote)?
            .strip_suffix(quote)
            .filter(|inner| !inner.contains(quote))
            .map(str::to_owned)
    })
}

fn filter_of(text: &str) -> Result<Step, PathError> {
    const OPERATORS: [(&str, Compare); 6] = [
        ("==", Compare::Equal),
        ("!=", Compare::NotEqual),
        ("<=", Compare::LessOrEqual),
        (">=", Compare::GreaterOrEqual),
        ("<", Compare::Less),
        (">", Compare::Greater),
    ];
    let wrong = || PathError::Filter(text.to_owned());
    let path = |side: &str| {
        let side = side.trim().strip_prefix('@').ok_or_else(wrong)?;
        steps(side)
    };
    let found = OPERATORS
        .iter()
        .filter_map(|(operator, compare)| Some((text.find(operator)?, operator, *compare)))
        .min_by_key(|(place, operator, _)| (*place, usize::MAX - operator.len()));
    let Some((place, operator, compare)) = found else {
        return Ok(Step::Filter(Filter {
            left: path(text)?,
            test: None,
        }));
    };
    let right = text[place + operator.len()..].trim();
    let value = match quoted(right) {
        Some(text) => Value::from(text),
        None => super::parse::untrusted(right).map_err(|_| wrong())?,
    };
    Ok(Step::Filter(Filter {
        left: path(&text[..place])?,
        test: Some((compare, value)),
    }))
}

fn first<'a>(steps: &[Step], value: &'a Value) -> Option<&'a Value> {
    let Some((step, rest)) = steps.split_first() else {
        return Some(value);
    };
    match step {
        Step::Field(name) => first(rest, value.get(name)?),
        Step::Index(index) => first(rest, value.as_array()?.get(place(*index, value)?)?),
        Step::Slice(from, to) => {
            let items = value.as_array()?;
            let from = place(*from, value)?;
            let to = to.map_or(Some(items.len()), |to| place(to, value))?;
            items
                .get(from..to.min(items.len()))?
                .iter()
                .find_map(|item| first(rest, item))
        }
        Step::Every => children(value).find_map(|child| first(rest, child)),
        Step::Anywhere(name) => value
            .get(name)
            .and_then(|found| first(rest, found))
            .or_else(|| children(value).find_map(|child| first(steps, child))),
        Step::Filter(filter) => value
            .as_array()?
            .iter()
            .find_map(|item| filter.holds(item).then(|| first(rest, item))?),
    }
}

/// Resolves a list index. A negative index counts from the end.
fn place(index: i64, value: &Value) -> Option<usize> {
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
    fn holds(&self, item: &Value) -> bool {
        let Some(left) = first(&self.left, item) else {
            return false;
        };
        let Some((compare, right)) = &self.test else {
            return true;
        };
        let order = match (left, right) {
            (Value::Number(a), Value::Number(b)) => a.as_f64().partial_cmp(&b.as_f64()),
            (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
            (a, b) => return (*compare == Compare::Equal) == (a == b),
        };
        order.is_some_and(|order| match compare {
            Compare::Equal => order.is_eq(),
            Compare::NotEqual => order.is_ne(),
            Compare::Less => order.is_lt(),
            Compare::LessOrEqual => order.is_le(),
            Compare::Greater => order.is_gt(),
            Compare::GreaterOrEqual => order.is_ge(),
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
    fn a_search_within_searches_within_searches_is_refused() {
        assert!(JsonPath::parse(".spec..a..b").is_ok());
        assert_eq!(
            JsonPath::parse("..a..a..b"),
            Err(PathError::TooManyDescents)
        );
    }
}
