//! Watches the Deployments in simulated member clusters for the whole test, and checks these invariants on every change:
//!
//! 1. A healthy Deployment is not deleted from a member unless it is healthy in another member.
//! 2. A propagated object is deleted only if its Work was marked for deletion (a tombstone).
//! 3. The total replicas over the fleet never exceed the limit.
//!
//! Tombstones come from a watch of the control plane, which resumes if the control plane is killed and restarted.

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
/// Timeout for tombstones, which may arrive late after a control plane restart.
const TOMBSTONE_TIMEOUT: Duration = Duration::from_secs(30);

/// The limits that a test sets for one workload.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum replicas over the fleet: those of the resource template, plus those in clusters that are being evicted.
    pub replicas: i64,
    /// Whether the last healthy Deployment may be deleted, because the test deletes the workload or its policy purges first.
    pub may_delete_last: bool,
}

impl Limits {
    /// Allows at most `replicas`, and requires a healthy Deployment at all times.
    pub fn at_most(replicas: i64) -> Self {
        Self {
            replicas,
            may_delete_last: false,
        }
    }

    /// Also allows the deletion of the last healthy Deployment.
    #[must_use]
    pub fn allow_deletion(self) -> Self {
        Self {
            may_delete_last: true,
            ..self
        }
    }
}

/// Propagated objects or tombstones, each as (cluster, Work name).
type Names = HashSet<(String, String)>;

struct CheckerState {
    members: Vec<(String, Store)>,
    scope: Scope,
    limits: Mutex<Limits>,
    tombstones: Mutex<Names>,
    deleted: Mutex<Names>,
    violations: Mutex<Vec<String>>,
}

/// A running invariant check. Violations are reported only by [`InvariantChecker::assert_holds`], not on drop.
pub struct InvariantChecker {
    state: Arc<CheckerState>,
    // Dropping the set aborts the tasks.
    _tasks: JoinSet<()>,
}

impl InvariantChecker {
    /// Starts to check the Deployment `name` in `members`. Checks nothing if any member is a real cluster.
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

    /// Starts to check all Deployments of a namespace, each against the same limits.
    pub fn for_namespace<'a>(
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
        let state = Arc::new(CheckerState {
            members: stores.collect(),
            scope,
            limits: Mutex::new(limits),
            tombstones: Mutex::default(),
            deleted: Mutex::default(),
            violations: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for index in 0..state.members.len() {
            tasks.spawn(Arc::clone(&state).watch_member(index));
        }
        let endpoint = control_plane.admin_endpoint();
        tasks.spawn(Arc::clone(&state).watch_works(endpoint));
        Self {
            state,
            _tasks: tasks,
        }
    }

    /// Replaces the limits.
    pub fn allow(&self, limits: Limits) {
        *self.state.limits.lock() = limits;
    }

    /// Panics if an invariant has been violated.
    pub async fn assert_holds(&self) {
        let state = &self.state;
        eventually(
            "every deleted object has a Work that was marked for deletion",
            TOMBSTONE_TIMEOUT,
            async || {
                let tombstones = state.tombstones.lock();
                let deleted = state.deleted.lock();
                let without: Vec<_> = deleted.difference(&tombstones).collect();
                if without.is_empty() {
                    Ok(())
                } else {
                    Err(format!("{without:?} have none"))
                }
            },
        )
        .await;
        let violations = state.violations.lock();
        assert!(violations.is_empty(), "{}", violations.join("\n"));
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

impl CheckerState {
    /// Checks every change in one member.
    async fn watch_member(self: Arc<Self>, index: usize) {
        let (name, store) = &self.members[index];
        let (_, mut watch) = store.list_and_watch(&self.scope);
        while let Some(Ok(event)) = watch.next().await {
            let key = &event.object.key;
            let object: Value = serde_json::from_slice(&event.object.json).unwrap_or_default();
            if event.kind == EventKind::Deleted {
                self.check_deletion(name, key, &object);
            }
            self.check_replicas(key);
        }
        self.record_violation(format!("{name}: the watch ended"));
    }

    fn check_deletion(&self, member: &str, key: &Key, copy: &Value) {
        let metadata = &copy["metadata"];
        let work = metadata["annotations"][WORK_NAME_ANNOTATION].as_str();
        if let Some(work) = work.filter(|_| metadata["labels"][MANAGED_LABEL] == "true") {
            self.deleted
                .lock()
                .insert((member.to_owned(), work.to_owned()));
        }
        if !is_healthy(copy) || self.limits.lock().may_delete_last {
            return;
        }
        let mut others = self.members.iter().filter(|(name, _)| name != member);
        let kept = others.any(|(_, store)| self::copy(store, key).as_ref().is_some_and(is_healthy));
        if !kept {
            self.record_violation(format!("{member} lost the last healthy Deployment: {copy}"));
        }
    }

    fn check_replicas(&self, key: &Key) {
        let copies = self.members.iter();
        let copies = copies.filter_map(|(_, store)| copy(store, key));
        let all: i64 = copies.map(|copy| replicas(&copy)).sum();
        let limit = self.limits.lock().replicas;
        if all > limit {
            let name = key.name();
            self.record_violation(format!(
                "{name}: {all} replicas over the fleet, but the limit is {limit}"
            ));
        }
    }

    fn record_violation(&self, what: String) {
        let mut violations = self.violations.lock();
        if violations.len() < 10 {
            violations.push(what);
        }
    }

    /// Collects the Works that are marked for deletion, across restarts of the control plane.
    async fn watch_works(self: Arc<Self>, endpoint: Endpoint) {
        let mut resume_version = None::<String>;
        loop {
            // Reconnect shortly after any error.
            let _ = self.session(&endpoint, &mut resume_version).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn session(
        &self,
        endpoint: &Endpoint,
        resume_version: &mut Option<String>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let mut connection = endpoint.connect().await?;
        let version = if let Some(version) = resume_version {
            version.clone()
        } else {
            let list = connection.get(WORKS).await?.json()?;
            for work in list["items"].as_array().into_iter().flatten() {
                self.record_tombstone(work);
            }
            let version = list["metadata"]["resourceVersion"].as_str();
            version.unwrap_or_default().to_owned()
        };
        *resume_version = Some(version.clone());
        let path = format!("{WORKS}?resourceVersion={version}&allowWatchBookmarks=true");
        let watch = Watch::open(&mut connection, &path).await;
        if matches!(watch, Err(WireError::Rejected(StatusCode::GONE))) {
            *resume_version = None;
        }
        let mut watch = watch?;
        while let Some(event) = watch.next().await? {
            if event["type"] == "ERROR" {
                *resume_version = None;
                return Ok(());
            }
            let work = &event["object"];
            self.record_tombstone(work);
            if let Some(version) = work["metadata"]["resourceVersion"].as_str() {
                *resume_version = Some(version.to_owned());
            }
        }
        Ok(())
    }

    fn record_tombstone(&self, work: &Value) {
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
