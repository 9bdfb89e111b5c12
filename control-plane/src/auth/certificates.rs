//! Client certificate authentication, with revocation for the agents of removed clusters.

use std::sync::Arc;

use evenkeel_api::auth::{
    Authenticator, BadCredential, Clock, Credentials, UserInfo,
    certificate::{CertificateAuthenticator, Identity},
};
use evenkeel_shared::identity::{REMOVED_AGENTS_GROUP, agent_cluster};

use crate::{controllers::registration::ClusterIndex, pki};

/// Authenticates client certificates. An agent certificate issued before its cluster was removed loses all permissions.
pub struct ClientCertAuthenticator {
    inner: CertificateAuthenticator,
    fleet: Arc<ClusterIndex>,
}

impl ClientCertAuthenticator {
    pub fn new(clock: Clock, fleet: Arc<ClusterIndex>) -> Self {
        Self {
            inner: CertificateAuthenticator::new(clock),
            fleet,
        }
    }
}

impl Authenticator for ClientCertAuthenticator {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        let Some(der) = credentials.certificate else {
            return Ok(None);
        };
        let Identity {
            mut user,
            not_before,
            ..
        } = self.inner.valid(der)?;
        if let Some(cluster) = agent_cluster(&user.name, &user.groups)
            && let Some(removal) = self.fleet.removals().of(cluster)
            && pki::issued_at(not_before) < removal.done
        {
            user.groups = vec![REMOVED_AGENTS_GROUP.to_owned()];
        }
        Ok(Some(user))
    }

    fn edition(&self) -> u64 {
        self.fleet.removals().generation()
    }
}
