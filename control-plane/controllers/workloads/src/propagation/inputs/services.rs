//! Reads what keeps a Service in step with the workloads that it selects.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::cache::rollouts::TemplateId;
use evenkeel_interpreter::Interpreter;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_propagation::{
    binding::runs_pods,
    namespaces::is_placed_in,
    plan::{
        Snapshot,
        selectors::{PodLabels, Record, selects},
    },
    render_inputs,
    rollout::{is_new_to_fleet, strategy_name},
    work,
};
use evenkeel_store::{Key, Resource};
use serde_json::Value;

use super::{Inputs, attachment, index::TemplateKey, presence::scope_of};

fn is_service(key: &TemplateKey) -> bool {
    (key.resource.group(), key.resource.plural()) == ("", "services")
}

/// Returns the key that stands for all workloads of a template's namespace. A Service may come to select any of them.
pub(super) fn any_workload(template: &TemplateKey) -> TemplateKey {
    Key::new(Resource::new("apps", ""), template.namespace(), "")
}

fn labels_of(workload: &Value) -> Option<Value> {
    let pod = *Interpreter::pod_templates(workload).first()?;
    Some(pod["metadata"]["labels"].clone())
}

impl Inputs {
    /// Returns the Services whose selectors have changed, and which may follow the pod labels of a template.
    pub(crate) fn selecting_services(&self, key: &TemplateKey) -> BTreeSet<TemplateKey> {
        if key.resource.group() == "apps" {
            self.selections.dependents(&any_workload(key))
        } else {
            BTreeSet::new()
        }
    }

    /// Returns, by cluster, a Service that a staged workload has to wait for. It is of the same policy, selects the workload's pods, and
    /// has no Work in a cluster in which the workload has none either. A workload with a stable revision waits only for an approval.
    pub(super) fn withheld_services(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> Result<BTreeMap<String, String>, StatusError> {
        let mut withheld = BTreeMap::new();
        let Some((workload, binding)) = (snapshot.template.zip(snapshot.binding.as_ref()))
            .filter(|(_, binding)| runs_pods(&binding.spec) && strategy_name(binding).is_some())
        else {
            return Ok(withheld);
        };
        let status = (snapshot.rollout.own.stored.as_ref()).and_then(|one| one.status.as_ref());
        let is_first = status.map_or(is_new_to_fleet(snapshot), |one| one.stable_revision == 0);
        let unapproved = self
            .keys_of((self.rollout_index).unapproved_services(key.namespace().unwrap_or_default()));
        if !is_first && unapproved.is_empty() {
            return Ok(withheld);
        }
        let selects_pods = |service: &TemplateKey| {
            is_service(service)
                && service.namespace() == key.namespace()
                && (is_first || unapproved.contains(service))
                && (self.read_template(service).ok().flatten()).is_some_and(|service| {
                    attachment::of(&service).is_some_and(|one| one.applies_to(workload))
                })
        };
        let followers = self.presence.followers(&scope_of(binding));
        for service in followers.into_iter().filter(selects_pods) {
            let clusters: Vec<_> = if is_first {
                binding.spec.clusters.iter().map(|one| &one.name).collect()
            } else {
                // The workload's next placement may have any of them.
                let id = TemplateId::new(
                    "",
                    "Service",
                    key.namespace().unwrap_or_default(),
                    service.name(),
                );
                let rollout = self.read_rollout(&id, Some(binding))?;
                let is_allowed = |view: &ClusterView| {
                    (snapshot.claim.iter()).any(|claim| is_placed_in(&claim.spec.placement, view))
                };
                (snapshot.fleet.iter())
                    .filter(|view| is_allowed(view) && rollout.awaits_approval(view))
                    .map(|view| &view.name)
                    .collect()
            };
            let lacking = (clusters.into_iter()).filter(|name| {
                !snapshot.works.contains_key(*name) && !self.has_work(&service, name)
            });
            let service = format!("Service {}", service.name());
            withheld.extend(lacking.map(|name| (name.clone(), service.clone())));
        }
        Ok(withheld)
    }

    /// Returns the pod labels of the workloads that a Service selects or has selected, unless it has had only one selector in each cluster.
    pub(super) fn pod_labels(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> Option<BTreeMap<TemplateKey, PodLabels>> {
        let (service, binding) =
            (snapshot.template.zip(snapshot.binding.as_ref())).filter(|_| is_service(key))?;
        let records: Vec<_> = snapshot.works.values().map(Record::of).collect();
        if !self.has_changed_selector(service, snapshot, &records) {
            return None;
        }
        let mut known = vec![&service["spec"]["selector"]];
        for selector in records.iter().flat_map(Record::selectors) {
            if !known.contains(&selector) {
                known.push(selector);
            }
        }
        let is_selected = |labels: &Value| known.iter().any(|one| selects(one, labels));
        let clusters = work::targets(&binding.spec);
        let read = |key: TemplateKey| {
            let template = self.read_template(&key).ok()??;
            let in_template = labels_of(&template)?;
            let workload = format!("{} {}", template["kind"].as_str()?, key.name());
            let in_cluster = |cluster: &&str| {
                let work = self.work_in(&key, cluster)?;
                Some((
                    (*cluster).to_owned(),
                    labels_of(work.spec.workload.manifests.first()?)?,
                ))
            };
            let mut copies = clusters.iter().filter_map(in_cluster).peekable();
            // One copy stands for the overrides of all, so that the Works of unrelated workloads are not read.
            let is_related = is_selected(&in_template)
                || records
                    .iter()
                    .flat_map(Record::workloads)
                    .any(|one| *one == workload)
                || copies.peek().is_some_and(|(_, labels)| is_selected(labels));
            let by_cluster = is_related.then(|| copies.collect())?;
            Some((
                key,
                PodLabels {
                    workload,
                    in_template,
                    by_cluster,
                },
            ))
        };
        let namespace = ("".into(), key.namespace().unwrap_or_default().into());
        let workloads = (self.presence.workloads(&namespace).into_keys())
            .filter(|key| key.resource.group() == "apps");
        Some(workloads.filter_map(read).collect())
    }

    /// Returns whether a cluster has or has had another selector than it is to get. `records` are those of the snapshot's Works.
    fn has_changed_selector(
        &self,
        service: &Value,
        snapshot: &Snapshot<'_>,
        records: &[Record],
    ) -> bool {
        let overrider = (!snapshot.overrides.is_empty())
            .then(|| render_inputs::overrider(service, &snapshot.overrides));
        snapshot.works.keys().zip(records).any(|(cluster, record)| {
            let overridden =
                (overrider.as_ref()).and_then(|apply| apply(&self.fleet.get(cluster)?.view));
            let next = &overridden.as_ref().unwrap_or(service)["spec"]["selector"];
            record.selectors().any(|selector| selector != next)
        })
    }
}
