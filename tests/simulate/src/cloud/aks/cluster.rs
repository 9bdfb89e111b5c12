//! Simulated AKS managed clusters.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use super::{CloudResponse, NewOperation, RunningOperation, aks_error, arm_error, pool, versions};
use crate::cloud::{
    Edit, RequestContext,
    document::{items, named_mut, or, set},
    name::is_aks_cluster_name,
    version::{DEFAULT, is_known, with_patch_version},
};

/// The cluster properties that are immutable after creation.
const IMMUTABLE: [&str; 9] = [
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
const SERVER_SET: [&str; 5] = [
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
    pub running: Option<RunningOperation>,
}

pub(super) fn missing([_, group, name]: [&str; 3]) -> CloudResponse {
    let why = format!(
        "The Resource 'Microsoft.ContainerService/managedClusters/{name}' under resource group '{group}' was not found."
    );
    arm_error(404, "ResourceNotFound", &why)
}

/// Compares two values. Like Azure, it ignores the case of strings.
pub(super) fn same(a: &Value, b: &Value) -> bool {
    match (a.as_str(), b.as_str()) {
        (Some(a), Some(b)) => a.eq_ignore_ascii_case(b),
        _ => a == b,
    }
}

/// Checks `If-Match` and `If-None-Match` against the resource's etag, which is `None` if the resource does not exist.
pub(super) fn check_preconditions(
    request: RequestContext<'_>,
    etag: Option<&Value>,
) -> Result<(), CloudResponse> {
    let (desired, none) = (
        request.call.header("if-match"),
        request.call.header("if-none-match"),
    );
    let holds = match etag {
        None => desired.is_empty(),
        Some(etag) => none != "*" && (desired.is_empty() || desired == "*" || *etag == desired),
    };
    if holds {
        return Ok(());
    }
    let details = json!([{"code": "Unspecified", "message": "rpc error: code = FailedPrecondition desc = Etag mismatched"}]);
    Err(CloudResponse::of(
        412,
        &json!({"code": "EtagMismatch", "details": details}),
    ))
}

pub(super) fn create(request: RequestContext<'_>, id: [&str; 3]) -> Result<Cluster, CloudResponse> {
    check_preconditions(request, None)?;
    let [subscription, group, name] = id;
    if !is_aks_cluster_name(name) {
        let why = "The cluster name must have at most 63 letters, digits, hyphens and underscores, and begin and end with a letter or digit.";
        return Err(aks_error(400, "InvalidParameter", why));
    }
    let body = request.call.json();
    let desired = &body["properties"];
    let location = body["location"].as_str().unwrap_or_default();
    if location.is_empty() {
        let why = "The 'location' property is required for this resource.";
        return Err(arm_error(400, "LocationRequired", why));
    }
    let version = or(&desired["kubernetesVersion"], DEFAULT);
    check_version(&version, location)?;
    let pools = items(&desired["agentPoolProfiles"]).iter().map(|desired| {
        pool::create(
            desired["name"].as_str().unwrap_or_default(),
            desired,
            &version,
        )
    });
    let pools = pools.collect::<Result<Vec<_>, _>>()?;
    if !pools.iter().any(|pool| pool["mode"] == "System") {
        let why = "Must define at least one system pool.";
        return Err(aks_error(400, "InvalidParameter", why));
    }
    let network = &desired["networkProfile"];
    if network["networkPolicy"] == "cilium" && network["networkDataplane"] != "cilium" {
        return Err(aks_error(
            400,
            "InvalidParameter",
            "the network policy cilium needs the data plane cilium",
        ));
    }
    let prefix = or(&desired["dnsPrefix"], name);
    let prefix = prefix.as_str().unwrap_or_default();
    let mut properties = json!({
        "powerState": {"code": "Running"},
        "kubernetesVersion": version,
        "currentKubernetesVersion": with_patch_version(version.as_str().unwrap_or_default()),
        "dnsPrefix": prefix,
        "fqdn": format!("{prefix}-umbsky3e.hcp.{location}.azmk8s.io"),
        "servicePrincipalProfile": {"clientId": "msi"},
        "nodeResourceGroup": format!("MC_{group}_{name}_{location}"),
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
    merge(&mut properties, &normalize(desired));
    if let Some(principal) = properties["servicePrincipalProfile"].as_object_mut() {
        // AKS never returns the secret.
        principal.remove("secret");
    }
    properties["agentPoolProfiles"] = pools.into();
    let mut document = json!({
        "id": format!("/subscriptions/{subscription}/resourcegroups/{group}/providers/Microsoft.ContainerService/managedClusters/{name}"),
        "location": location,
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
fn normalize(desired: &Value) -> Value {
    let mut desired = desired.clone();
    if let Some(addons) = desired["addonProfiles"].as_object_mut()
        && let Some(agent) = addons.remove("omsAgent")
    {
        addons.insert("omsagent".into(), agent);
    }
    if let Some(fields) = desired.as_object_mut() {
        fields.retain(|name, _| !SERVER_SET.contains(&name.as_str()));
    }
    desired
}

/// Merges `desired` into `current` recursively. A null leaves the field unchanged.
fn merge(current: &mut Value, desired: &Value) {
    match (current.as_object_mut(), desired) {
        (Some(fields), Value::Object(desired)) => {
            for (name, value) in desired.iter().filter(|(_, value)| !value.is_null()) {
                merge(fields.entry(name.clone()).or_insert(Value::Null), value);
            }
        }
        _ => *current = desired.clone(),
    }
}

fn check_version(version: &Value, location: &str) -> Result<(), CloudResponse> {
    let version = version.as_str().unwrap_or_default();
    if is_known(version) {
        return Ok(());
    }
    let why = format!(
        "Version {version} is not supported in this region ({location}). Please use [az aks get-versions] command to get the supported version list in this region."
    );
    Err(aks_error(400, "K8sVersionNotSupported", &why))
}

impl Cluster {
    /// Rejects the request if another operation is running.
    pub fn check_idle(&self) -> Result<(), CloudResponse> {
        let Some(running) = &self.running else {
            return Ok(());
        };
        let name = running.pool.as_deref().or(self.document["name"].as_str());
        let why = format!(
            "Operation is not allowed: Another operation ({} - {}) is in progress, please wait for it to finish before starting a new operation. See https://aka.ms/aks-pending-operation for more details",
            name.unwrap_or_default(),
            running.state
        );
        Err(aks_error(409, "OperationNotAllowed", &why))
    }

    fn etag(&self) -> Value {
        or(&self.document["eTag"], "")
    }

    /// Handles a PUT. Omitted fields keep their values. Pools can be updated, but not created or deleted.
    pub fn change(&mut self, request: RequestContext<'_>) -> Result<NewOperation, CloudResponse> {
        self.check_idle()?;
        check_preconditions(request, Some(&self.etag()))?;
        let body = request.call.json();
        let desired = &body["properties"];
        let mut next = self.document.clone();
        let properties = &mut next["properties"];
        for at in IMMUTABLE {
            let value = desired.pointer(at).filter(|value| !value.is_null());
            let current = properties.pointer(at).unwrap_or(&Value::Null);
            if value.is_some_and(|value| !same(value, current)) {
                let name = at[1..].replace('/', ".");
                let why = format!("Changing property '{name}' is not allowed.");
                return Err(aks_error(400, "PropertyChangeNotAllowed", &why));
            }
        }
        let version = or(
            &desired["kubernetesVersion"],
            properties["kubernetesVersion"].clone(),
        );
        check_version(&version, body["location"].as_str().unwrap_or_default())?;
        let state = versions::check_upgrade(properties, desired, &version)?;
        let has_channel = ["patch", "stable", "rapid"]
            .iter()
            .any(|name| properties["autoUpgradeProfile"]["upgradeChannel"] == *name);
        let lags = |pool: &Value| pool["orchestratorVersion"] != version;
        if state == "Upgrading"
            && has_channel
            && items(&desired["agentPoolProfiles"]).iter().any(lags)
        {
            let why = "with an upgrade channel, the control plane cannot be upgraded without the node pools";
            return Err(aks_error(
                400,
                "NotAllAgentPoolOrchestratorVersionSpecifiedAndUnchanged",
                why,
            ));
        }
        for desired in items(&desired["agentPoolProfiles"]) {
            let pools = &mut properties["agentPoolProfiles"];
            let name = desired["name"].as_str().unwrap_or_default();
            let pool = named_mut(pools, name).ok_or_else(|| {
                let why = "A new agent pool was introduced. Adding agent pools to an existing cluster is not allowed through managed cluster operations. For agent pool specific change, please use per agent pool operations: https://aka.ms/agent-pool-rest-api";
                aks_error(400, "BadRequest", why)
            })?;
            *pool = pool::changed(pool, desired, &version, false)?;
        }
        merge(properties, &normalize(desired));
        for member in ["tags", "sku"] {
            next[member] = or(&body[member], next[member].clone());
        }
        self.document = next;
        Ok(NewOperation {
            status: 200,
            pool: None,
            state,
        })
    }

    pub fn tag(&mut self, request: RequestContext<'_>) -> Result<NewOperation, CloudResponse> {
        self.check_idle()?;
        check_preconditions(request, Some(&self.etag()))?;
        self.document["tags"] = request.call.json()["tags"].clone();
        Ok(NewOperation {
            status: 200,
            pool: None,
            state: "Updating",
        })
    }

    pub fn delete(&mut self, request: RequestContext<'_>) -> Result<NewOperation, CloudResponse> {
        self.check_idle()?;
        check_preconditions(request, Some(&self.etag()))?;
        Ok(NewOperation {
            status: 202,
            pool: None,
            state: "Deleting",
        })
    }

    /// Starts an operation. A cluster operation also sets the provisioning state and a new etag on every pool.
    pub fn begin(&mut self, running: RunningOperation) {
        self.mark(running.pool.as_deref(), running.state);
        if running.pool.is_none() {
            pool::renew_etag(&mut self.document);
        }
        for pool in self.pools_mut().as_array_mut().into_iter().flatten() {
            if running
                .pool
                .as_deref()
                .is_none_or(|name| pool["name"] == name)
            {
                pool::renew_etag(pool);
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
    pub fn end(&mut self, running: &RunningOperation) -> bool {
        let pool = running.pool.as_deref();
        if let Some((code, message)) = &running.failure {
            // A failed operation on the cluster also fails the pools that it was to upgrade.
            for one in self
                .pools_mut()
                .as_array_mut()
                .into_iter()
                .flatten()
                .filter(|_| pool.is_none())
            {
                let is_behind = one["currentOrchestratorVersion"]
                    != running_version(&one["orchestratorVersion"]);
                one["provisioningState"] = if is_behind { "Failed" } else { "Succeeded" }.into();
            }
            let resource = match pool {
                None => Some(&mut self.document["properties"]),
                Some(name) => named_mut(self.pools_mut(), name),
            };
            if let Some(resource) = resource {
                resource["provisioningState"] = "Failed".into();
                resource["status"] =
                    json!({"provisioningError": {"code": code, "message": message}});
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
        if pool.is_none() {
            let properties = &mut self.document["properties"];
            properties["currentKubernetesVersion"] =
                running_version(&properties["kubernetesVersion"]);
            clear_error(properties);
        }
        let pools = self.pools_mut().as_array_mut().into_iter().flatten();
        for one in pools.filter(|one| pool.is_none_or(|name| one["name"] == name)) {
            one["currentOrchestratorVersion"] = running_version(&one["orchestratorVersion"]);
            clear_error(one);
        }
        true
    }

    /// Applies a console edit without validation. Returns whether the edit has a duration, and so needs an operation.
    pub fn edit(&mut self, edit: &Edit) -> Result<bool, &'static str> {
        let document = match &edit.pool {
            None => &mut self.document,
            Some(name) => named_mut(self.pools_mut(), name).ok_or("no such pool")?,
        };
        for (pointer, value) in &edit.set {
            set(document, pointer, value);
        }
        match &edit.pool {
            None => pool::renew_etag(&mut self.document),
            Some(name) => {
                if let Some(pool) = named_mut(self.pools_mut(), name) {
                    pool::renew_etag(pool);
                }
            }
        }
        Ok(!edit.duration().is_zero())
    }

    /// Returns the cluster's kubeconfig. The administrator's kubeconfig contains a token.
    pub fn credentials(&self, is_admin: bool) -> CloudResponse {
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
        CloudResponse::json(&json!({"kubeconfigs": [{"name": "u", "value": value}]}))
    }
}

fn running_version(requested: &Value) -> Value {
    requested.as_str().map(with_patch_version).into()
}

/// Clears the provisioning error of a cluster or pool.
fn clear_error(resource: &mut Value) {
    if let Some(fields) = resource.as_object_mut() {
        fields.remove("status");
    }
}
