//! Maintains a ClusterProfile for every cluster in every inventory namespace. Without such a namespace, it does nothing.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Kind, Table},
    loopback::{Client, Preconditions},
    object::meta,
    status::StatusError,
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{cluster::Cluster, names::CLUSTER_NAMESPACE};
use evenkeel_store::{Event, EventKind, Key, ListQuery, Object, Resource, Scope, Store};
use serde_json::Value;

use super::{
    CLUSTER_SET, Inventories,
    profile::{ProfileAction, ca_bundle, control_plane, next_action, profile},
};

/// The number of ClusterProfiles that are reconciled concurrently.
const CONCURRENCY: usize = 8;

/// The namespace and name of a ClusterProfile. The name is that of its cluster.
type ProfileKey = (Arc<str>, Arc<str>);

fn cluster_info() -> Key {
    Key::new(
        Resource::new("", "configmaps"),
        Some("kube-public"),
        "cluster-info",
    )
}

/// Reconciles ClusterProfiles.
pub struct Controller {
    store: Store,
    client: Client,
    clusters: Arc<Kind>,
    secrets: Arc<Kind>,
    namespaces: Arc<Kind>,
    profiles: Arc<Kind>,
    inventories: Arc<Inventories>,
    queue: WorkQueue<ProfileKey>,
}

/// Returns whether a namespace is an inventory after this event.
pub(crate) fn is_inventory(event: &Event) -> bool {
    let mut labels = event.object.attributes.labels.iter();
    event.kind != EventKind::Deleted
        && !is_terminating(&event.object)
        && labels.any(|(key, _)| **key == *CLUSTER_SET)
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ProfileKey;
    const NAME: &'static str = "inventory";
    const CONCURRENCY: usize = CONCURRENCY;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let this = Arc::clone(self);
        runtime
            .watch(self.namespaces.resource(), move |event| {
                this.namespace_changed(event);
            })
            .await;
        for kind in [&self.clusters, &self.secrets] {
            let this = Arc::clone(self);
            // A cluster's Secret has the cluster's name.
            let cluster_changed = move |event: &Event| {
                let key = &event.object.key;
                if key
                    .namespace()
                    .is_none_or(|namespace| namespace == CLUSTER_NAMESPACE)
                {
                    this.enqueue(&this.inventories.all(), key.name());
                }
            };
            runtime.watch(kind.resource(), cluster_changed).await;
        }
        let this = Arc::clone(self);
        let info = cluster_info();
        // It follows a rotation of the CA.
        let info_changed = move |event: &Event| {
            if event.object.key == info {
                this.enqueue_names(
                    &this.inventories.all(),
                    &Scope::all(this.clusters.resource()),
                );
            }
        };
        runtime.watch(cluster_info().resource, info_changed).await;
        let this = Arc::clone(self);
        let profile_changed = move |event: &Event| {
            let key = &event.object.key;
            this.enqueue(key.namespace().map(Arc::from).as_slice(), key.name());
        };
        runtime
            .watch(self.profiles.resource(), profile_changed)
            .await;
        self.queue.clone()
    }

    async fn reconcile(&self, (namespace, cluster): ProfileKey) -> ReconcileResult {
        match self.reconcile_profile(&namespace, &cluster).await {
            Ok(()) => ReconcileResult::Done,
            // The profile changed in the meantime, and its watch event enqueues it again.
            Err(failure) if matches!(failure.reason, "Conflict" | "NotFound") => {
                ReconcileResult::Done
            }
            Err(failure) => {
                tracing::warn!(%namespace, %cluster, error = %failure.message, "failed to reconcile ClusterProfile");
                ReconcileResult::Failed
            }
        }
    }
}

impl Controller {
    /// # Errors
    /// Returns the name of the first kind that is not served.
    pub fn new(
        store: Store,
        client: Client,
        table: &Table,
        inventories: Arc<Inventories>,
    ) -> Result<Self, &'static str> {
        let find =
            |group: &str, kind: &'static str| table.find_kind(group, kind).cloned().ok_or(kind);
        Ok(Self {
            store,
            client,
            clusters: find("cluster.karmada.io", "Cluster")?,
            secrets: find("", "Secret")?,
            namespaces: find("", "Namespace")?,
            profiles: find("multicluster.x-k8s.io", "ClusterProfile")?,
            inventories,
            queue: WorkQueue::default(),
        })
    }

    fn enqueue(&self, namespaces: &[Arc<str>], cluster: &str) {
        if !namespaces.is_empty() {
            let cluster: Arc<str> = cluster.into();
            let keys = namespaces.iter().map(Arc::clone);
            self.queue
                .add_all(keys.map(|namespace| (namespace, Arc::clone(&cluster))));
        }
    }

    fn namespace_changed(&self, event: &Event) {
        let is_inventory = is_inventory(event);
        let namespace: Arc<str> = event.object.key.name().into();
        if !self.inventories.set(&namespace, is_inventory) {
            return;
        }
        let scope = if is_inventory {
            Scope::all(self.clusters.resource())
        } else {
            Scope::namespace(self.profiles.resource(), &namespace)
        };
        self.enqueue_names(&[namespace], &scope);
    }

    /// Enqueues in some namespaces the profiles that are named like the objects of a scope.
    fn enqueue_names(&self, namespaces: &[Arc<str>], scope: &Scope) {
        let objects = self.store.list(scope, &ListQuery::default(), &|_| true);
        for object in objects.map_or_default(|listing| listing.objects) {
            self.enqueue(namespaces, object.key.name());
        }
    }

    /// Returns the cluster's CA certificates, if its Secret has any.
    fn cluster_ca(&self, cluster: &Cluster) -> Option<String> {
        let secret = cluster.spec.secret_ref.as_ref()?;
        let namespace = Some(secret.namespace.as_str());
        let key = Key::new(self.secrets.resource(), namespace, &secret.name);
        let secret = self.store.get(&key)?;
        ca_bundle(&serde_json::from_slice(&secret.json).ok()?)
    }

    async fn reconcile_profile(&self, namespace: &str, name: &str) -> Result<(), StatusError> {
        let cluster = Key::new(self.clusters.resource(), None, name);
        let cluster = self
            .store
            .get(&cluster)
            .filter(|_| self.inventories.contains(namespace));
        let desired = match cluster {
            Some(cluster) => Some(decode::<Cluster>(&cluster)?),
            None => None,
        };
        let key = Key::new(self.profiles.resource(), Some(namespace), name);
        let current = match self.store.get(&key) {
            Some(current) => Some(decode::<Value>(&current)?),
            None => None,
        };
        let uid = current.as_ref().map(|one| meta::uid(one).to_owned());
        let (kind, namespace) = (&self.profiles, Some(namespace));
        let info = self.store.get(&cluster_info());
        let control_plane = info.and_then(|info| control_plane(&decode(&info).ok()?));
        let desired = desired.map(|cluster| {
            let ca = self.cluster_ca(&cluster);
            profile(&cluster, ca.as_deref(), control_plane.as_ref())
        });
        match next_action(desired, current) {
            None => Ok(()),
            Some(ProfileAction::Create(profile)) => {
                let created = self.client.create(kind, namespace, profile).await;
                created.map(drop)
            }
            Some(ProfileAction::Update(profile)) => {
                let updated = self.client.update(kind, namespace, profile).await;
                updated.map(drop)
            }
            Some(ProfileAction::UpdateStatus(profile)) => {
                let updated = self.client.update_status(kind, namespace, profile).await;
                updated.map(drop)
            }
            Some(ProfileAction::Delete) => {
                let preconditions = Preconditions {
                    uid,
                    ..Preconditions::default()
                };
                self.client
                    .delete(kind, namespace, name, &preconditions)
                    .await
            }
        }
    }
}

fn is_terminating(object: &Object) -> bool {
    let value = serde_json::from_slice::<Value>(&object.json);
    value.is_ok_and(|value| meta::is_terminating(&value))
}

fn decode<T: serde::de::DeserializeOwned>(object: &Object) -> Result<T, StatusError> {
    serde_json::from_slice(&object.json).map_err(|error| StatusError::internal(error.to_string()))
}
