//! The agent's lifecycle: obtains an identity, registers the Cluster, and runs all tasks until shutdown. If the Cluster
//! disappears, the agent registers again. If the control plane rejects that, the agent waits for a new bootstrap token.

use std::{convert::Infallible, future::Future, sync::Arc, time::Duration};

use evenkeel_member::{
    backoff::Backoff,
    client::ApiClient,
    member::MemberRuntime,
    proxy::MemberProxy,
    status::watchers::ClusterState,
    watcher::{WatchTarget, list_and_watch},
};
use evenkeel_shared::{cluster::Cluster, witness::Memory};
use prometheus_client::registry::Registry;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::instance;
use crate::{
    cluster_watch::ClusterSink,
    collector::StatusCollector,
    config::{IdentityLocation, Settings, Timings},
    contact::Contact,
    election::Election,
    fleet_timings, health, identity,
    identity::{Bootstrapper, IdentityError, IdentityStore, Rejoiner},
    lease,
    lease::{ClusterLease, LeaseClient, OnRecovery},
    metrics::Metrics,
    readiness::Readiness,
    register::{CLUSTERS_PATH, RegisterError, Registration, find_registered, member_id, register},
    transport::{Channel, MemberClients, MemberError, connect_member},
    tunnel,
};

/// The timeout of a request to the control plane.
pub const CONTROL_PLANE_TIMEOUT: Duration = Duration::from_secs(15);
const MEMBER_TIMEOUT: Duration = Duration::from_secs(30);
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The backoff between the Cluster's disappearance and the next registration, so that a deliberate removal is recorded first.
const INITIAL_REREGISTER_DELAY: Duration = Duration::from_secs(10);
const MAX_REREGISTER_DELAY: Duration = Duration::from_mins(5);
/// The control plane's CA is checked for a rotation once in this many status periods, by default every minute.
const CA_CHECK_STATUS_PERIODS: u32 = 6;
/// The file with the pod's namespace, which holds the identity Secret.
const NAMESPACE_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

/// A fatal error, which is usually caused by the configuration.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Register(#[from] RegisterError),
    #[error(transparent)]
    Health(std::io::Error),
    #[error("failed to read the pod's namespace from {NAMESPACE_FILE}: {0}")]
    Namespace(std::io::Error),
    #[error("the replica {0} takes over, so this one stops, and stands by after its restart")]
    Replaced(String),
    #[error("a background task exited unexpectedly: {0}")]
    Task(String),
}

/// Runs the agent until `stop` is cancelled. It retries while the control plane or the member is unavailable, and returns an
/// error only if a retry cannot succeed.
pub async fn run(settings: Settings, stop: CancellationToken) -> Result<(), RunError> {
    let mut registry = Registry::default();
    let readiness = Arc::new(Readiness::new(Metrics::new(&mut registry)));
    let listener = health::bind(settings.health_bind).map_err(RunError::Health)?;
    let address = listener.local_addr().unwrap_or(settings.health_bind);
    tracing::info!(%address, "serving /healthz, /readyz and /metrics");
    let mut tasks = JoinSet::new();
    tasks.spawn(health::serve(
        listener,
        Arc::clone(&readiness),
        Arc::new(registry),
    ));
    let mut election = None;
    let outcome = tokio::select! {
        () = stop.cancelled() => Ok(()),
        outcome = lead(&settings, &readiness, &mut election) => outcome.map(|never| match never {}),
        Some(ended) = tasks.join_next() => Err(task_exited(ended)),
    };
    tracing::info!("shutting down");
    tasks.shutdown().await;
    if let Some(election) = election {
        election.release().await;
    }
    outcome
}

/// Registers the member and runs its tasks over clients that are already authenticated, until a fatal error. The
/// simulation uses it.
pub async fn run_with_clients(
    settings: &Settings,
    control: kube::Client,
    member: kube::Client,
) -> RunError {
    let mut membership = Membership {
        settings,
        readiness: Arc::new(Readiness::new(Metrics::default())),
        channel: None,
        control: ApiClient::new(control, CONTROL_PLANE_TIMEOUT),
        member: ApiClient::new(member, MEMBER_TIMEOUT),
        proxy: None,
        election: None,
        endpoint: http::Uri::from_static("https://kubernetes.default.svc"),
        was_registered: false,
        memory: watch::Sender::default(),
    };
    let Err(error) = membership.run().await;
    error
}

/// Returns the error for a background task that exited, which no task should do before shutdown.
fn task_exited(ended: Result<(), JoinError>) -> RunError {
    RunError::Task(match ended {
        Ok(()) => "the task returned".to_owned(),
        Err(error) => error.to_string(),
    })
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

async fn pod_namespace() -> Result<String, RunError> {
    let text = tokio::fs::read_to_string(NAMESPACE_FILE).await;
    Ok(text.map_err(RunError::Namespace)?.trim().to_owned())
}

async fn identity_store(
    settings: &Settings,
    member: &ApiClient,
) -> Result<IdentityStore, RunError> {
    Ok(match &settings.identity {
        IdentityLocation::Directory(directory) => IdentityStore::Directory(directory.clone()),
        IdentityLocation::Secret { name } => IdentityStore::Secret {
            member: member.clone(),
            namespace: pod_namespace().await?,
            name: name.clone(),
        },
    })
}

fn bootstrapper(settings: &Settings, readiness: &Arc<Readiness>) -> Bootstrapper {
    Bootstrapper {
        servers: settings.servers.clone(),
        cluster: settings.cluster.clone(),
        token: settings.token.clone(),
        trust: settings.trust.clone(),
        pending_key: Arc::default(),
        readiness: Arc::clone(readiness),
    }
}

/// Runs the agent, and with `--leader-elect` only while it leads. Leaves the `election` for the caller to end.
async fn lead(
    settings: &Settings,
    readiness: &Arc<Readiness>,
    election: &mut Option<Arc<Election>>,
) -> Result<Infallible, RunError> {
    let mut clients = connect_member(&settings.member)?;
    if settings.leader_elect {
        let member = ApiClient::new(clients.client.clone(), MEMBER_TIMEOUT);
        let contact = Contact::new(
            &bootstrapper(settings, readiness),
            &identity_store(settings, &member).await?,
        );
        let own = Election::new(
            clients.client,
            &pod_namespace().await?,
            Arc::clone(readiness),
        );
        election.insert(Arc::clone(&own)).acquire(contact).await;
        clients.client = own.fenced();
    }
    let running = Box::pin(run_agent(settings, readiness, clients, election.clone()));
    let Some(election) = election else {
        return running.await;
    };
    tokio::select! {
        ended = running => ended,
        successor = election.hold() => Err(RunError::Replaced(successor)),
    }
}

/// Obtains an identity and runs the agent, and rejoins after a removal. Returns only on a fatal error.
async fn run_agent(
    settings: &Settings,
    readiness: &Arc<Readiness>,
    clients: MemberClients,
    election: Option<Arc<Election>>,
) -> Result<Infallible, RunError> {
    let member = ApiClient::new(clients.client, MEMBER_TIMEOUT);
    if settings.serves_proxy && clients.for_proxy.is_none() {
        tracing::warn!("the cluster proxy is off, because the kubeconfig impersonates a user");
    }
    let proxy = clients.for_proxy.filter(|_| settings.serves_proxy);
    let (store, bootstrapper) = (
        identity_store(settings, &member).await?,
        bootstrapper(settings, readiness),
    );
    let mut identity = identity::load_or_bootstrap(&bootstrapper, &store).await?;
    let channel = Channel::new(
        &settings.servers,
        identity.credentials()?,
        Arc::clone(readiness),
    );
    let mut membership = Membership {
        settings,
        readiness: Arc::clone(readiness),
        control: ApiClient::new(channel.client(), CONTROL_PLANE_TIMEOUT),
        channel: Some(channel.clone()),
        member,
        proxy: proxy.map(|client| Arc::new(MemberProxy::new(&settings.cluster, client))),
        election,
        endpoint: clients.url,
        was_registered: false,
        memory: watch::Sender::new(store.load_memory().await),
    };
    let mut rejoiner = Rejoiner::new(bootstrapper.clone(), store.clone());
    loop {
        readiness.set_certificate_expiry(identity.not_after);
        let rotation = Box::pin(identity::rotate_certificate(
            identity,
            bootstrapper.clone(),
            store.clone(),
            channel.clone(),
            settings.timings.resolve(None).status_frequency * CA_CHECK_STATUS_PERIODS,
        ));
        let mut tasks = JoinSet::new();
        tasks.spawn(channel.clone().run_failback());
        tasks.spawn(store.clone().keep_memory(membership.memory.subscribe()));
        tasks.spawn(async move { match rotation.await {} });
        let ended = tokio::select! {
            ended = membership.run() => ended,
            Some(ended) = tasks.join_next() => Err(task_exited(ended)),
        };
        tasks.shutdown().await;
        let removed = match ended {
            Err(RunError::Register(removed @ RegisterError::Removed(_))) => removed,
            Err(error) => return Err(error),
        };
        // The certificate predates the removal, but the token may be newer.
        tracing::warn!(%removed, "cluster removed, checking for a new bootstrap token");
        identity = tokio::select! {
            rejoined = rejoiner.wait_for_identity(membership.was_registered) => rejoined.ok_or(removed)?,
            () = wait_for_restore(&membership.control, &settings.cluster) => identity::load_or_bootstrap(&bootstrapper, &store).await?,
        };
        channel.set_credentials(identity.credentials()?);
    }
}

/// Waits until the control plane accepts the certificate of a removed cluster again, as after a restore.
async fn wait_for_restore(control: &ApiClient, cluster: &str) {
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

/// The member's registration in the fleet, which lasts across changes of identity.
struct Membership<'a> {
    settings: &'a Settings,
    readiness: Arc<Readiness>,
    /// The connection behind `control`, unless the caller has provided that client.
    channel: Option<Channel>,
    control: ApiClient,
    member: ApiClient,
    proxy: Option<Arc<MemberProxy>>,
    election: Option<Arc<Election>>,
    endpoint: http::Uri,
    /// Whether the member has been registered since the agent started.
    was_registered: bool,
    memory: watch::Sender<Memory>,
}

impl Membership<'_> {
    /// Registers the member and runs its tasks. If the Cluster disappears, it is registered again. The control plane rejects that
    /// after a deliberate deletion, and accepts it after a loss of its store.
    async fn run(&mut self) -> Result<Infallible, RunError> {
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
                    id,
                    provider: settings.provider.clone(),
                    region: settings.region.clone(),
                    zones: settings.zones.clone(),
                    labels: settings.labels.clone(),
                    endpoint: self.endpoint.to_string().trim_end_matches('/').to_owned(),
                };
                register(control, &self.member, registration).await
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
            control.client().clone(),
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
        if let Some(election) = self.election.clone() {
            let announcing = election.announce(control.clone(), cluster_state.subscribe());
            tasks.spawn(async move { match announcing.await {} });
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
