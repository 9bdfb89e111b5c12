//! Converts AKS API objects to the shape of the HostedCluster config.
//!
//! Azure compares enum values and ids case-insensitively and may return them in another case. A value that differs from the
//! config only in case keeps the config's spelling.

use serde_json::{Map, Value, json};

use crate::document::{or, put, unmarked};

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
        let shown = or(properties.pointer(at).unwrap_or(&Value::Null), json!(""));
        put(&mut out, field, as_written(&config[field], shown));
    }
    let version = version(
        &config["kubernetesVersion"],
        &properties["kubernetesVersion"],
        &properties["currentKubernetesVersion"],
    );
    put(&mut out, "kubernetesVersion", version);
    let policy = or(&properties["networkProfile"]["networkPolicy"], json!(""));
    let is_none = policy == "none" && config["networkPolicy"] == "";
    let policy = if is_none { json!("") } else { policy };
    put(
        &mut out,
        "networkPolicy",
        as_written(&config["networkPolicy"], policy),
    );
    for (field, member) in [
        ("upgradeChannel", "upgradeChannel"),
        ("nodeOSUpgradeChannel", "nodeOSUpgradeChannel"),
    ] {
        let none = if field == "upgradeChannel" {
            "none"
        } else {
            "None"
        };
        let shown = or(&properties["autoUpgradeProfile"][member], json!(none));
        put(&mut out, field, as_written(&config[field], shown));
    }
    put(&mut out, "tags", unmarked(&cluster["tags"]));
    let access = &properties["apiServerAccessProfile"];
    put(
        &mut out,
        "privateCluster",
        flag(&access["enablePrivateCluster"]),
    );
    put(
        &mut out,
        "authorizedIpRanges",
        or(&access["authorizedIPRanges"], json!([])),
    );
    let routing = addon(properties, ROUTING).map(|(_, addon)| &addon["enabled"]);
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
    let scaler = scaler.filter_map(|(name, value)| Some((name.clone(), as_text(value)?)));
    put(
        &mut out,
        "autoScalerProfile",
        scaler.collect::<Map<_, _>>().into(),
    );
    let pools = properties["agentPoolProfiles"]
        .as_array()
        .into_iter()
        .flatten();
    let pools = pools.map(|shown| {
        let wanted = config["nodePools"].as_array().into_iter().flatten();
        let mut wanted = wanted.filter(|wanted| wanted["name"] == shown["name"]);
        pool(wanted.next().unwrap_or(&Value::Null), shown)
    });
    put(&mut out, "nodePools", pools.collect());
    Value::Object(out)
}

/// The AKS names of the add-ons that the config models.
pub(super) const ROUTING: &str = "httpApplicationRouting";
pub(super) const MONITORING: &str = "omsAgent";
/// The key in the monitoring add-on's config that holds the Log Analytics workspace id.
pub(super) const WORKSPACE: &str = "logAnalyticsWorkspaceResourceID";

/// Looks up a key case-insensitively, because Azure does not preserve case (`omsagent`, `azurepolicy`).
pub(super) fn member<'a>(object: &'a Value, name: &str) -> Option<(&'a String, &'a Value)> {
    let mut members = object.as_object()?.iter();
    members.find(|(key, _)| key.eq_ignore_ascii_case(name))
}

pub(super) fn addon<'a>(properties: &'a Value, name: &str) -> Option<(&'a String, &'a Value)> {
    member(&properties["addonProfiles"], name)
}

fn monitoring(out: &mut Map<String, Value>, config: &Value, properties: &Value) {
    let agent = addon(properties, MONITORING).map_or(&Value::Null, |(_, addon)| addon);
    let workspace = member(&agent["config"], WORKSPACE).and_then(|(_, id)| id.as_str());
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
        put(out, field, as_written(&config[field], part(after)));
    }
}

fn identity(out: &mut Map<String, Value>, config: &Value, identity: &Value) {
    let kind = identity["type"].as_str().unwrap_or("None");
    put(out, "managedIdentity", json!(kind != "None"));
    let given = identity["userAssignedIdentities"].as_object();
    let given = given.into_iter().flatten().map(|(id, _)| id);
    let wanted = config["userAssignedIdentity"].as_str().unwrap_or_default();
    let id = given
        .clone()
        .find(|id| id.eq_ignore_ascii_case(wanted))
        .or_else(|| given.min());
    let id = json!(id.map(String::as_str).unwrap_or_default());
    put(
        out,
        "userAssignedIdentity",
        as_written(&config["userAssignedIdentity"], id),
    );
}

/// Returns the version with the same precision as the config's. AKS reports both the requested version, which may omit the
/// patch number, and the version that is running.
fn version(wanted: &Value, asked: &Value, runs: &Value) -> Value {
    let parts = |version: &Value| version.as_str().unwrap_or_default().matches('.').count();
    let is_exact = || {
        let rest = runs.as_str()?.strip_prefix(asked.as_str()?)?;
        Some(rest.starts_with('.'))
    };
    if parts(wanted) > parts(asked) && is_exact() == Some(true) {
        runs.clone()
    } else {
        asked.clone()
    }
}

/// Converts an agent pool to the config's shape. `pool` is its profile in the cluster object, or its own `properties`.
pub fn pool(wanted: &Value, pool: &Value) -> Value {
    let mut out = Map::new();
    let settings = &pool["upgradeSettings"];
    let version = version(
        &wanted["orchestratorVersion"],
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
        put(&mut out, field, as_written(&wanted[field], value.clone()));
    }
    put(&mut out, "maxSurge", or(&settings["maxSurge"], json!("")));
    let subnet = or(&pool["vnetSubnetID"], json!(""));
    put(
        &mut out,
        "vnetSubnetID",
        as_written(&wanted["vnetSubnetID"], subnet),
    );
    for field in ["availabilityZones", "nodeTaints"] {
        put(&mut out, field, or(&pool[field], json!([])));
    }
    for field in ["nodeLabels", "tags"] {
        put(&mut out, field, or(&pool[field], json!({})));
    }
    let scales = pool["enableAutoScaling"] == true;
    put(&mut out, "enableAutoScaling", json!(scales));
    for field in ["minCount", "maxCount"] {
        // AKS does not store the bounds while autoscaling is off, so report the config's values.
        let idle = !scales && wanted["enableAutoScaling"] != true;
        let value = if idle { &wanted[field] } else { &pool[field] };
        put(&mut out, field, value.clone());
    }
    Value::Object(out)
}

/// Returns the config's spelling of a value if AKS reports the same value in another case.
fn as_written(wanted: &Value, shown: Value) -> Value {
    match (wanted.as_str(), shown.as_str()) {
        (Some(wanted), Some(text)) if wanted.eq_ignore_ascii_case(text) => wanted.into(),
        _ => shown,
    }
}

/// Converts a cluster autoscaler setting to a string, which is how the config holds it.
pub(super) fn as_text(value: &Value) -> Option<Value> {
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
    fn what_means_the_same_stays_as_written() {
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
    fn versions_are_as_exact_as_the_configs() {
        let shown =
            |wanted: &str, asked: &str, runs: Value| version(&json!(wanted), &json!(asked), &runs);
        let runs = json!("1.35.7");
        assert_eq!(shown("1.35.9", "1.35", runs.clone()), "1.35.7");
        assert_eq!(shown("1.35", "1.35", runs.clone()), "1.35");
        assert_eq!(shown("", "1.35", runs.clone()), "1.35");
        assert_eq!(
            shown("1.35.9", "1.35.9", runs.clone()),
            "1.35.9",
            "upgrade in progress"
        );
        assert_eq!(shown("1.36.1", "1.36", runs), "1.36", "upgrade in progress");
        assert_eq!(shown("1.35.9", "1.35", json!(null)), "1.35");
    }

    #[test]
    fn a_pool_that_does_not_scale_has_no_bounds() {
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
        for (wanted, raw, want) in table {
            assert_eq!(pool(&wanted, raw)["maxCount"], want, "{wanted} {raw}");
        }
    }
}
