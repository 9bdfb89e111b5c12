//! Retains the fields that the member controls although the manifest names them: the replicas of an autoscaled workload, the
//! suspension of a queued one, the size
//! of a grown volume, and the generated selector of a Job. An apply preserves them, and a change to them is not drift.

use std::borrow::Cow;

use evenkeel_shared::{
    quantity::Quantity,
    well_known::{AGENT_MANAGER, RETAIN_REPLICAS_LABEL},
};
use serde::Deserialize as _;
use serde_json::Value;

use super::batch_job;

/// How the field manager of KEDA begins. It also scales a workload while that has no HorizontalPodAutoscaler.
const KEDA_MANAGER: &str = "keda";
/// The label of a workload that Kueue starts and stops.
const QUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";
/// How the field managers of Kueue begin.
const QUEUE_MANAGER: &str = "kueue";

fn manager(entry: &Value) -> &str {
    entry["manager"].as_str().unwrap_or_default()
}

/// Returns the managedFields entries of other managers that own the field at a pointer.
fn other_managers<'a>(live: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    let field = format!("/fieldsV1{}", pointer.replace('/', "/f:"));
    let entries = live["metadata"]["managedFields"].as_array();
    entries
        .into_iter()
        .flatten()
        .filter(move |entry| entry.pointer(&field).is_some() && entry["manager"] != AGENT_MANAGER)
}

fn replica_managers(live: &Value) -> impl Iterator<Item = &Value> {
    other_managers(live, "/spec/replicas")
}

pub(crate) fn has_retain_label(manifest: &Value) -> bool {
    manifest["metadata"]["labels"][RETAIN_REPLICAS_LABEL] == "true"
}

/// Returns whether a controller has last set the count at a pointer, through the scale subresource.
pub(crate) fn has_scaler_at(live: &Value, pointer: &str) -> bool {
    other_managers(live, pointer)
        .any(|entry| entry["subresource"] == "scale" && !crate::drift::is_person(manager(entry)))
}

/// Returns whether a scaler set the replicas last, and retention depends on it. Its entry in managedFields outlives it, so the caller has
/// to check that it still exists. A person who scales by hand does not count.
pub fn was_autoscaled(manifest: &Value, live: &Value) -> bool {
    !has_retain_label(manifest) && has_scaler_at(live, "/spec/replicas")
}

pub fn was_scaled_by_keda(live: &Value) -> bool {
    replica_managers(live).any(|entry| manager(entry).starts_with(KEDA_MANAGER))
}

/// Returns whether a queue in the member decides when a workload runs, by the field at a pointer. Reverting that would start it unadmitted,
/// or stop it for good.
pub(crate) fn is_queued_at(live: &Value, pointer: &str) -> bool {
    live["metadata"]["labels"][QUEUE_LABEL].is_string()
        || other_managers(live, pointer).any(|entry| manager(entry).starts_with(QUEUE_MANAGER))
}

fn is_queued(live: &Value) -> bool {
    is_queued_at(live, "/spec/suspend")
}

/// Adjusts a manifest so that applying it takes no suspension from the member. `is_ordered` says that the manifest's has just changed.
pub fn retain_suspension(manifest: &mut Value, live: &Value, is_ordered: bool) {
    let Some(spec) = manifest.get_mut("spec").and_then(Value::as_object_mut) else {
        return;
    };
    let Some(suspend) = spec.get("suspend") else {
        return;
    };
    let current = &live["spec"]["suspend"];
    let is_members = other_managers(live, "/spec/suspend").next().is_some();
    // If the agent took over a suspension that the member has too, that would end with ours.
    let is_shared = is_members && suspend == true && current == true;
    if !is_shared && (is_ordered || !is_queued(live)) {
        return;
    }
    if is_members || current.is_null() {
        spec.remove("suspend");
    } else {
        spec.insert("suspend".to_owned(), current.clone());
    }
}

/// Returns whether only the agent has set the replicas, and the manifest does not leave them to the member.
pub fn has_own_replicas(manifest: &Value, live: &Value) -> bool {
    !has_retain_label(manifest) && replica_managers(live).next().is_none()
}

fn is_scaled_by_member(manifest: &Value, live: &Value) -> bool {
    has_retain_label(manifest) || was_autoscaled(manifest, live)
}

/// Repeats a Job's generated selector and pod labels in its manifest if a manager owns the selector, as after a takeover or
/// after a manifest with an empty selector. An apply without them would remove them, and they are immutable.
pub fn retain_job_selector(manifest: &mut Value, live: &Value) {
    let is_generated = batch_job::has_generated_selector(manifest);
    let mut entries = live["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten();
    let is_owned = entries.any(|entry| entry.pointer("/fieldsV1/f:spec/f:selector").is_some());
    let Some(selector) = live
        .pointer("/spec/selector")
        .filter(|_| is_generated && is_owned)
    else {
        return;
    };
    let Some(spec) = manifest.get_mut("spec").and_then(Value::as_object_mut) else {
        return;
    };
    spec.insert("selector".to_owned(), selector.clone());
    let generated = &live["spec"]["template"]["metadata"]["labels"];
    let labels = manifest.pointer_mut("/spec/template/metadata/labels");
    if let Some(labels) = labels.and_then(Value::as_object_mut) {
        let present = batch_job::GENERATED_LABELS.iter();
        labels.extend(
            present.filter_map(|name| Some(((*name).to_owned(), generated.get(name)?.clone()))),
        );
    }
}

/// Carries the result of a `Retain` script into a manifest for server-side apply.
///
/// A retained field that another manager owns is left out, so that the apply neither resets it nor takes it over. Any other
/// retained value is written, because the apply would remove a field that only the agent owns.
pub fn apply_retained(manifest: &mut Value, retained: &Value, live: &Value) {
    fn merge(manifest: &mut Value, retained: &Value, live: &Value, owners: &[&Value]) {
        let (Some(fields), Some(retained)) = (manifest.as_object_mut(), retained.as_object())
        else {
            return;
        };
        fields.retain(|name, value| value.is_null() || retained.contains_key(name));
        for (name, value) in retained {
            let before = fields.remove(name);
            let owners: Vec<_> = owners
                .iter()
                .filter_map(|owned| owned.get(format!("f:{name}")))
                .collect();
            let is_owned = !owners.is_empty() && live[name] == *value;
            let next = match before {
                Some(before) if before == *value => Some(before),
                before if value.is_object() => {
                    let mut merged = before
                        .filter(Value::is_object)
                        .unwrap_or_else(|| serde_json::json!({}));
                    merge(&mut merged, value, &live[name], &owners);
                    Some(merged).filter(|merged| !is_owned || *merged != serde_json::json!({}))
                }
                // Another manager may own only some items of a list.
                Some(_) if value.is_array() => Some(value.clone()),
                _ => (!is_owned).then(|| value.clone()),
            };
            fields.extend(next.map(|value| (name.clone(), value)));
        }
    }
    let entries = live["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten();
    let owners: Vec<_> = entries
        .filter(|entry| entry["manager"] != AGENT_MANAGER)
        .map(|entry| &entry["fieldsV1"])
        .collect();
    merge(manifest, retained, live, &owners);
}

fn remove_replicas(manifest: &mut Value) {
    if let Some(spec) = manifest.get_mut("spec").and_then(Value::as_object_mut) {
        spec.remove("replicas");
    }
}

/// The size of a volume that the member has expanded beyond its manifest's.
struct GrownSize {
    /// The pointer to the list of resources that has `storage`.
    resources: &'static str,
    /// Whether another manager owns the size.
    is_members: bool,
}

impl GrownSize {
    /// Returns `None` for an expansion that the agent has asked for and that has not happened, because Kubernetes lets that be reduced.
    fn of(manifest: &Value, live: &Value) -> Option<Self> {
        let resources = match super::kind(manifest)? {
            "PersistentVolumeClaim" => "/spec/resources/requests",
            "PersistentVolume" => "/spec/capacity",
            _ => return None,
        };
        let size = |object: &Value, resources: &str| {
            Quantity::deserialize(&object.pointer(resources)?["storage"]).ok()
        };
        let wanted = size(manifest, resources)?;
        let is_members = other_managers(live, &format!("{resources}/storage"))
            .next()
            .is_some();
        let has_grown = is_members || size(live, "/status/capacity") >= Some(wanted);
        (has_grown && size(live, resources)? > wanted).then_some(Self {
            resources,
            is_members,
        })
    }

    /// Sets the size in a manifest, or leaves it out.
    fn set(&self, manifest: &mut Value, size: Option<&Value>) {
        if let Some(Value::Object(resources)) = manifest.pointer_mut(self.resources) {
            resources.remove("storage");
            resources.extend(size.map(|size| ("storage".to_owned(), size.clone())));
        }
    }
}

/// Returns the manifest without the fields that the member controls. Drift detection uses the remaining fields.
pub fn drift_checked_fields<'a>(manifest: &'a Value, live: &Value) -> Cow<'a, Value> {
    if let Some(grown) = GrownSize::of(manifest, live) {
        let mut manifest = manifest.clone();
        grown.set(&mut manifest, None);
        return Cow::Owned(manifest);
    }
    let mut checked = Cow::Borrowed(manifest);
    for (field, is_members) in [
        ("replicas", is_scaled_by_member(manifest, live)),
        ("suspend", is_queued(live)),
    ] {
        if is_members
            && manifest["spec"].get(field).is_some()
            && let Some(spec) = checked.to_mut()["spec"].as_object_mut()
        {
            spec.remove(field);
        }
    }
    checked
}

/// Adjusts a manifest so that applying it preserves a replica count that the member controls, or a size that has grown there.
pub fn retain(manifest: &mut Value, live: &Value) {
    if let Some(grown) = GrownSize::of(manifest, live) {
        let size = live
            .pointer(grown.resources)
            .map(|resources| &resources["storage"]);
        grown.set(manifest, size.filter(|_| !grown.is_members));
    }
    let Some(replicas) = live.pointer("/spec/replicas") else {
        return;
    };
    if manifest.pointer("/spec/replicas").is_none() || !is_scaled_by_member(manifest, live) {
        return;
    }
    if replica_managers(live).next().is_some() {
        // Omitting the field means that the apply cannot reset it to a stale value.
        remove_replicas(manifest);
    } else {
        // No other manager owns the field yet, so omitting it would remove it.
        manifest["spec"]["replicas"] = replicas.clone();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn replicas_stay_as_the_member_scaled_them() {
        let holder = |manager: &str, subresource: &str| {
            json!({"manager": manager, "operation": "Update", "subresource": subresource,
                "fieldsV1": {"f:spec": {"f:replicas": {}}}})
        };
        let by_agent = json!({"manager": AGENT_MANAGER, "operation": "Apply", "fieldsV1": {"f:spec": {"f:replicas": {}}}});
        for (name, label, replica_managers, applied, watches) in [
            (
                "no other manager",
                "false",
                vec![by_agent.clone()],
                json!(2),
                true,
            ),
            (
                "retain label, no other manager yet",
                "true",
                vec![by_agent.clone()],
                json!(7),
                false,
            ),
            (
                "retain label, scaled",
                "true",
                vec![holder("keda", "scale")],
                json!(null),
                false,
            ),
            (
                "an autoscaler",
                "false",
                vec![holder("kube-controller-manager", "scale")],
                json!(null),
                false,
            ),
            (
                "a person who scales",
                "false",
                vec![holder("kubectl", "scale")],
                json!(2),
                true,
            ),
            (
                "a person who edits",
                "false",
                vec![holder("kubectl-edit", "")],
                json!(2),
                true,
            ),
        ] {
            let live =
                json!({"metadata": {"managedFields": replica_managers}, "spec": {"replicas": 7}});
            let manifest = json!({"metadata": {"labels": {RETAIN_REPLICAS_LABEL: label}}, "spec": {"replicas": 2}});
            let mut sent = manifest.clone();
            retain(&mut sent, &live);
            assert_eq!(sent["spec"]["replicas"], applied, "{name}");
            let watched = drift_checked_fields(&manifest, &live);
            assert_eq!(
                watched.pointer("/spec/replicas").is_some(),
                watches,
                "{name}"
            );
        }
    }

    #[test]
    fn a_manifest_without_replicas_is_unchanged() {
        let mut manifest =
            json!({"metadata": {"labels": {RETAIN_REPLICAS_LABEL: "true"}}, "data": {}});
        let before = manifest.clone();
        retain(&mut manifest, &json!({"spec": {"replicas": 3}}));
        assert_eq!(manifest, before);
    }
}
