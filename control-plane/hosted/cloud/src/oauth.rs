//! Fetches OAuth 2.0 bearer tokens.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use http::Request;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::{
    invalid_response,
    transport::{self, HttpClient, Redactor, RequestKind, RetryBudget},
};

/// A token is refreshed this long before it expires.
const REFRESH_MARGIN: SignedDuration = SignedDuration::from_mins(5);
/// The upper limit on a token's lifetime, whatever the issuer reports.
const MAX_LIFETIME: SignedDuration = SignedDuration::from_hours(24);
/// The timeout of a token request, including all retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// An access token and its expiry time.
#[derive(Clone)]
pub(crate) struct Token {
    text: String,
    expires_at: Timestamp,
}

impl Token {
    /// Creates a token that expires at the given time, or in 24 hours if that is sooner.
    pub(crate) fn new(text: &str, expires_at: Timestamp, now: Timestamp) -> Self {
        let latest = now.checked_add(MAX_LIFETIME).unwrap_or(now);
        Self {
            text: text.to_owned(),
            expires_at: expires_at.min(latest),
        }
    }

    /// Returns the token unless it is due for a refresh.
    pub(crate) fn if_fresh(&self, now: Timestamp) -> Option<&str> {
        (self.expires_at.duration_since(now) > REFRESH_MARGIN).then_some(&self.text)
    }

    /// Returns the token without checking its expiry.
    pub(crate) fn into_text(self) -> String {
        self.text
    }
}

/// Sends a token request and parses the response.
pub(crate) async fn fetch_token(
    http: &HttpClient,
    budget: &RetryBudget,
    redactor: &Redactor,
    request: &Request<Bytes>,
    now: Timestamp,
) -> Result<Token, CloudError> {
    let document = document(http, budget, redactor, request).await?;
    let text = document["access_token"]
        .as_str()
        .filter(|token| !token.is_empty());
    // The Azure instance metadata service returns `expires_in` as a string.
    let seconds = &document["expires_in"];
    let written = seconds.as_str().and_then(|text| text.parse().ok());
    let (Some(text), Some(seconds)) = (text, seconds.as_i64().or(written)) else {
        return Err(invalid_response("access_token or expires_in is missing"));
    };
    redactor.learn(text);
    let lifetime = SignedDuration::from_secs(seconds.clamp(0, MAX_LIFETIME.as_secs()));
    let expires_at = now.checked_add(lifetime).unwrap_or(now);
    Ok(Token::new(text, expires_at, now))
}

/// Sends a request to a token endpoint, with retries, and returns the JSON response.
pub(crate) async fn document(
    http: &HttpClient,
    budget: &RetryBudget,
    redactor: &Redactor,
    request: &Request<Bytes>,
) -> Result<Value, CloudError> {
    transport::with_retries(budget, RequestKind::Read, REQUEST_TIMEOUT, || {
        Box::pin(send_once(http, request, redactor))
    })
    .await
}

async fn send_once(
    http: &HttpClient,
    request: &Request<Bytes>,
    redactor: &Redactor,
) -> Result<Value, CloudError> {
    let response = http.send_as(RequestKind::Read, request.clone()).await?;
    let document = serde_json::from_slice::<Value>(&response.body).unwrap_or_default();
    let status = response.status;
    if status.is_success() {
        return Ok(document);
    }
    // `error` is a string in OAuth, and an object in Google's other APIs.
    let wrapped = &document["error"];
    let code = wrapped.as_str().or(wrapped["status"].as_str());
    let class = match (status.as_u16(), code) {
        (429, _) => Class::Throttled,
        // A metadata service returns 410 for about a minute while it is being updated.
        (410 | 500..=599, _) | (_, Some("temporarily_unavailable")) => Class::Unavailable,
        _ => Class::Credentials,
    };
    let description = document["error_description"]
        .as_str()
        .or(wrapped["message"].as_str())
        .map(|description| redactor.clean(description));
    let code = code.map(|code| redactor.clean(code));
    Err(CloudError {
        class,
        code: code.unwrap_or_else(|| format!("http-{}", status.as_u16())),
        message: description.unwrap_or_else(|| format!("failed to get an access token: {status}")),
        retry_after: response.retry_after(),
    })
}
