//! Builds the GKE request for each operation. A call that replaces an object sends all its fields, as GKE clears omitted ones.

use evenkeel_hosted::{merge, operation::Operation, provider::CloudError};
use evenkeel_shared::hosted::Provider;
use http::Method;
use serde_json::{Map, Value, json};

use super::create;
use crate::{
    aws::encode,
    document::{value_or, with_creator_tag},
    invalid_config,
    transport::ApiCall,
};

/// The cluster's identity and observed state, from which requests are built.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    /// The path of the cluster's location: `/v1/projects/p/locations/l`.
    pub parent: &'a str,
    /// The cluster's name.
    pub name: &'a str,
    /// The observed cluster in the shape of the config, or null if the cluster does not exist.
    pub upstream: &'a Value,
    /// The cluster object as GKE returned it, or null if the cluster does not exist.
    pub raw: &'a Value,
}

/// Builds the request for an operation.
pub fn call(from: RequestContext<'_>, operation: &Operation) -> Result<ApiCall, CloudError> {
    let cluster = format!("{}/clusters/{}", from.parent, from.name);
    // The expected state after the operation, in the shape of the config.
    let after = merge::apply_to_base(Provider::Gke, from.upstream, operation);
    match operation {
        Operation::CreateCluster { config } => {
            let cluster = create::cluster(from.name, config)?;
            Ok(post(
                "clusters.create",
                format!("{}/clusters", from.parent),
                json!({"cluster": cluster}),
            ))
        }
        Operation::DeleteCluster => Ok(delete("clusters.delete", cluster)),
        Operation::Upgrade { version } => Ok(update(
            from,
            &cluster,
            json!({"desiredMasterVersion": version}),
        )),
        Operation::UpdateCluster { call, .. } => {
            cluster_update_call(from, &cluster, call, &after, operation)
        }
        Operation::CreatePool { name, config } => {
            let pool = create::pool(name, config, None);
            Ok(post(
                "clusters.update",
                format!("{cluster}/nodePools"),
                json!({"nodePool": pool}),
            ))
        }
        Operation::DeletePool { name } => Ok(delete(
            "clusters.update",
            format!("{cluster}/nodePools/{}", encode(name)),
        )),
        Operation::UpdatePool { name, call, .. } => {
            let pools = after["nodePools"].as_array().into_iter().flatten();
            let after = pools.clone().find(|pool| pool["name"] == **name);
            let after = after.ok_or_else(|| {
                invalid_config(
                    &format!("nodePools[{name}]"),
                    "the node pool does not exist",
                )
            })?;
            pool_update_call(
                from,
                &format!("{cluster}/nodePools/{}", encode(name)),
                name,
                call,
                after,
                operation,
            )
        }
    }
}

fn post(action: &'static str, path: String, body: Value) -> ApiCall {
    ApiCall {
        action,
        method: Method::POST,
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

/// Builds a cluster update that is conditional on the observed etag.
fn update(from: RequestContext<'_>, cluster: &str, mut update: Value) -> ApiCall {
    if !from.raw["etag"].is_null() {
        update["etag"] = from.raw["etag"].clone();
    }
    let body = Some(json!({"update": update}));
    ApiCall {
        action: "clusters.update",
        method: Method::PUT,
        path: cluster.to_owned(),
        body,
    }
}

fn cluster_update_call(
    from: RequestContext<'_>,
    cluster: &str,
    call: &str,
    after: &Value,
    operation: &Operation,
) -> Result<ApiCall, CloudError> {
    let update = |body: Value| Ok(update(from, cluster, body));
    match call {
        "labels" => {
            let fingerprint = value_or(&from.raw["labelFingerprint"], json!(""));
            let labels = with_creator_tag(after["labels"].clone(), &from.raw["resourceLabels"]);
            let body = json!({"resourceLabels": labels, "labelFingerprint": fingerprint});
            Ok(post(
                "clusters.update",
                format!("{cluster}:setResourceLabels"),
                body,
            ))
        }
        "addons" => {
            let mut addons = Map::new();
            for change in operation.changes() {
                let at = change.path.to_string();
                let name = at.rsplit('.').next().unwrap_or_default().to_owned();
                let is_off = change.to.as_ref() == Some(&Value::Bool(false));
                addons.insert(name, json!({"disabled": is_off}));
            }
            update(json!({"desiredAddonsConfig": addons}))
        }
        "observability" => {
            // Send only the services that change, because setting a service resets the user's choice of its components.
            let mut body = json!({});
            for (field, kind, member) in [
                ("loggingService", "logging", "desiredLoggingService"),
                (
                    "monitoringService",
                    "monitoring",
                    "desiredMonitoringService",
                ),
            ] {
                let service = service(&after[field], kind);
                if from.raw[field] != service {
                    body[member] = service;
                }
            }
            update(body)
        }
        "networkPolicy" => {
            let enabled = after["networkPolicyEnabled"] == true;
            let mut policy = json!({"enabled": enabled});
            if enabled {
                policy["provider"] = "CALICO".into();
            }
            let path = format!("{cluster}:setNetworkPolicy");
            Ok(post(
                "clusters.update",
                path,
                json!({"networkPolicy": policy}),
            ))
        }
        "authorizedNetworks" => {
            let networks = networks(
                super::decode::authorized_networks(from.raw),
                &after["masterAuthorizedNetworks"],
            );
            update(json!({"desiredMasterAuthorizedNetworksConfig": networks}))
        }
        "locations" => update(json!({"desiredLocations": after["locations"]})),
        "releaseChannel" => {
            update(json!({"desiredReleaseChannel": {"channel": after["releaseChannel"]}}))
        }
        "maintenance" => {
            let mut policy = value_or(&from.raw["maintenancePolicy"], json!({}));
            let start = after["maintenanceWindow"].as_str().unwrap_or_default();
            let mut window = value_or(&policy["window"], json!({}));
            if let Some(window) = window.as_object_mut() {
                window.remove("dailyMaintenanceWindow");
                if !start.is_empty() {
                    // A daily window and a recurring window are mutually exclusive.
                    window.remove("recurringWindow");
                    window.remove("recurringMaintenanceWindow");
                    window.insert("dailyMaintenanceWindow".into(), json!({"startTime": start}));
                }
            }
            policy["window"] = window;
            let path = format!("{cluster}:setMaintenancePolicy");
            Ok(post(
                "clusters.update",
                path,
                json!({"maintenancePolicy": policy}),
            ))
        }
        other => Err(invalid_config(other, "cannot be changed in GKE")),
    }
}

fn pool_update_call(
    from: RequestContext<'_>,
    path: &str,
    name: &str,
    call: &str,
    after: &Value,
    operation: &Operation,
) -> Result<ApiCall, CloudError> {
    let find = |cluster: &Value| {
        let mut pools = cluster["nodePools"].as_array().into_iter().flatten();
        pools.find(|pool| pool["name"] == *name).cloned()
    };
    let raw = find(from.raw);
    let before = find(from.upstream).unwrap_or_default();
    let merged = |field: &str| {
        let raw = raw.as_ref().map_or(&Value::Null, |raw| &raw[field]);
        apply_changed_fields(raw, &before[field], &after[field])
    };
    let update = |mut body: Value| {
        let etag = raw.as_ref().map(|raw| &raw["etag"]);
        if let Some(etag) = etag.filter(|etag| !etag.is_null()) {
            body["etag"] = etag.clone();
        }
        let path = path.to_owned();
        Ok(ApiCall {
            action: "clusters.update",
            method: Method::PUT,
            path,
            body: Some(body),
        })
    };
    let changed = |field: &str| {
        let begin = format!("nodePools[{name}].{field}");
        operation
            .changes()
            .iter()
            .any(|change| change.path.to_string().starts_with(&begin))
    };
    match call {
        "poolSize" => Ok(post(
            "clusters.update",
            format!("{path}:setSize"),
            json!({"nodeCount": after["initialNodeCount"]}),
        )),
        "poolAutoscaling" => Ok(post(
            "clusters.update",
            format!("{path}:setAutoscaling"),
            json!({"autoscaling": check_bounds(name, &after["autoscaling"], merged("autoscaling"))?}),
        )),
        "poolManagement" => Ok(post(
            "clusters.update",
            format!("{path}:setManagement"),
            json!({"management": merged("management")}),
        )),
        "poolLocations" => update(json!({"locations": after["locations"]})),
        "poolUpgradeSettings" => update(json!({"upgradeSettings": merged("upgradeSettings")})),
        "poolVersion" => {
            let mut body = json!({});
            if changed("version") {
                body["nodeVersion"] = after["version"].clone();
            }
            if changed("config.imageType") {
                body["imageType"] = after["config"]["imageType"].clone();
            }
            update(body)
        }
        "poolConfig" => {
            let mut body = json!({});
            for field in ["labels", "tags", "taints"] {
                if changed(&format!("config.{field}")) {
                    body[field] = json!({field: after["config"][field]});
                }
            }
            update(body)
        }
        other => Err(invalid_config(
            &format!("nodePools[{name}]"),
            &format!("{other} cannot be changed in GKE"),
        )),
    }
}

/// Applies the fields that differ between `before` and `after` to the full object that GKE returned.
fn apply_changed_fields(raw: &Value, before: &Value, after: &Value) -> Value {
    let mut whole = value_or(raw, json!({}));
    let members = after.as_object().into_iter().flatten();
    for (name, value) in members.filter(|(name, value)| before[name.as_str()] != **value) {
        whole[name] = value.clone();
    }
    whole
}

/// Rejects autoscaling settings with both kinds of bounds. Dropping one kind would change the size by the number of zones.
fn check_bounds(pool: &str, shown: &Value, mut scaling: Value) -> Result<Value, CloudError> {
    if let Some(fields) = scaling.as_object_mut() {
        // Totals that are left from earlier autoscaling were never shown.
        fields.retain(|name, _| !name.starts_with("total") || !shown[name].is_null());
    }
    let has = |fields: [&str; 2]| fields.iter().any(|field| scaling[field].as_i64() > Some(0));
    if scaling["enabled"] == true
        && has(["minNodeCount", "maxNodeCount"])
        && has(["totalMinNodeCount", "totalMaxNodeCount"])
    {
        let why = "minNodeCount and maxNodeCount exclude totalMinNodeCount and totalMaxNodeCount, and the pool would have both: set one pair to 0";
        return Err(invalid_config(
            &format!("nodePools[{pool}].autoscaling"),
            why,
        ));
    }
    Ok(scaling)
}

/// Returns the name of a logging or monitoring service. An empty value means GKE's default for Kubernetes.
pub(super) fn service(value: &Value, kind: &str) -> Value {
    match value.as_str() {
        None | Some("") => format!("{kind}.googleapis.com/kubernetes").into(),
        Some(service) => service.into(),
    }
}

/// Builds the authorized networks config, and preserves the fields that the HostedCluster config does not model.
fn networks(raw: &Value, after: &Value) -> Value {
    let mut networks = value_or(raw, json!({}));
    let enabled = after["enabled"] == true;
    networks["enabled"] = enabled.into();
    let blocks = if enabled {
        value_or(&after["cidrBlocks"], json!([]))
    } else {
        json!([])
    };
    networks["cidrBlocks"] = blocks;
    networks
}

/// Replaces a pool's version `1.35` with that of a control plane on 1.35. GKE would choose its highest patch, which may be newer.
pub(super) fn pin_pool_version(body: &mut Value, cluster: &Value) {
    let master = cluster["currentMasterVersion"].as_str().unwrap_or_default();
    for pointer in ["/nodeVersion", "/nodePool/version"] {
        if let Some(Value::String(version)) = body.pointer_mut(pointer)
            && master
                .strip_prefix(version.as_str())
                .is_some_and(|rest| rest.starts_with(['.', '-']))
        {
            master.clone_into(version);
        }
    }
}

#[cfg(test)]
mod tests;
