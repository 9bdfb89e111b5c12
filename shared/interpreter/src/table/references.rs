//! Finds the objects that a kind of the table names outside its pod templates.

use serde_json::Value;

use super::{Pods, Row, values_at};
use crate::builtin::dependencies::Dependency;

/// The kind of a referenced object.
#[derive(Clone, Copy)]
pub(super) enum Target {
    Secret,
    ConfigMap,
    ServiceAccount,
    Claim,
    /// The path leads to a reference, which may also mean the cluster-scoped kind.
    TrainingRuntime,
    /// The same.
    WorkflowTemplate,
}

/// The fields in which these projects name objects as a pod does, each with the path of the names within it.
const POD_LIKE_FIELDS: [(&str, Target, &str); 10] = [
    ("secretKeyRef", Target::Secret, "/name"),
    ("secretRef", Target::Secret, "/name"),
    ("secret", Target::Secret, "/secretName"),
    ("secret", Target::Secret, "/name"),
    ("imagePullSecrets", Target::Secret, "/*/name"),
    ("imagePullSecrets", Target::Secret, "/*"),
    ("configMapKeyRef", Target::ConfigMap, "/name"),
    ("configMapRef", Target::ConfigMap, "/name"),
    ("persistentVolumeClaim", Target::Claim, "/claimName"),
    ("serviceAccountName", Target::ServiceAccount, ""),
];

impl Target {
    fn dependency(self, reference: &Value, namespace: &str) -> Option<Dependency> {
        let (api_version, kind, name) = match self {
            Self::Secret => ("v1", "Secret", reference),
            Self::ConfigMap => ("v1", "ConfigMap", reference),
            Self::Claim => ("v1", "PersistentVolumeClaim", reference),
            Self::ServiceAccount if reference != "default" => ("v1", "ServiceAccount", reference),
            Self::TrainingRuntime if reference["kind"] == "TrainingRuntime" => (
                "trainer.kubeflow.org/v1alpha1",
                "TrainingRuntime",
                &reference["name"],
            ),
            Self::WorkflowTemplate if reference["clusterScope"] != true => (
                "argoproj.io/v1alpha1",
                "WorkflowTemplate",
                &reference["name"],
            ),
            _ => return None,
        };
        // Argo fills in a name with braces only when the step runs.
        let name = name
            .as_str()
            .filter(|name| !name.is_empty() && !name.contains("{{"))?;
        Some(Dependency {
            api_version: api_version.to_owned(),
            ..Dependency::named(kind, namespace, name)
        })
    }
}

fn collect<'a>(value: &'a Value, found: &mut Vec<(Target, &'a Value)>) {
    for item in value.as_array().into_iter().flatten() {
        collect(item, found);
    }
    for (field, below) in value.as_object().into_iter().flatten() {
        for (known, target, path) in POD_LIKE_FIELDS {
            if field == known {
                found.extend(
                    values_at(below, path)
                        .into_iter()
                        .map(|name| (target, name)),
                );
            }
        }
        // Argo's artifacts have selectors such as `accessKeySecret`.
        if field.ends_with("Secret") && below["key"].is_string() {
            found.push((Target::Secret, &below["name"]));
        }
        // Argo creates the ConfigMap of a cache itself.
        if field != "memoize" {
            if field == "configMap" {
                found.push((Target::ConfigMap, &below["name"]));
            }
            collect(below, found);
        }
    }
}

impl Row {
    pub(crate) fn dependencies(&self, object: &Value) -> Vec<Dependency> {
        let Some(namespace) = object["metadata"]["namespace"].as_str() else {
            return Vec::new();
        };
        let spec = match self.pods {
            Pods::Fields(pointer, _) => object.pointer(pointer).unwrap_or(&Value::Null),
            Pods::Templates | Pods::None => &object["spec"],
        };
        let mut found = Vec::new();
        collect(spec, &mut found);
        for (target, path) in self.references {
            found.extend(
                values_at(spec, path)
                    .into_iter()
                    .map(|name| (*target, name)),
            );
        }
        found
            .into_iter()
            .filter_map(|(target, reference)| target.dependency(reference, namespace))
            .collect()
    }
}
