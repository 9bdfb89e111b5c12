//! The Secret that a config names, read anew for every turn: nothing of it is kept.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_hosted::provider::{Class, CloudError};
use evenkeel_shared::hosted::Provider;
use evenkeel_store::{Key, Object, Resource};
use serde::Deserialize;
use serde_json::Value;

/// `namespace:name` out of a config.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretName {
    pub namespace: String,
    pub name: String,
}

impl SecretName {
    /// `None`: the config names none, and the identity of the surroundings counts.
    pub fn of(provider: Provider, config: &Value) -> Option<Self> {
        let text = config[provider.secret_field()].as_str()?;
        let (namespace, name) = text.split_once(':')?;
        Some(Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        })
    }

    /// Its key in the store.
    pub fn key(&self) -> Key {
        Key::new(
            Resource::new("", "secrets"),
            Some(&self.namespace),
            &self.name,
        )
    }
}

/// The data of a Secret, decoded. What is wrong is said with the config's field, and with nothing of the data.
pub fn data(
    provider: Provider,
    name: &SecretName,
    secret: Option<&Object>,
) -> Result<BTreeMap<String, Vec<u8>>, CloudError> {
    let field = format!(
        "spec.{}.{}",
        provider.config_field(),
        provider.secret_field()
    );
    let refused = |code: &str, why: String| CloudError {
        class: Class::Credentials,
        code: code.to_owned(),
        message: format!("{field}: {why}"),
        retry_after: None,
    };
    let SecretName { namespace, name } = name;
    let Some(secret) = secret else {
        let why = format!("there is no Secret {name} in namespace {namespace}");
        return Err(refused("SecretNotFound", why));
    };
    let unreadable = || {
        let why = format!("the Secret {name} in namespace {namespace} cannot be read");
        refused("SecretUnreadable", why)
    };
    let stored: Stored = serde_json::from_slice(&secret.json).map_err(|_| unreadable())?;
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
struct Stored {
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
    fn a_secret_that_is_not_there_is_told_with_the_field() {
        let name = SecretName {
            namespace: "clouds".into(),
            name: "aws".into(),
        };
        let error = data(Provider::Eks, &name, None).unwrap_err();
        assert_eq!(error.class, Class::Credentials);
        assert_eq!(
            error.to_string(),
            "SecretNotFound: spec.eksConfig.amazonCredentialSecret: there is no Secret aws in namespace clouds"
        );
    }
}
