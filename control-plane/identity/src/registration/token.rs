//! Creates bootstrap tokens and their Secrets, and renders the command and the manifest that join a cluster.

use std::{fmt::Write as _, time::Duration};

use aws_lc_rs::rand::fill;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_api::auth::{
    bootstrap,
    bootstrap::{BootstrapToken, TokenRecord},
    token::SecretText,
};
use evenkeel_shared::identity::BOOTSTRAP_AGENTS_GROUP;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    approver::{BOUND_CLUSTER, bad_cluster_name},
    cluster_record::{ATTRIBUTES_KEY, ClusterAttributes},
    token_uses::{MAX_USES_ANNOTATION, MaxUses},
};

/// The default lifetime of a token.
pub const DEFAULT_TTL: Duration = Duration::from_hours(24);
/// The API path of the Secrets that hold bootstrap tokens.
pub const SECRETS_PATH: &str = "/api/v1/namespaces/kube-system/secrets";

/// The parameters of a new token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewToken {
    pub description: String,
    /// The token's lifetime, or `None` if it never expires.
    pub ttl: Option<Duration>,
    /// The only cluster that the token may register. With `None`, it may register any new cluster.
    pub cluster: Option<String>,
    /// How many clusters a token without `cluster` may register. With `None`, that is one.
    pub uses: Option<MaxUses>,
    pub attributes: ClusterAttributes,
}

/// The reason why a token cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("cluster name \"{name}\": {reason}")]
    ClusterName { name: String, reason: String },
    #[error("the token's TTL must be greater than zero and end before the year 10000")]
    Ttl,
    #[error("failed to get random numbers from the operating system")]
    Random,
}

/// A newly generated token whose Secret has not been created yet.
#[derive(Clone, Debug)]
pub struct IssuedToken {
    pub token: BootstrapToken,
    pub expiration: Option<Timestamp>,
    secret: SecretText,
}

impl NewToken {
    /// Generates a random token and its Secret.
    pub fn issue(&self, now: Timestamp) -> Result<IssuedToken, TokenError> {
        if let Some(name) = &self.cluster
            && let Some(reason) = bad_cluster_name(name)
        {
            return Err(TokenError::ClusterName {
                name: name.clone(),
                reason,
            });
        }
        let expiration = match self.ttl {
            None => None,
            Some(ttl) if ttl.is_zero() => return Err(TokenError::Ttl),
            Some(ttl) => Some(now.checked_add(ttl).map_err(|_| TokenError::Ttl)?),
        };
        let token = BootstrapToken {
            id: random_string(6)?,
            secret: SecretText::new(random_string(16)?),
        };
        let encode = |text: &str| Value::from(BASE64_STANDARD.encode(text));
        let mut data = json!({
            "token-id": encode(&token.id),
            "token-secret": encode(token.secret.reveal()),
            "usage-bootstrap-authentication": encode("true"),
            "auth-extra-groups": encode(BOOTSTRAP_AGENTS_GROUP),
        });
        if !self.description.is_empty() {
            data["description"] = encode(&self.description);
        }
        if let Some(expiration) = expiration {
            data["expiration"] = encode(&rfc3339(expiration));
        }
        let mut metadata = json!({
            "name": format!("{}{}", bootstrap::SECRET_PREFIX, token.id),
            "namespace": bootstrap::NAMESPACE,
        });
        if let Some(cluster) = &self.cluster {
            metadata["annotations"][BOUND_CLUSTER] = cluster.as_str().into();
        }
        if let Some(uses) = self.uses {
            metadata["annotations"][MAX_USES_ANNOTATION] = uses.to_string().into();
        }
        if self.attributes != ClusterAttributes::default() {
            metadata["annotations"][ATTRIBUTES_KEY] = json!(self.attributes).to_string().into();
        }
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": bootstrap::SECRET_TYPE,
            "metadata": metadata, "data": data,
        });
        Ok(IssuedToken {
            token,
            expiration,
            secret: SecretText::new(secret.to_string()),
        })
    }
}

impl IssuedToken {
    /// Returns the Secret to create, as JSON.
    pub fn secret(&self) -> &str {
        self.secret.reveal()
    }

    /// Returns the token as `id.secret`. Show it only to the user who requested it.
    pub fn text(&self) -> String {
        format!("{}.{}", self.token.id, self.token.secret.reveal())
    }
}

/// Formats a time in whole seconds, as kubeadm does.
fn rfc3339(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Returns a random string of lower-case letters and digits.
fn random_string(length: usize) -> Result<String, TokenError> {
    const ALPHABET: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    let mut text = String::with_capacity(length);
    while text.len() < length {
        let mut bytes = [0_u8; 32];
        fill(&mut bytes).map_err(|_| TokenError::Random)?;
        // Bytes from the last multiple of 36 upwards are discarded, because they would bias the result.
        let letters = bytes
            .iter()
            .filter(|byte| **byte < 252)
            .map(|byte| char::from(ALPHABET[usize::from(byte % 36)]));
        text.extend(letters.take(length - text.len()));
    }
    Ok(text)
}

/// Returns the API path of the Secret for a token ID.
pub fn secret_path(id: &str) -> String {
    format!("{SECRETS_PATH}/{}{id}", bootstrap::SECRET_PREFIX)
}

/// Returns the bootstrap tokens in a list of Secrets, each with its Secret. Secrets of other types are skipped.
pub fn tokens_in_list(list: &Value) -> Vec<(TokenRecord, &Value)> {
    let secrets = list["items"].as_array().into_iter().flatten();
    secrets
        .filter(|secret| secret["type"] == bootstrap::SECRET_TYPE)
        .filter_map(|secret| {
            Some((
                TokenRecord::decode(secret.to_string().as_bytes()).ok()?,
                secret,
            ))
        })
        .collect()
}

/// Returns the cluster to which a token is bound, if any.
pub fn bound_cluster(record: &TokenRecord) -> Option<&str> {
    let name = BOUND_CLUSTER.strip_prefix(bootstrap::EXTRA_PREFIX)?;
    record
        .extra
        .iter()
        .find(|(key, _)| key == name)
        .map(|(_, value)| value.as_str())
}

/// The settings that an agent needs to join.
#[derive(Clone, Debug)]
pub struct JoinConfig<'a> {
    /// The control plane's URL as the member reaches it, in the form `https://host:port`.
    pub server: &'a str,
    pub token: &'a IssuedToken,
    /// The hash of the CA's public key, as `sha256:<hex>`.
    pub ca_pin: &'a str,
    /// The cluster's name. With `None`, the output has a placeholder for the user to replace.
    pub cluster: Option<&'a str>,
    /// The agent's container image.
    pub image: &'a str,
}

impl JoinConfig<'_> {
    fn cluster(&self) -> &str {
        self.cluster.unwrap_or("CLUSTER-NAME")
    }

    /// Returns the agent's command line for joining.
    pub fn command(&self) -> String {
        format!(
            "evenkeel-agent --server {} --token {} --ca-pin {} --cluster-name {}",
            self.server,
            self.token.text(),
            self.ca_pin,
            self.cluster()
        )
    }

    /// Returns `template` with `{{server}}`, `{{token}}`, `{{ca_pin}}`, `{{cluster_name}}` and `{{image}}` filled in.
    pub fn manifest(&self, template: &str) -> String {
        let mut filled = String::with_capacity(template.len() + 256);
        let mut rest = template;
        while let Some(start) = rest.find("{{") {
            let (before, from) = rest.split_at(start);
            filled.push_str(before);
            let Some(end) = from.find("}}") else {
                rest = from;
                break;
            };
            let _ = match &from[2..end] {
                "server" => write!(filled, "{}", self.server),
                "token" => write!(filled, "{}", self.token.text()),
                "ca_pin" => write!(filled, "{}", self.ca_pin),
                "cluster_name" => write!(filled, "{}", self.cluster()),
                "image" => write!(filled, "{}", self.image),
                other => write!(filled, "{{{{{other}}}}}"),
            };
            rest = &from[end + 2..];
        }
        filled.push_str(rest);
        filled
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use evenkeel_api::auth::{
        Authenticator as _, Credentials, bootstrap::BootstrapTokenAuthenticator,
    };

    use super::*;

    fn now() -> Timestamp {
        "2030-01-01T00:00:00.5Z".parse().unwrap()
    }

    fn new(cluster: Option<&str>) -> NewToken {
        NewToken {
            description: "for tests".into(),
            ttl: Some(DEFAULT_TTL),
            cluster: cluster.map(Into::into),
            ..NewToken::default()
        }
    }

    #[test]
    fn an_issued_token_authenticates_as_a_user_bound_to_its_cluster() {
        let issued = new(Some("north")).issue(now()).unwrap();
        let secret = bytes::Bytes::copy_from_slice(issued.secret().as_bytes());
        let user = BootstrapTokenAuthenticator::new(
            Arc::new(move |_, _| Some(secret.clone())),
            Arc::new(now),
        )
        .authenticate(&Credentials {
            certificate: None,
            bearer: Some(&issued.text()),
            audiences: &[],
        })
        .unwrap()
        .unwrap();
        assert_eq!(user.name, format!("system:bootstrap:{}", issued.token.id));
        assert!(user.is_in(BOOTSTRAP_AGENTS_GROUP));
        assert_eq!(user.extra[BOUND_CLUSTER], ["north"]);
        assert!(!format!("{issued:?}").contains(issued.token.secret.reveal()));
    }

    #[test]
    fn tokens_are_listed_without_their_secrets() {
        let issued = new(Some("north")).issue(now()).unwrap();
        let secret: Value = serde_json::from_str(issued.secret()).unwrap();
        let list = json!({"items": [secret, {"type": "Opaque"}]});
        let records: Vec<_> = tokens_in_list(&list)
            .into_iter()
            .map(|(record, _)| record)
            .collect();
        assert_eq!(records.len(), 1);
        assert_eq!(records[0].description, "for tests");
        assert_eq!(bound_cluster(&records[0]), Some("north"));
        assert_eq!(
            records[0].expiration.unwrap().to_string(),
            "2030-01-02T00:00:00Z"
        );
        assert!(!format!("{records:?}").contains(issued.token.secret.reveal()));
    }

    #[test]
    fn tokens_differ_and_invalid_parameters_are_rejected() {
        let token = || new(None).issue(now()).unwrap().text();
        let (a, b) = (token(), token());
        assert_ne!(a, b);
        assert!(a.parse::<BootstrapToken>().is_ok(), "{a}");
        for name in ["", "North", "a/b", "-a"] {
            assert!(matches!(
                new(Some(name)).issue(now()),
                Err(TokenError::ClusterName { .. })
            ));
        }
        for ttl in [Duration::ZERO, Duration::MAX] {
            let outcome = NewToken {
                ttl: Some(ttl),
                ..new(None)
            }
            .issue(now());
            assert!(matches!(outcome, Err(TokenError::Ttl)));
        }
    }

    #[test]
    fn the_command_and_manifest_contain_the_join_settings() {
        let issued = new(None).issue(now()).unwrap();
        let config = JoinConfig {
            server: "https://fleet.example.com:6443",
            token: &issued,
            ca_pin: "sha256:ab",
            cluster: Some("north"),
            image: "registry.example.com/agent:1",
        };
        assert_eq!(
            config.command(),
            format!(
                "evenkeel-agent --server https://fleet.example.com:6443 --token {} --ca-pin sha256:ab --cluster-name north",
                issued.text()
            )
        );
        assert_eq!(
            config.manifest(
                "a: {{server}}\nb: {{cluster_name}} {{ca_pin}} {{image}} {{other}} {{unclosed"
            ),
            "a: https://fleet.example.com:6443\nb: north sha256:ab registry.example.com/agent:1 {{other}} {{unclosed"
        );
        assert!(config.manifest("{{token}}").contains(&issued.text()));
    }
}
