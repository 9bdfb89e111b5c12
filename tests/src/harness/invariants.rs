//! Looks at every change of workloads' copies in simulated members, for as long as a test runs, and holds that
//!
//! 1. no healthy copy goes while no other one is healthy,
//! 2. no object that was placed goes without a Work that was deleted before: a tombstone,
//! 3. the replicas over the fleet are never more than allowed.
//!
//! It hears of tombstones from the control plane, which may be killed meanwhile: its watch goes on where it was.

use std::{collections::HashSet, sync::Arc, time::Duration};

use evenkeel_shared::{
    names::cluster_of_namespace,
    well_known::{MANAGED_LABEL, WORK_NAME_ANNOTATION},
};
use evenkeel_store::{EventKind, Key, Resource, Scope, Store};
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::task::JoinSet;

use super::{ControlPlane, Target, eventually};
use crate::{
    watch::Watch,
    wire::{Endpoint, WireError},
};

const WORKS: &str = "/apis/work.karmada.io/v1alpha1/works";
/// What is there of a control plane that was killed may come late.
const PATIENCE: Duration = Duration::from_secs(30);

/// What a test allows of one workload.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Replicas over the fleet: the template's, and those of copies that are on their way out.
    pub replicas: i64,
    /// The last healthy copy may go: the test deletes the workload, or its policy wants the old copy to go first.
    pub may_end: bool,
}

impl Limits {
    /// So many replicas, and a healthy copy all the time.
    pub fn most(replicas: i64) -> Self {
        Self {
            replicas,
            may_end: false,
        }
    }

    /// The same while the test ends a workload.
    #[must_use]
    pub fn ending(self) -> Self {
        Self {
            may_end: true,
            ..self
        }
    }
}

/// Placed objects and tombstones, each as (cluster, name of the Work).
type Names = HashSet<(String, String)>;

struct Scene {
    members: Vec<(String, Store)>,
    scope: Scope,
    limits: Mutex<Limits>,
    tombstones: Mutex<Names>,
    gone: Mutex<Names>,
    findings: Mutex<Vec<String>>,
}

/// The running look-out. Dropped without [`Witness::agrees`], it says nothing.
pub struct Witness {
    scene: Arc<Scene>,
    // Ends them when it is dropped.
    _tasks: JoinSet<()>,
}

impl Witness {
    /// Begins to look at the Deployment of this name in these members; at nothing where one of them is real.
    pub fn start<'a>(
        control_plane: &ControlPlane,
        members: impl IntoIterator<Item = &'a Target>,
        namespace: &str,
        name: &str,
        limits: Limits,
    ) -> Self {
        let key = Key::new(deployments(), Some(namespace), name);
        Self::of(control_plane, members, Scope::object(&key), limits)
    }

    /// The same for all Deployments of a namespace, each within the same limits.
    pub fn over<'a>(
        control_plane: &ControlPlane,
        members: impl IntoIterator<Item = &'a Target>,
        namespace: &str,
        limits: Limits,
    ) -> Self {
        let scope = Scope::namespace(deployments(), namespace);
        Self::of(control_plane, members, scope, limits)
    }

    fn of<'a>(
        control_plane: &ControlPlane,
        members: impl IntoIterator<Item = &'a Target>,
        scope: Scope,
        limits: Limits,
    ) -> Self {
        let mut members: Vec<&Target> = members.into_iter().collect();
        if !members.iter().all(|target| target.is_simulated()) {
            members.clear();
        }
        let stores = members.into_iter();
        let stores = stores.map(|target| (target.name.clone(), target.member().store.clone()));
        let scene = Arc::new(Scene {
            members: stores.collect(),
            scope,
            limits: Mutex::new(limits),
            tombstones: Mutex::default(),
            gone: Mutex::default(),
            findings: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for index in 0..scene.members.len() {
            tasks.spawn(Arc::clone(&scene).follow(index));
        }
        let endpoint = control_plane.admin_endpoint();
        tasks.spawn(Arc::clone(&scene).hear(endpoint));
        Self {
            scene,
            _tasks: tasks,
        }
    }

    /// What is allowed from now on.
    pub fn allow(&self, limits: Limits) {
        *self.scene.limits.lock() = limits;
    }

    /// Panics if something was seen that must not be.
    pub async fn agrees(&self) {
        let scene = &self.scene;
        eventually(
            "everything that went has a tombstone",
            PATIENCE,
            async || {
                let tombstones = scene.tombstones.lock();
                let gone = scene.gone.lock();
                let without: Vec<_> = gone.difference(&tombstones).collect();
                if without.is_empty() {
                    Ok(())
                } else {
                    Err(format!("{without:?} have none"))
                }
            },
        )
        .await;
        let findings = scene.findings.lock();
        assert!(findings.is_empty(), "{}", findings.join("\n"));
    }
}

fn deployments() -> Resource {
    Resource::new("apps", "deployments")
}

fn copy(store: &Store, key: &Key) -> Option<Value> {
    serde_json::from_slice(&store.get(key)?.json).ok()
}

fn replicas(copy: &Value) -> i64 {
    copy["spec"]["replicas"].as_i64().unwrap_or(0)
}

fn is_healthy(copy: &Value) -> bool {
    let available = copy["status"]["availableReplicas"].as_i64().unwrap_or(0);
    available > 0 && available >= replicas(copy)
}

impl Scene {
    /// Looks at every change in one member.
    async fn follow(self: Arc<Self>, index: usize) {
        let (name, store) = &self.members[index];
        let (_, mut watch) = store.list_and_watch(&self.scope);
        while let Some(Ok(event)) = watch.next().await {
            let key = &event.object.key;
            let object: Value = serde_json::from_slice(&event.object.json).unwrap_or_default();
            if event.kind == EventKind::Deleted {
                self.goes(name, key, &object);
            }
            self.count(key);
        }
        self.finds(format!("{name}: the watch ended"));
    }

    fn goes(&self, member: &str, key: &Key, copy: &Value) {
        let metadata = &copy["metadata"];
        let work = metadata["annotations"][WORK_NAME_ANNOTATION].as_str();
        if let Some(work) = work.filter(|_| metadata["labels"][MANAGED_LABEL] == "true") {
            self.gone
                .lock()
                .insert((member.to_owned(), work.to_owned()));
        }
        if !is_healthy(copy) || self.limits.lock().may_end {
            return;
        }
        let mut others = self.members.iter().filter(|(name, _)| name != member);
        let kept = others.any(|(_, store)| self::copy(store, key).as_ref().is_some_and(is_healthy));
        if !kept {
            self.finds(format!("{member} loses the last healthy copy: {copy}"));
        }
    }

    fn count(&self, key: &Key) {
        let copies = self.members.iter();
        let copies = copies.filter_map(|(_, store)| copy(store, key));
        let all: i64 = copies.map(|copy| replicas(&copy)).sum();
        let most = self.limits.lock().replicas;
        if all > most {
            let name = key.name();
            self.finds(format!(
                "{name}: {all} replicas over the fleet, and {most} are allowed"
            ));
        }
    }

    fn finds(&self, what: String) {
        let mut findings = self.findings.lock();
        if findings.len() < 10 {
            findings.push(what);
        }
    }

    /// Hears of Works that are deleted, through every restart of the control plane.
    async fn hear(self: Arc<Self>, endpoint: Endpoint) {
        let mut at = None::<String>;
        loop {
            // A connection that broke is made anew a moment later.
            let _ = self.session(&endpoint, &mut at).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn session(
        &self,
        endpoint: &Endpoint,
        at: &mut Option<String>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let mut connection = endpoint.connect().await?;
        let version = if let Some(version) = at {
            version.clone()
        } else {
            let list = connection.get(WORKS).await?.json()?;
            for work in list["items"].as_array().into_iter().flatten() {
                self.note(work);
            }
            let version = list["metadata"]["resourceVersion"].as_str();
            version.unwrap_or_default().to_owned()
        };
        *at = Some(version.clone());
        let path = format!("{WORKS}?resourceVersion={version}&allowWatchBookmarks=true");
        let watch = Watch::open(&mut connection, &path).await;
        if matches!(watch, Err(WireError::Refused(StatusCode::GONE))) {
            *at = None;
        }
        let mut watch = watch?;
        while let Some(event) = watch.next().await? {
            if event["type"] == "ERROR" {
                *at = None;
                return Ok(());
            }
            let work = &event["object"];
            self.note(work);
            if let Some(version) = work["metadata"]["resourceVersion"].as_str() {
                *at = Some(version.to_owned());
            }
        }
        Ok(())
    }

    fn note(&self, work: &Value) {
        let metadata = &work["metadata"];
        let cluster = metadata["namespace"]
            .as_str()
            .and_then(cluster_of_namespace);
        if let (Some(cluster), Some(name)) = (cluster, metadata["name"].as_str())
            && metadata["deletionTimestamp"].is_string()
        {
            let tombstone = (cluster.to_owned(), name.to_owned());
            self.tombstones.lock().insert(tombstone);
        }
    }
}
