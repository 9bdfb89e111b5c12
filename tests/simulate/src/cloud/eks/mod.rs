//! Simulated EKS: clusters, node groups, updates, add-ons and tags, with the states and errors of the real service.

mod addon;
mod change;
mod cluster;
mod group;
mod tag;
mod template;

use std::{collections::BTreeMap, time::Duration};

use http::Method;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Map, Value, json};
use uuid::Uuid;

pub(super) use self::template::Templates;
use super::{
    Edit, RequestContext, Settings,
    call::{CloudRequest, CloudResponse, HandlerResult},
    document::set,
    signature::Scope,
    version,
};

/// The ID of the only AWS account.
pub(super) const ACCOUNT: &str = "111122223333";

/// All clusters, by region and name, and the launch templates of their node groups.
#[derive(Clone, Default)]
pub(super) struct Eks {
    clusters: BTreeMap<(String, String), Cluster>,
    pub templates: Templates,
}

/// A cluster, node group or add-on. Its creation and its deletion are asynchronous.
#[derive(Clone)]
struct EksResource {
    document: Value,
    /// When the pending creation or deletion completes.
    completes_at: Option<Timestamp>,
    /// The idempotency token of the create request.
    token: String,
    /// The error code and message with which the pending creation or deletion will fail.
    failure: Option<(String, String)>,
}

#[derive(Clone)]
struct Cluster {
    resource: EksResource,
    groups: BTreeMap<String, EksResource>,
    addons: BTreeMap<String, EksResource>,
    updates: Vec<Update>,
    /// The names of the Fargate profiles. The console sets them at the pointer `/fargateProfileNames`.
    fargate_profiles: Vec<String>,
    /// The upgrade insights. The console sets them at the pointer `/insights`.
    insights: Vec<Value>,
}

#[derive(Clone)]
struct Update {
    document: Value,
    group: Option<String>,
    token: String,
    ends: Timestamp,
    /// The new values by JSON pointer, which are applied when the update succeeds.
    set: Vec<(String, Value)>,
    failure: Option<(String, String)>,
}

/// A request, with the state that its handler needs.
#[derive(Clone, Copy)]
struct Context<'a> {
    call: &'a CloudRequest,
    region: &'a str,
    settings: &'a Settings,
    request: RequestContext<'a>,
    now: Timestamp,
    templates: &'a Templates,
}

impl Context<'_> {
    /// Returns the injected error, if any, for an operation that this request starts.
    fn failure(&self) -> Option<(String, String)> {
        self.request.failure()
    }

    fn token(&self) -> String {
        let body = self.call.json();
        body["clientRequestToken"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Returns the current time in EKS's format, Unix seconds.
    fn time(&self) -> Value {
        json!(self.now.as_second())
    }

    /// Returns the requested page of `names`.
    fn page<T: Clone + Serialize>(&self, field: &str, names: &[T]) -> HandlerResult {
        let body = self.call.json();
        let start = match self
            .call
            .query_param("nextToken")
            .or(body["nextToken"].as_str())
        {
            Some(token) => token
                .parse::<usize>()
                .map_err(|_| invalid("nextToken is not valid"))?,
            None => 0,
        };
        let page = names.iter().skip(start).take(self.settings.page);
        let page = page.cloned().collect::<Vec<_>>();
        let next = start + page.len();
        let mut body = json!({field: page});
        if next < names.len() {
            body["nextToken"] = next.to_string().into();
        }
        Ok(CloudResponse::json(&body))
    }
}

fn invalid(message: &str) -> CloudResponse {
    CloudResponse::error(400, "InvalidParameterException", message)
}

fn missing(message: &str) -> CloudResponse {
    CloudResponse::error(404, "ResourceNotFoundException", message)
}

fn in_use(message: &str) -> CloudResponse {
    CloudResponse::error(409, "ResourceInUseException", message)
}

impl EksResource {
    fn status(&self) -> &str {
        self.document["status"].as_str().unwrap_or_default()
    }

    fn is_active(&self) -> bool {
        self.status() == "ACTIVE"
    }

    /// Completes the pending creation or deletion if it is due. Returns `false` if the resource is now deleted.
    fn complete_due_operations(&mut self, failed: &str, now: Timestamp) -> bool {
        if self
            .completes_at
            .is_none_or(|completes_at| completes_at > now)
        {
            return true;
        }
        self.completes_at = None;
        let failure = self.failure.take();
        match (self.status(), failure) {
            ("DELETING", None) => return false,
            ("DELETING", Some(failure)) => self.fail("DELETE_FAILED", &failure),
            ("CREATING", Some(failure)) => self.fail(failed, &failure),
            _ => self.document["status"] = "ACTIVE".into(),
        }
        true
    }

    fn fail(&mut self, status: &str, (code, message): &(String, String)) {
        self.document["status"] = status.into();
        self.document["health"] =
            json!({"issues": [{"code": code, "message": message, "resourceIds": []}]});
    }

    fn delete(&mut self, duration: Duration, context: Context<'_>) {
        self.document["status"] = "DELETING".into();
        self.completes_at = Some(context.now + duration);
        self.failure = context.failure();
    }
}

impl Cluster {
    fn complete_due_operations(&mut self, now: Timestamp) -> bool {
        self.groups
            .retain(|_, group| group.complete_due_operations("CREATE_FAILED", now));
        self.addons
            .retain(|_, addon| addon.complete_due_operations("CREATE_FAILED", now));
        for update in &mut self.updates {
            if update.document["status"] != "InProgress" || update.ends > now {
                continue;
            }
            if let Some((code, message)) = update.failure.take() {
                update.document["status"] = "Failed".into();
                update.document["errors"] =
                    json!([{"errorCode": code, "errorMessage": message, "resourceIds": []}]);
                continue;
            }
            update.document["status"] = "Successful".into();
            let resource = match &update.group {
                Some(group) => self.groups.get_mut(group),
                None => Some(&mut self.resource),
            };
            if let Some(resource) = resource {
                for (pointer, value) in &update.set {
                    set(&mut resource.document, pointer, value);
                }
            }
        }
        self.show_updates();
        self.resource.complete_due_operations("FAILED", now)
    }

    /// Sets the status of the cluster and of each node group to UPDATING while it has a running update.
    fn show_updates(&mut self) {
        let running = |of: Option<&String>| {
            let mut running = self
                .updates
                .iter()
                .filter(|update| update.document["status"] == "InProgress");
            running.any(|update| update.group.as_ref() == of)
        };
        let show =
            |resource: &mut EksResource, is_running: bool| match (resource.status(), is_running) {
                ("ACTIVE", true) => resource.document["status"] = "UPDATING".into(),
                ("UPDATING", false) => resource.document["status"] = "ACTIVE".into(),
                _ => {}
            };
        show(&mut self.resource, running(None));
        for (name, group) in &mut self.groups {
            show(group, running(Some(name)));
        }
    }
}

impl Eks {
    pub fn handle(&mut self, request: RequestContext<'_>, scope: &Scope) -> HandlerResult {
        self.complete_due_operations(request.now);
        let templates = self.templates.clone();
        let context = Context {
            call: request.call,
            region: &scope.region,
            settings: request.settings,
            request,
            now: request.now,
            templates: &templates,
        };
        let response = self.dispatch(context);
        self.complete_due_operations(request.now);
        response
    }

    fn complete_due_operations(&mut self, now: Timestamp) {
        self.clusters
            .retain(|_, cluster| cluster.complete_due_operations(now));
    }

    fn dispatch(&mut self, context: Context<'_>) -> HandlerResult {
        let parts = context
            .call
            .parts
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>();
        match (&context.call.method, &parts[..]) {
            (&Method::GET, ["clusters"]) => {
                let here = self
                    .clusters
                    .keys()
                    .filter(|(region, _)| region == context.region);
                let names = here.map(|(_, name)| name.clone()).collect::<Vec<_>>();
                context.page("clusters", &names)
            }
            (&Method::GET, ["cluster-versions"]) => {
                let versions = version::offered().map(|version| json!({"clusterVersion": version, "versionStatus": "STANDARD_SUPPORT"}));
                context.page("clusterVersions", &versions.collect::<Vec<_>>())
            }
            (&Method::POST, ["clusters"]) => self.create(context),
            (_, ["clusters", name, rest @ ..]) => {
                let key = (context.region.to_owned(), (*name).to_owned());
                let none = || missing(&format!("No cluster found for name: {name}."));
                let cluster = self.clusters.get_mut(&key).ok_or_else(none)?;
                cluster.handle(context, rest)
            }
            (_, ["tags", arn]) => self.tags(context, arn),
            _ => Err(CloudResponse::error(
                404,
                "UnknownOperationException",
                "no such operation here",
            )),
        }
    }

    /// Returns the full state of the cluster `name` in any region, for the console.
    pub fn state(&mut self, name: &str, now: Timestamp) -> Option<Value> {
        self.complete_due_operations(now);
        let cluster = self.find(name)?;
        let documents = |resources: &BTreeMap<String, EksResource>| {
            let pairs = resources
                .iter()
                .map(|(name, resource)| (name.clone(), resource.document.clone()));
            pairs.collect::<Map<_, _>>()
        };
        let updates = cluster
            .updates
            .iter()
            .map(|update| &update.document)
            .collect::<Vec<_>>();
        Some(json!({
            "cluster": cluster.resource.document,
            "nodegroups": documents(&cluster.groups),
            "addons": documents(&cluster.addons),
            "updates": updates,
        }))
    }

    /// Applies a console edit without validation. It appears as a regular update.
    pub fn edit(&mut self, name: &str, edit: &Edit, now: Timestamp) -> Result<(), &'static str> {
        self.complete_due_operations(now);
        let cluster = self.find(name).ok_or("no such cluster")?;
        let pool = edit.pool.as_ref();
        if pool.is_some_and(|group| !cluster.groups.contains_key(group)) {
            return Err("no such node group");
        }
        let mut set = edit.set.clone();
        if let Some(names) = set.remove("/fargateProfileNames") {
            cluster.fargate_profiles = serde_json::from_value(names).unwrap_or_default();
        }
        if let Some(insights) = set.remove("/insights") {
            cluster.insights = serde_json::from_value(insights).unwrap_or_default();
        }
        cluster.updates.push(Update {
            document: json!({"id": Uuid::new_v4().to_string(), "status": "InProgress", "type": "ConfigUpdate", "params": [], "errors": []}),
            group: edit.pool.clone(),
            token: String::new(),
            ends: now + edit.duration(),
            set: set.into_iter().collect(),
            failure: None,
        });
        self.complete_due_operations(now);
        Ok(())
    }

    /// Completes the cluster's running updates immediately, for the console.
    pub fn finish(&mut self, name: &str, now: Timestamp) -> Result<(), &'static str> {
        let cluster = self.find(name).ok_or("no such cluster")?;
        for update in &mut cluster.updates {
            update.ends = update.ends.min(now);
        }
        self.complete_due_operations(now);
        Ok(())
    }

    fn find(&mut self, name: &str) -> Option<&mut Cluster> {
        let mut found = self
            .clusters
            .iter_mut()
            .filter(|((_, other), _)| other == name);
        found.next().map(|(_, cluster)| cluster)
    }
}
