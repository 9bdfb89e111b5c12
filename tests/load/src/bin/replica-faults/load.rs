//! Clients that write and read through any available replica, and record which writes were acknowledged.

use std::{collections::HashSet, sync::Arc, time::Duration};

use evenkeel_tests::{
    harness::Ensemble,
    wire::{Endpoint, WireResponse},
};
use http::{StatusCode, header};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

const WRITERS: usize = 4;
const DEADLINE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const POLICIES: &str = "/apis/policy.karmada.io/v1alpha1/namespaces/default/propagationpolicies";
/// A read that the replica serves from its cache.
const CACHED_READ: &str = "/api/v1/namespaces/default?resourceVersion=0";

/// The requests that a client sends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Task {
    /// Creates objects at a path.
    Write(&'static str),
    /// Reads from the cache, which may be stale.
    Read,
}

/// The running clients.
pub struct Load {
    stop: CancellationToken,
    clients: JoinSet<Option<()>>,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    acknowledged: Vec<(&'static str, String)>,
    without_retry_after: Vec<String>,
    /// For each client: the time of its last successful request, and the longest gap between two successful requests.
    waits: Vec<(Task, Instant, Duration)>,
}

/// Availability and durability as the clients observed them.
pub struct ClientStats {
    /// The longest gap between two acknowledged writes of one client.
    pub max_write_gap: Duration,
    /// The longest gap between two successful cached reads.
    pub max_read_gap: Duration,
    pub acknowledged: usize,
    pub lost: usize,
    /// Error responses without a `Retry-After` header.
    pub without_retry_after: Vec<String>,
}

impl Load {
    /// Starts the clients. With `with_workloads`, one more client creates Deployments, so that the controllers write too.
    pub async fn start(ensemble: &Ensemble, with_workloads: bool) -> Self {
        let mut tasks = vec![Task::Write(CONFIG_MAPS); WRITERS];
        tasks.push(Task::Read);
        if with_workloads {
            create_policy(ensemble).await;
            tasks.push(Task::Write(DEPLOYMENTS));
        }
        let endpoints: Vec<_> = ensemble
            .replicas
            .iter()
            .map(|replica| Endpoint {
                deadline: DEADLINE,
                ..replica.admin_endpoint()
            })
            .collect();
        let now = Instant::now();
        let shared = Arc::new(Mutex::new(Shared {
            waits: tasks.iter().map(|task| (*task, now, PAUSE)).collect(),
            ..Shared::default()
        }));
        let (stop, mut clients) = (CancellationToken::new(), JoinSet::new());
        let run = uuid::Uuid::new_v4().simple().to_string();
        for (number, task) in tasks.into_iter().enumerate() {
            let client = Client {
                endpoints: endpoints.clone(),
                number,
                task,
                name: format!("w{run}-{number}"),
                shared: Arc::clone(&shared),
            };
            clients.spawn(stop.clone().run_until_cancelled_owned(client.run()));
        }
        Self {
            stop,
            clients,
            shared,
        }
    }

    /// Stops the clients, and checks that every acknowledged object exists.
    pub async fn stop(mut self, ensemble: &Ensemble) -> ClientStats {
        self.stop.cancel();
        while self.clients.join_next().await.is_some() {}
        let mut existing = HashSet::new();
        for path in [CONFIG_MAPS, DEPLOYMENTS] {
            let listed = ensemble.replicas[0].object(path).await;
            let listed =
                listed.unwrap_or_else(|why| panic!("failed to list the written objects: {why}"));
            let items = listed["items"].as_array().into_iter().flatten();
            let names = items.filter_map(|item| item["metadata"]["name"].as_str());
            existing.extend(names.map(|name| (path, name.to_owned())));
        }
        let shared = std::mem::take(&mut *self.shared.lock());
        let longest = |reads: bool| {
            let waits = shared.waits.iter();
            waits
                .filter(|(task, ..)| (*task == Task::Read) == reads)
                .map(|(_, last, longest)| last.elapsed().max(*longest))
                .max()
                .unwrap_or_default()
        };
        let lost = shared.acknowledged.iter();
        ClientStats {
            max_write_gap: longest(false),
            max_read_gap: longest(true),
            acknowledged: shared.acknowledged.len(),
            lost: lost.filter(|object| !existing.contains(*object)).count(),
            without_retry_after: shared.without_retry_after,
        }
    }
}

/// Creates a policy that propagates all Deployments to member `m0`.
async fn create_policy(ensemble: &Ensemble) {
    let policy = json!({
        "apiVersion": "policy.karmada.io/v1alpha1",
        "kind": "PropagationPolicy",
        "metadata": {"name": "all"},
        "spec": {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}],
            "placement": {"clusterAffinity": {"clusterNames": ["m0"]}},
        },
    });
    let endpoint = ensemble.replicas[0].admin_endpoint();
    let response = endpoint
        .once(http::Method::POST, POLICIES, Some(&policy))
        .await
        .unwrap_or_else(|error| panic!("failed to create the policy: {error}"));
    let exists = response.code.is_success() || response.code == StatusCode::CONFLICT;
    assert!(exists, "failed to create the policy: {}", response.text());
}

fn object(path: &str, name: &str) -> Value {
    if path == CONFIG_MAPS {
        return json!({"metadata": {"name": name}});
    }
    let labels = json!({"app": name});
    json!({
        "metadata": {"name": name},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"containers": [{"name": "main", "image": "registry.example/web:1"}]},
            },
        },
    })
}

struct Client {
    endpoints: Vec<Endpoint>,
    number: usize,
    task: Task,
    name: String,
    shared: Arc<Mutex<Shared>>,
}

impl Client {
    /// Sends requests to one replica, and fails over to the next one when a request fails.
    async fn run(self) {
        let mut connection = None;
        let mut at = self.number;
        for number in 0..u64::MAX {
            let name = format!("{}-{number}", self.name);
            if connection.is_none() {
                connection = self.endpoints[at % self.endpoints.len()]
                    .connect()
                    .await
                    .ok();
            }
            let response = match (&mut connection, self.task) {
                (None, _) => None,
                (Some(connection), Task::Read) => connection.get(CACHED_READ).await.ok(),
                (Some(connection), Task::Write(path)) => {
                    connection.post(path, &object(path, &name)).await.ok()
                }
            };
            if !self.record_response(name, response) {
                connection = None;
                at += 1;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Records a response, and returns whether the request succeeded.
    fn record_response(&self, name: String, response: Option<WireResponse>) -> bool {
        let Some(response) = response else {
            return false;
        };
        let mut shared = self.shared.lock();
        if !response.code.is_success() {
            if !response.headers.contains_key(header::RETRY_AFTER) {
                let without_retry_after = format!("{}: {}", response.code, response.text());
                shared.without_retry_after.push(without_retry_after);
            }
            return false;
        }
        let (_, last, longest) = &mut shared.waits[self.number];
        *longest = last.elapsed().max(*longest);
        *last = Instant::now();
        if let Task::Write(path) = self.task {
            shared.acknowledged.push((path, name));
        }
        true
    }
}
