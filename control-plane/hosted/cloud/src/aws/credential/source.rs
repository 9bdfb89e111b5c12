//! Where keys come from.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use evenkeel_hosted::provider::CloudError;
use http::Uri;

use crate::{env::Surroundings, transport::Secret, unusable};

/// The address of the agents that give containers their keys, where only a path is given.
const CONTAINER: &str = "http://169.254.170.2";
/// The metadata service of EC2.
const IMDS: &str = "http://169.254.169.254";
/// Hosts of containers' agents that are asked over plain HTTP beside this machine: ECS, and EKS Pod Identity over IPv4
/// and IPv6.
const AGENTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];
/// The name of sessions where nobody gives one.
const SESSION: &str = "evenkeel";

/// A form of credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Keys as they are.
    Static {
        /// `AKIA…`
        id: String,
        /// The secret access key.
        secret: Secret,
        /// A session token, with temporary keys.
        token: Option<Secret>,
    },
    /// A token in a file, which is read each time, for a role (IRSA).
    WebIdentity {
        /// The role's ARN.
        role: String,
        /// The file.
        file: PathBuf,
        /// The session's name.
        session: String,
    },
    /// A role that another identity takes on.
    Role {
        /// That identity.
        by: Box<Source>,
        /// The role's ARN.
        role: String,
        /// What the role's trust asks for.
        external: Option<String>,
        /// The session's name.
        session: String,
    },
    /// An agent beside the container (EKS Pod Identity, ECS).
    Container {
        /// Its URL.
        url: String,
        /// What it is shown: a file that is read each time, or a text.
        authorization: Option<Authorization>,
    },
    /// The metadata service of the machine, version 2.
    Machine {
        /// Its URL without a slash at the end.
        url: String,
    },
}

/// What a container's agent is shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Authorization {
    /// A file's content.
    File(PathBuf),
    /// This.
    Text(Secret),
}

impl Source {
    /// From a Secret's data, in Rancher's names or those of AWS' variables; without one, from the surroundings.
    ///
    /// | key | meaning |
    /// |---|---|
    /// | `amazonec2credentialConfig-accessKey`, `AWS_ACCESS_KEY_ID` | the key's id |
    /// | `amazonec2credentialConfig-secretKey`, `AWS_SECRET_ACCESS_KEY` | the secret access key |
    /// | `AWS_SESSION_TOKEN` | the session token of temporary keys |
    /// | `AWS_ROLE_ARN` | a role that these keys, or else the surroundings' identity, take on |
    /// | `AWS_EXTERNAL_ID`, `AWS_ROLE_SESSION_NAME` | for that role |
    pub fn new(
        secret: Option<&BTreeMap<String, Vec<u8>>>,
        surroundings: &Surroundings,
    ) -> Result<Self, CloudError> {
        let Some(data) = secret else {
            return Self::ambient(surroundings);
        };
        let text = |names: &[&str]| -> Result<Option<String>, CloudError> {
            let Some((name, value)) = names
                .iter()
                .find_map(|name| Some((*name, data.get(*name)?)))
            else {
                return Ok(None);
            };
            let value = std::str::from_utf8(value).map_err(|_| unusable(name, "is no text"))?;
            let value = value.trim();
            if value.chars().any(char::is_control) {
                return Err(unusable(name, "has control characters"));
            }
            Ok((!value.is_empty()).then(|| value.to_owned()))
        };
        let id = text(&["amazonec2credentialConfig-accessKey", "AWS_ACCESS_KEY_ID"])?;
        let key = text(&[
            "amazonec2credentialConfig-secretKey",
            "AWS_SECRET_ACCESS_KEY",
        ])?;
        let token = text(&["AWS_SESSION_TOKEN"])?;
        let role = text(&["AWS_ROLE_ARN"])?;
        let by = match (id, key) {
            (Some(id), Some(key)) => Self::Static {
                id,
                secret: Secret::new(key),
                token: token.map(Secret::new),
            },
            (None, None) if role.is_some() => Self::ambient(surroundings)?,
            (Some(_), None) => return Err(unusable("AWS_SECRET_ACCESS_KEY", "is missing")),
            (None, _) => return Err(unusable("AWS_ACCESS_KEY_ID", "is missing")),
        };
        Ok(match role {
            Some(role) => Self::Role {
                by: Box::new(by),
                role,
                external: text(&["AWS_EXTERNAL_ID"])?,
                session: text(&["AWS_ROLE_SESSION_NAME"])?.unwrap_or_else(|| SESSION.into()),
            },
            None => by,
        })
    }

    /// The identity of the surroundings, in the order in which AWS' own tools look.
    fn ambient(surroundings: &Surroundings) -> Result<Self, CloudError> {
        let get = |name: &str| surroundings.get(name).map(str::to_owned);
        if let Some(id) = get("AWS_ACCESS_KEY_ID") {
            let key = get("AWS_SECRET_ACCESS_KEY")
                .ok_or_else(|| unusable("AWS_SECRET_ACCESS_KEY", "is missing"))?;
            return Ok(Self::Static {
                id,
                secret: Secret::new(key),
                token: get("AWS_SESSION_TOKEN").map(Secret::new),
            });
        }
        if let (Some(role), Some(file)) = (get("AWS_ROLE_ARN"), get("AWS_WEB_IDENTITY_TOKEN_FILE"))
        {
            return Ok(Self::WebIdentity {
                role,
                file: file.into(),
                session: get("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| SESSION.into()),
            });
        }
        let container = get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| format!("{CONTAINER}/{}", path.trim_start_matches('/')))
            .or_else(|| get("AWS_CONTAINER_CREDENTIALS_FULL_URI"));
        if let Some(url) = container {
            if !is_near(&url) {
                return Err(unusable(
                    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                    "is neither https nor an agent of containers",
                ));
            }
            let file = get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(PathBuf::from);
            let text = get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(Secret::new);
            return Ok(Self::Container {
                url,
                authorization: file
                    .map(Authorization::File)
                    .or(text.map(Authorization::Text)),
            });
        }
        if surroundings.is_on("AWS_EC2_METADATA_DISABLED") {
            return Err(unusable(
                "amazonCredentialSecret",
                "no Secret is named, and the surroundings have no identity",
            ));
        }
        let url = get("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or_else(|| IMDS.into());
        Ok(Self::Machine {
            url: url.trim_end_matches('/').to_owned(),
        })
    }
}

/// Whether an agent's URL may be shown a token: over TLS anyone, in plain only this machine and the known addresses.
fn is_near(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else {
        return false;
    };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    match uri.scheme_str() {
        Some("https") => true,
        Some("http") => {
            let address = host.parse::<IpAddr>().ok();
            host == "localhost"
                || address.is_some_and(|address| address.is_loopback())
                || AGENTS.contains(&host)
        }
        _ => false,
    }
}
