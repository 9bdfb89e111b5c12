//! Keeps the RBAC index in sync with the roles and bindings in the store.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_runtime::Informer;
use evenkeel_store::{EventKind, Object, Resource, Store};
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use super::{
    Policy, Rbac,
    index::{Binding, GROUP, Role},
};

/// Changes within this time of the first one are batched into one rebuild of the index.
const DEBOUNCE: Duration = Duration::from_millis(5);

/// The informer and the decoded objects of one of the four RBAC kinds.
struct KindCache<T> {
    informer: Informer,
    objects: BTreeMap<Arc<str>, T>,
}

impl<T: DeserializeOwned> KindCache<T> {
    fn open(store: &Store, plural: &str) -> Self {
        let mut cache = Self {
            informer: Informer::new(store, Resource::new(GROUP, plural)),
            objects: BTreeMap::new(),
        };
        for event in cache.informer.take_initial_events() {
            cache.put(&event.object);
        }
        cache
    }

    fn put(&mut self, object: &Object) {
        match serde_json::from_slice(&object.json) {
            Ok(parsed) => {
                self.objects.insert(Arc::clone(&object.key.path), parsed);
            }
            Err(error) => {
                // An object that cannot be decoded grants no permissions.
                tracing::warn!(key = ?object.key, %error, "failed to decode RBAC object");
                self.objects.remove(&object.key.path);
            }
        }
    }

    /// Waits for the next watch event and applies it. Returns `false` if the store is closed.
    async fn apply_next_event(&mut self) -> bool {
        let Some(event) = self.informer.next_event().await else {
            return false;
        };
        if event.kind == EventKind::Deleted {
            self.objects.remove(&event.object.key.path);
        } else {
            self.put(&event.object);
        }
        true
    }
}

struct RbacCaches {
    roles: KindCache<Role>,
    cluster_roles: KindCache<Role>,
    role_bindings: KindCache<Binding>,
    cluster_role_bindings: KindCache<Binding>,
}

impl RbacCaches {
    fn open(store: &Store) -> Self {
        Self {
            roles: KindCache::open(store, "roles"),
            cluster_roles: KindCache::open(store, "clusterroles"),
            role_bindings: KindCache::open(store, "rolebindings"),
            cluster_role_bindings: KindCache::open(store, "clusterrolebindings"),
        }
    }

    fn policy(&self) -> Policy {
        Policy {
            roles: self.roles.objects.values().cloned().collect(),
            cluster_roles: self.cluster_roles.objects.values().cloned().collect(),
            role_bindings: self.role_bindings.objects.values().cloned().collect(),
            cluster_role_bindings: self
                .cluster_role_bindings
                .objects
                .values()
                .cloned()
                .collect(),
        }
    }

    async fn apply_next_event(&mut self) -> bool {
        tokio::select! {
            open = self.roles.apply_next_event() => open,
            open = self.cluster_roles.apply_next_event() => open,
            open = self.role_bindings.apply_next_event() => open,
            open = self.cluster_role_bindings.apply_next_event() => open,
        }
    }
}

impl Rbac {
    /// Creates an authorizer from the store's RBAC objects. The caller spawns the returned future, which syncs it until `stop`.
    pub fn of_store(
        store: &Store,
        stop: CancellationToken,
    ) -> (Arc<Self>, impl Future<Output = ()> + Send + 'static) {
        let mut caches = RbacCaches::open(store);
        let rbac = Arc::new(Self::new(&caches.policy()));
        let synced = Arc::clone(&rbac);
        let sync = async move {
            loop {
                let open = tokio::select! {
                    () = stop.cancelled() => return,
                    open = caches.apply_next_event() => open,
                };
                if !open {
                    return;
                }
                let debounce = tokio::time::sleep(DEBOUNCE);
                tokio::pin!(debounce);
                loop {
                    tokio::select! {
                        () = &mut debounce => break,
                        open = caches.apply_next_event() => if !open { return },
                    }
                }
                synced.set(&caches.policy());
            }
        };
        (rbac, sync)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_store::{
        Attributes as Selectable, Body, Change, Key, Precondition, StoreOptions, Write,
    };
    use serde_json::{Value, json};

    use super::*;
    use crate::auth::{Attributes, Authorizer as _, Decision, UserInfo};

    fn put(plural: &str, namespace: Option<&str>, mut object: Value) -> Write {
        let name = object["metadata"]["name"].as_str().unwrap().to_owned();
        if let Some(namespace) = namespace {
            object["metadata"]["namespace"] = namespace.into();
        }
        let json = object.to_string().into_bytes();
        let version_at =
            object.to_string().find("\"metadata\":{").unwrap() + "\"metadata\":{".len();
        Write {
            key: Key::new(Resource::new(GROUP, plural), namespace, &name),
            precondition: Precondition::Absent,
            change: Change::Put(Body {
                json,
                version_at,
                attributes: Selectable::default(),
            }),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn decisions_track_changes_in_the_store() {
        let store = Store::in_memory(StoreOptions::without_attributes());
        store
            .commit(vec![put(
                "roles",
                Some("ns"),
                json!({"metadata": {"name": "r"}, "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]}),
            )])
            .await
            .unwrap();
        let stop = CancellationToken::new();
        let (rbac, sync) = Rbac::of_store(&store, stop.clone());
        let task = tokio::spawn(sync);
        let request = Attributes {
            verb: "get".into(),
            resource: "pods".into(),
            namespace: "ns".into(),
            ..Attributes::default()
        };
        let alice = UserInfo {
            name: "alice".into(),
            ..UserInfo::default()
        };
        let wait_for_decision = async |expected: Decision| {
            tokio::time::timeout(Duration::from_secs(5), async {
                while rbac.authorize(&alice, &request) != expected {
                    tokio::time::sleep(DEBOUNCE).await;
                }
            })
            .await
            .unwrap();
        };
        wait_for_decision(Decision::NoOpinion).await;
        let binding = put(
            "rolebindings",
            Some("ns"),
            json!({"metadata": {"name": "b"}, "subjects": [{"kind": "User", "name": "alice"}],
                "roleRef": {"kind": "Role", "name": "r"}}),
        );
        let key = binding.key.clone();
        let written = store.commit(vec![binding]).await.unwrap();
        wait_for_decision(Decision::Allow).await;
        store
            .commit(vec![Write {
                key,
                precondition: Precondition::At(written[0].revision),
                change: Change::Delete,
            }])
            .await
            .unwrap();
        wait_for_decision(Decision::NoOpinion).await;
        stop.cancel();
        task.await.unwrap();
    }
}
