//! Bearer tokens from those that give them, as OAuth 2 has them.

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

/// A token is renewed so long before its end.
const EARLY: SignedDuration = SignedDuration::from_mins(5);
/// None is taken to be good for longer.
const LONGEST: SignedDuration = SignedDuration::from_hours(24);
/// How long getting one may take, with all attempts.
const DEADLINE: Duration = Duration::from_secs(30);

/// A token and when it ends.
#[derive(Clone)]
pub struct Token {
    text: String,
    end: Timestamp,
}

impl Token {
    /// One that is good until then; whatever is said, none lasts longer than a day.
    pub fn new(text: &str, end: Timestamp, now: Timestamp) -> Self {
        let longest = now.checked_add(LONGEST).unwrap_or(now);
        Self {
            text: text.to_owned(),
            end: end.min(longest),
        }
    }

    /// The token, while it is good for long enough.
    pub fn good(&self, now: Timestamp) -> Option<&str> {
        (self.end.duration_since(now) > EARLY).then_some(&self.text)
    }

    /// The token as it was given.
    pub fn into_text(self) -> String {
        self.text
    }
}

/// Asks for a token.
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
    // The metadata service of Azure writes a text.
    let seconds = &document["expires_in"];
    let written = seconds.as_str().and_then(|text| text.parse().ok());
    let (Some(text), Some(seconds)) = (text, seconds.as_i64().or(written)) else {
        return Err(unreadable("no token in it"));
    };
    redactor.learn(text);
    let lasts = SignedDuration::from_secs(seconds.clamp(0, LONGEST.as_secs()));
    let end = now.checked_add(lasts).unwrap_or(now);
    Ok(Token::new(text, end, now))
}

/// What is answered to a request for something like a token.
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
    // OAuth's way, or that of Google's other services.
    let wrapped = &document["error"];
    let code = wrapped.as_str().or(wrapped["status"].as_str());
    let class = match (status.as_u16(), code) {
        (429, _) => Class::Throttled,
        // A metadata service that is being renewed is gone for a minute.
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
        message: words.unwrap_or_else(|| format!("no token: {status}")),
        retry_after: answer.retry_after(),
    })
}
