//! The overriders of containers: image, command and args.

use std::sync::Arc;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    delivery::join_pointer,
    json::limits::VALUE_WEIGHT,
    overrides::{CommandArgsOverrider, ImageOverrider, OverriderOperator, Overriders},
};
use serde_json::{Value, json};

use super::{
    OverriderError, Policy,
    image::{self, ImageError},
    patch::{self, PatchError},
    targets,
};
use crate::text::{full_name, join_truncated};

/// Returns an upper bound of the bytes that image, command and args overriders add, since they repeat for each container.
pub(super) fn max_growth(object: &Value, overriders: &Overriders, covers_all: bool) -> usize {
    let containers = containers_path(object).and_then(|path| object.pointer(path)?.as_array());
    let words = overriders
        .command_overrider
        .iter()
        .chain(&overriders.args_overrider);
    let images = overriders
        .image_overrider
        .iter()
        .map(|overrider| &overrider.value);
    let texts = words.flat_map(|overrider| &overrider.value).chain(images);
    let each: usize = texts.map(|text| text.len() + VALUE_WEIGHT).sum();
    let further = if covers_all {
        all_images(object).len()
    } else {
        0
    };
    each.saturating_mul(containers.map_or(0, Vec::len) + further)
}

/// Returns the JSON pointer to the containers of a kind, or `None` if the kind is not known to have any.
fn containers_path(object: &Value) -> Option<&'static str> {
    match object["kind"].as_str()? {
        "Pod" => Some("/spec/containers"),
        "Deployment" | "ReplicaSet" | "DaemonSet" | "StatefulSet" | "Job" => {
            Some("/spec/template/spec/containers")
        }
        _ => None,
    }
}

pub(super) fn images(
    object: &mut Value,
    overrider: &ImageOverrider,
    covers_all: bool,
) -> Result<(), OverriderError> {
    let paths = match &overrider.predicate {
        Some(predicate) => vec![predicate.path.clone()],
        None if covers_all => all_images(object),
        None => return main_images(object, overrider),
    };
    for path in &paths {
        patch::check_pointer(path)?;
        let field_value = object.pointer_mut(path);
        let field_value = field_value.ok_or_else(|| PatchError::Missing(path.clone()))?;
        let image = field_value
            .as_str()
            .ok_or_else(|| OverriderError::NotString(path.clone()))?;
        let overridden = image::overridden(image, overrider).map_err(|error| match error {
            ImageError::Image(_) => OverriderError::NotAnImage(path.clone()),
            error => error.into(),
        });
        *field_value = overridden?.into();
    }
    Ok(())
}

/// Overrides the images that Karmada does.
fn main_images(object: &mut Value, overrider: &ImageOverrider) -> Result<(), OverriderError> {
    let Some(path) = containers_path(object) else {
        return Ok(());
    };
    let containers = object.pointer_mut(path).and_then(Value::as_array_mut);
    for container in containers.into_iter().flatten() {
        let image = container["image"].as_str().unwrap_or_default();
        container["image"] = image::overridden(image, overrider)?.into();
    }
    Ok(())
}

/// Adds words to, or removes them from, a container's `command` or `args`. Other operators change nothing.
pub(super) fn words(
    object: &mut Value,
    field: &str,
    overrider: &CommandArgsOverrider,
) -> Result<(), OverriderError> {
    let Some(path) = containers_path(object) else {
        return Ok(());
    };
    let containers = object.pointer_mut(path).and_then(Value::as_array_mut);
    for container in containers.into_iter().flatten() {
        if container["name"] != overrider.container_name.as_str() {
            continue;
        }
        if container[field].is_null() {
            container[field] = json!([]);
        }
        let not_list = || OverriderError::NotList {
            container: overrider.container_name.clone(),
            field: field.to_owned(),
        };
        let words = container[field].as_array_mut().ok_or_else(not_list)?;
        match &overrider.operator {
            Some(OverriderOperator::Add) => {
                words.extend(overrider.value.iter().map(|word| word.as_str().into()));
            }
            Some(OverriderOperator::Remove) => {
                words.retain(|word| !overrider.value.iter().any(|gone| word == gone.as_str()));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the JSON pointers to the images of all containers and init containers, wherever an object has them.
fn all_images(object: &Value) -> Vec<String> {
    fn collect(value: &Value, pointer: &str, found: &mut Vec<String>) {
        let has_containers =
            pointer.ends_with("/containers") || pointer.ends_with("/initContainers");
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            if has_containers
                && item["image"]
                    .as_str()
                    .is_some_and(|image| !image.is_empty())
            {
                found.push(format!("{pointer}/{index}/image"));
            } else {
                collect(item, &format!("{pointer}/{index}"), found);
            }
        }
        for (name, field) in value.as_object().into_iter().flatten() {
            collect(field, &join_pointer(pointer, name), found);
        }
    }
    let mut found = Vec::new();
    collect(&object["spec"], "/spec", &mut found);
    found
}

/// Returns a warning if an image overrider without a predicate would change images of a cluster's `manifest` that it does not cover.
pub(crate) fn warn_of_skipped_images(
    template: &Value,
    manifest: &Value,
    policies: &[Arc<Policy>],
    cluster: &ClusterView,
) -> Option<String> {
    let (policy, skipped) = policies
        .iter()
        .filter(|policy| !policy.spec.all_images)
        .map(|policy| (policy, skipped_images(template, manifest, policy, cluster)))
        .find(|(_, skipped)| !skipped.is_empty())?;
    let message = format!(
        "The image overrider of policy {} leaves out the images {}. Set spec.allImages in the policy to cover init containers and every pod template.",
        full_name(&policy.namespace, &policy.name),
        join_truncated(skipped)
    );
    Some(message)
}

/// Returns the images that a policy would change with `allImages`, and that no other overrider has changed.
fn skipped_images(
    template: &Value,
    manifest: &Value,
    policy: &Policy,
    cluster: &ClusterView,
) -> Vec<String> {
    let overriders: Vec<_> = policy
        .rules()
        .filter(|(target, _)| targets(*target, cluster))
        .flat_map(|(_, all)| &all.image_overrider)
        .filter(|overrider| overrider.predicate.is_none())
        .collect();
    if overriders.is_empty() {
        return Vec::new();
    }
    let covered = containers_path(manifest);
    all_images(manifest)
        .iter()
        .filter(|pointer| covered.is_none_or(|covered| !pointer.starts_with(covered)))
        .filter(|pointer| manifest.pointer(pointer) == template.pointer(pointer))
        .filter_map(|pointer| manifest.pointer(pointer)?.as_str())
        .filter(|image| {
            overriders
                .iter()
                .any(|overrider| image::overridden(image, overrider).as_deref() != Ok(image))
        })
        .map(str::to_owned)
        .collect()
}
