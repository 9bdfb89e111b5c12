//! Start-up and graceful shutdown of the control plane: wires the store, the PKI, the API server and the controllers.

pub mod audit;
pub mod backup;
mod controllers;
pub mod lock;
pub mod log;
pub mod metrics;
pub mod open_files;

use std::{
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use evenkeel_api::{
    Server, VersionInfo,
    auth::{MASTERS, Observer, UserInfo},
    crd::CrdRegistrar,
    kind::Registry,
    loopback::Client,
    status::StatusError,
};
use evenkeel_cloud::transport::{ProxyError, TrustError};
use evenkeel_shared::well_known;
use evenkeel_store::{OpenError, Resource, Store, StoreOptions, engine::EngineError};
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    backup::BackupRoute,
    controllers::{ControllerContext, ControllerMetrics},
    lock::{DirLock, LockError},
};
use crate::{
    auth,
    auth::AuthChains,
    cache::fleet::Fleet,
    clock,
    clock::Stopwatch,
    config::{Settings, audit::Target, storage::Storage},
    controllers::{
        cluster_health::{heartbeats::Heartbeats, isolation::Isolation, relay},
        propagation::Controller as Propagation,
    },
    pki,
    pki::{Pki, PkiError, PkiOptions, shared_ca::SharedCaError},
};

/// The delay between failing readiness and closing the listener at shutdown.
const SHUTDOWN_DELAY: Duration = Duration::from_millis(200);
/// How long the controllers, and then the audit log, may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// An error that prevents the control plane from starting, or stops it.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error("--bind: failed to listen on {address}: {error}")]
    Bind {
        address: SocketAddr,
        error: io::Error,
    },
    #[error("--audit-log: failed to open {}: {error}", path.display())]
    Audit {
        path: std::path::PathBuf,
        error: io::Error,
    },
    #[error("--data-dir: {0}")]
    Store(#[from] OpenError),
    #[error("--store: {0}")]
    Etcd(OpenError),
    #[error("failed to set up the CA and the serving certificate: {0}")]
    Pki(#[from] PkiError),
    #[error("failed to load or publish the CA that replicas share in etcd: {0}")]
    SharedCa(#[from] SharedCaError),
    #[error("failed to create system namespaces, RBAC defaults or signing keys: {}", .0.message)]
    Prerequisites(Box<StatusError>),
    #[error("--hosted-ca: {0}")]
    HostedCa(io::Error),
    #[error("--hosted-ca: {0}")]
    Trust(#[from] TrustError),
    #[error("HTTPS_PROXY: {0}")]
    Proxy(#[from] ProxyError),
    #[error("failed to start the controllers: the kind {0} is not registered, which is a bug")]
    MissingKind(&'static str),
    #[error("failed to accept connections: {0}")]
    Accept(io::Error),
    #[error("the store has failed permanently and accepts no writes: {0}")]
    StoreFailed(EngineError),
    #[error("failed to close the store: {0}")]
    Close(#[from] EngineError),
}

/// A running control plane.
pub struct ControlPlane {
    server: Arc<Server>,
    store: Store,
    pki: Arc<Pki>,
    address: SocketAddr,
    stop: CancellationToken,
    shutting_down: Arc<AtomicBool>,
    controllers: TaskTracker,
    serving: tokio::task::JoinHandle<io::Result<()>>,
    audit: Option<audit::AuditLog>,
    _lock: DirLock,
}

impl ControlPlane {
    /// Opens the store and the key material, starts the controllers, and begins to serve.
    pub async fn start(settings: Settings) -> Result<Self, ServeError> {
        let stopwatch = Stopwatch::start();
        let lock = DirLock::acquire(&settings.data_dir)?;
        let bind = |error| ServeError::Bind {
            address: settings.bind,
            error,
        };
        let listener = listen(settings.bind).map_err(bind)?;
        let address = listener.local_addr().map_err(bind)?;
        let audit = match &settings.audit {
            None => None,
            Some(options) => {
                Some(
                    audit::AuditLog::open(options).map_err(|error| ServeError::Audit {
                        path: match &options.target {
                            Target::File(path) => path.clone(),
                            Target::Stdout => "-".into(),
                        },
                        error,
                    })?,
                )
            }
        };
        let options = StoreOptions::new(evenkeel_kinds::attributes());
        let store = match &settings.storage {
            Storage::Embedded => Store::open(&settings.data_dir, options).await?,
            Storage::Etcd(etcd) => Store::open_etcd(etcd, options)
                .await
                .map_err(ServeError::Etcd)?,
        };
        if store.is_shared() && settings.ca_files.is_none() {
            pki::shared_ca::ensure(&store, &settings.data_dir.join("pki"), clock::now()).await?;
        }
        let pki = Arc::new(Pki::open(
            &PkiOptions {
                data_dir: settings.data_dir.clone(),
                bind: address,
                advertise: settings.advertise.clone(),
                operator_ca: settings.ca_files.clone(),
            },
            clock::now(),
        )?);

        let registry = Arc::new(Registry::new(evenkeel_kinds::kubernetes()));
        registry.register(evenkeel_kinds::fleet());
        let fleet = Arc::new(Fleet::default());
        let heartbeats = Arc::new(Heartbeats::new(stopwatch));
        let shutting_down = Arc::new(AtomicBool::new(false));
        let ready = Arc::new(Readiness::default());
        let stop = CancellationToken::new();
        let controllers = TaskTracker::new();
        let chains = AuthChains::new(&store, &clock::wall(), &stop);
        registry.register(chains.reviews.iter().cloned());
        registry.register([evenkeel_kinds::service_accounts(chains.tokens.clone())]);
        let isolation = Isolation::new(store.clone(), &settings.cluster_health);
        let server = server(
            &settings,
            &store,
            &registry,
            &pki,
            &heartbeats,
            &shutting_down,
            &ready,
            &chains,
            &isolation,
            audit.as_ref(),
        );
        controllers.spawn(chains.informers);
        // CRDs are loaded first, so that their kinds are registered before any controller reads objects.
        if let Some(definitions) = CrdRegistrar::load(&server) {
            controllers.spawn(definitions.run(stop.clone()));
        }

        let context = ControllerContext {
            replica: relay::replica_name(),
            client: Client::new(Arc::clone(&server), controller_user())
                .as_manager(well_known::CONTROL_PLANE_MANAGER),
            server: Arc::clone(&server),
            store: store.clone(),
            registry,
            fleet,
            heartbeats,
            isolation: isolation.clone(),
            pki: Arc::clone(&pki),
            cluster_index: chains.fleet,
            controller_metrics: ControllerMetrics::register(
                &mut server.metrics_registry().lock(),
                store.clone(),
                stopwatch,
            ),
            stopwatch,
            settings,
        };
        context.start_replica_tasks(&controllers, &stop).await?;
        if store.is_shared() {
            isolation.register(&mut server.metrics_registry().lock());
            controllers.spawn(isolation.run(Arc::clone(&server), stop.clone()));
            ready.can_stand_by.store(true, Ordering::Release);
            let tasks = controllers.clone();
            controllers.spawn(context.run_leader_election(
                Arc::clone(&ready),
                address,
                tasks,
                stop.clone(),
            ));
        } else {
            context
                .start_controllers(None, &ready, &controllers, &stop)
                .await?;
        }

        let serving = tokio::spawn(Arc::clone(&server).serve(
            listener,
            Some(pki.server_config()),
            stop.clone(),
        ));
        Ok(Self {
            server,
            store,
            pki,
            address,
            stop,
            shutting_down,
            controllers,
            serving,
            audit,
            _lock: lock,
        })
    }

    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the server's URL as seen from this machine.
    pub fn url(&self) -> &str {
        self.pki.local_server()
    }

    /// Returns the path of the admin kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.pki.admin_kubeconfig().to_owned()
    }

    /// Returns the API server, for tests in the same process.
    pub fn server(&self) -> &Arc<Server> {
        &self.server
    }

    /// Serves until `shutdown` completes or a fatal error occurs. Then shuts down in order: readiness fails, watches end and
    /// requests finish, the controllers stop, and the store is closed.
    pub async fn run_until(mut self, shutdown: impl Future<Output = ()>) -> Result<(), ServeError> {
        let mut store_error = None;
        let ended = tokio::select! {
            () = shutdown => None,
            ended = &mut self.serving => Some(ended),
            why = self.store.ended() => {
                tracing::error!(%why, "the store has failed permanently; shutting down");
                store_error = Some(why);
                None
            }
        };
        self.shutting_down.store(true, Ordering::Release);
        if ended.is_none() {
            tokio::time::sleep(SHUTDOWN_DELAY).await;
        }
        self.stop.cancel();
        let ended = match ended {
            Some(ended) => ended,
            None => (&mut self.serving).await,
        };
        self.controllers.close();
        if tokio::time::timeout(STOP_TIMEOUT, self.controllers.wait())
            .await
            .is_err()
        {
            tracing::warn!("controllers did not stop in time");
        }
        if let Some(mut log) = self.audit.take() {
            let flushed = tokio::task::spawn_blocking(move || log.close());
            if tokio::time::timeout(STOP_TIMEOUT, flushed).await.is_err() {
                tracing::warn!("failed to flush the audit log before the shutdown timeout");
            }
        }
        let closed = self.store.close().await;
        if let Some(why) = store_error {
            return Err(ServeError::StoreFailed(why));
        }
        closed?;
        match ended {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(ServeError::Accept(error)),
            Err(error) => Err(ServeError::Accept(io::Error::other(error))),
        }
    }
}

/// Listens with the largest backlog that `net.core.somaxconn` allows, because all agents of a fleet may connect at once. When
/// the backlog is full, a connection attempt is dropped silently and the client retries only after seconds.
fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(u16::MAX.into())
}

/// The state behind the `controllers` readiness check.
#[derive(Default)]
struct Readiness {
    /// Whether this replica takes part in leader election, and is therefore also ready as a standby without controllers.
    can_stand_by: AtomicBool,
    propagation: parking_lot::Mutex<Option<Arc<Propagation>>>,
}

impl Readiness {
    fn role(&self) -> &'static str {
        if self.propagation.lock().is_some() {
            "leader"
        } else {
            "standby"
        }
    }

    fn check_controllers(&self) -> Result<(), String> {
        let propagation = self.propagation.lock();
        match propagation.as_ref() {
            None if self.can_stand_by.load(Ordering::Acquire) => Ok(()),
            None => Err("controllers have not started".into()),
            Some(propagation) if !propagation.is_synced() => {
                Err("controllers are still reading the store".into())
            }
            Some(_) => Ok(()),
        }
    }
}

/// Returns the identity of the controllers, as admission and managedFields see it.
fn controller_user() -> Arc<UserInfo> {
    Arc::new(UserInfo {
        name: well_known::CONTROL_PLANE_MANAGER.to_owned(),
        groups: vec![MASTERS.to_owned()],
        ..UserInfo::default()
    })
}

#[expect(
    clippy::too_many_arguments,
    reason = "the API server is wired in one place"
)]
fn server(
    settings: &Settings,
    store: &Store,
    registry: &Arc<Registry>,
    pki: &Arc<Pki>,
    heartbeats: &Arc<Heartbeats>,
    shutting_down: &Arc<AtomicBool>,
    ready: &Arc<Readiness>,
    chains: &AuthChains,
    isolation: &Isolation,
    audit: Option<&audit::AuditLog>,
) -> Arc<Server> {
    let namespaces = Resource::new("", "namespaces");
    let (writable, certificate) = (store.clone(), Arc::clone(pki));
    let (shutting_down, ready) = (Arc::clone(shutting_down), Arc::clone(ready));
    let mut builder = Server::builder(store.clone(), Arc::clone(registry));
    for authenticator in chains.authenticators.iter() {
        builder = builder.authenticator(Arc::clone(authenticator));
    }
    for authorizer in chains.authorizers.iter() {
        builder = builder.authorizer(Arc::clone(authorizer));
    }
    for admission in &chains.admissions {
        builder = builder.admission(Arc::clone(admission));
    }
    builder = builder
        .admission(Arc::new(crate::admission::DeletionProtection {
            store: store.clone(),
            registry: Arc::clone(registry),
        }))
        .admission(Arc::new(crate::admission::PolicyChecks {
            store: store.clone(),
            registry: Arc::clone(registry),
            skipped: settings.skipped_namespaces.clone(),
        }));
    if store.is_shared() {
        let (isolation, ready) = (isolation.clone(), Arc::clone(&ready));
        builder = builder
            .admission(Arc::new(isolation.clone()))
            .readiness("etcd", Arc::new(move || isolation.check()))
            .role(Arc::new(move || ready.role()));
    }
    if let Some(log) = audit {
        builder = builder.audit(log.audit());
    }
    let server = builder
        .limits(settings.limits.clone())
        .version(VersionInfo::of(env!("CARGO_PKG_VERSION")))
        .namespaces(namespaces)
        .openapi(evenkeel_kinds::definitions())
        .lane_of(Arc::new(auth::priority_level))
        .observer(Arc::clone(heartbeats) as Arc<dyn Observer>)
        .route(backup::PATH, BackupRoute::new(store.clone()))
        .readiness(
            "store",
            Arc::new(move || writable.failure().map_or(Ok(()), Err)),
        )
        .readiness("controllers", Arc::new(move || ready.check_controllers()))
        .readiness(
            "certificate",
            Arc::new(move || {
                if certificate.serving_not_after() > clock::now() {
                    Ok(())
                } else {
                    Err("the serving certificate has expired".into())
                }
            }),
        )
        .readiness(
            "staying",
            Arc::new(move || {
                if shutting_down.load(Ordering::Acquire) {
                    Err("the server is shutting down".into())
                } else {
                    Ok(())
                }
            }),
        )
        .build();
    if let Some(log) = audit {
        log.register(&mut server.metrics_registry().lock());
    }
    server
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The accept backlog must exceed the usual default of 128, because a whole fleet may connect at once.
    #[tokio::test]
    async fn hundreds_can_connect_before_the_first_is_accepted() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
        let listener = listen(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap();
        let connect = |_| std::net::TcpStream::connect_timeout(&address, Duration::from_secs(5));
        let all = (0..allowed.trim().parse().unwrap_or(128).min(300)).map(connect);
        all.collect::<io::Result<Vec<_>>>().unwrap();
    }
}
