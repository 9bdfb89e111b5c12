//! Reads staged rollouts and their strategies from the store.

use std::sync::Arc;

use evenkeel_api::{auth::Attributes, server::ReadWarningFn};
use evenkeel_render::template::group_of;
use evenkeel_shared::{
    binding::ObjectReference,
    names,
    rollout::{GROUP, RolloutStrategy, StagedRollout},
};
use evenkeel_stages::strategy::Strategy;
use evenkeel_store::{Key, Object, Resource, Store};
use serde::de::DeserializeOwned;

/// Returns the store's resource for RolloutStrategies.
pub fn strategies() -> Resource {
    Resource::new(GROUP, "rolloutstrategies")
}

/// Returns the store's resource for MetricProviders.
pub fn providers() -> Resource {
    Resource::new(GROUP, "metricproviders")
}

/// Returns the store's resource for RolloutSnapshots.
pub fn snapshots() -> Resource {
    Resource::new(GROUP, "rolloutsnapshots")
}

/// Returns the store's resource for StagedRollouts, or for ClusterStagedRollouts.
pub fn rollouts(is_namespaced: bool) -> Resource {
    Resource::new(
        GROUP,
        if is_namespaced {
            "stagedrollouts"
        } else {
            "clusterstagedrollouts"
        },
    )
}

/// Identifies a template, whether or not its kind is served.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TemplateId {
    pub group: String,
    pub kind: String,
    /// Empty for a cluster-scoped template.
    pub namespace: String,
    pub name: String,
}

impl TemplateId {
    pub fn new(group: &str, kind: &str, namespace: &str, name: &str) -> Self {
        Self {
            group: group.to_owned(),
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    pub fn of(reference: &ObjectReference) -> Self {
        Self::new(
            group_of(&reference.api_version),
            &reference.kind,
            &reference.namespace,
            &reference.name,
        )
    }

    pub fn namespace(&self) -> Option<&str> {
        Some(self.namespace.as_str()).filter(|namespace| !namespace.is_empty())
    }

    /// Returns the template's object of a resource whose objects are named like bindings. `refers_to` reads an object's template.
    pub fn find<T: DeserializeOwned>(
        &self,
        store: &Store,
        resource: &Resource,
        refers_to: impl Fn(&T) -> &ObjectReference,
    ) -> serde_json::Result<Option<T>> {
        for object in self.candidates(store, resource) {
            let found = serde_json::from_slice(&object.json)?;
            if self.is(refers_to(&found)) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the objects that have one of the names of the template's binding. They may belong to another template.
    pub fn candidates(
        &self,
        store: &Store,
        resource: &Resource,
    ) -> impl Iterator<Item = Arc<Object>> {
        let names = [
            names::unique_name(&self.group, &self.kind, &self.namespace, &self.name),
            names::binding_name(&self.kind, &self.name),
        ];
        names
            .into_iter()
            .filter_map(|name| store.get(&Key::new(resource.clone(), self.namespace(), &name)))
    }

    pub fn is(&self, reference: &ObjectReference) -> bool {
        self.name == reference.name
            && self.namespace == reference.namespace
            && self.kind == reference.kind
            && self.group == group_of(&reference.api_version)
    }

    /// Returns the template's StagedRollout or ClusterStagedRollout.
    pub fn rollout(&self, store: &Store) -> serde_json::Result<Option<StagedRollout>> {
        self.find(
            store,
            &rollouts(self.namespace().is_some()),
            |rollout: &StagedRollout| &rollout.spec.resource,
        )
    }
}

/// Returns a strategy, if it exists.
pub fn strategy(store: &Store, name: &str) -> serde_json::Result<Option<Arc<Strategy>>> {
    let Some(object) = store.get(&Key::new(strategies(), None, name)) else {
        return Ok(None);
    };
    let strategy: RolloutStrategy = serde_json::from_slice(&object.json)?;
    Ok(Some(Arc::new(Strategy::new(&strategy.spec))))
}

/// Warns those who read a workload that its rollout has failed. `kubectl rollout status` prints Warnings, but no condition.
pub fn failure_warning(store: Store) -> ReadWarningFn {
    Arc::new(move |request: &Attributes| {
        let kind = match (
            request.group.as_str(),
            request.resource.as_str(),
            request.subresource.as_str(),
        ) {
            ("apps", "deployments", "") => "Deployment",
            ("apps", "statefulsets", "") => "StatefulSet",
            ("apps", "daemonsets", "") => "DaemonSet",
            _ => return None,
        };
        let status = TemplateId::new("apps", kind, &request.namespace, &request.name)
            .rollout(&store)
            .ok()??
            .status?;
        status.has_failed().then_some(status.message)
    })
}
