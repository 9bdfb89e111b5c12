//! Simulated AKS behind Azure Resource Manager, with its token endpoints.
//!
//! A change is visible immediately, together with a provisioning state that shows it in progress. A failed change leaves the
//! requested values in the resource, with the state `Failed`.

mod cluster;
mod login;
mod pool;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};
use uuid::Uuid;

use self::cluster::Cluster;
use super::{
    Edit, RequestContext,
    call::{CloudResponse, HandlerResult},
    token::{TokenError, Tokens},
};

/// The audience of Resource Manager tokens, regardless of the endpoint's address.
const AUDIENCE: &str = "https://management.azure.com";

/// The number of operations at which the completed ones are discarded.
const MAX_OPERATIONS: usize = 1_000;

/// Subscription, resource group and name, in lower case because Azure ignores case.
type Id = [String; 3];

/// The state of the simulated AKS.
#[derive(Clone, Default)]
pub(super) struct Aks {
    tokens: Tokens,
    /// Resource groups, by subscription and name.
    resource_groups: BTreeSet<[String; 2]>,
    clusters: BTreeMap<Id, Cluster>,
    /// Running and completed operations, by ID.
    operations: BTreeMap<String, Operation>,
}

#[derive(Clone)]
struct Operation {
    document: Value,
    /// The exact path and query under which the operation can be polled.
    target: String,
}

/// The running operation of a cluster. There is at most one.
#[derive(Clone)]
struct RunningOperation {
    /// The operation's ID.
    id: String,
    /// The pool that the operation applies to, or `None` for the cluster.
    pool: Option<String>,
    state: &'static str,
    ends: Timestamp,
    failure: Option<(String, String)>,
}

/// An operation that a request starts.
#[derive(Clone)]
struct NewOperation {
    status: u16,
    pool: Option<String>,
    state: &'static str,
}

/// Builds an error in Resource Manager's format.
fn arm_error(status: u16, code: &str, message: &str) -> CloudResponse {
    CloudResponse::of(
        status,
        &json!({"error": {"code": code, "message": message}}),
    )
}

/// Builds an error in the format of the AKS resource provider, which has no `error` wrapper.
fn aks_error(status: u16, code: &str, message: &str) -> CloudResponse {
    CloudResponse::of(status, &json!({"code": code, "message": message}))
}

impl Aks {
    /// Issues a Resource Manager token.
    pub fn token(&mut self, now: Timestamp) -> String {
        self.tokens.issue("eyJ0eXAiOiJKV1Qi", AUDIENCE, now).0
    }

    pub fn handle(&mut self, request: RequestContext<'_>) -> HandlerResult {
        self.complete_due_operations(request.now);
        let parts = request.call.parts.iter().map(String::as_str);
        let parts = parts.collect::<Vec<_>>();
        if let Some(response) = login::handle(&mut self.tokens, request, &parts) {
            return response;
        }
        self.authorize(request)?;
        if request.call.query_param("api-version").is_none() {
            let why =
                "The api-version query parameter (?api-version=) is required for all requests.";
            return Err(arm_error(400, "MissingApiVersionParameter", why));
        }
        match &parts[..] {
            ["subscriptions", subscription, groups, group]
                if groups.eq_ignore_ascii_case("resourceGroups") =>
            {
                let resource_group = [subscription, group].map(|part| part.to_lowercase());
                self.resource_groups.insert(resource_group);
                let body = request.call.json();
                let resource_group = json!({"name": group, "location": body["location"], "properties": {"provisioningState": "Succeeded"}});
                Ok(CloudResponse::of(201, &resource_group))
            }
            [
                "subscriptions",
                subscription,
                "resourceGroups",
                group,
                "providers",
                "Microsoft.ContainerService",
                "managedClusters",
                name,
                rest @ ..,
            ] => self.cluster(request, [subscription, group, name], rest),
            [
                "subscriptions",
                subscription,
                "providers",
                "Microsoft.ContainerService",
                "managedClusters",
            ] => Ok(self.list(request, subscription)),
            ["subscriptions", .., "locations", _, "kubernetesVersions"] => {
                Ok(CloudResponse::json(&versions::list()))
            }
            ["subscriptions", .., "operations", id] => {
                let known = self.operations.get(*id);
                let known = known.filter(|known| known.target == request.call.target);
                let none = || arm_error(404, "OperationNotFound", "there is no such operation");
                known
                    .map(|known| CloudResponse::json(&known.document))
                    .ok_or_else(none)
            }
            _ => Err(arm_error(
                404,
                "InvalidResourceType",
                "there is no such type of resource here",
            )),
        }
    }

    /// Returns one page of the clusters in a subscription.
    fn list(&self, request: RequestContext<'_>, subscription: &str) -> CloudResponse {
        let start = request
            .call
            .query_param("skip")
            .and_then(|skip| skip.parse().ok())
            .unwrap_or(0);
        let mut clusters = self
            .clusters
            .iter()
            .filter(|(id, _)| id[0] == subscription)
            .skip(start);
        let page: Vec<_> = clusters
            .by_ref()
            .take(request.settings.page)
            .map(|(_, cluster)| &cluster.document)
            .collect();
        let (host, path) = (request.call.header("host"), &request.call.path);
        let next = clusters.next().map(|_| {
            format!(
                "http://{host}{path}?api-version=2026-05-01&skip={}",
                start + page.len()
            )
        });
        CloudResponse::json(&json!({"value": page, "nextLink": next}))
    }

    fn authorize(&self, request: RequestContext<'_>) -> Result<(), CloudResponse> {
        self.tokens
            .check(request.call, AUDIENCE, request.now)
            .map_err(|fault| match fault {
                TokenError::Missing => login::challenge(),
                TokenError::Unknown => arm_error(
                    401,
                    "InvalidAuthenticationToken",
                    "The access token is invalid.",
                ),
                TokenError::Expired => arm_error(
                    401,
                    "ExpiredAuthenticationToken",
                    "The access token expiry UTC time is earlier than current UTC time.",
                ),
            })
    }

    fn cluster(
        &mut self,
        request: RequestContext<'_>,
        id: [&str; 3],
        rest: &[&str],
    ) -> HandlerResult {
        let key = id.map(str::to_lowercase);
        let method = &request.call.method;
        let Some(cluster) = self.clusters.get_mut(&key) else {
            return match (method, rest) {
                (&Method::PUT, []) => self.create(request, id, &key),
                (&Method::DELETE, []) => Ok(CloudResponse::of(204, &Value::Null)),
                _ => Err(cluster::missing(id)),
            };
        };
        let operation = match (method, rest) {
            (&Method::GET, []) => return Ok(CloudResponse::json(&cluster.document)),
            (&Method::POST, ["listClusterAdminCredential" | "listClusterUserCredential"]) => {
                return Ok(cluster.credentials(rest[0] == "listClusterAdminCredential"));
            }
            (&Method::PUT | &Method::PATCH, _)
                if cluster.document["properties"]["powerState"]["code"] == "Stopped" =>
            {
                return Err(aks_error(
                    400,
                    "OperationNotAllowed",
                    "a stopped cluster can only be started or deleted",
                ));
            }
            (&Method::PUT, []) => cluster.change(request)?,
            (&Method::PATCH, []) => cluster.tag(request)?,
            (&Method::DELETE, []) => cluster.delete(request)?,
            (&Method::GET, ["agentPools", pool]) => return cluster.show_pool(pool),
            (&Method::PUT, ["agentPools", pool]) => cluster.put_pool(request, pool)?,
            (&Method::DELETE, ["agentPools", pool]) => match cluster.delete_pool(request, pool)? {
                Some(operation) => operation,
                None => return Ok(CloudResponse::of(204, &Value::Null)),
            },
            _ => {
                return Err(arm_error(
                    404,
                    "NotFound",
                    "there is no such operation here",
                ));
            }
        };
        self.begin(request, &key, &operation)
    }

    fn create(&mut self, request: RequestContext<'_>, id: [&str; 3], key: &Id) -> HandlerResult {
        let [subscription, group, _] = key;
        if !self
            .resource_groups
            .contains(&[subscription.clone(), group.clone()])
        {
            let why = format!("Resource group '{}' could not be found.", id[1]);
            return Err(arm_error(404, "ResourceGroupNotFound", &why));
        }
        let cluster = cluster::create(request, id)?;
        self.clusters.insert(key.clone(), cluster);
        let operation = NewOperation {
            status: 201,
            pool: None,
            state: "Creating",
        };
        self.begin(request, key, &operation)
    }

    /// Starts an operation, and returns the response with its polling URL.
    fn begin(
        &mut self,
        request: RequestContext<'_>,
        key: &Id,
        operation: &NewOperation,
    ) -> HandlerResult {
        let Some(cluster) = self.clusters.get_mut(key) else {
            return Err(arm_error(500, "InternalServerError", "the cluster is gone"));
        };
        let id = Uuid::new_v4().to_string();
        let opaque = || Uuid::new_v4().simple().to_string();
        let location = cluster.document["location"].as_str().unwrap_or_default();
        let target = format!(
            "/subscriptions/{}/providers/Microsoft.ContainerService/locations/{location}/operations/{id}?api-version=2025-03-01&t={}&c={}&s={}&h={}",
            key[0],
            request.now.as_millisecond(),
            opaque(),
            opaque(),
            opaque()
        );
        let duration = match operation.pool {
            Some(_) => request.settings.group,
            None => request.settings.cluster,
        };
        cluster.begin(RunningOperation {
            id: id.clone(),
            pool: operation.pool.clone(),
            state: operation.state,
            ends: request.now + duration,
            failure: request.failure(),
        });
        let mut response = match (&operation.pool, operation.state) {
            (_, "Deleting") => CloudResponse::of(202, &Value::Null),
            (None, _) => CloudResponse::of(operation.status, &cluster.document),
            (Some(pool), _) => CloudResponse {
                status: operation.status,
                ..cluster.show_pool(pool)?
            },
        };
        let url = format!("http://{}{target}", request.call.header("host"));
        response.headers.push(("azure-asyncoperation", url));
        let document =
            json!({"name": id, "status": "InProgress", "startTime": request.now.to_string()});
        if self.operations.len() == MAX_OPERATIONS {
            let runs = |one: &Operation| one.document["status"] == "InProgress";
            self.operations.retain(|_, one| runs(one));
        }
        self.operations.insert(id, Operation { document, target });
        Ok(response)
    }

    fn complete_due_operations(&mut self, now: Timestamp) {
        let operations = &mut self.operations;
        self.clusters.retain(|_, cluster| {
            let Some(running) = cluster.running.take_if(|running| running.ends <= now) else {
                return true;
            };
            if let Some(operation) = operations.get_mut(&running.id) {
                let document = &mut operation.document;
                document["endTime"] = running.ends.to_string().into();
                document["status"] = match &running.failure {
                    None => "Succeeded".into(),
                    Some((code, message)) => {
                        document["error"] = json!({"code": code, "message": message});
                        "Failed".into()
                    }
                };
            }
            cluster.end(&running)
        });
    }

    /// Returns the cluster `name` in any resource group, for the console.
    pub fn state(&mut self, name: &str, now: Timestamp) -> Option<Value> {
        self.complete_due_operations(now);
        Some(self.find(name)?.document.clone())
    }

    /// Applies a console edit.
    pub fn edit(&mut self, name: &str, edit: &Edit, now: Timestamp) -> Result<(), &'static str> {
        self.complete_due_operations(now);
        let cluster = self.find(name).ok_or("no such cluster")?;
        let has_duration = cluster.edit(edit)?;
        let Some(key) = self.key(name).filter(|_| has_duration) else {
            return Ok(());
        };
        let id = Uuid::new_v4().to_string();
        if let Some(cluster) = self.clusters.get_mut(&key) {
            cluster.begin(RunningOperation {
                id,
                pool: edit.pool.clone(),
                state: "Updating",
                ends: now + edit.duration(),
                failure: None,
            });
        }
        Ok(())
    }

    /// Completes the cluster's running operation immediately, for the console.
    pub fn finish(&mut self, name: &str, now: Timestamp) -> Result<(), &'static str> {
        let cluster = self.find(name).ok_or("no such cluster")?;
        if let Some(running) = &mut cluster.running {
            running.ends = now;
        }
        self.complete_due_operations(now);
        Ok(())
    }

    fn key(&self, name: &str) -> Option<Id> {
        let mut keys = self.clusters.keys();
        keys.find(|key| key[2].eq_ignore_ascii_case(name)).cloned()
    }

    fn find(&mut self, name: &str) -> Option<&mut Cluster> {
        let key = self.key(name)?;
        self.clusters.get_mut(&key)
    }
}
