//! Plans which Works of a binding to create, update and delete.

use std::{borrow::Cow, collections::BTreeSet};

use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    names,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{
    Action, Hold, PlannedAction, Snapshot, find_cluster,
    removal::{self, RemovalCause},
    step,
};
use crate::{
    failover::{graceful_eviction, handover, handover::Handover, observed::ObservedState},
    jobs,
    status::Delivery,
    template::{TemplateInfo, group_of},
    work,
    work::{Renderer, WorkParams},
};

/// The planned writes to a binding's Works, and the resulting delivery state.
pub(super) struct WorksPlan {
    pub steps: Vec<PlannedAction>,
    pub delivery: Delivery,
    /// The seconds after which to reconcile again.
    pub requeue_after: Option<i64>,
}

pub(super) fn plan_works(
    snapshot: &Snapshot<'_>,
    template: &Value,
    info: &TemplateInfo,
    binding: &ResourceBinding,
    hold: Hold,
    now: Timestamp,
) -> WorksPlan {
    let observed = ObservedState {
        works: &snapshot.works,
        fleet: snapshot.fleet,
        recently_ready: &snapshot.recently_ready,
        outdated: &BTreeSet::new(),
        generation: 0,
        now,
    };
    let rules = snapshot.failover.rules;
    let overrides = &snapshot.overrides;
    let renderer = Renderer::new(template, info, &snapshot.interpreter, overrides);
    let overridden = |target: &TargetCluster| {
        let view = find_cluster(snapshot.fleet, &target.name).filter(|_| !overrides.is_empty())?;
        renderer.replicas_in(&renderer.overridden(binding, view)?)
    };
    let pending_handover = handover::handover(&binding.spec, observed, rules, overridden);
    let requested = with_handover(binding, &pending_handover);
    let job = jobs::assign(template, binding, &snapshot.works);
    let (mut targets, mut desired) = (
        work::targets(&binding.spec),
        work::desired_clusters(&binding.spec),
    );
    for clusters in [&mut targets, &mut desired] {
        clusters.extend(job.kept.iter().map(String::as_str));
        clusters.retain(|cluster| !job.idle.contains(*cluster));
    }
    let (mut steps, mut errors) = (Vec::new(), snapshot.rejected.clone());
    let (mut outdated, mut held) = (BTreeSet::new(), BTreeSet::new());
    for (cluster, current) in &snapshot.works {
        if !targets.contains(cluster.as_str()) {
            let cause = match find_cluster(snapshot.fleet, cluster) {
                Some(view) if !view.terminating => RemovalCause::ClusterNotChosen,
                _ => RemovalCause::Unbound,
            };
            steps.extend(removal::remove_work(cluster, current, cause, Some(binding)));
        }
    }
    let resource = &binding.spec.resource;
    let karmada_name = names::work_name(&resource.kind, &resource.name, &resource.namespace);
    let group = group_of(&resource.api_version);
    let unique = names::unique_name(group, &resource.kind, &resource.namespace, &resource.name);
    let is_karmada_name_valid = names::is_valid(&karmada_name);
    let waits = graceful_eviction::waits_for_purge(&binding.spec, observed, rules);
    for &cluster in &targets {
        let current = snapshot.works.get(cluster);
        // A Work that is being evicted is not updated. With `purgeMode: Directly`, new Works wait until the old one is gone.
        if !desired.contains(cluster) || (waits && current.is_none()) {
            continue;
        }
        let Some(view) = find_cluster(snapshot.fleet, cluster) else {
            continue;
        };
        // A terminating Work is recreated once it is gone, and a terminating cluster gets none.
        if current.is_some_and(|work| work.metadata.deletion_timestamp.is_some())
            || view.terminating
        {
            continue;
        }
        let name = match current {
            Some(current) => current.name(),
            None if is_karmada_name_valid && !snapshot.work_name_taken.contains(cluster) => {
                &karmada_name
            }
            None => &unique,
        };
        let slot = WorkParams {
            name,
            completions: job.completions.get(cluster).copied(),
            current,
        };
        let rendered = info.error.clone().map_or_else(
            || renderer.render(&requested, view, slot),
            |error| Err(error.into()),
        );
        let mut work = match rendered {
            Ok(work) => work,
            Err(error) => {
                // Keep the existing Work, because an outdated manifest is safer than a wrong one.
                errors.insert(cluster.to_owned(), error.to_string());
                continue;
            }
        };
        snapshot.restrictions.limit_conflict_resolution(&mut work);
        if let Some(current) = current {
            jobs::keep_manifest(&mut work, current);
        }
        let since = pending_handover
            .clusters
            .get(cluster)
            .map(|(_, since)| *since);
        handover::annotate(&mut work, since);
        let cluster = cluster.to_owned();
        if current.is_none_or(|current| work.spec != current.spec) {
            if let Some(restriction) = snapshot.restrictions.forbidding(view, &binding.spec) {
                errors.insert(
                    cluster,
                    format!("PlacementRestriction {restriction} does not allow this cluster"),
                );
                continue;
            }
            if hold.keeps(current, || work::replicas(&work)) {
                held.insert(cluster);
                continue;
            }
        }
        match current {
            None => steps.push(step(
                Action::CreateWork { cluster, work },
                "the cluster was chosen",
            )),
            Some(current) if work.spec != current.spec || work.metadata != current.metadata => {
                if work.spec != current.spec {
                    outdated.insert(cluster.clone());
                }
                steps.push(step(
                    Action::UpdateWork { cluster, work },
                    "the template or a policy changed",
                ));
            }
            Some(_) => {}
        }
    }
    errors.retain(|cluster, _| targets.contains(cluster.as_str()));
    outdated.extend(errors.keys().cloned());
    let delivery = Delivery {
        targets: targets.into_iter().map(str::to_owned).collect(),
        outdated,
        errors,
        held,
        job,
    };
    WorksPlan {
        steps,
        delivery,
        requeue_after: pending_handover.requeue_after,
    }
}

/// Returns the binding with the temporary replica counts of a handover.
fn with_handover<'a>(
    binding: &'a ResourceBinding,
    pending_handover: &Handover,
) -> Cow<'a, ResourceBinding> {
    if pending_handover.clusters.is_empty() {
        return Cow::Borrowed(binding);
    }
    let mut binding = binding.clone();
    for target in &mut binding.spec.clusters {
        if let Some((replicas, _)) = pending_handover.clusters.get(&target.name) {
            target.replicas = *replicas;
        }
    }
    Cow::Owned(binding)
}

/// Returns the clusters whose Works are about to be created or updated.
pub(super) fn clusters_with_writes(steps: &[PlannedAction]) -> BTreeSet<String> {
    let cluster = |step: &PlannedAction| match &step.action {
        Action::CreateWork { cluster, .. } | Action::UpdateWork { cluster, .. } => {
            Some(cluster.clone())
        }
        _ => None,
    };
    steps.iter().filter_map(cluster).collect()
}
