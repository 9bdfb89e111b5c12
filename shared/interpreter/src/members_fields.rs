//! Keeps the member's fields of a custom resource where server-side apply would not.
//!
//! An apply replaces an atomic list whole, and with it what an autoscaler or a queue has set in its items. So those fields are repeated in
//! the manifest. No field manager tells them from the ones that the template has dropped, so the agent records what it has [`Written`].

use std::{borrow::Cow, collections::BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    Interpreter,
    builtin::{self, retention},
    drift::{fields::has_all, is_person},
    jobs,
};

/// A record of more fields would take too much of the space for annotations.
const MAX_RECORDED: usize = 8192;
/// The fields that identify an item of a list.
const ITEM_KEYS: [&str; 3] = ["name", "groupName", "mountPath"];
/// The lists to which a queue adds items of its own.
const SHARED_LISTS: [&str; 2] = ["tolerations", "schedulingGates"];
/// The one map that the CRDs of pods make atomic, and to which a queue adds.
const NODE_SELECTOR: &str = "nodeSelector";
const REPLICAS: &str = "replicas";

/// The fields that a manifest sets within its lists, and the values of its counts and suspensions, each as a checksum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Written(BTreeSet<u32>);

impl From<Written> for String {
    fn from(written: Written) -> Self {
        let bytes: Vec<u8> = written.0.iter().flat_map(|sum| sum.to_be_bytes()).collect();
        STANDARD_NO_PAD.encode(bytes)
    }
}

impl TryFrom<String> for Written {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = STANDARD_NO_PAD.decode(text)?;
        let sums = bytes.as_chunks().0.iter().copied().map(u32::from_be_bytes);
        Ok(Self(sums.collect()))
    }
}

/// Returns the checksum of a path that is one step longer.
fn step(path: u32, name: &str) -> u32 {
    let mut sum = crc32fast::Hasher::new_with_initial(path);
    sum.update(b"/");
    sum.update(name.as_bytes());
    sum.finalize()
}

fn with_value(pointer: &str, value: &Value) -> u32 {
    step(step(0, pointer), &value.to_string())
}

fn key_of(item: &Value) -> Option<&str> {
    ITEM_KEYS.iter().find_map(|key| item[key].as_str())
}

/// Returns the path of an item. Items without a key share one, so a field that any of them has had counts as written for all.
fn item_path(list: u32, field: &str, item: &Value) -> u32 {
    if SHARED_LISTS.contains(&field) {
        return step(list, &item.to_string());
    }
    step(list, key_of(item).unwrap_or_default())
}

impl Written {
    fn add(&mut self, value: &Value, field: &str, path: u32, is_atomic: bool) {
        let is_atomic = is_atomic || value.is_array() || field == NODE_SELECTOR;
        for (name, below) in value.as_object().into_iter().flatten() {
            let path = step(path, name);
            if is_atomic {
                self.0.insert(path);
                if name == REPLICAS {
                    self.0.insert(step(path, &below.to_string()));
                }
            }
            self.add(below, name, path, is_atomic);
        }
        for item in value.as_array().into_iter().flatten() {
            let path = item_path(path, field, item);
            if SHARED_LISTS.contains(&field) {
                self.0.insert(path);
            } else {
                self.add(item, "", path, true);
            }
        }
    }
}

/// Returns the live item that an item of a manifest has become. One without a key is recognized only while it is unchanged.
fn counterpart<'a>(items: &[Value], index: usize, live: &'a Value) -> Option<&'a Value> {
    let item = &items[index];
    let has_key = |other: &&Value| key_of(other) == key_of(item);
    if key_of(item).is_some() && items.iter().filter(has_key).count() == 1 {
        return live.as_array()?.iter().find(has_key);
    }
    live.get(index).filter(|other| has_all(item, other))
}

/// The part of one manager's field set that belongs to a value.
#[derive(Clone, Copy)]
struct Owner<'a> {
    manager: &'a str,
    fields: &'a Value,
}

impl Owner<'_> {
    fn owns_whole(self) -> bool {
        self.fields
            .as_object()
            .is_some_and(serde_json::Map::is_empty)
    }
}

fn owners_below<'a>(owners: &[Owner<'a>], is_step: impl Fn(&str) -> bool) -> Vec<Owner<'a>> {
    let mut below = Vec::new();
    for owner in owners {
        for (step, fields) in owner.fields.as_object().into_iter().flatten() {
            if is_step(step) {
                below.push(Owner { fields, ..*owner });
            }
        }
    }
    below
}

fn is_step_to_item(step: &str, item: &Value) -> bool {
    let Some(Ok(Value::Object(keys))) = step.strip_prefix("k:").map(serde_json::from_str) else {
        return false;
    };
    keys.iter().all(|(name, key)| item[name] == *key)
}

struct Completion<'a> {
    written: &'a Written,
    /// Whether the manifest leaves all replicas to the member, also those that it names.
    retains_replicas: bool,
}

impl Completion<'_> {
    /// Returns whether a count within a list is left to the member's autoscaler. One that the template has changed is applied once.
    fn leaves_count(&self, count: &Value, path: u32) -> bool {
        self.retains_replicas || self.written.0.contains(&step(path, &count.to_string()))
    }

    /// Looks for the values that a field manager owns as a whole.
    fn search(
        &self,
        manifest: &mut Value,
        live: &Value,
        field: &str,
        path: u32,
        owners: &[Owner<'_>],
    ) {
        let may_be_atomic = manifest.is_array() || field == NODE_SELECTOR;
        if may_be_atomic && owners.iter().any(|owner| owner.owns_whole()) {
            // What a person has added would pass for the agent's own after the next apply, and never be reported.
            if !owners.iter().any(|owner| is_person(owner.manager)) {
                self.complete(manifest, live, field, path);
            }
            return;
        }
        match manifest {
            Value::Object(fields) => {
                for (name, value) in fields {
                    let owners = owners_below(owners, |step| step.strip_prefix("f:") == Some(name));
                    self.search(value, &live[name], name, step(path, name), &owners);
                }
            }
            Value::Array(items) => {
                for index in 0..items.len() {
                    let Some(other) = counterpart(items, index, live) else {
                        continue;
                    };
                    let owners = owners_below(owners, |step| is_step_to_item(step, other));
                    let path = item_path(path, field, &items[index]);
                    self.search(&mut items[index], other, "", path, &owners);
                }
            }
            _ => {}
        }
    }

    /// Adds to an atomic value what the member has added.
    fn complete(&self, manifest: &mut Value, live: &Value, field: &str, path: u32) {
        match manifest {
            Value::Object(fields) => {
                for (name, other) in live.as_object().into_iter().flatten() {
                    let path = step(path, name);
                    match fields.get_mut(name) {
                        Some(own) if name == REPLICAS && self.leaves_count(own, path) => {
                            own.clone_from(other);
                        }
                        Some(own) => self.complete(own, other, name, path),
                        None if !self.written.0.contains(&path) => {
                            fields.insert(name.clone(), other.clone());
                        }
                        None => {}
                    }
                }
            }
            Value::Array(items) if SHARED_LISTS.contains(&field) => {
                for other in live.as_array().into_iter().flatten() {
                    let was_written = self.written.0.contains(&item_path(path, field, other));
                    if !was_written && !items.contains(other) {
                        items.push(other.clone());
                    }
                }
            }
            Value::Array(items) => {
                for index in 0..items.len() {
                    if let Some(other) = counterpart(items, index, live) {
                        let path = item_path(path, field, &items[index]);
                        self.complete(&mut items[index], other, "", path);
                    }
                }
            }
            _ => {}
        }
    }
}

impl Interpreter {
    /// Returns the pointers to a count and to a suspension that a kind has elsewhere than [`retention`] looks.
    fn scale_and_suspension(&self, manifest: &Value) -> [Option<&str>; 2] {
        let scale = self.scale.as_ref().map(|scale| &*scale.spec_replicas);
        [scale, Some(jobs::suspend_pointer(manifest))].map(|pointer| {
            pointer.filter(|pointer| !["/spec/replicas", "/spec/suspend"].contains(pointer))
        })
    }

    /// Returns the record of a custom resource's manifest, unless that would be too large.
    pub fn written(&self, manifest: &Value) -> Option<Written> {
        if builtin::kind(manifest).is_some() {
            return None;
        }
        let mut written = Written::default();
        written.add(&manifest["spec"], "spec", 0, false);
        for pointer in self.scale_and_suspension(manifest).into_iter().flatten() {
            written.0.extend(
                manifest
                    .pointer(pointer)
                    .map(|value| with_value(pointer, value)),
            );
        }
        if written.0.len() > MAX_RECORDED {
            return None;
        }
        Some(written)
    }

    /// Returns a manifest with the member's fields. `written` is the record of the last manifest that was applied.
    pub fn with_members_fields<'a>(
        &self,
        manifest: &'a Value,
        live: &Value,
        written: &Written,
    ) -> Cow<'a, Value> {
        if builtin::kind(manifest).is_some() || !manifest["spec"].is_object() {
            return Cow::Borrowed(manifest);
        }
        let mut completed = manifest.clone();
        let retains_replicas = retention::has_retain_label(manifest);
        let entries = live["metadata"]["managedFields"].as_array();
        let mut owners = Vec::new();
        for entry in entries.into_iter().flatten() {
            owners.extend(entry["fieldsV1"].get("f:spec").map(|fields| Owner {
                manager: entry["manager"].as_str().unwrap_or_default(),
                fields,
            }));
        }
        let completion = Completion {
            written,
            retains_replicas,
        };
        completion.search(&mut completed["spec"], &live["spec"], "spec", 0, &owners);

        // A value that the template has changed is applied once, and then it is the member's again.
        let is_ordered = |pointer: &str| {
            let value = manifest.pointer(pointer);
            value.is_none_or(|value| !written.0.contains(&with_value(pointer, value)))
        };
        let [scale, suspension] = self.scale_and_suspension(manifest);
        let scale = scale.filter(|pointer| {
            retains_replicas || (retention::has_scaler_at(live, pointer) && !is_ordered(pointer))
        });
        let suspension = suspension
            .filter(|pointer| retention::is_queued_at(live, pointer) && !is_ordered(pointer));
        for pointer in scale.into_iter().chain(suspension) {
            if let Some((own, other)) = completed.pointer_mut(pointer).zip(live.pointer(pointer)) {
                own.clone_from(other);
            }
        }
        if completed == *manifest {
            return Cow::Borrowed(manifest);
        }
        Cow::Owned(completed)
    }
}
