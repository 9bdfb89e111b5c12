//! Answers the gates' questions about one template, with the planner's own passes.

use std::collections::BTreeMap;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::work;
use evenkeel_shared::{rollout::RevisionObject, well_known::CONFLICT_RESOLUTION_ANNOTATION};
use jiff::Timestamp;
use serde_json::Value;

use crate::{
    input::{Snapshot, find_cluster, rollouts::selects_pods},
    memory::TrackedBinding,
    objects::{binding, restriction},
    observe::interpret,
    place::ChangeLimit,
    revise::{Revision, selection::Selection},
};

/// Calls `read` with the contents of a binding's Works, unless its template is not to be propagated.
pub(crate) fn with_revision<T>(
    snapshot: &Snapshot<'_>,
    binding: &TrackedBinding,
    now: Timestamp,
    read: impl FnOnce(&Revision<'_>) -> T,
) -> Option<T> {
    let template = interpret(snapshot, now);
    if !template.is_schedulable {
        return None;
    }
    let facts = template.facts(snapshot)?;
    Some(read(&Revision::new(
        facts,
        binding,
        ChangeLimit::Nothing,
        false,
    )))
}

/// The manifests that a cluster would get, or why it would get none.
pub type Manifests = Result<Vec<Value>, Undeliverable>;

pub enum Undeliverable {
    /// A PlacementRestriction keeps the template out of the cluster, in these words.
    Forbidden(String),
    Unrenderable(String),
}

fn manifests(
    revision: &Revision<'_>,
    selection: Selection<'_>,
    cluster: &ClusterView,
) -> Manifests {
    let restrictions = &revision.selector.snapshot.restrictions;
    if let Some(name) = restrictions.forbidding(cluster, &revision.binding.spec) {
        return Err(Undeliverable::Forbidden(restriction::forbidden_message(
            name,
        )));
    }
    let work = revision.render(selection, cluster, revision.binding);
    work.map(|work| work.object.spec.workload.manifests)
        .map_err(|error| Undeliverable::Unrenderable(error.to_string()))
}

/// Returns the manifest that each cluster of a binding would get from the template as it is.
pub fn manifests_of_template(
    snapshot: &Snapshot<'_>,
    binding: &TrackedBinding,
    now: Timestamp,
) -> BTreeMap<String, Manifests> {
    let rendered = with_revision(snapshot, binding, now, |revision| {
        let views = binding::desired_clusters(&binding.spec)
            .into_iter()
            .filter_map(|name| find_cluster(snapshot.fleet, name));
        views
            .map(|view| {
                (
                    view.name.clone(),
                    manifests(revision, Selection::Unstaged, view),
                )
            })
            .collect()
    });
    rendered.unwrap_or_default()
}

/// Returns the manifests that the revision of this `number` would change in each of some clusters.
pub fn manifests_of_revision(
    snapshot: &Snapshot<'_>,
    number: i64,
    clusters: &[String],
    now: Timestamp,
) -> BTreeMap<String, Manifests> {
    let own = &snapshot.rollout.own;
    let rendered = snapshot.binding.as_ref().and_then(|binding| {
        let status = own.status_of(&binding.spec.resource.uid)?;
        let (template, others) = status.objects(number).split_first()?;
        let content = own.snapshots.get(&template.snapshot)?;
        with_revision(snapshot, binding, now, |revision| {
            let in_cluster = |view: &ClusterView| {
                let mut all = manifests(revision, Selection::Earlier(content), view)?;
                let before = status.objects(own.revision_for(status, view));
                let is_delivered = |object: &&RevisionObject| {
                    let mut dependencies = snapshot.rollout.dependencies.iter();
                    (binding.spec.propagate_deps && !selects_pods(&object.group, &object.kind))
                        || dependencies.any(|dependency| {
                            dependency.reference.is_same_object(object)
                                && dependency.targets.contains(&view.name)
                        })
                };
                let changed = others
                    .iter()
                    .filter(|object| !before.contains(object))
                    .filter(is_delivered);
                for content in changed.filter_map(|object| own.snapshots.get(&object.snapshot)) {
                    let Some(mut manifest) = content.overridden(view) else {
                        continue;
                    };
                    let resolution =
                        all[0]["metadata"]["annotations"][CONFLICT_RESOLUTION_ANNOTATION].clone();
                    work::metadata_map(&mut manifest, "annotations")
                        .entry(CONFLICT_RESOLUTION_ANNOTATION)
                        .or_insert(resolution);
                    all.push(manifest);
                }
                Ok(all)
            };
            let views = clusters
                .iter()
                .filter_map(|name| find_cluster(snapshot.fleet, name));
            views
                .map(|view| (view.name.clone(), in_cluster(view)))
                .collect()
        })
    });
    rendered.unwrap_or_default()
}
