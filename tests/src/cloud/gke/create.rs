//! Creation of simulated GKE clusters.

use serde_json::{Value, json};

use super::{Answer, Id, fingerprint, invalid, pool};
use crate::cloud::{
    Asked,
    document::{items, or},
    version::{DEFAULT, is_known, patched},
};

/// Expands a version to GKE's full form, such as `1.34.7-gke.1200`.
pub(super) fn full(version: &str) -> String {
    if version.contains("-gke.") {
        version.to_owned()
    } else {
        format!("{}-gke.1200", patched(version))
    }
}

/// Builds a new cluster from the request and the defaults.
pub(super) fn cluster(asked: Asked<'_>, id: &Id, wanted: &Value) -> Result<Value, Answer> {
    let [project, place, name] = id;
    if name.is_empty() {
        return Err(invalid("Cluster.name must be specified."));
    }
    let version = wanted["initialClusterVersion"].as_str().unwrap_or(DEFAULT);
    if !is_known(version) {
        return Err(invalid(&format!(
            "Master version \"{version}\" is unsupported."
        )));
    }
    let version = full(version);
    // A zone name ends in a single letter. Any other location is a region with three zones.
    let is_zone = place.rsplit('-').next().is_some_and(|last| last.len() == 1);
    let zones = if is_zone {
        json!([place])
    } else {
        json!([
            format!("{place}-a"),
            format!("{place}-b"),
            format!("{place}-c")
        ])
    };
    let zones = or(&wanted["locations"], zones);
    let is_autopilot = wanted["autopilot"]["enabled"] == true;
    let own = json!([{"name": "default-pool", "initialNodeCount": wanted["initialNodeCount"]}]);
    let pools = match items(&wanted["nodePools"]) {
        [] if is_autopilot => &[],
        [] if wanted["initialNodeCount"].is_null() => {
            return Err(invalid(
                "Cluster.initial_node_count must be greater than zero.",
            ));
        }
        [] => items(&own),
        pools => pools,
    };
    let pools = pools
        .iter()
        .map(|wanted| pool::create(wanted, &version, &zones));
    let pools = pools.collect::<Result<Vec<_>, _>>()?;
    let link = format!(
        "https://container.googleapis.com/v1/projects/{project}/locations/{place}/clusters/{name}"
    );
    let mut cluster = json!({
        "name": name,
        "masterAuth": {"clusterCaCertificate": "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCg=="},
        "loggingService": "logging.googleapis.com/kubernetes",
        "monitoringService": "monitoring.googleapis.com/kubernetes",
        "network": "default",
        "clusterIpv4Cidr": "10.124.0.0/14",
        "addonsConfig": {
            "httpLoadBalancing": {},
            "horizontalPodAutoscaling": {},
            "kubernetesDashboard": {"disabled": true},
            "networkPolicyConfig": {"disabled": true},
        },
        "subnetwork": "default",
        "nodePools": pools,
        "locations": zones,
        "legacyAbac": {},
        "ipAllocationPolicy": {"useIpAliases": true, "clusterIpv4CidrBlock": "10.124.0.0/14", "servicesIpv4CidrBlock": "10.0.0.0/20"},
        "masterAuthorizedNetworksConfig": {"gcpPublicCidrsAccessEnabled": true},
        "maintenancePolicy": {"resourceVersion": fingerprint(&Value::Null)},
        "privateClusterConfig": {"publicEndpoint": "203.0.113.10"},
        "databaseEncryption": {"state": "DECRYPTED"},
        "releaseChannel": {"channel": "REGULAR"},
        "selfLink": link,
        "zone": place,
        "location": place,
        "endpoint": "203.0.113.10",
        "initialClusterVersion": version,
        "currentMasterVersion": version,
        "createTime": asked.now.to_string(),
        "autopilot": {},
        "etag": uuid::Uuid::new_v4().to_string(),
    });
    let copied = wanted.as_object().into_iter().flatten();
    for (member, value) in copied.filter(|(member, _)| {
        ![
            "nodePools",
            "initialClusterVersion",
            "initialNodeCount",
            "locations",
        ]
        .contains(&member.as_str())
    }) {
        match value {
            // Add-ons that the request omits keep their defaults.
            Value::Object(members) if member == "addonsConfig" => {
                for (name, addon) in members {
                    cluster[member][name] = addon.clone();
                }
            }
            value => cluster[member] = value.clone(),
        }
    }
    if let Some(policy) = cluster["maintenancePolicy"].as_object_mut() {
        let window = policy.get("window").cloned().unwrap_or_default();
        policy.insert("resourceVersion".into(), fingerprint(&window).into());
    }
    cluster["labelFingerprint"] = fingerprint(&cluster["resourceLabels"]).into();
    Ok(cluster)
}
