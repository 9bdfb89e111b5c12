//! Starts a revision when a template, its overrides or its dependencies change, and drops the revisions that nothing uses.

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{content::Content, renderer::Renderer, work};
use evenkeel_shared::{
    names,
    rollout::{
        ClusterRolloutState as State, ClusterRolloutStatus, Revision, RevisionObject, RolloutPhase,
        RolloutSnapshot, StagedRolloutStatus,
    },
};

use super::{
    Draft,
    notes::Note,
    rejected::{self, Present},
    unapproved::Unapproved,
};
use crate::{
    input::{
        find_cluster,
        rollouts::{Dependency, adds, lists, selects_pods},
    },
    revise::selection::Selector,
};

/// How many superseded revisions may keep their dependencies for old pods.
const MAX_SUPERSEDED: i64 = 10;

/// Compares the present state of a template with its stored revisions.
struct Comparison<'a> {
    selector: &'a Selector<'a>,
    /// The template, followed by its dependencies.
    present: Vec<Present<'a>>,
    /// The RolloutSnapshots that have to be written.
    snapshots: Vec<RolloutSnapshot>,
    /// The objects that the pods of the stable revision do without.
    additions: Vec<&'a RevisionObject>,
}

/// Starts a revision if the present state differs from the latest one. Returns the RolloutSnapshots that the status needs.
/// With `is_staged_anew`, no cluster has the template, and each gets it only with its stage, unless it equals the stable revision.
pub(super) fn update(
    draft: &mut Draft,
    selector: &Selector<'_>,
    is_staged_anew: bool,
) -> Vec<RolloutSnapshot> {
    let mut additions = Vec::new();
    let mut entering = Vec::new();
    for Dependency {
        reference,
        is_addition,
        ..
    } in &selector.snapshot.rollout.dependencies
    {
        let status = &draft.status;
        let is_listed = lists(status, status.revision, reference)
            || lists(status, status.stable_revision, reference);
        if *is_addition || adds(status, reference) {
            additions.push(reference);
        } else if !is_listed && selects_pods(&reference.group, &reference.kind) {
            entering.push(reference);
        }
    }
    let dependencies = selector.snapshot.rollout.dependencies.iter();
    let dependencies =
        dependencies.map(|dependency| (&dependency.reference, dependency.content.as_ref()));
    let mut comparison = Comparison {
        selector,
        present: [(&selector.reference, selector.latest.as_ref())]
            .into_iter()
            .chain(dependencies)
            .collect(),
        snapshots: Vec::new(),
        additions,
    };
    let is_edited;
    (comparison.present, is_edited) =
        rejected::leave_out(draft, selector, &comparison.present, &comparison.additions);
    let changed = comparison.differences(draft.status.objects(draft.status.revision));
    let is_rolled_back = draft.status.phase == Some(RolloutPhase::RolledBack);
    if (!changed.is_empty() && (is_edited || !is_rolled_back)) || is_staged_anew {
        comparison.start(draft, changed, is_staged_anew);
    }
    comparison.add_created_dependencies(&mut draft.status, &entering);
    // An object that no longer selects the workload's pods leaves its revisions.
    let is_known = |object: &RevisionObject| {
        selector
            .snapshot
            .rollout
            .dependencies
            .iter()
            .any(|dependency| object.is_same_object(&dependency.reference))
            || object.is_same_object(&selector.reference)
    };
    for revision in &mut draft.status.revisions {
        revision
            .objects
            .retain(|object| !selects_pods(&object.group, &object.kind) || is_known(object));
    }
    comparison.snapshots
}

impl Comparison<'_> {
    fn content_in(
        &self,
        objects: &[RevisionObject],
        reference: &RevisionObject,
    ) -> Option<&Content> {
        let object = objects
            .iter()
            .find(|object| object.is_same_object(reference))?;
        self.selector.own().snapshots.get(&object.snapshot)
    }

    /// Returns the present objects that a revision has with another content, and the additions that it lacks or that are deleted again.
    /// Any other dependency that is created or deleted is no change: the pods need it, or cannot have it.
    fn differences(&self, objects: &[RevisionObject]) -> Vec<RevisionObject> {
        let differs = |(index, (reference, present)): &(usize, &Present<'_>)| match (
            self.content_in(objects, reference),
            present,
        ) {
            (Some(stored), Some(present)) => stored.digest != present.digest,
            (None, None) => *index == 0,
            _ => *index == 0 || self.additions.contains(reference),
        };
        let changed = self.present.iter().enumerate().filter(differs);
        changed
            .map(|(_, (reference, _))| (*reference).clone())
            .collect()
    }

    /// Returns the name of a RolloutSnapshot with this content, and plans one if the rollout has none.
    fn snapshot_of(
        &mut self,
        status: &StagedRolloutStatus,
        reference: &RevisionObject,
        content: &Content,
    ) -> String {
        let stored = &self.selector.own().snapshots;
        let mut objects = status
            .revisions
            .iter()
            .flat_map(|revision| &revision.objects);
        let has_content = |name: &String| {
            stored
                .get(name)
                .is_some_and(|stored| stored.digest == content.digest)
        };
        if let Some(object) =
            objects.find(|object| object.is_same_object(reference) && has_content(&object.snapshot))
        {
            return object.snapshot.clone();
        }
        // The name must not derive from the content, because those who read a StagedRollout may not be allowed to read Secrets.
        let RevisionObject {
            group,
            kind,
            namespace,
            name,
            ..
        } = reference;
        let object = names::fnv1a_64(format!("{group}/{kind}/{namespace}/{name}").as_bytes());
        let owner = &self.selector.binding.spec.resource;
        let name = format!(
            "{}-{}-{object:016x}",
            names::sanitized(&owner.uid),
            status.revision
        );
        if self.snapshots.iter().all(|planned| planned.name() != name) {
            self.snapshots.push(content.to_snapshot(&name, owner));
        }
        name
    }

    /// Adds the dependencies that were created after a revision to that revision, so that their next change can be rolled back.
    fn add_created_dependencies(
        &mut self,
        status: &mut StagedRolloutStatus,
        entering: &[&RevisionObject],
    ) {
        for (reference, content) in self.present.clone().into_iter().skip(1) {
            let Some(content) = content else { continue };
            for index in 0..status.revisions.len() {
                let Revision { number, objects } = &status.revisions[index];
                let position = objects
                    .iter()
                    .position(|object| object.is_same_object(reference));
                // A label selector may have begun to select the object, or it the pods, which changes no template.
                let is_addition = self.additions.contains(&reference);
                let is_missing = position.map_or(
                    (*number == status.revision && !is_addition) || entering.contains(&reference),
                    |at| objects[at].snapshot.is_empty() && !is_addition,
                );
                if is_missing {
                    let snapshot = self.snapshot_of(status, reference, content);
                    let objects = &mut status.revisions[index].objects;
                    objects.retain(|object| !object.is_same_object(reference));
                    objects.push(RevisionObject {
                        snapshot,
                        ..reference.clone()
                    });
                }
            }
        }
    }

    /// Starts the next revision, which supersedes a running one. `changed` names the objects that differ from the last.
    fn start(&mut self, draft: &mut Draft, changed: Vec<RevisionObject>, is_staged_anew: bool) {
        let status = &mut draft.status;
        let is_first = status.revision == 0 && !is_staged_anew;
        let stable_objects = status.objects(status.stable_revision);
        let is_undo = || {
            let contents = self
                .content_in(stable_objects, &self.selector.reference)
                .zip(self.present[0].1);
            status.revision != status.stable_revision
                && contents.is_some_and(|(stable, present)| {
                    stable.digest != present.digest
                        && stable.is_like(present, &self.selector.snapshot.interpreter)
                })
        };
        let differences = self.differences(stable_objects).len();
        let is_stable = is_first || differences == 0 || (differences == 1 && is_undo());
        if is_staged_anew && !is_stable {
            status.stable_revision = 0;
            draft.unapproved = Unapproved::default();
            for cluster in &mut status.clusters {
                cluster.revision = 0;
            }
        }
        let supersedes = status.is_running().then_some(status.revision);
        status.revision += 1;
        let mut objects = Vec::new();
        for (reference, content) in self.present.clone() {
            let snapshot = content.map(|content| self.snapshot_of(status, reference, content));
            // A revision is not stable without its dependencies, so creating an absent one with another content is a change.
            let stable = || {
                let mut objects = status.objects(status.stable_revision).iter();
                Some(
                    objects
                        .find(|object| object.is_same_object(reference))?
                        .snapshot
                        .clone(),
                )
            };
            objects.push(RevisionObject {
                snapshot: snapshot
                    .or_else(|| stable().filter(|_| is_stable))
                    .unwrap_or_default(),
                ..reference.clone()
            });
        }
        let number = status.revision;
        let stable = status.stable_revision;
        status.revisions.push(Revision { number, objects });
        status.stages.clear();
        status.approvals.clear();
        status.stage.clear();
        self.restart_clusters(draft, is_stable);
        let status = &mut draft.status;
        let note = if is_stable {
            (status.phase, status.stable_revision) = (Some(RolloutPhase::Succeeded), number);
            if is_first {
                let is_earlier = |work: &crate::memory::TrackedWork| {
                    work::template_generation(work)
                        .is_some_and(|generation| generation < self.selector.info.generation)
                };
                if self.selector.snapshot.works.values().any(is_earlier) {
                    draft.notes.push(Note::StrategyCameLate);
                }
                return;
            }
            Note::EqualsStable(stable)
        } else {
            status.phase = Some(RolloutPhase::Progressing);
            Note::Started {
                changed,
                supersedes,
            }
        };
        draft.notes.push(note);
    }

    /// Resets the clusters for a revision that has just started.
    fn restart_clusters(
        &self,
        Draft {
            status, unapproved, ..
        }: &mut Draft,
        is_stable: bool,
    ) {
        let number = status.revision;
        let stable = status.stable_revision;
        let stable_objects = status.objects(stable).to_vec();
        for cluster in &mut status.clusters {
            let view = find_cluster(self.selector.snapshot.fleet, &cluster.name);
            // A cluster on a superseded revision has to prove the new one, even if that changes nothing there.
            let is_unchanged = cluster.revision == stable
                && view.is_some_and(|view| self.renders_alike(&stable_objects, view));
            let kept = unapproved.fallback(cluster, stable);
            let (state, revision) = match (is_stable, is_unchanged) {
                (true, _) if kept != stable => (State::Pending, kept),
                (_, true) => (State::Unchanged, number),
                (true, false) => (State::Updated, number),
                (false, false) => (State::Pending, cluster.revision),
            };
            *cluster = ClusterRolloutStatus {
                name: std::mem::take(&mut cluster.name),
                stage: std::mem::take(&mut cluster.stage),
                previous_revision: cluster
                    .previous_revision
                    .filter(|_| state == State::Pending && !is_stable),
                revision,
                state: Some(state),
                ..ClusterRolloutStatus::default()
            };
        }
    }

    /// Returns whether a cluster would get the same manifests from a revision and from the present state.
    fn renders_alike(&self, objects: &[RevisionObject], cluster: &ClusterView) -> bool {
        let Selector {
            snapshot,
            template,
            info,
            binding,
            ..
        } = self.selector;
        self.present
            .iter()
            .enumerate()
            .all(|(index, (reference, present))| {
                let Some((stored, present)) = self.content_in(objects, reference).zip(*present)
                else {
                    return index > 0 && (present.is_none() || !self.additions.contains(reference));
                };
                if stored.digest == present.digest {
                    return true;
                }
                let (before, after) = if index == 0 {
                    let renderer = Renderer::new(
                        template,
                        info,
                        &snapshot.render_inputs,
                        &snapshot.interpreter,
                        &snapshot.overrides,
                    );

                    let render = |content| {
                        renderer.for_content(content).ok()?.overridden(
                            crate::objects::binding::manifest_share(binding, &cluster.name),
                            cluster,
                        )
                    };
                    (render(stored), render(present))
                } else {
                    (stored.overridden(cluster), present.overridden(cluster))
                };
                before.is_some() && before == after
            })
    }
}

/// Drops the revisions that are neither the latest, nor in a cluster, nor what a rollback gives. One that names a dependency which the
/// latest does not stays too: if it is recent and a cluster may have old pods, or if a cluster that the workload is leaving runs it.
pub(super) fn drop_unused(draft: &mut Draft, selector: &Selector<'_>, may_have_old_pods: bool) {
    let status = &mut draft.status;
    let snapshot = selector.snapshot;
    let leaving = snapshot.works.iter().filter(|(name, work)| {
        status
            .cluster(name)
            .is_none_or(|cluster| cluster.revision == 0)
            && (work.metadata.deletion_timestamp.is_none()
                || find_cluster(snapshot.fleet, name).is_some_and(|view| view.ready))
    });
    let leaving: Vec<_> = leaving.map(|(_, work)| work).collect();
    let is_leaving = |objects: &[RevisionObject]| {
        objects
            .first()
            .and_then(|template| selector.own().snapshots.get(&template.snapshot))
            .is_some_and(|content| leaving.iter().any(|work| content.is_in(work)))
    };
    let clusters = &status.clusters;
    let kept = [status.revision, status.stable_revision];
    let latest = status.objects(status.revision).to_vec();
    let oldest = status.revision - MAX_SUPERSEDED;
    let is_dropped =
        |object: &RevisionObject| !latest.iter().any(|other| other.is_same_object(object));
    status.revisions.retain(|Revision { number, objects }| {
        kept.contains(number)
            || draft.proven == Some(*number)
            || draft.unapproved.falls_back_to(*number)
            || (((may_have_old_pods && *number >= oldest) || is_leaving(objects))
                && objects.iter().any(is_dropped))
            || clusters.iter().any(|cluster| {
                cluster.revision == *number || cluster.previous_revision == Some(*number)
            })
    });
}
