//! SelfSubjectReview and TokenReview.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::user_info;
use crate::{
    auth::{Authenticator, Credentials, ISSUER, chain},
    clock,
    kind::{RequestContext, Review},
    status::StatusError,
};

/// The handler of SelfSubjectReview, which `kubectl auth whoami` uses.
pub(super) struct SelfSubjectReview;

impl Review for SelfSubjectReview {
    fn review(
        &self,
        ctx: RequestContext,
        mut body: Value,
    ) -> BoxFuture<'_, Result<Value, StatusError>> {
        body["metadata"]["creationTimestamp"] = clock::format_rfc3339(ctx.now).into();
        body["status"] = json!({"userInfo": user_info(&ctx.user)});
        Box::pin(std::future::ready(Ok(body)))
    }
}

/// The handler of TokenReview, which authenticates a bearer token.
pub(super) struct TokenReview(pub Arc<[Arc<dyn Authenticator>]>);

impl TokenReview {
    /// Returns the review's status: the token's user, and the requested audiences that the token is valid for.
    fn status(&self, token: &str, requested: &Value) -> Value {
        let rejected = json!({"user": {}, "error": "invalid bearer token"});
        let requested = requested.as_array().into_iter().flatten();
        let mut audiences: Vec<_> = requested
            .filter_map(|audience| audience.as_str().map(str::to_owned))
            .collect();
        let token_audiences = self
            .0
            .iter()
            .find_map(|authenticator| authenticator.audiences(token));
        let token_audiences = token_audiences.unwrap_or_else(|| vec![ISSUER.to_owned()]);
        if audiences.is_empty() {
            audiences.push(ISSUER.to_owned());
        }
        audiences.retain(|audience| token_audiences.contains(audience));
        if audiences.is_empty() {
            return rejected;
        }
        let credentials = Credentials {
            certificate: None,
            bearer: Some(token),
            audiences: &audiences,
        };
        match chain::authenticate(&self.0, &credentials) {
            Ok(user) => {
                json!({"authenticated": true, "user": user_info(&user), "audiences": audiences})
            }
            Err(_) => rejected,
        }
    }
}

impl Review for TokenReview {
    fn review(
        &self,
        _ctx: RequestContext,
        mut body: Value,
    ) -> BoxFuture<'_, Result<Value, StatusError>> {
        let token = body
            .pointer("/spec/token")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let result = if token.is_empty() {
            Err(StatusError::bad_request(
                "token is required for TokenReview in authentication",
            ))
        } else {
            body["status"] = self.status(token, &body["spec"]["audiences"]);
            Ok(body)
        };
        Box::pin(std::future::ready(result))
    }
}
