//! What of a template does not travel: what its own server keeps, and what a member fills in by itself.

use evenkeel_shared::{job::GENERATED_LABELS, well_known};
use serde_json::{Map, Value};

const METADATA: &[&str] = &[
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
    "ownerReferences",
    "finalizers",
];

/// Annotations that describe one server's copy of an object. kubectl's can also fill the size limit of all annotations.
const ANNOTATIONS: &[&str] = &[
    "kubectl.kubernetes.io/last-applied-configuration",
    well_known::RELEASED_FROM_ANNOTATION,
];

/// Takes out of a template what must not be in a Work. Goes by the kind alone, as the reference does.
pub fn prune(object: &mut Value) {
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    if let Some(metadata) = map(object, "/metadata") {
        for field in METADATA {
            metadata.remove(*field);
        }
    }
    remove(object, "/metadata/annotations", ANNOTATIONS);
    match object["kind"].as_str().unwrap_or_default() {
        // The member's controller fills in the rules.
        "ClusterRole" if object["aggregationRule"].is_object() => remove(object, "", &["rules"]),
        "Deployment" => remove(
            object,
            "/metadata/annotations",
            &[
                "deployment.kubernetes.io/revision",
                "deployment.kubernetes.io/revision-history",
            ],
        ),
        // Each server counts for itself.
        "DaemonSet" => remove(
            object,
            "/metadata/annotations",
            &["deprecated.daemonset.template.generation"],
        ),
        // Finalizers of its own server.
        "Namespace" => remove(object, "", &["spec"]),
        "Job" => job(object),
        // Each server computes them of its own classes, and refuses other values.
        "Pod" => remove(object, "/spec", &["priority", "preemptionPolicy"]),
        "Service" => service(object),
        "ServiceAccount" => service_account(object),
        "Secret" => secret(object),
        "PersistentVolumeClaim" => remove(
            object,
            "/metadata/annotations",
            &["volume.kubernetes.io/selected-node"],
        ),
        _ => {}
    }
}

/// A member generates its own selector. The control plane acts on the TTL, after it has recorded the Job's result.
fn job(object: &mut Value) {
    remove(object, "/spec", &["ttlSecondsAfterFinished"]);
    if object.pointer("/spec/manualSelector") != Some(&Value::Bool(true)) {
        remove(object, "/spec/selector/matchLabels", &GENERATED_LABELS);
        let selector = &object["spec"]["selector"];
        let has_labels = selector["matchLabels"]
            .as_object()
            .is_some_and(|all| !all.is_empty());
        // An apply of an empty selector would later remove the generated one, which is immutable.
        if !has_labels && selector["matchExpressions"].get(0).is_none() {
            remove(object, "/spec", &["selector"]);
        }
        remove(object, "/spec/template/metadata/labels", &GENERATED_LABELS);
    }
}

/// Addresses are the member's, unless it is asked for none.
fn service(object: &mut Value) {
    let address = object.pointer("/spec/clusterIP").and_then(Value::as_str);
    if address.is_some_and(|address| address != "None") {
        remove(object, "/spec", &["clusterIP", "clusterIPs"]);
    }
}

/// Generated token Secrets belong to this server.
fn service_account(object: &mut Value) {
    let name = object
        .pointer("/metadata/name")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let generated = format!("{name}-token-");
    let Some(secrets) = object.get_mut("secrets").and_then(Value::as_array_mut) else {
        return;
    };
    secrets.retain(|secret| {
        !secret["name"]
            .as_str()
            .is_some_and(|name| name.starts_with(&generated))
    });
}

/// The token in it is this server's; a member fills in its own.
fn secret(object: &mut Value) {
    if object["type"] == "kubernetes.io/service-account-token" {
        remove(object, "", &["data"]);
        remove(
            object,
            "/metadata/annotations",
            &["kubernetes.io/service-account.uid"],
        );
    }
}

fn map<'a>(object: &'a mut Value, pointer: &str) -> Option<&'a mut Map<String, Value>> {
    object.pointer_mut(pointer)?.as_object_mut()
}

fn remove(object: &mut Value, pointer: &str, fields: &[&str]) {
    if let Some(map) = map(object, pointer) {
        for field in fields {
            map.remove(*field);
        }
    }
}
