//! The authenticator for service account tokens.

use std::collections::BTreeMap;

use evenkeel_store::Store;

use super::{BINDABLE, ISSUER, get_core_object, keys::Keys, secret_token, token, uid};
use crate::auth::{
    Authenticator, BadCredential, Clock, Credentials, UserInfo, rbac::service_account_user,
};

/// The group of all service accounts.
const GROUP: &str = "system:serviceaccounts";

/// Authenticates service account tokens.
pub struct ServiceAccountAuthenticator {
    store: Store,
    keys: Keys,
    clock: Clock,
}

impl ServiceAccountAuthenticator {
    /// Creates an authenticator that looks up accounts in `store`, verifies with `keys`, and checks expiration against `clock`.
    pub fn new(store: Store, keys: Keys, clock: Clock) -> Self {
        Self { store, keys, clock }
    }

    /// Checks that the token's bound objects still exist with the same UID, and returns the user's `extra` entries for them.
    fn check_bound_objects(
        &self,
        kubernetes_claims: &token::KubernetesClaims,
    ) -> Result<BTreeMap<String, Vec<String>>, &'static str> {
        let mut extra = BTreeMap::new();
        let bound = [
            &kubernetes_claims.pod,
            &kubernetes_claims.secret,
            &kubernetes_claims.node,
        ];
        for ((kind, plural), reference) in BINDABLE.into_iter().zip(bound) {
            let Some(reference) = reference else {
                continue;
            };
            let namespace = (kind != "Node").then_some(kubernetes_claims.namespace.as_str());
            let object = get_core_object(&self.store, plural, namespace, &reference.name);
            if object.is_none_or(|object| uid(&object) != reference.uid) {
                return Err("its bound object was deleted");
            }
            if kind != "Secret" {
                let lowercase_kind = kind.to_lowercase();
                let key =
                    |part: &str| format!("authentication.kubernetes.io/{lowercase_kind}-{part}");
                extra.insert(key("name"), vec![reference.name.clone()]);
                extra.insert(key("uid"), vec![reference.uid.clone()]);
            }
        }
        Ok(extra)
    }
}

fn user(namespace: &str, account: &str, uid: &str) -> UserInfo {
    UserInfo {
        name: service_account_user(namespace, account),
        uid: uid.to_owned(),
        groups: vec![GROUP.into(), format!("{GROUP}:{namespace}")],
        extra: BTreeMap::new(),
    }
}

impl Authenticator for ServiceAccountAuthenticator {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        let Some(text) = credentials.bearer else {
            return Ok(None);
        };
        if let Some(claims) = secret_token::unverified_claims(text) {
            // Such a token has no audience, and is for this server only.
            let is_for_server = credentials.audiences.is_empty()
                || credentials
                    .audiences
                    .iter()
                    .any(|audience| audience == ISSUER);
            return secret_token::verify(&self.store, &self.keys, text, &claims)
                .and(
                    is_for_server
                        .then_some(())
                        .ok_or_else(|| "its audience does not match".to_owned()),
                )
                .map(|()| {
                    Some(user(
                        &claims.namespace,
                        &claims.account,
                        &claims.account_uid,
                    ))
                })
                .map_err(|reason| {
                    BadCredential(format!("token of service account {}: {reason}", claims.sub))
                });
        }
        let Some(claims) = token::unverified_claims(text) else {
            return Ok(None);
        };
        let reject = |reason: &dyn std::fmt::Display| {
            BadCredential(format!("token of service account {}: {reason}", claims.sub))
        };
        let ring = self.keys.ring().map_err(|error| reject(&error))?;
        let claims = token::verify(&ring, text, (self.clock)()).map_err(|error| reject(&error))?;
        let has_audience = |audience: &str| claims.aud.iter().any(|aud| aud == audience);
        let audience_matches = match credentials.audiences {
            [] => has_audience(ISSUER),
            audiences => audiences.iter().any(|audience| has_audience(audience)),
        };
        if !audience_matches {
            return Err(reject(&"its audience does not match"));
        }
        let kubernetes_claims = &claims.about;
        let account = &kubernetes_claims.serviceaccount;
        let account_exists = get_core_object(
            &self.store,
            "serviceaccounts",
            Some(&kubernetes_claims.namespace),
            &account.name,
        )
        .is_some_and(|object| uid(&object) == account.uid);
        if !account_exists {
            return Err(reject(&"the account was deleted"));
        }
        let mut extra = self
            .check_bound_objects(kubernetes_claims)
            .map_err(|reason| reject(&reason))?;
        extra.insert(
            "authentication.kubernetes.io/credential-id".into(),
            vec![format!("JTI={}", claims.jti)],
        );
        Ok(Some(UserInfo {
            extra,
            ..user(&kubernetes_claims.namespace, &account.name, &account.uid)
        }))
    }

    fn audiences(&self, bearer: &str) -> Option<Vec<String>> {
        token::unverified_claims(bearer).map(|claims| claims.aud)
    }
}
