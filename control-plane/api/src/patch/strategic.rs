//! Strategic merge patch: a merge patch that merges lists by key and supports directives.
//!
//! - `$patch: delete | replace` in an object or an element
//! - `$retainKeys: [names]`: all other keys are removed
//! - `$setElementOrder/<list>`: the order of the merged list
//! - `$deleteFromPrimitiveList/<list>`: the values to remove from the list
//!
//! In a merged list, the patch's elements keep their order. An element that only the live list has stays before the next patch
//! element if it precedes that element in the live list. Elements that only the patch has come first.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::{PatchError, path::ElementRef};
use crate::{
    json_type::type_name,
    request::body,
    schema::{PatchStrategy, Ty, TypeRef},
};

const PATCH: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const SET_ORDER: &str = "$setElementOrder/";
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";

/// Parses a patch from a request body, which must be a JSON object or null.
pub fn parse(text: &[u8]) -> Result<Value, PatchError> {
    let patch = body::json(text).map_err(PatchError::BadRequest)?;
    match patch {
        Value::Object(_) => Ok(patch),
        Value::Null => Ok(Value::Object(Map::new())),
        other => Err(PatchError::BadRequest(format!(
            "expected an object, got {}",
            type_name(&other)
        ))),
    }
}

/// Merges `patch`, an object, into `object`.
pub fn apply(ty: &TypeRef, object: &Value, patch: &Value) -> Result<Value, PatchError> {
    merge_maps(ty.ty(), object.clone(), patch)
}

fn fail<T>(why: String) -> Result<T, PatchError> {
    Err(PatchError::Internal(why))
}

fn merge_maps(ty: Ty<'_>, live: Value, patch: &Value) -> Result<Value, PatchError> {
    let Some(patch_fields) = patch.as_object() else {
        return Ok(patch.clone());
    };
    match patch_fields.get(PATCH) {
        None => {}
        Some(directive) if directive == "replace" => {
            let mut fields = patch_fields.clone();
            fields.remove(PATCH);
            return Ok(Value::Object(fields));
        }
        Some(directive) if directive == "delete" => return Ok(Value::Object(Map::new())),
        Some(directive) => {
            return fail(format!("unknown patch type: {directive} in map: {patch}"));
        }
    }
    let mut live = match live {
        Value::Object(fields) => fields,
        _ => Map::new(),
    };
    retain_keys(&mut live, patch_fields)?;
    let mut done = BTreeSet::new();
    for (name, order) in patch_fields {
        if let Some(name) = name.strip_prefix(SET_ORDER)
            && set_order(ty, &mut live, patch_fields, name, order)?
        {
            done.insert(name);
        }
    }
    for (name, values) in patch_fields {
        if let Some(name) = name.strip_prefix(DELETE_FROM) {
            delete_from(&mut live, name, values)?;
        }
    }
    for (name, value) in patch_fields {
        if is_directive(name) || done.contains(&name.as_str()) {
            continue;
        }
        if value.is_null() {
            live.remove(name);
            continue;
        }
        let (below, strategic) = field(ty, name);
        let merged = match (live.remove(name), value) {
            (Some(Value::Object(_)), Value::Object(_)) if strategic.is_some_and(|s| s.replace) => {
                Some(value.clone())
            }
            (Some(old @ Value::Object(_)), Value::Object(_)) => {
                Some(merge_maps(below, old, value)?)
            }
            (Some(Value::Array(old)), Value::Array(new)) => {
                match strategic.filter(|strategic| strategic.merge) {
                    Some(PatchStrategy { merge_key, .. }) => {
                        let key = merge_key.as_deref();
                        Some(merge_lists(element(below), old, new, key, None)?.into())
                    }
                    None => Some(value.clone()),
                }
            }
            _ => strip_directives(value),
        };
        if let Some(merged) = merged {
            live.insert(name.clone(), merged);
        }
    }
    Ok(Value::Object(live))
}

fn is_directive(name: &str) -> bool {
    name == PATCH
        || name == RETAIN_KEYS
        || name.starts_with(SET_ORDER)
        || name.starts_with(DELETE_FROM)
}

fn field<'a>(ty: Ty<'a>, name: &str) -> (Ty<'a>, Option<&'a PatchStrategy>) {
    match ty.map() {
        Some(map) => (
            ty.child(map, name),
            map.field(name).map(|field| &field.strategic),
        ),
        None => (ty.at(crate::schema::ANY), None),
    }
}

fn element(list: Ty<'_>) -> Ty<'_> {
    list.list()
        .map_or(list.at(crate::schema::ANY), |found| list.at(found.element))
}

fn expect_list(value: &Value) -> Result<&Vec<Value>, PatchError> {
    match value {
        Value::Array(items) => Ok(items),
        other => fail(format!("expected a list, got {}", type_name(other))),
    }
}

fn retain_keys(
    live: &mut Map<String, Value>,
    patch: &Map<String, Value>,
) -> Result<(), PatchError> {
    let Some(keys) = patch.get(RETAIN_KEYS) else {
        return Ok(());
    };
    let invalid = || PatchError::BadRequest("invalid patch format of retainKeys".into());
    let keys = keys.as_array().ok_or_else(invalid)?;
    let keys = keys
        .iter()
        .filter_map(Value::as_str)
        .collect::<BTreeSet<_>>();
    let is_kept = |name: &str| keys.contains(name);
    let is_stray = |(name, value): (&String, &Value)| {
        !value.is_null() && !is_directive(name) && !is_kept(name)
    };
    if patch.iter().any(is_stray) {
        return Err(invalid());
    }
    live.retain(|name, _| is_kept(name));
    Ok(())
}

fn delete_from(
    live: &mut Map<String, Value>,
    name: &str,
    values: &Value,
) -> Result<(), PatchError> {
    let values = ElementIndex::new(expect_list(values)?, None);
    if let Some(Value::Array(items)) = live.get_mut(name) {
        items.retain(|item| values.index_of(item).is_none());
    }
    Ok(())
}

/// Merges the list `name` and sorts it in the given order. Returns false if neither side has the list or the patch deletes it.
fn set_order(
    ty: Ty<'_>,
    live: &mut Map<String, Value>,
    patch: &Map<String, Value>,
    name: &str,
    order: &Value,
) -> Result<bool, PatchError> {
    let order = expect_list(order)?;
    let (below, strategic) = field(ty, name);
    let key = strategic.and_then(|strategic| strategic.merge_key.as_deref());
    let new = match patch.get(name) {
        None | Some(Value::Null) => None,
        Some(new) => Some(expect_list(new)?),
    };
    if let Some(new) = new {
        check_order(new, order, key)?;
    }
    if patch.get(name).is_some_and(Value::is_null) {
        return Ok(false);
    }
    let old = match live.get(name) {
        None | Some(Value::Null) => None,
        Some(old) => Some(expect_list(old)?.clone()),
    };
    if old.is_none() && new.is_none() {
        return Ok(false);
    }
    let new = match (&old, new) {
        (None, Some(new)) => new.iter().filter_map(strip_directives).collect(),
        (_, new) => new.cloned().unwrap_or_default(),
    };
    let merged = merge_lists(
        element(below),
        old.unwrap_or_default(),
        &new,
        key,
        Some(order),
    )?;
    live.insert(name.to_owned(), Value::Array(merged));
    Ok(true)
}

/// Checks that the patch's elements appear in the order list, in the same order. An empty order list allows any.
fn check_order(new: &[Value], order: &[Value], key: Option<&str>) -> Result<(), PatchError> {
    if order.is_empty() {
        return Ok(());
    }
    let mut rest = order.iter();
    for item in new {
        if item.get(PATCH).is_some() {
            continue;
        }
        merge_key_value(item, key)?;
        if !rest.any(|other| identity(item, key) == identity(other, key)) {
            return fail(format!(
                "The order in patch list:\n{}\n doesn't match $setElementOrder list:\n{}\n",
                Value::from(new.to_vec()),
                Value::from(order.to_vec())
            ));
        }
    }
    Ok(())
}

/// Returns the value of an element's merge key, or the element itself if the list has no merge key.
fn merge_key_value<'a>(item: &'a Value, key: Option<&str>) -> Result<&'a Value, PatchError> {
    match (item, key) {
        (Value::Object(_), Some(key)) => match item.get(key) {
            Some(value) => Ok(value),
            None => fail(format!(
                "map: {item} does not contain declared merge key: {key}"
            )),
        },
        _ => Ok(item),
    }
}

/// The identity of a list element: whether it is an object, and its [`merge_key_value`].
type Identity<'a> = (bool, ElementRef<'a>);

fn identity<'a>(item: &'a Value, key: Option<&str>) -> Option<Identity<'a>> {
    Some((
        item.is_object(),
        ElementRef::Value(merge_key_value(item, key).ok()?),
    ))
}

/// The index of each element of a list, by identity. Of duplicates, the first counts.
struct ElementIndex<'a> {
    key: Option<&'a str>,
    indices: BTreeMap<Identity<'a>, usize>,
}

impl<'a> ElementIndex<'a> {
    fn new(items: impl IntoIterator<Item = &'a Value>, key: Option<&'a str>) -> Self {
        let mut all = Self {
            key,
            indices: BTreeMap::new(),
        };
        for (index, item) in items.into_iter().enumerate() {
            all.get_or_insert(item, index);
        }
        all
    }

    /// Returns the index of an element, after recording it at `index` if it is new.
    fn get_or_insert(&mut self, item: &'a Value, index: usize) -> usize {
        identity(item, self.key).map_or(index, |identity| {
            *self.indices.entry(identity).or_insert(index)
        })
    }

    fn index_of(&self, item: &Value) -> Option<usize> {
        self.indices.get(&identity(item, self.key)?).copied()
    }
}

fn merge_lists(
    ty: Ty<'_>,
    old: Vec<Value>,
    new: &[Value],
    key: Option<&str>,
    order: Option<&[Value]>,
) -> Result<Vec<Value>, PatchError> {
    if old.is_empty() && new.is_empty() {
        return Ok(old);
    }
    let mut kinds = old.iter().chain(new).map(type_name);
    let first = kinds.next().unwrap_or_default();
    if kinds.any(|kind| kind != first) || first == "null" {
        return fail(format!(
            "list element types are not identical: [{} {}]",
            Value::from(old),
            Value::from(new.to_vec())
        ));
    }
    if first == "array" {
        return fail("not supported: lists of lists".into());
    }
    if first != "object" {
        let mut merged = Vec::with_capacity(old.len() + new.len());
        let mut seen = BTreeSet::new();
        for item in old.iter().chain(new) {
            if seen.insert(identity(item, None)) {
                merged.push(item.clone());
            }
        }
        return Ok(sort_merged(merged, order.unwrap_or(new), &old, None));
    }
    let Some(key) = key else {
        return fail(format!(
            "cannot merge lists without merge key for {}",
            Value::from(new.to_vec())
        ));
    };
    let (mut base, new) = apply_element_directives(old, new, key)?;
    let live = base.clone();
    let mut indices = ElementIndex::new(&live, Some(key));
    for item in &new {
        merge_key_value(item, Some(key))?;
        let index = indices.get_or_insert(item, base.len());
        match base.get_mut(index) {
            Some(found) => *found = merge_maps(ty, found.take(), item)?,
            None => base.push(item.clone()),
        }
    }
    Ok(sort_merged(base, order.unwrap_or(&new), &live, Some(key)))
}

/// Applies the elements with a `$patch` directive. Returns the remaining live elements and the patch's other elements.
fn apply_element_directives(
    mut old: Vec<Value>,
    new: &[Value],
    key: &str,
) -> Result<(Vec<Value>, Vec<Value>), PatchError> {
    let (mut plain, mut deleted) = (Vec::new(), Vec::new());
    let mut is_replaced = false;
    for item in new {
        match item.get(PATCH) {
            None => plain.push(item.clone()),
            Some(directive) if directive == "delete" => {
                merge_key_value(item, Some(key))?;
                deleted.push(item);
            }
            Some(directive) if directive == "replace" => is_replaced = true,
            Some(directive) if directive == "merge" => {
                return fail("merging lists cannot yet be specified in the patch".into());
            }
            Some(directive) => {
                return fail(format!("unknown patch type: {directive} in map: {item}"));
            }
        }
    }
    if is_replaced {
        return Ok((plain, Vec::new()));
    }
    let deleted = ElementIndex::new(deleted, Some(key));
    old.retain(|item| deleted.index_of(item).is_none());
    Ok((old, plain))
}

/// Sorts a merged list: the elements of `patch` in its order, and the rest in live order, each before its next live neighbour.
fn sort_merged(
    merged: Vec<Value>,
    patch: &[Value],
    live: &[Value],
    key: Option<&str>,
) -> Vec<Value> {
    let (patch, live) = (ElementIndex::new(patch, key), ElementIndex::new(live, key));
    let (mut first, mut rest): (Vec<_>, Vec<_>) = merged
        .into_iter()
        .partition(|item| patch.index_of(item).is_some());
    first.sort_by_cached_key(|item| patch.index_of(item));
    rest.sort_by_cached_key(|item| live.index_of(item));
    let mut out = Vec::with_capacity(first.len() + rest.len());
    let mut rest = rest.into_iter().peekable();
    for item in first {
        let here = live.index_of(&item);
        while let Some(before) = rest.next_if(|other| {
            here.is_some_and(|here| live.index_of(other).is_some_and(|there| there < here))
        }) {
            out.push(before);
        }
        out.push(item);
    }
    out.extend(rest);
    out
}

/// Returns a patch value for a field that has nothing to merge with, without null fields and objects with a `$patch` directive.
fn strip_directives(value: &Value) -> Option<Value> {
    match value {
        Value::Object(fields) if fields.contains_key(PATCH) => None,
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(_, value)| !value.is_null());
            let fields =
                fields.filter_map(|(name, value)| Some((name.clone(), strip_directives(value)?)));
            Some(Value::Object(fields.collect()))
        }
        Value::Array(items) => Some(items.iter().filter_map(strip_directives).collect()),
        other => Some(other.clone()),
    }
}
