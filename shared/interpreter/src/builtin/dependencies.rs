//! Finds the dependencies of a resource template, such as ConfigMaps, Secrets, ServiceAccounts and PersistentVolumeClaims.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A reference to a dependency, by name or by label selector.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Dependency {
    pub api_version: String,
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label_selector: Option<LabelSelector>,
}

impl Dependency {
    pub fn named(kind: &str, namespace: &str, name: &str) -> Self {
        Self {
            api_version: "v1".to_owned(),
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            label_selector: None,
        }
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.api_version.is_empty()
            || self.kind.is_empty()
            || (self.name.is_empty() && self.label_selector.is_none())
        {
            return Err(
                "each dependency needs an apiVersion, a kind, and a name or a labelSelector"
                    .to_owned(),
            );
        }
        Ok(())
    }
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
    let named = |kind: &str, name: &str| Dependency::named(kind, namespace, name);
    let kind = match super::group_kind(object) {
        ("multicluster.x-k8s.io", kind @ "ServiceImport") => kind,
        ("helm.toolkit.fluxcd.io", "HelmRelease") => return Some(helm_release(object, namespace)),
        _ => super::kind(object)?,
    };
    let pod = match kind {
        "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Job" => "/spec/template/spec",
        "CronJob" => "/spec/jobTemplate/spec/template/spec",
        "Pod" => "/spec",
        "ServiceAccount" => {
            let spec = serde_json::json!({"imagePullSecrets": object["imagePullSecrets"]});
            return Some(pod_dependencies(&spec, namespace, object));
        }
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
                api_version: "discovery.k8s.io/v1".to_owned(),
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
    Some(pod_dependencies(
        object.pointer(pod).unwrap_or(&Value::Null),
        namespace,
        object,
    ))
}

/// Returns the dependencies of a pod spec in `workload`, sorted by kind and name.
pub(crate) fn pod_dependencies(spec: &Value, namespace: &str, workload: &Value) -> Vec<Dependency> {
    let mut referenced = BTreeSet::new();
    collect_pod_references(spec, &mut referenced);
    // The member creates a claim of this name from the workload's `volumeClaimTemplates`.
    for claim in items(workload, "/spec/volumeClaimTemplates") {
        let name = claim["metadata"]["name"].as_str().unwrap_or_default();
        referenced.remove(&("PersistentVolumeClaim", name));
    }
    let named = referenced.into_iter().filter(|(_, name)| !name.is_empty());
    let mut all = Vec::new();
    for (kind, name) in named {
        let mut dependency = Dependency::named(kind, namespace, name);
        if kind.starts_with("ResourceClaim") {
            "resource.k8s.io/v1".clone_into(&mut dependency.api_version);
        }
        all.push(dependency);
    }
    all
}

/// Returns what Flux needs to install a HelmRelease: its source, its values and its service account.
fn helm_release(release: &Value, namespace: &str) -> Vec<Dependency> {
    let spec = &release["spec"];
    let referenced = |reference: &Value| {
        let namespace = reference["namespace"].as_str().unwrap_or(namespace);
        Some(Dependency::named(
            reference["kind"].as_str()?,
            namespace,
            reference["name"].as_str()?,
        ))
    };
    let sources = [&spec["chart"]["spec"]["sourceRef"], &spec["chartRef"]]
        .into_iter()
        .filter_map(referenced);
    let sources = sources.map(|source| Dependency {
        api_version: "source.toolkit.fluxcd.io/v1".to_owned(),
        ..source
    });
    let account = spec["serviceAccountName"]
        .as_str()
        .filter(|name| *name != "default");
    let account = account.map(|name| Dependency::named("ServiceAccount", namespace, name));
    sources
        .chain(items(spec, "/valuesFrom").filter_map(referenced))
        .chain(account)
        .collect()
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
    for claim in items(spec, "/resourceClaims") {
        add("ResourceClaim", claim, "/resourceClaimName");
        add("ResourceClaimTemplate", claim, "/resourceClaimTemplateName");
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
