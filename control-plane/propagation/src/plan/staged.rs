//! Renders each cluster's Work from the revision that the rollouts have selected for it.

use std::collections::BTreeMap;

use evenkeel_interpreter::script::ScriptError;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{binding::ResourceBinding, rollout::DIGEST_ANNOTATION, work::Work};

use crate::{
    rollout::selection::{Selection, Selector},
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

    fn renderer(&self, selection: Selection<'_>) -> Result<&Renderer<'a>, RenderError> {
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
        let mut work = self.renderer(selection)?.render(binding, cluster, params)?;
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
