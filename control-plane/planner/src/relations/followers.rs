//! Keeps applications whole. An object without pods, such as a Service or a ConfigMap, is wherever a workload of its policy is.

use std::collections::BTreeSet;

use evenkeel_shared::{
    binding::{BindingSnapshot, TargetCluster},
    condition,
    key::Key,
    policy::PurgeMode,
    well_known,
};
use serde_json::Value;

use super::{
    index::presence::{Scope, Workload},
    subject::Subject,
};
use crate::{
    input::Snapshot,
    memory::TrackedBinding,
    objects::binding::{has, is_placed},
    observe::policy::is_leader,
};

/// Returns whether a binding's object has no move of its own.
pub fn is_follower(binding: &TrackedBinding) -> bool {
    let scheduled = binding
        .status
        .as_ref()
        .and_then(|status| condition::find(&status.conditions, well_known::SCHEDULED));
    let fits_nowhere = scheduled.is_some_and(|scheduled| {
        [
            well_known::REASON_NO_CLUSTER_FIT,
            well_known::REASON_UNSCHEDULABLE,
        ]
        .contains(&&*scheduled.reason)
    });
    let mut tasks = binding.spec.graceful_eviction_tasks.iter();
    let is_purged = tasks.any(|task| task.purge_mode == Some(PurgeMode::Directly));
    (is_placed(binding) || fits_nowhere) && !is_leader(&binding.spec) && !is_purged
}

/// An object that goes where its workloads are.
pub(super) struct Follower<'a> {
    pub subject: Subject<'a>,
    pub template: &'a Value,
    pub binding: &'a TrackedBinding,
    /// The clusters of its own placement.
    pub chosen: BTreeSet<&'a str>,
    required_by: &'a mut Vec<BindingSnapshot>,
    /// The clusters that it cannot leave yet.
    pub needed_in: BTreeSet<String>,
}

impl<'a> Follower<'a> {
    /// Adds to `required_by` the clusters to which a template follows a workload. Returns `None` if it has a move of its own.
    pub(super) fn follow(
        subject: Subject<'a>,
        snapshot: &'a Snapshot<'_>,
        required_by: &'a mut Vec<BindingSnapshot>,
    ) -> Option<Self> {
        let binding = snapshot
            .binding
            .as_ref()
            .filter(|binding| is_follower(binding))?;
        let mut follower = Self {
            subject,
            template: snapshot.template?,
            binding,
            chosen: binding
                .spec
                .clusters
                .iter()
                .map(|target| target.name.as_str())
                .collect(),
            required_by,
            needed_in: BTreeSet::new(),
        };
        follower.stay_beside_workloads();
        follower.join_workloads();
        Some(follower)
    }

    pub(super) fn neighbours(&self) -> Scope {
        Scope::of_namespace(self.binding.namespace())
    }

    pub(super) fn is_required_in(&self, cluster: &str) -> bool {
        self.required_by
            .iter()
            .any(|dependent| has(&dependent.clusters, cluster))
    }

    /// A move that begins in this plan must not take the object from the workloads of its namespace.
    fn stay_beside_workloads(&mut self) {
        let presence = &self.subject.source.index().presence;
        let shared = presence.clusters(&self.neighbours(), |cluster| self.chosen.contains(cluster));
        self.needed_in
            .extend(shared.iter().map(ToString::to_string));
    }

    /// Goes to the clusters that have a workload of the policy. One workload stands for all in a cluster.
    fn join_workloads(&mut self) {
        let scope = Scope::of(self.binding);
        if !scope.has_policy() {
            return;
        }
        let presence = &self.subject.source.index().presence;
        let mut lacking = presence.clusters(&scope, |cluster| {
            !self.chosen.contains(cluster) && !self.is_required_in(cluster)
        });
        lacking.retain(|cluster| self.can_go_to(cluster));
        if lacking.is_empty() {
            return;
        }
        let workloads = presence.workloads(&scope);
        for cluster in lacking {
            let leader = workloads.iter().find(|(key, workload)| {
                workload.stay_in(&cluster).is_some() && !self.has_finished(key, workload)
            });
            let Some((key, workload)) = leader else {
                continue;
            };
            // No event of the index marks the end of a Job, so the planner is to look again.
            if workload.can_finish {
                self.needed_in.insert(cluster.to_string());
            }
            self.require(key, workload, &cluster);
        }
    }

    fn can_go_to(&self, cluster: &str) -> bool {
        let source = self.subject.source;
        let resource = &self.binding.spec.resource;
        source.cluster(cluster).is_some_and(|view| {
            let may_serve =
                !view.apis_complete || view.serves(&resource.api_version, &resource.kind);
            !view.terminating && (may_serve || source.has_work(self.subject.key, cluster))
        })
    }

    pub(super) fn has_finished(&self, key: &Key, workload: &Workload) -> bool {
        if !workload.can_finish {
            return false;
        }
        let Some(job) = self.subject.template(key) else {
            return true;
        };
        let interpreter = self.subject.source.interpreter_of(key, &job);
        interpreter.is_some_and(|interpreter| interpreter.has_finished(&job))
    }

    /// Adds a cluster to the entry of a workload in `required_by`. Entries and clusters stay sorted, so that the binding does not change
    /// with the order of events.
    pub(super) fn require(&mut self, key: &Key, workload: &Workload, cluster: &str) {
        let namespace = key.namespace().unwrap_or_default();
        let name = &*workload.binding;
        let found = self
            .required_by
            .binary_search_by(|entry| (&*entry.namespace, &*entry.name).cmp(&(namespace, name)));
        let position = match found {
            Ok(position) => position,
            Err(position) => {
                let entry = BindingSnapshot {
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                    clusters: Vec::new(),
                };
                self.required_by.insert(position, entry);
                position
            }
        };
        let clusters = &mut self.required_by[position].clusters;
        let target = TargetCluster {
            name: cluster.to_owned(),
            ..TargetCluster::default()
        };
        clusters.insert(
            clusters.partition_point(|known| *known.name < *cluster),
            target,
        );
    }
}
