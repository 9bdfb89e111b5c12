//! The serving floor: how many replicas have to serve elsewhere before a copy gives up those that it serves.
//!
//! The floor is what served when the move began, and at most what the user orders. Only current reports count towards it. A cluster that is
//! not Ready drops out with the replicas that it had before, and the floor is taken anew when it returns.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec, TargetCluster},
    moves::raise_to,
};

use crate::{
    memory::moves::{Departure, MoveMemory},
    objects::binding::{self, has},
    observe::{Facts, copy::CopyView, state::ObservedState, tasks::has_joined},
};

pub(crate) struct Floor<'f, 'a> {
    pub spec: &'a ResourceBindingSpec,
    pub observed: ObservedState<'a>,
    pub memory: &'f MoveMemory,
    /// Returns the replicas that a target cluster is due, after overrides and with an inherited surplus.
    pub due: &'f dyn Fn(&TargetCluster) -> i64,
    /// The template's replicas. A quota may hold the binding below them, which is no order to shrink.
    pub ordered: i32,
    lacking: OnceCell<BTreeMap<&'a str, i64>>,
}

/// How far the replacements of one copy have come.
pub(crate) struct Replacements {
    /// The clusters whose replicas do not all serve.
    pub lacking: Vec<String>,
    /// Whether the replacements that have a cluster all serve.
    pub are_serving: bool,
    /// Whether also as many replicas have a cluster as before.
    pub is_complete: bool,
}

impl<'f, 'a> Floor<'f, 'a> {
    pub(crate) fn new(
        spec: &'a ResourceBindingSpec,
        facts: Facts<'a>,
        memory: &'f MoveMemory,
        due: &'f dyn Fn(&TargetCluster) -> i64,
    ) -> Self {
        Self {
            spec,
            observed: facts.observed,
            memory,
            due,
            ordered: spec.replicas.max(facts.info.replicas.unwrap_or(0)),
            lacking: OnceCell::new(),
        }
    }

    /// Returns the replicas that a target cluster is still to serve. One that is not Ready counts as last reported.
    pub(crate) fn lacking_in(&self, cluster: &str) -> i64 {
        let all = self.lacking.get_or_init(|| {
            let lacking = |target: &TargetCluster| {
                lacking(
                    self.observed,
                    &target.name,
                    self.observed.last_known(&target.name),
                    (self.due)(target),
                )
            };
            self.spec
                .clusters
                .iter()
                .map(|target| (target.name.as_str(), lacking(target)))
                .collect()
        });
        all.get(cluster).copied().unwrap_or(0)
    }

    /// Returns the record of a task's copy. For a task that a user or Karmada began, what serves in the clusters that have joined counts as added.
    pub(crate) fn departure(&self, task: &GracefulEvictionTask) -> Departure {
        let spec = self.spec;
        let observed = self.observed;
        let from = &task.from_cluster;
        self.memory.departure(task).unwrap_or_else(|| {
            let has_run = task
                .creation_timestamp
                .as_ref()
                .is_some_and(|since| since.0.as_second() < observed.now.as_second());
            let is_old = |name: &&String| {
                *name != from
                    && observed.is_ready(name)
                    && !(has_run && has(&spec.clusters, name) && has_joined(task, name))
            };
            let served = observed
                .works
                .keys()
                .filter(is_old)
                .filter_map(|name| Some(observed.copy(name)?.serving));
            let placed = self
                .memory
                .before
                .shares
                .values()
                .copied()
                .map(i64::from)
                .reduce(i64::saturating_add);
            Departure {
                since: observed.now,
                served: served.sum(),
                placed: placed.unwrap_or(i64::MAX),
                is_drain: false,
            }
        })
    }

    /// The replicas of a divided workload are replaced by all its clusters together. A duplicated copy is replaced by the clusters that
    /// have joined the placement, or by any other copy if none has.
    pub(crate) fn replacements(&self, task: &GracefulEvictionTask) -> Replacements {
        let spec = self.spec;
        let observed = self.observed;
        let is_divided = binding::is_divided(spec) && !spec.runs_to_completion;
        let before: BTreeSet<_> = task.clusters_before_failover.iter().collect();
        let has_new = spec
            .clusters
            .iter()
            .any(|target| !before.contains(&target.name));
        let names = spec
            .clusters
            .iter()
            .map(|target| &target.name)
            .filter(|name| {
                if is_divided {
                    observed.is_ready(name)
                } else {
                    !has_new || !before.contains(name)
                }
            });
        // A DaemonSet that matches no node is complete without a pod.
        let lacks_nodes = has_new
            && spec.resource.kind == "DaemonSet"
            && observed
                .copy(&task.from_cluster)
                .is_some_and(|copy| copy.serving > 0)
            && names.clone().all(|name| observed.available(name) == 0);
        let (lacking, serving): (Vec<_>, Vec<_>) =
            names.partition(|name| lacks_nodes || self.lacking_in(name) > 0);
        let are_serving = serving.iter().any(|name| observed.is_fresh(name))
            && (lacking.is_empty() || !(is_divided || has_new));
        let has_places = !is_divided || self.has_enough_places(task);
        let lost = spec
            .clusters
            .iter()
            .map(|target| &target.name)
            .filter(|name| is_divided && !has_places && !observed.is_ready(name));
        Replacements {
            lacking: lacking.into_iter().chain(lost).cloned().collect(),
            are_serving,
            is_complete: are_serving && has_places,
        }
    }

    /// Returns whether the Ready clusters of a divided workload have as many replicas as the floor asks for. Those of an unreachable copy
    /// that have found no cluster are lost already.
    fn has_enough_places(&self, task: &GracefulEvictionTask) -> bool {
        let spec = self.spec;
        let observed = self.observed;
        let had = |target: &TargetCluster| {
            i64::from(
                self.memory
                    .before
                    .shares
                    .get(&target.name)
                    .map_or(0, |before| target.replicas.min(*before)),
            )
        };
        let (ready, lost): (Vec<_>, Vec<_>) = spec
            .clusters
            .iter()
            .cloned()
            .partition(|target| observed.is_ready(&target.name));
        let most = if observed.is_ready(&task.from_cluster) {
            i64::MAX
        } else {
            binding::total(&spec.clusters)
        };
        let placed = self.departure(task).placed.min(most);
        binding::total(&ready)
            >= (placed - lost.iter().map(had).sum::<i64>()).min(self.ordered.into())
    }

    /// Returns whether the copies that are not `going` serve as many replicas as the floor asks for, if a task's copy counts with `size`.
    pub(crate) fn is_met(
        &self,
        task: &GracefulEvictionTask,
        size: i64,
        going: &BTreeSet<&str>,
    ) -> bool {
        let spec = self.spec;
        let due: i64 = spec.clusters.iter().map(self.due).sum();
        let ordered = if spec.replicas > 0 {
            due.max(self.ordered.into())
        } else {
            i64::MAX
        };
        // A copy that is leaving too keeps the floor, but replaces nothing.
        let in_targets: i64 = spec
            .clusters
            .iter()
            .map(|target| self.observed.available(&target.name))
            .sum();
        in_targets >= size.min(ordered)
            && serving_beside(self.observed, &task.from_cluster, going)
                >= (self.departure(task).served + size).min(ordered)
    }
}

/// Returns the replicas that are known to serve outside a cluster, in the copies that are not `going`.
pub(super) fn serving_beside(
    observed: ObservedState<'_>,
    cluster: &str,
    going: &BTreeSet<&str>,
) -> i64 {
    observed
        .works
        .keys()
        .filter(|name| *name != cluster && !going.contains(name.as_str()))
        .map(|name| observed.available(name))
        .sum()
}

/// Returns the replicas that the Ready clusters, but for one, have last reported as serving.
pub(super) fn last_reported(observed: ObservedState<'_>, except: Option<&String>) -> i64 {
    observed
        .works
        .keys()
        .filter(|name| Some(*name) != except && observed.is_ready(name))
        .filter_map(|name| Some(observed.copy(name)?.serving))
        .sum()
}

/// Returns the replicas that a copy lacks of those that it is `due`. What its autoscaler wants beyond those replaces nothing, unless a move
/// has raised the count.
pub(super) fn lacking(
    observed: ObservedState<'_>,
    cluster: &str,
    copy: Option<CopyView>,
    due: i64,
) -> i64 {
    let Some(mut copy) = copy else {
        return due.max(1);
    };
    let due = if due == 0 { copy.assigned } else { due };
    if observed
        .work(cluster)
        .and_then(|work| raise_to(work))
        .is_none()
    {
        copy.wanted = copy.wanted.min(due.max(copy.assigned));
    }
    let is_unreported =
        (!copy.is_applied && copy.serving == 0) || observed.outdated.contains(cluster);
    copy.lacking(due)
        .max((is_unreported || copy.assigned < due).into())
}
