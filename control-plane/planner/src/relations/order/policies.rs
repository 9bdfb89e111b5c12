//! The policies and the templates that have a `dependsOn`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use evenkeel_shared::{gates::order::PolicyOrder, key::Key};
use parking_lot::RwLock;

use crate::{
    input::depends_on::order_of,
    memory::TrackedBinding,
    objects::binding::{self, Claim},
};

/// The namespace and the name of a policy. The namespace of a cluster-wide one is empty.
type PolicyId = (String, String);

struct OrderedTemplate {
    order: PolicyOrder,
    /// Whether it can use what it depends on, as a ConfigMap cannot.
    is_user: bool,
}

#[derive(Default)]
pub struct PolicyOrders {
    policies: RwLock<BTreeMap<PolicyId, PolicyOrder>>,
    templates: RwLock<HashMap<Key, OrderedTemplate>>,
}

impl PolicyOrders {
    /// Records the `dependsOn` of a policy, which is empty for a deleted one. Returns whether it has changed.
    pub fn set_policy(&self, namespace: &str, name: &str, depends_on: &[String]) -> bool {
        let id = (namespace.to_owned(), name.to_owned());
        let mut policies = self.policies.write();
        let before = policies.remove(&id).unwrap_or_default();
        if !depends_on.is_empty() {
            let order = PolicyOrder {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                depends_on: depends_on.to_vec(),
            };
            policies.insert(id, order);
        }
        before.depends_on != depends_on
    }

    /// Records the binding of a template, or that it has none.
    pub fn set_binding(&self, key: &Key, binding: Option<&TrackedBinding>) {
        let mut templates = self.templates.write();
        templates.remove(key);
        if let Some(binding) = binding
            && let Some(order) = order_of(binding)
            && !order.depends_on.is_empty()
        {
            let is_user = !binding::only_serves_pods(&binding.spec);
            templates.insert(key.clone(), OrderedTemplate { order, is_user });
        }
    }

    /// Returns the templates whose `dependsOn` can mean a policy.
    pub fn dependents(&self, namespace: &str, name: &str) -> BTreeSet<Key> {
        self.select(|template| template.order.names(namespace, name))
    }

    /// Returns those of the [dependents](Self::dependents) that can use the policy's objects.
    pub(crate) fn users(&self, namespace: &str, name: &str) -> BTreeSet<Key> {
        self.select(|template| template.is_user && template.order.names(namespace, name))
    }

    /// Returns whether the `dependsOn` of one policy leads to another, directly or through further ones.
    pub(crate) fn leads_to(&self, from: &PolicyOrder, to: &PolicyOrder) -> bool {
        let policies = self.policies.read();
        let mut seen = BTreeSet::new();
        let mut unread = vec![from];
        while let Some(next) = unread.pop() {
            if next.names(&to.namespace, &to.name) {
                return true;
            }
            for (id, other) in policies.iter() {
                if next.names(&other.namespace, &other.name) && seen.insert(id) {
                    unread.push(other);
                }
            }
        }
        false
    }

    fn select(&self, is_wanted: impl Fn(&OrderedTemplate) -> bool) -> BTreeSet<Key> {
        let templates = self.templates.read();
        let wanted = templates.iter().filter(|(_, template)| is_wanted(template));
        wanted.map(|(key, _)| key.clone()).collect()
    }

    /// Returns the place of a claiming policy in the order, if it has one.
    pub(crate) fn place_of(
        &self,
        claim: &Claim,
        binding: Option<&TrackedBinding>,
    ) -> Option<PolicyOrder> {
        let policies = self.policies.read();
        if let Some(own) = policies.get(&(claim.namespace.clone(), claim.name.clone())) {
            return Some(own.clone());
        }
        let is_named = policies
            .values()
            .any(|other| other.names(&claim.namespace, &claim.name));
        // A binding keeps its place once it has one, because dependents may outlive their policy.
        let had_place = binding
            .and_then(|binding| order_of(binding))
            .is_some_and(|had| had.namespace == claim.namespace && had.name == claim.name);
        if !is_named && !had_place {
            return None;
        }
        Some(PolicyOrder {
            namespace: claim.namespace.clone(),
            name: claim.name.clone(),
            depends_on: Vec::new(),
        })
    }
}
