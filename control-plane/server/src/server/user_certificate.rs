//! Issues the client certificate of a person, for the `kubeconfig` command.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{auth::UserInfo, status::StatusError};
use evenkeel_control_plane_common::admin_route::{Operation, internal};
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::auth::names::check_names;
use evenkeel_control_plane_identity::pki::{self, Pki};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const MIN_LIFETIME: Duration = Duration::from_mins(10);
const MAX_LIFETIME: Duration = Duration::from_hours(366 * 24);

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct CertificateOrder {
    pub user: String,
    pub groups: Vec<String>,
    /// The public key in PEM. The private key stays with the command.
    pub public_key: String,
    pub seconds: u64,
}

pub struct UserCertificates(pub Arc<Pki>);

impl Operation for UserCertificates {
    type Request = CertificateOrder;
    const PATH: &'static str = "/evenkeel/user-certificates";
    const ACTION: &'static str = "issue the certificates of users";

    async fn run(&self, issuer: &UserInfo, order: CertificateOrder) -> Result<Value, StatusError> {
        check_names(&order.user, &order.groups)?;
        let lifetime = Duration::from_secs(order.seconds);
        if !(MIN_LIFETIME..=MAX_LIFETIME).contains(&lifetime) {
            return Err(StatusError::bad_request(
                "--ttl: must be between 10m and 366d",
            ));
        }
        let key = rcgen::SubjectPublicKeyInfo::from_pem(&order.public_key)
            .map_err(|error| StatusError::bad_request(format!("publicKey: {error}")))?;
        let certificate = self
            .0
            .ca()
            .issue_to_user(&order.user, &order.groups, &key, lifetime, clock::now())
            .map_err(internal)?;
        tracing::info!(user = order.user, groups = ?order.groups, ?lifetime, by = issuer.name, "client certificate issued");
        Ok(json!({"certificate": pki::certificate_pem(&certificate)}))
    }
}
