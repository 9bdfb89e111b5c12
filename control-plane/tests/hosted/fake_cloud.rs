//! Fake clouds that can hang, throttle, reject a key, lose a response, and be edited out of band.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_hosted::{
    operation::Operation,
    provider::{
        Activity, Class, Cloud, CloudError, Clouds, ClusterAccess, Observation, OperationLookup,
        Progress, Started, Target,
    },
};
use evenkeel_shared::hosted::Provider;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

/// How long an operation takes.
const OPERATION_DURATION: Duration = Duration::from_secs(40);

/// How a provider responds to every call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Behaviour {
    #[default]
    Healthy,
    Hangs,
    Throttles(Option<Duration>),
}

/// An operation that a cloud has accepted.
#[derive(Clone, Debug)]
pub struct AcceptedOperation {
    pub cluster: String,
    pub token: String,
    pub operation: Operation,
    at: Instant,
    done: bool,
}

/// One request.
#[derive(Clone, Debug)]
pub struct Call {
    pub provider: Provider,
    pub cluster: String,
    pub what: &'static str,
    pub at: Instant,
}

#[derive(Default)]
pub struct CloudState {
    pub upstream: BTreeMap<String, Value>,
    pub accepted: Vec<AcceptedOperation>,
    pub calls: Vec<Call>,
    pub behaviours: HashMap<Provider, Behaviour>,
    /// The only key that is accepted. With `None`, any key or no key is accepted.
    pub key: Option<String>,
    /// The error that the next mutating request returns.
    pub next_error: Option<CloudError>,
    /// The credentials that the cloud issues for every cluster.
    pub access: Option<ClusterAccess>,
    /// The steps until the simulated crash. Each request has two: before the cloud accepts it, and before its response arrives.
    pub steps_left: Option<usize>,
}

#[derive(Clone, Default)]
pub struct FakeClouds(pub Arc<Mutex<CloudState>>);

pub fn error(class: Class, code: &str) -> CloudError {
    CloudError {
        class,
        code: code.into(),
        message: "message from the cloud".into(),
        retry_after: None,
    }
}

impl Clouds for FakeClouds {
    fn query_headers<'a>(
        &'a self,
        _: &'a Target,
        _: &'a str,
    ) -> BoxFuture<'a, Result<Vec<(String, String)>, CloudError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn connect(&self, target: &Target) -> Result<Box<dyn Cloud>, CloudError> {
        let key = target.credential.as_ref().and_then(|data| data.get("key"));
        Ok(Box::new(FakeClient {
            clouds: self.clone(),
            provider: target.provider,
            cluster: target.provider.cluster_name(&target.config).to_owned(),
            key: key.map(|key| String::from_utf8_lossy(key).into_owned()),
        }))
    }
}

struct FakeClient {
    clouds: FakeClouds,
    provider: Provider,
    cluster: String,
    key: Option<String>,
}

fn never<T: Send + 'static>() -> BoxFuture<'static, T> {
    std::future::pending().boxed()
}

impl CloudState {
    /// Consumes one step. Returns false once the process has crashed.
    fn take_step(&mut self) -> bool {
        match &mut self.steps_left {
            None => true,
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                true
            }
        }
    }

    /// Applies the operations that have run for long enough.
    fn finish_operations(&mut self) {
        let mut accepted = std::mem::take(&mut self.accepted);
        for accepted in &mut accepted {
            if !accepted.done && accepted.at.elapsed() >= OPERATION_DURATION {
                accepted.done = true;
                self.apply(&accepted.cluster, &accepted.operation);
            }
        }
        self.accepted = accepted;
    }

    fn apply(&mut self, cluster: &str, operation: &Operation) {
        match operation {
            Operation::CreateCluster { config } => {
                let mut upstream = config.clone();
                for (field, value) in [("tags", json!({})), ("loggingTypes", json!([]))] {
                    if upstream[field].is_null() {
                        upstream[field] = value;
                    }
                }
                self.upstream.insert(cluster.to_owned(), upstream);
            }
            Operation::DeleteCluster => {
                self.upstream.remove(cluster);
            }
            Operation::UpdateCluster { changes, .. } => {
                let upstream = self.upstream.get_mut(cluster).expect("a cluster");
                for change in changes {
                    let path = change.path.to_string();
                    let key = path.strip_prefix("tags[");
                    match key.and_then(|rest| rest.strip_suffix(']')) {
                        Some(key) => upstream["tags"][key] = change.to.clone().unwrap_or_default(),
                        None => upstream[path.as_str()] = change.to.clone().unwrap_or_default(),
                    }
                }
            }
            other => panic!("{other:?} is not in these tests"),
        }
    }
}

impl FakeClient {
    /// Records and handles a request. `None` means that it never returns.
    fn handle<T>(
        &self,
        what: &'static str,
        response: impl FnOnce(&mut CloudState) -> Result<T, CloudError>,
    ) -> Option<Result<T, CloudError>> {
        let mut world = self.clouds.0.lock();
        world.calls.push(Call {
            provider: self.provider,
            cluster: self.cluster.clone(),
            what,
            at: Instant::now(),
        });
        match world
            .behaviours
            .get(&self.provider)
            .cloned()
            .unwrap_or_default()
        {
            Behaviour::Healthy => {}
            Behaviour::Hangs => return None,
            Behaviour::Throttles(retry_after) => {
                let error = error(Class::Throttled, "TooManyRequests");
                return Some(Err(CloudError {
                    retry_after,
                    ..error
                }));
            }
        }
        if world.key.is_some() && world.key != self.key {
            return Some(Err(error(Class::Credentials, "InvalidKey")));
        }
        if !world.take_step() {
            return None;
        }
        world.finish_operations();
        let response = response(&mut world);
        world.take_step().then_some(response)
    }
}

fn ready<T: Send + 'static>(response: Option<T>) -> BoxFuture<'static, T> {
    match response {
        None => never(),
        Some(response) => async { response }.boxed(),
    }
}

impl Cloud for FakeClient {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        ready(self.handle("observe", |world| {
            let mut running = world.accepted.iter();
            let busy = running.any(|accepted| accepted.cluster == self.cluster && !accepted.done);
            let upstream = world.upstream.get(&self.cluster).cloned();
            Ok(upstream.map(|upstream| Observation {
                upstream,
                activity: if busy {
                    Activity::Busy("UPDATING".into())
                } else {
                    Activity::Idle
                },
                ..Observation::default()
            }))
        }))
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        _: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        ready(self.handle("start", |world| {
            if let Some(next_error) = world.next_error.take() {
                return Err(next_error);
            }
            world.accepted.push(AcceptedOperation {
                cluster: self.cluster.clone(),
                token: token.to_owned(),
                operation: operation.clone(),
                at: Instant::now(),
                done: false,
            });
            Ok(Started::Running(token.to_owned()))
        }))
    }

    fn poll<'a>(
        &'a self,
        _: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        ready(self.handle("poll", |world| {
            let accepted = world.accepted.iter().find(|accepted| accepted.token == id);
            Ok(match accepted {
                Some(accepted) if accepted.done => Progress::Succeeded,
                _ => Progress::Running(None),
            })
        }))
    }

    fn find<'a>(
        &'a self,
        _: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>> {
        ready(self.handle("find", |world| {
            let mut accepted = world.accepted.iter();
            Ok(if accepted.any(|accepted| accepted.token == token) {
                OperationLookup::Running(token.to_owned())
            } else {
                OperationLookup::Nothing
            })
        }))
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        ready(Some(Ok(String::new())))
    }

    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>> {
        ready(self.handle("access", |world| {
            let access = world.access.clone();
            access.ok_or_else(|| error(Class::NotFound, "NoAccess"))
        }))
    }
}
