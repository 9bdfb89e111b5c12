//! Request bodies that create GKE clusters and node pools.

use evenkeel_hosted::provider::CloudError;
use serde_json::{Map, Value, json};

use super::request::service;
use crate::invalid_config;

/// The default scopes of gcloud, below `https://www.googleapis.com/auth/`. The API's own default cannot pull private images.
const DEFAULT_SCOPES: [&str; 6] = [
    "devstorage.read_only",
    "logging.write",
    "monitoring",
    "service.management.readonly",
    "servicecontrol",
    "trace.append",
];

/// Builds a new cluster from its config.
pub(super) fn cluster(name: &str, config: &Value) -> Result<Value, CloudError> {
    let mut cluster = json!({"name": name});
    let copied = [
        ("description", "description"),
        ("labels", "resourceLabels"),
        ("kubernetesVersion", "initialClusterVersion"),
        ("clusterIpv4Cidr", "clusterIpv4Cidr"),
        ("enableKubernetesAlpha", "enableKubernetesAlpha"),
        ("network", "network"),
        ("subnetwork", "subnetwork"),
        ("locations", "locations"),
        ("privateClusterConfig", "privateClusterConfig"),
        ("ipAllocationPolicy", "ipAllocationPolicy"),
    ];
    for (from, to) in copied {
        if let Some(value) = non_empty(config, from) {
            cluster[to] = value.clone();
        }
    }
    for (field, kind) in [
        ("loggingService", "logging"),
        ("monitoringService", "monitoring"),
    ] {
        if !config[field].is_null() {
            cluster[field] = service(&config[field], kind);
        }
    }
    // Autopilot chooses its add-ons. The authorized networks are sent, because the cluster would be open without them.
    let is_autopilot = config["autopilotConfig"]["enabled"] == true;
    if let Some(addons) = config["clusterAddons"]
        .as_object()
        .filter(|_| !is_autopilot)
    {
        let given = addons.iter().filter(|(_, on)| on.is_boolean());
        let addons = given.map(|(name, on)| (name.clone(), json!({"disabled": *on == false})));
        cluster["addonsConfig"] = addons.collect::<Map<_, _>>().into();
    }
    if config["networkPolicyEnabled"] == true {
        cluster["networkPolicy"] = json!({"enabled": true, "provider": "CALICO"});
    }
    if let Some(networks) = non_empty(config, "masterAuthorizedNetworks") {
        cluster["masterAuthorizedNetworksConfig"] = networks.clone();
    }
    if let Some(start) = non_empty(config, "maintenanceWindow") {
        cluster["maintenancePolicy"] =
            json!({"window": {"dailyMaintenanceWindow": {"startTime": start}}});
    }
    if let Some(channel) = non_empty(config, "releaseChannel") {
        cluster["releaseChannel"] = json!({"channel": channel});
    }
    if let Some(key) = non_empty(config, "databaseEncryptionKey") {
        cluster["databaseEncryption"] = json!({"state": "ENCRYPTED", "keyName": key});
    }
    let disk_key = boot_disk_key(config)?;
    let pools = config["nodePools"].as_array().map_or_default(Vec::as_slice);
    if is_autopilot {
        if !pools.is_empty() {
            return Err(invalid_config(
                "nodePools",
                "must be empty for an Autopilot cluster, where GKE manages the node pools",
            ));
        }
        cluster["autopilot"] = json!({"enabled": true});
        if let Some(key) = disk_key {
            cluster["autoscaling"] =
                json!({"autoprovisioningNodePoolDefaults": {"bootDiskKmsKey": key}});
        }
    } else {
        if pools.is_empty() {
            return Err(invalid_config(
                "nodePools",
                "a new cluster needs at least one node pool",
            ));
        }
        let pools = pools.iter().map(|config| {
            pool(
                config["name"].as_str().unwrap_or_default(),
                config,
                disk_key.as_deref(),
            )
        });
        cluster["nodePools"] = pools.collect();
    }
    Ok(cluster)
}

/// Returns the full name of the key that a cluster's config has for the boot disks of its pools.
pub(super) fn boot_disk_key(config: &Value) -> Result<Option<String>, CloudError> {
    let part = |field: &str| {
        non_empty(&config["customerManagedEncryptionKey"], field).and_then(Value::as_str)
    };
    match (part("ringName"), part("keyName")) {
        (None, None) => Ok(None),
        (Some(ring), Some(name)) => {
            let (project, region) = (
                config["projectID"].as_str().unwrap_or_default(),
                region(config),
            );
            Ok(Some(format!(
                "projects/{project}/locations/{region}/keyRings/{ring}/cryptoKeys/{name}"
            )))
        }
        _ => Err(invalid_config(
            "customerManagedEncryptionKey",
            "needs keyName and ringName",
        )),
    }
}

/// Gives a new pool a key for its boot disks, unless it has its own.
pub(super) fn set_boot_disk_key(pool: &mut Value, key: Option<&str>) {
    if let Some(key) = key.filter(|_| pool["config"]["bootDiskKmsKey"].is_null()) {
        pool["config"]["bootDiskKmsKey"] = key.into();
    }
}

/// Returns the config's region. For a zonal cluster this is the zone name without its last part.
fn region(config: &Value) -> &str {
    if let Some(region) = config["region"]
        .as_str()
        .filter(|region| !region.is_empty())
    {
        return region;
    }
    let zone = config["zone"].as_str().unwrap_or_default();
    zone.rsplit_once('-').map_or(zone, |(region, _)| region)
}

/// Builds a node pool from its config. GKE chooses a default for each field that the config omits.
pub(super) fn pool(name: &str, config: &Value, disk_key: Option<&str>) -> Value {
    let mut pool = json!({"name": name});
    for field in [
        "version",
        "initialNodeCount",
        "autoscaling",
        "management",
        "locations",
        "upgradeSettings",
    ] {
        if let Some(value) = non_empty(config, field) {
            pool[field] = value.clone();
        }
    }
    if let Some(pods) = config["maxPodsConstraint"]
        .as_i64()
        .filter(|pods| *pods > 0)
    {
        pool["maxPodsConstraint"] = json!({"maxPodsPerNode": pods.to_string()});
    }
    if let Some(node_config) = config["config"].as_object() {
        let node_config = node_config
            .iter()
            .filter(|(field, _)| non_empty(&config["config"], field).is_some());
        let node_config = node_config.map(|(field, value)| (field.clone(), value.clone()));
        pool["config"] = node_config.collect::<Map<_, _>>().into();
    }
    if pool["config"]["oauthScopes"].is_null() {
        pool["config"]["oauthScopes"] =
            json!(DEFAULT_SCOPES.map(|scope| format!("https://www.googleapis.com/auth/{scope}")));
    }
    set_boot_disk_key(&mut pool, disk_key);
    pool
}

fn non_empty<'a>(config: &'a Value, field: &str) -> Option<&'a Value> {
    config.get(field).filter(|value| match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
        _ => true,
    })
}
