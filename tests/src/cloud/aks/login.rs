//! Azure token endpoints: Microsoft Entra ID, and the managed identity endpoint of the instance metadata service.

use serde_json::{Value, json};

use super::{AUDIENCE, Tokens};
use crate::cloud::{
    Asked,
    call::{Answer, Outcome, pairs},
};

/// The ID of the only tenant.
const DIRECTORY: &str = "72f988bf-0000-0000-0000-2d7cd011db47";

/// Handles a token request. Returns `None` if the path is not a token endpoint.
pub(super) fn answer(tokens: &mut Tokens, asked: Asked<'_>, parts: &[&str]) -> Option<Outcome> {
    match parts {
        [_, "oauth2", "v2.0", "token"] => Some(application(tokens, asked)),
        ["metadata", "identity", "oauth2", "token"] => Some(machine(tokens, asked)),
        _ => None,
    }
}

/// Builds the 401 response that points an unauthenticated client to the token issuer.
pub(super) fn challenge() -> Answer {
    let message = "Authentication failed. The 'Authorization' header is missing.";
    let mut answer = super::refused(401, "AuthenticationFailed", message);
    let value = format!(
        "Bearer authorization_uri=\"https://login.windows.net/{DIRECTORY}\", error=\"invalid_token\""
    );
    answer.headers.push(("www-authenticate", value));
    answer
}

/// Handles the client credentials grant. A federated identity's assertion is compared with the secret, like a secret.
fn application(tokens: &mut Tokens, asked: Asked<'_>) -> Outcome {
    let form = pairs(&String::from_utf8_lossy(&asked.call.body));
    let field = |name: &str| {
        let mut found = form.iter().filter(|(key, _)| key == name);
        found.next().map_or("", |(_, value)| value.as_str())
    };
    let refused = |status: u16, error: &str, words: &str| {
        Answer::of(status, &json!({"error": error, "error_description": words}))
    };
    if field("grant_type") != "client_credentials" {
        let words = "AADSTS70003: The app requested an unsupported grant type.";
        return Err(refused(400, "unsupported_grant_type", words));
    }
    let client = field("client_id");
    let Some(secret) = asked.settings.applications.get(client) else {
        let words = format!("AADSTS700016: Application with identifier '{client}' was not found.");
        return Err(refused(400, "unauthorized_client", &words));
    };
    if field("client_secret") != secret && field("client_assertion") != secret {
        let words = format!(
            "AADSTS7000215: Invalid client secret provided for app '{client}'. Ensure the secret being sent in the request is the client secret value."
        );
        return Err(refused(401, "invalid_client", &words));
    }
    let Some(audience) = field("scope").strip_suffix("/.default") else {
        let words = "AADSTS1002012: The provided value for scope is not valid.";
        return Err(refused(400, "invalid_scope", words));
    };
    Ok(Answer::json(&given(tokens, asked, audience)))
}

fn machine(tokens: &mut Tokens, asked: Asked<'_>) -> Outcome {
    if asked.call.header("metadata") != "true" {
        return Err(Answer::of(400, &json!({"error": "invalid_request"})));
    }
    let audience = asked.call.asked("resource").unwrap_or(AUDIENCE);
    let mut document = given(tokens, asked, audience);
    // The metadata service returns this number as a string.
    document["expires_in"] = document["expires_in"].to_string().into();
    Ok(Answer::json(&document))
}

fn given(tokens: &mut Tokens, asked: Asked<'_>, audience: &str) -> Value {
    let (token, seconds) = tokens.give("eyJ0eXAiOiJKV1Qi", audience, asked.now);
    json!({"access_token": token, "expires_in": seconds, "token_type": "Bearer"})
}
