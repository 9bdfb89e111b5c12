//! Plans which Works of a binding to create, update and delete.

use std::{borrow::Cow, collections::BTreeSet};

use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    names,
    work::Work,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{
    Action, Hold, PlannedAction, Snapshot, find_cluster,
    removal::{self, RemovalCause},
    staged::StagedRenderer,
    step,
};
use crate::{
    failover::{graceful_eviction, handover, handover::Handover, observed::ObservedState},
    jobs, quota,
    rollout::{
        content::digest_in,
        selection::{Selection, Selector},
    },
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
    let selector = Selector::new(snapshot, template, info, binding);
    let latest = Renderer::new(template, info, &snapshot.interpreter, &snapshot.overrides);
    let views = work::desired_clusters(&binding.spec)
        .into_iter()
        .filter_map(|name| find_cluster(snapshot.fleet, name));
    let renderer = StagedRenderer::new(&selector, latest, views);
    let overridden = |target: &TargetCluster| {
        renderer.overridden_replicas(binding, find_cluster(snapshot.fleet, &target.name)?)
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
    let (mut outdated, mut held, mut staged) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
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
        let selection = selector.select(view);
        if matches!(selection, Selection::Earlier(_)) || selector.is_behind(cluster) {
            staged.insert(cluster.to_owned());
        }
        if let Selection::Undecided(content) = selection
            && current.is_some_and(|current| !content.is_in(current))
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
            generation: None,
            current,
        };
        let rendered = info.error.clone().map_or_else(
            || renderer.render(selection, &requested, view, slot),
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
            // A quota must not keep a failed revision in a cluster, nor one that requests more than the next.
            let is_exempt = hold != Hold::Nothing
                && current.is_some_and(|current| {
                    let usage = |work: &Work| {
                        work.spec.workload.manifests.first().map(|manifest| {
                            quota::usage_of_manifest(&snapshot.interpreter, manifest)
                        })
                    };
                    let grows = || {
                        usage(current)
                            .zip(usage(&work))
                            .is_none_or(|(before, after)| quota::grows(&before, &after))
                    };
                    digest_in(current) != digest_in(&work)
                        && (selector.is_rolled_back() || !grows())
                });
            if !is_exempt && hold.keeps(current, || work::replicas(&work)) {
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
        staged,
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
