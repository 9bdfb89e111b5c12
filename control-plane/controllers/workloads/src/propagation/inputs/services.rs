//! Reads what keeps a Service in step with the workloads that it selects.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::Interpreter;
use evenkeel_planner::{
    input::{PodLabels, Snapshot},
    objects::binding,
    revise::selectors::selects,
};
use evenkeel_store::{Key, Resource};
use serde_json::Value;

use super::{Inputs, index::TemplateKey};

fn is_service(key: &TemplateKey) -> bool {
    (key.resource.group(), key.resource.plural()) == ("", "services")
}

/// Returns the key that stands for all workloads of a template's namespace. A Service may come to select any of them.
pub(super) fn any_workload(template: &TemplateKey) -> TemplateKey {
    Key::new(Resource::new("apps", ""), template.namespace(), "")
}

fn selector_of(work: &evenkeel_planner::memory::TrackedWork) -> Option<&Value> {
    Some(&work.spec.workload.manifests.first()?["spec"]["selector"])
}

fn labels_of(workload: &Value) -> Option<Value> {
    let pod = *Interpreter::pod_templates(workload).first()?;
    Some(pod["metadata"]["labels"].clone())
}

impl Inputs {
    /// Returns the Services whose selectors change, and which may follow the pod labels of a template.
    pub(crate) fn selecting_services(&self, key: &TemplateKey) -> BTreeSet<TemplateKey> {
        if key.resource.group() == "apps" {
            self.selections.dependents(&any_workload(key))
        } else {
            BTreeSet::new()
        }
    }

    /// Returns the pod labels of the workloads that a Service selects or has selected, unless each cluster has its latest selector.
    pub(super) fn pod_labels(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> Option<BTreeMap<TemplateKey, PodLabels>> {
        let (service, binding) =
            (snapshot.template.zip(snapshot.binding.as_ref())).filter(|_| is_service(key))?;
        if !self.has_changed_selector(service, snapshot) {
            return None;
        }
        let mut known = vec![&service["spec"]["selector"]];
        known.extend(snapshot.works.values().filter_map(selector_of));
        known.dedup();
        let is_selected = |labels: &Value| known.iter().any(|one| selects(one, labels));
        let clusters = binding::targets(&binding.spec);
        let read = |key: TemplateKey| {
            let template = self.read_template(&key).ok()??;
            let in_template = labels_of(&template)?;
            let workload = format!("{} {}", template["kind"].as_str()?, key.name());
            let mut deleted_in = BTreeSet::new();
            let in_cluster = |cluster: &&str| {
                let (work, name) = (self.work_in(&key, cluster)?, (*cluster).to_owned());
                deleted_in.extend(
                    work.metadata
                        .deletion_timestamp
                        .as_ref()
                        .map(|_| name.clone()),
                );
                Some((name, labels_of(work.spec.workload.manifests.first()?)?))
            };
            let mut copies = clusters.iter().filter_map(in_cluster).peekable();
            // One copy stands for the overrides of all, so that the Works of unrelated workloads are not read.
            let is_related = is_selected(&in_template)
                || copies.peek().is_some_and(|(_, labels)| is_selected(labels));
            let by_cluster = is_related.then(|| copies.collect())?;
            Some((
                key,
                PodLabels {
                    workload,
                    in_template,
                    by_cluster,
                    deleted_in,
                },
            ))
        };
        let workloads = (self
            .presence
            .with_copies(key.namespace().unwrap_or_default())
            .into_iter())
        .filter(|key| key.resource.group() == "apps");
        Some(workloads.filter_map(read).collect())
    }

    /// Returns whether a cluster has another selector than it is to get.
    fn has_changed_selector(&self, service: &Value, snapshot: &Snapshot<'_>) -> bool {
        snapshot.works.iter().any(|(cluster, work)| {
            let overridden = match self.fleet.get(cluster) {
                Some(cluster) if !snapshot.overrides.is_empty() => snapshot
                    .render_inputs
                    .overridden(service, &snapshot.overrides, &cluster.view),
                _ => None,
            };
            let next = &overridden.as_ref().unwrap_or(service)["spec"]["selector"];
            selector_of(work) != Some(next)
        })
    }
}
