//! The edits of a document, and how they change the text of a JSON document, in which all that they do not name is kept.

use jsonc_parser::{
    ParseOptions,
    cst::{CstInputValue, CstRootNode},
};
use serde_json::Value;

use super::patch::Operation;

pub(super) enum Segment {
    Key(String),
    Index(usize),
}

/// An operation with its path, in which each index counts from the start of its list.
pub(super) struct Edit {
    pub path: Vec<Segment>,
    pub operation: Operation,
}

impl Edit {
    /// Resolves a JSON pointer in the value of a document before the operation.
    pub(super) fn new(mut value: &Value, pointer: &str, operation: Operation) -> Self {
        let mut path = Vec::new();
        let mut tokens = pointer.split('/').skip(1).peekable();
        while let Some(token) = tokens.next() {
            if let Value::Array(items) = value {
                let inserts = tokens.peek().is_none() && matches!(operation, Operation::Add(_));
                let index = token.parse().unwrap_or(-1_isize);
                let end = items.len() + usize::from(inserts);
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
                (None, Some(value)) => {
                    parent.as_object()?.append(key, value);
                }
                (property, None) => property?.remove(),
            },
            Segment::Index(index) => {
                let list = parent.as_array()?;
                let replaced = if matches!(edit.operation, Operation::Add(_)) {
                    None
                } else {
                    list.elements().into_iter().nth(*index)
                };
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
