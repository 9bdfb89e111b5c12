//! What changed: the diff of a template's latest revision, and the timeline of its revisions and its moves.

use evenkeel_api::{authorship, status::StatusError};
use evenkeel_control_plane_workloads::history::{RETURNED_LABEL, is_record};
use evenkeel_propagation::{
    history, placements,
    report::{
        self,
        diff::{self, Diff, Group, ObjectChange, Objects},
        fields,
    },
    work,
};
use evenkeel_shared::{
    binding::ResourceBinding,
    rollout::{RevisionObject, StagedRolloutStatus},
    state::WorkloadState,
};
use evenkeel_store::{Key, ListQuery, Resource, Scope};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{census::Summary, workload::Workload};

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
    fn records(&self, template: &Value) -> Vec<Value> {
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
        stored
            .map(|object| authorship::last_editor(store, &object))
            .unwrap_or_default()
    }
}

/// Returns the pod template of a record, as part of its workload.
fn recorded(record: &Value) -> Value {
    let mut template = record.get("data").unwrap_or(record)["spec"]["template"].clone();
    if let Some(fields) = template.as_object_mut() {
        fields.remove("$patch");
    }
    if let Some(Value::Object(labels)) = template.pointer_mut("/metadata/labels") {
        labels.remove("pod-template-hash");
    }
    json!({"spec": {"template": template}})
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
fn placements_of(binding: &ResourceBinding) -> Vec<placements::Entry> {
    let mut entries = placements::read(binding);
    let clusters = work::desired_clusters(&binding.spec);
    if let Some(created) = (binding.metadata.creation_timestamp.as_ref())
        .filter(|_| entries.is_empty() && !clusters.is_empty())
    {
        entries.push(placements::Entry {
            time: created.0,
            cause: "Placed".to_owned(),
            change: String::new(),
            message: format!("now in {} cluster(s)", clusters.len()),
        });
    }
    entries
}

/// Returns the approvals of a staged rollout's latest revision, and its rollback.
fn decisions(rollout: &StagedRolloutStatus, summary: &Summary) -> Vec<placements::Entry> {
    let entry = |time, cause: &str, message| placements::Entry {
        time,
        cause: cause.to_owned(),
        change: format!("revision {} of the rollout", rollout.revision),
        message,
    };
    let approvals = rollout.approvals.iter().filter_map(|one| {
        Some(entry(
            one.time.as_ref()?.0,
            "Approved",
            format!("by {} for stage {}", one.user, one.stage),
        ))
    });
    let rollback = summary
        .since
        .filter(|_| summary.state == WorkloadState::RolledBack);
    approvals
        .chain(rollback.map(|time| entry(time, "RolledBack", summary.message.clone())))
        .collect()
}

/// Returns the last placements, pod templates and decisions, oldest first.
pub(super) fn history(workload: &Workload<'_>) -> Result<Vec<placements::Entry>, StatusError> {
    workload.inspect(|snapshot, summary| {
        let rollout = snapshot
            .rollout
            .own
            .stored
            .iter()
            .flat_map(|one| &one.status);
        let records = snapshot
            .template
            .filter(|_| workload.is_readable)
            .map(|template| workload.records(template));
        let revisions = records.iter().flatten().flat_map(|record| {
            let metadata = &record["metadata"];
            let created = metadata["creationTimestamp"]
                .as_str()
                .and_then(|time| time.parse().ok());
            let returned = (metadata["labels"][RETURNED_LABEL].as_str())
                .and_then(|seconds| Timestamp::from_second(seconds.parse().ok()?).ok());
            let number = format!(
                "revision {} of kubectl rollout history",
                history::revision(record)
            );
            let uses = match returned {
                Some(_) => [
                    (created, String::new()),
                    (returned, format!("used again, as {number}")),
                ],
                None => [(created, number), (None, String::new())],
            };
            uses.into_iter().filter_map(|(time, message)| {
                Some(placements::Entry {
                    time: time?,
                    cause: "PodTemplate".to_owned(),
                    change: report::images(&recorded(record)).join(", "),
                    message,
                })
            })
        });
        let mut entries: Vec<_> = revisions
            .chain(snapshot.binding.iter().flat_map(placements_of))
            .chain(rollout.flat_map(|status| decisions(status, &summary)))
            .collect();
        entries.sort_by_key(|entry| entry.time);
        entries
    })
}
