//! Prunes a template before it goes into a Work: removes server-owned fields, and fields that each member fills in itself.

use evenkeel_shared::{delivery, well_known};
use serde_json::{Map, Value};

use super::batch_job::GENERATED_LABELS;
use crate::table;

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

/// Annotations that are specific to one server. kubectl's can also exhaust the size limit for all annotations.
const ANNOTATIONS: &[&str] = &[
    "kubectl.kubernetes.io/last-applied-configuration",
    well_known::RELEASED_FROM_ANNOTATION,
    delivery::APPLIED_ANNOTATION,
];

/// Removes the fields that must not be in a Work.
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
    // The control plane deletes an ended job, after it has recorded the result. The member might do so before anyone has seen that.
    for (pointer, _) in table::ending(object).map_or(&[][..], |ending| ending.time_to_live) {
        if let Some((parent, field)) = pointer.rsplit_once('/') {
            remove(object, parent, &[field]);
        }
    }
    match super::kind(object).unwrap_or_default() {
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
        // Each cluster counts template generations itself.
        "DaemonSet" => remove(
            object,
            "/metadata/annotations",
            &["deprecated.daemonset.template.generation"],
        ),
        // The spec holds only this server's finalizers.
        "Namespace" => remove(object, "", &["spec"]),
        "Job" => job(object),
        // Each cluster computes these from its own PriorityClasses, and rejects other values.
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

/// A member generates its own selector.
fn job(object: &mut Value) {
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

/// Removes the cluster IPs, which each member allocates, unless the Service is headless.
fn service(object: &mut Value) {
    let address = object.pointer("/spec/clusterIP").and_then(Value::as_str);
    if address.is_some_and(|address| address != "None") {
        remove(object, "/spec", &["clusterIP", "clusterIPs"]);
    }
}

/// Removes the references to generated token Secrets, which belong to this server.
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

/// Removes a service account token. Each member fills in its own.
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
