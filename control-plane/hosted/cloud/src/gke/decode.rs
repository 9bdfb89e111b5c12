//! Converts GKE API objects to the shape of the HostedCluster config.
//!
//! GKE omits fields that are false, zero or empty, and encodes 64-bit integers as strings.

use evenkeel_shared::hosted::gke::{OWN_LOGS, OWN_METRICS};
use serde_json::{Map, Value, json};

use crate::document::{put, value_or, without_creator_tag};

/// Converts a cluster to the config's shape. `config` supplies the fields that GKE does not report, and the user's spelling
/// of equivalent values.
pub fn cluster(config: &Value, cluster: &Value) -> Value {
    let mut out = Map::new();
    for field in [
        "googleCredentialSecret",
        "region",
        "zone",
        "projectID",
        "clusterName",
        "imported",
    ] {
        put(&mut out, field, config[field].clone());
    }
    let texts = [
        ("kubernetesVersion", "/currentMasterVersion"),
        ("clusterIpv4Cidr", "/clusterIpv4Cidr"),
        ("network", "/network"),
        ("databaseEncryptionKey", "/databaseEncryption/keyName"),
        ("subnetwork", "/subnetwork"),
        (
            "maintenanceWindow",
            "/maintenancePolicy/window/dailyMaintenanceWindow/startTime",
        ),
    ];
    for (field, at) in texts {
        let actual = text(cluster, at);
        put(
            &mut out,
            field,
            keep_config_spelling(&config[field], actual),
        );
    }
    let channel = cluster.pointer("/releaseChannel/channel");
    let channel = channel.cloned().unwrap_or_else(|| "UNSPECIFIED".into());
    put(&mut out, "releaseChannel", channel);
    for (field, own) in [
        ("loggingService", OWN_LOGS),
        ("monitoringService", OWN_METRICS),
    ] {
        let service = text(cluster, &format!("/{field}"));
        let is_own = service == own && config[field] == "";
        put(&mut out, field, if is_own { "".into() } else { service });
    }
    put(
        &mut out,
        "labels",
        without_creator_tag(&cluster["resourceLabels"]),
    );
    put(
        &mut out,
        "enableKubernetesAlpha",
        flag(&cluster["enableKubernetesAlpha"]),
    );
    let on = |addon: &str| json!(cluster["addonsConfig"][addon]["disabled"] != true);
    let addons = json!({
        "httpLoadBalancing": on("httpLoadBalancing"),
        "horizontalPodAutoscaling": on("horizontalPodAutoscaling"),
        "networkPolicyConfig": on("networkPolicyConfig"),
    });
    put(&mut out, "clusterAddons", addons);
    put(
        &mut out,
        "networkPolicyEnabled",
        flag(&cluster["networkPolicy"]["enabled"]),
    );
    let private = &cluster["privateClusterConfig"];
    let private = json!({
        "enablePrivateEndpoint": flag(&private["enablePrivateEndpoint"]),
        "enablePrivateNodes": private["enablePrivateNodes"] == true || cluster["networkConfig"]["defaultEnablePrivateNodes"] == true,
        "masterIpv4CidrBlock": value_or(&private["masterIpv4CidrBlock"], json!("")),
    });
    put(&mut out, "privateClusterConfig", private);
    let mut allocation = Map::new();
    for field in [
        "clusterIpv4CidrBlock",
        "clusterSecondaryRangeName",
        "nodeIpv4CidrBlock",
        "servicesIpv4CidrBlock",
        "servicesSecondaryRangeName",
    ] {
        let actual = text(cluster, &format!("/ipAllocationPolicy/{field}"));
        let requested = &config["ipAllocationPolicy"][field];
        put(
            &mut allocation,
            field,
            keep_config_spelling(requested, actual),
        );
    }
    let aliases = flag(&cluster["ipAllocationPolicy"]["useIpAliases"]);
    put(&mut allocation, "useIpAliases", aliases);
    put(&mut out, "ipAllocationPolicy", allocation.into());
    let networks = networks(
        &config["masterAuthorizedNetworks"],
        authorized_networks(cluster),
    );
    put(&mut out, "masterAuthorizedNetworks", networks);
    put(
        &mut out,
        "locations",
        value_or(&cluster["locations"], json!([])),
    );
    let autopilot = json!({"enabled": flag(&cluster["autopilot"]["enabled"])});
    put(&mut out, "autopilotConfig", autopilot);
    // GKE manages the node pools of an Autopilot cluster, so they never appear in a config.
    let is_autopilot = cluster["autopilot"]["enabled"] == true;
    let pools = cluster["nodePools"].as_array().into_iter().flatten();
    let pools = pools.filter(|_| !is_autopilot).map(|actual| {
        let desired = config["nodePools"].as_array().into_iter().flatten();
        let mut desired = desired.filter(|desired| desired["name"] == actual["name"]);
        pool(desired.next().unwrap_or(&Value::Null), actual)
    });
    put(&mut out, "nodePools", pools.collect());
    Value::Object(out)
}

/// Returns a cluster's authorized networks. GKE has deprecated the first field, and may stop mirroring the second in it.
pub(super) fn authorized_networks(cluster: &Value) -> &Value {
    let current =
        &cluster["controlPlaneEndpointsConfig"]["ipEndpointsConfig"]["authorizedNetworksConfig"];
    match &cluster["masterAuthorizedNetworksConfig"] {
        Value::Null => current,
        deprecated => deprecated,
    }
}

/// Converts the authorized networks. GKE stores no list while they are disabled, so the config's list is kept for re-enabling.
fn networks(desired: &Value, actual: &Value) -> Value {
    let is_on = actual["enabled"] == true;
    let blocks = actual["cidrBlocks"].as_array().into_iter().flatten();
    let blocks = blocks.map(|block| {
        json!({"cidrBlock": block["cidrBlock"], "displayName": value_or(&block["displayName"], json!(""))})
    });
    let blocks = if is_on || desired["cidrBlocks"].is_null() {
        blocks.collect()
    } else {
        desired["cidrBlocks"].clone()
    };
    json!({"enabled": is_on, "cidrBlocks": blocks})
}

/// Converts a node pool to the config's shape.
pub fn pool(desired: &Value, pool: &Value) -> Value {
    let mut out = Map::new();
    put(&mut out, "name", pool["name"].clone());
    put(&mut out, "version", pool["version"].clone());
    put(
        &mut out,
        "initialNodeCount",
        number(&pool["initialNodeCount"]),
    );
    let pods = &pool["maxPodsConstraint"]["maxPodsPerNode"];
    if !pods.is_null() {
        put(&mut out, "maxPodsConstraint", number(pods));
    }
    put(
        &mut out,
        "autoscaling",
        scaling(&desired["autoscaling"], &pool["autoscaling"]),
    );
    let management = json!({
        "autoRepair": flag(&pool["management"]["autoRepair"]),
        "autoUpgrade": flag(&pool["management"]["autoUpgrade"]),
    });
    put(&mut out, "management", management);
    let settings = json!({
        "maxSurge": number(&pool["upgradeSettings"]["maxSurge"]),
        "maxUnavailable": number(&pool["upgradeSettings"]["maxUnavailable"]),
    });
    put(&mut out, "upgradeSettings", settings);
    put(
        &mut out,
        "locations",
        value_or(&pool["locations"], json!([])),
    );
    let config = &pool["config"];
    let taints = config["taints"].as_array().into_iter().flatten();
    let taints = taints.map(|taint| {
        json!({"key": taint["key"], "effect": taint["effect"], "value": value_or(&taint["value"], json!(""))})
    });
    let node_config = json!({
        "bootDiskKmsKey": value_or(&config["bootDiskKmsKey"], json!("")),
        "diskSizeGb": number(&config["diskSizeGb"]),
        "diskType": value_or(&config["diskType"], json!("")),
        "imageType": value_or(&config["imageType"], json!("")),
        "labels": value_or(&config["labels"], json!({})),
        "localSsdCount": number(&config["localSsdCount"]),
        "machineType": value_or(&config["machineType"], json!("")),
        "oauthScopes": value_or(&config["oauthScopes"], json!([])),
        "preemptible": flag(&config["preemptible"]),
        "tags": value_or(&config["tags"], json!([])),
        "taints": taints.collect::<Value>(),
        "serviceAccount": value_or(&config["serviceAccount"], json!("")),
    });
    put(&mut out, "config", node_config);
    Value::Object(out)
}

/// Converts a pool's autoscaling settings. GKE stores no bounds while autoscaling is off.
fn scaling(desired: &Value, actual: &Value) -> Value {
    let scales = actual["enabled"] == true;
    let mut out = Map::new();
    put(&mut out, "enabled", json!(scales));
    if actual["autoprovisioned"] == true {
        put(&mut out, "autoprovisioned", json!(true));
    }
    let totals = ["totalMinNodeCount", "totalMaxNodeCount"];
    let has_totals = totals
        .iter()
        .any(|field| number(&actual[field]) != 0 || !desired[field].is_null());
    for field in ["minNodeCount", "maxNodeCount"]
        .into_iter()
        .chain(totals.into_iter().filter(|_| has_totals))
    {
        let bound = match (scales, desired["enabled"] == true) {
            (true, _) => number(&actual[field]),
            (false, false) => desired[field].clone(),
            (false, true) => Value::Null,
        };
        put(&mut out, field, bound);
    }
    Value::Object(out)
}

/// Returns the config's spelling of a value if GKE reports an equivalent one: a CIDR block that was requested by size alone
/// (`/14`), or a network that was requested by its full path.
fn keep_config_spelling(requested: &Value, actual: Value) -> Value {
    let is_equivalent = match (requested.as_str(), actual.as_str()) {
        (Some(size), Some(block)) if size.starts_with('/') => block.ends_with(size),
        (Some(path), Some(name)) if !name.is_empty() => path
            .strip_suffix(name)
            .is_some_and(|above| above.ends_with('/')),
        _ => false,
    };
    if is_equivalent {
        requested.clone()
    } else {
        actual
    }
}

/// Parses a 64-bit integer that may be encoded as a string. A missing value is 0.
fn number(value: &Value) -> Value {
    let text = value.as_str().and_then(|text| text.parse::<i64>().ok());
    json!(text.or(value.as_i64()).unwrap_or_default())
}

fn flag(value: &Value) -> Value {
    json!(value == true)
}

fn text(document: &Value, at: &str) -> Value {
    let value = document.pointer(at).cloned();
    value.unwrap_or_else(|| "".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Config Connector issue 11911: an empty object from GKE means zero values, not a setting that a user chose.
    #[test]
    fn omitted_fields_decode_as_zero() {
        let raw = json!({"name": "p", "maxPodsConstraint": {"maxPodsPerNode": "32"}, "management": {},
            "autoscaling": {"enabled": true, "maxNodeCount": 5}, "config": {"taints": [{"key": "k", "effect": "NO_EXECUTE"}]}});
        let actual = pool(&Value::Null, &raw);
        assert_eq!(actual["maxPodsConstraint"], 32);
        assert_eq!(
            actual["autoscaling"],
            json!({"enabled": true, "minNodeCount": 0, "maxNodeCount": 5})
        );
        assert_eq!(
            actual["management"],
            json!({"autoRepair": false, "autoUpgrade": false})
        );
        assert_eq!(
            actual["config"]["taints"],
            json!([{"key": "k", "effect": "NO_EXECUTE", "value": ""}])
        );
        let bounds =
            |enabled: bool| json!({"enabled": enabled, "minNodeCount": 1, "maxNodeCount": 3});
        let table = [
            (json!(null), json!({"enabled": false})),
            (bounds(false), bounds(false)),
            (bounds(true), json!({"enabled": false})),
        ];
        for (desired, want) in table {
            assert_eq!(scaling(&desired, &json!({})), want, "{desired}");
        }
    }

    /// An equivalent value of a create-only field must not be reported as a conflict, which the user could never resolve.
    #[test]
    fn equivalent_values_keep_the_config_spelling() {
        let raw = json!({"network": "n", "subnetwork": "s", "ipAllocationPolicy": {"clusterIpv4CidrBlock": "10.4.0.0/14"}});
        let actual = |requested: &str| {
            let config = json!({"network": requested, "ipAllocationPolicy": {"clusterIpv4CidrBlock": requested}});
            let actual = cluster(&config, &raw);
            let block = actual["ipAllocationPolicy"]["clusterIpv4CidrBlock"].clone();
            (actual["network"].clone(), block)
        };
        let shared = "projects/host/global/networks/n";
        let table = [
            ("", ("n", "10.4.0.0/14")),
            ("/14", ("n", "/14")),
            ("/4", ("n", "10.4.0.0/14")),
            (shared, (shared, "10.4.0.0/14")),
            ("projects/host/global/networks/in", ("n", "10.4.0.0/14")),
        ];
        for (requested, (network, block)) in table {
            assert_eq!(
                actual(requested),
                (json!(network), json!(block)),
                "{requested}"
            );
        }
    }

    /// The config of an Autopilot cluster may not list pools, so reporting them would make the cluster impossible to adopt.
    #[test]
    fn autopilot_pools_are_hidden() {
        let raw = |on: bool| json!({"autopilot": {"enabled": on}, "nodePools": [{"name": "default-pool"}]});
        let count = |on: bool| {
            let actual = cluster(&json!({}), &raw(on));
            actual["nodePools"].as_array().map(Vec::len)
        };
        assert_eq!((count(true), count(false)), (Some(0), Some(1)));
    }

    #[test]
    fn an_empty_service_name_means_the_default() {
        let raw = json!({"loggingService": OWN_LOGS, "monitoringService": "none"});
        let empty = cluster(
            &json!({"loggingService": "", "monitoringService": ""}),
            &raw,
        );
        assert_eq!(
            (&empty["loggingService"], &empty["monitoringService"]),
            (&json!(""), &json!("none"))
        );
        assert_eq!(cluster(&Value::Null, &raw)["loggingService"], OWN_LOGS);
    }
}
