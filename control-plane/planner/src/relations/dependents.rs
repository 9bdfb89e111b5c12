//! Finds the workloads with `propagateDeps` that need a template in their clusters.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::Interpreter;
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    binding::{BindingSnapshot, TargetCluster},
    key::{Key, Resource},
    taint,
};
use serde_json::Value;

use super::{
    attachment::Attachment,
    index::Edge,
    leaving::clusters_of,
    references::{self, in_namespace_of},
    source::ReadError,
    subject::Subject,
};
use crate::{
    input::{
        Snapshot,
        rollouts::{is_staged_kind, strategy_name},
    },
    memory::TrackedBinding,
    objects::{
        add_on,
        binding::{self, InheritedSettings, has},
        hooks::ReleaseId,
    },
    observe::former::is_rolled_out,
};

/// The workloads that depend on a template, and the settings that it inherits from them.
#[derive(Default)]
pub(super) struct Dependents {
    pub required_by: Vec<BindingSnapshot>,
    pub inherited: InheritedSettings,
    /// The clusters of dependents that have been deleted.
    pub deleted_in: BTreeSet<String>,
    /// The dependents that need the template only until their old pods have ended, or until they are orphaned.
    pub former: BTreeSet<Key>,
}

pub fn crds() -> Resource {
    Resource::new("apiextensions.k8s.io", "customresourcedefinitions")
}

fn target(cluster: &str) -> TargetCluster {
    TargetCluster {
        name: cluster.to_owned(),
        ..TargetCluster::default()
    }
}

pub(super) fn find(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> Result<Dependents, ReadError> {
    if subject.key.resource == crds() {
        return custom_resources(subject, snapshot);
    }
    let source = subject.source;
    let listed = snapshot
        .binding
        .as_ref()
        .map_or(&[][..], |binding| &binding.spec.required_by);
    // A rollback needs the dependencies of the stable revision, even if the template no longer names them.
    let mut staged = source.staged_dependents(subject.key);
    // An object that selects their pods is in their revisions too, but only a policy propagates it.
    if !staged.is_empty() && snapshot.template.and_then(Attachment::of).is_some() {
        staged.clear();
    }
    let mut candidates = source.index().edges(Edge::Names).sources_of(subject.key);
    candidates.extend(staged.iter().cloned());
    // After a start the index is incomplete, and a former dependent may still have old pods.
    candidates.extend(
        listed
            .iter()
            .filter_map(|known| source.template_of_binding(&known.namespace, &known.name)),
    );

    let mut found = Dependents::default();
    let mut live = BTreeSet::new();
    for key in candidates {
        let Some(workload) = Workload::read(subject, &key)? else {
            continue;
        };
        let name = workload.binding.name();
        live.insert(name.to_owned());
        if !workload.propagates_dependencies {
            continue;
        }
        let (mut clusters, others) = workload.split_clusters(subject, staged.contains(&key));
        let is_named_everywhere = !clusters.is_empty() && others.is_empty();
        workload.withhold(subject, snapshot, &mut clusters)?;
        // A new binding may have taken over Works that its status does not list yet.
        let is_new = workload
            .binding
            .status
            .as_ref()
            .is_none_or(|status| status.aggregated_status.is_empty());
        if is_new || !is_named_everywhere {
            let entry = listed.iter().find(|known| known.name == name);
            let before = entry.map_or(&[][..], |known| &known.clusters);
            if workload.add_former_clusters(subject, before, others, &mut clusters)? {
                found.former.insert(key.clone());
            }
        }
        if !clusters.is_empty() {
            found.inherited.add(&workload.binding.spec);
            found.required_by.push(BindingSnapshot {
                namespace: workload.binding.namespace().to_owned(),
                name: name.to_owned(),
                clusters,
            });
        }
    }
    for gone in listed.iter().filter(|known| !live.contains(&known.name)) {
        add_deleted(subject, gone, &mut found)?;
    }
    found
        .required_by
        .sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
    Ok(found)
}

/// Takes in a listed workload whose template is gone.
fn add_deleted(
    subject: Subject<'_>,
    listed: &BindingSnapshot,
    found: &mut Dependents,
) -> Result<(), ReadError> {
    // An orphaned workload keeps running, and its binding stays until this one preserves its objects too.
    if let Some(key) = subject
        .source
        .template_of_binding(&listed.namespace, &listed.name)
        && let Some(binding) = subject.source.binding_of(&key)?
        && binding::is_orphaned(&binding)
        && binding.metadata.deletion_timestamp.is_none()
    {
        found.inherited.preserve = true;
        found.required_by.push(listed.clone());
        // No other edge leads from that binding to this template once its own is gone.
        found.former.insert(key);
    } else {
        found
            .deleted_in
            .extend(listed.clusters.iter().map(|target| target.name.clone()));
    }
    Ok(())
}

/// A workload that may name the template.
struct Workload<'a> {
    key: &'a Key,
    template: Value,
    interpreter: Interpreter,
    binding: TrackedBinding,
    propagates_dependencies: bool,
}

impl<'a> Workload<'a> {
    /// Returns `None` unless the workload exists and has its own binding.
    fn read(subject: Subject<'_>, key: &'a Key) -> Result<Option<Self>, ReadError> {
        let source = subject.source;
        let Some(template) = source.stored_template(key)? else {
            return Ok(None);
        };
        let Some(binding) = source.binding_of(key)? else {
            return Ok(None);
        };
        let info = TemplateInfo::of(&template);
        if binding.metadata.deletion_timestamp.is_some() || !binding::is_bound_to(&binding, &info) {
            return Ok(None);
        }
        let Some(interpreter) = source.interpreter_of(key, &template) else {
            return Ok(None);
        };
        let claim = subject
            .claim_of(&template, &info, Some(&binding))
            .unwrap_or_default();
        Ok(Some(Self {
            key,
            propagates_dependencies: binding::propagates_dependencies(
                claim.policy(),
                Some(&binding),
            ),
            template,
            interpreter,
            binding,
        }))
    }

    fn names_it_in(&self, subject: Subject<'_>, manifest: Value) -> bool {
        let manifest = in_namespace_of(&self.template, manifest);
        references::may_reference(subject.source, &self.interpreter, &manifest, subject.key)
    }

    /// Returns the workload's clusters in which it names the template, and the others.
    fn split_clusters(
        &self,
        subject: Subject<'_>,
        is_in_revision: bool,
    ) -> (Vec<TargetCluster>, Vec<TargetCluster>) {
        let source = subject.source;
        let clusters = clusters_of(&self.binding);
        let rendering = source.rendering_of(&self.template);
        if rendering.overrides.is_empty() {
            if is_in_revision
                || references::may_reference(source, &self.interpreter, &self.template, subject.key)
            {
                return (clusters, Vec::new());
            }
            return (Vec::new(), clusters);
        }
        // An override may give each cluster its own Secret, and none is to get those of the others.
        clusters.into_iter().partition(|target| {
            let view = source.cluster(&target.name);
            let manifest = view.and_then(|view| {
                rendering
                    .inputs
                    .overridden(&self.template, &rendering.overrides, &view)
            });
            manifest.is_some_and(|manifest| self.names_it_in(subject, manifest))
        })
    }

    /// Takes from a staged workload's `clusters` those that lack the template, and whose revision does not name it yet. A new Secret
    /// would otherwise reach production before its stage.
    fn withhold(
        &self,
        subject: Subject<'_>,
        snapshot: &Snapshot<'_>,
        clusters: &mut Vec<TargetCluster>,
    ) -> Result<(), ReadError> {
        let source = subject.source;
        let is_delivered = |target: &TargetCluster| snapshot.works.contains_key(&target.name);
        if source.is_simulated()
            || strategy_name(&self.binding).is_none()
            || clusters.iter().all(is_delivered)
        {
            return Ok(());
        }
        let Some(info) = snapshot.template.map(TemplateInfo::of) else {
            return Ok(());
        };
        if !is_staged_kind(&info.api_version, &info.kind) {
            return Ok(());
        }
        let rollout = source.rollout(self.key, Some(&self.binding))?;
        let is_in_revision = |cluster: &str| {
            source
                .cluster(cluster)
                .is_some_and(|view| rollout.object_for(&view, &info).is_some())
        };
        clusters.retain(|target| is_delivered(target) || is_in_revision(&target.name));
        Ok(())
    }

    /// Adds the clusters in which the workload's copy may use the template, although its next manifest does not. `before` has those
    /// that the template's binding lists, and `others` those in which the workload has ceased to name it. Returns whether there are any.
    fn add_former_clusters(
        &self,
        subject: Subject<'_>,
        before: &[TargetCluster],
        others: Vec<TargetCluster>,
        clusters: &mut Vec<TargetCluster>,
    ) -> Result<bool, ReadError> {
        let count = clusters.len();
        let works = subject.source.works_of(self.key)?;
        for other in others {
            // A cluster has no Work for a moment while a refused deletion is cancelled.
            if !works.contains_key(&other.name) && has(before, &other.name) {
                clusters.push(other);
            }
        }
        for (cluster, work) in works {
            if has(clusters, &cluster) {
                continue;
            }
            let listed = before.iter().find(|target| target.name == cluster);
            // Old pods may use what the manifest has dropped.
            let has_old_pods = listed.is_some() && !is_rolled_out(&work);
            let mut manifests = work.object.spec.workload.manifests.into_iter();
            if has_old_pods || manifests.any(|manifest| self.names_it_in(subject, manifest)) {
                clusters.push(listed.cloned().unwrap_or_else(|| target(&cluster)));
            }
        }
        clusters.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(clusters.len() > count)
    }
}

/// Keeps a CRD in the clusters that have it while custom resources of its kind are placed there. Its deletion would delete those. One of
/// them stands for all in `requiredBy`.
fn custom_resources(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
) -> Result<Dependents, ReadError> {
    let mut found = Dependents::default();
    let Some(crd) = snapshot.template else {
        return Ok(found);
    };
    found.required_by = add_ons_of_helm(subject, snapshot, crd);
    let group = crd["spec"]["group"].as_str().unwrap_or_default();
    let kind = crd["spec"]["names"]["kind"].as_str().unwrap_or_default();
    let Some(kind) = subject.source.served_kind(group, kind) else {
        return Ok(found);
    };
    let mut by_template = BTreeMap::<Key, Vec<TargetCluster>>::new();
    for (cluster, template) in subject.source.first_with_work(&kind.resource) {
        let work = snapshot.works.get(&cluster);
        if work.is_some_and(|work| work.metadata.deletion_timestamp.is_none()) {
            by_template
                .entry(template)
                .or_default()
                .push(target(&cluster));
        }
    }
    for (template, clusters) in by_template {
        found.required_by.push(BindingSnapshot {
            namespace: template.namespace().unwrap_or_default().to_owned(),
            name: subject.source.binding_name(&template)?,
            clusters,
        });
    }
    Ok(found)
}

/// Sends a CRD from the `crds/` folder of a chart wherever add-ons go. Helm gives it no mark of its release, so no selector by label finds
/// it. Each policy has an entry in `requiredBy`, also without a cluster, so that the CRD has a binding when the first one joins.
fn add_ons_of_helm(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    crd: &Value,
) -> Vec<BindingSnapshot> {
    let source = subject.source;
    let info = TemplateInfo::of(crd);
    let is_from_helm = || {
        let managers = source.field_managers(subject.key);
        managers.iter().any(|manager| manager.contains("helm"))
    };
    if ReleaseId::of(crd).is_some() || subject.best_match(&info).is_some() || !is_from_helm() {
        return Vec::new();
    }
    let mut required_by = Vec::new();
    for policy in source.policies_for(&info) {
        if !policy.has_add_ons_like(&info) {
            continue;
        }
        let placement = &policy.spec.placement;
        let mut tolerations = placement.cluster_tolerations.clone();
        add_on::tolerate(&mut tolerations);
        let mut clusters = source.clusters();
        clusters.retain(|view| {
            let is_open = taint::first_untolerated(&view.taints, &tolerations).is_none()
                && !policy.spec.suspends(&view.name);
            binding::is_placed_in(placement, view)
                && !view.terminating
                && (is_open || snapshot.works.contains_key(&view.name))
        });
        required_by.push(BindingSnapshot {
            namespace: String::new(),
            name: policy.name.clone(),
            clusters: clusters.iter().map(|view| target(&view.name)).collect(),
        });
    }
    required_by.sort_by(|a, b| a.name.cmp(&b.name));
    required_by
}

/// Returns the clusters in which dispatching is suspended for a workload that uses the template. A new ConfigMap would change what that
/// workload runs.
pub(super) fn frozen_in(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
) -> Result<BTreeSet<String>, ReadError> {
    let mut frozen = BTreeSet::new();
    let Some(template) = snapshot.template else {
        return Ok(frozen);
    };
    let Some(own) = snapshot
        .binding
        .as_ref()
        .filter(|own| !binding::runs_pods(&own.spec))
    else {
        return Ok(frozen);
    };
    let source = subject.source;
    for user in source.index().presence.suspended(subject.namespace()) {
        let Some(binding) = source.binding_of(&user)? else {
            continue;
        };
        let listed = own
            .spec
            .required_by
            .iter()
            .find(|known| known.name == binding.name());
        for cluster in snapshot.works.keys() {
            if !binding::is_suspended(&binding.spec, cluster) || !source.has_work(&user, cluster) {
                continue;
            }
            // The member may run a manifest that names the template, although the Work no longer does.
            let is_listed = listed.is_some_and(|listed| has(&listed.clusters, cluster));
            if is_listed || references::may_use(source, &user, cluster, subject.key, template) {
                frozen.insert(cluster.clone());
            }
        }
    }
    Ok(frozen)
}
