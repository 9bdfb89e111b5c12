//! The agent's lifecycle: obtains an identity, registers the Cluster, and runs all tasks until shutdown. If the Cluster
//! disappears, the agent registers again. If the control plane rejects that, the agent waits for a new bootstrap token.

use std::{convert::Infallible, sync::Arc, time::Duration};

use evenkeel_member::{client::ApiClient, deliver::store::WorkStore, proxy::MemberProxy};
use evenkeel_shared::witness::Memory;
use prometheus_client::registry::Registry;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
};
use tokio_util::sync::CancellationToken;

use crate::{
    config::{IdentityLocation, Settings},
    contact::Contact,
    election::{Election, Successor},
    health, identity,
    identity::{Bootstrapper, IdentityError, IdentityStore, Rejoiner},
    membership::{Membership, wait_for_restore},
    metrics::Metrics,
    readiness::Readiness,
    register::RegisterError,
    transport::{Channel, MemberClients, MemberError, connect_member},
    upgrade::Upgrader,
    work_file::LocalWorks,
};

/// The timeout of a request to the control plane.
pub const CONTROL_PLANE_TIMEOUT: Duration = Duration::from_secs(15);
const MEMBER_TIMEOUT: Duration = Duration::from_secs(30);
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
    if settings.leader_elect {
        readiness.set_trial(Some("not checked yet"));
    }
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
        election.release("").await;
    }
    outcome
}

/// Registers the member and runs its tasks over clients that are already authenticated, until a fatal error. The
/// simulation uses it.
pub async fn run_with_clients(
    settings: &Settings,
    control: kube::Client,
    member: kube::Client,
    works: WorkStore,
    memory: watch::Sender<Memory>,
) -> RunError {
    works.compare_with(&memory.borrow());
    let mut membership = Membership {
        settings,
        readiness: Arc::new(Readiness::new(Metrics::default())),
        channel: None,
        control: ApiClient::new(control, CONTROL_PLANE_TIMEOUT),
        member: ApiClient::new(member, MEMBER_TIMEOUT),
        proxy: None,
        endpoint: http::Uri::from_static("https://kubernetes.default.svc"),
        was_registered: false,
        memory,
        works,
        upgrader: None,
    };
    let Err(error) = membership.run().await;
    error
}

/// Returns the error for a background task that exited, which no task should do before shutdown.
pub(crate) fn task_exited(ended: Result<(), JoinError>) -> RunError {
    RunError::Task(match ended {
        Ok(()) => "the task returned".to_owned(),
        Err(error) => error.to_string(),
    })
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
    let member = ApiClient::new(clients.client.clone(), MEMBER_TIMEOUT);
    let identity = identity_store(settings, &member).await?;
    let works = Arc::new(LocalWorks::new(&settings.state_dir, identity.clone()));
    if !settings.leader_elect {
        return Box::pin(run_agent(settings, readiness, clients, &works, None)).await;
    }
    let namespace = pod_namespace().await?;
    let own = Election::new(
        clients.client,
        &namespace,
        Arc::clone(readiness),
        Arc::clone(&works),
    );
    let election = election.insert(own);
    clients.client = election.fenced();
    let upgrader = Upgrader::new(
        member,
        &namespace,
        Arc::clone(election),
        Arc::clone(readiness),
    );
    let mut contact = Contact::new(&bootstrapper(settings, readiness), &identity);
    let terms = async {
        loop {
            election.acquire(&mut contact).await;
            let running = run_agent(
                settings,
                readiness,
                clients.clone(),
                &works,
                Some(Arc::clone(&upgrader)),
            );
            let successor = tokio::select! {
                ended = Box::pin(running) => return ended,
                successor = election.hold() => successor,
            };
            match successor {
                Successor::Rival(name) => return Err(RunError::Replaced(name)),
                Successor::Chosen(name) => {
                    tracing::info!(successor = name, "handing over to another replica");
                    election.release(&name).await;
                }
            }
        }
    };
    // The first look at the Lease tells whether this pod may take it.
    upgrader.supervise_once().await;
    tokio::select! {
        ended = terms => ended,
        never = upgrader.supervise() => match never {},
    }
}

/// Obtains an identity and runs the agent, and rejoins after a removal. Returns only on a fatal error.
async fn run_agent(
    settings: &Settings,
    readiness: &Arc<Readiness>,
    clients: MemberClients,
    works: &LocalWorks,
    upgrader: Option<Arc<Upgrader>>,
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
    let memory = store.load_memory().await;
    let works = works.store().await;
    works.compare_with(&memory);
    let mut membership = Membership {
        settings,
        readiness: Arc::clone(readiness),
        control: ApiClient::new(channel.client(), CONTROL_PLANE_TIMEOUT),
        channel: Some(channel.clone()),
        member,
        proxy: proxy.map(|client| Arc::new(MemberProxy::new(&settings.cluster, client))),
        upgrader,
        works: works.clone(),
        endpoint: clients.url,
        was_registered: false,
        memory: watch::Sender::new(memory),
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
        tasks.spawn(
            store
                .clone()
                .keep_memory(membership.memory.subscribe(), works.clone()),
        );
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
        works.clear().await;
        // The certificate predates the removal, but the token may be newer.
        tracing::warn!(%removed, "cluster removed, checking for a new bootstrap token");
        identity = tokio::select! {
            rejoined = rejoiner.wait_for_identity(membership.was_registered) => rejoined.ok_or(removed)?,
            () = wait_for_restore(&membership.control, &settings.cluster) => identity::load_or_bootstrap(&bootstrapper, &store).await?,
        };
        channel.set_credentials(identity.credentials()?);
    }
}
