//! The Google API client: adds a token to each request, sends it with retries, and decodes the response.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use http::{Request, header};
use serde_json::Value;

use super::{Credential, credential::TokenContext, error::error};
use crate::{
    Clock,
    env::EnvVars,
    invalid_config, invalid_request, transport,
    transport::{
        ApiCall, HttpClient, HttpResponse, RateLimiter, Redactor, RequestKind, RetryBudget,
    },
};

/// The timeout of one request, including all retries.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// The rate limit for one account: requests per second, and burst size.
const REQUESTS_PER_SECOND: u32 = 8;
const BURST: u32 = 20;
/// The default endpoint of the GKE API.
const DEFAULT_ENDPOINT: &str = "https://container.googleapis.com";
/// The variable that overrides the endpoint, as it does for `gcloud`.
const ENDPOINT_VAR: &str = "CLOUDSDK_API_ENDPOINT_OVERRIDES_CONTAINER";

/// The GKE API client for one credential. Clones share the cached token and the rate limit.
#[derive(Clone, Debug)]
pub struct Google {
    http: HttpClient,
    url: String,
    credential: Arc<Credential>,
    redactor: Redactor,
    budget: RetryBudget,
    rate_limiter: RateLimiter,
}

impl Google {
    /// Creates a client for one credential.
    pub(crate) fn new(
        http: HttpClient,
        env: &EnvVars,
        source: super::Source,
        clock: Clock,
    ) -> Result<Self, CloudError> {
        let url = env
            .get(ENDPOINT_VAR)
            .unwrap_or(DEFAULT_ENDPOINT)
            .trim_end_matches('/');
        let scheme = url.parse::<http::Uri>().ok();
        let scheme = scheme.as_ref().and_then(http::Uri::scheme_str);
        if !matches!(scheme, Some("http" | "https")) {
            return Err(invalid_config(
                ENDPOINT_VAR,
                "must be a URL such as https://host",
            ));
        }
        Ok(Self {
            http,
            url: url.to_owned(),
            credential: Arc::new(Credential::new(source, clock)),
            redactor: Redactor::default(),
            budget: RetryBudget::default(),
            rate_limiter: RateLimiter::new(REQUESTS_PER_SECOND, BURST),
        })
    }

    /// Returns a valid access token.
    pub async fn token(&self) -> Result<String, CloudError> {
        let context = TokenContext {
            http: &self.http,
            budget: &self.budget,
            redactor: &self.redactor,
        };
        self.credential.token(&context).await
    }

    /// Sends a request and returns the JSON response. If Google rejects a cached token, retries once with a fresh one.
    pub(crate) async fn send(&self, call: &ApiCall) -> Result<Value, CloudError> {
        let was_cached = self.credential.has_token();
        match self.send_with_token(call).await {
            Err(error) if was_cached && error.class == Class::Credentials => {
                self.credential.invalidate_token();
                self.send_with_token(call).await
            }
            response => response,
        }
    }

    async fn send_with_token(&self, call: &ApiCall) -> Result<Value, CloudError> {
        let token = self.token().await?;
        self.rate_limiter.wait().await;
        let body = call.body.as_ref().map_or_default(Value::to_string);
        let mut value =
            header::HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| {
                crate::invalid_credential("access token", "is not a valid HTTP header value")
            })?;
        value.set_sensitive(true);
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(format!("{}{}", self.url, call.path))
            .header(header::AUTHORIZATION, value);
        if call.body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let request = request
            .body(Bytes::from(body))
            .map_err(|error| invalid_request(&error))?;
        let (request, kind) = (&request, call.kind());
        let permission = format!("container.{}", call.action);
        let permission = permission.as_str();
        let response = transport::with_retries(&self.budget, kind, REQUEST_TIMEOUT, || {
            Box::pin(self.send_once(request, kind, permission))
        })
        .await?;
        call.document(&response)
    }

    async fn send_once(
        &self,
        request: &Request<Bytes>,
        kind: RequestKind,
        permission: &str,
    ) -> Result<HttpResponse, CloudError> {
        let response = self.http.send_as(kind, request.clone()).await?;
        if response.status.is_success() {
            return Ok(response);
        }
        Err(error(&response, kind, permission, &self.redactor))
    }
}
