//! Watches the objects on the paths of requests, each by its name. Paths share their watches, and a watch ends with its last reader.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use evenkeel_shared::names::execution_namespace;
use futures::{StreamExt as _, stream::FuturesUnordered};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    endpoints::Parent,
    objects::{GATEWAY_GROUP, items},
};
use crate::{
    client::{ApiClient, RequestError},
    deliver::owning_work,
    metrics::Metrics,
    status::watchers::DiscoveryState,
    watcher::{Event, Sink, WatchTarget, escape, list_and_watch},
};

/// The number of paths that are followed at a time. It keeps a start from sending all lists at once.
const CONCURRENT_PATHS: usize = 8;

/// What one watch covers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Object {
        collection: String,
        name: String,
    },
    /// A workload, of which only the metadata matters.
    Owner {
        collection: String,
        name: String,
    },
    EndpointSlices {
        namespace: String,
        service: String,
    },
    /// The Services of type LoadBalancer. Before Kubernetes 1.31, the server cannot select them.
    LoadBalancers {
        is_selected_by_server: bool,
    },
}

impl Subject {
    fn may_be_custom(&self) -> bool {
        match self {
            Self::Object { collection, .. } => {
                collection.starts_with(&format!("/apis/{GATEWAY_GROUP}/"))
            }
            Self::Owner { collection, .. } => {
                !collection.starts_with("/api/") && !collection.starts_with("/apis/apps/")
            }
            Self::EndpointSlices { .. } | Self::LoadBalancers { .. } => false,
        }
    }

    fn target(&self) -> WatchTarget {
        let (path, selector) = match self {
            Self::Object { collection, name } | Self::Owner { collection, name } => (
                collection.clone(),
                format!("fieldSelector=metadata.name%3D{}", escape(name)),
            ),
            Self::EndpointSlices { namespace, service } => (
                format!(
                    "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices",
                    escape(namespace)
                ),
                format!(
                    "labelSelector=kubernetes.io%2Fservice-name%3D{}",
                    escape(service)
                ),
            ),
            Self::LoadBalancers {
                is_selected_by_server: true,
            } => (
                "/api/v1/services".to_owned(),
                "fieldSelector=spec.type%3DLoadBalancer".to_owned(),
            ),
            Self::LoadBalancers { .. } => ("/api/v1/services".to_owned(), String::new()),
        };
        WatchTarget { path, selector }
    }
}

/// The parts of an object that a path depends on. A change of any other part wakes no reader.
#[derive(Debug, PartialEq)]
pub(super) struct Object {
    pub namespace: String,
    pub name: String,
    /// The Work that has delivered it, or the empty string.
    pub work: String,
    /// When its status was last written.
    pub status_time: Option<Timestamp>,
    /// Its `spec` and `status`, the `endpoints` of an EndpointSlice, or a workload's owner references.
    pub body: Value,
}

/// The objects of a subject by their namespaces and names, without those that are being deleted.
pub(super) type Objects = Arc<BTreeMap<(String, String), Arc<Object>>>;

/// It is `None` until the first list has ended.
type State = Option<Result<Objects, RequestError>>;

struct ObjectSink {
    subject: Subject,
    work_namespace: String,
    state: watch::Sender<State>,
    listed: Objects,
}

impl ObjectSink {
    fn key(object: &Value) -> (String, String) {
        let text = |field: &str| {
            object["metadata"][field]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        (text("namespace"), text("name"))
    }

    fn reduce(&self, mut object: Value) -> Option<Arc<Object>> {
        // A load balancer is taken down while its Service is being deleted.
        if !object["metadata"]["deletionTimestamp"].is_null() {
            return None;
        }
        let mut status_time = items(&object["metadata"]["managedFields"])
            .filter(|entry| entry["subresource"] == "status")
            .filter_map(|entry| entry["time"].as_str()?.parse().ok())
            .max();
        let body = match self.subject {
            Subject::LoadBalancers { .. } if object["spec"]["type"] != "LoadBalancer" => {
                return None;
            }
            Subject::Object { .. } | Subject::LoadBalancers { .. } => {
                json!({"spec": object["spec"].take(), "status": object["status"].take()})
            }
            Subject::EndpointSlices { .. } => json!({"endpoints": object["endpoints"].take()}),
            Subject::Owner { .. } => {
                status_time = None;
                json!({"metadata": {"ownerReferences": object["metadata"]["ownerReferences"]}})
            }
        };
        let (namespace, name) = Self::key(&object);
        Some(Arc::new(Object {
            namespace,
            name,
            work: owning_work(&object, &self.work_namespace).map_or_default(str::to_owned),
            status_time,
            body,
        }))
    }

    fn replace_all(&self, objects: Objects) {
        self.state.send_if_modified(|state| {
            let is_same = matches!(state, Some(Ok(known)) if *known == objects);
            *state = Some(Ok(objects));
            !is_same
        });
    }

    fn replace(&self, key: (String, String), object: Option<Arc<Object>>) {
        self.state.send_if_modified(|state| {
            let Some(Ok(objects)) = state else {
                return false;
            };
            if objects.get(&key) == object.as_ref() {
                return false;
            }
            match object {
                Some(object) => Arc::make_mut(objects).insert(key, object),
                None => Arc::make_mut(objects).remove(&key),
            };
            true
        });
    }
}

impl Sink<Value> for ObjectSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Value>) {
        match event {
            Event::Restart => self.listed = Objects::default(),
            Event::Listed(object) => {
                let key = Self::key(&object);
                if let Some(object) = self.reduce(object) {
                    Arc::make_mut(&mut self.listed).insert(key, object);
                }
            }
            Event::Synced => {
                let listed = std::mem::take(&mut self.listed);
                self.replace_all(listed);
            }
            Event::Changed(object) => self.replace(Self::key(&object), self.reduce(object)),
            Event::Deleted(object) => self.replace(Self::key(&object), None),
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        // For a kind that every member serves, a 404 comes from a proxy and says nothing.
        if failure.is_not_found() && self.subject.may_be_custom() {
            self.replace_all(Objects::default());
            return;
        }
        let is_refused = matches!(failure.code(), Some(400 | 403));
        let is_known = matches!(*self.state.borrow(), Some(Ok(_)));
        if is_refused || !is_known {
            self.state.send_replace(Some(Err(failure.clone())));
        }
    }
}

struct Watch {
    state: watch::Receiver<State>,
    _task: AbortOnDropHandle<()>,
}

/// Values that last for as long as they have a user.
pub(super) struct Pool<K, V>(Mutex<PoolEntries<K, V>>);

struct PoolEntries<K, V> {
    values: BTreeMap<K, Weak<V>>,
    /// The number of entries after the last removal of the unused ones.
    used: usize,
}

impl<K: Ord + Clone, V> Pool<K, V> {
    fn new() -> Self {
        Self(Mutex::new(PoolEntries {
            values: BTreeMap::new(),
            used: 0,
        }))
    }

    pub(super) fn get_or_insert(&self, key: &K, create: impl FnOnce() -> V) -> Arc<V> {
        let mut entries = self.0.lock();
        if let Some(value) = entries.values.get(key).and_then(Weak::upgrade) {
            return value;
        }
        if entries.values.len() > 2 * entries.used {
            entries.values.retain(|_, value| value.strong_count() > 0);
            entries.used = entries.values.len();
        }
        let value = Arc::new(create());
        entries.values.insert(key.clone(), Arc::downgrade(&value));
        value
    }
}

/// What all paths in one member share.
pub(crate) struct Watches {
    pub(super) member: ApiClient,
    pub(super) work_namespace: String,
    pub(super) served: watch::Receiver<DiscoveryState>,
    pub(super) metrics: Metrics,
    pub(super) turns: Semaphore,
    /// The controllers of pods and of their owners, by UID.
    pub(super) parents: Pool<String, Parent>,
    open: Pool<Subject, Watch>,
}

impl Watches {
    pub(crate) fn new(
        member: ApiClient,
        cluster: &str,
        served: watch::Receiver<DiscoveryState>,
        metrics: Metrics,
    ) -> Self {
        Self {
            member,
            work_namespace: execution_namespace(cluster),
            served,
            metrics,
            turns: Semaphore::new(CONCURRENT_PATHS),
            parents: Pool::new(),
            open: Pool::new(),
        }
    }

    fn start(&self, subject: &Subject) -> Watch {
        let (sender, state) = watch::channel(None);
        let sink = ObjectSink {
            subject: subject.clone(),
            work_namespace: self.work_namespace.clone(),
            state: sender,
            listed: Objects::default(),
        };
        let client = self.member.client().clone();
        let task = list_and_watch(client, subject.target(), self.metrics.clone(), sink);
        Watch {
            state,
            _task: AbortOnDropHandle::new(tokio::spawn(task)),
        }
    }
}

/// Reads the objects of one path, and notices when any of them changes afterwards.
pub(super) struct Reader {
    pub watches: Arc<Watches>,
    /// The owners that were looked up, by UID. They stay in the pool for the next reading.
    pub parents: BTreeMap<String, Arc<Parent>>,
    read: BTreeMap<Subject, (Arc<Watch>, watch::Receiver<State>)>,
    due: Option<Instant>,
}

impl Reader {
    pub(super) fn new(watches: Arc<Watches>) -> Self {
        Self {
            watches,
            parents: BTreeMap::new(),
            read: BTreeMap::new(),
            due: None,
        }
    }

    pub(super) async fn list(&mut self, subject: Subject) -> Result<Objects, RequestError> {
        let watch = self
            .watches
            .open
            .get_or_insert(&subject, || self.watches.start(&subject));
        let mut state = watch.state.clone();
        let found = state
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|state| state.clone());
        // After a second reading, a change since the first one still has to be noticed.
        self.read.entry(subject).or_insert((watch, state));
        found.unwrap_or_else(|| Err(RequestError::Silent("the watch has ended".to_owned())))
    }

    /// Returns an object, unless it is missing or being deleted.
    pub(super) async fn get(
        &mut self,
        subject: Subject,
    ) -> Result<Option<Arc<Object>>, RequestError> {
        Ok(self.list(subject).await?.values().next().cloned())
    }

    pub(super) async fn load_balancers(&mut self) -> Result<Objects, RequestError> {
        let subject = |is_selected_by_server| Subject::LoadBalancers {
            is_selected_by_server,
        };
        match self.list(subject(true)).await {
            Err(failure) if failure.code() == Some(400) => self.list(subject(false)).await,
            result => result,
        }
    }

    pub(super) fn read_again_within(&mut self, delay: Duration) {
        let time = Instant::now() + delay;
        self.due = Some(self.due.map_or(time, |due| due.min(time)));
    }

    /// Takes over the watches of a reading that has failed, and keeps the others for the next attempt.
    pub(super) fn absorb(&mut self, other: Self) {
        self.read.extend(other.read);
        self.parents.extend(other.parents);
        self.due = None;
    }

    pub(super) async fn changed(&mut self) {
        let states = self.read.values_mut().map(|(_, state)| state.changed());
        let mut changes: FuturesUnordered<_> = states.collect();
        let due = self.due;
        tokio::select! {
            Some(_) = changes.next() => {}
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            else => std::future::pending().await,
        }
    }
}
