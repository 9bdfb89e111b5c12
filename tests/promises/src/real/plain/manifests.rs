//! The files that a script's user applies.

use serde_json::{Value, json};

/// Each kind, with how often it is drawn.
pub const KINDS: [(&str, u32); 12] = [
    ("Deployment", 8),
    ("StatefulSet", 6),
    ("DaemonSet", 3),
    ("Job", 3),
    ("CronJob", 2),
    ("Pod", 2),
    ("Service", 3),
    ("ConfigMap", 2),
    ("Secret", 1),
    ("PersistentVolumeClaim", 2),
    ("ServiceAccount", 1),
    ("PodDisruptionBudget", 1),
];

/// A file with one object, whose name is its kind in lower case.
pub struct Manifest {
    pub kind: &'static str,
    pub image: &'static str,
    pub replicas: Option<u32>,
    /// An environment variable, a key or an annotation.
    pub setting: Option<u32>,
    pub port: u32,
    /// The gibibytes of its claims.
    pub size: u32,
    /// Whether it has a setting of its kind that is not the default, such as another update strategy.
    pub has_option: bool,
    pub deletes_claims: bool,
}

impl Manifest {
    pub fn new(kind: &'static str) -> Self {
        Self {
            kind,
            image: "app:1",
            replicas: Some(2),
            setting: Some(1),
            port: 8000,
            size: 1,
            has_option: false,
            deletes_claims: false,
        }
    }

    /// Returns the object as kubectl names it.
    pub fn target(&self) -> String {
        format!("{0}/{0}", self.kind.to_lowercase())
    }

    pub fn render(&self) -> Value {
        let name = self.kind.to_lowercase();
        let (labels, setting) = (
            json!({"app": name}),
            self.setting.map(|value| value.to_string()),
        );
        let env = setting
            .as_ref()
            .map(|value| json!([{"name": "SETTING", "value": value}]));
        let container = json!({"name": "main", "image": self.image, "env": env, "ports": [{"name": "http", "containerPort": self.port}]});
        let restarts = self.kind.ends_with("Job").then_some("Never");
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container], "restartPolicy": restarts}});
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": format!("{}Gi", self.size)}}});
        let (selector, option) = (json!({"matchLabels": labels}), |value: Value| {
            self.has_option.then_some(value)
        });
        let retention = self
            .deletes_claims
            .then(|| json!({"whenDeleted": "Delete", "whenScaled": "Delete"}));
        let (version, mut object) = match self.kind {
            "Deployment" => (
                "apps/v1",
                json!({"spec": {"replicas": self.replicas, "selector": selector, "template": template, "strategy": option(json!({"type": "Recreate"}))}}),
            ),
            "StatefulSet" => (
                "apps/v1",
                json!({"spec": {
                    "replicas": self.replicas, "selector": selector, "template": template, "serviceName": name,
                    "updateStrategy": option(json!({"type": "OnDelete"})), "persistentVolumeClaimRetentionPolicy": retention,
                    "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
                }}),
            ),
            "DaemonSet" => (
                "apps/v1",
                json!({"spec": {"selector": selector, "template": template, "updateStrategy": option(json!({"type": "OnDelete"}))}}),
            ),
            "Job" => (
                "batch/v1",
                json!({"spec": {"completions": self.replicas, "suspend": option(true.into()), "template": template}}),
            ),
            "CronJob" => (
                "batch/v1",
                json!({"spec": {"schedule": "0 0 29 2 *", "suspend": option(true.into()), "jobTemplate": {"spec": {"template": template}}}}),
            ),
            "Pod" => ("v1", json!({"spec": template["spec"]})),
            "Service" => (
                "v1",
                json!({"spec": {"selector": {"app": "deployment"}, "type": option("NodePort".into()), "ports": [{"name": "http", "port": self.port}]}}),
            ),
            "ConfigMap" => (
                "v1",
                json!({"data": {"setting": setting, "image": self.image}}),
            ),
            "Secret" => (
                "v1",
                json!({"stringData": {"setting": setting, "image": self.image}}),
            ),
            "PersistentVolumeClaim" => ("v1", json!({"spec": claim})),
            "ServiceAccount" => (
                "v1",
                json!({"imagePullSecrets": setting.map(|name| [json!({"name": name})]), "automountServiceAccountToken": option(false.into())}),
            ),
            _ => (
                "policy/v1",
                json!({"spec": {"selector": {"matchLabels": {"app": "deployment"}}, "minAvailable": self.replicas}}),
            ),
        };
        (object["apiVersion"], object["kind"]) = (version.into(), self.kind.into());
        object["metadata"] =
            json!({"name": name, "labels": {"app": name, "part-of": "shop", "tier": "front"}});
        remove_nulls(&mut object);
        object
    }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
