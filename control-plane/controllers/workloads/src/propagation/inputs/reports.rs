//! Reads what the status of a steady template depends on: its Works without their manifests, and the template without its pods.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::{kind::Kind, object::encode::without_managed_fields};
use evenkeel_control_plane_common::cache::fleet::Views;
use evenkeel_interpreter::{Interpreter, script::Operation};
use evenkeel_planner::{input::Snapshot, memory::TrackedWork, steady::News};
use evenkeel_shared::work::Work;
use evenkeel_shared::{
    json::parse::{Path, parse},
    work::WorkStatus,
};
use evenkeel_store::{Event, Object};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Inputs, decode, index::TemplateKey, keys::BindingKeys};

/// The fields that no built-in rule for a status reads.
const UNREAD: &[Path] = &[&["metadata", "managedFields"], &["spec", "template"]];

#[derive(Deserialize)]
struct Report {
    metadata: Metadata,
    spec: Spec,
    status: Option<WorkStatus>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    annotations: Option<BTreeMap<String, String>>,
    generation: Option<i64>,
    deletion_timestamp: Option<Time>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    #[serde(default)]
    suspend_dispatching: bool,
    workload: Workload,
}

#[derive(Deserialize)]
struct Workload {
    manifests: Vec<Manifest>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    api_version: String,
    kind: String,
    spec: Option<Replicas>,
}

#[derive(Deserialize)]
struct Replicas {
    replicas: Option<Value>,
}

impl From<Report> for TrackedWork {
    fn from(report: Report) -> Self {
        let abridged = |manifest: Manifest| {
            let replicas = manifest.spec.and_then(|spec| spec.replicas);
            json!({"apiVersion": manifest.api_version, "kind": manifest.kind, "spec": {"replicas": replicas}})
        };
        let mut work = Work {
            metadata: ObjectMeta {
                annotations: report.metadata.annotations,
                generation: report.metadata.generation,
                deletion_timestamp: report.metadata.deletion_timestamp,
                ..ObjectMeta::default()
            },
            status: report.status,
            ..Work::default()
        };
        work.spec.suspend_dispatching = report.spec.suspend_dispatching;
        let manifests = report.spec.workload.manifests.into_iter();
        work.spec.workload.manifests = manifests.map(abridged).collect();
        work.into()
    }
}

/// A steady template and the fleet at one moment.
pub(crate) struct SteadySubject {
    /// The template's kind, in the version in which it is stored.
    pub kind: Arc<Kind>,
    template: Value,
    interpreter: Interpreter,
    fleet: Views,
}

impl Inputs {
    /// Reads a template, unless it has left the generation at which it was steady.
    pub(crate) fn steady_subject(
        &self,
        kind: &Arc<Kind>,
        key: &TemplateKey,
        generation: i64,
    ) -> Option<SteadySubject> {
        let object = self.store.get(key)?;
        let whole = || decode::<Value>(&without_managed_fields(&object.json)).ok();
        let mut template = if kind.builtin {
            parse(&object.json, UNREAD).ok()?.value
        } else {
            whole()?
        };
        let (kind, interpreter) = self.interpreter(kind, &template);
        if kind.builtin && interpreter.has_script(Operation::AggregateStatus) {
            template = whole()?;
        }
        if generation_of(&template) != generation {
            return None;
        }

        Some(SteadySubject {
            kind,
            template,
            interpreter,
            fleet: self.fleet.views().0,
        })
    }

    /// Reads the snapshot that [`plan_reports`](evenkeel_planner::steady::plan_reports) needs.
    pub(crate) fn reports<'a>(
        &self,
        key: &TemplateKey,
        subject: &'a SteadySubject,
    ) -> Option<(Snapshot<'a>, BindingKeys)> {
        let (keys, binding) = self.locate(&subject.kind, key).ok()?;
        let works = self.works_with(&keys, |json| decode::<Report>(json).map(TrackedWork::from));
        let snapshot = Snapshot {
            template: Some(&subject.template),
            interpreter: subject.interpreter.clone(),
            status_aggregation: Some(self.status_aggregation.clone()),
            binding,
            works: works.ok()?.own,
            fleet: &subject.fleet,
            defaults: Arc::clone(&self.defaults),
            ..Snapshot::default()
        };
        Some((snapshot, keys))
    }
}

/// Returns what the update of a Work's status tells. A problem or a final state that goes on counts as progress.
pub(crate) fn news(event: &Event) -> News {
    let of = |work: &Object| {
        decode::<Report>(&work.json).map_or(News::Progress, |report| News::of(&report.into()))
    };
    match of(&event.object) {
        news if news != News::Progress && event.previous.as_deref().map(of) != Some(news) => news,
        _ => News::Progress,
    }
}

/// Returns the generation of a template, or 0 if its kind has none.
pub(crate) fn generation_of(template: &Value) -> i64 {
    template["metadata"]["generation"].as_i64().unwrap_or(0)
}
