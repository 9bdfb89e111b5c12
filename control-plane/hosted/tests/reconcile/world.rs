//! A fake asynchronous cloud and a fake store, which can simulate a crash of the process at any step.

use std::sync::Arc;

use evenkeel_hosted::{
    operation::Operation,
    provider::{
        Activity, Class, Cloud, CloudError, ClusterAccess, Observation, OperationLookup, Progress,
        Started,
    },
    reconcile::{Context, ObjectPart, ObjectWriter, ReconcileOutcome, WriteError, reconcile},
};
use futures::{FutureExt, future::BoxFuture};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};

/// The reconciler's environment: the stored object, the cloud, and the number of steps until a crash.
#[derive(Default)]
pub struct World {
    pub object: Value,
    pub version: u64,
    pub upstream: Option<Value>,
    /// The ID that distinguishes clusters of the same name.
    pub instance: String,
    /// The creation token that the cluster reports.
    pub made_by: String,
    /// The account of the credential.
    pub account: String,
    /// The operations that the cloud accepted: the token, the operation, and the polls until it completes.
    pub accepted: Vec<(String, Operation, usize)>,
    /// The tokens of the completed operations.
    pub done: Vec<String>,
    /// The error to return for the next operation.
    pub next_error: Option<CloudError>,
    /// The number of steps until the crash, or `None` for no crash.
    pub steps: Option<usize>,
    pub reconciles: u64,
    pub now: Timestamp,
}

impl World {
    /// Counts one step. Returns false if the process has crashed.
    fn step(&mut self) -> bool {
        match &mut self.steps {
            None => true,
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                true
            }
        }
    }

    fn apply(&mut self, operation: &Operation) {
        match operation {
            Operation::CreateCluster { config } => {
                let mut upstream = config.clone();
                for (field, value) in [("tags", json!({})), ("loggingTypes", json!([]))] {
                    if upstream[field].is_null() {
                        upstream[field] = value;
                    }
                }
                self.upstream = Some(upstream);
            }
            Operation::DeleteCluster => self.upstream = None,
            Operation::UpdateCluster { changes, .. } => {
                let upstream = self.upstream.as_mut().expect("a cluster");
                for change in changes {
                    let path = change.path.to_string();
                    match path
                        .strip_prefix("tags[")
                        .and_then(|rest| rest.strip_suffix(']'))
                    {
                        Some(key) => upstream["tags"][key] = change.to.clone().unwrap_or_default(),
                        None => upstream[path.as_str()] = change.to.clone().unwrap_or_default(),
                    }
                }
            }
            Operation::DeletePool { name } => {
                let upstream = self.upstream.as_mut().expect("a cluster");
                let pools = upstream["nodeGroups"].as_array_mut().expect("groups");
                pools.retain(|pool| pool["nodegroupName"] != name.as_str());
            }
            other => {
                let upstream = self.upstream.as_mut().expect("a cluster");
                *upstream = evenkeel_hosted::merge::apply_to_base(
                    evenkeel_shared::hosted::Provider::Eks,
                    upstream,
                    other,
                );
            }
        }
    }
}

#[derive(Clone, Default)]
pub struct Fixture(pub Arc<Mutex<World>>);

fn hang<T: 'static>() -> BoxFuture<'static, T> {
    std::future::pending().boxed()
}

impl Cloud for Fixture {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        let mut world = self.0.lock();
        if !world.step() {
            return hang();
        }
        let busy = world
            .accepted
            .iter()
            .find(|(token, ..)| !world.done.contains(token));
        let activity = busy.map_or(Activity::Idle, |_| Activity::Busy("UPDATING".into()));
        let seen = world.upstream.clone().map(|upstream| Observation {
            upstream,
            activity,
            account: world.account.clone(),
            instance: world.instance.clone(),
            made_by: world.made_by.clone(),
            ..Observation::default()
        });
        async { Ok(seen) }.boxed()
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        _: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        let mut world = self.0.lock();
        if !world.step() {
            return hang();
        }
        let next_error = world.next_error.take();
        let takes = next_error
            .as_ref()
            .is_none_or(|next_error| next_error.class == Class::Unanswered);
        if takes {
            world
                .accepted
                .push((token.to_owned(), operation.clone(), 1));
        }
        if !world.step() {
            return hang();
        }
        let response = match next_error {
            Some(error) => Err(error),
            None => Ok(Started::Running(token.to_owned())),
        };
        async { response }.boxed()
    }

    fn poll<'a>(
        &'a self,
        operation: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        let mut world = self.0.lock();
        if !world.step() {
            return hang();
        }
        let accepted = world
            .accepted
            .iter_mut()
            .find(|(token, ..)| token == id)
            .expect("the operation was started");
        let response = if accepted.2 > 0 {
            accepted.2 -= 1;
            Progress::Running(None)
        } else {
            if !world.done.contains(&id.to_owned()) {
                world.apply(operation);
                world.done.push(id.to_owned());
            }
            Progress::Succeeded
        };
        async { Ok(response) }.boxed()
    }

    fn find<'a>(
        &'a self,
        _: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>> {
        let mut world = self.0.lock();
        if !world.step() {
            return hang();
        }
        let found = world.accepted.iter().any(|(known, ..)| known == token);
        let response = if found {
            OperationLookup::Running(token.to_owned())
        } else {
            OperationLookup::Nothing
        };
        async { Ok(response) }.boxed()
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        let account = self.0.lock().account.clone();
        async { Ok(account) }.boxed()
    }

    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>> {
        hang()
    }
}

impl ObjectWriter for Fixture {
    fn save<'a>(
        &'a mut self,
        object: &'a Value,
        part: ObjectPart,
    ) -> BoxFuture<'a, Result<Value, WriteError>> {
        let mut world = self.0.lock();
        if !world.step() {
            return hang();
        }
        if object["metadata"]["resourceVersion"] != world.object["metadata"]["resourceVersion"] {
            return async { Err(WriteError::Overtaken) }.boxed();
        }
        // Like the real validation, allow a create-only field to change only to the value in the stored upstreamSpec.
        let groups = |object: &Value| object["spec"]["eksConfig"]["securityGroups"].clone();
        let (old, new) = (groups(&world.object), groups(object));
        let known = &world.object["status"]["eksStatus"]["upstreamSpec"]["securityGroups"];
        if part == ObjectPart::Main && !old.is_null() && new != old && new != *known {
            let message = "securityGroups: field is immutable".to_owned();
            return async { Err(WriteError::Failed(message)) }.boxed();
        }
        if part == ObjectPart::Main && object["spec"]["eksConfig"]["loggingTypes"][0] == "odd" {
            let message = "loggingTypes: unsupported value".to_owned();
            return async { Err(WriteError::Failed(message)) }.boxed();
        }
        let mut stored = object.clone();
        let (kept, from) = match part {
            ObjectPart::Main => ("status", world.object["status"].clone()),
            ObjectPart::Status => ("spec", world.object["spec"].clone()),
        };
        stored[kept] = from;
        world.version += 1;
        stored["metadata"]["resourceVersion"] = world.version.to_string().into();
        world.object = stored.clone();
        if !world.step() {
            return hang();
        }
        async { Ok(stored) }.boxed()
    }
}

impl Fixture {
    /// Builds the environment. If `upstream` is given, the object is recorded as its creator.
    pub fn new(config: &Value, upstream: Option<Value>) -> Self {
        let world = Self::default();
        let mut whole = json!({"displayName": "c", "region": "r", "imported": false});
        for (field, value) in config.as_object().expect("a config") {
            whole[field] = value.clone();
        }
        {
            let mut world = world.0.lock();
            let status = upstream.as_ref().map(|_| json!({"created": "t0"}));
            world.object = json!({"metadata": {"name": "c", "resourceVersion": "0"}, "spec": {"eksConfig": whole}, "status": status});
            world.upstream = upstream;
            world.now = "2026-01-02T03:04:05Z".parse().expect("a time");
        }
        world
    }

    /// Runs one reconcile. Returns `None` if the process crashed during it.
    pub fn reconcile_once(&self) -> Option<ReconcileOutcome> {
        let (object, token, now) = {
            let mut world = self.0.lock();
            world.reconciles += 1;
            (
                world.object.clone(),
                format!("t{}", world.reconciles),
                world.now,
            )
        };
        let cloud: Box<dyn Cloud> = Box::new(self.clone());
        let mut writer = self.clone();
        let future = reconcile(object, Ok(cloud), &mut writer, Context::new(&token, now));
        let (outcome, ended) = future.now_or_never()?;
        ended.expect("there is no write conflict");
        Some(outcome)
    }

    pub fn converge(&self) {
        for _ in 0..12 {
            self.reconcile_once().expect("no crash is scheduled");
        }
    }

    pub fn edit(&self, field: &str, value: Value) {
        let mut world = self.0.lock();
        world.version += 1;
        world.object["metadata"]["resourceVersion"] = world.version.to_string().into();
        world.object["spec"]["eksConfig"][field] = value;
    }

    pub fn edit_in_console(&self, field: &str, value: Value) {
        self.0.lock().upstream.as_mut().expect("a cluster")[field] = value;
    }

    pub fn config(&self, field: &str) -> Value {
        self.0.lock().object["spec"]["eksConfig"][field].clone()
    }

    pub fn upstream(&self, field: &str) -> Value {
        self.0.lock().upstream.as_ref().expect("a cluster")[field].clone()
    }

    pub fn status(&self, pointer: &str) -> Value {
        self.0.lock().object["status"]
            .pointer(pointer)
            .cloned()
            .unwrap_or_default()
    }

    pub fn condition(&self, type_: &str) -> Value {
        let conditions = self.status("/conditions");
        let mut conditions = conditions.as_array().expect("conditions").iter();
        conditions
            .find(|condition| condition["type"] == type_)
            .cloned()
            .unwrap_or_default()
    }

    pub fn accepted(&self) -> Vec<String> {
        self.0
            .lock()
            .accepted
            .iter()
            .map(|(_, operation, _)| operation.title())
            .collect()
    }

    pub fn reject_next(&self, class: Class) {
        self.0.lock().next_error = Some(CloudError {
            class,
            code: "SomeCode".into(),
            message: "message from the cloud".into(),
            retry_after: None,
        });
    }
}
