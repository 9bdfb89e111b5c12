//! Keeps a ClusterProfile of every cluster in every namespace that is an inventory. While there is none it does nothing.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Kind, Table},
    loopback::{Client, Preconditions},
    object::meta,
    status::Failure,
};
use evenkeel_runtime::{
    queue,
    queue::{Due, Turn},
};
use evenkeel_shared::{cluster::Cluster, names::CLUSTER_NAMESPACE};
use evenkeel_store::{EventKind, Key, ListQuery, Object, Scope, Store};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::{
    CLUSTER_SET, Inventories,
    profile::{Step, authorities, profile, step},
};

/// Profiles that are written at a time.
const CONCURRENCY: usize = 8;

/// A profile: the namespace, and the cluster's name.
type Place = (Arc<str>, Arc<str>);

/// Keeps profiles.
pub struct Controller {
    store: Store,
    client: Client,
    clusters: Arc<Kind>,
    secrets: Arc<Kind>,
    namespaces: Arc<Kind>,
    profiles: Arc<Kind>,
    inventories: Arc<Inventories>,
    due: Due<Place>,
}

impl Controller {
    /// # Errors
    /// The name of a kind that is not served.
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
            due: Due::default(),
        })
    }

    /// Until `stop`.
    pub async fn run(&self, stop: CancellationToken) {
        tokio::join!(
            self.follow(&self.namespaces, &stop, |change, object| {
                self.namespace_changed(change, object);
            }),
            self.follow(&self.clusters, &stop, |_, object| {
                self.mark(&self.inventories.all(), object.key.name());
            }),
            // A cluster's own Secret has its name, there.
            self.follow(&self.secrets, &stop, |_, object| {
                if object.key.namespace() == Some(CLUSTER_NAMESPACE) {
                    self.mark(&self.inventories.all(), object.key.name());
                }
            }),
            self.follow(&self.profiles, &stop, |_, object| {
                if let Some(namespace) = object.key.namespace() {
                    self.mark(&[namespace.into()], object.key.name());
                }
            }),
            queue::run(self.due.clone(), CONCURRENCY, stop.clone(), |place| {
                self.turn(place)
            }),
        );
    }

    /// Knows the inventories, and writes nothing. Until `stop`.
    pub async fn look_on(&self, stop: CancellationToken) {
        tokio::join!(
            self.follow(&self.namespaces, &stop, |change, object| {
                self.namespace_changed(change, object);
            }),
            queue::run(self.due.clone(), 1, stop.clone(), async |_| Turn::Done),
        );
    }

    async fn follow(
        &self,
        kind: &Kind,
        stop: &CancellationToken,
        changed: impl Fn(EventKind, &Object),
    ) {
        loop {
            let (listing, mut events) = self.store.list_and_watch(&Scope::all(kind.resource()));
            for object in &listing.objects {
                changed(EventKind::Added, object);
            }
            drop(listing);
            loop {
                let event = tokio::select! {
                    () = stop.cancelled() => return,
                    event = events.next() => event,
                };
                match event {
                    None => return,
                    Some(Ok(event)) => changed(event.kind, &event.object),
                    // What went in between is found when something else of it changes.
                    Some(Err(_)) => break,
                }
            }
        }
    }

    fn mark(&self, namespaces: &[Arc<str>], cluster: &str) {
        if !namespaces.is_empty() {
            let cluster: Arc<str> = cluster.into();
            let places = namespaces.iter().map(Arc::clone);
            self.due
                .mark_all(places.map(|namespace| (namespace, Arc::clone(&cluster))));
        }
    }

    fn namespace_changed(&self, change: EventKind, object: &Object) {
        let labels = &object.attributes.labels;
        let is_there = change != EventKind::Deleted && !is_terminating(object);
        let is_inventory = is_there && labels.iter().any(|(key, _)| **key == *CLUSTER_SET);
        let namespace: Arc<str> = object.key.name().into();
        if !self.inventories.set(&namespace, is_inventory) {
            return;
        }
        let scope = if is_inventory {
            Scope::all(self.clusters.resource())
        } else {
            Scope::namespace(self.profiles.resource(), &namespace)
        };
        let query = ListQuery::default();
        let objects = self.store.list(&scope, &query, &|_| true);
        for object in objects.map(|listing| listing.objects).unwrap_or_default() {
            self.mark(std::slice::from_ref(&namespace), object.key.name());
        }
    }

    async fn turn(&self, (namespace, cluster): Place) -> Turn {
        match self.see_to(&namespace, &cluster).await {
            Ok(()) => Turn::Done,
            // What it was decided upon has changed, and marked it again.
            Err(failure) if matches!(failure.reason, "Conflict" | "NotFound") => Turn::Done,
            Err(failure) => {
                tracing::warn!(%namespace, %cluster, error = %failure.message, "cannot keep a ClusterProfile");
                Turn::Failed
            }
        }
    }

    /// Who signs for a cluster, if a Secret says so.
    fn authorities(&self, cluster: &Cluster) -> Option<String> {
        let secret = cluster.spec.secret_ref.as_ref()?;
        let place = Some(secret.namespace.as_str());
        let key = Key::new(self.secrets.resource(), place, &secret.name);
        let secret = self.store.get(&key)?;
        authorities(&serde_json::from_slice(&secret.json).ok()?)
    }

    async fn see_to(&self, namespace: &str, name: &str) -> Result<(), Failure> {
        let cluster = Key::new(self.clusters.resource(), None, name);
        let cluster = self
            .store
            .get(&cluster)
            .filter(|_| self.inventories.contains(namespace));
        let wanted = match cluster {
            Some(cluster) => Some(decode::<Cluster>(&cluster)?),
            None => None,
        };
        let place = Key::new(self.profiles.resource(), Some(namespace), name);
        let standing = match self.store.get(&place) {
            Some(standing) => Some(decode::<Value>(&standing)?),
            None => None,
        };
        let uid = standing.as_ref().map(|one| meta::uid(one).to_owned());
        let (kind, namespace) = (&self.profiles, Some(namespace));
        let wanted = wanted.map(|cluster| profile(&cluster, self.authorities(&cluster).as_deref()));
        match step(wanted, standing) {
            None => Ok(()),
            Some(Step::Create(profile)) => {
                let created = self.client.create(kind, namespace, profile).await;
                created.map(drop)
            }
            Some(Step::Update(profile)) => {
                let updated = self.client.update(kind, namespace, profile).await;
                updated.map(drop)
            }
            Some(Step::UpdateStatus(profile)) => {
                let updated = self.client.update_status(kind, namespace, profile).await;
                updated.map(drop)
            }
            Some(Step::Delete) => {
                let same = Preconditions {
                    uid,
                    ..Preconditions::default()
                };
                self.client.delete(kind, namespace, name, &same).await
            }
        }
    }
}

fn is_terminating(object: &Object) -> bool {
    let value = serde_json::from_slice::<Value>(&object.json);
    value.is_ok_and(|value| meta::is_terminating(&value))
}

fn decode<T: serde::de::DeserializeOwned>(object: &Object) -> Result<T, Failure> {
    serde_json::from_slice(&object.json).map_err(|error| Failure::internal(error.to_string()))
}
