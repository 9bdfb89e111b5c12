//! Resolves the dependencies of a template to the keys of other templates.

use std::collections::BTreeSet;

use evenkeel_api::kind::KindScope;
use evenkeel_interpreter::{Interpreter, builtin::dependencies::Dependency, script::ScriptError};
use evenkeel_placement::selector;
use evenkeel_propagation::{
    plan::Snapshot,
    rollout,
    template::{group_of, is_template_kind},
};
use evenkeel_store::{Event, EventKind, Key, ListQuery, Object, Scope};
use serde_json::Value;

use super::{Controller, index::TemplateKey};

/// The resolved dependencies of one object.
#[derive(Default)]
pub(super) struct References {
    /// The templates that it needs. A key without a name stands for a label selector on that kind and namespace.
    pub keys: BTreeSet<TemplateKey>,
    /// The dependencies that are not propagated, each with the reason.
    ignored: Vec<String>,
}

impl Controller {
    /// Records a template's dependencies, and enqueues those that changed. Returns the ignored ones. While a script fails, the
    /// last dependencies stay.
    pub(super) fn track_dependencies(
        &self,
        key: &TemplateKey,
        template: Option<&Value>,
        snapshot: &Snapshot<'_>,
    ) -> Vec<String> {
        let is_staged = snapshot
            .binding
            .as_ref()
            .and_then(rollout::strategy_name)
            .is_some();
        let template = template.filter(|_| is_staged || snapshot.propagates_dependencies());
        let references = template.map(|object| self.references_of(&snapshot.interpreter, object));
        let Ok(references) = references.unwrap_or_else(|| Ok(References::default())) else {
            return Vec::new();
        };
        self.queue
            .add_all(self.dependencies.set(key, &references.keys));
        if snapshot.propagates_dependencies() {
            references.ignored
        } else {
            Vec::new()
        }
    }

    /// Enqueues the templates whose label selectors may have begun or ceased to select an object.
    pub(super) fn enqueue_selecting_dependents(&self, event: &Event) {
        let (object, previous) = (&event.object, event.previous.as_ref());
        if event.kind != EventKind::Modified
            || previous.is_none_or(|before| before.attributes.labels != object.attributes.labels)
        {
            let selector = Key::new(object.key.resource.clone(), object.key.namespace(), "");
            self.queue.add_all(self.dependencies.dependents(&selector));
        }
    }

    pub(super) fn references_of(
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
