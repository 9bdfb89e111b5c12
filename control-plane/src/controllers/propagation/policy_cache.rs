//! Policies in memory, parsed once per change: those of one namespaced kind and of its cluster-wide twin.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use evenkeel_propagation::{
    binding::Claim,
    overrides,
    policies::{self, Claimed},
    template::Facts,
};
use evenkeel_shared::binding::ResourceBinding;
use evenkeel_store::{EventKind, Object, Resource, Scope, Store};
use parking_lot::RwLock;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

/// A kind of policy, reduced to what is looked at.
pub trait Known: Sized + PartialEq {
    /// The stores' names for the namespaced kind and the cluster-wide one.
    fn resources() -> [Resource; 2];

    /// One that cannot be read is known too, as just that: it is not as if it was gone.
    fn of(object: &Object) -> Self;
}

impl Known for policies::Policy {
    fn resources() -> [Resource; 2] {
        ["propagationpolicies", "clusterpropagationpolicies"]
            .map(|plural| Resource::new("policy.karmada.io", plural))
    }

    fn of(object: &Object) -> Self {
        let key = &object.key;
        Self::decode(&object.json, object.revision.0).unwrap_or_else(|error| {
            tracing::error!(policy = ?key, %error, "failed to decode a propagation policy; its templates keep their placement");
            Self::unreadable(key.namespace().unwrap_or_default(), key.name())
        })
    }
}

impl Known for overrides::Policy {
    fn resources() -> [Resource; 2] {
        ["overridepolicies", "clusteroverridepolicies"]
            .map(|plural| Resource::new("policy.karmada.io", plural))
    }

    fn of(object: &Object) -> Self {
        let key = &object.key;
        let policy = Self::decode(
            key.namespace().unwrap_or_default(),
            key.name(),
            &object.json,
        );
        if let Some(error) = &policy.unread {
            tracing::error!(policy = ?key, %error, "failed to decode an override policy; the Works that it may select are not updated");
        }
        policy
    }
}

impl Follower<policies::Policy> {
    /// Calls [`policies::best_match`] with the policies of the template's namespace.
    pub fn best_match(&self, template: &Facts) -> Option<Claim> {
        policies::best_match(&self.in_namespace(&template.namespace), template)
    }

    /// Calls [`policies::activated`] with the policies of the template's namespace.
    pub fn activated(
        &self,
        object: Option<&Value>,
        template: &Facts,
        binding: Option<&ResourceBinding>,
    ) -> Result<Claimed, String> {
        let policies = self.in_namespace(&template.namespace);
        policies::activated(&policies, object, template, binding)
    }
}

/// Policies of one namespace, by name; the empty namespace holds the cluster-wide ones.
type ByNamespace<T> = BTreeMap<String, BTreeMap<String, Arc<T>>>;

/// All policies of a kind.
pub struct Follower<T> {
    known: RwLock<ByNamespace<T>>,
    namespaced: AtomicBool,
    wide: AtomicBool,
}

impl<T> Default for Follower<T> {
    fn default() -> Self {
        Self {
            known: RwLock::default(),
            namespaced: AtomicBool::default(),
            wide: AtomicBool::default(),
        }
    }
}

impl<T: Known> Follower<T> {
    /// Whether both kinds have been read.
    pub fn is_synced(&self) -> bool {
        self.namespaced.load(Ordering::Acquire) && self.wide.load(Ordering::Acquire)
    }

    /// Those that may concern something in a namespace: its own, and the cluster-wide ones. Empty: only these.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<T>> {
        let known = self.known.read();
        let own = known.get(namespace).filter(|_| !namespace.is_empty());
        own.into_iter()
            .chain(known.get(""))
            .flat_map(BTreeMap::values)
            .cloned()
            .collect()
    }

    /// Whether one of all is so.
    pub fn any(&self, is_so: impl Fn(&T) -> bool) -> bool {
        let known = self.known.read();
        let mut all = known.values().flat_map(BTreeMap::values);
        all.any(|policy| is_so(policy))
    }

    /// Follows the store until `stop`; every change is told with the namespace (empty: cluster-wide) and the policy before and
    /// after it.
    pub async fn run(
        &self,
        store: Store,
        stop: CancellationToken,
        changed: impl Fn(&str, Option<&T>, Option<&T>),
    ) {
        let [namespaced, wide] = T::resources();
        tokio::join!(
            self.follow(&store, namespaced, false, &stop, &changed),
            self.follow(&store, wide, true, &stop, &changed),
        );
    }

    async fn follow(
        &self,
        store: &Store,
        resource: Resource,
        is_wide: bool,
        stop: &CancellationToken,
        changed: &impl Fn(&str, Option<&T>, Option<&T>),
    ) {
        let synced = if is_wide {
            &self.wide
        } else {
            &self.namespaced
        };
        loop {
            let (listing, mut watch) = store.list_and_watch(&Scope::all(resource.clone()));
            for (namespace, name) in self.gone(is_wide, &listing.objects) {
                let before = self.remove(&namespace, &name);
                changed(&namespace, before.as_deref(), None);
            }
            for object in &listing.objects {
                self.put(object, changed);
            }
            synced.store(true, Ordering::Release);
            loop {
                let event = tokio::select! {
                    () = stop.cancelled() => return,
                    event = watch.next() => event,
                };
                match event {
                    None => return,
                    Some(Err(_)) => break,
                    Some(Ok(event)) if event.kind == EventKind::Deleted => {
                        let key = &event.object.key;
                        let namespace = key.namespace().unwrap_or_default();
                        let before = self.remove(namespace, key.name());
                        changed(namespace, before.as_deref(), None);
                    }
                    Some(Ok(event)) => self.put(&event.object, changed),
                }
            }
        }
    }

    /// The policies of a kind that are held here and are not among `present`.
    fn gone(&self, is_wide: bool, present: &[Arc<Object>]) -> Vec<(String, String)> {
        let present: HashSet<_> = present
            .iter()
            .map(|object| {
                (
                    object.key.namespace().unwrap_or_default(),
                    object.key.name(),
                )
            })
            .collect();
        self.known
            .read()
            .iter()
            .filter(|(namespace, _)| namespace.is_empty() == is_wide)
            .flat_map(|(namespace, policies)| policies.keys().map(move |name| (namespace, name)))
            .filter(|(namespace, name)| !present.contains(&(namespace.as_str(), name.as_str())))
            .map(|(namespace, name)| (namespace.clone(), name.clone()))
            .collect()
    }

    fn put(&self, object: &Object, changed: &impl Fn(&str, Option<&T>, Option<&T>)) {
        let key = &object.key;
        let namespace = key.namespace().unwrap_or_default();
        let policy = Arc::new(T::of(object));
        let before = self
            .known
            .write()
            .entry(namespace.to_owned())
            .or_default()
            .insert(key.name().to_owned(), Arc::clone(&policy));
        if before.as_ref() != Some(&policy) {
            changed(namespace, before.as_deref(), Some(&policy));
        }
    }

    fn remove(&self, namespace: &str, name: &str) -> Option<Arc<T>> {
        let mut policies = self.known.write();
        let of_namespace = policies.get_mut(namespace)?;
        let policy = of_namespace.remove(name);
        if of_namespace.is_empty() {
            policies.remove(namespace);
        }
        policy
    }
}
