//! An in-memory index of where the workloads of each policy and namespace are, and of the objects without pods that follow them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use evenkeel_planner::{
    memory::TrackedBinding, objects::binding::runs_pods, observe::policy::is_leader,
};
use evenkeel_shared::well_known;
use parking_lot::RwLock;

use super::index::TemplateKey;

/// The permanent ID of a policy, and a namespace. An empty part stands for all.
pub(crate) type Scope = (Box<str>, Box<str>);
/// Precedes the ID of a ClusterPropagationPolicy, which alone has objects in more than one namespace.
const CLUSTER_WIDE: char = '/';

/// Returns the scope of a binding's policy and namespace.
pub(crate) fn scope_of(binding: &TrackedBinding) -> Scope {
    let label = |key: &str| binding.metadata.labels.as_ref()?.get(key).cloned();
    let policy = label(well_known::POLICY_ID_LABEL).or_else(|| {
        Some(format!(
            "{CLUSTER_WIDE}{}",
            label(well_known::CLUSTER_POLICY_ID_LABEL)?
        ))
    });
    (
        policy.unwrap_or_default().into(),
        binding.namespace().into(),
    )
}

/// Returns whether a template is a Job or a Pod, which count as Jobs here.
pub(super) fn can_finish(key: &TemplateKey) -> bool {
    [("batch", "jobs"), ("", "pods")].contains(&(key.resource.group(), key.resource.plural()))
}

/// Returns a scope and those that include it.
fn enclosing(scope @ (policy, namespace): &Scope) -> BTreeSet<Scope> {
    let mut scopes = BTreeSet::from([
        scope.clone(),
        ("".into(), namespace.clone()),
        Scope::default(),
    ]);
    scopes.extend(
        policy
            .starts_with(CLUSTER_WIDE)
            .then(|| (policy.clone(), "".into())),
    );
    scopes
}

/// The clusters of one workload, each with whether the workload is leaving it. They are sorted by name.
pub(crate) struct Workload {
    pub binding: Box<str>,
    pub runs_pods: bool,
    clusters: Box<[(Arc<str>, bool)]>,
}

impl Workload {
    /// Returns whether the workload is leaving a cluster, or `None` if its binding does not name it.
    pub(crate) fn is_leaving(&self, cluster: &str) -> Option<bool> {
        let index = self
            .clusters
            .binary_search_by(|(name, _)| (**name).cmp(cluster));
        index.ok().map(|index| self.clusters[index].1)
    }
}

/// The workloads in one cluster. A Job keeps its binding after it has finished, so it stands for no other workload.
#[derive(Default)]
struct Count {
    jobs: u32,
    others: u32,
}

#[derive(Default)]
struct Members {
    counts: BTreeMap<Arc<str>, Count>,
    workloads: BTreeMap<TemplateKey, Arc<Workload>>,
    followers: BTreeSet<TemplateKey>,
}

#[derive(Default)]
struct Inner {
    scope_of: HashMap<TemplateKey, Scope>,
    scopes: HashMap<Scope, Members>,
    /// The workloads whose dispatching is suspended in some cluster.
    suspended: BTreeSet<TemplateKey>,
    /// The workloads whose binding is gone, and that may still have Works.
    unbound: BTreeSet<TemplateKey>,
}

#[derive(Default)]
pub(crate) struct Presence(RwLock<Inner>);

impl Presence {
    /// Records a template's binding, or its deletion. Returns the followers whose workloads have entered or left a cluster.
    pub(crate) fn set(
        &self,
        key: &TemplateKey,
        binding: Option<&TrackedBinding>,
    ) -> Vec<TemplateKey> {
        let Inner {
            scope_of: known,
            scopes,
            suspended,
            unbound,
        } = &mut *self.0.write();
        if binding.is_some() {
            unbound.remove(key);
        } else if (scopes.get(&Scope::default())).is_some_and(|all| all.workloads.contains_key(key))
        {
            unbound.insert(key.clone());
        }
        let is_suspended = |binding: &TrackedBinding| {
            runs_pods(&binding.spec)
                && (binding.spec.suspension.iter()).any(|one| {
                    one.dispatching == Some(true) || one.dispatching_on_clusters.is_some()
                })
        };
        if binding.is_some_and(is_suspended) {
            suspended.insert(key.clone());
        } else {
            suspended.remove(key);
        }
        let scope = binding.map(scope_of);
        let before = match &scope {
            Some(scope) => known.insert(key.clone(), scope.clone()),
            None => known.remove(key),
        };
        let workload = binding
            .filter(|binding| is_leader(&binding.spec))
            .map(|binding| {
                let all = scopes.get(&Scope::default());
                let shared = |name: &str| {
                    all.and_then(|all| all.counts.get_key_value(name))
                        .map_or_else(|| name.into(), |(name, _)| Arc::clone(name))
                };
                let leaving = (binding.spec.graceful_eviction_tasks.iter())
                    .map(|task| (shared(&task.from_cluster), true));
                let clusters: BTreeMap<_, _> = leaving
                    .chain(
                        binding
                            .spec
                            .clusters
                            .iter()
                            .map(|target| (shared(&target.name), false)),
                    )
                    .collect();
                Arc::new(Workload {
                    binding: binding.name().into(),
                    runs_pods: runs_pods(&binding.spec),
                    clusters: clusters.into_iter().collect(),
                })
            });
        let (now, mut affected) = (scope.as_ref().map_or_default(enclosing), Vec::new());
        for one in before
            .iter()
            .flat_map(enclosing)
            .chain(now.iter().cloned())
            .collect::<BTreeSet<_>>()
        {
            let members = scopes.entry(one.clone()).or_default();
            members.followers.remove(key);
            if members.replace(key, workload.as_ref().filter(|_| now.contains(&one))) {
                affected.extend(members.followers.iter().cloned());
            }
            if workload.is_none() && scope.as_ref() == Some(&one) && !one.0.is_empty() {
                members.followers.insert(key.clone());
            }
            if members.workloads.is_empty() && members.followers.is_empty() {
                scopes.remove(&one);
            }
        }
        affected
    }

    /// Returns the clusters that have a workload of a scope, as far as `select` selects them.
    pub(crate) fn clusters(&self, scope: &Scope, select: impl Fn(&str) -> bool) -> Vec<Arc<str>> {
        let inner = self.0.read();
        let all = inner
            .scopes
            .get(scope)
            .into_iter()
            .flat_map(|members| members.counts.keys());
        all.filter(|cluster| select(cluster)).cloned().collect()
    }

    /// Returns the workloads of a namespace whose dispatching is suspended in some cluster.
    pub(crate) fn suspended(&self, namespace: &str) -> Vec<TemplateKey> {
        (self
            .0
            .read()
            .suspended
            .iter()
            .filter(|key| key.namespace() == Some(namespace)))
        .cloned()
        .collect()
    }

    /// Returns the workloads of a namespace that have a binding, or that have had one and may still have Works.
    pub(crate) fn with_copies(&self, namespace: &str) -> Vec<TemplateKey> {
        let inner = self.0.read();
        let bound = (inner.scopes.get(&("".into(), namespace.into())))
            .into_iter()
            .flat_map(|members| members.workloads.keys());
        let unbound = (inner.unbound.iter()).filter(|key| key.namespace() == Some(namespace));
        bound.chain(unbound).cloned().collect()
    }

    /// Forgets a workload without a binding, unless it `has_works`.
    pub(crate) fn forget_unbound(&self, key: &TemplateKey, has_works: impl FnOnce() -> bool) {
        if self.0.read().unbound.contains(key) && !has_works() {
            self.0.write().unbound.remove(key);
        }
    }

    /// Returns the workloads whose bindings name one of some clusters.
    pub(crate) fn placed_in(&self, clusters: &BTreeSet<Arc<str>>) -> Vec<TemplateKey> {
        let inner = self.0.read();
        let all = inner.scopes.get(&Scope::default());
        (all.into_iter().flat_map(|members| &members.workloads))
            .filter(|(_, one)| one.clusters.iter().any(|(name, _)| clusters.contains(name)))
            .map(|(key, _)| key.clone())
            .collect()
    }

    pub(crate) fn workloads(&self, scope: &Scope) -> BTreeMap<TemplateKey, Arc<Workload>> {
        self.0
            .read()
            .scopes
            .get(scope)
            .map_or_default(|members| members.workloads.clone())
    }

    /// Returns the objects without pods that follow the workloads of a scope.
    pub(crate) fn followers(&self, (policy, namespace): &Scope) -> Vec<TemplateKey> {
        let inner = self.0.read();
        let scopes = BTreeSet::from([namespace.clone(), "".into()])
            .into_iter()
            .filter_map(|namespace| inner.scopes.get(&(policy.clone(), namespace)));
        scopes
            .flat_map(|members| members.followers.iter().cloned())
            .collect()
    }
}

impl Members {
    /// Replaces a workload. Returns whether it has entered or left a cluster that has no other workloads than Jobs.
    fn replace(&mut self, key: &TemplateKey, workload: Option<&Arc<Workload>>) -> bool {
        let before = match workload.cloned() {
            Some(workload) => self.workloads.insert(key.clone(), workload),
            None => self.workloads.remove(key),
        };
        let mut is_changed = false;
        for (one, other, change) in [
            (workload, before.as_ref(), 1),
            (before.as_ref(), workload, -1),
        ] {
            for (cluster, _) in one.iter().flat_map(|one| &one.clusters) {
                if other
                    .as_ref()
                    .is_some_and(|other| other.is_leaving(cluster).is_some())
                {
                    continue;
                }
                let count = self.counts.entry(Arc::clone(cluster)).or_default();
                is_changed |= count.others == 0;
                let counter = if can_finish(key) {
                    &mut count.jobs
                } else {
                    &mut count.others
                };
                *counter = counter.saturating_add_signed(change);
                is_changed |= count.others == 0;
                if (count.jobs, count.others) == (0, 0) {
                    self.counts.remove(cluster);
                }
            }
        }
        is_changed
    }
}
