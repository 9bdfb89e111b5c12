//! Validates updates of a pod's spec, most of which is immutable.

use serde_json::{Value, json};

use super::scheduling::tolerations;
use crate::{
    field_errors::{Faults, Place, each},
    json::{changed_fields, drop_field, keep, list, number, word},
};

pub fn change(new: &Value, old: &Value, at: Place<'_>, faults: &mut Faults) {
    for field in ["containers", "initContainers"] {
        if list(&new[field]).len() != list(&old[field]).len() {
            let why = "pod updates may not add or remove containers";
            faults.forbidden(at.field(field), why);
            return;
        }
        // kube-apiserver validates the images twice on update.
        super::images(&new[field], at.field(field), faults);
        each(&new[field], at.field(field), |container, at| {
            if word(&container["image"]).is_empty() {
                faults.required(at.field("image"), "");
            }
        });
    }
    let (deadline, before) = (&new["activeDeadlineSeconds"], &old["activeDeadlineSeconds"]);
    let place = at.field("activeDeadlineSeconds");
    match (deadline.as_i64(), before.as_i64()) {
        (Some(deadline), _) if !(0..=i64::from(i32::MAX)).contains(&deadline) => {
            faults.within(place, &deadline.into(), 0, i32::MAX.into());
            return;
        }
        (Some(deadline), Some(before)) if deadline > before => {
            let why = "must be less than or equal to previous value";
            faults.invalid(place, deadline, why);
            return;
        }
        (None, Some(_)) => {
            let why = "must not update from a positive integer to nil value";
            faults.invalid(place, Value::Null, why);
        }
        _ => {}
    }
    let lasting = |toleration: &Value| {
        let mut toleration = toleration.clone();
        drop_field(&mut toleration, "tolerationSeconds");
        toleration
    };
    let now = list(&new["tolerations"])
        .iter()
        .map(lasting)
        .collect::<Vec<_>>();
    let is_kept = |toleration: &Value| now.contains(&lasting(toleration));
    if list(&old["tolerations"]).iter().all(is_kept) {
        tolerations(&new["tolerations"], at.field("tolerations"), faults);
    } else {
        let why = "existing toleration can not be modified except its tolerationSeconds";
        faults.forbidden(at.field("tolerations"), why);
    }
    each(
        &new["schedulingGates"],
        at.field("schedulingGates"),
        |gate, at| {
            if !list(&old["schedulingGates"]).contains(gate) {
                let name = word(&gate["name"]);
                let why =
                    format!("only deletion is allowed, but found new scheduling gate '{name}'");
                faults.forbidden(at.field("name"), &why);
            }
        },
    );
    let is_gated = !list(&old["schedulingGates"]).is_empty();
    if is_gated {
        narrower(new, old, at, faults);
    }
    let is = following(new, old, is_gated);
    if is != *old {
        let change = changed_fields(old, &is);
        let why = format!(
            "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)\n{change}"
        );
        faults.forbidden(at, &why);
    }
}

/// Checks that an update of a pod with scheduling gates only narrows its node selector and node affinity.
fn narrower(new: &Value, old: &Value, at: Place<'_>, faults: &mut Faults) {
    let (selector, before) = (&new["nodeSelector"], &old["nodeSelector"]);
    let mut labels = before.as_object().into_iter().flatten();
    if labels.any(|(name, value)| selector[name.as_str()] != *value) {
        let why = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        faults.invalid(at.field("nodeSelector"), selector.clone(), why);
    }
    let terms = |spec: &Value| {
        let nodes = &spec["affinity"]["nodeAffinity"];
        nodes["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"].clone()
    };
    let (now, before) = (terms(new), terms(old));
    let at = at.field("affinity.nodeAffinity");
    let at = at.field("requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms");
    let shown = |term: &Value| term.to_string();
    if !list(&before).is_empty() && list(&before).len() != list(&now).len() {
        let all = list(&now).iter().map(shown).collect::<Vec<_>>().join(",");
        let all = if now.is_null() {
            "null".into()
        } else {
            format!("[{all}]")
        };
        let why = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        faults.invalid_as(at, &all, why);
        return;
    }
    for (index, (term, before)) in list(&now).iter().zip(list(&before)).enumerate() {
        let parts = ["matchExpressions", "matchFields"];
        let was_empty = parts.iter().all(|part| list(&before[*part]).is_empty());
        let is_kept = parts.iter().all(|part| {
            let (now, before) = (list(&term[*part]), list(&before[*part]));
            now.starts_with(before) && (!was_empty || now.is_empty())
        });
        if !is_kept {
            let why = "only additions are allowed (no mutations or deletions)";
            faults.invalid_as(at.index(index), &shown(term), why);
        }
    }
}

/// Returns the new spec with all permitted changes reverted. A gated pod may also change its node selector and node affinity.
fn following(new: &Value, old: &Value, is_gated: bool) -> Value {
    let mut spec = new.clone();
    let gated: &[&str] = if is_gated { &["nodeSelector"] } else { &[] };
    let always = ["activeDeadlineSeconds", "tolerations", "schedulingGates"];
    for field in always.iter().chain(gated) {
        keep(&mut spec, old, field);
    }
    if number(old, "/terminationGracePeriodSeconds") < 0
        && spec["terminationGracePeriodSeconds"] == 1
    {
        keep(&mut spec, old, "terminationGracePeriodSeconds");
    }
    let nodes = &old["affinity"]["nodeAffinity"];
    if is_gated && new["affinity"]["nodeAffinity"] != *nodes {
        match spec
            .get_mut("affinity")
            .filter(|affinity| affinity.is_object())
        {
            Some(affinity) => keep(affinity, &old["affinity"], "nodeAffinity"),
            None => spec["affinity"] = json!({"nodeAffinity": nodes}),
        }
        if old["affinity"].is_null() && spec["affinity"] == json!({}) {
            drop_field(&mut spec, "affinity");
        }
    }
    for field in ["containers", "initContainers"] {
        let before = list(&old[field]);
        let containers = crate::json::each(&mut spec, field);
        for (container, before) in containers.zip(before) {
            keep(container, before, "image");
        }
    }
    spec
}
