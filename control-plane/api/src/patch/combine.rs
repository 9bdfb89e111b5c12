//! The structured merge of an applied configuration into a live object, and the removal of a field set from an object.

use serde_json::{Map, Value};

use super::{fieldset::FieldSet, path::ElementRef, typed::element_key};
use crate::schema::{ListKind, ListType, MapType, ResolvedType, Ty};

/// Merges `config` into `live`: maps and structs by key, map lists by their keys, and sets by value. Atomic values are replaced.
/// Returns whether `live` changed, where 1 and 1.0 count as different.
pub(crate) fn merge(ty: Ty<'_>, live: &mut Value, config: &Value) -> bool {
    match ty.resolve(config) {
        ResolvedType::Map(map) if !map.atomic => {
            match live.as_object_mut().filter(|fields| !fields.is_empty()) {
                // A null map has no keys to add.
                Some(_) if config.is_null() => return false,
                Some(live) => {
                    if let Some(config) = config.as_object() {
                        return merge_maps(ty, map, live, config);
                    }
                }
                None => {}
            }
        }
        ResolvedType::List(list) if list.kind != ListKind::Atomic => {
            match live.as_array_mut().filter(|items| !items.is_empty()) {
                Some(_) if config.is_null() => return false,
                Some(live) => {
                    if let Some(config) = config.as_array() {
                        return merge_lists(ty, list, live, config);
                    }
                }
                None => {}
            }
        }
        _ => {}
    }
    let differs = live != config;
    if differs {
        live.clone_from(config);
    }
    differs
}

fn merge_maps(
    ty: Ty<'_>,
    map: &MapType,
    live: &mut Map<String, Value>,
    config: &Map<String, Value>,
) -> bool {
    let mut changed = false;
    for (name, config) in config {
        if let Some(live) = live.get_mut(name) {
            // Most strings are unchanged, and comparing them is faster than a schema lookup.
            let is_same = config.is_string() && live == config;
            changed |= !is_same && merge(ty.child(map, name), live, config);
        } else {
            live.insert(name.clone(), config.clone());
            changed = true;
        }
    }
    changed
}

fn merge_lists(ty: Ty<'_>, list: &ListType, live: &mut Vec<Value>, config: &[Value]) -> bool {
    // Most lists are unchanged, and comparing them is faster than computing their keys.
    if live == config {
        return false;
    }
    if let Some(places) = live_indices(list, live, config) {
        let element = ty.at(list.element);
        let mut changed = false;
        for (index, config) in places.into_iter().zip(config) {
            changed |= merge(element, &mut live[index], config);
        }
        return changed;
    }
    let merged = merge_in_order(ty, list, live, config);
    let differs = *live != merged;
    *live = merged;
    differs
}

/// Returns the index in `live` of each element of `config`, if the merge can be done in place: all elements exist in `live` in
/// the same order, and the keys in `live` are unique.
fn live_indices(list: &ListType, live: &[Value], config: &[Value]) -> Option<Vec<usize>> {
    let indexed = KeyedList::new(list, live);
    if indexed.sorted.len() < live.len() {
        return None;
    }
    let live_indices = config
        .iter()
        .map(|item| indexed.find(&element_key(list, item).ok()?))
        .collect::<Option<Vec<_>>>()?;
    live_indices
        .is_sorted_by(|a, b| a < b)
        .then_some(live_indices)
}

/// The elements of a list with their keys, for lookup by key.
struct KeyedList<'a> {
    items: Vec<(ElementRef<'a>, &'a Value)>,
    /// Indices into `items`, sorted by key. Of duplicates, only the first is listed.
    sorted: Vec<usize>,
    /// The indices in `sorted` whose key has duplicates.
    duplicated: Vec<usize>,
}

impl<'a> KeyedList<'a> {
    fn new(list: &'a ListType, items: &'a [Value]) -> Self {
        let items = items
            .iter()
            .filter_map(|item| Some((element_key(list, item).ok()?, item)))
            .collect::<Vec<_>>();
        let mut sorted = (0..items.len()).collect::<Vec<_>>();
        sorted.sort_by(|a, b| items[*a].0.cmp(&items[*b].0));
        let mut duplicated = Vec::new();
        sorted.dedup_by(|b, a| {
            let is_same = items[*a].0 == items[*b].0;
            if is_same {
                duplicated.push(*a);
            }
            is_same
        });
        Self {
            items,
            sorted,
            duplicated,
        }
    }

    fn find(&self, element: &ElementRef<'_>) -> Option<usize> {
        self.sorted
            .binary_search_by(|index| self.items[*index].0.cmp(element))
            .ok()
            .map(|index| self.sorted[index])
    }
}

/// Merges two lists. The configuration's elements keep their relative order, and an element that only `live` has stays before
/// the next element that both have.
fn merge_in_order(ty: Ty<'_>, list: &ListType, live: &[Value], config: &[Value]) -> Vec<Value> {
    let element = ty.at(list.element);
    let (live, config) = (KeyedList::new(list, live), KeyedList::new(list, config));
    let in_config = live
        .items
        .iter()
        .map(|(key, _)| config.find(key))
        .collect::<Vec<_>>();
    let in_live = config
        .items
        .iter()
        .map(|(key, _)| live.find(key))
        .collect::<Vec<_>>();
    let mut done = vec![false; config.items.len()];
    // The indices in the configuration of the elements that both lists have.
    let mut shared = (0..config.items.len())
        .filter(|index| in_live[*index].is_some())
        .peekable();
    let mut out = Vec::with_capacity(live.items.len().max(config.items.len()));
    let take = |index: usize| match in_live[index] {
        // An element is not merged with live duplicates, because it is ambiguous which one is meant.
        Some(live_index) if !live.duplicated.contains(&live_index) => {
            let mut item = live.items[live_index].1.clone();
            merge(element, &mut item, config.items[index].1);
            item
        }
        _ => config.items[index].1.clone(),
    };
    let (mut l, mut c) = (0, 0);
    while l < live.items.len() || c < config.items.len() {
        if l < live.items.len() && c < config.items.len() {
            if in_config[l] == Some(c) {
                out.push(take(c));
                done[c] = true;
                if shared.peek() == Some(&c) {
                    shared.next();
                }
                l += 1;
                c += 1;
                continue;
            }
            // Both lists have this element, but the configuration has another shared element first.
            if in_config[l].is_some()
                && shared
                    .peek()
                    .is_some_and(|next| in_config[l] != Some(*next))
            {
                l += 1;
                continue;
            }
        }
        if l < live.items.len() {
            match in_config[l] {
                None => {
                    out.push(live.items[l].1.clone());
                    l += 1;
                    continue;
                }
                Some(index) if done[index] => l += 1,
                Some(_) => {}
            }
        }
        if c < config.items.len() {
            out.push(take(c));
            done[c] = true;
            if shared.peek() == Some(&c) {
                shared.next();
            }
            c += 1;
        }
    }
    out
}

/// Returns the value without the given fields. A map or list that loses all its contents stays, empty.
pub(crate) fn remove(ty: Ty<'_>, value: &Value, fields: &FieldSet) -> Value {
    if fields.is_empty() {
        return value.clone();
    }
    match (ty.resolve(value), value) {
        (ResolvedType::Map(map), Value::Object(object)) if !map.atomic => {
            let mut out = Map::new();
            for (name, value) in object {
                match fields.field(name) {
                    None => {
                        out.insert(name.clone(), value.clone());
                    }
                    Some(node) if node.member => {}
                    Some(node) => {
                        let rest = remove(ty.child(map, name), value, &node.children);
                        out.insert(name.clone(), rest);
                    }
                }
            }
            Value::Object(out)
        }
        (ResolvedType::List(list), Value::Array(items)) if list.kind != ListKind::Atomic => {
            let mut out = Vec::with_capacity(items.len());
            for item in items {
                let node = element_key(list, item)
                    .ok()
                    .and_then(|element| fields.get(&element.to_owned()));
                match node {
                    None => out.push(item.clone()),
                    Some(node) if node.member => {}
                    Some(node) => out.push(remove(ty.at(list.element), item, &node.children)),
                }
            }
            Value::Array(out)
        }
        _ => value.clone(),
    }
}
