//! The health of each cluster with its revision.

use std::collections::BTreeMap;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::work;
use evenkeel_shared::rollout::{ClusterRolloutState as State, StagedRolloutStatus};
use evenkeel_stages::{
    checks::{self, Evidence, Verdict},
    clock::Health,
    strategy::Strategy,
};

use super::{
    neighbours,
    notes::{Awaited, Named, Remark},
};
use crate::{
    input::{Snapshot, depends_on::Prerequisite, failover::RecentlyReady, rollouts::Dependency},
    memory::TrackedWork,
    objects::binding,
    observe::{Facts, copy::CopyView, reports, single_writer::awaits_purge, state::ObservedState},
    revise::{Revision, Wait, baseline, configuration, paused::is_paused, selection::Selector},
};

/// The seconds after which a cluster that awaits a confirmation is looked at again.
const AWAITED_RECHECK_SECONDS: i64 = 60;

/// One cluster that takes part in a rollout.
pub(super) struct Participant<'a> {
    pub view: &'a ClusterView,
    /// Whether the cluster is Ready, its dispatching is not suspended, and it can judge the revision. Other clusters are skipped.
    pub is_available: bool,
    /// Whether its pods do not run for a cause that is older than its revision.
    pub was_degraded_before: bool,
    /// The seconds until the reports of a cluster that has just become Ready count.
    pub untrusted_for: Option<i64>,
    /// Whether the agent has applied the cluster's revision.
    pub has_applied: bool,
    /// Whether the cluster's Work has its revision.
    pub has_work: bool,
    /// Whether a quota, a restriction or a `dependsOn` keeps the revision, or a dependency of it, out of the cluster's Works.
    pub is_held: bool,
    /// Whether a dependency of the revision waits for the rollout of another workload.
    pub is_blocked: bool,
    /// The generations of the Work and of the member's object together, so that scaling by either side changes the number. It is `None`
    /// if the Work is about to change.
    pub generation: Option<i64>,
    pub health: Health,
    /// What the checks of its stage say about the running revision.
    pub verdict: Verdict,
    /// The seconds for which it has to be healthy.
    pub soak: i64,
    /// See [`Evidence::silence`].
    pub silence: Option<i64>,
    /// Why the cluster is not healthy with its revision by its last report, even if that does not count yet.
    pub problem: Option<String>,
}

impl Participant<'_> {
    pub(super) fn evidence(&self) -> Evidence<'_> {
        Evidence {
            health: &self.health,
            generation: self.generation,
            verdict: &self.verdict,
            silence: self.silence,
        }
    }

    pub(super) fn is_healthy(&self) -> bool {
        matches!(self.health, Health::Healthy)
    }
}

pub(super) type Participants<'a> = BTreeMap<&'a str, Participant<'a>>;

/// Returns the clusters that follow the template's own rollout, with their health.
pub(super) fn observe<'a>(facts: Facts<'a>, revision: &'a Revision<'a>) -> Participants<'a> {
    let selector = &revision.selector;
    let empty = StagedRolloutStatus::default();
    let status = selector.stored.unwrap_or(&empty);
    let awaits_purge = awaits_purge(revision.binding, facts.observed, facts.rules);
    let participant = |name: &'a str| {
        let view = facts
            .observed
            .cluster(name)
            .filter(|view| !view.terminating && !selector.follows_dependents(view))?;
        let number = selector.own().revision_for(status, view);
        let work = facts.snapshot.works.get(name).filter(|work| {
            selector
                .content_of(status, number)
                .is_some_and(|content| content.is_in(work))
                && !configuration::is_behind(work, status.objects(number))
        });
        let share = i64::from(binding::share(&revision.binding.spec.clusters, name));
        // A Work that has its content and its share is not about to change, and nothing can be in its way.
        let is_complete = work.is_some_and(|work| {
            awaits_purge || work::replicas(work).is_none_or(|count| count >= share)
        });
        let next = (!is_complete).then(|| revision.work(view, revision.binding));
        let member = Member {
            facts,
            selector,
            status,
            view,
            work,
            awaited: selector.awaited_dependency(status, number, name),
            is_held: matches!(next, Some(Err(Wait::Quota))),
            error: facts
                .snapshot
                .rejected
                .get(name)
                .cloned()
                .or_else(|| next.as_ref()?.as_ref().err()?.error()),
            is_outdated: matches!(&next, Some(Ok(next)) if work.is_none_or(|work| work.spec != next.spec)),
            awaits_purge,
        };
        Some((name, member.participant()))
    };
    binding::desired_clusters(&revision.binding.spec)
        .into_iter()
        .filter_map(participant)
        .collect()
}

/// What is known about one cluster and its revision.
struct Member<'s, 'a> {
    facts: Facts<'a>,
    selector: &'a Selector<'a>,
    status: &'s StagedRolloutStatus,
    view: &'a ClusterView,
    /// The cluster's Work, if it has the revision.
    work: Option<&'a TrackedWork>,
    /// See [`Selector::awaited_dependency`].
    awaited: Option<(&'a Dependency, Option<&'a TrackedWork>)>,
    /// Whether a quota keeps the revision out.
    is_held: bool,
    error: Option<String>,
    is_outdated: bool,
    awaits_purge: bool,
}

impl<'a> Member<'_, 'a> {
    fn participant(&self) -> Participant<'a> {
        let Facts {
            snapshot, observed, ..
        } = self.facts;
        let view = self.view;
        let name = self.view.name.as_str();
        let spec = &self.selector.binding.spec;
        let lacks_dependency = self.awaited.filter(|(_, work)| work.is_none());
        let is_limited = (self.is_held
            && !changes_shared_dependency(self.selector, self.status, name))
            || snapshot.restrictions.forbidding(view, spec).is_some()
            || self.prerequisite().is_some();
        let mut untrusted_for = snapshot.recently_ready.remaining_seconds(name);
        // The member is ahead of a restored store, so its reports are about another revision.
        if snapshot
            .works
            .get(name)
            .is_some_and(crate::observe::confirmation::is_awaited)
        {
            untrusted_for = Some(AWAITED_RECHECK_SECONDS);
        }
        let has_applied = self.awaited.is_none() && self.work.is_some_and(|work| work.is_applied());
        let reported = match self.wait() {
            Some(why) => Health::Waiting(why.to_string()),
            // A thin link says nothing against the revision.
            None if view.is_behind && !has_applied && self.error.is_none() => {
                Health::Waiting(Remark::Downloading.to_string())
            }
            None => self.health(),
        };
        Participant {
            view,
            is_available: view.ready
                && !binding::is_suspended(spec, name)
                && !self.was_degraded_before(),
            was_degraded_before: self.was_degraded_before(),
            untrusted_for,
            is_blocked: lacks_dependency.is_some_and(|(dependency, _)| dependency.is_shared),
            has_work: self.work.is_some(),
            is_held: (self.work.is_none() || lacks_dependency.is_some()) && is_limited,
            has_applied,
            generation: self.work.filter(|_| !self.is_outdated).and_then(|work| {
                Some(
                    work.metadata
                        .generation?
                        .saturating_add(observed.copy(name)?.generation),
                )
            }),
            verdict: self.verdict(),
            soak: self.soak(),
            silence: snapshot.rollout.silence_of(name),
            problem: reported.problem().map(str::to_owned),
            health: match reported {
                Health::Healthy | Health::Unhealthy(_) if untrusted_for.is_some() => {
                    Health::Waiting(Remark::Untrusted.to_string())
                }
                _ => reported,
            },
        }
    }

    /// Returns the policy that keeps the revision, or a dependency of it, out of the cluster.
    fn prerequisite(&self) -> Option<&'a Prerequisite> {
        self.facts.snapshot.order.prerequisites.get(&self.view.name)
    }

    /// Returns the strategy, unless the cluster need not prove its revision: the rollout has ended, or has had no pods to judge.
    fn judging_strategy(&self) -> Option<&'a Strategy> {
        let own = self.selector.own();
        let has_had_no_pods =
            self.selector.info.replicas == Some(0) && !own.had_replicas(self.status.revision);
        if !self.status.is_running() || has_had_no_pods {
            return None;
        }
        own.strategy.as_deref()
    }

    fn stands_in_for(&self) -> &[String] {
        self.status
            .cluster(&self.view.name)
            .map_or(&[], |cluster| &cluster.stands_in_for)
    }

    fn soak(&self) -> i64 {
        self.judging_strategy().map_or(0, |strategy| {
            strategy.soak_of(&strategy.stage_of(self.view).name, self.stands_in_for())
        })
    }

    /// Checks judge pods, so the other objects of a policy pass without them.
    fn verdict(&self) -> Verdict {
        let Some(strategy) = self
            .judging_strategy()
            .filter(|_| binding::runs_pods(&self.selector.binding.spec))
        else {
            return Verdict::Passed;
        };
        let all = strategy.checks_of(&strategy.stage_of(self.view).name, self.stands_in_for());
        checks::judge(
            all,
            &self.status.checks,
            (&self.view.name, self.status.revision),
            self.facts.now,
        )
    }

    /// Returns whether the cluster has the new revision, whose pods do not run for a cause that is older. One with a superseded
    /// revision must not be skipped, because the latest may be the cure.
    fn was_degraded_before(&self) -> bool {
        let revision = self.selector.own().revision_for(self.status, self.view);
        self.work.is_some_and(reports::was_degraded_before)
            && revision == self.status.revision
            && revision > self.status.stable_revision
    }

    /// Returns why the cluster cannot be judged now.
    fn wait(&self) -> Option<Remark<'a>> {
        let Facts {
            snapshot, observed, ..
        } = self.facts;
        let selector = self.selector;
        let name = self.view.name.as_str();
        let waits = [
            (!self.view.ready, Remark::NotReady),
            (
                self.facts
                    .holds
                    .in_cluster(&selector.binding.spec, name)
                    .is_some(),
                Remark::Suspended,
            ),
            (self.is_held, Remark::Quota),
            (
                !observed.has_live_work(name)
                    && (self.awaits_purge || snapshot.works.contains_key(name)),
                Remark::EarlierCopy,
            ),
            (
                is_unproven(selector, self.status, name),
                Remark::ScaledToZero,
            ),
            (
                is_stage_idle(selector, self.status, observed, name),
                Remark::IdleStage,
            ),
        ];
        if let Some((_, why)) = waits.into_iter().find(|(applies, _)| *applies) {
            return Some(why);
        }
        if let Some(prerequisite) = self.prerequisite() {
            return Some(Remark::Prerequisite(prerequisite));
        }
        // A restriction would keep any revision out, and its dependencies too.
        let forbidding = snapshot
            .restrictions
            .forbidding(self.view, &selector.binding.spec);
        if (self.awaited.is_some() || self.error.is_some())
            && let Some(restriction) = forbidding
        {
            return Some(Remark::Forbidden(restriction));
        }
        let (dependency, work) = self.awaited?;
        let awaited = match (dependency.works.get(name), work) {
            (Some(one), _) if one.spec.suspend_dispatching => Awaited::Suspended,
            (Some(one), None) if one.metadata.deletion_timestamp.is_some() => Awaited::Terminating,
            (_, None) if dependency.is_shared => Awaited::Shared(neighbours::sharing(
                self.status,
                &self.facts.snapshot.neighbours,
            )),
            _ => return None,
        };
        Some(Remark::Dependency(&dependency.reference, awaited))
    }

    fn health(&self) -> Health {
        let status = self.status;
        let name = self.view.name.as_str();
        // The caller decides whether the last report counts yet.
        let observed = ObservedState {
            recently_ready: &RecentlyReady::default(),
            ..self.facts.observed
        };
        let is_first_proof =
            status.is_running() && status.stages.iter().all(|stage| stage.end_time.is_none());
        let unhealthy = |why: Remark<'_>| Health::Unhealthy(why.to_string());
        if let Some((Dependency { reference, .. }, work)) = self.awaited {
            return unhealthy(Remark::Dependency(reference, Awaited::Unhealthy(work)));
        }
        let has_passed = |work| {
            observed.is_rolled_out(name)
                || observed.is_applied_without_status(name)
                || baseline::is_excused(work)
        };
        match (&self.error, self.work) {
            (Some(error), _) => Health::Unhealthy(error.clone()),
            (_, Some(work)) if is_first_proof && baseline::has_lost_all_pods(work) => {
                unhealthy(Remark::NoNode)
            }
            (_, Some(work)) if !self.is_outdated && has_passed(work) => Health::Healthy,
            (_, Some(work))
                if work.is_applied() && work.spec.workload.manifests.iter().any(is_paused) =>
            {
                Health::Waiting(Remark::Paused.to_string())
            }
            (_, Some(work)) if self.was_degraded_before() => {
                Health::Waiting(Remark::AilingBefore(work).to_string())
            }
            (_, work) => unhealthy(Remark::Unhealthy(work)),
        }
    }
}

/// Returns whether a cluster's revision changes a dependency that other rollouts have too. It cannot be taken back without them.
fn changes_shared_dependency(
    selector: &Selector<'_>,
    status: &StagedRolloutStatus,
    cluster: &str,
) -> bool {
    let Some((revision, previous)) = status
        .cluster(cluster)
        .and_then(|cluster| Some((cluster.revision, cluster.previous_revision?)))
    else {
        return false;
    };
    let mut changed = status
        .objects(revision)
        .iter()
        .filter(|object| !status.objects(previous).contains(object));
    changed.any(|object| {
        selector
            .snapshot
            .rollout
            .dependencies
            .iter()
            .any(|dependency| dependency.is_shared && object.is_same_object(&dependency.reference))
    })
}

/// Returns whether a cluster is healthy only because the workload was scaled to zero: the revision has failed there, or has had
/// replicas and has passed no stage.
fn is_unproven(selector: &Selector<'_>, status: &StagedRolloutStatus, cluster: &str) -> bool {
    selector.info.replicas == Some(0)
        && status.is_running()
        && status.cluster(cluster).is_some_and(|cluster| {
            cluster.state == Some(State::Failed)
                || (cluster.revision == status.revision
                    && selector.own().had_replicas(status.revision)
                    && status.stages.iter().all(|stage| stage.end_time.is_none()))
        })
}

/// Returns whether scaling or a partition leaves no copy of a cluster's stage a pod of the revision, while a revision that has passed no stage
/// would go on to copies with pods.
fn is_stage_idle(
    selector: &Selector<'_>,
    status: &StagedRolloutStatus,
    observed: ObservedState<'_>,
    cluster: &str,
) -> bool {
    let latest = selector.content_of(status, status.revision);
    let partition = latest.and_then(|content| {
        content.object["spec"]["updateStrategy"]["rollingUpdate"]["partition"].as_i64()
    });
    let is_idle = |name: &str| {
        observed
            .copy(name)
            .is_some_and(|copy| copy.has_count && copy.wanted <= partition.unwrap_or(0))
    };
    let Some(own) = status
        .cluster(cluster)
        .filter(|own| own.revision == status.revision)
    else {
        return false;
    };
    let mut busy = status
        .clusters
        .iter()
        .filter(|cluster| {
            cluster.state != Some(State::Unchanged)
                && observed.has_live_work(&cluster.name)
                && !is_idle(&cluster.name)
        })
        .peekable();
    status.is_running()
        && status.stages.iter().all(|stage| stage.end_time.is_none())
        && selector.info.replicas.is_some()
        && is_idle(cluster)
        && busy.peek().is_some()
        && busy.all(|cluster| cluster.stage != own.stage)
}

/// Returns the clusters in which the rollout of another workload has given a shared dependency an earlier content.
pub(super) fn set_back(participants: &Participants<'_>) -> Vec<Named> {
    participants
        .iter()
        .filter(|(_, participant)| participant.is_blocked && participant.is_available)
        .filter_map(|(name, participant)| Some(Named::new(name, participant.problem.as_deref()?)))
        .collect()
}

/// Returns whether the last report of any cluster shows an update that has not ended. A cluster that is not Ready, or that the workload
/// is leaving, still runs its old pods.
pub(super) fn is_any_updating(snapshot: &Snapshot<'_>) -> bool {
    snapshot
        .works
        .values()
        .map(|work| CopyView::of(work, false))
        .filter(|copy| !copy.awaits_pods)
        .any(|copy| copy.has_old_pods || copy.health == evenkeel_shared::work::Health::Unhealthy)
}
