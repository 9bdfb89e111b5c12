//! Finds the pod labels that a Service's new selector waits for. Alone, it would select no pod, and the Service would lose all traffic.

use evenkeel_interpreter::Interpreter;
use evenkeel_shared::key::{Key, Resource};
use serde_json::Value;

use super::subject::{Subject, Watched};
use crate::{
    input::{PodLabels, Snapshot},
    memory::TrackedWork,
    objects::binding,
    revise::selectors::selects,
};

/// Returns the key that stands for all workloads of a template's namespace. A Service may come to select any of them.
pub fn any_workload(template: &Key) -> Key {
    Key::new(Resource::new("apps", ""), template.namespace(), "")
}

fn selector_of(work: &TrackedWork) -> Option<&Value> {
    Some(&work.spec.workload.manifests.first()?["spec"]["selector"])
}

fn labels_of(workload: &Value) -> Option<Value> {
    let pod = *Interpreter::pod_templates(workload).first()?;
    Some(pod["metadata"]["labels"].clone())
}

/// Returns the pod labels of the workloads that a Service selects or has selected, unless each cluster has its latest selector.
pub(super) fn pod_labels(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> Option<Vec<PodLabels>> {
    let resource = &subject.key.resource;
    if (resource.group(), resource.plural()) != ("", "services") {
        return None;
    }
    let service = snapshot.template?;
    let binding = snapshot.binding.as_ref()?;
    if !has_changed_selector(subject, service, snapshot) {
        return None;
    }
    let mut selectors = vec![&service["spec"]["selector"]];
    selectors.extend(snapshot.works.values().filter_map(selector_of));
    selectors.dedup();
    let clusters = Vec::from_iter(binding::targets(&binding.spec));

    let mut workloads = subject
        .source
        .index()
        .presence
        .with_copies(subject.namespace());
    workloads.retain(|workload| workload.resource.group() == "apps");
    workloads.sort();
    let mut all = Vec::new();
    for workload in workloads {
        if let Some(labels) = labels_if_selected(subject, &workload, &clusters, &selectors) {
            all.push(labels);
            watched.selected.insert(workload);
        }
    }
    watched.selected.insert(any_workload(subject.key));
    Some(all)
}

fn labels_if_selected(
    subject: Subject<'_>,
    workload: &Key,
    clusters: &[&str],
    selectors: &[&Value],
) -> Option<PodLabels> {
    let is_selected = |labels: &Value| selectors.iter().any(|selector| selects(selector, labels));
    // A copy outlasts its template, and the Service may be edited just before that is created again.
    let template = subject.template(workload);
    let mut labels = PodLabels {
        workload: subject.title(workload),
        in_template: template.as_ref().and_then(labels_of).unwrap_or_default(),
        by_cluster: std::collections::BTreeMap::new(),
        deleted_in: std::collections::BTreeSet::new(),
    };
    let mut is_related = is_selected(&labels.in_template);
    for &cluster in clusters {
        let Some(work) = subject.source.work(workload, cluster) else {
            continue;
        };
        if work.metadata.deletion_timestamp.is_some() || template.is_none() {
            labels.deleted_in.insert(cluster.to_owned());
        }
        let Some(in_cluster) = work.spec.workload.manifests.first().and_then(labels_of) else {
            continue;
        };
        // The first copy stands for the overrides of all, so that the Works of unrelated workloads are not read.
        if !is_related && !is_selected(&in_cluster) {
            return None;
        }
        is_related = true;
        labels.by_cluster.insert(cluster.to_owned(), in_cluster);
    }
    is_related.then_some(labels)
}

/// Returns whether a cluster has another selector than it is to get.
fn has_changed_selector(subject: Subject<'_>, service: &Value, snapshot: &Snapshot<'_>) -> bool {
    snapshot.works.iter().any(|(cluster, work)| {
        let mut overridden = None;
        if !snapshot.overrides.is_empty()
            && let Some(view) = subject.source.cluster(cluster)
        {
            overridden = snapshot
                .render_inputs
                .overridden(service, &snapshot.overrides, &view);
        }
        let next = &overridden.as_ref().unwrap_or(service)["spec"]["selector"];
        selector_of(work) != Some(next)
    })
}
