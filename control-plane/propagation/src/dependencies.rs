//! Finds the dependencies of a resource template, such as ConfigMaps, Secrets, ServiceAccounts and PersistentVolumeClaims.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Serialize;
use serde_json::Value;

/// A reference to a dependency, by name or by label selector.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Dependency {
    pub api_version: &'static str,
    pub kind: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label_selector: Option<LabelSelector>,
}

/// The JSON pointers at which a pod volume can name a Secret.
const VOLUME_SECRET_PATHS: [&str; 10] = [
    "/secret/secretName",
    "/azureFile/secretName",
    "/cephfs/secretRef/name",
    "/cinder/secretRef/name",
    "/flexVolume/secretRef/name",
    "/rbd/secretRef/name",
    "/scaleIO/secretRef/name",
    "/iscsi/secretRef/name",
    "/storageos/secretRef/name",
    "/csi/nodePublishSecretRef/name",
];

/// Returns the dependencies of a template, sorted by kind and name, or `None` if its kind has no rule.
pub fn dependencies(object: &Value) -> Option<Vec<Dependency>> {
    let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
    let namespace = text("/metadata/namespace").unwrap_or_default();
    let named = |kind: &'static str, name: &str| Dependency {
        api_version: "v1",
        kind,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        label_selector: None,
    };
    let pod = match text("/kind")? {
        "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Job" => "/spec/template/spec",
        "CronJob" => "/spec/jobTemplate/spec/template/spec",
        "Pod" => "/spec",
        "Ingress" => {
            let mut secrets: Vec<Dependency> = items(object, "/spec/tls")
                .filter_map(|tls| tls["secretName"].as_str())
                .filter(|name| !name.is_empty())
                .map(|name| named("Secret", name))
                .collect();
            secrets.sort_by(|a, b| a.name.cmp(&b.name));
            return Some(secrets);
        }
        "ServiceImport" => {
            let derived = format!("derived-{}", text("/metadata/name").unwrap_or_default());
            let label = ("kubernetes.io/service-name".to_owned(), derived.clone());
            let slices = Dependency {
                api_version: "discovery.k8s.io/v1",
                name: String::new(),
                label_selector: Some(LabelSelector {
                    match_labels: Some(BTreeMap::from([label])),
                    ..LabelSelector::default()
                }),
                ..named("EndpointSlice", "")
            };
            return Some(vec![slices, named("Service", &derived)]);
        }
        _ => return None,
    };
    let mut referenced = BTreeSet::new();
    if let Some(spec) = object.pointer(pod) {
        collect_pod_references(spec, &mut referenced);
    }
    // The member creates a claim of this name from the StatefulSet's `volumeClaimTemplates`.
    for claim in items(object, "/spec/volumeClaimTemplates") {
        let name = claim["metadata"]["name"].as_str().unwrap_or_default();
        referenced.remove(&("PersistentVolumeClaim", name));
    }
    Some(
        referenced
            .into_iter()
            .filter(|(_, name)| !name.is_empty())
            .map(|(kind, name)| named(kind, name))
            .collect(),
    )
}

fn items<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    let list = value.pointer(pointer).and_then(Value::as_array);
    list.into_iter().flatten()
}

fn collect_pod_references<'a>(spec: &'a Value, referenced: &mut BTreeSet<(&'static str, &'a str)>) {
    let mut add = |kind: &'static str, at: &'a Value, pointer: &str| {
        if let Some(name) = at.pointer(pointer).and_then(Value::as_str) {
            referenced.insert((kind, name));
        }
    };
    if spec["serviceAccountName"] != "default" {
        add("ServiceAccount", spec, "/serviceAccountName");
    }
    for secret in items(spec, "/imagePullSecrets") {
        add("Secret", secret, "/name");
    }
    for field in ["/initContainers", "/containers", "/ephemeralContainers"] {
        for container in items(spec, field) {
            for variable in items(container, "/env") {
                add("ConfigMap", variable, "/valueFrom/configMapKeyRef/name");
                add("Secret", variable, "/valueFrom/secretKeyRef/name");
            }
            for source in items(container, "/envFrom") {
                add("ConfigMap", source, "/configMapRef/name");
                add("Secret", source, "/secretRef/name");
            }
        }
    }
    for volume in items(spec, "/volumes") {
        for pointer in VOLUME_SECRET_PATHS {
            add("Secret", volume, pointer);
        }
        add("ConfigMap", volume, "/configMap/name");
        add(
            "PersistentVolumeClaim",
            volume,
            "/persistentVolumeClaim/claimName",
        );
        for source in items(volume, "/projected/sources") {
            add("ConfigMap", source, "/configMap/name");
            add("Secret", source, "/secret/name");
        }
    }
}
