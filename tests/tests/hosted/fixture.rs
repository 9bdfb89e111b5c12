//! Runs the hosted cluster reconciler one reconcile at a time. A real in-memory API server stores and validates its writes,
//! and the clock advances by the delay that each reconcile requests.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    Server,
    auth::{MASTERS, UserInfo},
    kind::{Kind, Registry},
    loopback::{Client, Preconditions},
};
use evenkeel_control_plane_clusters::hosted::writer::ApiWriter;
use evenkeel_hosted::{
    operation::Operation,
    provider::{
        Cloud, CloudError, Clouds, ClusterAccess, Observation, OperationLookup, Progress, Started,
    },
    reconcile::{Context, HostedEvent, ObjectPart, ObjectWriter, WriteError, reconcile},
};
use evenkeel_shared::hosted::Provider;
use evenkeel_store::{Resource, Store, StoreOptions};
use evenkeel_tests::clock::ManualClock;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::clouds::CloudFixture;

/// The refresh interval, used when a reconcile requests no earlier requeue.
pub const INTERVAL: Duration = Duration::from_mins(5);
/// The maximum number of reconciles that a test waits for a condition.
const MAX_RECONCILES: usize = 60;

/// An in-memory API server that serves HostedClusters.
#[derive(Clone)]
pub struct ApiFixture {
    client: Client,
    kind: Arc<Kind>,
}

impl ApiFixture {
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
        created.map_err(|error| error.message)
    }
}

/// Counts down the steps until a simulated crash. A step is a cloud request, a cloud response or a write to the API server.
#[derive(Clone, Default)]
struct CrashPoint {
    steps: Arc<Mutex<Option<usize>>>,
    crashed: CancellationToken,
}

impl CrashPoint {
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
            self.crashed.cancel();
            std::future::pending::<()>().await;
        }
    }
}

/// Builds the cloud client for one reconcile.
pub type Connect<'a> = Box<dyn Fn(&Value) -> Result<Box<dyn Cloud>, CloudError> + 'a>;

/// One HostedCluster under test.
pub struct HostedFixture<'a> {
    api: ApiFixture,
    name: String,
    pub provider: Provider,
    clock: ManualClock,
    connect: Connect<'a>,
    /// The steps left until the simulated crash, or `None` for no crash.
    pub steps: Option<usize>,
    /// All events recorded so far.
    pub events: Vec<HostedEvent>,
    /// The requeue delay that the last reconcile requested.
    requeue_after: Option<Duration>,
}

impl<'a> HostedFixture<'a> {
    /// Creates a HostedCluster backed by the fake cloud. Each reconcile gets new clients, as after a restart.
    pub async fn new(
        api: &ApiFixture,
        env: &'a CloudFixture,
        provider: Provider,
        config: Value,
    ) -> Self {
        let spec = json!({provider.config_field(): config});
        Self::with_spec(api, env, provider, spec).await
    }

    /// Creates a HostedCluster from a whole spec.
    pub async fn with_spec(
        api: &ApiFixture,
        env: &'a CloudFixture,
        provider: Provider,
        spec: Value,
    ) -> Self {
        let connect: Connect<'a> =
            Box::new(move |config| env.clouds().connect(&env.target(provider, config)));
        Self::with_clients(api, env.clock.clone(), provider, spec, connect).await
    }

    /// Creates a HostedCluster whose cloud clients come from `connect`.
    pub async fn with_clients(
        api: &ApiFixture,
        clock: ManualClock,
        provider: Provider,
        spec: Value,
        connect: Connect<'a>,
    ) -> Self {
        let name = format!("c-{}", Uuid::new_v4());
        let object = json!({"metadata": {"name": name}, "spec": spec});
        let created = api.create(object).await;
        created.unwrap_or_else(|message| panic!("{message}"));
        Self {
            api: api.clone(),
            name,
            provider,
            clock,
            connect,
            steps: None,
            events: Vec::new(),
            requeue_after: Some(Duration::ZERO),
        }
    }

    /// Returns the HostedCluster, or null if it has been deleted.
    pub async fn object(&self) -> Value {
        let got = self.api.client.get(&self.api.kind, None, &self.name);
        got.await.unwrap_or_default()
    }

    /// Returns a copy of the HostedCluster in its current state, backed by another fake cloud.
    pub async fn fork<'b>(&self, env: &'b CloudFixture) -> HostedFixture<'b> {
        let object = self.object().await;
        let mut copy =
            HostedFixture::with_spec(&self.api, env, self.provider, object["spec"].clone()).await;
        let mut fresh = copy.object().await;
        fresh["status"] = object["status"].clone();
        fresh["metadata"]["finalizers"] = object["metadata"]["finalizers"].clone();
        let kind = &copy.api.kind;
        let updated = copy.api.client.update(kind, None, fresh.clone()).await;
        let updated = updated.unwrap_or_else(|error| panic!("{}", error.message));
        fresh["metadata"] = updated["metadata"].clone();
        let written = copy.api.client.update_status(kind, None, fresh).await;
        written.unwrap_or_else(|error| panic!("{}", error.message));
        copy.requeue_after = Some(Duration::ZERO);
        copy
    }

    /// Edits the provider config as `kubectl edit` would, or returns the server's error message.
    pub async fn try_edit(&mut self, edit: impl FnOnce(&mut Value)) -> Result<(), String> {
        let mut object = self.object().await;
        edit(&mut object["spec"][self.provider.config_field()]);
        self.requeue_after = Some(Duration::ZERO);
        let kind = &self.api.kind;
        let written = self.api.client.update(kind, None, object).await;
        written.map(drop).map_err(|error| error.message)
    }

    pub async fn edit(&mut self, edit: impl FnOnce(&mut Value)) {
        let edited = self.try_edit(edit).await;
        edited.unwrap_or_else(|message| panic!("{message}"));
    }

    /// Applies a merge patch to the whole object.
    pub async fn patch(&mut self, patch: &Value) {
        let (client, kind) = (&self.api.client, &self.api.kind);
        let patched = client.patch_merge(kind, None, &self.name, None, patch, "test");
        let patched = patched.await;
        patched.unwrap_or_else(|error| panic!("{}", error.message));
        self.requeue_after = Some(Duration::ZERO);
    }

    pub async fn delete(&mut self) {
        let any = Preconditions::default();
        let kind = &self.api.kind;
        let deleted = self.api.client.delete(kind, None, &self.name, &any);
        let deleted = deleted.await;
        deleted.unwrap_or_else(|error| panic!("{}", error.message));
        self.requeue_after = Some(Duration::ZERO);
    }

    /// Advances the clock to the next requeue or refresh, and reconciles once. Returns false if the simulated crash happened.
    pub async fn reconcile(&mut self) -> bool {
        self.clock
            .advance(self.requeue_after.take().unwrap_or(INTERVAL).min(INTERVAL));
        let object = self.object().await;
        if object.is_null() {
            return true;
        }
        let crash_point = CrashPoint {
            steps: Arc::new(Mutex::new(self.steps)),
            crashed: CancellationToken::new(),
        };
        let config = &object["spec"][self.provider.config_field()];
        let cloud = (self.connect)(config).map(|inner| -> Box<dyn Cloud> {
            Box::new(Crashable {
                inner,
                crash_point: crash_point.clone(),
            })
        });
        let mut writer = Crashable {
            inner: ApiWriter {
                client: self.api.client.clone(),
                kind: Arc::clone(&self.api.kind),
                last_written: None,
            },
            crash_point: crash_point.clone(),
        };
        let token = Uuid::new_v4().to_string();
        let now = self.clock.now();
        let (pass, ended) = tokio::select! {
            done = reconcile(object, cloud, &mut writer, Context::new(&token, now)) => done,
            () = crash_point.crashed.cancelled() => {
                self.requeue_after = Some(Duration::ZERO);
                return false;
            }
        };
        self.steps = *crash_point.steps.lock();
        self.events.extend(pass.told);
        self.requeue_after = pass.again.map(|again| again.max(Duration::from_secs(1)));
        match ended {
            Ok(()) => {}
            Err(WriteError::Overtaken) => self.requeue_after = Some(Duration::ZERO),
            Err(WriteError::Failed(message)) => panic!("{message}"),
        }
        true
    }

    /// Reconciles until `is_done` holds for the object, and returns the object.
    pub async fn reconcile_until(&mut self, what: &str, is_done: impl Fn(&Value) -> bool) -> Value {
        for _ in 0..MAX_RECONCILES {
            assert!(self.reconcile().await, "{what}: unexpected crash");
            let object = self.object().await;
            if is_done(&object) {
                return object;
            }
        }
        let status = &self.object().await["status"];
        panic!("{what}: not within {MAX_RECONCILES} reconciles: {status:#}");
    }

    /// Reconciles until the spec and the cloud are in sync.
    pub async fn sync(&mut self, what: &str) -> Value {
        self.reconcile_until(what, is_synced).await
    }

    /// Creates a HostedCluster, and reconciles until it is in sync.
    pub async fn synced(env: &'a CloudFixture, provider: Provider, config: Value) -> Self {
        let mut hosted = Self::new(&ApiFixture::new(), env, provider, config).await;
        hosted.sync("the cluster is created or imported").await;
        env.cloud.take_log();
        hosted
    }

    /// Reconciles until `Synced` has this reason, and returns its message.
    pub async fn wait_for_reason(&mut self, reason: &str) -> String {
        let object = self
            .reconcile_until(reason, |object| {
                condition(object, "Synced")["reason"] == reason
            })
            .await;
        condition(&object, "Synced")["message"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    pub async fn config(&self) -> Value {
        self.object().await["spec"][self.provider.config_field()].clone()
    }
}

pub fn is_synced(object: &Value) -> bool {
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
struct Crashable<T> {
    inner: T,
    crash_point: CrashPoint,
}

impl<T> Crashable<T> {
    /// Runs a call with two crash points: before the request, and before the response is returned.
    async fn call<A>(&self, call: impl Future<Output = A>) -> A {
        self.crash_point.step().await;
        let response = call.await;
        self.crash_point.step().await;
        response
    }
}

impl Cloud for Crashable<Box<dyn Cloud>> {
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
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>> {
        self.call(self.inner.find(operation, token)).boxed()
    }

    fn deletion_blockers(&self) -> BoxFuture<'_, Result<Vec<String>, CloudError>> {
        self.call(self.inner.deletion_blockers()).boxed()
    }

    fn clean_up(&self) -> BoxFuture<'_, ()> {
        self.call(self.inner.clean_up()).boxed()
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        self.call(self.inner.account()).boxed()
    }

    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>> {
        self.call(self.inner.access()).boxed()
    }
}

impl ObjectWriter for Crashable<ApiWriter> {
    fn save<'a>(
        &'a mut self,
        object: &'a Value,
        part: ObjectPart,
    ) -> BoxFuture<'a, Result<Value, WriteError>> {
        async move {
            self.crash_point.step().await;
            self.inner.save(object, part).await
        }
        .boxed()
    }
}
