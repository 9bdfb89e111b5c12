//! Azure credentials: a client secret, workload identity, or the managed identity of the VM.

use std::{collections::BTreeMap, path::PathBuf};

use bytes::Bytes;
use evenkeel_hosted::provider::CloudError;
use http::{Request, header};
use parking_lot::Mutex;

use super::AzureEnvironment;
use crate::{
    Clock,
    aws::encode,
    env::EnvVars,
    invalid_credential, invalid_response, oauth,
    oauth::Token,
    transport::{HttpClient, Redactor, RequestKind, RetryBudget, Secret},
};

/// The Azure instance metadata service.
const IMDS: &str = "http://169.254.169.254";
/// The maximum size of a federated token, in bytes.
const MAX_TOKEN_BYTES: usize = 64 << 10;
/// The maximum length of a subscription, tenant or client id.
const MAX_ID_LEN: usize = 64;

/// A source of Azure credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A service principal with a client secret.
    Client {
        /// The tenant id. If it is `None`, the tenant is discovered from the subscription.
        tenant: Option<String>,
        /// The application (client) id.
        client: String,
        /// The client secret.
        secret: Secret,
    },
    /// An application that authenticates with a federated token (workload identity).
    Federated {
        /// The tenant id.
        tenant: String,
        /// The application (client) id.
        client: String,
        /// The token file, which is read again for each refresh.
        file: PathBuf,
    },
    /// The managed identity of the VM or pod.
    Machine {
        /// The client id that selects one of several managed identities.
        client: Option<String>,
        /// The URL of the metadata service, by default `http://169.254.169.254`.
        url: String,
    },
}

/// A credential source with its subscription and Azure environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The subscription id.
    pub subscription: String,
    /// The name of the Azure environment, such as `AzurePublicCloud`. It is empty if the credential names none.
    pub environment: String,
    /// The source of the credential.
    pub source: Source,
}

impl Identity {
    /// Reads the identity from a Secret with Rancher's keys or the Azure variable names, or else from ambient credentials.
    ///
    /// | key | meaning |
    /// |---|---|
    /// | `azurecredentialConfig-subscriptionId`, `AZURE_SUBSCRIPTION_ID` | the subscription id |
    /// | `azurecredentialConfig-tenantId`, `AZURE_TENANT_ID` | the tenant id; optional with a client secret |
    /// | `azurecredentialConfig-clientId`, `AZURE_CLIENT_ID` | the application (client) id |
    /// | `azurecredentialConfig-clientSecret`, `AZURE_CLIENT_SECRET` | the client secret; without it, the ambient identity is used with these ids |
    /// | `azurecredentialConfig-environment`, `AZURE_ENVIRONMENT` | the Azure environment, such as `AzurePublicCloud` |
    pub fn new(
        secret: Option<&BTreeMap<String, Vec<u8>>>,
        env: &EnvVars,
    ) -> Result<Self, CloudError> {
        match secret {
            Some(data) => Self::from_secret(data, env),
            None => Self::ambient(&|name| env.get(name).map(str::to_owned)),
        }
    }

    fn from_secret(data: &BTreeMap<String, Vec<u8>>, env: &EnvVars) -> Result<Self, CloudError> {
        let text = |names: [&str; 2]| {
            let mut given = names.iter().filter_map(|name| data.get(*name));
            let text = given.find_map(|value| std::str::from_utf8(value).ok());
            text.map_or_default(str::trim).to_owned()
        };
        let required = |names: [&str; 2]| match text(names) {
            value if value.is_empty() => Err(invalid_credential(names[1], "is missing")),
            value => Ok(value),
        };
        let secret_keys = ["azurecredentialConfig-clientSecret", "AZURE_CLIENT_SECRET"];
        // The process's own client secret is never used for another application.
        let names_client = !text(["azurecredentialConfig-clientId", "AZURE_CLIENT_ID"]).is_empty();
        let needs_secret = names_client && env.get("AZURE_CLIENT_SECRET").is_some();
        if !needs_secret && !secret_keys.iter().any(|key| data.contains_key(*key)) {
            required([
                "azurecredentialConfig-subscriptionId",
                "AZURE_SUBSCRIPTION_ID",
            ])?;
            return Self::ambient(&|name| {
                let key = match name {
                    "AZURE_SUBSCRIPTION_ID" => Some("azurecredentialConfig-subscriptionId"),
                    "AZURE_TENANT_ID" => Some("azurecredentialConfig-tenantId"),
                    "AZURE_CLIENT_ID" => Some("azurecredentialConfig-clientId"),
                    "AZURE_ENVIRONMENT" => Some("azurecredentialConfig-environment"),
                    _ => None,
                };
                let own = key
                    .map(|key| text([key, name]))
                    .filter(|value| !value.is_empty());
                own.or_else(|| env.get(name).map(str::to_owned))
            });
        }
        let tenant = text(["azurecredentialConfig-tenantId", "AZURE_TENANT_ID"]);
        let tenant = (!tenant.is_empty()).then_some(tenant);
        let client = required(["azurecredentialConfig-clientId", "AZURE_CLIENT_ID"])?;
        let secret = required(secret_keys)?;
        let subscription = required([
            "azurecredentialConfig-subscriptionId",
            "AZURE_SUBSCRIPTION_ID",
        ])?;
        Self {
            subscription,
            environment: text(["azurecredentialConfig-environment", "AZURE_ENVIRONMENT"]),
            source: Source::Client {
                tenant,
                client,
                secret: Secret::new(secret),
            },
        }
        .validate()
    }

    /// Reads the process's own identity. `variable` returns the value of an environment variable.
    fn ambient(variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, CloudError> {
        let required =
            |name: &str| variable(name).ok_or_else(|| invalid_credential(name, "is missing"));
        let source = if let Some(secret) = variable("AZURE_CLIENT_SECRET") {
            Source::Client {
                tenant: variable("AZURE_TENANT_ID"),
                client: required("AZURE_CLIENT_ID")?,
                secret: Secret::new(secret),
            }
        } else if let Some(file) = variable("AZURE_FEDERATED_TOKEN_FILE") {
            Source::Federated {
                tenant: required("AZURE_TENANT_ID")?,
                client: required("AZURE_CLIENT_ID")?,
                file: file.into(),
            }
        } else {
            let url = variable("AZURE_POD_IDENTITY_AUTHORITY_HOST");
            let url = url
                .as_deref()
                .unwrap_or(IMDS)
                .trim_end_matches('/')
                .to_owned();
            Source::Machine {
                client: variable("AZURE_CLIENT_ID"),
                url,
            }
        };
        Self {
            subscription: required("AZURE_SUBSCRIPTION_ID")?,
            environment: variable("AZURE_ENVIRONMENT").unwrap_or_default(),
            source,
        }
        .validate()
    }

    /// Validates the ids, because they go into URLs.
    fn validate(self) -> Result<Self, CloudError> {
        let (tenant, client) = match &self.source {
            Source::Client { tenant, client, .. } => (tenant.as_ref(), Some(client)),
            Source::Federated { tenant, client, .. } => (Some(tenant), Some(client)),
            Source::Machine { client, .. } => (None, client.as_ref()),
        };
        let ids = [
            ("AZURE_SUBSCRIPTION_ID", Some(&self.subscription)),
            ("AZURE_TENANT_ID", tenant),
            ("AZURE_CLIENT_ID", client),
        ];
        for (name, id) in ids {
            if id.is_some_and(|id| !is_valid_id(id)) {
                return Err(invalid_credential(name, "is not a valid Azure id"));
            }
        }
        Ok(self)
    }
}

/// Returns whether `id` has the form of a GUID or of a tenant's domain name.
fn is_valid_id(id: &str) -> bool {
    let good = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    id.len() <= MAX_ID_LEN
        && id.starts_with(|c: char| c.is_ascii_alphanumeric())
        && id.chars().all(good)
}

/// An identity and its cached access tokens, keyed by audience.
pub struct Credential {
    identity: Identity,
    clock: Clock,
    tokens: Mutex<BTreeMap<String, Token>>,
    tenant: Mutex<Option<String>>,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// The parts of the client that a token request needs.
pub(super) struct TokenContext<'a> {
    pub http: &'a HttpClient,
    pub budget: &'a RetryBudget,
    pub redactor: &'a Redactor,
    pub environment: &'a AzureEnvironment,
}

impl Credential {
    /// Creates a credential. Tokens are not fetched until the first request.
    pub(crate) fn new(identity: Identity, clock: Clock) -> Self {
        Self {
            identity,
            clock,
            tokens: Mutex::default(),
            tenant: Mutex::default(),
        }
    }

    /// Returns the subscription id.
    pub(crate) fn subscription(&self) -> &str {
        &self.identity.subscription
    }

    /// Returns the client id and secret, for use as a cluster's service principal. Returns `None` if there is no client secret.
    pub(crate) fn application(&self) -> Option<(&str, &Secret)> {
        match &self.identity.source {
            Source::Client { client, secret, .. } => Some((client, secret)),
            Source::Federated { .. } | Source::Machine { .. } => None,
        }
    }

    /// Returns whether a valid token for `audience` is cached.
    pub(super) fn has_token(&self, audience: &str) -> bool {
        let now = (self.clock)();
        let tokens = self.tokens.lock();
        tokens
            .get(audience)
            .is_some_and(|token| token.if_fresh(now).is_some())
    }

    /// Drops all cached tokens, because they may have been revoked.
    pub(super) fn invalidate_tokens(&self) {
        self.tokens.lock().clear();
    }

    /// Returns a valid token for `audience`, from the cache if possible. Concurrent callers may each fetch one.
    pub(super) async fn token(
        &self,
        context: &TokenContext<'_>,
        audience: &str,
    ) -> Result<String, CloudError> {
        let now = (self.clock)();
        let last = self.tokens.lock().get(audience).cloned();
        if let Some(token) = last.as_ref().and_then(|last| last.if_fresh(now)) {
            return Ok(token.to_owned());
        }
        let request = match &self.identity.source {
            Source::Client {
                tenant,
                client,
                secret,
            } => {
                context.redactor.learn(secret.expose());
                let tenant = match tenant {
                    Some(tenant) => tenant.clone(),
                    None => self.discover_tenant(context).await?,
                };
                let proof = format!("client_secret={}", encode(secret.expose()));
                token_request(context.environment, &tenant, client, audience, &proof)
            }
            Source::Federated {
                tenant,
                client,
                file,
            } => {
                let file_error = |why: &str| invalid_credential("AZURE_FEDERATED_TOKEN_FILE", why);
                let assertion = evenkeel_program::text::read(file.as_ref());
                let assertion = assertion.map_err(|error| file_error(&error.to_string()))?;
                let assertion = assertion.trim();
                if assertion.is_empty() || assertion.len() > MAX_TOKEN_BYTES {
                    return Err(file_error("the file is empty or too large to be a token"));
                }
                context.redactor.learn(assertion);
                let kind = encode("urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
                let proof = format!(
                    "client_assertion_type={kind}&client_assertion={}",
                    encode(assertion)
                );
                token_request(context.environment, tenant, client, audience, &proof)
            }
            Source::Machine { client, url } => {
                let which = client.as_ref().map(|client| format!("&client_id={client}"));
                let url = format!(
                    "{url}/metadata/identity/oauth2/token?api-version=2018-02-01&resource={}{}",
                    encode(audience),
                    which.unwrap_or_default()
                );
                Request::get(url)
                    .header("metadata", "true")
                    .body(Bytes::new())
            }
        };
        let request = request
            .map_err(|_| invalid_credential("access token", "failed to build the token request"))?;
        let token = oauth::fetch_token(
            context.http,
            context.budget,
            context.redactor,
            &request,
            now,
        )
        .await?;
        self.tokens
            .lock()
            .insert(audience.to_owned(), token.clone());
        Ok(token.into_text())
    }

    /// Discovers the subscription's tenant from the challenge that Resource Manager returns to an unauthenticated request.
    async fn discover_tenant(&self, context: &TokenContext<'_>) -> Result<String, CloudError> {
        if let Some(known) = self.tenant.lock().clone() {
            return Ok(known);
        }
        let subscription = &self.identity.subscription;
        let url = format!(
            "{}/subscriptions/{subscription}?api-version=2022-12-01",
            context.environment.manager
        );
        let request = Request::get(url).body(Bytes::new());
        let request = request.map_err(|_| invalid_response("failed to discover the tenant id"))?;
        let response = context.http.send_as(RequestKind::Read, request).await?;
        let discovered = tenant_from_challenge(response.header("www-authenticate"));
        let tenant = discovered.map(str::to_owned).ok_or_else(|| {
            invalid_credential(
                "AZURE_TENANT_ID",
                "is missing and could not be discovered from the subscription",
            )
        })?;
        *self.tenant.lock() = Some(tenant.clone());
        Ok(tenant)
    }
}

/// Extracts the tenant id from a `WWW-Authenticate` challenge. The rest of the URL in the challenge is never used.
fn tenant_from_challenge(challenge: &str) -> Option<&str> {
    let (_, rest) = challenge.split_once("authorization_uri=\"")?;
    let (url, _) = rest.split_once('"')?;
    let tenant = url.trim_end_matches('/').rsplit('/').next()?;
    is_valid_id(tenant).then_some(tenant)
}

fn token_request(
    environment: &AzureEnvironment,
    tenant: &str,
    client: &str,
    audience: &str,
    proof: &str,
) -> http::Result<Request<Bytes>> {
    let scope = encode(&format!("{audience}/.default"));
    let body = format!("grant_type=client_credentials&client_id={client}&scope={scope}&{proof}");
    Request::post(format!(
        "{}/{tenant}/oauth2/v2.0/token",
        environment.authority
    ))
    .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
    .body(Bytes::from(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> impl Iterator<Item = (String, String)> + '_ {
        text.split_whitespace().map(|pair| {
            let (name, value) = pair.split_once('=').unwrap();
            (name.to_owned(), value.to_owned())
        })
    }

    #[test]
    fn selects_the_credential_source() {
        let rancher = "azurecredentialConfig-subscriptionId=s azurecredentialConfig-clientId=c azurecredentialConfig-clientSecret=x";
        let env = "AZURE_SUBSCRIPTION_ID=s AZURE_CLIENT_ID=c AZURE_TENANT_ID=t";
        let table = [
            ("Rancher's", Some(rancher.to_owned()), "", "client s None"),
            (
                "Azure's names",
                Some(format!("{env} AZURE_CLIENT_SECRET=x")),
                "",
                "client s Some(\"t\")",
            ),
            (
                "no secret",
                Some(env.to_owned()),
                "AZURE_CLIENT_SECRET=x",
                "AZURE_CLIENT_SECRET: is missing",
            ),
            (
                "path traversal in an id",
                Some(rancher.replace("=s", "=../s")),
                "",
                "AZURE_SUBSCRIPTION_ID: is not a valid Azure id",
            ),
            (
                "workload identity",
                None,
                "AZURE_SUBSCRIPTION_ID=s AZURE_CLIENT_ID=c AZURE_TENANT_ID=t AZURE_FEDERATED_TOKEN_FILE=/f",
                "file s /f",
            ),
            (
                "managed identity",
                None,
                "AZURE_SUBSCRIPTION_ID=s",
                "machine s None",
            ),
            (
                "no subscription",
                None,
                "",
                "AZURE_SUBSCRIPTION_ID: is missing",
            ),
        ];
        for (name, secret, variables, want) in table {
            let data = secret.map(|text| {
                let pairs = pairs(&text).map(|(name, value)| (name, value.into_bytes()));
                pairs.collect::<BTreeMap<_, _>>()
            });
            let got = Identity::new(data.as_ref(), &EnvVars::new(pairs(variables)));
            let got = match got {
                Ok(Identity {
                    subscription,
                    source,
                    ..
                }) => match source {
                    Source::Client { tenant, .. } => format!("client {subscription} {tenant:?}"),
                    Source::Federated { file, .. } => {
                        format!("file {subscription} {}", file.display())
                    }
                    Source::Machine { client, .. } => format!("machine {subscription} {client:?}"),
                },
                Err(error) => error.message,
            };
            assert_eq!(got, want, "{name}");
        }
    }

    #[test]
    fn extracts_the_tenant_from_a_challenge() {
        let table = [
            (
                r#"Bearer authorization_uri="https://login.windows.net/72f9-88bf", error="invalid_token""#,
                Some("72f9-88bf"),
            ),
            (
                r#"Bearer authorization_uri="https://evil.example/a?b""#,
                None,
            ),
            ("Bearer", None),
        ];
        for (challenge, want) in table {
            assert_eq!(tenant_from_challenge(challenge), want, "{challenge}");
        }
    }
}
