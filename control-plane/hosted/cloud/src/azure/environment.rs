//! Which of Azure's clouds: where its Resource Manager is, and who gives tokens for it.
//!
//! A config names both by URL, and whoever writes it need not be the one whose secret is sent there: URLs that are not of
//! one of the known clouds are taken from this process' own surroundings only.

use evenkeel_hosted::provider::CloudError;
use serde_json::Value;

use crate::{env::Surroundings, invalid, unusable};

/// Moves the Resource Manager elsewhere.
const MANAGER: &str = "AZURE_RESOURCE_MANAGER_ENDPOINT";
/// What tokens for it are for, when that is not one of the known clouds.
const AUDIENCE: &str = "AZURE_RESOURCE_MANAGER_AUDIENCE";
/// The authority of the surroundings; the webhook of workload identity sets it.
const AUTHORITY: &str = "AZURE_AUTHORITY_HOST";

/// Azure's clouds: their names, their Resource Manager, their authority.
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

/// A cloud's URLs, without a slash at the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The Resource Manager.
    pub manager: String,
    /// Who gives tokens.
    pub authority: String,
    /// What they are for.
    pub audience: String,
}

impl Place {
    /// From a config (`baseUrl`, `authBaseUrl`), the name of a cloud from the credential (empty: none), and the
    /// surroundings.
    pub fn new(
        config: &Value,
        environment: &str,
        surroundings: &Surroundings,
    ) -> Result<Self, CloudError> {
        let given = |name: &str| {
            let url = surroundings.get(name).map(trimmed);
            match url {
                Some(url) if is_base(&url) => Ok(Some(url)),
                Some(_) => Err(invalid(name, "is no URL like https://host")),
                None => Ok(None),
            }
        };
        let (manager, authority) = (given(MANAGER)?, given(AUTHORITY)?);
        let wanted = |field: &str, own: Option<&String>| {
            let url = trimmed(config[field].as_str().unwrap_or_default());
            // What the surroundings say holds anyway.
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
            return Err(unusable("environment", "is none of Azure's clouds"));
        }
        let based = named
            .iter()
            .filter(|(_, url, _)| base.is_empty() || *url == base)
            .collect::<Vec<_>>();
        if based.is_empty() {
            return Err(invalid(
                "baseUrl",
                "is not the one of the credential's cloud",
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
                "is not the one of the cluster's cloud",
            ));
        };
        // A known authority is the one of the surroundings' own cloud and no word about the others.
        let elsewhere =
            authority.filter(|authority| CLOUDS.iter().all(|(.., known)| known != authority));
        let audience = surroundings.get(AUDIENCE).map(trimmed);
        Ok(Self {
            audience: audience.unwrap_or_else(|| (*url).to_owned()),
            manager: manager.unwrap_or_else(|| (*url).to_owned()),
            authority: elsewhere.unwrap_or_else(|| (*login).to_owned()),
        })
    }

    /// The path and query of a URL of this Resource Manager; `None`: it is somewhere else.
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
                "nothing said",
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
                "somebody's own manager",
                json!({"baseUrl": "https://evil.example"}),
                "",
                vec![],
                Err("baseUrl: "),
            ),
            (
                "somebody's own authority",
                json!({"authBaseUrl": "https://evil.example"}),
                "",
                vec![],
                Err("authBaseUrl: "),
            ),
            (
                "a cloud's authority for another",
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
                "the surroundings move it",
                json!({"baseUrl": "http://127.0.0.1:1/"}),
                "",
                own.to_vec(),
                Ok((own[0].1, "http://127.0.0.1:2", public)),
            ),
            (
                "the webhook's authority is no word about other clouds",
                json!({}),
                "AzureChinaCloud",
                vec![(AUTHORITY, "https://login.microsoftonline.com/")],
                Ok((CLOUDS[1].1, CLOUDS[1].2, CLOUDS[1].1)),
            ),
            (
                "and tells the own one",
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
