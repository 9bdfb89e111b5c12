//! Exchanges an authorization code for an ID token, so that the browser sends no request to the issuer and never sees the client secret.

use std::{sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use evenkeel_api::{auth::token::SecretText, status::StatusError};
use http::{Request, StatusCode, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use super::{Expiry, Issuer, Oidc, keys};

/// Anyone may ask for an exchange, so a slow issuer must not hold more of the server's seats than this.
const MAX_EXCHANGES: usize = 16;
/// How long a sign-in waits for the keys to be fetched again.
const KEY_WAIT: Duration = Duration::from_secs(8);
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

impl Client {
    /// Returns the request that redeems a code. Okta rejects one that names the client both in its header and in its body.
    fn token_request(&self, url: &str, callback: &Callback) -> http::Result<Request<Bytes>> {
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", &callback.code),
            ("code_verifier", &callback.verifier),
            ("redirect_uri", &callback.redirect_uri),
        ];
        let mut request = Request::post(url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::USER_AGENT, keys::USER_AGENT);
        if let Some(secret) = &self.secret {
            let pair = format!("{}:{}", escape(&self.id), escape(secret.reveal()));
            request = request.header(
                header::AUTHORIZATION,
                format!("Basic {}", BASE64_STANDARD.encode(pair)),
            );
        } else {
            fields.push(("client_id", &self.id));
        }
        let form = fields
            .iter()
            .map(|(name, value)| format!("{name}={}", escape(value)));
        request.body(Bytes::from(form.collect::<Vec<_>>().join("&")))
    }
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
        let failed = |error: &dyn std::fmt::Display| {
            unavailable(format!("failed to reach the issuer at {url}: {error}"))
        };
        let request =
            (self.client.token_request(&url, callback)).map_err(|error| failed(&error))?;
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
        // The code is used up, so the sign-in waits for a key that the issuer has just begun to use.
        let deadline = Instant::now() + KEY_WAIT;
        let (_, claims) = loop {
            match issuer.verify(token, Expiry::Enforced) {
                Err(why) if why == keys::UNKNOWN_KEY && Instant::now() < deadline => {
                    sleep(KEY_WAIT / 40).await;
                }
                verified => break verified.map_err(|why| rejected(&why))?,
            }
        };
        if claims["nonce"] != callback.nonce {
            return Err(rejected("the ID token belongs to another sign-in"));
        }
        Ok(token.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_request_names_its_client_once() {
        let callback = json!({"code": "c", "verifier": "v", "nonce": "n", "redirectUri": "https://fleet.example/ui/"});
        let callback = Callback::deserialize(callback).unwrap();
        for secret in [None, Some(SecretText::new("secret".to_owned()))] {
            let client = Client {
                id: "fleet".to_owned(),
                secret,
                scope: String::new(),
            };
            let request = client
                .token_request("https://id.example/token", &callback)
                .unwrap();
            let is_in_body = String::from_utf8_lossy(request.body()).contains("client_id=fleet");
            let is_in_header = request.headers().contains_key(header::AUTHORIZATION);
            assert_eq!(
                (is_in_body, is_in_header),
                (client.secret.is_none(), client.secret.is_some())
            );
        }
    }
}
