//! The client for Google Kubernetes Engine (GKE): clusters and their node pools.
//!
//! [`decode`] converts API objects and [`request`] builds requests, both as pure functions. [`Gke`] does the I/O.

mod create;
pub mod decode;
mod readiness;
pub mod request;

use base64::{Engine, prelude::BASE64_STANDARD};
use evenkeel_hosted::{
    operation::Operation,
    provider::{
        Activity, Class, Cloud, CloudError, ClusterAccess, Observation, OperationLookup, Progress,
        Started, UpgradeReadiness,
    },
};
use futures::future::BoxFuture;
use serde_json::Value;

use crate::{
    document::{CREATOR_TAG, creator_token, value_or},
    google::Google,
    invalid_config,
    transport::ApiCall,
};

/// The maximum length of a project, location or cluster name.
const MAX_NAME_LEN: usize = 63;

/// The client for one GKE cluster.
#[derive(Debug)]
pub struct Gke {
    google: Google,
    config: Value,
    project: String,
    parent: String,
    name: String,
}

impl Gke {
    /// Creates a client for the cluster in `config`. Validates the project, location and cluster names, which go into URL paths.
    pub(crate) fn new(google: Google, config: Value) -> Result<Self, CloudError> {
        let name = |fields: &[&str], colon: bool| {
            let field = fields.iter().find(|field| {
                config[**field]
                    .as_str()
                    .is_some_and(|text| !text.is_empty())
            });
            let value = field
                .and_then(|field| config[*field].as_str())
                .unwrap_or_default();
            let good = |c: char| {
                c.is_ascii_lowercase()
                    || c.is_ascii_digit()
                    || c == '-'
                    || (colon && ".:".contains(c))
            };
            if value.is_empty() || value.len() > MAX_NAME_LEN || !value.chars().all(good) {
                return Err(invalid_config(
                    fields[0],
                    "is not a valid Google Cloud name",
                ));
            }
            Ok(value.to_owned())
        };
        let project = name(&["projectID"], true)?;
        let location = name(&["region", "zone"], false)?;
        let cluster = name(&["clusterName"], false)?;
        Ok(Self {
            google,
            parent: format!("/v1/projects/{project}/locations/{location}"),
            project,
            name: cluster,
            config,
        })
    }

    fn cluster_path(&self) -> String {
        format!("{}/clusters/{}", self.parent, self.name)
    }

    async fn get_optional(
        &self,
        action: &'static str,
        path: String,
    ) -> Result<Option<Value>, CloudError> {
        match self.google.send(&ApiCall::get(action, path)).await {
            Ok(document) => Ok(Some(document)),
            Err(error) if error.class == Class::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Fetches the unfinished operations on this cluster. GKE does not paginate this list.
    async fn running_operations(&self) -> Result<Vec<Value>, CloudError> {
        let list = self
            .get_optional("operations.list", format!("{}/operations", self.parent))
            .await?;
        let list = list.map_or_default(|mut list| list["operations"].take());
        let ours = list.as_array().cloned().unwrap_or_default().into_iter();
        Ok(ours
            .filter(|operation| {
                operation["status"] != "DONE" && targets_cluster(operation, &self.name)
            })
            .collect())
    }

    async fn observe_cluster(&self) -> Result<Option<Observation>, CloudError> {
        let Some(cluster) = self
            .get_optional("clusters.get", self.cluster_path())
            .await?
        else {
            return Ok(None);
        };
        let mut activity = activity(&cluster);
        if activity == Activity::Idle
            && let Some(running) = self.running_operations().await?.first()
        {
            let text = |field: &str| running[field].as_str().unwrap_or_default().to_owned();
            activity = Activity::Busy(format!("{} {}", text("operationType"), text("name")));
        }
        Ok(Some(Observation {
            account: self.project.clone(),
            instance: cluster["id"].as_str().unwrap_or_default().to_owned(),
            made_by: creator_token(&cluster["resourceLabels"]),
            upstream: decode::cluster(&self.config, &cluster),
            activity,
            problems: [problems(&cluster), self.unencrypted_pools(&cluster)].concat(),
            failed_pools: (cluster["nodePools"].as_array().into_iter().flatten())
                .filter(|pool| {
                    matches!(
                        pool["status"].as_str(),
                        Some("ERROR" | "RUNNING_WITH_ERROR")
                    )
                })
                .filter_map(|pool| pool["name"].as_str().map(str::to_owned))
                .collect(),
            endpoint: cluster["endpoint"].as_str().unwrap_or_default().to_owned(),
            pool_zones: std::collections::BTreeMap::new(),
            preconditions: cluster,
        }))
    }

    /// Returns the key for the boot disks of a cluster's pools. 0.1.0 used that key for etcd instead, and its clusters stay so.
    fn boot_disk_key(&self, cluster: &Value) -> Result<Option<String>, CloudError> {
        let mut pools = cluster["nodePools"].as_array().into_iter().flatten();
        let is_on_disks = pools.any(|pool| !pool["config"]["bootDiskKmsKey"].is_null());
        Ok(create::boot_disk_key(&self.config)?
            .filter(|key| is_on_disks || cluster["databaseEncryption"]["keyName"] != **key))
    }

    /// Returns a message for each pool whose boot disks lack a key, although the config has one for all pools.
    fn unencrypted_pools(&self, cluster: &Value) -> Vec<String> {
        let has_key = matches!(self.boot_disk_key(cluster), Ok(Some(_)));
        let pools = cluster["nodePools"]
            .as_array()
            .filter(|_| has_key)
            .into_iter()
            .flatten();
        let names = pools
            .filter(|pool| pool["config"]["bootDiskKmsKey"].is_null())
            .filter_map(|pool| pool["name"].as_str());
        names.map(|name| format!("node pool {name}: its boot disks lack the customerManagedEncryptionKey, which only a new pool gets")).collect()
    }

    /// Sends a request. GKE has rejected a change of the logging or monitoring service that does not name the other one too.
    async fn send(&self, call: &ApiCall, cluster: &Value) -> Result<Value, CloudError> {
        const SERVICES: [(&str, &str); 2] = [
            ("desiredLoggingService", "loggingService"),
            ("desiredMonitoringService", "monitoringService"),
        ];
        let response = self.google.send(call).await;
        let mut retry = call.clone();
        match (
            &response,
            retry.body.as_mut().and_then(|body| body.get_mut("update")),
        ) {
            (Err(error), Some(update))
                if error.class == Class::Invalid
                    && update[SERVICES[0].0].is_null() != update[SERVICES[1].0].is_null() =>
            {
                for (member, field) in SERVICES {
                    update[member] = value_or(&update[member], cluster[field].clone());
                }
                self.google.send(&retry).await
            }
            _ => response,
        }
    }

    async fn start_operation(
        &self,
        operation: &Operation,
        observed: Option<&Observation>,
        token: &str,
    ) -> Result<Started, CloudError> {
        let null = Value::Null;
        let from = request::RequestContext {
            parent: &self.parent,
            name: &self.name,
            upstream: observed.map_or(&null, |observed| &observed.upstream),
            raw: observed.map_or(&null, |observed| &observed.preconditions),
        };
        let mut call = request::call(from, operation)?;
        if let (Operation::CreateCluster { .. }, Some(body)) = (operation, &mut call.body) {
            body["cluster"]["resourceLabels"][CREATOR_TAG] = token.into();
        }
        if let (Operation::CreatePool { .. }, Some(body)) = (operation, &mut call.body) {
            create::set_boot_disk_key(
                &mut body["nodePool"],
                self.boot_disk_key(from.raw)?.as_deref(),
            );
        }
        if let Some(body) = &mut call.body {
            request::pin_pool_version(body, from.raw);
        }
        let response = self.send(&call, from.raw).await.map_err(|error| {
            // A stale label fingerprint has the same code as a busy cluster. Only this call sends a fingerprint.
            let is_stale = error.class == Class::Busy && call.path.ends_with(":setResourceLabels");
            if is_stale {
                CloudError {
                    class: Class::Stale,
                    ..error
                }
            } else {
                error
            }
        })?;
        let name = response["name"].as_str().unwrap_or_default();
        if name.is_empty() || response["status"] == "DONE" && response["error"].is_null() {
            return Ok(Started::Done);
        }
        Ok(Started::Running(name.to_owned()))
    }

    async fn poll_operation(&self, id: &str) -> Result<Progress, CloudError> {
        let path = format!("{}/operations/{}", self.parent, crate::aws::encode(id));
        let Some(operation) = self.get_optional("operations.get", path).await? else {
            return Ok(Progress::Failed(format!(
                "operation {id} was not found in GKE"
            )));
        };
        Ok(operation_progress(&operation))
    }

    async fn find_operation(&self, operation: &Operation) -> Result<OperationLookup, CloudError> {
        let running = self.running_operations().await?;
        let ours = running
            .iter()
            .find(|running| matches_operation(running, operation));
        if let Some(name) = ours.and_then(|running| running["name"].as_str()) {
            return Ok(OperationLookup::Running(name.to_owned()));
        }
        let observed = self.observe_cluster().await?;
        let is_applied = match (operation, &observed) {
            (Operation::CreateCluster { .. }, observed) => observed.is_some(),
            (Operation::DeleteCluster, observed) => observed.is_none(),
            (_, None) => false,
            (_, Some(observed)) => evenkeel_hosted::merge::is_visible_upstream(
                evenkeel_shared::hosted::Provider::Gke,
                operation,
                &observed.upstream,
            ),
        };
        Ok(if is_applied {
            OperationLookup::Done
        } else {
            OperationLookup::Nothing
        })
    }

    async fn cluster_credentials(&self) -> Result<ClusterAccess, CloudError> {
        let not_yet = |what: &str| CloudError {
            class: Class::NotFound,
            code: "NoEndpoint".into(),
            message: format!("the cluster has no {what} yet"),
            retry_after: None,
        };
        let cluster = self
            .get_optional("clusters.get", self.cluster_path())
            .await?;
        let cluster = cluster.ok_or_else(|| not_yet("cloud resource"))?;
        // The DNS endpoint is reachable from anywhere, and has a certificate from a public CA.
        let dns = &cluster["controlPlaneEndpointsConfig"]["dnsEndpointConfig"];
        let is_usable =
            dns["allowExternalTraffic"] == true || dns["endpoint"] == cluster["endpoint"];
        if let Some(host) = dns["endpoint"]
            .as_str()
            .filter(|host| is_usable && !host.is_empty())
        {
            return Ok(ClusterAccess {
                server: format!("https://{host}"),
                ca: Vec::new(),
                token: self.google.token().await?,
            });
        }
        let host = cluster["endpoint"].as_str().filter(|host| !host.is_empty());
        let host = host.ok_or_else(|| not_yet("API server endpoint"))?;
        let ca = cluster["masterAuth"]["clusterCaCertificate"].as_str();
        let ca = ca.and_then(|data| BASE64_STANDARD.decode(data).ok());
        Ok(ClusterAccess {
            server: format!("https://{host}"),
            ca: ca.ok_or_else(|| not_yet("CA certificate"))?,
            token: self.google.token().await?,
        })
    }
}

/// Returns whether a GKE operation targets the cluster `name` or one of its node pools.
fn targets_cluster(operation: &Value, name: &str) -> bool {
    let target = operation["targetLink"].as_str().unwrap_or_default();
    let mut parts = target.split('/').skip_while(|part| *part != "clusters");
    parts.nth(1) == Some(name)
}

/// Returns whether a running GKE operation is of the type that `operation` starts. GKE runs one at a time per cluster.
fn matches_operation(running: &Value, operation: &Operation) -> bool {
    let kind = running["operationType"].as_str().unwrap_or_default();
    let target = running["targetLink"].as_str().unwrap_or_default();
    let is_of_pool = operation
        .pool()
        .is_none_or(|name| target.ends_with(&format!("/nodePools/{name}")));
    match operation {
        Operation::CreateCluster { .. } => kind == "CREATE_CLUSTER",
        Operation::DeleteCluster => kind == "DELETE_CLUSTER",
        Operation::CreatePool { .. } => kind == "CREATE_NODE_POOL" && is_of_pool,
        Operation::DeletePool { .. } => kind == "DELETE_NODE_POOL" && is_of_pool,
        // GKE does not report an update's parameters. A running one may be another client's, so the controller waits for it.
        Operation::Upgrade { .. }
        | Operation::UpdateCluster { .. }
        | Operation::UpdatePool { .. } => false,
    }
}

/// Converts the status of a GKE operation to its progress.
fn operation_progress(operation: &Value) -> Progress {
    if operation["status"] != "DONE" {
        return Progress::Running(None);
    }
    let message = operation["error"]["message"]
        .as_str()
        .or(operation["statusMessage"].as_str());
    match (operation["error"].is_null(), message) {
        (true, None | Some("")) => Progress::Succeeded,
        (_, message) => Progress::Failed(message.unwrap_or("the operation failed").to_owned()),
    }
}

/// Derives the cluster's activity from the status of the cluster and its node pools.
fn activity(cluster: &Value) -> Activity {
    match cluster["status"].as_str().unwrap_or_default() {
        "RUNNING" | "DEGRADED" => {}
        "ERROR" => return Activity::Failed("the cluster is in ERROR".into()),
        other => return Activity::Busy(format!("the cluster is {other}")),
    }
    let pools = cluster["nodePools"].as_array().into_iter().flatten();
    let mut busy = pools.filter(|pool| {
        matches!(
            pool["status"].as_str(),
            Some("PROVISIONING" | "RECONCILING" | "STOPPING")
        )
    });
    busy.next().map_or(Activity::Idle, |pool| {
        let text = |field: &str| pool[field].as_str().unwrap_or_default().to_owned();
        Activity::Busy(format!("node pool {} is {}", text("name"), text("status")))
    })
}

/// Returns the conditions that GKE reports on the cluster and its node pools, as messages.
fn problems(cluster: &Value) -> Vec<String> {
    let of = |resource: &Value, what: String| {
        let list = resource["conditions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        list.into_iter().map(move |condition| {
            let text = |field: &str| condition[field].as_str().unwrap_or_default().to_owned();
            let code = if condition["canonicalCode"].is_null() {
                text("code")
            } else {
                text("canonicalCode")
            };
            format!("{what}{code}: {}", text("message"))
        })
    };
    let pools = cluster["nodePools"].as_array().into_iter().flatten();
    let pools = pools.flat_map(|pool| {
        of(
            pool,
            format!("node pool {}: ", pool["name"].as_str().unwrap_or_default()),
        )
    });
    of(cluster, String::new()).chain(pools).collect()
}

impl Cloud for Gke {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        Box::pin(self.observe_cluster())
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        Box::pin(self.start_operation(operation, seen, token))
    }

    fn poll<'a>(
        &'a self,
        _: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        Box::pin(self.poll_operation(id))
    }

    fn find<'a>(
        &'a self,
        operation: &'a Operation,
        _token: &'a str,
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>> {
        Box::pin(self.find_operation(operation))
    }

    fn upgrade_readiness(&self) -> BoxFuture<'_, Result<UpgradeReadiness, CloudError>> {
        Box::pin(self.read_readiness())
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        let project = self.project.clone();
        Box::pin(async { Ok(project) })
    }

    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>> {
        Box::pin(self.cluster_credentials())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn operations_and_states() {
        let failed = |message: &str| Progress::Failed(message.into());
        let table = [
            (json!({"status": "RUNNING"}), Progress::Running(None)),
            (json!({"status": "PENDING"}), Progress::Running(None)),
            (json!({"status": "DONE"}), Progress::Succeeded),
            (
                json!({"status": "DONE", "error": {"code": 3, "message": "no"}}),
                failed("no"),
            ),
            (
                json!({"status": "DONE", "error": {}}),
                failed("the operation failed"),
            ),
        ];
        for (operation, want) in table {
            assert_eq!(operation_progress(&operation), want, "{operation}");
        }
        let busy = |text: &str| Activity::Busy(text.into());
        let table = [
            (json!({"status": "RUNNING"}), Activity::Idle),
            (
                json!({"status": "RECONCILING"}),
                busy("the cluster is RECONCILING"),
            ),
            (
                json!({"status": "ERROR"}),
                Activity::Failed("the cluster is in ERROR".into()),
            ),
            (
                json!({"status": "RUNNING", "nodePools": [{"name": "p", "status": "STOPPING"}]}),
                busy("node pool p is STOPPING"),
            ),
            (
                json!({"status": "RUNNING", "nodePools": [{"name": "p", "status": "RUNNING_WITH_ERROR"}]}),
                Activity::Idle,
            ),
        ];
        for (cluster, want) in table {
            assert_eq!(activity(&cluster), want, "{cluster}");
        }
    }

    #[test]
    fn matches_gke_operations_by_type_and_target() {
        let link =
            "https://container.googleapis.com/v1/projects/p/locations/l/clusters/c/nodePools/blue";
        let running = json!({"operationType": "CREATE_NODE_POOL", "targetLink": link});
        let pool = |name: &str| Operation::CreatePool {
            name: name.into(),
            config: Value::Null,
        };
        assert!(targets_cluster(&running, "c") && !targets_cluster(&running, "blue"));
        let table = [
            (pool("blue"), true),
            (pool("red"), false),
            (
                Operation::DeletePool {
                    name: "blue".into(),
                },
                false,
            ),
            (
                Operation::Upgrade {
                    version: "1.34".into(),
                },
                false,
            ),
        ];
        for (operation, want) in table {
            assert_eq!(
                matches_operation(&running, &operation),
                want,
                "{operation:?}"
            );
        }
    }
}
