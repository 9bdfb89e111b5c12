//! Client certificates, and what became of those of clusters that were removed.

use std::sync::Arc;

use evenkeel_api::auth::{
    Authenticator, BadCredential, Clock, Credentials, UserInfo,
    certificate::{CertificateAuthenticator, Identity},
};
use evenkeel_shared::identity::{REMOVED_AGENTS_GROUP, agent_cluster};

use crate::{controllers::registration::FleetView, pki};

/// Whom certificates name. That of an agent whose cluster was removed after it was issued names nobody who may anything.
pub struct Certificates {
    inner: CertificateAuthenticator,
    fleet: Arc<FleetView>,
}

impl Certificates {
    pub fn new(clock: Clock, fleet: Arc<FleetView>) -> Self {
        Self {
            inner: CertificateAuthenticator::new(clock),
            fleet,
        }
    }
}

impl Authenticator for Certificates {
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
            && pki::issued(not_before) < removal.done
        {
            user.groups = vec![REMOVED_AGENTS_GROUP.to_owned()];
        }
        Ok(Some(user))
    }

    fn edition(&self) -> u64 {
        self.fleet.removals().edition()
    }
}
