//! Says what the latest revision of a staged rollout changes in each cluster.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::drift::{
    fields::{self, FieldChange},
    remove_bookkeeping,
};
use evenkeel_placement::fleet::ClusterView;
use evenkeel_planner::input::{Snapshot, find_cluster};
use evenkeel_render::{
    content::Content, renderer::Renderer, template::TemplateInfo, text::full_name,
};
use evenkeel_shared::rollout::{RevisionObject, StagedRolloutStatus};
use serde::{Deserialize, Serialize};
use serde_json::Value;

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
    /// The user who last edited the object, if that is known and more than its metadata differs before overrides.
    pub changed_by: String,
    /// Why there are no fields, or which override policies have changed.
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
        renderer: Renderer::new(
            template,
            &info,
            &snapshot.render_inputs,
            &snapshot.interpreter,
            &snapshot.overrides,
        ),
    };
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for cluster in &status.clusters {
        let is_behind = cluster.revision != status.revision;
        let from = if is_behind {
            cluster.revision
        } else {
            status.stable_revision
        };
        if from != status.revision
            && let Some(view) = find_cluster(snapshot.fleet, &cluster.name)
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
    if groups.is_empty() {
        return None;
    }

    Some(Diff {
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
    fn content(&self, revision: i64, object: &RevisionObject) -> Option<&Content> {
        let mut objects = self.status.objects(revision).iter();
        let found = objects.find(|included| included.is_same_object(object))?;
        self.snapshot.rollout.own.snapshots.get(&found.snapshot)
    }

    /// Returns a sentence for each override policy of an object that differs between two revisions.
    fn changed_overrides(&self, revisions: [i64; 2], object: &RevisionObject) -> String {
        let [before, after] = revisions.map(|revision| {
            let policies = self
                .content(revision, object)
                .into_iter()
                .flat_map(|content| &content.overrides);
            policies
                .map(|policy| ((&*policy.namespace, &*policy.name), &policy.spec))
                .collect::<BTreeMap<_, _>>()
        });
        let names: BTreeSet<_> = before.keys().chain(after.keys()).copied().collect();
        let sentence = |key @ (namespace, name): (&str, &str)| {
            let change = match (before.get(&key), after.get(&key)) {
                (None, _) => "is new",
                (_, None) => "no longer applies",
                (old, new) if old != new => "changes",
                _ => return None,
            };
            let kind = if namespace.is_empty() {
                "ClusterOverridePolicy"
            } else {
                "OverridePolicy"
            };
            let editor = self.objects.last_editor(&RevisionObject {
                group: "policy.karmada.io".to_owned(),
                kind: kind.to_owned(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                ..RevisionObject::default()
            });
            let by = if editor.is_empty() {
                editor
            } else {
                format!(", and was last edited by {editor}")
            };
            Some(format!(
                "The {kind} {} {change}{by}.",
                full_name(key.0, key.1)
            ))
        };
        names
            .into_iter()
            .filter_map(sentence)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Returns an object of a revision as a cluster gets it. It is null if the revision lacks it, and `None` if it cannot be rendered.
    fn render(
        &self,
        revision: i64,
        object: &RevisionObject,
        cluster: Option<&ClusterView>,
    ) -> Option<Value> {
        let Some(content) = self.content(revision, object) else {
            return Some(Value::Null);
        };
        let mut rendered = match (
            cluster,
            self.status.objects(revision)[0].is_same_object(object),
        ) {
            (Some(cluster), true) => {
                let renderer = self.renderer.for_content(content).ok()?;
                renderer.overridden(
                    evenkeel_planner::objects::binding::manifest_share(
                        self.snapshot.binding.as_ref()?,
                        &cluster.name,
                    ),
                    cluster,
                )?
            }
            (Some(cluster), false) => content.overridden(cluster)?,
            (None, _) => content.object.clone(),
        };
        remove_bookkeeping(&mut rendered);
        // Scaling is no part of a revision.
        if cluster.is_none()
            && let Some(Value::Object(spec)) = rendered.get_mut("spec")
        {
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
                _ if !self.objects.may_read(object) => (
                    Vec::new(),
                    "It changes, and you may not read it.".to_owned(),
                ),
                Some(fields)
                    if from == 0
                        || self.content(from, object).is_none()
                        || compare(None).as_ref() == Some(&fields) =>
                {
                    (fields, String::new())
                }
                Some(fields) => (fields, self.changed_overrides([from, latest], object)),
                None => (
                    Vec::new(),
                    "It cannot be rendered, because an override or a script fails.".to_owned(),
                ),
            };
            let is_edited = compare(None)
                .iter()
                .flatten()
                .any(|field| !field.path.starts_with("metadata"));
            Some(ObjectChange {
                kind: object.kind.clone(),
                name: object.name.clone(),
                changed_by: if is_edited {
                    self.objects.last_editor(object)
                } else {
                    String::new()
                },
                note,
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
