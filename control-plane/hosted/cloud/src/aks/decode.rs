//! Converts AKS API objects to the shape of the HostedCluster config.
//!
//! Azure compares enum values and ids case-insensitively and may return them in another case. A value that differs from the
//! config only in case keeps the config's spelling.

use serde_json::{Map, Value, json};

use crate::document::{put, value_or, without_creator_tag};

/// Converts a managed cluster to the config's shape. `config` supplies the fields that AKS does not report, and the user's
/// spelling of equivalent values.
pub fn cluster(config: &Value, cluster: &Value) -> Value {
    let mut out = Map::new();
    for field in [
        "imported",
        "resourceLocation",
        "resourceGroup",
        "clusterName",
        "azureCredentialSecret",
        "baseUrl",
        "authBaseUrl",
    ] {
        put(&mut out, field, config[field].clone());
    }
    let properties = &cluster["properties"];
    let texts = [
        ("dnsPrefix", "/dnsPrefix"),
        ("networkPlugin", "/networkProfile/networkPlugin"),
        ("networkPluginMode", "/networkProfile/networkPluginMode"),
        ("outboundType", "/networkProfile/outboundType"),
        ("loadBalancerSku", "/networkProfile/loadBalancerSku"),
        ("dnsServiceIp", "/networkProfile/dnsServiceIP"),
        ("serviceCidr", "/networkProfile/serviceCidr"),
        ("podCidr", "/networkProfile/podCidr"),
        ("linuxAdminUsername", "/linuxProfile/adminUsername"),
        ("sshPublicKey", "/linuxProfile/ssh/publicKeys/0/keyData"),
        ("privateDnsZone", "/apiServerAccessProfile/privateDNSZone"),
    ];
    for (field, at) in texts {
        let actual = value_or(properties.pointer(at).unwrap_or(&Value::Null), json!(""));
        put(&mut out, field, keep_config_case(&config[field], actual));
    }
    let version = version(
        &config["kubernetesVersion"],
        &properties["kubernetesVersion"],
        &properties["currentKubernetesVersion"],
    );
    put(&mut out, "kubernetesVersion", version);
    let policy = value_or(&properties["networkProfile"]["networkPolicy"], json!(""));
    let is_none = policy == "none" && config["networkPolicy"] == "";
    let policy = if is_none { json!("") } else { policy };
    put(
        &mut out,
        "networkPolicy",
        keep_config_case(&config["networkPolicy"], policy),
    );
    for (field, key) in [
        ("upgradeChannel", "upgradeChannel"),
        ("nodeOSUpgradeChannel", "nodeOSUpgradeChannel"),
    ] {
        let none = if field == "upgradeChannel" {
            "none"
        } else {
            "None"
        };
        let actual = value_or(&properties["autoUpgradeProfile"][key], json!(none));
        put(&mut out, field, keep_config_case(&config[field], actual));
    }
    put(&mut out, "tags", without_creator_tag(&cluster["tags"]));
    let access = &properties["apiServerAccessProfile"];
    put(
        &mut out,
        "privateCluster",
        flag(&access["enablePrivateCluster"]),
    );
    put(
        &mut out,
        "authorizedIpRanges",
        value_or(&access["authorizedIPRanges"], json!([])),
    );
    let routing = addon(properties, ROUTING_ADDON).map(|(_, addon)| &addon["enabled"]);
    put(
        &mut out,
        "httpApplicationRouting",
        flag(routing.unwrap_or(&Value::Null)),
    );
    monitoring(&mut out, config, properties);
    identity(&mut out, config, &cluster["identity"]);
    let scaler = properties["autoScalerProfile"]
        .as_object()
        .into_iter()
        .flatten();
    let scaler = scaler.filter_map(|(name, value)| Some((name.clone(), to_string_value(value)?)));
    put(
        &mut out,
        "autoScalerProfile",
        scaler.collect::<Map<_, _>>().into(),
    );
    let pools = properties["agentPoolProfiles"]
        .as_array()
        .into_iter()
        .flatten();
    let pools = pools.map(|actual| {
        let desired = config["nodePools"].as_array().into_iter().flatten();
        let mut desired = desired.filter(|desired| desired["name"] == actual["name"]);
        pool(desired.next().unwrap_or(&Value::Null), actual)
    });
    put(&mut out, "nodePools", pools.collect());
    Value::Object(out)
}

/// The AKS names of the add-ons that the config models.
pub(super) const ROUTING_ADDON: &str = "httpApplicationRouting";
pub(super) const MONITORING_ADDON: &str = "omsAgent";
/// The key in the monitoring add-on's config that holds the Log Analytics workspace id.
const WORKSPACE_KEY: &str = "logAnalyticsWorkspaceResourceID";

/// Looks up a key case-insensitively, because Azure does not preserve case (`omsagent`, `azurepolicy`).
pub(super) fn get_ignore_case<'a>(
    object: &'a Value,
    name: &str,
) -> Option<(&'a String, &'a Value)> {
    let mut members = object.as_object()?.iter();
    members.find(|(key, _)| key.eq_ignore_ascii_case(name))
}

pub(super) fn addon<'a>(properties: &'a Value, name: &str) -> Option<(&'a String, &'a Value)> {
    get_ignore_case(&properties["addonProfiles"], name)
}

fn monitoring(out: &mut Map<String, Value>, config: &Value, properties: &Value) {
    let agent = addon(properties, MONITORING_ADDON).map_or(&Value::Null, |(_, addon)| addon);
    let workspace =
        get_ignore_case(&agent["config"], WORKSPACE_KEY).and_then(|(_, id)| id.as_str());
    let part = |after: &str| {
        let mut parts = workspace.unwrap_or_default().split('/');
        parts.find(|part| part.eq_ignore_ascii_case(after));
        json!(parts.next().unwrap_or_default())
    };
    put(out, "monitoring", flag(&agent["enabled"]));
    for (field, after) in [
        ("logAnalyticsWorkspaceGroup", "resourceGroups"),
        ("logAnalyticsWorkspaceName", "workspaces"),
    ] {
        put(out, field, keep_config_case(&config[field], part(after)));
    }
}

fn identity(out: &mut Map<String, Value>, config: &Value, identity: &Value) {
    let kind = identity["type"].as_str().unwrap_or("None");
    put(out, "managedIdentity", json!(kind != "None"));
    let given = identity["userAssignedIdentities"].as_object();
    let given = given.into_iter().flatten().map(|(id, _)| id);
    let desired = config["userAssignedIdentity"].as_str().unwrap_or_default();
    let id = given
        .clone()
        .find(|id| id.eq_ignore_ascii_case(desired))
        .or_else(|| given.min());
    let id = json!(id.map_or_default(String::as_str));
    put(
        out,
        "userAssignedIdentity",
        keep_config_case(&config["userAssignedIdentity"], id),
    );
}

/// Returns the version with the same precision as the config's. AKS reports both the requested version, which may omit the
/// patch number, and the version that is running.
fn version(desired: &Value, requested: &Value, running: &Value) -> Value {
    let parts = |version: &Value| version.as_str().unwrap_or_default().matches('.').count();
    let is_exact = || {
        let rest = running.as_str()?.strip_prefix(requested.as_str()?)?;
        Some(rest.starts_with('.'))
    };
    if parts(desired) > parts(requested) && is_exact() == Some(true) {
        running.clone()
    } else {
        requested.clone()
    }
}

/// Converts an agent pool to the config's shape. `pool` is its profile in the cluster object, or its own `properties`.
pub(crate) fn pool(desired: &Value, pool: &Value) -> Value {
    let mut out = Map::new();
    let settings = &pool["upgradeSettings"];
    let version = version(
        &desired["orchestratorVersion"],
        &pool["orchestratorVersion"],
        &pool["currentOrchestratorVersion"],
    );
    let copied = [
        ("name", &pool["name"]),
        ("count", &pool["count"]),
        ("maxPods", &pool["maxPods"]),
        ("vmSize", &pool["vmSize"]),
        ("osDiskSizeGB", &pool["osDiskSizeGB"]),
        ("osDiskType", &pool["osDiskType"]),
        ("mode", &pool["mode"]),
        ("osType", &pool["osType"]),
        ("orchestratorVersion", &version),
        ("drainTimeoutInMinutes", &settings["drainTimeoutInMinutes"]),
        (
            "nodeSoakDurationInMinutes",
            &settings["nodeSoakDurationInMinutes"],
        ),
    ];
    for (field, value) in copied {
        put(
            &mut out,
            field,
            keep_config_case(&desired[field], value.clone()),
        );
    }
    put(
        &mut out,
        "maxSurge",
        value_or(&settings["maxSurge"], json!("")),
    );
    let subnet = value_or(&pool["vnetSubnetID"], json!(""));
    put(
        &mut out,
        "vnetSubnetID",
        keep_config_case(&desired["vnetSubnetID"], subnet),
    );
    for field in ["availabilityZones", "nodeTaints"] {
        put(&mut out, field, value_or(&pool[field], json!([])));
    }
    for field in ["nodeLabels", "tags"] {
        put(&mut out, field, value_or(&pool[field], json!({})));
    }
    let scales = pool["enableAutoScaling"] == true;
    put(&mut out, "enableAutoScaling", json!(scales));
    for field in ["minCount", "maxCount"] {
        // AKS does not store the bounds while autoscaling is off, so report the config's values.
        let idle = !scales && desired["enableAutoScaling"] != true;
        let value = if idle { &desired[field] } else { &pool[field] };
        put(&mut out, field, value.clone());
    }
    Value::Object(out)
}

/// Returns the config's spelling of a value if AKS reports the same value in another case.
fn keep_config_case(desired: &Value, actual: Value) -> Value {
    match (desired.as_str(), actual.as_str()) {
        (Some(desired), Some(text)) if desired.eq_ignore_ascii_case(text) => desired.into(),
        _ => actual,
    }
}

/// Converts a cluster autoscaler setting to a string, which is how the config holds it.
pub(super) fn to_string_value(value: &Value) -> Option<Value> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone().into()),
        other => Some(other.to_string().into()),
    }
}

fn flag(value: &Value) -> Value {
    json!(value == true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_values_keep_the_config_spelling() {
        let id = "/subscriptions/s/resourcegroups/G/providers/Microsoft.OperationalInsights/workspaces/W";
        let raw = json!({
            "identity": {"type": "UserAssigned", "userAssignedIdentities": {"/a": {}, "/B": {}}},
            "properties": {
                "networkProfile": {"loadBalancerSku": "Standard", "networkPolicy": "none"},
                "addonProfiles": {"omsagent": {"enabled": true, "config": {"LogAnalyticsWorkspaceResourceID": id}},
                    "HTTPApplicationRouting": {"enabled": true}},
                "autoScalerProfile": {"scan-interval": "10s", "ignore-daemonsets-utilization": false, "expander": null},
            },
        });
        let table = [
            (
                json!({"loadBalancerSku": "standard"}),
                "loadBalancerSku",
                json!("standard"),
            ),
            (
                json!({"loadBalancerSku": "basic"}),
                "loadBalancerSku",
                json!("Standard"),
            ),
            (json!({"networkPolicy": ""}), "networkPolicy", json!("")),
            (json!({}), "networkPolicy", json!("none")),
            (
                json!({"userAssignedIdentity": "/b"}),
                "userAssignedIdentity",
                json!("/b"),
            ),
            (json!({}), "userAssignedIdentity", json!("/B")),
            (json!({}), "managedIdentity", json!(true)),
            (json!({}), "monitoring", json!(true)),
            (
                json!({"logAnalyticsWorkspaceGroup": "g"}),
                "logAnalyticsWorkspaceGroup",
                json!("g"),
            ),
            (json!({}), "logAnalyticsWorkspaceName", json!("W")),
            (json!({}), "httpApplicationRouting", json!(true)),
            (json!({}), "upgradeChannel", json!("none")),
            (
                json!({}),
                "autoScalerProfile",
                json!({"scan-interval": "10s", "ignore-daemonsets-utilization": "false"}),
            ),
        ];
        for (config, field, want) in table {
            assert_eq!(cluster(&config, &raw)[field], want, "{config} {field}");
        }
        // Rancher issue 34244: an add-on that AKS does not report is disabled, not unknown.
        let bare = cluster(&json!({}), &json!({}));
        for field in ["httpApplicationRouting", "monitoring"] {
            assert_eq!(bare[field], false, "{field}");
        }
    }

    /// A user must be able to request a higher patch version than the one that AKS chose.
    #[test]
    fn versions_have_the_precision_of_the_config() {
        let actual = |desired: &str, requested: &str, running: Value| {
            version(&json!(desired), &json!(requested), &running)
        };
        let running = json!("1.35.7");
        assert_eq!(actual("1.35.9", "1.35", running.clone()), "1.35.7");
        assert_eq!(actual("1.35", "1.35", running.clone()), "1.35");
        assert_eq!(actual("", "1.35", running.clone()), "1.35");
        assert_eq!(
            actual("1.35.9", "1.35.9", running.clone()),
            "1.35.9",
            "upgrade in progress"
        );
        assert_eq!(
            actual("1.36.1", "1.36", running),
            "1.36",
            "upgrade in progress"
        );
        assert_eq!(actual("1.35.9", "1.35", json!(null)), "1.35");
    }

    #[test]
    fn bounds_come_from_the_config_while_autoscaling_is_off() {
        let fixed = json!({"name": "p", "enableAutoScaling": false});
        let scaling = json!({"name": "p", "enableAutoScaling": true, "minCount": 1, "maxCount": 3});
        let table = [
            (json!({}), &fixed, json!(null)),
            (
                json!({"enableAutoScaling": false, "maxCount": 9}),
                &fixed,
                json!(9),
            ),
            (
                json!({"enableAutoScaling": true, "maxCount": 9}),
                &fixed,
                json!(null),
            ),
            (
                json!({"enableAutoScaling": false, "maxCount": 9}),
                &scaling,
                json!(3),
            ),
        ];
        for (desired, raw, want) in table {
            assert_eq!(pool(&desired, raw)["maxCount"], want, "{desired} {raw}");
        }
    }
}
