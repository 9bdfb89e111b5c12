//! Reads the cloud credential from the Secret that a HostedCluster names. It is read for every reconcile and never cached.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_hosted::provider::{Class, CloudError};
use evenkeel_shared::hosted::Provider;
use evenkeel_store::{Key, Object, Resource};
use serde::Deserialize;
use serde_json::Value;

/// A reference to a Secret, written as `namespace:name` in a provider config.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretName {
    pub namespace: String,
    pub name: String,
}

impl SecretName {
    /// Returns the Secret that a config names. `None` means that the control plane's ambient credentials are used.
    pub fn of(provider: Provider, config: &Value) -> Option<Self> {
        let text = config[provider.secret_field()].as_str()?;
        let (namespace, name) = text.split_once(':')?;
        Some(Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        })
    }

    /// Returns the Secret's key in the store.
    pub(crate) fn key(&self) -> Key {
        Key::new(
            Resource::new("", "secrets"),
            Some(&self.namespace),
            &self.name,
        )
    }
}

/// Returns the decoded data of a Secret. An error names the config field and never includes any of the data.
pub(crate) fn data(
    provider: Provider,
    name: &SecretName,
    secret: Option<&Object>,
) -> Result<BTreeMap<String, Vec<u8>>, CloudError> {
    let field = format!(
        "spec.{}.{}",
        provider.config_field(),
        provider.secret_field()
    );
    let credential_error = |code: &str, why: String| CloudError {
        class: Class::Credentials,
        code: code.to_owned(),
        message: format!("{field}: {why}"),
        retry_after: None,
    };
    let SecretName { namespace, name } = name;
    let Some(secret) = secret else {
        let why = format!("Secret {name} not found in namespace {namespace}");
        return Err(credential_error("SecretNotFound", why));
    };
    let unreadable = || {
        let why = format!("failed to decode Secret {name} in namespace {namespace}");
        credential_error("SecretUnreadable", why)
    };
    let stored: PartialSecret = serde_json::from_slice(&secret.json).map_err(|_| unreadable())?;
    stored
        .data
        .unwrap_or_default()
        .into_iter()
        .map(|(key, value)| {
            let value = BASE64_STANDARD.decode(value).map_err(|_| unreadable())?;
            Ok((key, value))
        })
        .collect()
}

#[derive(Deserialize)]
struct PartialSecret {
    data: Option<BTreeMap<String, String>>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_config_names_its_secret() {
        let table = [
            (json!({"amazonCredentialSecret": "a:b"}), Some(("a", "b"))),
            (json!({"amazonCredentialSecret": ""}), None),
            (json!({}), None),
        ];
        for (config, want) in table {
            let name = SecretName::of(Provider::Eks, &config);
            let name = name.as_ref();
            assert_eq!(
                name.map(|name| (name.namespace.as_str(), name.name.as_str())),
                want,
                "{config}"
            );
        }
    }

    #[test]
    fn a_missing_secret_is_reported_with_its_field() {
        let name = SecretName {
            namespace: "clouds".into(),
            name: "aws".into(),
        };
        let error = data(Provider::Eks, &name, None).unwrap_err();
        assert_eq!(error.class, Class::Credentials);
        assert_eq!(
            error.to_string(),
            "SecretNotFound: spec.eksConfig.amazonCredentialSecret: Secret aws not found in namespace clouds"
        );
    }
}
