//! The operations of JSON patch (RFC 6902), for PATCH requests and for override policies.
//!
//! As in kube-apiserver, a negative index counts from the end of a list, and text before the first slash of a path is ignored.

use serde_json::{Map, Value};

use super::parse::RESERVED;

/// The target of a JSON pointer, which need not exist. An operation returns `None` if it cannot be applied there.
pub enum Location<'a> {
    /// A key of an object.
    Member(&'a mut Map<String, Value>, String),
    /// An index into a list.
    Element(&'a mut Vec<Value>, String),
}

impl<'a> Location<'a> {
    /// Resolves a pointer. Returns `None` if its parent is missing, or is neither an object nor a list.
    pub fn of(root: &'a mut Value, path: &str) -> Option<Self> {
        let (parents, last) = path
            .rsplit_once('/')
            .filter(|(_, last)| *last != RESERVED)?;
        let mut parent = root;
        for token in parents.split('/').skip(1) {
            parent = match parent {
                Value::Object(fields) => fields.get_mut(&unescape(token))?,
                Value::Array(items) => {
                    let index = index(token, items.len())?;
                    items.get_mut(index)?
                }
                _ => return None,
            };
        }
        match parent {
            Value::Object(fields) => Some(Self::Member(fields, unescape(last))),
            Value::Array(items) => Some(Self::Element(items, unescape(last))),
            _ => None,
        }
    }

    /// Returns whether there is a value at the location.
    pub fn exists(&self) -> bool {
        match self {
            Self::Member(fields, name) => fields.contains_key(name),
            Self::Element(items, token) => index(token, items.len()).is_some(),
        }
    }

    /// Returns a clone of the value. A missing key of an object reads as null.
    pub fn get(&self) -> Option<Value> {
        match self {
            Self::Member(fields, name) => Some(fields.get(name).cloned().unwrap_or_default()),
            Self::Element(items, token) => items.get(index(token, items.len())?).cloned(),
        }
    }

    /// Replaces the value. A missing key of an object is added.
    pub fn set(self, value: Value) -> Option<()> {
        match self {
            Self::Member(fields, name) => {
                fields.insert(name, value);
            }
            Self::Element(items, token) => {
                let index = index(&token, items.len())?;
                *items.get_mut(index)? = value;
            }
        }
        Some(())
    }

    /// Inserts a value into a list, or sets a key of an object. The index `-` appends.
    #[expect(
        clippy::should_implement_trait,
        reason = "RFC 6902 names the operation"
    )]
    pub fn add(self, value: Value) -> Option<()> {
        match self {
            Self::Element(items, token) if token == "-" => items.push(value),
            Self::Element(items, token) => items.insert(index(&token, items.len() + 1)?, value),
            member @ Self::Member(..) => return member.set(value),
        }
        Some(())
    }

    /// Removes the value and returns it.
    pub fn remove(self) -> Option<Value> {
        match self {
            Self::Member(fields, name) => fields.remove(&name),
            Self::Element(items, token) => Some(items.remove(index(&token, items.len())?)),
        }
    }
}

fn index(token: &str, length: usize) -> Option<usize> {
    let index = token.parse::<isize>().ok()?;
    let index = if index < 0 {
        length.checked_add_signed(index)?
    } else {
        usize::try_from(index).ok()?
    };
    (index < length).then_some(index)
}

fn unescape(token: &str) -> String {
    token.replace("~1", "/").replace("~0", "~")
}
