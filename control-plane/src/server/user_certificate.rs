//! Issues the client certificate of a person, for the `kubeconfig` command.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    auth::{MASTERS, UserInfo},
    status::StatusError,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::admin_route::{Operation, internal};
use crate::{
    clock,
    pki::{self, Pki},
};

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

/// Rejects a user or a group that no person may be given.
pub fn check_names(user: &str, groups: &[String]) -> Result<(), StatusError> {
    let groups = groups
        .iter()
        .filter(|group| *group != MASTERS)
        .map(|group| ("--group", group.as_str()));
    for (flag, name) in groups.chain([("--user", user)]) {
        if name.is_empty()
            || name.trim() != name
            || name.contains(char::is_control)
            || name.len() > 256
        {
            return Err(StatusError::bad_request(format!(
                "{flag}: {name:.300?} must have 1 to 256 bytes, without control characters or spaces at its ends"
            )));
        }
        if name.starts_with("system:") || name == pki::kubeconfig::ADMIN {
            return Err(StatusError::bad_request(format!(
                "{flag}: {name:?} is reserved for the control plane and its agents"
            )));
        }
    }
    Ok(())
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
