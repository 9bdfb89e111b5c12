//! Authenticates the ID tokens of the configured issuers, unless `revoke --user` has ended their login.

use std::sync::{Arc, atomic::Ordering};

use evenkeel_api::auth::{AUTHENTICATED, Authenticator, BadCredential, Credentials, UserInfo};

use super::{Expiry, Issuer, Oidc};
use crate::{auth::own_bearer, registration::ClusterIndex};

pub(crate) struct IdTokens {
    pub oidc: Arc<Oidc>,
    pub index: Arc<ClusterIndex>,
}

impl IdTokens {
    fn verify(&self, issuer: &Issuer, token: &str, expiry: Expiry) -> Result<UserInfo, String> {
        let (user, claims) = issuer.verify(token, expiry)?;
        let revoked = self.index.removals().revocations().current();
        let Some(before) = revoked.users.get(&user.name) else {
            return Ok(user);
        };
        // A refreshed token keeps the `auth_time` of its login. A token without any time may be from before the revocation.
        let times = ["auth_time", "iat"].map(|claim| claims[claim].as_f64());
        if times.into_iter().flatten().reduce(f64::min) >= Some(before.as_duration().as_secs_f64())
        {
            return Ok(user);
        }
        tracing::info!(
            user = user.name,
            "an ID token was rejected, because its login is revoked"
        );
        Err(format!("the login of {:?} is revoked", user.name))
    }
}

impl Authenticator for IdTokens {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        let Some(token) = own_bearer(credentials) else {
            return Ok(None);
        };
        (self.oidc.issuer_of(token))
            .map(|issuer| {
                self.verify(&issuer, token, Expiry::Enforced)
                    .map_err(BadCredential)
            })
            .transpose()
    }

    fn edition(&self) -> u64 {
        self.oidc.edition.load(Ordering::Acquire)
    }

    fn is_login(&self, bearer: &str) -> bool {
        self.oidc.issuer_of(bearer).is_some()
    }

    fn login_holds(&self, bearer: &str, user: &UserInfo) -> bool {
        let current = (self.oidc.issuer_of(bearer))
            .and_then(|issuer| self.verify(&issuer, bearer, Expiry::Forgiven).ok());
        current.is_some_and(|mut current| {
            current.groups.push(AUTHENTICATED.to_owned());
            current == *user
        })
    }
}
