//! A cloud and a store for two HostedClusters. The cloud judges each operation that it is sent.

use std::{collections::BTreeSet, future::ready, sync::Arc};

use evenkeel_hosted::{
    merge::apply_to_base,
    operation::Operation,
    provider::{
        Activity, Class, Cloud, CloudError, ClusterAccess, Observation, OperationLookup, Progress,
        Started,
    },
    reconcile::{Fleet, ObjectPart, ObjectWriter, WriteError, manager},
};
use evenkeel_shared::hosted::Provider;
use futures::future::{BoxFuture, pending};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::edits::{Leaf, pool_names};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential {
    Good,
    Refused,
    OtherAccount,
}

pub struct World {
    pub provider: Provider,
    /// The HostedCluster that creates the cluster, and one that imports it. Either may be null.
    pub objects: [Value; 2],
    pub revision: u64,
    pub upstream: Option<Value>,
    pub made_by: String,
    pub failed_pools: BTreeSet<String>,
    /// The accepted operations, with their tokens.
    pub operations: Vec<(String, Operation, Progress)>,
    /// Whether the cloud runs an operation of its own.
    pub is_busy: bool,
    pub credential: Credential,
    /// The errors for the next requests.
    pub errors: Vec<Class>,
    /// The steps until a crash.
    pub steps: Option<usize>,
    /// The paths whose removal or shrinking a user has asked for since the last restore.
    pub asked: BTreeSet<String>,
    /// The paths whose held operation a user has confirmed.
    pub confirmed: BTreeSet<String>,
    pub log: Vec<String>,
    pub violation: Option<(&'static str, String)>,
}

/// The path under which the deletion of the cluster is asked for.
pub const CLUSTER: &str = "cluster";

impl World {
    pub fn violate(&mut self, rule: &'static str, message: String) {
        self.log.push(format!("! {rule}: {message}"));
        self.violation.get_or_insert((rule, message));
    }

    pub fn is_idle(&self) -> bool {
        let is_running = |last: &(_, _, Progress)| matches!(last.2, Progress::Running(_));
        !self.is_busy && !self.operations.last().is_some_and(is_running)
    }

    /// Returns whether the first object knows that it has created the cluster, or has taken it over.
    pub fn is_managed(&self) -> bool {
        let (status, token) = (&self.objects[0]["status"], json!(self.made_by));
        status["created"] == token
            || status["asked"]
                .as_array()
                .is_some_and(|all| all.contains(&token))
    }

    pub fn store(&mut self, index: usize, mut object: Value) {
        let (old, metadata) = (&self.objects[index], &object["metadata"]);
        let is_changed = old["spec"] != object["spec"]
            || old["metadata"]["deletionTimestamp"] != metadata["deletionTimestamp"];
        let is_gone = metadata["deletionTimestamp"].is_string()
            && metadata["finalizers"].as_array().is_none_or(Vec::is_empty);
        let generation = old["metadata"]["generation"].as_i64().unwrap_or(0);
        self.revision += 1;
        object["metadata"]["generation"] = (generation + i64::from(is_changed)).into();
        object["metadata"]["resourceVersion"] = self.revision.to_string().into();
        self.objects[index] = if is_gone { Value::Null } else { object };
    }

    /// Ends what runs in the cloud. A pool whose creation fails stays, without nodes.
    pub fn finish(&mut self, succeeds: bool) {
        self.is_busy = false;
        let Some((token, operation, progress @ Progress::Running(_))) = self.operations.last_mut()
        else {
            return;
        };
        *progress = if succeeds {
            Progress::Succeeded
        } else {
            Progress::Failed("it failed".into())
        };
        (self.log).push(format!("{}: {progress:?}", operation.title()));
        match (&*operation, &mut self.upstream) {
            (Operation::CreatePool { name, .. }, Some(upstream)) => {
                *upstream = apply_to_base(self.provider, upstream, operation);
                self.failed_pools.extend((!succeeds).then(|| name.clone()));
            }
            _ if !succeeds => {}
            (Operation::CreateCluster { config }, upstream) => {
                let created = upstream.insert(config.clone());
                if self.provider == Provider::Eks {
                    created["nodeGroups"] = json!([]);
                }
                self.made_by.clone_from(token);
                self.failed_pools.clear();
            }
            (Operation::DeleteCluster, upstream) | (_, upstream @ None) => *upstream = None,
            (_, Some(upstream)) => {
                *upstream = apply_to_base(self.provider, upstream, operation);
                let pools = pool_names(self.provider, upstream);
                self.failed_pools.retain(|name| pools.contains(name));
            }
        }
    }

    /// Returns the path of what an operation takes away.
    fn removed_by(&self, operation: &Operation) -> Option<String> {
        let (provider, upstream) = (self.provider, self.upstream.as_ref()?);
        match operation {
            Operation::DeleteCluster => Some(CLUSTER.to_owned()),
            Operation::DeletePool { name } => Some(Leaf::Pool(name.clone()).path(provider)),
            Operation::UpdatePool { name, .. } => {
                let (size, after) = (
                    Leaf::Size(name.clone()),
                    apply_to_base(provider, upstream, operation),
                );
                (size.get(provider, &after) < size.get(provider, upstream))
                    .then(|| size.path(provider))
            }
            _ => None,
        }
    }

    fn judge(&mut self, index: usize, operation: &Operation) {
        let (provider, title) = (self.provider, operation.title());
        if index == 1 && self.objects[0]["status"]["created"].is_string() {
            self.violate("One manager", format!("the second object sent {title}"));
        }
        let Some(path) = self.removed_by(operation) else {
            return;
        };
        let object = &self.objects[index];
        let is_deleting = object["metadata"]["deletionTimestamp"].is_string();
        let existing = pool_names(provider, self.upstream.as_ref().unwrap());
        let mut wanted = pool_names(provider, &object["spec"][provider.config_field()]);
        wanted.retain(|name| {
            operation.pool() != Some(name)
                && (!existing.contains(name) || self.failed_pools.contains(name))
        });
        if is_deleting && object["spec"]["deletionPolicy"] == "Retain" {
            self.violate("Deletion is asked for", format!("{title}, though retained"));
        } else if !self
            .asked
            .contains(if is_deleting { CLUSTER } else { &path })
        {
            self.violate(
                "Disruption is asked for",
                format!("nobody asked to {title}"),
            );
        } else if !is_deleting && !wanted.is_empty() && !self.confirmed.contains(&path) {
            self.violate("Replacement first", format!("{title} before {wanted:?}"));
        }
    }
}

/// The cloud client, the writer and the fleet of one of the two objects.
#[derive(Clone)]
pub struct Handle(pub Arc<Mutex<World>>, pub usize);

pub fn error(class: Class) -> CloudError {
    CloudError {
        class,
        code: "Code".into(),
        message: "no".into(),
        retry_after: None,
    }
}

impl Handle {
    /// Runs a call, unless the process crashes before it. It may also crash before the response.
    fn call<T: Send + 'static>(&self, call: impl FnOnce(&mut World) -> T) -> BoxFuture<'static, T> {
        let mut world = self.0.lock();
        let steps = world.steps;
        world.steps = steps.map(|steps| steps.saturating_sub(2));
        match steps {
            Some(0) => Box::pin(pending()),
            Some(1) => {
                call(&mut world);
                Box::pin(pending())
            }
            _ => Box::pin(ready(call(&mut world))),
        }
    }
}

impl Cloud for Handle {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        self.call(|world| {
            let visible = world.credential == Credential::Good;
            let upstream = world.upstream.clone().filter(|_| visible);
            Ok(upstream.map(|upstream| Observation {
                upstream,
                account: "ours".into(),
                instance: world.made_by.clone(),
                made_by: world.made_by.clone(),
                failed_pools: world.failed_pools.iter().cloned().collect(),
                activity: if world.is_idle() {
                    Activity::Idle
                } else {
                    Activity::Busy("UPDATING".into())
                },
                ..Observation::default()
            }))
        })
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        _: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        self.call(|world| {
            let is_creation = matches!(operation, Operation::CreateCluster { .. });
            let class = if world.credential != Credential::Good {
                Some(Class::Quota)
            } else if is_creation && !world.is_idle() {
                Some(Class::Exists)
            } else {
                world.errors.pop()
            };
            (world.log).push(format!("{} sends {operation:?}: {class:?}", self.1));
            if matches!(class, None | Some(Class::Unanswered)) {
                world.judge(self.1, operation);
                let running = Progress::Running(None);
                (world.operations).push((token.to_owned(), operation.clone(), running));
            }
            class.map_or(Ok(Started::Running(token.to_owned())), |class| {
                Err(error(class))
            })
        })
    }

    fn poll<'a>(
        &'a self,
        operation: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        self.call(|world| {
            let known = world.operations.iter().find(|(token, ..)| token == id);
            Ok(match (world.credential, operation) {
                (Credential::Good, _) => known.unwrap().2.clone(),
                // What another account does not have looks deleted.
                (_, Operation::DeletePool { .. } | Operation::DeleteCluster) => Progress::Succeeded,
                _ => Progress::Failed("not found".into()),
            })
        })
    }

    fn find<'a>(
        &'a self,
        _: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>> {
        self.call(|world| {
            let is_known = world.operations.iter().any(|(known, ..)| known == token);
            Ok(if is_known && world.credential == Credential::Good {
                OperationLookup::Running(token.to_owned())
            } else {
                OperationLookup::Nothing
            })
        })
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        self.call(|world| match world.credential {
            Credential::Good => Ok("ours".to_owned()),
            _ => Ok("theirs".to_owned()),
        })
    }

    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>> {
        Box::pin(pending())
    }
}

impl ObjectWriter for Handle {
    fn save<'a>(
        &'a mut self,
        object: &'a Value,
        part: ObjectPart,
    ) -> BoxFuture<'a, Result<Value, WriteError>> {
        self.call(|world| {
            let mut stored = world.objects[self.1].clone();
            let fields: &[_] = match part {
                ObjectPart::Main => &["metadata", "spec"],
                ObjectPart::Status => &["status"],
            };
            for field in fields {
                stored[field] = object[field].clone();
            }
            world.store(self.1, stored);
            Ok(world.objects[self.1].clone())
        })
    }
}

impl Fleet for Handle {
    fn other_manager(&self, observation: &Observation, _: bool) -> Option<String> {
        let world = self.0.lock();
        let (own, other) = (&world.objects[self.1], &world.objects[1 - self.1]);
        manager::yields_to(own, other, observation).then(|| "other".to_owned())
    }
}
