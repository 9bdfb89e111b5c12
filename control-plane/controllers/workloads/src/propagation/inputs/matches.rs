//! Finds what selectors match: the templates of a policy, and the Services of a template's pods.

use evenkeel_api::kind::KindScope;
use evenkeel_placement::{
    claim::{is_wildcard, selects_kind},
    selector::Requirements,
    topology_spread::Labels,
};
use evenkeel_planner::{
    objects::{binding::Claim, policies::Policy},
    relations::dependents::crds,
};
use evenkeel_render::template;
use evenkeel_shared::{policy::ResourceSelector, well_known};
use evenkeel_store::{ListQuery, Object, Resource, Scope};
use serde::Deserialize;

use super::{Inputs, index::TemplateKey};
use crate::templates::is_template;

#[derive(Deserialize)]
struct Service {
    #[serde(default)]
    spec: ServiceSpec,
}

#[derive(Default, Deserialize)]
struct ServiceSpec {
    #[serde(default)]
    selector: Option<Labels>,
}

/// Returns the labels that the objects of a resource need for a selector to concern them.
fn required_labels(selector: &ResourceSelector, resource: &Resource) -> Requirements {
    // Helm installs a chart's CRDs without labels, and they follow the wildcards of add-ons.
    let follows_add_ons = is_wildcard(selector) && *resource == crds();
    if follows_add_ons || !selector.name.is_empty() {
        return Requirements::default();
    }
    let labels = selector.label_selector.as_ref();
    labels.map_or_default(Requirements::of_selector)
}

impl Inputs {
    /// Returns the templates that a policy selects or has placed. A `Lazy` one keeps some that it no longer selects.
    pub(crate) fn concerned_by(&self, policy: &Policy) -> Vec<TemplateKey> {
        let is_cluster_wide = policy.namespace.is_empty();
        let label = if is_cluster_wide {
            well_known::CLUSTER_POLICY_ID_LABEL
        } else {
            well_known::POLICY_ID_LABEL
        };
        let bindings = self.kinds.bindings.resource();
        let scopes = if is_cluster_wide {
            vec![
                Scope::all(bindings),
                Scope::all(self.kinds.cluster_bindings.resource()),
            ]
        } else {
            vec![Scope::namespace(bindings, &policy.namespace)]
        };
        let is_placed = |binding: &Object| binding.attributes.label(label) == Some(&policy.id);
        let table = self.registry.table();
        let mut keys = self.selected_by(&policy.namespace, &policy.spec.resource_selectors);
        for scope in scopes {
            for binding in self.list(&scope, &is_placed) {
                keys.extend(self.index.template_of(&binding, &table));
            }
        }
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Returns the templates that a policy's selectors may match.
    pub(crate) fn selected_by(
        &self,
        namespace: &str,
        selectors: &[ResourceSelector],
    ) -> Vec<TemplateKey> {
        let mut keys = Vec::new();
        let table = self.registry.table();
        let selected = selectors.iter().flat_map(|selector| {
            let kinds = table
                .kinds
                .iter()
                .filter(|kind| selects_kind(selector, kind.group, kind.kind));
            kinds.map(move |kind| (selector, kind))
        });
        for (selector, kind) in selected {
            let namespace = if kind.scope == KindScope::Namespaced {
                [namespace, selector.namespace.as_str()]
                    .into_iter()
                    .find(|namespace| !namespace.is_empty())
            } else {
                None
            };
            let scope = match namespace {
                Some(namespace) => Scope::namespace(kind.resource(), namespace),
                None => Scope::all(kind.resource()),
            };
            let labels = required_labels(selector, &kind.resource());
            let is_selected = |object: &Object| {
                (selector.name.is_empty() || object.key.name() == selector.name)
                    && labels.matches_by(|key| object.attributes.label(key))
                    && is_template(object)
            };
            let objects = self.list(&scope, &is_selected);
            keys.extend(objects.iter().map(|object| object.key.clone()));
        }
        keys
    }

    /// Returns whether a Service selects the template's pods. It is checked only if default spread constraints depend on it.
    pub(crate) fn is_selected_by_service(&self, object: &serde_json::Value, claim: &Claim) -> bool {
        let placement = &claim.spec.placement;
        let uses_defaults = placement.inherit_topology_spread_constraints
            && placement.topology_spread_constraints.is_empty();
        let pod = if uses_defaults {
            template::pod(object)
        } else {
            None
        };
        let Some(pod) = pod.filter(|pod| !pod.selected && pod.constraints.is_empty()) else {
            return false;
        };
        let table = self.registry.table();
        let Some(services) = table.find_kind("", "Service") else {
            return false;
        };
        let selects = |object: &Object| {
            let service = serde_json::from_slice::<Service>(&object.json);
            let selector = service.ok().and_then(|service| service.spec.selector);
            selector.is_some_and(|selector| {
                !selector.is_empty() && Requirements::of_pairs(&selector).matches(&pod.labels)
            })
        };
        let scope = Scope::namespace(
            services.resource(),
            object["metadata"]["namespace"].as_str().unwrap_or_default(),
        );
        let found = self.store.list(&scope, &ListQuery::default(), &selects);
        found.is_ok_and(|found| !found.objects.is_empty())
    }
}
