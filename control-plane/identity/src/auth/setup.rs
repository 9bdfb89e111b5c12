//! Builds the authentication, authorization and admission chains, and creates the objects that they need.

use std::sync::Arc;

use evenkeel_api::{
    auth::{
        Admission, Authenticator, Authorizer, Clock,
        bootstrap::BootstrapTokenAuthenticator,
        masters::Masters,
        rbac::{Rbac, RbacAdmission},
        reviews, serviceaccount,
        serviceaccount::{ServiceAccountAuthenticator, keys::Keys},
    },
    kind::{Kind, Subresource},
    loopback::Client,
    status::StatusError,
};
use evenkeel_shared::names::{CLUSTER_NAMESPACE, SYSTEM_NAMESPACE};
use evenkeel_store::{Key, Resource, Store};
use futures::{FutureExt as _, future::BoxFuture};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{
    CsrRequesterLookup, admission::AgentAdmission, agent::AgentAuthorizer,
    binding_views::BindingViewAuthorizer, bootstrap::BootstrapAuthorizer,
    certificates::ClientCertAuthenticator, defaults, oidc::authenticator::IdTokens,
    sessions::Sessions, signers::SignerAdmission,
};
use crate::{
    pki::{Pki, kubeconfig},
    registration::ClusterIndex,
};

/// The control plane's authenticators, authorizers and admission plugins, each in evaluation order.
pub struct AuthChains {
    pub authenticators: Arc<[Arc<dyn Authenticator>]>,
    pub authorizers: Arc<[Arc<dyn Authorizer>]>,
    pub admissions: Vec<Arc<dyn Admission>>,
    /// The review kinds, such as TokenReview and SubjectAccessReview, which these chains evaluate.
    pub reviews: Vec<Kind>,
    /// The `token` subresource of ServiceAccounts.
    pub tokens: Subresource,
    /// The index of Clusters that registration checks requests against.
    pub fleet: Arc<ClusterIndex>,
    /// The sessions of the web UI, unless it is off.
    pub sessions: Option<Arc<Sessions>>,
    /// Keeps the RBAC and Cluster indexes in sync with the store until `stop` is cancelled. The caller must spawn it.
    pub informers: BoxFuture<'static, ()>,
}

impl AuthChains {
    pub fn new(
        store: &Store,
        pki: &Arc<Pki>,
        clock: &Clock,
        oidc: Option<Arc<super::oidc::Oidc>>,
        has_ui: bool,
        stop: &CancellationToken,
    ) -> Self {
        let (rbac, rbac_informer) = Rbac::of_store(store, stop.clone());
        let (fleet, fleet_informer) = ClusterIndex::of_store(store, stop.clone());
        let requester: CsrRequesterLookup = {
            let store = store.clone();
            Arc::new(move |name| ClusterIndex::requester(&store, name))
        };
        let secrets = {
            let store = store.clone();
            Arc::new(move |namespace: &str, name: &str| {
                let key = Key::new(Resource::new("", "secrets"), Some(namespace), name);
                store.get(&key).map(|secret| secret.json.clone())
            })
        };
        let keys = Keys::new(store.clone());
        let certificates: Arc<dyn Authenticator> = Arc::new(ClientCertAuthenticator::new(
            Arc::clone(clock),
            Arc::clone(&fleet),
            Arc::clone(pki),
        ));
        let built_in: [Arc<dyn Authenticator>; 3] = [
            Arc::clone(&certificates),
            Arc::new(ServiceAccountAuthenticator::new(
                store.clone(),
                keys.clone(),
                Arc::clone(clock),
            )) as _,
            Arc::new(BootstrapTokenAuthenticator::new(secrets, Arc::clone(clock))) as _,
        ];
        let sessions = has_ui.then(|| {
            Arc::new(Sessions {
                store: store.clone(),
                index: Arc::clone(&fleet),
                certificates: Arc::clone(&certificates),
            })
        });
        let authenticators: Arc<[Arc<dyn Authenticator>]> = oidc
            .map(|oidc| {
                Arc::new(IdTokens {
                    oidc,
                    index: Arc::clone(&fleet),
                }) as _
            })
            .into_iter()
            .chain(sessions.clone().map(|sessions| sessions as _))
            .chain(built_in)
            .collect();
        let authorizers: Arc<[Arc<dyn Authorizer>]> = Arc::new([
            Arc::new(Masters) as _,
            Arc::new(AgentAuthorizer::new(Arc::clone(&requester))) as _,
            Arc::new(BootstrapAuthorizer::new(requester)) as _,
            Arc::clone(&rbac) as _,
            Arc::new(BindingViewAuthorizer::new(Arc::clone(&rbac) as _)),
        ]);
        Self {
            reviews: reviews::kinds(Arc::clone(&authenticators), &authorizers),
            admissions: vec![
                Arc::new(AgentAdmission::new(Arc::clone(&fleet) as _)),
                Arc::new(SignerAdmission::new(Arc::clone(&authorizers))),
                Arc::new(RbacAdmission::new(rbac, store.clone())),
            ],
            tokens: serviceaccount::action(store.clone(), keys),
            authenticators,
            authorizers,
            fleet,
            sessions,
            informers: futures::future::join(rbac_informer, fleet_informer)
                .map(|_| ())
                .boxed(),
        }
    }
}

/// The namespaces that authentication and cluster registration need.
const NAMESPACES: [&str; 4] = [
    "kube-system",
    "kube-public",
    CLUSTER_NAMESPACE,
    SYSTEM_NAMESPACE,
];

/// Creates the system namespaces, the default roles and bindings, and cluster-info, and updates the default ClusterRoles.
pub async fn ensure_default_objects(
    client: &Client,
    pki: &Pki,
    server: &str,
) -> Result<(), StatusError> {
    for name in NAMESPACES {
        create_if_missing(
            client,
            "",
            "Namespace",
            None,
            json!({"metadata": {"name": name}}),
        )
        .await?;
    }
    let (group, roles) = (
        "rbac.authorization.k8s.io",
        kind(client, "rbac.authorization.k8s.io", "ClusterRole")?,
    );
    for (kind, namespace, object) in defaults::objects() {
        create_if_missing(client, group, kind, namespace, object.clone()).await?;
        if kind == roles.kind {
            let mut stored = client
                .get(
                    &roles,
                    None,
                    object["metadata"]["name"].as_str().unwrap_or_default(),
                )
                .await?;
            if let Some(rules) = defaults::updated_rules(&stored, &object) {
                stored["rules"] = rules.into();
                client.update(&roles, None, stored).await?;
            }
        }
    }
    publish_cluster_info(client, pki, server).await
}

/// Creates or updates cluster-info, which has the server's address and the trusted CAs.
pub async fn publish_cluster_info(
    client: &Client,
    pki: &Pki,
    server: &str,
) -> Result<(), StatusError> {
    let data = json!({"kubeconfig": kubeconfig::anonymous(server, &pki.ca_pem())});
    let info = json!({"metadata": {"name": "cluster-info"}, "data": data});
    create_if_missing(client, "", "ConfigMap", Some("kube-public"), info).await?;
    let kind = kind(client, "", "ConfigMap")?;
    let current = client
        .get(&kind, Some("kube-public"), "cluster-info")
        .await?;
    if current["data"]["kubeconfig"] != data["kubeconfig"] {
        client
            .patch_merge(
                &kind,
                Some("kube-public"),
                "cluster-info",
                None,
                &json!({"data": data}),
                evenkeel_shared::well_known::CONTROL_PLANE_MANAGER,
            )
            .await?;
    }
    Ok(())
}

fn kind(client: &Client, group: &str, kind: &str) -> Result<Arc<Kind>, StatusError> {
    client
        .server()
        .registry()
        .table()
        .find_kind(group, kind)
        .cloned()
        .ok_or_else(|| StatusError::internal(format!("the kind {kind} is not served")))
}

async fn create_if_missing(
    client: &Client,
    group: &str,
    name: &str,
    namespace: Option<&str>,
    object: Value,
) -> Result<(), StatusError> {
    let kind = kind(client, group, name)?;
    match client.create(&kind, namespace, object).await {
        Err(error) if error.reason != "AlreadyExists" => Err(error),
        _ => Ok(()),
    }
}
