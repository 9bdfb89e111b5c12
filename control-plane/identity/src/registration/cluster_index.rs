//! The index that admission and registration use: Clusters by ID, and the approved requests that claim each cluster name.

use std::{collections::HashMap, sync::Arc};

use evenkeel_api::auth::bootstrap;
use evenkeel_runtime::Informer;
use evenkeel_store::{EventKind, Key, Object, Resource, Store};
use jiff::Timestamp;
use parking_lot::RwLock;
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use super::{
    ClusterLookup, cluster_record::ClusterRecord, csr::Subject, removals::Removals,
    token_uses::TokenUses,
};

fn clusters() -> Resource {
    Resource::new("cluster.karmada.io", "clusters")
}

/// An index of Clusters, name claims and removals, backed by the store.
pub struct ClusterIndex {
    store: Store,
    removals: Removals,
    state: RwLock<State>,
}

#[derive(Default)]
struct State {
    /// The ID of each Cluster, by name. It is empty if the Cluster has none.
    ids: HashMap<Arc<str>, Box<str>>,
    /// The name of each Cluster, by ID.
    names: HashMap<Box<str>, Arc<str>>,
    /// The approved agent requests, by cluster name.
    claims: HashMap<String, Vec<Claim>>,
}

struct Claim {
    request: String,
    public_key: Vec<u8>,
    created: Timestamp,
}

#[derive(Deserialize)]
struct WithId {
    #[serde(default)]
    spec: Id,
}

#[derive(Default, Deserialize)]
struct Id {
    #[serde(default)]
    id: Box<str>,
}

impl State {
    fn put(&mut self, cluster: &Object) {
        // IDs are immutable, so the frequent status writes need not be parsed.
        if self
            .ids
            .get(cluster.key.name())
            .is_some_and(|id| !id.is_empty())
        {
            return;
        }
        let Some(id) = id_of(cluster) else {
            return;
        };
        let name: Arc<str> = cluster.key.name().into();
        if !id.is_empty() {
            self.names.insert(id.clone(), Arc::clone(&name));
        }
        self.ids.insert(name, id);
    }

    fn remove(&mut self, name: &str) {
        if let Some(id) = self.ids.remove(name)
            && self.names.get(&id).is_some_and(|holder| &**holder == name)
        {
            self.names.remove(&id);
        }
    }
}

fn id_of(cluster: &Object) -> Option<Box<str>> {
    let read: WithId = serde_json::from_slice(&cluster.json).ok()?;
    Some(read.spec.id)
}

impl ClusterIndex {
    /// Loads the index from the store. The caller must spawn the returned future, which keeps it in sync until `stop`.
    pub fn of_store(
        store: &Store,
        stop: CancellationToken,
    ) -> (Arc<Self>, impl Future<Output = ()> + Send + 'static) {
        let mut informer = Informer::new(store, clusters());
        let mut state = State::default();
        for event in informer.take_initial_events() {
            state.put(&event.object);
        }
        let view = Arc::new(Self {
            store: store.clone(),
            removals: Removals::new(store.clone()),
            state: RwLock::new(state),
        });
        let index = Arc::clone(&view);
        let sync = informer.run(move |event| match event.kind {
            EventKind::Deleted => index.state.write().remove(event.object.key.name()),
            _ => index.state.write().put(&event.object),
        });
        let sync_task = async move {
            stop.run_until_cancelled(sync).await;
        };
        (view, sync_task)
    }

    /// Returns the names of all Clusters with this `spec.id`. An administrator may have written it into several.
    pub fn all_with_id(&self, id: &str) -> Vec<Arc<str>> {
        let state = self.state.read();
        let holders = state.ids.iter().filter(|(_, other)| ***other == *id);
        holders.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Returns the record of removed clusters.
    pub fn removals(&self) -> &Removals {
        &self.removals
    }

    /// Records an approved request. Its key owns the cluster's name until the request is deleted or the cluster is removed.
    pub(crate) fn claim(
        &self,
        cluster: &str,
        request: &str,
        subject: &Subject,
        created: Timestamp,
    ) {
        let mut state = self.state.write();
        let claims = state.claims.entry(cluster.to_owned()).or_default();
        if claims.iter().all(|claim| claim.request != request) {
            claims.push(Claim {
                request: request.to_owned(),
                public_key: subject.public_key.clone(),
                created,
            });
        }
    }

    /// Returns whether the store has a request for a cluster's certificate, as it does for an hour after a join.
    pub fn has_joined(&self, cluster: &str) -> bool {
        let user = evenkeel_shared::identity::agent_user(cluster);
        let is_own = |object: &Object| {
            object.key.name().contains(cluster)
                && serde_json::from_slice::<super::CertificateRequest>(&object.json).is_ok_and(
                    |request| {
                        request.spec.username != user
                            && request
                                .subject()
                                .is_ok_and(|subject| subject.common_name == user)
                    },
                )
        };
        // Only the leader has the claims.
        let requests = evenkeel_store::Scope::all(Resource::new(
            "certificates.k8s.io",
            "certificatesigningrequests",
        ));
        self.state.read().claims.contains_key(cluster)
            || (self
                .store
                .list(&requests, &evenkeel_store::ListQuery::default(), &is_own))
            .is_ok_and(|found| !found.objects.is_empty())
    }

    /// Releases the claim of a deleted request.
    pub(crate) fn release(&self, request: &str) {
        self.state.write().claims.retain(|_, claims| {
            claims.retain(|claim| claim.request != request);
            !claims.is_empty()
        });
    }

    fn token_uses(&self, token: &str) -> Option<TokenUses> {
        let name = format!("{}{token}", bootstrap::SECRET_PREFIX);
        let key = Key::new(
            Resource::new("", "secrets"),
            Some(bootstrap::NAMESPACE),
            &name,
        );
        TokenUses::of(&serde_json::from_slice(&self.store.get(&key)?.json).ok()?)
    }

    /// Returns the user who created a CertificateSigningRequest.
    pub(crate) fn requester(store: &Store, name: &str) -> Option<String> {
        let key = Key::new(
            Resource::new("certificates.k8s.io", "certificatesigningrequests"),
            None,
            name,
        );
        let object = store.get(&key)?;
        let request: super::CertificateRequest = serde_json::from_slice(&object.json).ok()?;
        Some(request.spec.username)
    }
}

impl ClusterLookup for ClusterIndex {
    fn has_cluster(&self, name: &str) -> bool {
        self.store.get(&Key::new(clusters(), None, name)).is_some()
    }

    fn cluster_with_id(&self, id: &str) -> Option<String> {
        let name = self.state.read().names.get(id).cloned()?;
        // The index may lag, so confirm the result against the store.
        let cluster = self.store.get(&Key::new(clusters(), None, &name))?;
        (id_of(&cluster)?.as_ref() == id).then(|| name.to_string())
    }

    fn other_claim(&self, cluster: &str, subject: &Subject) -> Option<String> {
        let removal = self.removals.of(cluster);
        self.state
            .read()
            .claims
            .get(cluster)?
            .iter()
            .filter(|claim| removal.is_none_or(|removal| claim.created >= removal.done))
            .find(|claim| claim.public_key != subject.public_key)
            .map(|claim| claim.request.clone())
    }

    fn was_removed_since(&self, cluster: &str, token: &str) -> bool {
        let Some(removal) = self.removals.of(cluster) else {
            return false;
        };
        // A token whose Secret was just deleted has an unknown age, so it is treated as older than the removal.
        self.token_uses(token)
            .is_none_or(|token| token.created <= removal.asked)
    }

    fn is_terminating(&self, cluster: &str) -> bool {
        ClusterRecord::read(&self.store, cluster).is_some_and(|record| record.is_terminating)
    }

    fn has_own_claim(&self, cluster: &str, subject: &Subject) -> bool {
        let (state, removal) = (self.state.read(), self.removals.of(cluster));
        let mut claims = state.claims.get(cluster).into_iter().flatten();
        claims.any(|claim| {
            claim.public_key == subject.public_key
                && removal.is_none_or(|removal| claim.created >= removal.done)
        })
    }

    fn check_token_use(&self, token: &str, cluster: &str, subject: &Subject) -> Result<(), String> {
        let uses = self
            .token_uses(token)
            .ok_or("the token's Secret is deleted or malformed: create a new token")?;
        let record = ClusterRecord::read(&self.store, cluster);
        uses.check(
            cluster,
            &subject.key_digest(),
            record.as_ref(),
            evenkeel_control_plane_common::clock::now(),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use evenkeel_store::{Attributes, Body, Change, Precondition, StoreOptions, Write};
    use serde_json::{Value, json};

    use super::*;
    use crate::registration::{
        CertificateRequest,
        fixture::{agent_request, with_requester},
    };

    fn cluster(name: &str, id: &str) -> Write {
        let object = json!({"metadata": {"name": name}, "spec": {"id": id}});
        creation(Key::new(clusters(), None, name), &object)
    }

    fn creation(key: Key, object: &Value) -> Write {
        let json = object.to_string();
        Write {
            key,
            precondition: Precondition::Absent,
            change: Change::Put(Body {
                version_at: json.find("\"metadata\":{").unwrap() + 12,
                json: json.into_bytes(),
                attributes: Attributes::default(),
            }),
        }
    }

    /// A token that is created while its cluster is terminating must be able to register that cluster again.
    #[tokio::test]
    async fn a_token_created_during_termination_is_valid() {
        let store = Store::in_memory(StoreOptions::without_attributes());
        let (view, _) = ClusterIndex::of_store(&store, CancellationToken::new());
        let at = |second| Timestamp::from_second(second).unwrap();
        let removed = view.removals().record(None, "north", at(100), at(110));
        removed.await.unwrap();
        for (token, created, is_revoked) in [("a", 100, true), ("b", 105, false), ("c", 120, false)]
        {
            let name = format!("{}{token}", bootstrap::SECRET_PREFIX);
            let secrets = Resource::new("", "secrets");
            let key = Key::new(secrets, Some(bootstrap::NAMESPACE), &name);
            let secret = json!({"metadata": {"creationTimestamp": at(created).to_string()}});
            store.commit(vec![creation(key, &secret)]).await.unwrap();
            assert_eq!(
                view.was_removed_since("north", token),
                is_revoked,
                "{token}"
            );
            assert!(!view.was_removed_since("south", token), "{token}");
        }
        assert!(view.was_removed_since("north", "gone"));
    }

    #[tokio::test(start_paused = true)]
    async fn the_index_tracks_clusters_and_claims() {
        let store = Store::in_memory(StoreOptions::without_attributes());
        store.commit(vec![cluster("north", "id-n")]).await.unwrap();
        let stop = CancellationToken::new();
        let (view, sync_task) = ClusterIndex::of_store(&store, stop.clone());
        let task = tokio::spawn(sync_task);
        assert!(view.has_cluster("north") && !view.has_cluster("south"));
        assert_eq!(view.cluster_with_id("id-n").as_deref(), Some("north"));
        let becomes = async |id: &str, expected: Option<&str>| {
            tokio::time::timeout(Duration::from_secs(5), async {
                while view.cluster_with_id(id).as_deref() != expected {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            })
            .await
            .unwrap();
        };
        let written = store.commit(vec![cluster("south", "id-s")]).await.unwrap();
        becomes("id-s", Some("south")).await;
        store
            .commit(vec![Write {
                key: written[0].key.clone(),
                precondition: Precondition::At(written[0].revision),
                change: Change::Delete,
            }])
            .await
            .unwrap();
        becomes("id-s", None).await;

        let subject = |request| {
            CertificateRequest::read(&with_requester(request, "u", &[], None))
                .unwrap()
                .subject()
                .unwrap()
        };
        let (mine, theirs) = (
            subject(agent_request("west")),
            subject(agent_request("west")),
        );
        let at = |second| Timestamp::from_second(second).unwrap();
        view.claim("west", "west-1", &mine, at(100));
        assert_eq!(view.other_claim("west", &mine), None);
        assert_eq!(view.other_claim("west", &theirs).as_deref(), Some("west-1"));
        view.release("west-1");
        assert_eq!(view.other_claim("west", &theirs), None);

        // The name of a removed cluster is unclaimed until an agent joins under it again.
        view.claim("west", "west-2", &mine, at(100));
        let removed = view.removals().record(None, "west", at(109), at(110));
        removed.await.unwrap();
        assert_eq!(view.other_claim("west", &theirs), None);
        view.claim("west", "west-3", &mine, at(120));
        assert_eq!(view.other_claim("west", &theirs).as_deref(), Some("west-3"));
        stop.cancel();
        task.await.unwrap();
    }
}
