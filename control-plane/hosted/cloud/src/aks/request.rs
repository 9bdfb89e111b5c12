//! Builds the AKS request for each operation. A PUT replaces the whole object, so its body is the observed object with the
//! changes applied. This preserves the fields that the config does not model.

use evenkeel_hosted::{change::Step, merge, operation::Operation, provider::CloudError};
use evenkeel_shared::hosted::Provider;
use http::Method;
use serde_json::{Map, Value, json};

use super::{
    create,
    decode::{MONITORING, ROUTING, WORKSPACE, addon, as_text},
};
use crate::{
    azure::Condition,
    document::{marked, or, without_nulls},
    invalid,
    transport::Call,
};

/// An API version whose objects have etags.
pub(super) const VERSION: &str = "api-version=2026-05-01";
/// The Azure permission that is needed to create or update a cluster.
pub(super) const WRITE: &str = "Microsoft.ContainerService/managedClusters/write";
/// The cluster autoscaler settings that are booleans in AKS. The others are strings.
const FLAGS: [&str; 3] = [
    "daemonset-eviction-for-empty-nodes",
    "daemonset-eviction-for-occupied-nodes",
    "ignore-daemonsets-utilization",
];
/// The read-only fields of an agent pool, which are removed from a PUT.
const TOLD: [&str; 5] = [
    "eTag",
    "provisioningState",
    "currentOrchestratorVersion",
    "nodeImageVersion",
    "status",
];

/// The cluster's identity and observed state, from which requests are built.
#[derive(Clone, Copy, Debug)]
pub struct From<'a> {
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
pub fn call(from: From<'_>, operation: &Operation) -> Result<(Call, Condition), CloudError> {
    // The expected state after the operation, in the shape of the config.
    let after = merge::settle(Provider::Aks, from.upstream, operation);
    let path = format!("{}?{VERSION}", from.cluster);
    let whole = |body: Value| {
        Ok((
            put(WRITE, path.clone(), body),
            etag(&from.raw["properties"]),
        ))
    };
    match operation {
        Operation::CreateCluster { config } => {
            let body = create::cluster(from.subscription, config)?;
            Ok((put(WRITE, path, body), Condition::Absent))
        }
        Operation::DeleteCluster => {
            let action = "Microsoft.ContainerService/managedClusters/delete";
            Ok((delete(action, path), etag(&from.raw["properties"])))
        }
        Operation::Upgrade { version } => {
            let mut body = standing(from.raw);
            body["properties"]["kubernetesVersion"] = version.clone().into();
            whole(body)
        }
        Operation::UpdateCluster { call, .. } if call == "tags" => {
            let body = json!({"tags": marked(after["tags"].clone(), &from.raw["tags"])});
            let call = Call {
                action: WRITE,
                method: Method::PATCH,
                path,
                body: Some(body),
            };
            Ok((call, etag(&from.raw["properties"])))
        }
        Operation::UpdateCluster { call, .. } if call == "cluster" => {
            let mut body = standing(from.raw);
            for field in changed(operation, 0) {
                over(from.subscription, &mut body["properties"], field, &after)?;
            }
            whole(body)
        }
        Operation::UpdateCluster { call, .. } => Err(invalid(call, "cannot be changed in AKS")),
        Operation::CreatePool { name, config } => {
            let mut pool = create::pool(name, config)?;
            if pool["vnetSubnetID"].is_null() {
                // All pools of a cluster must be in one virtual network, so default to the subnet of the first pool.
                let others = &from.raw["properties"]["agentPoolProfiles"];
                let subnet = others.pointer("/0/vnetSubnetID").cloned();
                pool["vnetSubnetID"] = subnet.unwrap_or_default();
            }
            let pool = without_nulls(pool);
            let body = json!({"properties": pool});
            Ok((
                put(POOL_WRITE, of_pool(from, name)?, body),
                Condition::Absent,
            ))
        }
        Operation::DeletePool { name } => {
            let action = "Microsoft.ContainerService/managedClusters/agentPools/delete";
            let condition = etag(find(from.raw, name).unwrap_or(&Value::Null));
            Ok((delete(action, of_pool(from, name)?), condition))
        }
        Operation::UpdatePool { name, .. } => {
            let none = || {
                invalid(
                    &format!("nodePools[{name}]"),
                    "the node pool does not exist",
                )
            };
            let raw = find(from.raw, name).ok_or_else(none)?;
            let pools = after["nodePools"].as_array().into_iter().flatten();
            let after = pools.clone().find(|pool| pool["name"] == **name);
            let after = after.ok_or_else(none)?;
            let mut pool = told(raw);
            if let Some(members) = pool.as_object_mut() {
                members.remove("name");
            }
            for field in changed(operation, 2) {
                over_pool(&mut pool, name, field, after)?;
            }
            let not_ours: &[&str] = if pool["enableAutoScaling"] == true {
                // The autoscaler owns the node count, and the observed value may already be stale.
                &["count"]
            } else {
                // AKS rejects bounds while autoscaling is off, even if it was turned off outside this config.
                &["minCount", "maxCount"]
            };
            for field in not_ours {
                pool[field] = Value::Null;
            }
            let body = json!({"properties": without_nulls(pool)});
            Ok((put(POOL_WRITE, of_pool(from, name)?, body), etag(raw)))
        }
    }
}

const POOL_WRITE: &str = "Microsoft.ContainerService/managedClusters/agentPools/write";

fn put(action: &'static str, path: String, body: Value) -> Call {
    Call {
        action,
        method: Method::PUT,
        path,
        body: Some(body),
    }
}

fn delete(action: &'static str, path: String) -> Call {
    Call {
        action,
        method: Method::DELETE,
        path,
        body: None,
    }
}

/// Returns an `If-Match` precondition for the object's etag. Objects that predate etags in AKS get no precondition.
fn etag(document: &Value) -> Condition {
    match document["eTag"].as_str().filter(|etag| !etag.is_empty()) {
        Some(etag) => Condition::Match(etag.to_owned()),
        None => Condition::None,
    }
}

fn find<'a>(raw: &'a Value, name: &str) -> Option<&'a Value> {
    let pools = raw["properties"]["agentPoolProfiles"].as_array()?;
    pools.iter().find(|pool| pool["name"] == *name)
}

/// Validates an agent pool's name and returns the pool's URL path.
pub(super) fn of_pool(from: From<'_>, name: &str) -> Result<String, CloudError> {
    create::check_pool(name)?;
    Ok(format!("{}/agentPools/{name}?{VERSION}", from.cluster))
}

/// Returns the names of the fields that an operation changes, taken from segment `at` of each field path.
fn changed(operation: &Operation, at: usize) -> impl Iterator<Item = &str> {
    let steps = operation
        .changes()
        .iter()
        .map(move |change| change.path.0.get(at));
    steps
        .filter_map(|step| match step {
            Some(Step::Field(names)) => Some(names.split('+')),
            _ => None,
        })
        .flatten()
}

/// Returns the observed cluster object without its read-only fields, ready to be the body of a PUT.
fn standing(raw: &Value) -> Value {
    let mut body = raw.clone();
    if let Some(members) = body.as_object_mut() {
        for told in ["id", "name", "type", "systemData"] {
            members.remove(told);
        }
    }
    if let Some(properties) = body["properties"].as_object_mut() {
        for told in [
            "eTag",
            "provisioningState",
            "currentKubernetesVersion",
            "status",
        ] {
            properties.remove(told);
        }
    }
    let given = body.pointer_mut("/identity/userAssignedIdentities");
    for (_, identity) in given.and_then(Value::as_object_mut).into_iter().flatten() {
        // The client and principal ids are read-only.
        *identity = json!({});
    }
    let pools = body.pointer_mut("/properties/agentPoolProfiles");
    for pool in pools.and_then(Value::as_array_mut).into_iter().flatten() {
        *pool = told(pool);
        if pool["enableAutoScaling"] == true
            && let Some(members) = pool.as_object_mut()
        {
            members.remove("count");
        }
    }
    body
}

/// Returns an agent pool without its read-only fields.
fn told(pool: &Value) -> Value {
    let mut pool = pool.clone();
    if let Some(members) = pool.as_object_mut() {
        members.retain(|name, _| !TOLD.contains(&name.as_str()));
    }
    pool
}

/// Applies one config field to the `properties` of a cluster.
fn over(
    subscription: &str,
    properties: &mut Value,
    field: &str,
    after: &Value,
) -> Result<(), CloudError> {
    let value = after[field].clone();
    match field {
        "authorizedIpRanges" => {
            section(properties, "apiServerAccessProfile")["authorizedIPRanges"] = value;
        }
        "httpApplicationRouting" => {
            let name = addon(properties, ROUTING)
                .map_or(ROUTING, |(name, _)| name)
                .to_owned();
            let addons = section(properties, "addonProfiles");
            section(addons, &name)["enabled"] = value;
        }
        "monitoring" | "logAnalyticsWorkspaceGroup" | "logAnalyticsWorkspaceName" => {
            let name = addon(properties, MONITORING).map_or(MONITORING, |(name, _)| name);
            let name = name.to_owned();
            let wanted = monitoring(subscription, after)?;
            let addons = section(properties, "addonProfiles");
            let agent = section(addons, &name);
            agent["enabled"] = wanted["enabled"].clone();
            if let Some(id) = wanted["config"].get(WORKSPACE) {
                let config = section(agent, "config");
                let known = super::decode::member(config, WORKSPACE).map(|(name, _)| name.clone());
                config[known.unwrap_or_else(|| WORKSPACE.to_owned())] = id.clone();
            }
        }
        "upgradeChannel" | "nodeOSUpgradeChannel" => {
            section(properties, "autoUpgradeProfile")[field] = value;
        }
        "autoScalerProfile" => {
            let mut settings = scaler(&value)?;
            for (name, setting) in settings.as_object_mut().into_iter().flatten() {
                // An unchanged setting keeps the JSON type that AKS returned.
                let standing = &properties[field][name.as_str()];
                if as_text(standing).as_ref() == value.get(name) {
                    *setting = standing.clone();
                }
            }
            properties[field] = settings;
        }
        other => return Err(invalid(other, "cannot be changed in AKS")),
    }
    Ok(())
}

/// Applies one config field to the `properties` of an agent pool.
fn over_pool(pool: &mut Value, name: &str, field: &str, after: &Value) -> Result<(), CloudError> {
    let value = after[field].clone();
    match field {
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
            return Err(invalid(&field, "cannot be changed in AKS"));
        }
    }
    Ok(())
}

/// Returns the nested object `name`, and creates it if it is missing.
fn section<'a>(value: &'a mut Value, name: &str) -> &'a mut Value {
    value[name] = or(&value[name], json!({}));
    &mut value[name]
}

/// Builds the monitoring add-on's profile from the config.
pub(super) fn monitoring(subscription: &str, config: &Value) -> Result<Value, CloudError> {
    if config["monitoring"] != true {
        return Ok(json!({"enabled": false}));
    }
    let part = |field: &str| match config[field].as_str().unwrap_or_default() {
        part if create::is_name(part) => Ok(part.to_owned()),
        _ => Err(invalid(
            field,
            "must be a valid Azure resource name when monitoring is enabled",
        )),
    };
    let id = format!(
        "{subscription}/resourceGroups/{}/providers/Microsoft.OperationalInsights/workspaces/{}",
        part("logAnalyticsWorkspaceGroup")?,
        part("logAnalyticsWorkspaceName")?
    );
    Ok(json!({"enabled": true, "config": {WORKSPACE: id}}))
}

/// Converts the cluster autoscaler settings from strings to the types that AKS expects.
pub(super) fn scaler(settings: &Value) -> Result<Value, CloudError> {
    let settings = settings.as_object().into_iter().flatten();
    let settings = settings.map(|(name, value)| {
        if !FLAGS.contains(&name.as_str()) {
            return Ok((name.clone(), value.clone()));
        }
        let on = value.as_str().and_then(|text| text.parse::<bool>().ok());
        let field = format!("autoScalerProfile[{name}]");
        on.map(|on| (name.clone(), json!(on)))
            .ok_or_else(|| invalid(&field, "must be true or false"))
    });
    Ok(settings.collect::<Result<Map<_, _>, _>>()?.into())
}

#[cfg(test)]
mod tests;
