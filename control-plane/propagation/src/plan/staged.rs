//! Renders each cluster's Work from the revision that the rollouts have selected for it.

use std::collections::BTreeMap;

use evenkeel_interpreter::{builtin, script::ScriptError};
use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::ResourceBinding, rollout::DIGEST_ANNOTATION, well_known::TEMPLATE_UID_ANNOTATION,
    work::Work,
};
use serde_json::Value;

use super::{
    Action, PlannedAction, Snapshot, find_cluster, paused,
    removal::{self, RemovalCause},
    step,
    works::WorkNames,
};
use crate::{
    binding,
    rollout::{
        baseline,
        content::digest_in,
        selection::{Selection, Selector},
    },
    template::TemplateInfo,
    work,
    work::{RenderError, Renderer, WorkParams},
};

/// The renderers of a template's revisions.
pub(super) struct StagedRenderer<'a> {
    selector: &'a Selector<'a>,
    latest: Renderer<'a>,
    /// The renderers of earlier contents, by digest.
    earlier: BTreeMap<&'a str, Result<Renderer<'a>, ScriptError>>,
}

impl<'a> StagedRenderer<'a> {
    /// Prepares the renderers that these clusters need.
    pub fn new(
        selector: &'a Selector<'a>,
        latest: Renderer<'a>,
        clusters: impl Iterator<Item = &'a ClusterView>,
    ) -> Self {
        let mut earlier = BTreeMap::new();
        for cluster in clusters {
            if let Selection::Earlier(content) = selector.select(cluster) {
                earlier
                    .entry(content.digest.as_str())
                    .or_insert_with(|| latest.for_content(content));
            }
        }
        Self {
            selector,
            latest,
            earlier,
        }
    }

    pub fn renderer(&self, selection: Selection<'_>) -> Result<&Renderer<'a>, RenderError> {
        match selection {
            Selection::Earlier(content) => match self.earlier.get(content.digest.as_str()) {
                Some(renderer) => renderer.as_ref().map_err(|error| error.clone().into()),
                None => Err(RenderError::MissingSnapshot),
            },
            Selection::Missing => Err(RenderError::MissingSnapshot),
            Selection::Unstaged | Selection::Latest(_) | Selection::Undecided(_) => {
                Ok(&self.latest)
            }
        }
    }

    /// Returns a cluster's replicas after overrides, or `None` if it has no overrides or they fail.
    pub fn overridden_replicas(
        &self,
        binding: &ResourceBinding,
        cluster: &ClusterView,
    ) -> Option<i64> {
        let renderer = self
            .renderer(self.selector.select(cluster))
            .ok()
            .filter(|renderer| renderer.has_overrides())?;
        renderer.replicas_in(&renderer.overridden(binding, cluster)?)
    }

    /// Renders a cluster's Work, and marks it with the digest of its content.
    pub fn render(
        &self,
        selection: Selection<'_>,
        binding: &ResourceBinding,
        cluster: &ClusterView,
        mut params: WorkParams<'_>,
    ) -> Result<Work, RenderError> {
        if let Selection::Earlier(content) = selection {
            // A Work that keeps its content keeps its generation too, so that the member sees no change.
            let kept = params
                .current
                .filter(|current| content.is_in(current))
                .and_then(work::template_generation);
            params.generation = kept.or(Some(content.generation));
        }
        let current = params.current;
        let mut work = self.renderer(selection)?.render(binding, cluster, params)?;
        paused::resume(&mut work, self.selector, selection, &cluster.name);
        if let Some(current) = current {
            paused::mark_unchanged_pods(&mut work, current);
            baseline::mark(&mut work, current, self.selector);
        }
        let annotations = work.metadata.annotations.get_or_insert_default();
        match selection {
            Selection::Latest(content)
            | Selection::Earlier(content)
            | Selection::Undecided(content) => {
                annotations.insert(DIGEST_ANNOTATION.to_owned(), content.digest.clone())
            }
            Selection::Unstaged | Selection::Missing => annotations.remove(DIGEST_ANNOTATION),
        };
        Ok(work)
    }
}

/// Returns whether the `next` revision of a Secret or a ConfigMap changes what a member does not let change. Its user has created the
/// template again, and a cluster that waits for its stage has got the old content back.
pub(super) fn needs_recreation(current: &Work, next: &Work) -> bool {
    let manifests =
        (current.spec.workload.manifests.first()).zip(next.spec.workload.manifests.first());
    let digests = digest_in(current).zip(digest_in(next));
    digests.is_some_and(|(before, after)| before != after)
        && manifests.is_some_and(|(before, after)| {
            let differs = |field: &str| before[field] != after[field];
            matches!(builtin::kind(before), Some("Secret" | "ConfigMap"))
                && (differs("type")
                    || (before["immutable"] == true
                        && ["data", "binaryData", "immutable"].into_iter().any(differs)))
        })
}

/// Returns the next step for a Work that [`needs_recreation`]. It stays as it is while dispatching is suspended, because the member
/// would not get the object back.
pub(super) fn recreate(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    current: &Work,
    next: &Work,
    binding: &ResourceBinding,
) -> Option<PlannedAction> {
    if !next.spec.suspend_dispatching {
        return removal::remove_work(
            snapshot,
            cluster,
            current,
            RemovalCause::TemplateDeleted,
            Some(binding),
        );
    }
    (!current.spec.suspend_dispatching).then(|| {
        let mut work = Work {
            status: None,
            ..current.clone()
        };
        work.spec.suspend_dispatching = true;
        let cluster = cluster.to_owned();
        step(
            Action::UpdateWork { cluster, work },
            "dispatching is suspended",
        )
    })
}

/// Returns whether a deleted dependency has yet to be delivered to a cluster. Its other Works stay until then, because
/// [`deliver_deleted`] needs one.
pub(super) fn awaits_delivery(snapshot: &Snapshot<'_>) -> bool {
    let manifest = (snapshot.works.values()).find_map(|work| work.spec.workload.manifests.first());
    let Some(info) = manifest
        .filter(|_| snapshot.template.is_none())
        .map(TemplateInfo::of)
    else {
        return false;
    };
    let is_delivered = |name: &String| {
        snapshot.work_name_taken.contains(name)
            || (snapshot.works.get(name))
                .is_some_and(|work| work.metadata.deletion_timestamp.is_none())
    };
    let dependents = snapshot.rollout.dependents.iter();
    dependents.filter(|one| one.has_dropped).any(|dependent| {
        (dependent.clusters.iter())
            .filter(|name| !is_delivered(name))
            .filter_map(|name| find_cluster(snapshot.fleet, name))
            .any(|view| {
                view.ready
                    && !view.terminating
                    && dependent.rollout.content_for(view, &info).is_some()
            })
    })
}

/// Returns the Works that deliver a deleted dependency from its snapshot, to the clusters that a workload has joined with a revision that
/// still names it. Another Work of the dependency shows that it is propagated, or else `deleted` does.
pub(super) fn deliver_deleted(
    snapshot: &Snapshot<'_>,
    deleted: Option<&Value>,
) -> Vec<PlannedAction> {
    let sibling = snapshot
        .works
        .values()
        .find(|work| work.metadata.deletion_timestamp.is_none());
    let Some(manifest) = sibling
        .and_then(|work| work.spec.workload.manifests.first())
        .or(deleted)
        .filter(|_| snapshot.template.is_none())
    else {
        return Vec::new();
    };
    let mut steps = BTreeMap::new();
    for dependent in snapshot
        .rollout
        .dependents
        .iter()
        .filter(|dependent| dependent.has_dropped)
    {
        let joined = dependent.clusters.iter().filter(|name| {
            !snapshot.works.contains_key(*name) && !snapshot.work_name_taken.contains(*name)
        });
        let render = |view: &ClusterView| {
            let content = dependent
                .rollout
                .content_for(view, &TemplateInfo::of(manifest))?;
            let mut object = content.object.clone();
            object["metadata"]["uid"] =
                manifest["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION].clone();
            let info = TemplateInfo::of(&object);
            let mut binding = binding::attached(&info, None);
            binding.metadata.name.clone_from(&snapshot.binding_name);
            let names = WorkNames::of(&binding);
            let params = WorkParams {
                name: sibling.map_or_else(|| names.for_new_work(snapshot, &view.name), Work::name),
                completions: None,
                generation: Some(content.generation),
                current: None,
            };
            let mut work = Renderer::new(&object, &info, &snapshot.interpreter, &content.overrides)
                .render(&binding, view, params)
                .ok()?;
            snapshot.restrictions.limit_conflict_resolution(&mut work);
            work.metadata
                .annotations
                .get_or_insert_default()
                .insert(DIGEST_ANNOTATION.to_owned(), content.digest.clone());
            Some((view.name.clone(), work))
        };
        steps.extend(
            joined
                .filter_map(|name| find_cluster(snapshot.fleet, name))
                .filter(|view| !view.terminating)
                .filter_map(render),
        );
    }
    steps
        .into_iter()
        .map(|(cluster, work)| {
            step(
                Action::CreateWork { cluster, work },
                "a workload's revision needs it",
            )
        })
        .collect()
}
