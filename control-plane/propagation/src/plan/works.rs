//! Plans which Works of a binding to create, update and delete.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    names,
    policy::PurgeMode,
    work::Work,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{
    Action, Hold, PlannedAction, Snapshot, find_cluster, impaired,
    interpret::MoveInputs,
    keep_or_write::{Keep, WorkRules},
    refused,
    removal::{self, RemovalCause},
    replacement,
    selectors::Selectors,
    staged::{self, StagedRenderer},
    step,
    twins::{self, Twins},
    volumes,
};
use crate::{
    binding,
    events::TemplateEvent,
    failover::{
        exit::Moves, handover, handover::Handover, observed::ObservedState, surplus,
        taint_eviction::is_force_drained,
    },
    jobs,
    rollout::selection::{Selection, Selector},
    status::Delivery,
    template::{TemplateInfo, group_of},
    work,
    work::{RenderError, Renderer, WorkParams},
};

/// The planned writes to a binding's Works, and the resulting delivery state.
#[derive(Default)]
pub(super) struct WorksPlan {
    pub steps: Vec<PlannedAction>,
    /// The replicas of each Work that the steps create, by cluster.
    pub created: BTreeMap<String, Option<i64>>,
    pub delivery: Delivery,
    pub events: Vec<TemplateEvent>,
    /// A sentence for each copy that waits to go or to shrink.
    pub moving: Vec<String>,
    /// By cluster, the workload for whose pods a Service keeps an earlier selector.
    pub earlier_selectors: BTreeMap<String, String>,
    /// The seconds after which to reconcile again.
    pub requeue_after: Option<i64>,
}

pub(super) fn plan_works(
    snapshot: &Snapshot<'_>,
    (template, info): (&Value, &TemplateInfo),
    binding: &ResourceBinding,
    hold: Hold,
    (abbreviates_twins, inputs): (bool, &MoveInputs),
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
    let selector = Selector::new(snapshot, template, info, binding).awaiting(inputs);
    let latest = Renderer::new(template, info, &snapshot.interpreter, &snapshot.overrides);
    let views = work::targets(&binding.spec)
        .into_iter()
        .filter_map(|name| find_cluster(snapshot.fleet, name));
    let renderer = StagedRenderer::new(&selector, latest, views);
    let overridden = |target: &TargetCluster| {
        renderer.overridden_replicas(binding, find_cluster(snapshot.fleet, &target.name)?)
    };
    // The Works of an earlier revision keep its generation, so only those of a StatefulSet can tell a scale-down from a move.
    let shows_edits = (binding.spec.clusters.iter())
        .filter_map(|target| find_cluster(snapshot.fleet, &target.name))
        .filter(|view| !selector.is_withheld(view))
        .any(|view| !matches!(selector.select(view), Selection::Earlier(_)))
        || (binding.spec.clusters.iter())
            .filter_map(|target| snapshot.works.get(&target.name))
            .all(|work| volumes::ordered(work, binding.spec.replicas) > 0);
    let pending_handover = handover::handover(
        &binding.spec,
        ObservedState {
            generation: if shows_edits { info.generation } else { 0 },
            ..observed
        },
        rules,
        overridden,
    );
    let leaving = updated_while_leaving(binding, observed, &selector);
    let moves = Moves::of(binding, observed, rules, &snapshot.needed_in);
    let mut requested = with_moves(binding, observed, &pending_handover, &leaving);
    // A cluster that may not grow yet still gets the user's edits, at the size that it has.
    if moves.awaits_purge() && binding.spec.resource.kind != "Job" {
        for target in &mut requested.to_mut().spec.clusters {
            let size = observed
                .desired_replicas(&target.name)
                .and_then(|size| i32::try_from(size).ok());
            target.replicas = target.replicas.min(size.unwrap_or(i32::MAX));
        }
    }
    let mut job = jobs::assign(template, binding, &snapshot.works);
    job.give_up(|name| observed.cluster(name).is_some_and(is_force_drained));
    let (mut targets, mut desired) = (
        work::targets(&binding.spec),
        work::desired_clusters(&binding.spec),
    );
    desired.extend(leaving.keys());
    for clusters in [&mut targets, &mut desired] {
        clusters.extend(job.kept.iter().map(String::as_str));
        clusters.retain(|cluster| !job.idle.contains(*cluster));
    }
    let (mut steps, mut errors) = (Vec::new(), snapshot.rejected.clone());
    let (mut outdated, mut held, mut staged) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let mut obstacles = replacement::obstacles(snapshot, (binding, hold), &selector, &renderer);
    obstacles.retain(|obstacle| obstacle.is_blocking);
    let has_no_replacement = binding.spec.clusters.is_empty() && info.replicas != Some(0);
    let mut requeue_after = pending_handover.requeue_after;
    for (cluster, current) in &snapshot.works {
        if refused::is_refused(binding, current) {
            steps.extend(refused::revise(
                binding,
                observed,
                cluster,
                current,
                moves.awaits_purge(),
            ));
            requeue_after = (refused::reports_count_in(observed)
                .into_iter()
                .chain(requeue_after))
            .min();
            continue;
        }
        let mut tasks = binding.spec.graceful_eviction_tasks.iter();
        // `purgeMode: Directly` would delete a copy for a replacement that cannot come.
        let is_kept = (!obstacles.is_empty() || has_no_replacement)
            && tasks.any(|task| task.from_cluster == *cluster && !moves.has_given_up(task))
            && !observed.cluster(cluster).is_some_and(is_force_drained);
        if !targets.contains(cluster.as_str()) && !is_kept {
            let cause = match find_cluster(snapshot.fleet, cluster) {
                Some(view) if !view.terminating => RemovalCause::ClusterNotChosen,
                _ => RemovalCause::Unbound,
            };
            steps.extend(removal::remove_work(
                snapshot,
                cluster,
                current,
                cause,
                Some(binding),
            ));
        }
    }
    let mut events = Vec::new();
    let rules = WorkRules {
        snapshot,
        binding,
        selector: &selector,
        desired,
        awaits_purge: moves.awaits_purge(),
        hold,
    };
    let (names, total) = (WorkNames::of(binding), binding.spec.replicas);
    // A move may coincide with a scale-down, or with one that a quota holds.
    let may_be_move = || {
        let gains = |target: &TargetCluster| {
            observed.desired_replicas(&target.name) < Some(target.replicas.into())
        };
        hold != Hold::Nothing || binding.spec.clusters.iter().any(gains)
    };
    let render = |selection: Selection<'_>,
                  view: &ClusterView,
                  current: Option<&Work>|
     -> Result<(Work, Option<TemplateEvent>), String> {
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
        let mut tasks = binding.spec.graceful_eviction_tasks.iter();
        if tasks.any(|task| task.from_cluster == view.name && moves.awaits_only_jobs(task)) {
            work.spec.workload.manifests[0]["spec"]["suspend"] = true.into();
        }
        let mut event = None;
        if let Some(current) = current {
            jobs::keep_manifest(&mut work, current);
            event = volumes::retain_claims(&mut work, current, (&view.name, total), may_be_move);
        } else {
            volumes::retain_claims_of_takeover(&mut work, total);
        }
        removal::mark_live(&mut work, binding);
        let since = pending_handover
            .clusters
            .get(&view.name)
            .map(|(_, since)| *since);
        handover::annotate(&mut work, since);
        surplus::mark_gain(&mut work, binding, &view.name, observed);
        Ok((work, event))
    };
    let selectors = Selectors::of(snapshot, template, inputs.pod_labels.as_deref());
    let mut earlier_selectors = BTreeMap::new();
    let has_twins = abbreviates_twins
        && selectors.is_none()
        && hold == Hold::Nothing
        && snapshot.overrides.is_empty()
        && job.completions.is_empty()
        && binding.spec.graceful_eviction_tasks.is_empty()
        && pending_handover.clusters.is_empty();
    let (mut twins, mut created) = (Twins::new(binding), BTreeMap::new());
    for &name in &targets {
        let Some(view) = find_cluster(snapshot.fleet, name) else {
            continue;
        };
        let (cluster, current, selection) = (
            name.to_owned(),
            snapshot.works.get(name),
            selector.select(view),
        );
        let variant = (has_twins && current.is_none() && matches!(selection, Selection::Unstaged))
            .then(|| twins.variant(name, names.for_new_work(snapshot, name)));
        let mut event = None;
        let mut verdict = rules.keep_or_write(view, selection, |selection| {
            if let Some(twin) = variant.and_then(|variant| twins.abbreviated(variant, name)) {
                return Ok(twin);
            }
            let mut work;
            (work, event) = render(selection, view, current)?;
            let held =
                (selectors.as_ref()).and_then(|all| all.follow_pods(&mut work, current, name));
            earlier_selectors.extend(held.map(|workload| (cluster.clone(), workload.to_owned())));
            Ok(work)
        });
        // A hold or a restriction may have brought an earlier manifest back.
        if let (Ok(work), Some(current)) = (&mut verdict, current) {
            event = volumes::retain_claims(work, current, (name, total), may_be_move).or(event);
        }
        events.extend(event.filter(|_| verdict.is_ok()));
        if let (Ok(work), Ok(renderer)) = (&verdict, renderer.renderer(selection)) {
            let skipped = renderer
                .warn_of_skipped_images(work, view)
                .filter(|event| !events.contains(event));
            events.extend(skipped);
        }
        let is_dispatched = !matches!(
            verdict,
            Err(Keep::Evicting | Keep::AwaitsPurge | Keep::Terminating)
        );
        let is_behind = matches!(selection, Selection::Earlier(_))
            || earlier_selectors.contains_key(name)
            || selector.is_behind(name)
            || selector.is_withheld(view)
            || (matches!(verdict, Err(Keep::RolloutUndecided))
                && (selector.is_left_over(view) || selector.is_frozen(view)));
        if is_dispatched && is_behind {
            staged.insert(cluster.clone());
        }
        match (verdict, current) {
            (Ok(work), None) => {
                let replicas = if let Some(variant) = variant {
                    twins.add(variant, cluster.clone(), work)
                } else {
                    let replicas = work::replicas(&work);
                    steps.push(twins::creation(cluster.clone(), work));
                    replicas
                };
                created.insert(cluster, replicas);
            }
            (Ok(work), Some(current)) if staged::needs_recreation(current, &work) => {
                steps.extend(staged::recreate(snapshot, name, current, &work, binding));
                outdated.insert(cluster);
            }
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
    steps.extend(twins.into_steps());
    errors.retain(|cluster, _| targets.contains(cluster.as_str()));
    outdated.extend(errors.keys().cloned());
    let observed = ObservedState {
        outdated: &outdated,
        ..observed
    };
    let mut moving = Moves { observed, ..moves }.describe();
    moving.extend(obstacles.into_iter().map(|obstacle| obstacle.message));
    let frozen = targets.iter().filter(|name| !rules.desired.contains(*name));
    moving.extend(frozen.map(|name| format!("The copy in {name} is not updated meanwhile.")));
    let shrinking = pending_handover
        .clusters
        .iter()
        .filter(|(name, (kept, _))| {
            binding
                .spec
                .clusters
                .iter()
                .any(|target| target.name == **name && target.replicas < *kept)
        });
    moving.extend(shrinking.map(|(name, (kept, _))| {
        format!("The copy in {name} keeps {kept} replicas until the other clusters serve theirs.")
    }));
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
        created,
        delivery,
        events,
        moving,
        earlier_selectors,
        requeue_after,
    }
}

/// The names that the Works of a binding can have.
pub(super) struct WorkNames {
    /// The name that Karmada would give, if it is valid.
    karmada: Option<String>,
    unique: String,
}

impl WorkNames {
    pub fn of(binding: &ResourceBinding) -> Self {
        let resource = &binding.spec.resource;
        let karmada = names::work_name(&resource.kind, &resource.name, &resource.namespace);
        let group = group_of(&resource.api_version);
        Self {
            karmada: names::is_valid(&karmada).then_some(karmada),
            unique: names::unique_name(group, &resource.kind, &resource.namespace, &resource.name),
        }
    }

    pub fn for_new_work(&self, snapshot: &Snapshot<'_>, cluster: &str) -> &str {
        let free = self
            .karmada
            .as_ref()
            .filter(|_| !snapshot.work_name_taken.contains(cluster));
        free.unwrap_or(&self.unique)
    }
}

/// Returns the clusters that a workload is leaving and whose copies get its edits meanwhile, each with its replicas. A Job cannot change,
/// `purgeMode: Never` keeps a copy for inspection, and a rollout does not watch these clusters.
fn updated_while_leaving<'a>(
    binding: &'a ResourceBinding,
    observed: ObservedState<'_>,
    selector: &Selector<'_>,
) -> BTreeMap<&'a str, Option<i32>> {
    let spec = &binding.spec;
    let tasks = (spec.graceful_eviction_tasks.iter()).filter(|task| {
        !matches!(
            task.purge_mode,
            Some(PurgeMode::Directly | PurgeMode::Never)
        ) && spec.resource.kind != "Job"
            && !selector.is_running()
            && !selector.is_behind(&task.from_cluster)
            && observed.has_live_work(&task.from_cluster)
    });
    tasks
        .map(|task| {
            let cluster = task.from_cluster.as_str();
            let may_grow = !spec.placement.as_ref().is_some_and(binding::divides)
                && task.replicas.is_some()
                && observed
                    .cluster(cluster)
                    .is_some_and(|view| !impaired::is_closed(spec, view));
            let current = observed
                .desired_replicas(cluster)
                .and_then(|count| i32::try_from(count).ok());
            let is_counted = spec.replicas > 0 || spec.replica_requirements.is_some();
            (
                cluster,
                current.filter(|_| is_counted).map(|count| {
                    if may_grow {
                        spec.replicas
                    } else {
                        count.min(spec.replicas)
                    }
                }),
            )
        })
        .collect()
}

/// Returns the binding with the replicas that its clusters run while it moves.
fn with_moves<'a>(
    binding: &'a ResourceBinding,
    observed: ObservedState<'_>,
    pending_handover: &Handover,
    leaving: &BTreeMap<&str, Option<i32>>,
) -> Cow<'a, ResourceBinding> {
    if pending_handover.clusters.is_empty() && binding.spec.graceful_eviction_tasks.is_empty() {
        return Cow::Borrowed(binding);
    }
    let (added, mut moving) = (surplus::by_target(binding, observed.fleet), binding.clone());
    for target in &mut moving.spec.clusters {
        let kept = pending_handover
            .clusters
            .get(&target.name)
            .map_or(0, |(replicas, _)| *replicas);
        target.replicas = kept.max(
            target
                .replicas
                .saturating_add(added.get(target.name.as_str()).copied().unwrap_or(0)),
        );
    }
    moving
        .spec
        .clusters
        .extend(leaving.iter().filter_map(|(name, replicas)| {
            Some(TargetCluster {
                name: (*name).to_owned(),
                replicas: (*replicas)?,
                ..TargetCluster::default()
            })
        }));
    Cow::Owned(moving)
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
