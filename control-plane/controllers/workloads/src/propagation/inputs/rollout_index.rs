//! An in-memory index of RolloutSnapshots: which rollout has a copy of which template.
//!
//! It is complete before the first reconcile, so a dependency is never rendered without the rollouts that hold it back.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use evenkeel_control_plane_common::cache::{decoded::DecodedCache, rollouts::TemplateId};
use evenkeel_render::template::group_of;
use evenkeel_shared::{binding::ObjectReference, rollout::StagedRollout};
use evenkeel_store::{Event, EventKind};
use parking_lot::RwLock;
use serde::Deserialize;

/// For each template, the snapshots by name, each with the template at its other end.
type Links = HashMap<TemplateId, BTreeMap<Arc<str>, TemplateId>>;

#[derive(Default)]
pub(crate) struct RolloutIndex {
    /// The links from the owners of snapshots to the copied objects, and back.
    links: RwLock<[Links; 2]>,
    /// The rollouts that the plans of other templates have read since their last change.
    pub(crate) decoded: DecodedCache<StagedRollout>,
}

#[derive(Deserialize)]
struct SlimSnapshot {
    spec: SlimSpec,
}

#[derive(Deserialize)]
struct SlimSpec {
    owner: ObjectReference,
    object: SlimObject,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SlimObject {
    api_version: String,
    kind: String,
    /// Only the namespace and the name are set.
    metadata: ObjectReference,
}

impl RolloutIndex {
    /// Applies an event of a snapshot. Returns its owner and the object that it copies.
    pub(crate) fn apply(&self, event: &Event) -> Option<[TemplateId; 2]> {
        let SlimSnapshot {
            spec: SlimSpec { owner, object },
        } = serde_json::from_slice(&event.object.json).ok()?;
        let copied = TemplateId::new(
            group_of(&object.api_version),
            &object.kind,
            &object.metadata.namespace,
            &object.metadata.name,
        );
        let owner = TemplateId::of(&owner);
        let name = &event.object.key.path;
        for (links, (from, to)) in self
            .links
            .write()
            .iter_mut()
            .zip([(&owner, &copied), (&copied, &owner)])
        {
            let snapshots = links.entry(from.clone()).or_default();
            match event.kind {
                EventKind::Deleted => snapshots.remove(name),
                EventKind::Added | EventKind::Modified => {
                    snapshots.insert(Arc::clone(name), to.clone())
                }
            };
            if snapshots.is_empty() {
                links.remove(from);
            }
        }
        Some([owner, copied])
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.links.read()[0].is_empty()
    }

    /// Returns the templates that have a rollout.
    pub(crate) fn owners(&self) -> Vec<TemplateId> {
        self.links.read()[0].keys().cloned().collect()
    }

    /// Returns the names of the snapshots of a template's rollout.
    pub(crate) fn snapshots_of(&self, owner: &TemplateId) -> Vec<Arc<str>> {
        self.links.read()[0]
            .get(owner)
            .into_iter()
            .flat_map(BTreeMap::keys)
            .cloned()
            .collect()
    }

    /// Returns the dependencies that a template's rollout includes.
    pub(crate) fn dependencies_of(&self, owner: &TemplateId) -> BTreeSet<TemplateId> {
        others(&self.links.read()[0], owner)
    }

    /// Returns the other templates whose rollouts include a template.
    pub(crate) fn dependents_of(&self, template: &TemplateId) -> BTreeSet<TemplateId> {
        others(&self.links.read()[1], template)
    }
}

fn others(links: &Links, template: &TemplateId) -> BTreeSet<TemplateId> {
    links
        .get(template)
        .into_iter()
        .flat_map(BTreeMap::values)
        .filter(|other| *other != template)
        .cloned()
        .collect()
}
