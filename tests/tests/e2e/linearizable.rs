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
    wire::{Answer, Connection, Endpoint, WireError},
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
const CALLS: usize = 120;
const DEADLINE: Duration = Duration::from_secs(3);

/// Returns how long the clients run: `EVENKEEL_LINEARIZABLE`, or 20 seconds.
fn span() -> Duration {
    std::env::var("EVENKEEL_LINEARIZABLE").map_or(Duration::from_secs(20), |text| {
        humantime::parse_duration(&text)
            .unwrap_or_else(|error| panic!("EVENKEEL_LINEARIZABLE={text}: {error}"))
    })
}

/// The history of operations on every object.
struct Record {
    origin: Instant,
    values: AtomicU64,
    histories: Mutex<BTreeMap<String, Vec<Operation>>>,
    current: Mutex<[usize; OBJECTS]>,
}

impl Record {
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

    fn object(&self) -> String {
        let mut current = self.current.lock();
        let at = rand::random_range(0..OBJECTS);
        let name = format!("r{}", current[at]);
        if self.histories.lock().get(&name).map_or(0, Vec::len) < CALLS {
            return name;
        }
        current[at] += OBJECTS;
        format!("r{}", current[at])
    }

    fn note(&self, object: &str, operation: Operation) {
        let mut histories = self.histories.lock();
        histories
            .entry(object.to_owned())
            .or_default()
            .push(operation);
    }
}

/// Returns the value and the resourceVersion of the object in a response.
fn state(answer: &Answer) -> Option<(u64, String)> {
    let object = answer.json().ok()?;
    let value = object["data"]["value"].as_str()?.parse().ok()?;
    let version = object["metadata"]["resourceVersion"].as_str()?;
    Some((value, version.to_owned()))
}

/// Interprets a response. Returns `None` if the call had no effect and observed nothing.
fn outcome(call: Call, answer: &Result<Answer, WireError>) -> Option<Outcome> {
    let is_read = call == Call::Read;
    let Ok(answer) = answer else {
        return (!is_read).then_some(Outcome::Unknown);
    };
    match (answer.code.as_u16(), call) {
        (200, Call::Read) => Some(Outcome::Found(state(answer).map(|(value, _)| value))),
        (404, Call::Read) => Some(Outcome::Found(None)),
        (200 | 201, _) => Some(Outcome::Done),
        (404, _) | (409, Call::Create(_) | Call::Swap { .. }) => Some(Outcome::Refused),
        // An unconditional update ran out of retries on conflicts, or the request was throttled.
        (409 | 429, _) => None,
        (503 | 504, _) => (!is_read).then_some(Outcome::Unknown),
        _ => panic!("{call:?}: {}: {}", answer.code, answer.text()),
    }
}

async fn send(
    connection: &mut Connection,
    object: &str,
    call: Call,
    version: Option<&String>,
) -> Result<Answer, WireError> {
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
    record: Arc<Record>,
    stop: CancellationToken,
) {
    let mut connections: Vec<Option<Connection>> = endpoints.iter().map(|_| None).collect();
    let mut known: HashMap<String, (u64, String)> = HashMap::new();
    while !stop.is_cancelled() {
        let at = rand::random_range(0..endpoints.len());
        if connections[at].is_none() {
            connections[at] = endpoints[at].connect().await.ok();
        }
        let Some(connection) = &mut connections[at] else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        let object = record.object();
        let seen = known.get(&object).cloned();
        let value = record.values.fetch_add(1, Ordering::Relaxed);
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
        let begun = record.now();
        let version = seen.as_ref().map(|(_, version)| version);
        let answer = send(connection, &object, call, version).await;
        let ended = record.now();
        if let Some(outcome) = outcome(call, &answer) {
            record.note(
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
        match answer {
            Ok(answer) => {
                if let Some(state) = state(&answer).filter(|_| call != Call::Delete) {
                    known.insert(object, state);
                }
            }
            Err(_) => connections[at] = None,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_clients_of_all_replicas_see_has_an_order() {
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
    let (record, stop) = (Arc::new(Record::new()), CancellationToken::new());
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let (endpoints, record) = (endpoints.clone(), Arc::clone(&record));
        clients.spawn(client(number, endpoints, record, stop.clone()));
    }
    let end = Instant::now() + span();
    let mut struck = Vec::new();
    while Instant::now() < end {
        let pause = |range| tokio::time::sleep(Duration::from_millis(rand::random_range(range)));
        pause(500..2_000).await;
        let fault = Fault::any();
        struck.push(fault);
        ensemble.strike(fault);
        pause(500..5_000).await;
        ensemble.mend(fault);
    }
    ensemble.ready().await;
    // The random faults may leave little time for writes. The history must also show what the recovered replicas accept.
    let written = || {
        let histories = record.histories.lock();
        let operations = histories.values().flatten();
        operations
            .filter(|operation| operation.outcome == Outcome::Done)
            .count()
    };
    let wanted = (written() + 20).max(200);
    eventually(
        "the recovered replicas accept writes",
        crate::e2e::ARRIVES,
        async || match written() {
            done if done > wanted => Ok(()),
            done => Err(format!("{done} of {wanted} writes succeeded")),
        },
    )
    .await;
    stop.cancel();
    while let Some(ended) = clients.join_next().await {
        ended.expect("no client gets an unexpected response");
    }

    let done = written();
    let histories = std::mem::take(&mut *record.histories.lock());
    let objects = histories.len();
    eprintln!("{done} writes to {objects} objects during {struck:?}");
    for (object, mut history) in histories {
        if !is_linearizable(&history) {
            history.sort_by_key(|operation| operation.begun);
            let lines: Vec<_> = history.iter().map(ToString::to_string).collect();
            panic!(
                "the history of {object} is not linearizable, during {struck:?}:\n{}",
                lines.join("\n")
            );
        }
    }
}
