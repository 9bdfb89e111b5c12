//! Moves field ownership to the agent, by rewriting `metadata.managedFields`.
//!
//! Server-side apply removes a field that a manifest drops only if no other manager owns the field too. Two rules keep
//! every edit of a template effective:
//!
//! 1. At a takeover the agent inherits all fields of the object's earlier authors ([`inherit`]). An author is a manager that
//!    set at least one field of the manifest, or else the earliest manager. Other managers keep their fields, so the
//!    annotation of `kubectl rollout restart` or an injected CA bundle stays, and no pod restarts.
//! 2. After every apply the agent is the only owner of the fields that it applied ([`disown_others`]).

use evenkeel_shared::well_known::AGENT_MANAGER;
use serde_json::{Map, Value, json};

/// Kubernetes' own managers record decisions of the member, such as the volume of a claim. They are never authors.
const SYSTEM_MANAGERS: [&str; 4] = [
    "kube-controller-manager",
    "kube-scheduler",
    "kubelet",
    "clusterrole-aggregation-controller",
];
/// The member's controllers set these fields of `metadata`, and inheriting them would delete them.
const NOT_INHERITED: [&str; 2] = ["f:finalizers", "f:ownerReferences"];

pub(crate) fn entries(object: &Value) -> &[Value] {
    let entries = object["metadata"]["managedFields"].as_array();
    entries.map_or(&[], Vec::as_slice)
}

pub(crate) fn is_system(entry: &Value) -> bool {
    SYSTEM_MANAGERS.iter().any(|name| entry["manager"] == *name)
}

pub(crate) fn is_main_resource(entry: &Value) -> bool {
    entry["subresource"].as_str().is_none_or(str::is_empty)
}

pub(crate) fn is_agents_apply(entry: &Value) -> bool {
    entry["manager"] == AGENT_MANAGER && entry["operation"] == "Apply" && is_main_resource(entry)
}

/// Returns whether the agent has applied the field at a JSON pointer into its field set.
pub(crate) fn owns(live: &Value, pointer: &str) -> bool {
    entries(live)
        .iter()
        .any(|entry| is_agents_apply(entry) && entry["fieldsV1"].pointer(pointer).is_some())
}

/// Returns the entries of the commands that people type.
pub(crate) fn by_hand(live: &Value) -> impl Iterator<Item = &Value> {
    entries(live).iter().filter(|entry| {
        entry["subresource"] != "status"
            && entry["manager"]
                .as_str()
                .is_some_and(evenkeel_interpreter::drift::is_person)
    })
}

/// Returns whether only others have written this object. A duplicate key makes the agent create or patch it, and not apply it.
pub(crate) fn is_foreign(live: &Value) -> bool {
    let entries = entries(live);
    !entries.is_empty()
        && entries
            .iter()
            .all(|entry| entry["manager"] != AGENT_MANAGER)
}

/// Returns whether the agent has ever applied this object.
pub(crate) fn was_applied(live: &Value) -> bool {
    entries(live).iter().any(is_agents_apply)
}

/// Returns the managedFields in which the agent's apply entry also holds the fields of the agent's own updates and, with
/// `takeover`, those of the earlier authors. Returns `None` if nothing changes.
pub(crate) fn inherit(live: &Value, manifest: &Value, takeover: bool) -> Option<Vec<Value>> {
    let is_candidate = |entry: &Value| takeover && is_main_resource(entry) && !is_system(entry);
    let overlaps = |entry: &Value| overlaps_fields(&entry["fieldsV1"], manifest);
    let candidates = || entries(live).iter().filter(|entry| is_candidate(entry));
    let first = candidates().min_by_key(|entry| entry["time"].as_str());
    let first = if candidates().any(overlaps) {
        None
    } else {
        first
    };
    let is_author =
        |entry: &Value| is_candidate(entry) && (overlaps(entry) || first == Some(entry));
    let is_inherited = |entry: &&Value| {
        is_main_resource(entry)
            && !is_agents_apply(entry)
            && (entry["manager"] == AGENT_MANAGER || is_author(entry))
    };
    let (inherited, others): (Vec<_>, Vec<_>) = entries(live).iter().partition(is_inherited);
    if inherited.is_empty() {
        return None;
    }
    let (own, mut rewritten): (Vec<_>, Vec<_>) =
        others.into_iter().cloned().partition(is_agents_apply);
    let mut own = own.into_iter().next().unwrap_or_else(|| {
        json!({"manager": AGENT_MANAGER, "operation": "Apply", "apiVersion": manifest["apiVersion"],
            "fieldsType": "FieldsV1", "fieldsV1": {}})
    });
    for entry in inherited {
        // Field paths differ between API versions. Dropping such an entry leaves its fields free for the next apply.
        if entry["apiVersion"] != own["apiVersion"] {
            continue;
        }
        let mut fields = entry["fieldsV1"].clone();
        if let Some(metadata) = fields.get_mut("f:metadata").and_then(Value::as_object_mut) {
            metadata.retain(|name, _| !NOT_INHERITED.contains(&name.as_str()));
        }
        union_fields(&mut own["fieldsV1"], &fields);
    }
    rewritten.push(own);
    Some(rewritten)
}

/// Returns the managedFields in which the agent's apply entry also holds `fields`.
pub(crate) fn with_fields(live: &Value, fields: &Value) -> Vec<Value> {
    let mut all = entries(live).to_vec();
    for entry in all.iter_mut().filter(|entry| is_agents_apply(entry)) {
        union_fields(&mut entry["fieldsV1"], fields);
    }
    all
}

/// Returns the managedFields in which no other manager shares a field with the agent, or `None` if none does. Managers that
/// use server-side apply keep their share unless `overwrite` is set.
pub(crate) fn disown_others(applied: &Value, overwrite: bool) -> Option<Vec<Value>> {
    let own = entries(applied)
        .iter()
        .find(|object| is_agents_apply(object))?;
    let mut changed = false;
    let mut rewritten = Vec::new();
    for entry in entries(applied) {
        let mut entry = entry.clone();
        let yields = is_main_resource(&entry)
            && !is_agents_apply(&entry)
            && (overwrite || entry["operation"] == "Update");
        let mut rest = entry["fieldsV1"].as_object().cloned().unwrap_or_default();
        if yields && subtract(&mut rest, &own["fieldsV1"]) {
            changed = true;
            if rest.is_empty() {
                continue;
            }
            entry["fieldsV1"] = rest.into();
        }
        rewritten.push(entry);
    }
    changed.then_some(rewritten)
}

/// Returns whether `value` has one of the leaves of a field set.
fn overlaps_fields(fields: &Value, value: &Value) -> bool {
    let mut children = fields.as_object().into_iter().flatten();
    children.any(|(step, below)| {
        let is_leaf = below.as_object().is_some_and(Map::is_empty);
        child(value, step).is_some_and(|child| is_leaf || overlaps_fields(below, child))
    })
}

/// Follows one step of a field set: `f:NAME`, `k:KEYS` or `v:VALUE`.
pub(crate) fn child<'a>(value: &'a Value, step: &str) -> Option<&'a Value> {
    let (form, text) = step.split_once(':')?;
    if form == "f" {
        return value.get(text);
    }
    let expected: Value = serde_json::from_str(text).ok()?;
    let matches = |item: &&Value| match (form, expected.as_object()) {
        // A key that the manifest omits has its default, as the protocol of a port does.
        ("k", Some(keys)) => keys
            .iter()
            .all(|(name, key)| item.get(name).is_none_or(|found| found == key)),
        _ => **item == expected,
    };
    value.as_array()?.iter().find(matches)
}

fn union_fields(fields: &mut Value, more: &Value) {
    let (Some(fields), Some(more)) = (fields.as_object_mut(), more.as_object()) else {
        return;
    };
    for (step, below) in more {
        union_fields(fields.entry(step).or_insert_with(|| json!({})), below);
    }
}

/// Removes the paths of `taken` from a field set, and returns whether a leaf was among them.
fn subtract(fields: &mut Map<String, Value>, taken: &Value) -> bool {
    let mut shared = false;
    fields.retain(|step, below| {
        // A manager that kept "." would keep the emptied parent alive.
        if step == "." {
            return false;
        }
        let (Some(taken), Some(below)) = (taken.get(step), below.as_object_mut()) else {
            return true;
        };
        shared |= below.is_empty() || subtract(below, taken);
        !below.is_empty()
    });
    shared
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(manager: &str, operation: &str, fields: &Value) -> Value {
        json!({"manager": manager, "operation": operation, "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields})
    }

    fn object(entries: &[Value]) -> Value {
        json!({"metadata": {"managedFields": entries}})
    }

    #[test]
    fn a_takeover_inherits_from_authors_only() {
        let manifest = json!({"apiVersion": "v1", "spec": {"ports": [{"port": 80}]}});
        let port = json!({"f:ports": {"k:{\"port\":80,\"protocol\":\"TCP\"}": {".": {}, "f:port": {}}}, "f:old": {}});
        let author =
            json!({"f:metadata": {"f:finalizers": {".": {}}, "f:labels": {}}, "f:spec": port});
        let bystander = entry(
            "kubectl-rollout",
            "Update",
            &json!({"f:spec": {"f:restartedAt": {}}}),
        );
        let system = entry(
            "kube-controller-manager",
            "Update",
            &json!({"f:spec": port}),
        );
        let live = object(&[
            entry("helm", "Update", &author),
            bystander.clone(),
            system.clone(),
        ]);
        assert_eq!(inherit(&live, &manifest, false), None);
        let own = entry(
            AGENT_MANAGER,
            "Apply",
            &json!({"f:metadata": {"f:labels": {}}, "f:spec": port}),
        );
        assert_eq!(
            inherit(&live, &manifest, true),
            Some(vec![bystander, system, own])
        );
    }

    #[test]
    fn shared_fields_become_the_agents_alone() {
        let own = entry(AGENT_MANAGER, "Apply", &json!({"f:data": {"f:a": {}}}));
        let both = json!({"f:data": {".": {}, "f:a": {}, "f:b": {}}});
        let rest = json!({"f:data": {"f:b": {}}});
        for (operation, fields, overwrite, expected) in [
            ("Update", &both, false, Some(&rest)),
            ("Apply", &both, false, None),
            ("Apply", &both, true, Some(&rest)),
            (
                "Update",
                &json!({"f:data": {".": {}, "f:b": {}}}),
                true,
                None,
            ),
        ] {
            let applied = object(&[own.clone(), entry("other", operation, fields)]);
            let expected = expected.map(|rest| vec![own.clone(), entry("other", operation, rest)]);
            assert_eq!(
                disown_others(&applied, overwrite),
                expected,
                "{operation} {fields}"
            );
        }
    }
}
