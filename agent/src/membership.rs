//! Keeps the member registered, and runs its tasks for as long as it is.

use std::{convert::Infallible, future::Future, sync::Arc, time::Duration};

use evenkeel_member::{
    backoff::Backoff,
    client::ApiClient,
    deliver::store::WorkStore,
    member::MemberRuntime,
    proxy::MemberProxy,
    status::watchers::ClusterState,
    watcher::{WatchTarget, list_and_watch},
};
use evenkeel_shared::{cluster::Cluster, witness::Memory};
use tokio::{sync::watch, task::JoinSet, time::Instant};

use crate::{
    cluster_watch::ClusterSink,
    collector::StatusCollector,
    config::{Settings, Timings},
    fleet_timings, instance, lease,
    lease::{ClusterLease, LeaseClient, OnRecovery},
    metrics::Metrics,
    readiness::Readiness,
    register::{CLUSTERS_PATH, RegisterError, Registration, find_registered, member_id, register},
    run::{RunError, task_exited},
    transport::Channel,
    tunnel,
    upgrade::{self, Upgrader},
};

const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The backoff between the Cluster's disappearance and the next registration, so that a deliberate removal is recorded first.
const INITIAL_REREGISTER_DELAY: Duration = Duration::from_secs(10);
const MAX_REREGISTER_DELAY: Duration = Duration::from_mins(5);

/// The member's registration in the fleet, which lasts across changes of identity.
pub(crate) struct Membership<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) readiness: Arc<Readiness>,
    /// The connection behind `control`, unless the caller has provided that client.
    pub(crate) channel: Option<Channel>,
    pub(crate) control: ApiClient,
    pub(crate) member: ApiClient,
    pub(crate) proxy: Option<Arc<MemberProxy>>,
    /// It is `None` without `--leader-elect`.
    pub(crate) upgrader: Option<Arc<Upgrader>>,
    pub(crate) works: WorkStore,
    pub(crate) endpoint: http::Uri,
    /// Whether the member has been registered since the agent started.
    pub(crate) was_registered: bool,
    pub(crate) memory: watch::Sender<Memory>,
}

impl Membership<'_> {
    /// Registers the member and runs its tasks. If the Cluster disappears, it is registered again. The control plane rejects that
    /// after a deliberate deletion, and accepts it after a loss of its store.
    pub(crate) async fn run(&mut self) -> Result<Infallible, RunError> {
        let mut backoff = Backoff::new(INITIAL_REREGISTER_DELAY, MAX_REREGISTER_DELAY);
        loop {
            let cluster = self.register().await?;
            tracing::info!(cluster = self.settings.cluster, "cluster registered");
            self.readiness.set_registration(None);
            self.was_registered = true;
            let timings = self.adopt_timings().await;
            let since = Instant::now();
            let mut tasks = JoinSet::new();
            let cluster_state = self.spawn_tasks(&mut tasks, cluster, timings);
            let name = &self.settings.cluster;
            let other_timings = fleet_timings::wait_for_change(
                self.channel.as_ref(),
                &self.control,
                &self.settings.timings,
                timings,
            );
            let is_displaced = tokio::select! {
                () = instance::hold(&self.control, cluster_state.clone(), timings.lease_interval) => true,
                () = wait_for_removal(cluster_state) => false,
                () = other_timings => {
                    tracing::info!("the control plane has other timings, registering again");
                    tasks.shutdown().await;
                    continue;
                }
                Some(ended) = tasks.join_next() => return Err(task_exited(ended)),
            };
            // The objects that were applied to the member are left in place.
            tasks.shutdown().await;
            self.works.clear().await;
            if is_displaced {
                let why = "another agent has the identity of this Cluster and has run longer, so this one stands by";
                tracing::error!("{why}");
                self.readiness.set_registration(Some(why));
                instance::stand_by(&self.control, name, timings.lease_interval).await;
                continue;
            }
            if since.elapsed() > MAX_REREGISTER_DELAY {
                backoff.reset();
            }
            tokio::time::sleep(backoff.wait()).await;
        }
    }

    /// Returns the timings for this registration. Heartbeats must not wait for them, so after a failure the agent starts with its own.
    async fn adopt_timings(&self) -> Timings {
        let flags = &self.settings.timings;
        if self.readiness.is_cut_off() {
            return flags.resolve(None);
        }
        let read = fleet_timings::read(&self.control, flags).await;
        let timings = read.unwrap_or_else(|_| flags.resolve(None));
        if let Some(channel) = &self.channel {
            channel.set_reconnect_jitter(timings.reconnect_jitter());
        }
        timings
    }

    async fn register(&self) -> Result<Cluster, RegisterError> {
        let Self {
            settings, control, ..
        } = self;
        retry_with_backoff(
            "register the cluster",
            |error| {
                matches!(
                    error,
                    RegisterError::NameConflict { .. } | RegisterError::Removed(_)
                )
            },
            |why| self.readiness.set_registration(Some(why)),
            || async {
                let id = match member_id(&self.member).await {
                    Ok(id) => id,
                    // An agent that registered earlier continues without the ID, so that it can report the member as down.
                    Err(error) => {
                        match find_registered(control, &settings.cluster, &error).await? {
                            Some(cluster) => return Ok(cluster),
                            None => return Err(error),
                        }
                    }
                };
                let registration = Registration {
                    name: settings.cluster.clone(),
                    id: id.clone(),
                    provider: settings.provider.clone(),
                    region: settings.region.clone(),
                    zones: settings.zones.clone(),
                    labels: settings.labels.clone(),
                    endpoint: self.endpoint.to_string().trim_end_matches('/').to_owned(),
                };
                match register(control, &self.member, registration).await {
                    // The agent goes on as if it had never stopped. Its watch finds out if the Cluster is gone.
                    Err(RegisterError::Control(failure))
                        if failure.is_outage()
                            && let Some(cluster) = self.works.last_cluster()
                            && cluster.spec.id == id =>
                    {
                        tracing::warn!(error = %failure, "failed to reach the control plane, starting with the stored Cluster");
                        Ok(cluster)
                    }
                    registered => registered,
                }
            },
        )
        .await
    }

    /// Spawns the tasks that run while the member is registered, and returns a receiver for the Cluster's state.
    fn spawn_tasks(
        &self,
        tasks: &mut JoinSet<()>,
        cluster: Cluster,
        timings: Timings,
    ) -> watch::Receiver<ClusterState> {
        let Self {
            settings,
            readiness,
            control,
            member,
            ..
        } = self;
        let metrics = readiness.metrics.clone();
        let owner = cluster.metadata.uid.clone().unwrap_or_default();
        let (cluster_state, receiver) = watch::channel(ClusterState {
            cluster: Arc::new(cluster),
            removed: false,
        });
        let (ready_sender, ready) = watch::channel(false);

        tasks.spawn(list_and_watch::<Cluster>(
            control.clone(),
            WatchTarget {
                path: CLUSTERS_PATH.to_owned(),
                selector: format!("fieldSelector=metadata.name%3D{}", settings.cluster),
            },
            metrics.member.clone(),
            ClusterSink::new(cluster_state.clone(), Arc::clone(readiness)),
        ));
        let lease = ClusterLease::new(
            self.channel.clone(),
            control.clone(),
            settings.cluster.clone(),
            owner,
            timings.lease_duration,
        );
        // The Work controller retries its failed Works whenever it is told that the member is Ready.
        let announcer = ready_sender.clone();
        let lease = OnRecovery::new(lease, move || announcer.send_modify(|_| ()));
        tasks.spawn(heartbeat(lease, timings.lease_interval, metrics));
        tasks.spawn(crate::annotations::run(
            control.clone(),
            member.clone(),
            cluster_state.subscribe(),
            self.proxy.is_some(),
            timings.status_frequency,
        ));
        let progress = watch::Sender::default();
        if let Some(upgrader) = self.upgrader.clone() {
            let election = Arc::clone(&upgrader.election);
            let announcing = election.announce(control.clone(), cluster_state.subscribe());
            tasks.spawn(async move { match announcing.await {} });
            tasks.spawn(upgrader.lead(
                control.clone(),
                cluster_state.subscribe(),
                progress.subscribe(),
            ));
        } else {
            tasks.spawn(upgrade::report_inability(
                control.clone(),
                cluster_state.subscribe(),
            ));
        }
        if let Some((proxy, channel)) = self.proxy.as_ref().zip(self.channel.clone()) {
            tasks.spawn(tunnel::run(
                channel,
                Arc::clone(proxy),
                cluster_state.subscribe(),
            ));
        }
        let runtime = MemberRuntime {
            cluster: settings.cluster.clone(),
            control: control.clone(),
            member: member.clone(),
            standing: cluster_state.subscribe(),
            ready,
            topology_keys: settings.topology_keys.clone(),
            period: timings.status_frequency,
            metrics: readiness.metrics.member.clone(),
            memory: self.memory.clone(),
            store: self.works.clone(),
            progress,
        };
        let status_source = runtime.open(tasks);
        let collector = StatusCollector {
            control: control.clone(),
            member: member.client().clone(),
            timings,
            status_source,
            cluster_state,
            ready: ready_sender,
            readiness: Arc::clone(readiness),
        };
        tasks.spawn(collector.run());
        receiver
    }
}

async fn heartbeat(lease: impl LeaseClient, interval: Duration, metrics: Metrics) {
    lease::run_heartbeat(lease, interval, &metrics).await;
}

/// Waits until the Cluster is removed.
async fn wait_for_removal(mut cluster_state: watch::Receiver<ClusterState>) {
    let is_removed = cluster_state
        .wait_for(|cluster_state| cluster_state.removed)
        .await
        .is_ok();
    if !is_removed {
        // The tasks that hold the senders have exited, which the caller reports as an error.
        std::future::pending::<()>().await;
    }
}

/// Waits until the control plane accepts the certificate of a removed cluster again, as after a restore.
pub(crate) async fn wait_for_restore(control: &ApiClient, cluster: &str) {
    let (path, mut backoff) = (
        format!("{CLUSTERS_PATH}/{cluster}"),
        Backoff::new(INITIAL_REREGISTER_DELAY, MAX_BACKOFF),
    );
    loop {
        tokio::time::sleep(backoff.wait()).await;
        if control.find::<Cluster>(&path).await.is_ok() {
            return;
        }
    }
}

/// Retries with exponential backoff until the attempt succeeds or fails permanently.
async fn retry_with_backoff<T, E, F>(
    what: &'static str,
    is_permanent: impl Fn(&E) -> bool,
    on_error: impl Fn(&str),
    mut attempt: impl FnMut() -> F,
) -> Result<T, E>
where
    E: std::fmt::Display,
    F: Future<Output = Result<T, E>>,
{
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) if is_permanent(&error) => return Err(error),
            Err(error) => {
                let wait = backoff.wait();
                let text = error.to_string();
                on_error(&text);
                tracing::warn!(error = text, retry_in = ?wait, "failed to {what}, retrying");
                tokio::time::sleep(wait).await;
            }
        }
    }
}
