//! Workload identity federation: exchanges an external identity provider's token for a Google token and, if a service account
//! is impersonated, exchanges that for the service account's token.

use bytes::Bytes;
use evenkeel_hosted::provider::CloudError;
use http::{Request, header};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    credential::{SCOPE, TokenContext},
    source::{External, Subject, SubjectLocation},
};
use crate::{aws::encode, invalid_credential, invalid_response, oauth, oauth::Token};

/// The maximum size of a subject token, in bytes.
const MAX_TOKEN_BYTES: usize = 64 << 10;

/// Returns an error about the subject token in `credential_source`.
fn subject_error(why: &str) -> CloudError {
    invalid_credential("credential_source", why)
}

pub(super) async fn token(
    context: &TokenContext<'_>,
    external: &External,
    now: Timestamp,
) -> Result<Token, CloudError> {
    let subject = subject(context, &external.subject).await?;
    context.redactor.learn(&subject);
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
    match &external.account {
        None => Ok(token),
        Some(url) => impersonate_service_account(context, url, &token.into_text(), now).await,
    }
}

async fn subject(context: &TokenContext<'_>, subject: &Subject) -> Result<String, CloudError> {
    let text = match &subject.place {
        SubjectLocation::File(file) => {
            let text = evenkeel_program::text::read(file.as_ref());
            text.map_err(|error| subject_error(&error.to_string()))?
        }
        SubjectLocation::Azure(url) => {
            let request = Request::get(url).header("metadata", "true");
            let request = request.body(Bytes::new());
            let request = request.map_err(|_| subject_error("url is not a valid URL"))?;
            let document =
                oauth::document(context.http, context.budget, context.redactor, &request).await?;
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
    if text.is_empty() || text.len() > MAX_TOKEN_BYTES {
        return Err(subject_error("the subject token is empty or too large"));
    }
    Ok(text)
}

async fn impersonate_service_account(
    context: &TokenContext<'_>,
    url: &str,
    token: &str,
    now: Timestamp,
) -> Result<Token, CloudError> {
    let body =
        json!({"scope": SCOPE.split(' ').collect::<Vec<_>>(), "lifetime": "3600s"}).to_string();
    let mut value = header::HeaderValue::from_str(&format!("Bearer {token}"))
        .map_err(|_| invalid_credential("access token", "is not a valid HTTP header value"))?;
    value.set_sensitive(true);
    let request = Request::post(url)
        .header(header::AUTHORIZATION, value)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Bytes::from(body));
    let request = request
        .map_err(|_| invalid_credential("access token", "failed to build the token request"))?;
    let document =
        oauth::document(context.http, context.budget, context.redactor, &request).await?;
    let text = document["accessToken"]
        .as_str()
        .filter(|text| !text.is_empty());
    let expires_at = document["expireTime"].as_str();
    let expires_at = expires_at.and_then(|expires_at| expires_at.parse::<Timestamp>().ok());
    let (Some(text), Some(expires_at)) = (text, expires_at) else {
        return Err(invalid_response("accessToken or expireTime is missing"));
    };
    context.redactor.learn(text);
    Ok(Token::new(text, expires_at, now))
}
