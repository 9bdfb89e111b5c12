//! Keeps a restore of the store from taking members back.
//!
//! 1. The store notices a restore when it starts, or through its [`witnesses`]. Every Cluster is paused then.
//! 2. Each agent compares its member with its Works, and reports its [`Holdings`].
//! 3. The controller takes back the revocations and emergency stops that agents have [kept](keepsake), and labels all Works
//!    of a template as awaiting a confirmation if a member has something newer of it.
//! 4. It then ends the cluster's pause. If the member lacks an object, that may have moved, so it first waits for the other reports.

pub mod keepsake;
pub mod witnesses;

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{
    cache::fleet::{ClusterSummary, Fleet},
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
        CONFIRMATION_CAUSE_ANNOTATION, CONFIRMATION_LABEL, Confirmation, EmergencyStop,
        PAUSED_ANNOTATION, RESTORED_ANNOTATION, Stops, backup_revision,
    },
    well_known::CONTROL_PLANE_MANAGER,
    work::Work,
};
use evenkeel_store::{Event, Key, ListQuery, Object, Scope, Store};
use parking_lot::Mutex;
use serde_json::json;

use self::keepsake::Keepsakes;

/// The time in which every running agent has connected again, also one that has to register its Cluster first.
pub(crate) const RETURN_TIME: Duration = Duration::from_secs(50);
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

/// Returns whether an object may have an annotation, without decoding it.
fn has_annotation(object: &Object, key: &str) -> bool {
    memchr::memmem::find(&object.json, key.as_bytes()).is_some()
}

/// Sets or removes an annotation of a Cluster, unless that is gone.
async fn annotate(
    client: &Client,
    clusters: &Arc<Kind>,
    cluster: &str,
    key: &str,
    value: Option<&str>,
) -> Result<(), StatusError> {
    let patch = json!({"metadata": {"annotations": {key: value}}});
    let written = client.patch_merge(clusters, None, cluster, None, &patch, CONTROL_PLANE_MANAGER);
    match written.await {
        Err(failure) if failure.code != http::StatusCode::NOT_FOUND => Err(failure),
        _ => Ok(()),
    }
}

/// How far the controller has come with one restore.
struct Progress {
    /// The revision at which the store noticed it.
    noticed: Option<u64>,
    /// The time since the controller learned of it.
    stopwatch: Stopwatch,
    /// The clusters whose report has been acted on, so that what a user has confirmed since is not labelled again.
    handled: HashSet<Arc<str>>,
    /// Whether no cluster is marked any more.
    is_over: bool,
}

impl Progress {
    fn new(noticed: Option<u64>) -> Self {
        Self {
            noticed,
            stopwatch: Stopwatch::start(),
            handled: HashSet::new(),
            is_over: false,
        }
    }
}

/// Carries out the steps 3 and 4.
pub struct Controller {
    store: Store,
    client: Client,
    fleet: Arc<Fleet>,
    kinds: Kinds,
    keepsakes: Keepsakes,
    progress: Mutex<Progress>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ();

    const NAME: &'static str = "restore";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<()> {
        let queue = WorkQueue::default();
        queue.add(());
        let this = Arc::clone(self);
        let marks = queue.clone();
        let cluster_changed = move |event: &Event| {
            let is_over = this.progress.lock().is_over;
            if is_over && has_annotation(&event.object, RESTORED_ANNOTATION) {
                // The fleet's cache gets this event too, and may not have it yet.
                marks.add_after((), POLL_PERIOD);
            }
        };
        runtime
            .watch(self.kinds.clusters.resource(), cluster_changed)
            .await;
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
    pub fn new(client: Client, kinds: Kinds, keepsakes: Keepsakes) -> Self {
        Self {
            store: keepsakes.store.clone(),
            fleet: Arc::clone(&keepsakes.fleet),
            client,
            kinds,
            keepsakes,
            progress: Mutex::new(Progress::new(None)),
        }
    }

    async fn check(&self) -> Result<ReconcileResult, StatusError> {
        let noticed = self.store.timeline().restore.map(|restore| restore.noticed);
        let (age, was_restored) = {
            let mut progress = self.progress.lock();
            if progress.noticed != noticed {
                *progress = Progress::new(noticed);
            }
            // From here on, a mark that this check misses brings another.
            progress.is_over = true;
            (progress.stopwatch.read(), !progress.handled.is_empty())
        };
        let all = (self.fleet.names().into_iter())
            .filter_map(|name| Some((self.fleet.get(&name)?, name)));
        let all: Vec<_> = all.collect();
        let is_marked =
            |cluster: &ClusterSummary| cluster.annotations.contains_key(RESTORED_ANNOTATION);
        if !all.iter().any(|(cluster, _)| is_marked(cluster))
            && (!was_restored || age > REPORT_TIMEOUT)
        {
            return Ok(ReconcileResult::Done);
        }
        self.progress.lock().is_over = false;
        let (mut reported, mut silent, mut is_report_due) =
            (Vec::new(), Vec::new(), age < RETURN_TIME);
        for (cluster, name) in &all {
            let mark = cluster.annotations.get(RESTORED_ANNOTATION);
            match (self.report(name), mark) {
                (Some(report), Some(mark)) if report.restored == *mark => {
                    self.take_back(name, &report, backup_revision(mark)).await?;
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
        let is_pulled = |name: &Arc<str>| {
            self.fleet
                .get(name)
                .is_some_and(|cluster| cluster.is_pulled())
        };
        // Only an agent in a member can know of an emergency stop that the store has lost.
        let awaits_keepsake = silent.iter().any(|name| is_pulled(name))
            && !self.progress.lock().handled.iter().any(is_pulled);
        for (name, missing) in reported {
            if is_report_due && (awaits_keepsake || !missing.is_empty()) {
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
            annotate(
                &self.client,
                &self.kinds.clusters,
                name,
                RESTORED_ANNOTATION,
                None,
            )
            .await?;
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
            .map_or(self.progress.lock().stopwatch.read(), |since| {
                since.elapsed()
            });
        is_karmadas && cluster.is_pulled() && cluster.view.ready && ready_for >= RETURN_TIME
    }

    /// Takes back the revocations and the emergency stops from after the `backup` that an agent has kept.
    async fn take_back(
        &self,
        cluster: &str,
        report: &Holdings,
        backup: u64,
    ) -> Result<(), StatusError> {
        if self.progress.lock().handled.contains(cluster) {
            return Ok(());
        }
        let kept = self.keepsakes.open(&report.keepsake).unwrap_or_default();
        self.keepsakes.revoke_again(&kept).await?;
        let mut stops = BTreeMap::<Arc<str>, Stops>::new();
        if kept.revision > backup {
            for name in self.fleet.names() {
                stops.extend(kept.stop_of(&name).map(|text| (name, Stops::parse(text))));
            }
        }
        if let Some(reported) = report.stop.as_ref().filter(|stop| stop.revision > backup) {
            let known = stops.entry(Arc::from(cluster)).or_default();
            for stop in Stops::parse(&reported.annotation).0 {
                let is_vouched_for = known
                    .0
                    .iter()
                    .any(|other| other.fleet && other.user == stop.user);
                // An agent's own word stops only its own cluster.
                known.add(EmergencyStop {
                    fleet: stop.fleet && is_vouched_for,
                    ..stop
                });
            }
        }
        for (name, lost) in stops {
            self.add_stops(&name, lost).await?;
        }
        Ok(())
    }

    /// Gives a restored Cluster the stops that it lacks. It may have others already, from the backup or from another agent's report.
    async fn add_stops(&self, name: &str, lost: Stops) -> Result<(), StatusError> {
        let clusters = &self.kinds.clusters;
        loop {
            let cluster = match self.client.get(clusters, None, name).await {
                Err(failure) if failure.code == http::StatusCode::NOT_FOUND => return Ok(()),
                read => read?,
            };
            let metadata = &cluster["metadata"];
            let stored = metadata["annotations"][PAUSED_ANNOTATION]
                .as_str()
                .map_or_default(Stops::parse);
            let mut stops = stored.clone();
            for stop in &lost.0 {
                stops.add(stop.clone());
            }
            // A cluster that has been released may have been resumed since.
            if stops == stored || metadata["annotations"][RESTORED_ANNOTATION].is_null() {
                return Ok(());
            }
            let patch = json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "annotations": {PAUSED_ANNOTATION: stops.encode()}}});
            match self
                .client
                .patch_merge(clusters, None, name, None, &patch, CONTROL_PLANE_MANAGER)
                .await
            {
                Err(failure) if failure.code == http::StatusCode::CONFLICT => {}
                written => return written.map(drop),
            }
        }
    }

    /// Labels the Works of the templates of which a member has something from after the `backup`.
    async fn label_newer(
        &self,
        cluster: &Arc<str>,
        report: &Holdings,
        backup: u64,
    ) -> Result<(), StatusError> {
        if self.progress.lock().handled.contains(cluster) {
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
        self.progress.lock().handled.insert(Arc::clone(cluster));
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
