//! Workload identity federation: exchanges an external identity provider's token for a Google token and, if a service account
//! is impersonated, exchanges that for the service account's token.

use bytes::Bytes;
use evenkeel_hosted::provider::CloudError;
use http::{Request, header};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    credential::{SCOPE, Way},
    source::{External, Place, Subject},
};
use crate::{aws::encode, oauth, oauth::Token, unreadable, unusable};

/// The maximum size of a subject token, in bytes.
const LARGEST: usize = 64 << 10;

/// Returns an error about the subject token in `credential_source`.
fn unread(why: &str) -> CloudError {
    unusable("credential_source", why)
}

pub(super) async fn token(
    way: &Way<'_>,
    external: &External,
    now: Timestamp,
) -> Result<Token, CloudError> {
    let subject = subject(way, &external.subject).await?;
    way.redactor.learn(&subject);
    let pairs = [
        (
            "grant_type",
            "urn:ietf:params:oauth:grant-type:token-exchange",
        ),
        (
            "requested_token_type",
            "urn:ietf:params:oauth:token-type:access_token",
        ),
        ("audience", &external.audience),
        ("scope", SCOPE),
        ("subject_token_type", &external.kind),
        ("subject_token", &subject),
    ];
    let form = pairs.map(|(name, value)| format!("{name}={}", encode(value)));
    let request = Request::post(&external.url)
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(Bytes::from(form.join("&")));
    let request =
        request.map_err(|_| unusable("access token", "failed to build the token request"))?;
    let token = oauth::ask(way.http, way.budget, way.redactor, &request, now).await?;
    match &external.account {
        None => Ok(token),
        Some(url) => as_account(way, url, &token.into_text(), now).await,
    }
}

async fn subject(way: &Way<'_>, subject: &Subject) -> Result<String, CloudError> {
    let text = match &subject.place {
        Place::File(file) => {
            let text = tokio::fs::read_to_string(file).await;
            text.map_err(|error| unread(&error.to_string()))?
        }
        Place::Azure(url) => {
            let request = Request::get(url).header("metadata", "true");
            let request = request.body(Bytes::new());
            let request = request.map_err(|_| unread("url is not a valid URL"))?;
            let document = oauth::document(way.http, way.budget, way.redactor, &request).await?;
            document.to_string()
        }
    };
    let text = match &subject.field {
        None => text.trim().to_owned(),
        Some(field) => {
            let document = serde_json::from_str::<Value>(&text).unwrap_or_default();
            document[field.as_str()]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        }
    };
    if text.is_empty() || text.len() > LARGEST {
        return Err(unread("the subject token is empty or too large"));
    }
    Ok(text)
}

async fn as_account(
    way: &Way<'_>,
    url: &str,
    token: &str,
    now: Timestamp,
) -> Result<Token, CloudError> {
    let body = json!({"scope": [SCOPE], "lifetime": "3600s"}).to_string();
    let mut value = header::HeaderValue::from_str(&format!("Bearer {token}"))
        .map_err(|_| unusable("access token", "is not a valid HTTP header value"))?;
    value.set_sensitive(true);
    let request = Request::post(url)
        .header(header::AUTHORIZATION, value)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Bytes::from(body));
    let request =
        request.map_err(|_| unusable("access token", "failed to build the token request"))?;
    let document = oauth::document(way.http, way.budget, way.redactor, &request).await?;
    let text = document["accessToken"]
        .as_str()
        .filter(|text| !text.is_empty());
    let end = document["expireTime"].as_str();
    let end = end.and_then(|end| end.parse::<Timestamp>().ok());
    let (Some(text), Some(end)) = (text, end) else {
        return Err(unreadable("accessToken or expireTime is missing"));
    };
    way.redactor.learn(text);
    Ok(Token::new(text, end, now))
}
