//! Exchanges an authorization code for an ID token, so that the browser sends no request to the issuer and never sees the client secret.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use evenkeel_api::{auth::token::SecretText, status::StatusError};
use http::{Request, StatusCode, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::{Issuer, Oidc};

/// Anyone may ask for an exchange, so a slow issuer must not hold more of the server's seats than this.
const MAX_EXCHANGES: usize = 16;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// The web UI's registration at the issuer.
#[derive(Clone, Debug)]
pub struct Client {
    pub id: String,
    /// A public client has no secret.
    pub secret: Option<SecretText>,
    /// The scopes, separated by spaces.
    pub scope: String,
}

/// What the browser has when it returns from the issuer.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Callback {
    code: String,
    verifier: String,
    nonce: String,
    redirect_uri: String,
}

pub struct Login {
    oidc: Arc<Oidc>,
    client: Client,
    exchanges: Semaphore,
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn unavailable(message: String) -> StatusError {
    StatusError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "ServiceUnavailable",
        message,
    )
}

fn rejected(why: &str) -> StatusError {
    StatusError::new(
        StatusCode::UNAUTHORIZED,
        "Unauthorized",
        format!("The sign-in failed: {why:.300}"),
    )
}

impl Login {
    /// Fails unless an issuer has the client among its audiences.
    pub fn new(oidc: Arc<Oidc>, client: Client) -> Result<Self, String> {
        let login = Self {
            oidc,
            client,
            exchanges: Semaphore::new(MAX_EXCHANGES),
        };
        login.issuer().map(|_| login)
    }

    fn issuer(&self) -> Result<Arc<Issuer>, String> {
        let (issuers, id) = (self.oidc.issuers.read(), &self.client.id);
        let found = issuers
            .iter()
            .find(|issuer| issuer.config.issuer.audiences.contains(id));
        found.cloned().ok_or_else(|| {
            format!("no issuer has the --ui-oidc-client-id {id:?} among its audiences")
        })
    }

    fn endpoint(&self, name: &str) -> Result<(Arc<Issuer>, String), StatusError> {
        let issuer = self.issuer().map_err(unavailable)?;
        let url = issuer.keys.endpoint(name).ok_or_else(|| {
            unavailable(format!(
                "the issuer {} has not answered yet, or names no {name} with https",
                issuer.config.issuer.url
            ))
        })?;
        Ok((issuer, url))
    }

    /// Returns what the browser needs to go to the issuer.
    pub fn describe(&self) -> Result<Value, StatusError> {
        let (_, url) = self.endpoint("authorization_endpoint")?;
        Ok(
            json!({"authorizationEndpoint": url, "clientId": self.client.id, "scope": self.client.scope}),
        )
    }

    /// Returns an ID token that this server accepts.
    pub async fn exchange(&self, callback: &Callback) -> Result<String, StatusError> {
        let _permit = self
            .exchanges
            .try_acquire()
            .map_err(|_| StatusError::busy("too many sign-ins are waiting for the issuer"))?;
        let (issuer, url) = self.endpoint("token_endpoint")?;
        let fields = [
            ("grant_type", "authorization_code"),
            ("client_id", &self.client.id),
            ("code", &callback.code),
            ("code_verifier", &callback.verifier),
            ("redirect_uri", &callback.redirect_uri),
        ];
        let form = fields
            .map(|(name, value)| format!("{name}={}", escape(value)))
            .join("&");
        let mut request =
            Request::post(&url).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(secret) = &self.client.secret {
            let pair = format!("{}:{}", escape(&self.client.id), escape(secret.reveal()));
            request = request.header(
                header::AUTHORIZATION,
                format!("Basic {}", BASE64_STANDARD.encode(pair)),
            );
        }
        let failed = |error: &dyn std::fmt::Display| {
            unavailable(format!("failed to reach the issuer at {url}: {error}"))
        };
        let request = request
            .body(Bytes::from(form))
            .map_err(|error| failed(&error))?;
        let response = issuer
            .keys
            .client()
            .send(request)
            .await
            .map_err(|error| failed(&error))?;
        let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let Some(token) = answer["id_token"].as_str() else {
            let why = ["error_description", "error"]
                .iter()
                .find_map(|field| answer[field].as_str());
            return Err(rejected(&format!(
                "the issuer answered with {}: {}",
                response.status,
                why.unwrap_or("no ID token")
            )));
        };
        issuer.verify(token).map_err(|why| rejected(&why))?;
        let claims: Value =
            jsonwebtoken::dangerous::insecure_decode_claims(token).unwrap_or_default();
        if claims["nonce"] != callback.nonce {
            return Err(rejected("the ID token belongs to another sign-in"));
        }
        Ok(token.to_owned())
    }
}
