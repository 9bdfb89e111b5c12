//! In-process tests of cluster registration: tokens, certificate requests, renewal and rejections.

use std::{sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_api::{
    Server,
    auth::{Clock, Credentials, MASTERS, UserInfo, certificate::CertificateAuthenticator, chain},
    kind::{Kind, Registry},
    loopback::Client,
};
use evenkeel_control_plane_identity::{
    auth::{AuthChains, ensure_default_objects},
    pki::{Pki, PkiOptions},
    registration::{self, Registration, signer::Lifetimes, token::NewToken},
};
use evenkeel_shared::identity::{AGENTS_GROUP, REMOVED_AGENTS_GROUP};
use evenkeel_store::{
    Attributes, Body, Change, Key, Precondition, Resource, Store, StoreOptions, Write,
};
use jiff::Timestamp;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

/// A control plane's authentication, admission and registration controller on an in-memory store.
struct Fixture {
    server: Arc<Server>,
    store: Store,
    access: AuthChains,
    pki: Arc<Pki>,
    _data: tempfile::TempDir,
    stop: CancellationToken,
}

fn wall() -> Timestamp {
    #[expect(
        clippy::disallowed_methods,
        reason = "the server stamps objects with the wall clock, and their age is judged"
    )]
    Timestamp::now()
}

impl Fixture {
    async fn new() -> Self {
        let store = Store::in_memory(StoreOptions::new(evenkeel_kinds::attributes()));
        let stop = CancellationToken::new();
        let clock: Clock = Arc::new(wall);
        let data = tempfile::tempdir().unwrap();
        let pki = Pki::open(
            &PkiOptions {
                data_dir: data.path().into(),
                bind: "127.0.0.1:6443".parse().unwrap(),
                advertise: Vec::new(),
                operator_ca: None,
                sni: None,
            },
            wall(),
        )
        .unwrap();
        let pki = Arc::new(pki);
        let mut access = AuthChains::new(&store, &pki, &clock, None, false, &stop);
        let registry = Registry::new(evenkeel_kinds::kubernetes());
        registry.register(std::mem::take(&mut access.reviews));
        let mut builder = Server::builder(store.clone(), Arc::new(registry));
        for admission in &access.admissions {
            builder = builder.admission(Arc::clone(admission));
        }
        let server = builder.namespaces(Resource::new("", "namespaces")).build();
        let follow = std::mem::replace(&mut access.informers, Box::pin(std::future::ready(())));
        tokio::spawn(follow);
        let fixture = Self {
            server,
            store,
            pki,
            _data: data,
            stop: stop.clone(),
            access,
        };
        ensure_default_objects(
            &fixture.admin(),
            &fixture.pki,
            "https://fleet.example.com:6443",
        )
        .await
        .unwrap();
        let dependencies = Registration {
            client: fixture.admin(),
            pki: Arc::clone(&fixture.pki),
            fleet: Arc::clone(&fixture.access.fleet),
            lifetimes: Lifetimes::default(),
            clock,
        };
        tokio::spawn(registration::run(dependencies, stop));
        fixture
    }

    fn client(&self, user: UserInfo) -> Client {
        Client::new(Arc::clone(&self.server), Arc::new(user))
    }

    fn admin(&self) -> Client {
        self.client(UserInfo {
            name: "evenkeel-control-plane".into(),
            groups: vec![MASTERS.into()],
            ..UserInfo::default()
        })
    }

    fn kind(&self, group: &str, kind: &str) -> Arc<Kind> {
        Arc::clone(
            self.server
                .registry()
                .table()
                .find_kind(group, kind)
                .unwrap(),
        )
    }

    fn requests(&self) -> Arc<Kind> {
        self.kind("certificates.k8s.io", "CertificateSigningRequest")
    }

    /// Creates a bootstrap token and returns the user that it authenticates as.
    async fn bearer(&self, cluster: Option<&str>) -> UserInfo {
        let issued = NewToken {
            description: String::new(),
            ttl: Some(Duration::from_hours(1)),
            cluster: cluster.map(Into::into),
            ..NewToken::default()
        }
        .issue(wall())
        .unwrap();
        self.admin()
            .create(
                &self.kind("", "Secret"),
                Some("kube-system"),
                serde_json::from_str(issued.secret()).unwrap(),
            )
            .await
            .unwrap();
        chain::authenticate(
            &self.access.authenticators,
            &Credentials {
                certificate: None,
                bearer: Some(&issued.text()),
                audiences: &[],
            },
        )
        .unwrap()
    }

    /// Requests an agent's certificate. Returns the identity in it, or the reason for the rejection.
    async fn request_agent_identity(
        &self,
        user: &UserInfo,
        cluster: &str,
    ) -> Result<UserInfo, String> {
        self.request_identity(
            user,
            &format!("system:karmada:agent:{cluster}"),
            AGENTS_GROUP,
        )
        .await
    }

    async fn request_identity(
        &self,
        user: &UserInfo,
        common_name: &str,
        organization: &str,
    ) -> Result<UserInfo, String> {
        let certificate = self.certificate(user, common_name, organization).await?;
        Ok(CertificateAuthenticator::identity(&certificate)
            .unwrap()
            .user)
    }

    /// Returns the user that a certificate authenticates as.
    fn authenticate(&self, certificate: &[u8]) -> UserInfo {
        let credentials = Credentials {
            certificate: Some(certificate),
            bearer: None,
            audiences: &[],
        };
        chain::authenticate(&self.access.authenticators, &credentials).unwrap()
    }

    /// Submits a request. Returns the certificate in DER, or the reason why none was issued.
    async fn certificate(
        &self,
        user: &UserInfo,
        common_name: &str,
        organization: &str,
    ) -> Result<Vec<u8>, String> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::OrganizationName, organization);
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        let pem = params
            .serialize_request(&KeyPair::generate().unwrap())
            .unwrap()
            .pem()
            .unwrap();
        let request = json!({
            "metadata": {"generateName": "agent-"},
            "spec": {
                "request": BASE64_STANDARD.encode(pem),
                "signerName": "kubernetes.io/kube-apiserver-client",
                "usages": ["digital signature", "client auth"],
            },
        });
        let created = self
            .client(user.clone())
            .create(&self.requests(), None, request)
            .await
            .map_err(|failure| failure.message)?;
        let name = created["metadata"]["name"].as_str().unwrap().to_owned();
        let done = |request: &Value| {
            request["status"]["certificate"].is_string()
                || request["status"]["conditions"]
                    .as_array()
                    .is_some_and(|all| all.iter().any(|c| c["type"] != "Approved"))
        };
        let request = tokio::time::timeout(Duration::from_secs(20), async {
            loop {
                let revision = self.store.revision();
                let request = self
                    .admin()
                    .get(&self.requests(), None, &name)
                    .await
                    .unwrap();
                if done(&request) {
                    return request;
                }
                self.store
                    .reached(evenkeel_store::Revision(revision.0 + 1))
                    .await;
            }
        })
        .await
        .map_err(|_| "the request timed out".to_owned())?;
        let Some(certificate) = request["status"]["certificate"].as_str() else {
            return Err(request["status"]["conditions"].to_string());
        };
        let pem = pem::parse(BASE64_STANDARD.decode(certificate).unwrap()).unwrap();
        Ok(pem.into_contents())
    }

    /// Creates a Cluster with the ID that its agent would set.
    async fn add_cluster(&self, name: &str) {
        let json =
            json!({"metadata": {"name": name}, "spec": {"id": format!("id-{name}")}}).to_string();
        self.store
            .commit(vec![Write {
                key: Key::new(Resource::new("cluster.karmada.io", "clusters"), None, name),
                precondition: Precondition::Absent,
                change: Change::Put(Body {
                    version_at: json.find("\"metadata\":{").unwrap() + "\"metadata\":{".len(),
                    json: json.into_bytes(),
                    attributes: Attributes::default(),
                }),
            }])
            .await
            .unwrap();
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[tokio::test]
async fn a_token_registers_its_cluster_and_the_agent_renews() {
    let fixture = Fixture::new().await;
    let bearer = fixture.bearer(Some("north")).await;
    let agent = fixture
        .request_agent_identity(&bearer, "north")
        .await
        .unwrap();
    assert_eq!(agent.name, "system:karmada:agent:north");
    assert_eq!(agent.groups, [AGENTS_GROUP]);
    let second = fixture.request_agent_identity(&bearer, "north").await;
    assert!(second.unwrap_err().contains("the token is spent"));
    let gone = fixture
        .request_agent_identity(&agent, "north")
        .await
        .unwrap_err();
    assert!(gone.contains("does not exist"), "{gone}");
    fixture.add_cluster("north").await;
    assert_eq!(
        fixture
            .request_agent_identity(&agent, "north")
            .await
            .unwrap()
            .name,
        agent.name
    );
}

/// A new certificate must be valid even if the clock of the replica that recorded the removal is slightly ahead.
#[tokio::test]
async fn a_certificate_issued_after_a_removal_is_valid() {
    let fixture = Fixture::new().await;
    let agent = "system:karmada:agent:north";
    let ask = async || {
        let bearer = fixture.bearer(Some("north")).await;
        fixture.certificate(&bearer, agent, AGENTS_GROUP).await
    };
    let before = ask().await.unwrap();
    assert!(fixture.authenticate(&before).is_in(AGENTS_GROUP));

    let now = wall();
    let (requested, done) = (now - Duration::from_mins(1), now + Duration::from_secs(5));
    let removals = fixture.access.fleet.removals();
    removals
        .record(None, "north", requested, done)
        .await
        .unwrap();
    let removed = fixture.authenticate(&before);
    assert!(removed.is_in(REMOVED_AGENTS_GROUP) && !removed.is_in(AGENTS_GROUP));
    let after = ask().await.unwrap();
    assert!(fixture.authenticate(&after).is_in(AGENTS_GROUP));
}

#[tokio::test]
async fn no_requester_gets_another_identity() {
    let fixture = Fixture::new().await;
    fixture.add_cluster("north").await;
    let (any, bound) = (
        fixture.bearer(None).await,
        fixture.bearer(Some("west")).await,
    );
    let south = fixture.request_agent_identity(&any, "south").await.unwrap();
    for (user, cluster, expected) in [
        (&any, "north", "is taken"),
        (&any, "south", "is claimed by"),
        (&bound, "south", "bound to a cluster other than"),
        (&south, "north", "its own certificate only"),
    ] {
        let why = fixture
            .request_agent_identity(user, cluster)
            .await
            .unwrap_err();
        assert!(why.contains(expected), "{cluster}: {why}");
    }
    let superuser = fixture
        .request_identity(&any, "admin", MASTERS)
        .await
        .unwrap_err();
    assert!(superuser.contains("is not allowed"), "{superuser}");
}

#[tokio::test]
async fn startup_keeps_edits_to_default_roles_and_updates_cluster_info() {
    let fixture = Fixture::new().await;
    let (client, roles) = (
        fixture.admin(),
        fixture.kind("rbac.authorization.k8s.io", "ClusterRole"),
    );
    client
        .patch_merge(
            &roles,
            None,
            "view",
            None,
            &json!({"metadata": {"labels": {"mine": "yes"}}}),
            "me",
        )
        .await
        .unwrap();
    ensure_default_objects(&client, &fixture.pki, "https://other.example.com:6443")
        .await
        .unwrap();
    let view = client.get(&roles, None, "view").await.unwrap();
    assert_eq!(view["metadata"]["labels"]["mine"], "yes");
    let info = client
        .get(
            &fixture.kind("", "ConfigMap"),
            Some("kube-public"),
            "cluster-info",
        )
        .await
        .unwrap();
    let kubeconfig = info["data"]["kubeconfig"].as_str().unwrap();
    assert!(kubeconfig.contains("server: https://other.example.com:6443"));
    assert!(!kubeconfig.contains("client-key-data"));
}

#[test]
fn a_token_without_a_name_admits_one_cluster_unless_it_says_more() {
    for (uses, max) in [
        (None, Some(1)),
        (Some("3"), Some(3)),
        (Some("unlimited"), None),
    ] {
        let token = NewToken {
            uses: uses.map(|text| text.parse().unwrap()),
            ..NewToken::default()
        };
        let issued = token.issue(jiff::Timestamp::UNIX_EPOCH).unwrap();
        let mut secret: serde_json::Value = serde_json::from_str(issued.secret()).unwrap();
        secret["metadata"]["creationTimestamp"] = "2027-01-01T00:00:00Z".into();
        assert_eq!(
            registration::token_uses::TokenUses::of(&secret)
                .unwrap()
                .max,
            max
        );
    }
}
