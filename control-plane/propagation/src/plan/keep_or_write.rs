//! Decides whether a cluster's Work is written or stays as it is.

use std::collections::BTreeSet;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{binding::ResourceBinding, moves::RAISE_ANNOTATION, work::Work};

use super::{Hold, Snapshot, last_run, volumes};
use crate::{
    failover::handover,
    overrides::APPLIED_ANNOTATIONS,
    quota,
    rollout::{
        content::digest_in,
        selection::{Selection, Selector},
    },
    work,
};

/// Why a cluster keeps its Work, or gets none. The first reason that applies counts.
pub(super) enum Keep {
    /// 1. The copy is being evicted, and is one that gets no edits meanwhile.
    Evicting,
    /// 2. With `purgeMode: Directly`, no replica is added until the old pods have ended.
    AwaitsPurge,
    /// 3. A terminating Work is recreated once it is gone, and a terminating cluster gets none.
    Terminating,
    /// 4. The rollout that says which revision the cluster gets is not stored yet, or gives it none and it has no Work to scale.
    RolloutUndecided,
    /// 5. The manifest cannot be rendered, and an outdated one is safer than a wrong one.
    Unrenderable(String),
    /// 6. The Work is as it should be.
    Current,
    /// 7. A PlacementRestriction forbids the cluster, and the Work does not shrink.
    Restricted(String),
    /// 8. A quota or a failing script holds the change, and the Work does not shrink.
    Held,
}

/// What decides on the Works of one binding.
pub(super) struct WorkRules<'a> {
    pub snapshot: &'a Snapshot<'a>,
    pub binding: &'a ResourceBinding,
    pub selector: &'a Selector<'a>,
    /// The clusters whose Works are kept up to date.
    pub desired: BTreeSet<&'a str>,
    pub awaits_purge: bool,
    pub hold: Hold,
}

impl WorkRules<'_> {
    /// Returns the Work to write, or the reason against it. The last two reasons apply only if the spec changes.
    pub fn keep_or_write(
        &self,
        cluster: &ClusterView,
        selection: Selection<'_>,
        render: impl FnOnce(Selection<'_>) -> Result<Work, String>,
    ) -> Result<Work, Keep> {
        let current = self.snapshot.works.get(&cluster.name);
        if !self.desired.contains(cluster.name.as_str()) {
            return Err(Keep::Evicting);
        }
        if self.awaits_purge && current.is_none() {
            return Err(Keep::AwaitsPurge);
        }
        if cluster.terminating
            || current.is_some_and(|work| work.metadata.deletion_timestamp.is_some())
        {
            return Err(Keep::Terminating);
        }
        if matches!(selection, Selection::Undecided(content) if current.is_none_or(|current| !content.is_in(current)))
        {
            return Err(Keep::RolloutUndecided);
        }
        let is_withheld = self.selector.is_withheld(cluster);
        let mut work = if is_withheld {
            current
                .and_then(|current| self.only_scaled(current, &render(Selection::Unstaged).ok()?))
                .ok_or(Keep::RolloutUndecided)?
        } else {
            render(selection).map_err(Keep::Unrenderable)?
        };
        if self.awaits_purge
            && current.is_some_and(|current| work::replicas(current) < work::replicas(&work))
        {
            return Err(Keep::AwaitsPurge);
        }
        if let Some(current) = current.filter(|current| current.spec == work.spec) {
            return if current.metadata == work.metadata {
                Err(Keep::Current)
            } else {
                Ok(work)
            };
        }
        if let Some(name) = self
            .snapshot
            .restrictions
            .forbidding(cluster, &self.binding.spec)
        {
            let why = crate::restriction::forbidden_message(name);
            return current
                .and_then(|current| self.scaled_down(current, &work))
                .ok_or(Keep::Restricted(why));
        }
        // A count that cannot be read must not pass for a scale-down to zero.
        let mut manifests = work.spec.workload.manifests.iter();
        if self.hold != Hold::Nothing
            && manifests.any(|manifest| self.snapshot.interpreter.uncountable(manifest).is_some())
        {
            return Err(Keep::Held);
        }
        if self.hold.keeps(current, || work::replicas(&work)) {
            if !current.is_some_and(|current| self.is_relief(current, &work)) {
                return current
                    .and_then(|current| {
                        self.scaled_down(current, &work)
                            .or_else(|| resumed(current, &work))
                    })
                    .ok_or(Keep::Held);
            }
        } else if self.hold == Hold::Growth
            && !is_withheld
            && !matches!(selection, Selection::Earlier(_))
        {
            last_run::substitute(self.snapshot, &self.binding.spec, &cluster.name, &mut work)
                .map_err(Keep::Unrenderable)?;
        }
        Ok(work)
    }

    /// Returns the Work of a cluster that may get no revision. Scaling is not staged, but a count that other overrides lead to is part of
    /// another revision. Only a copy of a revision in use grows, and not from zero, because that revision may never have run there.
    fn only_scaled(&self, current: &Work, next: &Work) -> Option<Work> {
        let (before, selector) = (work::replicas(current)?, self.selector);
        let may_grow = before > 0
            && !selector.is_rolled_back()
            && (selector.own().contents(&selector.info.uid)).any(|one| one.is_in(current));
        let is_scaling = (may_grow || work::replicas(next) <= Some(before))
            && !next.spec.suspend_dispatching
            && (APPLIED_ANNOTATIONS.iter())
                .all(|key| work::annotation(current, key) == work::annotation(next, key))
            && (next.spec.workload.manifests.iter())
                .all(|manifest| self.snapshot.interpreter.uncountable(manifest).is_none());
        let mut work = self.resized(current, if is_scaling { next } else { current })?;
        work::copy_annotation(next, &mut work, volumes::TOTAL_ANNOTATION);
        Some(work)
    }

    /// Returns the `current` Work with the replicas of the `next`, if those are fewer and no suspension holds them.
    fn scaled_down(&self, current: &Work, next: &Work) -> Option<Work> {
        let is_suspended = next.spec.suspend_dispatching && !current.spec.suspend_dispatching;
        if is_suspended || work::replicas(next) >= work::replicas(current) {
            return None;
        }
        (self.resized(current, next)).filter(|work| work.spec != current.spec)
    }

    /// Returns the `current` Work with the replicas of the `next`, what a move records about them, and no other change.
    fn resized(&self, current: &Work, next: &Work) -> Option<Work> {
        let count = work::replicas(next)?;
        let mut work = Work {
            status: None,
            ..current.clone()
        };
        if Some(count) != work::replicas(current) {
            let manifest = work.spec.workload.manifests.first_mut()?;
            self.snapshot
                .interpreter
                .revise_replicas(manifest, count.try_into().ok()?)
                .ok()?;
        }
        for key in [
            work::REPLICAS_ANNOTATION,
            RAISE_ANNOTATION,
            handover::ANNOTATION,
        ] {
            work::copy_annotation(next, &mut work, key);
        }
        Some(work)
    }

    /// Returns whether a Work gets another revision that a quota must not keep away: that of a rollback, or one that requests no more.
    fn is_relief(&self, current: &Work, next: &Work) -> bool {
        let usage = |work: &Work| {
            let manifest = work.spec.workload.manifests.first()?;
            Some(quota::usage_of_manifest(
                &self.snapshot.interpreter,
                manifest,
            ))
        };
        let grows = || {
            usage(current)
                .zip(usage(next))
                .is_none_or(|(before, after)| quota::grows(&before, &after))
        };
        digest_in(current) != digest_in(next) && (self.selector.is_rolled_back() || !grows())
    }
}

/// Returns the `current` Work without its suspension, if the `next` has none. A hold has let its manifest pass already.
fn resumed(current: &Work, next: &Work) -> Option<Work> {
    (current.spec.suspend_dispatching && !next.spec.suspend_dispatching).then(|| {
        let mut work = current.clone();
        (work.status, work.spec.suspend_dispatching) = (None, false);
        work
    })
}
