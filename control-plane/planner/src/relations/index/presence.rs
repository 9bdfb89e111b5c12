//! Where the workloads of each policy and namespace are, and which objects without pods follow them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use evenkeel_shared::{key::Key, well_known};
use parking_lot::RwLock;

use crate::{
    memory::TrackedBinding,
    objects::{
        add_on::{duplicates_everywhere, is_add_on},
        binding::runs_pods,
    },
    observe::policy::is_leader,
};

/// The templates of one policy in one namespace. An empty part stands for all.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Scope {
    /// The policy's permanent ID.
    policy: Box<str>,
    namespace: Box<str>,
}

/// Precedes the ID of a ClusterPropagationPolicy, which alone has objects in more than one namespace.
const CLUSTER_WIDE: char = '/';

impl Scope {
    /// Returns the scope of a binding's policy and namespace.
    pub fn of(binding: &TrackedBinding) -> Self {
        let label = |key: &str| binding.metadata.labels.as_ref()?.get(key);
        let policy = if let Some(id) = label(well_known::POLICY_ID_LABEL) {
            id.clone()
        } else if let Some(id) = label(well_known::CLUSTER_POLICY_ID_LABEL) {
            format!("{CLUSTER_WIDE}{id}")
        } else {
            String::new()
        };
        Self {
            policy: policy.into(),
            namespace: binding.namespace().into(),
        }
    }

    /// Returns the scope of all policies in a namespace.
    pub(crate) fn of_namespace(namespace: &str) -> Self {
        Self {
            namespace: namespace.into(),
            ..Self::default()
        }
    }

    pub(crate) fn has_policy(&self) -> bool {
        !self.policy.is_empty()
    }

    fn in_all_namespaces(&self) -> Self {
        Self {
            policy: self.policy.clone(),
            ..Self::default()
        }
    }

    /// Returns this scope and those that include it.
    fn enclosing(&self) -> BTreeSet<Self> {
        let mut scopes = BTreeSet::from([
            self.clone(),
            Self::of_namespace(&self.namespace),
            Self::default(),
        ]);
        if self.policy.starts_with(CLUSTER_WIDE) {
            scopes.insert(self.in_all_namespaces());
        }
        scopes
    }
}

/// How the binding of a workload names a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stay {
    Chosen,
    Leaving,
}

/// The summary of one workload.
pub(crate) struct Workload {
    pub binding: Box<str>,
    pub runs_pods: bool,
    pub is_add_on: bool,
    /// Whether it is a job or a Pod, which counts as a job here.
    pub can_finish: bool,
    /// They are sorted by name.
    clusters: Box<[(Arc<str>, Stay)]>,
}

impl Workload {
    pub(crate) fn stay_in(&self, cluster: &str) -> Option<Stay> {
        let found = self
            .clusters
            .binary_search_by(|(name, _)| (**name).cmp(cluster));
        Some(self.clusters[found.ok()?].1)
    }

    fn is_in_any(&self, clusters: &BTreeSet<Arc<str>>) -> bool {
        if clusters.len() < self.clusters.len() {
            return clusters.iter().any(|name| self.stay_in(name).is_some());
        }
        let mut own = self.clusters.iter();
        own.any(|(name, _)| clusters.contains(name))
    }

    /// Returns the clusters that this state of a workload has, and another lacks.
    fn clusters_beyond<'a>(
        &'a self,
        other: Option<&'a Self>,
    ) -> impl Iterator<Item = &'a Arc<str>> {
        let names = self.clusters.iter().map(|(name, _)| name);
        // A workload that turns out to be a job leaves one count for the other.
        let other = other.filter(|other| other.can_finish == self.can_finish);
        names.filter(move |name| other.is_none_or(|other| other.stay_in(name).is_none()))
    }
}

/// The workloads in one cluster. A Job keeps its binding after it has finished, so it stands for no other workload.
#[derive(Default)]
struct Count {
    jobs: u32,
    others: u32,
}

/// The templates of one scope.
#[derive(Default)]
struct Members {
    counts: BTreeMap<Arc<str>, Count>,
    workloads: BTreeMap<Key, Arc<Workload>>,
    followers: BTreeSet<Key>,
}

impl Members {
    /// Replaces a workload. Returns whether it has entered or left a cluster that has no other workloads than Jobs.
    fn replace(&mut self, key: &Key, workload: Option<&Arc<Workload>>) -> bool {
        let before = match workload {
            Some(workload) => self.workloads.insert(key.clone(), Arc::clone(workload)),
            None => self.workloads.remove(key),
        };
        let mut concerns_followers = false;
        if let Some(workload) = workload {
            for entered in workload.clusters_beyond(before.as_deref()) {
                concerns_followers |= self.count(workload, entered, 1);
            }
        }
        if let Some(before) = &before {
            for left in before.clusters_beyond(workload.map(Arc::as_ref)) {
                concerns_followers |= self.count(before, left, -1);
            }
        }
        concerns_followers
    }

    /// Changes the count of a cluster. Returns whether it had only Jobs before, or has afterwards.
    fn count(&mut self, workload: &Workload, cluster: &Arc<str>, change: i32) -> bool {
        let count = self.counts.entry(Arc::clone(cluster)).or_default();
        let had_only_jobs = count.others == 0;
        if workload.can_finish {
            count.jobs = count.jobs.saturating_add_signed(change);
        } else {
            count.others = count.others.saturating_add_signed(change);
        }
        let has_only_jobs = count.others == 0;
        if has_only_jobs && count.jobs == 0 {
            self.counts.remove(cluster);
        }
        had_only_jobs || has_only_jobs
    }
}

#[derive(Default)]
struct Inner {
    scope_of: HashMap<Key, Scope>,
    scopes: HashMap<Scope, Members>,
    /// The workloads whose dispatching is suspended in some cluster.
    suspended: BTreeSet<Key>,
    /// The workloads whose binding is gone, and that may still have Works.
    unbound: BTreeSet<Key>,
    /// The templates for which the loss of a cluster chooses no other.
    without_choice: HashSet<Key>,
    /// The templates whose placement looks at the topology of nodes.
    spread_over_nodes: HashSet<Key>,
}

impl Inner {
    fn all(&self) -> Option<&Members> {
        self.scopes.get(&Scope::default())
    }

    fn summarize(&self, binding: &TrackedBinding) -> Workload {
        // All workloads share the names of their clusters.
        let shared = |name: &str| match self.all().and_then(|all| all.counts.get_key_value(name)) {
            Some((known, _)) => Arc::clone(known),
            None => name.into(),
        };
        let mut clusters = BTreeMap::new();
        for task in &binding.spec.graceful_eviction_tasks {
            clusters.insert(shared(&task.from_cluster), Stay::Leaving);
        }
        for target in &binding.spec.clusters {
            clusters.insert(shared(&target.name), Stay::Chosen);
        }
        Workload {
            binding: binding.name().into(),
            runs_pods: runs_pods(&binding.spec),
            is_add_on: is_add_on(binding),
            can_finish: binding.spec.runs_to_completion || binding.spec.resource.kind == "Pod",
            clusters: clusters.into_iter().collect(),
        }
    }
}

fn is_suspended_somewhere(binding: &TrackedBinding) -> bool {
    binding.spec.suspension.as_ref().is_some_and(|suspension| {
        suspension.dispatching == Some(true) || suspension.dispatching_on_clusters.is_some()
    })
}

/// Returns whether the loss of a cluster can make a binding choose another, or bears on a move or on a job's result.
fn has_choice(binding: &TrackedBinding) -> bool {
    let spec = &binding.spec;
    spec.runs_to_completion
        || !spec.graceful_eviction_tasks.is_empty()
        || !spec.placement.as_ref().is_none_or(duplicates_everywhere)
}

pub fn has_topology_spread(binding: &TrackedBinding) -> bool {
    binding.spec.placement.iter().any(|placement| {
        !placement.topology_spread_constraints.is_empty()
            || placement.inherit_topology_spread_constraints
    })
}

#[derive(Default)]
pub struct Presence(RwLock<Inner>);

impl Presence {
    /// Records a template's binding, or its deletion. Returns the followers whose workloads have entered or left a cluster.
    pub fn set(&self, key: &Key, binding: Option<&TrackedBinding>) -> Vec<Key> {
        let mut inner = self.0.write();
        if binding.is_some() {
            inner.unbound.remove(key);
        } else if inner
            .all()
            .is_some_and(|all| all.workloads.contains_key(key))
        {
            inner.unbound.insert(key.clone());
        }
        if binding
            .is_some_and(|binding| runs_pods(&binding.spec) && is_suspended_somewhere(binding))
        {
            inner.suspended.insert(key.clone());
        } else {
            inner.suspended.remove(key);
        }
        if binding.is_none_or(has_choice) {
            inner.without_choice.remove(key);
        } else {
            inner.without_choice.insert(key.clone());
        }
        if binding.is_some_and(has_topology_spread) {
            inner.spread_over_nodes.insert(key.clone());
        } else {
            inner.spread_over_nodes.remove(key);
        }

        let own_scope = binding.map(Scope::of);
        let former_scope = match &own_scope {
            Some(scope) => inner.scope_of.insert(key.clone(), scope.clone()),
            None => inner.scope_of.remove(key),
        };
        let workload = match binding {
            Some(binding) if is_leader(&binding.spec) => Some(Arc::new(inner.summarize(binding))),
            _ => None,
        };
        let current = own_scope.as_ref().map_or_default(Scope::enclosing);
        let former = former_scope.as_ref().map_or_default(Scope::enclosing);

        let mut affected = Vec::new();
        for scope in current.union(&former) {
            let members = inner.scopes.entry(scope.clone()).or_default();
            members.followers.remove(key);
            let in_scope = if current.contains(scope) {
                workload.as_ref()
            } else {
                None
            };
            if members.replace(key, in_scope) {
                affected.extend(members.followers.iter().cloned());
            }
            if workload.is_none() && own_scope.as_ref() == Some(scope) && scope.has_policy() {
                members.followers.insert(key.clone());
            }
            if members.workloads.is_empty() && members.followers.is_empty() {
                inner.scopes.remove(scope);
            }
        }
        affected
    }

    /// Returns the clusters that have a workload of a scope, as far as `select` selects them.
    pub(crate) fn clusters(&self, scope: &Scope, select: impl Fn(&str) -> bool) -> Vec<Arc<str>> {
        let inner = self.0.read();
        let Some(members) = inner.scopes.get(scope) else {
            return Vec::new();
        };
        members
            .counts
            .keys()
            .filter(|cluster| select(cluster))
            .cloned()
            .collect()
    }

    /// Returns whether a template is in every cluster that it may have, or only follows others.
    pub fn is_without_choice(&self, key: &Key) -> bool {
        self.0.read().without_choice.contains(key)
    }

    pub fn is_spread_over_nodes(&self, key: &Key) -> bool {
        self.0.read().spread_over_nodes.contains(key)
    }

    /// Returns the workloads of a namespace whose dispatching is suspended in some cluster.
    pub fn suspended(&self, namespace: &str) -> Vec<Key> {
        let inner = self.0.read();
        inner
            .suspended
            .iter()
            .filter(|key| key.namespace() == Some(namespace))
            .cloned()
            .collect()
    }

    /// Returns the workloads of a namespace that have a binding, or that have had one and may still have Works.
    pub fn with_copies(&self, namespace: &str) -> Vec<Key> {
        let inner = self.0.read();
        let members = inner.scopes.get(&Scope::of_namespace(namespace));
        let bound = members
            .into_iter()
            .flat_map(|members| members.workloads.keys());
        let unbound = inner
            .unbound
            .iter()
            .filter(|key| key.namespace() == Some(namespace));
        bound.chain(unbound).cloned().collect()
    }

    /// Forgets a workload without a binding, unless it `has_works`.
    pub fn forget_unbound(&self, key: &Key, has_works: impl FnOnce() -> bool) {
        if self.0.read().unbound.contains(key) && !has_works() {
            self.0.write().unbound.remove(key);
        }
    }

    /// Returns the workloads whose bindings name one of some clusters.
    pub fn placed_in(&self, clusters: &BTreeSet<Arc<str>>) -> Vec<Key> {
        let inner = self.0.read();
        let workloads = inner.all().into_iter().flat_map(|all| &all.workloads);
        workloads
            .filter(|(_, workload)| workload.is_in_any(clusters))
            .map(|(key, _)| key.clone())
            .collect()
    }

    pub(crate) fn workloads(&self, scope: &Scope) -> BTreeMap<Key, Arc<Workload>> {
        let inner = self.0.read();
        inner
            .scopes
            .get(scope)
            .map_or_default(|members| members.workloads.clone())
    }

    /// Returns the objects without pods that follow the workloads of a scope.
    pub fn followers(&self, scope: &Scope) -> Vec<Key> {
        let inner = self.0.read();
        BTreeSet::from([scope.clone(), scope.in_all_namespaces()])
            .iter()
            .filter_map(|scope| inner.scopes.get(scope))
            .flat_map(|members| members.followers.iter().cloned())
            .collect()
    }
}
