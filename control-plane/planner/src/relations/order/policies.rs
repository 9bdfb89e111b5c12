//! The policies and the templates that have a `dependsOn`.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque, hash_map::Entry};

use evenkeel_shared::{gates::order::PolicyOrder, key::Key};
use parking_lot::RwLock;

use crate::{
    input::depends_on::order_of,
    memory::TrackedBinding,
    objects::binding::{self, Claim},
};

/// The namespace and the name of a policy. The namespace of a cluster-wide one is empty.
pub type PolicyId = (String, String);

/// A policy that another depends on.
pub(super) struct Link {
    pub name: String,
    /// The policy that the name means, if there is one.
    pub policy: Option<PolicyId>,
    /// Whether the dependent names it itself.
    pub is_direct: bool,
}

/// A template whose policy has a `dependsOn`.
#[derive(Clone)]
pub(super) struct Dependent {
    pub key: Key,
    pub is_of_cluster_policy: bool,
    /// Whether it runs pods or is a custom resource, as a ConfigMap or an Ingress is not.
    pub is_workload: bool,
}

#[derive(Default)]
struct Templates {
    order_of: HashMap<Key, PolicyOrder>,
    /// By each name in their `dependsOn`.
    by_name: HashMap<String, BTreeMap<Key, Dependent>>,
}

#[derive(Default)]
pub struct PolicyOrders {
    existing: RwLock<BTreeSet<PolicyId>>,
    /// The policies that have a `dependsOn`.
    policies: RwLock<BTreeMap<PolicyId, PolicyOrder>>,
    templates: RwLock<Templates>,
}

fn leads_to(
    policies: &BTreeMap<PolicyId, PolicyOrder>,
    from: &PolicyOrder,
    to: &PolicyOrder,
) -> bool {
    let mut seen = BTreeSet::new();
    let mut unread = vec![from];
    while let Some(next) = unread.pop() {
        if next.names(&to.namespace, &to.name) {
            return true;
        }
        for (id, other) in policies {
            if next.names(&other.namespace, &other.name) && seen.insert(id) {
                unread.push(other);
            }
        }
    }
    false
}

impl PolicyOrders {
    /// Records the `dependsOn` of a policy, or with `None` its deletion. Returns whether its `dependsOn` has changed.
    pub fn set_policy(&self, id: &PolicyId, depends_on: Option<&[String]>) -> bool {
        if depends_on.is_some() {
            self.existing.write().insert(id.clone());
        } else {
            self.existing.write().remove(id);
        }
        let depends_on = depends_on.unwrap_or_default();
        let mut policies = self.policies.write();
        let before = policies.remove(id).unwrap_or_default();
        if !depends_on.is_empty() {
            let (namespace, name) = id.clone();
            policies.insert(
                id.clone(),
                PolicyOrder {
                    namespace,
                    name,
                    depends_on: depends_on.to_vec(),
                },
            );
        }
        before.depends_on != depends_on
    }

    /// Records the binding of a template, or that it has none.
    pub fn set_binding(&self, key: &Key, binding: Option<&TrackedBinding>) {
        let Templates {
            order_of: orders,
            by_name,
        } = &mut *self.templates.write();
        for name in orders
            .remove(key)
            .into_iter()
            .flat_map(|before| before.depends_on)
        {
            if let Entry::Occupied(mut dependents) = by_name.entry(name) {
                dependents.get_mut().remove(key);
                if dependents.get().is_empty() {
                    dependents.remove();
                }
            }
        }
        if let Some(binding) = binding
            && let Some(order) = order_of(binding)
            && !order.depends_on.is_empty()
        {
            let dependent = Dependent {
                key: key.clone(),
                is_of_cluster_policy: order.namespace.is_empty(),
                is_workload: !binding::only_serves_pods(&binding.spec),
            };
            for name in &order.depends_on {
                by_name
                    .entry(name.clone())
                    .or_default()
                    .insert(key.clone(), dependent.clone());
            }
            orders.insert(key.clone(), order);
        }
    }

    /// Returns whether the `dependsOn` of any policy can mean this one.
    pub fn is_named(&self, (namespace, name): &PolicyId) -> bool {
        self.policies
            .read()
            .values()
            .any(|other| other.names(namespace, name))
    }

    /// Returns the templates whose `dependsOn` can mean a policy.
    pub(super) fn dependents(&self, namespace: &str, name: &str) -> Vec<Dependent> {
        let templates = self.templates.read();
        let named = templates
            .by_name
            .get(name)
            .into_iter()
            .flat_map(BTreeMap::values);
        named
            .filter(|dependent| templates.order_of[&dependent.key].names(namespace, name))
            .cloned()
            .collect()
    }

    /// Returns the keys of the [dependents](Self::dependents) of a policy.
    pub fn dependent_keys(&self, (namespace, name): &PolicyId) -> Vec<Key> {
        self.dependents(namespace, name)
            .into_iter()
            .map(|dependent| dependent.key)
            .collect()
    }

    /// Returns the policies that one depends on, the nearest first.
    pub(super) fn chain(&self, order: &PolicyOrder) -> Vec<Link> {
        let existing = self.existing.read();
        let policies = self.policies.read();
        let mut chain: Vec<Link> = Vec::new();
        let mut unread = VecDeque::from([(order, true)]);
        while let Some((next, is_direct)) = unread.pop_front() {
            for name in &next.depends_on {
                let meanings = [next.namespace.as_str(), ""]
                    .map(|namespace| (namespace.to_owned(), name.clone()));
                let policy = meanings.into_iter().find(|id| existing.contains(id));
                if chain
                    .iter()
                    .all(|link| link.policy != policy || link.name != *name)
                {
                    unread.extend(
                        policy
                            .as_ref()
                            .and_then(|id| policies.get(id))
                            .map(|further| (further, false)),
                    );
                    chain.push(Link {
                        name: name.clone(),
                        policy,
                        is_direct,
                    });
                }
            }
        }
        chain
    }

    /// Returns whether the `dependsOn` of one policy leads to another, directly or through further ones.
    pub(crate) fn leads_to(&self, from: &PolicyOrder, to: &PolicyOrder) -> bool {
        leads_to(&self.policies.read(), from, to)
    }

    /// Returns one of some policies that would depend on itself, if they were all written.
    pub fn in_cycle<'a>(&self, written: &'a [PolicyOrder]) -> Option<&'a PolicyOrder> {
        let mut policies = self.policies.read().clone();
        policies.extend(
            written
                .iter()
                .map(|order| ((order.namespace.clone(), order.name.clone()), order.clone())),
        );
        written
            .iter()
            .find(|order| leads_to(&policies, order, order))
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
