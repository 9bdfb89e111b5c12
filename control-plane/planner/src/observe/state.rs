//! The observed state of a workload in its member clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::content::digest_in;
use evenkeel_shared::{
    condition, well_known,
    work::{Health, ManifestStatus},
};
use jiff::Timestamp;
use serde_json::Value;

use super::copy::is_judged_by_counters;
use crate::{input::failover::RecentlyReady, memory::TrackedWork};

/// The Works of one template and the clusters of the fleet, at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ObservedState<'a> {
    /// The template's Works, by cluster.
    pub works: &'a BTreeMap<String, TrackedWork>,
    /// All clusters, sorted by name.
    pub fleet: &'a [Arc<ClusterView>],
    pub recently_ready: &'a RecentlyReady,
    /// The clusters whose Work is about to be written. Their reports describe an earlier manifest.
    pub outdated: &'a BTreeSet<String>,
    /// The template's generation.
    pub generation: i64,
    pub now: Timestamp,
}

impl<'a> ObservedState<'a> {
    /// Looks up a cluster by name.
    pub fn cluster(&self, name: &str) -> Option<&'a ClusterView> {
        let index = self
            .fleet
            .binary_search_by(|cluster| cluster.name.as_str().cmp(name));
        index.ok().map(|index| self.fleet[index].as_ref())
    }

    /// Returns the Work in a cluster, unless it is terminating.
    pub(crate) fn work(&self, cluster: &str) -> Option<&'a TrackedWork> {
        let work = self.works.get(cluster)?;
        work.metadata.deletion_timestamp.is_none().then_some(work)
    }

    pub(crate) fn is_ready(&self, cluster: &str) -> bool {
        self.cluster(cluster).is_some_and(|view| view.ready)
    }

    /// Returns whether a cluster has a Work, and neither of the two is terminating.
    pub(crate) fn has_live_work(&self, cluster: &str) -> bool {
        let stays = self.cluster(cluster).is_some_and(|view| !view.terminating);
        stays && self.work(cluster).is_some()
    }

    /// Returns whether a cluster is Ready, and has been for long enough that its reports count.
    pub(crate) fn is_fresh(&self, cluster: &str) -> bool {
        self.cluster(cluster)
            .is_some_and(|view| view.ready && !view.terminating)
            && self.recently_ready.remaining_seconds(cluster).is_none()
    }

    /// Returns an applied Work and its reported status, if the cluster is Ready and its reports count.
    fn reported(&self, cluster: &str) -> Option<(&'a TrackedWork, &'a ManifestStatus)> {
        let work = self.work(cluster)?;
        let status = work.status.as_ref()?;
        let applied = condition::find(&status.conditions, well_known::APPLIED)?;
        // A member that is ahead of a restored store must not count against a rollout or an application.
        let is_trusted = self.is_fresh(cluster)
            && applied.status == "True"
            && !super::confirmation::is_awaited(work);
        is_trusted.then_some((work, status.manifest_statuses.first()?))
    }

    /// Returns the replica count in the manifest of a cluster's Work, unless the Work is terminating.
    pub fn desired_replicas(&self, cluster: &str) -> Option<i64> {
        evenkeel_render::work::replicas(self.work(cluster)?)
    }

    /// Returns the available replicas in a cluster, of any generation, or 0 without a report that counts.
    pub(crate) fn available(&self, cluster: &str) -> i64 {
        self.copy(cluster)
            .filter(|copy| copy.is_fresh)
            .map_or(0, |copy| copy.serving)
    }

    /// Returns the workload's health, or `None` without a Work. It is Unknown while the cluster is not Ready, and shortly after.
    pub(crate) fn health(&self, cluster: &str) -> Option<Health> {
        self.work(cluster)?;
        let health = self.reported(cluster).and_then(|(work, reported)| {
            (self.omits_zero(work) && is_judged_by_counters(work))
                .then_some(Health::Unhealthy)
                .or_else(|| reported.health.clone())
        });
        Some(health.unwrap_or(Health::Unknown))
    }

    /// Returns whether the workload is Healthy in a cluster at the template's generation, with all the replicas that the member wants.
    pub(crate) fn is_rolled_out(&self, cluster: &str) -> bool {
        if self.outdated.contains(cluster) {
            return false;
        }
        let Some((work, reported)) = self.reported(cluster) else {
            return false;
        };
        let Some(manifest) = work.spec.workload.manifests.first() else {
            return false;
        };
        let rendered_from = evenkeel_render::work::template_generation(work);
        // A staged rollout keeps clusters at earlier generations on purpose.
        let generation = match rendered_from {
            Some(generation) if digest_in(work).is_some() => generation,
            _ => self.generation,
        };
        work.is_applied()
            && rendered_from == Some(generation)
            && status_is_current(manifest, reported.status.as_ref(), generation)
            && self.copy(cluster).is_some_and(|copy| {
                (copy.health == Health::Healthy || copy.awaits_pods)
                    && (!copy.is_builtin || copy.serving >= copy.wanted)
            })
    }

    /// Returns whether the current manifest is applied in a cluster, and its object has no status that could say more.
    pub(crate) fn is_applied_without_status(&self, cluster: &str) -> bool {
        !self.outdated.contains(cluster)
            && self
                .reported(cluster)
                .is_some_and(|(work, reported)| work.is_applied() && is_silent(reported))
    }

    /// Returns whether an object was applied in `from` and in `to`, and has a status in neither. No controller writes one for
    /// its kind then, so it never becomes Healthy.
    pub(crate) fn never_reports(&self, from: &str, to: &str) -> bool {
        let last = self
            .work(from)
            .filter(|work| work.is_applied())
            .and_then(|work| work.status.as_ref()?.manifest_statuses.first());
        last.is_some_and(is_silent)
            && self
                .reported(to)
                .is_some_and(|(work, reported)| work.is_applied() && is_silent(reported))
    }
}

fn is_silent(reported: &ManifestStatus) -> bool {
    reported.status.is_none() && reported.health == Some(Health::Unknown)
}

/// Returns whether a status shows the current generation. Only `apps/v1` workloads are checked.
fn status_is_current(manifest: &Value, status: Option<&Value>, generation: i64) -> bool {
    let kind = manifest["kind"].as_str().unwrap_or_default();
    if manifest["apiVersion"] != "apps/v1"
        || !matches!(
            kind,
            "Deployment" | "StatefulSet" | "ReplicaSet" | "DaemonSet"
        )
    {
        return true;
    }
    status.is_some_and(|status| status["resourceTemplateGeneration"].as_i64() == Some(generation))
}
