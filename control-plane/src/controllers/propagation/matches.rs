//! Finds the Services that select the pods of a template.

use evenkeel_placement::{selector::Requirements, topology_spread::Labels};
use evenkeel_propagation::{binding::Claim, template};
use evenkeel_store::{ListQuery, Scope};
use serde::Deserialize;

use super::Controller;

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

impl Controller {
    /// Returns whether a Service selects the template's pods. It is checked only if default spread constraints depend on it.
    pub(super) fn is_selected_by_service(&self, object: &serde_json::Value, claim: &Claim) -> bool {
        let placement = &claim.spec.placement;
        let uses_defaults = placement.inherit_topology_spread_constraints
            && placement.topology_spread_constraints.is_empty();
        let pod = uses_defaults.then(|| template::pod(object)).flatten();
        let Some(pod) = pod.filter(|pod| !pod.selected && pod.constraints.is_empty()) else {
            return false;
        };
        let table = self.registry.table();
        let Some(services) = table.find_kind("", "Service") else {
            return false;
        };
        let selects = |object: &evenkeel_store::Object| {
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
