//! Runs the hosted cluster reconciler one reconcile at a time. A real in-memory API server stores and validates its writes,
//! and the clock advances by the delay that each reconcile requests.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    Server,
    auth::{MASTERS, UserInfo},
    kind::{Kind, Registry},
    loopback::{Client, Preconditions},
};
use evenkeel_control_plane::controllers::hosted::writer::ApiLedger;
use evenkeel_hosted::{
    operation::Operation,
    provider::{Access, Cloud, CloudError, Clouds, Found, Observation, Progress, Started},
    reconcile::{Ledger, Part, Told, WriteError, turn},
};
use evenkeel_shared::hosted::Provider;
use evenkeel_store::{Resource, Store, StoreOptions};
use evenkeel_tests::clock::HandClock;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::clouds::Ground;

/// The refresh interval, used when a reconcile requests no earlier requeue.
pub const INTERVAL: Duration = Duration::from_mins(5);
/// The maximum number of reconciles that a test waits for a condition.
const PASSES: usize = 60;

/// An in-memory API server that serves HostedClusters.
#[derive(Clone)]
pub struct Office {
    client: Client,
    kind: Arc<Kind>,
}

impl Office {
    pub fn new() -> Self {
        let store = Store::in_memory(StoreOptions::new(evenkeel_kinds::attributes()));
        let registry = Registry::new(evenkeel_kinds::kubernetes());
        registry.register(evenkeel_kinds::fleet());
        let server = Server::builder(store, Arc::new(registry))
            .namespaces(Resource::new("", "namespaces"))
            .build();
        let kind = server.registry().table();
        let kind = kind.find_kind("hosted.evenkeel.io", "HostedCluster");
        let kind = Arc::clone(kind.expect("the kind"));
        let user = UserInfo {
            name: "evenkeel-control-plane".into(),
            groups: vec![MASTERS.into()],
            ..UserInfo::default()
        };
        Self {
            client: Client::new(server, Arc::new(user)),
            kind,
        }
    }

    /// Creates an object, or returns the server's error message.
    pub async fn create(&self, object: Value) -> Result<Value, String> {
        let created = self.client.create(&self.kind, None, object).await;
        created.map_err(|failure| failure.message)
    }
}

/// Counts down the steps until a simulated crash. A step is a cloud request, a cloud response or a write to the API server.
#[derive(Clone, Default)]
struct Life {
    steps: Arc<Mutex<Option<usize>>>,
    dead: CancellationToken,
}

impl Life {
    /// Takes one step. If none is left, signals the crash and never returns.
    async fn step(&self) {
        let is_over = {
            let mut steps = self.steps.lock();
            match &mut *steps {
                None => false,
                Some(0) => true,
                Some(left) => {
                    *left -= 1;
                    false
                }
            }
        };
        if is_over {
            self.dead.cancel();
            std::future::pending::<()>().await;
        }
    }
}

/// Builds the cloud client for one reconcile.
pub type Connect<'a> = Box<dyn Fn(&Value) -> Result<Box<dyn Cloud>, CloudError> + 'a>;

/// One HostedCluster under test.
pub struct Desk<'a> {
    office: Office,
    name: String,
    pub provider: Provider,
    clock: HandClock,
    connect: Connect<'a>,
    /// The steps left until the simulated crash, or `None` for no crash.
    pub steps: Option<usize>,
    /// All events recorded so far.
    pub told: Vec<Told>,
    /// The requeue delay that the last reconcile requested.
    again: Option<Duration>,
}

impl<'a> Desk<'a> {
    /// Creates a HostedCluster backed by the fake cloud. Each reconcile gets new clients, as after a restart.
    pub async fn new(
        office: &Office,
        ground: &'a Ground,
        provider: Provider,
        config: Value,
    ) -> Self {
        let spec = json!({provider.config_field(): config});
        Self::with(office, ground, provider, spec).await
    }

    /// Creates a HostedCluster from a whole spec.
    pub async fn with(
        office: &Office,
        ground: &'a Ground,
        provider: Provider,
        spec: Value,
    ) -> Self {
        let connect: Connect<'a> =
            Box::new(move |config| ground.clouds().connect(&ground.target(provider, config)));
        Self::over(office, ground.clock.clone(), provider, spec, connect).await
    }

    /// Creates a HostedCluster whose cloud clients come from `connect`.
    pub async fn over(
        office: &Office,
        clock: HandClock,
        provider: Provider,
        spec: Value,
        connect: Connect<'a>,
    ) -> Self {
        let name = format!("c-{}", Uuid::new_v4());
        let object = json!({"metadata": {"name": name}, "spec": spec});
        let created = office.create(object).await;
        created.unwrap_or_else(|words| panic!("{words}"));
        Self {
            office: office.clone(),
            name,
            provider,
            clock,
            connect,
            steps: None,
            told: Vec::new(),
            again: Some(Duration::ZERO),
        }
    }

    /// Returns the HostedCluster, or null if it has been deleted.
    pub async fn object(&self) -> Value {
        let got = self.office.client.get(&self.office.kind, None, &self.name);
        got.await.unwrap_or_default()
    }

    /// Returns a copy of the HostedCluster in its current state, backed by another fake cloud.
    pub async fn copy<'b>(&self, ground: &'b Ground) -> Desk<'b> {
        let object = self.object().await;
        let mut copy =
            Desk::with(&self.office, ground, self.provider, object["spec"].clone()).await;
        let mut fresh = copy.object().await;
        fresh["status"] = object["status"].clone();
        fresh["metadata"]["finalizers"] = object["metadata"]["finalizers"].clone();
        let kind = &copy.office.kind;
        let held = copy.office.client.update(kind, None, fresh.clone()).await;
        let held = held.unwrap_or_else(|failure| panic!("{}", failure.message));
        fresh["metadata"] = held["metadata"].clone();
        let written = copy.office.client.update_status(kind, None, fresh).await;
        written.unwrap_or_else(|failure| panic!("{}", failure.message));
        copy.again = Some(Duration::ZERO);
        copy
    }

    /// Edits the provider config as `kubectl edit` would, or returns the server's error message.
    pub async fn try_edit(&mut self, edit: impl FnOnce(&mut Value)) -> Result<(), String> {
        let mut object = self.object().await;
        edit(&mut object["spec"][self.provider.config_field()]);
        self.again = Some(Duration::ZERO);
        let kind = &self.office.kind;
        let written = self.office.client.update(kind, None, object).await;
        written.map(drop).map_err(|failure| failure.message)
    }

    pub async fn edit(&mut self, edit: impl FnOnce(&mut Value)) {
        let edited = self.try_edit(edit).await;
        edited.unwrap_or_else(|words| panic!("{words}"));
    }

    /// Applies a merge patch to the whole object.
    pub async fn patch(&mut self, patch: &Value) {
        let (client, kind) = (&self.office.client, &self.office.kind);
        let patched = client.patch_merge(kind, None, &self.name, None, patch, "test");
        let patched = patched.await;
        patched.unwrap_or_else(|failure| panic!("{}", failure.message));
        self.again = Some(Duration::ZERO);
    }

    pub async fn delete(&mut self) {
        let any = Preconditions::default();
        let kind = &self.office.kind;
        let deleted = self.office.client.delete(kind, None, &self.name, &any);
        let deleted = deleted.await;
        deleted.unwrap_or_else(|failure| panic!("{}", failure.message));
        self.again = Some(Duration::ZERO);
    }

    /// Advances the clock to the next requeue or refresh, and reconciles once. Returns false if the simulated crash happened.
    pub async fn pass(&mut self) -> bool {
        self.clock
            .pass(self.again.take().unwrap_or(INTERVAL).min(INTERVAL));
        let object = self.object().await;
        if object.is_null() {
            return true;
        }
        let life = Life {
            steps: Arc::new(Mutex::new(self.steps)),
            dead: CancellationToken::new(),
        };
        let config = &object["spec"][self.provider.config_field()];
        let cloud = (self.connect)(config).map(|inner| -> Box<dyn Cloud> {
            Box::new(Mortal {
                inner,
                life: life.clone(),
            })
        });
        let mut ledger = Mortal {
            inner: ApiLedger {
                client: self.office.client.clone(),
                kind: Arc::clone(&self.office.kind),
                left: None,
            },
            life: life.clone(),
        };
        let token = Uuid::new_v4().to_string();
        let now = self.clock.now();
        let (pass, ended) = tokio::select! {
            done = turn(object, cloud, &mut ledger, &token, now) => done,
            () = life.dead.cancelled() => {
                self.again = Some(Duration::ZERO);
                return false;
            }
        };
        self.steps = *life.steps.lock();
        self.told.extend(pass.told);
        self.again = pass.again.map(|again| again.max(Duration::from_secs(1)));
        match ended {
            Ok(()) => {}
            Err(WriteError::Overtaken) => self.again = Some(Duration::ZERO),
            Err(WriteError::Failed(words)) => panic!("{words}"),
        }
        true
    }

    /// Reconciles until `is_done` holds for the object, and returns the object.
    pub async fn until(&mut self, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        for _ in 0..PASSES {
            assert!(self.pass().await, "{what}: unexpected crash");
            let object = self.object().await;
            if is_so(&object) {
                return object;
            }
        }
        let status = &self.object().await["status"];
        panic!("{what}: not within {PASSES} reconciles: {status:#}");
    }

    /// Reconciles until the spec and the cloud are in sync.
    pub async fn settle(&mut self, what: &str) -> Value {
        self.until(what, is_settled).await
    }

    pub async fn config(&self) -> Value {
        self.object().await["spec"][self.provider.config_field()].clone()
    }
}

pub fn is_settled(object: &Value) -> bool {
    let status = &object["status"];
    let none = |field: &str| status[field].as_array().is_none_or(Vec::is_empty);
    status["phase"] == "Active"
        && condition(object, "Synced")["status"] == "True"
        && none("drift")
        && none("conflicts")
}

/// Returns the condition of this type, or null if there is none.
pub fn condition(object: &Value, type_: &str) -> Value {
    let conditions = object["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    let found = conditions.find(|condition| condition["type"] == type_);
    found.cloned().unwrap_or_default()
}

/// Wraps a cloud client or a writer, so that the simulated crash can interrupt any of its calls.
struct Mortal<T> {
    inner: T,
    life: Life,
}

impl<T> Mortal<T> {
    /// Runs a call with two crash points: before the request, and before the response is returned.
    async fn call<A>(&self, call: impl Future<Output = A>) -> A {
        self.life.step().await;
        let answer = call.await;
        self.life.step().await;
        answer
    }
}

impl Cloud for Mortal<Box<dyn Cloud>> {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        self.call(self.inner.observe()).boxed()
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        self.call(self.inner.start(operation, seen, token)).boxed()
    }

    fn poll<'a>(
        &'a self,
        operation: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        self.call(self.inner.poll(operation, id)).boxed()
    }

    fn find<'a>(
        &'a self,
        operation: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Found, CloudError>> {
        self.call(self.inner.find(operation, token)).boxed()
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        self.call(self.inner.account()).boxed()
    }

    fn access(&self) -> BoxFuture<'_, Result<Access, CloudError>> {
        self.call(self.inner.access()).boxed()
    }
}

impl Ledger for Mortal<ApiLedger> {
    fn save<'a>(
        &'a mut self,
        object: &'a Value,
        part: Part,
    ) -> BoxFuture<'a, Result<Value, WriteError>> {
        async move {
            self.life.step().await;
            self.inner.save(object, part).await
        }
        .boxed()
    }
}
