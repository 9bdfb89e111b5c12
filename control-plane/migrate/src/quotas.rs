//! Stores the content that a quota has admitted, with which a workload moves while the quota blocks an edit. Releases up to 0.3.0 had it
//! only in the Works.

use std::{collections::HashMap, sync::Arc};

use evenkeel_interpreter::Interpreter;
use evenkeel_planner::{input::rollouts::grant_name, objects::binding};
use evenkeel_render::{
    content::Content,
    overrides::{self, APPLIED_ANNOTATIONS, render_inputs::RenderInputs},
    template::TemplateInfo,
    work::template_generation,
};
use evenkeel_shared::{
    binding::ResourceBinding,
    delivery::Authorship,
    well_known::{BINDING_NAME_ANNOTATION, BINDING_NAMESPACE_ANNOTATION},
    work::Work,
};
use evenkeel_store::{Key, Precondition, Resource, Scope};
use serde_json::{Value, json};

use crate::{MigrationError, objects::Objects, rollouts::snapshots};

/// How the keys of the labels and annotations begin that rendering adds to a manifest.
const RENDERED_MARKS: [&str; 9] = [
    "karmada.io/managed",
    "work.karmada.io/",
    "resourcebinding.karmada.io/",
    "resourcetemplate.karmada.io/uid",
    "resourcetemplate.karmada.io/generation",
    "resourcetemplate.karmada.io/managed-",
    "propagationpolicy.karmada.io/",
    "clusterpropagationpolicy.karmada.io/",
    "work.evenkeel.io/",
];

pub(crate) async fn convert(objects: &Objects<'_>) -> Result<(), MigrationError> {
    let lacking = bindings_without_content(objects);
    if lacking.is_empty() {
        return Ok(());
    }
    let policies = override_policies(objects);
    for (name, work) in latest_plain_works(objects, &lacking) {
        let binding = &lacking[&name];
        let Some(content) = content_of(&work, &policies) else {
            continue;
        };
        let key = grant_key(binding);
        let mut snapshot = json!(content.to_snapshot(key.name(), &binding.spec.resource));
        snapshot["metadata"]["uid"] = uuid::Uuid::new_v4().to_string().into();
        snapshot["metadata"]["creationTimestamp"] = json!(work.metadata.creation_timestamp);
        snapshot["metadata"]["generation"] = 1.into();
        objects.put(key, Precondition::Absent, snapshot).await?;
    }
    Ok(())
}

fn grant_key(binding: &ResourceBinding) -> Key {
    Key::new(snapshots(), None, &grant_name(&binding.spec.resource.uid))
}

/// Returns the bindings that are under a quota and have no stored content, by `namespace/name`. A staged one has its revisions.
fn bindings_without_content(objects: &Objects<'_>) -> HashMap<String, ResourceBinding> {
    let mut lacking = HashMap::new();
    for handle in objects.list(&Scope::all(Resource::new(
        "work.karmada.io",
        "resourcebindings",
    ))) {
        let Ok(binding) = serde_json::from_slice::<ResourceBinding>(&handle.object().json) else {
            continue;
        };
        let is_under_quota = binding::annotation(&binding, crate::memory::GRANTED_USAGE).is_some();
        if is_under_quota
            && binding::rollout_strategy(&binding).is_none()
            && objects.get(&grant_key(&binding)).is_none()
        {
            lacking.insert(
                format!("{}/{}", binding.namespace(), binding.name()),
                binding,
            );
        }
    }
    lacking
}

/// Returns the Work with the latest content of each binding. An override cannot be undone, so a Work that has one does not count.
fn latest_plain_works(
    objects: &Objects<'_>,
    bindings: &HashMap<String, ResourceBinding>,
) -> HashMap<String, Work> {
    let mut latest: HashMap<String, Work> = HashMap::new();
    for handle in objects.list(&Scope::all(Resource::new("work.karmada.io", "works"))) {
        let Ok(work) = serde_json::from_slice::<Work>(&handle.object().json) else {
            continue;
        };
        let Some(annotations) = &work.metadata.annotations else {
            continue;
        };
        let part = |key| annotations.get(key).map_or("", String::as_str);
        let name = format!(
            "{}/{}",
            part(BINDING_NAMESPACE_ANNOTATION),
            part(BINDING_NAME_ANNOTATION)
        );
        let is_overridden = APPLIED_ANNOTATIONS
            .iter()
            .any(|key| annotations.contains_key(*key));
        let is_later = latest
            .get(&name)
            .is_none_or(|known| template_generation(known) < template_generation(&work));
        if bindings.contains_key(&name) && !is_overridden && is_later {
            latest.insert(name, work);
        }
    }
    latest
}

fn override_policies(objects: &Objects<'_>) -> Vec<Arc<overrides::Policy>> {
    let mut policies = Vec::new();
    for plural in ["overridepolicies", "clusteroverridepolicies"] {
        for handle in objects.list(&Scope::all(Resource::new("policy.karmada.io", plural))) {
            let key = handle.key();
            let namespace = key.namespace().unwrap_or_default();
            policies.push(Arc::new(overrides::Policy::decode(
                namespace,
                key.name(),
                &handle.object().json,
            )));
        }
    }
    policies
}

fn content_of(work: &Work, policies: &[Arc<overrides::Policy>]) -> Option<Content> {
    let mut manifest = work.spec.workload.manifests.first()?.clone();
    let inputs = RenderInputs::new(Authorship::of(&manifest));
    // Rendering adds these again, for the cluster that gets the content.
    for field in ["/metadata/labels", "/metadata/annotations"] {
        if let Some(Value::Object(marks)) = manifest.pointer_mut(field) {
            marks.retain(|key, _| !RENDERED_MARKS.iter().any(|mark| key.starts_with(mark)));
        }
    }
    manifest["metadata"]["generation"] = json!(template_generation(work));
    let selecting = overrides::in_order(
        policies.iter().cloned(),
        TemplateInfo::of(&manifest).selectable(),
    );
    Some(Content::of(
        &manifest,
        &inputs,
        &Interpreter::default(),
        &selecting,
    ))
}
