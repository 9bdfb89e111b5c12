//! Azure token endpoints: Microsoft Entra ID, and the managed identity endpoint of the instance metadata service.

use serde_json::{Value, json};

use super::{AUDIENCE, Tokens};
use crate::cloud::{
    RequestContext,
    call::{CloudResponse, HandlerResult, pairs},
};

/// The ID of the only tenant.
const TENANT: &str = "72f988bf-0000-0000-0000-2d7cd011db47";

/// Handles a token request. Returns `None` if the path is not a token endpoint.
pub(super) fn handle(
    tokens: &mut Tokens,
    request: RequestContext<'_>,
    parts: &[&str],
) -> Option<HandlerResult> {
    match parts {
        [_, "oauth2", "v2.0", "token"] => Some(client_credentials(tokens, request)),
        ["metadata", "identity", "oauth2", "token"] => Some(managed_identity(tokens, request)),
        _ => None,
    }
}

/// Builds the 401 response that points an unauthenticated client to the token issuer.
pub(super) fn challenge() -> CloudResponse {
    let message = "Authentication failed. The 'Authorization' header is missing.";
    let mut response = super::arm_error(401, "AuthenticationFailed", message);
    let value = format!(
        "Bearer authorization_uri=\"https://login.windows.net/{TENANT}\", error=\"invalid_token\""
    );
    response.headers.push(("www-authenticate", value));
    response
}

/// Handles the client credentials grant. A federated identity's assertion is compared with the secret, like a secret.
fn client_credentials(tokens: &mut Tokens, request: RequestContext<'_>) -> HandlerResult {
    let form = pairs(&String::from_utf8_lossy(&request.call.body));
    let field = |name: &str| {
        let mut found = form.iter().filter(|(key, _)| key == name);
        found.next().map_or("", |(_, value)| value.as_str())
    };
    let refused = |status: u16, error: &str, description: &str| {
        CloudResponse::of(
            status,
            &json!({"error": error, "error_description": description}),
        )
    };
    if field("grant_type") != "client_credentials" {
        let description = "AADSTS70003: The app requested an unsupported grant type.";
        return Err(refused(400, "unsupported_grant_type", description));
    }
    let client = field("client_id");
    let Some(secret) = request.settings.applications.get(client) else {
        let description =
            format!("AADSTS700016: Application with identifier '{client}' was not found.");
        return Err(refused(400, "unauthorized_client", &description));
    };
    if field("client_secret") != secret && field("client_assertion") != secret {
        let description = format!(
            "AADSTS7000215: Invalid client secret provided for app '{client}'. Ensure the secret being sent in the request is the client secret value."
        );
        return Err(refused(401, "invalid_client", &description));
    }
    let Some(audience) = field("scope").strip_suffix("/.default") else {
        let description = "AADSTS1002012: The provided value for scope is not valid.";
        return Err(refused(400, "invalid_scope", description));
    };
    Ok(CloudResponse::json(&issue_token(tokens, request, audience)))
}

fn managed_identity(tokens: &mut Tokens, request: RequestContext<'_>) -> HandlerResult {
    if request.call.header("metadata") != "true" {
        return Err(CloudResponse::of(400, &json!({"error": "invalid_request"})));
    }
    let audience = request.call.query_param("resource").unwrap_or(AUDIENCE);
    let mut document = issue_token(tokens, request, audience);
    // The metadata service returns this number as a string.
    document["expires_in"] = document["expires_in"].to_string().into();
    Ok(CloudResponse::json(&document))
}

fn issue_token(tokens: &mut Tokens, request: RequestContext<'_>, audience: &str) -> Value {
    let (token, seconds) = tokens.issue("eyJ0eXAiOiJKV1Qi", audience, request.now);
    json!({"access_token": token, "expires_in": seconds, "token_type": "Bearer"})
}
