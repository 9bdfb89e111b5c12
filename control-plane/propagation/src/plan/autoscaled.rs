//! Counts the replicas that autoscalers add in members against the quotas of a namespace.
//!
//! Only a ResourceQuota in the member can stop an autoscaler. The control plane counts what it adds, so that no edit takes the same
//! quota, and says when it has taken the namespace beyond a limit.

use evenkeel_shared::{binding::ResourceBinding, cluster::ResourceList};

use super::{Placed, Snapshot};
use crate::{
    binding,
    failover::{copy::CopyView, surplus},
    quota,
    status::join_truncated,
};

/// What autoscalers want beyond the placement of one binding.
#[derive(Default)]
pub(super) struct Autoscaled {
    usage: ResourceList,
    clusters: Vec<String>,
}

impl Autoscaled {
    pub fn of(snapshot: &Snapshot<'_>, binding: &ResourceBinding) -> Self {
        let mut all = Self::default();
        // The manifest of a replacement has what an autoscaler had added to the old copy.
        let current = snapshot.binding.as_ref();
        let inherited = (current.map(|current| surplus::by_target(current, snapshot.fleet)))
            .unwrap_or_default();
        let current_share = |name: &str, assigned: i64| {
            let share = current.map_or(0, |current| binding::share(&current.spec.clusters, name));
            let has_inherited = (inherited.get(name))
                .is_some_and(|added| assigned == i64::from(share) + i64::from(*added));
            if has_inherited {
                share.into()
            } else {
                assigned
            }
        };
        for target in &binding.spec.clusters {
            let added = snapshot.works.get(&target.name).and_then(|work| {
                let copy = CopyView::of(work, true);
                let share = current_share(&target.name, copy.assigned);
                let added = copy.own_count? - share.max(target.replicas.into());
                let manifest = (work.spec.workload.manifests.first()).filter(|_| added > 0)?;
                let replica = snapshot.interpreter.replicas(manifest).ok()??.requirements;
                let requests = replica.map(|replica| replica.resource_request);
                Some(quota::usage_of_replicas(requests.as_ref(), added))
            });
            if let Some(added) = added {
                quota::add(&mut all.usage, &added);
                all.clusters.push(target.name.clone());
            }
        }
        all
    }

    /// Returns a usage with these replicas.
    pub fn added_to(&self, usage: &ResourceList) -> ResourceList {
        let mut sum = usage.clone();
        quota::add(&mut sum, &self.usage);
        sum
    }

    /// Records these replicas on a binding that has been `granted` a usage, and reports it if they exceed a quota.
    pub fn record(self, snapshot: &Snapshot<'_>, placed: &mut Placed, granted: &ResourceList) {
        binding::write_json(
            &mut placed.binding,
            quota::AUTOSCALED_ANNOTATION,
            &self.usage,
        );
        if let Some(why) = snapshot.quotas.exceeded(granted, &self.added_to(granted)) {
            let message = &mut placed.adjusted.decision.message;
            *message = format!(
                "{message} The autoscaler in {} exceeds a quota, and only staticAssignments can stop it. {why}.",
                join_truncated(self.clusters)
            );
        }
    }
}
