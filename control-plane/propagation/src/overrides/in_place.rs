//! Edits the text of a JSON or YAML document, and keeps all that the edits do not name.

use jsonc_parser::{
    ParseOptions,
    cst::{CstInputValue, CstRootNode},
};
use serde_json::Value;
use yaml_edit::{Document, Mapping, Sequence, YamlFile, YamlNode};

use super::patch::Operation;

/// The words that YAML 1.1 or 1.2 does not read as strings, in lower case.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

enum Segment {
    Key(String),
    Index(usize),
}

/// An operation with its path, in which each index counts from the start of its list.
pub(super) struct Edit {
    path: Vec<Segment>,
    operation: Operation,
}

impl Edit {
    /// Resolves a JSON pointer in the value of a document before the operation.
    pub(super) fn new(mut value: &Value, pointer: &str, operation: Operation) -> Self {
        let (mut path, mut tokens) = (Vec::new(), pointer.split('/').skip(1).peekable());
        while let Some(token) = tokens.next() {
            if let Value::Array(items) = value {
                let inserts = tokens.peek().is_none() && matches!(operation, Operation::Add(_));
                let (index, end) = (
                    token.parse().unwrap_or(-1_isize),
                    items.len() + usize::from(inserts),
                );
                let index = usize::try_from(index).unwrap_or(end.saturating_add_signed(index));
                value = &value[index];
                path.push(Segment::Index(index));
            } else {
                let key = token.replace("~1", "/").replace("~0", "~");
                value = &value[&key];
                path.push(Segment::Key(key));
            }
        }
        Self { path, operation }
    }

    fn value(&self) -> Option<&Value> {
        match &self.operation {
            Operation::Add(value) | Operation::Replace(value) => Some(value),
            Operation::Remove => None,
        }
    }
}

/// Returns the edited JSON, or `None` if a path is not in the text.
pub(super) fn json(text: &str, edits: &[Edit]) -> Option<String> {
    let root = CstRootNode::parse(text, &ParseOptions::default()).ok()?;
    for edit in edits {
        let value = edit.value().map(json_node);
        let Some((last, parents)) = edit.path.split_last() else {
            root.set_value(value?);
            continue;
        };
        let parent = parents
            .iter()
            .try_fold(root.value()?, |node, segment| match segment {
                Segment::Key(key) => node.as_object()?.get(key)?.value(),
                Segment::Index(index) => node.as_array()?.elements().into_iter().nth(*index),
            })?;
        match last {
            Segment::Key(key) => match (parent.as_object()?.get(key), value) {
                (Some(property), Some(value)) => property.set_value(value),
                (None, Some(value)) => drop(parent.as_object()?.append(key, value)),
                (property, None) => property?.remove(),
            },
            Segment::Index(index) => {
                let list = parent.as_array()?;
                let replaced = (list.elements().into_iter().nth(*index))
                    .filter(|_| !matches!(edit.operation, Operation::Add(_)));
                if let Some(value) = value {
                    list.insert(*index, value);
                }
                if let Some(replaced) = replaced {
                    replaced.remove();
                }
            }
        }
    }
    Some(root.to_string())
}

fn json_node(value: &Value) -> CstInputValue {
    match value {
        Value::Null => CstInputValue::Null,
        Value::Bool(value) => CstInputValue::Bool(*value),
        Value::Number(number) => CstInputValue::Number(number.to_string()),
        Value::String(text) => CstInputValue::String(text.clone()),
        Value::Array(items) => CstInputValue::Array(items.iter().map(json_node).collect()),
        Value::Object(fields) => CstInputValue::Object(
            fields
                .iter()
                .map(|(name, field)| (name.clone(), json_node(field)))
                .collect(),
        ),
    }
}

/// Returns the edited YAML, or `None` if a path is not in the text.
pub(super) fn yaml(text: &str, edits: &[Edit]) -> Option<String> {
    let mut file = (text.parse::<YamlFile>().ok()).filter(|file| file.to_string() == text)?;
    for edit in edits {
        let Some((last, parents)) = edit.path.split_last() else {
            file = format!("{}\n", edit.value()?).parse().ok()?;
            continue;
        };
        let root = file.document()?;
        let root = (root.as_mapping().map(YamlNode::Mapping))
            .or_else(|| root.as_sequence().map(YamlNode::Sequence))
            .or_else(|| root.as_tagged().map(YamlNode::TaggedNode))?;
        let parent = parents
            .iter()
            .try_fold(root, |node, segment| match segment {
                Segment::Key(key) => mapping(&node)?.get(yaml_key(&node, key)?),
                Segment::Index(index) => sequence(&node)?.get(*index),
            })?;
        match (last, &edit.operation) {
            (Segment::Key(key), Operation::Remove) => {
                drop(mapping(&parent)?.remove(yaml_key(&parent, key)?));
            }
            (Segment::Key(key), _) => {
                mapping(&parent)?.set(yaml_key(&parent, key)?, yaml_node(edit.value()?)?);
            }
            (Segment::Index(index), Operation::Remove) => drop(sequence(&parent)?.remove(*index)),
            (Segment::Index(index), Operation::Add(value)) => {
                sequence(&parent)?.insert(*index, yaml_node(value)?);
            }
            (Segment::Index(index), Operation::Replace(value)) => sequence(&parent)?
                .set(*index, yaml_node(value)?)
                .then_some(())?,
        }
    }
    Some(file.to_string())
}

fn mapping(node: &YamlNode) -> Option<Mapping> {
    (node.as_mapping().cloned()).or_else(|| node.as_tagged()?.as_mapping())
}

fn sequence(node: &YamlNode) -> Option<Sequence> {
    (node.as_sequence().cloned()).or_else(|| node.as_tagged()?.as_sequence())
}

/// Returns the key of a mapping that has this text, whatever its type, or else a new one.
fn yaml_key(parent: &YamlNode, key: &str) -> Option<YamlNode> {
    let has_text = |node: &YamlNode| {
        node.as_scalar()
            .is_some_and(|scalar| scalar.as_string() == key)
    };
    let existing = mapping(parent)?.keys().find(has_text);
    existing.or_else(|| yaml_node(&key.into()))
}

/// Writes a value as JSON, which every version of YAML reads alike. Only a plain word goes without quotes.
fn yaml_node(value: &Value) -> Option<YamlNode> {
    let is_word = |text: &&str| {
        text.starts_with(|first: char| first.is_ascii_alphabetic())
            && (text.chars()).all(|one| one.is_ascii_alphanumeric() || "-_./".contains(one))
            && !KEYWORDS.contains(&text.to_lowercase().as_str())
    };
    let text = (value.as_str().filter(is_word)).map_or_else(|| value.to_string(), str::to_owned);
    let list: Document = format!("[{text}]").parse().ok()?;
    list.as_sequence()?.get(0)
}
