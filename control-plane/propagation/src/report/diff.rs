//! Says what the latest revision of a staged rollout changes in each cluster.

use std::collections::BTreeMap;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::rollout::{RevisionObject, StagedRolloutStatus};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::fields::{self, FieldChange};
use crate::{
    plan::{Snapshot, find_cluster},
    template::TemplateInfo,
    work::Renderer,
};

/// The changes of one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Diff {
    /// The revision that the changes lead to.
    pub revision: i64,
    /// Whether that is a revision of a staged rollout. Otherwise it is one of `kubectl rollout history`.
    pub is_staged: bool,
    pub groups: Vec<Group>,
}

/// Clusters that get the same changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Group {
    /// It is empty if the changes are those of the template, before any override.
    pub clusters: Vec<String>,
    /// The revision that is replaced, or 0 if the clusters have none.
    pub from: i64,
    pub objects: Vec<ObjectChange>,
}

/// The changes of the template or of one dependency.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ObjectChange {
    pub kind: String,
    pub name: String,
    /// The user who last edited the object, if that is known and the object itself differs.
    pub changed_by: String,
    /// Why there are no fields.
    pub note: String,
    pub fields: Vec<FieldChange>,
}

/// What the caller knows about the objects of a revision.
pub trait Objects {
    fn may_read(&self, object: &RevisionObject) -> bool;
    fn last_editor(&self, object: &RevisionObject) -> String;
}

/// Returns what the latest revision changes, or `None` if every cluster has it and it is the stable one.
pub fn of_rollout(snapshot: &Snapshot<'_>, objects: &dyn Objects) -> Option<Diff> {
    let template = snapshot.template?;
    let info = TemplateInfo::interpreted(template, &snapshot.interpreter, false);
    let status = snapshot.rollout.own.status_of(&info.uid)?;
    let comparison = Comparison {
        snapshot,
        status,
        objects,
        renderer: Renderer::new(template, &info, &snapshot.interpreter, &snapshot.overrides),
    };
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for cluster in &status.clusters {
        let is_behind = cluster.revision != status.revision;
        let from = if is_behind {
            cluster.revision
        } else {
            status.stable_revision
        };
        if let Some(view) =
            find_cluster(snapshot.fleet, &cluster.name).filter(|_| from != status.revision)
        {
            let group = groups.entry((from, comparison.changes(from, Some(view))));
            group.or_default().push(cluster.name.clone());
        }
    }
    let from = status.stable_revision;
    if groups.keys().all(|(_, changes)| changes.is_empty()) && from != status.revision {
        groups.insert((from, comparison.changes(from, None)), Vec::new());
    }
    let group = |((from, objects), clusters)| Group {
        clusters,
        from,
        objects,
    };
    (!groups.is_empty()).then(|| Diff {
        revision: status.revision,
        is_staged: true,
        groups: groups.into_iter().map(group).collect(),
    })
}

struct Comparison<'a> {
    snapshot: &'a Snapshot<'a>,
    status: &'a StagedRolloutStatus,
    objects: &'a dyn Objects,
    renderer: Renderer<'a>,
}

impl Comparison<'_> {
    /// Returns an object of a revision as a cluster gets it. It is null if the revision lacks it, and `None` if it cannot be rendered.
    fn render(
        &self,
        revision: i64,
        object: &RevisionObject,
        cluster: Option<&ClusterView>,
    ) -> Option<Value> {
        let objects = self.status.objects(revision);
        let position = objects.iter().position(|one| one.is_same_object(object));
        let Some(content) = position.and_then(|at| {
            self.snapshot
                .rollout
                .own
                .snapshots
                .get(&objects[at].snapshot)
        }) else {
            return Some(Value::Null);
        };
        let mut rendered = match (cluster, position == Some(0)) {
            (Some(cluster), true) => {
                let renderer = self.renderer.for_content(content).ok()?;
                renderer.overridden(self.snapshot.binding.as_ref()?, cluster)?
            }
            (Some(cluster), false) => content.overridden(cluster)?,
            (None, _) => content.object.clone(),
        };
        super::remove_bookkeeping(&mut rendered);
        // Scaling is no part of a revision.
        if let Some(Value::Object(spec)) = rendered.get_mut("spec").filter(|_| cluster.is_none()) {
            spec.remove("replicas");
        }
        Some(rendered)
    }

    fn changes(&self, from: i64, cluster: Option<&ClusterView>) -> Vec<ObjectChange> {
        let latest = self.status.revision;
        let change = |object: &RevisionObject| {
            let compare = |cluster| {
                let [before, after] =
                    [from, latest].map(|revision| self.render(revision, object, cluster));
                Some(fields::compare(&before?, &after?))
            };
            let (fields, note) = match compare(cluster) {
                Some(fields) if fields.is_empty() => return None,
                _ if !self.objects.may_read(object) => {
                    (Vec::new(), "It changes, and you may not read it.")
                }
                Some(fields) => (fields, ""),
                None => (
                    Vec::new(),
                    "It cannot be rendered, because an override or a script fails.",
                ),
            };
            let is_edited = compare(None).is_some_and(|fields| !fields.is_empty());
            Some(ObjectChange {
                kind: object.kind.clone(),
                name: object.name.clone(),
                changed_by: if is_edited {
                    self.objects.last_editor(object)
                } else {
                    String::new()
                },
                note: note.to_owned(),
                fields,
            })
        };
        self.status
            .objects(latest)
            .iter()
            .filter_map(change)
            .collect()
    }
}
