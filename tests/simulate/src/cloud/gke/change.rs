//! Updates and deletion of simulated GKE clusters.

use http::Method;
use serde_json::{Value, json};

use super::{
    CloudResponse, NewOperation, apply, create::full_version, fingerprint, gke_error, invalid,
};
use crate::cloud::{
    RequestContext,
    document::{items, named_mut, or},
    version::{is_behind, minor},
};

/// Groups of update fields that may be sent together, each field with the JSON pointer that it sets.
const UPDATES: [&[(&str, &str)]; 6] = [
    &[
        ("desiredLoggingService", "/loggingService"),
        ("desiredMonitoringService", "/monitoringService"),
    ],
    &[("desiredMasterVersion", "/currentMasterVersion")],
    &[("desiredAddonsConfig", "/addonsConfig")],
    &[(
        "desiredMasterAuthorizedNetworksConfig",
        "/masterAuthorizedNetworksConfig",
    )],
    &[("desiredLocations", "/locations")],
    &[("desiredReleaseChannel", "/releaseChannel")],
];

/// Returns the operation that a cluster request starts. `verb` is the custom method after the colon in the path.
pub(super) fn cluster_operation(
    request: RequestContext<'_>,
    cluster: &Value,
    verb: &str,
) -> Result<NewOperation, CloudResponse> {
    let body = request.call.json();
    let set = match (&request.call.method, verb) {
        (&Method::DELETE, "") => {
            return Ok(NewOperation {
                kind: "DELETE_CLUSTER",
                pool: None,
                status: Some("STOPPING"),
                set: Vec::new(),
            });
        }
        (&Method::PUT, "") => return update(cluster, &body["update"]),
        (&Method::POST, "setResourceLabels") => {
            let desired = body["labelFingerprint"].as_str().unwrap_or_default();
            let current = cluster["labelFingerprint"].as_str().unwrap_or_default();
            if desired != current {
                let why = format!(
                    "Labels could not be set due to fingerprint mismatch; try again with the proper fingerprint: incorrect fingerprint supplied was \"{desired}\", the expected one is \"{current}\"."
                );
                return Err(gke_error(400, "FAILED_PRECONDITION", &why));
            }
            vec![("/resourceLabels".to_owned(), body["resourceLabels"].clone())]
        }
        (&Method::POST, "setMaintenancePolicy") => {
            let current = &cluster["maintenancePolicy"]["resourceVersion"];
            let desired = &body["maintenancePolicy"];
            if desired["resourceVersion"] != *current {
                let why = "The resource version of the maintenance policy is not the current one.";
                return Err(gke_error(400, "FAILED_PRECONDITION", why));
            }
            let mut policy = json!({"window": desired["window"]});
            policy["resourceVersion"] = fingerprint(&desired["window"]).into();
            vec![("/maintenancePolicy".to_owned(), policy)]
        }
        (&Method::POST, "setNetworkPolicy") => {
            let desired = &body["networkPolicy"];
            if desired["enabled"] == true && !has_policies(cluster) {
                let why = "Network policy addon must be enabled before enabling for nodes.";
                return Err(invalid(why));
            }
            vec![("/networkPolicy".to_owned(), desired.clone())]
        }
        _ => return Err(super::missing("Method not found.")),
    };
    Ok(updating(None, set))
}

/// Builds a cluster update. Only an upgrade changes the cluster's status. Other updates are visible only as operations.
fn updating(status: Option<&'static str>, set: Vec<(String, Value)>) -> NewOperation {
    let kind = if status.is_some() {
        "UPGRADE_MASTER"
    } else {
        "UPDATE_CLUSTER"
    };
    NewOperation {
        kind,
        pool: None,
        status,
        set,
    }
}

fn has_policies(cluster: &Value) -> bool {
    cluster["addonsConfig"]["networkPolicyConfig"]["disabled"] != true
}

fn update(cluster: &Value, update: &Value) -> Result<NewOperation, CloudResponse> {
    check_etag(cluster, update)?;
    if let Some(name) = update["desiredNodePoolId"].as_str() {
        let mut pools = items(&cluster["nodePools"]).iter();
        let index = pools.position(|pool| pool["name"] == name);
        let index = index.ok_or_else(|| invalid("desired_node_pool_id is no pool's."))?;
        let scaling = update["desiredNodePoolAutoscaling"].clone();
        let at = format!("/nodePools/{index}/autoscaling");
        return Ok(updating(None, vec![(at, scaling)]));
    }
    let is_requested = |fields: &&&[(&str, &str)]| {
        let mut fields = fields.iter();
        fields.any(|(from, _)| !update[*from].is_null())
    };
    let families = UPDATES.iter().filter(is_requested).collect::<Vec<_>>();
    let [family] = families[..] else {
        return Err(invalid("Exactly one field to update must be specified."));
    };
    let mut set = Vec::new();
    for (from, to) in family.iter().filter(|(from, _)| !update[*from].is_null()) {
        let value = &update[*from];
        match *from {
            "desiredMasterVersion" => {
                let value = value.as_str().unwrap_or_default();
                check_upgrade(cluster, value)?;
                return Ok(updating(
                    Some("RECONCILING"),
                    vec![((*to).to_owned(), full_version(value).into())],
                ));
            }
            // Add-ons that the request omits are unchanged.
            "desiredAddonsConfig" => {
                for (name, addon) in value.as_object().into_iter().flatten() {
                    let policies = cluster["networkPolicy"]["enabled"] == true;
                    if name == "networkPolicyConfig" && addon["disabled"] == true && policies {
                        let why = "Network policy must be disabled for nodes before the addon is disabled.";
                        return Err(invalid(why));
                    }
                    set.push((format!("{to}/{name}"), addon.clone()));
                }
            }
            _ => set.push(((*to).to_owned(), value.clone())),
        }
    }
    Ok(updating(None, set))
}

/// Rejects an update whose etag is set and differs from the resource's.
pub(super) fn check_etag(resource: &Value, update: &Value) -> Result<(), CloudResponse> {
    if update["etag"].is_null() || update["etag"] == resource["etag"] {
        return Ok(());
    }
    Err(gke_error(409, "ABORTED", "etag mismatch"))
}

fn check_upgrade(cluster: &Value, desired: &str) -> Result<(), CloudResponse> {
    let config = super::server_config();
    let channel = (items(&config["channels"]).iter())
        .find(|one| one["channel"] == cluster["releaseChannel"]["channel"]);
    let offered = channel.map_or(&config["validMasterVersions"], |one| &one["validVersions"]);
    if items(offered)
        .iter()
        .all(|one| one.as_str().and_then(minor) != minor(desired))
    {
        return Err(invalid(&format!(
            "Master version \"{desired}\" is unsupported."
        )));
    }
    if (items(&cluster["nodePools"]).iter()).any(|pool| is_behind(&pool["version"], desired, 2)) {
        return Err(invalid(
            "A node pool would be more than two minor versions behind.",
        ));
    }
    let current = cluster["currentMasterVersion"].as_str().unwrap_or_default();
    let (from, to) = (
        minor(current).unwrap_or_default(),
        minor(desired).unwrap_or_default(),
    );
    if to == from || to == from + 1 {
        return Ok(());
    }
    let why = format!(
        "Master cannot be upgraded from \"{current}\" to \"{desired}\": one minor version at a time, and never back."
    );
    Err(invalid(&why))
}

/// Applies the result of a completed operation to the cluster.
pub(super) fn end(
    cluster: &mut Value,
    kind: &str,
    pool: Option<&str>,
    fields: &[(String, Value)],
    failure: Option<&(String, String)>,
) {
    if let (Some(name), "DELETE_NODE_POOL", None) = (pool, kind, failure) {
        if let Some(pools) = cluster["nodePools"].as_array_mut() {
            pools.retain(|pool| pool["name"] != name);
        }
        return;
    }
    let resource = match pool {
        None => Some(&mut *cluster),
        Some(name) => named_mut(&mut cluster["nodePools"], name),
    };
    let Some(resource) = resource else {
        return;
    };
    if let Some((code, message)) = failure {
        let is_new = kind.starts_with("CREATE");
        resource["status"] = if is_new { "ERROR" } else { "RUNNING" }.into();
        resource["conditions"] = json!([{"canonicalCode": code, "message": message}]);
        return;
    }
    resource["status"] = "RUNNING".into();
    if kind == "CREATE_CLUSTER" {
        let pools = resource["nodePools"].as_array_mut();
        for pool in pools.into_iter().flatten() {
            pool["status"] = "RUNNING".into();
        }
    }
    if let Some(fields) = resource.as_object_mut() {
        fields.remove("conditions");
    }
    apply(resource, fields);
    if pool.is_none() {
        cluster["labelFingerprint"] =
            fingerprint(&or(&cluster["resourceLabels"], Value::Null)).into();
    }
}
