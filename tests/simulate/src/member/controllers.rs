//! The reconcile loop of a simulated member: watches its store, runs the pure workload planners, and applies their actions.

use std::{collections::HashMap, sync::Arc, time::Duration};

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_store::{
    Change, CommitError, Key, Precondition, Revision, Scope, Store, Watch, Write,
};
use futures::{FutureExt, StreamExt, stream};
use http::StatusCode;
use rand::{SeedableRng, rngs::SmallRng};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::{
    steps,
    switches::Switches,
    view::View,
    workload::{self, Action, Pod, Workload, text},
};
use crate::clock;

const MANAGER: &str = "kube-controller-manager";
/// The maximum number of concurrent writes.
const MAX_CONCURRENT_WRITES: usize = 32;
/// The number of objects to load between two yields to the runtime.
const LOAD_BATCH: usize = 64;
/// The delay before pending work is retried.
const RETRY: Duration = Duration::from_millis(250);

/// The controllers, scheduler and kubelets of one member.
pub struct Controllers {
    pub store: Store,
    pub client: Client,
    pub kinds: HashMap<Workload, Arc<Kind>>,
    pub switches: Switches,
}

impl Controllers {
    /// Runs until `shutdown`. Relists whenever a watch ends because the loop fell behind.
    pub async fn run(self, shutdown: CancellationToken) {
        while !shutdown.is_cancelled() {
            let (mut view, mut watches) = self.load().await;
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = self.reconcile_loop(&mut view, &mut watches) => {}
            }
        }
    }

    async fn load(&self) -> (View, Vec<(Workload, Watch)>) {
        let mut view = View::default();
        let mut watches = Vec::new();
        for kind in Workload::ALL {
            let (listing, watch) = self
                .store
                .list_and_watch(&Scope::all(self.kinds[&kind].resource()));
            for (count, object) in listing.objects.iter().enumerate() {
                view.add(kind, object);
                // Loading a large member takes seconds, during which its API server must keep responding.
                if count % LOAD_BATCH == 0 {
                    tokio::task::yield_now().await;
                }
            }
            watches.push((kind, watch));
        }
        (view, watches)
    }

    /// Reconciles until a watch ends.
    async fn reconcile_loop(&self, view: &mut View, watches: &mut [(Workload, Watch)]) {
        let mut random = SmallRng::seed_from_u64(rand::random());
        loop {
            let idle =
                self.switches.state().frozen || (view.dirty.is_empty() && view.waiting.is_empty());
            if !idle {
                let actions = self.plan(view, &mut random);
                let failed = stream::iter(actions)
                    .map(|action| self.apply_action(action))
                    .buffer_unordered(MAX_CONCURRENT_WRITES)
                    .filter(|done| std::future::ready(!done))
                    .count()
                    .await;
                if failed == 0
                    && self
                        .catch_up(view, watches, self.store.revision())
                        .await
                        .is_none()
                {
                    return;
                }
            }
            // Wait for the next event. If work is still pending, wait no longer than the retry delay.
            let next = futures::future::select_all(
                watches
                    .iter_mut()
                    .map(|(kind, watch)| watch.next().map(|event| (*kind, event)).boxed()),
            );
            tokio::select! {
                ((kind, event), _, _) = next => match event {
                    Some(Ok(event)) => view.apply(kind, &event),
                    _ => return,
                },
                () = tokio::time::sleep(RETRY), if !view.dirty.is_empty() || !view.waiting.is_empty() => {}
            }
            if self
                .catch_up(view, watches, Revision::default())
                .await
                .is_none()
            {
                return;
            }
        }
    }

    /// Applies all buffered watch events, and at least those up to `revision`. Returns `None` if a watch has ended.
    async fn catch_up(
        &self,
        view: &mut View,
        watches: &mut [(Workload, Watch)],
        revision: Revision,
    ) -> Option<()> {
        for (kind, watch) in watches {
            loop {
                match watch.next().now_or_never() {
                    Some(Some(Ok(event))) => view.apply(*kind, &event),
                    Some(_) => return None,
                    None if watch.progress().is_some_and(|taken| taken >= revision) => break,
                    None => tokio::task::yield_now().await,
                }
            }
        }
        Some(())
    }

    fn plan(&self, view: &mut View, random: &mut SmallRng) -> Vec<Action> {
        let now = clock::now_off_by(self.switches.state().clock_offset_seconds);
        let pods = self.kinds[&Workload::Pod].resource();
        let read = |pod: &Pod| {
            let key = Key::new(pods.clone(), Some(&pod.namespace), &pod.name);
            serde_json::from_slice::<Value>(&self.store.get(&key)?.json).ok()
        };
        let mut actions = steps::plan_workloads(view, now, random);
        actions.extend(steps::plan_pods(view, now, read));
        actions
    }

    /// Applies an action. Returns `true` if it succeeded or has become obsolete.
    async fn apply_action(&self, action: Action) -> bool {
        let done = match &action {
            Action::Create { kind, object } => {
                let namespace = text(object, "/metadata/namespace");
                self.client
                    .create(&self.kinds[kind], namespace, object.clone())
                    .await
                    .map(drop)
            }
            Action::Patch {
                kind,
                namespace,
                name,
                patch,
            } => self
                .client
                .patch_merge(
                    &self.kinds[kind],
                    Some(namespace),
                    name,
                    None,
                    patch,
                    MANAGER,
                )
                .await
                .map(drop),
            Action::Bind {
                namespace,
                name,
                node,
            } => self.bind(namespace, name, node).await,
            Action::Status {
                kind,
                namespace,
                name,
                status,
            } => self.put_status(*kind, namespace, name, status).await,
            Action::Delete {
                kind,
                namespace,
                name,
            } => self
                .client
                .delete(
                    &self.kinds[kind],
                    Some(namespace),
                    name,
                    &Preconditions::default(),
                )
                .await
                .map(drop),
        };
        match done {
            Ok(()) => true,
            // A concurrent write changed, deleted or created the object. Its event triggers another reconcile.
            Err(failure)
                if matches!(failure.code, StatusCode::CONFLICT | StatusCode::NOT_FOUND) =>
            {
                true
            }
            Err(failure) => {
                tracing::warn!(?action, %failure.message, "failed to apply a simulated controller's action");
                false
            }
        }
    }

    /// Binds a pod by writing to the store directly, because pod update validation does not apply to the scheduler.
    async fn bind(&self, namespace: &str, name: &str, node: &str) -> Result<(), StatusError> {
        let kind = &self.kinds[&Workload::Pod];
        let mut pod = self.client.get(kind, Some(namespace), name).await?;
        let version = text(&pod, "/metadata/resourceVersion").and_then(|text| text.parse().ok());
        pod["spec"]["nodeName"] = node.into();
        let write = Write {
            key: Key::new(kind.resource(), Some(namespace), name),
            precondition: Precondition::At(Revision(version.unwrap_or_default())),
            change: Change::Put(evenkeel_api::encode(&pod, kind)),
        };
        match self.store.commit(vec![write]).await {
            // After a conflict, the other write's event triggers another reconcile.
            Ok(_) | Err(CommitError::Conflict { .. }) => Ok(()),
            Err(error) => Err(StatusError::internal(error.to_string())),
        }
    }

    async fn put_status(
        &self,
        kind: Workload,
        namespace: &str,
        name: &str,
        status: &Value,
    ) -> Result<(), StatusError> {
        let kind = &self.kinds[&kind];
        let mut object = self.client.get(kind, Some(namespace), name).await?;
        object["status"] = status.clone();
        self.client
            .update_status(kind, Some(namespace), object)
            .await
            .map(drop)
    }
}

/// Looks up the kinds that the controllers need in the server's kind table.
pub fn kinds(table: &evenkeel_api::kind::Table) -> Option<HashMap<Workload, Arc<Kind>>> {
    workload::Workload::ALL
        .into_iter()
        .map(|kind| {
            let (group, version, plural) = kind.path();
            Some((kind, table.find(group, version, plural)?.clone()))
        })
        .collect()
}
