//! Start-up and graceful shutdown of the control plane: wires the store, the PKI, the API server and the controllers.

mod api;
pub mod audit;
pub mod backup;
pub mod ca_rotation;
mod controllers;
pub mod encryption;
mod etcd_tls;
pub mod key_files;
pub mod lock;
pub mod log;
pub mod metrics;
pub mod notify;
pub mod open_files;
mod open_store;
mod periodic;
pub mod process;
pub mod revoke;
mod timings;
pub mod user_certificate;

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
    Server, crd::CrdRegistrar, kind::Registry, loopback::Client, status::StatusError,
};
use evenkeel_cloud::{
    clouds::Providers,
    transport::{TrustError, TrustStore},
};
use evenkeel_control_plane_clusters::{
    cluster_health::{heartbeats::Heartbeats, isolation::Isolation, relay},
    restore::{keepsake::Keepsakes, witnesses::Witnesses},
    upgrade::Inspector,
};
use evenkeel_control_plane_common::{
    cache::fleet::Fleet,
    clock::{self, Stopwatch},
};
use evenkeel_control_plane_identity::{
    auth::{
        AuthChains, controller_user, keys,
        oidc::{self, Oidc, login::Login},
    },
    pki::{Pki, PkiError, PkiOptions, shared_ca::SharedCaError},
};
use evenkeel_control_plane_proxy::{
    inquiries, metrics_reports,
    peers::{self, Peers},
};
use evenkeel_control_plane_workloads::traffic::dns::{Network, Tcp};
use evenkeel_control_plane_workloads::{
    autoscaling, gates,
    propagation::{Scheduler, simulation::Simulations},
};
use evenkeel_hosted::provider::Clouds;
use evenkeel_planner::objects::lazy::DigestKey;
use evenkeel_program::{
    dial::{Proxy, ProxyError},
    listen::listen,
};
use evenkeel_shared::well_known;
use evenkeel_store::{CommitError, OpenError, Store, engine::EngineError};
use futures::FutureExt as _;
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    ca_rotation::CaRotation,
    controllers::{ControllerContext, ControllerMetrics},
    encryption::Encryption,
    lock::{DirLock, LockError},
    revoke::Revoker,
};
use crate::config::{Settings, audit::Target, storage::Storage};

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
    #[error("--data-dir: failed to read {}: {error}; give the directory and all in it to the user that runs the control plane", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("--store: {0}")]
    Etcd(OpenError),
    #[error(transparent)]
    KeyFile(#[from] key_files::KeyFileError),
    #[error(
        "--encryption-key-file: the store in etcd is about to be encrypted, and this replica has no pki/ to take the key from: give all replicas the same key file"
    )]
    NoKeyForEtcd,
    #[error("failed to encrypt the store with the first key: {0}")]
    Encryption(CommitError),
    #[error(
        "--data-dir: {what}: restore what is missing, or set --reinitialize once to start {consequence}"
    )]
    Lost {
        what: String,
        consequence: &'static str,
    },
    #[error(
        "--store: a migration into this store has failed or is still running: run `migrate` again until it succeeds"
    )]
    UnfinishedMigration,
    #[error(transparent)]
    Conversion(#[from] evenkeel_control_plane_migrate::MigrationError),
    #[error(
        "the store's record of revoked credentials cannot be decoded, so restore a backup: {0}"
    )]
    Revocations(serde_json::Error),
    #[error("failed to set up the CA and the serving certificate: {0}")]
    Pki(#[from] PkiError),
    #[error("failed to load or publish the CA in the store: {0}")]
    SharedCa(#[from] SharedCaError),
    #[error("failed to create system namespaces, RBAC defaults or signing keys: {}", .0.message)]
    Prerequisites(Box<StatusError>),
    #[error("--authentication-config: {0}")]
    Authentication(String),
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
    pub(crate) async fn start(settings: Settings) -> Result<Self, ServeError> {
        evenkeel_shared::costly::run_all_through(|compute| {
            evenkeel_runtime::off_worker_thread(compute);
        });
        let stopwatch = Stopwatch::start();
        let lock = DirLock::acquire(&settings.data_dir)?;
        let bind = |error| ServeError::Bind {
            address: settings.bind,
            error,
        };
        let listener = listen(settings.bind)
            .and_then(TcpListener::from_std)
            .map_err(bind)?;
        let address = SocketAddr::new(
            settings.bind.ip(),
            listener.local_addr().map_err(bind)?.port(),
        );
        let listener = Some(listener);
        Box::pin(Self::assemble(
            settings,
            (stopwatch, lock),
            address,
            listener,
            None,
            Arc::new(Tcp),
        ))
        .await
    }

    /// Starts on an open store, with other clouds and name servers, and without a listener, so that only [`server`](Self::server) reaches it. The
    /// simulation uses it.
    pub async fn start_in_process(
        settings: Settings,
        store: Store,
        clouds: Arc<dyn Clouds>,
        name_servers: Arc<dyn Network>,
    ) -> Result<Self, ServeError> {
        let started = (Stopwatch::start(), DirLock::acquire(&settings.data_dir)?);
        let address = settings.bind;
        Box::pin(Self::assemble(
            settings,
            started,
            address,
            None,
            Some((store, clouds)),
            name_servers,
        ))
        .await
    }

    async fn assemble(
        settings: Settings,
        (stopwatch, lock): (Stopwatch, DirLock),
        address: SocketAddr,
        listener: Option<TcpListener>,
        given: Option<(Store, Arc<dyn Clouds>)>,
        name_servers: Arc<dyn Network>,
    ) -> Result<Self, ServeError> {
        if settings.advertise.is_empty() && address.ip().is_unspecified() {
            tracing::warn!(
                "agents on other machines cannot join: set --advertise to the name or address under which they reach this server"
            );
        }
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
        let oidc = settings
            .authentication_config
            .clone()
            .map(|path| Oidc::load(path, settings.cloud_env.clone()));
        let oidc = oidc
            .transpose()
            .map_err(ServeError::Authentication)?
            .map(Arc::new);
        let login = oidc
            .clone()
            .zip(settings.ui.as_ref().and_then(|ui| ui.oidc.clone()));
        let login = login
            .map(|(oidc, client)| Login::new(oidc, client))
            .transpose()
            .map_err(ServeError::Authentication)?;
        let (store, clouds, cloud_proxy) = if let Some((store, clouds)) = given {
            store
                .begin_epoch(clock::now_micros())
                .await
                .map_err(evenkeel_control_plane_migrate::MigrationError::Store)?;
            (store, clouds, None)
        } else {
            let (clouds, proxy) = connect_clouds(&settings)?;
            (open_store::open(&settings).await?, clouds, proxy)
        };
        let pki = Arc::new(Pki::open(
            &PkiOptions {
                data_dir: settings.data_dir.clone(),
                bind: address,
                advertise: settings
                    .advertise
                    .iter()
                    .map(|entry| entry.host.clone())
                    .collect(),
                operator_ca: settings.ca_files.clone(),
                sni: settings.sni_files.clone(),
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
        let chains = AuthChains::new(
            &store,
            &pki,
            &clock::wall(),
            oidc.clone(),
            settings.ui.is_some(),
            &stop,
        );
        if let Some(oidc) = oidc {
            let reloading = async move {
                periodic::repeat(
                    "reload --authentication-config",
                    oidc::RELOAD_PERIOD,
                    || std::future::ready(oidc.reload()),
                )
                .await;
            };
            controllers.spawn(stop.clone().run_until_cancelled_owned(reloading));
        }
        chains
            .fleet
            .removals()
            .check()
            .map_err(ServeError::Revocations)?;
        let replica = relay::replica_name();
        let peers = Peers {
            replica: Arc::clone(&replica),
            store: store.clone(),
            pki: Arc::clone(&pki),
        };
        let simulations = Simulations::new(
            Arc::clone(&chains.authorizers),
            evenkeel_control_plane_workloads::traffic::forecast::effects,
        );
        let lasting_key = store.lasting_key().await.map_err(ServeError::Encryption)?;
        let digest_key = DigestKey(lasting_key.derive(DigestKey::PURPOSE));
        let keepsakes = Keepsakes {
            store: store.clone(),
            fleet: Arc::clone(&fleet),
            cluster_index: Arc::clone(&chains.fleet),
            key: Arc::new(lasting_key),
        };
        let operations = Operations {
            witnesses: Arc::new(Witnesses::new(keepsakes)),
            inspector: Inspector {
                store: store.clone(),
                fleet: Arc::clone(&fleet),
                simulations: simulations.clone(),
                clouds,
            },
            cloud_proxy,
            metrics_reports: autoscaling::Endpoint::default(),
            inquiries: gates::Endpoint::default(),
            name_servers,
            revoker: Revoker {
                store: store.clone(),
                pki: Arc::clone(&pki),
                index: Arc::clone(&chains.fleet),
            },
            simulations,
            ca_rotation: CaRotation::new(store.clone(), Arc::clone(&pki)),
            encryption: Encryption {
                store: store.clone(),
                key_file: open_store::key_files(&settings).path(),
                replica: Arc::clone(&replica),
                rotating: Arc::default(),
            },
        };
        // A replaced kubeconfig is revoked before anything is served. After a failure the periodic task logs and retries.
        let _ = operations.revoker.reconcile_admin_kubeconfig().await;
        registry.register([evenkeel_kinds::simulations(Arc::new(
            operations.simulations.clone(),
        ))]);
        let reports = Arc::new(metrics_reports::Handler::new(
            operations.metrics_reports.clone(),
            peers.clone(),
        ));
        registry.register([evenkeel_kinds::metrics_reports(reports)]);
        let inquiries = Arc::new(inquiries::Handler::new(
            operations.inquiries.clone(),
            peers.clone(),
            operations.simulations.clone(),
        ));
        registry.register(evenkeel_kinds::inquiries(inquiries.clone(), inquiries));
        registry.register(chains.reviews.iter().cloned());
        registry.register([evenkeel_kinds::service_accounts(chains.tokens.clone())]);
        let isolation = Isolation::new(store.clone(), &settings.cluster_health);
        if let Storage::Etcd(etcd) = &settings.storage {
            let (peers, configured, etcd) = (
                peers.clone(),
                settings.peer_address.clone(),
                etcd.endpoints[0].clone(),
            );
            controllers.spawn(stop.clone().run_until_cancelled_owned(async move {
                let own = match configured {
                    Some(own) => own,
                    None => peers::default_address(address, &etcd).await,
                };
                periodic::repeat(
                    "publish this replica's address",
                    Duration::from_secs(1),
                    || peers.publish(&own),
                )
                .await;
            }));
        }
        let server = api::build(
            &settings,
            &store,
            &registry,
            &pki,
            &heartbeats,
            &shutting_down,
            &ready,
            &chains,
            &isolation,
            &fleet,
            &operations,
            peers,
            login,
            audit.as_ref(),
        );
        controllers.spawn(chains.informers);
        // CRDs are loaded first, so that their kinds are registered before any controller reads objects.
        if let Some(definitions) = CrdRegistrar::load(&server) {
            controllers.spawn(definitions.run(stop.clone()));
        }

        let context = ControllerContext {
            digest_key,
            replica,
            operations,
            client: Client::new(Arc::clone(&server), controller_user())
                .as_manager(well_known::CONTROL_PLANE_MANAGER),
            server: Arc::clone(&server),
            store: store.clone(),
            registry,
            fleet: Arc::clone(&fleet),
            heartbeats,
            isolation: isolation.clone(),
            pki: Arc::clone(&pki),
            cluster_index: chains.fleet,
            controller_metrics: ControllerMetrics::register(
                &mut server.metrics_registry().lock(),
                store.clone(),
                stopwatch,
                settings.per_cluster_metrics.then_some(fleet),
            ),
            stopwatch,
            settings,
        };
        context.start_replica_tasks(&controllers, &stop).await?;
        if store.is_shared() {
            isolation.register(&mut server.metrics_registry().lock());
            controllers.spawn(isolation.run(Arc::clone(&server), stop.clone()));
            let standby = Arc::clone(&ready).stand_by_once_initialized(context.client.clone());
            controllers.spawn(stop.clone().run_until_cancelled_owned(standby));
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

        let serving = match listener {
            Some(listener) => tokio::spawn(Arc::clone(&server).serve(
                listener,
                Some(pki.server_config()),
                stop.clone(),
            )),
            None => tokio::spawn(stop.clone().cancelled_owned().map(Ok)),
        };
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
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the server's URL as seen from this machine.
    pub(crate) fn url(&self) -> &str {
        self.pki.local_server()
    }

    /// Returns the path of the admin kubeconfig.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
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

/// The operations of the API that also have a background task.
#[derive(Clone)]
struct Operations {
    witnesses: Arc<Witnesses>,
    metrics_reports: autoscaling::Endpoint,
    inquiries: gates::Endpoint,
    name_servers: Arc<dyn Network>,
    simulations: Simulations,
    inspector: Inspector,
    cloud_proxy: Option<Proxy>,
    revoker: Revoker,
    ca_rotation: CaRotation,
    encryption: Encryption,
}

/// Returns the clients of the clouds, and the proxy through which they and their clusters are reached.
fn connect_clouds(settings: &Settings) -> Result<(Arc<dyn Clouds>, Option<Proxy>), ServeError> {
    let ca = (settings.hosted_ca.as_deref())
        .map(|path| evenkeel_program::text::read(path).map(String::into_bytes));
    let ca = ca.transpose().map_err(ServeError::HostedCa)?;
    let clouds = Providers::new(
        TrustStore::new(ca.as_deref())?,
        settings.cloud_env.clone(),
        clock::wall(),
    )?;
    let proxy = clouds.proxy().cloned();
    Ok((Arc::new(clouds), proxy))
}

/// The state behind the `controllers` readiness check.
#[derive(Default)]
struct Readiness {
    /// Whether this replica is also ready as a standby, without controllers.
    can_stand_by: AtomicBool,
    propagation: parking_lot::Mutex<Option<Arc<Scheduler>>>,
}

impl Readiness {
    /// The first leader on a new store creates the system namespaces, the default roles and, last, the signing keys. Until then
    /// ordinary requests would fail, so a standby is not ready.
    async fn stand_by_once_initialized(self: Arc<Self>, client: Client) {
        keys::wait_until_created(&client).await;
        self.can_stand_by.store(true, Ordering::Release);
    }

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
