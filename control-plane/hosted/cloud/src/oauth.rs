//! Fetches OAuth 2.0 bearer tokens.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use http::Request;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::{
    transport::{self, Budget, Http, Kind, Redactor},
    unreadable,
};

/// A token is refreshed this long before it expires.
const EARLY: SignedDuration = SignedDuration::from_mins(5);
/// The upper limit on a token's lifetime, whatever the issuer reports.
const LONGEST: SignedDuration = SignedDuration::from_hours(24);
/// The timeout of a token request, including all retries.
const DEADLINE: Duration = Duration::from_secs(30);

/// An access token and its expiry time.
#[derive(Clone)]
pub struct Token {
    text: String,
    end: Timestamp,
}

impl Token {
    /// Creates a token that expires at the given time, or in 24 hours if that is sooner.
    pub fn new(text: &str, end: Timestamp, now: Timestamp) -> Self {
        let longest = now.checked_add(LONGEST).unwrap_or(now);
        Self {
            text: text.to_owned(),
            end: end.min(longest),
        }
    }

    /// Returns the token unless it is due for a refresh.
    pub fn good(&self, now: Timestamp) -> Option<&str> {
        (self.end.duration_since(now) > EARLY).then_some(&self.text)
    }

    /// Returns the token without checking its expiry.
    pub fn into_text(self) -> String {
        self.text
    }
}

/// Sends a token request and parses the response.
pub async fn ask(
    http: &Http,
    budget: &Budget,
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
        return Err(unreadable("access_token or expires_in is missing"));
    };
    redactor.learn(text);
    let lasts = SignedDuration::from_secs(seconds.clamp(0, LONGEST.as_secs()));
    let end = now.checked_add(lasts).unwrap_or(now);
    Ok(Token::new(text, end, now))
}

/// Sends a request to a token endpoint, with retries, and returns the JSON response.
pub async fn document(
    http: &Http,
    budget: &Budget,
    redactor: &Redactor,
    request: &Request<Bytes>,
) -> Result<Value, CloudError> {
    transport::call(budget, Kind::Read, DEADLINE, || {
        Box::pin(once(http, request, redactor))
    })
    .await
}

async fn once(
    http: &Http,
    request: &Request<Bytes>,
    redactor: &Redactor,
) -> Result<Value, CloudError> {
    let answer = http.send(request.clone()).await;
    let answer = answer.map_err(|failure| failure.told(Kind::Read))?;
    let document = serde_json::from_slice::<Value>(&answer.body).unwrap_or_default();
    let status = answer.status;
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
    let words = document["error_description"]
        .as_str()
        .or(wrapped["message"].as_str())
        .map(|words| redactor.clean(words));
    let code = code.map(|code| redactor.clean(code));
    Err(CloudError {
        class,
        code: code.unwrap_or_else(|| format!("http-{}", status.as_u16())),
        message: words.unwrap_or_else(|| format!("failed to get an access token: {status}")),
        retry_after: answer.retry_after(),
    })
}
