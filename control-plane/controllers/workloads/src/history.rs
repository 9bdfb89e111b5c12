//! Keeps the history of Deployments, `StatefulSet`s and `DaemonSet`s. [`evenkeel_explain::history`] plans the writes.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use evenkeel_api::{
    controller_write::Operation,
    kind::{Kind, Table},
    loopback::{Client, Preconditions},
    object::encode::without_managed_fields,
    status::StatusError,
};
use evenkeel_control_plane_common::status_update::is_status_update;
use evenkeel_explain::history::{self, Step};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{binding::ObjectReference, rollout::HISTORY_LABEL};
use evenkeel_store::{Event, EventKind, Key, Object, Resource};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;

/// On a record whose pod template has returned: the Unix time of its last return. `kubectl rollout undo` would copy an annotation.
pub const RETURNED_LABEL: &str = "rollout.evenkeel.io/returned";

/// Returns whether an object records the history of a workload, and is therefore not a template.
pub fn is_record(object: &Object) -> bool {
    object
        .attributes
        .labels
        .iter()
        .any(|(key, _)| &**key == HISTORY_LABEL)
        && object.key.resource.group() == "apps"
        && ["replicasets", "controllerrevisions"].contains(&object.key.resource.plural())
}

pub struct Controller {
    client: Client,
    /// Deployment, `StatefulSet` and `DaemonSet`.
    workloads: [Arc<Kind>; 3],
    replica_sets: Arc<Kind>,
    revisions: Arc<Kind>,
    /// The records of each workload.
    records: Mutex<HashMap<Key, BTreeSet<Key>>>,
    /// The workloads that have a binding.
    bound: Mutex<HashSet<Key>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SlimMetadata {
    #[serde(default)]
    owner_references: Vec<OwnerReference>,
}

/// Returns whether the event of a workload can change its records. Of its status they show only these counters of a Deployment.
fn concerns_records(event: &Event) -> bool {
    #[derive(Deserialize, PartialEq)]
    #[serde(rename_all = "camelCase")]
    struct Counters {
        observed_generation: Option<i64>,
        replicas: Option<i64>,
        updated_replicas: Option<i64>,
        ready_replicas: Option<i64>,
        available_replicas: Option<i64>,
    }
    #[derive(Deserialize, PartialEq)]
    struct Workload {
        status: Counters,
    }
    let counters = |object: &Object| serde_json::from_slice::<Workload>(&object.json).ok();
    !is_status_update(event)
        || (event.object.key.resource.plural() == "deployments"
            && event.previous.as_deref().and_then(counters) != counters(&event.object))
}

impl Controller {
    /// Fails with the name of a kind that is not served.
    pub fn new(client: Client, table: &Table) -> Result<Self, &'static str> {
        let kind = |name| table.find_kind("apps", name).cloned().ok_or(name);
        Ok(Self {
            client,
            workloads: [
                kind("Deployment")?,
                kind("StatefulSet")?,
                kind("DaemonSet")?,
            ],
            replica_sets: kind("ReplicaSet")?,
            revisions: kind("ControllerRevision")?,
            records: Mutex::default(),
            bound: Mutex::default(),
        })
    }

    /// Returns the workload of a record, or for an orphan those that may adopt it by its name.
    fn owners_of(&self, record: &Object) -> Vec<Key> {
        let metadata: Option<SlimMetadata> = is_record(record)
            .then(|| evenkeel_api::object::encode::metadata(&record.json))
            .flatten();
        let Some(metadata) = metadata else {
            return Vec::new();
        };
        let (owner, is_replica_set) = (
            metadata.owner_references.first(),
            record.key.resource == self.replica_sets.resource(),
        );
        let (name, _hash) = record.key.name().rsplit_once('-').unwrap_or_default();
        let may_own = |kind: &&Arc<Kind>| {
            owner.map_or((kind.kind == "Deployment") == is_replica_set, |owner| {
                kind.kind == owner.kind
            })
        };
        let key = |kind: &Arc<Kind>| {
            Key::new(
                kind.resource(),
                record.key.namespace(),
                owner.map_or(name, |owner| &owner.name),
            )
        };
        self.workloads.iter().filter(may_own).map(key).collect()
    }

    /// Updates the index, and returns the workloads whose record has changed.
    fn record_changed(&self, event: &Event) -> Vec<Key> {
        let owners = self.owners_of(&event.object);
        let former = (event.previous.as_ref()).map_or_default(|previous| self.owners_of(previous));
        let mut records = self.records.lock();
        for workload in former.iter().chain(&owners) {
            if (records.get_mut(workload))
                .is_some_and(|own| own.remove(&event.object.key) && own.is_empty())
            {
                records.remove(workload);
            }
        }
        for owner in owners.iter().filter(|_| event.kind != EventKind::Deleted) {
            records
                .entry(owner.clone())
                .or_default()
                .insert(event.object.key.clone());
        }
        [owners, former].concat()
    }

    /// Updates the index, and returns the workload that has got its binding.
    fn binding_changed(&self, event: &Event) -> Option<Key> {
        #[derive(Deserialize)]
        struct Spec {
            resource: ObjectReference,
        }
        #[derive(Deserialize)]
        struct Binding {
            spec: Spec,
        }
        if event.kind == EventKind::Modified {
            return None;
        }
        let binding: Binding = serde_json::from_slice(&event.object.json).ok()?;
        let named = binding.spec.resource;
        let mut kinds = self.workloads.iter();
        let kind = kinds.find(|kind| kind.kind == named.kind && named.api_version == "apps/v1")?;
        let workload = Key::new(kind.resource(), Some(&named.namespace), &named.name);
        if event.kind == EventKind::Deleted {
            self.bound.lock().remove(&workload);
            return None;
        }
        self.bound.lock().insert(workload.clone());
        Some(workload)
    }

    async fn apply(&self, workload: &Key, step: Step) -> Result<(), StatusError> {
        let is_deployment = workload.resource == self.workloads[0].resource();
        let kind = if is_deployment {
            &self.replica_sets
        } else {
            &self.revisions
        };
        let name_of = |record: &Value| {
            record["metadata"]["name"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        let namespace = workload.namespace();
        match step {
            Step::Create(record) => {
                let key = Key::new(kind.resource(), namespace, &name_of(&record));
                self.client.add(kind, namespace, record).await?;
                // The next reconcile may come before the watch event, and must not use the same number again.
                self.records
                    .lock()
                    .entry(workload.clone())
                    .or_default()
                    .insert(key);
                Ok(())
            }
            Step::Update(mut record) => {
                let key = Key::new(kind.resource(), namespace, &name_of(&record));
                let stored = self.client.server().store().get(&key);
                let stored =
                    stored.and_then(|object| serde_json::from_slice::<Value>(&object.json).ok());
                if stored
                    .is_some_and(|stored| history::revision(&stored) != history::revision(&record))
                {
                    record["metadata"]["labels"][RETURNED_LABEL] =
                        evenkeel_control_plane_common::clock::now()
                            .as_second()
                            .to_string()
                            .into();
                }
                self.client.replace(kind, namespace, record).await
            }
            Step::UpdateStatus(record) => {
                let replace = Operation::ReplaceStatus {
                    name: &name_of(&record),
                    resource_version: record["metadata"]["resourceVersion"]
                        .as_str()
                        .unwrap_or_default(),
                    status: &|| record["status"].clone(),
                };
                self.client.write(kind, namespace, replace).await.map(drop)
            }
            Step::Delete(record) => {
                self.client
                    .delete(
                        kind,
                        namespace,
                        &name_of(&record),
                        &Preconditions::default(),
                    )
                    .await
            }
        }
    }
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "history";
    const CONCURRENCY: usize = 16;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let queue = WorkQueue::default();
        for kind in [&self.replica_sets, &self.revisions] {
            let (this, queue) = (Arc::clone(self), queue.clone());
            runtime
                .watch(kind.resource(), move |event| {
                    queue.add_all(this.record_changed(event));
                })
                .await;
        }
        let this = Arc::clone(self);
        let bound = queue.clone();
        let bindings = Resource::new("work.karmada.io", "resourcebindings");
        runtime
            .watch(bindings, move |event| {
                bound.add_all(this.binding_changed(event));
            })
            .await;
        for kind in &self.workloads {
            let queue = queue.clone();
            runtime
                .watch(kind.resource(), move |event| {
                    if concerns_records(event) {
                        queue.add(event.object.key.clone());
                    }
                })
                .await;
        }
        queue
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        let store = self.client.server().store();
        let read = |key: &Key| {
            serde_json::from_slice::<Value>(&without_managed_fields(&store.get(key)?.json)).ok()
        };
        let records = self.records.lock().get(&key).cloned().unwrap_or_default();
        let is_bound = self.bound.lock().contains(&key);
        if records.is_empty() && !is_bound {
            return ReconcileResult::Done;
        }
        // The garbage collector deletes the records of a deleted workload.
        let Some(workload) = read(&key) else {
            return ReconcileResult::Done;
        };
        for step in history::plan(
            &workload,
            is_bound,
            records.iter().filter_map(read).collect(),
        ) {
            let Err(failure) = self.apply(&key, step).await else {
                continue;
            };
            match failure.code.as_u16() {
                // The object or its namespace has changed or is being deleted, and a watch event follows.
                403 | 404 | 409 => {
                    tracing::debug!(workload = ?key, error = %failure.message, "failed to record a revision");
                }
                code => {
                    tracing::warn!(workload = ?key, error = %failure.message, "failed to record a revision");
                    // Retrying cannot help a stored pod template that today's validation rejects.
                    if code != 422 {
                        return ReconcileResult::Failed;
                    }
                }
            }
        }
        ReconcileResult::Done
    }
}
