//! Chains of authenticators and of authorizers, like kube-apiserver's union authenticator and union authorizer.

use std::sync::Arc;

use super::{
    ANONYMOUS, AUTHENTICATED, Attributes, Authenticator, Authorizer, BadCredential, Credentials,
    Decision, UNAUTHENTICATED, UserInfo,
};

/// Tries each authenticator in order; the first that recognizes the credentials decides. If none does, the request is
/// anonymous, unless it has a bearer token: as in kube-apiserver, an unknown token is an error. This function adds the
/// groups `system:authenticated` and `system:unauthenticated`.
pub fn authenticate(
    chain: &[Arc<dyn Authenticator>],
    credentials: &Credentials<'_>,
) -> Result<UserInfo, BadCredential> {
    for authenticator in chain {
        if let Some(mut user) = authenticator.authenticate(credentials)? {
            if user.name != ANONYMOUS && !user.is_in(AUTHENTICATED) {
                user.groups.push(AUTHENTICATED.into());
            }
            return Ok(user);
        }
    }
    if credentials.bearer.is_some() {
        return Err(BadCredential("the bearer token is not recognized".into()));
    }
    Ok(UserInfo {
        name: ANONYMOUS.into(),
        groups: vec![UNAUTHENTICATED.into()],
        ..UserInfo::default()
    })
}

/// Returns a number that changes whenever the [`Authenticator::edition`] of an authenticator in the chain changes.
pub(crate) fn edition(chain: &[Arc<dyn Authenticator>]) -> u64 {
    chain.iter().fold(0, |sum, authenticator| {
        sum.wrapping_add(authenticator.edition())
    })
}

/// The result of a chain of authorizers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorizationResult {
    /// Whether an authorizer allowed the request.
    pub allowed: bool,
    /// Whether an authorizer explicitly denied the request before any other allowed it.
    pub denied: bool,
    /// The reason of the deciding authorizer, if it gave one. The client sees it.
    pub reason: String,
}

/// Tries each authorizer in order; the first that allows or denies the request decides.
pub fn authorize(
    chain: &[Arc<dyn Authorizer>],
    user: &UserInfo,
    attributes: &Attributes,
) -> AuthorizationResult {
    for authorizer in chain {
        match authorizer.authorize(user, attributes) {
            Decision::Allow => {
                return AuthorizationResult {
                    allowed: true,
                    denied: false,
                    reason: String::new(),
                };
            }
            Decision::Deny(reason) => {
                return AuthorizationResult {
                    allowed: false,
                    denied: true,
                    reason,
                };
            }
            Decision::NoOpinion => {}
        }
    }
    AuthorizationResult {
        allowed: false,
        denied: false,
        reason: String::new(),
    }
}

/// Authorizes like [`authorize`], and adds the reason for an allow. Only access reviews pay for formatting that reason.
pub(crate) fn review(
    chain: &[Arc<dyn Authorizer>],
    user: &UserInfo,
    attributes: &Attributes,
) -> AuthorizationResult {
    let mut result = authorize(chain, user, attributes);
    if result.allowed
        && let Some(authorizer) = chain
            .iter()
            .find(|authorizer| authorizer.authorize(user, attributes) == Decision::Allow)
    {
        result.reason = authorizer.why_allowed(user, attributes);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::statictoken::StaticTokens;

    struct FixedDecision(Decision);
    impl Authorizer for FixedDecision {
        fn authorize(&self, _: &UserInfo, _: &Attributes) -> Decision {
            self.0.clone()
        }
    }

    #[test]
    fn the_first_authorizer_with_an_opinion_decides() {
        let allow = || Arc::new(FixedDecision(Decision::Allow)) as Arc<dyn Authorizer>;
        let deny =
            || Arc::new(FixedDecision(Decision::Deny("never".into()))) as Arc<dyn Authorizer>;
        let none = || Arc::new(FixedDecision(Decision::NoOpinion)) as Arc<dyn Authorizer>;
        for (chain, allowed, denied, reason) in [
            (vec![], false, false, ""),
            (vec![none()], false, false, ""),
            (vec![none(), allow(), deny()], true, false, ""),
            (vec![deny(), allow()], false, true, "never"),
        ] {
            let result = authorize(&chain, &UserInfo::default(), &Attributes::default());
            assert_eq!(
                (result.allowed, result.denied, result.reason.as_str()),
                (allowed, denied, reason)
            );
        }
    }

    #[test]
    fn missing_credentials_are_anonymous_and_an_unknown_token_is_rejected() {
        let tokens = StaticTokens::new([(
            "secret".to_owned(),
            UserInfo {
                name: "alice".into(),
                ..UserInfo::default()
            },
        )]);
        let chain: Vec<Arc<dyn Authenticator>> = vec![Arc::new(tokens)];
        let authenticate_bearer = |bearer| {
            authenticate(
                &chain,
                &Credentials {
                    certificate: None,
                    bearer,
                    audiences: &[],
                },
            )
        };
        let alice = authenticate_bearer(Some("secret")).unwrap();
        assert_eq!(
            (alice.name.as_str(), alice.groups),
            ("alice", vec![AUTHENTICATED.to_owned()])
        );
        let anonymous = authenticate_bearer(None).unwrap();
        assert_eq!(
            (anonymous.name.as_str(), anonymous.groups),
            (ANONYMOUS, vec![UNAUTHENTICATED.to_owned()])
        );
        assert!(authenticate_bearer(Some("guess")).is_err());
        assert!(authenticate_bearer(Some("")).is_err());
    }
}
