//! Creates the cloud client for each cluster. Clients share connections and caches only if they use the same credential.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::Bytes;
use evenkeel_hosted::{
    metrics,
    provider::{Cloud, CloudError, Clouds, Target},
};
use evenkeel_program::dial::{Proxy, ProxyError};
use evenkeel_shared::hosted::Provider;
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde_json::Value;

use crate::{
    Clock,
    aks::Aks,
    aws::{Aws, AwsTransport, Credential, Endpoints, credential::Source},
    azure::{Azure, AzureEnvironment, Identity},
    discovery,
    eks::{Eks, EksCache},
    env::EnvVars,
    gke::Gke,
    google::{self, Google},
    transport::{HttpClient, Limits, TrustStore},
};

/// The shared state of a credential is dropped after it has been unused for this long.
const IDLE_TIMEOUT: SignedDuration = SignedDuration::from_mins(30);

/// The factory for the EKS, GKE and AKS clients of this process.
pub struct Providers {
    trust: TrustStore,
    proxy: Option<Proxy>,
    env: EnvVars,
    clock: Clock,
    accounts: Mutex<BTreeMap<AccountKey, Account>>,
}

/// The cache key: provider, location and Secret data. A changed Secret yields a new key, so old state is never reused.
type AccountKey = (Provider, String, Option<BTreeMap<String, Vec<u8>>>);

struct Account {
    shared: AccountClient,
    last_used: Timestamp,
}

/// The state that all clusters with one credential share.
#[derive(Clone)]
enum AccountClient {
    Aws(Aws, Arc<EksCache>),
    Google(Google),
    Azure(Azure),
}

impl fmt::Debug for Providers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Providers")
            .field("proxy", &self.proxy)
            .finish_non_exhaustive()
    }
}

impl Providers {
    /// Creates the factory. The environment variables supply endpoint overrides, ambient credentials and the proxy
    /// (`HTTPS_PROXY`, `NO_PROXY`).
    pub fn new(trust: TrustStore, env: EnvVars, clock: Clock) -> Result<Self, ProxyError> {
        let either = |names: [&str; 2]| names.into_iter().find_map(|name| env.get(name));
        let direct = either(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        let proxy = either(["HTTPS_PROXY", "https_proxy"]);
        let proxy = proxy.map(|url| Proxy::new(url, direct)).transpose()?;
        Ok(Self {
            trust,
            proxy,
            env,
            clock,
            accounts: Mutex::default(),
        })
    }

    /// Returns the proxy that the environment names.
    pub const fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }

    /// Returns the shared state for the target's credential, and creates it with `make` if it is not cached.
    fn account_client(
        &self,
        target: &Target,
        make: impl FnOnce(HttpClient) -> Result<AccountClient, CloudError>,
    ) -> Result<AccountClient, CloudError> {
        let now = (self.clock)();
        let key = (
            target.provider,
            location_key(target),
            target.credential.clone(),
        );
        {
            let mut accounts = self.accounts.lock();
            accounts.retain(|_, account| now.duration_since(account.last_used) < IDLE_TIMEOUT);
            if let Some(account) = accounts.get_mut(&key) {
                account.last_used = now;
                return Ok(account.shared.clone());
            }
        }
        let http = HttpClient::new(&self.trust, self.proxy.as_ref(), Limits::default());
        let shared = make(http)?;
        let account = Account {
            shared: shared.clone(),
            last_used: now,
        };
        self.accounts.lock().insert(key, account);
        Ok(shared)
    }

    fn aws(&self, target: &Target, http: HttpClient) -> Result<AccountClient, CloudError> {
        let region = target.provider.location(&target.config);
        let endpoints = Endpoints::new(region, &self.env)?;
        let source = Source::new(target.credential.as_ref(), &self.env)?;
        let shared = AwsTransport::new(http, endpoints, self.clock.clone());
        Ok(AccountClient::Aws(
            Aws::new(shared, Credential::new(source)),
            Arc::default(),
        ))
    }

    fn google(&self, target: &Target, http: HttpClient) -> Result<AccountClient, CloudError> {
        let source = google::Source::new(target.credential.as_ref(), &self.env)?;
        let google = Google::new(http, &self.env, source, self.clock.clone())?;
        Ok(AccountClient::Google(google))
    }

    fn azure(&self, target: &Target, http: HttpClient) -> Result<AccountClient, CloudError> {
        let identity = Identity::new(target.credential.as_ref(), &self.env)?;
        let location_key = AzureEnvironment::new(&target.config, &identity.environment, &self.env)?;
        let azure = Azure::new(http, location_key, identity, self.clock.clone());
        Ok(AccountClient::Azure(
            azure.with_aks_version(self.env.get("AZURE_AKS_API_VERSION")),
        ))
    }

    fn client_for(&self, target: &Target) -> Result<AccountClient, CloudError> {
        match target.provider {
            Provider::Eks => self.account_client(target, |http| self.aws(target, http)),
            Provider::Gke => self.account_client(target, |http| self.google(target, http)),
            Provider::Aks => self.account_client(target, |http| self.azure(target, http)),
        }
    }

    /// Lists the clusters that a credential can see, each as the smallest config that imports it. The target's config needs only
    /// `region` for EKS and `projectID` for GKE.
    pub async fn discover(&self, target: &Target) -> Result<Vec<Value>, CloudError> {
        match self.client_for(target)? {
            AccountClient::Aws(aws, _) => discovery::in_eks(&aws).await,
            AccountClient::Azure(azure) => discovery::in_aks(&azure).await,
            AccountClient::Google(google) => {
                discovery::in_gke(
                    &google,
                    target.config["projectID"].as_str().unwrap_or_default(),
                )
                .await
            }
        }
    }
}

/// Returns the location part of the cache key. For AKS it includes the endpoint URLs that the config names.
fn location_key(target: &Target) -> String {
    let mut location_key = target.provider.location(&target.config).to_owned();
    if target.provider == Provider::Aks {
        for field in ["baseUrl", "authBaseUrl"] {
            location_key.push(' ');
            location_key.push_str(target.config[field].as_str().unwrap_or_default());
        }
    }
    location_key
}

impl Clouds for Providers {
    fn query_headers<'a>(
        &'a self,
        target: &'a Target,
        url: &'a str,
    ) -> BoxFuture<'a, Result<Vec<(String, String)>, CloudError>> {
        Box::pin(async move {
            let request = http::Request::get(url)
                .body(Bytes::new())
                .map_err(|error| crate::invalid_request(&error))?;
            let token = match self.client_for(target)? {
                AccountClient::Aws(aws, _) => return aws.prometheus_headers(request).await,
                AccountClient::Azure(azure) => {
                    azure
                        .token(&metrics::azure_audience(
                            request.uri().host().unwrap_or_default(),
                        ))
                        .await?
                }
                AccountClient::Google(google) => google.token().await?,
            };
            Ok(vec![(
                "authorization".to_owned(),
                format!("Bearer {token}"),
            )])
        })
    }

    fn connect(&self, target: &Target) -> Result<Box<dyn Cloud>, CloudError> {
        let config = target.config.clone();
        Ok(match self.client_for(target)? {
            AccountClient::Aws(aws, memory) => Box::new(Eks::new(aws, memory, config)?),
            AccountClient::Google(google) => Box::new(Gke::new(google, config)?),
            AccountClient::Azure(azure) => Box::new(Aks::new(azure, config)?),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn target(region: &str, key: &str) -> Target {
        let data = [
            ("AWS_ACCESS_KEY_ID", "AKIA"),
            ("AWS_SECRET_ACCESS_KEY", key),
        ];
        let data = data.map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()));
        Target {
            provider: Provider::Eks,
            config: json!({"displayName": "c", "region": region}),
            credential: Some(BTreeMap::from(data)),
        }
    }

    fn azure(base: &str, subscription: &str) -> Target {
        let data = [
            ("AZURE_SUBSCRIPTION_ID", subscription),
            ("AZURE_CLIENT_ID", "c"),
            ("AZURE_CLIENT_SECRET", "marked"),
        ];
        let data = data.map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()));
        Target {
            provider: Provider::Aks,
            config: json!({"clusterName": "c", "resourceGroup": "../g", "resourceLocation": "westeurope", "baseUrl": base}),
            credential: Some(BTreeMap::from(data)),
        }
    }

    #[test]
    fn clients_are_cached_per_credential_until_idle() {
        let now = Arc::new(Mutex::new(
            "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap(),
        ));
        let clock = now.clone();
        let trust = TrustStore::new(None).unwrap();
        let clouds = Providers::new(trust, EnvVars::default(), Arc::new(move || *clock.lock()));
        let clouds = clouds.unwrap();
        let table = [
            ("00:00:00", target("eu-west-1", "one"), 1),
            ("00:01:00", target("eu-west-1", "one"), 1),
            ("00:02:00", target("eu-west-1", "two"), 2),
            ("00:03:00", target("eu-west-2", "two"), 3),
            ("00:31:30", target("eu-west-2", "two"), 2),
        ];
        for (time, target, want) in table {
            *now.lock() = format!("2026-01-01T{time}Z").parse().unwrap();
            clouds.connect(&target).map(drop).unwrap();
            assert_eq!(clouds.accounts.lock().len(), want, "{time}");
        }
    }

    #[test]
    fn invalid_targets_are_rejected() {
        let trust = TrustStore::new(None).unwrap();
        let now = "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap();
        let clouds = Providers::new(trust, EnvVars::default(), Arc::new(move || now)).unwrap();
        let mut nameless = target("eu-west-1", "k");
        nameless.config["displayName"] = json!("");
        let table = [
            (target("evil.example/", "k"), "region: "),
            (target("eu-west-1", ""), "AWS_SECRET_ACCESS_KEY: "),
            (nameless, "displayName: "),
            (
                azure("https://management.azure.com", "s"),
                "resourceGroup: ",
            ),
            (azure("https://evil.example", "s"), "baseUrl: "),
            (azure("", "a/b"), "AZURE_SUBSCRIPTION_ID: "),
        ];
        for (target, want) in table {
            let error = clouds.connect(&target).map(drop).expect_err(want);
            assert!(error.message.starts_with(want), "{want} {error}");
        }
    }
}
