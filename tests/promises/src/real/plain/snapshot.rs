//! What a namespace of the member holds, without what differs between any two runs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    checker::world::{items, text},
    fleet::Observation,
};

/// The fields, labels and annotations whose values Kubernetes or the clock choose. Only their presence is compared.
const CHOSEN: [&str; 7] = [
    "clusterIPs",
    "clusterIP",
    "nodePort",
    "volumeName",
    "controller-uid",
    "batch.kubernetes.io/controller-uid",
    "kubectl.kubernetes.io/restartedAt",
];
/// Parts of the labels and annotations in which a client or a controller keeps its own records.
const RECORDS: [&str; 5] = [
    "karmada.io/",
    "evenkeel.io/",
    "kubectl.kubernetes.io/last-applied-configuration",
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
];

const RELEASED: &str = "work.evenkeel.io/released-from";

#[derive(Default)]
pub struct Namespace {
    /// The objects by their UIDs, with their resources.
    objects: BTreeMap<String, (&'static str, Value)>,
    /// The UIDs from before the current command.
    earlier: BTreeSet<String>,
    /// Whether the current command has `--cascade=orphan`.
    is_orphaning: bool,
    /// The UIDs of the objects that such a command has released.
    orphans: BTreeSet<String>,
    /// The ConfigMaps that each Deployment, by its UID, has named since it last was rolled out.
    named_in_rollout: BTreeMap<String, BTreeSet<String>>,
    /// The UIDs of the ConfigMaps that stay only for a rollout.
    spared: BTreeSet<String>,
    pub changed: Option<Instant>,
}

impl Namespace {
    pub fn observe(&mut self, observation: Observation) {
        let uid = text(&observation.object["metadata"]["uid"]).to_owned();
        self.changed = Some(Instant::now());
        if observation.resource == "deployments" {
            let named = self.named_in_rollout.entry(uid.clone()).or_default();
            if is_rolled_out(&observation.object) {
                named.clear();
            }
            named.extend(config_maps(&observation.object));
        }
        // It is an intended difference that an orphan stays. It counts as deleted, and as new once it is adopted.
        let is_orphan = (self.is_orphaning || self.orphans.contains(&uid))
            && observation.object["metadata"]["annotations"][RELEASED].is_string();
        if observation.is_deleted || is_orphan {
            self.objects.remove(&uid);
            self.earlier.remove(&uid);
            self.orphans.insert(uid);
        } else {
            self.orphans.remove(&uid);
            self.objects
                .insert(uid, (observation.resource, observation.object));
        }
    }

    pub fn begin_command(&mut self, command: &str) {
        self.is_orphaning = command.contains("--cascade=orphan");
        let counted = self
            .objects
            .keys()
            .filter(|uid| !self.spared.contains(*uid));
        self.earlier = counted.cloned().collect();
    }

    /// It is an intended difference that a ConfigMap which a release has dropped stays until the release has rolled out. While the
    /// plain cluster's has not, it counts as deleted here too, and as new once a release has it again.
    pub fn spare(&mut self, dropped: &BTreeSet<String>) {
        self.spared.clear();
        for (uid, (resource, object)) in &self.objects {
            if *resource == "configmaps" && dropped.contains(text(&object["metadata"]["name"])) {
                self.spared.insert(uid.clone());
            }
        }
    }

    /// Returns the deleted ConfigMaps that a Deployment has stopped naming, and without which it has not rolled out yet.
    pub fn dropped_in_rollout(&self) -> BTreeSet<String> {
        let mut dropped = BTreeSet::new();
        for (uid, named) in &self.named_in_rollout {
            if let Some((_, deployment)) = self.objects.get(uid) {
                dropped.extend(named - &config_maps(deployment));
            }
        }
        for (resource, object) in self.objects.values() {
            if *resource == "configmaps" {
                dropped.remove(text(&object["metadata"]["name"]));
            }
        }
        dropped
    }

    /// Returns the objects by resource and name, and the number of pods of each description. Both say what has survived the command.
    pub fn snapshot(&self) -> Value {
        let mut all = json!({});
        for (uid, (resource, object)) in &self.objects {
            if self.spared.contains(uid) {
                continue;
            }
            let (metadata, name) = (&object["metadata"], text(&object["metadata"]["name"]));
            let age = if self.earlier.contains(uid) {
                "surviving"
            } else {
                "new"
            };
            let is_terminating = !metadata["deletionTimestamp"].is_null();
            if *resource == "pods" {
                let images: Vec<_> = items(&object["spec"]["containers"])
                    .map(|one| text(&one["image"]))
                    .collect();
                let phase = if is_terminating {
                    "Terminating"
                } else {
                    text(&object["status"]["phase"])
                };
                let count = &mut all[format!(
                    "pods of {}, {age}, {phase} with {}",
                    text(&metadata["labels"]["app"]),
                    images.join(" and ")
                )];
                *count = (count.as_u64().unwrap_or(0) + 1).into();
            }
            let is_given = ["default", "kube-root-ca.crt"].contains(&name)
                || object["type"] == "helm.sh/release.v1";
            if is_given || (*resource == "pods" && metadata["generateName"].is_string()) {
                continue;
            }
            let mut kept = object.clone();
            kept["metadata"] =
                json!({"labels": {}, "annotations": {}, "age": age, "terminating": is_terminating});
            for field in ["labels", "annotations"] {
                let own = (metadata[field].as_object().into_iter().flatten())
                    .filter(|(key, _)| RECORDS.iter().all(|part| !key.contains(part)));
                kept["metadata"][field] = own
                    .map(|(key, value)| (key.clone(), value.clone()))
                    .collect();
            }
            // A list has no kinds, and a pod gets a node and a volume for its token.
            let unequal: &[&str] = if *resource == "pods" { &["spec"] } else { &[] };
            for field in ["status", "kind", "apiVersion"].iter().chain(unequal) {
                kept[field] = Value::Null;
            }
            mask(&mut kept, &metadata["namespace"]);
            all[format!("{resource}/{name}")] = kept;
        }
        all
    }
}

fn is_rolled_out(deployment: &Value) -> bool {
    let status = &deployment["status"];
    let is_complete =
        |count: &str| deployment["spec"]["replicas"] == status[count].as_i64().unwrap_or(0);
    status["observedGeneration"] == deployment["metadata"]["generation"]
        && ["replicas", "updatedReplicas", "availableReplicas"]
            .into_iter()
            .all(is_complete)
}

/// Returns the ConfigMaps from which the pods of a Deployment take their environment.
fn config_maps(deployment: &Value) -> BTreeSet<String> {
    items(&deployment["spec"]["template"]["spec"]["containers"])
        .flat_map(|container| items(&container["envFrom"]))
        .filter_map(|source| source["configMapRef"]["name"].as_str())
        .map(str::to_owned)
        .collect()
}

fn mask(value: &mut Value, namespace: &Value) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                if CHOSEN.contains(&name.as_str()) && field != "None" {
                    *field = "chosen".into();
                }
                mask(field, namespace);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| mask(item, namespace)),
        _ if value == namespace => *value = "its namespace".into(),
        _ => {}
    }
}

/// Describes each place in which two snapshots differ.
pub fn differences(path: &str, direct: &Value, through: &Value) -> Vec<String> {
    if let (Some(one), Some(other)) = (direct.as_object(), through.as_object()) {
        let names: BTreeSet<_> = one.keys().chain(other.keys()).collect();
        let within = |name: &String| {
            differences(
                format!("{path} {name}").trim_start(),
                &direct[name],
                &through[name],
            )
        };
        return names.into_iter().flat_map(within).collect();
    }
    if let (Some(one), Some(other)) = (direct.as_array(), through.as_array())
        && one.len() == other.len()
    {
        let within = |(one, other)| differences(path, one, other);
        return one.iter().zip(other).flat_map(within).collect();
    }
    let describe = |value: &Value| match value {
        Value::Null => "absent".to_owned(),
        Value::Object(_) => "present".to_owned(),
        _ => value.to_string(),
    };
    let difference = || {
        format!(
            "{path} is {} directly, and {} through the control plane",
            describe(direct),
            describe(through)
        )
    };
    (direct != through).then(difference).into_iter().collect()
}
