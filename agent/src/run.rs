//! From settings to a running agent: identity, registration, then every task at once, until it is told to stop. When its
//! Cluster is gone it begins anew with the registration, and where it is let in no more it waits for another token.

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

/// For an answer of the control plane.
pub const CONTROL_DEADLINE: Duration = Duration::from_secs(15);
const MEMBER_DEADLINE: Duration = Duration::from_secs(30);
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MOST: Duration = Duration::from_secs(30);
/// Between the end of a Cluster and the next registration, the first time and at most: whoever removed it has said so by then.
const PAUSE_FIRST: Duration = Duration::from_secs(10);
const PAUSE_MOST: Duration = Duration::from_mins(5);
/// The pod's namespace, where its Secret is.
const NAMESPACE_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

/// Why the agent ends by itself. All of it is a matter of what it was told.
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
    #[error("the pod's namespace cannot be read from {NAMESPACE_FILE}: {0}")]
    Namespace(std::io::Error),
    #[error("a task ended: {0}")]
    Task(String),
}

/// Runs until `stop`. A control plane or a member that is away is waited for; only what cannot work until somebody
/// changes the settings is an error.
pub async fn run(settings: Settings, stop: CancellationToken) -> Result<(), RunError> {
    let mut registry = Registry::default();
    let vitals = Arc::new(Vitals::new(Metrics::new(&mut registry)));
    let listener = health::bind(settings.health_bind)
        .await
        .map_err(RunError::Health)?;
    let address = listener.local_addr().unwrap_or(settings.health_bind);
    tracing::info!(%address, "health endpoint");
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
    tracing::info!("stopping");
    tasks.shutdown().await;
    outcome
}

/// Every task goes on for as long as it is let.
fn ended_early(ended: Result<(), JoinError>) -> RunError {
    RunError::Task(match ended {
        Ok(()) => "it returned".to_owned(),
        Err(error) => error.to_string(),
    })
}

/// Tries until it works or cannot; waits longer each time.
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
                tracing::warn!(error = text, retry_in = ?wait, "{what}: not yet");
                tokio::time::sleep(wait).await;
            }
        }
    }
}

/// All that the agent does, for as long as it can.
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
        // The identity is from before the removal; the token may be newer.
        tracing::warn!(%removed, "looking for a token that was not tried");
        identity = match comeback.identity(membership.has_reported).await {
            Some(identity) => identity,
            None => return Err(removed.into()),
        };
        channel.exchange(identity.credentials()?);
    }
}

/// The member's place in the fleet, under one identity after the other.
struct Membership<'a> {
    settings: &'a Settings,
    vitals: Arc<Vitals>,
    channel: Channel,
    control: Caller,
    member: Caller,
    endpoint: http::Uri,
    /// Whether it has been of the fleet since the agent was started.
    has_reported: bool,
}

impl Membership<'_> {
    /// Registers the member and reports. A Cluster that is gone is registered again: the control plane refuses that where
    /// somebody deleted it, and not where its store was lost.
    async fn keep(&mut self) -> Result<Infallible, RunError> {
        let mut pause = Backoff::new(PAUSE_FIRST, PAUSE_MOST);
        loop {
            let cluster = self.register().await?;
            tracing::info!(cluster = self.settings.cluster, "registered");
            self.vitals.registered(None);
            self.has_reported = true;
            let since = Instant::now();
            let mut tasks = JoinSet::new();
            let standing = self.report(&mut tasks, cluster);
            tokio::select! {
                () = removal(standing) => {}
                Some(ended) = tasks.join_next() => return Err(ended_early(ended)),
            }
            // What was placed in the member stays as it is.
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
            "registration",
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
                    // A member that is down after a restart is reported as such, by an agent that was let in before.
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

    /// Starts everything that goes on for as long as the member is of the fleet; what is known of that.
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

/// Until the member is no longer of the fleet.
async fn removal(mut standing: watch::Receiver<Standing>) {
    let heard = standing.wait_for(|standing| standing.removed).await.is_ok();
    if !heard {
        // Whoever would tell has ended, which is an error of its own.
        std::future::pending::<()>().await;
    }
}
