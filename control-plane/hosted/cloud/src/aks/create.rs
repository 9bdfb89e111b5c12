//! Request bodies that create AKS clusters and agent pools. AKS chooses a default for each field that the config omits.

use evenkeel_hosted::provider::CloudError;
use serde_json::{Map, Value, json};

use super::{decode::ROUTING_ADDON, request::autoscaler_profile};
use crate::{document::without_nulls, invalid_config};

/// The maximum length of an Azure resource name.
const MAX_NAME_LEN: usize = 90;
/// The maximum length of an agent pool name.
const MAX_POOL_NAME_LEN: usize = 12;

/// Returns whether `name` is a valid Azure resource name, and so is safe to use in a URL path.
pub(super) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.()".contains(c);
    !name.is_empty()
        && name.len() <= MAX_NAME_LEN
        && !name.ends_with('.')
        && name.chars().all(is_allowed)
}

/// Validates an agent pool name against the AKS naming rules.
pub(super) fn validate_pool_name(name: &str) -> Result<(), CloudError> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let begins = name.starts_with(|c: char| c.is_ascii_lowercase());
    if begins && name.len() <= MAX_POOL_NAME_LEN && name.chars().all(is_allowed) {
        return Ok(());
    }
    let field = format!("nodePools[{name}]");
    let why = format!(
        "the pool name must be 1 to {MAX_POOL_NAME_LEN} lowercase letters or digits and start with a letter"
    );
    Err(invalid_config(&field, &why))
}

/// Builds the body for a new cluster, without the service principal's secret. `subscription` has the form `/subscriptions/s`.
pub(super) fn cluster(subscription: &str, config: &Value) -> Result<Value, CloudError> {
    let mut properties = Map::new();
    let mut set = |name: &str, value: Value| {
        if !value.is_null() && value != json!({}) {
            properties.insert(name.to_owned(), value);
        }
    };
    set("kubernetesVersion", non_empty(config, "kubernetesVersion"));
    let prefix = match non_empty(config, "dnsPrefix") {
        Value::Null => config["clusterName"].clone(),
        prefix => prefix,
    };
    set("dnsPrefix", prefix);
    set("nodeResourceGroup", non_empty(config, "nodeResourceGroup"));
    // `dockerBridgeCidr` is not sent, because the AKS API has dropped that field.
    let network = json!({
        "networkPlugin": non_empty(config, "networkPlugin"),
        "networkPluginMode": non_empty(config, "networkPluginMode"),
        "networkPolicy": non_empty(config, "networkPolicy"),
        "networkDataplane": (config["networkPolicy"] == "cilium").then_some("cilium"),
        "outboundType": non_empty(config, "outboundType"),
        "loadBalancerSku": non_empty(config, "loadBalancerSku"),
        "dnsServiceIP": non_empty(config, "dnsServiceIp"),
        "serviceCidr": non_empty(config, "serviceCidr"),
        "podCidr": non_empty(config, "podCidr"),
    });
    set("networkProfile", without_nulls(network));
    set("linuxProfile", linux_profile(config)?);
    let access = json!({
        "enablePrivateCluster": config["privateCluster"],
        "privateDNSZone": non_empty(config, "privateDnsZone"),
        "authorizedIPRanges": non_empty(config, "authorizedIpRanges"),
    });
    set("apiServerAccessProfile", without_nulls(access));
    let mut addons = Map::new();
    if !config["httpApplicationRouting"].is_null() {
        let on = json!({"enabled": config["httpApplicationRouting"]});
        addons.insert(ROUTING_ADDON.into(), on);
    }
    set("addonProfiles", addons.into());
    let upgrades = json!({
        "upgradeChannel": non_empty(config, "upgradeChannel"),
        "nodeOSUpgradeChannel": non_empty(config, "nodeOSUpgradeChannel"),
    });
    set("autoUpgradeProfile", without_nulls(upgrades));
    set(
        "autoScalerProfile",
        autoscaler_profile(&config["autoScalerProfile"])?,
    );
    set("agentPoolProfiles", pools(subscription, config)?);
    let mut body = json!({
        "location": config["resourceLocation"],
        "properties": properties,
    });
    if !config["tags"].is_null() {
        body["tags"] = config["tags"].clone();
    }
    if config["managedIdentity"] != false {
        body["identity"] = match non_empty(config, "userAssignedIdentity").as_str() {
            Some(id) => json!({"type": "UserAssigned", "userAssignedIdentities": {id: {}}}),
            None => json!({"type": "SystemAssigned"}),
        };
    }
    Ok(body)
}

fn linux_profile(config: &Value) -> Result<Value, CloudError> {
    let key = non_empty(config, "sshPublicKey");
    let user = non_empty(config, "linuxAdminUsername");
    match (user.is_null(), key.is_null()) {
        (true, true) => Ok(Value::Null),
        (false, true) => Err(invalid_config(
            "sshPublicKey",
            "is required when linuxAdminUsername is set",
        )),
        // The default user name is the same as Rancher's.
        (no_user, false) => {
            let user = if no_user { json!("azureuser") } else { user };
            Ok(json!({"adminUsername": user, "ssh": {"publicKeys": [{"keyData": key}]}}))
        }
    }
}

fn pools(subscription: &str, config: &Value) -> Result<Value, CloudError> {
    let given = config["nodePools"].as_array().map_or_default(Vec::as_slice);
    let subnet = subnet(subscription, config)?;
    let pools = given.iter().map(|config| {
        let name = config["name"].as_str().unwrap_or_default();
        let mut pool = pool(name, config)?;
        pool["name"] = name.into();
        if pool["vnetSubnetID"].is_null() {
            pool["vnetSubnetID"] = subnet.clone();
        }
        Ok(without_nulls(pool))
    });
    let mut pools = pools.collect::<Result<Vec<_>, CloudError>>()?;
    match &mut pools[..] {
        [] => {
            return Err(invalid_config(
                "nodePools",
                "a new cluster needs at least one node pool",
            ));
        }
        [only] if only["mode"].is_null() => only["mode"] = "System".into(),
        pools if pools.iter().all(|pool| pool["mode"] != "System") => {
            return Err(invalid_config(
                "nodePools",
                "at least one node pool needs mode System",
            ));
        }
        _ => {}
    }
    Ok(pools.into())
}

/// Returns the resource id of the subnet that the config names, or null if it names none.
fn subnet(subscription: &str, config: &Value) -> Result<Value, CloudError> {
    let part = |field: &str| non_empty(config, field).as_str().map(str::to_owned);
    let (network, subnet) = (part("virtualNetwork"), part("subnet"));
    let (Some(network), Some(subnet)) = (&network, &subnet) else {
        return match (network, subnet) {
            (None, None) => Ok(Value::Null),
            (None, _) => Err(invalid_config(
                "virtualNetwork",
                "is required when subnet is set",
            )),
            (_, _) => Err(invalid_config(
                "subnet",
                "is required when virtualNetwork is set",
            )),
        };
    };
    let group = part("virtualNetworkResourceGroup").or_else(|| part("resourceGroup"));
    let group = group.unwrap_or_default();
    for (field, name) in [
        ("virtualNetworkResourceGroup", &group),
        ("virtualNetwork", network),
        ("subnet", subnet),
    ] {
        if !is_valid_name(name) {
            return Err(invalid_config(field, "is not a valid Azure resource name"));
        }
    }
    Ok(json!(format!(
        "{subscription}/resourceGroups/{group}/providers/Microsoft.Network/virtualNetworks/{network}/subnets/{subnet}"
    )))
}

/// Builds the properties of an agent pool from its config. Fields of the result may be null.
pub(super) fn pool(name: &str, config: &Value) -> Result<Value, CloudError> {
    validate_pool_name(name)?;
    let scales = config["enableAutoScaling"] == true;
    let upgrades = json!({
        "maxSurge": non_empty(config, "maxSurge"),
        "drainTimeoutInMinutes": config["drainTimeoutInMinutes"],
        "nodeSoakDurationInMinutes": config["nodeSoakDurationInMinutes"],
    });
    let mut pool = json!({"type": "VirtualMachineScaleSets"});
    for field in [
        "count",
        "maxPods",
        "vmSize",
        "osDiskSizeGB",
        "osDiskType",
        "mode",
        "osType",
        "orchestratorVersion",
        "availabilityZones",
        "enableAutoScaling",
        "vnetSubnetID",
        "nodeLabels",
        "nodeTaints",
        "tags",
    ] {
        pool[field] = non_empty(config, field);
    }
    for field in ["minCount", "maxCount"] {
        if scales {
            pool[field] = config[field].clone();
        }
    }
    for field in ["maxPods", "osDiskSizeGB"] {
        if pool[field] == 0 {
            pool[field] = Value::Null;
        }
    }
    clamp_count(&mut pool);
    match without_nulls(upgrades) {
        upgrades if upgrades == json!({}) => {}
        upgrades => pool["upgradeSettings"] = upgrades,
    }
    Ok(pool)
}

/// Gives a pool a count within its autoscaling bounds, because AKS may reject a pool without one.
pub(super) fn clamp_count(pool: &mut Value) {
    let [count, min, max] = ["count", "minCount", "maxCount"].map(|field| pool[field].as_i64());
    if pool["type"] != "VirtualMachines" {
        pool["count"] = count
            .or(min)
            .unwrap_or(1)
            .max(min.unwrap_or(0))
            .min(max.unwrap_or(i64::MAX))
            .into();
    }
}

/// Returns the value of a field, or null if it is an empty string, list or map.
fn non_empty(config: &Value, field: &str) -> Value {
    let value = &config[field];
    let has_value = match value {
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
        _ => true,
    };
    if has_value {
        value.clone()
    } else {
        Value::Null
    }
}
