//! Builds the ResourceBinding that a template and its policy ask for.

use evenkeel_render::{binding_marks::id_label, claim_marks, template::TemplateInfo};
use evenkeel_shared::{
    binding::{BindingSuspension, ObjectReference, ResourceBindingSpec},
    policy::{ConflictResolution, PropagationSpec},
    well_known,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::{
    memory::TrackedBinding,
    objects::{
        add_on,
        binding::{
            Claim, ROLLOUT_STRATEGY_ANNOTATION, STATUS_AGGREGATION_ANNOTATION, annotate, finalizer,
            groups,
        },
        lazy,
    },
};

/// Returns the desired binding. Its clusters are still those of `current`, if that exists.
///
/// Labels, annotations and fields that other writers own are kept. The permanent ID is the UID of the template for which the
/// binding was created, and survives a restore of both objects from a backup.
pub(crate) fn desired(
    template: &TemplateInfo,
    claim: &Claim,
    current: Option<&TrackedBinding>,
) -> TrackedBinding {
    let mut binding = current.cloned().unwrap_or_default();
    metadata(&mut binding.metadata, template, Some(claim));
    spec(&mut binding.spec, template, &claim.spec);
    let mut add_on_mark = None;
    if claim.is_add_on()
        && let Some(placement) = &mut binding.spec.placement
    {
        add_on::tolerate(&mut placement.cluster_tolerations);
        add_on_mark = Some("true".to_owned());
    }
    annotate(&mut binding, add_on::ANNOTATION, add_on_mark);
    annotate(
        &mut binding,
        STATUS_AGGREGATION_ANNOTATION,
        claim
            .spec
            .status_aggregation
            .as_ref()
            .map(ToString::to_string),
    );
    annotate(
        &mut binding,
        ROLLOUT_STRATEGY_ANNOTATION,
        claim.rollout_strategy().map(str::to_owned),
    );
    binding
}

/// Returns the attached binding of a dependency that no policy claims. It follows the workloads that depend on it.
pub(crate) fn attached(
    template: &TemplateInfo,
    current: Option<&TrackedBinding>,
) -> TrackedBinding {
    let mut binding = current.cloned().unwrap_or_default();
    metadata(&mut binding.metadata, template, None);
    spec(&mut binding.spec, template, &PropagationSpec::default());
    annotate(&mut binding, ROLLOUT_STRATEGY_ANNOTATION, None);
    annotate(&mut binding, add_on::ANNOTATION, None);
    annotate(
        &mut binding,
        evenkeel_shared::gates::order::ORDER_ANNOTATION,
        None,
    );
    binding.spec.placement = None;
    binding.spec.clusters.clear();
    binding.spec.graceful_eviction_tasks.clear();
    binding
}

/// Returns the binding with its placement unchanged, for a template that is not scheduled again. If `claimed` is true, the
/// binding keeps its policy's labels and annotations, so that no other policy can claim the template.
pub(crate) fn with_current_placement(
    template: &TemplateInfo,
    current: &TrackedBinding,
    claimed: bool,
) -> TrackedBinding {
    let mut binding = current.clone();
    if !claimed {
        unclaim(&mut binding.metadata);
    }
    set_common_metadata(&mut binding.metadata, template);
    binding.spec.resource = reference(template);
    binding
}

/// Removes the labels and annotations of a binding's policy, so that another policy can claim the template.
fn unclaim(metadata: &mut ObjectMeta) {
    if let Some(labels) = &mut metadata.labels {
        labels.retain(|key, _| !claim_marks::LABELS.contains(&key.as_str()));
    }
    let annotations = metadata.annotations.take().map(|mut annotations| {
        for key in well_known::POLICY_ANNOTATIONS.into_iter().chain([
            lazy::GENERATION_ANNOTATION,
            lazy::DIGEST_ANNOTATION,
            lazy::CLASS_ANNOTATION,
        ]) {
            annotations.remove(key);
        }
        annotations
    });
    // The store drops an empty map, and the binding must equal what is read back.
    metadata.annotations = annotations.filter(|annotations| !annotations.is_empty());
}

fn metadata(metadata: &mut ObjectMeta, template: &TemplateInfo, claim: Option<&Claim>) {
    unclaim(metadata);
    set_common_metadata(metadata, template);
    let Some(claim) = claim else {
        return;
    };
    let (policy_id, names) = if claim.namespace.is_empty() {
        let name = (well_known::CLUSTER_POLICY_NAME_ANNOTATION, &claim.name);
        (well_known::CLUSTER_POLICY_ID_LABEL, vec![name])
    } else {
        let names = vec![
            (well_known::POLICY_NAMESPACE_ANNOTATION, &claim.namespace),
            (well_known::POLICY_NAME_ANNOTATION, &claim.name),
        ];
        (well_known::POLICY_ID_LABEL, names)
    };
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(policy_id.to_owned(), claim.id.clone());
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.extend(
        names
            .into_iter()
            .map(|(key, name)| (key.to_owned(), name.clone())),
    );
    if lazy::is_lazy(claim) {
        let generation = template.generation.to_string();
        annotations.insert(lazy::GENERATION_ANNOTATION.to_owned(), generation);
        let class = claim.spec.schedule_priority.iter();
        annotations.extend(class.map(|class| {
            (
                lazy::CLASS_ANNOTATION.to_owned(),
                class.priority_class_name.clone(),
            )
        }));
    }
}

/// Sets the metadata that does not depend on the policy: namespace, permanent ID, finalizer and owner reference.
fn set_common_metadata(metadata: &mut ObjectMeta, template: &TemplateInfo) {
    metadata.namespace = (!template.namespace.is_empty()).then(|| template.namespace.clone());
    metadata
        .labels
        .get_or_insert_default()
        .entry(id_label(&template.namespace).to_owned())
        .or_insert_with(|| template.uid.clone());
    let finalizers = metadata.finalizers.get_or_insert_default();
    let finalizer = finalizer(&template.namespace);
    if !finalizers.iter().any(|name| name == finalizer) {
        finalizers.push(finalizer.to_owned());
    }
    metadata.owner_references = Some(vec![OwnerReference {
        api_version: template.api_version.clone(),
        kind: template.kind.clone(),
        name: template.name.clone(),
        uid: template.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }]);
}

/// Omits the resourceVersion. Status aggregation changes it, so recording it would cause an endless loop of writes.
fn reference(template: &TemplateInfo) -> ObjectReference {
    ObjectReference {
        api_version: template.api_version.clone(),
        kind: template.kind.clone(),
        namespace: template.namespace.clone(),
        name: template.name.clone(),
        uid: template.uid.clone(),
        resource_version: String::new(),
    }
}

fn spec(spec: &mut ResourceBindingSpec, template: &TemplateInfo, policy: &PropagationSpec) {
    spec.resource = reference(template);
    spec.replicas = template.replicas.unwrap_or_default();
    spec.replica_requirements.clone_from(&template.requirements);
    spec.components.clone_from(&template.components);
    spec.placement = Some(policy.placement.clone());
    spec.workload_affinity_groups = groups(template, &policy.placement);
    spec.propagate_deps = policy.propagate_deps;
    spec.scheduler_name = if policy.scheduler_name.is_empty() {
        well_known::DEFAULT_SCHEDULER.to_owned()
    } else {
        policy.scheduler_name.clone()
    };
    spec.failover.clone_from(&policy.failover);
    spec.conflict_resolution = Some(
        policy
            .conflict_resolution
            .clone()
            .unwrap_or(ConflictResolution::Abort),
    );
    spec.preserve_resources_on_deletion = policy.preserve_resources_on_deletion;
    // Users suspend scheduling on the binding itself, whereas the policy suspends dispatching.
    let scheduling = spec
        .suspension
        .as_ref()
        .and_then(|suspension| suspension.scheduling);
    let suspension = BindingSuspension {
        dispatching: policy
            .suspension
            .as_ref()
            .and_then(|suspension| suspension.dispatching),
        dispatching_on_clusters: policy
            .suspension
            .as_ref()
            .and_then(|suspension| suspension.dispatching_on_clusters.clone()),
        scheduling,
    };
    spec.suspension = (suspension != BindingSuspension::default()).then_some(suspension);
}
