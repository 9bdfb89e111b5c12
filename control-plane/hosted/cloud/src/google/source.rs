//! Where credentials come from.
//!
//! A key is somebody's JSON: nothing is asked but Google's own services and the metadata service of Azure's machines, no
//! program is run, and files are read only where tokens are put for that.

use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

use evenkeel_hosted::provider::CloudError;
use serde_json::Value;

use crate::{env::Surroundings, transport::Secret, unusable};

/// Rancher's key in the Secret.
pub(super) const KEY: &str = "googlecredentialConfig-authEncodedJson";
/// Where keys are exchanged for tokens.
pub(super) const TOKENS: &str = "https://oauth2.googleapis.com/token";
/// Where tokens of others are exchanged.
const EXCHANGE: &str = "https://sts.googleapis.com";
/// Where tokens of service accounts are given to those who may act as them.
const ACCOUNTS: &str = "https://iamcredentials.googleapis.com";
/// Where machines of Azure's are told who they are.
const AZURE: &str = "http://169.254.169.254/metadata/identity/oauth2/token?";
/// Where tokens are put for programs.
const MOUNTED: &str = "/var/run/secrets/";

/// A form of credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A service account's key.
    Key {
        /// `name@project.iam.gserviceaccount.com`
        email: String,
        /// The key's id.
        id: String,
        /// PEM of a PKCS #8 key.
        key: Secret,
        /// Where it is exchanged.
        url: String,
    },
    /// Somebody whom another directory knows (workload identity federation).
    External(External),
    /// A file with one of these, which is read each time.
    File {
        /// The file.
        path: PathBuf,
        /// Where Google is.
        places: Places,
    },
    /// The metadata server of the machine or pod.
    Machine {
        /// `http://metadata.google.internal`
        url: String,
    },
}

/// Google's services that give tokens, and what moves them elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Places {
    tokens: String,
    exchange: String,
    accounts: String,
}

impl Places {
    /// By the variables of Google's own tool.
    fn new(surroundings: &Surroundings) -> Self {
        let place = |name: &str, own: &str| {
            let place = surroundings.get(name).unwrap_or(own);
            place.trim_end_matches('/').to_owned()
        };
        Self {
            tokens: place("CLOUDSDK_AUTH_TOKEN_HOST", TOKENS),
            exchange: place("CLOUDSDK_API_ENDPOINT_OVERRIDES_STS", EXCHANGE),
            accounts: place("CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS", ACCOUNTS),
        }
    }
}

/// Somebody whom another directory knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct External {
    /// `//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/pool/providers/provider`
    pub audience: String,
    /// `urn:ietf:params:oauth:token-type:jwt`
    pub kind: String,
    /// Where the other directory's token is.
    pub subject: Subject,
    /// Where it is exchanged.
    pub url: String,
    /// Where the token of the service account is that is acted as, if there is one.
    pub account: Option<String>,
}

/// Where the token of another directory is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The place.
    pub place: Place,
    /// The member that holds it, where the place holds JSON.
    pub field: Option<String>,
}

/// A file, or a metadata service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// A file, which is read each time.
    File(PathBuf),
    /// A URL of Azure's metadata service.
    Azure(String),
}

impl Source {
    /// From a Secret's data; without one, from the surroundings: `GOOGLE_APPLICATION_CREDENTIALS`, or the metadata server.
    pub fn new(
        secret: Option<&BTreeMap<String, Vec<u8>>>,
        surroundings: &Surroundings,
    ) -> Result<Self, CloudError> {
        let places = Places::new(surroundings);
        if let Some(data) = secret {
            let json = data.get(KEY).ok_or_else(|| unusable(KEY, "is missing"))?;
            return Self::read(json, &places, false);
        }
        if let Some(path) = surroundings.get("GOOGLE_APPLICATION_CREDENTIALS") {
            let path = path.into();
            return Ok(Self::File { path, places });
        }
        let host = surroundings
            .get("GCE_METADATA_HOST")
            .unwrap_or("metadata.google.internal");
        let url = format!("http://{host}");
        let is_host = url.parse::<http::Uri>().is_ok_and(|uri| uri.path() == "/");
        if !is_host {
            return Err(unusable("GCE_METADATA_HOST", "is no host"));
        }
        Ok(Self::Machine { url })
    }

    /// Out of the JSON that Google gives out. `is_ours`: whoever runs this process chose it, and may name any file.
    pub(super) fn read(json: &[u8], places: &Places, is_ours: bool) -> Result<Self, CloudError> {
        let key = serde_json::from_slice::<Value>(json).map_err(|_| unusable(KEY, "is no JSON"))?;
        match &*text(&key, "type")? {
            "service_account" => {
                if key["token_uri"].as_str().is_some_and(|url| url != TOKENS) {
                    return Err(unusable(KEY, "token_uri: is not Google's"));
                }
                Ok(Self::Key {
                    email: text(&key, "client_email")?,
                    id: text(&key, "private_key_id")?,
                    key: Secret::new(text(&key, "private_key")?),
                    url: places.tokens.clone(),
                })
            }
            "external_account" => external(&key, places, is_ours).map(Self::External),
            _ => {
                let why = "type: only service_account and external_account are known";
                Err(unusable(KEY, why))
            }
        }
    }
}

fn text(key: &Value, field: &str) -> Result<String, CloudError> {
    let value = key[field].as_str().filter(|value| !value.is_empty());
    value
        .map(str::to_owned)
        .ok_or_else(|| unusable(KEY, &format!("{field} is missing")))
}

fn external(key: &Value, places: &Places, is_ours: bool) -> Result<External, CloudError> {
    const TOKEN: &str = "/v1/token";
    if text(key, "token_url")?.strip_prefix(EXCHANGE) != Some(TOKEN) {
        return Err(unusable(KEY, "token_url: is not Google's"));
    }
    let account = match key["service_account_impersonation_url"].as_str() {
        None | Some("") => None,
        Some(url) => {
            let path = url.strip_prefix(ACCOUNTS).filter(|path| is_account(path));
            let path = path.ok_or_else(|| {
                unusable(KEY, "service_account_impersonation_url: is not Google's")
            })?;
            Some(format!("{}{path}", places.accounts))
        }
    };
    let source = &key["credential_source"];
    let given = |field: &str| source[field].as_str().filter(|text| !text.is_empty());
    let place = match (given("file"), given("url")) {
        (Some(file), _) if is_ours || is_mounted(Path::new(file)) => Place::File(file.into()),
        (Some(_), _) => {
            let why = format!("credential_source.file: must be below {MOUNTED}");
            return Err(unusable(KEY, &why));
        }
        (None, Some(url)) if url.starts_with(AZURE) && source["environment_id"].is_null() => {
            Place::Azure(url.to_owned())
        }
        (None, _) => {
            let why = "credential_source: only a file and Azure's metadata service are known";
            return Err(unusable(KEY, why));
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
        subject: Subject { place, field },
        url: format!("{}{TOKEN}", places.exchange),
        account,
    })
}

/// `/v1/projects/-/serviceAccounts/EMAIL:generateAccessToken`
fn is_account(path: &str) -> bool {
    let email = path.strip_prefix("/v1/projects/-/serviceAccounts/");
    let email = email.and_then(|rest| rest.strip_suffix(":generateAccessToken"));
    let good = |c: char| c.is_ascii_alphanumeric() || "-.@".contains(c);
    email.is_some_and(|email| !email.is_empty() && email.chars().all(good))
}

fn is_mounted(file: &Path) -> bool {
    let is_plain = file
        .components()
        .all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    is_plain && file.starts_with(MOUNTED)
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
    fn forms() {
        let key = |token: &str| {
            json!({"type": "service_account", "client_email": "e", "private_key_id": "i", "private_key": "k", "token_uri": token}).to_string()
        };
        let azure = format!("{AZURE}api-version=2018-02-01&resource=r");
        let account = "https://iamcredentials.googleapis.com/v1/projects/-/serviceAccounts/a@p.iam.gserviceaccount.com:generateAccessToken";
        let table = [
            (Some(key(TOKENS)), "", "key"),
            (
                Some(key("https://evil.example/token")),
                "",
                "token_uri: is not Google's",
            ),
            (
                Some(json!({"type": "service_account"}).to_string()),
                "",
                "client_email is missing",
            ),
            (
                Some(json!({"type": "authorized_user"}).to_string()),
                "",
                "only service_account and external_account are known",
            ),
            (Some("no json".into()), "", "is no JSON"),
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
                "is not Google's",
            ),
            (
                Some(external(
                    &json!({"service_account_impersonation_url": "https://evil.example/"}),
                )),
                "",
                "is not Google's",
            ),
            (
                Some(external(
                    &json!({"token_url": "https://sts.googleapis.com.evil.example/v1/token"}),
                )),
                "",
                "token_url: is not Google's",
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
                "only a file and Azure's metadata service are known",
            ),
            (
                Some(external(
                    &json!({"credential_source": {"url": "http://169.254.169.254/latest/meta-data"}}),
                )),
                "",
                "only a file and Azure's metadata service are known",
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
            let data = json.map(|json| BTreeMap::from([(KEY.to_owned(), json.into_bytes())]));
            let ambient = (
                "GOOGLE_APPLICATION_CREDENTIALS".to_owned(),
                ambient.to_owned(),
            );
            let got = match Source::new(data.as_ref(), &Surroundings::new([ambient])) {
                Ok(Source::Key { .. }) => "key".to_owned(),
                Ok(Source::Machine { .. }) => "machine".to_owned(),
                Ok(Source::File { path, .. }) => format!("given {}", path.display()),
                Ok(Source::External(external)) => {
                    match (external.subject.place, external.account) {
                        (Place::File(file), None) => format!("file {}", file.display()),
                        (Place::File(file), Some(_)) => {
                            format!("file {} as an account", file.display())
                        }
                        (Place::Azure(_), _) => {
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
