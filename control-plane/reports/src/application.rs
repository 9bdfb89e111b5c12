//! A namespace as an application: its workloads, each with the Services and the configuration that it uses.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::clock;
use evenkeel_interpreter::Interpreter;
use evenkeel_planner::{input::Snapshot, objects::binding};
use evenkeel_store::Key;
use serde::Serialize;
use serde_json::Value;

use crate::{
    Reader,
    coverage::Coverage,
    listing, rights,
    search::Search,
    workload::{Workload, WorkloadReport},
};

/// The most templates, and about the most cells, of one answer. Those that need attention come first.
const MAX_TEMPLATES: usize = 300;
const MAX_CELLS: usize = 20_000;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Application {
    templates: Vec<Template>,
    /// The number of templates that are left out.
    omitted: usize,
    coverage: Coverage,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Template {
    #[serde(flatten)]
    report: WorkloadReport,
    /// The bindings of the workloads that use it.
    used_by: Vec<String>,

    #[serde(skip)]
    relations: Relations,
}

/// What relates a template to others.
#[derive(Debug, Default)]
struct Relations {
    pod_labels: Option<BTreeMap<String, String>>,
    /// The selector of a Service.
    selector: BTreeMap<String, String>,
    /// The kinds and names of the objects that a workload references.
    references: Vec<(String, String)>,
}

impl Relations {
    fn of(snapshot: &Snapshot<'_>) -> Self {
        let Some(template) = snapshot.template else {
            return Self::default();
        };
        let labels = |value: &Value| serde_json::from_value(value.clone()).unwrap_or_default();
        let runs_pods = snapshot
            .binding
            .as_ref()
            .is_none_or(|one| binding::runs_pods(&one.spec));
        let pod = Interpreter::pod_template(template).unwrap_or(&template["spec"]["template"]);
        let references = snapshot
            .interpreter
            .dependencies(template)
            .unwrap_or_default();
        Self {
            pod_labels: runs_pods.then(|| labels(&pod["metadata"]["labels"])),
            selector: if template["kind"] == "Service" {
                labels(&template["spec"]["selector"])
            } else {
                BTreeMap::new()
            },
            references: references
                .into_iter()
                .map(|one| (one.kind, one.name))
                .collect(),
        }
    }

    fn uses(&self, other: &Template) -> bool {
        let (summary, selector) = (&other.report.summary, &other.relations.selector);
        self.pod_labels.as_ref().is_some_and(|labels| {
            self.references
                .iter()
                .any(|(kind, name)| (kind, name) == (&summary.kind, &summary.name))
                || (!selector.is_empty()
                    && selector
                        .iter()
                        .all(|(key, value)| labels.get(key) == Some(value)))
        })
    }
}

pub(super) fn report(
    reader: &Reader<'_>,
    namespace: &str,
    search: &Search,
) -> Result<Application, StatusError> {
    if namespace.is_empty() {
        return Err(StatusError::bad_request(
            "the parameter namespace is required",
        ));
    }
    let (table, mut all) = (
        reader.reports.census.registry.table(),
        rights::visible(reader, namespace, clock::now()),
    );
    if all.is_empty() {
        rights::require_scope(reader, namespace)?;
    }
    reader.scheduler()?;
    let may_read_all = listing::retain_matches(reader, &mut all, search)
        && rights::may_read_all(reader, namespace);
    all.sort_by_key(|one| {
        (
            !one.state.needs_person(),
            !["apps", "batch"].contains(&&*one.group),
        )
    });
    let (mut templates, mut cells, mut omitted) = (Vec::new(), 0, 0);
    for one in all {
        if templates.len() == MAX_TEMPLATES || cells > MAX_CELLS {
            omitted += 1;
            continue;
        }
        // A template may have been deleted since it was listed.
        let template = table.find_kind(&one.group, &one.kind).and_then(|kind| {
            let key = Key::new(kind.resource(), Some(namespace), &one.name);
            let workload = Workload::open(reader, key, Arc::clone(kind)).ok()?;
            let read = workload.inspect(|snapshot, summary| Template {
                report: workload.report_of(snapshot, summary),
                used_by: Vec::new(),
                relations: if workload.is_readable {
                    Relations::of(snapshot)
                } else {
                    Relations::default()
                },
            });
            read.ok()
        });
        cells += template.as_ref().map_or(0, |one| one.report.clusters.len());
        templates.extend(template);
    }
    for at in 0..templates.len() {
        let users = (templates.iter())
            .filter(|user| {
                templates[at].relations.pod_labels.is_none() && user.relations.uses(&templates[at])
            })
            .map(|user| user.report.summary.binding.clone());
        templates[at].used_by = users.filter(|binding| !binding.is_empty()).collect();
    }
    if !search.is_empty() {
        // A match is listed by itself, and not folded beneath a workload.
        for template in &mut templates {
            template.used_by.clear();
        }
    }
    Ok(Application {
        templates,
        omitted,
        coverage: Coverage::of(may_read_all, omitted > 0),
    })
}
