//! Plans which Works of a binding to create, update and delete.

use std::{borrow::Cow, collections::BTreeSet};

use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    names,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{
    Action, Snapshot, Step, find,
    removal::{self, Departure},
    step,
};
use crate::{
    failover::{graceful_eviction, handover, handover::Held, observed::Scene},
    jobs,
    prune::prune,
    status::Delivery,
    template::group_of,
    work,
    work::Slot,
};

/// The planned writes to a binding's Works, and the resulting delivery state.
pub(super) struct Works {
    pub steps: Vec<Step>,
    pub delivery: Delivery,
    /// The seconds after which to reconcile again.
    pub next: Option<i64>,
}

pub(super) fn works_of(
    snapshot: &Snapshot<'_>,
    template: &Value,
    binding: &ResourceBinding,
    now: Timestamp,
) -> Works {
    let scene = Scene {
        works: &snapshot.works,
        fleet: snapshot.fleet,
        returned: &snapshot.returned,
        behind: &BTreeSet::new(),
        generation: 0,
        now,
    };
    let rules = snapshot.failover.rules;
    let overrides = &snapshot.overrides;
    let overridden = |target: &TargetCluster| {
        let view = find(snapshot.fleet, &target.name).filter(|_| !overrides.is_empty())?;
        work::overridden(template, &binding.spec, view, overrides)
    };
    let held = handover::held(&binding.spec, scene, rules, overridden);
    let asked = asked(binding, &held);
    let job = jobs::assign(template, binding, &snapshot.works);
    let (mut targets, mut wanted) = (work::targets(&binding.spec), work::wanted_in(&binding.spec));
    for clusters in [&mut targets, &mut wanted] {
        clusters.extend(job.kept.iter().map(String::as_str));
        clusters.retain(|cluster| !job.idle.contains(*cluster));
    }
    let (mut steps, mut faults) = (Vec::new(), snapshot.rejected.clone());
    let mut outdated = BTreeSet::new();
    for (cluster, standing) in &snapshot.works {
        if !targets.contains(cluster.as_str()) {
            let departure = match find(snapshot.fleet, cluster) {
                Some(view) if !view.terminating => Departure::ClusterNotChosen,
                _ => Departure::Unbound,
            };
            steps.extend(removal::remove_work(
                cluster,
                standing,
                departure,
                Some(binding),
            ));
        }
    }
    let resource = &binding.spec.resource;
    let usual = names::work_name(&resource.kind, &resource.name, &resource.namespace);
    let group = group_of(&resource.api_version);
    let unique = names::unique_name(group, &resource.kind, &resource.namespace, &resource.name);
    let is_usual_valid = names::is_valid(&usual);
    let waits = graceful_eviction::waits_for_purge(&binding.spec, scene, rules);
    // Prune once, because the result is the same for hundreds of clusters.
    let mut pruned = template.clone();
    prune(&mut pruned);
    for &cluster in &targets {
        let standing = snapshot.works.get(cluster);
        // A Work that is being evicted is not updated. With `purgeMode: Directly`, new Works wait until the old one is gone.
        if !wanted.contains(cluster) || (waits && standing.is_none()) {
            continue;
        }
        let Some(view) = find(snapshot.fleet, cluster) else {
            continue;
        };
        // A terminating Work is recreated once it is gone, and a terminating cluster gets none.
        if standing.is_some_and(|work| work.metadata.deletion_timestamp.is_some())
            || view.terminating
        {
            continue;
        }
        let name = match standing {
            Some(standing) => standing.name(),
            None if is_usual_valid && !snapshot.work_name_taken.contains(cluster) => &usual,
            None => &unique,
        };
        let slot = Slot {
            name,
            completions: job.completions.get(cluster).copied(),
            standing,
        };
        let mut work = match work::render(
            &template["metadata"],
            &pruned,
            &asked,
            view,
            &snapshot.overrides,
            slot,
        ) {
            Ok(work) => work,
            Err(error) => {
                // Keep the existing Work, because an outdated manifest is safer than a wrong one.
                faults.insert(cluster.to_owned(), error.to_string());
                continue;
            }
        };
        if let Some(standing) = standing {
            jobs::keep_manifest(&mut work, standing);
        }
        let since = held.copies.get(cluster).map(|(_, since)| *since);
        handover::note(&mut work, since);
        let cluster = cluster.to_owned();
        match standing {
            None => steps.push(step(
                Action::CreateWork { cluster, work },
                "the cluster was chosen",
            )),
            Some(standing) if work.spec != standing.spec || work.metadata != standing.metadata => {
                if work.spec != standing.spec {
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
    faults.retain(|cluster, _| targets.contains(cluster.as_str()));
    outdated.extend(faults.keys().cloned());
    let delivery = Delivery {
        targets: targets.into_iter().map(str::to_owned).collect(),
        outdated,
        faults,
        job,
    };
    Works {
        steps,
        delivery,
        next: held.next,
    }
}

/// Returns the binding with the temporary replica counts of a handover.
fn asked<'a>(binding: &'a ResourceBinding, held: &Held) -> Cow<'a, ResourceBinding> {
    if held.copies.is_empty() {
        return Cow::Borrowed(binding);
    }
    let mut binding = binding.clone();
    for target in &mut binding.spec.clusters {
        if let Some((replicas, _)) = held.copies.get(&target.name) {
            target.replicas = *replicas;
        }
    }
    Cow::Owned(binding)
}

/// Returns the clusters whose Works are about to be created or updated.
pub(super) fn unwritten(steps: &[Step]) -> BTreeSet<String> {
    let cluster = |step: &Step| match &step.action {
        Action::CreateWork { cluster, .. } | Action::UpdateWork { cluster, .. } => {
            Some(cluster.clone())
        }
        _ => None,
    };
    steps.iter().filter_map(cluster).collect()
}
