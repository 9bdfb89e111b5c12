//! The endpoint that revokes credentials, and the task that revokes a replaced admin kubeconfig.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    auth::{UserInfo, certificate::CertificateAuthenticator},
    status::StatusError,
};
use evenkeel_control_plane_common::admin_route::{Operation, internal};
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::{
    auth::sessions,
    pki::{self, Pki},
    registration::{ClusterIndex, cluster_record::ClusterRecord, removals::Removal},
};
use evenkeel_runtime::Runtime;
use evenkeel_store::{ListQuery, Object, Resource, Scope, Store};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// How often the admin kubeconfig is checked for deletion and revocation.
const PERIOD: Duration = Duration::from_secs(1);

/// What to revoke.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RevokeRequest {
    /// One client certificate, in PEM.
    Certificate(String),
    /// All certificates, ID tokens and sessions that were issued to a user so far.
    User(String),
    /// All certificates and tokens that were issued for a cluster so far.
    Cluster(String),
}

/// Revokes credentials.
#[derive(Clone)]
pub struct Revoker {
    pub store: Store,
    pub pki: Arc<Pki>,
    pub index: Arc<ClusterIndex>,
}

impl Revoker {
    /// Revokes the certificates of a deleted admin kubeconfig, and writes a new one if it is deleted or revoked.
    pub(crate) async fn reconcile_admin_kubeconfig(&self) -> Result<(), StatusError> {
        let (revocations, now) = (self.index.removals().revocations(), clock::now());
        let (list, certificate) = (revocations.current(), self.pki.admin().certificate);
        let identity = CertificateAuthenticator::identity(&certificate).ok();
        let is_revoked = identity.is_some_and(|identity| {
            list.is_revoked(&certificate, &identity.user.name, identity.not_before)
        });
        if is_revoked || !self.pki.admin_kubeconfig().exists() {
            let issued = list
                .users
                .get(pki::kubeconfig::ADMIN)
                .map_or(now, |before| now.max(*before));
            self.pki
                .ensure_admin_kubeconfig(true, issued)
                .map_err(internal)?;
        }
        let mut replaced = self.pki.admin().ledger.replaced;
        replaced.retain(|id, expiry| *expiry >= now && !list.certificates.contains_key(id));
        if !replaced.is_empty() {
            revocations
                .update(now, |list| list.certificates.extend(replaced.clone()))
                .await
                .map_err(internal)?;
            tracing::warn!(
                certificates = replaced.len(),
                "admin.kubeconfig was replaced, so all copies of the earlier one are revoked"
            );
        }
        Ok(())
    }

    /// Says what is known of a user, so that a misspelt name does not pass for a remedy. Certificates and ID tokens leave no record.
    fn describe_user(&self, name: &str) -> String {
        let names_user = |binding: &Object| {
            let binding: Value = serde_json::from_slice(&binding.json).unwrap_or_default();
            (binding["subjects"].as_array().into_iter().flatten())
                .any(|subject| subject["kind"] == "User" && subject["name"] == name)
        };
        let count = |resource| {
            let scope = Scope::all(Resource::new("rbac.authorization.k8s.io", resource));
            let listing = self.store.list(&scope, &ListQuery::default(), &names_user);
            listing.map_or(0, |listing| listing.objects.len())
        };
        let (bindings, sessions) = (
            count("rolebindings") + count("clusterrolebindings"),
            sessions::count(&self.store, &self.index, name),
        );
        let advice = if bindings + sessions == 0 && name != pki::kubeconfig::ADMIN {
            " Unless the user has rights only through groups, check the name and its prefix."
        } else {
            ""
        };
        format!(
            "{sessions} link(s) and session(s) of the web UI have ended, and {bindings} role binding(s) name the user.{advice} \
             A new login works until the account is disabled at its issuer"
        )
    }

    /// Keeps the admin kubeconfig valid until the runtime stops.
    pub(crate) fn start(&self, runtime: &Runtime) {
        let this = self.clone();
        runtime.spawn_task(super::periodic::repeat(
            "replace the admin kubeconfig",
            PERIOD,
            move || {
                let this = this.clone();
                async move {
                    this.reconcile_admin_kubeconfig()
                        .await
                        .map_err(|failure| failure.message)
                }
            },
        ));
    }
}

impl Operation for Revoker {
    type Request = RevokeRequest;
    const PATH: &'static str = "/evenkeel/revoke";
    const ACTION: &'static str = "revoke credentials";

    async fn run(&self, user: &UserInfo, request: RevokeRequest) -> Result<Value, StatusError> {
        let (revocations, now) = (self.index.removals().revocations(), clock::now());
        let before = clock::next_second(now);
        let (outcome, revoked) = match &request {
            RevokeRequest::Certificate(text) => {
                let der = pem::parse(text).map_or_default(pem::Pem::into_contents);
                let (Some((id, expiry)), Ok(identity)) = (
                    pki::certificate_id(&der),
                    CertificateAuthenticator::identity(&der),
                ) else {
                    return Err(StatusError::bad_request(
                        "the certificate is not a client certificate in PEM",
                    ));
                };
                if self.pki.authority().trusted().any(|ca| **ca == *der) {
                    return Err(StatusError::bad_request(
                        "the certificate is a CA, which is replaced with `ca rotate` and `ca retire`",
                    ));
                }
                let revoked = revocations
                    .update(now, |list| list.certificates.extend([(id.clone(), expiry)]))
                    .await;
                (
                    revoked,
                    format!(
                        "the certificate of {:?} that expires at {expiry}",
                        identity.user.name
                    ),
                )
            }
            RevokeRequest::User(name) => {
                if name.starts_with("system:serviceaccount:") {
                    return Err(StatusError::bad_request(
                        "a service account has tokens, which are revoked by deleting it",
                    ));
                }
                let found = self.describe_user(name);
                let revoked = revocations
                    .update(now, |list| list.users.extend([(name.clone(), before)]))
                    .await;
                (
                    revoked,
                    format!(
                        "every certificate that was issued to {name:?} so far, and the ID tokens of that user's OpenID Connect logins. {found}"
                    ),
                )
            }
            RevokeRequest::Cluster(name) => {
                if ClusterRecord::read(&self.store, name).is_none() {
                    return Err(StatusError::not_found(
                        "cluster.karmada.io",
                        "clusters",
                        name,
                    ));
                }
                let removal = Removal {
                    asked: now,
                    done: before,
                };
                let revoked = revocations
                    .update(now, |list| list.revoke_cluster(name, removal))
                    .await;
                (
                    revoked,
                    format!(
                        "every certificate and token that was issued for the cluster {name:?} so far"
                    ),
                )
            }
        };
        outcome.map_err(internal)?;
        tracing::warn!(user = user.name, revoked, "credentials revoked");
        self.reconcile_admin_kubeconfig().await?;
        // Creation times are whole seconds, and a token that the caller creates next must count as newer.
        tokio::time::sleep(
            Duration::try_from(before.duration_since(clock::now())).unwrap_or_default(),
        )
        .await;
        Ok(json!({"revoked": revoked}))
    }
}
