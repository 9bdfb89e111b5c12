//! What is known of a template's copies at one moment.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    condition, well_known,
    work::{Health, ManifestStatus, Work},
};
use jiff::Timestamp;
use serde_json::Value;

use crate::replicas::replicas;

/// Clusters that came back, or joined, so recently that what they reported last may be out of date: an agent reports at
/// once what changed, and nothing else.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Returned {
    /// For so many seconds more it is true of all: the control plane has just started.
    pub all: Option<i64>,
    /// Seconds that are left, by cluster.
    pub clusters: BTreeMap<String, i64>,
}

impl Returned {
    /// After how many seconds what this cluster reports can be believed; `None`: it can be now.
    pub fn left(&self, cluster: &str) -> Option<i64> {
        self.all.max(self.clusters.get(cluster).copied())
    }
}

/// The Works, the clusters, and what the template is at.
#[derive(Clone, Copy, Debug)]
pub struct Scene<'a> {
    /// By cluster.
    pub works: &'a BTreeMap<String, Work>,
    /// Sorted by name.
    pub fleet: &'a [Arc<ClusterView>],
    pub returned: &'a Returned,
    /// Clusters whose Works are not yet as the binding wants them: what is reported of these copies is about what was.
    pub behind: &'a BTreeSet<String>,
    /// The template's.
    pub generation: i64,
    pub now: Timestamp,
}

impl<'a> Scene<'a> {
    /// The cluster of that name.
    pub fn cluster(&self, name: &str) -> Option<&'a ClusterView> {
        let place = self
            .fleet
            .binary_search_by(|cluster| cluster.name.as_str().cmp(name));
        place.ok().map(|place| self.fleet[place].as_ref())
    }

    /// The Work there, unless it is on its way out.
    fn work(&self, cluster: &str) -> Option<&'a Work> {
        let work = self.works.get(cluster)?;
        work.metadata.deletion_timestamp.is_none().then_some(work)
    }

    /// Whether a cluster that is to stay has a copy that is to stay.
    pub fn is_there(&self, cluster: &str) -> bool {
        let stays = self.cluster(cluster).is_some_and(|view| !view.terminating);
        stays && self.work(cluster).is_some()
    }

    /// What an agent that can be believed reports of a copy that it has applied.
    fn reported(&self, cluster: &str) -> Option<(&'a Work, &'a ManifestStatus)> {
        let view = self.cluster(cluster)?;
        let work = self.work(cluster)?;
        let status = work.status.as_ref()?;
        let applied = condition::find(&status.conditions, well_known::APPLIED)?;
        let is_fresh = self.returned.left(cluster).is_none();
        let known = view.ready && is_fresh && !view.terminating && applied.status == "True";
        Some((work, status.manifest_statuses.first()?)).filter(|_| known)
    }

    /// How many replicas a copy that is to stay is asked for.
    pub fn asked(&self, cluster: &str) -> Option<i64> {
        let manifest = self.work(cluster)?.spec.workload.manifests.first()?;
        replicas(manifest).map(i64::from)
    }

    /// How many replicas of a copy are available, whatever generation they are of; none while nobody knows.
    pub fn available(&self, cluster: &str) -> i64 {
        let reported = self.reported(cluster);
        let status = reported.and_then(|(_, reported)| reported.status.as_ref());
        status.map_or(0, |status| {
            status["availableReplicas"].as_i64().unwrap_or(0)
        })
    }

    /// How a copy is doing; Unknown while its cluster is not Ready, and for a while after. `None`: there is none.
    pub fn health(&self, cluster: &str) -> Option<Health> {
        self.work(cluster)?;
        let health = self
            .reported(cluster)
            .and_then(|(_, reported)| reported.health.clone());
        Some(health.unwrap_or(Health::Unknown))
    }

    /// Whether a copy does its part, of whatever generation it is.
    pub fn is_alive(&self, cluster: &str) -> bool {
        self.health(cluster) == Some(Health::Healthy)
    }

    /// Whether a copy is healthy as the template is now, with all replicas that it was given.
    pub fn is_well(&self, cluster: &str) -> bool {
        if self.behind.contains(cluster) {
            return false;
        }
        let Some((work, reported)) = self.reported(cluster) else {
            return false;
        };
        let Some(manifest) = work.spec.workload.manifests.first() else {
            return false;
        };
        let notes = &manifest["metadata"]["annotations"];
        let asked = notes[well_known::TEMPLATE_GENERATION_ANNOTATION].as_str();
        let is_current = asked.and_then(|text| text.parse().ok()) == Some(self.generation);
        reported.health == Some(Health::Healthy)
            && work.is_applied()
            && is_current
            && has_arrived(manifest, reported.status.as_ref(), self.generation)
    }

    /// Whether one of these clusters has a copy that is well.
    pub fn any_well<'b>(&self, mut clusters: impl Iterator<Item = &'b str>) -> bool {
        clusters.any(|cluster| self.is_well(cluster))
    }
}

/// Whether what is reported is about the manifest as it is now. Kinds that do not say so are believed.
fn has_arrived(manifest: &Value, status: Option<&Value>, generation: i64) -> bool {
    let kind = manifest["kind"].as_str().unwrap_or_default();
    if manifest["apiVersion"] != "apps/v1"
        || !matches!(
            kind,
            "Deployment" | "StatefulSet" | "ReplicaSet" | "DaemonSet"
        )
    {
        return true;
    }
    let Some(status) = status else {
        return false;
    };
    // The member's own autoscaler decides how many there are.
    let retained = manifest["metadata"]["labels"][well_known::RETAIN_REPLICAS_LABEL] == "true";
    let wanted = manifest["spec"]["replicas"].as_i64().unwrap_or(0);
    let available = status["availableReplicas"].as_i64().unwrap_or(0);
    status["resourceTemplateGeneration"].as_i64() == Some(generation)
        && (kind == "DaemonSet" || retained || available >= wanted)
}
