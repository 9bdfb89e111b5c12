//! Selects the Azure environment (public, China or US Government): its Resource Manager endpoint and its token authority.
//!
//! A config can name both by URL, but its author may not own the secret that is sent there. URLs outside the known
//! environments are therefore accepted only from this process's environment variables.

use evenkeel_hosted::provider::CloudError;
use serde_json::Value;

use crate::{env::Surroundings, invalid, unusable};

/// The variable that overrides the Resource Manager endpoint.
const MANAGER: &str = "AZURE_RESOURCE_MANAGER_ENDPOINT";
/// The variable that overrides the token audience, for a Resource Manager outside the known environments.
const AUDIENCE: &str = "AZURE_RESOURCE_MANAGER_AUDIENCE";
/// The variable that names the token authority. The workload identity webhook sets it.
const AUTHORITY: &str = "AZURE_AUTHORITY_HOST";

/// The known Azure environments: their names, Resource Manager endpoint and token authority.
static CLOUDS: [(&[&str], &str, &str); 3] = [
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
pub struct Place {
    /// The Resource Manager endpoint.
    pub manager: String,
    /// The authority that issues tokens.
    pub authority: String,
    /// The audience of tokens for Resource Manager.
    pub audience: String,
}

impl Place {
    /// Resolves the URLs from the config (`baseUrl`, `authBaseUrl`), the credential's environment name (empty if it has none)
    /// and the environment variables.
    pub fn new(
        config: &Value,
        environment: &str,
        surroundings: &Surroundings,
    ) -> Result<Self, CloudError> {
        let given = |name: &str| {
            let url = surroundings.get(name).map(trimmed);
            match url {
                Some(url) if is_base(&url) => Ok(Some(url)),
                Some(_) => Err(invalid(name, "must be a URL such as https://host")),
                None => Ok(None),
            }
        };
        let (manager, authority) = (given(MANAGER)?, given(AUTHORITY)?);
        let wanted = |field: &str, own: Option<&String>| {
            let url = trimmed(config[field].as_str().unwrap_or_default());
            // A URL that equals the environment variable's override applies anyway, so it needs no check.
            if Some(&url) == own {
                String::new()
            } else {
                url
            }
        };
        let (base, login) = (
            wanted("baseUrl", manager.as_ref()),
            wanted("authBaseUrl", authority.as_ref()),
        );
        let named = CLOUDS.iter().filter(|(names, ..)| {
            environment.is_empty()
                || names
                    .iter()
                    .any(|name| name.eq_ignore_ascii_case(environment))
        });
        let named = named.collect::<Vec<_>>();
        if named.is_empty() {
            return Err(unusable(
                "environment",
                "must be AzurePublicCloud, AzureChinaCloud or AzureUSGovernmentCloud",
            ));
        }
        let based = named
            .iter()
            .filter(|(_, url, _)| base.is_empty() || *url == base)
            .collect::<Vec<_>>();
        if based.is_empty() {
            return Err(invalid(
                "baseUrl",
                "is not the Resource Manager endpoint of the credential's Azure environment",
            ));
        }
        let mut fitting = based
            .iter()
            .filter(|(.., url)| login.is_empty() || *url == login);
        let is_open = environment.is_empty() && base.is_empty() && login.is_empty();
        let ambient = CLOUDS
            .iter()
            .find(|(.., url)| is_open && authority.as_deref() == Some(url));
        let Some((_, url, login)) = ambient.or_else(|| fitting.next().map(|cloud| **cloud)) else {
            return Err(invalid(
                "authBaseUrl",
                "is not the token authority of the cluster's Azure environment",
            ));
        };
        // A known authority only identifies the environment that this process runs in. It does not override the others.
        let elsewhere =
            authority.filter(|authority| CLOUDS.iter().all(|(.., known)| known != authority));
        let audience = surroundings.get(AUDIENCE).map(trimmed);
        Ok(Self {
            audience: audience.unwrap_or_else(|| (*url).to_owned()),
            manager: manager.unwrap_or_else(|| (*url).to_owned()),
            authority: elsewhere.unwrap_or_else(|| (*login).to_owned()),
        })
    }

    /// Returns the path and query of `url`, or `None` if the URL does not belong to this Resource Manager endpoint.
    pub fn path<'a>(&self, url: &'a str) -> Option<&'a str> {
        let head = url.get(..self.manager.len())?;
        let rest = &url[self.manager.len()..];
        (head.eq_ignore_ascii_case(&self.manager) && rest.starts_with('/')).then_some(rest)
    }
}

fn trimmed(url: &str) -> String {
    url.trim_end_matches('/').to_ascii_lowercase()
}

fn is_base(url: &str) -> bool {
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
    fn only_known_clouds_and_those_of_the_surroundings() {
        let public = CLOUDS[0].1;
        let own = [
            (MANAGER, "http://127.0.0.1:1"),
            (AUTHORITY, "http://127.0.0.1:2/"),
        ];
        let table = [
            (
                "defaults",
                json!({}),
                "",
                vec![],
                Ok((public, CLOUDS[0].2, public)),
            ),
            (
                "by the credential",
                json!({}),
                "azurechinacloud",
                vec![],
                Ok((CLOUDS[1].1, CLOUDS[1].2, CLOUDS[1].1)),
            ),
            (
                "by the config",
                json!({"baseUrl": "https://management.usgovcloudapi.net/", "authBaseUrl": "https://login.microsoftonline.us/"}),
                "",
                vec![],
                Ok((CLOUDS[2].1, CLOUDS[2].2, CLOUDS[2].1)),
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
                json!({"baseUrl": public, "authBaseUrl": CLOUDS[1].2}),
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
                vec![(AUTHORITY, "https://login.microsoftonline.com/")],
                Ok((CLOUDS[1].1, CLOUDS[1].2, CLOUDS[1].1)),
            ),
            (
                "the webhook's authority selects the default environment",
                json!({}),
                "",
                vec![(AUTHORITY, "https://login.microsoftonline.us/")],
                Ok((CLOUDS[2].1, CLOUDS[2].2, CLOUDS[2].1)),
            ),
            (
                "no URL",
                json!({}),
                "",
                vec![(MANAGER, "https://host/path")],
                Err("AZURE_RESOURCE_MANAGER_ENDPOINT: "),
            ),
        ];
        for (name, config, environment, variables, want) in table {
            let variables = variables
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            let got = Place::new(&config, environment, &Surroundings::new(variables));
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
    fn whose_url() {
        let place = Place::new(&json!({}), "", &Surroundings::default()).unwrap();
        let table = [
            ("https://management.azure.com/a?b=c", Some("/a?b=c")),
            ("https://Management.Azure.com/a", Some("/a")),
            ("https://management.azure.com.evil.example/a", None),
            ("https://evil.example/a", None),
            ("/a", None),
        ];
        for (url, want) in table {
            assert_eq!(place.path(url), want, "{url}");
        }
    }
}
