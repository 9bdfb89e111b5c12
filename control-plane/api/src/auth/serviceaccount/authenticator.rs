//! The authenticator for service account tokens.

use std::collections::BTreeMap;

use evenkeel_store::Store;

use super::{BINDABLE, ISSUER, find, keys::Keys, token, uid};
use crate::auth::{
    Authenticator, BadCredential, Clock, Credentials, UserInfo, rbac::service_account_user,
};

/// The group of all service accounts.
const GROUP: &str = "system:serviceaccounts";

/// Authenticates service account tokens.
pub struct ServiceAccounts {
    store: Store,
    keys: Keys,
    clock: Clock,
}

impl ServiceAccounts {
    /// Creates an authenticator that looks up accounts in `store`, verifies with `keys`, and checks expiration against `clock`.
    pub fn new(store: Store, keys: Keys, clock: Clock) -> Self {
        Self { store, keys, clock }
    }

    /// Checks that the token's bound objects still exist with the same UID, and returns the user's `extra` entries for them.
    fn bound(&self, about: &token::About) -> Result<BTreeMap<String, Vec<String>>, &'static str> {
        let mut extra = BTreeMap::new();
        let bound = [&about.pod, &about.secret, &about.node];
        for ((kind, plural), named) in BINDABLE.into_iter().zip(bound) {
            let Some(named) = named else {
                continue;
            };
            let namespace = (kind != "Node").then_some(about.namespace.as_str());
            let object = find(&self.store, plural, namespace, &named.name);
            if object.is_none_or(|object| uid(&object) != named.uid) {
                return Err("its bound object was deleted");
            }
            if kind != "Secret" {
                let plain = kind.to_lowercase();
                let key = |part: &str| format!("authentication.kubernetes.io/{plain}-{part}");
                extra.insert(key("name"), vec![named.name.clone()]);
                extra.insert(key("uid"), vec![named.uid.clone()]);
            }
        }
        Ok(extra)
    }
}

impl Authenticator for ServiceAccounts {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        let Some(text) = credentials.bearer else {
            return Ok(None);
        };
        let Some(claims) = token::claimed(text) else {
            return Ok(None);
        };
        let bad = |why: &dyn std::fmt::Display| {
            BadCredential(format!("token of service account {}: {why}", claims.sub))
        };
        let ring = self.keys.ring().map_err(|error| bad(&error))?;
        let claims = token::verify(&ring, text, (self.clock)()).map_err(|error| bad(&error))?;
        let is_for = |audience: &str| claims.aud.iter().any(|aud| aud == audience);
        let is_meant = match credentials.audiences {
            [] => is_for(ISSUER),
            audiences => audiences.iter().any(|audience| is_for(audience)),
        };
        if !is_meant {
            return Err(bad(&"its audience does not match"));
        }
        let about = &claims.about;
        let account = &about.serviceaccount;
        let stands = find(
            &self.store,
            "serviceaccounts",
            Some(&about.namespace),
            &account.name,
        )
        .is_some_and(|object| uid(&object) == account.uid);
        if !stands {
            return Err(bad(&"the account was deleted"));
        }
        let mut extra = self.bound(about).map_err(|why| bad(&why))?;
        extra.insert(
            "authentication.kubernetes.io/credential-id".into(),
            vec![format!("JTI={}", claims.jti)],
        );
        Ok(Some(UserInfo {
            name: service_account_user(&about.namespace, &account.name),
            uid: account.uid.clone(),
            groups: vec![GROUP.into(), format!("{GROUP}:{}", about.namespace)],
            extra,
        }))
    }

    fn audiences(&self, bearer: &str) -> Option<Vec<String>> {
        token::claimed(bearer).map(|claims| claims.aud)
    }
}
