//! The Google API client: adds a token to each request, sends it with retries, and decodes the response.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use http::{Request, header};
use serde_json::Value;

use super::{Credential, credential::Way, error::error};
use crate::{
    Clock,
    env::Surroundings,
    invalid, transport,
    transport::{Answer, Budget, Call, Http, Kind, Pace, Redactor},
    unmade,
};

/// The timeout of one request, including all retries.
const DEADLINE: Duration = Duration::from_mins(1);
/// The rate limit for one account: requests per second, and burst size.
const PER_SECOND: u32 = 8;
const BURST: u32 = 20;
/// The default endpoint of the GKE API.
const CONTAINER: &str = "https://container.googleapis.com";
/// The variable that overrides the endpoint, as it does for `gcloud`.
const OVERRIDE: &str = "CLOUDSDK_API_ENDPOINT_OVERRIDES_CONTAINER";

/// The GKE API client for one credential. Clones share the cached token and the rate limit.
#[derive(Clone, Debug)]
pub struct Google {
    http: Http,
    url: String,
    credential: Arc<Credential>,
    redactor: Redactor,
    budget: Budget,
    pace: Pace,
}

impl Google {
    /// Creates a client for one credential.
    pub fn new(
        http: Http,
        surroundings: &Surroundings,
        source: super::Source,
        clock: Clock,
    ) -> Result<Self, CloudError> {
        let url = surroundings
            .get(OVERRIDE)
            .unwrap_or(CONTAINER)
            .trim_end_matches('/');
        let scheme = url.parse::<http::Uri>().ok();
        let scheme = scheme.as_ref().and_then(http::Uri::scheme_str);
        if !matches!(scheme, Some("http" | "https")) {
            return Err(invalid(OVERRIDE, "must be a URL such as https://host"));
        }
        Ok(Self {
            http,
            url: url.to_owned(),
            credential: Arc::new(Credential::new(source, clock)),
            redactor: Redactor::default(),
            budget: Budget::default(),
            pace: Pace::new(PER_SECOND, BURST),
        })
    }

    /// Returns a valid access token.
    pub async fn token(&self) -> Result<String, CloudError> {
        let way = Way {
            http: &self.http,
            budget: &self.budget,
            redactor: &self.redactor,
        };
        self.credential.token(&way).await
    }

    /// Sends a request and returns the JSON response. If Google rejects a cached token, retries once with a fresh one.
    pub async fn send(&self, call: &Call) -> Result<Value, CloudError> {
        let is_kept = self.credential.has_token();
        match self.asked(call).await {
            Err(error) if is_kept && error.class == Class::Credentials => {
                self.credential.forget_token();
                self.asked(call).await
            }
            answer => answer,
        }
    }

    async fn asked(&self, call: &Call) -> Result<Value, CloudError> {
        let token = self.token().await?;
        self.pace.wait().await;
        let body = call.body.as_ref().map(Value::to_string).unwrap_or_default();
        let mut value = header::HeaderValue::from_str(&format!("Bearer {token}"))
            .map_err(|_| crate::unusable("access token", "is not a valid HTTP header value"))?;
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
            .map_err(|error| unmade(&error))?;
        let (request, kind) = (&request, call.kind());
        let permission = format!("container.{}", call.action);
        let permission = permission.as_str();
        let answer = transport::call(&self.budget, kind, DEADLINE, || {
            Box::pin(self.once(request, kind, permission))
        })
        .await?;
        call.document(&answer)
    }

    async fn once(
        &self,
        request: &Request<Bytes>,
        kind: Kind,
        permission: &str,
    ) -> Result<Answer, CloudError> {
        let answer = self.http.send(request.clone()).await;
        let answer = answer.map_err(|failure| failure.told(kind))?;
        if answer.status.is_success() {
            return Ok(answer);
        }
        Err(error(&answer, kind, permission, &self.redactor))
    }
}
