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
    Asked,
    call::{Answer, Outcome, pairs},
    token::{Fault, Tokens},
};

/// The OAuth scope of the issued tokens.
const AUDIENCE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// The required audience of assertions, regardless of the endpoint's address.
const EXCHANGE: &str = "https://oauth2.googleapis.com/token";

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
        self.tokens.give("ya29", AUDIENCE, now).0
    }

    /// Checks that the request has a valid token.
    pub fn check(&self, asked: Asked<'_>) -> Result<(), Fault> {
        self.tokens.check(asked.call, AUDIENCE, asked.now)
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
            "token_uri": EXCHANGE,
        }))
    }

    /// Handles a token request. Returns `None` if the path is not a token endpoint.
    pub fn answer(&mut self, asked: Asked<'_>, parts: &[&str]) -> Option<Outcome> {
        match parts {
            ["token"] => Some(self.exchange(asked)),
            [
                "computeMetadata",
                "v1",
                "instance",
                "service-accounts",
                "default",
                "token",
            ] => {
                if asked.call.header("metadata-flavor") != "Google" {
                    return Some(Err(Answer::of(403, &json!({"error": "forbidden"}))));
                }
                Some(Ok(self.given(asked)))
            }
            _ => None,
        }
    }

    fn exchange(&mut self, asked: Asked<'_>) -> Outcome {
        let form = pairs(&String::from_utf8_lossy(&asked.call.body));
        let field = |name: &str| {
            let mut found = form.iter().filter(|(key, _)| key == name);
            found.next().map_or("", |(_, value)| value.as_str())
        };
        let refused = |error: &str, words: &str| {
            Answer::of(400, &json!({"error": error, "error_description": words}))
        };
        if field("grant_type") != "urn:ietf:params:oauth:grant-type:jwt-bearer" {
            return Err(refused("unsupported_grant_type", "Invalid grant_type"));
        }
        match self.claims(field("assertion")) {
            None => Err(refused("invalid_grant", "Invalid JWT Signature.")),
            Some(claims) => {
                let now = asked.now.as_second();
                let time = |claim: &str| claims[claim].as_i64().unwrap_or_default();
                let is_now = time("iat") <= now + 300
                    && time("exp") > now
                    && time("exp") - time("iat") <= 3600;
                if claims["aud"] != EXCHANGE || claims["scope"] != AUDIENCE || !is_now {
                    let words = "Invalid JWT: Token must be a short-lived token (60 minutes) and in a reasonable timeframe.";
                    return Err(refused("invalid_grant", words));
                }
                Ok(self.given(asked))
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

    fn given(&mut self, asked: Asked<'_>) -> Answer {
        let (token, seconds) = self.tokens.give("ya29", AUDIENCE, asked.now);
        Answer::json(&json!({"access_token": token, "expires_in": seconds, "token_type": "Bearer"}))
    }
}
