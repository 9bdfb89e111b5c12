//! Selects the source of AWS credentials from a Secret or from the environment.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use evenkeel_hosted::provider::CloudError;
use http::Uri;

use crate::{env::EnvVars, invalid_credential, transport::Secret};

/// The base URL for `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI`.
const ECS_ENDPOINT: &str = "http://169.254.170.2";
/// The EC2 instance metadata service.
const IMDS: &str = "http://169.254.169.254";
/// The container credentials endpoints, other than loopback, that may be called over plain HTTP: ECS, and EKS Pod Identity over
/// IPv4 and IPv6.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];
/// The default role session name.
const DEFAULT_SESSION_NAME: &str = "evenkeel";

/// A source of AWS credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Static access keys.
    Static {
        /// The access key id (`AKIA…`).
        id: String,
        /// The secret access key.
        secret: Secret,
        /// The session token, if the keys are temporary.
        token: Option<Secret>,
    },
    /// A role that is assumed with a web identity token (IRSA).
    WebIdentity {
        /// The role's ARN.
        role: String,
        /// The token file, which is read again for each refresh.
        file: PathBuf,
        /// The role session name.
        session: String,
    },
    /// A role that is assumed with another credential (`sts:AssumeRole`).
    Role {
        /// The credential that assumes the role.
        by: Box<Source>,
        /// The role's ARN.
        role: String,
        /// The external id, if the role's trust policy requires one.
        external: Option<String>,
        /// The role session name.
        session: String,
    },
    /// A container credentials endpoint (EKS Pod Identity, ECS).
    Container {
        /// The endpoint's URL.
        url: String,
        /// The value of the `Authorization` header, if the endpoint requires one.
        authorization: Option<Authorization>,
    },
    /// The EC2 instance metadata service (IMDSv2).
    Machine {
        /// The service's URL, without a trailing slash.
        url: String,
    },
}

/// The authorization token for a container credentials endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Authorization {
    /// A file that holds the token. It is read again for each refresh.
    File(PathBuf),
    /// The token itself.
    Text(Secret),
}

impl Source {
    /// Reads the source from a Secret with Rancher's keys or the AWS variable names. Without a Secret, uses ambient credentials.
    ///
    /// | key | meaning |
    /// |---|---|
    /// | `amazonec2credentialConfig-accessKey`, `AWS_ACCESS_KEY_ID` | the access key id |
    /// | `amazonec2credentialConfig-secretKey`, `AWS_SECRET_ACCESS_KEY` | the secret access key |
    /// | `AWS_SESSION_TOKEN` | the session token of temporary keys |
    /// | `AWS_ROLE_ARN` | a role to assume with these keys or, if there are none, with ambient credentials |
    /// | `AWS_EXTERNAL_ID`, `AWS_ROLE_SESSION_NAME` | parameters for assuming that role |
    pub fn new(
        secret: Option<&BTreeMap<String, Vec<u8>>>,
        env: &EnvVars,
    ) -> Result<Self, CloudError> {
        let Some(data) = secret else {
            return Self::ambient(env);
        };
        let text = |names: &[&str]| -> Result<Option<String>, CloudError> {
            let Some((name, value)) = names
                .iter()
                .find_map(|name| Some((*name, data.get(*name)?)))
            else {
                return Ok(None);
            };
            let value = std::str::from_utf8(value)
                .map_err(|_| invalid_credential(name, "is not valid UTF-8"))?;
            let value = value.trim();
            if value.chars().any(char::is_control) {
                return Err(invalid_credential(name, "contains control characters"));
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
            (None, None) if role.is_some() => Self::ambient(env)?,
            (Some(_), None) => {
                return Err(invalid_credential("AWS_SECRET_ACCESS_KEY", "is missing"));
            }
            (None, _) => return Err(invalid_credential("AWS_ACCESS_KEY_ID", "is missing")),
        };
        Ok(match role {
            Some(role) => Self::Role {
                by: Box::new(by),
                role,
                external: text(&["AWS_EXTERNAL_ID"])?,
                session: text(&["AWS_ROLE_SESSION_NAME"])?
                    .unwrap_or_else(|| DEFAULT_SESSION_NAME.into()),
            },
            None => by,
        })
    }

    /// Selects ambient credentials from the environment, in the same order as the AWS SDKs.
    fn ambient(env: &EnvVars) -> Result<Self, CloudError> {
        let get = |name: &str| env.get(name).map(str::to_owned);
        if let Some(id) = get("AWS_ACCESS_KEY_ID") {
            let key = get("AWS_SECRET_ACCESS_KEY")
                .ok_or_else(|| invalid_credential("AWS_SECRET_ACCESS_KEY", "is missing"))?;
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
                session: get("AWS_ROLE_SESSION_NAME")
                    .unwrap_or_else(|| DEFAULT_SESSION_NAME.into()),
            });
        }
        let container = get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| format!("{ECS_ENDPOINT}/{}", path.trim_start_matches('/')))
            .or_else(|| get("AWS_CONTAINER_CREDENTIALS_FULL_URI"));
        if let Some(url) = container {
            if !is_allowed_endpoint(&url) {
                return Err(invalid_credential(
                    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                    "must be an https, loopback, ECS or EKS Pod Identity URL",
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
        if env.is_on("AWS_EC2_METADATA_DISABLED") {
            return Err(invalid_credential(
                "amazonCredentialSecret",
                "is not set, and the control plane has no ambient AWS credentials",
            ));
        }
        let url = get("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or_else(|| IMDS.into());
        Ok(Self::Machine {
            url: url.trim_end_matches('/').to_owned(),
        })
    }
}

/// Returns whether a token may be sent to `url`: any HTTPS URL, or plain HTTP to loopback or a known container endpoint.
fn is_allowed_endpoint(url: &str) -> bool {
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
                || CONTAINER_HOSTS.contains(&host)
        }
        _ => false,
    }
}
