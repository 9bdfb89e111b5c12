//! What the planner reads about rollouts, and which revision a stored one gives a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{
    content::Content,
    template::{TemplateInfo, group_of},
};
use evenkeel_shared::{
    moves::UNAPPROVED_ANNOTATION,
    names,
    placement::Placement,
    rollout::{RevisionObject, RolloutPhase, StagedRolloutStatus},
};
use evenkeel_stages::strategy::{Stage, Strategy};

use crate::{
    memory::{TrackedBinding, TrackedWork, rollout::RolloutMemory},
    objects::binding,
};

/// A template's StagedRollout, with the objects that it refers to.
#[derive(Clone, Debug, Default)]
pub struct Rollout {
    pub stored: Option<crate::memory::TrackedRollout>,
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
    pub works: BTreeMap<String, TrackedWork>,
    /// Whether the rollout of another workload includes it too.
    pub is_shared: bool,
    /// The clusters that are to have it. They are read together with its Works.
    pub targets: BTreeSet<String>,
    /// Whether it is new to pods that serve without it, and is neither in the latest revision nor in the stable one.
    /// It then starts one.
    pub is_addition: bool,
}

/// What the planner reads about rollouts for one template.
#[derive(Clone, Debug, Default)]
pub struct RolloutInputs {
    pub own: Rollout,
    pub dependencies: Vec<Dependency>,
    pub dependents: Vec<Dependent>,
    /// The clusters that may not have the template, because a revision adds it that has not reached them.
    pub withheld_in: BTreeSet<String>,
    /// See [`Self::silence_of`].
    pub silences: BTreeMap<String, Option<i64>>,
    /// Whether the user who last edited the template may approve no rollout.
    pub is_by_non_approver: bool,
}

impl RolloutInputs {
    /// Returns the seconds since the last heartbeat of one of the template's clusters, or `None` if it has given no sign of life.
    pub(crate) fn silence_of(&self, cluster: &str) -> Option<i64> {
        self.silences.get(cluster).copied().unwrap_or(Some(0))
    }

    /// Returns whether the Work of a deleted template stays in a cluster, because a workload may still run or return to a revision
    /// that needs it. Kustomize and Helm delete a ConfigMap together with the change that replaces it.
    pub(crate) fn keeps_deleted(&self, cluster: &str) -> bool {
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
    pub(crate) fn contents(&self, uid: &str) -> impl Iterator<Item = &Content> {
        let revisions = self
            .status_of(uid)
            .into_iter()
            .flat_map(|status| &status.revisions);
        revisions.filter_map(|revision| self.snapshots.get(&revision.objects.first()?.snapshot))
    }

    /// Returns whether a content was rolled back, and the template has not been edited since.
    pub fn has_rejected(&self, content: &Content) -> bool {
        let is_stable = |name: &str| {
            let mut statuses = self.stored.iter().flat_map(|rollout| &rollout.status);
            statuses.any(|status| {
                status
                    .objects(status.stable_revision)
                    .iter()
                    .any(|object| object.snapshot == name)
            })
        };
        self.memory().rolled_back_contents.iter().any(|name| {
            !is_stable(name)
                && self
                    .snapshots
                    .get(name)
                    .is_some_and(|other| other.digest == content.digest)
        })
    }

    /// Returns the template's content in the stable revision, and in the earlier ones that clusters have or are to get.
    pub(crate) fn deliverable_contents(&self, uid: &str) -> Vec<&Content> {
        let Some(status) = self.status_of(uid) else {
            return Vec::new();
        };
        let given = status.clusters.iter().flat_map(|cluster| {
            [cluster.revision]
                .into_iter()
                .chain(cluster.previous_revision)
        });
        let numbers: BTreeSet<_> = given.chain([status.stable_revision]).collect();
        numbers
            .into_iter()
            .filter_map(|number| {
                self.snapshots
                    .get(&status.objects(number).first()?.snapshot)
            })
            .collect()
    }

    /// Returns the content that a quota has last admitted, of a template without a strategy, with the name of its snapshot.
    pub(crate) fn granted(&self, uid: &str) -> Option<(&String, &Content)> {
        self.snapshots.get_key_value(&grant_name(uid))
    }

    /// Returns the content with which a workload moves while a quota holds its latest.
    pub(crate) fn admitted_content(&self, uid: &str) -> Option<&Content> {
        self.stable_content(uid)
            .or_else(|| Some(self.granted(uid)?.1))
    }

    /// Returns the record of the stored rollout, or an empty one.
    pub(crate) fn memory(&self) -> &RolloutMemory {
        static EMPTY: LazyLock<RolloutMemory> = LazyLock::new(RolloutMemory::default);
        self.stored.as_ref().map_or(&EMPTY, |stored| &stored.memory)
    }

    pub(crate) fn had_replicas(&self, revision: i64) -> bool {
        self.memory().revision_with_replicas == Some(revision)
    }

    fn listed_as_unapproved(&self) -> impl Iterator<Item = &str> {
        let annotations = self
            .stored
            .iter()
            .flat_map(|stored| &stored.metadata.annotations);
        annotations
            .filter_map(|all| all.get(UNAPPROVED_ANNOTATION))
            .flat_map(|names| names.split(','))
    }

    /// Returns the stages that require an approval, and have none for the stable revision. One that the strategy has lost may have been
    /// renamed, so it stands for every stage with a gate.
    pub(crate) fn unapproved(&self) -> impl Iterator<Item = &str> {
        let stages = || self.strategy.iter().flat_map(|strategy| &strategy.stages);
        let is_lost = self
            .listed_as_unapproved()
            .any(|name| stages().all(|stage| stage.name != name));
        let gated = stages().filter(move |stage| is_lost && stage.requires_approval);
        self.listed_as_unapproved()
            .chain(gated.map(|stage| stage.name.as_str()))
    }

    /// Returns the revision that a cluster is to run according to `status`.
    pub(crate) fn revision_for(&self, status: &StagedRolloutStatus, cluster: &ClusterView) -> i64 {
        if let Some(known) = status.cluster(&cluster.name) {
            return known.revision;
        }
        let stage = self
            .strategy
            .as_ref()
            .map(|strategy| strategy.stage_of(cluster));
        let is_open = |stage: &Stage| {
            status.has_passed(&stage.name)
                && (!stage.requires_approval
                    || status
                        .approvals
                        .iter()
                        .any(|approval| approval.stage == stage.name))
        };
        match stage {
            Some(stage) if status.phase == Some(RolloutPhase::Progressing) && is_open(stage) => {
                status.revision
            }
            _ if self.memory().unchanged_clusters.contains(&cluster.name) => status.stable_revision,
            Some(stage) if self.unapproved().any(|name| name == stage.name) => 0,
            None if self.unapproved().next().is_some() => 0,
            _ => status.stable_revision,
        }
    }

    /// Returns a dependency as the revision of a cluster lists it, or else as the stable one does, whose pods the cluster may have or get
    /// back.
    pub fn object_for(
        &self,
        cluster: &ClusterView,
        dependency: &TemplateInfo,
    ) -> Option<&RevisionObject> {
        let status = self.stored.as_ref()?.status.as_ref()?;
        let is_withheld = status.cluster(&cluster.name).is_some_and(|cluster| {
            let never_had_stable = cluster.revision < status.stable_revision
                || self.memory().earlier_revisions.contains_key(&cluster.name);
            never_had_stable && self.unapproved().any(|name| name == cluster.stage)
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

    /// Returns whether the stored rollout gives a cluster no revision.
    pub fn withholds(&self, cluster: &ClusterView) -> bool {
        self.stored
            .iter()
            .flat_map(|stored| &stored.status)
            .any(|status| self.revision_for(status, cluster) == 0)
    }

    /// Returns whether the latest revision waits before a stage that requires an approval, and has none.
    pub fn awaits_approval(&self, status: &StagedRolloutStatus) -> bool {
        let mut stages = self.strategy.iter().flat_map(|strategy| &strategy.stages);
        status.phase == Some(RolloutPhase::Progressing)
            && stages.any(|stage| stage.name == status.stage && stage.requires_approval)
            && status
                .stages
                .iter()
                .all(|entered| entered.name != status.stage)
            && status
                .approvals
                .iter()
                .all(|approval| approval.stage != status.stage)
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
                    .any(|cluster| cluster.previous_revision.is_some())
        })
    }
}

/// Returns whether changes of a kind can be staged. A job runs only once, and a volume cannot shrink again.
pub fn is_staged_kind(api_version: &str, kind: &str) -> bool {
    !evenkeel_interpreter::jobs::is_job_kind(evenkeel_render::template::group_of(api_version), kind)
        && !evenkeel_render::template::is_volume(api_version, kind)
}

/// Returns whether a revision has an object.
pub(crate) fn lists(status: &StagedRolloutStatus, revision: i64, object: &RevisionObject) -> bool {
    status
        .objects(revision)
        .iter()
        .any(|listed| listed.is_same_object(object))
}

/// Returns whether the pods of a revision run without an object that selects them, or that they name.
pub(crate) fn lacks(status: &StagedRolloutStatus, revision: i64, object: &RevisionObject) -> bool {
    let mut objects = status.objects(revision).iter();
    let listed = objects.find(|listed| listed.is_same_object(object));
    if selects_pods(&object.group, &object.kind) {
        listed.is_none()
    } else {
        listed.is_some_and(|listed| listed.snapshot.is_empty())
    }
}

/// Returns whether a revision has an object that existed then.
pub(crate) fn has(status: &StagedRolloutStatus, revision: i64, object: &RevisionObject) -> bool {
    lists(status, revision, object) && !lacks(status, revision, object)
}

/// Returns whether the latest revision has an object that the stable one runs without.
pub(crate) fn adds(status: &StagedRolloutStatus, object: &RevisionObject) -> bool {
    status.stable_revision > 0
        && has(status, status.revision, object)
        && lacks(status, status.stable_revision, object)
}

/// Returns the name of the strategy that applies to a binding.
pub fn strategy_name(binding: &TrackedBinding) -> Option<&str> {
    let resource = &binding.spec.resource;
    if !is_staged_kind(&resource.api_version, &resource.kind) {
        return None;
    }
    binding::rollout_strategy(binding)
}

/// Returns the name of the RolloutSnapshot with the content that a quota has last admitted.
pub fn grant_name(uid: &str) -> String {
    format!("{}-granted", names::sanitized(uid))
}

/// Returns whether objects of a kind select pods, and are part of the revisions of those pods' workload.
pub fn selects_pods(group: &str, kind: &str) -> bool {
    [
        ("", "Service"),
        ("policy", "PodDisruptionBudget"),
        ("networking.k8s.io", "NetworkPolicy"),
    ]
    .contains(&(group, kind))
}
