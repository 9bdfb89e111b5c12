//! Resolves the dependencies of a template to the keys of other templates.

use std::collections::BTreeSet;

use evenkeel_api::{kind::KindScope, status::StatusError};
use evenkeel_interpreter::{Interpreter, builtin::dependencies::Dependency, script::ScriptError};
use evenkeel_placement::{fleet::ClusterView, selector};
use evenkeel_planner::{
    input::{Snapshot, rollouts::strategy_name},
    objects::binding::{self, is_placed_in},
};
use evenkeel_render::template::{group_of, is_template_kind};
use evenkeel_store::{Key, ListQuery, Object, Scope};
use serde_json::Value;

use super::{Inputs, index::TemplateKey};
use crate::propagation::queue::TemplateQueue;

/// The resolved dependencies of one object.
#[derive(Default)]
pub(crate) struct References {
    /// The templates that it needs. A key without a name stands for a label selector on that kind and namespace.
    pub keys: BTreeSet<TemplateKey>,
    /// The dependencies that are not propagated, each with the reason.
    ignored: Vec<String>,
}

/// Returns whether a template is of a kind that a pod can name.
pub(super) fn is_named_by_pods(key: &TemplateKey) -> bool {
    key.resource.group().is_empty() && (is_leaf(key) || key.resource.plural() == "serviceaccounts")
}

/// Returns whether the dependencies of a dependency are not looked for. These kinds name nothing, and may be large.
pub(crate) fn is_leaf(key: &TemplateKey) -> bool {
    key.resource.group().is_empty()
        && ["configmaps", "secrets", "persistentvolumeclaims"].contains(&key.resource.plural())
}

impl Inputs {
    /// Records what a template references, if it propagates that or has a rollout, and enqueues the references that changed. Then
    /// reads them into the snapshot, so that no change of one is missed. While a script fails, the last references stay.
    pub(crate) fn follow_dependencies(
        &self,
        key: &TemplateKey,
        snapshot: &mut Snapshot<'_>,
        queue: &TemplateQueue,
    ) -> Result<(), StatusError> {
        let is_staged = snapshot.binding.as_ref().and_then(strategy_name).is_some();
        let template = snapshot
            .template
            .filter(|_| is_staged || snapshot.propagates_dependencies());
        let references =
            template.map(|object| self.references_after_overrides(snapshot, object, is_staged));
        if let Ok(references) = references.unwrap_or_else(|| Ok(References::default())) {
            queue.add_all(self.dependencies.set(key, &references.keys));
            if snapshot.propagates_dependencies() {
                snapshot.ignored_dependencies = references.ignored;
            }
        }
        snapshot.rollout.dependencies = self.read_rollout_dependencies(key, snapshot)?;
        Ok(())
    }

    /// Returns the references of a template and those that overrides add in its clusters. A staged template counts all clusters that
    /// its placement allows, so that a move starts no revision.
    fn references_after_overrides(
        &self,
        snapshot: &Snapshot<'_>,
        template: &Value,
        is_staged: bool,
    ) -> Result<References, ScriptError> {
        let mut references = self.references_of(&snapshot.interpreter, template)?;
        let Some(binding) = snapshot
            .binding
            .as_ref()
            .filter(|_| !snapshot.overrides.is_empty())
        else {
            return Ok(references);
        };
        let (targets, allowed) = (
            binding::targets(&binding.spec),
            binding.spec.placement.as_ref().filter(|_| is_staged),
        );
        let clusters = snapshot
            .fleet
            .iter()
            .map(AsRef::as_ref)
            .filter(|cluster: &&ClusterView| {
                targets.contains(cluster.name.as_str())
                    || allowed.is_some_and(|placement| is_placed_in(placement, cluster))
            });
        for manifest in clusters.filter_map(|cluster| {
            snapshot
                .render_inputs
                .overridden(template, &snapshot.overrides, cluster)
        }) {
            references.keys.extend(
                self.references_of(&snapshot.interpreter, &in_namespace_of(template, manifest))?
                    .keys,
            );
        }
        Ok(references)
    }

    /// Returns what an object references, and what the templates of those reference in turn. A cycle does not lead back to the object.
    pub(crate) fn references_of(
        &self,
        interpreter: &Interpreter,
        object: &Value,
    ) -> Result<References, ScriptError> {
        let (mut references, own) = (
            References::default(),
            object["metadata"]["namespace"].as_str(),
        );
        let is_own = |template: &Value| {
            template["kind"] == object["kind"]
                && ["name", "namespace"]
                    .iter()
                    .all(|field| template["metadata"][field] == object["metadata"][field])
        };
        let direct = interpreter.dependencies(object)?.into_iter();
        let mut unread: Vec<_> = direct
            .rev()
            .map(|one| (one, own.map(str::to_owned)))
            .collect();
        while let Some((dependency, namespace)) = unread.pop() {
            let keys = self
                .resolve(&dependency, namespace.as_deref())
                .unwrap_or_else(|why| {
                    references
                        .ignored
                        .push(format!("{} {} ({why})", dependency.kind, dependency.name));
                    Vec::new()
                });
            for key in keys {
                let is_unread = !is_leaf(&key) && !references.keys.contains(&key);
                let template = is_unread
                    .then(|| self.read_template(&key).ok()?.zip(self.kind_of(&key)))
                    .flatten();
                if let Some((template, kind)) = template {
                    if is_own(&template) {
                        continue;
                    }
                    let further = self
                        .interpreter(&kind, &template)
                        .1
                        .dependencies(&template)?
                        .into_iter();
                    unread.extend(further.map(|one| (one, key.namespace().map(str::to_owned))));
                }
                references.keys.insert(key);
            }
        }
        Ok(references)
    }

    /// Resolves a dependency of an object in the namespace `own`. That object's author may have no rights outside it, and none to the
    /// roles and limits within it.
    fn resolve(
        &self,
        dependency: &Dependency,
        own: Option<&str>,
    ) -> Result<Vec<TemplateKey>, &'static str> {
        let table = self.registry.table();
        let kind = table.find_kind(group_of(&dependency.api_version), &dependency.kind);
        let kind = kind
            .filter(|kind| is_template_kind(kind.group, kind.kind))
            .ok_or("the control plane has no templates of this kind")?;
        let namespace = match kind.scope {
            KindScope::Cluster => None,
            KindScope::Namespaced => Some(dependency.namespace.as_str())
                .filter(|name| !name.is_empty())
                .or(own)
                .or(Some("default")),
        };
        if own.is_some() && namespace != own {
            return Err("it is outside the workload's namespace");
        }
        let is_guardrail = kind.group == "rbac.authorization.k8s.io"
            || (kind.group.is_empty() && matches!(kind.kind, "ResourceQuota" | "LimitRange"));
        if own.is_some() && is_guardrail {
            return Err("only a policy that selects it can deliver this kind");
        }
        let mut keys = vec![Key::new(kind.resource(), namespace, &dependency.name)];
        if let Some(labels) = dependency
            .label_selector
            .as_ref()
            .filter(|_| dependency.name.is_empty())
        {
            let scope = namespace.map_or_else(
                || Scope::all(kind.resource()),
                |name| Scope::namespace(kind.resource(), name),
            );
            let is_selected = |object: &Object| {
                let own = object
                    .attributes
                    .labels
                    .iter()
                    .map(|(key, value)| (key.to_string(), value.to_string()));
                selector::matches(labels, &own.collect())
            };
            let selected = self
                .store
                .list(&scope, &ListQuery::default(), &is_selected)
                .map(|listing| listing.objects);
            keys.extend(selected.iter().flatten().map(|object| object.key.clone()));
        }
        Ok(keys)
    }
}

/// Undoes an override of a manifest's namespace. Its dependencies are templates of the template's namespace.
pub(super) fn in_namespace_of(template: &Value, mut manifest: Value) -> Value {
    manifest["metadata"]["namespace"] = template["metadata"]["namespace"].clone();
    manifest
}
