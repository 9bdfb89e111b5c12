//! Tests the installation of the agent. The hosted cluster is a real API server behind TLS that accepts one bearer token.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    Server,
    auth::{
        Attributes, Authenticator, Authorizer, BadCredential, Credentials, Decision, MASTERS,
        UserInfo,
    },
    kind::Registry,
    loopback::{Client, Preconditions},
};
use evenkeel_control_plane_identity::{
    auth::ensure_default_objects,
    pki::{Pki, PkiOptions},
};
use evenkeel_hosted::provider::ClusterAccess;
use evenkeel_store::{Resource, Store, StoreOptions};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::fixture::{Fixture, condition};
use crate::hosted::is_active;

const TOKEN: &str = "marked-cluster-token";
const SOON: Duration = Duration::from_secs(20);

struct OneToken;

impl Authenticator for OneToken {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        Ok((credentials.bearer == Some(TOKEN)).then(admin))
    }
}

/// Allows the authenticated administrator to do everything.
impl Authorizer for OneToken {
    fn authorize(&self, user: &UserInfo, _: &Attributes) -> Decision {
        if user.is_in(MASTERS) {
            Decision::Allow
        } else {
            Decision::NoOpinion
        }
    }
}

fn admin() -> UserInfo {
    UserInfo {
        name: "cloud-admin".into(),
        groups: vec![MASTERS.into()],
        ..UserInfo::default()
    }
}

fn wall() -> Timestamp {
    #[expect(
        clippy::disallowed_methods,
        reason = "certificates are validated against the wall clock"
    )]
    Timestamp::now()
}

fn pki(dir: &tempfile::TempDir, bind: std::net::SocketAddr) -> Pki {
    let options = PkiOptions {
        data_dir: dir.path().into(),
        bind,
        advertise: Vec::new(),
        operator_ca: None,
        sni: None,
    };
    Pki::open(&options, wall()).expect("a CA")
}

fn reason(object: &Value) -> &str {
    let conditions = object["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    let found = conditions.find(|condition| condition["type"] == "AgentInstalled");
    found.map_or("", |found| found["reason"].as_str().unwrap_or_default())
}

#[tokio::test]
async fn the_token_is_deleted_after_joining_and_reissued_after_cluster_deletion() {
    // The hosted cluster.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let inside = pki(&dirs[0], address);
    let store = Store::in_memory(StoreOptions::new(evenkeel_kinds::attributes()));
    let registry = Arc::new(Registry::new(evenkeel_kinds::kubernetes()));
    let server = Server::builder(store, registry)
        .namespaces(Resource::new("", "namespaces"))
        .authenticator(Arc::new(OneToken))
        .authorizer(Arc::new(OneToken))
        .build();
    let member = Client::new(Arc::clone(&server), Arc::new(admin()));
    let kind = |kind: &str, group: &str| {
        let table = server.registry().table();
        Arc::clone(table.find_kind(group, kind).expect("a kind"))
    };
    let system = json!({"metadata": {"name": "kube-system"}});
    let system = member.create(&kind("Namespace", ""), None, system).await;
    let id =
        system.unwrap_or_else(|failure| panic!("{}", failure.message))["metadata"]["uid"].clone();
    let stop = CancellationToken::new();
    let serving = tokio::spawn(Arc::clone(&server).serve(
        listener,
        Some(inside.server_config()),
        stop.clone(),
    ));

    let mut fixture = Fixture::new().await;
    let own = pki(&dirs[1], "127.0.0.1:6443".parse().expect("an address"));
    let prepared =
        ensure_default_objects(&fixture.client, &own, "https://fleet.example.com:6443").await;
    prepared.unwrap_or_else(|failure| panic!("{}", failure.message));
    fixture.clouds.0.lock().access = Some(ClusterAccess {
        server: format!("https://{address}"),
        ca: inside.ca_pem().into_bytes(),
        token: TOKEN.into(),
    });
    let upstream =
        json!({"displayName": "one", "region": "eu-west-1", "imported": true, "tags": {}});
    fixture
        .clouds
        .0
        .lock()
        .upstream
        .insert("one".into(), upstream);
    fixture.eks("one", &json!({"imported": true})).await;
    fixture.start();
    fixture.until("one", SOON, is_active).await;
    assert_eq!(
        reason(&fixture.get("one").await.expect("it")),
        "",
        "not requested"
    );

    fixture
        .patch("one", &json!({"spec": {"installAgent": true}}))
        .await;
    let object = fixture
        .until("one", SOON, |object| !reason(object).is_empty())
        .await;
    assert_eq!(reason(&object), "Installed", "{object:#}");
    assert_eq!(object["status"]["agentInstalled"], id);
    assert_eq!(condition(&object, "AgentInstalled"), "True");
    let deployment = member
        .get(
            &kind("Deployment", "apps"),
            Some("evenkeel-system"),
            "evenkeel-agent",
        )
        .await;
    let deployment = deployment.unwrap_or_else(|failure| panic!("{}", failure.message));
    let text = deployment.to_string();
    assert!(text.contains("https://fleet.example.com:6443"), "{text}");
    let tokens = || async {
        let secrets = fixture.kind("", "Secret");
        let tokens = fixture
            .client
            .list(&secrets, Some("kube-system"), "hosted.evenkeel.io/joins")
            .await;
        tokens.unwrap_or_else(|failure| panic!("{}", failure.message))
    };
    assert_eq!(tokens().await.len(), 1);
    let installed_token = || async {
        let secrets = kind("Secret", "");
        let secret = member.get(&secrets, Some("evenkeel-system"), "evenkeel-agent-token");
        let secret = secret.await;
        secret.unwrap_or_else(|failure| panic!("{}", failure.message))["data"]["token"].clone()
    };
    let first = installed_token().await;
    assert!(first.is_string(), "{first}");

    // The agent joins: its Cluster has the ID that the installer recorded.
    let cluster = json!({"metadata": {"name": "one"}, "spec": {"id": id, "syncMode": "Pull"}});
    fixture
        .create("cluster.karmada.io", "Cluster", None, cluster)
        .await;
    let refresh = json!({"metadata": {"annotations": {"hosted.evenkeel.io/refresh": "1"}}});
    fixture.patch("one", &refresh).await;
    let object = fixture
        .until("one", SOON, |object| reason(object) == "Joined")
        .await;
    assert!(tokens().await.is_empty(), "{object:#}");

    // After the Cluster is deleted, the installer delivers a new token, which the agent picks up.
    let (clusters, any) = (
        fixture.kind("cluster.karmada.io", "Cluster"),
        Preconditions::default(),
    );
    let deleted = fixture.client.delete(&clusters, None, "one", &any).await;
    deleted.unwrap_or_else(|failure| panic!("{}", failure.message));
    let refresh = json!({"metadata": {"annotations": {"hosted.evenkeel.io/refresh": "2"}}});
    fixture.patch("one", &refresh).await;
    let object = fixture
        .until("one", SOON, |object| reason(object) == "Installed")
        .await;
    assert_eq!(tokens().await.len(), 1);
    let second = installed_token().await;
    assert!(second.is_string() && second != first, "{second}");

    let visible = format!("{object}{:?}", fixture.events().await);
    assert!(!visible.contains(TOKEN), "the cluster's token leaked");
    fixture.kill().await;
    stop.cancel();
    let served = serving.await.expect("it ends");
    served.expect("it served to its end");
}
