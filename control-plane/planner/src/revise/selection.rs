//! Selects the content from which a cluster's Work is rendered, according to the stored rollouts.

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{
    content::{Content, digest_in},
    template::{TemplateInfo, group_of},
};
use evenkeel_shared::rollout::{RevisionObject, RolloutPhase, StagedRolloutStatus};
use serde_json::Value;

use crate::{
    input::{
        Snapshot, find_cluster,
        rollouts::{Dependency, Dependent, Rollout, adds, selects_pods, strategy_name},
    },
    memory::{TrackedBinding, TrackedWork},
    objects::binding::is_placed_in,
};

/// What a cluster's Work is rendered from.
#[derive(Clone, Copy, Debug)]
pub enum Selection<'a> {
    /// No rollout concerns the cluster, so it gets the template as it is.
    Unstaged,
    /// The cluster's revision has the template as it is.
    Latest(&'a Content),
    /// The cluster's revision has an earlier state of the template.
    Earlier(&'a Content),
    /// The rollout is not stored yet, or has no content for the cluster. An existing Work stays as it is, and none is created.
    Undecided(&'a Content),
    /// The RolloutSnapshot of the cluster's revision is gone.
    Missing,
}

/// Answers questions about the revisions of one template.
pub struct Selector<'a> {
    pub(crate) snapshot: &'a Snapshot<'a>,
    pub(crate) template: &'a Value,
    pub(crate) info: &'a TemplateInfo,
    pub(crate) binding: &'a TrackedBinding,
    /// The stored status of the template's own rollout, if it has a strategy.
    pub(crate) stored: Option<&'a StagedRolloutStatus>,
    /// The template's present content, if any rollout concerns it.
    pub(super) latest: Option<Content>,
    pub(super) reference: RevisionObject,
}

impl<'a> Selector<'a> {
    pub(crate) fn new(
        snapshot: &'a Snapshot<'a>,
        template: &'a Value,
        info: &'a TemplateInfo,
        binding: &'a TrackedBinding,
    ) -> Self {
        let has_strategy = strategy_name(binding).is_some();
        let is_staged = has_strategy || !snapshot.rollout.dependents.is_empty();
        Self {
            snapshot,
            template,
            info,
            binding,
            stored: snapshot
                .rollout
                .own
                .status_of(&info.uid)
                .filter(|_| has_strategy),
            latest: is_staged.then(|| snapshot.content_of(template)),
            reference: RevisionObject {
                group: group_of(&info.api_version).to_owned(),
                kind: info.kind.clone(),
                namespace: info.namespace.clone(),
                name: info.name.clone(),
                snapshot: String::new(),
            },
        }
    }

    pub(crate) fn own(&self) -> &'a Rollout {
        &self.snapshot.rollout.own
    }

    /// Returns whether the template's rollout has returned its clusters to the stable revision.
    pub(crate) fn is_rolled_back(&self) -> bool {
        self.stored
            .is_some_and(|status| status.phase == Some(RolloutPhase::RolledBack))
    }

    /// Returns whether a revision of the template's own rollout is passing its stages.
    pub(crate) fn is_running(&self) -> bool {
        self.stored.is_some_and(StagedRolloutStatus::is_running)
    }

    /// Returns whether a cluster may run no revision yet.
    pub(crate) fn is_withheld(&self, cluster: &ClusterView) -> bool {
        let has_no_revision = self
            .stored
            .is_some_and(|status| self.own().revision_for(status, cluster) == 0);
        (has_no_revision && !self.follows_dependents(cluster))
            || self.snapshot.rollout.withheld_in.contains(&cluster.name)
    }

    /// Returns whether the template's own rollout keeps its latest revision from a cluster.
    pub(crate) fn is_behind(&self, cluster: &str) -> bool {
        self.stored.is_some_and(|status| {
            status
                .cluster(cluster)
                .is_some_and(|cluster| cluster.revision != status.revision)
        })
    }

    /// Returns whether an eviction task keeps the copy in a cluster that follows the template's own rollout.
    pub(super) fn is_leaving(&self, cluster: &str) -> bool {
        let mut tasks = self.binding.spec.graceful_eviction_tasks.iter();
        tasks.any(|task| task.from_cluster == cluster)
            && self
                .snapshot
                .works
                .get(cluster)
                .is_some_and(|work| work.metadata.deletion_timestamp.is_none())
            && find_cluster(self.snapshot.fleet, cluster)
                .is_some_and(|view| !view.terminating && !self.follows_dependents(view))
    }

    pub(crate) fn select(&self, cluster: &ClusterView) -> Selection<'_> {
        let Some(latest) = &self.latest else {
            return Selection::Unstaged;
        };
        let content = match (self.for_dependents(cluster), self.stored) {
            (Some(_), _) if self.is_frozen(cluster) => return Selection::Undecided(latest),
            (Some(content), _) => content,
            (None, Some(status)) if self.has_returned_with_latest(status, cluster) => {
                self.content_of(status, status.revision)
            }
            (None, Some(status)) => {
                self.content_of(status, self.effective_revision(status, cluster))
            }
            (None, None) if strategy_name(self.binding).is_some() || self.is_left_over(cluster) => {
                return Selection::Undecided(latest);
            }
            (None, None) => return Selection::Unstaged,
        };
        match content {
            Some(content) if content.digest == latest.digest => Selection::Latest(latest),
            Some(content) => Selection::Earlier(content),
            None => Selection::Missing,
        }
    }

    /// Returns whether a cluster has left an open stage with the running revision, and is in the placement again. It keeps that
    /// revision, although the rollout has forgotten it.
    pub(super) fn has_returned_with_latest(
        &self,
        status: &StagedRolloutStatus,
        cluster: &ClusterView,
    ) -> bool {
        if !status.is_running() || status.cluster(&cluster.name).is_some() {
            return false;
        }
        let objects = status.objects(status.revision);
        let has_new_template = objects.first() != status.objects(status.stable_revision).first();
        let stage = self
            .own()
            .strategy
            .as_ref()
            .map(|strategy| &strategy.stage_of(cluster).name);
        let work = self
            .snapshot
            .works
            .get(&cluster.name)
            .filter(|work| work.metadata.deletion_timestamp.is_none());
        has_new_template
            && status
                .stages
                .iter()
                .any(|opened| Some(&opened.name) == stage)
            && self
                .content_of(status, status.revision)
                .zip(work)
                .is_some_and(|(content, work)| content.is_in(work))
    }

    /// Returns the content that the rollouts of dependents want in a cluster, or `None` if none has the template there. The inner
    /// `None` is a missing snapshot.
    #[expect(
        clippy::option_option,
        reason = "both levels are documented, and the function is private"
    )]
    fn for_dependents(&self, cluster: &ClusterView) -> Option<Option<&'a Content>> {
        // Failover must not find an unproven state of the dependency in a cluster, unless the dependency's own rollout proved it.
        let may_get = |dependent: &Dependent| {
            strategy_name(self.binding).is_none()
                && dependent
                    .placement
                    .as_ref()
                    .is_some_and(|placement| is_placed_in(placement, cluster))
        };
        let wanted = |dependent: &'a Dependent| {
            let rollout = &dependent.rollout;
            let status = rollout.stored.as_ref()?.status.as_ref()?;
            let objects = status.objects(rollout.revision_for(status, cluster));
            let object = objects
                .iter()
                .find(|object| object.is_same_object(&self.reference))?;
            if object.snapshot.is_empty() {
                return None;
            }

            Some(rollout.snapshots.get(&object.snapshot))
        };
        let is_latest = |content: &Content| {
            self.latest
                .as_ref()
                .is_some_and(|latest| latest.digest == content.digest)
        };
        let oldest = |counts: &dyn Fn(&Dependent) -> bool| {
            let dependents = self.snapshot.rollout.dependents.iter();
            dependents
                .filter(|dependent| counts(dependent))
                .filter_map(wanted)
                .min_by_key(|content| {
                    content.map(|content| (is_latest(content), content.stored_at))
                })
        };
        // The rollout of an absent workload never opens the cluster, so it would keep those that are there waiting for ever.
        oldest(&|one| one.clusters.contains(&cluster.name)).or_else(|| oldest(&may_get))
    }

    /// Returns whether a cluster has the template only for copies that leave it while their rollouts run. Those get no revision, so the
    /// template stays as it is too.
    pub(crate) fn is_frozen(&self, cluster: &ClusterView) -> bool {
        let is_leaving = |dependent: &Dependent| {
            dependent
                .rollout
                .stored
                .iter()
                .flat_map(|rollout| &rollout.status)
                .any(|status| status.is_running() && status.cluster(&cluster.name).is_none())
        };
        let dependents = self.snapshot.rollout.dependents.iter();
        let mut present = dependents
            .filter(|dependent| dependent.clusters.contains(&cluster.name))
            .peekable();
        present.peek().is_some()
            && present.all(is_leaving)
            && self
                .snapshot
                .works
                .get(&cluster.name)
                .is_some_and(|work| digest_in(work).is_some())
    }

    /// Returns whether a cluster got the template with a revision of a dependent, and now has one that does not name it. Pods of
    /// that revision may remain, so an edit waits for the next.
    pub(crate) fn is_left_over(&self, cluster: &ClusterView) -> bool {
        let rollouts = || {
            self.snapshot
                .rollout
                .dependents
                .iter()
                .filter(|dependent| dependent.clusters.contains(&cluster.name))
                .flat_map(|dependent| &dependent.rollout.stored)
        };
        let is_in_next_revision = rollouts()
            .flat_map(|stored| &stored.status)
            .flat_map(|status| status.objects(status.revision))
            .any(|object| object.is_same_object(&self.reference));
        // Otherwise no revision may come that has the edit, so it is held only if nothing else wants it there.
        let has_no_other_user = || {
            let mut users = self
                .binding
                .spec
                .required_by
                .iter()
                .filter(|dependent| {
                    dependent
                        .clusters
                        .iter()
                        .any(|target| target.name == cluster.name)
                })
                .peekable();
            self.snapshot.claim.is_none()
                && users.peek().is_some()
                && users.all(|user| rollouts().any(|stored| stored.name() == user.name))
        };
        (is_in_next_revision || has_no_other_user())
            && self
                .snapshot
                .works
                .get(&cluster.name)
                .is_some_and(|work| digest_in(work).is_some())
            && !self.follows_dependents(cluster)
    }

    /// Returns whether a cluster follows the rollout of a dependent, and therefore not the template's own.
    pub(super) fn follows_dependents(&self, cluster: &ClusterView) -> bool {
        self.for_dependents(cluster).is_some()
            || self.snapshot.rollout.withheld_in.contains(&cluster.name)
    }

    /// Returns the template's content in a revision of its own rollout.
    pub(super) fn content_of(
        &self,
        status: &StagedRolloutStatus,
        revision: i64,
    ) -> Option<&'a Content> {
        self.own()
            .snapshots
            .get(&status.objects(revision).first()?.snapshot)
    }

    /// Returns the revision of a cluster's Work, which is the previous one until the dependencies of the next are applied.
    pub(super) fn effective_revision(
        &self,
        status: &StagedRolloutStatus,
        cluster: &ClusterView,
    ) -> i64 {
        let revision = self.own().revision_for(status, cluster);
        let previous = status
            .cluster(&cluster.name)
            .and_then(|cluster| cluster.previous_revision);
        let has_content_of = |revision: &i64| {
            let content = self.content_of(status, *revision);
            content
                .zip(self.snapshot.works.get(&cluster.name))
                .is_some_and(|(content, work)| content.is_in(work))
        };
        previous
            .filter(|previous| {
                has_content_of(previous)
                    && self
                        .awaited_dependency(status, revision, &cluster.name)
                        .is_some()
            })
            .unwrap_or(revision)
    }

    /// Returns a dependency that is propagated to a cluster, but is not applied there as a revision has it. Also returns its Work,
    /// if that has the right content.
    pub(crate) fn awaited_dependency(
        &self,
        status: &StagedRolloutStatus,
        revision: i64,
        cluster: &str,
    ) -> Option<(&'a Dependency, Option<&'a TrackedWork>)> {
        let objects = status.objects(revision);
        // A revision has the dependencies of all clusters, and overrides may make those differ.
        let is_named = |object: &RevisionObject| {
            let content = self
                .content_of(status, revision)
                .filter(|content| !content.overrides.is_empty());
            let manifest = content.and_then(|content| {
                content.overridden(find_cluster(self.snapshot.fleet, cluster)?)
            });
            let named =
                manifest.and_then(|object| self.snapshot.interpreter.dependencies(&object).ok());
            named.is_none_or(|named| {
                named.iter().any(|dependency| {
                    dependency.kind == object.kind
                        && ["", &object.name].contains(&&*dependency.name)
                })
            })
        };
        self.snapshot
            .rollout
            .dependencies
            .iter()
            .find_map(|dependency| {
                let object = objects
                    .iter()
                    .find(|object| object.is_same_object(&dependency.reference))?;
                let content = self.own().snapshots.get(&object.snapshot)?;
                let work = dependency
                    .works
                    .get(cluster)
                    .filter(|work| work.metadata.deletion_timestamp.is_none());
                let is_added = adds(status, object) && dependency.targets.contains(cluster);
                if work.is_none()
                    && !is_added
                    && !(self.binding.spec.propagate_deps
                        && !selects_pods(&object.group, &object.kind)
                        && self.own().is_in_motion()
                        && is_named(object))
                {
                    return None;
                }
                let current = work.filter(|work| content.is_in(work));
                (dependency.content.is_some() && !current.is_some_and(|work| work.is_applied()))
                    .then_some((dependency, current))
            })
    }
}
