//! Resolves what an object names to the keys of templates.

use std::collections::BTreeSet;

use evenkeel_interpreter::{
    Interpreter,
    builtin::{default_account, dependencies::Dependency},
    script::ScriptError,
};
use evenkeel_render::template::{group_of, is_template_kind};
use evenkeel_shared::key::{Key, Resource};
use serde_json::Value;

use super::{attachment::Attachment, source::Source};
use crate::{
    input::{Snapshot, rollouts::strategy_name},
    objects::binding,
    observe::former,
};

/// What one object names.
#[derive(Default)]
pub struct References {
    /// A key without a name stands for a label selector on that kind and namespace.
    pub keys: BTreeSet<Key>,
    /// The dependencies that are not propagated, each with the reason.
    pub(super) ignored: Vec<String>,
}

/// Returns whether a template is of a kind that a pod can name.
pub(super) fn is_named_by_pods(key: &Key) -> bool {
    key.resource.group().is_empty() && (is_leaf(key) || key.resource.plural() == "serviceaccounts")
}

/// Returns whether the dependencies of a dependency are not looked for. These kinds name nothing, and may be large.
pub fn is_leaf(key: &Key) -> bool {
    key.resource.group().is_empty()
        && ["configmaps", "secrets", "persistentvolumeclaims"].contains(&key.resource.plural())
}

/// Undoes an override of a manifest's namespace. Its dependencies are templates of the template's namespace.
pub(super) fn in_namespace_of(template: &Value, mut manifest: Value) -> Value {
    manifest["metadata"]["namespace"] = template["metadata"]["namespace"].clone();
    manifest
}

/// Returns what an object names, and what the templates of those name in turn.
pub fn of(
    source: &dyn Source,
    interpreter: &Interpreter,
    object: &Value,
) -> Result<References, ScriptError> {
    let mut references = References::default();
    let own_namespace = object["metadata"]["namespace"].as_str();
    let mut unread = Vec::new();
    for dependency in interpreter.dependencies(object)?.into_iter().rev() {
        unread.push((dependency, own_namespace.map(str::to_owned)));
    }
    // The pods get the account's pull secrets only if those are there before them.
    if let Some(namespace) = own_namespace
        && default_account::is_used_by(object)
    {
        let key = Key::new(
            Resource::new("", "serviceaccounts"),
            own_namespace,
            default_account::NAME,
        );
        if matches!(source.template(&key), Ok(Some(_))) {
            let account = Dependency::named("ServiceAccount", namespace, default_account::NAME);
            unread.push((account, Some(namespace.to_owned())));
        }
    }
    while let Some((dependency, namespace)) = unread.pop() {
        let keys = match resolve(source, &dependency, namespace.as_deref()) {
            Ok(keys) => keys,
            Err(why) => {
                references
                    .ignored
                    .push(format!("{} {} ({why})", dependency.kind, dependency.name));
                continue;
            }
        };
        for key in keys {
            if !is_leaf(&key)
                && !references.keys.contains(&key)
                && let Ok(Some(template)) = source.template(&key)
                && let Some(interpreter) = source.interpreter_of(&key, &template)
            {
                // In a cycle, an object would keep itself in every cluster that it has ever had.
                if is_same_object(&template, object) {
                    continue;
                }
                for further in interpreter.dependencies(&template)? {
                    unread.push((further, key.namespace().map(str::to_owned)));
                }
            }
            references.keys.insert(key);
        }
    }
    Ok(references)
}

fn is_same_object(left: &Value, right: &Value) -> bool {
    left["kind"] == right["kind"]
        && left["metadata"]["name"] == right["metadata"]["name"]
        && left["metadata"]["namespace"] == right["metadata"]["namespace"]
}

/// Returns the templates that a dependency of an object in `own_namespace` means, or why it is not propagated.
fn resolve(
    source: &dyn Source,
    dependency: &Dependency,
    own_namespace: Option<&str>,
) -> Result<Vec<Key>, &'static str> {
    let group = group_of(&dependency.api_version);
    let kind = match source.served_kind(group, &dependency.kind) {
        Some(kind) if is_template_kind(group, kind.kind) => kind,
        _ => return Err("the control plane has no templates of this kind"),
    };
    let namespace = if !kind.is_namespaced {
        None
    } else if dependency.namespace.is_empty() {
        own_namespace.or(Some("default"))
    } else {
        Some(dependency.namespace.as_str())
    };
    // The author of a namespaced object may have no rights outside its namespace, and none to the roles and limits within it.
    if own_namespace.is_some() {
        if namespace != own_namespace {
            return Err("it is outside the workload's namespace");
        }
        let is_limit = group.is_empty() && matches!(kind.kind, "ResourceQuota" | "LimitRange");
        if is_limit || group == "rbac.authorization.k8s.io" {
            return Err("only a policy that selects it can deliver this kind");
        }
    }
    let mut keys = vec![Key::new(kind.resource.clone(), namespace, &dependency.name)];
    if dependency.name.is_empty()
        && let Some(labels) = &dependency.label_selector
    {
        keys.extend(source.labelled(&kind.resource, namespace, labels));
    }
    Ok(keys)
}

/// Returns what the snapshot's template names, with what overrides add in its clusters.
pub(super) fn after_overrides(
    source: &dyn Source,
    snapshot: &Snapshot<'_>,
) -> Result<References, ScriptError> {
    let Some(template) = snapshot.template else {
        return Ok(References::default());
    };
    let mut references = of(source, &snapshot.interpreter, template)?;
    let Some(binding) = &snapshot.binding else {
        return Ok(references);
    };
    if snapshot.overrides.is_empty() {
        return Ok(references);
    }
    let targets = binding::targets(&binding.spec);
    for cluster in snapshot.fleet {
        // A staged template counts all clusters that its placement allows, or each move would start a revision.
        let is_allowed = || {
            let placement = binding.spec.placement.as_ref();
            placement.is_some_and(|placement| binding::is_placed_in(placement, cluster))
        };
        let counts = targets.contains(cluster.name.as_str())
            || (strategy_name(binding).is_some() && is_allowed());
        if counts
            && let Some(manifest) =
                snapshot
                    .render_inputs
                    .overridden(template, &snapshot.overrides, cluster)
        {
            let added = of(
                source,
                &snapshot.interpreter,
                &in_namespace_of(template, manifest),
            )?;
            references.keys.extend(added.keys);
        }
    }
    Ok(references)
}

/// Returns whether an object names a template. While its script fails it counts as doing so, or its pods would lose what they use.
pub(super) fn may_reference(
    source: &dyn Source,
    interpreter: &Interpreter,
    object: &Value,
    dependency: &Key,
) -> bool {
    match of(source, interpreter, object) {
        Ok(references) => references.keys.contains(dependency),
        Err(_) => true,
    }
}

/// Returns [`may_reference`] for the template or a manifest of `user`.
pub(super) fn may_name(source: &dyn Source, user: &Key, object: &Value, dependency: &Key) -> bool {
    let interpreter = source.interpreter_of(user, object);
    interpreter.is_some_and(|interpreter| may_reference(source, &interpreter, object, dependency))
}

/// Returns whether a workload names an object in a cluster, or the object selects its pods or scales it. The templates of both count, and
/// so do their manifests, which a rollout, a suspension or an override makes differ.
pub(super) fn may_use(
    source: &dyn Source,
    workload: &Key,
    cluster: &str,
    key: &Key,
    object: &Value,
) -> bool {
    let Ok(Some(template)) = source.template(workload) else {
        return false;
    };
    let mut attachments = Vec::from_iter(Attachment::of(object));
    let delivered = if attachments.is_empty() {
        None
    } else {
        source.work(key, cluster)
    };
    if let Some(work) = &delivered {
        attachments.extend(
            work.spec
                .workload
                .manifests
                .iter()
                .filter_map(Attachment::of),
        );
    }
    let uses_it = |manifest: &Value| {
        // A StatefulSet names its Service, but only the selector says whose pods that serves.
        attachments
            .iter()
            .any(|attachment| attachment.applies_to(manifest))
            || (object["kind"] != "Service" && may_name(source, workload, manifest, key))
    };
    if uses_it(&template) {
        return true;
    }
    let Some(work) = source.work(workload, cluster) else {
        return false;
    };
    if former::may_name(
        &work,
        object["kind"].as_str().unwrap_or_default(),
        key.name(),
    ) {
        return true;
    }
    let mut manifests = work.object.spec.workload.manifests.into_iter();
    manifests.any(|manifest| uses_it(&in_namespace_of(&template, manifest)))
}
