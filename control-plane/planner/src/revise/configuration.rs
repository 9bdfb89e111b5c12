//! Replaces the pods of a staged workload when its revision changes what they have read at their start. The change would otherwise pass
//! its stages unread, and break the pods at their next restart.
//!
//! The pod template gets an annotation that follows the data. It changes only once the member has that data, and it is absent while the
//! data is what the Work first saw. So adding a strategy restarts nothing, and a rollback returns to the earlier ReplicaSet.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::builtin;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{content::Content, work::metadata_map};
use evenkeel_shared::rollout::{CONFIGURATION_ANNOTATION, RevisionObject};
use serde_json::{Value, json};

use super::{depends_on::digest, selection::Selector};
use crate::{
    input::rollouts::adds,
    memory::{TrackedWork, work::Configuration},
};

/// The keys that pods read at their start, by the kind and the name of their object. [`ALL_KEYS`] stands for the whole of it.
type Reads = BTreeMap<(&'static str, String), BTreeSet<String>>;

const ALL_KEYS: &str = "*";
/// Stands for the digest of an optional object that the pods have started without.
const ABSENT: &str = "absent";

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn add(reads: &mut Reads, kind: &'static str, name: &Value, key: Option<&str>) {
    if let Some(name) = name.as_str() {
        reads
            .entry((kind, name.to_owned()))
            .or_default()
            .insert(key.unwrap_or(ALL_KEYS).to_owned());
    }
}

fn add_volume(reads: &mut Reads, volume: &Value) {
    add(reads, "Secret", &volume["secret"]["secretName"], None);
    for source in items(&volume["projected"]["sources"]).chain([volume]) {
        add(reads, "ConfigMap", &source["configMap"]["name"], None);
        add(reads, "Secret", &source["secret"]["name"], None);
    }
}

/// Returns what a pod reads only at its start. The kubelet keeps the other volumes of running containers up to date.
fn read_at_start(pod: &Value) -> Reads {
    let mut reads = Reads::new();
    for (field, is_init) in [("containers", false), ("initContainers", true)] {
        for container in items(&pod[field]) {
            for source in items(&container["envFrom"]) {
                add(
                    &mut reads,
                    "ConfigMap",
                    &source["configMapRef"]["name"],
                    None,
                );
                add(&mut reads, "Secret", &source["secretRef"]["name"], None);
            }
            for variable in items(&container["env"]) {
                for (kind, field) in [("ConfigMap", "configMapKeyRef"), ("Secret", "secretKeyRef")]
                {
                    let reference = &variable["valueFrom"][field];
                    add(
                        &mut reads,
                        kind,
                        &reference["name"],
                        reference["key"].as_str(),
                    );
                }
            }
            let runs_once = is_init && container["restartPolicy"] != "Always";
            for mount in items(&container["volumeMounts"]) {
                let has_sub_path = ["subPath", "subPathExpr"]
                    .iter()
                    .any(|field| mount[field].as_str().is_some_and(|path| !path.is_empty()));
                if (runs_once || has_sub_path)
                    && let Some(volume) =
                        items(&pod["volumes"]).find(|volume| volume["name"] == mount["name"])
                {
                    add_volume(&mut reads, volume);
                }
            }
        }
    }
    reads
}

fn listed<'a>(objects: &'a [RevisionObject], kind: &str, name: &str) -> Option<&'a RevisionObject> {
    objects
        .iter()
        .find(|object| object.group.is_empty() && object.kind == kind && object.name == name)
}

/// Returns whether the pods of a Work have yet to follow the `objects` of a revision. A deletion concerns them only if it undoes an addition.
pub(crate) fn is_behind(work: &TrackedWork, objects: &[RevisionObject]) -> bool {
    work.memory.configuration.values().any(|known| {
        listed(objects, &known.kind, &known.name).is_some_and(|object| {
            object.snapshot != known.snapshot
                && (!object.snapshot.is_empty() || known.first == ABSENT)
        })
    })
}

fn absent(object: &RevisionObject) -> Configuration {
    Configuration {
        kind: object.kind.clone(),
        name: object.name.clone(),
        snapshot: String::new(),
        first: ABSENT.to_owned(),
        current: ABSENT.to_owned(),
    }
}

/// Returns whether a member may still have an object. New pods would read it.
fn is_delivered(selector: &Selector<'_>, object: &RevisionObject, cluster: &ClusterView) -> bool {
    let mut dependencies = selector.snapshot.rollout.dependencies.iter();
    dependencies.any(|dependency| {
        dependency.reference.is_same_object(object) && dependency.works.contains_key(&cluster.name)
    })
}

/// One ConfigMap or Secret as a cluster's revision has it.
struct Source<'a> {
    selector: &'a Selector<'a>,
    cluster: &'a ClusterView,
    object: &'a RevisionObject,
    content: &'a Content,
    keys: &'a BTreeSet<String>,
}

impl Source<'_> {
    /// The digest is keyed, because a user who may read pods could otherwise guess a Secret.
    fn digest(&self) -> String {
        let manifest = self.content.overridden(self.cluster).unwrap_or_default();
        let mut data = BTreeMap::new();
        for field in ["data", "binaryData", "stringData"] {
            let entries = manifest[field].as_object().into_iter().flatten();
            data.extend(
                entries.filter(|(key, _)| self.keys.contains(ALL_KEYS) || self.keys.contains(*key)),
            );
        }
        let keyed = self
            .selector
            .snapshot
            .digest_key
            .apply(&json!([self.selector.info.uid, data]).to_string());
        digest(&keyed.into())
    }

    /// Returns what the pods are to have read, given what they have.
    fn follow(&self, known: Option<Configuration>) -> Configuration {
        let snapshot = self.object.snapshot.clone();
        let is_added = self
            .selector
            .stored
            .is_some_and(|status| adds(status, self.object));
        let known = match known {
            None if is_added => absent(self.object),
            Some(known) if is_added || !known.snapshot.is_empty() => known,
            // An object that no revision has added is part of the state that all have in common.
            _ => {
                let first = self.digest();
                return Configuration {
                    snapshot,
                    current: first.clone(),
                    first,
                    ..absent(self.object)
                };
            }
        };
        if known.snapshot == snapshot {
            return known;
        }
        let name = &self.cluster.name;
        let mut dependencies = self.selector.snapshot.rollout.dependencies.iter();
        let delivered = dependencies.find(|dependency| {
            dependency.reference.is_same_object(self.object)
                && dependency.content.is_some()
                && dependency.targets.contains(name)
        });
        // The member has an object of its own, which the revision does not change.
        let Some(dependency) = delivered else {
            return Configuration { snapshot, ..known };
        };
        if !dependency
            .works
            .get(name)
            .is_some_and(|work| self.content.is_in(work) && work.is_applied())
        {
            return known;
        }
        Configuration {
            snapshot,
            current: self.digest(),
            ..known
        }
    }
}

/// Brings the annotation in a cluster's next Work up to date. It outlives the strategy, whose removal would otherwise restart the pods.
pub(super) fn mark(work: &mut TrackedWork, selector: &Selector<'_>, cluster: &ClusterView) {
    let manifest = &work.spec.workload.manifests[0];
    let replaces_pods = matches!(
        builtin::kind(manifest),
        Some("Deployment" | "StatefulSet" | "DaemonSet")
    );
    if !replaces_pods || (selector.stored.is_none() && work.memory.configuration.is_empty()) {
        return;
    }
    let reads = read_at_start(&manifest["spec"]["template"]["spec"]);
    let objects = selector.stored.map_or(&[][..], |status| {
        status.objects(selector.effective_revision(status, cluster))
    });
    let mut before = std::mem::take(&mut work.memory.configuration);
    for ((kind, name), keys) in &reads {
        let id = digest(&json!([kind, name, keys]));
        let mut known = before.remove(&id);
        if let Some(object) = listed(objects, kind, name) {
            if let Some(content) = selector.own().snapshots.get(&object.snapshot) {
                known = Some(
                    Source {
                        selector,
                        cluster,
                        object,
                        content,
                        keys,
                    }
                    .follow(known),
                );
            } else if object.snapshot.is_empty() && !is_delivered(selector, object, cluster) {
                known = known
                    .filter(|known| known.first != ABSENT)
                    .or_else(|| Some(absent(object)));
            }
        }
        work.memory
            .configuration
            .extend(known.map(|known| (id, known)));
    }
    let changed: Vec<_> = work
        .memory
        .configuration
        .values()
        .filter(|known| known.current != known.first)
        .map(|known| known.current.clone())
        .collect();
    if !changed.is_empty() {
        let pod = &mut work.spec.workload.manifests[0]["spec"]["template"];
        metadata_map(pod, "annotations").insert(
            CONFIGURATION_ANNOTATION.to_owned(),
            digest(&changed.into()).into(),
        );
    }
}
