//! Google token endpoints: the OAuth exchange of a service account's signed JWT, and the metadata server.

use std::collections::BTreeMap;

use aws_lc_rs::{
    encoding::{AsDer, Pkcs8V1Der},
    rsa::{KeyPair, KeySize},
    signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey},
};
use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use jiff::Timestamp;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::cloud::{
    RequestContext,
    call::{CloudResponse, HandlerResult, pairs},
    token::{TokenError, Tokens},
};

/// The OAuth scope of the issued tokens.
const AUDIENCE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// The required audience of assertions, regardless of the endpoint's address.
const TOKEN_URI: &str = "https://oauth2.googleapis.com/token";

/// Service account keys, and the issued tokens.
#[derive(Clone, Default)]
pub(crate) struct Accounts {
    tokens: Tokens,
    /// Public keys by key ID.
    keys: BTreeMap<String, Vec<u8>>,
}

impl Accounts {
    /// Issues an access token.
    pub fn token(&mut self, now: Timestamp) -> String {
        self.tokens.issue("ya29", AUDIENCE, now).0
    }

    /// Checks that the request has a valid token.
    pub fn check(&self, request: RequestContext<'_>) -> Result<(), TokenError> {
        self.tokens.check(request.call, AUDIENCE, request.now)
    }

    /// Creates a service account key file. Like Google, keeps only the public key. Returns `None` if key generation fails.
    pub fn key(&mut self, email: &str) -> Option<Value> {
        let pair = KeyPair::generate(KeySize::Rsa2048).ok()?;
        let der = AsDer::<Pkcs8V1Der<'_>>::as_der(&pair).ok()?;
        let id = Uuid::new_v4().simple().to_string();
        self.keys
            .insert(id.clone(), pair.public_key().as_ref().to_vec());
        let text = BASE64_STANDARD.encode(der.as_ref());
        Some(json!({
            "type": "service_account",
            "project_id": "example-project",
            "private_key_id": id,
            "private_key": format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n"),
            "client_email": email,
            "token_uri": TOKEN_URI,
        }))
    }

    /// Handles a token request. Returns `None` if the path is not a token endpoint.
    pub fn handle(&mut self, request: RequestContext<'_>, parts: &[&str]) -> Option<HandlerResult> {
        match parts {
            ["token"] => Some(self.exchange(request)),
            [
                "computeMetadata",
                "v1",
                "instance",
                "service-accounts",
                "default",
                "token",
            ] => {
                if request.call.header("metadata-flavor") != "Google" {
                    return Some(Err(CloudResponse::of(403, &json!({"error": "forbidden"}))));
                }
                Some(Ok(self.token_response(request)))
            }
            _ => None,
        }
    }

    fn exchange(&mut self, request: RequestContext<'_>) -> HandlerResult {
        let form = pairs(&String::from_utf8_lossy(&request.call.body));
        let field = |name: &str| {
            let mut found = form.iter().filter(|(key, _)| key == name);
            found.next().map_or("", |(_, value)| value.as_str())
        };
        let oauth_error = |error: &str, description: &str| {
            CloudResponse::of(
                400,
                &json!({"error": error, "error_description": description}),
            )
        };
        if field("grant_type") != "urn:ietf:params:oauth:grant-type:jwt-bearer" {
            return Err(oauth_error("unsupported_grant_type", "Invalid grant_type"));
        }
        match self.claims(field("assertion")) {
            None => Err(oauth_error("invalid_grant", "Invalid JWT Signature.")),
            Some(claims) => {
                let now = request.now.as_second();
                let time = |claim: &str| claims[claim].as_i64().unwrap_or_default();
                let is_now = time("iat") <= now + 300
                    && time("exp") > now
                    && time("exp") - time("iat") <= 3600;
                let mut scopes = claims["scope"].as_str().unwrap_or_default().split(' ');
                if claims["aud"] != TOKEN_URI || !scopes.any(|scope| scope == AUDIENCE) || !is_now {
                    let description = "Invalid JWT: Token must be a short-lived token (60 minutes) and in a reasonable timeframe.";
                    return Err(oauth_error("invalid_grant", description));
                }
                Ok(self.token_response(request))
            }
        }
    }

    /// Returns the claims of an assertion if one of the known keys signed it.
    fn claims(&self, assertion: &str) -> Option<Value> {
        let (signed, signature) = assertion.rsplit_once('.')?;
        let (head, claims) = signed.split_once('.')?;
        let part = |text: &str| {
            let text = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
            serde_json::from_slice::<Value>(&text).ok()
        };
        let key = self.keys.get(part(head)?["kid"].as_str()?)?;
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?;
        let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key);
        key.verify(signed.as_bytes(), &signature).ok()?;
        part(claims)
    }

    fn token_response(&mut self, request: RequestContext<'_>) -> CloudResponse {
        let (token, seconds) = self.tokens.issue("ya29", AUDIENCE, request.now);
        CloudResponse::json(
            &json!({"access_token": token, "expires_in": seconds, "token_type": "Bearer"}),
        )
    }
}
