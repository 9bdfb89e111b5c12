//! Caches the decoded policies of a namespaced kind and its cluster-wide counterpart. Each is decoded once per change.

use evenkeel_planner::relations::Source as _;
use std::{collections::BTreeMap, sync::Arc};

use evenkeel_planner::objects::{
    binding::Claim,
    policies::{self},
};
use evenkeel_render::{overrides::Policy as OverridePolicy, template::TemplateInfo};
use evenkeel_store::{Event, EventKind, Object, Resource};
use parking_lot::RwLock;

use super::Inputs;

/// A decoded policy that the cache can hold.
pub(crate) trait CachedPolicy: Sized + PartialEq {
    /// Returns the store's resources for the namespaced kind and the cluster-wide kind.
    fn resources() -> [Resource; 2];

    /// Decodes a policy. One that cannot be decoded is cached as such, so that it does not count as deleted.
    fn from_object(object: &Object) -> Self;
}

impl CachedPolicy for policies::Policy {
    fn resources() -> [Resource; 2] {
        ["propagationpolicies", "clusterpropagationpolicies"]
            .map(|plural| Resource::new("policy.karmada.io", plural))
    }

    fn from_object(object: &Object) -> Self {
        let key = &object.key;
        Self::decode(&object.json, object.revision.0).unwrap_or_else(|error| {
            tracing::error!(policy = ?key, %error, "failed to decode a propagation policy; its templates keep their placement");
            Self::unreadable(key.namespace().unwrap_or_default(), key.name())
        })
    }
}

impl CachedPolicy for OverridePolicy {
    fn resources() -> [Resource; 2] {
        ["overridepolicies", "clusteroverridepolicies"]
            .map(|plural| Resource::new("policy.karmada.io", plural))
    }

    fn from_object(object: &Object) -> Self {
        let key = &object.key;
        let policy = Self::decode(
            key.namespace().unwrap_or_default(),
            key.name(),
            &object.json,
        );
        if let Some(error) = &policy.decode_error {
            tracing::error!(policy = ?key, %error, "failed to decode an override policy; the Works that it may select are not updated");
        }
        policy
    }
}

impl Inputs {
    pub(crate) fn is_credential(&self, template: &TemplateInfo) -> bool {
        template.kind == "Secret"
            && template.api_version == "v1"
            && self
                .credentials
                .has(&self.store, &template.namespace, &template.name)
    }

    /// Calls [`policies::best_match`] with the policies for the template.
    pub(crate) fn best_match(&self, template: &TemplateInfo) -> Option<Claim> {
        policies::best_match(&self.policies_for(template), template)
    }
}

impl PolicyCache<OverridePolicy> {
    /// Returns a policy's `dependentOverrides` that do not exist. They are looked up in the policy's own scope.
    pub(crate) fn missing(&self, claim: &Claim) -> Vec<String> {
        let by_namespace = self.by_namespace.read();
        let exists = |name: &String| {
            by_namespace
                .get(&claim.namespace)
                .is_some_and(|own| own.contains_key(name))
        };
        claim
            .spec
            .dependent_overrides
            .iter()
            .filter(|name| !exists(name))
            .cloned()
            .collect()
    }
}

/// Policies by namespace and name. The empty namespace holds the cluster-wide policies.
type ByNamespace<T> = BTreeMap<String, BTreeMap<String, Arc<T>>>;

/// All policies of one type.
pub(crate) struct PolicyCache<T> {
    by_namespace: RwLock<ByNamespace<T>>,
}

impl<T> Default for PolicyCache<T> {
    fn default() -> Self {
        Self {
            by_namespace: RwLock::default(),
        }
    }
}

impl<T> Clone for PolicyCache<T> {
    fn clone(&self) -> Self {
        Self {
            by_namespace: RwLock::new(self.by_namespace.read().clone()),
        }
    }
}

impl<T: CachedPolicy> PolicyCache<T> {
    /// Adds or replaces a policy, and returns the one that it replaces.
    pub(crate) fn insert(&self, namespace: &str, name: &str, policy: Arc<T>) -> Option<Arc<T>> {
        self.by_namespace
            .write()
            .entry(namespace.to_owned())
            .or_default()
            .insert(name.to_owned(), policy)
    }

    /// Returns the policies of a namespace and the cluster-wide policies. The empty namespace yields only the latter.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Vec<Arc<T>> {
        let by_namespace = self.by_namespace.read();
        let own = if namespace.is_empty() {
            None
        } else {
            by_namespace.get(namespace)
        };
        own.into_iter()
            .chain(by_namespace.get(""))
            .flat_map(BTreeMap::values)
            .cloned()
            .collect()
    }

    /// Returns the policies that satisfy the predicate.
    pub(crate) fn matching(&self, predicate: impl Fn(&T) -> bool) -> Vec<Arc<T>> {
        let by_namespace = self.by_namespace.read();
        let all = by_namespace.values().flat_map(BTreeMap::values);
        all.filter(|policy| predicate(policy)).cloned().collect()
    }

    /// Returns whether any policy satisfies the predicate.
    pub(crate) fn any(&self, predicate: impl Fn(&T) -> bool) -> bool {
        let by_namespace = self.by_namespace.read();
        let mut all = by_namespace.values().flat_map(BTreeMap::values);
        all.any(|policy| predicate(policy))
    }

    /// Applies an event. If the policy differs, calls `changed` with its namespace (empty if it is cluster-wide) and with its
    /// old and its new state.
    pub(crate) fn apply(&self, event: &Event, changed: impl Fn(&str, Option<&T>, Option<&T>)) {
        let key = &event.object.key;
        if event.kind == EventKind::Deleted {
            let namespace = key.namespace().unwrap_or_default();
            changed(
                namespace,
                self.remove(namespace, key.name()).as_deref(),
                None,
            );
        } else {
            self.put(&event.object, &changed);
        }
    }

    fn put(&self, object: &Object, changed: &impl Fn(&str, Option<&T>, Option<&T>)) {
        let key = &object.key;
        let namespace = key.namespace().unwrap_or_default();
        let policy = Arc::new(T::from_object(object));
        let before = self.insert(namespace, key.name(), Arc::clone(&policy));
        if before.as_ref() != Some(&policy) {
            changed(namespace, before.as_deref(), Some(&policy));
        }
    }

    fn remove(&self, namespace: &str, name: &str) -> Option<Arc<T>> {
        let mut policies = self.by_namespace.write();
        let of_namespace = policies.get_mut(namespace)?;
        let policy = of_namespace.remove(name);
        if of_namespace.is_empty() {
            policies.remove(namespace);
        }
        policy
    }
}
