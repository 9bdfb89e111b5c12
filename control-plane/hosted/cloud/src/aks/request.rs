//! Builds the AKS request for each operation. A PUT replaces the whole object, so its body is the observed object with the
//! changes applied. This preserves the fields that the config does not model.

use evenkeel_hosted::{change::PathSegment, merge, operation::Operation, provider::CloudError};
use evenkeel_shared::{hosted::Provider, upgrade::minor};
use http::Method;
use serde_json::{Map, Value, json};

use super::{
    create,
    decode::{MONITORING_ADDON, ROUTING_ADDON, addon, to_string_value},
};
use crate::{
    azure::{AKS_API_VERSION as API_VERSION, Precondition},
    document::{value_or, with_creator_tag, without_nulls},
    invalid_config,
    transport::ApiCall,
};

/// The Azure permission that is needed to create or update a cluster.
pub(super) const WRITE_PERMISSION: &str = "Microsoft.ContainerService/managedClusters/write";
/// The cluster autoscaler settings that are booleans in AKS. The others are strings.
const BOOLEAN_SETTINGS: [&str; 3] = [
    "daemonset-eviction-for-empty-nodes",
    "daemonset-eviction-for-occupied-nodes",
    "ignore-daemonsets-utilization",
];
/// The read-only fields of an agent pool, which are removed from a PUT.
const READ_ONLY_POOL_FIELDS: [&str; 5] = [
    "eTag",
    "provisioningState",
    "currentOrchestratorVersion",
    "nodeImageVersion",
    "status",
];

/// The cluster's identity and observed state, from which requests are built.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    /// The subscription's path: `/subscriptions/s`.
    pub subscription: &'a str,
    /// The cluster's path: `/subscriptions/s/resourceGroups/g/providers/Microsoft.ContainerService/managedClusters/n`.
    pub cluster: &'a str,
    /// The observed cluster in the shape of the config, or null if the cluster does not exist.
    pub upstream: &'a Value,
    /// The managed cluster object as AKS returned it, or null if the cluster does not exist.
    pub raw: &'a Value,
}

/// Builds the request for an operation, together with its precondition.
pub fn call(
    from: RequestContext<'_>,
    operation: &Operation,
) -> Result<(ApiCall, Precondition), CloudError> {
    // The expected state after the operation, in the shape of the config.
    let after = merge::apply_to_base(Provider::Aks, from.upstream, operation);
    let path = format!("{}?{API_VERSION}", from.cluster);
    let whole = |body: Value| Ok((put(WRITE_PERMISSION, path.clone(), body), etag(from.raw)));
    match operation {
        Operation::CreateCluster { config } => {
            let body = create::cluster(from.subscription, config)?;
            Ok((put(WRITE_PERMISSION, path, body), Precondition::Absent))
        }
        Operation::DeleteCluster => {
            let action = "Microsoft.ContainerService/managedClusters/delete";
            Ok((delete(action, path), etag(from.raw)))
        }
        Operation::Upgrade { version } => {
            let mut body = writable_cluster(from.raw);
            body["properties"]["kubernetesVersion"] = version.clone().into();
            // AKS rejects an upgrade of the control plane alone on an upgrade channel, and if it skips versions that are out of support.
            let running = from.raw["properties"]["currentKubernetesVersion"]
                .as_str()
                .and_then(minor);
            let skips = running.is_some_and(|running| Some(running + 1) < minor(version));
            let pools = body
                .pointer_mut("/properties/agentPoolProfiles")
                .and_then(Value::as_array_mut);
            for pool in pools
                .filter(|_| skips || merge::is_switch_on(&from.upstream["upgradeChannel"]))
                .into_iter()
                .flatten()
            {
                pool["orchestratorVersion"] = version.clone().into();
            }
            whole(body)
        }
        Operation::UpdateCluster { call, .. } if call == "tags" => {
            let body = json!({"tags": with_creator_tag(after["tags"].clone(), &from.raw["tags"])});
            let call = ApiCall {
                action: WRITE_PERMISSION,
                method: Method::PATCH,
                path,
                body: Some(body),
            };
            Ok((call, etag(from.raw)))
        }
        Operation::UpdateCluster { call, .. } if call == "cluster" => {
            let mut body = writable_cluster(from.raw);
            for field in changed_fields(operation, 0) {
                apply_cluster_field(&mut body["properties"], field, from.upstream, &after)?;
            }
            whole(body)
        }
        Operation::UpdateCluster { call, .. } => {
            Err(invalid_config(call, "cannot be changed in AKS"))
        }
        Operation::CreatePool { name, config } => {
            let mut pool = create::pool(name, config)?;
            // All pools of a cluster must be in one virtual network, and all or none have a subnet for pods.
            let first = &from.raw["properties"]["agentPoolProfiles"][0];
            for field in ["vnetSubnetID", "podSubnetID"] {
                pool[field] = value_or(&pool[field], first[field].clone());
            }
            let pool = without_nulls(pool);
            let body = json!({"properties": pool});
            Ok((
                put(POOL_WRITE_PERMISSION, pool_path(from, name)?, body),
                Precondition::Absent,
            ))
        }
        Operation::DeletePool { name } => {
            let action = "Microsoft.ContainerService/managedClusters/agentPools/delete";
            let condition = etag(find_pool(from.raw, name).unwrap_or(&Value::Null));
            Ok((delete(action, pool_path(from, name)?), condition))
        }
        Operation::UpdatePool { name, .. } => {
            let none = || {
                invalid_config(
                    &format!("nodePools[{name}]"),
                    "the node pool does not exist",
                )
            };
            let raw = find_pool(from.raw, name).ok_or_else(none)?;
            let pools = after["nodePools"].as_array().into_iter().flatten();
            let after = pools.clone().find(|pool| pool["name"] == **name);
            let after = after.ok_or_else(none)?;
            let mut pool = writable_pool(raw);
            if let Some(members) = pool.as_object_mut() {
                members.remove("name");
            }
            for field in changed_fields(operation, 2) {
                apply_pool_field(&mut pool, name, field, after)?;
            }
            if pool["enableAutoScaling"] == true {
                create::clamp_count(&mut pool);
            } else {
                // AKS rejects bounds while autoscaling is off, even if it was turned off outside this config.
                (pool["minCount"], pool["maxCount"]) = (Value::Null, Value::Null);
            }
            let body = json!({"properties": without_nulls(pool)});
            Ok((
                put(POOL_WRITE_PERMISSION, pool_path(from, name)?, body),
                etag(raw),
            ))
        }
    }
}

const POOL_WRITE_PERMISSION: &str = "Microsoft.ContainerService/managedClusters/agentPools/write";

fn put(action: &'static str, path: String, body: Value) -> ApiCall {
    ApiCall {
        action,
        method: Method::PUT,
        path,
        body: Some(body),
    }
}

fn delete(action: &'static str, path: String) -> ApiCall {
    ApiCall {
        action,
        method: Method::DELETE,
        path,
        body: None,
    }
}

/// Returns an `If-Match` precondition for the object's etag. Objects that predate etags in AKS get no precondition.
fn etag(document: &Value) -> Precondition {
    match document["eTag"].as_str().filter(|etag| !etag.is_empty()) {
        Some(etag) => Precondition::Match(etag.to_owned()),
        None => Precondition::None,
    }
}

fn find_pool<'a>(raw: &'a Value, name: &str) -> Option<&'a Value> {
    let pools = raw["properties"]["agentPoolProfiles"].as_array()?;
    pools.iter().find(|pool| pool["name"] == *name)
}

/// Validates an agent pool's name and returns the pool's URL path.
pub(super) fn pool_path(from: RequestContext<'_>, name: &str) -> Result<String, CloudError> {
    create::validate_pool_name(name)?;
    Ok(format!("{}/agentPools/{name}?{API_VERSION}", from.cluster))
}

/// Returns the names of the fields that an operation changes, taken from segment `at` of each field path.
fn changed_fields(operation: &Operation, at: usize) -> impl Iterator<Item = &str> {
    let steps = operation
        .changes()
        .iter()
        .map(move |change| change.path.0.get(at));
    steps
        .filter_map(|step| match step {
            Some(PathSegment::Field(names)) => Some(names.split('+')),
            _ => None,
        })
        .flatten()
}

/// Returns the observed cluster object without its read-only fields, ready to be the body of a PUT.
fn writable_cluster(raw: &Value) -> Value {
    let mut body = raw.clone();
    if let Some(members) = body.as_object_mut() {
        for read_only in ["id", "name", "type", "systemData", "eTag"] {
            members.remove(read_only);
        }
    }
    if let Some(properties) = body["properties"].as_object_mut() {
        for read_only in [
            "eTag",
            "provisioningState",
            "currentKubernetesVersion",
            "status",
        ] {
            properties.remove(read_only);
        }
    }
    let given = body.pointer_mut("/identity/userAssignedIdentities");
    for (_, identity) in given.and_then(Value::as_object_mut).into_iter().flatten() {
        // The client and principal ids are read-only.
        *identity = json!({});
    }
    let pools = body.pointer_mut("/properties/agentPoolProfiles");
    for pool in pools.and_then(Value::as_array_mut).into_iter().flatten() {
        *pool = writable_pool(pool);
    }
    body
}

/// Returns an agent pool without its read-only fields. It keeps its count while it autoscales, because the default is 1.
fn writable_pool(pool: &Value) -> Value {
    let mut pool = pool.clone();
    if let Some(members) = pool.as_object_mut() {
        members.retain(|name, _| !READ_ONLY_POOL_FIELDS.contains(&name.as_str()));
    }
    pool
}

/// Applies one config field to the `properties` of a cluster.
fn apply_cluster_field(
    properties: &mut Value,
    field: &str,
    before: &Value,
    after: &Value,
) -> Result<(), CloudError> {
    let value = after[field].clone();
    match field {
        "authorizedIpRanges" => {
            section(properties, "apiServerAccessProfile")["authorizedIPRanges"] = value;
        }
        "httpApplicationRouting" => {
            let name = addon(properties, ROUTING_ADDON)
                .map_or(ROUTING_ADDON, |(name, _)| name)
                .to_owned();
            let addons = section(properties, "addonProfiles");
            section(addons, &name)["enabled"] = value;
        }
        "monitoring" | "logAnalyticsWorkspaceGroup" | "logAnalyticsWorkspaceName" => {
            if after["monitoring"] == true && before[field] != after[field] {
                let why = "the add-on needs a data collection rule, which Evenkeel does not create: use `az aks enable-addons --addons monitoring`";
                return Err(invalid_config("monitoring", why));
            }
            let name = addon(properties, MONITORING_ADDON)
                .map_or(MONITORING_ADDON, |(name, _)| name)
                .to_owned();
            section(section(properties, "addonProfiles"), &name)["enabled"] =
                (after["monitoring"] == true).into();
        }
        "upgradeChannel" | "nodeOSUpgradeChannel" => {
            section(properties, "autoUpgradeProfile")[field] = value;
        }
        "autoScalerProfile" => {
            let mut settings = autoscaler_profile(&value)?;
            for (name, setting) in settings.as_object_mut().into_iter().flatten() {
                // An unchanged setting keeps the JSON type that AKS returned.
                let current = &properties[field][name.as_str()];
                if to_string_value(current).as_ref() == value.get(name) {
                    *setting = current.clone();
                }
            }
            properties[field] = settings;
        }
        other => return Err(invalid_config(other, "cannot be changed in AKS")),
    }
    Ok(())
}

/// Applies one config field to the `properties` of an agent pool.
fn apply_pool_field(
    pool: &mut Value,
    name: &str,
    field: &str,
    after: &Value,
) -> Result<(), CloudError> {
    let value = after[field].clone();
    match field {
        "count" | "enableAutoScaling" | "minCount" | "maxCount"
            if pool["type"] == "VirtualMachines" =>
        {
            let why = "a pool of the type VirtualMachines is sized by its scale profiles: change those in Azure";
            return Err(invalid_config(&format!("nodePools[{name}].{field}"), why));
        }
        "count"
        | "mode"
        | "orchestratorVersion"
        | "enableAutoScaling"
        | "minCount"
        | "maxCount"
        | "nodeLabels"
        | "nodeTaints"
        | "tags" => pool[field] = value,
        "maxSurge" | "drainTimeoutInMinutes" | "nodeSoakDurationInMinutes" => {
            section(pool, "upgradeSettings")[field] = value;
        }
        other => {
            let field = format!("nodePools[{name}].{other}");
            return Err(invalid_config(&field, "cannot be changed in AKS"));
        }
    }
    Ok(())
}

/// Returns the nested object `name`, and creates it if it is missing.
fn section<'a>(value: &'a mut Value, name: &str) -> &'a mut Value {
    value[name] = value_or(&value[name], json!({}));
    &mut value[name]
}

/// Converts the cluster autoscaler settings from strings to the types that AKS expects.
pub(super) fn autoscaler_profile(settings: &Value) -> Result<Value, CloudError> {
    let settings = settings.as_object().into_iter().flatten();
    let settings = settings.map(|(name, value)| {
        if !BOOLEAN_SETTINGS.contains(&name.as_str()) {
            return Ok((name.clone(), value.clone()));
        }
        let on = value.as_str().and_then(|text| text.parse::<bool>().ok());
        let field = format!("autoScalerProfile[{name}]");
        on.map(|on| (name.clone(), json!(on)))
            .ok_or_else(|| invalid_config(&field, "must be true or false"))
    });
    Ok(settings.collect::<Result<Map<_, _>, _>>()?.into())
}

#[cfg(test)]
mod tests;
