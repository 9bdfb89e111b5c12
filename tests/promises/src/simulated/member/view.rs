//! What the modelled controllers read in one pass, and the writes that they plan.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use evenkeel_api::Server;
use evenkeel_store::{Change, Key, ListQuery, Precondition, Resource, Revision, Scope, Write};
use serde_json::{Value, json};

use crate::{history::Time, kubelet::Pod};

const RESOURCES: [(&str, &str); 16] = [
    ("example.com", "trainings"),
    ("discovery.k8s.io", "endpointslices"),
    ("networking.k8s.io", "ingresses"),
    ("gateway.networking.k8s.io", "gateways"),
    ("gateway.networking.k8s.io", "httproutes"),
    ("", "services"),
    ("", "nodes"),
    ("", "pods"),
    ("", "resourcequotas"),
    ("", "persistentvolumeclaims"),
    ("apps", "deployments"),
    ("apps", "statefulsets"),
    ("apps", "daemonsets"),
    ("batch", "jobs"),
    ("policy", "poddisruptionbudgets"),
    ("autoscaling", "horizontalpodautoscalers"),
];

/// A decoded object.
pub struct Stored {
    pub key: Key,
    revision: Revision,
    pub object: Value,
    /// The pod, or the pod template.
    pub pod: Option<Pod>,
    /// The hash of the pod template, or of the one that the pod was made from.
    pub hash: String,
}

impl Stored {
    pub fn count(&self, pointer: &str) -> usize {
        let count = self.object.pointer(pointer).and_then(Value::as_u64);
        count.and_then(|count| count.try_into().ok()).unwrap_or(0)
    }

    pub fn serves(&self) -> bool {
        self.pod.as_ref().is_some_and(Pod::serves)
    }

    pub fn is_terminating(&self) -> bool {
        !self.object["metadata"]["deletionTimestamp"].is_null()
    }
}

/// The objects of the last pass, so that only those that have changed are decoded.
#[derive(Default)]
pub struct Cache(BTreeMap<Revision, Arc<Stored>>);

pub struct View<'a> {
    server: &'a Server,
    objects: BTreeMap<&'static str, Vec<Arc<Stored>>>,
    writes: BTreeMap<Key, Write>,
    /// The requests of the pods that this pass creates, by namespace.
    pub requested: BTreeMap<String, u32>,
    pub now: Time,
    /// The time at which another pass is due.
    pub wake_at: Time,
}

pub fn wall_clock() -> String {
    evenkeel_api::clock::format_rfc3339(evenkeel_simulate::clock::now())
}

impl<'a> View<'a> {
    pub fn read(server: &'a Server, cache: &mut Cache, now: Time) -> Self {
        let known = std::mem::take(&mut cache.0);
        let mut objects = BTreeMap::new();
        for (group, plural) in RESOURCES {
            let listing = server.store().list(
                &Scope::all(Resource::new(group, plural)),
                &ListQuery::default(),
                &|_| true,
            );
            let listed = listing.expect("the latest revision is there").objects;
            let decoded = listed.iter().map(|stored| {
                let decoded = known
                    .get(&stored.revision)
                    .cloned()
                    .unwrap_or_else(|| Arc::new(decode(stored)));
                Arc::clone(cache.0.entry(stored.revision).or_insert(decoded))
            });
            objects.insert(plural, decoded.collect());
        }
        Self {
            server,
            objects,
            writes: BTreeMap::new(),
            requested: BTreeMap::new(),
            now,
            wake_at: now + 60,
        }
    }

    pub fn all(&self, plural: &str) -> &[Arc<Stored>] {
        &self.objects[plural]
    }

    /// Returns the pods of a workload, with those that terminate.
    pub fn pods_of(&self, workload: &Stored) -> Vec<Arc<Stored>> {
        let uid = &workload.object["metadata"]["uid"];
        let is_owned =
            |pod: &&Arc<Stored>| pod.object["metadata"]["ownerReferences"][0]["uid"] == *uid;
        self.all("pods").iter().filter(is_owned).cloned().collect()
    }

    /// Plans a write. Another write to the same object waits for the next pass.
    fn write(&mut self, key: &Key, precondition: Precondition, object: Option<&Value>) {
        let table = self.server.registry().table();
        let kind = table.find_resource(&key.resource).expect("a served kind");
        let change = object.map_or(Change::Delete, |object| {
            Change::Put(evenkeel_api::encode(object, kind))
        });
        self.writes.entry(key.clone()).or_insert(Write {
            key: key.clone(),
            precondition,
            change,
        });
    }

    /// Creates an object of the core group that a workload owns.
    pub fn create(&mut self, plural: &str, name: &str, object: Value, owner: &Stored) {
        self.create_in(Resource::new("", plural), name, object, owner);
    }

    pub fn create_in(&mut self, resource: Resource, name: &str, mut object: Value, owner: &Stored) {
        let (metadata, of_owner) = (&mut object["metadata"], &owner.object["metadata"]);
        metadata["name"] = name.into();
        metadata["namespace"] = of_owner["namespace"].clone();
        metadata["uid"] = format!("{:032x}", rand::random::<u128>()).into();
        metadata["creationTimestamp"] = wall_clock().into();
        if metadata["ownerReferences"].is_null() {
            metadata["ownerReferences"] = json!([{
                "apiVersion": owner.object["apiVersion"], "kind": owner.object["kind"], "name": of_owner["name"],
                "uid": of_owner["uid"], "controller": true, "blockOwnerDeletion": true,
            }]);
        }
        let key = Key::new(resource, owner.key.namespace(), name);
        self.write(&key, Precondition::Absent, Some(&object));
    }

    pub fn update(&mut self, stored: &Stored, change: impl FnOnce(&mut Value)) {
        let mut object = stored.object.clone();
        change(&mut object);
        self.write(
            &stored.key,
            Precondition::At(stored.revision),
            Some(&object),
        );
    }

    /// Sets a status. Like Kubernetes, it leaves out counters that are zero.
    pub fn set_status(&mut self, stored: &Stored, mut status: Value) {
        if let Some(fields) = status.as_object_mut() {
            // Only the `ready` of a Job is written when it is zero.
            fields.retain(|name, value| !value.is_null() && (*value != 0 || name == "ready"));
        }
        if stored.object["status"] != status {
            self.update(stored, |object| object["status"] = status);
        }
    }

    pub fn remove(&mut self, stored: &Stored) {
        self.write(&stored.key, Precondition::At(stored.revision), None);
    }

    pub fn into_writes(self) -> Vec<Write> {
        self.writes.into_values().collect()
    }
}

fn decode(stored: &evenkeel_store::Object) -> Stored {
    let object: Value = serde_json::from_slice(&stored.json).expect("objects are JSON");
    let template = &object["spec"]["template"];
    let (pod, hash) = if template.is_null() {
        (
            Pod::of(&object),
            object["metadata"]["labels"]["pod-template-hash"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
        )
    } else {
        let mut hasher = DefaultHasher::new();
        template.hash(&mut hasher);
        (Pod::of(template), format!("{:x}", hasher.finish() >> 32))
    };
    Stored {
        key: stored.key.clone(),
        revision: stored.revision,
        object,
        pod,
        hash,
    }
}

/// Returns a condition. It keeps the times of the same condition in `stored`.
pub fn condition(stored: &Stored, type_: &str, holds: bool, reason: &str, message: &str) -> Value {
    let status = if holds { "True" } else { "False" };
    let mut known = stored.object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    let same = known
        .find(|one| one["type"] == type_ && one["status"] == status && one["reason"] == reason);
    same.cloned().unwrap_or_else(|| {
        json!({"type": type_, "status": status, "reason": reason, "message": message, "lastTransitionTime": wall_clock()})
    })
}
