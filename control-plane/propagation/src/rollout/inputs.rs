//! What the planner reads about rollouts, and which revision a stored one gives a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    moves::UNAPPROVED_ANNOTATION,
    placement::Placement,
    rollout::{RevisionObject, RolloutPhase, StagedRollout, StagedRolloutStatus},
    work::Work,
};

use super::{
    UNCHANGED_ANNOTATION, WITH_REPLICAS_ANNOTATION,
    content::Content,
    strategy::{Stage, Strategy},
    unapproved::EARLIER_ANNOTATION,
};
use crate::template::{TemplateInfo, group_of};

/// A template's StagedRollout, with the objects that it refers to.
#[derive(Clone, Debug, Default)]
pub struct Rollout {
    pub stored: Option<StagedRollout>,
    /// The strategy that the template's binding names, if it exists.
    pub strategy: Option<Arc<Strategy>>,
    /// The template's RolloutSnapshots, by name.
    pub snapshots: BTreeMap<String, Content>,
}

/// A workload whose rollout includes the template as a dependency.
#[derive(Clone, Debug, Default)]
pub struct Dependent {
    pub rollout: Rollout,
    /// The clusters that have the workload.
    pub clusters: BTreeSet<String>,
    /// The workload's placement, which says where failover may take it.
    pub placement: Option<Placement>,
    /// Whether the template is deleted, and only earlier revisions of the workload name it.
    pub has_dropped: bool,
}

/// An object that the template references.
#[derive(Clone, Debug, Default)]
pub struct Dependency {
    pub reference: RevisionObject,
    /// Its present content, or `None` if it does not exist.
    pub content: Option<Content>,
    /// Its Works by cluster. They are needed only while [`Rollout::is_in_motion`], or while another rollout may have set it back.
    pub works: BTreeMap<String, Work>,
    /// Whether the rollout of another workload includes it too.
    pub is_shared: bool,
}

/// What the planner reads about rollouts for one template.
#[derive(Clone, Debug, Default)]
pub struct RolloutInputs {
    pub own: Rollout,
    pub dependencies: Vec<Dependency>,
    pub dependents: Vec<Dependent>,
}

impl RolloutInputs {
    /// Returns whether the Work of a deleted template stays in a cluster, because a workload may still run or return to a revision
    /// that needs it. Kustomize and Helm delete a ConfigMap together with the change that replaces it.
    pub fn keeps_deleted(&self, cluster: &str) -> bool {
        self.dependents
            .iter()
            .any(|dependent| dependent.has_dropped && dependent.clusters.contains(cluster))
    }
}

impl Rollout {
    /// Returns the stored status, unless it belongs to a deleted template of the same name.
    pub fn status_of(&self, uid: &str) -> Option<&StagedRolloutStatus> {
        let stored = self
            .stored
            .as_ref()
            .filter(|stored| stored.spec.resource.uid == uid);
        stored?.status.as_ref()
    }

    /// Returns the template's content in the stable revision.
    pub fn stable_content(&self, uid: &str) -> Option<&Content> {
        let status = self.status_of(uid)?;
        self.snapshots
            .get(&status.objects(status.stable_revision).first()?.snapshot)
    }

    /// Returns the template's content in each revision that is in use.
    pub fn contents(&self, uid: &str) -> impl Iterator<Item = &Content> {
        let revisions = self
            .status_of(uid)
            .into_iter()
            .flat_map(|status| &status.revisions);
        revisions.filter_map(|revision| self.snapshots.get(&revision.objects.first()?.snapshot))
    }

    /// Returns the names in an annotation of the StagedRollout.
    pub(super) fn listed(&self, annotation: &str) -> impl Iterator<Item = &str> + use<'_> {
        let names = (self.stored.as_ref())
            .and_then(|stored| stored.metadata.annotations.as_ref()?.get(annotation));
        names.into_iter().flat_map(|names| names.split(','))
    }

    pub(super) fn had_replicas(&self, revision: i64) -> bool {
        (self.listed(WITH_REPLICAS_ANNOTATION)).any(|number| number.parse() == Ok(revision))
    }

    /// Returns the stages that require an approval, and have none for the stable revision. One that the strategy has lost may have been
    /// renamed, so it stands for every stage with a gate.
    pub(super) fn unapproved(&self) -> impl Iterator<Item = &str> {
        let stages = || self.strategy.iter().flat_map(|strategy| &strategy.stages);
        let is_lost = (self.listed(UNAPPROVED_ANNOTATION))
            .any(|name| stages().all(|stage| stage.name != name));
        let gated = stages().filter(move |stage| is_lost && stage.requires_approval);
        (self.listed(UNAPPROVED_ANNOTATION)).chain(gated.map(|stage| stage.name.as_str()))
    }

    /// Returns the revision that a cluster is to run according to `status`.
    pub(super) fn revision_for(&self, status: &StagedRolloutStatus, cluster: &ClusterView) -> i64 {
        if let Some(known) = status.cluster(&cluster.name) {
            return known.revision;
        }
        let stage = (self.strategy.as_ref()).map(|strategy| strategy.stage_of(cluster));
        let is_open = |stage: &Stage| {
            status.has_passed(&stage.name)
                && (!stage.requires_approval
                    || status.approvals.iter().any(|one| one.stage == stage.name))
        };
        match stage {
            Some(stage) if status.phase == Some(RolloutPhase::Progressing) && is_open(stage) => {
                status.revision
            }
            _ if self
                .listed(UNCHANGED_ANNOTATION)
                .any(|name| name == cluster.name) =>
            {
                status.stable_revision
            }
            Some(stage) if self.unapproved().any(|name| name == stage.name) => 0,
            None if self.unapproved().next().is_some() => 0,
            _ => status.stable_revision,
        }
    }

    /// Returns whether a cluster gets nothing until its stage has an approval. It is internal.
    #[doc(hidden)]
    pub fn awaits_approval(&self, cluster: &ClusterView) -> bool {
        let stage = (self.strategy.as_ref()).map(|strategy| &strategy.stage_of(cluster).name);
        (self.unapproved()).any(|name| stage.is_none_or(|stage| stage == name))
            && (self.stored.iter().flat_map(|stored| &stored.status))
                .any(|status| self.revision_for(status, cluster) == 0)
    }

    /// Returns a dependency as the revision of a cluster lists it, or else as the stable one does, whose pods the cluster may have or get
    /// back. It is internal.
    #[doc(hidden)]
    pub fn object_for(
        &self,
        cluster: &ClusterView,
        dependency: &TemplateInfo,
    ) -> Option<&RevisionObject> {
        let status = self.stored.as_ref()?.status.as_ref()?;
        let is_withheld = (status.cluster(&cluster.name)).is_some_and(|one| {
            let never_had_stable = one.revision < status.stable_revision
                || (self.listed(EARLIER_ANNOTATION))
                    .any(|entry| entry.split('=').next() == Some(&one.name));
            never_had_stable && self.unapproved().any(|name| name == one.stage)
        });
        let stable = if is_withheld {
            0
        } else {
            status.stable_revision
        };
        [self.revision_for(status, cluster), stable]
            .into_iter()
            .take_while(|revision| *revision > 0)
            .flat_map(|revision| status.objects(revision))
            .find(|object| {
                (
                    &*object.group,
                    &object.kind,
                    &object.namespace,
                    &object.name,
                ) == (
                    group_of(&dependency.api_version),
                    &dependency.kind,
                    &dependency.namespace,
                    &dependency.name,
                )
            })
    }

    /// Returns the content of the dependency that [`Self::object_for`] finds.
    pub(crate) fn content_for(
        &self,
        cluster: &ClusterView,
        dependency: &TemplateInfo,
    ) -> Option<&Content> {
        self.snapshots
            .get(&self.object_for(cluster, dependency)?.snapshot)
    }

    /// Returns whether a cluster may be waiting for a dependency.
    pub fn is_in_motion(&self) -> bool {
        let status = self
            .stored
            .as_ref()
            .and_then(|stored| stored.status.as_ref());
        status.is_some_and(|status| {
            status.is_running()
                || status
                    .clusters
                    .iter()
                    .any(|one| one.previous_revision.is_some())
        })
    }
}
