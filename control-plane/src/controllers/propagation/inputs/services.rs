//! Keeps the rollout of a Service in step with those of the workloads that it selects.

use std::collections::BTreeMap;

use evenkeel_propagation::{
    binding::runs_pods,
    plan::Snapshot,
    render_inputs,
    rollout::{is_new_to_fleet, strategy_name},
    work::template_generation,
};
use evenkeel_shared::rollout::{ClusterRolloutState, RolloutPhase, StagedRolloutStatus};
use serde_json::Value;

use super::{
    Inputs, attachment, dependents::is_healthy, index::TemplateKey, presence::scope_of,
    rollouts::id_of,
};

/// What a rollout waits for, by cluster. Each value is a kind and a name.
#[derive(Default)]
pub(super) struct Awaited {
    /// The rollout that has to reach the cluster first.
    pub rollouts: BTreeMap<String, String>,
    /// The workload that has to serve a Service's new selector.
    pub endpoints: BTreeMap<String, String>,
    pub has_new_selector: bool,
}

fn selects(service: &Value, workload: &Value) -> bool {
    attachment::of(service).is_some_and(|attachment| attachment.applies_to(workload))
}

/// Returns whether a rollout may still take its revision out of a cluster. A failure with which it goes on is tolerated.
fn may_return(status: &StagedRolloutStatus, cluster: &str, is_behind: bool) -> bool {
    match status.phase {
        Some(RolloutPhase::Progressing) => (status.cluster(cluster))
            .is_none_or(|one| one.state != Some(ClusterRolloutState::Failed)),
        Some(RolloutPhase::Paused | RolloutPhase::RolledBack) => !is_behind,
        _ => false,
    }
}

fn is_service(key: &TemplateKey) -> bool {
    (key.resource.group(), key.resource.plural()) == ("", "services")
}

impl Inputs {
    pub(super) fn awaited(&self, key: &TemplateKey, snapshot: &Snapshot<'_>) -> Awaited {
        match snapshot.template {
            Some(service) if is_service(key) => self.awaited_workloads(key, service, snapshot),
            Some(workload) => Awaited {
                rollouts: self.withheld_services(key, workload, snapshot),
                ..Awaited::default()
            },
            None => Awaited::default(),
        }
    }

    /// Returns, by cluster, a Service that a workload with a staged first revision has to wait for. It is of the same policy, selects
    /// the workload's pods, and has no Work in a cluster in which the workload has none either.
    fn withheld_services(
        &self,
        key: &TemplateKey,
        workload: &Value,
        snapshot: &Snapshot<'_>,
    ) -> BTreeMap<String, String> {
        let mut withheld = BTreeMap::new();
        let status = (snapshot.rollout.own.stored.as_ref()).and_then(|one| one.status.as_ref());
        let Some(binding) = (snapshot.binding.as_ref()).filter(|binding| {
            runs_pods(&binding.spec)
                && strategy_name(binding).is_some()
                && status.map_or(is_new_to_fleet(snapshot), |one| one.stable_revision == 0)
        }) else {
            return withheld;
        };
        let selects_pods = |service: &TemplateKey| {
            is_service(service)
                && service.namespace() == key.namespace()
                && (self.read_template(service).ok().flatten())
                    .is_some_and(|service| selects(&service, workload))
        };
        let followers = self.presence.followers(&scope_of(binding));
        for service in followers.into_iter().filter(selects_pods) {
            let lacking = (binding.spec.clusters.iter()).filter(|target| {
                !snapshot.works.contains_key(&target.name) && !self.has_work(&service, &target.name)
            });
            let service = format!("Service {}", service.name());
            withheld.extend(lacking.map(|one| (one.name.clone(), service.clone())));
        }
        withheld
    }

    /// Returns the clusters in which the new selector of a Service would find no pod of the workloads that it is meant for. Such a
    /// revision must not pass while theirs is still to come, or may yet be rolled back.
    fn awaited_workloads(
        &self,
        key: &TemplateKey,
        service: &Value,
        snapshot: &Snapshot<'_>,
    ) -> Awaited {
        let mut awaited = Awaited::default();
        let mut revisions = snapshot.rollout.own.snapshots.values();
        if revisions.all(|one| one.object["spec"]["selector"] == service["spec"]["selector"]) {
            return awaited;
        }
        awaited.has_new_selector = true;
        let namespace = ("".into(), key.namespace().unwrap_or_default().into());
        let workloads: Vec<_> = (self.presence.workloads(&namespace).into_iter())
            .filter(|(key, _)| key.resource.group() == "apps")
            .filter_map(|(key, workload)| {
                let template = self.read_template(&key).ok()??;
                let id =
                    selects(service, &template).then_some(id_of(&*self.kind_of(&key)?, &key))?;
                let rollout = id
                    .rollout(&self.store)
                    .ok()
                    .flatten()
                    .and_then(|one| one.status);
                Some((template, key, workload, rollout))
            })
            .collect();
        let overridden = render_inputs::overrider(service, &snapshot.overrides);
        for cluster in snapshot.works.keys() {
            let Some(service) = (self.fleet.get(cluster)).and_then(|one| overridden(&one.view))
            else {
                continue;
            };
            let copies = workloads
                .iter()
                .filter_map(|(template, key, workload, rollout)| {
                    // A copy that leaves, or is suspended, may never be updated.
                    let work = (self.work_in(key, cluster)).filter(|work| {
                        workload.is_leaving(cluster) == Some(false)
                            && !work.spec.suspend_dispatching
                    })?;
                    let has_arrived = selects(&service, work.spec.workload.manifests.first()?);
                    // An override may give the pods other labels for good.
                    let is_behind =
                        template_generation(&work) != template["metadata"]["generation"].as_i64();
                    let is_decided = is_healthy(&work)
                        || !(rollout.as_ref())
                            .is_some_and(|one| may_return(one, cluster, is_behind));
                    let name = format!("{} {}", template["kind"].as_str()?, key.name());
                    (has_arrived || is_behind).then_some((
                        has_arrived,
                        has_arrived && is_decided,
                        name,
                    ))
                });
            if let Some((has_arrived, false, name)) = copies.max() {
                if !has_arrived {
                    awaited.rollouts.insert(cluster.clone(), name.clone());
                }
                awaited.endpoints.insert(cluster.clone(), name);
            }
        }
        awaited
    }
}
