//! The schema-aware comparison of two objects.

use serde_json::Value;

use super::{
    fieldset::FieldSet,
    path::{ElementRef, PathElement, equal},
    typed::element_key,
};
use crate::schema::{ListKind, ListType, MapType, ResolvedType, Ty};

/// The fields in which two objects differ.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Comparison {
    pub added: FieldSet,
    pub modified: FieldSet,
    pub removed: FieldSet,
}

impl Comparison {
    pub(super) fn is_same(&self) -> bool {
        self.added.is_empty() && self.modified.is_empty() && self.removed.is_empty()
    }

    /// Returns the comparison without the given fields and their children.
    #[must_use]
    pub(super) fn without(self, fields: &FieldSet) -> Self {
        Self {
            added: self.added.without(fields),
            modified: self.modified.without(fields),
            removed: self.removed.without(fields),
        }
    }

    fn sort(&mut self) {
        self.added.sort();
        self.modified.sort();
        self.removed.sort();
    }

    /// Records the change of the child at a path element.
    fn push(&mut self, element: &dyn Fn() -> PathElement, change: Change) {
        let Change {
            kind,
            children: below,
        } = change;
        for (set, is_member, below) in [
            (&mut self.added, kind == ChangeKind::Added, below.added),
            (
                &mut self.modified,
                kind == ChangeKind::Modified,
                below.modified,
            ),
            (
                &mut self.removed,
                kind == ChangeKind::Removed,
                below.removed,
            ),
        ] {
            if is_member || !below.is_empty() {
                set.push(element(), is_member, below);
            }
        }
    }
}

/// How a node itself changed, apart from its children.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeKind {
    Same,
    Added,
    Modified,
    Removed,
}

struct Change {
    kind: ChangeKind,
    children: Comparison,
}

impl Change {
    fn leaf(kind: ChangeKind) -> Self {
        Self {
            kind,
            children: Comparison::default(),
        }
    }

    fn is_same(&self) -> bool {
        self.kind == ChangeKind::Same && self.children.is_same()
    }
}

/// Compares the old and the new version of an object.
pub(super) fn compare(ty: Ty<'_>, old: &Value, new: &Value) -> Comparison {
    compare_nodes(ty, Some(old), Some(new)).children
}

fn compare_nodes(ty: Ty<'_>, old: Option<&Value>, new: Option<&Value>) -> Change {
    let (form, shape) = match (old, new) {
        (None, None) => return Change::leaf(ChangeKind::Same),
        (Some(one), None) | (None, Some(one)) => (ty.resolve(one), one),
        (Some(old), Some(new)) => {
            let form = ty.resolve(new);
            // An untyped value changed its type: it counts as modified, its old children as removed and its new ones as added.
            if !same_form(form, ty.resolve(old)) {
                return Change {
                    kind: ChangeKind::Modified,
                    children: Comparison {
                        added: compare_nodes(ty, None, Some(new)).children.added,
                        modified: FieldSet::default(),
                        removed: compare_nodes(ty, Some(old), None).children.removed,
                    },
                };
            }
            (form, new)
        }
    };
    let below = match form {
        ResolvedType::Scalar(_) => return leaf(old, new),
        ResolvedType::List(list) => {
            let is_empty =
                |value: Option<&Value>| value.and_then(Value::as_array).is_none_or(Vec::is_empty);
            if list.kind == ListKind::Atomic
                || (is_empty(old) && is_empty(new))
                || !(shape.is_array() || shape.is_null())
            {
                return leaf(old, new);
            }
            compare_lists(ty, list, old, new)
        }
        ResolvedType::Map(map) => {
            let is_empty = |value: Option<&Value>| {
                value.and_then(Value::as_object).is_none_or(|fields| {
                    fields.is_empty() && !(ty.builtin() && has_zero_values(map))
                })
            };
            if map.atomic
                || (is_empty(old) && is_empty(new))
                || !(shape.is_object() || shape.is_null())
            {
                return leaf(old, new);
            }
            compare_maps(ty, map, old, new)
        }
    };
    let kind = match (old, new) {
        (None, Some(_)) => ChangeKind::Added,
        (Some(_), None) => ChangeKind::Removed,
        _ => ChangeKind::Same,
    };
    Change {
        kind,
        children: below,
    }
}

fn has_zero_values(map: &MapType) -> bool {
    map.fields.iter().any(|(_, field)| field.zero.is_some())
}

fn same_form(a: ResolvedType<'_>, b: ResolvedType<'_>) -> bool {
    matches!(
        (a, b),
        (ResolvedType::Scalar(_), ResolvedType::Scalar(_))
            | (ResolvedType::List(_), ResolvedType::List(_))
            | (ResolvedType::Map(_), ResolvedType::Map(_))
    )
}

fn leaf(old: Option<&Value>, new: Option<&Value>) -> Change {
    Change::leaf(match (old, new) {
        (None, Some(_)) => ChangeKind::Added,
        (Some(_), None) => ChangeKind::Removed,
        (Some(old), Some(new)) if !equal(old, new) => ChangeKind::Modified,
        _ => ChangeKind::Same,
    })
}

fn compare_maps(ty: Ty<'_>, map: &MapType, old: Option<&Value>, new: Option<&Value>) -> Comparison {
    let mut out = Comparison::default();
    let (old_fields, new_fields) = (
        old.and_then(Value::as_object),
        new.and_then(Value::as_object),
    );
    let mut compare_field = |name: &str, old: Option<&Value>, new: Option<&Value>| {
        // Most values are unchanged, so compare before the schema lookup. Skip maps, or each level would compare its subtree.
        if old.is_some_and(|old| !old.is_object()) && old == new {
            return;
        }
        let field = map.field(name);
        let zero = field.and_then(|field| field.zero.as_ref());
        let old = old.or(zero.filter(|_| old_fields.is_some()));
        let new = new.or(zero.filter(|_| new_fields.is_some()));
        let change = compare_nodes(ty.value_type(map, field), old, new);
        if !change.is_same() {
            out.push(&|| PathElement::Field(name.into()), change);
        }
    };
    // Both are sorted by name.
    let mut olds = old_fields.into_iter().flatten().peekable();
    for (name, new) in new_fields.into_iter().flatten() {
        let mut before = None;
        while before.is_none()
            && let Some((other, old)) = olds.next_if(|(other, _)| *other <= name)
        {
            if other == name {
                before = Some(old);
            } else {
                compare_field(other, Some(old), None);
            }
        }
        compare_field(name, before, Some(new));
    }
    for (name, old) in olds {
        compare_field(name, Some(old), None);
    }
    // Zero values that neither object spells out are still added and removed with their parent.
    if old_fields.is_some() != new_fields.is_some() {
        let present = old_fields.or(new_fields);
        for (name, field) in map.fields.iter() {
            if field.zero.is_some() && present.is_none_or(|fields| !fields.contains_key(&**name)) {
                compare_field(name, None, None);
            }
        }
    }
    out.sort();
    out
}

fn compare_lists(
    ty: Ty<'_>,
    list: &ListType,
    old: Option<&Value>,
    new: Option<&Value>,
) -> Comparison {
    let old = sorted_by_key(list, old);
    let new = sorted_by_key(list, new);
    let mut out = Comparison::default();
    let (mut a, mut b) = (old.as_slice(), new.as_slice());
    while let Some(element) = [a.first(), b.first()]
        .into_iter()
        .flatten()
        .map(|(element, _)| element)
        .min()
    {
        let take = |rest: &mut &[(ElementRef<'_>, &Value)]| {
            let length = rest
                .iter()
                .take_while(|(other, _)| other == element)
                .count();
            let (run, after) = rest.split_at(length);
            *rest = after;
            run.len()
        };
        let (a_run, b_run) = (a, b);
        let (a_length, b_length) = (take(&mut a), take(&mut b));
        let (a_run, b_run) = (&a_run[..a_length], &b_run[..b_length]);
        let element_type = ty.at(list.element);
        let (before, after) = (
            a_run.first().map(|(_, value)| *value),
            b_run.first().map(|(_, value)| *value),
        );
        // Duplicates, which only stored objects can have, are compared as a whole. An element that replaces them is new.
        let changes = match (a_length, b_length) {
            (0 | 1, 0 | 1) => [
                compare_nodes(element_type, before, after),
                Change::leaf(ChangeKind::Same),
            ],
            (0 | 1, _) => [
                compare_nodes(element_type, before, None),
                Change::leaf(ChangeKind::Added),
            ],
            (_, 0 | 1) => [
                compare_nodes(element_type, None, after),
                Change::leaf(ChangeKind::Removed),
            ],
            _ => {
                let is_same = a_length == b_length
                    && a_run.iter().zip(b_run).all(|((_, a), (_, b))| equal(a, b));
                let kind = if is_same {
                    ChangeKind::Same
                } else {
                    ChangeKind::Modified
                };
                [Change::leaf(kind), Change::leaf(ChangeKind::Same)]
            }
        };
        for change in changes.into_iter().filter(|change| !change.is_same()) {
            out.push(&|| element.to_owned(), change);
        }
    }
    out
}

/// Returns the elements sorted by key, with duplicates in their original order. Elements without a key are skipped.
fn sorted_by_key<'a>(
    list: &'a ListType,
    value: Option<&'a Value>,
) -> Vec<(ElementRef<'a>, &'a Value)> {
    let mut items = value
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(|item| Some((element_key(list, item).ok()?, item)))
        .collect::<Vec<_>>();
    items.sort_by(|(a, _), (b, _)| a.cmp(b));
    items
}
