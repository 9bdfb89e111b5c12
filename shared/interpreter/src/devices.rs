//! The devices that pods claim through ResourceClaimTemplates, as requests of `deviceclass.resource.kubernetes.io/CLASS`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_shared::{
    binding::ReplicaRequirements, capacity::DEVICE_CLASS_PREFIX, cluster::ResourceList,
    quantity::Quantity,
};
use serde_json::Value;

use crate::Interpreter;

/// What a claim from each ResourceClaimTemplate gets, by the name of the template.
pub(crate) type ClaimTemplates = BTreeMap<String, ResourceList>;

fn claims(pod_template: &Value) -> impl Iterator<Item = &Value> {
    let claims = pod_template["spec"]["resourceClaims"].as_array();
    claims.into_iter().flatten()
}

/// Returns the devices of a ResourceClaimTemplate, or `None` if only the allocation tells how many they are.
fn requested(template: &Value) -> Option<ResourceList> {
    let requests = template["spec"]["spec"]["devices"]["requests"].as_array();
    let mut devices = ResourceList::new();
    for request in requests.into_iter().flatten() {
        let exact = request.get("exactly")?;
        if exact["allocationMode"] == "All" {
            return None;
        }
        let resource = format!(
            "{DEVICE_CLASS_PREFIX}{}",
            exact["deviceClassName"].as_str()?
        );
        *devices.entry(resource).or_default() +=
            Quantity::from_units(exact["count"].as_i64().unwrap_or(1));
    }
    Some(devices)
}

impl Interpreter {
    /// Adds the ResourceClaimTemplates that the pods of an object name. `read` returns one by its name.
    #[must_use]
    pub fn with_claim_templates(
        mut self,
        object: &Value,
        read: impl Fn(&str) -> Option<Value>,
    ) -> Self {
        let mut pods = Self::pod_templates(object);
        pods.extend(Self::pod_template(object));
        let names: BTreeSet<_> = pods
            .into_iter()
            .flat_map(claims)
            .filter_map(|claim| claim["resourceClaimTemplateName"].as_str())
            .collect();
        for name in names {
            if let Some(devices) = read(name).as_ref().and_then(requested) {
                Arc::make_mut(&mut self.claim_templates).insert(name.to_owned(), devices);
            }
        }
        self
    }

    fn devices_of(&self, claim: &Value) -> Option<&ResourceList> {
        self.claim_templates
            .get(claim["resourceClaimTemplateName"].as_str()?)
    }

    /// Returns whether a pod has a claim whose devices are unknown.
    pub fn has_unknown_devices(&self, pod_template: &Value) -> bool {
        claims(pod_template).any(|claim| self.devices_of(claim).is_none())
    }

    /// Adds the devices that a pod claims to its requirements.
    pub(crate) fn add_devices(
        &self,
        pod_template: &Value,
        requirements: &mut Option<ReplicaRequirements>,
    ) {
        let devices = claims(pod_template).filter_map(|claim| self.devices_of(claim));
        for (resource, count) in devices.flatten() {
            let requests = &mut requirements.get_or_insert_default().resource_request;
            *requests.entry(resource.clone()).or_default() += *count;
        }
    }
}
