//! Client certificate authentication, with revocation.

use std::sync::Arc;

use evenkeel_api::auth::{
    Authenticator, BadCredential, Clock, Credentials, UserInfo,
    certificate::{CertificateAuthenticator, Identity},
};
use evenkeel_shared::identity::{REMOVED_AGENTS_GROUP, agent_cluster};

use crate::{
    pki::{self, Pki},
    registration::ClusterIndex,
};

/// Authenticates client certificates, unless they are revoked or their CA is retired.
///
/// An agent certificate issued before its cluster was removed loses all permissions.
pub(crate) struct ClientCertAuthenticator {
    inner: CertificateAuthenticator,
    clock: Clock,
    fleet: Arc<ClusterIndex>,
    pki: Arc<Pki>,
}

impl ClientCertAuthenticator {
    pub(crate) fn new(clock: Clock, fleet: Arc<ClusterIndex>, pki: Arc<Pki>) -> Self {
        Self {
            inner: CertificateAuthenticator::new(Arc::clone(&clock)),
            clock,
            fleet,
            pki,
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
        let (identity, now) = (CertificateAuthenticator::identity(der)?, (self.clock)());
        // An agent that has renewed its certificate while the clock was ahead needs it for the next renewal.
        let is_early = now < identity.not_before
            && agent_cluster(&identity.user.name, &identity.user.groups).is_some();
        let Identity {
            mut user,
            not_before,
            ..
        } = if is_early {
            identity
        } else {
            self.inner.valid(der)?
        };
        // A connection or a resumed TLS session can outlive the CA that its handshake was verified against.
        if !self.pki.authority().still_trusts(der) {
            return Err(BadCredential(
                "the CA of the client certificate is retired".into(),
            ));
        }
        if self
            .fleet
            .removals()
            .revocations()
            .current()
            .is_revoked(der, &user.name, not_before)
        {
            return Err(BadCredential(format!(
                "the client certificate of \"{}\" is revoked",
                user.name
            )));
        }
        if let Some(cluster) = agent_cluster(&user.name, &user.groups)
            && let Some(removal) = self.fleet.removals().of(cluster)
            && (is_early || pki::issued_at(not_before) < removal.done)
        {
            user.groups = vec![REMOVED_AGENTS_GROUP.to_owned()];
        }
        Ok(Some(user))
    }

    fn edition(&self) -> u64 {
        self.fleet.removals().generation() + self.pki.generation()
    }
}
