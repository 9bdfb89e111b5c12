//! Converts what a release of Karmada since 1.10 has stored and our validation refuses, as far as it has a meaning that can be kept.

use serde_json::{Value, json};

/// The claim marks that 1.10 also wrote as labels.
const CLAIM_LABELS: [&str; 3] = [
    "propagationpolicy.karmada.io/name",
    "propagationpolicy.karmada.io/namespace",
    "clusterpropagationpolicy.karmada.io/name",
];

fn remove(object: &mut Value, pointer: &str, field: &str) {
    if let Some(Value::Object(fields)) = object.pointer_mut(pointer) {
        fields.remove(field);
    }
}

/// Converts an object. Returns what its owner should know about that.
pub(super) fn convert(object: &mut Value) -> Option<&'static str> {
    for label in CLAIM_LABELS {
        remove(object, "/metadata/labels", label);
    }
    let api_version = object["apiVersion"].as_str().unwrap_or_default().to_owned();
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    match api_version.split_once('/').unwrap_or_default().0 {
        "policy.karmada.io" if kind.ends_with("PropagationPolicy") => {
            convert_propagation(object);
            return drop_dead_selectors(object);
        }
        "policy.karmada.io" if kind.ends_with("OverridePolicy") => {
            return drop_dead_selectors(object);
        }
        "work.karmada.io" => convert_propagation(object),
        "autoscaling.karmada.io" if kind == "CronFederatedHPA" => convert_schedules(object),
        // Karmada's API server may serve the admission policies only in beta, with the same fields.
        "admissionregistration.k8s.io" => {
            object["apiVersion"] = "admissionregistration.k8s.io/v1".into();
        }
        _ => {}
    }
    None
}

/// Converts the fields that a propagation policy and its bindings share.
fn convert_propagation(object: &mut Value) {
    if let Some(mode) = object.pointer_mut("/spec/failover/application/purgeMode") {
        match mode.as_str() {
            Some("Graciously") => *mode = "Gracefully".into(),
            Some("Immediately") => *mode = "Directly".into(),
            _ => {}
        }
    }
    // No release has read this field.
    remove(object, "/spec", "association");
    if object["spec"]["schedulePriority"]["priorityClassName"] == "" {
        remove(object, "/spec", "schedulePriority");
    }
    // Karmada has stored other operators, and they tolerate nothing.
    if let Some(Value::Array(tolerations)) =
        object.pointer_mut("/spec/placement/clusterTolerations")
    {
        tolerations.retain(|toleration| {
            matches!(
                toleration["operator"].as_str(),
                None | Some("" | "Equal" | "Exists")
            )
        });
    }
}

/// Drops the selectors that match nothing in Karmada. Here they would be refused, or be wildcards.
fn drop_dead_selectors(policy: &mut Value) -> Option<&'static str> {
    let own_namespace = policy["metadata"]["namespace"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let selectors = policy
        .pointer_mut("/spec/resourceSelectors")?
        .as_array_mut()?;
    let before = selectors.len();
    selectors.retain(|selector| {
        let text = |field: &str| selector[field].as_str().unwrap_or_default();
        let is_in_reach =
            own_namespace.is_empty() || ["", &own_namespace].contains(&text("namespace"));
        is_in_reach
            && ["apiVersion", "kind"]
                .iter()
                .all(|field| !matches!(text(field), "" | "*"))
    });
    if selectors.len() == before {
        return None;
    }
    // An override policy without a selector applies to everything, and others may name it in their `dependentOverrides`.
    if selectors.is_empty() {
        selectors.push(
            json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "this-policy-selects-nothing"}),
        );
    }
    Some("loses the resource selectors that match nothing in Karmada")
}

fn convert_schedules(autoscaler: &mut Value) {
    // Karmada ignores the fields that are for the other kind of target.
    let unused: &[&str] = if autoscaler["spec"]["scaleTargetRef"]["kind"] == "FederatedHPA" {
        &["targetReplicas"]
    } else {
        &["targetMinReplicas", "targetMaxReplicas"]
    };
    let rules = autoscaler
        .pointer_mut("/spec/rules")
        .and_then(Value::as_array_mut);
    for rule in rules.into_iter().flatten() {
        for field in unused {
            remove(rule, "", field);
        }
        // Both mean UTC in Karmada's images.
        if matches!(rule["timeZone"].as_str(), Some("" | "Local")) {
            remove(rule, "", "timeZone");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted_spec(api_version: &str, kind: &str, spec: &Value) -> Value {
        let metadata = json!({"namespace": "shop", "name": "p"});
        let mut object =
            json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec});
        convert(&mut object);
        object["spec"].take()
    }

    #[test]
    fn former_purge_modes_get_their_present_names() {
        for (api_version, kind) in [
            ("policy.karmada.io/v1alpha1", "PropagationPolicy"),
            ("work.karmada.io/v1alpha2", "ResourceBinding"),
        ] {
            for (before, after) in [
                ("Graciously", "Gracefully"),
                ("Immediately", "Directly"),
                ("Never", "Never"),
            ] {
                let spec = |mode| json!({"failover": {"application": {"purgeMode": mode}}});
                assert_eq!(
                    converted_spec(api_version, kind, &spec(before)),
                    spec(after)
                );
            }
        }
    }

    #[test]
    fn a_selector_that_matches_nothing_in_karmada_becomes_no_wildcard() {
        let spec = json!({"resourceSelectors": [
            {"apiVersion": "*", "kind": "*"},
            {"apiVersion": "v1", "kind": "Secret", "namespace": "other"},
        ]});
        let converted = converted_spec("policy.karmada.io/v1alpha1", "OverridePolicy", &spec);
        assert_eq!(
            converted["resourceSelectors"],
            json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "this-policy-selects-nothing"}])
        );
    }

    #[test]
    fn a_schedule_loses_the_fields_that_karmada_ignores() {
        let spec = json!({"scaleTargetRef": {"kind": "Deployment"},
            "rules": [{"targetReplicas": 3, "targetMinReplicas": 1, "timeZone": "Local"}]});
        let converted =
            converted_spec("autoscaling.karmada.io/v1alpha1", "CronFederatedHPA", &spec);
        assert_eq!(converted["rules"], json!([{"targetReplicas": 3}]));
    }
}
