//! Decides whether a cluster's Work is written or stays as it is.

use std::collections::BTreeSet;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{binding::ResourceBinding, work::Work};

use super::{Hold, Snapshot, last_run};
use crate::{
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
    /// 4. The rollout that says which revision the cluster gets is not stored yet, or gives it none.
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
        render: impl FnOnce() -> Result<Work, String>,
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
        let is_undecided = matches!(selection, Selection::Undecided(content) if current.is_none_or(|current| !content.is_in(current)));
        if is_undecided || self.selector.is_withheld(cluster) {
            return Err(Keep::RolloutUndecided);
        }
        let mut work = render().map_err(Keep::Unrenderable)?;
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
                    .and_then(|current| self.scaled_down(current, &work))
                    .ok_or(Keep::Held);
            }
        } else if self.hold == Hold::Growth && !matches!(selection, Selection::Earlier(_)) {
            last_run::substitute(self.snapshot, &self.binding.spec, &cluster.name, &mut work)
                .map_err(Keep::Unrenderable)?;
        }
        Ok(work)
    }

    /// Returns the `current` Work with the replicas of the `next` and no other change, if those are fewer.
    fn scaled_down(&self, current: &Work, next: &Work) -> Option<Work> {
        let count = work::replicas(next).filter(|count| Some(*count) < work::replicas(current))?;
        let mut work = Work {
            status: None,
            ..current.clone()
        };
        let manifest = work.spec.workload.manifests.first_mut()?;
        self.snapshot
            .interpreter
            .revise_replicas(manifest, count.try_into().ok()?)
            .ok()?;
        work::copy_replica_count(next, &mut work);
        (work.spec != current.spec).then_some(work)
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
