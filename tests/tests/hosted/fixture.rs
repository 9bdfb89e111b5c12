//! The loop over hosted clusters, pass by pass: a real API server in memory keeps the objects and checks what the loop
//! writes, and time passes when a pass asks for it.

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

/// Between two passes that nobody asked for.
pub const INTERVAL: Duration = Duration::from_mins(5);
/// Passes within which everything must be settled.
const PASSES: usize = 60;

/// An API server.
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

    /// Applies an object; `Err`: the server's words.
    pub async fn create(&self, object: Value) -> Result<Value, String> {
        let created = self.client.create(&self.kind, None, object).await;
        created.map_err(|failure| failure.message)
    }
}

/// How many more steps the process takes: requests to the cloud, their answers, and writes.
#[derive(Clone, Default)]
struct Life {
    steps: Arc<Mutex<Option<usize>>>,
    dead: CancellationToken,
}

impl Life {
    /// Never comes back when there is none left.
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

/// Makes the clients of a pass.
pub type Connect<'a> = Box<dyn Fn(&Value) -> Result<Box<dyn Cloud>, CloudError> + 'a>;

/// One hosted cluster.
pub struct Desk<'a> {
    office: Office,
    name: String,
    pub provider: Provider,
    clock: HandClock,
    connect: Connect<'a>,
    /// Steps until the process dies; `None`: it lives.
    pub steps: Option<usize>,
    /// What was told since the beginning.
    pub told: Vec<Told>,
    /// When the last pass wants the next one.
    again: Option<Duration>,
}

impl<'a> Desk<'a> {
    /// A new object over the test cloud; each pass has clients of its own, as after a start of the process.
    pub async fn new(
        office: &Office,
        ground: &'a Ground,
        provider: Provider,
        config: Value,
    ) -> Self {
        let spec = json!({provider.config_field(): config});
        Self::with(office, ground, provider, spec).await
    }

    /// The same with a whole spec.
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

    /// The same over other clients.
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

    /// The object; null when it is gone.
    pub async fn object(&self) -> Value {
        let got = self.office.client.get(&self.office.kind, None, &self.name);
        got.await.unwrap_or_default()
    }

    /// The same object as it is now, over a copy of the ground.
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

    /// Edits the config, as somebody does with `kubectl edit`; `Err`: the server refuses it.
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

    /// Changes something beside the config.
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

    /// One pass, when the last one wanted it or the interval is over; false: the process died in it.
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

    /// Passes until it is so.
    pub async fn until(&mut self, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        for _ in 0..PASSES {
            assert!(self.pass().await, "{what}: the process died");
            let object = self.object().await;
            if is_so(&object) {
                return object;
            }
        }
        let status = &self.object().await["status"];
        panic!("{what}: not within {PASSES} passes: {status:#}");
    }

    /// Passes until both sides agree and nothing is left to do.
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

/// A condition; null when there is none of this type.
pub fn condition(object: &Value, type_: &str) -> Value {
    let conditions = object["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    let found = conditions.find(|condition| condition["type"] == type_);
    found.cloned().unwrap_or_default()
}

/// Something that ends with the process, at any step.
struct Mortal<T> {
    inner: T,
    life: Life,
}

impl<T> Mortal<T> {
    /// Two steps: one before, and one before the answer is known.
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
