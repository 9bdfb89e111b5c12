//! The agent's lifecycle: obtains an identity, registers the Cluster, and runs all tasks until shutdown. If the Cluster
//! disappears, the agent registers again. If the control plane rejects that, the agent waits for a new bootstrap token.

use std::{convert::Infallible, future::Future, sync::Arc, time::Duration};

use evenkeel_member::{
    backoff::Backoff,
    client::Caller,
    member::Site,
    status::watchers::Standing,
    watcher::{Target, follow},
};
use evenkeel_shared::cluster::Cluster;
use prometheus_client::registry::Registry;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{
    cluster_watch::ClusterSink,
    collector::Collector,
    config::{IdentityPlace, Settings},
    health, identity,
    identity::{Comeback, Enrolment, IdentityError, Store},
    lease,
    lease::ClusterLease,
    metrics::Metrics,
    readiness::Vitals,
    register::{CLUSTERS, Facts, RegisterError, known, member_id, register},
    transport::{Channel, MemberError, connect_member},
};

/// The timeout of a request to the control plane.
pub const CONTROL_DEADLINE: Duration = Duration::from_secs(15);
const MEMBER_DEADLINE: Duration = Duration::from_secs(30);
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MOST: Duration = Duration::from_secs(30);
/// The backoff between the Cluster's disappearance and the next registration, so that a deliberate removal is recorded first.
const PAUSE_FIRST: Duration = Duration::from_secs(10);
const PAUSE_MOST: Duration = Duration::from_mins(5);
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
    #[error("a background task exited unexpectedly: {0}")]
    Task(String),
}

/// Runs the agent until `stop` is cancelled. It retries while the control plane or the member is unavailable, and returns an
/// error only if a retry cannot succeed.
pub async fn run(settings: Settings, stop: CancellationToken) -> Result<(), RunError> {
    let mut registry = Registry::default();
    let vitals = Arc::new(Vitals::new(Metrics::new(&mut registry)));
    let listener = health::bind(settings.health_bind)
        .await
        .map_err(RunError::Health)?;
    let address = listener.local_addr().unwrap_or(settings.health_bind);
    tracing::info!(%address, "serving /healthz, /readyz and /metrics");
    let mut tasks = JoinSet::new();
    tasks.spawn(health::serve(
        listener,
        Arc::clone(&vitals),
        Arc::new(registry),
    ));
    let outcome = tokio::select! {
        () = stop.cancelled() => Ok(()),
        outcome = work(&settings, &vitals) => outcome.map(|never| match never {}),
        Some(ended) = tasks.join_next() => Err(ended_early(ended)),
    };
    tracing::info!("shutting down");
    tasks.shutdown().await;
    outcome
}

/// Returns the error for a background task that exited, which no task should do before shutdown.
fn ended_early(ended: Result<(), JoinError>) -> RunError {
    RunError::Task(match ended {
        Ok(()) => "the task returned".to_owned(),
        Err(error) => error.to_string(),
    })
}

/// Retries with exponential backoff until the attempt succeeds or fails permanently.
async fn until_done<T, E, F>(
    what: &'static str,
    is_final: impl Fn(&E) -> bool,
    tell: impl Fn(&str),
    mut attempt: impl FnMut() -> F,
) -> Result<T, E>
where
    E: std::fmt::Display,
    F: Future<Output = Result<T, E>>,
{
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MOST);
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => {
                let wait = backoff.wait();
                let text = error.to_string();
                tell(&text);
                tracing::warn!(error = text, retry_in = ?wait, "failed to {what}, retrying");
                tokio::time::sleep(wait).await;
            }
        }
    }
}

/// Obtains an identity and runs the agent, and rejoins after a removal. Returns only on a fatal error.
async fn work(settings: &Settings, vitals: &Arc<Vitals>) -> Result<Infallible, RunError> {
    let (member, endpoint) = connect_member(&settings.member).await?;
    let member = Caller::new(member, MEMBER_DEADLINE);
    let store = match &settings.identity {
        IdentityPlace::Directory(directory) => Store::Directory(directory.clone()),
        IdentityPlace::Secret { name } => Store::Secret {
            member: member.clone(),
            namespace: tokio::fs::read_to_string(NAMESPACE_FILE)
                .await
                .map_err(RunError::Namespace)?
                .trim()
                .to_owned(),
            name: name.clone(),
        },
    };
    let enrolment = Enrolment {
        servers: settings.servers.clone(),
        cluster: settings.cluster.clone(),
        token: settings.token.clone(),
        trust: settings.trust.clone(),
        vitals: Arc::clone(vitals),
    };
    let mut identity = identity::obtain(&enrolment, &store).await?;
    let channel = Channel::new(
        &settings.servers,
        identity.credentials()?,
        Arc::clone(vitals),
    );
    let mut membership = Membership {
        settings,
        vitals: Arc::clone(vitals),
        control: Caller::new(channel.client(), CONTROL_DEADLINE),
        channel: channel.clone(),
        member,
        endpoint,
        has_reported: false,
    };
    let mut comeback = Comeback::new(enrolment.clone(), store.clone());
    loop {
        vitals.identity(identity.not_after);
        let fresh = Box::pin(identity::keep_fresh(
            identity,
            enrolment.clone(),
            store.clone(),
            channel.clone(),
        ));
        let mut tasks = JoinSet::new();
        tasks.spawn(channel.clone().keep_near());
        tasks.spawn(async move { match fresh.await {} });
        let ended = tokio::select! {
            ended = membership.keep() => ended,
            Some(ended) = tasks.join_next() => Err(ended_early(ended)),
        };
        tasks.shutdown().await;
        let removed = match ended {
            Err(RunError::Register(removed @ RegisterError::Removed(_))) => removed,
            Err(error) => return Err(error),
        };
        // The certificate predates the removal, but the token may be newer.
        tracing::warn!(%removed, "cluster removed, checking for a new bootstrap token");
        identity = match comeback.identity(membership.has_reported).await {
            Some(identity) => identity,
            None => return Err(removed.into()),
        };
        channel.exchange(identity.credentials()?);
    }
}

/// The member's registration in the fleet, which lasts across changes of identity.
struct Membership<'a> {
    settings: &'a Settings,
    vitals: Arc<Vitals>,
    channel: Channel,
    control: Caller,
    member: Caller,
    endpoint: http::Uri,
    /// Whether the member has been registered since the agent started.
    has_reported: bool,
}

impl Membership<'_> {
    /// Registers the member and runs its tasks. If the Cluster disappears, it is registered again. The control plane rejects that
    /// after a deliberate deletion, and accepts it after a loss of its store.
    async fn keep(&mut self) -> Result<Infallible, RunError> {
        let mut pause = Backoff::new(PAUSE_FIRST, PAUSE_MOST);
        loop {
            let cluster = self.register().await?;
            tracing::info!(cluster = self.settings.cluster, "cluster registered");
            self.vitals.registered(None);
            self.has_reported = true;
            let since = Instant::now();
            let mut tasks = JoinSet::new();
            let standing = self.report(&mut tasks, cluster);
            tokio::select! {
                () = removal(standing) => {}
                Some(ended) = tasks.join_next() => return Err(ended_early(ended)),
            }
            // The objects that were applied to the member are left in place.
            tasks.shutdown().await;
            if since.elapsed() > PAUSE_MOST {
                pause.reset();
            }
            tokio::time::sleep(pause.wait()).await;
        }
    }

    async fn register(&self) -> Result<Cluster, RegisterError> {
        let Self {
            settings, control, ..
        } = self;
        until_done(
            "register the cluster",
            |error| {
                matches!(
                    error,
                    RegisterError::Taken { .. } | RegisterError::Removed(_)
                )
            },
            |why| self.vitals.registered(Some(why)),
            || async {
                let id = match member_id(&self.member).await {
                    Ok(id) => id,
                    // An agent that registered earlier continues without the ID, so that it can report the member as down.
                    Err(error) => match known(control, &settings.cluster, &error).await? {
                        Some(cluster) => return Ok(cluster),
                        None => return Err(error),
                    },
                };
                let facts = Facts {
                    name: settings.cluster.clone(),
                    id,
                    provider: settings.provider.clone(),
                    region: settings.region.clone(),
                    zones: settings.zones.clone(),
                    endpoint: self.endpoint.to_string().trim_end_matches('/').to_owned(),
                };
                register(control, &facts).await
            },
        )
        .await
    }

    /// Spawns the tasks that run while the member is registered, and returns a receiver for the Cluster's state.
    fn report(&self, tasks: &mut JoinSet<()>, cluster: Cluster) -> watch::Receiver<Standing> {
        let Self {
            settings,
            vitals,
            control,
            member,
            ..
        } = self;
        let metrics = vitals.metrics.clone();
        let owner = cluster.metadata.uid.clone().unwrap_or_default();
        let (standing, known) = watch::channel(Standing {
            cluster: Arc::new(cluster),
            removed: false,
        });
        let (ready_sender, ready) = watch::channel(false);

        tasks.spawn(follow::<Cluster>(
            control.client().clone(),
            Target {
                path: CLUSTERS.to_owned(),
                selector: format!("fieldSelector=metadata.name%3D{}", settings.cluster),
            },
            metrics.member.clone(),
            ClusterSink::new(standing.clone(), Arc::clone(vitals)),
        ));
        let lease = ClusterLease::new(
            self.channel.clone(),
            control.clone(),
            settings.cluster.clone(),
            owner,
            settings.timings.lease_duration,
        );
        tasks.spawn(heartbeat(lease, settings.timings.lease_interval, metrics));
        let site = Site {
            cluster: settings.cluster.clone(),
            control: control.clone(),
            member: member.clone(),
            standing: standing.subscribe(),
            ready,
            topology_keys: settings.topology_keys.clone(),
            period: settings.timings.status_frequency,
            metrics: vitals.metrics.member.clone(),
        };
        let findings = site.open(tasks);
        let collector = Collector {
            control: control.clone(),
            member: member.client().clone(),
            timings: settings.timings.clone(),
            findings,
            standing,
            ready: ready_sender,
            vitals: Arc::clone(vitals),
        };
        tasks.spawn(collector.run());
        known
    }
}

async fn heartbeat(lease: ClusterLease, interval: Duration, metrics: Metrics) {
    lease::keep(lease, interval, &metrics).await;
}

/// Waits until the Cluster is removed.
async fn removal(mut standing: watch::Receiver<Standing>) {
    let heard = standing.wait_for(|standing| standing.removed).await.is_ok();
    if !heard {
        // The tasks that hold the senders have exited, which the caller reports as an error.
        std::future::pending::<()>().await;
    }
}
