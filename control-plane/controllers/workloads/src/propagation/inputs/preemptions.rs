//! Tracks the workloads that can be preempted, and the victims that preemptors have nominated.
//!
//! A nomination is only a cache: the preemptor derives it in every reconcile, and a victim's eviction is stored in its binding.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_planner::relations::Source as _;
use evenkeel_planner::{
    input::preemption::{Preemptible, WorkloadName},
    memory::TrackedBinding,
    observe::reports::has_pending_pods,
    place::{
        need::awaits_nodes,
        preemption::{Nomination, Owner, RENEWAL_SECONDS},
    },
};
use parking_lot::RwLock;
use tokio::time::Instant;

use super::{Inputs, index::TemplateKey};

/// A nomination that has not been renewed for this long is void. It may be from an earlier term of the leader.
const LIFETIME: Duration = Duration::from_secs(3 * RENEWAL_SECONDS.unsigned_abs());
/// The time in which a preemptor's pods get their nodes before its victims return. A member would schedule both in any order.
const HEAD_START: Duration = Duration::from_secs(10);
/// The longest time for which a preemptor's pending pods or its update keep its victims away. They would be evicted again.
const UPDATE_TIME: Duration = Duration::from_mins(10);

struct Nominated {
    victims: Vec<(TemplateKey, String)>,
    /// When each of these, and each victim of its earlier nominations, was last nominated.
    all_victims: BTreeMap<(TemplateKey, String), Instant>,
    /// The binding that the preemptor will have.
    binding: Box<TrackedBinding>,
    /// When it stopped waiting.
    ended: Option<Instant>,
    preemptor: WorkloadName,
    priority: i32,
    at: Instant,
}

impl Nominated {
    fn is_current(&self) -> bool {
        self.at.elapsed() < LIFETIME
    }
}

#[derive(Default)]
pub(crate) struct Preemptions {
    workloads: RwLock<HashMap<TemplateKey, Arc<Preemptible>>>,
    nominations: RwLock<BTreeMap<TemplateKey, Nominated>>,
}

impl Preemptions {
    /// Records the binding of a template, or that it has none.
    pub(crate) fn set_binding(&self, key: &TemplateKey, binding: Option<&TrackedBinding>) {
        let mut workloads = self.workloads.write();
        match binding.and_then(|binding| Preemptible::of(binding)) {
            Some(workload) => workloads.insert(key.clone(), Arc::new(workload)),
            None => workloads.remove(key),
        };
    }

    /// Replaces the nomination of a preemptor. If its victims have changed, returns the earlier ones and the new ones.
    pub(crate) fn nominate(
        &self,
        key: &TemplateKey,
        nomination: Option<Nomination<TemplateKey>>,
    ) -> Vec<TemplateKey> {
        let mut nominations = self.nominations.write();
        // The entry of a preemptor that has no victims any longer stays until it expires.
        let earlier = nominations.get_mut(key).map(|earlier| {
            earlier.ended.get_or_insert_with(Instant::now);
            (std::mem::take(&mut earlier.victims), earlier.is_current())
        });
        let (mut affected, is_current) = earlier.unwrap_or_default();
        if let Some(Nomination {
            victims,
            preemptor,
            priority,
            binding,
            ..
        }) = nomination
        {
            if is_current && affected == victims {
                affected.clear();
            } else {
                affected.extend(victims.clone());
            }
            nominations
                .retain(|_, other| other.at.elapsed() < UPDATE_TIME || !other.victims.is_empty());
            let earlier = nominations.remove(key).map(|earlier| earlier.all_victims);
            let mut all_victims = earlier.unwrap_or_default();
            all_victims.retain(|_, at| at.elapsed() < UPDATE_TIME);
            all_victims.extend(victims.iter().map(|entry| (entry.clone(), Instant::now())));
            nominations.insert(
                key.clone(),
                Nominated {
                    victims,
                    all_victims,
                    binding: Box::new(binding),
                    ended: None,
                    preemptor,
                    priority,
                    at: Instant::now(),
                },
            );
        }
        affected.into_iter().map(|(victim, _)| victim).collect()
    }

    /// Returns the binding that a template will have once the victims that it waits for have left.
    pub(crate) fn nominated_binding(&self, key: &TemplateKey) -> Option<Box<TrackedBinding>> {
        self.nominations
            .read()
            .get(key)
            .filter(|nominated| nominated.is_current() && nominated.ended.is_none())
            .map(|nominated| nominated.binding.clone())
    }

    /// Returns whether a template has just been waiting for its victims.
    pub(crate) fn has_preempted(&self, key: &TemplateKey) -> bool {
        self.nominations
            .read()
            .get(key)
            .is_some_and(Nominated::is_current)
    }

    /// Returns the clusters in which preemptors above a priority wait, or have just been placed.
    fn contested(&self, priority: i32) -> BTreeSet<String> {
        self.nominations
            .read()
            .values()
            .filter(|nominated| nominated.priority > priority && nominated.is_current())
            .filter(|nominated| nominated.ended.is_none_or(|at| at.elapsed() < HEAD_START))
            .flat_map(|nominated| &nominated.binding.spec.clusters)
            .map(|target| target.name.clone())
            .collect()
    }

    /// Returns the preemptors that have lately nominated a template of this priority, each with the cluster.
    fn recent_preemptors(&self, key: &TemplateKey, priority: i32) -> Vec<(TemplateKey, String)> {
        self.nominations
            .read()
            .iter()
            .filter(|(_, nominated)| nominated.priority > priority)
            .flat_map(|(preemptor, nominated)| {
                nominated
                    .all_victims
                    .iter()
                    .filter(|((victim, _), at)| victim == key && at.elapsed() < UPDATE_TIME)
                    .map(|((_, cluster), _)| (preemptor.clone(), cluster.clone()))
            })
            .collect()
    }

    /// Returns the preemptors that have nominated a template of this priority, by cluster.
    pub(super) fn preemptors(
        &self,
        key: &TemplateKey,
        priority: i32,
    ) -> BTreeMap<String, WorkloadName> {
        let nominations = self.nominations.read();
        let mut preemptors = BTreeMap::new();
        for nominated in nominations
            .values()
            .filter(|nominated| nominated.priority > priority && nominated.is_current())
        {
            for (_, cluster) in nominated.victims.iter().filter(|(victim, _)| victim == key) {
                preemptors.insert(cluster.clone(), nominated.preemptor.clone());
            }
        }
        preemptors
    }
}

impl Inputs {
    /// Returns the clusters whose free capacity a victim leaves to the workloads above its priority.
    pub(super) fn contested(&self, key: &TemplateKey, priority: i32) -> BTreeSet<String> {
        let mut recent = self.preemptions.recent_preemptors(key, priority);
        let mut contested = self.preemptions.contested(priority);
        recent.retain(|(preemptor, cluster)| {
            let binding = self
                .kind_of(preemptor)
                .and_then(|kind| self.locate(&kind, preemptor).ok()?.1);
            binding.is_some_and(|binding| {
                awaits_nodes(&binding, cluster, self.work(preemptor, cluster).as_ref())
            })
        });
        contested.extend(recent.into_iter().map(|(_, cluster)| cluster));
        contested
    }

    /// Returns the templates of which a pod waits for a node in a cluster.
    pub(crate) fn pending_in(&self, cluster: &str) -> Vec<TemplateKey> {
        let mut keys = self.index.templates_in_cluster(cluster);
        keys.retain(|key| {
            self.work(key, cluster)
                .is_some_and(|work| has_pending_pods(&work))
        });
        keys
    }

    /// Returns whose pods a cluster has reported under the name of a Work.
    pub(crate) fn owner_of_pods(&self, cluster: &str, work: &str) -> Owner<TemplateKey> {
        let Some(key) = self.index.template_of_work(work, cluster) else {
            return Owner::None;
        };
        let workload = self.preemptions.workloads.read().get(&key).cloned();
        workload.map_or(Owner::Protected, |workload| Owner::Workload(key, workload))
    }
}
