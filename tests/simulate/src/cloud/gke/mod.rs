//! Simulated GKE: clusters and node pools, with one operation at a time per cluster, and the token endpoints.
//!
//! A change becomes visible when its operation completes.

mod change;
mod create;
mod login;
mod pool;

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};
use uuid::Uuid;

pub(super) use self::login::Accounts;
use super::{
    Edit, RequestContext,
    call::{CloudResponse, HandlerResult},
    document::{named_mut, set},
    token::TokenError,
    version,
};

/// The number of operations at which the completed ones are discarded.
const MAX_OPERATIONS: usize = 1_000;

/// Project, location and name.
type Id = [String; 3];

/// The state of the simulated GKE.
#[derive(Clone, Default)]
pub(super) struct Gke {
    pub accounts: Accounts,
    clusters: BTreeMap<Id, Value>,
    /// Running and completed operations.
    operations: Vec<Operation>,
}

#[derive(Clone)]
struct Operation {
    document: Value,
    cluster: Id,
    ends: Timestamp,
    spec: NewOperation,
    failure: Option<(String, String)>,
}

/// An operation that a request starts.
#[derive(Clone)]
struct NewOperation {
    /// The operation type, such as `UPDATE_CLUSTER`.
    kind: &'static str,
    /// The pool that the operation applies to, or `None` for the cluster.
    pool: Option<String>,
    /// The status of the cluster or pool during the operation, or `None` to leave it unchanged.
    status: Option<&'static str>,
    /// The new values of the cluster or pool, by JSON pointer.
    set: Vec<(String, Value)>,
}

fn gke_error(status: u16, code: &str, message: &str) -> CloudResponse {
    CloudResponse::of(
        status,
        &json!({"error": {"code": status, "message": message, "status": code}}),
    )
}

fn invalid(message: &str) -> CloudResponse {
    gke_error(400, "INVALID_ARGUMENT", message)
}

fn missing(message: &str) -> CloudResponse {
    gke_error(404, "NOT_FOUND", message)
}

/// Hashes a value, for label fingerprints and resource versions.
fn fingerprint(value: &Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        value => value.to_string(),
    };
    let digest = digest(&SHA256, text.as_bytes());
    let bytes = digest.as_ref().iter().take(4);
    let number = bytes.fold(0, |number: u32, byte| number << 8 | u32::from(*byte));
    format!("{number:08x}")
}

/// Returns the versions on offer. The stable channel lacks the newest.
fn server_config() -> Value {
    let all: Vec<_> = version::offered()
        .map(|minor| version::with_patch_version(&minor))
        .collect();
    let channels = [("RAPID", 0), ("REGULAR", 0), ("STABLE", 1)]
        .map(|(channel, lag)| json!({"channel": channel, "validVersions": all[..all.len() - lag]}));
    json!({"validMasterVersions": all, "channels": channels})
}

/// Returns why a cluster's automatic upgrades are paused. Every maintenance exclusion counts as in force.
fn upgrade_info(cluster: &Value) -> Value {
    let exclusions = cluster["maintenancePolicy"]["window"]["maintenanceExclusions"].as_object();
    let scopes = (exclusions.into_iter().flatten()).map(|(_, one)| {
        one["maintenanceExclusionOptions"]["scope"]
            .as_str()
            .unwrap_or("NO_UPGRADES")
    });
    json!({"pausedReason": scopes.map(|scope| format!("MAINTENANCE_EXCLUSION_{scope}")).collect::<Vec<_>>()})
}

impl Gke {
    pub fn handle(&mut self, request: RequestContext<'_>) -> HandlerResult {
        self.complete_due_operations(request.now);
        let parts = request.call.parts.iter().map(String::as_str);
        let parts = parts.collect::<Vec<_>>();
        if let Some(response) = self.accounts.handle(request, &parts) {
            return response;
        }
        self.accounts.check(request).map_err(|fault| {
            let why = match fault {
                TokenError::Missing => "Request is missing required authentication credential.",
                TokenError::Unknown | TokenError::Expired => {
                    "Request had invalid authentication credentials. Expected OAuth 2 access token, login cookie or other valid authentication credential."
                }
            };
            gke_error(401, "UNAUTHENTICATED", why)
        })?;
        let ["v1", "projects", project, "locations", location, rest @ ..] = &parts[..] else {
            return Err(missing("Method not found."));
        };
        let method = &request.call.method;
        let here = |id: &Id| id[0] == *project && ["-", &id[1]].contains(location);
        match rest {
            ["operations"] => {
                let mut list = self.operations.iter();
                let list = list.by_ref().filter(|operation| here(&operation.cluster));
                let list = list.map(|operation| &operation.document);
                Ok(CloudResponse::json(
                    &json!({"operations": list.collect::<Vec<_>>()}),
                ))
            }
            ["operations", name] => {
                let mut list = self.operations.iter();
                let found = list.find(|one| here(&one.cluster) && one.document["name"] == **name);
                let none = || missing(&format!("Not found: {name}."));
                found
                    .map(|one| CloudResponse::json(&one.document))
                    .ok_or_else(none)
            }
            ["serverConfig"] => Ok(CloudResponse::json(&server_config())),
            ["clusters"] if method == Method::GET => {
                let list = self.clusters.iter().filter(|(id, _)| here(id));
                let list = list.map(|(_, cluster)| cluster).collect::<Vec<_>>();
                Ok(CloudResponse::json(&json!({"clusters": list})))
            }
            ["clusters"] if method == Method::POST => self.create(request, project, location),
            ["clusters", name, rest @ ..] => {
                // A custom method follows the name, as in `name:verb`.
                let (name, verb) = name.split_once(':').unwrap_or((name, ""));
                let id = [project, location, name].map(str::to_owned);
                let Some(cluster) = self.clusters.get(&id) else {
                    let location =
                        format!("projects/{project}/locations/{location}/clusters/{name}");
                    return Err(missing(&format!("Not found: {location}.")));
                };
                let spec = match (method, verb, rest) {
                    (&Method::GET, "", []) => return Ok(CloudResponse::json(cluster)),
                    (&Method::GET, "fetchClusterUpgradeInfo", []) => {
                        return Ok(CloudResponse::json(&upgrade_info(cluster)));
                    }
                    (_, _, []) => {
                        self.check_idle(&id)?;
                        change::cluster_operation(request, cluster, verb)?
                    }
                    (_, "", ["nodePools", rest @ ..]) => {
                        if method == Method::GET {
                            return pool::show(cluster, rest);
                        }
                        self.check_idle(&id)?;
                        let cluster = self.clusters.get_mut(&id);
                        pool::change(request, cluster.unwrap_or(&mut Value::Null), rest)?
                    }
                    _ => return Err(missing("Method not found.")),
                };
                Ok(self.begin(request, id, spec))
            }
            _ => Err(missing("Method not found.")),
        }
    }

    fn create(
        &mut self,
        request: RequestContext<'_>,
        project: &str,
        location: &str,
    ) -> HandlerResult {
        let body = request.call.json();
        let desired = &body["cluster"];
        let name = desired["name"].as_str().unwrap_or_default();
        let id = [project, location, name].map(str::to_owned);
        if self.clusters.contains_key(&id) {
            let path = format!("projects/{project}/locations/{location}/clusters/{name}");
            return Err(gke_error(
                409,
                "ALREADY_EXISTS",
                &format!("Already exists: {path}."),
            ));
        }
        let cluster = create::cluster(request, &id, desired)?;
        self.clusters.insert(id.clone(), cluster);
        let spec = NewOperation {
            kind: "CREATE_CLUSTER",
            pool: None,
            status: Some("PROVISIONING"),
            set: Vec::new(),
        };
        Ok(self.begin(request, id, spec))
    }

    /// Rejects the request if the cluster has a running operation.
    fn check_idle(&self, id: &Id) -> Result<(), CloudResponse> {
        let mut running = self.operations.iter();
        let running = running.find(|one| one.cluster == *id && one.document["status"] != "DONE");
        let Some(running) = running else {
            return Ok(());
        };
        let name = running.document["name"].as_str().unwrap_or_default();
        let why = format!("Cluster is running incompatible operation {name}.");
        Err(gke_error(400, "FAILED_PRECONDITION", &why))
    }

    fn begin(&mut self, request: RequestContext<'_>, id: Id, spec: NewOperation) -> CloudResponse {
        let duration = match spec.pool {
            Some(_) => request.settings.group,
            None => request.settings.cluster,
        };
        let operation = Operation::new(
            id,
            spec,
            request.now,
            request.now + duration,
            request.failure(),
        );
        let response = CloudResponse::json(&operation.document);
        self.start(operation);
        response
    }

    fn start(&mut self, operation: Operation) {
        if let Some(status) = operation.spec.status {
            self.set_status(&operation.cluster, operation.spec.pool.as_deref(), status);
        }
        if self.operations.len() == MAX_OPERATIONS {
            self.operations
                .retain(|one| one.document["status"] != "DONE");
        }
        self.operations.push(operation);
    }

    fn set_status(&mut self, id: &Id, pool: Option<&str>, status: &str) {
        let resource = self.clusters.get_mut(id);
        let resource = resource.and_then(|cluster| match pool {
            None => Some(cluster),
            Some(name) => named_mut(&mut cluster["nodePools"], name),
        });
        if let Some(resource) = resource {
            resource["status"] = status.into();
        }
    }

    fn complete_due_operations(&mut self, now: Timestamp) {
        for operation in &mut self.operations {
            if operation.document["status"] == "DONE" || operation.ends > now {
                continue;
            }
            operation.document["status"] = "DONE".into();
            operation.document["endTime"] = operation.ends.to_string().into();
            let failure = operation.failure.take();
            if let Some((_, message)) = &failure {
                operation.document["error"] = json!({"code": 13, "message": message});
            }
            let NewOperation {
                kind, pool, set, ..
            } = &operation.spec;
            if *kind == "DELETE_CLUSTER" && failure.is_none() {
                self.clusters.remove(&operation.cluster);
                continue;
            }
            if let Some(cluster) = self.clusters.get_mut(&operation.cluster) {
                change::end(cluster, kind, pool.as_deref(), set, failure.as_ref());
            }
        }
    }

    /// Returns the cluster `name` in any project and location, for the console.
    pub fn state(&mut self, name: &str, now: Timestamp) -> Option<Value> {
        self.complete_due_operations(now);
        self.clusters.get(&self.find(name)?).cloned()
    }

    /// Applies a console edit without validation. It appears as a regular operation.
    pub fn edit(&mut self, name: &str, edit: &Edit, now: Timestamp) -> Result<(), &'static str> {
        self.complete_due_operations(now);
        let id = self.find(name).ok_or("no such cluster")?;
        let cluster = self.clusters.get_mut(&id).ok_or("no such cluster")?;
        if let Some(pool) = &edit.pool {
            named_mut(&mut cluster["nodePools"], pool).ok_or("no such pool")?;
        }
        let spec = NewOperation {
            kind: "UPDATE_CLUSTER",
            pool: edit.pool.clone(),
            status: None,
            set: edit.set.clone().into_iter().collect(),
        };
        let operation = Operation::new(id, spec, now, now + edit.duration(), None);
        self.start(operation);
        self.complete_due_operations(now);
        Ok(())
    }

    /// Completes the cluster's running operations immediately, for the console.
    pub fn finish(&mut self, name: &str, now: Timestamp) -> Result<(), &'static str> {
        let id = self.find(name).ok_or("no such cluster")?;
        for operation in self.operations.iter_mut().filter(|one| one.cluster == id) {
            operation.ends = operation.ends.min(now);
        }
        self.complete_due_operations(now);
        Ok(())
    }

    fn find(&self, name: &str) -> Option<Id> {
        self.clusters.keys().find(|id| id[2] == name).cloned()
    }
}

impl Operation {
    fn new(
        cluster: Id,
        spec: NewOperation,
        now: Timestamp,
        ends: Timestamp,
        failure: Option<(String, String)>,
    ) -> Self {
        let [project, location, name] = &cluster;
        let id = format!("operation-{}-{}", now.as_millisecond(), Uuid::new_v4());
        let link =
            format!("https://container.googleapis.com/v1/projects/{project}/locations/{location}");
        let pool = spec.pool.as_ref();
        let pool = pool.map_or_default(|pool| format!("/nodePools/{pool}"));
        let document = json!({
            "name": id,
            "zone": location,
            "operationType": spec.kind,
            "status": "RUNNING",
            "selfLink": format!("{link}/operations/{id}"),
            "targetLink": format!("{link}/clusters/{name}{pool}"),
            "startTime": now.to_string(),
        });
        Self {
            document,
            cluster,
            ends,
            spec,
            failure,
        }
    }
}

/// Sets fields of a cluster or pool, and gives it a new etag.
fn apply(resource: &mut Value, fields: &[(String, Value)]) {
    for (pointer, value) in fields {
        set(resource, pointer, value);
    }
    resource["etag"] = Uuid::new_v4().to_string().into();
}
