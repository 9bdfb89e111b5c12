//! Simulated AKS behind Azure Resource Manager, with its token endpoints.
//!
//! A change is visible immediately, together with a provisioning state that shows it in progress. A failed change leaves the
//! requested values in the resource, with the state `Failed`.

mod cluster;
mod login;
mod pool;

use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};
use uuid::Uuid;

use self::cluster::Cluster;
use super::{
    Asked, Edit,
    call::{Answer, Outcome},
    token::{Fault, Tokens},
};

/// The audience of Resource Manager tokens, regardless of the endpoint's address.
const AUDIENCE: &str = "https://management.azure.com";

/// The number of operations at which the completed ones are discarded.
const KEPT: usize = 1_000;

/// Subscription, resource group and name, in lower case because Azure ignores case.
type Id = [String; 3];

/// The state of the simulated AKS.
#[derive(Clone, Default)]
pub(super) struct Aks {
    tokens: Tokens,
    /// Resource groups, by subscription and name.
    homes: BTreeSet<[String; 2]>,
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
struct Running {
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
struct Begun {
    status: u16,
    pool: Option<String>,
    state: &'static str,
}

/// Builds an error in Resource Manager's format.
fn refused(status: u16, code: &str, message: &str) -> Answer {
    Answer::of(
        status,
        &json!({"error": {"code": code, "message": message}}),
    )
}

/// Builds an error in the format of the AKS resource provider, which has no `error` wrapper.
fn unfit(status: u16, code: &str, message: &str) -> Answer {
    Answer::of(status, &json!({"code": code, "message": message}))
}

impl Aks {
    /// Issues a Resource Manager token.
    pub fn token(&mut self, now: Timestamp) -> String {
        self.tokens.give("eyJ0eXAiOiJKV1Qi", AUDIENCE, now).0
    }

    pub fn answer(&mut self, asked: Asked<'_>) -> Outcome {
        self.settle(asked.now);
        let parts = asked.call.parts.iter().map(String::as_str);
        let parts = parts.collect::<Vec<_>>();
        if let Some(answer) = login::answer(&mut self.tokens, asked, &parts) {
            return answer;
        }
        self.authorize(asked)?;
        if asked.call.asked("api-version").is_none() {
            let why =
                "The api-version query parameter (?api-version=) is required for all requests.";
            return Err(refused(400, "MissingApiVersionParameter", why));
        }
        match &parts[..] {
            ["subscriptions", subscription, groups, group]
                if groups.eq_ignore_ascii_case("resourceGroups") =>
            {
                let home = [subscription, group].map(|part| part.to_lowercase());
                self.homes.insert(home);
                let body = asked.call.json();
                let home = json!({"name": group, "location": body["location"], "properties": {"provisioningState": "Succeeded"}});
                Ok(Answer::of(201, &home))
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
            ] => self.cluster(asked, [subscription, group, name], rest),
            ["subscriptions", .., "operations", id] => {
                let known = self.operations.get(*id);
                let known = known.filter(|known| known.target == asked.call.target);
                let none = || refused(404, "OperationNotFound", "there is no such operation");
                known
                    .map(|known| Answer::json(&known.document))
                    .ok_or_else(none)
            }
            _ => Err(refused(
                404,
                "InvalidResourceType",
                "there is no such type of resource here",
            )),
        }
    }

    fn authorize(&self, asked: Asked<'_>) -> Result<(), Answer> {
        self.tokens
            .check(asked.call, AUDIENCE, asked.now)
            .map_err(|fault| match fault {
                Fault::Missing => login::challenge(),
                Fault::Unknown => refused(
                    401,
                    "InvalidAuthenticationToken",
                    "The access token is invalid.",
                ),
                Fault::Ended => refused(
                    401,
                    "ExpiredAuthenticationToken",
                    "The access token expiry UTC time is earlier than current UTC time.",
                ),
            })
    }

    fn cluster(&mut self, asked: Asked<'_>, id: [&str; 3], rest: &[&str]) -> Outcome {
        let key = id.map(str::to_lowercase);
        let method = &asked.call.method;
        let Some(cluster) = self.clusters.get_mut(&key) else {
            return match (method, rest) {
                (&Method::PUT, []) => self.create(asked, id, &key),
                (&Method::DELETE, []) => Ok(Answer::of(204, &Value::Null)),
                _ => Err(cluster::missing(id)),
            };
        };
        let begun = match (method, rest) {
            (&Method::GET, []) => return Ok(Answer::json(&cluster.document)),
            (&Method::POST, ["listClusterAdminCredential" | "listClusterUserCredential"]) => {
                return Ok(cluster.way_in(rest[0] == "listClusterAdminCredential"));
            }
            (&Method::PUT, []) => cluster.change(asked)?,
            (&Method::PATCH, []) => cluster.tag(asked)?,
            (&Method::DELETE, []) => cluster.delete(asked)?,
            (&Method::GET, ["agentPools", pool]) => return cluster.show_pool(pool),
            (&Method::PUT, ["agentPools", pool]) => cluster.put_pool(asked, pool)?,
            (&Method::DELETE, ["agentPools", pool]) => match cluster.delete_pool(asked, pool)? {
                Some(begun) => begun,
                None => return Ok(Answer::of(204, &Value::Null)),
            },
            _ => return Err(refused(404, "NotFound", "there is no such operation here")),
        };
        self.begin(asked, &key, &begun)
    }

    fn create(&mut self, asked: Asked<'_>, id: [&str; 3], key: &Id) -> Outcome {
        let [subscription, group, _] = key;
        if !self.homes.contains(&[subscription.clone(), group.clone()]) {
            let why = format!("Resource group '{}' could not be found.", id[1]);
            return Err(refused(404, "ResourceGroupNotFound", &why));
        }
        let cluster = cluster::create(asked, id)?;
        self.clusters.insert(key.clone(), cluster);
        let begun = Begun {
            status: 201,
            pool: None,
            state: "Creating",
        };
        self.begin(asked, key, &begun)
    }

    /// Starts an operation, and returns the response with its polling URL.
    fn begin(&mut self, asked: Asked<'_>, key: &Id, begun: &Begun) -> Outcome {
        let Some(cluster) = self.clusters.get_mut(key) else {
            return Err(refused(500, "InternalServerError", "the cluster is gone"));
        };
        let id = Uuid::new_v4().to_string();
        let opaque = || Uuid::new_v4().simple().to_string();
        let place = cluster.document["location"].as_str().unwrap_or_default();
        let target = format!(
            "/subscriptions/{}/providers/Microsoft.ContainerService/locations/{place}/operations/{id}?api-version=2025-03-01&t={}&c={}&s={}&h={}",
            key[0],
            asked.now.as_millisecond(),
            opaque(),
            opaque(),
            opaque()
        );
        let lasts = match begun.pool {
            Some(_) => asked.settings.group,
            None => asked.settings.cluster,
        };
        cluster.begin(Running {
            id: id.clone(),
            pool: begun.pool.clone(),
            state: begun.state,
            ends: asked.now + lasts,
            failure: asked.failure(),
        });
        let mut answer = match (&begun.pool, begun.state) {
            (_, "Deleting") => Answer::of(202, &Value::Null),
            (None, _) => Answer::of(begun.status, &cluster.document),
            (Some(pool), _) => Answer {
                status: begun.status,
                ..cluster.show_pool(pool)?
            },
        };
        let url = format!("http://{}{target}", asked.call.header("host"));
        answer.headers.push(("azure-asyncoperation", url));
        let document =
            json!({"name": id, "status": "InProgress", "startTime": asked.now.to_string()});
        if self.operations.len() == KEPT {
            let runs = |one: &Operation| one.document["status"] == "InProgress";
            self.operations.retain(|_, one| runs(one));
        }
        self.operations.insert(id, Operation { document, target });
        Ok(answer)
    }

    fn settle(&mut self, now: Timestamp) {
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
        self.settle(now);
        Some(self.find(name)?.document.clone())
    }

    /// Applies a console edit.
    pub fn edit(&mut self, name: &str, edit: &Edit, now: Timestamp) -> Result<(), &'static str> {
        self.settle(now);
        let cluster = self.find(name).ok_or("no such cluster")?;
        let lasts = cluster.edit(edit)?;
        let Some(key) = self.key(name).filter(|_| lasts) else {
            return Ok(());
        };
        let id = Uuid::new_v4().to_string();
        if let Some(cluster) = self.clusters.get_mut(&key) {
            cluster.begin(Running {
                id,
                pool: edit.pool.clone(),
                state: "Updating",
                ends: now + edit.lasts(),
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
        self.settle(now);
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
