//! Simulated member clusters: Evenkeel's generic API server on an in-memory store, with fake nodes, controllers that behave
//! like those of Kubernetes, and a proxy that injects network faults.
//!
//! - [`workload`]: the controllers' logic, as pure functions
//! - [`view`], [`steps`], [`controllers`]: the controllers' cache, their planning step, and their reconcile loop
//! - [`access`]: authentication and authorization
//! - [`population`]: the initial nodes and pods
//! - [`front`], [`switches`]: fault injection
//! - `containers`: the logs of pods, and a Prometheus
//! - [`version`], [`pools`]: the Kubernetes versions of the API server and of the nodes
//! - [`webhook`]: a mutating admission webhook

pub mod access;
mod containers;
pub mod controllers;
pub mod endpoint_slices;
pub mod front;
pub mod pools;
pub mod population;
pub mod steps;
pub mod switches;
pub mod version;
pub mod view;
pub mod webhook;
pub mod workload;

use std::{io, net::SocketAddr, sync::Arc};

use evenkeel_api::{
    Server,
    auth::{AUTHENTICATED, MASTERS, UserInfo, statictoken::StaticTokens},
    crd::CrdRegistrar,
    kind::Registry,
    loopback::Client,
};
use evenkeel_store::{Change, Key, Precondition, Resource, Store, StoreOptions, Write};
use population::Population;
use switches::Switches;
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{ca::TestCa, clock};

/// The Kubernetes version that simulated members report.
pub const KUBERNETES_VERSION: &str = "v1.36.2";

/// Configuration of a simulated member.
#[derive(Clone, Debug)]
pub struct MemberOptions {
    pub name: String,
    /// The API server's address. Port 0 selects a free port.
    pub bind: SocketAddr,
    /// The address of the fault injection endpoint, if there is one.
    pub control: Option<SocketAddr>,
    pub population: Population,
}

impl MemberOptions {
    /// Returns the options of a small member on a free loopback port: three nodes in three zones of one region.
    pub fn small(name: &str, region: &str) -> Self {
        Self {
            name: name.into(),
            bind: ([127, 0, 0, 1], 0).into(),
            control: None,
            population: Population {
                nodes: 3,
                regions: vec![region.into()],
                zones_per_region: 3,
                pods: 0,
            },
        }
    }
}

/// An error while starting a member.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("failed to listen on {0}: {1}")]
    Listen(SocketAddr, io::Error),
    #[error("failed to generate certificates: {0}")]
    Certificates(#[from] rcgen::Error),
    #[error("failed to configure TLS: {0}")]
    Tls(#[from] rustls::Error),
    #[error("failed to create the initial objects: {0}")]
    Populate(String),
}

/// A running member. It stops when it is dropped.
pub struct Member {
    pub name: String,
    pub address: SocketAddr,
    pub control: Option<SocketAddr>,
    pub switches: Switches,
    /// An in-process client, with which tests read and change the member's objects.
    pub client: Client,
    pub registry: Arc<Registry>,
    pub store: Store,
    token: String,
    ca: TestCa,
    shutdown: CancellationToken,
    tasks: TaskTracker,
}

/// The number of writes per transaction while the store is populated.
const BATCH: usize = 512;

impl Member {
    /// Starts a member, and returns when it is serving.
    pub async fn start(options: MemberOptions) -> Result<Self, StartError> {
        let ca = TestCa::new(&format!("{} ca", options.name))?;
        let identity = ca.server(&[options.bind.ip(), [127, 0, 0, 1].into()])?;
        let tls = crate::ca::server_config(&identity)?;
        let token = format!("{:032x}", rand::random::<u128>());
        let store = Store::in_memory(StoreOptions::new(evenkeel_kinds::attributes()));
        let registry = Arc::new(Registry::new(evenkeel_kinds::kubernetes()));
        populate(&store, &registry, &options.population).await?;

        let switches = Switches::default();
        let shutdown = CancellationToken::new();
        let tasks = TaskTracker::new();
        let masters = UserInfo {
            name: "admin".into(),
            groups: vec![MASTERS.into(), AUTHENTICATED.into()],
            ..Default::default()
        };
        let administrator = StaticTokens::new([(token.clone(), masters.clone())]);
        let access = access::Access::of_store(&store, administrator, &shutdown);
        registry.register(access.kinds);
        tasks.spawn(access.sync);
        let mut builder = Server::builder(store.clone(), registry.clone())
            .admission(access.admission)
            .admission(Arc::new(webhook::Webhook(switches.clone())))
            .namespaces(Resource::new("", "namespaces"))
            .openapi(evenkeel_kinds::definitions())
            .relay(Arc::new(containers::Containers {
                cluster: options.name.clone(),
            }))
            .route("/version", Arc::new(version::Version(switches.clone())));
        for authenticator in access.authenticators.iter() {
            builder = builder.authenticator(Arc::clone(authenticator));
        }
        for authorizer in access.authorizers.iter() {
            builder = builder.authorizer(Arc::clone(authorizer));
        }
        for check in switches::CHECKS {
            let switches = switches.clone();
            builder = builder.readiness(check, Arc::new(move || switches.check(check)));
        }
        let server = builder.build();
        if let Some(definitions) = CrdRegistrar::load(&server) {
            tasks.spawn(definitions.run(shutdown.clone()));
        }
        let client =
            Client::new(server.clone(), Arc::new(masters)).as_manager("kube-controller-manager");
        access::prepare(&client)
            .await
            .map_err(|failure| StartError::Populate(failure.message))?;

        let listen = |address: SocketAddr| async move {
            TcpListener::bind(address)
                .await
                .map_err(|error| StartError::Listen(address, error))
        };
        let outer = listen(options.bind).await?;
        let inner = listen(([127, 0, 0, 1], 0).into()).await?;
        let local = |listener: &TcpListener| {
            listener
                .local_addr()
                .map_err(|error| StartError::Listen(options.bind, error))
        };
        let (address, inner_address) = (local(&outer)?, local(&inner)?);
        let (_, tls) = tokio::sync::watch::channel(Arc::new(tls));
        tasks.spawn(server.clone().serve(inner, Some(tls), shutdown.clone()));
        tasks.spawn(front::run(
            outer,
            inner_address,
            switches.network(),
            shutdown.clone(),
        ));
        tasks.spawn(evenkeel_api::lifecycle::run(
            server.clone(),
            None,
            shutdown.clone(),
        ));
        let control = match options.control {
            None => None,
            Some(control) => {
                let listener = listen(control).await?;
                let bound = local(&listener)?;
                tasks.spawn(switches::serve(
                    listener,
                    switches.clone(),
                    shutdown.clone(),
                ));
                Some(bound)
            }
        };
        let kinds = controllers::kinds(&registry.table()).ok_or_else(|| {
            StartError::Populate("a kind that the controllers need is not served".into())
        })?;
        let controllers = controllers::Controllers {
            store: store.clone(),
            client: client.clone(),
            kinds,
            switches: switches.clone(),
        };
        tasks.spawn(controllers.run(shutdown.clone()));
        let slices = registry
            .table()
            .find_kind("discovery.k8s.io", "EndpointSlice")
            .cloned();
        let slices =
            slices.ok_or_else(|| StartError::Populate("EndpointSlices are not served".into()))?;
        tasks.spawn(
            shutdown
                .clone()
                .run_until_cancelled_owned(endpoint_slices::run(client.clone(), slices)),
        );
        tasks.close();
        Ok(Self {
            name: options.name,
            address,
            control,
            switches,
            client,
            registry,
            store,
            token,
            ca,
            shutdown,
            tasks,
        })
    }

    /// Builds an admin kubeconfig with one context, which has the member's name.
    pub fn kubeconfig(&self) -> String {
        crate::kubeconfig::with_token(
            &self.name,
            &format!("https://{}", self.address),
            self.ca.certificate(),
            &self.token,
        )
    }

    /// Returns the administrator's bearer token.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Returns the member's CA certificate as PEM.
    pub fn ca(&self) -> &str {
        self.ca.certificate()
    }

    /// Stops the member, and waits for its tasks.
    pub async fn stop(self) {
        self.shutdown.cancel();
        self.tasks.wait().await;
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

async fn populate(
    store: &Store,
    registry: &Registry,
    population: &Population,
) -> Result<(), StartError> {
    let table = registry.table();
    let mut batch = Vec::with_capacity(BATCH);
    for seed in population.objects(clock::now()) {
        let (group, version, plural) = seed.path;
        let kind = table
            .find(group, version, plural)
            .ok_or_else(|| StartError::Populate(format!("{plural} are not served")))?;
        let namespace = workload::text(&seed.object, "/metadata/namespace");
        batch.push(Write {
            key: Key::new(kind.resource(), namespace, workload::name(&seed.object)),
            precondition: Precondition::Absent,
            change: Change::Put(evenkeel_api::encode(&seed.object, kind)),
        });
        if batch.len() == BATCH {
            commit(store, std::mem::take(&mut batch)).await?;
        }
    }
    commit(store, batch).await
}

async fn commit(store: &Store, batch: Vec<Write>) -> Result<(), StartError> {
    store
        .commit(batch)
        .await
        .map(drop)
        .map_err(|error| StartError::Populate(error.to_string()))
}
