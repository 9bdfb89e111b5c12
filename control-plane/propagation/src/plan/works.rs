//! Plans which Works of a binding to create, update and delete.

use std::{borrow::Cow, collections::BTreeSet};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    names,
    work::Work,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{
    Action, Hold, PlannedAction, Snapshot, find_cluster,
    keep_or_write::{Keep, WorkRules},
    removal::{self, RemovalCause},
    staged::StagedRenderer,
    step,
};
use crate::{
    failover::{graceful_eviction, handover, handover::Handover, observed::ObservedState},
    jobs,
    rollout::selection::{Selection, Selector},
    status::Delivery,
    template::{TemplateInfo, group_of},
    work,
    work::{RenderError, Renderer, WorkParams},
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
    let rules = WorkRules {
        snapshot,
        binding,
        selector: &selector,
        desired,
        awaits_purge: graceful_eviction::waits_for_purge(&binding.spec, observed, rules),
        hold,
    };
    let names = WorkNames::of(binding);
    let render = |selection: Selection<'_>,
                  view: &ClusterView,
                  current: Option<&Work>|
     -> Result<Work, String> {
        if let Some(error) = &info.error {
            return Err(RenderError::from(error.clone()).to_string());
        }
        let params = WorkParams {
            name: current.map_or_else(|| names.for_new_work(snapshot, &view.name), Work::name),
            completions: job.completions.get(&view.name).copied(),
            generation: None,
            current,
        };
        let mut work = renderer
            .render(selection, &requested, view, params)
            .map_err(|error| error.to_string())?;
        snapshot.restrictions.limit_conflict_resolution(&mut work);
        if let Some(current) = current {
            jobs::keep_manifest(&mut work, current);
        }
        let since = pending_handover
            .clusters
            .get(&view.name)
            .map(|(_, since)| *since);
        handover::annotate(&mut work, since);
        Ok(work)
    };
    for &name in &targets {
        let Some(view) = find_cluster(snapshot.fleet, name) else {
            continue;
        };
        let (cluster, current, selection) = (
            name.to_owned(),
            snapshot.works.get(name),
            selector.select(view),
        );
        let verdict = rules.keep_or_write(view, selection, || render(selection, view, current));
        let is_dispatched = !matches!(
            verdict,
            Err(Keep::Evicting | Keep::AwaitsPurge | Keep::Terminating)
        );
        if is_dispatched && (matches!(selection, Selection::Earlier(_)) || selector.is_behind(name))
        {
            staged.insert(cluster.clone());
        }
        match (verdict, current) {
            (Ok(work), None) => steps.push(step(
                Action::CreateWork { cluster, work },
                "the cluster was chosen",
            )),
            (Ok(work), Some(current)) => {
                outdated.extend((work.spec != current.spec).then(|| cluster.clone()));
                steps.push(step(
                    Action::UpdateWork { cluster, work },
                    "the template or a policy changed",
                ));
            }
            (Err(Keep::Unrenderable(why) | Keep::Restricted(why)), _) => {
                errors.insert(cluster, why);
            }
            (Err(Keep::Held), _) => {
                held.insert(cluster);
            }
            (Err(_), _) => {}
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

/// The names that the Works of a binding can have.
struct WorkNames {
    /// The name that Karmada would give, if it is valid.
    karmada: Option<String>,
    unique: String,
}

impl WorkNames {
    fn of(binding: &ResourceBinding) -> Self {
        let resource = &binding.spec.resource;
        let karmada = names::work_name(&resource.kind, &resource.name, &resource.namespace);
        let group = group_of(&resource.api_version);
        Self {
            karmada: names::is_valid(&karmada).then_some(karmada),
            unique: names::unique_name(group, &resource.kind, &resource.namespace, &resource.name),
        }
    }

    fn for_new_work(&self, snapshot: &Snapshot<'_>, cluster: &str) -> &str {
        let free = self
            .karmada
            .as_ref()
            .filter(|_| !snapshot.work_name_taken.contains(cluster));
        free.unwrap_or(&self.unique)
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
