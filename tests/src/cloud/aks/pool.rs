//! Simulated AKS agent pools.

use serde_json::{Value, json};
use uuid::Uuid;

use super::{Answer, Begun, Cluster, Outcome, cluster, refused, unfit};
use crate::cloud::{
    Asked,
    document::{items, named, named_mut, or},
    version::{is_ahead, patched},
};

/// The pool properties that are not copied from a request, because AKS sets them itself.
const TOLD: [&str; 6] = [
    "name",
    "eTag",
    "provisioningState",
    "powerState",
    "currentOrchestratorVersion",
    "nodeImageVersion",
];
/// The pool properties that are immutable after creation.
const FIXED: [&str; 9] = [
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
pub(super) fn create(name: &str, wanted: &Value, version: &Value) -> Result<Value, Answer> {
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
    lay(&mut pool, wanted);
    if pool["orchestratorVersion"] == "" {
        pool["orchestratorVersion"] = version.clone();
    }
    check(&pool, version)?;
    let patched = patched(pool["orchestratorVersion"].as_str().unwrap_or_default());
    pool["currentOrchestratorVersion"] = patched.into();
    Ok(pool)
}

/// Returns the updated pool. With `replace`, omitted mutable properties are reset to their defaults.
pub(super) fn changed(
    standing: &Value,
    wanted: &Value,
    version: &Value,
    whole: bool,
) -> Result<Value, Answer> {
    let name = standing["name"].as_str().unwrap_or_default();
    for member in FIXED {
        if !wanted[member].is_null() && !cluster::same(&wanted[member], &standing[member]) {
            let why = format!("Changing property 'properties.{member}' is not allowed.");
            return Err(unfit(400, "PropertyChangeNotAllowed", &why));
        }
    }
    let mut pool = if whole {
        let defaults = create(name, &json!({}), version)?;
        let mut pool = defaults.clone();
        for member in TOLD.iter().chain(&FIXED) {
            pool[*member] = standing[*member].clone();
        }
        if wanted["enableAutoScaling"] == true {
            pool["count"] = standing["count"].clone();
        }
        pool
    } else {
        standing.clone()
    };
    lay(&mut pool, wanted);
    if let Some(members) = pool.as_object_mut() {
        members.retain(|_, member| !member.is_null());
    }
    check(&pool, version)?;
    Ok(pool)
}

/// Copies the requested properties into a pool. A null leaves the property unchanged.
fn lay(pool: &mut Value, wanted: &Value) {
    let members = wanted.as_object().into_iter().flatten();
    for (name, value) in
        members.filter(|(name, value)| !value.is_null() && !TOLD.contains(&name.as_str()))
    {
        pool[name] = value.clone();
    }
}

fn check(pool: &Value, version: &Value) -> Result<(), Answer> {
    let name = &pool["name"];
    let wrong = |why: String| Err(unfit(400, "InvalidParameter", &why));
    let bounds = [&pool["minCount"], &pool["maxCount"]].map(Value::as_i64);
    match (pool["enableAutoScaling"] == true, bounds) {
        (true, [Some(least), Some(most)]) if least <= most => {}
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
        return Err(unfit(400, "NodePoolMcVersionIncompatible", &why));
    }
    Ok(())
}

impl Cluster {
    fn pools(&self) -> &Value {
        &self.document["properties"]["agentPoolProfiles"]
    }

    /// Returns a pool as its own resource, whose properties are the pool's profile.
    pub(super) fn show_pool(&self, name: &str) -> Outcome {
        let missing = || {
            let why = format!("Could not find the agent pool {name}.");
            refused(404, "NotFound", &why)
        };
        let mut properties = named(self.pools(), name).ok_or_else(missing)?.clone();
        if let Some(members) = properties.as_object_mut() {
            members.remove("name");
        }
        let id = self.document["id"].as_str().unwrap_or_default();
        Ok(Answer::json(&json!({
            "id": format!("{id}/agentPools/{name}"),
            "name": name,
            "type": "Microsoft.ContainerService/managedClusters/agentPools",
            "properties": properties,
        })))
    }

    pub(super) fn put_pool(&mut self, asked: Asked<'_>, name: &str) -> Result<Begun, Answer> {
        self.free()?;
        let standing = named(self.pools(), name).cloned();
        let etag = standing.as_ref().map(|pool| or(&pool["eTag"], ""));
        cluster::conditions(asked, etag.as_ref())?;
        let wanted = &asked.call.json()["properties"];
        let version = self.document["properties"]["kubernetesVersion"].clone();
        let begun = |status, state| Begun {
            status,
            pool: Some(name.to_owned()),
            state,
        };
        let Some(standing) = standing else {
            let pool = create(name, wanted, &version)?;
            if let Some(pools) = self.pools_mut().as_array_mut() {
                pools.push(pool);
            }
            return Ok(begun(201, "Creating"));
        };
        let pool = changed(&standing, wanted, &version, true)?;
        let differs = |member: &str| pool[member] != standing[member];
        let state = match () {
            () if differs("orchestratorVersion") => "Upgrading",
            () if differs("count") => "Scaling",
            () => "Updating",
        };
        if standing["mode"] == "System"
            && pool["mode"] != "System"
            && !self.has_another_system(name)
        {
            return Err(last_one());
        }
        if let Some(place) = named_mut(self.pools_mut(), name) {
            *place = pool;
        }
        Ok(begun(200, state))
    }

    pub(super) fn delete_pool(
        &mut self,
        asked: Asked<'_>,
        name: &str,
    ) -> Result<Option<Begun>, Answer> {
        let Some(pool) = named(self.pools(), name).cloned() else {
            return Ok(None);
        };
        self.free()?;
        cluster::conditions(asked, Some(&or(&pool["eTag"], "")))?;
        if pool["mode"] == "System" && !self.has_another_system(name) {
            return Err(last_one());
        }
        Ok(Some(Begun {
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

fn last_one() -> Answer {
    let why = "There has to be at least one system node pool in an AKS cluster.";
    unfit(400, "SystemPoolRequired", why)
}

/// Sets a new etag on a pool or on a cluster's properties.
pub(super) fn stamp(document: &mut Value) {
    document["eTag"] = Uuid::new_v4().to_string().into();
}
