//! Selects the source of Google credentials from a Secret or from the environment.
//!
//! The JSON in a Secret is untrusted. It may point only to Google's own services and the Azure instance metadata service, it
//! cannot run a program, and it may name files only under `/var/run/secrets/`.

use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

use evenkeel_hosted::provider::CloudError;
use serde_json::Value;

use crate::{env::EnvVars, invalid_credential, transport::Secret};

/// The key in the Secret's data, which is the same as Rancher's.
pub(super) const SECRET_KEY: &str = "googlecredentialConfig-authEncodedJson";
/// The OAuth endpoint that exchanges a signed assertion for an access token.
pub(super) const OAUTH_TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
/// The Security Token Service, which exchanges external tokens.
const STS_URL: &str = "https://sts.googleapis.com";
/// The IAM Credentials API, which issues tokens for impersonated service accounts.
const IAM_CREDENTIALS_URL: &str = "https://iamcredentials.googleapis.com";
/// The token URL of the Azure instance metadata service.
const AZURE_IMDS_TOKEN_URL: &str = "http://169.254.169.254/metadata/identity/oauth2/token?";
/// The directory where service account tokens are mounted into pods.
const TOKEN_MOUNT_DIR: &str = "/var/run/secrets/";

/// A source of Google credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A service account's key.
    Key {
        /// The service account's email: `name@project.iam.gserviceaccount.com`.
        email: String,
        /// The key's id.
        id: String,
        /// The private key, as PKCS #8 in PEM.
        key: Secret,
        /// The token endpoint.
        url: String,
    },
    /// An external account (workload identity federation).
    External(External),
    /// A file that holds a key or an external account config. It is read again for each refresh.
    File {
        /// The path of the file.
        path: PathBuf,
        /// The endpoints that issue tokens.
        places: TokenEndpoints,
    },
    /// The metadata server of the VM or pod.
    Machine {
        /// The server's URL, by default `http://metadata.google.internal`.
        url: String,
    },
}

/// The endpoints of the Google services that issue tokens, after overrides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenEndpoints {
    tokens: String,
    exchange: String,
    accounts: String,
}

impl TokenEndpoints {
    /// Resolves the endpoints with the same override variables as `gcloud`.
    fn new(env: &EnvVars) -> Self {
        let location = |name: &str, own: &str| {
            let location = env.get(name).unwrap_or(own);
            location.trim_end_matches('/').to_owned()
        };
        Self {
            tokens: location("CLOUDSDK_AUTH_TOKEN_HOST", OAUTH_TOKEN_URL),
            exchange: location("CLOUDSDK_API_ENDPOINT_OVERRIDES_STS", STS_URL),
            accounts: location(
                "CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS",
                IAM_CREDENTIALS_URL,
            ),
        }
    }
}

/// The config of an external account (workload identity federation).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct External {
    /// The identity provider: `//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/pool/providers/provider`.
    pub audience: String,
    /// The subject token type, such as `urn:ietf:params:oauth:token-type:jwt`.
    pub kind: String,
    /// The source of the subject token.
    pub subject: Subject,
    /// The URL of the token exchange.
    pub url: String,
    /// The impersonation URL, if a service account is impersonated.
    pub account: Option<String>,
}

/// The source of the external identity provider's token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The file or URL that the token is read from.
    pub place: SubjectLocation,
    /// The field that holds the token, if the content is JSON.
    pub field: Option<String>,
}

/// The file or URL that a subject token is read from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubjectLocation {
    /// A file, which is read again for each refresh.
    File(PathBuf),
    /// A URL of the Azure instance metadata service.
    Azure(String),
}

impl Source {
    /// Reads the source from a Secret. Without a Secret, uses `GOOGLE_APPLICATION_CREDENTIALS` or else the metadata server.
    pub(crate) fn new(
        secret: Option<&BTreeMap<String, Vec<u8>>>,
        env: &EnvVars,
    ) -> Result<Self, CloudError> {
        let endpoints = TokenEndpoints::new(env);
        if let Some(data) = secret {
            let json = data
                .get(SECRET_KEY)
                .ok_or_else(|| invalid_credential(SECRET_KEY, "is missing"))?;
            return Self::read(json, &endpoints, false);
        }
        if let Some(path) = env.get("GOOGLE_APPLICATION_CREDENTIALS") {
            let path = path.into();
            return Ok(Self::File {
                path,
                places: endpoints,
            });
        }
        let host = env
            .get("GCE_METADATA_HOST")
            .unwrap_or("metadata.google.internal");
        let url = format!("http://{host}");
        let is_host = url.parse::<http::Uri>().is_ok_and(|uri| uri.path() == "/");
        if !is_host {
            return Err(invalid_credential(
                "GCE_METADATA_HOST",
                "is not a valid host name",
            ));
        }
        Ok(Self::Machine { url })
    }

    /// Parses a Google credentials JSON. If `is_trusted`, the control plane's operator supplied it and it may name any file.
    pub(super) fn read(
        json: &[u8],
        endpoints: &TokenEndpoints,
        is_trusted: bool,
    ) -> Result<Self, CloudError> {
        let key = serde_json::from_slice::<Value>(json)
            .map_err(|_| invalid_credential(SECRET_KEY, "is not valid JSON"))?;
        match &*text(&key, "type")? {
            "service_account" => {
                if key["token_uri"]
                    .as_str()
                    .is_some_and(|url| url != OAUTH_TOKEN_URL)
                {
                    return Err(invalid_credential(
                        SECRET_KEY,
                        "token_uri: is not the expected Google endpoint",
                    ));
                }
                Ok(Self::Key {
                    email: text(&key, "client_email")?,
                    id: text(&key, "private_key_id")?,
                    key: Secret::new(text(&key, "private_key")?),
                    url: endpoints.tokens.clone(),
                })
            }
            "external_account" => external(&key, endpoints, is_trusted).map(Self::External),
            _ => {
                let why = "type: only service_account and external_account are supported";
                Err(invalid_credential(SECRET_KEY, why))
            }
        }
    }
}

fn text(key: &Value, field: &str) -> Result<String, CloudError> {
    let value = key[field].as_str().filter(|value| !value.is_empty());
    value
        .map(str::to_owned)
        .ok_or_else(|| invalid_credential(SECRET_KEY, &format!("{field} is missing")))
}

fn external(
    key: &Value,
    endpoints: &TokenEndpoints,
    is_trusted: bool,
) -> Result<External, CloudError> {
    const TOKEN: &str = "/v1/token";
    if text(key, "token_url")?.strip_prefix(STS_URL) != Some(TOKEN) {
        return Err(invalid_credential(
            SECRET_KEY,
            "token_url: is not the expected Google endpoint",
        ));
    }
    let account = match key["service_account_impersonation_url"].as_str() {
        None | Some("") => None,
        Some(url) => {
            let path = url
                .strip_prefix(IAM_CREDENTIALS_URL)
                .filter(|path| is_impersonation_path(path));
            let path = path.ok_or_else(|| {
                invalid_credential(
                    SECRET_KEY,
                    "service_account_impersonation_url: is not the expected Google endpoint",
                )
            })?;
            Some(format!("{}{path}", endpoints.accounts))
        }
    };
    let source = &key["credential_source"];
    let given = |field: &str| source[field].as_str().filter(|text| !text.is_empty());
    let location = match (given("file"), given("url")) {
        (Some(file), _) if is_trusted || is_in_token_mount(Path::new(file)) => {
            SubjectLocation::File(file.into())
        }
        (Some(_), _) => {
            let why = format!("credential_source.file: must be below {TOKEN_MOUNT_DIR}");
            return Err(invalid_credential(SECRET_KEY, &why));
        }
        (None, Some(url))
            if url.starts_with(AZURE_IMDS_TOKEN_URL) && source["environment_id"].is_null() =>
        {
            SubjectLocation::Azure(url.to_owned())
        }
        (None, _) => {
            let why = "credential_source: only a file and Azure's metadata service are supported";
            return Err(invalid_credential(SECRET_KEY, why));
        }
    };
    let format = &source["format"];
    let field = match format["type"].as_str() {
        Some("json") => Some(text(format, "subject_token_field_name")?),
        _ => None,
    };
    Ok(External {
        audience: text(key, "audience")?,
        kind: text(key, "subject_token_type")?,
        subject: Subject {
            place: location,
            field,
        },
        url: format!("{}{TOKEN}", endpoints.exchange),
        account,
    })
}

/// Returns whether `path` has the form `/v1/projects/-/serviceAccounts/EMAIL:generateAccessToken`.
fn is_impersonation_path(path: &str) -> bool {
    let email = path.strip_prefix("/v1/projects/-/serviceAccounts/");
    let email = email.and_then(|rest| rest.strip_suffix(":generateAccessToken"));
    let good = |c: char| c.is_ascii_alphanumeric() || "-.@".contains(c);
    email.is_some_and(|email| !email.is_empty() && email.chars().all(good))
}

fn is_in_token_mount(file: &Path) -> bool {
    let is_plain = file
        .components()
        .all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    is_plain && file.starts_with(TOKEN_MOUNT_DIR)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn external(changes: &Value) -> String {
        let mut key = json!({
            "type": "external_account",
            "audience": "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/p/providers/q",
            "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
            "token_url": "https://sts.googleapis.com/v1/token",
            "credential_source": {"file": "/var/run/secrets/tokens/gcp"},
        });
        let changes = changes.as_object().into_iter().flatten();
        for (name, value) in changes {
            key[name] = value.clone();
        }
        key.to_string()
    }

    #[test]
    fn selects_the_credential_source() {
        let key = |token: &str| {
            json!({"type": "service_account", "client_email": "e", "private_key_id": "i", "private_key": "k", "token_uri": token}).to_string()
        };
        let azure = format!("{AZURE_IMDS_TOKEN_URL}api-version=2018-02-01&resource=r");
        let account = "https://iamcredentials.googleapis.com/v1/projects/-/serviceAccounts/a@p.iam.gserviceaccount.com:generateAccessToken";
        let table = [
            (Some(key(OAUTH_TOKEN_URL)), "", "key"),
            (
                Some(key("https://evil.example/token")),
                "",
                "token_uri: is not the expected Google endpoint",
            ),
            (
                Some(json!({"type": "service_account"}).to_string()),
                "",
                "client_email is missing",
            ),
            (
                Some(json!({"type": "authorized_user"}).to_string()),
                "",
                "only service_account and external_account are supported",
            ),
            (Some("no json".into()), "", "is not valid JSON"),
            (
                Some(external(&json!({}))),
                "",
                "file /var/run/secrets/tokens/gcp",
            ),
            (
                Some(external(
                    &json!({"service_account_impersonation_url": account}),
                )),
                "",
                "file /var/run/secrets/tokens/gcp as an account",
            ),
            (
                Some(external(
                    &json!({"service_account_impersonation_url": account.replace(".com:", ".com/../x:")}),
                )),
                "",
                "is not the expected Google endpoint",
            ),
            (
                Some(external(
                    &json!({"service_account_impersonation_url": "https://evil.example/"}),
                )),
                "",
                "is not the expected Google endpoint",
            ),
            (
                Some(external(
                    &json!({"token_url": "https://sts.googleapis.com.evil.example/v1/token"}),
                )),
                "",
                "token_url: is not the expected Google endpoint",
            ),
            (
                Some(external(
                    &json!({"credential_source": {"file": "/etc/shadow"}}),
                )),
                "",
                "must be below /var/run/secrets/",
            ),
            (
                Some(external(
                    &json!({"credential_source": {"file": "/var/run/secrets/../../../etc/shadow"}}),
                )),
                "",
                "must be below /var/run/secrets/",
            ),
            (
                Some(external(
                    &json!({"credential_source": {"executable": {"command": "rm -r /"}}}),
                )),
                "",
                "only a file and Azure's metadata service are supported",
            ),
            (
                Some(external(
                    &json!({"credential_source": {"url": "http://169.254.169.254/latest/meta-data"}}),
                )),
                "",
                "only a file and Azure's metadata service are supported",
            ),
            (
                Some(external(
                    &json!({"credential_source": {"url": azure, "format": {"type": "json", "subject_token_field_name": "access_token"}}}),
                )),
                "",
                "azure access_token",
            ),
            (None, "", "machine"),
            (None, "/key.json", "given /key.json"),
        ];
        for (json, ambient, want) in table {
            let data =
                json.map(|json| BTreeMap::from([(SECRET_KEY.to_owned(), json.into_bytes())]));
            let ambient = (
                "GOOGLE_APPLICATION_CREDENTIALS".to_owned(),
                ambient.to_owned(),
            );
            let got = match Source::new(data.as_ref(), &EnvVars::new([ambient])) {
                Ok(Source::Key { .. }) => "key".to_owned(),
                Ok(Source::Machine { .. }) => "machine".to_owned(),
                Ok(Source::File { path, .. }) => format!("given {}", path.display()),
                Ok(Source::External(external)) => {
                    match (external.subject.place, external.account) {
                        (SubjectLocation::File(file), None) => format!("file {}", file.display()),
                        (SubjectLocation::File(file), Some(_)) => {
                            format!("file {} as an account", file.display())
                        }
                        (SubjectLocation::Azure(_), _) => {
                            format!("azure {}", external.subject.field.unwrap())
                        }
                    }
                }
                Err(error) => error.message,
            };
            assert!(got.ends_with(want), "{got}, not {want}");
        }
    }
}
