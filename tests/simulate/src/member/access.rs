//! Authentication and authorization in a simulated member: RBAC, service accounts, and an administrator with a static token.

use std::sync::Arc;

use evenkeel_api::{
    auth::{
        Admission, Authenticator, Authorizer,
        masters::Masters,
        rbac::{Rbac, RbacAdmission},
        reviews, serviceaccount,
        serviceaccount::{ServiceAccountAuthenticator, keys::Keys},
        statictoken::StaticTokens,
    },
    kind::Kind,
    loopback::Client,
    status::StatusError,
};
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::auth::{defaults, keys};
use evenkeel_store::Store;
use futures::{FutureExt, future::BoxFuture};
use tokio_util::sync::CancellationToken;

use super::workload::name;

/// The control plane's default roles and bindings that every Kubernetes cluster also has.
const DEFAULTS: [&str; 4] = [
    "cluster-admin",
    "system:basic-user",
    "system:discovery",
    "system:public-info-viewer",
];

/// The authentication, authorization and admission chains of a member.
pub struct Access {
    pub authenticators: Arc<[Arc<dyn Authenticator>]>,
    pub authorizers: Arc<[Arc<dyn Authorizer>]>,
    pub admission: Arc<dyn Admission>,
    /// Access reviews, and service accounts with their tokens.
    pub kinds: Vec<Kind>,
    /// Keeps the RBAC cache in sync with the store. The caller must spawn it.
    pub sync: BoxFuture<'static, ()>,
}

impl Access {
    pub fn of_store(store: &Store, administrator: StaticTokens, stop: &CancellationToken) -> Self {
        let (rbac, sync) = Rbac::of_store(store, stop.clone());
        let keys = Keys::new(store.clone());
        let accounts = ServiceAccountAuthenticator::new(store.clone(), keys.clone(), clock::wall());
        let authenticators: Arc<[Arc<dyn Authenticator>]> =
            Arc::new([Arc::new(administrator) as _, Arc::new(accounts) as _]);
        let authorizers: Arc<[Arc<dyn Authorizer>]> =
            Arc::new([Arc::new(Masters) as _, Arc::clone(&rbac) as _]);
        let mut served = reviews::kinds(Arc::clone(&authenticators), &authorizers);
        let tokens = serviceaccount::action(store.clone(), keys);
        served.push(evenkeel_kinds::service_accounts(tokens));
        Self {
            authenticators,
            authorizers,
            admission: Arc::new(RbacAdmission::new(rbac, store.clone())),
            kinds: served,
            sync: sync.boxed(),
        }
    }
}

/// Creates the default roles and the signing keys for service account tokens.
pub async fn prepare(client: &Client) -> Result<(), StatusError> {
    let table = client.server().registry().table();
    for (kind, namespace, object) in defaults::objects() {
        if DEFAULTS.contains(&name(&object))
            && let Some(kind) = table.find_kind("rbac.authorization.k8s.io", kind)
        {
            client.create(kind, namespace, object).await?;
        }
    }
    keys::reconcile(client, &clock::wall()).await
}
