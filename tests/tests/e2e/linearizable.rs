//! Linearizability: clients read and write through all replicas while replicas and etcd members are killed, paused and
//! partitioned. Each object's history must show no lost write, no stale read, and no two conflicting writes that succeed.
//!
//! The test runs for 20 seconds, or for the duration in `EVENKEEL_LINEARIZABLE` (such as `30m`).

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use evenkeel_tests::{
    harness::{Ensemble, Fault, Timings, eventually},
    history::{Call, Operation, Outcome, is_linearizable},
    wire::{Connection, Endpoint, WireError, WireResponse},
};
use http::Method;
use parking_lot::Mutex;
use serde_json::json;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const CLIENTS: usize = 8;
/// The number of objects in use at a time.
const OBJECTS: usize = 3;
/// An object is replaced with a new one after this many calls, which keeps the linearizability check fast.
const MAX_CALLS_PER_OBJECT: usize = 120;
const DEADLINE: Duration = Duration::from_secs(3);

/// Returns how long the clients run: `EVENKEEL_LINEARIZABLE`, or 20 seconds.
fn test_duration() -> Duration {
    std::env::var("EVENKEEL_LINEARIZABLE").map_or(Duration::from_secs(20), |text| {
        humantime::parse_duration(&text)
            .unwrap_or_else(|error| panic!("EVENKEEL_LINEARIZABLE={text}: {error}"))
    })
}

/// The history of operations on every object.
struct Recorder {
    origin: Instant,
    values: AtomicU64,
    histories: Mutex<BTreeMap<String, Vec<Operation>>>,
    current: Mutex<[usize; OBJECTS]>,
}

impl Recorder {
    fn new() -> Self {
        Self {
            origin: Instant::now(),
            values: AtomicU64::new(1),
            histories: Mutex::default(),
            current: Mutex::new(std::array::from_fn(|at| at)),
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn pick_object(&self) -> String {
        let mut current = self.current.lock();
        let at = rand::random_range(0..OBJECTS);
        let name = format!("r{}", current[at]);
        if self.histories.lock().get(&name).map_or(0, Vec::len) < MAX_CALLS_PER_OBJECT {
            return name;
        }
        current[at] += OBJECTS;
        format!("r{}", current[at])
    }

    fn add_operation(&self, object: &str, operation: Operation) {
        let mut histories = self.histories.lock();
        histories
            .entry(object.to_owned())
            .or_default()
            .push(operation);
    }
}

/// Returns the value and the resourceVersion of the object in a response.
fn state(response: &WireResponse) -> Option<(u64, String)> {
    let object = response.json().ok()?;
    let value = object["data"]["value"].as_str()?.parse().ok()?;
    let version = object["metadata"]["resourceVersion"].as_str()?;
    Some((value, version.to_owned()))
}

/// Interprets a response. Returns `None` if the call had no effect and observed nothing.
fn outcome(call: Call, response: &Result<WireResponse, WireError>) -> Option<Outcome> {
    let is_read = call == Call::Read;
    let Ok(response) = response else {
        return (!is_read).then_some(Outcome::Unknown);
    };
    match (response.code.as_u16(), call) {
        (200, Call::Read) => Some(Outcome::Found(state(response).map(|(value, _)| value))),
        (404, Call::Read) => Some(Outcome::Found(None)),
        (200 | 201, _) => Some(Outcome::Done),
        (404, _) | (409, Call::Create(_) | Call::Swap { .. }) => Some(Outcome::Rejected),
        // An unconditional update ran out of retries on conflicts, or the request was throttled.
        (409 | 429, _) => None,
        (503 | 504, _) => (!is_read).then_some(Outcome::Unknown),
        _ => panic!("{call:?}: {}: {}", response.code, response.text()),
    }
}

async fn send(
    connection: &mut Connection,
    object: &str,
    call: Call,
    version: Option<&String>,
) -> Result<WireResponse, WireError> {
    let body = |value: u64| {
        let mut metadata = json!({"name": object});
        if let (Call::Swap { .. }, Some(version)) = (call, version) {
            metadata["resourceVersion"] = version.as_str().into();
        }
        json!({"metadata": metadata, "data": {"value": value.to_string()}})
    };
    let path = format!("{CONFIG_MAPS}/{object}");
    match call {
        Call::Read => connection.get(&path).await,
        Call::Create(value) => connection.post(CONFIG_MAPS, &body(value)).await,
        Call::Put(value) | Call::Swap { to: value, .. } => {
            connection.put(&path, &body(value)).await
        }
        Call::Delete => {
            let nothing = bytes::Bytes::new();
            connection.send(Method::DELETE, &path, "", nothing).await
        }
    }
}

/// Sends random calls to random replicas until `stop` is cancelled.
async fn client(
    number: usize,
    endpoints: Vec<Endpoint>,
    recorder: Arc<Recorder>,
    stop: CancellationToken,
) {
    let mut connections: Vec<Option<Connection>> = endpoints.iter().map(|_| None).collect();
    let mut last_seen: HashMap<String, (u64, String)> = HashMap::new();
    while !stop.is_cancelled() {
        let at = rand::random_range(0..endpoints.len());
        if connections[at].is_none() {
            connections[at] = endpoints[at].connect().await.ok();
        }
        let Some(connection) = &mut connections[at] else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        let object = recorder.pick_object();
        let seen = last_seen.get(&object).cloned();
        let value = recorder.values.fetch_add(1, Ordering::Relaxed);
        let call = match (rand::random_range(0..100), &seen) {
            (0..35, _) => Call::Read,
            (35..70, Some((from, _))) => Call::Swap {
                from: *from,
                to: value,
            },
            (70..80, _) => Call::Put(value),
            (80..88, _) => Call::Delete,
            _ => Call::Create(value),
        };
        let begun = recorder.now();
        let version = seen.as_ref().map(|(_, version)| version);
        let response = send(connection, &object, call, version).await;
        let ended = recorder.now();
        if let Some(outcome) = outcome(call, &response) {
            recorder.add_operation(
                &object,
                Operation {
                    client: number,
                    call,
                    outcome,
                    begun,
                    ended,
                },
            );
        }
        match response {
            Ok(response) => {
                if let Some(state) = state(&response).filter(|_| call != Call::Delete) {
                    last_seen.insert(object, state);
                }
            }
            Err(_) => connections[at] = None,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operations_through_all_replicas_are_linearizable() {
    let mut ensemble = Ensemble::start(Timings::SHORT).await;
    ensemble.leader(crate::e2e::ARRIVES).await;
    let endpoints: Vec<_> = ensemble
        .replicas
        .iter()
        .map(|replica| Endpoint {
            deadline: DEADLINE,
            ..replica.admin_endpoint()
        })
        .collect();
    let (recorder, stop) = (Arc::new(Recorder::new()), CancellationToken::new());
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let (endpoints, recorder) = (endpoints.clone(), Arc::clone(&recorder));
        clients.spawn(client(number, endpoints, recorder, stop.clone()));
    }
    let end = Instant::now() + test_duration();
    let mut faults = Vec::new();
    while Instant::now() < end {
        let pause = |range| tokio::time::sleep(Duration::from_millis(rand::random_range(range)));
        pause(500..2_000).await;
        let fault = Fault::any();
        faults.push(fault);
        ensemble.inject(fault);
        pause(500..5_000).await;
        ensemble.recover(fault);
    }
    ensemble.ready().await;
    // The random faults may leave little time for writes. The history must also show what the recovered replicas accept.
    let written = || {
        let histories = recorder.histories.lock();
        let operations = histories.values().flatten();
        operations
            .filter(|operation| operation.outcome == Outcome::Done)
            .count()
    };
    let required = (written() + 20).max(200);
    eventually(
        "the recovered replicas accept writes",
        crate::e2e::ARRIVES,
        async || match written() {
            done if done > required => Ok(()),
            done => Err(format!("{done} of {required} writes succeeded")),
        },
    )
    .await;
    stop.cancel();
    while let Some(ended) = clients.join_next().await {
        ended.expect("no client gets an unexpected response");
    }

    let done = written();
    let histories = std::mem::take(&mut *recorder.histories.lock());
    let objects = histories.len();
    eprintln!("{done} writes to {objects} objects during {faults:?}");
    for (object, mut history) in histories {
        if !is_linearizable(&history) {
            history.sort_by_key(|operation| operation.begun);
            let lines: Vec<_> = history.iter().map(ToString::to_string).collect();
            panic!(
                "the history of {object} is not linearizable, during {faults:?}:\n{}",
                lines.join("\n")
            );
        }
    }
}
