//! Fake clouds that can hang, throttle, reject a key, lose a response, and be edited out of band.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_hosted::{
    operation::Operation,
    provider::{
        Access, Activity, Class, Cloud, CloudError, Clouds, Found, Observation, Progress, Started,
        Target,
    },
};
use evenkeel_shared::hosted::Provider;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

/// How long an operation takes.
const TAKES: Duration = Duration::from_secs(40);

/// How a provider responds to every call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Mood {
    #[default]
    Well,
    Hangs,
    Throttles(Option<Duration>),
}

/// An operation that a cloud has accepted.
#[derive(Clone, Debug)]
pub struct Taken {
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
pub struct World {
    pub upstream: BTreeMap<String, Value>,
    pub taken: Vec<Taken>,
    pub calls: Vec<Call>,
    pub moods: HashMap<Provider, Mood>,
    /// The only key that is accepted. With `None`, any key or no key is accepted.
    pub key: Option<String>,
    /// The error that the next mutating request returns.
    pub refusal: Option<CloudError>,
    /// The credentials that the cloud issues for every cluster.
    pub access: Option<Access>,
    /// The steps until the simulated crash. Each request has two: before the cloud accepts it, and before its response arrives.
    pub lives: Option<usize>,
}

#[derive(Clone, Default)]
pub struct Sky(pub Arc<Mutex<World>>);

pub fn error(class: Class, code: &str) -> CloudError {
    CloudError {
        class,
        code: code.into(),
        message: "message from the cloud".into(),
        retry_after: None,
    }
}

impl Clouds for Sky {
    fn connect(&self, target: &Target) -> Result<Box<dyn Cloud>, CloudError> {
        let key = target.credential.as_ref().and_then(|data| data.get("key"));
        Ok(Box::new(One {
            sky: self.clone(),
            provider: target.provider,
            cluster: target.provider.cluster_name(&target.config).to_owned(),
            key: key.map(|key| String::from_utf8_lossy(key).into_owned()),
        }))
    }
}

struct One {
    sky: Sky,
    provider: Provider,
    cluster: String,
    key: Option<String>,
}

fn never<T: Send + 'static>() -> BoxFuture<'static, T> {
    std::future::pending().boxed()
}

impl World {
    /// Consumes one step. Returns false once the process has crashed.
    fn lives(&mut self) -> bool {
        match &mut self.lives {
            None => true,
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                true
            }
        }
    }

    /// Applies the operations that have run for long enough.
    fn settle(&mut self) {
        let mut taken = std::mem::take(&mut self.taken);
        for taken in &mut taken {
            if !taken.done && taken.at.elapsed() >= TAKES {
                taken.done = true;
                self.apply(&taken.cluster, &taken.operation);
            }
        }
        self.taken = taken;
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

impl One {
    /// Records and handles a request. `None` means that it never returns.
    fn ask<T>(
        &self,
        what: &'static str,
        answer: impl FnOnce(&mut World) -> Result<T, CloudError>,
    ) -> Option<Result<T, CloudError>> {
        let mut world = self.sky.0.lock();
        world.calls.push(Call {
            provider: self.provider,
            cluster: self.cluster.clone(),
            what,
            at: Instant::now(),
        });
        match world.moods.get(&self.provider).cloned().unwrap_or_default() {
            Mood::Well => {}
            Mood::Hangs => return None,
            Mood::Throttles(retry_after) => {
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
        if !world.lives() {
            return None;
        }
        world.settle();
        let answer = answer(&mut world);
        world.lives().then_some(answer)
    }
}

fn ready<T: Send + 'static>(answer: Option<T>) -> BoxFuture<'static, T> {
    match answer {
        None => never(),
        Some(answer) => async { answer }.boxed(),
    }
}

impl Cloud for One {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        ready(self.ask("observe", |world| {
            let mut running = world.taken.iter();
            let busy = running.any(|taken| taken.cluster == self.cluster && !taken.done);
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
        ready(self.ask("start", |world| {
            if let Some(refusal) = world.refusal.take() {
                return Err(refusal);
            }
            world.taken.push(Taken {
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
        ready(self.ask("poll", |world| {
            let taken = world.taken.iter().find(|taken| taken.token == id);
            Ok(match taken {
                Some(taken) if taken.done => Progress::Succeeded,
                _ => Progress::Running(None),
            })
        }))
    }

    fn find<'a>(
        &'a self,
        _: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Found, CloudError>> {
        ready(self.ask("find", |world| {
            let mut taken = world.taken.iter();
            Ok(if taken.any(|taken| taken.token == token) {
                Found::Running(token.to_owned())
            } else {
                Found::Nothing
            })
        }))
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        ready(Some(Ok(String::new())))
    }

    fn access(&self) -> BoxFuture<'_, Result<Access, CloudError>> {
        ready(self.ask("access", |world| {
            let access = world.access.clone();
            access.ok_or_else(|| error(Class::NotFound, "NoAccess"))
        }))
    }
}
