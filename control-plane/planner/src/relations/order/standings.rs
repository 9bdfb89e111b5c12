//! The index of "serves" and "current", for each policy that others depend on and each cluster that one of those has asked about.
//!
//! It is in memory, and the plans after a start fill it again. A template counts as not ready from each change of it until a plan
//! that began later has published its standing. Only the results of Jobs have to be stored.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use evenkeel_shared::key::{Key, Resource};
use parking_lot::Mutex;

use super::{
    job_results::JobResults,
    policies::PolicyId,
    standing::{Need, Readiness, Standing},
};
use crate::input::depends_on::Unmet;

const NEEDS: [Need; 2] = [Need::Serves, Need::Current];

/// Why a policy is not ready in a cluster, with the template that is in the way.
pub(super) type Obstacle = (Unmet, Option<Key>);

/// The count of changes at some moment. A plan takes it before it reads anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The templates of one policy in one cluster.
#[derive(Default)]
struct InCluster {
    parts: usize,
    /// For each of the [`NEEDS`], the templates that do not meet it. The most lasting cause comes first.
    unmet: [BTreeSet<(Unmet, Key)>; 2],
    /// For each of the [`NEEDS`], the dependents that wait, by the cause that they know.
    waiting: [BTreeMap<Unmet, BTreeSet<Key>>; 2],
}

impl InCluster {
    fn add(&mut self, key: &Key, readiness: Readiness) {
        self.parts += usize::from(readiness.is_part);
        for need in NEEDS {
            self.unmet[need as usize].extend(readiness.unmet(need).map(|why| (why, key.clone())));
        }
    }

    fn remove(&mut self, key: &Key, readiness: Readiness) {
        self.parts -= usize::from(readiness.is_part);
        for need in NEEDS {
            if let Some(why) = readiness.unmet(need) {
                self.unmet[need as usize].remove(&(why, key.clone()));
            }
        }
    }
}

/// The templates of one policy.
#[derive(Default)]
struct Members {
    /// The policy's permanent ID.
    id: String,
    standings: HashMap<Key, Standing>,
    /// The templates that the policy may have claimed, and that have changed since their last plan.
    unplanned: BTreeMap<Key, Ticket>,
    jobs: JobResults,
    clusters: HashMap<String, InCluster>,
}

impl Members {
    fn set(&mut self, key: &Key, standing: Option<&Standing>) {
        if self.standings.get(key) == standing {
            return;
        }
        let before = self.standings.remove(key);
        for (name, cluster) in &mut self.clusters {
            if let Some(before) = &before {
                cluster.remove(key, before.in_cluster(name));
            }
            if let Some(standing) = standing {
                cluster.add(key, standing.in_cluster(name));
            }
        }
        self.standings
            .extend(standing.map(|standing| (key.clone(), standing.clone())));
    }

    /// Begins to keep the summary of a cluster, unless it is kept.
    fn summarize(&mut self, name: &str) {
        if !self.clusters.contains_key(name) {
            let mut cluster = InCluster::default();
            for (key, standing) in &self.standings {
                cluster.add(key, standing.in_cluster(name));
            }
            self.clusters.insert(name.to_owned(), cluster);
        }
    }

    fn obstacle(&self, cluster: &InCluster, need: Need) -> Option<Obstacle> {
        let known = cluster.unmet[need as usize].first().cloned();
        // An edit does not end the service of what runs.
        let unplanned = self
            .unplanned
            .keys()
            .find(|key| need == Need::Current || !self.standings.contains_key(*key));
        let job_key = |path: &str| Key {
            resource: Resource::new("batch", "jobs"),
            path: path.into(),
        };
        let lost_job = self.jobs.incomplete().map(job_key).find(|key| {
            need == Need::Current
                && !self.standings.contains_key(key)
                && !self.unplanned.contains_key(key)
        });
        let obstacles = [
            known,
            unplanned.map(|key| (Unmet::NotCurrent, key.clone())),
            lost_job.map(|key| (Unmet::JobLost, key)),
        ];
        if let Some((why, key)) = obstacles.into_iter().flatten().min() {
            return Some((why, Some(key)));
        }
        if cluster.parts > 0 || !self.jobs.is_empty() {
            return None;
        }
        Some((
            if self.standings.is_empty() {
                Unmet::Empty
            } else {
                Unmet::NoObject
            },
            None,
        ))
    }

    /// Returns the dependents for which a change is news. One passing cause after another is none, or each would wake them all.
    fn take_woken(&mut self) -> Vec<Key> {
        let is_passing = |why: Unmet| !why.is_lasting() && why != Unmet::Soaking;
        let mut clusters = std::mem::take(&mut self.clusters);
        let mut woken = Vec::new();
        for cluster in clusters.values_mut() {
            for need in NEEDS {
                if cluster.waiting[need as usize].is_empty() {
                    continue;
                }
                let now = self.obstacle(cluster, need).map(|(why, _)| why);
                let is_news = |known: Unmet| {
                    now != Some(known) && !(is_passing(known) && now.is_some_and(is_passing))
                };
                let told =
                    cluster.waiting[need as usize].extract_if(.., |known, _| is_news(*known));
                woken.extend(told.flat_map(|(_, dependents)| dependents));
            }
        }
        self.clusters = clusters;
        woken
    }
}

#[derive(Default)]
struct Inner {
    changes: Ticket,
    policies: HashMap<PolicyId, Members>,
    /// The policies that have a template among their standings, or as unplanned.
    policies_of: HashMap<Key, BTreeSet<PolicyId>>,
    /// The stored results of Jobs, by the permanent ID of their policy, until that is watched.
    restored: BTreeMap<String, JobResults>,
}

impl Inner {
    fn unsettle(&mut self, key: &Key, policy: &PolicyId) {
        self.changes.0 += 1;
        if let Some(members) = self.policies.get_mut(policy) {
            members.unplanned.insert(key.clone(), self.changes);
            self.policies_of
                .entry(key.clone())
                .or_default()
                .insert(policy.clone());
        }
    }
}

#[derive(Default)]
pub struct Standings(Mutex<Inner>);

impl Standings {
    /// Keeps the standings of a policy from now on. The templates that it `selects` have to be planned afterwards.
    pub fn watch(&self, policy: &PolicyId, id: &str, selects: &[Key]) {
        let inner = &mut *self.0.lock();
        let members = inner.policies.entry(policy.clone()).or_default();
        if members.id != id {
            id.clone_into(&mut members.id);
            members.jobs = inner.restored.remove(id).unwrap_or_default();
        }
        for key in selects {
            inner.unsettle(key, policy);
        }
    }

    pub fn forget(&self, policy: &PolicyId) {
        self.0.lock().policies.remove(policy);
    }

    pub fn is_watched(&self, policy: &PolicyId) -> bool {
        self.0.lock().policies.contains_key(policy)
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().policies.is_empty()
    }

    /// Returns whether some watched policy has a template.
    pub(crate) fn has(&self, key: &Key) -> bool {
        self.0.lock().policies_of.contains_key(key)
    }

    /// Records a change of a template, which its present policies and the `selecting` ones may have claimed. Returns whether it has
    /// to be planned for that.
    pub fn unsettle(&self, key: &Key, selecting: &[PolicyId]) -> bool {
        let mut inner = self.0.lock();
        let present = inner.policies_of.get(key).cloned().unwrap_or_default();
        for policy in present.iter().chain(selecting) {
            inner.unsettle(key, policy);
        }
        inner.policies_of.contains_key(key)
    }

    pub fn ticket(&self) -> Ticket {
        self.0.lock().changes
    }

    /// Records what a plan that began with `ticket` has found. Returns the dependents that have to be planned again.
    pub fn publish(
        &self,
        key: &Key,
        ticket: Ticket,
        standing: Option<&Standing>,
        is_deleted: bool,
    ) -> Vec<Key> {
        let inner = &mut *self.0.lock();
        let mut concerned = inner.policies_of.remove(key).unwrap_or_default();
        concerned.extend(standing.map(|standing| standing.policy.clone()));
        let mut woken = Vec::new();
        for policy in concerned {
            let Some(members) = inner.policies.get_mut(&policy) else {
                continue;
            };
            let own = standing.filter(|standing| standing.policy == policy);
            if members
                .unplanned
                .get(key)
                .is_some_and(|changed| *changed <= ticket)
            {
                members.unplanned.remove(key);
            }
            if let Some(result) = own.and_then(|standing| standing.job) {
                members.jobs.record(&key.path, result);
            } else if !is_deleted && key.resource == Resource::new("batch", "jobs") {
                members.jobs.forget(&key.path);
            }
            members.set(key, own);
            woken.extend(members.take_woken());
            if own.is_some() || members.unplanned.contains_key(key) {
                inner
                    .policies_of
                    .entry(key.clone())
                    .or_default()
                    .insert(policy);
            }
        }
        woken
    }

    /// Returns why a policy does not meet the need of a dependent in a cluster. The dependent is then woken when that changes.
    pub(super) fn obstacle(
        &self,
        policy: &PolicyId,
        name: &str,
        need: Need,
        dependent: &Key,
    ) -> Option<Obstacle> {
        let mut inner = self.0.lock();
        let Some(members) = inner.policies.get_mut(policy) else {
            return Some((Unmet::NotCurrent, None));
        };
        members.summarize(name);
        let obstacle = members.obstacle(&members.clusters[name], need)?;
        let waiting = &mut members.clusters.get_mut(name)?.waiting[need as usize];
        waiting
            .entry(obstacle.0)
            .or_default()
            .insert(dependent.clone());
        Some(obstacle)
    }

    /// Takes what [`Self::job_results`] has returned before a restart.
    pub fn restore_job_results(&self, stored: &[u8]) {
        self.0.lock().restored = serde_json::from_slice(stored).unwrap_or_default();
    }

    /// Returns the results of the Jobs of all watched policies, as they are stored.
    pub fn job_results(&self) -> String {
        let inner = self.0.lock();
        let with_jobs = inner
            .policies
            .values()
            .filter(|members| !members.jobs.is_empty());
        serde_json::json!(
            with_jobs
                .map(|members| (&members.id, &members.jobs))
                .collect::<BTreeMap<_, _>>()
        )
        .to_string()
    }
}
