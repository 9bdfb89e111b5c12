//! Simulated AKS agent pools.

use serde_json::{Value, json};
use uuid::Uuid;

use super::{CloudResponse, Cluster, HandlerResult, NewOperation, aks_error, arm_error, cluster};
use crate::cloud::{
    RequestContext,
    document::{items, named, named_mut, or},
    name::is_aks_pool_name,
    version::{is_ahead, with_patch_version},
};

/// The pool properties that are not copied from a request, because AKS sets them itself.
const SERVER_SET: [&str; 6] = [
    "name",
    "eTag",
    "provisioningState",
    "powerState",
    "currentOrchestratorVersion",
    "nodeImageVersion",
];
/// The pool properties that are immutable after creation.
const IMMUTABLE: [&str; 9] = [
    "type",
    "vmSize",
    "osDiskSizeGB",
    "osDiskType",
    "kubeletDiskType",
    "maxPods",
    "osType",
    "availabilityZones",
    "vnetSubnetID",
];

/// Builds a new pool from the requested properties and the defaults.
pub(super) fn create(name: &str, desired: &Value, version: &Value) -> Result<Value, CloudResponse> {
    if !is_aks_pool_name(name, desired["osType"] == "Windows") {
        let why = format!(
            "Agent pool name {name} must have at most 12 lowercase letters and digits, or 6 for Windows."
        );
        return Err(aks_error(400, "InvalidParameter", &why));
    }
    let mut pool = json!({
        "name": name,
        "count": 3,
        "vmSize": "Standard_DS2_v2",
        "osDiskSizeGB": 128,
        "osDiskType": "Managed",
        "kubeletDiskType": "OS",
        "maxPods": 250,
        "type": "VirtualMachineScaleSets",
        "enableAutoScaling": false,
        "scaleDownMode": "Delete",
        "powerState": {"code": "Running"},
        "orchestratorVersion": version,
        "enableNodePublicIP": false,
        "mode": "User",
        "osType": "Linux",
        "osSKU": "Ubuntu",
        "nodeImageVersion": "AKSUbuntu-2204gen2containerd-202511.07.0",
        "upgradeSettings": {"maxSurge": "10%"},
        "enableFIPS": false,
    });
    merge(&mut pool, desired);
    if pool["orchestratorVersion"] == "" {
        pool["orchestratorVersion"] = version.clone();
    }
    check(&pool, version)?;
    let patched = with_patch_version(pool["orchestratorVersion"].as_str().unwrap_or_default());
    pool["currentOrchestratorVersion"] = patched.into();
    Ok(pool)
}

/// Returns the updated pool. With `replace`, omitted mutable properties are reset to their defaults.
pub(super) fn changed(
    current: &Value,
    desired: &Value,
    version: &Value,
    replace: bool,
) -> Result<Value, CloudResponse> {
    let name = current["name"].as_str().unwrap_or_default();
    for field in IMMUTABLE {
        if !desired[field].is_null() && !cluster::same(&desired[field], &current[field]) {
            let why = format!("Changing property 'properties.{field}' is not allowed.");
            return Err(aks_error(400, "PropertyChangeNotAllowed", &why));
        }
    }
    let mut pool = if replace {
        let defaults = create(name, &json!({}), version)?;
        let mut pool = defaults.clone();
        for field in SERVER_SET.iter().chain(&IMMUTABLE) {
            pool[*field] = current[*field].clone();
        }
        if desired["enableAutoScaling"] == true {
            pool["count"] = current["count"].clone();
        }
        pool
    } else {
        current.clone()
    };
    merge(&mut pool, desired);
    if let Some(fields) = pool.as_object_mut() {
        fields.retain(|_, field| !field.is_null());
    }
    check(&pool, version)?;
    Ok(pool)
}

/// Copies the requested properties into a pool. A null leaves the property unchanged.
fn merge(pool: &mut Value, desired: &Value) {
    let fields = desired.as_object().into_iter().flatten();
    for (name, value) in
        fields.filter(|(name, value)| !value.is_null() && !SERVER_SET.contains(&name.as_str()))
    {
        pool[name] = value.clone();
    }
}

fn check(pool: &Value, version: &Value) -> Result<(), CloudResponse> {
    let name = &pool["name"];
    let wrong = |why: String| Err(aks_error(400, "InvalidParameter", &why));
    let bounds = [&pool["minCount"], &pool["maxCount"]].map(Value::as_i64);
    match (pool["enableAutoScaling"] == true, bounds) {
        (true, [Some(min), Some(max)]) if min <= max => {}
        (true, _) => {
            return wrong(format!(
                "agentPoolProfile.minCount and maxCount of {name} are required and must be in order when autoscaling is enabled."
            ));
        }
        (false, [None, None]) => {}
        (false, _) => {
            return wrong(format!(
                "agentPoolProfile.minCount and maxCount of {name} cannot be set when autoscaling is disabled."
            ));
        }
    }
    if is_ahead(&pool["orchestratorVersion"], version) {
        let why = format!(
            "Node pool version {} and control plane version {version} are incompatible. Minor version of node pool version is bigger than control plane version.",
            pool["orchestratorVersion"]
        );
        return Err(aks_error(400, "NodePoolMcVersionIncompatible", &why));
    }
    super::versions::check_system(pool)
}

impl Cluster {
    fn pools(&self) -> &Value {
        &self.document["properties"]["agentPoolProfiles"]
    }

    /// Returns a pool as its own resource, whose properties are the pool's profile.
    pub(super) fn show_pool(&self, name: &str) -> HandlerResult {
        let missing = || {
            let why = format!("Could not find the agent pool {name}.");
            arm_error(404, "NotFound", &why)
        };
        let mut properties = named(self.pools(), name).ok_or_else(missing)?.clone();
        if let Some(fields) = properties.as_object_mut() {
            fields.remove("name");
        }
        let id = self.document["id"].as_str().unwrap_or_default();
        Ok(CloudResponse::json(&json!({
            "id": format!("{id}/agentPools/{name}"),
            "name": name,
            "type": "Microsoft.ContainerService/managedClusters/agentPools",
            "properties": properties,
        })))
    }

    pub(super) fn put_pool(
        &mut self,
        request: RequestContext<'_>,
        name: &str,
    ) -> Result<NewOperation, CloudResponse> {
        self.check_idle()?;
        let current = named(self.pools(), name).cloned();
        let etag = current.as_ref().map(|pool| or(&pool["eTag"], ""));
        cluster::check_preconditions(request, etag.as_ref())?;
        let desired = &request.call.json()["properties"];
        let version = self.document["properties"]["kubernetesVersion"].clone();
        let operation = |status, state| NewOperation {
            status,
            pool: Some(name.to_owned()),
            state,
        };
        let Some(current) = current else {
            let pool = create(name, desired, &version)?;
            if let Some(pools) = self.pools_mut().as_array_mut() {
                pools.push(pool);
            }
            return Ok(operation(201, "Creating"));
        };
        let pool = changed(&current, desired, &version, true)?;
        let differs = |field: &str| pool[field] != current[field];
        let state = match () {
            () if differs("orchestratorVersion") => "Upgrading",
            () if differs("count") => "Scaling",
            () => "Updating",
        };
        if current["mode"] == "System" && pool["mode"] != "System" && !self.has_another_system(name)
        {
            return Err(system_pool_required());
        }
        if let Some(entry) = named_mut(self.pools_mut(), name) {
            *entry = pool;
        }
        Ok(operation(200, state))
    }

    pub(super) fn delete_pool(
        &mut self,
        request: RequestContext<'_>,
        name: &str,
    ) -> Result<Option<NewOperation>, CloudResponse> {
        let Some(pool) = named(self.pools(), name).cloned() else {
            return Ok(None);
        };
        self.check_idle()?;
        cluster::check_preconditions(request, Some(&or(&pool["eTag"], "")))?;
        if pool["mode"] == "System" && !self.has_another_system(name) {
            return Err(system_pool_required());
        }
        Ok(Some(NewOperation {
            status: 202,
            pool: Some(name.to_owned()),
            state: "Deleting",
        }))
    }

    pub(super) fn pools_mut(&mut self) -> &mut Value {
        &mut self.document["properties"]["agentPoolProfiles"]
    }

    fn has_another_system(&self, name: &str) -> bool {
        let mut others = items(self.pools())
            .iter()
            .filter(|pool| pool["name"] != name);
        others.any(|pool| pool["mode"] == "System")
    }
}

fn system_pool_required() -> CloudResponse {
    let why = "There has to be at least one system node pool in an AKS cluster.";
    aks_error(400, "SystemPoolRequired", why)
}

/// Sets a new etag on a pool or a cluster.
pub(super) fn renew_etag(document: &mut Value) {
    document["eTag"] = Uuid::new_v4().to_string().into();
}
