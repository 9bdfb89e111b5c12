//! Takes back what has displaced a field of the manifest.
//!
//! An apply removes nothing that another manager has added. The member then rejects the mixture: two alternatives of a union, or a list
//! entry under two keys. Kubernetes' schemas mark few unions, so the member decides: dry runs find the additions without which it
//! accepts the manifest, and all others stay. The keys of lists come from managedFields, which the member derives from its schemas.

use evenkeel_interpreter::drift::fields::has_all;
use evenkeel_shared::well_known::AGENT_MANAGER;
use serde_json::{Map, Value};

use super::{
    duplicate_keys::merge_patch,
    lost_field,
    managed_fields::{entries, is_agents_apply, is_main_resource, is_system},
};
use crate::client::{ApiClient, RequestError};

/// A field or a list entry that the manifest lacks, with the steps from the root to it.
#[derive(Clone)]
struct Addition<'a> {
    steps: Vec<String>,
    manager: &'a Value,
    /// Whether it is a list entry that the member lacks, under another key.
    is_renamed: bool,
}

/// Returns a merge patch that writes a rejected manifest without the additions that are in its way, and a clause for each of those.
/// Returns `None` if they are not the cause.
pub(crate) async fn repair(
    member: &ApiClient,
    path: &str,
    sent: &Value,
    live: &Value,
) -> Result<Option<(Value, Vec<String>)>, RequestError> {
    let mut removed = additions(sent, live);
    if removed.is_empty() || !accepts(member, path, &patch(sent, live, &removed)).await? {
        return Ok(None);
    }
    // One addition may need another, as a mount needs its volume, so each that stays gives the others a new chance.
    let mut untried = removed.len();
    while untried > 0 {
        let addition = removed.remove(0);
        if accepts(member, path, &patch(sent, live, &removed)).await? {
            untried = removed.len();
        } else {
            removed.push(addition);
            untried -= 1;
        }
    }
    Ok(Some((patch(sent, live, &removed), describe(&removed))))
}

/// Like [`repair`], for the list entries of an applied manifest that someone has given another key. The member may accept both, and
/// would then run a renamed container twice.
pub(crate) async fn renamed(
    member: &ApiClient,
    path: &str,
    sent: &Value,
    live: &Value,
) -> Result<Option<(Value, Vec<String>)>, RequestError> {
    let mut removed = additions(sent, live);
    removed.retain(|addition| addition.is_renamed);
    if removed.is_empty() {
        return Ok(None);
    }
    let patch = patch(sent, live, &removed);
    Ok(accepts(member, path, &patch)
        .await?
        .then(|| (patch, describe(&removed))))
}

/// Returns whether the member accepts a merge patch. A conflict is no answer: the object has changed since it was read.
async fn accepts(member: &ApiClient, path: &str, patch: &Value) -> Result<bool, RequestError> {
    match member.dry_run_merge(path, patch).await {
        Err(failure) if failure.is_passing() || failure.is_conflict() => Err(failure),
        answer => Ok(answer.is_ok()),
    }
}

fn describe(removed: &[Addition<'_>]) -> Vec<String> {
    let clause = |addition: &Addition<'_>| {
        format!(
            "the addition of {} by {}",
            lost_field::path(addition.steps.iter()),
            addition.manager
        )
    };
    removed.iter().map(clause).collect()
}

/// Returns whether the `added` entry of a list has, but for its key, all of an entry that the live list lacks.
fn is_renamed(added: &Value, step: &str, sent: &Value, live: &Value) -> bool {
    let keys = step
        .strip_prefix("k:")
        .and_then(|text| serde_json::from_str::<Map<String, Value>>(text).ok());
    let Some((keys, (sent, live))) = keys.zip(sent.as_array().zip(live.as_array())) else {
        return false;
    };
    sent.iter().filter_map(Value::as_object).any(|own| {
        let has = |entry: &Value, is_key: bool| {
            own.iter()
                .filter(|(name, _)| keys.contains_key(*name) == is_key)
                .all(|(name, field)| has_all(field, &entry[name]))
        };
        has(added, false) && !live.iter().any(|entry| has(entry, true))
    })
}

/// Returns whether a list entry has the key, or the value, of a step.
fn is_entry(entry: &Value, step: &str) -> bool {
    let expected = step
        .get(2..)
        .and_then(|text| serde_json::from_str::<Value>(text).ok());
    match expected {
        // Of the keys in Kubernetes' own lists, only a port's protocol has a default.
        Some(Value::Object(keys)) if step.starts_with("k:") => keys.iter().all(|(name, key)| {
            entry
                .get(name)
                .map_or(name != "protocol" || key == "TCP", |found| found == key)
        }),
        expected => step.starts_with("v:") && expected.as_ref() == Some(entry),
    }
}

fn child<'a>(value: &'a Value, step: &str) -> Option<&'a Value> {
    match step.strip_prefix("f:") {
        Some(name) => value.get(name).filter(|field| !field.is_null()),
        None => value.as_array()?.iter().find(|entry| is_entry(entry, step)),
    }
}

fn steps(fields: &Value) -> impl Iterator<Item = (&String, &Value)> {
    fields
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(step, _)| *step != ".")
}

/// Returns what people and their tools have added outside the metadata.
fn additions<'a>(sent: &Value, live: &'a Value) -> Vec<Addition<'a>> {
    fn collect<'a>(
        at: &Addition<'a>,
        fields: &Value,
        sent: &Value,
        live: &Value,
        found: &mut Vec<Addition<'a>>,
    ) {
        for (step, below) in steps(fields) {
            let is_skipped =
                at.steps.is_empty() && ["f:metadata", "f:status"].contains(&step.as_str());
            if is_skipped {
                continue;
            }
            let Some(value) = child(live, step) else {
                continue;
            };
            let mut at = at.clone();
            at.steps.push(step.clone());
            match child(sent, step) {
                Some(sent) => collect(&at, below, sent, value, found),
                None if found.iter().all(|other| other.steps != at.steps) => found.push(Addition {
                    is_renamed: is_renamed(value, step, sent, live),
                    ..at
                }),
                None => {}
            }
        }
    }
    let mut found = Vec::new();
    for entry in entries(live) {
        if is_main_resource(entry) && !is_system(entry) && entry["manager"] != AGENT_MANAGER {
            let root = Addition {
                steps: Vec::new(),
                manager: &entry["manager"],
                is_renamed: false,
            };
            collect(&root, &entry["fieldsV1"], sent, live, &mut found);
        }
    }
    found
}

fn remove(value: &mut Value, steps: &[String]) -> Option<()> {
    let (step, rest) = steps.split_first()?;
    match (value, rest.is_empty()) {
        (Value::Object(fields), true) => fields.remove(&step[2..]).map(drop),
        (Value::Object(fields), false) => remove(fields.get_mut(&step[2..])?, rest),
        (Value::Array(entries), is_last) => {
            let index = entries.iter().position(|entry| is_entry(entry, step))?;
            if is_last {
                entries.remove(index);
                return Some(());
            }
            remove(&mut entries[index], rest)
        }
        _ => None,
    }
}

/// Returns the merge patch that removes some additions, and writes the manifest but for its metadata.
fn patch(sent: &Value, live: &Value, removed: &[Addition<'_>]) -> Value {
    let mut rest = live.clone();
    for addition in removed {
        remove(&mut rest, &addition.steps);
    }
    let owners = entries(live)
        .iter()
        .map(|entry| (is_agents_apply(entry), &entry["fieldsV1"]));
    let mut patch = merge_patch(live, &overlay(sent, &rest, &Owners(owners.collect())));
    patch["metadata"] = serde_json::json!({"resourceVersion": live["metadata"]["resourceVersion"]});
    patch
}

/// The field sets of the managers of one value, each with whether it is the agent's.
struct Owners<'a>(Vec<(bool, &'a Value)>);

impl Owners<'_> {
    fn below(&self, step: &str) -> Self {
        Self(
            self.0
                .iter()
                .filter_map(|(is_own, fields)| Some((*is_own, fields.get(step)?)))
                .collect(),
        )
    }

    /// Returns whether an apply removes the value if the manifest lacks it.
    fn is_only_agent(&self) -> bool {
        matches!(self.0[..], [(true, _)])
    }

    fn steps(&self) -> impl Iterator<Item = &String> {
        self.0
            .iter()
            .flat_map(|(_, fields)| steps(fields).map(|(step, _)| step))
    }
}

/// Returns what a forced apply would make of a live value. A value whose parts have no owners is atomic.
fn overlay(sent: &Value, live: &Value, owners: &Owners<'_>) -> Value {
    let has_parts = owners.steps().next().is_some();
    match (sent, live) {
        (Value::Object(sent), Value::Object(fields))
            if has_parts || owners.0.is_empty() || sent.is_empty() =>
        {
            let below = |name: &str| owners.below(&format!("f:{name}"));
            let mut merged = fields.clone();
            merged.retain(|name, _| !below(name).is_only_agent());
            for (name, field) in sent.iter().filter(|(_, field)| !field.is_null()) {
                merged.insert(name.clone(), overlay(field, &live[name], &below(name)));
            }
            merged.into()
        }
        (Value::Array(own), Value::Array(entries)) if has_parts => {
            let step_of = |entry: &Value| owners.steps().find(|step| is_entry(entry, step));
            let merge = |entry: &Value| match step_of(entry)
                .and_then(|step| Some((step, child(live, step)?)))
            {
                Some((step, live)) => overlay(entry, live, &owners.below(step)),
                None => entry.clone(),
            };
            let mut merged: Vec<_> = own.iter().map(merge).collect();
            for (index, entry) in entries.iter().enumerate() {
                if step_of(entry).is_none_or(|step| {
                    child(sent, step).is_none() && !owners.below(step).is_only_agent()
                }) {
                    merged.insert(index.min(merged.len()), entry.clone());
                }
            }
            merged.into()
        }
        _ => sent.clone(),
    }
}
