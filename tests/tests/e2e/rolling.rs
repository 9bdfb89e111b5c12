//! Three replicas restart one at a time while clients and agents keep working.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use evenkeel_tests::{
    harness::{Agent, ControlPlane, Target, Timings, etcd::Etcd},
    wire::{Connection, Endpoint, WireResponse},
};
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::e2e::{ARRIVES, JOINS};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const REPLICAS: usize = 3;
const CLIENTS: usize = 6;
const ROUNDS: usize = 2;

#[derive(Default)]
struct Counts {
    requests: AtomicUsize,
    retries: AtomicUsize,
}

/// A client that uses one replica until a request fails, and then switches to the next.
struct Client {
    endpoints: Vec<Endpoint>,
    at: usize,
    connection: Option<Connection>,
    counts: Arc<Counts>,
}

impl Client {
    async fn try_send(
        &mut self,
        method: &Method,
        path: &str,
        body: &Value,
    ) -> Result<WireResponse, String> {
        if self.connection.is_none() {
            let connected = self.endpoints[self.at].connect().await;
            self.connection = Some(connected.map_err(|error| error.to_string())?);
        }
        let connection = self.connection.as_mut().ok_or("no connection")?;
        let body = if body.is_null() {
            bytes::Bytes::new()
        } else {
            body.to_string().into()
        };
        let response = connection
            .send(method.clone(), path, "application/json", body)
            .await
            .map_err(|error| error.to_string())?;
        if response.code.is_success() {
            Ok(response)
        } else {
            Err(response.text())
        }
    }

    /// Sends a request, and retries it once on the next replica. Panics if the retry fails too.
    async fn send(&mut self, method: Method, path: &str, body: Value) -> Value {
        self.counts.requests.fetch_add(1, Ordering::Relaxed);
        let first = match self.try_send(&method, path, &body).await {
            Ok(response) => return response.json().unwrap_or_default(),
            Err(first) => first,
        };
        self.counts.retries.fetch_add(1, Ordering::Relaxed);
        self.connection = None;
        self.at = (self.at + 1) % self.endpoints.len();
        match self.try_send(&method, path, &body).await {
            Ok(response) => response.json().unwrap_or_default(),
            Err(second) => panic!("{method} {path} failed twice: {first}; {second}"),
        }
    }

    async fn run(mut self, number: usize, stop: CancellationToken) {
        for round in 0_u64.. {
            if stop.is_cancelled() {
                return;
            }
            let name = format!("c{number}-{round}");
            let path = format!("{CONFIG_MAPS}/{name}");
            let map = json!({"metadata": {"name": name}, "data": {"step": "1"}});
            let mut map = self.send(Method::POST, CONFIG_MAPS, map).await;
            map["data"]["step"] = "2".into();
            self.send(Method::PUT, &path, map).await;
            let read = self.send(Method::GET, &path, Value::Null).await;
            assert_eq!(read["data"]["step"], "2", "{name}");
            self.send(Method::DELETE, &path, Value::Null).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_beyond_a_retry_while_replicas_restart_one_after_the_other() {
    let etcd = Etcd::start();
    let mut replicas = Vec::new();
    for _ in 0..REPLICAS {
        replicas.push(ControlPlane::start_with(Timings::SHORT, &[&etcd.flag()]).await);
    }
    let servers: Vec<_> = replicas
        .iter()
        .map(|replica| format!("https://{}", replica.address))
        .collect();
    let (mut members, mut agents) = (Vec::new(), Vec::new());
    for name in ["one", "two", "three", "four"] {
        let member = match name {
            "one" => Target::start(name).await,
            _ => Target::simulated(name, "eu-west-1").await,
        };
        let mut flags = replicas[0].join_flags(name);
        let at = flags.iter().position(|flag| flag == "--server");
        flags[at.expect("a server") + 1] = servers.join(",");
        agents.push(Agent::start(
            name,
            &flags,
            &member.kubeconfig,
            &replicas[0],
            &[],
        ));
        members.push(member);
    }
    for member in &members {
        replicas[0]
            .wait_for_ready_status(&member.name, "True", JOINS)
            .await;
    }

    let (counts, stop) = (Arc::new(Counts::default()), CancellationToken::new());
    let endpoints: Vec<_> = replicas.iter().map(ControlPlane::admin_endpoint).collect();
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = Client {
            endpoints: endpoints.clone(),
            at: number % REPLICAS,
            connection: None,
            counts: Arc::clone(&counts),
        };
        clients.spawn(client.run(number, stop.clone()));
    }
    for _ in 0..ROUNDS {
        for replica in &mut replicas {
            let status = replica.process().terminate(ARRIVES).await;
            assert!(status.success(), "{status}");
            replica.restart().await;
            // Wait until the clients have failed over and made progress before the next restart.
            let before = counts.requests.load(Ordering::Relaxed);
            while counts.requests.load(Ordering::Relaxed) < before + 20 * CLIENTS {
                assert!(clients.try_join_next().is_none(), "a client failed");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
    stop.cancel();
    while let Some(ended) = clients.join_next().await {
        ended.expect("no request fails twice");
    }
    let count = |counter: &AtomicUsize| counter.load(Ordering::Relaxed);
    let (requests, retries) = (count(&counts.requests), count(&counts.retries));
    eprintln!("{requests} requests, {retries} of them retried");
    assert!(retries >= REPLICAS, "too few retries to test failover");

    let events = replicas[0].object("/api/v1/events").await.expect("events");
    let unknown_events = events["items"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|event| event["reason"] == "ClusterStatusUnknown");
    assert_eq!(unknown_events.count(), 0, "a cluster turned Unknown");
}
