//! An API server and the HostedCluster controller on an in-memory store, for tests in paused time.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    Server,
    auth::{Clock, MASTERS, UserInfo},
    kind::{Kind, Registry},
    loopback::Client,
};
use evenkeel_control_plane_clusters::hosted::{
    controller::Controller, install::Installer, metrics::Metrics, rate_limit::AccountLimiter,
    state::SyncStates,
};
use evenkeel_control_plane_identity::registration::ClusterIndex;
use evenkeel_store::{Resource, Store, StoreOptions};
use jiff::Timestamp;
use prometheus_client::registry;
use serde_json::{Value, json};
use tokio::{task::JoinHandle, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::fake_cloud::FakeClouds;

pub const INTERVAL: Duration = Duration::from_mins(5);

pub struct Fixture {
    pub clouds: FakeClouds,
    pub store: Store,
    pub client: Client,
    server: Arc<Server>,
    clock: Clock,
    metrics: registry::Registry,
    running: Option<(CancellationToken, JoinHandle<()>)>,
}

impl Fixture {
    pub async fn new() -> Self {
        let store = Store::in_memory(StoreOptions::new(evenkeel_kinds::attributes()));
        let registry = Registry::new(evenkeel_kinds::kubernetes());
        registry.register(evenkeel_kinds::fleet());
        let server = Server::builder(store.clone(), Arc::new(registry))
            .namespaces(Resource::new("", "namespaces"))
            .build();
        let user = UserInfo {
            name: "evenkeel-control-plane".into(),
            groups: vec![MASTERS.into()],
            ..UserInfo::default()
        };
        let client = Client::new(Arc::clone(&server), Arc::new(user));
        let (began, wall) = (Instant::now(), "2026-01-02T03:04:05Z".parse::<Timestamp>());
        let wall = wall.expect("a time");
        let fixture = Self {
            clouds: FakeClouds::default(),
            store,
            client,
            server,
            clock: Arc::new(move || wall + began.elapsed()),
            metrics: registry::Registry::default(),
            running: None,
        };
        for name in ["default", "clouds"] {
            let namespace = json!({"metadata": {"name": name}});
            fixture.create("", "Namespace", None, namespace).await;
        }
        fixture
    }

    pub fn kind(&self, group: &str, kind: &str) -> Arc<Kind> {
        let table = self.server.registry().table();
        Arc::clone(table.find_kind(group, kind).expect("a kind"))
    }

    fn hosted(&self) -> Arc<Kind> {
        self.kind("hosted.evenkeel.io", "HostedCluster")
    }

    /// Starts the controller, as a new process would.
    pub fn start(&mut self) {
        let metrics = Metrics::default();
        let states = Arc::new(SyncStates::default());
        self.metrics = registry::Registry::default();
        metrics.register(
            &mut self.metrics,
            Arc::clone(&states),
            Arc::clone(&self.clock),
        );
        let (cluster_index, _) = ClusterIndex::of_store(&self.store, CancellationToken::new());
        let controller = Controller {
            store: self.store.clone(),
            client: self.client.clone(),
            kind: self.hosted(),
            events: self.kind("", "Event"),
            secrets: self.kind("", "Secret"),
            clouds: Arc::new(self.clouds.clone()),
            clock: Arc::clone(&self.clock),
            interval: INTERVAL,
            confirms_deletion: false,
            fleet: Arc::default(),
            started: tokio::time::Instant::now(),
            metrics,
            states,
            limiter: AccountLimiter::default(),
            installer: Installer {
                store: self.store.clone(),
                client: self.client.clone(),
                hosted: self.hosted(),
                clusters: self.kind("cluster.karmada.io", "Cluster"),
                secrets: self.kind("", "Secret"),
                config_maps: self.kind("", "ConfigMap"),
                cluster_index,
                image: "registry.example.com/evenkeel-agent:1".to_owned(),
                proxy: None,
            },
        };
        let stop = CancellationToken::new();
        let ended = stop.clone();
        let runtime = self.client.server().runtime(TaskTracker::new(), ended);
        runtime.spawn(controller);
        let task = tokio::spawn(async move { runtime.join().await });
        self.running = Some((stop, task));
    }

    /// Simulates a crash by aborting the task that runs the controller.
    pub async fn kill(&mut self) {
        if let Some((_, task)) = self.running.take() {
            task.abort();
            assert!(task.await.is_err_and(|error| error.is_cancelled()));
        }
    }

    pub async fn create(&self, group: &str, kind: &str, namespace: Option<&str>, object: Value) {
        let created = self
            .client
            .create(&self.kind(group, kind), namespace, object)
            .await;
        created.unwrap_or_else(|failure| panic!("{}", failure.message));
    }

    /// Creates a HostedCluster for EKS with these fields in its config.
    pub async fn eks(&self, name: &str, config: &Value) {
        let mut whole = json!({"displayName": name, "region": "eu-west-1", "imported": false});
        for (field, value) in config.as_object().expect("fields") {
            whole[field] = value.clone();
        }
        let object = json!({"metadata": {"name": name}, "spec": {"eksConfig": whole}});
        self.create("hosted.evenkeel.io", "HostedCluster", None, object)
            .await;
    }

    pub async fn secret(&self, name: &str, key: &str) {
        use base64::{Engine as _, prelude::BASE64_STANDARD};
        let object =
            json!({"metadata": {"name": name}, "data": {"key": BASE64_STANDARD.encode(key)}});
        let kind = self.kind("", "Secret");
        let (client, namespace) = (&self.client, Some("clouds"));
        let patched = client
            .patch_merge(&kind, namespace, name, None, &object, "test")
            .await;
        if patched.is_err() {
            self.create("", "Secret", namespace, object).await;
        }
    }

    pub async fn get(&self, name: &str) -> Option<Value> {
        self.client.get(&self.hosted(), None, name).await.ok()
    }

    pub async fn patch(&self, name: &str, patch: &Value) {
        let kind = self.hosted();
        let patched = self
            .client
            .patch_merge(&kind, None, name, None, patch, "test");
        let patched = patched.await;
        patched.unwrap_or_else(|failure| panic!("{}", failure.message));
    }

    pub async fn delete(&self, name: &str) {
        let any = evenkeel_api::loopback::Preconditions::default();
        let deleted = self.client.delete(&self.hosted(), None, name, &any).await;
        deleted.unwrap_or_else(|failure| panic!("{}", failure.message));
    }

    /// Waits until the object satisfies the predicate, and panics if that takes longer than `within`.
    pub async fn until(&self, name: &str, within: Duration, is: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + within;
        loop {
            let object = self.get(name).await.unwrap_or_default();
            if is(&object) {
                return object;
            }
            assert!(Instant::now() < deadline, "timed out on {name}: {object:#}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    pub async fn events(&self) -> Vec<(String, String)> {
        let events = self.client.list(&self.kind("", "Event"), None, "").await;
        let events = events.unwrap_or_else(|failure| panic!("{}", failure.message));
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let pairs = events
            .iter()
            .map(|event| (text(&event["reason"]), text(&event["message"])));
        pairs.collect()
    }

    /// Returns all metrics in the text exposition format.
    pub fn metrics(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.metrics).expect("text");
        text
    }

    /// Returns the value of the series whose line starts with `line`.
    pub fn metric(&self, line: &str) -> Option<f64> {
        let text = self.metrics();
        let mut lines = text.lines();
        lines.find_map(|found| found.strip_prefix(line)?.trim().parse().ok())
    }
}

/// Returns the status of a condition.
pub fn condition<'a>(object: &'a Value, type_: &str) -> &'a str {
    let conditions = object["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    let condition = conditions.find(|condition| condition["type"] == type_);
    condition.map_or("", |condition| {
        condition["status"].as_str().unwrap_or_default()
    })
}
