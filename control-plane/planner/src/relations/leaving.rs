//! In a move, an object without pods leaves a cluster after the workloads there. Their pods would otherwise lose their configuration or
//! their traffic before they end. A workload has left when its Work is gone.
//!
//! - An object that `propagateDeps` has brought stays placed in all of [`clusters_of`] its workload.
//! - An object that a policy places stays in the clusters that [`Follower::leave_after_workloads`] finds, where Pace keeps its copy
//!   unless the object's own eviction is `Directly`.
//!
//! A silent cluster cannot report that a workload has left. Its Works are then deleted together, and its agent keeps the order.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{binding::TargetCluster, key::Key, record::Outcome, well_known};
use serde_json::Value;

use super::{
    followers::Follower,
    index::{
        Edge,
        presence::{Stay, Workload},
    },
    references,
    subject::Subject,
};
use crate::{
    input::{Snapshot, depends_on::order_of},
    memory::TrackedBinding,
    objects::binding::{self, has},
};

/// Returns the clusters that a workload needs its dependencies in: its own, and those that it is leaving and that still have its Work.
pub(super) fn clusters_of(binding: &TrackedBinding) -> Vec<TargetCluster> {
    let mut clusters = BTreeMap::new();
    for chosen in &binding.spec.clusters {
        clusters.insert(chosen.name.as_str(), chosen.clone());
    }
    let reports = binding
        .status
        .iter()
        .flat_map(|status| &status.aggregated_status);
    let reported = reports.map(|item| item.cluster_name.as_str());
    for name in binding::clusters_keeping_work(&binding.spec).chain(reported) {
        clusters.entry(name).or_insert_with(|| TargetCluster {
            name: name.to_owned(),
            ..TargetCluster::default()
        });
    }
    clusters.into_values().collect()
}

/// Returns the tainted clusters that an object without pods is leaving, and in which a workload of its namespace is orphaned. That one
/// never leaves, so the object is orphaned with it.
pub(super) fn beside_orphans(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> BTreeSet<String> {
    let mut clusters = BTreeSet::new();
    let Some(stored) = snapshot
        .binding
        .as_ref()
        .filter(|stored| binding::only_serves_pods(&stored.spec))
    else {
        return clusters;
    };
    for cluster in snapshot.works.keys() {
        if !subject
            .source
            .cluster(cluster)
            .is_some_and(|view| is_evicting(&view))
        {
            continue;
        }
        let records = subject
            .source
            .records_in(cluster, &stored.spec.resource.namespace);
        if records
            .iter()
            .any(|record| record.outcome == Some(Outcome::Orphaned) && record.replicas > Some(0))
        {
            clusters.insert(cluster.clone());
        }
    }
    clusters
}

fn is_evicting(view: &ClusterView) -> bool {
    view.taints
        .iter()
        .any(|taint| taint.effect == well_known::NO_EXECUTE)
}

impl Follower<'_> {
    /// Stays in the clusters that it is leaving for as long as a workload there holds it back.
    pub(super) fn leave_after_workloads(&mut self) {
        let spec = &self.binding.spec;
        let evicted: BTreeSet<_> = spec
            .graceful_eviction_tasks
            .iter()
            .map(|task| &task.from_cluster)
            .collect();
        let mut leaving = evicted.clone();
        // A cluster that the object has only followed a workload to gets no eviction task.
        for followed in spec
            .required_by
            .iter()
            .flat_map(|dependent| &dependent.clusters)
        {
            if !self.chosen.contains(followed.name.as_str()) && !self.is_required_in(&followed.name)
            {
                leaving.insert(&followed.name);
            }
        }
        if leaving.is_empty() {
            return;
        }
        let index = self.subject.source.index();
        let has_depends_on =
            order_of(self.binding).is_some_and(|order| !order.depends_on.is_empty());
        for (key, workload) in index.presence.workloads(&self.neighbours()) {
            // With `Directly`, a custom resource waits for those that depend on it, so none of them may wait for it.
            if !workload.runs_pods && index.edges(Edge::Names).reaches(self.subject.key, &key) {
                continue;
            }
            // What others depend on waits for them, so this object waits for such a workload only if that uses it.
            let may_wait_for_this =
                has_depends_on && index.standings.has(&key) && !self.shares_policy_with(&key);
            for &cluster in &leaving {
                if may_wait_for_this
                    && !references::may_use(
                        self.subject.source,
                        &key,
                        cluster,
                        self.subject.key,
                        self.template,
                    )
                {
                    continue;
                }
                if self.needed_in.contains(cluster)
                    || !self.is_held_back_by(&key, &workload, cluster)
                {
                    continue;
                }
                self.needed_in.insert(cluster.clone());
                if !evicted.contains(cluster) {
                    self.require(&key, &workload, cluster);
                }
            }
        }
    }

    fn shares_policy_with(&self, workload: &Key) -> bool {
        self.subject.binding(workload).is_some_and(|other| {
            binding::claiming_policy(&other) == binding::claiming_policy(self.binding)
        })
    }

    fn is_held_back_by(&self, key: &Key, workload: &Workload, cluster: &str) -> bool {
        let source = self.subject.source;
        let Some(view) = source.cluster(cluster).filter(|view| !view.terminating) else {
            return false;
        };
        let holds = match workload.stay_in(cluster) {
            // Not every use can be seen in a manifest, and this wait ends by itself.
            Some(Stay::Leaving) => true,
            // An add-on never leaves, so only what it uses waits for it.
            Some(Stay::Chosen) if workload.is_add_on => self.may_be_used_by(key, workload, cluster),
            Some(Stay::Chosen) => is_evicting(&view) || self.may_be_used_by(key, workload, cluster),
            // The agent is still deleting the workload, or the member refused that before it went away.
            None => {
                source.has_work(key, cluster) && (view.ready || self.is_reported_in(key, cluster))
            }
        };
        holds && !self.has_finished(key, workload)
    }

    fn may_be_used_by(&self, key: &Key, workload: &Workload, cluster: &str) -> bool {
        if self.is_required_in(cluster) {
            return false;
        }
        if references::may_use(
            self.subject.source,
            key,
            cluster,
            self.subject.key,
            self.template,
        ) {
            return true;
        }
        let mut listed = self.binding.spec.required_by.iter();
        let has_followed = listed.any(|dependent| {
            *dependent.name == *workload.binding && has(&dependent.clusters, cluster)
        });
        has_followed && self.stays_together_with(key)
    }

    /// Returns whether no policy takes a workload apart from this object: theirs is deleted, or is being replaced.
    fn stays_together_with(&self, workload: &Key) -> bool {
        let policy_of =
            |object: &Value| Some(self.subject.best_match(&TemplateInfo::of(object))?.id);
        let Some(workload) = self.subject.template(workload) else {
            return false;
        };
        policy_of(&workload).is_none_or(|policy| Some(policy) == policy_of(self.template))
    }

    /// Returns whether the status of a workload's binding lists a cluster.
    fn is_reported_in(&self, workload: &Key, cluster: &str) -> bool {
        let status = self
            .subject
            .binding(workload)
            .and_then(|binding| binding.object.status);
        status.is_some_and(|status| {
            status
                .aggregated_status
                .iter()
                .any(|item| item.cluster_name == cluster)
        })
    }
}
