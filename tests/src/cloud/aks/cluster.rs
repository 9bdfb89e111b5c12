//! Simulated AKS managed clusters.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use super::{Answer, Begun, Running, pool, refused, unfit};
use crate::cloud::{
    Asked, Edit,
    document::{items, named_mut, or, set},
    version::{DEFAULT, is_known, minor, patched},
};

/// The cluster properties that are immutable after creation.
const FIXED: [&str; 9] = [
    "/dnsPrefix",
    "/nodeResourceGroup",
    "/networkProfile/networkPlugin",
    "/networkProfile/podCidr",
    "/networkProfile/serviceCidr",
    "/networkProfile/dnsServiceIP",
    "/networkProfile/loadBalancerSku",
    "/apiServerAccessProfile/enablePrivateCluster",
    "/linuxProfile/adminUsername",
];
/// The cluster properties that are not copied from a request, because AKS sets them itself.
const TOLD: [&str; 6] = [
    "eTag",
    "provisioningState",
    "powerState",
    "currentKubernetesVersion",
    "fqdn",
    "agentPoolProfiles",
];

/// A cluster and its running operation.
#[derive(Clone)]
pub(super) struct Cluster {
    /// The cluster as a GET returns it.
    pub document: Value,
    pub running: Option<Running>,
}

pub(super) fn missing([_, group, name]: [&str; 3]) -> Answer {
    let why = format!(
        "The Resource 'Microsoft.ContainerService/managedClusters/{name}' under resource group '{group}' was not found."
    );
    refused(404, "ResourceNotFound", &why)
}

/// Compares two values. Like Azure, it ignores the case of strings.
pub(super) fn same(a: &Value, b: &Value) -> bool {
    match (a.as_str(), b.as_str()) {
        (Some(a), Some(b)) => a.eq_ignore_ascii_case(b),
        _ => a == b,
    }
}

/// Checks `If-Match` and `If-None-Match` against the resource's etag, which is `None` if the resource does not exist.
pub(super) fn conditions(asked: Asked<'_>, etag: Option<&Value>) -> Result<(), Answer> {
    let (wanted, none) = (
        asked.call.header("if-match"),
        asked.call.header("if-none-match"),
    );
    let holds = match etag {
        None => wanted.is_empty(),
        Some(etag) => none != "*" && (wanted.is_empty() || wanted == "*" || *etag == wanted),
    };
    if holds {
        return Ok(());
    }
    let details = json!([{"code": "Unspecified", "message": "rpc error: code = FailedPrecondition desc = Etag mismatched"}]);
    Err(Answer::of(
        412,
        &json!({"code": "EtagMismatch", "details": details}),
    ))
}

pub(super) fn create(asked: Asked<'_>, id: [&str; 3]) -> Result<Cluster, Answer> {
    conditions(asked, None)?;
    let [subscription, group, name] = id;
    let body = asked.call.json();
    let wanted = &body["properties"];
    let place = body["location"].as_str().unwrap_or_default();
    if place.is_empty() {
        let why = "The 'location' property is required for this resource.";
        return Err(refused(400, "LocationRequired", why));
    }
    let version = or(&wanted["kubernetesVersion"], DEFAULT);
    known(&version, place)?;
    let pools = items(&wanted["agentPoolProfiles"]).iter().map(|wanted| {
        pool::create(
            wanted["name"].as_str().unwrap_or_default(),
            wanted,
            &version,
        )
    });
    let pools = pools.collect::<Result<Vec<_>, _>>()?;
    if !pools.iter().any(|pool| pool["mode"] == "System") {
        let why = "Must define at least one system pool.";
        return Err(unfit(400, "InvalidParameter", why));
    }
    let prefix = or(&wanted["dnsPrefix"], name);
    let prefix = prefix.as_str().unwrap_or_default();
    let mut properties = json!({
        "powerState": {"code": "Running"},
        "kubernetesVersion": version,
        "currentKubernetesVersion": patched(version.as_str().unwrap_or_default()),
        "dnsPrefix": prefix,
        "fqdn": format!("{prefix}-umbsky3e.hcp.{place}.azmk8s.io"),
        "servicePrincipalProfile": {"clientId": "msi"},
        "nodeResourceGroup": format!("MC_{group}_{name}_{place}"),
        "enableRBAC": true,
        "supportPlan": "KubernetesOfficial",
        "networkProfile": {
            "networkPlugin": "azure",
            "networkPluginMode": "overlay",
            "networkPolicy": "none",
            "networkDataplane": "azure",
            "loadBalancerSku": "standard",
            "podCidr": "10.244.0.0/16",
            "serviceCidr": "10.0.0.0/16",
            "dnsServiceIP": "10.0.0.10",
            "outboundType": "loadBalancer",
        },
        "maxAgentPools": 100,
        "autoUpgradeProfile": {"nodeOSUpgradeChannel": "NodeImage"},
    });
    lay(&mut properties, &as_kept(wanted));
    if let Some(principal) = properties["servicePrincipalProfile"].as_object_mut() {
        // AKS never returns the secret.
        principal.remove("secret");
    }
    properties["agentPoolProfiles"] = pools.into();
    let mut document = json!({
        "id": format!("/subscriptions/{subscription}/resourcegroups/{group}/providers/Microsoft.ContainerService/managedClusters/{name}"),
        "location": place,
        "name": name,
        "type": "Microsoft.ContainerService/ManagedClusters",
        "tags": or(&body["tags"], json!({})),
        "properties": properties,
        "sku": or(&body["sku"], json!({"name": "Base", "tier": "Free"})),
    });
    if !body["identity"].is_null() {
        document["identity"] = body["identity"].clone();
    }
    Ok(Cluster {
        document,
        running: None,
    })
}

/// Normalizes requested properties as AKS does: lowercases the `omsAgent` add-on's name, and drops server-set properties.
fn as_kept(wanted: &Value) -> Value {
    let mut wanted = wanted.clone();
    if let Some(addons) = wanted["addonProfiles"].as_object_mut()
        && let Some(agent) = addons.remove("omsAgent")
    {
        addons.insert("omsagent".into(), agent);
    }
    if let Some(members) = wanted.as_object_mut() {
        members.retain(|name, _| !TOLD.contains(&name.as_str()));
    }
    wanted
}

/// Merges `desired` into `current` recursively. A null leaves the field unchanged.
fn lay(standing: &mut Value, wanted: &Value) {
    match (standing.as_object_mut(), wanted) {
        (Some(members), Value::Object(wanted)) => {
            for (name, value) in wanted.iter().filter(|(_, value)| !value.is_null()) {
                lay(members.entry(name.clone()).or_insert(Value::Null), value);
            }
        }
        _ => *standing = wanted.clone(),
    }
}

fn known(version: &Value, place: &str) -> Result<(), Answer> {
    let version = version.as_str().unwrap_or_default();
    if is_known(version) {
        return Ok(());
    }
    let why = format!(
        "Version {version} is not supported in this region ({place}). Please use [az aks get-versions] command to get the supported version list in this region."
    );
    Err(unfit(400, "K8sVersionNotSupported", &why))
}

impl Cluster {
    /// Rejects the request if another operation is running.
    pub fn free(&self) -> Result<(), Answer> {
        let Some(running) = &self.running else {
            return Ok(());
        };
        let name = running.pool.as_deref().or(self.document["name"].as_str());
        let why = format!(
            "Operation is not allowed: Another operation ({} - {}) is in progress, please wait for it to finish before starting a new operation. See https://aka.ms/aks-pending-operation for more details",
            name.unwrap_or_default(),
            running.state
        );
        Err(unfit(409, "OperationNotAllowed", &why))
    }

    fn etag(&self) -> Value {
        or(&self.document["properties"]["eTag"], "")
    }

    /// Handles a PUT. Omitted fields keep their values. Pools can be updated, but not created or deleted.
    pub fn change(&mut self, asked: Asked<'_>) -> Result<Begun, Answer> {
        self.free()?;
        conditions(asked, Some(&self.etag()))?;
        let body = asked.call.json();
        let wanted = &body["properties"];
        let mut next = self.document.clone();
        let properties = &mut next["properties"];
        for at in FIXED {
            let value = wanted.pointer(at).filter(|value| !value.is_null());
            let standing = properties.pointer(at).unwrap_or(&Value::Null);
            if value.is_some_and(|value| !same(value, standing)) {
                let name = at[1..].replace('/', ".");
                let why = format!("Changing property '{name}' is not allowed.");
                return Err(unfit(400, "PropertyChangeNotAllowed", &why));
            }
        }
        let version = or(
            &wanted["kubernetesVersion"],
            properties["kubernetesVersion"].clone(),
        );
        known(&version, body["location"].as_str().unwrap_or_default())?;
        let state = upgrade(&properties["kubernetesVersion"], &version)?;
        for wanted in items(&wanted["agentPoolProfiles"]) {
            let pools = &mut properties["agentPoolProfiles"];
            let name = wanted["name"].as_str().unwrap_or_default();
            let pool = named_mut(pools, name).ok_or_else(|| {
                let why = "A new agent pool was introduced. Adding agent pools to an existing cluster is not allowed through managed cluster operations. For agent pool specific change, please use per agent pool operations: https://aka.ms/agent-pool-rest-api";
                unfit(400, "BadRequest", why)
            })?;
            *pool = pool::changed(pool, wanted, &version, false)?;
        }
        lay(properties, &as_kept(wanted));
        for member in ["tags", "sku"] {
            next[member] = or(&body[member], next[member].clone());
        }
        self.document = next;
        Ok(Begun {
            status: 200,
            pool: None,
            state,
        })
    }

    pub fn tag(&mut self, asked: Asked<'_>) -> Result<Begun, Answer> {
        self.free()?;
        conditions(asked, Some(&self.etag()))?;
        self.document["tags"] = asked.call.json()["tags"].clone();
        Ok(Begun {
            status: 200,
            pool: None,
            state: "Updating",
        })
    }

    pub fn delete(&mut self, asked: Asked<'_>) -> Result<Begun, Answer> {
        self.free()?;
        conditions(asked, Some(&self.etag()))?;
        Ok(Begun {
            status: 202,
            pool: None,
            state: "Deleting",
        })
    }

    /// Starts an operation. A cluster operation also sets the provisioning state and a new etag on every pool.
    pub fn begin(&mut self, running: Running) {
        self.mark(running.pool.as_deref(), running.state);
        if running.pool.is_none() {
            pool::stamp(&mut self.document["properties"]);
        }
        for pool in self.pools_mut().as_array_mut().into_iter().flatten() {
            if running
                .pool
                .as_deref()
                .is_none_or(|name| pool["name"] == name)
            {
                pool::stamp(pool);
            }
        }
        self.running = Some(running);
    }

    fn mark(&mut self, pool: Option<&str>, state: &str) {
        if pool.is_none() {
            self.document["properties"]["provisioningState"] = state.into();
        }
        for one in self.pools_mut().as_array_mut().into_iter().flatten() {
            if pool.is_none_or(|name| one["name"] == name) {
                one["provisioningState"] = state.into();
            }
        }
    }

    /// Completes an operation. Returns `false` if it deleted the cluster.
    pub fn end(&mut self, running: &Running) -> bool {
        let pool = running.pool.as_deref();
        if let Some((code, message)) = &running.failure {
            // A failed cluster operation does not mark the pools as failed.
            self.mark(None, "Succeeded");
            let thing = match pool {
                None => Some(&mut self.document["properties"]),
                Some(name) => named_mut(self.pools_mut(), name),
            };
            if let Some(thing) = thing {
                thing["provisioningState"] = "Failed".into();
                thing["status"] = json!({"provisioningError": {"code": code, "message": message}});
            }
            return true;
        }
        match (running.state, pool) {
            ("Deleting", None) => return false,
            ("Deleting", Some(name)) => {
                if let Some(pools) = self.pools_mut().as_array_mut() {
                    pools.retain(|pool| pool["name"] != name);
                }
            }
            _ => self.mark(pool, "Succeeded"),
        }
        let properties = &mut self.document["properties"];
        let version = properties["kubernetesVersion"].as_str().map(patched);
        properties["currentKubernetesVersion"] = version.into();
        if pool.is_none() {
            well(properties);
        }
        for one in self.pools_mut().as_array_mut().into_iter().flatten() {
            let version = one["orchestratorVersion"].as_str().map(patched);
            one["currentOrchestratorVersion"] = version.into();
            if pool.is_some_and(|name| one["name"] == name) {
                well(one);
            }
        }
        true
    }

    /// Applies a console edit without validation. Returns whether the edit has a duration, and so needs an operation.
    pub fn edit(&mut self, edit: &Edit) -> Result<bool, &'static str> {
        let document = match &edit.pool {
            None => &mut self.document,
            Some(name) => named_mut(self.pools_mut(), name).ok_or("no such pool")?,
        };
        for (place, value) in &edit.set {
            set(document, place, value);
        }
        match &edit.pool {
            None => pool::stamp(&mut self.document["properties"]),
            Some(name) => {
                if let Some(pool) = named_mut(self.pools_mut(), name) {
                    pool::stamp(pool);
                }
            }
        }
        Ok(!edit.lasts().is_zero())
    }

    /// Returns the cluster's kubeconfig. The administrator's kubeconfig contains a token.
    pub fn way_in(&self, is_admin: bool) -> Answer {
        let host = self.document["properties"]["fqdn"].as_str();
        let user = if is_admin {
            json!({"token": "the-token-of-an-administrator"})
        } else {
            json!({"exec": {"command": "kubelogin"}})
        };
        let cluster = json!({
            "server": format!("https://{}:443", host.unwrap_or_default()),
            "certificate-authority-data": BASE64_STANDARD.encode("-----BEGIN CERTIFICATE-----"),
        });
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config",
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": user}],
        });
        let value = BASE64_STANDARD.encode(kubeconfig.to_string());
        Answer::json(&json!({"kubeconfigs": [{"name": "u", "value": value}]}))
    }
}

/// Clears the provisioning error of a cluster or pool.
fn well(thing: &mut Value) {
    if let Some(members) = thing.as_object_mut() {
        members.remove("status");
    }
}

/// Validates a version change, and returns its provisioning state. Downgrades and skipped minor versions are rejected.
fn upgrade(standing: &Value, wanted: &Value) -> Result<&'static str, Answer> {
    if standing == wanted {
        return Ok("Updating");
    }
    let of = |version: &Value| version.as_str().and_then(minor).unwrap_or_default();
    let (from, to) = (of(standing), of(wanted));
    if to == from || to == from + 1 {
        return Ok("Upgrading");
    }
    let (standing, wanted) = (standing.as_str(), wanted.as_str());
    let why = format!(
        "{} Kubernetes version {} to {} is not allowed. Available upgrades: [1.{}]. Please see https://aka.ms/aks-supported-k8s-ver for version details.",
        if to < from {
            "Downgrading"
        } else {
            "Upgrading"
        },
        standing.unwrap_or_default(),
        wanted.unwrap_or_default(),
        from + 1
    );
    // AKS uses the same error code for a busy cluster. Only the HTTP status differs.
    Err(unfit(400, "OperationNotAllowed", &why))
}
