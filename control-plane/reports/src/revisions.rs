//! What changed: the diff of a template's latest revision, and the timeline of its revisions and its moves.

use std::collections::BTreeSet;

use evenkeel_api::{authorship, status::StatusError};
use evenkeel_control_plane_common::cache::rollouts;
use evenkeel_control_plane_workloads::history::{RETURNED_LABEL, is_record};
use evenkeel_explain::{
    copies::{
        self,
        diff::{self, Diff, Group, ObjectChange, Objects},
    },
    history,
};
use evenkeel_interpreter::{Interpreter, drift::fields};
use evenkeel_planner::{
    input::Snapshot,
    memory::{TrackedBinding, binding::Entry},
    objects::binding,
};
use evenkeel_render::template::group_of;
use evenkeel_shared::rollout::RevisionObject;
use evenkeel_store::{Key, ListQuery, Resource, Scope};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{census::Summary, workload::Workload};

impl Workload<'_> {
    fn key_of(&self, object: &RevisionObject) -> Option<Key> {
        let kind = self
            .reader
            .reports
            .census
            .registry
            .table()
            .find_kind(&object.group, &object.kind)?
            .resource();
        Some(Key::new(
            kind,
            Some(&*object.namespace).filter(|name| !name.is_empty()),
            &object.name,
        ))
    }

    /// Returns the records of a workload's pod templates, oldest first.
    pub(crate) fn records(&self, template: &Value) -> Vec<Value> {
        let plural = match (self.kind.group, self.kind.kind) {
            ("apps", "Deployment") => "replicasets",
            ("apps", "StatefulSet" | "DaemonSet") => "controllerrevisions",
            _ => return Vec::new(),
        };
        let scope = Scope::namespace(
            Resource::new("apps", plural),
            self.key.namespace().unwrap_or_default(),
        );
        let start = &self.key.name()[..self.key.name().floor_char_boundary(200)];
        let listing =
            self.reader
                .reports
                .census
                .store
                .list(&scope, &ListQuery::default(), &|object| {
                    is_record(object) && object.key.name().starts_with(start)
                });
        let mut records: Vec<Value> = (listing.iter().flat_map(|listing| &listing.objects))
            .filter_map(|object| serde_json::from_slice::<Value>(&object.json).ok())
            .filter(|record| {
                record["metadata"]["ownerReferences"][0]["uid"] == template["metadata"]["uid"]
            })
            .collect();
        records.sort_by_key(history::revision);
        records
    }
}

impl Objects for Workload<'_> {
    fn may_read(&self, object: &RevisionObject) -> bool {
        self.key_of(object).is_some_and(|key| {
            key == self.key
                || self
                    .reader
                    .may("get", &key.resource, &object.namespace, &object.name)
        })
    }

    fn last_editor(&self, object: &RevisionObject) -> String {
        let store = &self.reader.reports.census.store;
        let stored = self
            .key_of(object)
            .and_then(|key| serde_json::from_slice(&store.get(&key)?.json).ok());
        stored.map_or_default(|object| authorship::last_editor(store, &object))
    }
}

/// Returns the pod template of a record, as part of its workload.
pub(crate) fn recorded(record: &Value) -> Value {
    let mut template = record.get("data").unwrap_or(record)["spec"]["template"].clone();
    if let Some(fields) = template.as_object_mut() {
        fields.remove("$patch");
    }
    if let Some(Value::Object(labels)) = template.pointer_mut("/metadata/labels") {
        labels.remove("pod-template-hash");
    }
    json!({"spec": {"template": template}})
}

/// Returns when a workload last returned to the pod template of a record, if it has.
pub(crate) fn returned_at(record: &Value) -> Option<Timestamp> {
    let seconds = record["metadata"]["labels"][RETURNED_LABEL].as_str()?;
    Timestamp::from_second(seconds.parse().ok()?).ok()
}

/// Returns what a staged rollout changes. Without one under way, it is what the last change of the pod template was.
pub(super) fn diff(workload: &Workload<'_>) -> Result<Diff, StatusError> {
    workload.require_content()?;
    workload.inspect(|snapshot, summary| {
        let last = || {
            let template = snapshot.template?;
            let records = workload.records(template);
            let [before, after] = records.last_chunk()?;
            let change = ObjectChange {
                kind: summary.kind,
                name: summary.name,
                changed_by: authorship::last_editor(
                    &workload.reader.reports.census.store,
                    template,
                ),
                note: String::new(),
                fields: fields::compare(&recorded(before), &recorded(after)),
            };
            Some(Diff {
                revision: history::revision(after),
                is_staged: false,
                groups: vec![Group {
                    clusters: Vec::new(),
                    from: history::revision(before),
                    objects: vec![change],
                }],
            })
        };
        diff::of_rollout(snapshot, workload)
            .or_else(last)
            .unwrap_or_default()
    })
}

/// Returns the recorded placements of a binding. One that has never changed has no record, and is still the first.
fn placements_of(binding: &TrackedBinding) -> Vec<Entry> {
    let mut entries = binding.memory.history.clone();
    let clusters = binding::desired_clusters(&binding.spec);
    if let Some(created) = (binding.metadata.creation_timestamp.as_ref())
        .filter(|_| entries.is_empty() && !clusters.is_empty())
    {
        entries.push(Entry {
            time: created.0,
            cause: "Placed".to_owned(),
            change: String::new(),
            message: format!("now in {} cluster(s)", clusters.len()),
        });
    }
    entries
}

/// The most measurements in a history.
const MAX_MEASUREMENTS: usize = 20;

impl Workload<'_> {
    /// Returns the last measurements of the rollout's latest revision, if the user may read the rollout.
    fn measurements(&self, snapshot: &Snapshot<'_>) -> Vec<Entry> {
        let readable = snapshot.rollout.own.stored.as_ref().filter(|rollout| {
            let resource = rollouts::rollouts(rollout.metadata.namespace.is_some());
            self.reader
                .may("get", &resource, rollout.namespace(), rollout.name())
        });
        let status = readable.and_then(|rollout| rollout.status.as_ref());
        let mut entries = Vec::new();
        for check in status.iter().flat_map(|status| &status.checks) {
            entries.extend(check.measurements.iter().filter_map(|one| {
                Some(Entry {
                    time: one.time.as_ref()?.0,
                    cause: "Measured".to_owned(),
                    change: format!("revision {}", check.revision),
                    message: format!(
                        "{} in {}: {} {}",
                        check.name,
                        check.cluster,
                        one.result.as_ref()?,
                        one.value
                    )
                    .trim_end()
                    .to_owned(),
                })
            }));
        }
        entries.sort_by_key(|entry| entry.time);
        entries.split_off(entries.len().saturating_sub(MAX_MEASUREMENTS))
    }

    /// Returns the journal of the template, and the edits of its policy and of its dependencies as far as the user may read those.
    fn journals(&self, snapshot: &Snapshot<'_>, summary: &Summary) -> Vec<Entry> {
        let Some(template) = snapshot.template.filter(|_| self.is_readable) else {
            return Vec::new();
        };
        let store = &self.reader.reports.census.store;
        let object = |group: &str, kind: &str, namespace: &str, name: &str| RevisionObject {
            group: group.to_owned(),
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..RevisionObject::default()
        };
        let policy = match summary.policy.split_once('/') {
            Some((namespace, name)) => {
                object("policy.karmada.io", "PropagationPolicy", namespace, name)
            }
            None => object(
                "policy.karmada.io",
                "ClusterPropagationPolicy",
                "",
                &summary.policy,
            ),
        };
        let overrides = copies::clusters(snapshot)
            .into_iter()
            .flat_map(|one| one.overrides)
            .collect::<BTreeSet<_>>();
        let overrides = overrides.iter().map(|name| match name.split_once('/') {
            Some((namespace, name)) => {
                object("policy.karmada.io", "OverridePolicy", namespace, name)
            }
            None => object("policy.karmada.io", "ClusterOverridePolicy", "", name),
        });
        let dependencies = snapshot
            .interpreter
            .dependencies(template)
            .unwrap_or_default();
        let dependencies = (dependencies.iter()).map(|one| {
            object(
                group_of(&one.api_version),
                &one.kind,
                &summary.namespace,
                &one.name,
            )
        });
        let entry = |one: authorship::journal::Entry| Entry {
            time: one.time,
            cause: one.cause,
            change: one.change,
            message: one.message,
        };
        let related = (dependencies
            .chain([policy])
            .chain(overrides)
            .filter(|one| self.may_read(one)))
        .flat_map(|object| {
            let stored = self
                .key_of(&object)
                .and_then(|key| serde_json::from_slice(&store.get(&key)?.json).ok());
            let entries = stored.map_or_default(|stored| authorship::journal_of(store, &stored));
            entries.into_iter().map(entry).map(move |one| Entry {
                change: format!("{} {}: {}", object.kind, object.name, one.change)
                    .trim_end_matches([':', ' '])
                    .to_owned(),
                ..one
            })
        });
        (authorship::journal_of(store, template)
            .into_iter()
            .map(entry))
        .chain(related)
        .collect()
    }
}

/// Returns the last edits, decisions, repairs, pod templates and placements, oldest first.
pub(super) fn history(workload: &Workload<'_>) -> Result<Vec<Entry>, StatusError> {
    workload.inspect(|snapshot, summary| {
        let records = snapshot
            .template
            .filter(|_| workload.is_readable)
            .map(|template| workload.records(template));
        let revisions = records.iter().flatten().flat_map(|record| {
            let metadata = &record["metadata"];
            let created = metadata["creationTimestamp"]
                .as_str()
                .and_then(|time| time.parse().ok());
            let returned = returned_at(record);
            let number = format!("kubectl's revision {}", history::revision(record));
            let uses = match returned {
                Some(_) => [
                    (created, String::new()),
                    (returned, format!("used again, as {number}")),
                ],
                None => [(created, number), (None, String::new())],
            };
            uses.into_iter().filter_map(|(time, message)| {
                Some(Entry {
                    time: time?,
                    cause: "PodTemplate".to_owned(),
                    change: Interpreter::images(&recorded(record)).join(", "),
                    message,
                })
            })
        });
        let mut entries: Vec<_> = (workload.measurements(snapshot).into_iter())
            .chain(workload.journals(snapshot, &summary))
            .chain(revisions)
            .chain(snapshot.binding.iter().flat_map(placements_of))
            .collect();
        entries.sort_by_key(|entry| entry.time);
        entries
    })
}
