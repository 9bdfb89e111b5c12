//! Keeps applications whole. An object without pods is wherever a workload of its policy is, and leaves a cluster only after the
//! workloads that may use it.

use std::{collections::BTreeSet, slice};

use evenkeel_planner::{
    memory::TrackedBinding,
    objects::binding::is_placed,
    observe::{jobs, policy::is_leader},
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    binding::{BindingSnapshot, TargetCluster},
    condition,
    policy::PurgeMode,
    well_known,
};
use serde_json::Value;

use super::{
    Inputs, attachment,
    index::TemplateKey,
    presence::{Workload, can_finish, scope_of},
    references::in_namespace_of,
};

/// Returns whether a binding's object has no move of its own.
pub(crate) fn is_follower(binding: &TrackedBinding) -> bool {
    let scheduled = (binding.status.iter())
        .find_map(|status| condition::find(&status.conditions, well_known::SCHEDULED));
    let failures = [
        well_known::REASON_NO_CLUSTER_FIT,
        well_known::REASON_UNSCHEDULABLE,
    ];
    let is_scheduled =
        is_placed(binding) || scheduled.is_some_and(|one| failures.contains(&&*one.reason));
    let mut tasks = binding.spec.graceful_eviction_tasks.iter();
    is_scheduled
        && !is_leader(&binding.spec)
        && tasks.all(|task| task.purge_mode != Some(PurgeMode::Directly))
}

fn names_cluster(required_by: &[BindingSnapshot], cluster: &str) -> bool {
    required_by
        .iter()
        .flat_map(|one| &one.clusters)
        .any(|target| target.name == cluster)
}

impl Inputs {
    /// Adds to `required_by` the clusters that have a workload of a template's policy and are not in its own placement. One workload
    /// stands for all in a cluster. Returns the clusters that the template cannot leave yet.
    pub(crate) fn follow_workloads(
        &self,
        key: &TemplateKey,
        (template, binding): (Option<&Value>, Option<&TrackedBinding>),
        required_by: &mut Vec<BindingSnapshot>,
    ) -> BTreeSet<String> {
        let Some((template, binding)) =
            template.zip(binding.filter(|binding| is_follower(binding)))
        else {
            return BTreeSet::new();
        };
        let (scope, resource) = (scope_of(binding), &binding.spec.resource);
        let own: BTreeSet<&str> = binding
            .spec
            .clusters
            .iter()
            .map(|target| target.name.as_str())
            .collect();
        let neighbours = ("".into(), scope.1.clone());
        let mut needed_in: BTreeSet<_> = self
            .presence
            .clusters(&neighbours, |cluster| own.contains(cluster))
            .iter()
            .map(ToString::to_string)
            .collect();

        let mut lacking = self.presence.clusters(&scope, |cluster| {
            !scope.0.is_empty() && !own.contains(cluster) && !names_cluster(required_by, cluster)
        });
        lacking.retain(|cluster| {
            self.fleet.get(cluster).is_some_and(|one| {
                !one.terminating
                    && (!one.view.apis_complete
                        || one.view.serves(&resource.api_version, &resource.kind)
                        || self.has_work(key, cluster))
            })
        });
        let workloads = if lacking.is_empty() {
            Vec::new()
        } else {
            Vec::from_iter(self.presence.workloads(&scope))
        };
        for cluster in lacking {
            let Some((leader, workload)) = workloads.iter().find(|(key, workload)| {
                workload.is_leaving(&cluster).is_some() && !self.has_finished(key)
            }) else {
                continue;
            };
            // No event of the index marks the end of a Job, so the planner is to look again.
            needed_in.extend(can_finish(leader).then(|| cluster.to_string()));
            add_cluster(
                required_by,
                leader.namespace().unwrap_or_default(),
                &workload.binding,
                &cluster,
            );
        }

        let tasks = binding.spec.graceful_eviction_tasks.iter();
        let evicted: BTreeSet<_> = tasks.map(|task| &task.from_cluster).collect();
        // A cluster that the object has only followed a workload to gets no eviction task.
        let followed = (binding.spec.required_by.iter())
            .flat_map(|one| one.clusters.iter().map(|target| &target.name))
            .filter(|cluster| {
                !own.contains(cluster.as_str()) && !names_cluster(required_by, cluster)
            });
        let leaving: BTreeSet<_> = followed.chain(evicted.iter().copied()).collect();
        for (other, workload) in if leaving.is_empty() {
            Vec::new()
        } else {
            Vec::from_iter(self.presence.workloads(&neighbours))
        } {
            // With `Directly`, a custom resource waits for those that depend on it, so none of them may wait for it.
            if !workload.runs_pods && self.depends_on(key, &other) {
                continue;
            }
            for &cluster in &leaving {
                let is_listed = |one: &BindingSnapshot| {
                    *one.name == *workload.binding && names_cluster(slice::from_ref(one), cluster)
                };
                let may_use = || {
                    !names_cluster(required_by, cluster)
                        && (self.may_use((&other, cluster), key, template)
                            || (binding.spec.required_by.iter().any(is_listed)
                                && self.stays_together(&other, template)))
                };
                if !needed_in.contains(cluster)
                    && self.holds_back(&other, &workload, cluster, may_use)
                {
                    needed_in.insert(cluster.clone());
                    if !evicted.contains(cluster) {
                        let namespace = other.namespace().unwrap_or_default();
                        add_cluster(required_by, namespace, &workload.binding, cluster);
                    }
                }
            }
        }
        needed_in
    }

    /// Adds to `required_by` the workloads that a binding lists, that still exist and that it lacks. Returns whether there are any.
    pub(crate) fn keep_former_dependents(
        &self,
        binding: &TrackedBinding,
        required_by: &mut Vec<BindingSnapshot>,
    ) -> bool {
        let workloads = (self.presence).workloads(&("".into(), binding.namespace().into()));
        let count = required_by.len();
        for listed in &binding.spec.required_by {
            if required_by.iter().all(|one| one.name != listed.name)
                && workloads.values().any(|one| *one.binding == *listed.name)
            {
                required_by.push(listed.clone());
            }
        }
        required_by.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        required_by.len() > count
    }

    /// Keeps a dependency with its workloads while a policy takes it over, until it has a placement or follows those workloads.
    pub(crate) fn keep_until_placed(
        &self,
        binding: &TrackedBinding,
        required_by: &mut Vec<BindingSnapshot>,
    ) {
        if !binding.spec.required_by.is_empty() && !is_placed(binding) && !is_follower(binding) {
            self.keep_former_dependents(binding, required_by);
        }
    }

    /// Returns whether a workload of a dependency's policy references it, and is not among those that propagate it.
    pub(crate) fn is_unpropagated(
        &self,
        key: &TemplateKey,
        object: &Value,
        binding: &TrackedBinding,
        required_by: &[BindingSnapshot],
    ) -> bool {
        let workloads = self.presence.workloads(&scope_of(binding));
        object["kind"] != "Service"
            && workloads.iter().any(|(other, workload)| {
                required_by.iter().all(|one| *one.name != *workload.binding)
                    && (self.read_template(other).ok().flatten())
                        .is_some_and(|template| self.may_name((other, &template), key))
            })
    }

    /// Returns whether a workload keeps an object without pods in a cluster. Any workload of the namespace does if it is leaving too, or
    /// if the cluster evicts. One that stays does only if it may use the object.
    fn holds_back(
        &self,
        key: &TemplateKey,
        workload: &Workload,
        cluster: &str,
        may_use: impl FnOnce() -> bool,
    ) -> bool {
        let Some(summary) = self
            .fleet
            .get(cluster)
            .filter(|summary| !summary.terminating)
        else {
            return false;
        };
        let holds = match workload.is_leaving(cluster) {
            Some(is_leaving) => {
                is_leaving
                    || summary
                        .taints
                        .iter()
                        .any(|taint| taint.effect == well_known::NO_EXECUTE)
                    || may_use()
            }
            // The agent is still deleting the workload, or the member refused that before it went away.
            None => {
                self.has_work(key, cluster) && (summary.view.ready || self.has_status(key, cluster))
            }
        };
        holds && !self.has_finished(key)
    }

    /// Returns whether a template depends on another, directly or through further ones.
    fn depends_on(&self, dependent: &TemplateKey, dependency: &TemplateKey) -> bool {
        let (mut seen, mut unread) = (BTreeSet::new(), vec![dependent.clone()]);
        while let Some(next) = unread.pop() {
            let found = self.dependencies.dependencies_of(&next).into_iter();
            unread.extend(found.filter(|one| seen.insert(one.clone())));
        }
        seen.contains(dependency)
    }

    /// Returns whether no policy takes a workload apart from an object that has followed it: theirs is deleted, or is being replaced.
    fn stays_together(&self, workload: &TemplateKey, object: &Value) -> bool {
        let policy = |object: &Value| Some(self.best_match(&TemplateInfo::of(object))?.id);
        (self.read_template(workload).ok().flatten())
            .is_some_and(|workload| policy(&workload).is_none_or(|id| Some(id) == policy(object)))
    }

    /// Returns whether the status of a template's binding lists a cluster.
    fn has_status(&self, key: &TemplateKey, cluster: &str) -> bool {
        let binding = (self.kind_of(key)).and_then(|kind| self.locate(&kind, key).ok()?.1);
        (binding.iter().flat_map(|binding| &binding.status))
            .flat_map(|status| &status.aggregated_status)
            .any(|item| item.cluster_name == cluster)
    }

    /// Returns whether a workload references an object, or the object selects its pods or scales it. The templates of both count, and so do
    /// their manifests in a cluster, which a rollout, a suspension or an override makes differ.
    pub(super) fn may_use(
        &self,
        (workload, cluster): (&TemplateKey, &str),
        key: &TemplateKey,
        object: &Value,
    ) -> bool {
        let Some(template) = self.read_template(workload).ok().flatten() else {
            return false;
        };
        let delivered = attachment::of(object).and_then(|_| self.work_in(key, cluster));
        let states = (delivered
            .iter()
            .flat_map(|work| &work.spec.workload.manifests))
        .chain([object]);
        let attachments: Vec<_> = states.filter_map(attachment::of).collect();
        let is_used_by = |manifest: &Value| {
            (attachments.iter()).any(|attachment| attachment.applies_to(manifest))
                || (object["kind"] != "Service" && self.may_name((workload, manifest), key))
        };
        let work = self.work_in(workload, cluster);
        let kind = object["kind"].as_str().unwrap_or_default();
        is_used_by(&template)
            || work.as_ref().is_some_and(|work| {
                evenkeel_planner::observe::former::may_name(work, kind, key.name())
            })
            || (work.into_iter())
                .flat_map(|work| work.object.spec.workload.manifests)
                .any(|manifest| is_used_by(&in_namespace_of(&template, manifest)))
    }

    pub(super) fn may_name(
        &self,
        (workload, template): (&TemplateKey, &Value),
        key: &TemplateKey,
    ) -> bool {
        self.kind_of(workload).is_some_and(|kind| {
            self.may_reference(&self.interpreter(&kind, template).1, template, key)
        })
    }

    fn has_finished(&self, key: &TemplateKey) -> bool {
        can_finish(key)
            && self
                .read_template(key)
                .ok()
                .flatten()
                .is_none_or(|job| jobs::is_finished(&job))
    }
}

/// Adds a cluster to the entry of a binding. Entries and clusters stay sorted.
fn add_cluster(required_by: &mut Vec<BindingSnapshot>, namespace: &str, name: &str, cluster: &str) {
    let found =
        required_by.binary_search_by(|one| (&*one.namespace, &*one.name).cmp(&(namespace, name)));
    let index = found.unwrap_or_else(|index| {
        required_by.insert(
            index,
            BindingSnapshot {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                clusters: Vec::new(),
            },
        );
        index
    });
    let clusters = &mut required_by[index].clusters;
    let target = TargetCluster {
        name: cluster.to_owned(),
        ..TargetCluster::default()
    };
    clusters.insert(clusters.partition_point(|one| *one.name < *cluster), target);
}
