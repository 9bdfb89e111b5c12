//! Static bearer tokens that are configured at startup, for tests and simulated member clusters.

use std::fmt;

use super::{Authenticator, BadCredential, Credentials, UserInfo, token::SecretText};

/// An authenticator with a fixed list of bearer tokens and their users.
#[derive(Default)]
pub struct StaticTokens(Vec<(SecretText, UserInfo)>);

impl StaticTokens {
    /// Creates an authenticator from pairs of token and user.
    pub fn new(tokens: impl IntoIterator<Item = (String, UserInfo)>) -> Self {
        Self(
            tokens
                .into_iter()
                .map(|(token, user)| (SecretText::new(token), user))
                .collect(),
        )
    }

    /// Creates an authenticator with one token, for the user `admin` in `system:masters`.
    #[cfg(test)]
    pub(crate) fn master(token: impl Into<String>) -> Self {
        Self::new([(
            token.into(),
            UserInfo {
                name: "admin".into(),
                groups: vec![super::MASTERS.into()],
                ..UserInfo::default()
            },
        )])
    }
}

impl fmt::Debug for StaticTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|(_, user)| &user.name))
            .finish()
    }
}

impl Authenticator for StaticTokens {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        let Some(bearer) = credentials.bearer else {
            return Ok(None);
        };
        Ok(self
            .0
            .iter()
            .find(|(token, _)| token.matches(bearer))
            .map(|(_, user)| user.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_tokens_authenticate_and_debug_output_omits_them() {
        let tokens = StaticTokens::master("t0p");
        let authenticate_bearer = |bearer| {
            tokens
                .authenticate(&Credentials {
                    certificate: None,
                    bearer,
                    audiences: &[],
                })
                .unwrap()
        };
        assert_eq!(
            authenticate_bearer(Some("t0p")).map(|user| user.name),
            Some("admin".into())
        );
        assert_eq!(authenticate_bearer(Some("t0p2")), None);
        assert_eq!(authenticate_bearer(None), None);
        assert_eq!(format!("{tokens:?}"), r#"["admin"]"#);
    }
}
