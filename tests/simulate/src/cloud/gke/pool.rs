//! Simulated GKE node pools.

use http::Method;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    CloudResponse, HandlerResult, NewOperation, change::check_etag, create::full_version,
    gke_error, invalid, missing,
};
use crate::cloud::{
    RequestContext,
    document::{named, or},
    name::is_gke_name,
    version::{is_ahead, is_known},
};

/// Groups of related update fields, each field with the JSON pointer that it sets.
const UPDATES: [&[(&str, &str)]; 6] = [
    &[
        ("nodeVersion", "/version"),
        ("imageType", "/config/imageType"),
    ],
    &[("locations", "/locations")],
    &[("upgradeSettings", "/upgradeSettings")],
    &[("labels", "/config/labels")],
    &[("tags", "/config/tags")],
    &[("taints", "/config/taints")],
];

/// Builds a new pool from the request and the defaults.
pub(super) fn create(
    desired: &Value,
    version: &str,
    zones: &Value,
) -> Result<Value, CloudResponse> {
    let name = desired["name"].as_str().unwrap_or_default();
    if !is_gke_name(name) {
        return Err(invalid(
            "NodePool.name must match [a-z](?:[-a-z0-9]{0,38}[a-z0-9])?.",
        ));
    }
    let own = desired["version"]
        .as_str()
        .map_or_else(|| version.to_owned(), full_version);
    check_version(&own, version)?;
    let mut config = json!({
        "machineType": "e2-medium",
        "diskSizeGb": 100,
        "diskType": "pd-balanced",
        "imageType": "COS_CONTAINERD",
        "serviceAccount": "default",
        "oauthScopes": ["https://www.googleapis.com/auth/logging.write", "https://www.googleapis.com/auth/monitoring"],
    });
    for (field, value) in desired["config"].as_object().into_iter().flatten() {
        config[field] = value.clone();
    }
    let scaling = &desired["autoscaling"];
    check_scaling(scaling)?;
    Ok(json!({
        "name": name,
        "config": config,
        "initialNodeCount": or(&desired["initialNodeCount"], 3),
        "autoscaling": or(scaling, json!({})),
        "management": or(&desired["management"], json!({"autoUpgrade": true, "autoRepair": true})),
        "maxPodsConstraint": or(&desired["maxPodsConstraint"], json!({"maxPodsPerNode": "110"})),
        "locations": or(&desired["locations"], zones.clone()),
        "version": own,
        "status": "PROVISIONING",
        "upgradeSettings": or(&desired["upgradeSettings"], json!({"maxSurge": 1, "strategy": "SURGE"})),
        "etag": Uuid::new_v4().to_string(),
    }))
}

fn check_version(version: &str, master: &str) -> Result<(), CloudResponse> {
    if !is_known(version) {
        return Err(invalid(&format!(
            "Node version \"{version}\" is unsupported."
        )));
    }
    if is_ahead(&version.into(), &master.into()) {
        let why = format!(
            "Node version \"{version}\" must not have a greater minor version than master version \"{master}\"."
        );
        return Err(invalid(&why));
    }
    Ok(())
}

fn check_scaling(scaling: &Value) -> Result<(), CloudResponse> {
    let bound = |field: &str| scaling[field].as_i64().unwrap_or_default();
    let (min, max) = match (bound("maxNodeCount"), bound("totalMaxNodeCount")) {
        (1.., 1..) => {
            return Err(invalid(
                "the bounds per zone and the total bounds exclude each other",
            ));
        }
        (max, 0) => (bound("minNodeCount"), max),
        (_, max) => (bound("totalMinNodeCount"), max),
    };
    if scaling["enabled"] == true && (max < 1 || min > max) {
        let why = format!(
            "Autoscaling.max_node_count {max} must be greater than zero and not less than min_node_count {min}."
        );
        return Err(invalid(&why));
    }
    Ok(())
}

/// Gets one pool, or lists all pools.
pub(super) fn show(cluster: &Value, rest: &[&str]) -> HandlerResult {
    match rest {
        [] => Ok(CloudResponse::json(
            &json!({"nodePools": cluster["nodePools"]}),
        )),
        [name, ..] => find(cluster, name).map(CloudResponse::json),
    }
}

fn find<'a>(cluster: &'a Value, name: &str) -> Result<&'a Value, CloudResponse> {
    let cluster_name = cluster["name"].as_str().unwrap_or_default();
    let none = || {
        missing(&format!(
            "nodePool \"clusters/{cluster_name}/nodePools/{name}\" not found"
        ))
    };
    named(&cluster["nodePools"], name).ok_or_else(none)
}

/// Returns the operation that a pool request starts. A new pool is added to the cluster immediately.
pub(super) fn change(
    request: RequestContext<'_>,
    cluster: &mut Value,
    rest: &[&str],
) -> Result<NewOperation, CloudResponse> {
    let body = request.call.json();
    let master = cluster["currentMasterVersion"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let operation = |kind, name: &str, status, set| NewOperation {
        kind,
        pool: Some(name.to_owned()),
        status: Some(status),
        set,
    };
    let [name] = rest else {
        let desired = &body["nodePool"];
        let name = desired["name"].as_str().unwrap_or_default();
        if named(&cluster["nodePools"], name).is_some() {
            let why = format!("Already exists: node pool {name}.");
            return Err(gke_error(409, "ALREADY_EXISTS", &why));
        }
        let pool = create(desired, &master, &cluster["locations"])?;
        if let Some(pools) = cluster["nodePools"].as_array_mut() {
            pools.push(pool);
        }
        return Ok(operation(
            "CREATE_NODE_POOL",
            name,
            "PROVISIONING",
            Vec::new(),
        ));
    };
    let (name, verb) = name.split_once(':').unwrap_or((name, ""));
    let pool = find(cluster, name)?;
    let (kind, set) = match (&request.call.method, verb) {
        (&Method::DELETE, "") => {
            return Ok(operation("DELETE_NODE_POOL", name, "STOPPING", Vec::new()));
        }
        (&Method::PUT, "") => {
            check_etag(pool, &body)?;
            ("UPDATE_CLUSTER", update(&body, &master)?)
        }
        (&Method::POST, "setSize") => {
            if pool["autoscaling"]["enabled"] == true {
                let why = "Node pool size cannot be set while autoscaling is enabled.";
                return Err(invalid(why));
            }
            let count = body["nodeCount"].as_i64().filter(|count| *count >= 0);
            let count = count.ok_or_else(|| invalid("node_count must not be negative."))?;
            (
                "SET_NODE_POOL_SIZE",
                vec![("/initialNodeCount".to_owned(), count.into())],
            )
        }
        (&Method::POST, "setAutoscaling") => {
            check_scaling(&body["autoscaling"])?;
            (
                "UPDATE_CLUSTER",
                vec![("/autoscaling".to_owned(), body["autoscaling"].clone())],
            )
        }
        (&Method::POST, "setManagement") => {
            // Omitted settings become false.
            (
                "SET_NODE_POOL_MANAGEMENT",
                vec![("/management".to_owned(), body["management"].clone())],
            )
        }
        _ => return Err(missing("Method not found.")),
    };
    Ok(operation(kind, name, "RECONCILING", set))
}

fn update(body: &Value, master: &str) -> Result<Vec<(String, Value)>, CloudResponse> {
    let mut set = Vec::new();
    let mut families = 0;
    for family in UPDATES {
        let before = set.len();
        for (from, to) in family.iter().filter(|(from, _)| !body[*from].is_null()) {
            let value = &body[*from];
            let value = match *from {
                "nodeVersion" => {
                    let version = full_version(value.as_str().unwrap_or_default());
                    check_version(&version, master)?;
                    version.into()
                }
                // These fields wrap their list or map in a field of the same name.
                "labels" | "tags" | "taints" => value[*from].clone(),
                _ => value.clone(),
            };
            set.push(((*to).to_owned(), value));
        }
        families += usize::from(set.len() > before);
    }
    if families == 0 {
        return Err(invalid("A field to update must be specified."));
    }
    Ok(set)
}
