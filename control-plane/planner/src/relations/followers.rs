//! Keeps applications whole. An object without pods, such as a Service or a ConfigMap, is wherever a workload of its policy is. It leaves
//! a cluster only after the workloads that may use it.

use std::collections::BTreeSet;

use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    binding::{BindingSnapshot, TargetCluster},
    condition,
    key::Key,
    policy::PurgeMode,
    well_known,
};
use serde_json::Value;

use super::{
    index::{
        Edge,
        presence::{Scope, Stay, Workload, can_finish},
    },
    references,
    subject::Subject,
};
use crate::{
    input::Snapshot,
    memory::TrackedBinding,
    objects::binding::{has, is_placed},
    observe::{jobs, policy::is_leader},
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

/// Adds to `required_by` the clusters to which a template follows a workload. Returns the clusters that it cannot leave yet.
pub(super) fn follow(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    required_by: &mut Vec<BindingSnapshot>,
) -> BTreeSet<String> {
    let Some(template) = snapshot.template else {
        return BTreeSet::new();
    };
    let Some(binding) = snapshot
        .binding
        .as_ref()
        .filter(|binding| is_follower(binding))
    else {
        return BTreeSet::new();
    };
    let mut follower = Follower {
        subject,
        template,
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
    follower.leave_after_workloads();
    follower.needed_in
}

struct Follower<'a> {
    subject: Subject<'a>,
    template: &'a Value,
    binding: &'a TrackedBinding,
    /// The clusters of its own placement.
    chosen: BTreeSet<&'a str>,
    required_by: &'a mut Vec<BindingSnapshot>,
    needed_in: BTreeSet<String>,
}

impl Follower<'_> {
    fn neighbours(&self) -> Scope {
        Scope::of_namespace(self.binding.namespace())
    }

    fn is_required_in(&self, cluster: &str) -> bool {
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
                workload.stay_in(&cluster).is_some() && !self.has_finished(key)
            });
            let Some((key, workload)) = leader else {
                continue;
            };
            // No event of the index marks the end of a Job, so the planner is to look again.
            if can_finish(key) {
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

    /// Stays in the clusters that it is leaving for as long as a workload there holds it back. Its pods would otherwise lose their
    /// configuration or their traffic before they end.
    fn leave_after_workloads(&mut self) {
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
        for (key, workload) in index.presence.workloads(&self.neighbours()) {
            // With `Directly`, a custom resource waits for those that depend on it, so none of them may wait for it.
            if !workload.runs_pods && index.edges(Edge::Names).reaches(self.subject.key, &key) {
                continue;
            }
            for &cluster in &leaving {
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

    fn is_held_back_by(&self, key: &Key, workload: &Workload, cluster: &str) -> bool {
        let source = self.subject.source;
        let Some(view) = source.cluster(cluster).filter(|view| !view.terminating) else {
            return false;
        };
        let is_evicting = view
            .taints
            .iter()
            .any(|taint| taint.effect == well_known::NO_EXECUTE);
        let holds = match workload.stay_in(cluster) {
            // Not every use can be seen in a manifest, and this wait ends by itself.
            Some(Stay::Leaving) => true,
            Some(Stay::Chosen) => is_evicting || self.may_be_used_by(key, workload, cluster),
            // The agent is still deleting the workload, or the member refused that before it went away.
            None => {
                source.has_work(key, cluster) && (view.ready || self.is_reported_in(key, cluster))
            }
        };
        holds && !self.has_finished(key)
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

    fn has_finished(&self, workload: &Key) -> bool {
        can_finish(workload)
            && self
                .subject
                .template(workload)
                .is_none_or(|job| jobs::is_finished(&job))
    }

    /// Adds a cluster to the entry of a workload in `required_by`. Entries and clusters stay sorted, so that the binding does not change
    /// with the order of events.
    fn require(&mut self, key: &Key, workload: &Workload, cluster: &str) {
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
