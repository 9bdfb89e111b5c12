//! Sets of field paths, such as the fields that a manager owns or that a write changed.

use std::{cmp::Ordering, fmt};

use serde_json::{Map, Value};

use super::path::{PathElement, push_escaped};
use crate::schema::{ANY, Ty};

/// A fieldsV1 value that is nested deeper than this is rejected.
const MAX_DEPTH: usize = 128;

/// A set of paths as a tree: each node's children are sorted by their element, so that set operations are merges.
#[derive(Clone, Default, Debug, PartialEq, Eq)]
pub struct FieldSet(Vec<Node>);

/// One path element of a field set, with its children.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) element: PathElement,
    /// Whether the path to this node is itself in the set, as opposed to only paths below it.
    pub(crate) member: bool,
    pub(crate) children: FieldSet,
}

/// The error for a managedFields entry or fieldsV1 value that cannot be parsed.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid managedFields: {0}")]
pub struct FieldsError(String);

impl FieldsError {
    pub(super) fn new(why: &str) -> Self {
        Self(why.into())
    }
}

impl FieldSet {
    /// Returns an empty set with capacity for this many nodes.
    pub(crate) fn with_capacity(nodes: usize) -> Self {
        Self(Vec::with_capacity(nodes))
    }

    /// Returns whether the set has no paths.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, element: &PathElement) -> Option<&Node> {
        self.0
            .binary_search_by(|node| node.element.cmp(element))
            .ok()
            .map(|index| &self.0[index])
    }

    /// Finds a child by field name, without allocating a path element.
    pub(crate) fn field(&self, name: &str) -> Option<&Node> {
        self.0
            .binary_search_by(|node| match &node.element {
                PathElement::Field(field) => (**field).cmp(name),
                _ => Ordering::Greater,
            })
            .ok()
            .map(|index| &self.0[index])
    }

    /// Adds a node, unless it is not a member and has no children. The caller must add in order or call [`Self::sort`].
    pub(crate) fn push(&mut self, element: PathElement, member: bool, children: Self) {
        if member || !children.is_empty() {
            self.0.push(Node {
                element,
                member,
                children,
            });
        }
    }

    /// Adds a field like [`Self::push`], and copies its name only if the node is kept.
    pub(crate) fn push_field(&mut self, name: &str, member: bool, children: Self) {
        if member || !children.is_empty() {
            self.push(PathElement::Field(name.into()), member, children);
        }
    }

    /// Restores the order after pushes, and merges nodes with the same element.
    pub(crate) fn sort(&mut self) {
        if self.0.is_sorted_by(|a, b| a.element < b.element) {
            return;
        }
        self.0.sort_by(|a, b| a.element.cmp(&b.element));
        let mut joined: Vec<Node> = Vec::with_capacity(self.0.len());
        for node in self.0.drain(..) {
            match joined.last_mut() {
                Some(last) if last.element == node.element => {
                    last.member |= node.member;
                    last.children = last.children.union(&node.children);
                }
                _ => joined.push(node),
            }
        }
        self.0 = joined;
    }

    /// Builds a set from paths of field names.
    pub(crate) fn of_fields(paths: &[&[&str]]) -> Self {
        let mut set = Self::default();
        for path in paths {
            let mut one = Self::default();
            for (depth, name) in path.iter().rev().enumerate() {
                let below = std::mem::take(&mut one);
                one.push_field(name, depth == 0, below);
            }
            set = set.union(&one);
        }
        set
    }

    /// Returns the paths that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        if other.is_empty() {
            return self.clone();
        }
        if self.is_empty() {
            return other.clone();
        }
        let mut out = Vec::with_capacity(self.0.len().max(other.0.len()));
        let (mut a, mut b) = (self.0.iter().peekable(), other.0.iter().peekable());
        loop {
            let order = match (a.peek(), b.peek()) {
                (Some(a), Some(b)) => a.element.cmp(&b.element),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return Self(out),
            };
            match order {
                Ordering::Less => out.extend(a.next().cloned()),
                Ordering::Greater => out.extend(b.next().cloned()),
                Ordering::Equal => {
                    if let (Some(a), Some(b)) = (a.next(), b.next()) {
                        out.push(Node {
                            element: a.element.clone(),
                            member: a.member || b.member,
                            children: a.children.union(&b.children),
                        });
                    }
                }
            }
        }
    }

    /// Returns the paths of `self` that are not in `other`. Paths below a path of `other` are kept.
    #[must_use]
    pub fn difference(self, other: &Self) -> Self {
        self.zip_left(other, |node, other| Node {
            member: node.member && !other.member,
            children: node.children.difference(&other.children),
            ..node
        })
    }

    /// Returns the paths of `self` that are neither in `other` nor below one of its paths.
    #[must_use]
    pub fn without(self, other: &Self) -> Self {
        self.zip_left(other, |node, other| {
            let children = if other.member {
                Self::default()
            } else {
                node.children.without(&other.children)
            };
            Node {
                member: node.member && !other.member,
                children,
                ..node
            }
        })
    }

    fn zip_left(self, other: &Self, join: impl Fn(Node, &Node) -> Node) -> Self {
        if other.is_empty() {
            return self;
        }
        let mut others = other.0.iter().peekable();
        let nodes = self.0.into_iter().filter_map(|node| {
            while others
                .next_if(|other| other.element < node.element)
                .is_some()
            {}
            match others.next_if(|other| other.element == node.element) {
                Some(other) => {
                    Some(join(node, other)).filter(|node| node.member || !node.children.is_empty())
                }
                None => Some(node),
            }
        });
        Self(nodes.collect())
    }

    /// Returns the paths that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let mut out = Self::default();
        let mut others = other.0.iter().peekable();
        for node in &self.0 {
            while others
                .next_if(|other| other.element < node.element)
                .is_some()
            {}
            if let Some(other) = others.next_if(|other| other.element == node.element) {
                let children = node.children.intersection(&other.children);
                let member = node.member && other.member;
                if member || !children.is_empty() {
                    out.push(node.element.clone(), member, children);
                }
            }
        }
        out
    }

    /// Returns whether every path of `self` is in `other`.
    pub fn is_subset(&self, other: &Self) -> bool {
        self.0.iter().all(|node| {
            other.get(&node.element).is_some_and(|other| {
                (!node.member || other.member) && node.children.is_subset(&other.children)
            })
        })
    }

    /// Returns the set with every named struct field that has children added as a member, so that removing all fields of a struct
    /// also removes the struct.
    pub(crate) fn with_named_fields(&self, ty: Ty<'_>) -> Self {
        let map = ty.map();
        let nodes = self.0.iter().map(|node| {
            let mut member = node.member;
            let below = match (&node.element, map) {
                (PathElement::Field(name), Some(map)) => {
                    member |= map.field(name).is_some();
                    ty.child(map, name)
                }
                (PathElement::Key(_), _) => {
                    ty.list().map_or(ty.at(ANY), |list| ty.at(list.element))
                }
                _ => ty.at(ANY),
            };
            Node {
                element: node.element.clone(),
                member,
                children: node.children.with_named_fields(below),
            }
        });
        Self(nodes.collect())
    }

    /// Visits every path, the members of each level before their children.
    pub(crate) fn for_each_path(&self, visit: &mut dyn FnMut(&[&PathElement])) {
        self.walk(&mut Vec::new(), visit);
    }

    fn walk<'a>(
        &'a self,
        prefix: &mut Vec<&'a PathElement>,
        visit: &mut dyn FnMut(&[&PathElement]),
    ) {
        for node in self.0.iter().filter(|node| node.member) {
            prefix.push(&node.element);
            visit(prefix);
            prefix.pop();
        }
        for node in self.0.iter().filter(|node| !node.children.is_empty()) {
            prefix.push(&node.element);
            node.children.walk(prefix, visit);
            prefix.pop();
        }
    }

    /// Parses a fieldsV1 object.
    pub fn from_fields_v1(fields: &Value) -> Result<Self, FieldsError> {
        Self::read(fields, 0).map(|(set, _)| set)
    }

    /// Parses the children of a node, and returns them with whether the node itself is a member.
    fn read(fields: &Value, depth: usize) -> Result<(Self, bool), FieldsError> {
        if depth > MAX_DEPTH {
            return Err(FieldsError("nested too deeply".into()));
        }
        let fields = fields
            .as_object()
            .ok_or_else(|| FieldsError("not an object".into()))?;
        let mut set = Self(Vec::with_capacity(fields.len()));
        let mut is_member = fields.is_empty();
        for (key, below) in fields {
            if key == "." {
                is_member = true;
                continue;
            }
            let element = PathElement::parse(key)
                .ok_or_else(|| FieldsError(format!("invalid key {key:?}")))?;
            let (children, member) = Self::read(below, depth + 1)?;
            set.push(element, member, children);
        }
        set.sort();
        Ok((set, is_member))
    }

    /// Returns the set as a fieldsV1 object.
    pub fn to_fields_v1(&self) -> Value {
        self.write(false)
    }

    fn write(&self, member: bool) -> Value {
        let mut out = Map::new();
        if member && !self.is_empty() {
            out.insert(".".into(), Value::Object(Map::new()));
        }
        for node in &self.0 {
            out.insert(node.element.to_key(), node.children.write(node.member));
        }
        Value::Object(out)
    }

    /// Serializes the set as fieldsV1 JSON, byte for byte as it is stored.
    pub(crate) fn to_text(&self) -> String {
        let mut text = String::with_capacity(1024);
        self.write_text(false, &mut text);
        text
    }

    fn write_text(&self, member: bool, text: &mut String) {
        if self.is_empty() {
            return text.push_str("{}");
        }
        text.push_str(if member { "{\".\":{}," } else { "{" });
        let mut write = |prefix: &str, key: &str, node: &Node| {
            text.push_str(prefix);
            push_escaped(text, key);
            text.push_str("\":");
            node.children.write_text(node.member, text);
            text.push(',');
        };
        // Fields come first and are already in key order. The others need sorting as text, because the set has 9 before 10.
        let mut others = Vec::new();
        for node in &self.0 {
            match &node.element {
                PathElement::Field(name) => write("\"f:", name, node),
                other => others.push((other.to_key(), node)),
            }
        }
        others.sort_by(|(a, _), (b, _)| a.cmp(b));
        for (key, node) in others {
            write("\"", &key, node);
        }
        text.pop();
        text.push('}');
    }

    /// Returns whether serialized fieldsV1 contains every key along one of these paths. This cheaply rules out most entries.
    pub(crate) fn may_intersect(&self, text: &str) -> bool {
        self.0.iter().any(|node| {
            let mut key = String::new();
            push_escaped(&mut key, &node.element.to_key());
            text.contains(&key) && (node.member || node.children.may_intersect(text))
        })
    }

    /// Returns whether a fieldsV1 object written by this module has a path of this set, without parsing its keys.
    pub(crate) fn intersects(&self, fields: &Value) -> bool {
        let Some(fields) = fields.as_object() else {
            return false;
        };
        self.0.iter().any(|node| {
            fields.get(&node.element.to_key()).is_some_and(|below| {
                let is_member = below
                    .as_object()
                    .is_some_and(|below| below.is_empty() || below.contains_key("."));
                (node.member && is_member) || node.children.intersects(below)
            })
        })
    }
}

/// Displays a path as conflict messages print it.
pub(crate) struct PathText<'a>(pub &'a [&'a PathElement]);

impl fmt::Display for PathText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|element| element.fmt(f))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn to_text_matches_serialized_fields_v1() {
        let fields = json!({"f:a\"\\\n\u{1}é": {}, "f:b": {
            ".": {}, "f:c": {}, "i:10": {}, "i:9": {}, "v:\"\\\"\"": {}, "v:1": {},
            "k:{\"port\":10}": {".": {}, "f:port": {}}, "k:{\"port\":9}": {"f:name": {}},
        }});
        let set = FieldSet::from_fields_v1(&fields).unwrap();
        assert_eq!(set.to_text(), fields.to_string());
    }
}
