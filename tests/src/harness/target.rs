//! A simulated or real member cluster for tests. Its agent has the RBAC permissions of the shipped manifest.

use std::{net::SocketAddr, path::PathBuf};

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ObjectMeta, PostParams};

use super::{
    Folder, Kubectl,
    control_plane::client_of,
    rbac::{self, AgentAccount},
};
use crate::{
    member::{Member, MemberOptions, population::Population, switches::Switches},
    real::{Cleanup, FaultProxy, Kubernetes, Release},
};

/// The variable that names the kubeconfig of a cluster that the tests did not start.
pub const KUBECONFIG_VARIABLE: &str = "EVENKEEL_TEST_KUBECONFIG";
/// The variable that names the folder of the real members that all tests share. It has `N.kubeconfig` and `N-agent.kubeconfig`.
const MEMBERS_VARIABLE: &str = "EVENKEEL_TEST_MEMBERS";

/// A member cluster.
pub struct Target {
    /// The cluster name that it registers with.
    pub name: String,
    /// The agent's kubeconfig.
    pub kubeconfig: PathBuf,
    pub admin_kubeconfig: PathBuf,
    /// The administrator's client.
    pub client: kube::Client,
    /// A unique namespace for the test. It is deleted at the end of the test.
    pub namespace: String,
    /// The fault injection proxy in front of a real member.
    proxy: Option<Box<FaultProxy>>,
    backend: Backend,
    folder: Folder,
}

enum Backend {
    Simulated(Box<Member>),
    /// A real cluster that this test started.
    Own(Box<Kubernetes>),
    /// A real cluster that outlives the test.
    Shared(Cleanup),
}

/// The address and credentials of a member, for use without a kubeconfig.
pub struct MemberAccess<'a> {
    pub address: SocketAddr,
    pub token: &'a str,
    /// The CA certificate as PEM.
    pub ca_pem: &'a str,
}

impl Target {
    /// Uses the cluster that `EVENKEEL_TEST_KUBECONFIG` names, or else starts a simulated one.
    pub async fn start(name: &str) -> Self {
        match std::env::var_os(KUBECONFIG_VARIABLE) {
            Some(_) => Self::real(name, 0).await,
            None => Self::simulated(name, "eu-west-1").await,
        }
    }

    /// Starts like [`Target::start`], for tests that inject network or health faults.
    pub async fn breakable(name: &str) -> Self {
        Self::start(name).await.with_proxy().await
    }

    /// Uses the shared real member `index` (0 or 1). A test that runs without `tests/run.sh` starts its own cluster.
    pub async fn real(name: &str, index: usize) -> Self {
        let external = std::env::var_os(KUBECONFIG_VARIABLE).filter(|_| index == 0);
        let shared = std::env::var_os(MEMBERS_VARIABLE).map(PathBuf::from);
        let (admin, account) = match (external, shared) {
            (Some(path), _) => (PathBuf::from(path), None),
            (None, Some(folder)) => {
                let agent = folder.join(format!("{index}-agent.kubeconfig"));
                let account = AgentAccount {
                    kubeconfig: std::fs::read_to_string(agent).expect("the agents' kubeconfig"),
                    created: Vec::new(),
                };
                (folder.join(format!("{index}.kubeconfig")), Some(account))
            }
            (None, None) => return Self::dedicated(name).await,
        };
        let backend = Backend::Shared(Cleanup::new(&admin));
        Self::with(name, backend, admin, account, Folder::new()).await
    }

    /// Starts a real member that no other test uses.
    pub async fn dedicated(name: &str) -> Self {
        Self::of_release(name, Release::default()).await
    }

    /// Does the same as [`Target::dedicated`] with other servers.
    pub async fn of_release(name: &str, release: Release) -> Self {
        let population = MemberOptions::small(name, "eu-west-1").population;
        let cluster = Kubernetes::start_release(name, &population, release).await;
        let path = cluster.kubeconfig.clone();
        Self::with(
            name,
            Backend::Own(Box::new(cluster)),
            path,
            None,
            Folder::new(),
        )
        .await
    }

    /// Always starts a simulated member, for tests that need many members or that freeze its controllers.
    pub async fn simulated(name: &str, region: &str) -> Self {
        Self::populated(name, MemberOptions::small(name, region).population).await
    }

    /// Starts a simulated member with the given nodes and pods.
    pub async fn populated(name: &str, population: Population) -> Self {
        let options = MemberOptions {
            population,
            ..MemberOptions::small(name, "")
        };
        let member = Member::start(options)
            .await
            .unwrap_or_else(|error| panic!("failed to start member {name}: {error}"));
        let folder = Folder::new();
        let admin = folder.write("admin.kubeconfig", &member.kubeconfig());
        Self::with(
            name,
            Backend::Simulated(Box::new(member)),
            admin,
            None,
            folder,
        )
        .await
    }

    /// Installs an account for the agent, unless the member has one.
    async fn with(
        name: &str,
        backend: Backend,
        admin_kubeconfig: PathBuf,
        account: Option<AgentAccount>,
        folder: Folder,
    ) -> Self {
        let account = match account {
            Some(account) => account,
            None => rbac::install(&admin_kubeconfig).await,
        };
        let target = Self {
            name: name.into(),
            kubeconfig: folder.write("agent.kubeconfig", &account.kubeconfig),
            client: client_of(&admin_kubeconfig).await,
            admin_kubeconfig,
            namespace: format!("evenkeel-test-{:08x}", rand::random::<u32>()),
            proxy: None,
            backend,
            folder,
        };
        target.delete_namespace_on_drop(&target.namespace);
        for path in &account.created {
            target.delete_on_drop(path);
        }
        target
    }

    /// Gives the agent an account whose roles the test may change. The agents of a shared member otherwise share one.
    pub async fn with_own_account(self) -> Self {
        Self::with(
            &self.name,
            self.backend,
            self.admin_kubeconfig,
            None,
            self.folder,
        )
        .await
    }

    /// Puts a fault injection proxy in front of a real member. A simulated member already has one.
    pub async fn with_proxy(mut self) -> Self {
        if !self.is_simulated() {
            let proxy = FaultProxy::start(&self.kubeconfig).await;
            let proxy = proxy.unwrap_or_else(|error| {
                panic!("failed to start a proxy for {}: {error}", self.name)
            });
            self.kubeconfig = self
                .folder
                .write("gate.kubeconfig", &proxy.kubeconfig(&self.name));
            self.proxy = Some(Box::new(proxy));
        }
        self
    }

    /// Returns the agent's requests since the last call, as `METHOD PATH`. Panics without a proxy.
    pub fn take_requests(&self) -> Vec<String> {
        std::mem::take(
            &mut self
                .proxy
                .as_ref()
                .expect("the member has a proxy")
                .requests
                .lock(),
        )
    }

    pub fn is_simulated(&self) -> bool {
        matches!(self.backend, Backend::Simulated(_))
    }

    /// Returns the simulated member. Panics for a real one, so use it only after [`Target::simulated`].
    pub fn member(&self) -> &Member {
        match &self.backend {
            Backend::Simulated(member) => member,
            _ => panic!("this member is real"),
        }
    }

    /// Returns the cluster that [`Target::dedicated`] started.
    pub fn kubernetes(&mut self) -> &mut Kubernetes {
        match &mut self.backend {
            Backend::Own(cluster) => cluster,
            _ => panic!("this member is simulated or shared"),
        }
    }

    /// Returns the fault injection switches. Panics for a real member without a proxy.
    pub fn switches(&self) -> &Switches {
        match &self.proxy {
            Some(proxy) => &proxy.switches,
            None => &self.member().switches,
        }
    }

    /// Returns the member's address and credentials. Panics for a real member without a proxy.
    pub fn access(&self) -> MemberAccess<'_> {
        match &self.proxy {
            Some(proxy) => MemberAccess {
                address: proxy.address,
                token: &proxy.token,
                ca_pem: proxy.ca(),
            },
            None => MemberAccess {
                address: self.member().address,
                token: self.member().token(),
                ca_pem: self.member().ca(),
            },
        }
    }

    /// Registers another namespace for deletion from a shared cluster at the end of the test.
    pub fn delete_namespace_on_drop(&self, namespace: &str) {
        self.delete_on_drop(&format!("/api/v1/namespaces/{namespace}"));
    }

    /// Registers the object at `path` for deletion from a shared cluster at the end of the test.
    pub fn delete_on_drop(&self, path: &str) {
        if let Backend::Shared(cleanup) = &self.backend {
            cleanup.add(path);
        }
    }

    /// Returns a kubectl with the administrator's credentials.
    pub fn kubectl(&self) -> Kubectl {
        Kubectl::new(&self.admin_kubeconfig, self.folder.path())
    }

    /// Creates the test's namespace in the member.
    pub async fn create_namespace(&self) {
        let namespace = Namespace {
            metadata: ObjectMeta {
                name: Some(self.namespace.clone()),
                ..Default::default()
            },
            ..Default::default()
        };
        Api::<Namespace>::all(self.client.clone())
            .create(&PostParams::default(), &namespace)
            .await
            .unwrap_or_else(|error| {
                panic!("failed to create namespace {}: {error}", self.namespace)
            });
    }
}
