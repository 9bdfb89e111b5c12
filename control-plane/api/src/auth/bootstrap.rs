//! Bootstrap token authentication. As in kubeadm and Karmada, a token is `id.secret` and is stored in a Secret in `kube-system`.

use std::{fmt, str::FromStr, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use serde::Deserialize;

use super::{Authenticator, BadCredential, Clock, Credentials, UserInfo, token::SecretText};

/// The type of the Secrets that hold bootstrap tokens.
pub const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
/// The namespace of bootstrap token Secrets.
pub const NAMESPACE: &str = "kube-system";
/// The prefix of a token Secret's name, which is followed by the token ID.
pub const SECRET_PREFIX: &str = "bootstrap-token-";
/// The prefix of a token's user name, which is followed by the token ID.
pub(crate) const USER_PREFIX: &str = "system:bootstrap:";
/// Every bearer of a bootstrap token is in this group.
pub(crate) const GROUP: &str = "system:bootstrappers";
/// The prefix of the annotations on a token's Secret that are copied to the user's `extra`.
pub const EXTRA_PREFIX: &str = "bootstrap.evenkeel.io/";

/// A bootstrap token of the form `[a-z0-9]{6}.[a-z0-9]{16}`.
#[derive(Clone)]
pub struct BootstrapToken {
    /// The public token ID, six characters.
    pub id: String,
    /// The token secret, sixteen characters.
    pub secret: SecretText,
}

/// The error for a text that is not of the form `id.secret`. It omits the text, which may be another kind of secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not a bootstrap token: expected 6 lower-case letters or digits, a dot, and 16 more of them"
)]
pub struct InvalidBootstrapToken;

impl FromStr for BootstrapToken {
    type Err = InvalidBootstrapToken;

    fn from_str(text: &str) -> Result<Self, InvalidBootstrapToken> {
        let is_valid_part = |text: &str, length: usize| {
            text.len() == length
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        };
        match text.split_once('.') {
            Some((id, secret)) if is_valid_part(id, 6) && is_valid_part(secret, 16) => Ok(Self {
                id: id.into(),
                secret: SecretText::new(secret),
            }),
            _ => Err(InvalidBootstrapToken),
        }
    }
}

impl fmt::Debug for BootstrapToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.[redacted]", self.id)
    }
}

/// The decoded Secret of a bootstrap token.
#[derive(Clone, Debug)]
pub struct TokenRecord {
    /// The public token ID.
    pub id: String,
    /// The token secret.
    pub secret: SecretText,
    /// The human-readable description, which may be empty.
    pub description: String,
    /// The expiration time, or `None` if the token never expires.
    pub expiration: Option<Timestamp>,
    /// Whether `usage-bootstrap-authentication` is `true`, so that the token can authenticate requests.
    pub authenticates: bool,
    /// The groups from `auth-extra-groups`, in addition to [`GROUP`].
    pub groups: Vec<String>,
    /// The annotations that start with [`EXTRA_PREFIX`], with the prefix removed.
    pub extra: Vec<(String, String)>,
    /// Whether the Secret is being deleted.
    pub deleted: bool,
}

#[derive(Deserialize)]
struct Secret {
    metadata: Metadata,
    #[serde(default, rename = "type")]
    type_: String,
    #[serde(default)]
    data: std::collections::BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    #[serde(default)]
    annotations: std::collections::BTreeMap<String, String>,
    #[serde(default)]
    deletion_timestamp: Option<String>,
}

impl TokenRecord {
    /// Decodes a Secret in JSON. The error names the field and never shows a value.
    pub fn decode(json: &[u8]) -> Result<Self, String> {
        let secret: Secret = serde_json::from_slice(json).map_err(|_| "not a Secret".to_owned())?;
        if secret.type_ != SECRET_TYPE {
            return Err(format!("type is not {SECRET_TYPE}"));
        }
        let field = |name: &str| -> Result<Option<String>, String> {
            let Some(encoded) = secret.data.get(name) else {
                return Ok(None);
            };
            let bytes = BASE64_STANDARD
                .decode(encoded)
                .map_err(|_| format!("data[{name}] is not base64"))?;
            String::from_utf8(bytes)
                .map(Some)
                .map_err(|_| format!("data[{name}] is not UTF-8"))
        };
        let token_id = field("token-id")?.ok_or("data[token-id] is missing")?;
        let token_secret = field("token-secret")?.ok_or("data[token-secret] is missing")?;
        let token: BootstrapToken = format!("{token_id}.{token_secret}")
            .parse()
            .map_err(|_| "data[token-id] or data[token-secret] is malformed".to_owned())?;
        let expiration = match field("expiration")? {
            None => None,
            Some(text) => Some(
                text.parse::<Timestamp>()
                    .map_err(|_| "data[expiration] is not an RFC 3339 time".to_owned())?,
            ),
        };
        let groups = field("auth-extra-groups")?
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|group| !group.is_empty())
            .map(|group| {
                // As in kube-apiserver, a token can only add groups under `system:bootstrappers:`.
                if group.starts_with("system:bootstrappers:") {
                    Ok(group.to_owned())
                } else {
                    Err(
                        "data[auth-extra-groups] holds a group outside system:bootstrappers:"
                            .to_owned(),
                    )
                }
            })
            .collect::<Result<_, _>>()?;
        Ok(Self {
            id: token.id,
            secret: token.secret,
            description: field("description")?.unwrap_or_default(),
            expiration,
            authenticates: field("usage-bootstrap-authentication")?.as_deref() == Some("true"),
            groups,
            extra: secret
                .metadata
                .annotations
                .into_iter()
                .filter_map(|(name, value)| {
                    Some((name.strip_prefix(EXTRA_PREFIX)?.to_owned(), value))
                })
                .collect(),
            deleted: secret.metadata.deletion_timestamp.is_some(),
        })
    }

    /// Returns whether the token has expired at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expiration.is_some_and(|expiration| now >= expiration)
    }
}

/// Finds the JSON of a Secret by namespace and name.
pub type SecretLookup = Arc<dyn Fn(&str, &str) -> Option<bytes::Bytes> + Send + Sync>;

/// Authenticates bearers of bootstrap tokens as `system:bootstrap:<id>`.
pub struct BootstrapTokenAuthenticator {
    secrets: SecretLookup,
    clock: Clock,
}

impl BootstrapTokenAuthenticator {
    /// Creates an authenticator that looks up token Secrets with `secrets` and checks expiration against `clock`.
    pub fn new(secrets: SecretLookup, clock: Clock) -> Self {
        Self { secrets, clock }
    }
}

impl Authenticator for BootstrapTokenAuthenticator {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        let Some(token) = credentials
            .bearer
            .and_then(|bearer| bearer.parse::<BootstrapToken>().ok())
        else {
            return Ok(None);
        };
        let reject =
            |reason: &str| BadCredential(format!("bootstrap token {}: {reason}", token.id));
        let Some(json) = (self.secrets)(NAMESPACE, &format!("{SECRET_PREFIX}{}", token.id)) else {
            return Ok(None);
        };
        let record = TokenRecord::decode(&json).map_err(|reason| reject(&reason))?;
        if record.id != token.id {
            return Err(reject("its Secret has a different token-id"));
        }
        if !record.secret.matches(token.secret.reveal()) {
            return Err(reject("wrong secret"));
        }
        if record.deleted {
            return Err(reject("its Secret is being deleted"));
        }
        if record.is_expired((self.clock)()) {
            return Err(reject("it has expired"));
        }
        if !record.authenticates {
            return Err(reject("usage-bootstrap-authentication is not true"));
        }
        let mut groups = vec![GROUP.to_owned()];
        groups.extend(record.groups);
        Ok(Some(UserInfo {
            name: format!("{USER_PREFIX}{}", record.id),
            uid: String::new(),
            groups,
            extra: record
                .extra
                .into_iter()
                .map(|(name, value)| (format!("{EXTRA_PREFIX}{name}"), vec![value]))
                .collect(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn secret(change: impl FnOnce(&mut Value)) -> Value {
        let b64 = |text: &str| BASE64_STANDARD.encode(text);
        let mut secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": SECRET_TYPE,
            "metadata": {"name": "bootstrap-token-abcdef", "namespace": NAMESPACE,
                "annotations": {"bootstrap.evenkeel.io/cluster-name": "north", "other": "x"}},
            "data": {
                "token-id": b64("abcdef"), "token-secret": b64("0123456789abcdef"),
                "usage-bootstrap-authentication": b64("true"),
                "expiration": b64("2030-01-01T00:00:00Z"),
                "auth-extra-groups": b64("system:bootstrappers:a, system:bootstrappers:b"),
            },
        });
        change(&mut secret);
        secret
    }

    fn authenticate_at(
        secret: Option<Value>,
        bearer: &str,
        now: &str,
    ) -> Result<Option<UserInfo>, String> {
        let now: Timestamp = now.parse().unwrap();
        BootstrapTokenAuthenticator::new(
            Arc::new(move |namespace, name| {
                (namespace == NAMESPACE && name == "bootstrap-token-abcdef")
                    .then(|| secret.as_ref().map(|secret| secret.to_string().into()))
                    .flatten()
            }),
            Arc::new(move || now),
        )
        .authenticate(&Credentials {
            certificate: None,
            bearer: Some(bearer),
            audiences: &[],
        })
        .map_err(|error| error.to_string())
    }

    const VALID_TOKEN: &str = "abcdef.0123456789abcdef";
    const BEFORE_EXPIRY: &str = "2029-12-31T23:59:59Z";

    #[test]
    fn a_valid_token_authenticates_with_its_groups_and_extras() {
        let user = authenticate_at(Some(secret(|_| {})), VALID_TOKEN, BEFORE_EXPIRY)
            .unwrap()
            .unwrap();
        assert_eq!(user.name, "system:bootstrap:abcdef");
        assert_eq!(
            user.groups,
            [
                "system:bootstrappers",
                "system:bootstrappers:a",
                "system:bootstrappers:b"
            ]
        );
        assert_eq!(
            user.extra.into_iter().collect::<Vec<_>>(),
            [(
                "bootstrap.evenkeel.io/cluster-name".to_owned(),
                vec!["north".to_owned()]
            )]
        );
    }

    #[test]
    fn other_bearer_tokens_are_left_to_the_next_authenticator() {
        for bearer in [
            "",
            "nonsense",
            "ABCDEF.0123456789abcdef",
            "abcdef.0123456789abcde",
            "abcdef.0123456789abcdef0",
            "abcdef0123456789abcdef",
            "abcdef.0123456789abc.ef",
            "äbcde.0123456789abcdef",
        ] {
            assert_eq!(
                authenticate_at(Some(secret(|_| {})), bearer, BEFORE_EXPIRY),
                Ok(None),
                "{bearer}"
            );
        }
        assert_eq!(authenticate_at(None, VALID_TOKEN, BEFORE_EXPIRY), Ok(None));
    }

    type Change = fn(&mut Value);

    #[test]
    fn invalid_tokens_are_rejected_without_leaking_the_secret() {
        let b64 = |text: &str| Value::from(BASE64_STANDARD.encode(text));
        let cases: Vec<(&str, Change, &str, &str)> = vec![
            (
                "abcdef.0123456789abcdeg",
                |_| {},
                BEFORE_EXPIRY,
                "wrong secret",
            ),
            (
                VALID_TOKEN,
                |_| {},
                "2030-01-01T00:00:00Z",
                "it has expired",
            ),
            (
                VALID_TOKEN,
                |s| {
                    s["data"]
                        .as_object_mut()
                        .unwrap()
                        .remove("usage-bootstrap-authentication");
                },
                BEFORE_EXPIRY,
                "usage-bootstrap-authentication is not true",
            ),
            (
                VALID_TOKEN,
                |s| s["type"] = "Opaque".into(),
                BEFORE_EXPIRY,
                "type is not bootstrap.kubernetes.io/token",
            ),
            (
                VALID_TOKEN,
                |s| s["metadata"]["deletionTimestamp"] = BEFORE_EXPIRY.into(),
                BEFORE_EXPIRY,
                "its Secret is being deleted",
            ),
            (
                VALID_TOKEN,
                |s| s["data"]["token-secret"] = "%%%".into(),
                BEFORE_EXPIRY,
                "data[token-secret] is not base64",
            ),
            (
                VALID_TOKEN,
                |s| s["data"]["auth-extra-groups"] = "c3lzdGVtOm1hc3RlcnM=".into(),
                BEFORE_EXPIRY,
                "data[auth-extra-groups] holds a group outside system:bootstrappers:",
            ),
            (
                VALID_TOKEN,
                |s| s["data"]["expiration"] = "c29vbg==".into(),
                BEFORE_EXPIRY,
                "data[expiration] is not an RFC 3339 time",
            ),
        ];
        for (bearer, change, now, expected) in cases {
            let error = authenticate_at(Some(secret(change)), bearer, now).unwrap_err();
            assert_eq!(error, format!("bootstrap token abcdef: {expected}"));
        }
        let other = secret(|s| s["data"]["token-id"] = b64("zzzzzz"));
        let error = authenticate_at(Some(other), VALID_TOKEN, BEFORE_EXPIRY).unwrap_err();
        assert_eq!(
            error,
            "bootstrap token abcdef: its Secret has a different token-id"
        );
        let token: BootstrapToken = VALID_TOKEN.parse().unwrap();
        assert_eq!(format!("{token:?}"), "abcdef.[redacted]");
        let record = TokenRecord::decode(secret(|_| {}).to_string().as_bytes()).unwrap();
        assert!(!format!("{record:?}").contains("0123456789abcdef"));
    }
}
