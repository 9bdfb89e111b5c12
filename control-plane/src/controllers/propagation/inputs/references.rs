//! Resolves the dependencies of a template to the keys of other templates.

use std::collections::BTreeSet;

use evenkeel_api::{kind::KindScope, status::StatusError};
use evenkeel_interpreter::{Interpreter, builtin::dependencies::Dependency, script::ScriptError};
use evenkeel_placement::selector;
use evenkeel_propagation::{
    plan::Snapshot,
    rollout,
    template::{group_of, is_template_kind},
};
use evenkeel_runtime::WorkQueue;
use evenkeel_store::{Key, ListQuery, Object, Scope};
use serde_json::Value;

use super::{Inputs, index::TemplateKey};

/// The resolved dependencies of one object.
#[derive(Default)]
pub(crate) struct References {
    /// The templates that it needs. A key without a name stands for a label selector on that kind and namespace.
    pub keys: BTreeSet<TemplateKey>,
    /// The dependencies that are not propagated, each with the reason.
    ignored: Vec<String>,
}

impl Inputs {
    /// Records what a template references, if it propagates that or has a rollout, and enqueues the references that changed. Then
    /// reads them into the snapshot, so that no change of one is missed. While a script fails, the last references stay.
    pub(crate) fn follow_dependencies(
        &self,
        key: &TemplateKey,
        snapshot: &mut Snapshot<'_>,
        queue: &WorkQueue<TemplateKey>,
    ) -> Result<(), StatusError> {
        let is_staged = snapshot
            .binding
            .as_ref()
            .and_then(rollout::strategy_name)
            .is_some();
        let template = snapshot
            .template
            .filter(|_| is_staged || snapshot.propagates_dependencies());
        let references = template.map(|object| self.references_of(&snapshot.interpreter, object));
        if let Ok(references) = references.unwrap_or_else(|| Ok(References::default())) {
            queue.add_all(self.dependencies.set(key, &references.keys));
            if snapshot.propagates_dependencies() {
                snapshot.ignored_dependencies = references.ignored;
            }
        }
        snapshot.rollout.dependencies = self.read_rollout_dependencies(key, snapshot)?;
        Ok(())
    }

    pub(crate) fn references_of(
        &self,
        interpreter: &Interpreter,
        object: &Value,
    ) -> Result<References, ScriptError> {
        let mut references = References::default();
        for dependency in interpreter.dependencies(object)? {
            match self.resolve(&dependency, object["metadata"]["namespace"].as_str()) {
                Ok(keys) => references.keys.extend(keys),
                Err(why) => references
                    .ignored
                    .push(format!("{} {} ({why})", dependency.kind, dependency.name)),
            }
        }
        Ok(references)
    }

    /// Resolves a dependency of an object in the namespace `own`. That object's author may have no rights outside it.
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
