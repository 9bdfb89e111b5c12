//! Keeps a restore of the store from taking members back.
//!
//! 1. Before the control plane serves, [`mark_clusters`] pauses every Cluster that was last written before the restore.
//! 2. Each agent compares its member with its Works, and reports its [`Holdings`].
//! 3. The controller labels all Works of a template as awaiting a confirmation if a member has something newer of it.
//! 4. It then ends the cluster's pause. If the member lacks an object, that may have moved, so it first waits for the other reports.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{
    cache::fleet::{self, ClusterSummary, Fleet},
    clock::Stopwatch,
    kinds::Kinds,
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    holdings::{self, Holdings},
    identity::AGENT_VERSION_ANNOTATION,
    moves::{DELETION_ANNOTATION, Deletion},
    names::execution_namespace,
    pause::{
        CONFIRMATION_CAUSE_ANNOTATION, CONFIRMATION_LABEL, Confirmation, RESTORED_ANNOTATION,
        backup_revision,
    },
    well_known::CONTROL_PLANE_MANAGER,
    work::Work,
};
use evenkeel_store::{Key, ListQuery, Object, Scope, Store, restore::REVISION_GAP};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// The time in which every running agent has connected again, also one that has to register its Cluster first.
const RETURN_TIME: Duration = Duration::from_secs(50);
/// The time after which no cluster waits for the report of another.
const REPORT_TIMEOUT: Duration = Duration::from_mins(5);
const POLL_PERIOD: Duration = Duration::from_secs(1);
/// The period while only clusters that are not Ready have yet to report.
const IDLE_PERIOD: Duration = Duration::from_secs(5);
const CONCURRENT_WRITES: usize = 64;

fn list(store: &Store, scope: &Scope) -> Vec<Arc<Object>> {
    let listing = store.list(scope, &ListQuery::default(), &|_| true);
    listing.map_or_default(|listing| listing.objects)
}

async fn annotate(
    client: &Client,
    kinds: &Kinds,
    cluster: &str,
    value: Option<String>,
) -> Result<(), StatusError> {
    let patch = json!({"metadata": {"annotations": {RESTORED_ANNOTATION: value}}});
    (client.patch_merge(
        &kinds.clusters,
        None,
        cluster,
        None,
        &patch,
        CONTROL_PLANE_MANAGER,
    ))
    .await
    .map(drop)
}

/// Marks the Clusters that were last written before a restore, which skips revisions.
pub async fn mark_clusters(
    client: &Client,
    store: &Store,
    kinds: &Kinds,
) -> Result<(), StatusError> {
    let now = store.revision().0;
    let mut clusters = list(store, &Scope::all(fleet::resource()));
    clusters.retain(|cluster| now.saturating_sub(cluster.revision.0) >= REVISION_GAP);
    // The agent of a cluster whose Works are all being deleted could not store its report. It deletes nothing that is newer than its Work.
    clusters.retain(|cluster| {
        let namespace = store.get(&Key::new(
            kinds.namespaces.resource(),
            None,
            &execution_namespace(cluster.key.name()),
        ));
        namespace
            .and_then(|one| serde_json::from_slice::<Value>(&one.json).ok())
            .is_some_and(|one| one["metadata"]["deletionTimestamp"].is_null())
    });
    if !clusters.is_empty() {
        tracing::warn!(
            clusters = clusters.len(),
            "the store has been restored, so each cluster is paused until its agent has reported what it has"
        );
    }
    let mark = async |cluster: Arc<Object>| {
        let (name, object) = (
            cluster.key.name(),
            serde_json::from_slice::<Value>(&cluster.json).unwrap_or_default(),
        );
        let works = list(
            store,
            &Scope::namespace(kinds.works.resource(), &execution_namespace(name)),
        );
        let last = works.iter().map(|work| work.revision.0).max().unwrap_or(0);
        // A backup of a store that was still being checked lacks what the first backup lacked.
        let backup = object["metadata"]["annotations"][RESTORED_ANNOTATION]
            .as_str()
            .map_or(last, backup_revision);
        annotate(client, kinds, name, Some(format!("{backup}/{now}"))).await
    };
    let marks: Vec<_> = clusters.into_iter().map(mark).collect();
    futures::stream::iter(marks)
        .buffer_unordered(CONCURRENT_WRITES)
        .try_collect()
        .await
}

/// Carries out the steps 3 and 4.
pub struct Controller {
    pub store: Store,
    pub client: Client,
    pub fleet: Arc<Fleet>,
    pub kinds: Kinds,
    /// The time since the controller started.
    pub stopwatch: Stopwatch,
    /// The clusters whose report has been acted on, so that what a user has confirmed since is not labelled again.
    pub handled: Mutex<HashSet<Arc<str>>>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ();

    const NAME: &'static str = "restore";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, _: &Runtime) -> WorkQueue<()> {
        let queue = WorkQueue::default();
        queue.add(());
        queue
    }

    async fn reconcile(&self, (): ()) -> ReconcileResult {
        self.check().await.unwrap_or_else(|failure| {
            tracing::warn!(error = %failure.message, "failed to compare the members with the restored store");
            ReconcileResult::Failed
        })
    }
}

impl Controller {
    async fn check(&self) -> Result<ReconcileResult, StatusError> {
        let all = (self.fleet.names().into_iter())
            .filter_map(|name| Some((self.fleet.get(&name)?, name)));
        let all: Vec<_> = all.collect();
        let is_marked =
            |cluster: &ClusterSummary| cluster.annotations.contains_key(RESTORED_ANNOTATION);
        let (age, was_restored) = (self.stopwatch.read(), !self.handled.lock().is_empty());
        if !all.iter().any(|(cluster, _)| is_marked(cluster))
            && (!was_restored || age > REPORT_TIMEOUT)
        {
            return Ok(ReconcileResult::Done);
        }
        let (mut reported, mut silent, mut is_report_due) =
            (Vec::new(), Vec::new(), age < RETURN_TIME);
        for (cluster, name) in &all {
            let mark = cluster.annotations.get(RESTORED_ANNOTATION);
            match (self.report(name), mark) {
                (Some(report), Some(mark)) if report.restored == *mark => {
                    self.label_newer(name, &report, backup_revision(mark))
                        .await?;
                    reported.push((name, report.missing));
                }
                (_, Some(_)) if self.has_karmadas_agent(name, cluster) => {
                    reported.push((name, Vec::new()));
                }
                (_, Some(_)) => {
                    is_report_due |= cluster.view.ready && age < REPORT_TIMEOUT;
                    silent.push(name);
                }
                // All that a cluster has which the store did not know was delivered after the backup.
                (Some(report), None) if cluster.pause().is_some() && !self.has_works(name) => {
                    self.label_newer(name, &report, 0).await?;
                }
                (_, None) => {}
            }
        }
        for (name, missing) in reported {
            if is_report_due && !missing.is_empty() {
                continue;
            }
            if let Some(other) = silent.first() {
                let cause = format!(
                    "{name} no longer has it, and {other} has not reported since the restore whether it runs there."
                );
                for work in missing
                    .iter()
                    .filter(|work| self.is_single_writer(name, work))
                {
                    self.label(work, &cause).await?;
                }
            }
            annotate(&self.client, &self.kinds, name, None).await?;
        }
        Ok(ReconcileResult::RequeueAfter(if is_report_due {
            POLL_PERIOD
        } else {
            IDLE_PERIOD
        }))
    }

    fn report(&self, cluster: &str) -> Option<Holdings> {
        let key = Key::new(
            self.kinds.config_maps.resource(),
            Some(&execution_namespace(cluster)),
            holdings::CONFIG_MAP,
        );
        Holdings::of_config_map(&self.store.get(&key)?.json)
    }

    fn work(&self, cluster: &str, name: &str) -> Option<Work> {
        let key = Key::new(
            self.kinds.works.resource(),
            Some(&execution_namespace(cluster)),
            name,
        );
        serde_json::from_slice(&self.store.get(&key)?.json).ok()
    }

    fn works(&self, cluster: &str) -> Vec<Arc<Object>> {
        list(
            &self.store,
            &Scope::namespace(self.kinds.works.resource(), &execution_namespace(cluster)),
        )
    }

    fn has_works(&self, cluster: &str) -> bool {
        !self.works(cluster).is_empty()
    }

    fn is_single_writer(&self, cluster: &str, work: &str) -> bool {
        let annotations = self
            .work(cluster, work)
            .and_then(|work| work.metadata.annotations);
        annotations.is_some_and(|all| {
            all.get(DELETION_ANNOTATION)
                .is_some_and(|how| how == Deletion::Foreground.as_str())
        })
    }

    /// Returns whether the agent is Karmada's, which neither obeys the pause nor reports. The backup may be older than a change of
    /// the agent, so that gets the time to name its version.
    fn has_karmadas_agent(&self, name: &str, cluster: &ClusterSummary) -> bool {
        let is_karmadas = !cluster.annotations.contains_key(AGENT_VERSION_ANNOTATION);
        let ready_for = self
            .fleet
            .ready_since(name)
            .map_or(self.stopwatch.read(), |since| since.elapsed());
        is_karmadas && cluster.is_pulled() && cluster.view.ready && ready_for >= RETURN_TIME
    }

    /// Labels the Works of the templates of which a member has something from after the `backup`.
    async fn label_newer(
        &self,
        cluster: &Arc<str>,
        report: &Holdings,
        backup: u64,
    ) -> Result<(), StatusError> {
        if self.handled.lock().contains(cluster) {
            return Ok(());
        }
        let changed = format!("{cluster} has a newer version of it than the restored store.");
        let moved = format!(
            "{cluster} has it since the backup, and the restored store does not place it there."
        );
        let all = if report.has_more_newer {
            self.works(cluster)
        } else {
            Vec::new()
        };
        let newer =
            (report.newer.iter().map(String::as_str)).chain(all.iter().map(|work| work.key.name()));
        let leftovers = report.leftovers.iter().filter(|one| one.revision > backup);
        let causes: BTreeMap<_, _> = (newer.map(|work| (work, &changed)))
            .chain(leftovers.map(|one| (one.work.as_str(), &moved)))
            .collect();
        for (work, cause) in causes {
            self.label(work, cause).await?;
        }
        self.handled.lock().insert(Arc::clone(cluster));
        Ok(())
    }

    /// Labels the Works of a name in all clusters.
    async fn label(&self, name: &str, cause: &str) -> Result<(), StatusError> {
        let patch = json!({"metadata": {
            "labels": {CONFIRMATION_LABEL: Confirmation::Awaited.as_str()},
            "annotations": {CONFIRMATION_CAUSE_ANNOTATION: cause},
        }});
        for cluster in self.fleet.names() {
            if self
                .work(&cluster, name)
                .is_some_and(|work| Confirmation::of(&work) != Some(Confirmation::Awaited))
            {
                let namespace = execution_namespace(&cluster);
                (self.client.patch_merge(
                    &self.kinds.works,
                    Some(&namespace),
                    name,
                    None,
                    &patch,
                    CONTROL_PLANE_MANAGER,
                ))
                .await?;
            }
        }
        Ok(())
    }
}
