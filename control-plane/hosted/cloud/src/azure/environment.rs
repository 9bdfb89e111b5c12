//! Selects the Azure environment (public, China or US Government): its Resource Manager endpoint and its token authority.
//!
//! A config can name both by URL, but its author may not own the secret that is sent there. URLs outside the known
//! environments are therefore accepted only from this process's environment variables.

use evenkeel_hosted::provider::CloudError;
use serde_json::Value;

use crate::{env::EnvVars, invalid_config, invalid_credential};

/// The variable that overrides the Resource Manager endpoint.
const MANAGER_VAR: &str = "AZURE_RESOURCE_MANAGER_ENDPOINT";
/// The variable that overrides the token audience, for a Resource Manager outside the known environments.
const AUDIENCE_VAR: &str = "AZURE_RESOURCE_MANAGER_AUDIENCE";
/// The variable that names the token authority. The workload identity webhook sets it.
const AUTHORITY_VAR: &str = "AZURE_AUTHORITY_HOST";

/// The known Azure environments: their names, Resource Manager endpoint and token authority.
static KNOWN_ENVIRONMENTS: [(&[&str], &str, &str); 3] = [
    (
        &["AzurePublicCloud", "AzureCloud"],
        "https://management.azure.com",
        "https://login.microsoftonline.com",
    ),
    (
        &["AzureChinaCloud"],
        "https://management.chinacloudapi.cn",
        "https://login.chinacloudapi.cn",
    ),
    (
        &["AzureUSGovernmentCloud", "AzureUSGovernment"],
        "https://management.usgovcloudapi.net",
        "https://login.microsoftonline.us",
    ),
];

/// The URLs of an Azure environment, without trailing slashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AzureEnvironment {
    /// The Resource Manager endpoint.
    pub manager: String,
    /// The authority that issues tokens.
    pub authority: String,
    /// The audience of tokens for Resource Manager.
    pub audience: String,
}

impl AzureEnvironment {
    /// Resolves the URLs from the config (`baseUrl`, `authBaseUrl`), the credential's environment name (empty if it has none)
    /// and the environment variables.
    pub(crate) fn new(
        config: &Value,
        environment: &str,
        env: &EnvVars,
    ) -> Result<Self, CloudError> {
        let given = |name: &str| {
            let url = env.get(name).map(normalize_url);
            match url {
                Some(url) if is_base_url(&url) => Ok(Some(url)),
                Some(_) => Err(invalid_config(name, "must be a URL such as https://host")),
                None => Ok(None),
            }
        };
        let (manager, authority) = (given(MANAGER_VAR)?, given(AUTHORITY_VAR)?);
        let configured = |field: &str, own: Option<&String>| {
            let url = normalize_url(config[field].as_str().unwrap_or_default());
            // A URL that equals the environment variable's override applies anyway, so it needs no check.
            if Some(&url) == own {
                String::new()
            } else {
                url
            }
        };
        let (base, login) = (
            configured("baseUrl", manager.as_ref()),
            configured("authBaseUrl", authority.as_ref()),
        );
        let named = KNOWN_ENVIRONMENTS.iter().filter(|(names, ..)| {
            environment.is_empty()
                || names
                    .iter()
                    .any(|name| name.eq_ignore_ascii_case(environment))
        });
        let named = named.collect::<Vec<_>>();
        if named.is_empty() {
            return Err(invalid_credential(
                "environment",
                "must be AzurePublicCloud, AzureChinaCloud or AzureUSGovernmentCloud",
            ));
        }
        let based = named
            .iter()
            .filter(|(_, url, _)| base.is_empty() || *url == base)
            .collect::<Vec<_>>();
        if based.is_empty() {
            return Err(invalid_config(
                "baseUrl",
                "is not the Resource Manager endpoint of the credential's Azure environment",
            ));
        }
        let mut fitting = based
            .iter()
            .filter(|(.., url)| login.is_empty() || *url == login);
        let is_unspecified = environment.is_empty() && base.is_empty() && login.is_empty();
        let ambient = KNOWN_ENVIRONMENTS
            .iter()
            .find(|(.., url)| is_unspecified && authority.as_deref() == Some(url));
        let Some((_, url, login)) = ambient.or_else(|| fitting.next().map(|cloud| **cloud)) else {
            return Err(invalid_config(
                "authBaseUrl",
                "is not the token authority of the cluster's Azure environment",
            ));
        };
        // A known authority only identifies the environment that this process runs in. It does not override the others.
        let custom_authority = authority.filter(|authority| {
            KNOWN_ENVIRONMENTS
                .iter()
                .all(|(.., known)| known != authority)
        });
        let audience = env.get(AUDIENCE_VAR).map(normalize_url);
        Ok(Self {
            audience: audience.unwrap_or_else(|| (*url).to_owned()),
            manager: manager.unwrap_or_else(|| (*url).to_owned()),
            authority: custom_authority.unwrap_or_else(|| (*login).to_owned()),
        })
    }

    /// Returns the path and query of `url`, or `None` if the URL does not belong to this Resource Manager endpoint.
    pub fn path<'a>(&self, url: &'a str) -> Option<&'a str> {
        let head = url.get(..self.manager.len())?;
        let rest = &url[self.manager.len()..];
        (head.eq_ignore_ascii_case(&self.manager) && rest.starts_with('/')).then_some(rest)
    }
}

fn normalize_url(url: &str) -> String {
    url.trim_end_matches('/').to_ascii_lowercase()
}

fn is_base_url(url: &str) -> bool {
    url.parse::<http::Uri>().is_ok_and(|uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.path() == "/"
            && uri.query().is_none()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn accepts_only_known_or_overridden_urls() {
        let public = KNOWN_ENVIRONMENTS[0].1;
        let own = [
            (MANAGER_VAR, "http://127.0.0.1:1"),
            (AUTHORITY_VAR, "http://127.0.0.1:2/"),
        ];
        let table = [
            (
                "defaults",
                json!({}),
                "",
                vec![],
                Ok((public, KNOWN_ENVIRONMENTS[0].2, public)),
            ),
            (
                "by the credential",
                json!({}),
                "azurechinacloud",
                vec![],
                Ok((
                    KNOWN_ENVIRONMENTS[1].1,
                    KNOWN_ENVIRONMENTS[1].2,
                    KNOWN_ENVIRONMENTS[1].1,
                )),
            ),
            (
                "by the config",
                json!({"baseUrl": "https://management.usgovcloudapi.net/", "authBaseUrl": "https://login.microsoftonline.us/"}),
                "",
                vec![],
                Ok((
                    KNOWN_ENVIRONMENTS[2].1,
                    KNOWN_ENVIRONMENTS[2].2,
                    KNOWN_ENVIRONMENTS[2].1,
                )),
            ),
            (
                "unknown Resource Manager endpoint",
                json!({"baseUrl": "https://evil.example"}),
                "",
                vec![],
                Err("baseUrl: "),
            ),
            (
                "unknown authority",
                json!({"authBaseUrl": "https://evil.example"}),
                "",
                vec![],
                Err("authBaseUrl: "),
            ),
            (
                "authority of another environment",
                json!({"baseUrl": public, "authBaseUrl": KNOWN_ENVIRONMENTS[1].2}),
                "",
                vec![],
                Err("authBaseUrl: "),
            ),
            (
                "another cloud than the credential's",
                json!({"baseUrl": public}),
                "AzureChinaCloud",
                vec![],
                Err("baseUrl: "),
            ),
            ("no cloud", json!({}), "Sky", vec![], Err("environment: ")),
            (
                "overridden by variables",
                json!({"baseUrl": "http://127.0.0.1:1/"}),
                "",
                own.to_vec(),
                Ok((own[0].1, "http://127.0.0.1:2", public)),
            ),
            (
                "the webhook's authority does not override a named environment",
                json!({}),
                "AzureChinaCloud",
                vec![(AUTHORITY_VAR, "https://login.microsoftonline.com/")],
                Ok((
                    KNOWN_ENVIRONMENTS[1].1,
                    KNOWN_ENVIRONMENTS[1].2,
                    KNOWN_ENVIRONMENTS[1].1,
                )),
            ),
            (
                "the webhook's authority selects the default environment",
                json!({}),
                "",
                vec![(AUTHORITY_VAR, "https://login.microsoftonline.us/")],
                Ok((
                    KNOWN_ENVIRONMENTS[2].1,
                    KNOWN_ENVIRONMENTS[2].2,
                    KNOWN_ENVIRONMENTS[2].1,
                )),
            ),
            (
                "no URL",
                json!({}),
                "",
                vec![(MANAGER_VAR, "https://host/path")],
                Err("AZURE_RESOURCE_MANAGER_ENDPOINT: "),
            ),
        ];
        for (name, config, environment, variables, want) in table {
            let variables = variables
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            let got = AzureEnvironment::new(&config, environment, &EnvVars::new(variables));
            match (got, want) {
                (Ok(place), Ok((manager, authority, audience))) => assert_eq!(
                    (
                        place.manager.as_str(),
                        place.authority.as_str(),
                        place.audience.as_str()
                    ),
                    (manager, authority, audience),
                    "{name}"
                ),
                (Err(error), Err(want)) => {
                    assert!(error.message.starts_with(want), "{name}: {error}");
                }
                (got, _) => panic!("{name}: {got:?}"),
            }
        }
    }

    #[test]
    fn path_accepts_only_resource_manager_urls() {
        let environment = AzureEnvironment::new(&json!({}), "", &EnvVars::default()).unwrap();
        let table = [
            ("https://management.azure.com/a?b=c", Some("/a?b=c")),
            ("https://Management.Azure.com/a", Some("/a")),
            ("https://management.azure.com.evil.example/a", None),
            ("https://evil.example/a", None),
            ("/a", None),
        ];
        for (url, want) in table {
            assert_eq!(environment.path(url), want, "{url}");
        }
    }
}
