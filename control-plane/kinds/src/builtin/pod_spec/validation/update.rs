//! Validates updates of a pod's spec, most of which is immutable.

use serde_json::{Value, json};

use super::scheduling::tolerations;
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, changed_fields, copy_field, drop_field, list, number},
};

pub(crate) fn change(new: &Value, old: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    for field in ["containers", "initContainers"] {
        if list(&new[field]).len() != list(&old[field]).len() {
            let why = "pod updates may not add or remove containers";
            errors.forbidden(at.field(field), why);
            return;
        }
        // kube-apiserver validates the images twice on update.
        super::images(&new[field], at.field(field), errors);
        each(&new[field], at.field(field), |container, at| {
            if as_str(&container["image"]).is_empty() {
                errors.required(at.field("image"), "");
            }
        });
    }
    let (deadline, before) = (&new["activeDeadlineSeconds"], &old["activeDeadlineSeconds"]);
    let field_path = at.field("activeDeadlineSeconds");
    match (deadline.as_i64(), before.as_i64()) {
        (Some(deadline), _) if !(0..=i64::from(i32::MAX)).contains(&deadline) => {
            errors.in_range(field_path, &deadline.into(), 0, i32::MAX.into());
            return;
        }
        (Some(deadline), Some(before)) if deadline > before => {
            let why = "must be less than or equal to previous value";
            errors.invalid(field_path, deadline, why);
            return;
        }
        (None, Some(_)) => {
            let why = "must not update from a positive integer to nil value";
            errors.invalid(field_path, Value::Null, why);
        }
        _ => {}
    }
    let without_seconds = |toleration: &Value| {
        let mut toleration = toleration.clone();
        drop_field(&mut toleration, "tolerationSeconds");
        toleration
    };
    let now = list(&new["tolerations"])
        .iter()
        .map(without_seconds)
        .collect::<Vec<_>>();
    let is_kept = |toleration: &Value| now.contains(&without_seconds(toleration));
    if list(&old["tolerations"]).iter().all(is_kept) {
        tolerations(&new["tolerations"], at.field("tolerations"), errors);
    } else {
        let why = "existing toleration can not be modified except its tolerationSeconds";
        errors.forbidden(at.field("tolerations"), why);
    }
    each(
        &new["schedulingGates"],
        at.field("schedulingGates"),
        |gate, at| {
            if !list(&old["schedulingGates"]).contains(gate) {
                let name = as_str(&gate["name"]);
                let why =
                    format!("only deletion is allowed, but found new scheduling gate '{name}'");
                errors.forbidden(at.field("name"), &why);
            }
        },
    );
    let is_gated = !list(&old["schedulingGates"]).is_empty();
    if is_gated {
        validate_narrowing(new, old, at, errors);
    }
    let is = revert_mutable_fields(new, old, is_gated);
    if is != *old {
        let change = changed_fields(old, &is);
        let why = format!(
            "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)\n{change}"
        );
        errors.forbidden(at, &why);
    }
}

/// Checks that an update of a pod with scheduling gates only narrows its node selector and node affinity.
fn validate_narrowing(new: &Value, old: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (selector, before) = (&new["nodeSelector"], &old["nodeSelector"]);
    let mut labels = before.as_object().into_iter().flatten();
    if labels.any(|(name, value)| selector[name.as_str()] != *value) {
        let why = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.invalid(at.field("nodeSelector"), selector.clone(), why);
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
        errors.invalid_as(at, &all, why);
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
            errors.invalid_as(at.index(index), &shown(term), why);
        }
    }
}

/// Returns the new spec with all permitted changes reverted. A gated pod may also change its node selector and node affinity.
fn revert_mutable_fields(new: &Value, old: &Value, is_gated: bool) -> Value {
    let mut spec = new.clone();
    let gated: &[&str] = if is_gated { &["nodeSelector"] } else { &[] };
    let always = ["activeDeadlineSeconds", "tolerations", "schedulingGates"];
    for field in always.iter().chain(gated) {
        copy_field(&mut spec, old, field);
    }
    if number(old, "/terminationGracePeriodSeconds") < 0
        && spec["terminationGracePeriodSeconds"] == 1
    {
        copy_field(&mut spec, old, "terminationGracePeriodSeconds");
    }
    let nodes = &old["affinity"]["nodeAffinity"];
    if is_gated && new["affinity"]["nodeAffinity"] != *nodes {
        match spec
            .get_mut("affinity")
            .filter(|affinity| affinity.is_object())
        {
            Some(affinity) => copy_field(affinity, &old["affinity"], "nodeAffinity"),
            None => spec["affinity"] = json!({"nodeAffinity": nodes}),
        }
        if old["affinity"].is_null() && spec["affinity"] == json!({}) {
            drop_field(&mut spec, "affinity");
        }
    }
    for field in ["containers", "initContainers"] {
        let before = list(&old[field]);
        let containers = crate::json::each_mut(&mut spec, field);
        for (container, before) in containers.zip(before) {
            copy_field(container, before, "image");
        }
    }
    spec
}
