//! The Azure Resource Manager client: adds a token and a precondition to each request, and sends it with retries.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use http::{Request, StatusCode, header};
use serde_json::Value;

use super::{AzureEnvironment, Credential, Identity, credential::TokenContext, error::error};
use crate::{
    Clock, invalid_request,
    transport::{
        self, ApiCall, HttpClient, HttpResponse, RateLimiter, Redactor, RequestKind, RetryBudget,
        Secret,
    },
};

/// The timeout of one request, including all retries.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// The rate limit for one account: requests per second, and burst size.
const REQUESTS_PER_SECOND: u32 = 8;
const BURST: u32 = 20;

/// The version of the AKS API. Its objects have etags.
pub(crate) const AKS_API_VERSION: &str = "api-version=2026-05-01";

/// The HTTP precondition of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// The request is unconditional.
    None,
    /// The resource must have this etag (`If-Match`).
    Match(String),
    /// The resource must not exist (`If-None-Match: *`).
    Absent,
}

/// A successful response from Azure Resource Manager.
#[derive(Clone, Debug)]
pub struct ArmResponse {
    /// The HTTP status code.
    pub status: StatusCode,
    /// The JSON body, or null if the body is empty.
    pub document: Value,
    /// The path and query of the `Azure-AsyncOperation` header, which are polled verbatim to track the operation.
    pub operation: Option<String>,
    /// The delay before the next poll, from the `Retry-After` header.
    pub after: Option<Duration>,
}

/// The Azure Resource Manager client for one credential. Clones share the cached tokens and the rate limit.
#[derive(Clone, Debug)]
pub struct Azure {
    http: HttpClient,
    environment: AzureEnvironment,
    credential: Arc<Credential>,
    redactor: Redactor,
    budget: RetryBudget,
    rate_limiter: RateLimiter,
    /// The query parameter that replaces the built-in version of the AKS API.
    aks_version: Option<String>,
}

impl Azure {
    /// Creates a client for one credential in one Azure environment.
    pub(crate) fn new(
        http: HttpClient,
        environment: AzureEnvironment,
        identity: Identity,
        clock: Clock,
    ) -> Self {
        Self {
            http,
            environment,
            credential: Arc::new(Credential::new(identity, clock)),
            redactor: Redactor::default(),
            budget: RetryBudget::default(),
            rate_limiter: RateLimiter::new(REQUESTS_PER_SECOND, BURST),
            aks_version: None,
        }
    }

    /// Uses another version of the AKS API, for a cloud that lacks the built-in one or for properties that it does not know.
    pub(crate) fn with_aks_version(mut self, version: Option<&str>) -> Self {
        self.aks_version =
            version.map(|version| format!("api-version={}", crate::aws::encode(version)));
        self
    }

    /// Returns the path and query of a URL that Resource Manager returned, or `None` if it is of another host.
    pub(crate) fn path_of<'a>(&self, url: &'a str) -> Option<&'a str> {
        self.environment.path(url)
    }

    /// Returns the subscription id.
    pub(crate) fn subscription(&self) -> &str {
        self.credential.subscription()
    }

    /// Returns the client id and secret, for use as a cluster's service principal. Returns `None` if there is no client secret.
    pub(crate) fn application(&self) -> Option<(&str, &Secret)> {
        self.credential.application()
    }

    /// Returns an access token for `audience`, which need not be Resource Manager.
    pub async fn token(&self, audience: &str) -> Result<String, CloudError> {
        let context = TokenContext {
            http: &self.http,
            budget: &self.budget,
            redactor: &self.redactor,
            environment: &self.environment,
        };
        self.credential.token(&context, audience).await
    }

    /// Redacts known secrets from a text that Azure returned, so that it is safe to display.
    pub(crate) fn clean(&self, text: &str) -> String {
        self.redactor.clean(text)
    }

    /// Registers a secret to be redacted from all later errors.
    pub(crate) fn learn(&self, secret: &str) {
        self.redactor.learn(secret);
    }

    /// Sends a request. If Azure rejects a cached token, retries once with a fresh one before it reports a credential error.
    pub(crate) async fn send(
        &self,
        call: &ApiCall,
        condition: &Precondition,
    ) -> Result<ArmResponse, CloudError> {
        let was_cached = self.credential.has_token(&self.environment.audience);
        match self.send_with_token(call, condition).await {
            Err(error) if was_cached && error.class == Class::Credentials => {
                self.credential.invalidate_tokens();
                self.send_with_token(call, condition).await
            }
            response => response,
        }
    }

    async fn send_with_token(
        &self,
        call: &ApiCall,
        condition: &Precondition,
    ) -> Result<ArmResponse, CloudError> {
        let token = self.token(&self.environment.audience).await?;
        self.rate_limiter.wait().await;
        let body = call.body.as_ref().map_or_default(Value::to_string);
        let mut value =
            header::HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| {
                crate::invalid_credential("access token", "is not a valid HTTP header value")
            })?;
        value.set_sensitive(true);
        let path = call.path.replace(
            AKS_API_VERSION,
            self.aks_version.as_deref().unwrap_or(AKS_API_VERSION),
        );
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(format!("{}{path}", self.environment.manager))
            .header(header::AUTHORIZATION, value);
        if call.body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        match condition {
            Precondition::None => {}
            Precondition::Match(etag) => request = request.header(header::IF_MATCH, etag),
            Precondition::Absent => request = request.header(header::IF_NONE_MATCH, "*"),
        }
        let request = request
            .body(Bytes::from(body))
            .map_err(|error| invalid_request(&error))?;
        let (request, kind) = (&request, call.kind());
        let response = transport::with_retries(&self.budget, kind, REQUEST_TIMEOUT, || {
            Box::pin(self.send_once(request, kind, call.action, condition))
        })
        .await?;
        let operation = self
            .environment
            .path(response.header("azure-asyncoperation"));
        Ok(ArmResponse {
            status: response.status,
            document: call.document(&response)?,
            operation: operation.map(str::to_owned),
            after: response.retry_after(),
        })
    }

    async fn send_once(
        &self,
        request: &Request<Bytes>,
        kind: RequestKind,
        permission: &str,
        condition: &Precondition,
    ) -> Result<HttpResponse, CloudError> {
        let response = self.http.send_as(kind, request.clone()).await?;
        if response.status.is_success() {
            return Ok(response);
        }
        Err(error(
            &response,
            kind,
            permission,
            condition,
            &self.redactor,
        ))
    }
}
