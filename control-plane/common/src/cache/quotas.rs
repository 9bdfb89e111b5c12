//! Reads the FederatedResourceQuotas of a namespace, and the usage of its bindings, from the store.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_planner::objects::quota::usage_of_binding;
use evenkeel_shared::{
    binding::ResourceBinding, capacity::ContainerDefaults, cluster::ResourceList,
    quota::FederatedResourceQuota,
};
use evenkeel_store::{ListQuery, Object, Resource, Scope, Store};

/// Returns the store's resource for FederatedResourceQuotas.
pub fn resource() -> Resource {
    Resource::new("policy.karmada.io", "federatedresourcequotas")
}

/// Returns the store's resource for the bindings that quotas count.
pub fn bindings() -> Resource {
    Resource::new("work.karmada.io", "resourcebindings")
}

fn list(store: &Store, resource: Resource, namespace: &str) -> Vec<Arc<Object>> {
    let listing = store.list(
        &Scope::namespace(resource, namespace),
        &ListQuery::default(),
        &|_| true,
    );
    listing.map_or_default(|listing| listing.objects)
}

/// Returns the quotas of a namespace.
pub fn of_namespace(store: &Store, namespace: &str) -> Vec<FederatedResourceQuota> {
    let objects = list(store, resource(), namespace);
    objects
        .iter()
        .filter_map(|object| serde_json::from_slice(&object.json).ok())
        .collect()
}

/// Returns the defaults of the LimitRanges in a namespace.
pub fn container_defaults(store: &Store, namespace: &str) -> ContainerDefaults {
    let mut defaults = ContainerDefaults::default();
    for object in list(store, Resource::new("", "limitranges"), namespace) {
        let limit_range: serde_json::Value =
            serde_json::from_slice(&object.json).unwrap_or_default();
        defaults.add_limit_range(&limit_range["spec"]);
    }
    defaults
}

/// Returns the namespaces that have a quota.
pub fn namespaces(store: &Store) -> BTreeSet<String> {
    let listing = store.list(&Scope::all(resource()), &ListQuery::default(), &|_| true);
    let quotas = listing.iter().flat_map(|listing| &listing.objects);
    quotas
        .filter_map(|quota| quota.key.namespace())
        .map(str::to_owned)
        .collect()
}

/// Returns each binding of a namespace with its usage.
pub fn usage_by_binding(
    store: &Store,
    namespace: &str,
) -> impl Iterator<Item = (Arc<Object>, ResourceList)> + use<> {
    list(store, bindings(), namespace)
        .into_iter()
        .filter_map(|object| {
            let binding: ResourceBinding = serde_json::from_slice(&object.json).ok()?;
            Some((object, usage_of_binding(&binding.into())))
        })
}
