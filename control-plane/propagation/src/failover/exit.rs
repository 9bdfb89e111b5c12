//! The one exit of every move: whether a copy may go, and otherwise why not. Failover, application failover, a drain, a policy edit and
//! preemption differ only in why they begin an eviction task. [`super::handover`] and rebalancing shrink a copy by the same count.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec, TargetCluster},
    moves::{TAINT_OUT_OF_SERVICE, raise_to},
    policy::PurgeMode,
    taint::{self, Eviction},
    well_known,
    work::Health,
};

use super::{
    FailoverRules, PREEMPTION_PRODUCER, TAINT_PRODUCER, backoff,
    copy::CopyView,
    graceful_eviction::{self, EndReason, remaining_seconds},
    observed::ObservedState,
    shares, surplus, taint_eviction,
};
use crate::{binding, jobs, overrides, plan::stuck, status::join_truncated, work};

/// On a binding: its policy has `fencing: Required`.
pub(crate) const FENCING_ANNOTATION: &str = "failover.evenkeel.io/fencing";

/// The moves of one binding.
#[derive(Clone, Copy)]
pub(crate) struct Moves<'a> {
    pub spec: &'a ResourceBindingSpec,
    pub observed: ObservedState<'a>,
    pub rules: FailoverRules,
    /// The binding, if it is known.
    pub binding: Option<&'a ResourceBinding>,
    /// The clusters in which workloads may still use the object.
    pub needed_in: &'a BTreeSet<String>,
}

/// How far the replacements of one copy have come.
#[derive(Default)]
struct Replacements<'a> {
    /// The replicas that do not serve yet, by cluster.
    lacking: BTreeMap<&'a str, i64>,
    /// The replicas that serve in place of the old copy's.
    gained: i64,
    is_complete: bool,
}

/// Returns the replicas that a target cluster is still to serve, if it is `due` so many.
pub(crate) fn lacking(observed: ObservedState<'_>, cluster: &str, due: i64) -> i64 {
    (observed.last_known(cluster)).map_or(due, |copy| copy.lacking(due))
}

impl<'a> Moves<'a> {
    pub fn of(
        binding: &'a ResourceBinding,
        observed: ObservedState<'a>,
        rules: FailoverRules,
        needed_in: &'a BTreeSet<String>,
    ) -> Self {
        Self {
            binding: Some(binding),
            needed_in,
            ..Self::of_spec(&binding.spec, observed, rules)
        }
    }

    pub fn of_spec(
        spec: &'a ResourceBindingSpec,
        observed: ObservedState<'a>,
        rules: FailoverRules,
    ) -> Self {
        static NONE: BTreeSet<String> = BTreeSet::new();
        Self {
            spec,
            observed,
            rules,
            binding: None,
            needed_in: &NONE,
        }
    }

    /// Returns why the copy of an eviction task may go, or else what it waits for.
    ///
    /// 1. An object without pods waits for the workloads that may use it.
    /// 2. A cluster that has just returned is not judged before its reports count, because the eviction may be cancelled.
    /// 3. A copy goes when its replacements serve fully, or when a user orders it.
    /// 4. After the timeout it goes if as many serve in its place as it does. If it is unreachable, one is enough.
    /// 5. A preempted copy waits only for the replacements that have found a cluster, and only until the timeout.
    /// 6. A CronJob that could go waits for its active Jobs, unless a user orders otherwise.
    pub fn exit(&self, task: &GracefulEvictionTask) -> Result<EndReason, String> {
        if self.awaits_only_jobs(task) {
            return Err("its active Jobs to end".to_owned());
        }
        self.exit_without_jobs(task)
    }

    /// Returns whether nothing but its active Jobs keeps a CronJob's copy. It is then suspended, so that it starts no further one.
    pub fn awaits_only_jobs(&self, task: &GracefulEvictionTask) -> bool {
        let from = task.from_cluster.as_str();
        self.spec.resource.kind == "CronJob"
            && self.observed.runs_jobs(from)
            && task.suppress_deletion.is_none()
            && !(self.observed.cluster(from)).is_some_and(taint_eviction::is_force_drained)
            && matches!(
                self.exit_without_jobs(task),
                Ok(EndReason::Replaced | EndReason::TimedOut)
            )
    }

    fn exit_without_jobs(&self, task: &GracefulEvictionTask) -> Result<EndReason, String> {
        let (from, observed) = (task.from_cluster.as_str(), self.observed);
        let Some(cluster) = observed
            .cluster(from)
            .filter(|cluster| !cluster.terminating || self.awaited_purge(task).is_some())
        else {
            // The task supplies the state of a replacement that has had to wait for it.
            let replacements = self.replacements(task);
            let has_state = !task.preserved_label_state.is_empty()
                && !self.spec.clusters.is_empty()
                && task.purge_mode == Some(PurgeMode::Directly)
                && task.producer != PREEMPTION_PRODUCER;
            return if has_state && !replacements.is_complete {
                Err(replacements.describe())
            } else {
                Ok(EndReason::ClusterGone)
            };
        };
        if task.suppress_deletion == Some(true) {
            return Err("you to set suppressDeletion: false in the binding".to_owned());
        }
        // A user wrote the task, and the scheduler has not replaced the cluster yet.
        if task.creation_timestamp.is_none()
            || self.spec.clusters.iter().any(|target| target.name == from)
        {
            return Err("another cluster to be chosen".to_owned());
        }
        let replacements = self.replacements(task);
        if task.purge_mode == Some(PurgeMode::Directly) {
            // The task supplies the replacement's state and size, so it has to last until that has started.
            let is_needed = !task.preserved_label_state.is_empty()
                || self
                    .binding
                    .is_some_and(|binding| surplus::read(binding).contains_key(from));
            // The task would keep a victim from returning, or a replacement at a size that does not fit.
            let is_stuck = |name: &&str| observed.work(name).and_then(stuck::cause).is_some();
            let is_too_large = task.preserved_label_state.is_empty()
                && !replacements.lacking.is_empty()
                && replacements.lacking.keys().all(is_stuck);
            let is_over = (task.producer == PREEMPTION_PRODUCER || is_too_large)
                && remaining_seconds(task, observed, self.rules) <= 0;
            return match self.awaited_purge(task) {
                Some(why) => Err(why),
                None if is_needed && !is_over && !replacements.is_complete => {
                    Err(replacements.describe())
                }
                // The copy is kept for as long as its replacement cannot come, and only its task does that.
                None if observed.has_live_work(from) && replacements.gained <= 0 => {
                    Err(replacements.describe())
                }
                None => Ok(EndReason::Purged),
            };
        }
        if self.needed_in.contains(from) {
            return Err("the workloads that may use it to leave".to_owned());
        }
        if task.reason == super::RELABELLED_REASON
            && remaining_seconds(task, observed, self.rules) > 0
        {
            return Err(
                "a minute to pass, in which its cluster may get its labels back".to_owned(),
            );
        }
        if cluster.ready
            && !observed.is_fresh(from)
            && task.producer == TAINT_PRODUCER
            && self.tolerates(from)
        {
            return Err("a current report, because the cluster has returned".to_owned());
        }
        let has_finished = (self.binding).is_some_and(|one| jobs::has_finished_in(one, from));
        if replacements.is_complete || has_finished || self.is_no_worse_elsewhere(from) {
            return Ok(EndReason::Replaced);
        }
        let is_preempted = task.producer == PREEMPTION_PRODUCER
            && (replacements.lacking.is_empty()
                || remaining_seconds(task, observed, self.rules) <= 0
                || (observed.copy(from)).is_some_and(|copy| copy.is_fresh && copy.serving == 0));
        if is_preempted
            || taint_eviction::is_force_drained(cluster)
            || (task.suppress_deletion == Some(false) && replacements.gained > 0)
        {
            return Ok(EndReason::Released);
        }
        let is_expendable = match observed.copy(from) {
            None => true,
            Some(copy) if copy.is_fresh && copy.has_count => {
                let counted = self.serving_beside(task) + self.returned_shares(task);
                copy.serving <= (replacements.gained - counted).max(0)
            }
            Some(CopyView {
                is_fresh: true,
                job_pods: Some(pods),
                ..
            }) => pods == 0 || replacements.gained > 0,
            Some(copy) if copy.is_fresh && copy.is_builtin && copy.health == Health::Unhealthy => {
                true
            }
            Some(copy) if cluster.ready && !copy.is_fresh => false,
            Some(copy) => {
                replacements.gained
                    >= if copy.is_fresh {
                        copy.serving.max(1)
                    } else {
                        1
                    }
                    || self
                        .spec
                        .clusters
                        .iter()
                        .any(|to| observed.never_reports(from, &to.name))
            }
        };
        if is_expendable && remaining_seconds(task, observed, self.rules) <= 0 {
            return Ok(EndReason::TimedOut);
        }
        Err(replacements.describe())
    }

    /// Returns what the other duplicated copies serve that are leaving. They count on the same replacements.
    fn serving_beside(&self, task: &GracefulEvictionTask) -> i64 {
        let others = (self.spec.graceful_eviction_tasks.iter()).filter(|other| {
            other.from_cluster != task.from_cluster
                && other.suppress_deletion != Some(true)
                && !binding::is_divided(self.spec)
        });
        let serving = |name: &str| {
            let copy = self.observed.copy(name)?;
            (copy.is_fresh || self.observed.is_unjudged(name)).then_some(copy.serving)
        };
        others
            .filter_map(|other| serving(&other.from_cluster))
            .sum()
    }

    /// Returns the earlier shares of the failed clusters to which a divided workload has returned. Those replicas replace nothing.
    fn returned_shares(&self, task: &GracefulEvictionTask) -> i64 {
        let Some(binding) = self.binding else {
            return 0;
        };
        (self.spec.clusters.iter())
            .filter(|target| !task.clusters_before_failover.contains(&target.name))
            .filter(|target| backoff::has_failed_in(binding, &target.name))
            .filter_map(|target| shares::share_before(binding, &target.name))
            .map(i64::from)
            .sum()
    }

    /// Returns whether an object without pods was last reported unhealthy, as an Ingress without an address is, and is applied in
    /// another cluster. It may never become healthy there either.
    fn is_no_worse_elsewhere(&self, from: &str) -> bool {
        let is_applied = |target: &TargetCluster| {
            (self.observed.copy(&target.name)).is_some_and(|copy| copy.is_fresh && copy.is_applied)
        };
        (self.observed.copy(from)).is_some_and(|copy| copy.health == Health::Unhealthy)
            && binding::only_serves_pods(self.spec)
            && self.spec.clusters.iter().any(is_applied)
    }

    /// Returns whether a copy has stopped waiting for a replacement that cannot come: after the timeout, if it is known to serve nothing
    /// or is preempted. A preempted Job does not wait at all.
    pub fn has_given_up(&self, task: &GracefulEvictionTask) -> bool {
        let is_preempted = task.producer == PREEMPTION_PRODUCER;
        let is_idle = (self.observed.copy(&task.from_cluster))
            .is_some_and(|copy| copy.is_fresh && copy.has_count && copy.serving == 0);
        (is_preempted && self.spec.resource.kind == "Job")
            || ((is_preempted || is_idle)
                && remaining_seconds(task, self.observed, self.rules) <= 0)
    }

    /// Returns whether the binding tolerates the taints of a cluster for now.
    pub fn tolerates(&self, cluster: &str) -> bool {
        let tolerations = taint_eviction::tolerations(self.spec, self.rules);
        (self.observed.cluster(cluster)).is_some_and(|view| {
            taint::eviction(&view.taints, &tolerations, self.observed.now) != Eviction::Now
        })
    }

    /// With `purgeMode: Directly`, returns what keeps the replacement of a task's copy from starting.
    pub fn awaited_purge(&self, task: &GracefulEvictionTask) -> Option<String> {
        let from = task.from_cluster.as_str();
        if task.purge_mode != Some(PurgeMode::Directly) || !self.observed.works.contains_key(from) {
            return None;
        }
        // The objects of a deleted cluster that is not Ready are given up.
        let cluster = (self.observed.cluster(from)).filter(|one| one.ready || !one.terminating)?;
        let fence = format!("the cluster to return, or for its taint {TAINT_OUT_OF_SERVICE}");
        let mut required = self.spec.required_by.iter().flat_map(|one| &one.clusters);
        if cluster.ready && required.any(|target| target.name == from) {
            Some("the workloads that depend on it to leave".to_owned())
        } else if cluster.ready {
            Some("its pods to end".to_owned())
        } else if taint_eviction::is_out_of_service(cluster) {
            None
        } else if self
            .binding
            .is_some_and(|binding| binding::annotation(binding, FENCING_ANNOTATION).is_some())
        {
            Some(fence)
        } else {
            (graceful_eviction::fenced_seconds(task, self.observed, self.rules) > 0)
                .then(|| format!("{fence}, until the eviction timeout"))
        }
    }

    /// Returns whether no replica may start, because an old copy has to end first.
    pub fn awaits_purge(&self) -> bool {
        (self.spec.graceful_eviction_tasks.iter()).any(|task| self.awaited_purge(task).is_some())
    }

    /// Returns the replicas that a target cluster is still to serve. It lacks at least one while its Work is about to change.
    fn lacking_in(&self, target: &TargetCluster) -> i64 {
        let (name, observed) = (target.name.as_str(), self.observed);
        let Some(copy) = observed.copy(name) else {
            return i64::from(target.replicas).max(1);
        };
        let annotations = observed
            .works
            .get(name)
            .and_then(|work| work.metadata.annotations.as_ref());
        let is_overridden = annotations.is_some_and(|all| {
            overrides::APPLIED_ANNOTATIONS
                .iter()
                .any(|key| all.contains_key(*key))
        });
        let due = if is_overridden || !copy.has_count {
            copy.assigned
        } else {
            copy.assigned.max(target.replicas.into())
        };
        let is_unreported = !copy.is_applied && copy.serving == 0;
        lacking(observed, name, due).max((observed.outdated.contains(name) || is_unreported).into())
    }

    /// The replicas of a divided workload are replaced by all its clusters together. A duplicated copy is replaced by the clusters that
    /// joined the placement, or by any other copy if none did.
    fn replacements(&self, task: &GracefulEvictionTask) -> Replacements<'a> {
        let (spec, observed) = (self.spec, self.observed);
        let is_divided = binding::is_divided(spec) && spec.resource.kind != "Job";
        let before: BTreeSet<_> = task.clusters_before_failover.iter().collect();
        let is_new = |target: &&TargetCluster| !before.contains(&target.name);
        let has_new = spec.clusters.iter().any(|target| is_new(&target));
        let targets =
            || (spec.clusters.iter()).filter(|target| is_divided || !has_new || is_new(target));
        let source = observed.copy(&task.from_cluster);
        // What a dead cluster lacked before the move is not waited for, unless the old copy serves beyond its share in its place.
        let mut stood_in = (source.as_ref().zip(task.replicas))
            .filter(|(copy, _)| copy.is_fresh || observed.is_unjudged(&task.from_cluster))
            .map_or(0, |(copy, share)| {
                (copy.serving.min(copy.assigned) - i64::from(share)).max(0)
            });
        let is_bystander = |target: &&TargetCluster| {
            is_divided
                && !is_new(target)
                && observed
                    .cluster(&target.name)
                    .is_some_and(|view| !view.ready)
                && observed.work(&target.name).is_some_and(|work| {
                    raise_to(work).is_none() && work::replicas(work) >= Some(target.replicas.into())
                })
                && !self
                    .binding
                    .is_some_and(|binding| shares::has_grown(binding, target))
        };
        let mut lacking: BTreeMap<_, _> = targets()
            .map(|target| {
                let mut count = self.lacking_in(target);
                if is_bystander(&target) {
                    count = count.min(stood_in);
                    stood_in -= count;
                }
                (target.name.as_str(), count)
            })
            .filter(|(_, count)| *count > 0)
            .collect();
        let fresh = || {
            targets().filter_map(|target| {
                Some((
                    target,
                    observed.copy(&target.name).filter(|copy| copy.is_fresh)?,
                ))
            })
        };
        let serving: i64 = fresh().map(|(_, copy)| copy.serving).sum();
        // A DaemonSet that matches no node is complete without a pod.
        if has_new
            && serving == 0
            && spec.resource.kind == "DaemonSet"
            && source.as_ref().is_some_and(|copy| copy.serving > 0)
        {
            lacking.extend(targets().map(|target| (target.name.as_str(), 1)));
        }
        let has_complete = fresh().any(|(target, _)| !lacking.contains_key(target.name.as_str()));
        if !is_divided {
            return Replacements {
                is_complete: has_complete && (!has_new || lacking.is_empty()),
                gained: serving,
                lacking,
            };
        }
        // The replicas that found no cluster are lost already if the old one is not Ready.
        let is_reachable = observed
            .cluster(&task.from_cluster)
            .is_some_and(|view| view.ready);
        // Replicas that had no cluster before the move are not waited for.
        let due = self
            .binding
            .and_then(shares::total_before)
            .unwrap_or(i64::MAX)
            .min(spec.replicas.into());
        let unplaced = (due - binding::total(&spec.clusters)).max(0) * i64::from(is_reachable);
        let missing = lacking.values().sum::<i64>() + unplaced;
        let size = source.map_or(0, |copy| copy.assigned.max(copy.wanted));
        Replacements {
            is_complete: has_complete && missing == 0,
            gained: (size - missing).min(serving),
            lacking,
        }
    }

    /// Returns a sentence for each copy that waits to go.
    pub fn describe(&self) -> Vec<String> {
        let tasks = self.spec.graceful_eviction_tasks.iter();
        tasks
            .filter_map(|task| {
                Some(format!(
                    "The copy in {} waits for {}.",
                    task.from_cluster,
                    self.exit(task).err()?
                ))
            })
            .collect()
    }

    /// Returns whether the eviction from a cluster is to be cancelled, if the scheduler agrees. Its cause is gone, and the copy is
    /// available, was only drained, or has had the whole timeout. `is_failing` says that the application has not recovered there,
    /// or that its preemptor still needs the capacity.
    pub fn may_cancel(&self, task: &GracefulEvictionTask, is_failing: bool) -> bool {
        let from = task.from_cluster.as_str();
        let is_cause_gone = match task.producer.as_str() {
            TAINT_PRODUCER => self.tolerates(from),
            super::APPLICATION_PRODUCER | PREEMPTION_PRODUCER => !is_failing,
            _ => false,
        };
        let was_drained = task.message.contains(well_known::TAINT_DRAIN);
        let should_stay = self.observed.availability(from) == Some(Health::Healthy)
            || was_drained
            || task.producer == PREEMPTION_PRODUCER
            || self.needed_in.contains(from)
            || remaining_seconds(task, self.observed, self.rules) <= 0;
        let is_unreplaced = || {
            self.observed.available(from) > 0
                && (self.spec.clusters.iter()).all(|target| self.observed.is_fresh(&target.name))
                && self.replacements(task).gained <= 0
        };
        let can_stay = match task.purge_mode {
            // Later on, a replacement that serves has the current data, and the old copy only waits for its user.
            Some(PurgeMode::Never) => {
                was_drained
                    && self.observed.has_live_work(from)
                    && (remaining_seconds(task, self.observed, self.rules) > 0
                        || self.spec.clusters.is_empty()
                        || is_unreplaced())
            }
            // The old copy is not deleted for as long as its replacement cannot come.
            Some(PurgeMode::Directly) => self.observed.has_live_work(from),
            _ => self.observed.works.contains_key(from),
        };
        is_cause_gone
            && should_stay
            && can_stay
            && self
                .observed
                .cluster(from)
                .is_some_and(|cluster| cluster.ready)
    }
}

impl Replacements<'_> {
    fn describe(&self) -> String {
        if self.lacking.is_empty() {
            return "a Ready cluster to take its place".to_owned();
        }
        format!(
            "the replacement in {} to serve",
            join_truncated(self.lacking.keys().map(ToString::to_string).collect())
        )
    }
}
