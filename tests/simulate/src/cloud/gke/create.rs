//! Creation of simulated GKE clusters.

use serde_json::{Value, json};

use super::{CloudResponse, Id, fingerprint, invalid, pool};
use crate::cloud::{
    RequestContext,
    document::{items, or},
    name::is_gke_name,
    version::{DEFAULT, is_known, with_patch_version},
};

/// Expands a version to GKE's full form, such as `1.34.7-gke.1200`.
pub(super) fn full_version(version: &str) -> String {
    if version.contains("-gke.") {
        version.to_owned()
    } else {
        format!("{}-gke.1200", with_patch_version(version))
    }
}

/// Builds a new cluster from the request and the defaults.
pub(super) fn cluster(
    request: RequestContext<'_>,
    id: &Id,
    desired: &Value,
) -> Result<Value, CloudResponse> {
    let [project, location, name] = id;
    if !is_gke_name(name) {
        return Err(invalid(
            "Cluster.name must match [a-z](?:[-a-z0-9]{0,38}[a-z0-9])?.",
        ));
    }
    let version = desired["initialClusterVersion"].as_str().unwrap_or(DEFAULT);
    if !is_known(version) {
        return Err(invalid(&format!(
            "Master version \"{version}\" is unsupported."
        )));
    }
    let version = full_version(version);
    // A zone name ends in a single letter. Any other location is a region with three zones.
    let is_zone = location
        .rsplit('-')
        .next()
        .is_some_and(|last| last.len() == 1);
    let zones = if is_zone {
        json!([location])
    } else {
        json!([
            format!("{location}-a"),
            format!("{location}-b"),
            format!("{location}-c")
        ])
    };
    let zones = or(&desired["locations"], zones);
    let is_autopilot = desired["autopilot"]["enabled"] == true;
    let own = json!([{"name": "default-pool", "initialNodeCount": desired["initialNodeCount"]}]);
    let pools = match items(&desired["nodePools"]) {
        [] if is_autopilot => &[],
        [] if desired["initialNodeCount"].is_null() => {
            return Err(invalid(
                "Cluster.initial_node_count must be greater than zero.",
            ));
        }
        [] => items(&own),
        pools => pools,
    };
    let pools = pools
        .iter()
        .map(|desired| pool::create(desired, &version, &zones));
    let pools = pools.collect::<Result<Vec<_>, _>>()?;
    let link = format!(
        "https://container.googleapis.com/v1/projects/{project}/locations/{location}/clusters/{name}"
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
        "zone": location,
        "location": location,
        "endpoint": "203.0.113.10",
        "initialClusterVersion": version,
        "currentMasterVersion": version,
        "createTime": request.now.to_string(),
        "autopilot": {},
        "etag": uuid::Uuid::new_v4().to_string(),
    });
    let copied = desired.as_object().into_iter().flatten();
    for (field, value) in copied.filter(|(field, _)| {
        ![
            "nodePools",
            "initialClusterVersion",
            "initialNodeCount",
            "locations",
        ]
        .contains(&field.as_str())
    }) {
        match value {
            // Add-ons that the request omits keep their defaults.
            Value::Object(fields) if field == "addonsConfig" => {
                for (name, addon) in fields {
                    cluster[field][name] = addon.clone();
                }
            }
            value => cluster[field] = value.clone(),
        }
    }
    if let Some(policy) = cluster["maintenancePolicy"].as_object_mut() {
        let window = policy.get("window").cloned().unwrap_or_default();
        policy.insert("resourceVersion".into(), fingerprint(&window).into());
    }
    cluster["labelFingerprint"] = fingerprint(&cluster["resourceLabels"]).into();
    Ok(cluster)
}
