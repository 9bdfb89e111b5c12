//! A member to test against: a simulated one or a real one. Its agent has the rights of the shipped manifest.

use std::{net::SocketAddr, path::PathBuf};

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ObjectMeta, PostParams};

use super::{Folder, Kubectl, control_plane::client_of, rbac};
use crate::{
    member::{Member, MemberOptions, population::Population, switches::Switches},
    real::{Cleanup, Gate, Kubernetes},
};

/// The variable that names the kubeconfig of a cluster that the tests did not start.
pub const REAL: &str = "EVENKEEL_TEST_KUBECONFIG";
/// The variable that names the folder with `0.kubeconfig` and `1.kubeconfig` of the real members that all tests share.
const SHARED: &str = "EVENKEEL_TEST_MEMBERS";

/// A member cluster.
pub struct Target {
    /// The name under which it joins.
    pub name: String,
    /// The agent's kubeconfig.
    pub kubeconfig: PathBuf,
    pub admin_kubeconfig: PathBuf,
    /// The administrator's client.
    pub client: kube::Client,
    /// A namespace of the test's own, unique. It ends with the test.
    pub namespace: String,
    /// A proxy in front of a real member that the test is to break.
    gate: Option<Box<Gate>>,
    backend: Backend,
    folder: Folder,
}

enum Backend {
    Simulated(Box<Member>),
    /// A real cluster of the test's own.
    Own(Box<Kubernetes>),
    /// A real cluster that outlives the test.
    Shared(Cleanup),
}

/// Where and how a member is reached without a kubeconfig.
pub struct Door<'a> {
    pub address: SocketAddr,
    pub token: &'a str,
    /// PEM.
    pub authority: &'a str,
}

impl Target {
    /// The cluster that `EVENKEEL_TEST_KUBECONFIG` names, or else a simulated one.
    pub async fn start(name: &str) -> Self {
        match std::env::var_os(REAL) {
            Some(_) => Self::real(name, 0).await,
            None => Self::simulated(name, "eu-west-1").await,
        }
    }

    /// The same, for tests that break its network and its health.
    pub async fn breakable(name: &str) -> Self {
        Self::start(name).await.with_gate().await
    }

    /// Real member 0 or 1 of those that all tests share. A test that runs without `tests/run.sh` starts its own.
    pub async fn real(name: &str, index: usize) -> Self {
        let external = std::env::var_os(REAL)
            .filter(|_| index == 0)
            .map(PathBuf::from);
        let shared = std::env::var_os(SHARED).map(PathBuf::from);
        match external.or(shared.map(|folder| folder.join(format!("{index}.kubeconfig")))) {
            Some(path) => {
                Self::with(
                    name,
                    Backend::Shared(Cleanup::new(&path)),
                    path,
                    Folder::new(),
                )
                .await
            }
            None => Self::dedicated(name).await,
        }
    }

    /// A real member that no other test uses.
    pub async fn dedicated(name: &str) -> Self {
        let cluster =
            Kubernetes::start(name, &MemberOptions::small(name, "eu-west-1").population).await;
        let path = cluster.kubeconfig.clone();
        Self::with(name, Backend::Own(Box::new(cluster)), path, Folder::new()).await
    }

    /// A simulated one in any case: for tests that need many members, or one that stands still.
    pub async fn simulated(name: &str, region: &str) -> Self {
        Self::populated(name, MemberOptions::small(name, region).population).await
    }

    /// A simulated one of a given size.
    pub async fn populated(name: &str, population: Population) -> Self {
        let options = MemberOptions {
            population,
            ..MemberOptions::small(name, "")
        };
        let member = Member::start(options)
            .await
            .unwrap_or_else(|error| panic!("member {name}: {error}"));
        let folder = Folder::new();
        let admin = folder.write("admin.kubeconfig", &member.kubeconfig());
        Self::with(name, Backend::Simulated(Box::new(member)), admin, folder).await
    }

    async fn with(name: &str, backend: Backend, admin_kubeconfig: PathBuf, folder: Folder) -> Self {
        let rights = rbac::install(&admin_kubeconfig).await;
        let target = Self {
            name: name.into(),
            kubeconfig: folder.write("agent.kubeconfig", &rights.kubeconfig),
            client: client_of(&admin_kubeconfig).await,
            admin_kubeconfig,
            namespace: format!("evenkeel-test-{:08x}", rand::random::<u32>()),
            gate: None,
            backend,
            folder,
        };
        target.look_after(&target.namespace);
        for path in &rights.created {
            target.take_away(path);
        }
        target
    }

    /// Puts a proxy that can be broken in front of a real member. A simulated one has its own.
    pub async fn with_gate(mut self) -> Self {
        if !self.is_simulated() {
            let gate = Gate::open(&self.kubeconfig).await;
            let gate = gate.unwrap_or_else(|error| panic!("a gate before {}: {error}", self.name));
            self.kubeconfig = self
                .folder
                .write("gate.kubeconfig", &gate.kubeconfig(&self.name));
            self.gate = Some(Box::new(gate));
        }
        self
    }

    pub fn is_simulated(&self) -> bool {
        matches!(self.backend, Backend::Simulated(_))
    }

    /// The simulated member. Panics on a real one: ask only where [`Target::simulated`] made it.
    pub fn member(&self) -> &Member {
        match &self.backend {
            Backend::Simulated(member) => member,
            _ => panic!("this member is real"),
        }
    }

    /// The cluster that [`Target::dedicated`] started.
    pub fn kubernetes(&mut self) -> &mut Kubernetes {
        match &mut self.backend {
            Backend::Own(cluster) => cluster,
            _ => panic!("this member is simulated or shared"),
        }
    }

    /// What breaks it. Panics on a real one without a gate.
    pub fn switches(&self) -> &Switches {
        match &self.gate {
            Some(gate) => &gate.switches,
            None => &self.member().switches,
        }
    }

    /// Where it is reached. Panics where [`Target::switches`] does.
    pub fn door(&self) -> Door<'_> {
        match &self.gate {
            Some(gate) => Door {
                address: gate.address,
                token: &gate.token,
                authority: gate.authority(),
            },
            None => Door {
                address: self.member().address,
                token: self.member().token(),
                authority: self.member().authority(),
            },
        }
    }

    /// Deletes one more namespace from a shared cluster at the end.
    pub fn look_after(&self, namespace: &str) {
        self.take_away(&format!("/api/v1/namespaces/{namespace}"));
    }

    /// Deletes an object from a shared cluster at the end, by its path.
    pub fn take_away(&self, path: &str) {
        if let Backend::Shared(cleanup) = &self.backend {
            cleanup.add(path);
        }
    }

    /// The administrator's kubectl.
    pub fn kubectl(&self) -> Kubectl {
        Kubectl::new(&self.admin_kubeconfig, self.folder.path())
    }

    /// Makes the test's namespace in the member.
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
            .unwrap_or_else(|error| panic!("namespace {}: {error}", self.namespace));
    }
}
